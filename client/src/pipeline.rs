//! Pipelines: puts, gets and deletes on streams of their own, one to each node.
//!
//! A client sends only small requests on its own streams, and only those that it may repeat. A pipeline sends every request on
//! a stream. It suits bulk work, which then does not delay the other requests of the program.
//!
//! Routing and retries are the same as for single calls. Requests are not ordered: if two requests are in flight, either may
//! be applied first, even if they have the same key.

use std::sync::Arc;

use crate::attempt::{Attempt, Boxed};
use crate::client::{Answered, Client};
use crate::conditional::{Conditional, verdict};
use crate::error::Error;
use crate::item::{Item, Outcome};
use crate::keyspace::Keyspace;
use crate::proto::session_response;
use crate::request::{Delete, Get, Put};
use crate::streams::{Streams, wrong_kind_of_answer};
use crate::values::{Found, Verdict, Written};

/// Sends many requests at once, over one stream to each node. It comes from [`Client::pipeline`].
///
/// It is cheap to clone, and clones share the streams. Requests in flight are not ordered: await the first
/// before you send the second if the order matters.
#[derive(Debug, Clone)]
pub struct Pipeline {
    client: Client,
    streams: Arc<Streams>,
}

impl Client {
    /// Makes a pipeline for many requests at once. Each request is awaited separately, from one task or from
    /// several.
    ///
    /// ```no_run
    /// # async fn f(client: quoral_client::Client) -> Result<(), quoral_client::Error> {
    /// use futures_util::stream::{StreamExt, TryStreamExt, iter};
    ///
    /// let pipeline = client.pipeline();
    /// let profiles = client.keyspace("default");
    /// let put = |user| pipeline.put(profiles.put(format!("user:{user}"), "{}").repeatable());
    /// let puts = (0..100_000).map(put);
    /// // 256 of them are in flight at a time.
    /// iter(puts.map(Ok)).try_for_each_concurrent(256, |put| async { put.await.map(drop) }).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn pipeline(&self) -> Pipeline {
        Pipeline { client: self.clone(), streams: Arc::default() }
    }
}

impl Pipeline {
    /// Returns the keyspace with this name, like [`Client::keyspace`].
    pub fn keyspace(&self, name: impl Into<String>) -> Keyspace {
        self.client.keyspace(name)
    }

    /// Sends a put with its options through the pipeline.
    pub async fn put(&self, put: Put) -> Result<Written, Error> {
        written(self.send(put).await?)
    }

    /// Sends a delete with its options through the pipeline.
    pub async fn delete(&self, delete: Delete) -> Result<Written, Error> {
        written(self.send(delete).await?)
    }

    /// Sends a get with its options through the pipeline.
    pub async fn get(&self, get: Get) -> Result<Found, Error> {
        match self.send(get).await? {
            Outcome::Found(found) => Ok(found),
            Outcome::Written(_) => Err(wrong_kind_of_answer()),
        }
    }

    /// Sends a conditional write, an add or a touch through the pipeline.
    pub async fn conditional(&self, write: impl Into<Conditional>) -> Result<Verdict, Error> {
        let item = write.into().item;
        let send = |attempt: Attempt| attempt.on_stream(&self.streams, |attempt| item.for_stream(attempt));
        verdict(&self.client, &item, send).await
    }

    /// Sends a put, get or delete with its options.
    ///
    /// Fails with `INVALID_ARGUMENT` if the request was made in a [`Session`](crate::Session), whose requests
    /// must be sent one after the other.
    pub async fn send(&self, item: impl Into<Item>) -> Result<Outcome, Error> {
        self.boxed_send(item.into()).await
    }

    #[inline(never)]
    fn boxed_send(&self, mut item: Item) -> Boxed<'_, Outcome> {
        Box::pin(async move {
            if item.in_session {
                return Err(Error::invalid("pipeline: can't be part of a session"));
            }
            let deadline = self.client.deadline(item.timeout);
            if let Some(get) = item.read_before.take() {
                // The read is boxed, so that it takes no room in the future of each request.
                let (context, _) = Box::pin(get.context_to_delete(deadline)).await?;
                item.cover(context);
            }
            let send =
                |attempt: Attempt| attempt.on_stream(&self.streams, |attempt| item.for_stream(attempt));
            let hedging = self.client.hedging(item.request.encoded_len());
            let sent = self.client.send_hedged(item.op, Some(item.routing_key()), deadline, hedging, send);
            let Answered { answer, attempts, .. } = sent.await?;
            Ok(match answer {
                session_response::Outcome::Put(put) => Outcome::Written(Written::from_put(put, attempts)),
                session_response::Outcome::Delete(delete) => {
                    Outcome::Written(Written::from_delete(delete, attempts))
                }
                session_response::Outcome::Get(get) => Outcome::Found(Found::new(get, attempts)),
                session_response::Outcome::Conditional(_) => {
                    return Err(Error::from_request(Default::default(), item.op));
                }
                session_response::Outcome::Error(error) => return Err(Error::from_request(error, item.op)),
            })
        })
    }
}

fn written(outcome: Outcome) -> Result<Written, Error> {
    match outcome {
        Outcome::Written(written) => Ok(written),
        Outcome::Found(_) => Err(wrong_kind_of_answer()),
    }
}
