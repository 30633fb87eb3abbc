//! The peer request with which a node measures the keyspaces that have a quota (`src/quorum/quota.rs`).
//!
//! The answer has the form of level 15, and then the dead bytes of its trees in their order. These are left out
//! if they are all 0, as they are below level 16.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::cas::encode;
use super::feed::decode;
use super::peer_request::{PeerRequest, on_keyspace};
use crate::proto::{self, answer, operation};
use crate::types::ids::{KeyspaceId, TreeId};
use crate::types::limits::MESSAGE_BYTES_MAX;
use crate::types::sizes::Size;

/// Asks how many bytes a node has of these keyspaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskUsage(pub Vec<KeyspaceId>);

/// For each keyspace, the bytes in its own trees and in those of its history.
pub type Usage = BTreeMap<KeyspaceId, Vec<(TreeId, Size)>>;

impl PeerRequest for AskUsage {
    type Answer = Usage;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        on_keyspace(KeyspaceId(0), operation::Kind::AskUsage(encode(&self)))
    }

    fn write_answer((): (), usage: Usage) -> answer::Kind {
        let dead = Vec::from_iter(usage.values().flatten().map(|(_, size)| size.dead_bytes));
        let has_dead = dead.iter().any(|bytes| *bytes > 0);
        answer::Kind::Feed(if has_dead { encode(&(usage, dead)) } else { encode(&usage) })
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<Usage> {
        let answer::Kind::Feed(body) = answer else { return None };
        let (mut usage, rest) = postcard::take_from_bytes::<Usage>(&body).ok()?;
        let dead: Vec<u64> = if rest.is_empty() { Vec::new() } else { decode(rest, MESSAGE_BYTES_MAX)? };
        for ((_, size), bytes) in usage.values_mut().flatten().zip(dead) {
            size.dead_bytes = bytes;
        }
        Some(usage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::PartitionId;

    #[test]
    fn an_answer_without_dead_bytes_has_the_form_of_level_15() {
        let tree = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(2) };
        let of_level_15 = encode(&BTreeMap::from([(tree.keyspace, vec![(tree, (true, 70_u64))])]));
        for (dead_bytes, tail) in [(0, vec![]), (9, vec![1, 9])] {
            let size = Size { is_counted: true, bytes: 70, dead_bytes };
            let usage = Usage::from([(tree.keyspace, vec![(tree, size)])]);
            let answer = AskUsage::write_answer((), usage.clone());
            assert_eq!(answer, answer::Kind::Feed([&of_level_15[..], &tail].concat().into()));
            assert_eq!(AskUsage::read_answer((), answer), Some(usage));
        }
    }
}
