//! Answers the questions by which `src/quorum/cas/dispatch.rs` chooses the coordinator of a key.

use std::time::Duration;

use super::Consensus;
use crate::quorum::cas::guests::Knowledge;
use crate::replica::promises::KeyHash;
use crate::ring::route::Route;
use crate::types::ids::NodeId;

pub(super) struct OwnKnowledge<'a> {
    pub consensus: &'a Consensus,
    pub route: &'a Route,
    pub storage_key: &'a [u8],
}

impl Knowledge for OwnKnowledge<'_> {
    fn me(&self) -> NodeId {
        self.consensus.me
    }

    fn distance(&self, node: NodeId) -> Duration {
        self.consensus.links.distances().of(node)
    }

    fn is_silent(&self, node: NodeId) -> bool {
        self.consensus.links.is_silent(node)
    }

    fn is_key_quiet(&self) -> bool {
        self.consensus.acceptor.is_quiet(self.storage_key)
    }

    fn has_written_key_last(&self) -> bool {
        let has_kept_it = self.consensus.queues.lock().has(KeyHash::of(self.storage_key));
        has_kept_it && self.consensus.acceptor.has_written_last(self.storage_key)
    }

    fn may_vote_quickly(&self) -> bool {
        self.consensus.may_vote_quickly(self.route)
            && !self.consensus.acceptor.refill.lacks(self.route.tree())
    }
}
