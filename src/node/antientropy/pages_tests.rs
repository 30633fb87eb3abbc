//! Tests that an exchange sends no record that may be too old.

use std::time::Duration;

use tokio::sync::watch;

use super::*;
use crate::antientropy::progress::Progress;
use crate::antientropy::tree::Salt;
use crate::node::admission::Admission;
use crate::node::antientropy::exchange::ExchangeParts;
use crate::node::antientropy::own::OwnTrees;
use crate::node::config::LimitsConfig;
use crate::node::host::env::CommitMode;
use crate::node::host::setting::Setting;
use crate::node::peers::samples::{SampleNode, node};
use crate::replica::stored;
use crate::ring::samples;
use crate::rpc::link::tests::full_link;
use crate::storage::memory::MemoryStorage;
use crate::storage::{Batch, Storage};
use crate::types::ids::{KeyspaceId, NodeId, PartitionId};
use crate::types::key::Key;
use crate::version::hlc::Stamp;
use crate::version::record::{LwwVersion, Payload, Record};

const PEER: NodeId = NodeId(2);
/// The greatest age of a record that may still be stored.
const AGE: Duration = Duration::from_secs(5);

/// What an exchange of the node 1 uses.
fn exchange_parts(storage: Arc<dyn Storage>) -> ExchangeParts {
    let map = watch::Sender::new(Arc::new(samples::map(2)));
    let SampleNode { links, committer, clock, metrics } = node(storage, &map);
    let mode = CommitMode::Inline;
    let trees = OwnTrees::new(NodeId(1), clock.clone(), committer, Arc::default());
    let (_, serving) = watch::channel(crate::node::admission::Serving::Ready);
    let limits = LimitsConfig {
        value_bytes: 1 << 20,
        requests_in_flight: 100,
        bytes_in_flight: 1 << 20,
        request_ids: 100,
    };
    let admission = Arc::new(Admission::new(serving, clock.clone(), &limits));
    let movers = Arc::new(tokio::sync::Semaphore::new(1));
    ExchangeParts {
        trees,
        links,
        admission,
        metrics,
        mode,
        rate: Setting::new(u64::MAX),
        message_age: AGE,
        movers,
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_waits_for_its_turn_only_if_it_moves_records() {
    let parts = exchange_parts(Arc::new(MemoryStorage::default()));
    let progress = watch::Sender::new(Progress::default());
    let (peer, purpose, salt) = (PEER, Purpose::Refill, Salt::WIDE);
    let tree = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(1) };
    let owners = samples::map(2).owners_of(tree);
    let talk =
        Talk { parts: &parts, peer, progress: &progress, purpose, salt, owners, ticket: None, sections: 1 };
    let ends = async |fetch| {
        let differences = vec![(TreeNode::ROOT, Resolved { fetch, ..Resolved::default() })];
        tokio::time::timeout(AGE, talk.repair(tree, None, differences, &mut LeftOut::default())).await.is_ok()
    };
    let other = parts.movers.acquire().await;
    assert_eq!([ends(vec![]).await, ends(vec![7]).await], [true, false]);
    drop(other);
    assert!(ends(vec![7]).await);
}

/// F04: the age of a record counts from when it was read, not from when it was sent. If the link has no room
/// for it until it is too old, it is not sent at all: its key may have been deleted since, and the tombstone
/// purged.
#[tokio::test(start_paused = true)]
async fn f04_a_record_that_waited_for_too_long_is_not_sent() {
    let storage = Arc::new(MemoryStorage::default());
    let key = Key::new(&b"k"[..], &b""[..]).expect("a valid key");
    let storage_key = schema::record_key(PartitionId(3), KeyspaceId(1), &key);
    let payload = Payload::Value("v".into());
    let record =
        Record::Lww(LwwVersion { stamp: Stamp(5), node: PEER, payload, expires_at: None, request: None });
    let mut batch = Batch::new();
    batch.put(storage_key.clone(), stored::encode(&storage_key, None, &codec::encode_record(&record)));
    storage.write(&batch).expect("written");
    let parts = exchange_parts(storage);
    let progress = watch::Sender::new(Progress::default());
    let (peer, purpose, salt) = (PEER, Purpose::Schedule, Salt::WIDE);
    let tree = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(1) };
    let owners = samples::map(2).owners_of(tree);
    let talk =
        Talk { parts: &parts, peer, progress: &progress, purpose, salt, owners, ticket: None, sections: 1 };
    for (room_after, sent) in [(AGE / 2, 1), (AGE * 2, 0)] {
        let link = full_link();
        let same_link = link.clone();
        parts.links.add(PEER, link.clone());
        tokio::spawn(async move {
            tokio::time::sleep(room_after).await;
            same_link.make_room();
        });
        // In both cases the peer never answers.
        assert_eq!(
            talk.give(tree, std::slice::from_ref(&storage_key), &Fetched::new()).await,
            Err(Broken::Late)
        );
        tokio::time::sleep(AGE * 2).await;
        assert_eq!(link.take_sent().len(), sent, "there was room after {room_after:?}");
    }
}
