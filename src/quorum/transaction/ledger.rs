//! The record that decides a transaction, and the calls that the machines make. [`Entry`] is a stored format.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::bans::Ban;
use crate::types::ids::{KeyspaceId, NodeId};
use crate::types::key::Key;
use crate::types::limits::REQUEST_MEMORY;
use crate::types::time::{WallMs, millis};
use crate::types::value_kind::ValueKind;
use crate::version::cas::command::{CasWrite, CommandResult, Mutation, Precondition};
use crate::version::cas::holder::{AttemptId, Fate, Holder, Release, RunBy, Token};
use crate::version::cas::receipts::{Attempt, Outcome};
use crate::version::cas::version::Register;
use crate::version::hlc::Stamp;

/// A key of a transaction. Attempts wait for keys in this order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Participant {
    pub keyspace: KeyspaceId,
    pub key: Key,
}

/// One for each key, in their order. `None` if the key was not judged.
pub type Outcomes = Vec<Option<Outcome>>;

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum State {
    /// Only data from below level 14 has this in the ledger.
    Open,
    Committed(Outcomes),
    /// A condition has failed, and repeats are told the same.
    Refused(Outcomes),
    /// Another attempt may follow. A record that has nothing but bans has this state too.
    Aborted,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    pub attempt: AttemptId,
    pub state: State,
    /// A hash of the request, which shows when its id is used for another one.
    pub fingerprint: [u8; 16],
    /// Whether a client has chosen the token, and the request may be a repeat. Of two requests that are not named, neither is a repeat
    /// of the other. Those have the same token only if they are the first attempts of two calls of an AWS SDK that have the same hash.
    pub is_named: bool,
    /// Sorted. A record that was opened first gets an empty list once all keys are released.
    pub keys: Vec<Participant>,
    /// This field and the next two decide when others abort the attempt.
    pub runner: NodeId,
    pub began: WallMs,
    pub timeout: Duration,
    /// Set in each decision that needs no opening and no finishing. It is 0 in a refusal.
    #[serde(skip)]
    pub commit_stamp: Option<Stamp>,
    /// The attempts that must never be decided.
    #[serde(skip)]
    pub bans: Vec<Ban>,
}

/// The term under which the ledger's index lists a record that stays only for its bans.
pub const ONLY_BANS: u64 = 0;

/// The value is JSON, so that an ordinary index finds the unfinished records (`src/ring/ledger.rs`).
#[derive(Serialize, Deserialize)]
struct Envelope<'a> {
    unfinished: Option<u64>,
    /// `postcard` in base64.
    entry: &'a str,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    commit_stamp: Option<Stamp>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    bans: Vec<Ban>,
}

/// An entry as the ledger has it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Recorded {
    pub entry: Entry,
    pub stamp: Stamp,
}

/// Writes an entry if the record still has this stamp, or is still absent.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Swap {
    pub replaces: Option<Stamp>,
    pub entry: Entry,
}

/// What a machine asks of the ledger or of the keys.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Call {
    Read,
    Swap(Swap),
    Release(Vec<Participant>, Release),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CallResult {
    /// The record after a read or a swap, whether or not that has changed it.
    Found(Option<Recorded>),
    Released,
}

impl Entry {
    pub fn is_finished(&self) -> bool {
        self.keys.is_empty()
    }

    /// Whether its runner or the background job must still write it once more.
    pub fn needs_finishing(&self) -> bool {
        !self.is_finished() && self.commit_stamp.is_none()
    }

    /// Whether it has the commit or the refusal of this attempt.
    pub fn decides(&self, attempt: AttemptId) -> bool {
        self.attempt == attempt && matches!(self.state, State::Committed(_) | State::Refused(_))
    }

    pub fn has_banned(&self, attempt: AttemptId) -> bool {
        self.bans.iter().any(|ban| ban.attempt == attempt)
    }

    /// The keys that may still need the record, with their release (rule 6).
    pub fn unreleased(&self, token: Token) -> Option<(Vec<Participant>, Release)> {
        let is_needed = matches!(self.state, State::Committed(_)) && !self.is_finished();
        is_needed.then(|| (self.keys.clone(), self.release(token)))
    }

    /// The record as the request with this fingerprint must see it. The decision of another request no longer counts if all its
    /// keyspaces were dropped. So a program can send its writes again after a restore.
    pub fn seen_by(self, fingerprint: [u8; 16], has_dropped: impl Fn(KeyspaceId) -> bool) -> Entry {
        let is_of_other = self.commit_stamp.is_some() && self.fingerprint != fingerprint;
        if is_of_other && !self.is_finished() && self.keys.iter().all(|held| has_dropped(held.keyspace)) {
            Entry { state: State::Aborted, keys: Vec::new(), commit_stamp: None, ..self }
        } else {
            self
        }
    }

    /// When the record becomes a candidate for the purge. It counts until it is purged, at least ten minutes later (rule 6).
    pub fn expires_at(&self) -> WallMs {
        WallMs(self.began.0.saturating_add(millis(self.timeout)))
    }

    /// After this time, another transaction may use the same request id, if the `IdReuse` of that transaction allows it.
    pub fn reusable_at(&self) -> WallMs {
        WallMs(self.expires_at().0.saturating_add(millis(REQUEST_MEMORY)))
    }

    /// The release for the holds of this attempt.
    pub fn release(&self, token: Token) -> Release {
        assert_ne!(self.state, State::Open, "an open attempt could still commit");
        let fate = match self.state {
            State::Committed(_) => self.commit_stamp.map_or(Fate::Applied, Fate::AppliedAt),
            State::Open | State::Refused(_) | State::Aborted => Fate::Dropped,
        };
        Release { holder: Holder::named(token, self.attempt), fate }
    }

    pub fn encode(&self) -> Bytes {
        let entry = STANDARD.encode(postcard::to_extend(self, Vec::new()).expect("a Vec takes any entry"));
        let unfinished = self.needs_finishing().then_some(self.began.0);
        let unfinished = unfinished.or((!self.bans.is_empty()).then_some(ONLY_BANS));
        let envelope =
            Envelope { unfinished, entry: &entry, commit_stamp: self.commit_stamp, bans: self.bans.clone() };
        serde_json::to_vec(&envelope).expect("a Vec takes any text").into()
    }

    pub fn decode(value: &[u8]) -> Option<Entry> {
        let Envelope { entry, commit_stamp, bans, .. } = serde_json::from_slice(value).ok()?;
        Some(Entry { commit_stamp, bans, ..postcard::from_bytes(&STANDARD.decode(entry).ok()?).ok()? })
    }
}

impl Call {
    /// Bans an attempt whose token has no record.
    pub fn first_ban(attempt: AttemptId, run_by: RunBy) -> Call {
        let RunBy { node, began, timeout, .. } = run_by;
        let entry = Entry {
            attempt,
            state: State::Aborted,
            fingerprint: [0; 16],
            is_named: false,
            keys: Vec::new(),
            runner: node,
            began,
            timeout,
            commit_stamp: None,
            bans: vec![Ban::of(attempt, run_by)],
        };
        Call::Swap(Swap { replaces: None, entry })
    }

    /// Whether a runner tries this call again after a failure, because keys stay held until it succeeds. After a decision that has
    /// surely not arrived, the runner can drop its holds instead (rule 12).
    pub fn is_retried(&self, is_in_doubt: bool) -> bool {
        match self {
            Call::Read => false,
            Call::Swap(swap) => is_in_doubt || swap.entry.commit_stamp.is_none(),
            Call::Release(..) => true,
        }
    }
}

impl Recorded {
    pub fn abort(self) -> Call {
        assert_eq!(self.entry.state, State::Open, "a decision never changes");
        Call::Swap(Swap { replaces: Some(self.stamp), entry: Entry { state: State::Aborted, ..self.entry } })
    }

    /// Allowed only after all keys are released (rule 6).
    pub fn finish(self) -> Call {
        assert_ne!(self.entry.state, State::Open, "the attempt could still take holds");
        Call::Swap(Swap { replaces: Some(self.stamp), entry: Entry { keys: Vec::new(), ..self.entry } })
    }

    pub fn ban(mut self, ban: Ban) -> Call {
        assert!(!self.entry.decides(ban.attempt), "a decision never changes");
        self.entry.bans.push(ban);
        Call::Swap(Swap { replaces: Some(self.stamp), entry: self.entry })
    }

    /// Removes the bans of attempts that are retired (rule 13). `None` if the record has none of them.
    pub fn lift(mut self, retired: &[Ban]) -> Option<Swap> {
        let before = self.entry.bans.len();
        self.entry.bans.retain(|ban| !retired.contains(ban));
        (self.entry.bans.len() < before).then_some(Swap { replaces: Some(self.stamp), entry: self.entry })
    }
}

impl CallResult {
    /// `None` if the record can't be decoded. It must not count as absent, because its holds would be dropped.
    pub fn of_read(register: &Register) -> Option<CallResult> {
        let Some(value) = register.value() else { return Some(CallResult::Found(None)) };
        Some(CallResult::Found(Some(Recorded { entry: Entry::decode(value)?, stamp: register.stamp })))
    }
}

impl Swap {
    pub fn write(&self, attempt: Attempt) -> CasWrite {
        let entry = &self.entry;
        let mutation = if entry.needs_finishing() || !entry.bans.is_empty() {
            Mutation::Put(entry.encode())
        } else if entry.is_named || !entry.is_finished() {
            Mutation::PutUntil(ValueKind::Bytes, entry.encode(), entry.expires_at())
        } else {
            Mutation::Delete
        };
        CasWrite {
            mutation,
            condition: Some(self.replaces.map_or(Precondition::Absent, Precondition::Stamp)),
            ttl_ms: None,
            attempt,
        }
    }

    /// Interprets the result of [`Swap::write`]. `None` if it does not show the record.
    pub fn result(&self, result: &CommandResult) -> Option<CallResult> {
        match result.outcome {
            Ok(Outcome::Applied { stamp, .. }) => {
                Some(CallResult::Found(Some(Recorded { entry: self.entry.clone(), stamp })))
            }
            Ok(Outcome::Unchanged) => CallResult::of_read(&result.found),
            Ok(Outcome::NotANumber | Outcome::Overflow | Outcome::Replied(_)) | Err(_) => None,
        }
    }
}
