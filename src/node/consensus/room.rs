//! Refuses at once the writes of a `cas` key for which the disks have no room. The replicas check again (`src/node/store/votes.rs`).

use super::Consensus;
use super::acceptor::Acceptor;
use crate::history::page::Page;
use crate::node::store::disks::full_disks;
use crate::node::store::reserve::Share;
use crate::ring::route::Route;
use crate::types::error::{Cause, Failure};
use crate::types::ids::Nodes;
use crate::version::cas::command::Mutation;

fn has_history(route: &Route) -> bool {
    route.map.modes.histories.open_log(route.keyspace.id).is_some()
}

/// Usually a full disk's error says that deletes are accepted. That is not so beside a history.
pub(super) fn with_reason(route: &Route, failure: Failure) -> Failure {
    match &failure.cause {
        Cause::DiskFull(nodes) if has_history(route) => {
            let text = format!(
                "the disk of {nodes} is full, and a delete frees no space while the history keeps the old value: \
                 see `quoral history discard`"
            );
            Failure { text: Some(text), ..failure }
        }
        _ => failure,
    }
}

impl Consensus {
    pub(super) fn check_room(&self, route: &Route, mutation: &Mutation) -> Result<(), Failure> {
        let committer = &self.acceptor.committer;
        let checked = match (mutation.room(), mutation) {
            // The records of transactions and the pages that seal a volume have their shares of the reserve.
            _ if route.keyspace.is_ledger() => Ok(()),
            (_, Mutation::Put(page)) if route.keyspace.is_volume() => committer
                .check_room(page.len())
                .or_else(|full| if Page::is_bare(page) { Ok(()) } else { Err(full) }),
            (Some(bytes), _) => committer.check_room(bytes),
            (None, _) if mutation.is_check() || !has_history(route) => Ok(()),
            (None, _) if committer.disks().is_full() => committer.check_reserve(Share::OldValues),
            // This node can't see how much of their reserve the others have left.
            (None, _) => self.full_replicas(route).map_or(Ok(()), |full| Err(full_disks(&route.map, &full))),
        };
        checked.map_err(|cause| with_reason(route, Failure::early(cause)))
    }

    /// The full home replicas of a key, if this node knows that they leave no majority for a value.
    pub fn full_replicas(&self, route: &Route) -> Option<Nodes> {
        let Acceptor { committer, clock, .. } = &*self.acceptor;
        let is_full = committer.disks().is_full() && committer.check_room(0).is_err();
        let reachable = route.homes.iter().copied().filter(|node| self.is_reachable(*node));
        let majority = route.replicas.owners.quorum.usual().w;
        committer.disks().in_the_way(reachable, is_full.then_some(self.me), majority, || clock.mono())
    }
}
