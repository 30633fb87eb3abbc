//! Tests of one shard, with a real commit thread and log thread. The runtime of these tests has one thread. So the shard has
//! its turn only when the test waits.

use super::*;
use crate::hinted::queue::{AGELESS, Hint, forget};
use crate::types::limits::COMMIT_QUEUE;

fn started() -> (Arc<MemoryStorage>, Committer) {
    let storage = Arc::new(MemoryStorage::default());
    let parts = samples::parts(storage.clone(), watch::channel(Arc::new(map(3))).1);
    (storage, Committer::start(parts, CommitMode::Thread, &Tasks::default()).expect("a thread"))
}

fn key(number: usize) -> Vec<u8> {
    format!("~{number}").into_bytes()
}

/// Hands over `count` writes at once. The receiver gets the number and the result of each.
fn submit(committer: &Committer, count: usize) -> mpsc::UnboundedReceiver<(usize, Result<(), Cause>)> {
    let (send, results) = mpsc::unbounded_channel();
    for number in 0..count {
        let mut batch = Batch::new();
        batch.put(key(number), Vec::new());
        let send = send.clone();
        committer.submit(Job::Write(batch, Box::new(move |result| drop(send.send((number, result))))));
    }
    results
}

#[tokio::test]
async fn jobs_that_come_together_share_a_sync_and_are_acknowledged_in_order() {
    let (storage, committer) = started();
    for (count, syncs) in [(1, 1..=1), (COMMIT_GROUP, 1..=1), (3 * COMMIT_GROUP + 1, 1..=4)] {
        let syncs_before = storage.syncs();
        let mut results = submit(&committer, count);
        for number in 0..count {
            assert_eq!(results.recv().await, Some((number, Ok(()))));
        }
        // Groups that are written during a sync share the next one.
        assert!(syncs.contains(&(storage.syncs() - syncs_before)), "{count} jobs");
    }
}

#[tokio::test]
async fn after_a_stop_each_job_is_durable_or_was_refused() {
    let (storage, committer) = started();
    let count = COMMIT_QUEUE;
    let mut results = submit(&committer, count);
    assert_eq!(results.recv().await, Some((0, Ok(()))));
    committer.stop().await;
    assert_eq!(storage.unsynced(), 0);
    let mut refused = 0;
    for _ in 1..count {
        let (number, result) = results.try_recv().expect("each job has its result when the stop has ended");
        assert_eq!(storage.get(&key(number)).expect("readable").is_some(), result.is_ok(), "job {number}");
        refused += usize::from(result.is_err());
    }
    assert!(refused > 0, "no group may begin after the stop");
}

#[tokio::test]
async fn a_cluster_map_and_a_vote_on_it_are_synced_with_any_durability() {
    let storage = Arc::new(MemoryStorage::default());
    let mut parts = samples::parts(storage.clone(), watch::channel(Arc::new(map(3))).1);
    parts.durability = crate::types::policy::Durability::Interval;
    let committer = Committer::start(parts, CommitMode::Thread, &Tasks::default()).expect("a thread");
    let mut batch = Batch::new();
    batch.put(key(0), Vec::new());
    committer.follow(Arc::new(map(3)), batch).await.expect("stored");
    assert_eq!(storage.unsynced(), 0);
    let mut vote = Batch::new();
    vote.put(crate::storage::schema::meta_key(crate::storage::schema::META_DECREE), Vec::new());
    committer.write(vote).await.expect("stored");
    assert_eq!(storage.unsynced(), 0);
}

/// Other nodes purge tombstones when they hear that the hint is gone.
#[tokio::test]
async fn the_deletion_of_a_fallbacks_hint_is_synced_with_any_durability() {
    let storage = Arc::new(MemoryStorage::default());
    let mut parts = samples::parts(storage.clone(), watch::channel(Arc::new(map(3))).1);
    parts.durability = crate::types::policy::Durability::Interval;
    let committer = Committer::start(parts, CommitMode::Thread, &Tasks::default()).expect("a thread");
    for stands_in in [false, true] {
        let hint = Hint { seq: 1, at: AGELESS, storage_key: key(0), record: "".into(), stands_in, bytes: 1 };
        committer.write(forget(crate::types::ids::NodeId(2), &hint)).await.expect("stored");
        assert_eq!(storage.unsynced() == 0, stands_in);
    }
}
