//! What a transaction does to one key.
//!
//! A [`Put`](crate::Put) can't serve here: it has a request id, a timeout and a quorum of its own, which would mean nothing.

use std::time::Duration;

use bytes::Bytes;

use crate::attempt::millis;
use crate::proto::transact_action::Kind;
use crate::proto::{self, precondition};
use crate::values::{Key, Stamp};

/// A put, delete, add or check in a [`Transaction`](crate::Transaction).
///
/// It has one condition at most, so a later one replaces an earlier one. With an option that does not fit, such as `min` for a put,
/// the transaction fails with `INVALID_ARGUMENT` and is not sent.
#[derive(Debug, Clone)]
#[must_use = "an action does nothing until it is part of a transaction"]
pub struct Action {
    pub(crate) message: proto::TransactAction,
    /// The error of an option that does not fit this kind of action.
    pub(crate) mistake: Option<&'static str>,
}

impl Action {
    fn new(key: Key, kind: Kind) -> Action {
        let Key { partition, sort } = key;
        let message = proto::TransactAction { key: partition, sort, kind: Some(kind), ..Default::default() };
        Action { message, mistake: None }
    }

    /// Writes a value.
    pub fn put(key: impl Into<Key>, value: impl Into<Bytes>) -> Action {
        let put = proto::TransactPut { value: value.into(), ..Default::default() };
        Action::new(key.into(), Kind::Put(put))
    }

    /// Deletes a key.
    pub fn delete(key: impl Into<Key>) -> Action {
        Action::new(key.into(), Kind::Delete(proto::TransactDelete {}))
    }

    /// Adds to a decimal number, as [`Keyspace::add`](crate::Keyspace::add) does.
    pub fn add(key: impl Into<Key>, amount: i64) -> Action {
        Action::new(key.into(), Kind::Add(proto::TransactAdd { amount, ..Default::default() }))
    }

    /// Leaves a key as it is. It needs a condition.
    pub fn check(key: impl Into<Key>) -> Action {
        Action::new(key.into(), Kind::Check(proto::TransactCheck {}))
    }

    /// The `cas` keyspace of the key. The default is that of the transaction.
    pub fn keyspace(mut self, name: impl Into<String>) -> Action {
        self.message.keyspace = name.into();
        self
    }

    fn only_if(mut self, kind: precondition::Kind) -> Action {
        self.message.condition = Some(proto::Precondition { kind: Some(kind) });
        self
    }

    /// Requires that the key has no value. One that was deleted or has expired does not count.
    pub fn if_absent(self) -> Action {
        self.only_if(precondition::Kind::Absent(true))
    }

    /// Requires that the key has a value with this stamp, which shows that nobody has written it since.
    pub fn if_stamp(self, stamp: Stamp) -> Action {
        self.only_if(precondition::Kind::Stamp(stamp.0))
    }

    /// Requires that the key has exactly these bytes.
    pub fn if_value(self, value: impl Into<Bytes>) -> Action {
        self.only_if(precondition::Kind::Value(value.into()))
    }

    /// As [`Put::ttl`](crate::Put::ttl) for a put, and as [`Add::ttl`](crate::Add::ttl) for an add.
    pub fn ttl(mut self, ttl: Duration) -> Action {
        let ttl_ms = millis(ttl).max(1);
        match &mut self.message.kind {
            Some(Kind::Put(put)) => put.ttl_ms = ttl_ms,
            Some(Kind::Add(add)) => add.ttl_ms = ttl_ms,
            _ => self.mistake = Some("ttl: is only for a put or an add"),
        }
        self
    }

    /// As [`Conditional::keep_ttl`](crate::Conditional::keep_ttl), for a put.
    pub fn keep_ttl(mut self) -> Action {
        match &mut self.message.kind {
            Some(Kind::Put(put)) => put.keep_ttl = true,
            _ => self.mistake = Some("keep_ttl: is only for a put"),
        }
        self
    }

    /// Requires that the sum of an add is at least this.
    pub fn min(mut self, min: i64) -> Action {
        match &mut self.message.kind {
            Some(Kind::Add(add)) => add.min = Some(min),
            _ => self.mistake = Some("min: is only for an add"),
        }
        self
    }

    /// Requires that the sum of an add is at most this.
    pub fn max(mut self, max: i64) -> Action {
        match &mut self.message.kind {
            Some(Kind::Add(add)) => add.max = Some(max),
            _ => self.mistake = Some("max: is only for an add"),
        }
        self
    }
}
