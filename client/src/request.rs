//! Puts, gets and deletes. Each is a builder that is sent when it is awaited.
//!
//! Invariants:
//! 1. All attempts of a put or delete carry the same request id. It is made together with the builder.
//! 2. The timeout of a request begins when the request is awaited.

use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use prost::Message as _;
use tokio::time::Instant;
use tonic::{Response, Status};

use crate::attempt::{Attempt, millis};
use crate::client::Answered;
use crate::copies::Copies;
use crate::covering::FirstContext;
use crate::error::Error;
use crate::keyspace::Keyspace;
use crate::op::Op;
use crate::proto::{self, session_request, session_response};
use crate::route::{DEFAULT_KEYSPACE, RoutingKey};
use crate::streams::wrong_kind_of_answer;
use crate::values::{Context, Found, Key, Level, Stamp, Written};

/// A request with more bytes gets a call of its own, so that the small ones on the stream need not wait for it.
pub(crate) const STREAMED_BYTES_MAX: usize = 16 << 10;

/// The future that a request becomes when it is awaited.
pub type Answer<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;

/// Makes the result of a request from the node's message and the number of attempts.
type Convert<Message, T> = fn(Message, u32) -> T;

/// The id of one write. The cluster applies a write once, however often it arrives with the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RequestId(pub [u8; 16]);

/// The first two bytes of a timed request id.
const TIMED_ID: u16 = 0x51C5;

impl RequestId {
    /// Makes a new random request id.
    pub fn random() -> RequestId {
        RequestId(rand::random())
    }

    /// Makes an id that says when it was made: a marker, six bytes of milliseconds since 1970, and eight random bytes. A key of a `cas`
    /// keyspace can forget such ids early, and still refuse their repeats.
    fn timed() -> RequestId {
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().map_or(0, millis) & ((1 << 48) - 1);
        RequestId(
            (u128::from(TIMED_ID) << 112 | u128::from(now_ms) << 64 | u128::from(rand::random::<u64>()))
                .to_be_bytes(),
        )
    }

    pub(crate) fn to_bytes(self) -> Bytes {
        Bytes::copy_from_slice(&self.0)
    }
}

impl Keyspace {
    /// Writes a value.
    ///
    /// In an `lww` or `cas` keyspace it replaces the key's value. In a `siblings` keyspace it replaces what its
    /// [`context`](Put::context) covers; without a context it replaces nothing, and the key has one more
    /// value.
    ///
    /// ```no_run
    /// # async fn f(profiles: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
    /// use quoral_client::Level;
    /// use std::time::Duration;
    /// profiles.put("user:7", "{}").ttl(Duration::from_secs(3600)).w(Level::All).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn put(&self, key: impl Into<Key>, value: impl Into<Bytes>) -> Put {
        let key = key.into();
        let message = proto::PutRequest {
            keyspace: self.name().to_owned(),
            key: key.partition,
            sort: key.sort,
            value: value.into(),
            request_id: self.new_request_id(),
            ..Default::default()
        };
        Put {
            keyspace: self.clone(),
            message,
            timeout: None,
            copies: Copies::default(),
            repeatable: false,
            has_context: false,
        }
    }

    /// Reads a key: all its concurrent values, and a context that covers them.
    ///
    /// ```no_run
    /// # async fn f(profiles: quoral_client::Keyspace) -> Result<(), Box<dyn std::error::Error>> {
    /// match profiles.get("user:7").await?.one()? {
    ///     Some(value) => println!("{value:?}"),
    ///     None => println!("there is no such user"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn get(&self, key: impl Into<Key>) -> Get {
        let key = key.into();
        let message = proto::GetRequest {
            keyspace: self.name().to_owned(),
            key: key.partition,
            sort: key.sort,
            ..Default::default()
        };
        Get { keyspace: self.clone(), message, timeout: None, copies: Copies::default() }
    }

    /// Deletes a key.
    ///
    /// In an `lww` or `cas` keyspace it deletes the key's value. In a `siblings` keyspace it deletes what its
    /// [`context`](Delete::context) covers. Without a context the client reads the key first, and deletes the values that it
    /// finds. An empty context covers nothing.
    pub fn delete(&self, key: impl Into<Key>) -> Delete {
        let key = key.into();
        let message = proto::DeleteRequest {
            keyspace: self.name().to_owned(),
            key: key.partition,
            sort: key.sort,
            request_id: self.new_request_id(),
            ..Default::default()
        };
        Delete {
            keyspace: self.clone(),
            message,
            timeout: None,
            copies: Copies::default(),
            first_context: FirstContext::default(),
            repeatable: false,
            has_context: false,
        }
    }

    /// Returns no bytes if the client sends its writes without ids.
    fn new_request_id(&self) -> Bytes {
        match self.client.settings().request_ids {
            true => RequestId::timed().to_bytes(),
            false => Bytes::new(),
        }
    }
}

/// Sends a request to a home replica of its key.
///
/// In a session, the request first waits for the session's earlier requests. It is sent with the session's
/// token, and the token in the answer replaces the old one.
async fn send<T: Send, F, Fut>(
    keyspace: &Keyspace,
    op: Op,
    partition_key: &[u8],
    value_bytes: usize,
    timeout: Option<Duration>,
    send_attempt: F,
    token_of: fn(&T) -> &Bytes,
) -> Result<Answered<T>, Error>
where
    F: Fn(Attempt, Option<Bytes>) -> Fut + Sync,
    Fut: Future<Output = Result<Response<T>, Status>> + Send,
{
    let deadline = keyspace.client.deadline(timeout);
    let mut session_token = match &keyspace.session {
        Some(session) => Some(session.lock_token(deadline).await?),
        None => None,
    };
    let token = session_token.as_deref().cloned();
    let key = RoutingKey { keyspace: keyspace.name(), partition_key };
    let with_token = |attempt| send_attempt(attempt, token.clone());
    let hedging = keyspace.client.hedging(value_bytes);
    let answered = keyspace.client.send_hedged(op, Some(key), deadline, hedging, with_token).await?;
    if let Some(token) = session_token.as_deref_mut() {
        token.clone_from(token_of(&answered.answer));
    }
    Ok(answered)
}

/// The options that puts and deletes have in common.
macro_rules! write_options {
    ($request:ty, $level:ident) => {
        impl $request {
            /// What the write replaces in a `siblings` keyspace: the context of an earlier answer for the
            /// same key.
            pub fn context(mut self, context: impl Into<Context>) -> Self {
                self.message.context = context.into().into();
                self.has_context = true;
                self
            }

            /// How many replicas must acknowledge the write. The default is the keyspace's `w`.
            pub fn w(mut self, w: impl Into<Level>) -> Self {
                self.message.acks = Some(w.into().$level());
                self
            }

            /// Whether fallbacks may take the write in place of home replicas that can't be reached. The
            /// default is the keyspace's setting.
            pub fn sloppy(mut self, sloppy: bool) -> Self {
                self.message.sloppy = Some(sloppy);
                self
            }

            /// How long the request may take, with all its attempts. The default is the client's timeout.
            pub fn timeout(mut self, timeout: Duration) -> Self {
                self.timeout = Some(timeout);
                self
            }

            /// Sets the request id, which the client makes by default.
            ///
            /// With a known id another process can send the same write again, within 10 minutes, and it is
            /// still applied once. An id must not be used for another key or value. One key of a `cas` keyspace takes 1 024
            /// writes with such an id, or clones of writes, in ten minutes.
            pub fn request_id(mut self, id: RequestId) -> Self {
                self.message.request_id = id.to_bytes();
                self.copies.note();
                self
            }

            /// Sends the write without a request id. That costs the cluster less, but the write is not sent
            /// again when its answer was lost.
            pub fn unnamed(mut self) -> Self {
                self.message.request_id = Bytes::new();
                self
            }

            /// Sends the write without a request id, and sends it again even when its answer was lost.
            ///
            /// Use this only where applying the write twice does no harm. That is so in an `lww` keyspace
            /// while no other client writes the key.
            pub fn repeatable(mut self) -> Self {
                self.repeatable = true;
                self.unnamed()
            }

            pub(crate) fn op(&self) -> Op {
                let may_arrive_twice = self.repeatable || !self.message.request_id.is_empty();
                if may_arrive_twice { Op::NamedWrite } else { Op::Write }
            }
        }
    };
}

/// A put, made by [`Keyspace::put`]. It is sent when it is awaited.
///
/// A clone has the same request id, so the write is applied once even if both are sent.
#[derive(Debug, Clone)]
#[must_use = "a put is sent when it is awaited"]
pub struct Put {
    pub(crate) keyspace: Keyspace,
    pub(crate) message: proto::PutRequest,
    pub(crate) timeout: Option<Duration>,
    pub(crate) copies: Copies,
    repeatable: bool,
    has_context: bool,
}

write_options!(Put, for_put);

impl Put {
    /// How long the value lives. The default is the keyspace's `ttl`. The time is counted in whole
    /// milliseconds, and a time of less than one becomes one millisecond.
    pub fn ttl(mut self, ttl: Duration) -> Put {
        self.message.ttl_ms = millis(ttl).max(1);
        self
    }

    /// A copy that does not count as one. This put may be sent only after the copy was surely not applied.
    pub(crate) fn stand_in(&self) -> Put {
        let copies = if self.copies.are_none() { Copies::default() } else { self.copies.clone() };
        Put { keyspace: self.keyspace.clone(), message: self.message.clone(), copies, ..*self }
    }

    /// The message for one attempt.
    fn message(&self, attempt: &Attempt, session: Option<Bytes>) -> proto::PutRequest {
        let timeout_ms = attempt.timeout_ms();
        let first_sent = attempt.first_sent().filter(|_| self.copies.are_none());
        let age_ms = attempt.age_ms(&self.copies);
        let first_attempt = attempt.is_first(&self.copies);
        proto::PutRequest { timeout_ms, session, first_sent, age_ms, first_attempt, ..self.message.clone() }
    }

    async fn send_as_call<T>(self, convert: Convert<proto::PutResponse, T>) -> Result<T, Error> {
        let send_attempt = |attempt: Attempt, session| {
            let message = self.message(&attempt, session);
            async move {
                let answer = attempt.kv().put(attempt.request(message)).await?;
                attempt.endpoint.note_clock(attempt.connection_number, answer.get_ref().clock);
                Ok(answer)
            }
        };
        let key = &self.message.key;
        let size = self.message.value.len();
        let sent =
            send(&self.keyspace, self.op(), key, size, self.timeout, send_attempt, |answer| &answer.session);
        let Answered { answer, attempts, .. } = sent.await?;
        Ok(convert(answer, attempts))
    }
}

/// A delete, made by [`Keyspace::delete`]. It is sent when it is awaited.
///
/// A clone has the same request id, so the write is applied once even if both are sent.
#[derive(Debug, Clone)]
#[must_use = "a delete is sent when it is awaited"]
pub struct Delete {
    pub(crate) keyspace: Keyspace,
    pub(crate) message: proto::DeleteRequest,
    pub(crate) timeout: Option<Duration>,
    pub(crate) copies: Copies,
    pub(crate) first_context: FirstContext,
    repeatable: bool,
    has_context: bool,
}

write_options!(Delete, for_delete);

impl Delete {
    /// Makes sure that a context which the caller has given as empty covers nothing. A node takes it so only beside a timed request id.
    pub(crate) fn keep_empty_context(&mut self) {
        if !self.has_context || !self.message.context.is_empty() {
            return;
        }
        if self.message.request_id.is_empty() {
            self.message.request_id = RequestId::timed().to_bytes();
        } else if !self.message.request_id.starts_with(&TIMED_ID.to_be_bytes()) {
            self.message.context = Bytes::from_static(b"none");
        }
    }

    /// The read that finds the context, if the delete has none and its keyspace may need one (see [`crate::covering`]).
    pub(crate) fn read_before(&self) -> Option<Get> {
        if self.has_context || self.keyspace.name() == DEFAULT_KEYSPACE {
            return None;
        }
        let key = Key { partition: self.message.key.clone(), sort: self.message.sort.clone() };
        let mut get = self.keyspace.get(key);
        get.message.sloppy = self.message.sloppy;
        Some(get)
    }

    /// The message for one attempt.
    fn message(&self, attempt: &Attempt, session: Option<Bytes>) -> proto::DeleteRequest {
        let timeout_ms = attempt.timeout_ms();
        let first_sent = attempt.first_sent().filter(|_| self.copies.are_none());
        let age_ms = attempt.age_ms(&self.copies);
        let first_attempt = attempt.is_first(&self.copies);
        proto::DeleteRequest {
            timeout_ms,
            session,
            first_sent,
            age_ms,
            first_attempt,
            ..self.message.clone()
        }
    }

    async fn send_as_call<T>(self, convert: Convert<proto::DeleteResponse, T>) -> Result<T, Error> {
        let send_attempt = |attempt: Attempt, session| {
            let message = self.message(&attempt, session);
            async move {
                let answer = attempt.kv().delete(attempt.request(message)).await?;
                attempt.endpoint.note_clock(attempt.connection_number, answer.get_ref().clock);
                Ok(answer)
            }
        };
        let key = &self.message.key;
        let sent =
            send(&self.keyspace, self.op(), key, 0, self.timeout, send_attempt, |answer| &answer.session);
        let Answered { answer, attempts, .. } = sent.await?;
        Ok(convert(answer, attempts))
    }
}

/// A get, made by [`Keyspace::get`]. It is sent when it is awaited.
#[derive(Debug, Clone)]
#[must_use = "a get is sent when it is awaited"]
pub struct Get {
    pub(crate) keyspace: Keyspace,
    pub(crate) message: proto::GetRequest,
    pub(crate) timeout: Option<Duration>,
    pub(crate) copies: Copies,
}

impl Get {
    /// How many replicas must answer. The default is the keyspace's `r`.
    pub fn r(mut self, r: impl Into<Level>) -> Get {
        self.message.answers = Some(r.into().for_get());
        self
    }

    /// Whether fallbacks may answer with the hints that they keep for home replicas. The default is the
    /// keyspace's setting.
    pub fn sloppy(mut self, sloppy: bool) -> Get {
        self.message.sloppy = Some(sloppy);
        self
    }

    /// How long the request may take, with all its attempts. The default is the client's timeout.
    pub fn timeout(mut self, timeout: Duration) -> Get {
        self.timeout = Some(timeout);
        self
    }

    /// Like awaiting the get, but the answer also has the stamp of the key's tombstone: that of the delete, or
    /// of the put whose value has expired.
    ///
    /// There is no stamp if the key has a value, if it was never written, or if its tombstone is purged.
    ///
    /// ```no_run
    /// # async fn f(profiles: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
    /// if let (_, Some(stamp)) = profiles.get("user:7").with_tombstone_stamp().await? {
    ///     println!("deleted at {:?}", stamp.time());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use = "a get is sent when it is awaited"]
    pub fn with_tombstone_stamp(self) -> Answer<(Found, Option<Stamp>)> {
        self.send(|answer, attempts| {
            let stamp = (answer.tombstone_stamp > 0).then_some(Stamp(answer.tombstone_stamp));
            (Found::new(answer, attempts), stamp)
        })
    }

    /// Reads the context for a delete of the key, and says whether fallbacks have answered. It is empty if the keyspace needs none.
    pub(crate) async fn context_to_delete(self, deadline: Instant) -> Result<(Context, bool), Error> {
        if !self.keyspace.client.needs_context(self.keyspace.name(), deadline).await? {
            return Ok((Context::default(), false));
        }
        let found = self.timeout(deadline.saturating_duration_since(Instant::now())).await?;
        Ok((found.context, found.sloppy))
    }

    pub(crate) fn op(&self) -> Op {
        Op::Read
    }

    /// The message for one attempt.
    fn message(&self, attempt: &Attempt, session: Option<Bytes>) -> proto::GetRequest {
        let timeout_ms = attempt.timeout_ms();
        proto::GetRequest { timeout_ms, session, ..self.message.clone() }
    }

    async fn send_as_call<T>(self, convert: Convert<proto::GetResponse, T>) -> Result<T, Error> {
        let send_attempt = |attempt: Attempt, session| {
            let message = self.message(&attempt, session);
            async move { attempt.kv().get(attempt.request(message)).await }
        };
        let key = &self.message.key;
        let sent =
            send(&self.keyspace, self.op(), key, 0, self.timeout, send_attempt, |answer| &answer.session);
        let Answered { answer, attempts, .. } = sent.await?;
        Ok(convert(answer, attempts))
    }
}

macro_rules! sent_when_awaited {
    ($($request:ident, $response:ident;)*) => {$(
        impl $request {
            fn is_streamed(&self) -> bool {
                self.keyspace.client.may_stream(self.op())
                    && self.keyspace.session.is_none()
                    && self.message.encoded_len() <= STREAMED_BYTES_MAX
            }

            async fn send_on_stream<T>(self, convert: Convert<proto::$response, T>) -> Result<T, Error> {
                let client = &self.keyspace.client;
                let request = |attempt: &Attempt| session_request::Request::$request(self.message(attempt, None));
                let send = |attempt: Attempt| attempt.on_stream_or_call(client.streams(), request);
                let key = RoutingKey { keyspace: self.keyspace.name(), partition_key: &self.message.key };
                let sent = client.send_request(self.op(), Some(key), client.deadline(self.timeout), send).await?;
                match sent.answer {
                    session_response::Outcome::$request(answer) => Ok(convert(answer, sent.attempts)),
                    _ => Err(wrong_kind_of_answer()),
                }
            }

            fn send<T: 'static>(self, convert: Convert<proto::$response, T>) -> Answer<T> {
                match self.is_streamed() {
                    true => Box::pin(self.send_on_stream(convert)),
                    false => Box::pin(self.send_as_call(convert)),
                }
            }
        }
    )*};
}

sent_when_awaited! {
    Put, PutResponse;
    Delete, DeleteResponse;
    Get, GetResponse;
}

impl IntoFuture for Put {
    type Output = Result<Written, Error>;
    type IntoFuture = Answer<Written>;

    fn into_future(self) -> Answer<Written> {
        self.send(Written::from_put)
    }
}

impl IntoFuture for Get {
    type Output = Result<Found, Error>;
    type IntoFuture = Answer<Found>;

    fn into_future(self) -> Answer<Found> {
        self.send(Found::new)
    }
}

impl IntoFuture for Delete {
    type Output = Result<Written, Error>;
    type IntoFuture = Answer<Written>;

    fn into_future(mut self) -> Answer<Written> {
        self.keep_empty_context();
        let Some(get) = self.read_before() else { return self.send(Written::from_delete) };
        Box::pin(async move {
            let deadline = self.keyspace.client.deadline(self.timeout);
            let (context, is_read_sloppy) = get.context_to_delete(deadline).await?;
            let context = self.first_context.or(context);
            let time_left = deadline.saturating_duration_since(Instant::now());
            let written = self.context(context).timeout(time_left).send(Written::from_delete).await?;
            Ok(Written { sloppy: written.sloppy || is_read_sloppy, ..written })
        })
    }
}
