//! Transactions: several keys of `cas` keyspaces change together or not at all, or are read at one instant.
//!
//! Invariants:
//! 1. A transaction always has a request id. The cluster remembers its answer, also a refusal, so every retry is safe.
//! 2. A transaction that writes is not hedged. The second attempt would take over the first one, and undo its progress.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;

use crate::action::Action;
use crate::attempt::Attempt;
use crate::client::Answered;
use crate::error::Error;
use crate::keyspace::Keyspace;
use crate::op::Op;
use crate::proto;
use crate::request::{Answer, RequestId};
use crate::route::RoutingKey;
use crate::values::{Key, Sibling, Stamp};

impl Keyspace {
    /// Begins a transaction: 1 to 100 different keys of `cas` keyspaces change together or not at all.
    ///
    /// ```no_run
    /// # async fn f(shop: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
    /// use quoral_client::Action;
    /// let take = Action::add("shelf:mug", -2).min(0);
    /// let order = Action::put(("order:7", "mug"), "2").if_absent();
    /// let done = shop.transact().action(take).action(order).await?;
    /// if done.results[0].failed {
    ///     println!("there are too few mugs, and nothing was ordered");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "transaction")]
    pub fn transact(&self) -> Transaction {
        let request_id = RequestId::random();
        Transaction { keyspace: self.clone(), actions: Vec::new(), request_id, timeout: None }
    }

    /// Begins a read of 1 to 100 different keys of `cas` keyspaces at one instant.
    ///
    /// ```no_run
    /// # async fn f(shop: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
    /// let values = shop.transact_get().key("shelf:mug").key(("order:7", "mug")).await?;
    /// println!("on the shelf: {:?}, ordered: {:?}", values[0], values[1]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn transact_get(&self) -> TransactGet {
        TransactGet { keyspace: self.clone(), keys: Vec::new(), timeout: None }
    }

    /// Any node runs a transaction, but a home replica of one of its keys forwards less.
    fn route_of<'a>(&'a self, keyspace: &'a str, partition_key: &'a [u8]) -> RoutingKey<'a> {
        let keyspace = if keyspace.is_empty() { self.name() } else { keyspace };
        RoutingKey { keyspace, partition_key }
    }
}

/// A transaction, made by [`Keyspace::transact`]. It is sent when it is awaited.
///
/// A condition that fails is no error, so look at [`Transacted::applied`]. The error is `UNAVAILABLE` if other transactions held a key
/// until the deadline, and `INVALID_ARGUMENT` outside `cas` keyspaces.
///
/// It has a request id whatever [`Builder::request_ids`](crate::Builder::request_ids) says, and a clone has the same one. So after
/// an error that says "maybe", send a clone to learn the outcome.
#[derive(Debug, Clone)]
#[must_use = "a transaction is sent when it is awaited"]
pub struct Transaction {
    keyspace: Keyspace,
    actions: Vec<Action>,
    request_id: RequestId,
    timeout: Option<Duration>,
}

impl Transaction {
    /// Adds a put without a condition.
    pub fn put(self, key: impl Into<Key>, value: impl Into<Bytes>) -> Transaction {
        self.action(Action::put(key, value))
    }

    /// Adds a delete without a condition.
    pub fn delete(self, key: impl Into<Key>) -> Transaction {
        self.action(Action::delete(key))
    }

    /// Adds any action.
    pub fn action(self, action: Action) -> Transaction {
        self.actions([action])
    }

    /// Adds several actions.
    pub fn actions(mut self, actions: impl IntoIterator<Item = Action>) -> Transaction {
        self.actions.extend(actions);
        self
    }

    /// As [`Put::timeout`](crate::Put::timeout).
    pub fn timeout(self, timeout: Duration) -> Transaction {
        Transaction { timeout: Some(timeout), ..self }
    }

    /// Sets the request id, which the client makes by default. For ten minutes, a repeat gets the first answer and changes nothing.
    /// Other actions with the same id are refused with `INVALID_ARGUMENT`.
    pub fn request_id(self, request_id: RequestId) -> Transaction {
        Transaction { request_id, ..self }
    }

    async fn send(self) -> Result<Transacted, Error> {
        for (position, action) in self.actions.iter().enumerate() {
            if let Some(mistake) = action.mistake {
                return Err(Error::invalid(format!("actions[{position}].{mistake}")));
            }
        }
        let send = |attempt: Attempt| {
            let request = proto::TransactRequest {
                keyspace: self.keyspace.name().to_owned(),
                actions: self.actions.iter().map(|action| action.message.clone()).collect(),
                timeout_ms: attempt.timeout_ms(),
                request_id: self.request_id.to_bytes(),
            };
            async move { attempt.kv().transact(attempt.request(request)).await }
        };
        let first = self.actions.first().map(|action| &action.message);
        let route = first.map(|first| self.keyspace.route_of(&first.keyspace, &first.key));
        let client = &self.keyspace.client;
        let sent = client.send_hedged(Op::NamedWrite, route, client.deadline(self.timeout), None, send);
        let Answered { answer, attempts, .. } = sent.await?;
        let results = answer.results.into_iter().map(ActionResult::new).collect();
        Ok(Transacted { applied: answer.applied, results, attempts })
    }
}

impl IntoFuture for Transaction {
    type Output = Result<Transacted, Error>;
    type IntoFuture = Answer<Transacted>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

/// The answer to a [`Transaction`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a failed condition is no error, so look at `applied`"]
#[non_exhaustive]
pub struct Transacted {
    /// False if an action has failed. Then the transaction has changed nothing, and never will.
    pub applied: bool,
    /// One result for each action, in the same order.
    pub results: Vec<ActionResult>,
    /// How many attempts the transaction took, including the first.
    pub attempts: u32,
}

/// What became of one [`Action`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActionResult {
    /// Whether the condition did not hold, or the sum was out of bounds.
    pub failed: bool,
    /// Whether it is unknown if the condition holds. Once an action has failed, the transaction does not wait for the other keys.
    pub unjudged: bool,
    /// The stamp of the write, if the transaction was applied. A check has none.
    pub stamp: Option<Stamp>,
    /// The sum of an add, if the transaction was applied. Otherwise it is 0.
    pub number: i64,
}

impl ActionResult {
    fn new(result: proto::TransactResult) -> ActionResult {
        let proto::TransactResult { failed, unjudged, stamp, number } = result;
        ActionResult { failed, unjudged, stamp: (stamp > 0).then_some(Stamp(stamp)), number }
    }
}

/// A read of several keys at one instant, made by [`Keyspace::transact_get`].
///
/// Awaiting it gives the values in the order of the keys, with `None` for an absent key. It has the errors of a [`Transaction`].
#[derive(Debug, Clone)]
#[must_use = "a read is sent when it is awaited"]
pub struct TransactGet {
    keyspace: Keyspace,
    keys: Vec<proto::TransactKey>,
    timeout: Option<Duration>,
}

impl TransactGet {
    /// Adds a key.
    pub fn key(self, key: impl Into<Key>) -> TransactGet {
        self.key_in("", key)
    }

    /// Adds several keys.
    pub fn keys(self, keys: impl IntoIterator<Item = impl Into<Key>>) -> TransactGet {
        keys.into_iter().fold(self, TransactGet::key)
    }

    /// Adds a key of another `cas` keyspace.
    pub fn key_in(mut self, keyspace: impl Into<String>, key: impl Into<Key>) -> TransactGet {
        let Key { partition, sort } = key.into();
        self.keys.push(proto::TransactKey { keyspace: keyspace.into(), key: partition, sort });
        self
    }

    /// As [`Get::timeout`](crate::Get::timeout).
    pub fn timeout(self, timeout: Duration) -> TransactGet {
        TransactGet { timeout: Some(timeout), ..self }
    }

    async fn send(self) -> Result<Vec<Option<Sibling>>, Error> {
        let send = |attempt: Attempt| {
            let request = proto::TransactGetRequest {
                keyspace: self.keyspace.name().to_owned(),
                keys: self.keys.clone(),
                timeout_ms: attempt.timeout_ms(),
            };
            async move { attempt.kv().transact_get(attempt.request(request)).await }
        };
        let route = self.keys.first().map(|first| self.keyspace.route_of(&first.keyspace, &first.key));
        let client = &self.keyspace.client;
        // A slow read usually waits for its keys and not for its node, so a hedge would only add load.
        let sent = client.send_hedged(Op::Read, route, client.deadline(self.timeout), None, send);
        let values = sent.await?.answer.values;
        Ok(values.into_iter().map(|value| value.current.map(Sibling::from)).collect())
    }
}

impl IntoFuture for TransactGet {
    type Output = Result<Vec<Option<Sibling>>, Error>;
    type IntoFuture = Answer<Vec<Option<Sibling>>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
