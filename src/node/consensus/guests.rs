//! Decides whether a command first goes to another home replica than the first, as a *guest* (rule 20 of `src/quorum/cas/mod.rs`).
//!
//! Paxos is safe whoever coordinates, so these rules concern only speed:
//! 1. A home replica takes the write of a quiet key, because nobody competes for that.
//! 2. If the first home replica is far away, the same holds for the hold of a transaction. A key also stays with the node that has
//!    written it last, with its releases, until a rival comes.
//! 3. A node that is no home replica sends the command to the nearest one, if that is nearer than the first. That node treats it
//!    like a command of its own client.
//!
//! Repeats and reads always go to the first home replica.

use super::Consensus;
use crate::replica::promises::KeyHash;
use crate::ring::route::Route;
use crate::types::ids::NodeId;
use crate::version::cas::command::Command;

impl Consensus {
    /// The position in `homes` of the node that takes a first attempt as a guest. `homes` are those that can be reached, in their order.
    pub(super) fn host_of(
        &self,
        route: &Route,
        storage_key: &[u8],
        command: &Command,
        homes: &[NodeId],
    ) -> Option<usize> {
        let distance = |node: NodeId| self.links.distances().of(node);
        let is_first_far = !distance(*homes.first()?).is_zero();
        let may_be_guest = match command {
            Command::Write(write) => write.attempt.droppable().is_some(),
            Command::Hold { write, .. } => is_first_far && write.attempt.droppable().is_some(),
            Command::Release(_) => is_first_far,
            Command::Read | Command::Recall(_) | Command::Trim(_) => false,
        };
        if !may_be_guest {
            return None;
        }
        match homes.iter().position(|node| *node == self.me) {
            Some(0) => None,
            Some(own) => self.may_host(route, storage_key, is_first_far).then_some(own),
            None if is_first_far && route.map.level.brings().guests => {
                let answering = (0..homes.len()).filter(|at| self.answers(homes[*at]));
                answering.min_by_key(|at| distance(homes[*at])).filter(|nearest| *nearest > 0)
            }
            None => None,
        }
    }

    fn may_host(&self, route: &Route, storage_key: &[u8], is_first_far: bool) -> bool {
        let is_own = || {
            let has_kept_it = self.queues.lock().has(KeyHash::of(storage_key));
            has_kept_it && self.acceptor.has_written_last(storage_key)
        };
        (self.acceptor.is_quiet(storage_key) || (is_first_far && is_own()))
            && self.may_vote_quickly(route)
            && !self.acceptor.refill.lacks(route.tree())
    }
}
