//! What a write has in addition if it depends on what is there. Only `cas` keyspaces take such writes.

use std::sync::Arc;

use crate::types::error::Invalid;
use crate::types::limits::BATCH_BYTES;
use crate::version::cas::command::{Addition, Precondition};
use crate::version::cas::redis::program::Program;
use crate::version::cas::version::ValueKind;
use crate::version::record::Live;

/// How a write depends on what is there.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Conditional {
    /// A put or a delete, as the payload of the request says.
    If { condition: Precondition, keeps_ttl: bool },
    /// The payload is an empty value, and is not written.
    Add { addition: Addition, condition: Option<Precondition> },
    /// The payload is an empty value, and is not written. With `gets_value` this is a get and touch.
    Touch { condition: Option<Precondition>, gets_value: bool },
    /// A put whose payload is an encoded collection.
    Typed { kind: ValueKind, condition: Option<Precondition> },
    /// The payload is not written. It only decides whether the metrics count a put or a delete.
    Redis(Arc<Program>),
}

impl Conditional {
    /// The bounds of an `add` are not among these.
    pub fn condition(&self) -> Option<&Precondition> {
        match self {
            Conditional::If { condition, .. } => Some(condition),
            Conditional::Redis(_) => None,
            Conditional::Add { condition, .. }
            | Conditional::Touch { condition, .. }
            | Conditional::Typed { condition, .. } => condition.as_ref(),
        }
    }

    /// The size of the condition or of the Redis program, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Conditional::Redis(program) => program.bytes(),
            _ => self.condition().map_or(0, Precondition::bytes),
        }
    }

    /// Whether the answer tells something about what is stored.
    pub fn reads(&self) -> bool {
        match self {
            Conditional::If { .. } | Conditional::Add { .. } | Conditional::Touch { .. } => true,
            Conditional::Typed { condition, .. } => condition.is_some(),
            Conditional::Redis(program) => program.reads(),
        }
    }

    /// Refuses what could never take effect.
    pub(super) fn check(&self, value_limit: usize) -> Result<(), Invalid> {
        match self {
            Conditional::Add { addition: Addition { min: Some(min), max: Some(max), .. }, .. }
                if min > max =>
            {
                Err(Invalid::new("min", format!("is {min}, over the max of {max}")))
            }
            Conditional::Touch { condition: Some(Precondition::Absent), .. } => Err(Invalid::new(
                "condition",
                "must be a stamp or a value, because an absent key can't be touched",
            )),
            Conditional::Redis(program) => {
                Invalid::check_max("request", program.bytes(), BATCH_BYTES, "bytes")
            }
            _ => Invalid::check_max(
                "condition",
                self.condition().map_or(0, Precondition::bytes),
                value_limit,
                "bytes",
            ),
        }
    }
}

/// The part of a result that only such writes have.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConditionalDone {
    /// If false, the write has changed nothing, and never will.
    pub applied: bool,
    /// What is there, if the write was not applied or was a get and touch. For a Redis program, the value is its reply.
    pub current: Option<Live>,
    /// The sum of an `add`, or the number that is there.
    pub number: i64,
}
