//! Draws a scenario from its seed. The faults of the network and of hosts are those of the swarm (`tests/sim/nemesis.rs`).
//!
//! At most one node loses data, by a lost disk or by damaged records. With two, a decided version may really be gone.

use std::fmt;

use quoral::types::policy::Durability;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::client::TICK_MS;
use super::stage;
use crate::cluster::regions::{NEIGHBOURS, US, WORLD};
use crate::cluster::{Setup, Weather, mix};
use crate::draw::{Mix, one_of};
use crate::upkeep::{Purge, SKEW_MS, Upkeep};

/// A change of the owners.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// It is always the first change, because the plan of faults must know all hosts.
    Join,
    Leave(usize),
    /// For the last keyspace of the setup.
    Replicas(u8),
}

pub struct Scenario {
    pub setup: Setup,
    pub faults: Mix,
    /// The node whose records are damaged now and then.
    pub damaged: Option<usize>,
    /// Each begins when the one before has ended.
    pub changes: Vec<Change>,
    pub clients: u64,
    /// How many keys are busy at a time.
    pub keys: usize,
    /// The longest pause of a client between two requests.
    pub pause_ms: u64,
    /// The idle keys are deleted this long before the faults begin. Under constant faults, few purges would get near their end.
    pub lead_ms: u64,
    pub chaos_ms: u64,
    /// After this much of the chaos, the next acknowledged write is followed by a power cut of all nodes. The blackouts of the
    /// swarm seldom hit that moment, and one replica that keeps the write hides its loss on the others.
    pub blackout_after_ms: Option<u64>,
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Setup { zones, spaces, durability, upkeep, .. } = &self.setup;
        write!(f, "{} nodes, {}, {} clients, ", zones.len(), spaces[spaces.len() - 1], self.clients)?;
        write!(f, "durability={durability} {upkeep}, changes {:?}", self.changes)
    }
}

/// The shortest grace that this window of hints allows.
pub fn purging(window_ms: u64) -> Upkeep {
    let age_ms = 800;
    let purge = Some(Purge { grace_ms: window_ms + age_ms + SKEW_MS + 1, age_ms });
    Upkeep { interval_ms: 1_500, window_ms: Some(window_ms), purge, ..Upkeep::USUAL }
}

pub fn draw(seed: u64) -> Scenario {
    let rng = &mut StdRng::seed_from_u64(mix(seed, 37, 0));
    let (nodes, n) = one_of(rng, [(3, 3), (3, 3), (3, 3), (3, 3), (4, 3), (4, 4), (5, 3), (5, 5)]);
    let repairing = Upkeep { interval_ms: 1_500, ..Upkeep::USUAL };
    let no_hints = Upkeep { window_ms: Some(0), ..repairing };
    let upkeep = one_of(rng, [Upkeep::USUAL, repairing, repairing, no_hints, purging(0), purging(600)]);
    let setup = Setup {
        offsets: (0..nodes).map(|_| one_of(rng, [0, 50, 200])).collect(),
        weather: Weather {
            latency_min: 0,
            latency_max: one_of(rng, [5, 20, 60]),
            random_order: true,
            tick_ms: TICK_MS,
        },
        sync_ms: one_of(rng, [0, 5, 30]),
        durability: one_of(rng, [Durability::Always, Durability::Always, Durability::Interval]),
        upkeep,
        ..stage::setup(seed, nodes, n)
    }
    .with_drawn_regions([NEIGHBOURS, US, WORLD]);
    let lost_disk = rng.random_bool(0.3);
    let clients = rng.random_range(3..=6);
    let changes = if rng.random_bool(0.35) { changes(rng, nodes, n) } else { Vec::new() };
    let chaos_ms = if changes.len() > 1 { 9_000 } else { 6_000 };
    Scenario {
        setup,
        // A tombstone whose stamp is hours ahead would not be purged within the scenario.
        faults: Mix { lost_disk, clocks_hours_off: upkeep.purge.is_none(), ..Mix::draw(rng) },
        damaged: (!lost_disk && upkeep.interval_ms > 0 && rng.random_bool(0.4))
            .then(|| rng.random_range(0..nodes)),
        changes,
        clients,
        keys: rng.random_range(1..=2),
        pause_ms: clients * chaos_ms / one_of(rng, [100, 200]),
        lead_ms: if upkeep.purge.is_some() { one_of(rng, [0, 3_500, 4_500]) } else { 0 },
        chaos_ms,
        blackout_after_ms: rng.random_bool(0.35).then(|| rng.random_range(0..chaos_ms - 1_000)),
    }
}

fn changes(rng: &mut StdRng, nodes: usize, n: u8) -> Vec<Change> {
    let joins = nodes == 3 || (nodes == 4 && rng.random_bool(0.3));
    let members = u8::try_from(nodes).expect("at most five") + u8::from(joins);
    let other = match members > n {
        // The first node stays, because it proposes the changes.
        true if rng.random_bool(0.6) => Change::Leave(rng.random_range(1..nodes)),
        true => Change::Replicas(members),
        false => Change::Replicas(3),
    };
    joins.then_some(Change::Join).into_iter().chain([other]).collect()
}
