//! The plan, the events and the effects of the runner.

use std::ops::Range;

use super::ledger::{Call, CallResult, Entry, Outcomes};
use crate::types::error::Applied;
use crate::types::ids::{IdReuse, Nonce};
use crate::types::time::{Mono, WallMs};
use crate::version::cas::command::CommandResult;
use crate::version::cas::holder::{AttemptId, Holder, Token};
use crate::version::cas::receipts::Outcome;
use crate::version::hlc::Stamp;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Plan {
    pub token: Token,
    /// An open entry. The attempts get the numbers after its own.
    pub entry: Entry,
    /// The moment of `entry.began`.
    pub began: Mono,
    /// That of the runner's node.
    pub process: Nonce,
    /// Rule 9 applies only with [`IdReuse::Never`].
    pub id_reuse: IdReuse,
    /// Whether a keyspace has a feed (rule 5).
    pub awaits_releases: bool,
    /// Whether the first holds only read their keys (rule 14).
    pub is_amended: bool,
}

impl Plan {
    pub(super) fn check(&self) {
        assert!(!self.entry.is_finished(), "a transaction has a key");
        assert!(self.entry.keys.is_sorted_by(|a, b| a < b), "attempts could wait for each other in a circle");
    }

    /// Whether the attempt `own` may take the token from the decision `found`.
    pub(super) fn may_replace(&self, found: &Entry, own: &Entry) -> bool {
        let is_old = found.reusable_at() <= own.began;
        match self.id_reuse {
            IdReuse::Never => false,
            IdReuse::ByOtherRequest => is_old && found.fingerprint != own.fingerprint,
            IdReuse::ByAnyRequest => is_old,
        }
    }

    /// Makes `entry` that of the next attempt. Returns false if there is no time for one.
    pub(super) fn advance(&self, now: Mono, entry: &mut Entry) -> bool {
        let is_in_time = now < self.began + self.entry.timeout;
        if is_in_time {
            entry.attempt = AttemptId(entry.attempt.0.wrapping_add(1));
            entry.began = WallMs(self.entry.began.0.saturating_add(now.micros_since(self.began) / 1_000));
        }
        is_in_time
    }
}

/// What is known about the hold on one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum HoldState {
    /// The key was not asked yet, or another transaction had it, or its outbox was full.
    Wanted,
    /// The key is held exactly if [`Outcome::has_effect`]. The commit must exceed the stamp.
    Judged(Outcome, Stamp),
    /// The key has answered, but an earlier sending may have taken it, or may still do so.
    Crossed,
    Failed(Applied),
}

impl HoldState {
    /// Rule 11.
    pub fn of(result: &CommandResult, was_sent_twice: bool) -> HoldState {
        match result.outcome {
            Ok(outcome) => HoldState::Judged(outcome, result.found.stamp),
            Err(obstacle) if obstacle.passes() && !was_sent_twice => HoldState::Wanted,
            Err(_) => HoldState::Crossed,
        }
    }

    pub(super) fn outcome(self) -> Option<Outcome> {
        match self {
            HoldState::Judged(outcome, _) => Some(outcome),
            HoldState::Wanted | HoldState::Crossed | HoldState::Failed(_) => None,
        }
    }

    pub(super) fn is_held(self) -> bool {
        self.outcome().is_some_and(Outcome::has_effect)
    }

    pub(super) fn is_in_doubt(self) -> bool {
        matches!(self, HoldState::Crossed | HoldState::Failed(Applied::Maybe))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Event {
    Start,
    /// The present call was sent more than once, or has got no answer. So it may still take effect after its result. This has no effect.
    Doubt,
    /// `None` if the call has failed.
    Called(Option<CallResult>),
    /// One for each key that was asked.
    Asked(Vec<HoldState>),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Answer {
    Committed(Outcomes),
    Refused(Outcomes),
    /// The token is that of another request.
    IdTaken,
    Failed(Applied),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Effect {
    Call(Call),
    /// Ask the keys at these positions for holds.
    Ask {
        positions: Range<usize>,
        holder: Holder,
        waits: bool,
    },
    /// Get the changes for the values that were read, and send them as holds. [`Event::Asked`] follows, for all keys.
    Amend(Holder),
    /// No decision of this attempt can take effect from now on, so it needs no ban (rule 13).
    Retire(Holder),
    Answer(Answer),
}
