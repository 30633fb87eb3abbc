//! One request of a batch or of a session, and its outcome.

use std::time::Duration;

use super::operation::Operation;
use super::requests::{GetDone, GetRequest, WriteDone, WriteRequest};
use crate::types::error::Failure;
use crate::types::key::Key;

/// A request of a batch or a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item<W = WriteRequest, G = GetRequest> {
    /// A put or a delete.
    Write(W),
    /// A get.
    Get(G),
}

impl Item {
    /// The name of the keyspace and the key that the request is for.
    pub fn place(&self) -> (&str, &Key) {
        match self {
            Item::Write(request) => (&request.keyspace, &request.key),
            Item::Get(request) => (&request.keyspace, &request.key),
        }
    }

    /// The time within which the client must have its answer.
    pub fn timeout_mut(&mut self) -> &mut Duration {
        match self {
            Item::Write(request) => &mut request.timeout,
            Item::Get(request) => &mut request.timeout,
        }
    }

    /// The number of bytes of the value that the request writes, or 0 if it writes none.
    pub fn bytes(&self) -> usize {
        match self {
            Item::Write(request) => request.bytes(),
            Item::Get(_) => 0,
        }
    }
}

/// The result of a request that succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ItemDone {
    /// A put was acknowledged.
    Put(WriteDone),
    /// A delete was acknowledged.
    Delete(WriteDone),
    /// A conditional write was judged.
    Conditional(WriteDone),
    /// A get was answered.
    Get(GetDone),
}

impl ItemDone {
    /// The function that turns the result of a write into the `ItemDone` of its kind.
    pub fn of_write(request: &WriteRequest) -> fn(WriteDone) -> ItemDone {
        match request.operation {
            Operation::Put(_) => ItemDone::Put,
            Operation::Delete => ItemDone::Delete,
            Operation::If { .. }
            | Operation::Add { .. }
            | Operation::Touch { .. }
            | Operation::Typed { .. }
            | Operation::Redis(_)
            | Operation::Item(_)
            | Operation::LoadItem(_) => ItemDone::Conditional,
        }
    }

    /// The number of bytes that a get or a failed condition has found. It is 0 for a write that was applied.
    pub fn bytes(&self) -> usize {
        match self {
            ItemDone::Get(done) => {
                let values: usize = done.siblings.iter().map(|live| live.value.len() + 32).sum();
                values + done.context.len()
            }
            ItemDone::Conditional(done) => done.bytes(),
            ItemDone::Put(_) | ItemDone::Delete(_) => 0,
        }
    }
}

/// The outcome of a request: its result, or why it failed.
pub type ItemOutcome = Result<ItemDone, Failure>;

/// A batch. Its items are in the order in which the client sent them. In place of an item that is
/// not valid or not allowed, there is the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchRequest {
    /// The items of the batch, in order.
    pub items: Vec<Result<Item, Failure>>,
    /// The time within which the client must have all outcomes.
    pub timeout: Duration,
}
