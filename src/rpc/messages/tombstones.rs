//! Peer requests about dead records (see `src/tombstone/mod.rs`): a leader asks whether a node agrees
//! to their purge, and then asks it to purge them.

use super::peer_request::{PeerRefusal, PeerRequest, on_keyspace};
use super::records::partition;
use crate::proto::{self, answer, operation};
use crate::storage::schema;
use crate::tombstone::due::DeadRecord;
use crate::tombstone::reap::Verdict;
use crate::types::ids::{KeyspaceId, TreeId};
use crate::types::limits::REAP_RECORDS;
use crate::types::time::WallMs;
use crate::version::record::Digest;

/// Some dead records of one tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadRecords {
    /// The Merkle tree that the records belong to.
    pub tree: TreeId,
    /// The dead records.
    pub records: Vec<DeadRecord>,
}

/// Decodes a list of dead records.
pub(super) fn read(keyspace: KeyspaceId, dead: proto::DeadRecords) -> Result<DeadRecords, PeerRefusal> {
    let bad = |problem: String| PeerRefusal::bad_request(format!("records: {problem}"));
    if dead.records.len() > REAP_RECORDS {
        return Err(bad(format!("has {} records, over the limit of {REAP_RECORDS}", dead.records.len())));
    }
    let tree = TreeId { partition: partition(dead.partition)?, keyspace };
    let prefix = schema::range_prefix(tree.partition, tree.keyspace);
    let record = |record: &proto::DeadRecord| {
        schema::split_suffix(&record.suffix)?;
        let digest = <[u8; 16]>::try_from(&record.digest[..]).ok()?;
        Some(DeadRecord {
            storage_key: [&prefix[..], &record.suffix].concat(),
            digest: Digest(digest),
            listed_at: WallMs(record.listed_at_ms),
        })
    };
    let records: Option<Vec<DeadRecord>> = dead.records.iter().map(record).collect();
    let records = records.ok_or_else(|| bad("has one that is not a valid key and digest".into()))?;
    Ok(DeadRecords { tree, records })
}

impl DeadRecords {
    fn into_wire(self) -> proto::DeadRecords {
        let prefix = schema::range_prefix(self.tree.partition, self.tree.keyspace);
        let record = |doomed: &DeadRecord| {
            let suffix = doomed.storage_key.strip_prefix(&prefix[..]);
            let suffix = suffix.expect("the records of a request are of one tree");
            proto::DeadRecord {
                suffix: suffix.to_vec().into(),
                digest: doomed.digest.0.to_vec().into(),
                listed_at_ms: doomed.listed_at.0,
            }
        };
        assert!(self.records.len() <= REAP_RECORDS, "every node refuses a request about so many records");
        proto::DeadRecords {
            partition: self.tree.partition.0.into(),
            records: self.records.iter().map(record).collect(),
        }
    }
}

/// Asks whether a node agrees that these records are purged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JudgeDead(pub DeadRecords);

/// The answer has one byte for each record: the position of its verdict in this list.
const VERDICTS: [Verdict; 4] = [Verdict::Lacks, Verdict::Late, Verdict::Agrees, Verdict::Voted];

impl PeerRequest for JudgeDead {
    /// `None` if none of the node's probations covers the records yet. That answer has no bytes.
    type Answer = Option<Vec<Verdict>>;
    /// The number of records in the request.
    type Context = usize;

    fn context(&self) -> usize {
        self.0.records.len()
    }

    fn into_wire(self) -> proto::Operation {
        on_keyspace(self.0.tree.keyspace, operation::Kind::JudgeDead(self.0.into_wire()))
    }

    fn write_answer(_: usize, verdicts: Option<Vec<Verdict>>) -> answer::Kind {
        answer::Kind::HeldDead(verdicts.into_iter().flatten().map(|verdict| verdict as u8).collect())
    }

    fn read_answer(count: usize, answer: answer::Kind) -> Option<Option<Vec<Verdict>>> {
        match answer {
            answer::Kind::HeldDead(bytes) if bytes.is_empty() => Some(None),
            answer::Kind::HeldDead(bytes) if bytes.len() == count => bytes
                .iter()
                .map(|byte| VERDICTS.get(usize::from(*byte)).copied())
                .collect::<Option<_>>()
                .map(Some),
            _ => None,
        }
    }
}

/// Asks a node to delete these records. The node deletes only those that have not changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PurgeDead(pub DeadRecords);

impl PeerRequest for PurgeDead {
    /// How many records the node has deleted.
    type Answer = usize;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        on_keyspace(self.0.tree.keyspace, operation::Kind::PurgeDead(self.0.into_wire()))
    }

    fn write_answer((): (), purged: usize) -> answer::Kind {
        answer::Kind::PurgedDead(u32::try_from(purged).unwrap_or(u32::MAX))
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<usize> {
        match answer {
            answer::Kind::PurgedDead(purged) => Some(purged as usize),
            _ => None,
        }
    }
}
