//! Writes that must read their records from a slow disk.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quoral::node::store::job::{Incoming, Origin};
use quoral::replica::apply::ApplyOutcome;
use quoral::storage::schema;
use quoral::types::ids::{KeyspaceId, NodeId, PartitionId};
use quoral::types::key::Key;
use quoral::version::codec;
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record};

use super::start;
use crate::cluster::Cluster;

fn incoming(number: usize, stamp: u64) -> Incoming {
    let key = Key::new(number.to_string().into_bytes(), &b""[..]).expect("a valid key");
    let record = Record::Lww(LwwVersion {
        stamp: Stamp(stamp),
        node: NodeId(2),
        payload: Payload::Value("value".into()),
        expires_at: None,
        request: None,
    });
    Incoming {
        storage_key: schema::record_key(PartitionId(0), KeyspaceId(1), &key),
        bytes: codec::encode_record(&record).into(),
        record: Arc::new(record),
        origin: Origin::Write,
        old_hint: None,
        entry: None,
    }
}

#[tokio::test]
async fn the_reads_of_a_group_are_at_the_disk_together_and_its_jobs_keep_their_order() {
    const KEYS: usize = 12;
    let cluster = Cluster::made(1);
    let (nodes, disks) = start(&cluster, "").await;
    let committer = &nodes[0].service().coordinator.committer;
    disks[0].stalls_commits.store(true, Ordering::Relaxed);
    disks[0].stall(true);
    // No other task runs between these jobs, so they form one group.
    let jobs = (0..KEYS).flat_map(|number| [7, 6].map(|stamp| committer.apply(incoming(number, stamp))));
    let resume = async {
        disks[0].has_stalled(KEYS).await;
        disks[0].stall(false);
    };
    let (outcomes, ()) = tokio::join!(futures_util::future::join_all(jobs), resume);
    for pair in outcomes.chunks(2) {
        assert!(matches!(pair, [Ok(ApplyOutcome::Changed(_)), Ok(ApplyOutcome::Unchanged)]), "{pair:?}");
    }
}
