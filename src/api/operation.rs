//! What a write does to its key. Only `cas` keyspaces take other operations than a plain put or delete.

use std::sync::Arc;

use bytes::Bytes;

use crate::dynamodb::write::{Change, ItemWrite};
use crate::redis::value::is_valid;
use crate::types::error::Invalid;
use crate::types::limits::BATCH_BYTES;
use crate::types::value_kind::ValueKind;
use crate::version::cas::command::{Addition, Precondition};
use crate::version::cas::program::Program;
use crate::version::record::Payload;

/// What a write does to its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Stores a value.
    Put(Bytes),
    /// Stores a tombstone.
    Delete,
    /// Stores a value or a tombstone, if the condition holds.
    If { payload: Payload, condition: Precondition, keeps_ttl: bool },
    /// Adds to the number that is stored.
    Add { addition: Addition, condition: Option<Precondition> },
    /// Renews the time to live. With `gets_value` this is a get and touch.
    Touch { condition: Option<Precondition>, gets_value: bool },
    /// Stores an encoded collection.
    Typed { kind: ValueKind, value: Bytes, condition: Option<Precondition> },
    /// Runs Redis commands.
    Redis(Arc<Program>),
    /// Writes an item of a DynamoDB table.
    Item(Arc<ItemWrite>),
    /// Puts the stored JSON of an item into a DynamoDB table.
    LoadItem(Bytes),
}

impl Operation {
    /// A put or a delete, with the condition if there is one. The time to live begins anew.
    pub fn store(payload: Payload, condition: Option<Precondition>) -> Operation {
        match (payload, condition) {
            (payload, Some(condition)) => Operation::If { payload, condition, keeps_ttl: false },
            (Payload::Value(value), None) => Operation::Put(value),
            (Payload::Tombstone, None) => Operation::Delete,
        }
    }

    /// Whether this is a put or a delete without a condition, which each keyspace takes.
    pub fn is_plain(&self) -> bool {
        matches!(self, Operation::Put(_) | Operation::Delete)
    }

    /// What a plain put or delete stores. `None` for all other operations.
    pub fn into_plain(self) -> Option<Payload> {
        match self {
            Operation::Put(value) => Some(Payload::Value(value)),
            Operation::Delete => Some(Payload::Tombstone),
            Operation::If { .. }
            | Operation::Add { .. }
            | Operation::Touch { .. }
            | Operation::Typed { .. }
            | Operation::Redis(_)
            | Operation::Item(_)
            | Operation::LoadItem(_) => None,
        }
    }

    /// Whether the metrics count a delete. They count each other write as a put.
    pub fn is_delete(&self) -> bool {
        match self {
            Operation::Delete => true,
            Operation::If { payload, .. } => *payload == Payload::Tombstone,
            Operation::Redis(program) => matches!(program.verb(), "del" | "unlink"),
            Operation::Item(write) => write.change == Change::Delete,
            Operation::Put(_)
            | Operation::LoadItem(_)
            | Operation::Add { .. }
            | Operation::Touch { .. }
            | Operation::Typed { .. } => false,
        }
    }

    /// The name of the operation in the audit log and in `top`.
    pub fn verb(&self) -> &'static str {
        match self {
            Operation::Put(_) | Operation::Typed { .. } | Operation::LoadItem(_) => "put",
            Operation::Delete => "delete",
            Operation::If { payload: Payload::Value(_), .. } => "put if",
            Operation::If { payload: Payload::Tombstone, .. } => "delete if",
            Operation::Add { .. } => "add",
            Operation::Touch { .. } => "touch",
            Operation::Redis(program) => program.verb(),
            Operation::Item(write) => write.verb(),
        }
    }

    /// What the key must hold for the write to take effect. The bounds of an `add` are not a condition.
    pub fn condition(&self) -> Option<&Precondition> {
        match self {
            Operation::Put(_)
            | Operation::Delete
            | Operation::Redis(_)
            | Operation::Item(_)
            | Operation::LoadItem(_) => None,
            Operation::If { condition, .. } => Some(condition),
            Operation::Add { condition, .. }
            | Operation::Touch { condition, .. }
            | Operation::Typed { condition, .. } => condition.as_ref(),
        }
    }

    /// Whether the answer tells something about what is stored.
    pub fn reads(&self) -> bool {
        match self {
            Operation::Put(_) | Operation::Delete | Operation::LoadItem(_) => false,
            Operation::If { .. } | Operation::Add { .. } | Operation::Touch { .. } => true,
            Operation::Typed { condition, .. } => condition.is_some(),
            Operation::Redis(program) => program.reads(),
            Operation::Item(write) => write.reads(),
        }
    }

    /// The length of the new value, in bytes. It is 0 if the operation brings none.
    pub fn value_bytes(&self) -> usize {
        match self {
            Operation::Put(value) | Operation::Typed { value, .. } | Operation::LoadItem(value) => {
                value.len()
            }
            Operation::If { payload, .. } => payload.bytes(),
            Operation::Delete
            | Operation::Add { .. }
            | Operation::Touch { .. }
            | Operation::Redis(_)
            | Operation::Item(_) => 0,
        }
    }

    fn condition_bytes(&self) -> usize {
        self.condition().map_or(0, Precondition::bytes)
    }

    /// The size of the new value and the condition together, or that of the Redis program, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Operation::Redis(program) => program.bytes(),
            Operation::Item(write) => write.bytes(),
            _ => self.value_bytes() + self.condition_bytes(),
        }
    }

    /// Refuses an operation that is too large, or that could never take effect.
    pub(super) fn check(&self, value_limit: usize) -> Result<(), Invalid> {
        Invalid::check_max("value", self.value_bytes(), value_limit, "bytes")?;
        if let Operation::Add { addition, .. } = self {
            addition.check()?;
        }
        match self {
            Operation::Touch { condition: Some(Precondition::Absent), .. } => {
                let problem = "must be a stamp or a value, because an absent key can't be touched";
                return Err(Invalid::new("condition", problem));
            }
            Operation::Redis(program) => {
                Invalid::check_max("request", program.bytes(), BATCH_BYTES, "bytes")?
            }
            _ => Invalid::check_max("condition", self.condition_bytes(), value_limit, "bytes")?,
        }
        if let Operation::Typed { kind, value, .. } = self
            && !is_valid(*kind, value)
        {
            let problem = format!("is not the encoding of a {}, as a dump or a scan has it", kind.name());
            return Err(Invalid::new("value", problem));
        }
        Ok(())
    }
}
