//! Adds a feed and watchers to a scenario of `tests/sim/cas`, which has all kinds of faults. Most seeds watch another keyspace
//! than the `cas` one, with writers of its own.

use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;
use std::time::Duration;

use quoral::feed::entry::Gap;
use quoral::storage::{Batch, Storage as _, schema};
use quoral::types::policy::{Conflicts, Durability};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::audience::Audience;
use super::watcher::Watcher;
use super::{JOURNAL_BYTES, space_of};
use crate::cas::run::{Played, Run};
use crate::cas::scenario::{self, Change, Scenario};
use crate::client::{Ask, Client};
use crate::clock::now_ms;
use crate::cluster::{Cluster, mix};
use crate::draw::one_of;
use crate::history::Space;
use crate::upkeep::BRIEF;

pub fn draw(seed: u64) -> Scenario {
    let rng = &mut StdRng::seed_from_u64(mix(seed, 41, 0));
    let mut scenario = scenario::draw(seed);
    scenario.setup.journal_bytes = Some(if rng.random_bool(0.1) { 3_000 } else { JOURNAL_BYTES });
    let either = one_of(rng, [Conflicts::Lww, Conflicts::Siblings]);
    let (name, conflicts) = match seed % 5 {
        0 => return scenario,
        1 => ("plain", Conflicts::Lww),
        2 => ("plain", Conflicts::Siblings),
        3 => ("sloppy", either),
        _ => (BRIEF, either),
    };
    let Space { n, r, w, .. } = *scenario.setup.spaces[1];
    let may_lose = scenario.faults.lost_disk || scenario.damaged.is_some() || !scenario.changes.is_empty();
    let (n, r, w) = match may_lose {
        true => (n, r, w),
        false => one_of(rng, [(n, r, w), (n, r, w), (n, 1, n), (n, n, 1), (2, 1, 2), (1, 1, 1)]),
    };
    scenario.setup.spaces.push(Arc::new(Space {
        name: name.into(),
        conflicts,
        n,
        r,
        w,
        sloppy: name == "sloppy",
    }));
    // Only `cas` keeps its acknowledged writes with the other setting.
    scenario.setup.durability = Durability::Always;
    Scenario { clients: 1, pause_ms: 1_000, ..scenario }
}

/// It moves on to new keys all the time, so that tombstones are purged and no later write hides a missed one. Only `k0` stays busy.
fn writer(cluster: &Cluster, number: usize, until_ms: u64) -> impl Future<Output = ()> + use<> {
    let mut rng = StdRng::seed_from_u64(mix(cluster.setup.seed, 42, number as u64));
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    let space = space_of(cluster);
    async move {
        let mut client = Client::new(number, &names, Duration::from_millis(150), recorder);
        while now_ms() < until_ms {
            let recent = now_ms() / 200 + rng.random_range(0..4);
            let old = rng.random_range(0..=recent);
            let key = format!("k{}", one_of(&mut rng, [0, old, recent, recent, recent]));
            let node = rng.random_range(0..names.len());
            let timeout_ms = one_of(&mut rng, [60, 300, 600]);
            let ask = Ask { node, space: space.clone(), key, timeout_ms, level: None };
            if space.conflicts == Conflicts::Siblings && rng.random_bool(0.5) {
                client.get(&ask).await;
            }
            match rng.random_range(0..10) {
                0..3 => client.delete(&ask).await,
                3 => client.put_named(&ask, &[node, (node + 1) % names.len()], rng.random_bool(0.5)).await,
                4 => client.put(&Ask { level: Some(1), ..ask }).await,
                _ => client.put(&ask).await,
            };
            tokio::time::sleep(Duration::from_millis(rng.random_range(0..250))).await;
        }
    }
}

/// Damages one of the last 20 rows with this tag. Returns whether there was one.
pub fn damage(cluster: &Cluster, node: usize, tag: u8, rng: &mut StdRng) -> bool {
    let storage = &cluster.hosts[node].storage;
    let mut left = rng.random_range(1..=20);
    let mut batch = Batch::new();
    let read = storage.scan(Included(&[tag]), Excluded(&[tag + 1]), true, &mut |key, value| {
        left -= 1;
        if left == 0 {
            batch.put(key.to_vec(), [value, b"?"].concat());
            cluster
                .recorder
                .note(cluster.now_ms(), &format!("n{} has damage at {}", node + 1, key.escape_ascii()));
        }
        left > 0
    });
    read.is_ok() && !batch.is_empty() && storage.write(&batch).is_ok()
}

fn watchers(rng: &mut StdRng, until_ms: u64) -> [Watcher; 5] {
    let pause_ms = rng.random_range(0..until_ms / 2);
    [
        Watcher::default(),
        Watcher { away_ms: pause_ms..pause_ms + one_of(rng, [2_000, 7_000]), ..Watcher::default() },
        Watcher { away_ms: 0..rng.random_range(0..until_ms), ..Watcher::default() },
        Watcher { away_ms: 0..rng.random_range(0..until_ms), from_now: true, ..Watcher::default() },
        Watcher {
            away_ms: 0..pause_ms,
            key: Some("k0"),
            from_now: rng.random_bool(0.3),
            ..Watcher::default()
        },
    ]
}

pub fn run(scenario: &Scenario) -> Played {
    let rng = &mut StdRng::seed_from_u64(mix(scenario.setup.seed, 43, 0));
    let mut run = Run::new(scenario);
    let stage = &mut run.stage;
    let nodes = stage.cluster.hosts.len();
    let until_ms = stage.cluster.now_ms() + scenario.lead_ms + scenario.chaos_ms;
    let mut audience = Audience::default();
    for watcher in watchers(rng, until_ms) {
        let hops = one_of(rng, [0, 0, 5, 25]);
        let watcher =
            Watcher { node: rng.random_range(0..nodes), hops, whole: rng.random_bool(0.4), ..watcher };
        audience.watchers.push(watcher.start(stage, nodes));
    }
    if space_of(&stage.cluster).conflicts != Conflicts::Cas {
        let writers = [0, 1, 2].map(|number| writer(&stage.cluster, number, until_ms));
        stage.spawn(writers);
    }
    let has_departure = scenario.changes.iter().any(|change| matches!(change, Change::Leave(_)));
    let has_lost_source = scenario.faults.lost_disk && !scenario.changes.is_empty();
    audience.allowed.extend((has_departure || has_lost_source).then_some(Gap::Gone));
    audience.allowed.extend((scenario.setup.journal_bytes < Some(JOURNAL_BYTES)).then_some(Gap::Trimmed));
    run.chaos(|cluster| {
        audience.note_clocks(cluster);
        if let Some(node) = scenario.damaged.filter(|_| cluster.now_ms().is_multiple_of(500)) {
            let tag = if rng.random_bool(0.1) { schema::JOURNAL_TAG } else { schema::RECORD_TAG };
            if damage(cluster, node, tag, rng) && tag == schema::JOURNAL_TAG {
                audience.allowed.push(Gap::Damaged);
            }
        }
    });
    let verdict = run.recover().and_then(|()| audience.judge(&mut run.stage));
    run.count_metrics();
    audience.count(&mut run.totals);
    run.totals.add("simulated_ms", run.stage.cluster.now_ms());
    (run.totals, verdict)
}
