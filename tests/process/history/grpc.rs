//! The service `Histories`, as a program without a library calls it.

use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::histories_client::HistoriesClient;
use quoral::proto::seek_history_request::Start;
use quoral::proto::{
    self, DrainHistoryRequest, HistoryOrigin, HistoryPosition, HistoryShards, ReadHistoryRequest,
    SeekHistoryRequest,
};
use quoral::wire::history::read_change;
use quoral_client::Action;
use tonic::Code;

use super::started;
use crate::client::{assert_refused, channel};

const TIMEOUT_MS: u64 = 30_000;

fn shard_of(key: &'static str) -> Option<HistoryShards> {
    Some(HistoryShards { keyspace: "shop".into(), log: 0, key: key.into() })
}

fn seek(start: Option<Start>) -> SeekHistoryRequest {
    SeekHistoryRequest { shards: shard_of("a"), start, timeout_ms: TIMEOUT_MS }
}

fn read(from: HistoryPosition) -> ReadHistoryRequest {
    ReadHistoryRequest { from: Some(from), timeout_ms: TIMEOUT_MS, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_is_read_between_positions_and_bad_ones_are_refused() {
    let (cluster, _client, shop) = started(1).await;
    let mut node = HistoriesClient::new(channel(cluster.nodes[0].client));
    shop.put("a", "1").await.expect("a put");
    let actions = [Action::add("a", 1), Action::add("b", 1)];
    assert!(shop.transact().actions(actions).await.expect("a transaction").applied);
    shop.delete("a").await.expect("a delete");

    let drain = |key| DrainHistoryRequest { shards: shard_of(key), timeout_ms: TIMEOUT_MS };
    let all = node.drain_history(drain("")).await.expect("a drain").into_inner();
    assert_eq!(Vec::from_iter(all.positions.iter().map(|at| at.shard)), [0, 1, 2, 3]);
    assert_eq!(all.history.expect("a history").state, "open");
    let end = node.drain_history(drain("a")).await.expect("a drain").into_inner().positions[0];
    let oldest = node.seek_history(seek(None)).await.expect("a position").into_inner().positions[0];
    let of_a = ReadHistoryRequest { key: "a".into(), until: Some(end), ..read(oldest) };
    let answer = node.read_history(of_a.clone()).await.expect("changes").into_inner();
    let [put, added, deleted] = &answer.changes[..] else { panic!("{answer:?}") };
    assert!(answer.at_end && answer.next == Some(end), "{answer:?}");
    assert_eq!((put.origin(), added.origin()), (HistoryOrigin::Client, HistoryOrigin::Transaction));
    assert_eq!((&put.new, &added.new), (&added.old, &deleted.old));
    let (_, last) = read_change(deleted.clone()).expect("a change");
    assert!(last.old.value().is_some_and(|value| value == "2") && last.new.value().is_none());
    assert!(last.new.stamp > last.old.stamp, "a tombstone has its stamp too");

    let above = seek(Some(Start::AboveStamp(last.old.stamp.0)));
    let from = node.seek_history(above).await.expect("a position").into_inner().positions[0];
    assert_eq!(Some(from), deleted.position);
    let first =
        node.read_history(ReadHistoryRequest { limit: 1, ..of_a }).await.expect("a change").into_inner();
    assert!(first.changes == answer.changes[..1] && !first.at_end, "{first:?}");

    let released = read(HistoryPosition { created_ms: 0, ..end });
    assert_eq!(node.read_history(released).await.expect("nothing").into_inner().next, Some(end));

    let other_shard = Some(HistoryPosition { shard: end.shard + 1, ..end });
    for (request, code, part) in [
        (ReadHistoryRequest::default(), Code::InvalidArgument, "from"),
        (ReadHistoryRequest { until: other_shard, ..read(oldest) }, Code::InvalidArgument, "until"),
        (ReadHistoryRequest { key: vec![0; 1_025].into(), ..read(oldest) }, Code::InvalidArgument, "key"),
        (read(HistoryPosition { shard: 4, ..oldest }), Code::InvalidArgument, "4 shards"),
        (read(HistoryPosition { shard: u32::MAX, ..oldest }), Code::InvalidArgument, "shard"),
        (read(HistoryPosition { place: u32::MAX, ..oldest }), Code::InvalidArgument, "beyond the end"),
        (read(HistoryPosition { page: u32::MAX, ..oldest }), Code::InvalidArgument, "beyond the end"),
        (read(HistoryPosition { volume: u32::MAX, ..oldest }), Code::InvalidArgument, "beyond the end"),
        (read(HistoryPosition { volume: 0, ..oldest }), Code::InvalidArgument, "before the beginning"),
        (read(HistoryPosition { log: u64::MAX, ..oldest }), Code::InvalidArgument, "never had"),
        (read(HistoryPosition { created_ms: 1, ..oldest }), Code::InvalidArgument, "another cluster"),
        (read(HistoryPosition { log: 1, ..oldest }), Code::OutOfRange, "no longer"),
    ] {
        assert_refused(&node.read_history(request).await.expect_err(part), code, &[part]);
    }
    for start in [Start::End(true), Start::TimeMs(u64::MAX), Start::AboveStamp(u64::MAX)] {
        let from = node.seek_history(seek(Some(start))).await.expect("the end").into_inner().positions[0];
        assert_eq!(node.read_history(read(from)).await.expect("nothing").into_inner().changes, []);
    }
    let refused = node.keep_history(proto::KeepHistoryRequest { window_ms: u64::MAX }).await;
    assert_refused(&refused.expect_err("too long"), Code::InvalidArgument, &["window"]);

    let mut operator = ClusterClient::new(channel(cluster.nodes[0].client));
    for (history, history_shards) in [(None, 2), (Some(false), 2), (Some(true), 65_540)] {
        let request = proto::UpdateKeyspaceRequest {
            name: "shop".into(),
            history,
            history_shards,
            ..Default::default()
        };
        let refused = operator.update_keyspace(request).await.expect_err("bad shards");
        assert_refused(&refused, Code::InvalidArgument, &["history_shards"]);
    }
}
