//! A majority hides a version, its coordinators are gone, and the client has given up. The replicas end that by themselves
//! (`src/quorum/rescue.rs`). The tests plant the states as [`super::planted`] does.

use std::sync::Arc;
use std::time::Duration;

use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::feed_client::FeedClient;
use quoral::proto::indexes_client::IndexesClient;
use quoral::proto::kv_client::KvClient;
use quoral::proto::{self, GetRequest, GetResponse, batch_item, batch_status};
use quoral::quorum::consent::{FirmConsents, Kind};
use quoral::ring::route::Route;
use quoral::types::time::WallMs;
use quoral::version::hlc::Stamp;
use quoral::version::record::Payload;
use tonic::Status;

use super::planted::{Planter, committer, read_from_all};
use super::{plain, put};
use crate::cluster::Cluster;
use crate::keyspaces::channel;
use crate::owners::step_until;

/// How long requests may fail if nothing is in the way of a rescue.
const RESCUED_MS: u64 = 1_000;

fn get_request() -> GetRequest {
    GetRequest { key: "k0".into(), timeout_ms: 500, ..Default::default() }
}

fn rescues(cluster: &Cluster) -> u64 {
    let services = cluster.hosts.iter().filter_map(|host| host.service());
    services.map(|service| service.coordinator.metrics.rescues.get()).sum()
}

impl Planter {
    /// Only n2 has stored the first stamp. These replicas have consented to a greater one.
    fn consent_on(&mut self, replicas: [usize; 2]) {
        for replica in replicas {
            self.offer(replica, "repeated", Kind::Firm, 9, None);
        }
        self.offer(1, "repeated", Kind::Count, 5, Some(1));
    }

    /// The write-backs of a get bring the first stamp to these replicas, which hide it.
    fn block_on(&mut self, replicas: [usize; 2]) {
        self.consent_on(replicas);
        let get = GetRequest { answers: Some(proto::get_request::Answers::R(3)), ..get_request() };
        let found = self.scene.run(async { KvClient::new(channel("n2")).get(get).await });
        found.expect_err("the write may still get the greater stamp");
    }

    fn block(&mut self) {
        self.block_on([0, 2]);
    }

    fn get(&mut self, within_ms: u64) -> Result<GetResponse, Status> {
        let get = || async { Ok(KvClient::new(channel("n2")).get(get_request()).await?.into_inner()) };
        self.scene.try_for(within_ms, get)
    }

    fn value(&mut self, within_ms: u64) -> Result<String, Status> {
        let write = self.scene.writes[0].clone();
        self.scene.read(&write, within_ms)
    }
}

#[test]
fn a_write_that_a_majority_hides_is_finished_once_and_its_key_can_be_written() {
    apart!();
    let mut planter = Planter::new();
    planter.block();
    planter.get(0).expect_err("the write may still get the greater stamp");
    let found = planter.get(RESCUED_MS).expect("all nodes are up").siblings.remove(0);
    assert_eq!(found.value, "repeated");
    assert!(found.stamp > planter.stamp.0 + 9, "the coordinator of that stamp may only be slow");
    assert_eq!(
        read_from_all(&mut planter.scene).expect("no replica hides the version for long"),
        b"repeated"
    );

    planter.scene.run(put("n1", plain("k0", "later"))).expect("all nodes are up");
    let write = planter.scene.writes[0].clone();
    let repeated = planter.scene.run(put("n3", write)).expect("all nodes are up");
    assert_eq!(repeated.stamp, found.stamp);
    assert_eq!(read_from_all(&mut planter.scene).expect("all nodes are up"), b"later");
}

#[test]
fn a_write_is_rescued_after_a_restart_of_all_nodes() {
    apart!();
    let mut planter = Planter::new();
    planter.block();
    for node in 0..3 {
        planter.scene.cluster.crash(node, 1, false);
    }
    planter.scene.cluster.heal();
    planter.scene.cluster.until_ready(10_000);
    assert_eq!(planter.value(5_000).expect("all nodes are up"), "repeated");
}

#[test]
fn a_rescued_delete_stays_a_delete() {
    apart!();
    let mut planter = Planter::new();
    for replica in 0..3 {
        planter.offer(replica, "earlier", Kind::Count, 1, Some(0));
    }
    planter.payload = Payload::Tombstone;
    planter.block();
    let found = planter.get(RESCUED_MS).expect("all nodes are up");
    assert!(!found.found && found.tombstone_stamp > planter.stamp.0 + 9, "{found:?}");
}

#[test]
fn a_rescued_value_expires_when_the_hidden_one_would_have() {
    apart!();
    let mut planter = Planter::new();
    let expires_at = WallMs(planter.stamp.wall().0 + 60_000);
    planter.expires_at = Some(expires_at);
    planter.block();
    let found = planter.get(RESCUED_MS).expect("all nodes are up");
    assert_eq!(found.siblings[0].expires_at_ms, expires_at.0);
}

#[test]
fn a_value_that_has_expired_before_its_rescue_stays_expired() {
    apart!();
    let mut planter = Planter::new();
    planter.expires_at = Some(WallMs(planter.stamp.wall().0 - 10_000));
    planter.block();
    assert!(!planter.get(RESCUED_MS).expect("all nodes are up").found);
}

#[test]
fn a_write_that_replaces_the_hidden_one_stays() {
    apart!();
    let mut planter = Planter::new();
    planter.block();
    planter.get(0).expect_err("the write may still get the greater stamp");
    planter.scene.run(put("n2", plain("k0", "later"))).expect("a hidden version is in the way of no put");
    planter.scene.cluster.run_for(RESCUED_MS);
    assert_eq!(planter.value(0).expect("all nodes are up"), "later");
    assert_eq!(rescues(&planter.scene.cluster), 0);
}

/// n1 and n3 have counted the greater stamp, whose version only n2 has.
#[test]
fn a_version_that_only_one_replica_has_replaces_the_one_that_a_majority_hides() {
    apart!();
    let mut planter = Planter::new();
    planter.offer(1, "repeated", Kind::Count, 9, Some(1));
    for replica in [0, 2] {
        planter.offer(replica, "repeated", Kind::Count, 5, Some(0));
        planter.offer(replica, "repeated", Kind::Count, 9, None);
    }
    assert_eq!(planter.get(RESCUED_MS).expect("all nodes are up").siblings[0].stamp, planter.stamp.0 + 9);
    assert_eq!(rescues(&planter.scene.cluster), 0);
}

/// All replicas have counted the first stamp, and then take over a consent, as new owners do.
#[test]
fn a_stamp_that_a_majority_has_counted_is_kept() {
    apart!();
    let mut planter = Planter::new();
    let stamps = vec![Stamp(planter.stamp.0 + 9)];
    let consents = vec![FirmConsents { id: planter.id(), tree: planter.route.tree(), stamps }];
    for replica in 0..3 {
        planter.offer(replica, "repeated", Kind::Count, 5, Some(1));
        let committer = committer(&planter.scene, replica);
        let consents = consents.clone();
        planter.scene.run(async move { committer.adopt_consents(consents).await }).expect("it is stored");
    }
    planter.get(0).expect_err("all replicas hide the version");
    assert_eq!(planter.get(RESCUED_MS).expect("all nodes are up").siblings[0].stamp, planter.stamp.0 + 5);
}

#[test]
fn a_scan_shows_the_key_and_begins_its_rescue() {
    apart!();
    let mut planter = Planter::new();
    planter.consent_on([0, 2]);
    let page = planter.scene.run(async {
        let answers = Some(proto::scan_request::Answers::R(3));
        let scan = proto::ScanRequest { key: "k0".into(), answers, ..Default::default() };
        KvClient::new(channel("n2")).scan(scan).await?.into_inner().message().await
    });
    assert_eq!(page.expect("all nodes are up").expect("a page").entries[0].siblings[0].value, "repeated");
    step_until(&mut planter.scene.cluster, "the rescue", RESCUED_MS, |cluster| rescues(cluster) > 0);
}

#[test]
fn a_batch_gets_the_key() {
    apart!();
    let mut planter = Planter::new();
    planter.block();
    let found = planter.scene.try_for(RESCUED_MS, || async {
        let get = GetRequest { key: "k0".into(), ..Default::default() };
        let items = vec![proto::BatchItem { request: Some(batch_item::Request::Get(get)) }];
        let batch = proto::BatchRequest { items, ..Default::default() };
        match KvClient::new(channel("n1")).batch(batch).await?.into_inner().statuses.remove(0).outcome {
            Some(batch_status::Outcome::Get(found)) => Ok(found),
            other => Err(Status::unavailable(format!("{other:?}"))),
        }
    });
    assert_eq!(found.expect("all nodes are up").siblings[0].value, "repeated");
}

#[test]
fn a_query_finds_the_key() {
    apart!();
    let mut planter = Planter::new();
    let created = planter.scene.run(async {
        let index = proto::IndexDefinition { name: "f".into(), field: "f".into(), ..Default::default() };
        let request = proto::CreateIndexRequest { keyspace: "default".into(), index: Some(index) };
        IndexesClient::new(channel("n1")).create_index(request).await
    });
    created.expect("all nodes are up");
    let query = || async {
        let request =
            proto::QueryRequest { keyspace: "default".into(), index: "f".into(), ..Default::default() };
        Ok(IndexesClient::new(channel("n2")).query(request).await?.into_inner().rows)
    };
    planter.scene.try_for(20_000, query).expect("the index is built");
    planter.payload = Payload::Value(r#"{"f": "term"}"#.into());
    planter.block();
    assert_eq!(planter.scene.try_for(RESCUED_MS, query).expect("all nodes are up")[0].term, "term");
}

#[test]
fn a_feed_sends_the_key() {
    apart!();
    let mut planter = Planter::new();
    let switched = planter.scene.run(async {
        let request =
            proto::UpdateKeyspaceRequest { name: "default".into(), feed: Some(true), ..Default::default() };
        ClusterClient::new(channel("n1")).update_keyspace(request).await
    });
    switched.expect("all nodes are up");
    let watch = || async {
        let begin = proto::WatchFrom::Now.into();
        let request = proto::WatchRequest { keyspace: "default".into(), begin, ..Default::default() };
        let mut stream = FeedClient::new(channel("n2")).watch(request).await?.into_inner();
        stream.message().await?;
        Ok(stream)
    };
    let mut stream = planter.scene.try_for(5_000, watch).expect("the feed is on");
    planter.consent_on([0, 2]);
    let first_change = async move {
        loop {
            let message = stream.message().await.expect("the stream goes on").expect("it has no end");
            if let Some(change) = message.changes.into_iter().find(|change| !change.siblings.is_empty()) {
                return change;
            }
        }
    };
    let change =
        planter.scene.run(async { tokio::time::timeout(Duration::from_secs(5), first_change).await });
    let change = change.expect("the feed does not wait for the consents to expire");
    assert_eq!(change.siblings[0].value, "repeated");
    assert!(change.siblings[0].stamp > planter.stamp.0 + 9);
}

#[test]
fn two_replicas_that_hide_a_version_rescue_it_while_the_third_is_down() {
    apart!();
    let mut planter = Planter::new();
    planter.block();
    planter.scene.cluster.crash(1, 1, false);
    let get = || async { KvClient::new(channel("n3")).get(get_request()).await };
    let found = planter.scene.try_for(5_000, get).expect("two nodes are up");
    assert_eq!(found.into_inner().siblings[0].value, "repeated");
}

/// Only n3 knows whether a get has returned the first stamp, or a majority has agreed on the second one.
#[test]
fn two_replicas_that_disagree_wait_for_the_third() {
    apart!();
    let mut planter = Planter::new();
    planter.block();
    planter.scene.cluster.crash(2, 1, false);
    planter.value(3_000).expect_err("no choice is safe");
    planter.scene.cluster.heal();
    assert_eq!(planter.value(10_000).expect("all nodes are up"), "repeated");
}

/// The owner before n4 may have shown the first stamp to a get, together with n2.
#[test]
fn a_rescue_does_not_believe_a_new_owner() {
    apart!();
    let mut planter = Planter::new();
    planter.scene.begin_to_replace_n1();
    planter.scene.recover();
    let map = Arc::new(planter.scene.cluster.newest_map());
    planter.route = Route::find(map, "default", b"k0").expect("a route");
    planter.block_on([2, 3]);
    planter.scene.cluster.crash(1, 1, false);
    let get = || async { KvClient::new(channel("n3")).get(get_request()).await };
    planter.scene.try_for(3_000, get).expect_err("no choice is safe");
    planter.scene.run(put("n3", plain("k0", "later"))).expect("two owners are up");
    let found = planter.scene.run(get()).expect("the put has replaced the hidden version");
    assert_eq!(found.into_inner().siblings[0].value, "later");
}
