//! A ban, and what a process must remember to say that one may be removed (rule 13).
//!
//! Invariant: once [`OwnAttempts::is_retired`] has said yes, no decision of that attempt can reach the ledger. So the answer may be
//! used at any later time. Whatever goes wrong here, such as a runner that ends without a word, only keeps a ban.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::types::ids::{NodeId, Nonce};
use crate::types::limits::UNRETIRED_ATTEMPTS;
use crate::types::time::WallMs;
use crate::version::cas::holder::{AttemptId, Holder, RunBy};

/// An attempt that must not be decided, and the process that has run it. This is a stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ban {
    pub attempt: AttemptId,
    pub node: NodeId,
    pub process: Nonce,
    pub began: WallMs,
}

impl Ban {
    pub fn of(attempt: AttemptId, RunBy { node, process, began, .. }: RunBy) -> Ban {
        Ban { attempt, node, process, began }
    }
}

/// The attempts of one process that are not retired: they still run, or a decision that they have sent may still arrive.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct OwnAttempts {
    process: Nonce,
    unretired: BTreeSet<(WallMs, AttemptId)>,
    /// The newest attempt that was evicted from `unretired`. All bans up to it stay. It is compared only with times from this process,
    /// so a wrong clock does no harm.
    forgotten: Option<(WallMs, AttemptId)>,
}

impl OwnAttempts {
    pub fn new(process: Nonce) -> OwnAttempts {
        OwnAttempts { process, unretired: BTreeSet::new(), forgotten: None }
    }

    /// Must be called before a hold is sent. An attempt that has opened its record is never banned, and is left out.
    pub fn begin(&mut self, holder: Holder) {
        let Some(run_by) = holder.run_by else { return };
        self.unretired.insert((run_by.began, holder.attempt));
        if self.unretired.len() > UNRETIRED_ATTEMPTS {
            self.forgotten = self.forgotten.max(self.unretired.pop_first());
        }
    }

    pub fn retire(&mut self, holder: Holder) {
        let Some(run_by) = holder.run_by else { return };
        self.unretired.remove(&(run_by.began, holder.attempt));
    }

    /// Whether the ban may be removed. Nobody knows what an earlier process of this node has sent.
    pub fn is_retired(&self, ban: &Ban) -> bool {
        let attempt = (ban.began, ban.attempt);
        ban.process == self.process && Some(attempt) > self.forgotten && !self.unretired.contains(&attempt)
    }
}
