//! The record that decides a transaction, and the calls that both machines make. [`Entry`] is a stored format, from level 13 on.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::ids::{KeyspaceId, NodeId};
use crate::types::key::Key;
use crate::types::limits::REQUEST_MEMORY;
use crate::types::time::{WallMs, millis};
use crate::types::value_kind::ValueKind;
use crate::version::cas::command::{CasWrite, CommandResult, Mutation, Precondition};
use crate::version::cas::holder::{AttemptId, Holder, Release, Token};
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
    Open,
    Committed(Outcomes),
    /// A condition has failed, and repeats are told the same.
    Refused(Outcomes),
    /// Another attempt may follow.
    Aborted,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    pub attempt: AttemptId,
    pub state: State,
    /// A hash of the request, which shows when its id is used for another one.
    pub fingerprint: [u8; 16],
    /// Whether a client has chosen the token, and may repeat the request.
    pub is_named: bool,
    /// Sorted. The list is empty once all keys are released.
    pub keys: Vec<Participant>,
    /// This field and the next two decide when others abort the attempt.
    pub runner: NodeId,
    pub began: WallMs,
    pub timeout: Duration,
}

/// The value is JSON, so that an ordinary index finds the unfinished records (`src/ring/ledger.rs`).
#[derive(Serialize, Deserialize)]
struct Envelope<'a> {
    unfinished: Option<u64>,
    /// `postcard` in base64.
    entry: &'a str,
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

    /// When the finished record becomes a candidate for the purge. It counts until it is purged, at least ten minutes later (rule 6).
    pub fn expires_at(&self) -> WallMs {
        WallMs(self.began.0.saturating_add(millis(self.timeout)))
    }

    /// From when on a request id that is not final may be used for another transaction.
    pub fn reusable_at(&self) -> WallMs {
        WallMs(self.expires_at().0.saturating_add(millis(REQUEST_MEMORY)))
    }

    /// The release for the holds of this attempt.
    pub fn release(&self, token: Token) -> Release {
        assert_ne!(self.state, State::Open, "an open attempt could still commit");
        let holder = Holder { token, attempt: self.attempt };
        Release { holder, applies: matches!(self.state, State::Committed(_)) }
    }

    pub fn encode(&self) -> Bytes {
        let entry = STANDARD.encode(postcard::to_extend(self, Vec::new()).expect("a Vec takes any entry"));
        let unfinished = (!self.is_finished()).then_some(self.began.0);
        serde_json::to_vec(&Envelope { unfinished, entry: &entry }).expect("a Vec takes any text").into()
    }

    pub fn decode(value: &[u8]) -> Option<Entry> {
        let envelope: Envelope<'_> = serde_json::from_slice(value).ok()?;
        postcard::from_bytes(&STANDARD.decode(envelope.entry).ok()?).ok()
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
        let mutation = if !entry.is_finished() {
            Mutation::Put(entry.encode())
        } else if entry.is_named {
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
