//! Batches: many requests in one message, each with an outcome of its own.
//!
//! A batch that failed is sent again as a whole, if that is safe for each of its items. An item that was
//! applied the first time gets the same answer the second time. A single item that failed is not sent again
//! separately. A later item of the same key may have been applied in the meantime, so the order of the batch
//! would change.

use std::collections::BTreeSet;
use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::attempt::Attempt;
use crate::client::Answered;
use crate::conditional::Conditional;
use crate::error::{Code, Error};
use crate::item::{Item, MixedOutcome, Outcome};
use crate::keyspace::Keyspace;
use crate::op::Op;
use crate::proto::{self, batch_status};
use crate::request::Answer;
use crate::streams::wrong_kind_of_answer;
use crate::values::{Found, Key, Verdict, Written};

impl Keyspace {
    /// Begins a batch: many puts, gets and deletes in one message.
    ///
    /// A batch is not a [transaction](Keyspace::transact). Each item succeeds or fails by itself, and has an outcome of its own.
    /// Items of one key are carried out in their order, others in any order.
    ///
    /// ```no_run
    /// # async fn f(profiles: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
    /// let outcomes = profiles.batch().put("user:7", "Ada").put("user:8", "Alan").get("user:9").await?;
    /// for failed in outcomes.iter().filter_map(|outcome| outcome.as_ref().err()) {
    ///     println!("{failed}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn batch(&self) -> Batch {
        Batch { keyspace: self.clone(), items: Vec::new(), timeout: None, is_hedged: true }
    }
}

/// A batch, made by [`Keyspace::batch`]. It is sent when it is awaited.
///
/// It may have 1 to 1 000 items, and 24 MiB in all. Awaiting it gives one outcome for each item, in the order
/// of the items. If the batch as a whole fails, it gives a single error.
#[derive(Debug, Clone)]
#[must_use = "a batch is sent when it is awaited"]
pub struct Batch {
    keyspace: Keyspace,
    items: Vec<Item>,
    timeout: Option<Duration>,
    is_hedged: bool,
}

impl Batch {
    /// Adds a put of one key to the batch.
    pub fn put(self, key: impl Into<Key>, value: impl Into<Bytes>) -> Batch {
        let put = self.keyspace.put(key, value);
        self.item(put)
    }

    /// Adds a get of one key to the batch.
    pub fn get(self, key: impl Into<Key>) -> Batch {
        let get = self.keyspace.get(key);
        self.item(get)
    }

    /// Adds a delete of one key to the batch.
    ///
    /// In a `siblings` keyspace the key is read before the batch is sent, so the delete does not cover the batch's own puts.
    pub fn delete(self, key: impl Into<Key>) -> Batch {
        let delete = self.keyspace.delete(key);
        self.item(delete)
    }

    /// Adds a put, get or delete that has options. The request may belong to another keyspace.
    pub fn item(mut self, item: impl Into<Item>) -> Batch {
        self.items.push(item.into());
        self
    }

    /// Adds a conditional write, an add or a touch. If its condition fails, the other items still run.
    ///
    /// If a later item writes the same key, the batch is not sent again after a lost answer, because their order could change.
    pub fn conditional(self, write: impl Into<Conditional>) -> MixedBatch {
        MixedBatch(self).conditional(write)
    }

    /// How long the whole batch may take, with all its attempts. The default is the client's timeout.
    pub fn timeout(mut self, timeout: Duration) -> Batch {
        self.timeout = Some(timeout);
        self
    }

    /// For a full batch. Its node is always silent for a while, so a hedge would only double the load.
    pub(crate) fn unhedged(self) -> Batch {
        Batch { is_hedged: false, ..self }
    }

    /// The kind of the whole batch. All items are sent again together. So the batch may only be sent again if
    /// that is safe for every item.
    fn op(&self) -> Op {
        let has = |op| self.items.iter().any(|item| item.op == op);
        if has(Op::Write) || self.writes_after_a_condition() {
            Op::Write
        } else if has(Op::NamedWrite) {
            Op::NamedWrite
        } else {
            Op::Read
        }
    }

    /// A node forgets a first attempt whose condition has failed. A repeat would judge it again after the later write of its key, and
    /// could apply it out of order.
    fn writes_after_a_condition(&self) -> bool {
        let mut judged = BTreeSet::new();
        self.items.iter().filter(|item| item.op != Op::Read).any(|item| match item.is_conditional() {
            true => !judged.insert(item.full_key()),
            false => judged.contains(&item.full_key()),
        })
    }

    /// The keys of deletes that lack a context are read first, in a batch of their own. If such a read fails, its error is the
    /// outcome of the delete.
    async fn send(mut self) -> Result<Vec<Result<MixedOutcome, Error>>, Error> {
        if self.keyspace.session.is_some() || self.items.iter().any(|item| item.in_session) {
            return Err(Error::invalid("batch: can't be part of a session"));
        }
        let deadline = self.keyspace.client.deadline(self.timeout);
        let mut reads = self.keyspace.batch();
        let mut places = Vec::new();
        for (place, item) in self.items.iter_mut().enumerate() {
            if let Some(get) = item.read_before.take()
                && self.keyspace.client.needs_context(get.keyspace.name(), deadline).await?
            {
                reads = reads.item(*get);
                places.push(place);
            }
        }
        if places.is_empty() {
            return self.send_as_it_is(deadline).await;
        }
        let mut failed = Vec::new();
        for (place, read) in places.into_iter().zip(reads.send_as_it_is(deadline).await?) {
            match read {
                Ok(MixedOutcome::Found(found)) => self.items[place].cover(found.context),
                Ok(_) => failed.push((place, wrong_kind_of_answer())),
                Err(error) => failed.push((place, error)),
            }
        }
        for (place, _) in failed.iter().rev() {
            self.items.remove(*place);
        }
        let mut outcomes =
            if self.items.is_empty() { Vec::new() } else { self.send_as_it_is(deadline).await? };
        for (place, error) in failed {
            outcomes.insert(place.min(outcomes.len()), Err(error));
        }
        Ok(outcomes)
    }

    async fn send_as_it_is(self, deadline: Instant) -> Result<Vec<Result<MixedOutcome, Error>>, Error> {
        let send = |attempt: Attempt| {
            let one = |item: &Item| proto::BatchItem { request: Some(item.for_batch(&attempt)) };
            let items = self.items.iter().map(one).collect();
            let request =
                proto::BatchRequest { items, timeout_ms: attempt.timeout_ms(), ..Default::default() };
            async move { attempt.kv().batch(attempt.request(request)).await }
        };
        // The batch goes to a home replica of its first item.
        let key = self.items.first().map(Item::routing_key);
        let client = &self.keyspace.client;
        // See invariant 1 of `conditional.rs`.
        let hedging = client
            .hedging(self.items.iter().map(|item| item.request.encoded_len()).sum())
            .filter(|_| self.is_hedged && !self.items.iter().any(Item::is_conditional));
        let sent = client.send_hedged(self.op(), key, deadline, hedging, send);
        let Answered { answer, attempts, has_doubt } = sent.await?;
        let one = |(status, item): (_, &Item)| {
            outcome(status, item.op, attempts).map_err(|error| error_of_item(item, error, has_doubt))
        };
        Ok(answer.statuses.into_iter().zip(&self.items).map(one).collect())
    }
}

/// `has_doubt` says that another attempt of the batch may have been applied.
fn error_of_item(item: &Item, error: Error, has_doubt: bool) -> Error {
    // An invalid put is invalid in each attempt. Whether an `add` is invalid depends on the value that it finds.
    let is_always_refused = error.code == Code::InvalidArgument && !item.is_conditional();
    if has_doubt && item.op != Op::Read && !is_always_refused { error.after_doubt() } else { error }
}

fn outcome(status: proto::BatchStatus, op: Op, attempts: u32) -> Result<MixedOutcome, Error> {
    use batch_status::Outcome as Message;
    match status.outcome {
        Some(Message::Put(put)) => Ok(MixedOutcome::Written(Written::from_put(put, attempts))),
        Some(Message::Delete(delete)) => Ok(MixedOutcome::Written(Written::from_delete(delete, attempts))),
        Some(Message::Get(get)) => Ok(MixedOutcome::Found(Found::new(get, attempts))),
        Some(Message::Conditional(answer)) => Ok(MixedOutcome::Verdict(Verdict::new(answer, attempts))),
        Some(Message::Error(error)) => Err(Error { attempts, ..Error::from_request(error, op) }),
        // A newer server may have outcomes that this client does not know.
        None => Err(Error::from_request(proto::RequestError::default(), op)),
    }
}

impl IntoFuture for Batch {
    type Output = Result<Vec<Result<Outcome, Error>>, Error>;
    type IntoFuture = Answer<Vec<Result<Outcome, Error>>>;

    fn into_future(self) -> Self::IntoFuture {
        let plain = |outcome: Result<MixedOutcome, Error>| match outcome? {
            MixedOutcome::Written(written) => Ok(Outcome::Written(written)),
            MixedOutcome::Found(found) => Ok(Outcome::Found(found)),
            MixedOutcome::Verdict(_) => Err(wrong_kind_of_answer()),
        };
        Box::pin(async move { Ok(self.send().await?.into_iter().map(plain).collect()) })
    }
}

/// A [`Batch`] that may have conditional writes, and so has one more kind of outcome. [`Batch::conditional`] or `from` makes it.
#[derive(Debug, Clone)]
#[must_use = "a batch is sent when it is awaited"]
pub struct MixedBatch(Batch);

impl From<Batch> for MixedBatch {
    fn from(batch: Batch) -> MixedBatch {
        MixedBatch(batch)
    }
}

impl MixedBatch {
    /// As [`Batch::conditional`].
    pub fn conditional(self, write: impl Into<Conditional>) -> MixedBatch {
        self.item(write.into().item)
    }

    /// As [`Batch::item`].
    pub fn item(self, item: impl Into<Item>) -> MixedBatch {
        MixedBatch(self.0.item(item))
    }

    /// As [`Batch::timeout`].
    pub fn timeout(self, timeout: Duration) -> MixedBatch {
        MixedBatch(self.0.timeout(timeout))
    }
}

impl IntoFuture for MixedBatch {
    type Output = Result<Vec<Result<MixedOutcome, Error>>, Error>;
    type IntoFuture = Answer<Vec<Result<MixedOutcome, Error>>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.0.send())
    }
}
