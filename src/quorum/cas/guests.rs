//! Decides whether a command first goes to another home replica than the first, as a *guest* (rule 20 of `src/quorum/cas/mod.rs`).
//!
//! Paxos is safe whoever coordinates, so these rules concern only speed. Each has a script in `scripts/guests_*.txt`:
//! 1. A home replica takes the write of a quiet key, because nobody competes for that.
//! 2. If the first home replica is far away, the same holds for the hold of a transaction. A key also stays with the node that has
//!    written it last, with its releases, until a rival comes.
//! 3. A node that is no home replica sends the command to the nearest one, if that is nearer than the first. That node treats it
//!    like a command of its own client.
//!
//! Repeats and reads always go to the first home replica.

use std::time::Duration;

use crate::types::ids::NodeId;
use crate::version::cas::command::Command;

/// What a node knows of the other nodes and of one key. Most answers cost a lock, so each is asked for only when it matters.
pub trait Knowledge {
    fn me(&self) -> NodeId;
    fn distance(&self, node: NodeId) -> Duration;
    fn is_silent(&self, node: NodeId) -> bool;
    /// Whether no write of the key has lately reached this node.
    fn is_key_quiet(&self) -> bool;
    /// Whether this node has coordinated the last write of the key.
    fn has_written_key_last(&self) -> bool;
    /// Whether this node has its copy of the key, and may ask for quick votes. Otherwise a guest would save no round trip here.
    fn may_vote_quickly(&self) -> bool;
}

/// The position in `homes` of the node that takes a first attempt as a guest. `homes` are those that can be reached, in their order.
pub(super) fn host_of(command: &Command, homes: &[NodeId], known: &impl Knowledge) -> Option<usize> {
    let is_first_far = !known.distance(*homes.first()?).is_zero();
    let may_be_guest = match command {
        Command::Write(write) => write.attempt.droppable().is_some(),
        Command::Hold { write, .. } => is_first_far && write.attempt.droppable().is_some(),
        Command::Release(_) => is_first_far,
        Command::Read | Command::Recall(_) | Command::Trim(_) => false,
    };
    if !may_be_guest {
        return None;
    }
    match homes.iter().position(|node| *node == known.me()) {
        Some(0) => None,
        Some(own) => {
            let has_no_rival = known.is_key_quiet() || (is_first_far && known.has_written_key_last());
            (has_no_rival && known.may_vote_quickly()).then_some(own)
        }
        None if is_first_far => {
            let answering = (0..homes.len()).filter(|at| !known.is_silent(homes[*at]));
            answering.min_by_key(|at| known.distance(homes[*at])).filter(|nearest| *nearest > 0)
        }
        None => None,
    }
}
