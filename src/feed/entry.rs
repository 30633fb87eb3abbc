//! The entries of a journal, and how a reader asks for them. These types are stored and sent with `postcard`.
//!
//! A position in a journal is a [`Stamp`] that only grows, and that is not behind the node's clock.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::canary::{self, Canary};
use crate::types::ids::{Incarnation, MapVersion, NodeId, PartitionId};
use crate::version::hlc::Stamp;
use crate::version::record::Digest;

/// Names a journal of one feed. A node that may have lost data begins a greater incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct JournalId {
    pub node: NodeId,
    pub incarnation: Incarnation,
}

/// The end of a source's journal after it has read a page of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pointer {
    /// The map version that switched the feed on. The two nodes of a transfer may have different maps.
    pub feed: MapVersion,
    pub journal: JournalId,
    pub position: Stamp,
}

/// Half of a digest. It is only compared with those of the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShortDigest(pub [u8; 8]);

impl From<Digest> for ShortDigest {
    fn from(digest: Digest) -> ShortDigest {
        ShortDigest(std::array::from_fn(|at| digest.0[at]))
    }
}

/// A storage key without its keyspace, or the beginning of such keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FeedKey {
    pub partition: PartitionId,
    pub suffix: Bytes,
}

/// What a node has done to its copy of the keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Entry {
    /// The record of the key has this digest now.
    Changed(FeedKey, ShortDigest),
    /// Records of a transfer follow, which have no entries of their own.
    Page(PartitionId, Pointer),
    /// The journal lacks changes here, so no reader can pass.
    Gap(Gap),
}

/// Why a reader can't go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum Gap {
    #[error("no longer has all changes since then (storage.journal_bytes says how many it keeps)")]
    Trimmed,
    #[error("has a damaged entry in its journal")]
    Damaged,
    #[error("has changes from before it switched the feed on")]
    SwitchedOn,
    #[error("has lost its disk, and no other node could tell it the changes")]
    Refilled,
    #[error("has left or has lost its disk before all its changes were read")]
    Gone,
    #[error("has lost changes that were read: its disk was set back to an earlier state")]
    SetBack,
}

/// An entry as a reader gets it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Listed {
    pub position: Stamp,
    /// The node's map at that time. It shows whether the node has given the partition away since.
    pub map: MapVersion,
    pub entry: Entry,
}

/// Where a listing begins. The reader can't be sure which incarnation the node has now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct After {
    /// The reader's positions in the journals of this node.
    pub known: Vec<(Incarnation, Stamp)>,
    /// For any other incarnation.
    pub otherwise: Stamp,
}

impl After {
    /// Asks for no entries, but only for the end.
    pub const END: After = After { known: Vec::new(), otherwise: Stamp(u64::MAX) };

    /// The position for a node with this incarnation.
    pub fn in_incarnation(&self, incarnation: Incarnation) -> Stamp {
        self.known
            .iter()
            .find(|(known, _)| *known == incarnation || canary::is_on(Canary::IncarnationIgnored))
            .map_or(self.otherwise, |(_, position)| *position)
    }

    /// Whether the position for this incarnation came from its journal. `otherwise` is only a time.
    pub fn is_from_journal(&self, incarnation: Incarnation) -> bool {
        self.known.iter().any(|(known, position)| *known == incarnation && *position != self.otherwise)
    }
}

/// The answer of one node in a round.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Listing {
    pub journal: JournalId,
    /// All that concern the reader, up to `reached`.
    pub entries: Vec<Listed>,
    pub reached: Stamp,
    /// The last position of the journal. It was taken after the next two fields.
    pub end: Stamp,
    pub map: MapVersion,
    /// The node would refuse a get in these partitions, even as their owner.
    pub incomplete: BTreeSet<PartitionId>,
}
