//! Draws a scenario from its seed. Each seed switches on its own subset of the features and of the faults. With all of them at once
//! hardly a request would succeed, and one feature would often repair what another has broken.

use std::fmt;
use std::sync::Arc;

use quoral::types::policy::Conflicts;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::restores::Restoring;
use super::rounds::{Fault, Kinds, Move, Round, Trouble};
use crate::cas::scenario::purging;
use crate::client::Port;
use crate::cluster::regions::{NEIGHBOURS, US};
use crate::cluster::{Setup, Weather, mix};
use crate::draw::{Mix, default_space, one_of};
use crate::history::Space;
use crate::transactions::client::KEYSPACE as GROUPS;
use crate::upkeep::Upkeep;

/// A TTL that outlasts every scenario, unless a wrong clock judges it.
pub const HOUR_MS: u64 = 3_600_000;

/// A keyspace, and how clients use it.
#[derive(Debug, Clone)]
pub struct Lane {
    pub space: Arc<Space>,
    pub port: Port,
    pub has_index: bool,
    /// How many new keys each round writes.
    pub keys: usize,
}

pub struct Scenario {
    pub setup: Setup,
    pub lanes: Vec<Lane>,
    pub has_ttls: bool,
    /// Whether some TTLs end within the scenario. Then the nodes purge all the time.
    pub has_short_ttls: bool,
    pub has_deletes: bool,
    pub has_transactions: bool,
    /// Whether the `cas` keyspaces get histories, in the first busy phase or before it.
    pub has_histories: bool,
    pub restoring: Option<Restoring>,
    pub swarm: Mix,
    pub rounds: Vec<Round>,
}

impl Scenario {
    fn has(&self, is_wanted: impl Fn(&Fault) -> bool) -> bool {
        self.rounds.iter().flat_map(|round| &round.faults).any(is_wanted)
    }

    pub fn has_wrong_clock(&self) -> bool {
        self.has(Fault::is_of_a_clock)
    }

    pub fn has_changes(&self) -> bool {
        self.rounds.iter().any(|round| round.change.is_some())
    }

    /// How many nodes lose their disks or leave the cluster.
    pub fn lost_nodes(&self) -> usize {
        let changes = self.rounds.iter().filter_map(|round| round.change);
        let leavers = changes.filter(|change| change.kind != Move::Join).count();
        leavers + usize::from(self.has(|fault| fault.trouble == Trouble::LostDisk))
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} nodes, {}", self.setup.zones.len(), self.setup.upkeep)?;
        for lane in &self.lanes {
            write!(f, ", {}{}", lane.space, if lane.has_index { " indexed" } else { "" })?;
        }
        let features = [
            (self.has_ttls, "TTLs"),
            (self.has_short_ttls, "short TTLs"),
            (self.has_deletes, "deletes"),
            (self.has_transactions, "transactions"),
            (self.has_histories, "histories"),
            (self.restoring.is_some(), "restores"),
            (self.swarm != Mix::default(), "faults of the swarm"),
        ];
        for (_, name) in features.iter().filter(|(is_on, _)| *is_on) {
            write!(f, ", {name}")?;
        }
        write!(f, ", {} rounds", self.rounds.len())
    }
}

fn strict(name: &str, conflicts: Conflicts) -> Space {
    Space { name: name.into(), conflicts, ..default_space(3) }
}

/// Whether fallbacks alone can acknowledge a write.
pub fn has_enough_fallbacks(space: &Space, nodes: usize) -> bool {
    space.sloppy && 2 * usize::from(space.n) <= nodes
}

fn lanes(rng: &mut StdRng, nodes: usize, often: f64) -> Vec<Lane> {
    // A key needs a node that is not its replica, or it has no fallback.
    let n: u8 = if nodes == 3 { 2 } else { one_of(rng, [2, 3]) };
    // Writes ask for all `n` themselves. If the keyspace did, no change of the owners could end while a node is absent.
    let w = n - 1;
    let sloppy =
        Space { n, w, sloppy: true, ..strict("sloppy", one_of(rng, [Conflicts::Lww, Conflicts::Siblings])) };
    let all = [
        (sloppy, Port::Grpc, often),
        (strict("latest", Conflicts::Lww), Port::Grpc, 0.5),
        (strict("carts", Conflicts::Siblings), Port::Grpc, 0.5),
        (strict("tickets", Conflicts::Cas), Port::Grpc, 0.5),
        (strict("redis", Conflicts::Cas), Port::Redis, 0.3),
        (strict("table", Conflicts::Cas), Port::Dynamodb, 0.3),
    ];
    let surely = rng.random_range(0..all.len());
    let mut lanes = Vec::new();
    for (number, (space, port, probability)) in all.into_iter().enumerate() {
        if number == surely || rng.random_bool(probability) {
            // Only the few writes that meet an outage go to a fallback, and even fewer to fallbacks alone.
            let keys = match space.sloppy {
                true if has_enough_fallbacks(&space, nodes) => 96,
                true => 24,
                false => one_of(rng, [4, 8]),
            };
            let has_index = port == Port::Grpc && rng.random_bool(0.25);
            lanes.push(Lane { space: Arc::new(space), port, has_index, keys });
        }
    }
    lanes
}

/// The swarm's faults of clocks and its lost disk are left out, because they would come on top of those of the rounds.
fn swarm_faults(rng: &mut StdRng) -> Mix {
    if rng.random_bool(0.8) {
        return Mix::default();
    }
    Mix { clocks: false, wild_clocks: false, clocks_back: false, clocks_hours_off: false, ..Mix::draw(rng) }
}

pub fn draw(seed: u64) -> Scenario {
    let rng = &mut StdRng::seed_from_u64(mix(seed, 83, 0));
    let often = one_of(rng, [0.6, 0.8, 0.95]);
    let nodes = one_of(rng, [3, 3, 3, 4, 4, 5]);
    let lanes = lanes(rng, nodes, often);
    let has_transactions = rng.random_bool(0.35);
    let kinds = Kinds {
        outages: rng.random_bool(often),
        absences: rng.random_bool(often),
        wrong_clocks: rng.random_bool(0.5),
        restarts: rng.random_bool(0.4),
        full_disks: rng.random_bool(0.25),
        changes: rng.random_bool(often),
        swarm: swarm_faults(rng),
    };
    let count = one_of(rng, [1, 1, 1, 2]);
    let loses_disk_in = rng.random_bool(0.25).then(|| rng.random_range(0..count));
    let rounds: Vec<Round> =
        (0..count).map(|round| Round::draw(rng, nodes, kinds, loses_disk_in == Some(round))).collect();
    // The port of DynamoDB creates its table itself.
    let keyspaces = lanes.iter().filter(|lane| lane.port != Port::Dynamodb).map(|lane| lane.space.clone());
    let mut spaces: Vec<_> = [Arc::new(default_space(nodes))].into_iter().chain(keyspaces).collect();
    if has_transactions {
        spaces.push(Arc::new(strict(GROUPS, Conflicts::Cas)));
    }
    let weather =
        Weather { latency_min: 0, latency_max: one_of(rng, [10, 30]), random_order: true, tick_ms: 10 };
    let offsets: Vec<u64> = (0..nodes).map(|_| one_of(rng, [0, 50, 200])).collect();
    let setup = Setup {
        spaces,
        sync_ms: one_of(rng, [0, 0, 10]),
        upkeep: Upkeep { interval_ms: one_of(rng, [1_500, 4_000]), ..purging(one_of(rng, [600, 1_200])) },
        serves_redis: lanes.iter().any(|lane| lane.port == Port::Redis),
        serves_dynamodb: lanes.iter().any(|lane| lane.port == Port::Dynamodb),
        // No client reaches it, but it lets the nodes shrink the expired values.
        quota: seed.is_multiple_of(2).then_some(1 << 30),
        ..Setup::plain(seed, &offsets, weather)
    }
    .with_drawn_regions([NEIGHBOURS, US]);
    let has_ttls = rng.random_bool(0.75);
    let has_short_ttls = has_ttls && rng.random_bool(0.5);
    let has_deletes = rng.random_bool(0.9);
    let has_cas = has_transactions || lanes.iter().any(|lane| lane.space.conflicts == Conflicts::Cas);
    let has_histories = has_cas && rng.random_bool(0.4);
    Scenario {
        setup,
        lanes,
        has_ttls,
        has_short_ttls,
        has_deletes,
        has_transactions,
        has_histories,
        restoring: Restoring::draw(seed, &rounds),
        swarm: kinds.swarm,
        rounds,
    }
}

/// A pair that no seed draws would never be tested.
#[test]
fn seeds_draw_each_feature_with_each_fault_and_stay_within_the_promises() {
    let mut with_trouble = std::collections::BTreeSet::new();
    let mut with_change = std::collections::BTreeSet::new();
    for scenario in (0..1_000).map(draw) {
        let mut features = Vec::from_iter(scenario.lanes.iter().map(|lane| lane.space.name.clone()));
        let others = [
            (scenario.has_ttls, "TTLs"),
            (scenario.has_transactions, "transactions"),
            (scenario.has_histories, "histories"),
            (scenario.restoring.as_ref().is_some_and(|drawn| drawn.drops_ms.is_some()), "drops and restores"),
            (scenario.lanes.iter().any(|lane| lane.has_index), "indexes"),
        ];
        features.extend(others.iter().filter(|(is_on, _)| *is_on).map(|(_, name)| name.to_string()));
        for round in &scenario.rounds {
            assert!(round.faults.iter().filter(|fault| fault.is_of_a_clock()).count() <= 1);
            for feature in &features {
                with_trouble.extend(round.faults.iter().map(|fault| (feature.clone(), fault.trouble)));
                with_change.extend(round.change.map(|change| (feature.clone(), change.kind)));
            }
        }
        let faults = scenario.rounds.iter().flat_map(|round| &round.faults);
        assert!(faults.filter(|fault| fault.trouble == Trouble::LostDisk).count() <= 1);
    }
    assert_eq!((with_trouble.len(), with_change.len()), (11 * 9, 11 * 3));
}
