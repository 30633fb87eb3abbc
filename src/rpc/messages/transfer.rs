//! The peer request for the next records of a tree, for a node that copies all of them (`src/rebalance/mod.rs`).

use super::peer_request::{PeerRefusal, PeerRequest, on_keyspace};
use super::records::{entries_of_wire, entries_to_wire, partition};
use crate::feed::entry::Pointer;
use crate::proto::{self, answer, operation};
use crate::replica::transfer::TransferPage;
use crate::types::ids::{KeyspaceId, TreeId};

/// Asks for the next records of a tree, in the order of their keys. Tombstones are sent too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransferRecords {
    /// The tree whose records are wanted.
    pub tree: TreeId,
    /// Only records after this key are wanted. It is a key without partition and keyspace, or empty at the
    /// beginning of the tree.
    pub after: Vec<u8>,
    /// The most records in the answer. 0 asks for the whole tree if it fits, and else for none of it (level 15).
    pub records: usize,
    /// The most bytes in the answer. A single record may be larger.
    pub bytes: usize,
}

/// The answer to [`TransferRecords`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transferred {
    /// The records.
    pub page: TransferPage,
    /// Whether the answering node serves clients now.
    pub is_busy: bool,
    /// Covers the records, and the deletes that were purged before. `None` if the keyspace has no feed.
    pub pointer: Option<Pointer>,
}

impl TransferRecords {
    pub(super) fn read(
        keyspace: KeyspaceId,
        wanted: proto::TransferRecords,
    ) -> Result<TransferRecords, PeerRefusal> {
        Ok(TransferRecords {
            tree: TreeId { partition: partition(wanted.partition)?, keyspace },
            after: wanted.after.to_vec(),
            records: wanted.records as usize,
            bytes: wanted.bytes as usize,
        })
    }
}

impl PeerRequest for TransferRecords {
    type Answer = Transferred;
    /// Whether the tree is wanted only if it is small.
    type Context = bool;

    fn context(&self) -> bool {
        self.records == 0
    }

    fn into_wire(self) -> proto::Operation {
        let wanted = proto::TransferRecords {
            partition: self.tree.partition.0.into(),
            after: self.after.into(),
            records: u32::try_from(self.records).unwrap_or(u32::MAX),
            bytes: u32::try_from(self.bytes).unwrap_or(u32::MAX),
            salvage: None,
        };
        on_keyspace(self.tree.keyspace, operation::Kind::TransferRecords(wanted))
    }

    fn write_answer(_: bool, answer: Transferred) -> answer::Kind {
        let TransferPage { entries, last, more } = answer.page;
        answer::Kind::Transferred(proto::Transferred {
            entries: entries_to_wire(entries),
            last: last.into(),
            more,
            busy: answer.is_busy,
            journal_end: answer.pointer.map(|pointer| super::cas::encode(&pointer)).unwrap_or_default(),
            ..Default::default()
        })
    }

    fn read_answer(only_if_small: bool, answer: answer::Kind) -> Option<Transferred> {
        let answer::Kind::Transferred(proto::Transferred { entries, last, more, busy, journal_end, .. }) =
            answer
        else {
            return None;
        };
        // Without a last key the next request would be the same again, forever.
        let is_sound = !last.is_empty() || (entries.is_empty() && (only_if_small || !more));
        let page = TransferPage { entries: entries_of_wire(entries), last: last.to_vec(), more };
        is_sound.then_some(Transferred { page, is_busy: busy, pointer: super::feed::read(&journal_end).ok() })
    }
}
