//! Updates. An update reads a key, merges its values, and replaces them by the result.
//!
//! The read and the write are each sent again if that is safe. The merge runs once. Unlike compare-and-swap,
//! an update needs no loop: the write carries the context of the read, so it can't fail because of another
//! client's write. In a `siblings` keyspace both values are kept. In a `cas` keyspace the write has a condition instead, and
//! [`crate::modify`] has the loop.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::error::{Code, Error};
use crate::keyspace::Keyspace;
use crate::modify::if_unchanged;
use crate::request::{Answer, Get, Put};
use crate::values::{Context, Found, Key, Level, Written};

impl Keyspace {
    /// Reads a key, lets `merge` make one value of all values that were found, and replaces them by that
    /// value.
    ///
    /// If another client writes the key in the meantime, its value is kept as a second value, and the next
    /// update merges it. This is true of `siblings` keyspaces only. In an `lww` keyspace one of two updates
    /// at the same time is lost.
    ///
    /// In a `cas` keyspace the value keeps its time of expiry, and is written only if the key is unchanged. Otherwise the error is
    /// `ABORTED`, because `merge` can be called only once. [`Keyspace::modify`] tries again by itself.
    ///
    /// ```no_run
    /// # async fn f(carts: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
    /// let one_more = |found: &quoral_client::Found| {
    ///     let quantities = found.values().filter_map(|value| String::from_utf8_lossy(value).parse::<u32>().ok());
    ///     (quantities.max().unwrap_or(0) + 1).to_string()
    /// };
    /// carts.update(("ada", "milk"), one_more).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn update<F, V>(&self, key: impl Into<Key>, merge: F) -> Update<F>
    where
        F: FnOnce(&Found) -> V + Send + 'static,
        V: Into<Bytes>,
    {
        let key = key.into();
        let get = self.get(key.clone());
        let put = self.put(key, Bytes::new());
        Update { keyspace: self.clone(), get, put, merge, timeout: None }
    }
}

/// An update, made by [`Keyspace::update`]. It is sent when it is awaited.
#[derive(Debug, Clone)]
#[must_use = "an update is sent when it is awaited"]
pub struct Update<F> {
    keyspace: Keyspace,
    get: Get,
    /// The write of the update. Its value and its context are set when the get is answered.
    put: Put,
    merge: F,
    timeout: Option<Duration>,
}

impl<F> Update<F> {
    /// How many replicas must answer the read. The default is the keyspace's `r`.
    pub fn r(mut self, r: impl Into<Level>) -> Update<F> {
        self.get = self.get.r(r);
        self
    }

    /// How many replicas must acknowledge the write. The default is the keyspace's `w`.
    pub fn w(mut self, w: impl Into<Level>) -> Update<F> {
        self.put = self.put.w(w);
        self
    }

    /// How long the new value lives. The default is the keyspace's `ttl`.
    pub fn ttl(mut self, ttl: Duration) -> Update<F> {
        self.put = self.put.ttl(ttl);
        self
    }

    /// Whether fallbacks may answer the read and take the write in place of home replicas that can't be
    /// reached. The default is the keyspace's setting.
    pub fn sloppy(mut self, sloppy: bool) -> Update<F> {
        self.get = self.get.sloppy(sloppy);
        self.put = self.put.sloppy(sloppy);
        self
    }

    /// How long the read and the write may take together, with all their attempts. The default is the
    /// client's timeout.
    pub fn timeout(mut self, timeout: Duration) -> Update<F> {
        self.timeout = Some(timeout);
        self
    }
}

impl<F, V> IntoFuture for Update<F>
where
    F: FnOnce(&Found) -> V + Send + 'static,
    V: Into<Bytes>,
{
    type Output = Result<Written, Error>;
    type IntoFuture = Answer<Written>;

    fn into_future(self) -> Answer<Written> {
        Box::pin(async move {
            let deadline = self.keyspace.client.deadline(self.timeout);
            let time_left = || deadline.saturating_duration_since(Instant::now());
            let conflicts = self.keyspace.client.conflicts_of(self.keyspace.name(), deadline).await?;
            let found = self.get.timeout(time_left()).await?;
            let mut put = self.put.timeout(time_left());
            put.message.value = (self.merge)(&found).into();
            match conflicts.as_deref() {
                Some("lww" | "siblings") => {}
                Some(_) => return replace(put, &found).await,
                // A plain put would lose updates in a `cas` keyspace. Other keyspaces refuse a condition.
                None => match replace(put.stand_in(), &found).await {
                    Err(error) if error.surely_not_applied() && error.code == Code::InvalidArgument => {}
                    result => return result,
                },
            }
            put.context(found.context).timeout(time_left()).await
        })
    }
}

/// Sends the write of an update in a `cas` keyspace, where reads and writes need the same majority.
async fn replace(put: Put, found: &Found) -> Result<Written, Error> {
    let verdict = if_unchanged(put, found.siblings.first()).await?;
    let conflict = "update: another writer came first (`modify` would try again); nothing was applied";
    let stamp = verdict.stamp.ok_or_else(|| Error::aborted(conflict))?;
    let attempts = verdict.attempts;
    Ok(Written { context: Context::default(), w: found.r, acks: found.r, sloppy: false, stamp, attempts })
}
