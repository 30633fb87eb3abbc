//! Restores and readers after clocks were wrong. Each write adds a key, so the number of keys tells which state was restored.

use std::sync::atomic::Ordering;

use quoral::proto::histories_client::HistoriesClient;
use quoral::proto::kv_client::KvClient;
use quoral::proto::restores_client::RestoresClient;
use quoral::proto::seek_history_request::Start;
use quoral::proto::{self, HistoryShards, RestoredKeyspace};
use quoral::types::time::WallMs;
use tonic::Status;

use super::audit::{Audit, scan};
use crate::cas::client::KEYSPACE;
use crate::cas::stage::{Stage, setup};
use crate::clock::EPOCH_MS;
use crate::cluster::Cluster;
use crate::index::channel;

const HOUR_MS: i64 = 3_600_000;
const YEAR_MS: i64 = 365 * 24 * HOUR_MS;
/// In this time the nodes hear each other's clocks, and note a step.
const NOTED_MS: u64 = 2_000;

/// What the clocks have shown at one moment, and how many keys there were.
#[derive(Debug, Clone, Copy)]
struct Mark {
    at_ms: u64,
    keys: usize,
}

struct Scene {
    stage: Stage,
    offset_ms: i64,
    keys: usize,
    restores: usize,
}

impl Scene {
    fn without_history(nodes: usize) -> Scene {
        Scene { stage: Stage::new(setup(1, nodes, nodes.min(3) as u8)), offset_ms: 0, keys: 0, restores: 0 }
    }

    fn new(nodes: usize) -> Scene {
        let mut scene = Scene::without_history(nodes);
        scene.open();
        scene
    }

    fn open(&mut self) {
        Audit::new(KEYSPACE, false).open(&mut self.stage).expect("there is no fault");
    }

    fn run<T: 'static>(&mut self, job: impl Future<Output = T> + 'static) -> T {
        self.stage.operator.run(&mut self.stage.cluster, job)
    }

    /// Sets all clocks, while the nodes run or while they are stopped.
    fn set_clocks(&mut self, offset_ms: i64, restarts: bool) {
        self.offset_ms = offset_ms;
        let cluster = &mut self.stage.cluster;
        for host in 0..cluster.hosts.len() {
            if restarts {
                cluster.crash(host, Cluster::LOSES_ALL, false);
            }
            cluster.hosts[host].offset.store(offset_ms.cast_unsigned(), Ordering::Relaxed);
        }
        if restarts {
            cluster.run_for(100);
            for host in 0..cluster.hosts.len() {
                cluster.bounce(host);
            }
        }
        self.stage.wait_out(Stage::unconnected).expect("the nodes start");
        self.stage.cluster.run_for(NOTED_MS);
    }

    /// Stops all nodes, sets the clock of the first one, and starts the first `running` nodes.
    fn cut_power(&mut self, first_offset_ms: i64, running: usize) {
        let cluster = &mut self.stage.cluster;
        for host in 0..cluster.hosts.len() {
            if cluster.is_up(host) {
                cluster.crash(host, Cluster::LOSES_ALL, false);
            }
        }
        cluster.hosts[0].offset.store(first_offset_ms.cast_unsigned(), Ordering::Relaxed);
        cluster.run_for(100);
        for host in 0..running {
            cluster.bounce(host);
        }
        self.stage.wait_out(Stage::unconnected).expect("the nodes start");
        self.stage.cluster.run_for(NOTED_MS);
    }

    fn put(&mut self) {
        self.keys += 1;
        let cluster = &self.stage.cluster;
        let node = self.keys % (0..cluster.hosts.len()).filter(|host| cluster.is_up(*host)).count();
        let key = self.keys.to_string().into();
        let request =
            proto::PutRequest { keyspace: KEYSPACE.into(), key, value: "1".into(), ..Default::default() };
        self.run(async move { KvClient::new(channel(node)).put(request).await }).expect("all nodes run");
    }

    fn mark(&mut self) -> Mark {
        self.stage.cluster.run_for(100);
        let at_ms = (EPOCH_MS + self.stage.cluster.now_ms()).strict_add_signed(self.offset_ms);
        self.stage.cluster.run_for(100);
        Mark { at_ms, keys: self.keys }
    }

    /// The number of keys in the copy.
    fn restore(&mut self, at_ms: u64) -> Result<usize, Status> {
        self.restores += 1;
        let target = format!("copy{}", self.restores);
        let keyspaces = vec![RestoredKeyspace { source: KEYSPACE.into(), target: target.clone() }];
        let request = proto::BeginRestoreRequest { at_ms: Some(at_ms), keyspaces };
        self.run(async move { RestoresClient::new(channel(0)).begin_restore(request).await })?;
        let is_running = |stage: &Stage| {
            stage.members().into_iter().any(|node| {
                let map = stage.service(node).maps.current();
                map.keyspace(&target).is_none() || !map.modes.restoring.is_empty()
            })
        };
        self.stage.wait_out(|stage| is_running(stage).then(|| "the restore runs".into())).expect("it ends");
        Ok(self.run(async move { scan(channel(0), &target).await }).expect("it is open").len())
    }

    fn assert_restores(&mut self, marks: &[Mark]) {
        for mark in marks {
            let restored = self.restore(mark.at_ms).map_err(|status| status.to_string());
            assert_eq!(restored, Ok(mark.keys), "{mark:?}");
        }
    }

    fn assert_refuses(&mut self, at_ms: u64) {
        let status = self.restore(at_ms).expect_err("that time can't be placed");
        assert!(status.message().contains("a clock was wrong"), "{status}");
    }

    /// The times that the refusal of a restore offers, from the earliest to the latest.
    fn offered(&mut self, at_ms: u64) -> Vec<u64> {
        let status = self.restore(at_ms).expect_err("that time can't be placed");
        let (_, offer) = status.message().split_once("nearest").expect("it offers other times");
        let all = EPOCH_MS..EPOCH_MS + self.stage.cluster.now_ms();
        all.filter(|ms| offer.contains(&WallMs(*ms).utc())).collect()
    }

    /// A reader that begins at the mark must get exactly the later keys.
    fn assert_reads_from(&mut self, mark: Mark) {
        let read = async move {
            let mut client = HistoriesClient::new(channel(0));
            let shards = Some(HistoryShards { keyspace: KEYSPACE.into(), ..Default::default() });
            client
                .drain_history(proto::DrainHistoryRequest { shards: shards.clone(), timeout_ms: 0 })
                .await?;
            let seek =
                proto::SeekHistoryRequest { shards, start: Some(Start::TimeMs(mark.at_ms)), timeout_ms: 0 };
            let mut count = 0;
            for from in client.seek_history(seek).await?.into_inner().positions {
                let request = proto::ReadHistoryRequest { from: Some(from), ..Default::default() };
                count += client.read_history(request).await?.into_inner().changes.len();
            }
            Ok::<usize, Status>(count)
        };
        assert_eq!(self.run(read).expect("all nodes run"), self.keys - mark.keys, "{mark:?}");
    }
}

/// Some shards have a change with a wrong date and no later one, and some have none at all.
fn restore_around_clocks_that_were_ahead(nodes: usize, ahead_ms: i64, restarts: bool) {
    let mut scene = Scene::new(nodes);
    scene.put();
    let before = scene.mark();
    scene.put();
    scene.set_clocks(ahead_ms, restarts);
    scene.put();
    let during = scene.mark();
    scene.put();
    scene.set_clocks(0, restarts);
    let quiet = scene.mark();
    scene.put();
    scene.put();
    let after = scene.mark();
    scene.put();
    scene.assert_restores(&[before, quiet, after]);
    scene.assert_refuses(during.at_ms.strict_add_signed(-ahead_ms));
    scene.assert_reads_from(after);

    // The cluster is stopped until the time has caught up with the wrong dates.
    scene.set_clocks(ahead_ms + HOUR_MS, true);
    let late = scene.mark();
    scene.put();
    scene.assert_restores(&[after, late]);
    scene.assert_refuses(during.at_ms.strict_add_signed(-ahead_ms));
    // The clocks have shown this time twice. After a restart that may be unknown, and the true time counts.
    match scene.restore(during.at_ms) {
        Ok(keys) => assert!(restarts && keys == late.keys, "{keys} keys"),
        Err(status) => assert!(status.message().contains("twice"), "{status}"),
    }
    scene.assert_reads_from(quiet);
}

#[test]
fn times_before_and_after_clocks_that_were_ahead_are_restored_at_once_and_later() {
    apart!();
    restore_around_clocks_that_were_ahead(3, 2 * HOUR_MS, false);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn clocks_that_were_ahead_between_two_restarts_show_in_the_dates_of_pages() {
    apart!();
    restore_around_clocks_that_were_ahead(3, YEAR_MS, true);
}

#[test]
fn times_before_and_after_a_clock_that_was_behind_are_restored() {
    apart!();
    let mut scene = Scene::new(1);
    scene.put();
    let before = scene.mark();
    scene.put();
    scene.set_clocks(-YEAR_MS, false);
    scene.put();
    let during = scene.mark();
    scene.set_clocks(0, false);
    let after = scene.mark();
    scene.put();
    scene.assert_restores(&[before, after]);
    scene.assert_refuses(during.at_ms.strict_add_signed(YEAR_MS));
    scene.assert_reads_from(before);
    let status = scene.restore(EPOCH_MS - 60_000).expect_err("the history has begun later");
    assert!(status.message().contains("can be restored to a time from"), "{status}");
}

#[test]
fn a_window_that_has_begun_while_the_clock_was_ahead_begins_when_it_is_set_right() {
    apart!();
    let mut scene = Scene::without_history(1);
    scene.put();
    scene.set_clocks(YEAR_MS, false);
    scene.open();
    scene.set_clocks(0, true);
    scene.put();
    let after = scene.mark();
    scene.put();
    scene.assert_restores(&[after]);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn one_wrong_clock_is_no_step() {
    apart!();
    let mut scene = Scene::new(3);
    scene.stage.cluster.hosts[0].offset.store(YEAR_MS.cast_unsigned(), Ordering::Relaxed);
    for _ in 0..3 {
        scene.put();
    }
    scene.stage.cluster.run_for(NOTED_MS);
    let during = scene.mark();
    scene.put();
    scene.assert_restores(&[during]);
    assert_eq!(scene.stage.cluster.newest_map().modes.histories.clock_steps, []);
}

/// Two nodes can't tell whose clock is right. No node runs when that doubt begins, or when it ends.
fn restore_around_a_doubt(offset_ms: i64) {
    let mut scene = Scene::new(3);
    scene.put();
    let before = scene.mark();
    scene.put();
    scene.cut_power(offset_ms, 2);
    scene.put();
    let during = scene.mark();
    scene.put();
    scene.cut_power(0, 3);
    let after = scene.mark();
    scene.put();
    let [earlier, later] = scene.offered(during.at_ms)[..] else {
        panic!("there is a sure time on each side")
    };
    assert!(before.at_ms < earlier && later <= after.at_ms);
    let offered = [Mark { at_ms: earlier, keys: 2 }, Mark { at_ms: later, keys: after.keys }];
    scene.assert_restores(&[before, offered[0], offered[1], after]);
}

#[test]
fn a_doubt_with_a_clock_that_is_behind_costs_only_its_own_times() {
    apart!();
    restore_around_a_doubt(-HOUR_MS);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_doubt_with_a_clock_that_is_ahead_costs_only_its_own_times() {
    apart!();
    restore_around_a_doubt(HOUR_MS);
}

#[test]
fn a_write_right_after_a_small_jump_back_does_not_count_for_an_earlier_time() {
    apart!();
    let mut scene = Scene::new(1);
    scene.stage.cluster.run_for(NOTED_MS);
    scene.put();
    scene.stage.cluster.run_for(2 * NOTED_MS);
    let before = scene.mark();
    scene.stage.cluster.hosts[0].offset.store((-3_000_i64).cast_unsigned(), Ordering::Relaxed);
    scene.put();
    scene.stage.cluster.run_for(NOTED_MS);
    scene.set_clocks(0, false);
    let offered = scene.offered(before.at_ms);
    scene.assert_restores(&[Mark { at_ms: offered[0], keys: 1 }, Mark { at_ms: offered[1], keys: 2 }]);
}
