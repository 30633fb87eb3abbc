//! A single node stops between the two releases of a transaction, and the record of its decision is damaged.

use std::sync::Arc;

use quoral::replica::lost::all_records;
use quoral::replica::stored;
use quoral::storage::{Batch, Storage as _, disk, schema};
use quoral::version::cas::holder::{AttemptId, Holder, Token};
use quoral::version::cas::version::{CasVersion, Hold, PendingChange};
use quoral::version::codec::encode_record;
use quoral::version::hlc::Stamp;
use quoral::version::record::{Payload, Record};
use serde_json::json;

use crate::client::{self, kv, patient_put};
use crate::cluster::{Cluster, Node};
use crate::lost::flip_in_tables;
use crate::scrub::{give_up, stop};
use crate::transactions::{run, started};

/// Fills the tables around the decision, so that its block has none of the node's own state.
async fn pad(node: &Node) {
    let at = node.client;
    let put = move |key: u32| async move {
        let mut value = vec![0; 500];
        blake3::Hasher::new().update(&key.to_be_bytes()).finalize_xof().fill(&mut value);
        kv(at).put(patient_put(format!("key {key}"), value)).await.expect("put");
    };
    client::for_each((0..300).collect(), 16, put).await;
}

/// Takes back the release of the key `to`, and writes the key `from` again. Returns the storage key of the decision, and its token.
fn interrupt(node: &Node) -> (Vec<u8>, Token) {
    let storage = disk::open(&node.data().join("storage"), Default::default()).expect("opened");
    let mut records = Vec::new();
    let span = all_records();
    let (from, to) = span.bounds();
    let read = storage.scan(from, to, false, &mut |storage_key, value| {
        if let Record::Cas(version) = stored::decode(storage_key, value).expect("sound").record {
            let (_, _, key) = schema::split_record_key(storage_key).expect("a record");
            records.push((storage_key.to_vec(), key, CasVersion::clone(&version)));
        }
        true
    });
    read.expect("scanned");
    records.sort_by_key(|(_, key, _)| key.bytes());
    let [mut to, from, decision] = records.try_into().expect("two keys and a decision");
    let token = Token(decision.1.partition_key()[..].try_into().expect("a token"));
    let register = &mut to.2.register;
    let payload = std::mem::replace(&mut register.payload, Payload::Value("old".into()));
    let change = PendingChange { stamp: register.stamp, payload, kind: register.kind, expires_at: None };
    register.stamp = Stamp(1);
    register.hold = Some(Arc::new(Hold { holder: Holder::named(token, AttemptId(1)), change: Some(change) }));
    let mut batch = Batch::new();
    for (storage_key, _, version) in [to, from] {
        let value = stored::encode(&storage_key, None, &encode_record(&Record::Cas(version.into())));
        batch.put(storage_key, value);
    }
    storage.write(&batch).expect("written");
    storage.sync().expect("synced");
    (decision.0, token)
}

async fn interrupted() -> (Cluster, Vec<u8>, Token) {
    let mut cluster = started(1).await;
    let node = &mut cluster.nodes[0];
    pad(node).await;
    run(node, 0, "transact --request-id 0123456789abcdef0123456789abcdef 'put from new' 'put to new'");
    stop(node);
    let (decision, token) = interrupt(node);
    assert_eq!(give_up(node, &["--all"]).1["held"], json!([]), "a hold with a sound decision is finished");
    (cluster, decision, token)
}

fn give_up_names_the_key_that_loses_its_write(node: &mut Node, lost: &str) {
    for (arguments, exit) in [(&["--all"][..], 2), (&["--all", "--yes"], 0)] {
        let (code, told) = give_up(node, arguments);
        let [held] = &told["held"].as_array().expect("a list")[..] else { panic!("{told}") };
        assert_eq!(
            json!([code, held["keyspace"], held["key"], held["value"], held["deletes"]]),
            json!([exit, "shop", "to", "new", false])
        );
        assert!(told[lost].as_array().expect("a list").iter().any(|one| one["keyspace"] == "@transactions"));
    }
    node.start();
    node.wait_ready();
    assert_eq!(["get from", "get to"].map(|get| run(node, 0, get).trim().to_owned()), ["new", "old"]);
}

#[tokio::test]
async fn a_damaged_record_of_a_decision_is_given_up() {
    let (mut cluster, decision, _) = interrupted().await;
    let node = &mut cluster.nodes[0];
    let storage = disk::open(&node.data().join("storage"), Default::default()).expect("opened");
    let mut batch = Batch::new();
    batch.put(decision, &b"damaged"[..]);
    storage.write(&batch).and_then(|()| storage.sync()).expect("written");
    drop(storage);
    give_up_names_the_key_that_loses_its_write(node, "records");
}

#[tokio::test]
async fn a_lost_range_with_a_decision_is_given_up() {
    let (mut cluster, _, token) = interrupted().await;
    let node = &mut cluster.nodes[0];
    flip_in_tables(node, &token.0[8..]);
    give_up_names_the_key_that_loses_its_write(node, "ranges");
}
