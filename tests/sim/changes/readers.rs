//! Short scenarios about readers, drains, and outboxes whose report was lost. The history has one shard.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::histories_client::HistoriesClient;
use quoral::proto::kv_client::KvClient;
use quoral::proto::seek_history_request::Start;
use quoral::proto::{self, HistoryPosition, ReadHistoryRequest, ReadHistoryResponse, batch_item};
use quoral::types::ids::PartitionId;
use quoral::types::limits::{BATCH_WIDTH, PARTITION_KEY_BYTES, QUERY_LISTED_BYTES, SORT_KEY_BYTES};
use quoral::types::log_position::VolumeNumber;
use tonic::{Code, Status};

use super::audit::switch;
use crate::cas::client::KEYSPACE;
use crate::cas::history::{Action, Request};
use crate::cas::stage::{Stage, setup};
use crate::cluster::{Cluster, Setup};
use crate::full_disks::{fill, keep_old_map};
use crate::index::channel;
use crate::transactions::stored::registers;

/// Makes all calls through one node.
#[derive(Clone, Copy)]
pub struct Reader {
    node: usize,
    start: HistoryPosition,
}

fn run<T: 'static>(stage: &mut Stage, job: impl Future<Output = T> + 'static) -> T {
    stage.operator.run(&mut stage.cluster, job)
}

/// The new values of the changes. That of a delete is empty.
fn values(page: &ReadHistoryResponse) -> Vec<String> {
    let images = page.changes.iter().map(|change| change.new.clone().expect("a change has both images"));
    images.map(|image| String::from_utf8_lossy(&image.value.unwrap_or_default().value).into_owned()).collect()
}

impl Reader {
    /// Switches the history on, and waits until it is open and all nodes have built its index.
    pub fn open(stage: &mut Stage, keyspace: &str, node: usize) -> Reader {
        let request = proto::UpdateKeyspaceRequest {
            name: keyspace.into(),
            history: Some(true),
            history_shards: 1,
            ..Default::default()
        };
        run(stage, async move { ClusterClient::new(channel(node)).update_keyspace(request).await }).unwrap();
        let is_ready = |stage: &Stage, node: usize| {
            let service = stage.service(node);
            let histories = &service.maps.current().modes.histories;
            let log = histories.newest_log_named(keyspace);
            log.is_some_and(|(_, log)| histories.earliest(log).is_some())
                && service.coordinator.metrics.indexes.unbuilt.get() == 0
        };
        let unready = |stage: &Stage| stage.members().into_iter().find(|node| !is_ready(stage, *node));
        stage
            .wait_out(|stage| unready(stage).map(|node| format!("host {node} has no open history")))
            .unwrap();
        let map = stage.cluster.newest_map();
        let log = map.modes.histories.newest_log_named(keyspace).expect("it is open").0.0;
        let reader = Reader { node, start: HistoryPosition { log, ..Default::default() } };
        Reader { start: reader.seek(stage, None).unwrap(), ..reader }
    }

    fn shards(self) -> proto::HistoryShards {
        proto::HistoryShards { log: self.start.log, ..Default::default() }
    }

    fn seek(self, stage: &mut Stage, start: Option<Start>) -> Result<HistoryPosition, Status> {
        let request = proto::SeekHistoryRequest { shards: Some(self.shards()), start, timeout_ms: 0 };
        let found =
            run(stage, async move { HistoriesClient::new(channel(self.node)).seek_history(request).await });
        Ok(found?.into_inner().positions[0])
    }

    pub fn drain(self, stage: &mut Stage) -> Result<HistoryPosition, Status> {
        let request = proto::DrainHistoryRequest { shards: Some(self.shards()), timeout_ms: 0 };
        let ends =
            run(stage, async move { HistoriesClient::new(channel(self.node)).drain_history(request).await });
        Ok(ends?.into_inner().positions[0])
    }

    fn ask(self, stage: &mut Stage, request: ReadHistoryRequest) -> Result<ReadHistoryResponse, Status> {
        let page =
            run(stage, async move { HistoriesClient::new(channel(self.node)).read_history(request).await });
        Ok(page?.into_inner())
    }

    fn read(self, stage: &mut Stage, from: HistoryPosition) -> Result<ReadHistoryResponse, Status> {
        self.ask(stage, ReadHistoryRequest { from: Some(from), ..Default::default() })
    }

    /// The new values before a position, or all that are filed now.
    pub fn values(self, stage: &mut Stage, until: Option<HistoryPosition>) -> Vec<String> {
        let mut all = Vec::new();
        let mut from = Some(self.start);
        loop {
            let page = self.ask(stage, ReadHistoryRequest { from, until, ..Default::default() }).unwrap();
            all.extend(values(&page));
            if page.at_end {
                return all;
            }
            from = page.next;
        }
    }

    fn lag_ms(self, stage: &mut Stage) -> u64 {
        let request = proto::ListHistoriesRequest {};
        let all =
            run(stage, async move { HistoriesClient::new(channel(self.node)).list_histories(request).await });
        all.unwrap().into_inner().histories[0].lag_ms
    }
}

/// Three nodes, of which the reader uses one that is not the filer.
struct Scene {
    stage: Stage,
    reader: Reader,
    filer: usize,
}

impl Scene {
    fn new() -> Scene {
        // With slow syncs, a write is acknowledged long before its page.
        let mut stage = Stage::new(Setup { sync_ms: 30, ..setup(1, 3, 3) });
        let map = &stage.cluster.first_map;
        let owners = map.replicas(map.keyspace(KEYSPACE).unwrap(), PartitionId(0)).unwrap().nodes();
        let filer = stage.cluster.hosts.iter().position(|host| host.id == owners[0]).unwrap();
        let reader = Reader::open(&mut stage, KEYSPACE, (filer + 1) % 3);
        Scene { stage, reader, filer }
    }

    fn survivors(&self) -> [usize; 2] {
        [(self.filer + 1) % 3, (self.filer + 2) % 3]
    }

    fn put(&mut self, key: &str, value: i64) {
        let answer = self.stage.ask(self.reader.node, Request::new(key, Action::Put(value)));
        assert!(!answer.is_error(), "{answer:?}");
    }

    /// The filer writes the value 1 to so many keys of the greatest length, and dies before it has filed them.
    fn lose_reports(&mut self, keys: usize) {
        let put = |number: usize| proto::BatchItem {
            request: Some(batch_item::Request::Put(proto::PutRequest {
                keyspace: KEYSPACE.into(),
                key: format!("{number:\0>PARTITION_KEY_BYTES$}").into(),
                sort: vec![b's'; SORT_KEY_BYTES].into(),
                value: "1".into(),
                ..Default::default()
            })),
        };
        let batch = proto::BatchRequest { items: (0..keys).map(put).collect(), ..Default::default() };
        let filer = self.filer;
        run(&mut self.stage, async move { KvClient::new(channel(filer)).batch(batch).await }).unwrap();
        self.stage.cluster.crash(filer, Cluster::LOSES_ALL, false);
        self.stage.wait_out(Stage::unconnected).unwrap();
        assert!(self.reader.values(&mut self.stage, None).is_empty(), "the filer has died too late");
    }

    fn wait_until_no_outbox(&mut self) {
        let survivors = self.survivors();
        let problem = |stage: &Stage| {
            let is_left = |node: &usize| {
                registers(stage, *node, KEYSPACE).iter().any(|register| register.outbox.is_some())
                    || stage.service(*node).coordinator.committer.unfiled().count() != Some(0)
            };
            survivors.into_iter().find(is_left).map(|node| format!("host {node} has an outbox or its entry"))
        };
        self.stage.wait_out(problem).unwrap();
    }

    fn switch_off(&mut self) {
        let node = self.reader.node;
        run(&mut self.stage, async move { switch(channel(node), KEYSPACE, false).await }).unwrap();
    }
}

#[test]
fn small_pages_do_not_cost_a_round_trip_each() {
    const PAGES: u32 = 100;
    apart!();
    let mut stage = Stage::new(setup(1, 3, 3));
    let reader = Reader::open(&mut stage, KEYSPACE, 0);
    for number in 0..PAGES {
        assert!(!stage.ask(0, Request::new("a", Action::Put(number.into()))).is_error());
        stage.cluster.run_for(50);
    }
    let end = reader.drain(&mut stage).unwrap();
    assert!(end.page >= PAGES * 9 / 10, "{end:?}");
    // The time for reading all, with at most `limit` changes in each answer.
    let mut read_ms = |node: usize, limit: u32| {
        let began_ms = stage.cluster.now_ms();
        let mut from = Some(reader.start);
        let mut all = Vec::new();
        while from != Some(end) {
            let request = ReadHistoryRequest { from, until: Some(end), limit, ..Default::default() };
            let page = Reader { node, ..reader }.ask(&mut stage, request).unwrap();
            all.extend(values(&page));
            from = page.next;
        }
        assert_eq!(all, Vec::from_iter((0..PAGES).map(|number| number.to_string())));
        stage.cluster.now_ms() - began_ms
    };
    // A second read finds the pages in the node's cache. So the difference is the time for getting them.
    let one_by_one_ms = read_ms(1, 1) - read_ms(1, 1);
    let ahead_ms = read_ms(2, 0) - read_ms(2, 0);
    assert!(2 * ahead_ms < one_by_one_ms, "{ahead_ms} ms, and {one_by_one_ms} ms one by one");
}

#[test]
fn a_change_is_filed_within_five_seconds_after_its_filer_has_died() {
    apart!();
    let mut scene = Scene::new();
    let began_ms = scene.stage.cluster.now_ms();
    scene.lose_reports(1);
    while scene.reader.values(&mut scene.stage, None).is_empty() {
        assert!(scene.stage.cluster.now_ms() < began_ms + 5_000, "nobody has found the outbox");
        scene.stage.cluster.run_for(200);
    }
    scene.wait_until_no_outbox();
    assert_eq!(scene.reader.values(&mut scene.stage, None), ["1"]);
}

#[test]
fn a_drain_with_a_node_down_files_more_keys_than_one_listing_has() {
    apart!();
    // A storage key has each zero byte twice.
    const { assert!(BATCH_WIDTH * (2 * PARTITION_KEY_BYTES + SORT_KEY_BYTES) > QUERY_LISTED_BYTES) };
    let mut scene = Scene::new();
    scene.lose_reports(BATCH_WIDTH);
    let end = scene.reader.drain(&mut scene.stage).unwrap();
    assert_eq!(scene.reader.values(&mut scene.stage, Some(end)).len(), BATCH_WIDTH);

    let [_, last] = scene.survivors();
    scene.stage.cluster.crash(last, Cluster::LOSES_ALL, false);
    let refusal = scene.reader.drain(&mut scene.stage).expect_err("one replica is no majority");
    assert!(refusal.message().contains("too few replicas can answer from the index"), "{refusal}");
}

#[test]
fn a_drain_ends_while_a_key_always_has_an_outbox() {
    apart!();
    let Scene { mut stage, reader, filer } = Scene::new();
    let acknowledged = Rc::new(Cell::new(0));
    let is_over = Rc::new(Cell::new(false));
    let writer = |_| {
        let (client, acknowledged, is_over) = (stage.client.clone(), acknowledged.clone(), is_over.clone());
        async move {
            while !is_over.get() {
                let answer =
                    client.once(filer, Request::new("hot", Action::Add { amount: 1, max: None })).await;
                acknowledged.set(acknowledged.get() + usize::from(!answer.is_error()));
            }
        }
    };
    let writers = Vec::from_iter((0..3).map(writer));
    stage.spawn(writers);
    stage.cluster.run_for(300);
    let before = acknowledged.get();
    let end = reader.drain(&mut stage).unwrap();
    is_over.set(true);
    let filed = reader.values(&mut stage, Some(end));
    assert!((1..=filed.len()).contains(&before), "{before} were acknowledged, and {} filed", filed.len());
    assert_eq!(filed, Vec::from_iter((1..=filed.len()).map(|sum| sum.to_string())));
}

#[test]
fn a_switch_off_files_the_last_changes_and_ends_the_shard() {
    apart!();
    let mut scene = Scene::new();
    scene.lose_reports(1);
    scene.switch_off();
    scene.put("later", 2);
    let page = scene.reader.read(&mut scene.stage, scene.reader.start).unwrap();
    assert_eq!((values(&page), page.at_end, page.closed), (vec!["1".to_owned()], true, true));
    assert_eq!(scene.reader.drain(&mut scene.stage).ok(), page.next);
}

#[test]
fn full_disks_show_as_lag_and_a_switch_off_throws_the_outboxes_away() {
    apart!();
    let mut scene = Scene::new();
    scene.lose_reports(1);
    for node in scene.survivors() {
        fill(&scene.stage.cluster, node);
    }
    let reader = scene.reader;
    assert_eq!(reader.lag_ms(&mut scene.stage), 0);
    let lags = |stage: &Stage| stage.service(reader.node).coordinator.metrics.history.lags();
    scene.stage.wait_out(|stage| lags(stage).is_empty().then(|| "there is no lag".into())).unwrap();
    assert!(reader.lag_ms(&mut scene.stage) >= 2_000);

    // The change now seems to be an hour old.
    for host in &scene.stage.cluster.hosts {
        host.offset.store(3_600_000, std::sync::atomic::Ordering::Relaxed);
    }
    scene.stage.cluster.run_for(2_500);
    assert!((2_000..60_000).contains(&reader.lag_ms(&mut scene.stage)));

    scene.switch_off();
    scene.wait_until_no_outbox();
    scene.stage.wait_out(|stage| (!lags(stage).is_empty()).then(|| "the lag stays".into())).unwrap();
    let gap = reader.read(&mut scene.stage, reader.start).expect_err("the change was never filed");
    assert!(gap.code() == Code::OutOfRange && gap.message().contains("may lack its last changes"), "{gap}");
}

#[test]
fn a_reader_finds_its_place_and_is_refused_beyond_the_end() {
    apart!();
    let mut scene = Scene::new();
    let reader = scene.reader;
    assert!(reader.values(&mut scene.stage, None).is_empty());
    for (key, value) in [("a", 1), ("b", 2), ("a", 3)] {
        scene.put(key, value);
        reader.drain(&mut scene.stage).unwrap();
    }
    let stage = &mut scene.stage;
    let all = reader.read(stage, reader.start).unwrap();
    assert_eq!(values(&all), ["1", "2", "3"]);
    assert_eq!((all.at_end, all.closed), (true, false));
    let end = all.next.unwrap();
    let second = &all.changes[1];
    let at_second = second.position.unwrap();

    let stamp_of_first = all.changes[0].new.as_ref().unwrap().stamp;
    for (start, expected) in [
        (Start::End(true), end),
        (Start::TimeMs(1), all.changes[0].position.unwrap()),
        (Start::TimeMs(second.time_ms), at_second),
        (Start::TimeMs(u64::MAX), end),
        (Start::AboveStamp(stamp_of_first), at_second),
    ] {
        assert_eq!(reader.seek(stage, Some(start)).unwrap(), expected, "{start:?}");
    }

    let whole = ReadHistoryRequest { from: Some(reader.start), ..Default::default() };
    let limited = reader.ask(stage, ReadHistoryRequest { limit: 2, ..whole.clone() }).unwrap();
    assert_eq!(values(&limited), ["1", "2"]);
    assert_eq!(values(&reader.read(stage, limited.next.unwrap()).unwrap()), ["3"]);
    let of_key = reader.ask(stage, ReadHistoryRequest { key: "a".into(), ..whole }).unwrap();
    assert_eq!(values(&of_key), ["1", "3"]);
    assert_eq!(reader.values(stage, Some(at_second)), ["1"]);
    let idle = reader.read(stage, end).unwrap();
    assert_eq!((idle.changes.len(), idle.next, idle.at_end), (0, Some(end), true));

    for beyond in [
        HistoryPosition { place: 1, ..end },
        HistoryPosition { page: end.page + 1, ..end },
        HistoryPosition { volume: end.volume + 1, page: 0, ..end },
        HistoryPosition { volume: 0, ..end },
        HistoryPosition { place: 2, ..at_second },
        HistoryPosition { shard: 1, ..end },
        HistoryPosition { log: u64::MAX, ..end },
    ] {
        let code = reader.read(stage, beyond).map_err(|status| status.code());
        assert_eq!(code, Err(Code::InvalidArgument), "{beyond:?}");
    }
}

/// A consumer gives up after a refusal, but tries again if the node is unavailable.
fn assert_valid_in_a_newer_map(stage: &mut Stage, reader: Reader, position: HistoryPosition) {
    let refusal = reader.read(stage, position).expect_err("the node can't know the position");
    assert_eq!(refusal.code(), Code::Unavailable, "{refusal}");
    stage.cluster.hosts[reader.node].storage.set_capacity(None);
    reader.read(stage, position).expect("the node fetches the map");
}

#[test]
fn a_node_with_an_old_map_does_not_call_a_new_history_unknown() {
    apart!();
    let mut stage = Stage::new(setup(1, 3, 3));
    keep_old_map(&stage.cluster, 2);
    run(&mut stage, async { switch(channel(0), KEYSPACE, true).await }).unwrap();
    let map = stage.cluster.newest_map();
    let (id, log) = map.modes.histories.newest_log_named(KEYSPACE).expect("it has begun");
    let start = HistoryPosition { log: id.0, volume: log.first_volume.0, ..Default::default() };
    assert_valid_in_a_newer_map(&mut stage, Reader { node: 2, start }, start);
}

#[test]
fn a_node_with_an_old_map_does_not_refuse_a_position_in_a_new_volume() {
    apart!();
    let mut stage = Stage::new(setup(1, 3, 3));
    let reader = Reader::open(&mut stage, KEYSPACE, 0);
    keep_old_map(&stage.cluster, 2);
    stage.cluster.hosts[0].wanted_volumes.store(reader.start.volume + 1, Ordering::Relaxed);
    let is_sealed = |stage: &Stage| {
        stage.cluster.newest_map().modes.histories.volumes.values().any(|volume| volume.is_sealed)
    };
    stage.wait_out(|stage| (!is_sealed(stage)).then(|| "no volume is sealed".into())).unwrap();
    let end = reader.seek(&mut stage, Some(Start::End(true))).unwrap();
    assert!(end.volume > reader.start.volume);
    assert_valid_in_a_newer_map(&mut stage, Reader { node: 2, ..reader }, end);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_reader_passes_a_seal_but_no_dropped_change() {
    apart!();
    let mut scene = Scene::new();
    let reader = scene.reader;
    scene.put("a", 1);
    let old_end = reader.drain(&mut scene.stage).unwrap();
    scene.stage.cluster.hosts[0].wanted_volumes.store(2, Ordering::Relaxed);
    while reader.seek(&mut scene.stage, Some(Start::End(true))).unwrap().volume == old_end.volume {
        scene.stage.cluster.run_for(500);
    }
    scene.put("a", 2);
    reader.drain(&mut scene.stage).unwrap();
    let page = reader.read(&mut scene.stage, old_end).unwrap();
    assert_eq!(values(&page), ["2"], "one answer passes the seal and the empty page");

    scene.stage.cluster.hosts[0].wanted_volumes.store(7, Ordering::Relaxed);
    while scene.stage.service(reader.node).maps.current().volume(VolumeNumber(old_end.volume)).is_some() {
        scene.stage.cluster.run_for(100);
    }
    let stage = &mut scene.stage;
    assert_eq!(reader.read(stage, reader.start).map_err(|status| status.code()), Err(Code::OutOfRange));
    assert_eq!(
        reader.seek(stage, Some(Start::AboveStamp(1))).map_err(|status| status.code()),
        Err(Code::OutOfRange)
    );
    assert!(reader.seek(stage, Some(Start::TimeMs(1))).unwrap().volume > old_end.volume);
}
