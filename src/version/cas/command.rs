//! What a client asks of one key in a `cas` keyspace, and what it is told. Nodes send these types to each other, so new variants go
//! to the end, and need a new level.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::holder::{Holder, Release};
use super::outbox::Trim;
use super::program::{Effort, Program};
use super::program_reply::ProgramReply;
use super::receipts::{Attempt, Obstacle, Outcome, SDK_FINGERPRINT};
use super::version::Register;
use crate::dynamodb::condition::Condition;
use crate::dynamodb::write::{Change, ItemWrite};
use crate::types::error::Invalid;
use crate::types::hash;
use crate::types::ids::RequestId;
use crate::types::time::WallMs;
use crate::types::value_kind::ValueKind;
use crate::version::hlc::Stamp;

/// Parsing and writing an item of this many bytes can take about a millisecond.
const QUICK_ITEM_BYTES: usize = 32 << 10;

/// What a key must hold for a command to take effect.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Precondition {
    /// Nothing, or a tombstone.
    Absent,
    /// A value with this stamp. The stamp of a tombstone does not count, because a purge would change the result.
    Stamp(Stamp),
    /// Exactly these bytes.
    Value(Bytes),
    /// A value or a tombstone with this stamp.
    Unchanged(Stamp),
}

impl Precondition {
    /// An expired value must have been replaced before.
    pub fn holds(&self, register: &Register) -> bool {
        match self {
            Precondition::Absent => register.value().is_none(),
            Precondition::Stamp(stamp) => register.value().is_some() && register.stamp == *stamp,
            Precondition::Unchanged(stamp) => register.stamp == *stamp,
            Precondition::Value(value) => register.value() == Some(value),
        }
    }

    /// For the limits on values and memory.
    pub fn bytes(&self) -> usize {
        match self {
            Precondition::Value(value) => value.len(),
            Precondition::Absent | Precondition::Stamp(_) | Precondition::Unchanged(_) => 0,
        }
    }
}

/// What an `add` adds. The bounds are those of the sum, and are included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Addition {
    pub amount: i64,
    pub min: Option<i64>,
    pub max: Option<i64>,
}

impl Addition {
    /// Refuses bounds that no sum can meet.
    pub fn check(self) -> Result<(), Invalid> {
        match (self.min, self.max) {
            (Some(min), Some(max)) if min > max => {
                Err(Invalid::new("min", format!("is {min}, over the max of {max}")))
            }
            _ => Ok(()),
        }
    }
}

/// How a write changes a key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Mutation {
    /// The time to live begins anew.
    Put(#[serde(deserialize_with = "crate::version::large::value")] Bytes),
    /// A put that keeps the time of expiry of the value that it replaces.
    Update(Bytes),
    /// Writes a tombstone, also if the key is absent.
    Delete,
    /// Keeps the time of expiry, like `Update`.
    Add(Addition),
    /// Puts the value that is there.
    Touch,
    /// A touch whose result has the value.
    GetAndTouch,
    /// A put of an encoded collection.
    PutTyped(ValueKind, Bytes),
    /// Redis commands. The write's time to live applies only if they leave a value without one.
    Redis(Arc<Program>),
    /// A write to an item of a DynamoDB table.
    Item(Arc<ItemWrite>),
    /// Leaves the key as it is. This and the next two are for transactions.
    Check,
    /// A check whose result has the value.
    Get,
    /// A put that expires at this time.
    PutUntil(ValueKind, Bytes, WallMs),
}

impl Mutation {
    /// The bytes that need room on the disks, if it brings any.
    pub fn room(&self) -> Option<usize> {
        match self {
            Mutation::Put(value)
            | Mutation::Update(value)
            | Mutation::PutTyped(_, value)
            | Mutation::PutUntil(_, value, _) => Some(value.len()),
            Mutation::Redis(program) => program.grows().then(|| program.bytes()),
            Mutation::Item(write) => write.grows().then(|| write.bytes()),
            Mutation::Delete | Mutation::Add(_) | Mutation::Touch | Mutation::GetAndTouch => None,
            Mutation::Check | Mutation::Get => None,
        }
    }

    /// Whether it may enlarge a value, for quotas. Unlike with a full disk, the replicas don't check again, so counters and scripts count too.
    pub fn may_grow(&self) -> bool {
        match self {
            Mutation::Put(_)
            | Mutation::Update(_)
            | Mutation::PutTyped(..)
            | Mutation::PutUntil(..)
            | Mutation::Add(_) => true,
            Mutation::Redis(program) => program.grows() || (program.has_script() && program.writes()),
            Mutation::Item(write) => write.grows(),
            Mutation::Delete | Mutation::Touch | Mutation::GetAndTouch | Mutation::Check | Mutation::Get => {
                false
            }
        }
    }

    /// For the limits on memory.
    pub fn bytes(&self) -> usize {
        match self {
            Mutation::Redis(program) => program.bytes(),
            Mutation::Item(write) => write.bytes(),
            _ => self.room().unwrap_or(0),
        }
    }

    /// Whether its result tells something about what is stored.
    pub fn reads(&self) -> bool {
        match self {
            Mutation::Put(_)
            | Mutation::Update(_)
            | Mutation::PutTyped(..)
            | Mutation::PutUntil(..)
            | Mutation::Delete => false,
            Mutation::Add(_) | Mutation::Touch | Mutation::GetAndTouch | Mutation::Check | Mutation::Get => {
                true
            }
            Mutation::Redis(program) => program.reads(),
            Mutation::Item(write) => write.reads(),
        }
    }

    /// Whether it may give its key a new value. Only such a write waits for a full outbox. A delete adds one more entry at most.
    pub fn may_store(&self) -> bool {
        match self {
            Mutation::Delete | Mutation::Check | Mutation::Get => false,
            Mutation::Item(write) => matches!(write.change, Change::Put(_) | Change::Update(_)),
            Mutation::Redis(program) => program.may_store(),
            _ => true,
        }
    }

    /// Whether it may store a row for a key that has none, if only to remember its outcome.
    pub fn may_leave_row(&self) -> bool {
        !matches!(self, Mutation::Redis(program) if !program.writes())
    }

    /// Whether it can't change its key.
    pub fn is_check(&self) -> bool {
        matches!(self, Mutation::Check | Mutation::Get)
            || matches!(self, Mutation::Item(write) if write.change == Change::Keep)
    }
}

/// One attempt of a client's write.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CasWrite {
    pub mutation: Mutation,
    pub condition: Option<Precondition>,
    /// The keyspace's own is already filled in.
    pub ttl_ms: Option<u64>,
    pub attempt: Attempt,
}

impl CasWrite {
    /// A hash that shows when a request id is used for another write. It leaves out the time to live, which a retry may compute anew.
    pub fn fingerprint(&self) -> [u8; 4] {
        // The id covers the request already. And a new index may change the mutation between two attempts.
        if self.attempt.is_of_sdk() {
            return SDK_FINGERPRINT;
        }
        // The cluster may reach level 8 between two attempts.
        let mutation = if self.mutation == Mutation::GetAndTouch { &Mutation::Touch } else { &self.mutation };
        let hasher = postcard::to_io(&(mutation, &self.condition), hash::Hasher::new());
        hasher.expect("a hasher takes any bytes").finish()
    }
}

/// One entry in the queue of a key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Command {
    /// A get whose replicas have disagreed, or whose value has expired.
    Read,
    /// Plain puts and deletes too.
    Write(CasWrite),
    /// Judges a write. If it would take effect, the key is held, and the effect waits for the release.
    /// A second one of the same holder replaces the effect.
    Hold {
        write: CasWrite,
        holder: Holder,
        waits: bool,
    },
    Release(Release),
    /// Step 1 of `retry.rs`. Its outcome is that of an earlier attempt, or [`Obstacle::Forgotten`].
    Recall(RequestId),
    /// Its result has the register with the rest of the outbox, and with the hold.
    Trim(Trim),
}

impl Command {
    pub fn write(&self) -> Option<&CasWrite> {
        match self {
            Command::Write(write) | Command::Hold { write, .. } => Some(write),
            Command::Read | Command::Release(_) | Command::Recall(_) | Command::Trim(_) => None,
        }
    }

    /// Whether it waits if another transaction holds its key, or the outbox is full.
    pub fn waits(&self) -> bool {
        matches!(self, Command::Write(_) | Command::Hold { waits: true, .. })
    }

    /// For the limits on memory.
    pub fn bytes(&self) -> usize {
        let Some(write) = self.write() else { return 0 };
        write.mutation.bytes() + write.condition.as_ref().map_or(0, Precondition::bytes)
    }

    /// Whether the coordinator computes a reply for the client, as it does for Redis and DynamoDB.
    pub fn has_reply(&self) -> bool {
        matches!(self.write(), Some(CasWrite { mutation: Mutation::Redis(_) | Mutation::Item(_), .. }))
            || matches!(self, Command::Recall(_))
    }

    /// How long the command may take on this value.
    pub fn effort(&self, register: &Register) -> Effort {
        let Some(CasWrite { mutation, .. }) = self.write() else { return Effort::Quick };
        match mutation {
            Mutation::Redis(program) => program.effort(register),
            Mutation::Item(write) if write.parses() => {
                let factor = write.condition.as_ref().map_or(1, Condition::cost_factor);
                let bytes = write.bytes() + factor * register.bytes();
                if bytes > QUICK_ITEM_BYTES { Effort::Bulky } else { Effort::Quick }
            }
            _ => Effort::Quick,
        }
    }
}

/// The result of a command. It may be told only when its version is decided.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CommandResult {
    /// A read has [`Outcome::Unchanged`].
    pub outcome: Result<Outcome, Obstacle>,
    /// What the key holds after the command, if that gets the value, or its outcome is [`Outcome::Unchanged`].
    /// Otherwise, and for a refused hold, a release and each command with a reply, it is [`Register::ABSENT`].
    /// But a hold that names its runner always tells a stamp here, which its commit must exceed.
    /// Only the result of a trim has the outbox.
    pub found: Register,
    /// Set if [`Command::has_reply`], and the command has run now or its receipt has the reply.
    pub reply: Option<ProgramReply>,
}

impl CommandResult {
    /// All that a receipt with this outcome tells.
    pub fn of_receipt(outcome: Outcome) -> CommandResult {
        let reply = if let Outcome::Replied(note) = outcome { note.reply() } else { None };
        CommandResult { outcome: Ok(outcome), found: Register::ABSENT, reply }
    }

    /// Whether it has the reply, or the value, of the very write that its outcome names.
    pub fn has_details(&self) -> bool {
        self.reply.is_some()
            || matches!(self.outcome, Ok(Outcome::Applied { stamp, .. }) if stamp == self.found.stamp)
    }

    /// The length of its value and its reply.
    pub fn bytes(&self) -> usize {
        self.found.bytes() + self.reply.as_ref().map_or(0, ProgramReply::bytes)
    }
}

/// The number in a value, or 0 for an absent key. Blanks, line ends and a byte order mark are allowed, as `echo` and editors add them.
pub fn number_in(value: Option<&Bytes>) -> Option<i64> {
    value.map_or(Some(0), |value| {
        std::str::from_utf8(value).ok()?.trim_start_matches('\u{feff}').trim_ascii().parse().ok()
    })
}
