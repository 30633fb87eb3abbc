//! Draws a scenario from its seed. Extreme values are more likely than average ones, because average
//! scenarios seldom find anything. So each run also draws which kinds of faults it has.

use std::sync::Arc;

use quoral::canary::Canary;
use quoral::ring::release::ReleaseLevel;
use quoral::security::login::Mode;
use quoral::types::limits;
use quoral::types::policy::{Conflicts, Durability};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::check::lives;
use crate::cluster::regions::{NEIGHBOURS, US};
use crate::cluster::{Setup, Weather, mix};
use crate::history::Space;
use crate::upkeep::{BRIEF, Upkeep};

/// The kinds of faults that a run has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Mix {
    /// Links are cut, in both directions or in one.
    pub cuts: bool,
    /// Messages are held back.
    pub holds: bool,
    /// Links are slow.
    pub slow_links: bool,
    /// Hosts stand still for a while.
    pub pauses: bool,
    /// Datagrams are lost.
    pub datagrams: bool,
    /// Hosts crash, one at a time.
    pub crashes: bool,
    /// Several or all hosts crash at once.
    pub blackouts: bool,
    /// Syncs fail.
    pub disk_errors: bool,
    /// Syncs take long.
    pub slow_disks: bool,
    /// Disks are full.
    pub full_disks: bool,
    /// Wall clocks jump within the allowed skew.
    pub clocks: bool,
    /// Wall clocks jump by more than the allowed skew.
    pub wild_clocks: bool,
    /// All wall clocks are ahead, and are set right while no node runs.
    pub clocks_back: bool,
    /// Some of the clocks that jump by more than the allowed skew jump by hours. With such clocks nobody can
    /// say when a value expires.
    pub clocks_hours_off: bool,
    /// A host loses its links to the other nodes first, and its power soon after.
    pub torn: bool,
    /// Several disks are full at once.
    pub full_cluster: bool,
    /// One host loses its disk, once.
    pub lost_disk: bool,
}

/// A pattern of requests that some clients have besides their usual mix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Habit {
    /// No such pattern.
    None,
    /// A client reads a key again and again, each time through another node, as behind a load balancer.
    Reload,
    /// A key is written twice in a row through two nodes, without reading it first.
    Twice,
    /// A keyspace is created for each tenant and used at once, also by clients that did not wait for the
    /// creation.
    Tenants,
}

/// What the clients of some scenarios do in addition. It has its own random numbers, so that the other
/// scenarios stay as they were before it was added.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct More {
    /// Clients send batches.
    pub batches: bool,
    /// Clients send many requests on one stream.
    pub streams: bool,
    /// Clients create a keyspace, change it, drop it, and create it again.
    pub lives: bool,
}

impl More {
    fn draw(seed: u64) -> More {
        let rng = &mut StdRng::seed_from_u64(mix(seed, 11, 0));
        if rng.random_bool(0.5) {
            return More::default();
        }
        More { batches: rng.random_bool(0.5), streams: rng.random_bool(0.4), lives: rng.random_bool(0.6) }
    }

    /// Whether the clients do anything in addition.
    pub fn is_any(self) -> bool {
        self != More::default()
    }
}

impl Mix {
    /// Whether there are no faults of disks and clocks.
    pub fn is_of_the_network_only(&self) -> bool {
        let disks =
            self.disk_errors || self.slow_disks || self.full_disks || self.full_cluster || self.lost_disk;
        !disks && !self.clocks && !self.wild_clocks && !self.clocks_back
    }

    /// Draws all kinds but the lost disk, which not every scenario can bear.
    pub fn draw(rng: &mut StdRng) -> Mix {
        // With many kinds of faults, two rare kinds seldom meet. With few kinds they do.
        let often = one_of(rng, [0.15, 0.4, 0.75]);
        Mix {
            cuts: rng.random_bool(often),
            holds: rng.random_bool(often),
            slow_links: rng.random_bool(often),
            pauses: rng.random_bool(often),
            datagrams: rng.random_bool(often),
            crashes: rng.random_bool(often),
            blackouts: rng.random_bool(often),
            disk_errors: rng.random_bool(often),
            slow_disks: rng.random_bool(often),
            full_disks: rng.random_bool(often),
            clocks: rng.random_bool(often),
            wild_clocks: rng.random_bool(often * 0.5),
            clocks_back: rng.random_bool(often * 0.5),
            clocks_hours_off: true,
            torn: rng.random_bool(often),
            full_cluster: rng.random_bool(often * 0.5),
            lost_disk: false,
        }
    }
}

/// Everything that is drawn for a scenario.
#[derive(Debug, Clone)]
pub struct Draw {
    /// The cluster, its keyspaces and its network.
    pub setup: Setup,
    /// The kinds of faults.
    pub mix: Mix,
    /// The number of clients.
    pub clients: usize,
    /// The number of keys in each keyspace.
    pub keys: usize,
    /// The longest pause of a client between two requests, in milliseconds.
    pub pause_ms: u64,
    /// The probability that a client changes to another node.
    pub hop: f64,
    /// The probability that a request sets its own quorum.
    pub own_level: f64,
    /// A pattern of requests besides the usual mix.
    pub habit: Habit,
    /// What clients do in addition.
    pub more: More,
    /// How long the faults go on, in milliseconds.
    pub chaos_ms: u64,
}

pub fn one_of<T: Copy, const N: usize>(rng: &mut StdRng, choices: [T; N]) -> T {
    choices[rng.random_range(0..N)]
}

/// Draws a keyspace. Most have majority quorums, since these give the strongest guarantees.
pub fn space(rng: &mut StdRng, name: String, nodes: usize) -> Space {
    let most = u8::try_from(nodes.min(5)).unwrap_or(5);
    let n = match rng.random_range(0..8) {
        0 => 1,
        1 | 2 => rng.random_range(1..=most),
        3 => most,
        _ => most.min(3),
    };
    let majority = n / 2 + 1;
    let (r, w) = match rng.random_range(0..8) {
        0 => (1, n),
        1 => (n, 1),
        2 => (1, 1),
        3 => (rng.random_range(1..=n), rng.random_range(1..=n)),
        _ => (majority, majority),
    };
    let conflicts = if rng.random_bool(0.5) { Conflicts::Lww } else { Conflicts::Siblings };
    Space { name, conflicts, n, r, w, sloppy: rng.random_bool(0.25) }
}

/// Draws the scenario of a seed.
pub fn draw(seed: u64, canary: Option<Canary>) -> Draw {
    let mut rng = StdRng::seed_from_u64(mix(seed, 1, 0));
    let rng = &mut rng;
    let nodes = one_of(rng, [3, 3, 3, 3, 3, 4, 5, 5, 6, 7, 8, 9]);
    // A large cluster takes minutes, so the seeds of `cargo test` and of CI have none.
    let nodes = if seed % 200 == 197 { one_of(rng, [12, 24]) } else { nodes };
    let zones = one_of(rng, [1, 2, 3, nodes, nodes]);
    let latency_min = rng.random_range(0..=3);
    let weather = Weather {
        latency_min,
        latency_max: latency_min + one_of(rng, [2, 20, 80]),
        random_order: rng.random_bool(0.5),
        tick_ms: one_of(rng, [1, 2, 4]),
    };
    let offset = |rng: &mut StdRng| match rng.random_range(0..3) {
        0 => 0,
        1 => 200,
        _ => rng.random_range(0..=200),
    };
    let offsets = (0..nodes).map(|_| offset(rng)).collect();
    // One keyspace for each way to resolve conflicts, and up to two more.
    let carts = Space { conflicts: Conflicts::Siblings, ..space(rng, "carts".into(), nodes) };
    let mut spaces = vec![default_space(nodes), carts];
    for number in 0..rng.random_range(0..=2) {
        spaces.push(space(rng, format!("space-{number}"), nodes));
    }
    let upkeep = Upkeep::draw(seed);
    if upkeep.purge.is_some() {
        spaces.push(brief_space(seed, nodes));
    }
    let mut setup = Setup {
        seed,
        offsets,
        zones: (0..nodes).map(|node| format!("z{}", node % zones)).collect(),
        regions: None,
        has_distant_peers: false,
        spaces: spaces.into_iter().map(Arc::new).collect(),
        weather,
        sync_ms: one_of(rng, [0, 2, 10, 50]),
        durability: Durability::Always,
        requests_limit: one_of(rng, [4, 16, 8_192, 8_192]),
        // Values have only a few bytes.
        bytes_limit: one_of(rng, [12, 64, limits::BYTES_IN_FLIGHT, limits::BYTES_IN_FLIGHT]),
        upkeep,
        canary,
        level: ReleaseLevel::NEWEST,
        settle_ms: 0,
        mode: Mode::Off,
        journal_bytes: None,
        sites: 1,
        has_uncached_nodes: true,
        has_shards: true,
        serves_dynamodb: false,
        serves_redis: false,
        dead_after_ms: 0,
        quota: None,
        has_numeric_addresses: false,
    }
    .with_drawn_regions([NEIGHBOURS, US]);
    let more = More::draw(seed);
    if more.streams {
        // The streams of a client may use a quarter of this limit. Above that, the node reads no more from
        // them and starts no get. The deadline of a request that waits for this has not begun, so the client
        // would count it as missed.
        setup.bytes_limit = limits::BYTES_IN_FLIGHT;
    }
    let clocks_hours_off = upkeep.purge.is_none();
    let mut draw = Draw {
        setup,
        mix: Mix { clocks_hours_off, ..Mix::draw(rng) },
        clients: rng.random_range(1..=5),
        keys: rng.random_range(1..=3),
        pause_ms: one_of(rng, [8, 40, 150]),
        hop: one_of(rng, [0.1, 0.5, 1.0]),
        own_level: one_of(rng, [0.0, 0.0, 0.2]),
        habit: one_of(rng, [Habit::None, Habit::None, Habit::Reload, Habit::Twice, Habit::Tenants]),
        // Scenarios that purge tombstones need more time, because keys are left alone for a while and then
        // used again.
        chaos_ms: rng.random_range(6_000..=10_000) + if upkeep.purge.is_some() { 10_000 } else { 0 },
        more,
    };
    if StdRng::seed_from_u64(mix(seed, 21, 0)).random_bool(LOST_DISKS) {
        lose_a_disk(&mut draw);
    }
    draw
}

/// The probability that a host loses its disk, in scenarios that allow it.
const LOST_DISKS: f64 = 0.15;

/// Adds a lost disk. Data that only one replica has acknowledged is lost with the disk, so every keyspace
/// gets `w >= 2`.
fn lose_a_disk(draw: &mut Draw) {
    // In these scenarios keyspaces and requests draw their own quorums.
    if draw.more.lives || draw.habit == Habit::Tenants {
        return;
    }
    draw.mix.lost_disk = true;
    draw.own_level = 0.0;
    for space in &mut draw.setup.spaces {
        let Space { n, w, .. } = **space;
        *space = Arc::new(Space { n: n.max(2), w: w.max(2), ..(**space).clone() });
    }
}

/// The keyspace that clients create again and again. It has the same policy in all its lives, so that the
/// checkers know what to expect. Requests set their own quorums, because those of the keyspace change.
pub fn reborn_space(seed: u64, nodes: usize) -> Space {
    let rng = &mut StdRng::seed_from_u64(mix(seed, 12, 0));
    Space { sloppy: false, ..space(rng, lives::NAME.into(), nodes) }
}

/// A keyspace whose values expire.
fn brief_space(seed: u64, nodes: usize) -> Space {
    let rng = &mut StdRng::seed_from_u64(mix(seed, 18, 0));
    Space { sloppy: false, ..space(rng, BRIEF.into(), nodes) }
}

/// The keyspace `default`, which every cluster has from the start.
pub fn default_space(nodes: usize) -> Space {
    let n = u8::try_from(nodes.min(3)).unwrap_or(3);
    Space { name: "default".into(), conflicts: Conflicts::Lww, n, r: n / 2 + 1, w: n / 2 + 1, sloppy: false }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::nemesis::Plan;

    /// If no seed drew some kind of fault, cluster size or policy, nothing would be tested with it.
    #[test]
    fn seeds_draw_every_kind_of_fault_and_setup() {
        let mut sizes = BTreeSet::new();
        let mut spaces = BTreeSet::new();
        let mut deeds = BTreeSet::new();
        let mut habits = BTreeSet::new();
        let mut rare = BTreeSet::new();
        let mut more = BTreeSet::new();
        let mut upkeeps = BTreeSet::new();
        for seed in 0..2_000 {
            let draw = draw(seed, None);
            let nodes = draw.setup.zones.len();
            sizes.insert(nodes);
            habits.insert(draw.habit);
            more.insert(draw.more);
            let Upkeep { interval_ms, read_repair, window_ms, purge, .. } = draw.setup.upkeep;
            upkeeps.insert((interval_ms > 0, read_repair, window_ms == Some(0), purge.is_some()));
            let Mix { clocks_back, torn, full_cluster, lost_disk, .. } = draw.mix;
            rare.extend(
                [clocks_back, torn, full_cluster, lost_disk]
                    .iter()
                    .enumerate()
                    .filter(|(_, on)| **on)
                    .map(|(at, _)| at),
            );
            spaces.extend(draw.setup.spaces.iter().map(|s| (s.conflicts, s.n, s.r + s.w > s.n)));
            deeds.extend(Plan::draw(seed, draw.mix, nodes, draw.clients, 0, draw.chaos_ms).kinds());
        }
        assert_eq!(sizes, (3..=9).chain([12, 24]).collect());
        assert_eq!(rare.len(), 4, "{rare:?}");
        assert_eq!(more.len(), 8, "{more:?}");
        assert_eq!(upkeeps.len(), 7, "{upkeeps:?}");
        assert_eq!(habits, [Habit::None, Habit::Reload, Habit::Twice, Habit::Tenants].into());
        for conflicts in [Conflicts::Lww, Conflicts::Siblings] {
            let drawn = |n| {
                spaces.contains(&(conflicts, n, true)) && (n == 1 || spaces.contains(&(conflicts, n, false)))
            };
            assert!((1..=5).all(drawn), "{spaces:?}");
        }
        let faults =
            ["Begin(Cut", "Begin(OneWay", "Begin(Hold", "Begin(Slow", "Begin(Pause", "Begin(Datagrams"];
        let host = ["Crash", "LostDisk", "Disk", "SlowDisk", "FullDisk", "Clock", "Alone"]
            .map(|kind| format!("Fail({kind}"));
        for kind in faults.map(str::to_owned).into_iter().chain(host) {
            assert!(deeds.contains(&kind), "{kind} is in no plan: {deeds:?}");
        }
    }
}
