//! `explain` marks a stale replica, and says when a tombstone is due.

use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::delete_request::Acks;
use quoral::proto::kv_client::KvClient;
use quoral::proto::{DeleteRequest, ExplainRequest, ExplainResponse, PutRequest};

use crate::cas::stage::{Stage, setup};
use crate::index::channel;
use crate::nemesis::{Deed, NetFault, Plan};

/// The second node answers, because it reaches both others.
fn explain(Stage { cluster, operator, .. }: &mut Stage) -> ExplainResponse {
    let request = ExplainRequest { key: "k".into(), ..Default::default() };
    let answer = operator.run(cluster, async { ClusterClient::new(channel(1)).explain(request).await });
    answer.expect("it serves").into_inner()
}

fn stale(answer: &ExplainResponse) -> Vec<&str> {
    answer.replicas.iter().filter(|replica| replica.stale).map(|replica| &*replica.name).collect()
}

#[test]
fn a_replica_that_has_missed_a_write_is_stale_and_a_tombstone_has_its_time() {
    apart!();
    let stage = &mut Stage::new(setup(1, 3, 3));
    Plan::new(1, vec![(0, Deed::Begin(NetFault::Cut(vec![(0, 2)])))]).act(&mut stage.cluster);
    let put = PutRequest { key: "k".into(), value: "v".into(), ..Default::default() };
    let put = stage.operator.run(&mut stage.cluster, async { KvClient::new(channel(0)).put(put).await });
    put.expect("two replicas answer");
    let answer = explain(stage);
    assert_eq!((stale(&answer), answer.purge_due_ms), (vec!["n3"], 0));

    let delete = DeleteRequest { key: "k".into(), acks: Some(Acks::W(3)), ..Default::default() };
    let delete =
        stage.operator.run(&mut stage.cluster, async { KvClient::new(channel(1)).delete(delete).await });
    delete.expect("all replicas answer");
    let answer = explain(stage);
    assert_eq!(stale(&answer), [""; 0]);
    assert!(answer.purge_due_ms > stage.operator.status(&mut stage.cluster, 1).now_ms, "{answer:?}");
}
