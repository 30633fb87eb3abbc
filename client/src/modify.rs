//! The loop of compare and set: read a key, compute a new value, write it if the key is unchanged, and otherwise begin again.
//!
//! It is not part of `update`, because that takes a function which can be called only once.
//!
//! Invariant: another round begins only after a failed condition, which is final. An error ends the loop, so a change whose outcome
//! is unknown is never made twice.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use crate::conditional::Conditional;
use crate::error::Error;
use crate::keyspace::Keyspace;
use crate::request::{Answer, Put};
use crate::retry::{RetryPolicy, has_time_for_attempt};
use crate::values::{Key, Sibling, Verdict};

/// The pauses of writers that compete for a key. The first is about as long as one write.
const PAUSES: RetryPolicy = RetryPolicy {
    backoff: Duration::from_millis(4),
    backoff_max: Duration::from_millis(200),
    ..RetryPolicy::NEVER
};

impl Keyspace {
    /// Replaces the value of a key in a `cas` keyspace by what `change` makes of it, as one atomic step.
    ///
    /// If another writer comes first, `change` is called again with the newer value. If that goes on until the timeout, the error
    /// is `ABORTED`, and nothing was applied. If `change` returns `None`, nothing is written, and [`Verdict::applied`] is false.
    ///
    /// ```no_run
    /// # async fn f(rooms: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
    /// let joined = rooms.modify("room:7", |old| {
    ///     let guests = old.map(|old| String::from_utf8_lossy(old)).unwrap_or_default();
    ///     (guests.lines().count() < 4).then(|| format!("{guests}Ada\n"))
    /// });
    /// println!("there was room: {}", joined.await?.applied);
    /// # Ok(())
    /// # }
    /// ```
    pub fn modify<F, V>(&self, key: impl Into<Key>, change: F) -> Modify<F>
    where
        F: FnMut(Option<&Bytes>) -> Option<V> + Send + 'static,
        V: Into<Bytes>,
    {
        Modify { keyspace: self.clone(), key: key.into(), change, ttl: None, timeout: None }
    }
}

/// Made by [`Keyspace::modify`].
#[derive(Debug)]
#[must_use = "nothing is sent until this is awaited"]
pub struct Modify<F> {
    keyspace: Keyspace,
    key: Key,
    change: F,
    ttl: Option<Duration>,
    timeout: Option<Duration>,
}

impl<F> Modify<F> {
    /// How long the new value lives. By default it expires when the old one would have.
    pub fn ttl(self, ttl: Duration) -> Modify<F> {
        Modify { ttl: Some(ttl), ..self }
    }

    /// How long all rounds may take together. The default is the client's timeout.
    pub fn timeout(self, timeout: Duration) -> Modify<F> {
        Modify { timeout: Some(timeout), ..self }
    }
}

/// Lets `put` replace only what was `read`. The time of expiry stays, unless the put has its own.
pub(crate) fn if_unchanged(put: Put, read: Option<&Sibling>) -> Conditional {
    match read {
        None => put.if_absent(),
        Some(read) if put.message.ttl_ms > 0 => put.if_stamp(read.stamp),
        Some(read) => put.if_stamp(read.stamp).keep_ttl(),
    }
}

impl<F, V> IntoFuture for Modify<F>
where
    F: FnMut(Option<&Bytes>) -> Option<V> + Send + 'static,
    V: Into<Bytes>,
{
    type Output = Result<Verdict, Error>;
    type IntoFuture = Answer<Verdict>;

    fn into_future(self) -> Answer<Verdict> {
        let Modify { keyspace, key, mut change, ttl, timeout } = self;
        Box::pin(async move {
            let deadline = keyspace.client.deadline(timeout);
            let time_left = || deadline.saturating_duration_since(Instant::now());
            let time_total = time_left();
            let read = || keyspace.get(key.clone()).timeout(time_left());
            let mut current = read().await?.siblings.pop();
            let mut conflicts = 0_u32;
            loop {
                let value: Option<Bytes> = change(current.as_ref().map(|old| &old.value)).map(Into::into);
                let Some(value) = value else {
                    return Ok(Verdict {
                        applied: false,
                        stamp: None,
                        current,
                        current_type: None,
                        number: 0,
                        attempts: 0,
                    });
                };
                let mut put = keyspace.put(key.clone(), value).timeout(time_left());
                if let Some(ttl) = ttl {
                    put = put.ttl(ttl);
                }
                let verdict = if_unchanged(put, current.as_ref()).await?;
                if verdict.applied {
                    return Ok(verdict);
                }
                conflicts += 1;
                let pause = (conflicts > 1).then(|| PAUSES.pause(conflicts - 1, rand::random()));
                if !has_time_for_attempt(time_left().saturating_sub(pause.unwrap_or_default()), time_total) {
                    let message =
                        format!("modify: other writers came first {conflicts} times; nothing was applied");
                    return Err(Error::aborted(message));
                }
                current = verdict.current;
                if let Some(pause) = pause {
                    sleep(pause).await;
                    // A busy key has changed during the pause, so the value in the answer would fail again.
                    current = read().await?.siblings.pop();
                }
            }
        })
    }
}
