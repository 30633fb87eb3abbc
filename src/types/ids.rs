//! Identifiers. Each kind has a type of its own, so that the compiler refuses one where another is expected.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// A short list of nodes, such as the replicas of a key. Each request makes several of them, so up to five nodes need no
/// allocation.
pub type Nodes = SmallVec<[NodeId; 5]>;

/// The error for a text that should be an id but can't be parsed as one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what} must be {digits} hexadecimal digits, not {text:?}")]
pub struct BadId {
    what: &'static str,
    digits: usize,
    text: String,
}

fn parse_hex(what: &'static str, digits: usize, text: &str) -> Result<u128, BadId> {
    let bad = || BadId { what, digits, text: text.chars().take(80).collect() };
    if text.len() != digits || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
        return Err(bad());
    }
    u128::from_str_radix(text, 16).map_err(|_| bad())
}

macro_rules! hex_id {
    ($(#[$doc:meta])* $name:ident, $int:ty, $digits:literal, $what:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub $int);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!("{:0", $digits, "x}"), self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl FromStr for $name {
            type Err = BadId;
            fn from_str(text: &str) -> Result<Self, BadId> {
                parse_hex($what, $digits, text).map(|n| $name(n as $int))
            }
        }
    };
}

hex_id!(
    /// The link between two sites of one keyspace. It is random.
    LinkId, u64, 16, "a link id"
);
hex_id!(
    /// A node: one `quoral serve` process with its own data directory. 64 bits, written as 16 hex digits.
    NodeId, u64, 16, "a node id"
);
hex_id!(
    /// A cluster, derived from its bootstrap list. 128 bits, written as 32 hex digits.
    ClusterId, u128, 32, "a cluster id"
);
hex_id!(
    /// One founding of a cluster. The id is random, so it tells apart two clusters that were made from equal
    /// bootstrap lists, and therefore have the same [`ClusterId`].
    FoundingId, u64, 16, "a founding id"
);
hex_id!(
    /// A data directory. The id is random and is made together with the directory, so a node that starts with
    /// an empty directory (because it lost its disk, for example) has a new one.
    DiskId, u64, 16, "a disk id"
);
hex_id!(
    /// One run of a process, chosen at random when it starts. It distinguishes a restarted node from a second
    /// live process with the same node id.
    Nonce, u64, 16, "a nonce"
);
hex_id!(
    /// The name that a client gives to one write, so that a retry is recognised and applied only once. 16
    /// bytes.
    RequestId, u128, 32, "a request id"
);
hex_id!(
    /// A cluster key: the beginning of the hash of its certificate. It is no secret.
    KeyId, u64, 16, "a key id"
);
hex_id!(
    /// A token. The id is random, stands at the beginning of the token, and is no secret.
    TokenId, u32, 8, "a token id"
);

impl NodeId {
    /// The id in the configuration of a node that gets its id only when it joins a cluster.
    pub const UNSET: NodeId = NodeId(0);
}

macro_rules! number_id {
    ($(#[$doc:meta])* $name:ident, $int:ty) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub $int);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

number_id!(
    /// A partition (vnode): the index, from 0 to Q − 1, of one of the Q equal arcs of the ring.
    PartitionId, u16
);
number_id!(
    /// A keyspace. A cluster never uses an id twice, not even for a new keyspace with the name of a dropped
    /// one.
    KeyspaceId, u32
);
number_id!(
    /// The version of the cluster map. Version 1 comes from the bootstrap list.
    MapVersion, u64
);
number_id!(
    /// A log: the history of one keyspace from switching on to switching off. It is the version of the first cluster map that has it.
    LogId, u64
);
number_id!(
    /// The version of the layout, which is a part of the cluster map. It grows only when the members or the
    /// owners of a partition change.
    LayoutVersion, u64
);
number_id!(
    /// A number that distinguishes the successive incarnations of a node's data. A node gets a new incarnation when
    /// its data directory is empty, and after a crash that may have lost acknowledged writes. The incarnation
    /// is part of every dot (the unique name of a write), so a node never reuses a dot that it has forgotten.
    Incarnation, u64
);
number_id!(
    /// A number that a node gives to each new series of dots (unique names of writes) of one key. The number
    /// is unique within an incarnation, because the node reserves ranges of actor epochs durably before it uses
    /// them.
    ActorEpoch, u64
);

/// The name of a Merkle tree. There is one tree for each keyspace in each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TreeId {
    /// The partition that the tree covers.
    pub partition: PartitionId,
    /// The keyspace that the tree covers.
    pub keyspace: KeyspaceId,
}

/// Which transaction may use the request id of an earlier one, when ten minutes have passed by the wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum IdReuse {
    /// None may. Only such an id keeps the answer to a failed condition. With the others, a repeat is judged anew.
    Never,
    /// An equal request is still a repeat.
    #[default]
    ByOtherRequest,
    /// Even an equal request is new, because its client may have drawn the same id again.
    ByAnyRequest,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_print_and_parse() {
        let id = NodeId(0x1f);
        assert_eq!(id.to_string(), "000000000000001f");
        assert_eq!("000000000000001f".parse(), Ok(id));
        assert!("1f".parse::<NodeId>().is_err());
        assert!("00000000000000+f".parse::<NodeId>().is_err());
        assert!("zz00000000000000".parse::<NodeId>().is_err());
        assert_eq!(ClusterId(7).to_string().len(), 32);
    }
}
