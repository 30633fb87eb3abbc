//! Gives each founding of a cluster a random id.
//!
//! The cluster id is computed from the bootstrap list, so equal lists give equal ids. The *founding id* tells such
//! clusters apart. It is a part of the cluster map, so the members agree on it by their usual vote.
//!
//! The map has it as a banned node id with a reserved prefix. Every release passes bans on and never lifts one. So the
//! map needs no further field, which older releases could not read.
//!
//! Invariant: when a map has a founding id, all later maps have the same one.

use super::layout::ClusterMap;
use crate::types::error::Invalid;
use crate::types::ids::{FoundingId, NodeId};

/// The first 24 bits of each founding id. One in 16 million random node ids has them too. The worst that follows is
/// that such a node can't be banned.
const PREFIX: u64 = 0xf0d1_e700_0000_0000;
/// The other 40 bits are random.
const RANDOM: u64 = 0xff_ffff_ffff;

impl ClusterMap {
    /// `None` in the first map, and in a cluster of an older release until a newer one has given it an id.
    pub fn founding(&self) -> Option<FoundingId> {
        self.banned.range(NodeId(PREFIX)..=NodeId(PREFIX | RANDOM)).next().map(|id| FoundingId(id.0))
    }

    /// The next map, with a founding id that is made from `random`. This map must have none.
    pub fn founded(&self, random: u64) -> Result<ClusterMap, Invalid> {
        assert_eq!(self.founding(), None, "clients may have seen the founding id");
        let mut next = self.next_version()?;
        next.banned.insert(NodeId(PREFIX | random & RANDOM));
        Ok(next)
    }

    /// Whether a newer map can belong to the same founding as this one. If not, the two maps have different histories,
    /// in which one keyspace id may stand for different keyspaces.
    pub fn may_become(&self, newer: &ClusterMap) -> bool {
        self.founding().is_none_or(|own| newer.founding() == Some(own))
    }
}
