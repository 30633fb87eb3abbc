//! Short scenarios with one subject each. No gap is allowed unless a script says so.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quoral::canary::Canary;
use quoral::feed::entry::Gap;
use quoral::ring::transition::plans::{Departure, StagedChange};

use super::audience::Audience;
use super::watcher::{Shared, Watcher};
use super::{JOURNAL_BYTES, space_of};
use crate::cas::history::{Action, Request};
use crate::cas::run::unfinished_change;
use crate::cas::scenario::purging;
use crate::cas::stage::{self, Stage};
use crate::check::state::holding;
use crate::client::{Ask, Client, Deed, Part};
use crate::cluster::{Cluster, Setup, Weather};
use crate::draw::default_space;
use crate::history::Space;
use crate::owners::{commit, member};
use crate::script::seeds;
use crate::upkeep::Upkeep;

type Verdict = Result<(), String>;

struct Scene {
    audience: Audience,
    stage: Stage,
}

impl Scene {
    fn new(seed: u64, upkeep: Upkeep, journal_bytes: u64, canary: Option<Canary>) -> Scene {
        let mut setup =
            Setup { upkeep, canary, journal_bytes: Some(journal_bytes), ..stage::setup(seed, 3, 3) };
        setup.spaces[1] = Arc::new(Space { name: "watched".into(), ..default_space(3) });
        Scene { audience: Audience::default(), stage: Stage::new(setup) }
    }

    fn watch(&mut self, watcher: Watcher) -> Shared {
        let watcher = watcher.start(&mut self.stage, 3);
        self.audience.watchers.push(watcher.clone());
        watcher
    }

    /// Writes these keys through a node. Each must be acknowledged by `w` replicas.
    fn write(&mut self, node: usize, deed: Deed, keys: Range<usize>, w: u8) {
        let cluster = &self.stage.cluster;
        let names = cluster.node_names();
        let recorder = cluster.recorder.clone();
        let ask = |key| Ask {
            node,
            space: space_of(cluster),
            key: format!("k{key}"),
            timeout_ms: 5_000,
            level: Some(w),
        };
        let parts = Vec::from_iter(keys.map(|key| Part { ask: ask(key), deed }));
        self.stage
            .spawn([async move { Client::new(0, &names, Duration::ZERO, recorder).batch(&parts).await }]);
        self.stage.join();
        self.stage.cluster.recorder.ops().iter().for_each(|op| assert!(op.is_acked(), "{op}"));
    }

    fn stop(&mut self, node: usize) -> Verdict {
        self.stage.cluster.crash(node, Cluster::LOSES_ALL, false);
        self.stage.wait_out(Stage::unconnected)
    }

    fn start(&mut self, node: usize) -> Verdict {
        self.stage.cluster.bounce(node);
        self.stage.wait_out(Stage::unconnected)
    }

    /// Writes new keys, at least one, until the change of the owners and the refills have ended.
    fn work_until_whole(&mut self) {
        loop {
            let next = self.stage.cluster.recorder.ops().len();
            self.write(0, Deed::Put, next..next + 1, 2);
            self.stage.cluster.run_for(200);
            if unfinished_change(&self.stage).or_else(|| self.stage.unfilled()).is_none() {
                return;
            }
        }
    }

    fn judge(&mut self) -> Verdict {
        self.audience.judge(&mut self.stage)
    }
}

/// The script must be clean, and fail with each of these bugs.
fn play(script: fn(u64, Option<Canary>) -> Verdict, canaries: &[Canary]) {
    for seed in seeds() {
        script(seed, None).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
        for canary in canaries.iter().filter(|_| crate::canaries::has_canaries()) {
            let wrong = script(seed, Some(*canary)).err();
            println!(
                "{canary:?}: {}",
                wrong.unwrap_or_else(|| panic!("seed {seed}: {canary:?} is not found"))
            );
        }
    }
}

#[test]
fn a_lost_range_ends_no_stream() {
    apart!();
    let script = |seed, canary| {
        let mut scene = Scene::new(seed, Upkeep::USUAL, JOURNAL_BYTES, canary);
        scene.watch(Watcher::default());
        scene.write(0, Deed::Put, 0..20, 3);
        scene.stage.cluster.hosts[2].storage.lose(&quoral::replica::lost::all_records(), Vec::new());
        scene.write(0, Deed::Put, 10..30, 2);
        crate::lost::until_healed(&mut scene.stage.cluster);
        scene.judge()
    };
    play(script, &[]);
}

#[test]
fn an_operators_work_ends_no_stream_and_repeats_under_one_percent() {
    apart!();
    const RECORDS: usize = 600;
    let script = |seed, canary| {
        let mut scene = Scene::new(seed, Upkeep::USUAL, JOURNAL_BYTES, canary);
        // A stream remembers what its rounds have sent, which would hide repeats. So the records come by its scan.
        scene.write(0, Deed::Put, 0..RECORDS, 3);
        let watcher = scene.watch(Watcher::default());
        scene.judge()?;
        for node in 0..3 {
            scene.stop(node)?;
            scene.start(node)?;
            scene.work_until_whole();
        }
        scene.stop(2)?;
        scene.stage.cluster.lose_disk(2);
        scene.start(2)?;
        scene.work_until_whole();
        let doubled =
            commit(&mut scene.stage.cluster, &[3, 4, 5].map(|index| StagedChange::Add(member(index))), 1);
        for _ in 0..3 {
            scene.stage.cluster.add_node(&doubled);
        }
        scene.work_until_whole();
        let leaving = scene.stage.cluster.hosts[1].clone();
        leaving.leaves.store(true, Ordering::Relaxed);
        commit(&mut scene.stage.cluster, &[StagedChange::Leave(leaving.id, Departure::Leaves)], 2);
        scene.work_until_whole();
        scene.judge()?;
        let watcher = watcher.borrow();
        let mut keys = BTreeSet::new();
        let changes = watcher.messages.iter().flat_map(|message| &message.changes);
        let repeats = changes.filter(|(key, _)| !keys.insert(key.clone())).count();
        println!("{repeats} repeats for {} records", keys.len());
        assert!(repeats * 100 < RECORDS);
        Ok(())
    };
    play(script, &[]);
}

#[test]
fn a_purged_delete_reaches_a_reader_that_has_paused() {
    apart!();
    let script = |seed, canary| {
        let mut scene = Scene::new(seed, purging(0), JOURNAL_BYTES, canary);
        scene.write(0, Deed::Put, 0..3, 3);
        let watcher = scene.watch(Watcher::default());
        scene.judge()?;
        watcher.borrow_mut().away_ms = 0..u64::MAX;
        scene.write(0, Deed::Delete, 0..3, 3);
        scene.stage.wait_out(|stage| {
            let host = stage.cluster.hosts.iter().find(|host| !holding(&*host.storage).is_empty())?;
            Some(format!("{} has not purged", host.name))
        })?;
        watcher.borrow_mut().away_ms = 0..0;
        scene.judge()
    };
    play(script, &[Canary::PurgedKeyUnsent]);
}

/// There are no hints and no anti-entropy, so only the node's journal leads to these records.
#[test]
fn a_node_that_was_down_at_the_start_brings_what_only_it_has() {
    apart!();
    let script = |seed, canary| {
        let mut scene =
            Scene::new(seed, Upkeep { window_ms: Some(0), ..Upkeep::USUAL }, JOURNAL_BYTES, canary);
        scene.stop(0).and(scene.stop(1))?;
        scene.write(2, Deed::Put, 0..10, 1);
        scene.start(0).and(scene.start(1)).and(scene.stop(2))?;
        let watcher = scene.watch(Watcher::default());
        let has_mark = || watcher.borrow().messages.iter().any(|message| message.mark.is_some());
        scene.stage.wait_out(|_| (!has_mark()).then(|| "two nodes make no mark".into()))?;
        assert!(watcher.borrow().messages.iter().all(|message| message.changes.is_empty()));
        scene.start(2)?;
        scene.judge()
    };
    play(script, &[Canary::LookBackOff]);
}

#[test]
fn a_write_that_hints_have_spread_comes_without_its_coordinator() {
    apart!();
    let script = |seed, canary| {
        let mut scene = Scene::new(seed, Upkeep::USUAL, JOURNAL_BYTES, canary);
        let watcher = scene.watch(Watcher::default());
        scene.judge()?;
        watcher.borrow_mut().away_ms = 0..u64::MAX;
        scene.stop(0).and(scene.stop(1))?;
        scene.write(2, Deed::Put, 0..3, 1);
        scene.start(0).and(scene.start(1))?;
        scene.stage.wait_out(Stage::unequal)?;
        scene.stop(2)?;
        watcher.borrow_mut().away_ms = 0..0;
        scene.judge()
    };
    play(script, &[Canary::RepairUnlisted]);
}

#[test]
fn a_reader_whose_entries_are_trimmed_is_told() {
    apart!();
    let script = |seed, canary| {
        let mut scene = Scene::new(seed, Upkeep::USUAL, 500, canary);
        let watcher = scene.watch(Watcher::default());
        scene.judge()?;
        watcher.borrow_mut().away_ms = 0..u64::MAX;
        scene.write(0, Deed::Put, 0..30, 3);
        // Each node trims once in a second.
        scene.stage.cluster.run_for(2_000);
        watcher.borrow_mut().away_ms = 0..0;
        scene.audience.allowed.push(Gap::Trimmed);
        scene.judge()?;
        assert_eq!(watcher.borrow().streams().count(), 2);
        Ok(())
    };
    play(script, &[Canary::TrimUnnoticed]);
}

/// With slow links, the watcher's read of a `cas` key waits between writes, and all of them become one version. If the read returned
/// a value from the middle of that version, no entry would be left to bring the last one.
#[test]
fn a_read_that_shares_a_version_with_writes_brings_the_last_of_them() {
    apart!();
    let script = |seed, _| {
        let mut setup = Setup { journal_bytes: Some(JOURNAL_BYTES), ..stage::setup(seed, 3, 3) };
        // The replicas often differ, so the reads go to the coordinator.
        setup.weather = Weather { latency_min: 30, latency_max: 60, ..setup.weather };
        let mut scene = Scene { audience: Audience::default(), stage: Stage::new(setup) };
        for number in 0..6 {
            scene.watch(Watcher { node: number % 3, ..Watcher::default() });
        }
        scene.judge()?;
        for turn in 0..300 {
            let client = scene.stage.client.clone();
            let request = Request::new(&format!("k{}", turn / 25), Action::Put(turn));
            scene.stage.spawn([async move { drop(client.once(0, request).await) }]);
            scene.stage.cluster.run_for(20);
        }
        scene.stage.join();
        scene.judge()
    };
    play(script, &[]);
}
