//! Writes that depend on what a key holds: a put or delete with a condition, `add` and `touch`. They need a `cas` keyspace.
//!
//! Invariants:
//! 1. A node forgets a first attempt whose condition fails, so a hedge can still take effect. Then "not applied" is believed only
//!    from a repeat, whose outcome the key remembers. A batch with such a write is not hedged.
//! 2. Without a request id they are not sent again after a lost answer. The condition could fail because of the first attempt.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use tonic::Response;

use crate::attempt::{Attempt, millis};
use crate::client::{Answered, Client};
use crate::error::Error;
use crate::item::{Item, WriteFields};
use crate::keyspace::Keyspace;
use crate::op::Op;
use crate::proto::batch_item::Request;
use crate::proto::precondition::Kind;
use crate::proto::{self, session_request, session_response};
use crate::request::{Answer, Delete, Put, RequestId, STREAMED_BYTES_MAX};
use crate::streams::{StreamError, wrong_kind_of_answer};
use crate::values::{Key, Stamp, Verdict};

/// A put or delete with a condition, as [`Put::if_absent`] makes it. An [`Add`] or a [`Touch`] converts into one.
///
/// A condition that fails is no error, so look at [`Verdict::applied`]. Outside `cas` keyspaces the error is `INVALID_ARGUMENT`.
/// A clone has the same request id.
///
/// ```no_run
/// # async fn f(tickets: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
/// let verdict = tickets.put("seat:7", "Ada").if_absent().await?;
/// if !verdict.applied {
///     println!("sold to {:?}", verdict.current);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "a write is sent when it is awaited"]
pub struct Conditional {
    client: Client,
    pub(crate) item: Item,
}

/// Made by [`Keyspace::add`]. What is said of a [`Conditional`] holds for it too.
#[derive(Debug, Clone)]
#[must_use = "an add is sent when it is awaited"]
pub struct Add {
    /// Holds the key and the options that all writes have.
    put: Put,
    amount: i64,
    min: Option<i64>,
    max: Option<i64>,
}

/// Made by [`Keyspace::touch`]. What is said of a [`Conditional`] holds for it too.
#[derive(Debug, Clone)]
#[must_use = "a touch is sent when it is awaited"]
pub struct Touch {
    /// Holds the key and the options that all writes have.
    put: Put,
    condition: Option<proto::Precondition>,
}

impl Keyspace {
    /// Adds to the decimal number that a key of a `cas` keyspace holds. An absent key counts as 0.
    ///
    /// Fails with `INVALID_ARGUMENT` if the value is no number, or if the sum overflows.
    ///
    /// ```no_run
    /// # async fn f(stock: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
    /// let verdict = stock.add("mugs", -2).min(0).await?;
    /// println!("sold: {}, left: {}", verdict.applied, verdict.number);
    /// # Ok(())
    /// # }
    /// ```
    pub fn add(&self, key: impl Into<Key>, amount: i64) -> Add {
        Add { put: self.put(key, Bytes::new()), amount, min: None, max: None }
    }

    /// Gives a value in a `cas` keyspace a new [time to live](Touch::ttl) and a new stamp. An absent key stays absent.
    /// [`Touch::and_get`] also reads the value.
    pub fn touch(&self, key: impl Into<Key>) -> Touch {
        Touch { put: self.put(key, Bytes::new()), condition: None }
    }
}

fn condition(kind: Kind) -> Option<proto::Precondition> {
    Some(proto::Precondition { kind: Some(kind) })
}

impl Put {
    fn only_if(self, kind: Kind) -> Conditional {
        self.wrap(|put| {
            Request::PutIf(proto::PutIfRequest {
                put: Some(put),
                condition: condition(kind),
                keep_ttl: false,
            })
        })
    }

    fn wrap(self, request: impl FnOnce(proto::PutRequest) -> Request) -> Conditional {
        let item = Item::conditional(request(self.message), self.timeout, self.copies);
        Conditional { client: self.keyspace.client, item }
    }
}

impl Delete {
    fn only_if(self, kind: Kind) -> Conditional {
        let request = proto::DeleteIfRequest { delete: Some(self.message), condition: condition(kind) };
        let item = Item::conditional(Request::DeleteIf(request), self.timeout, self.copies);
        Conditional { client: self.keyspace.client, item }
    }
}

macro_rules! conditions {
    ($($request:ty),*) => {$(
        impl $request {
            /// Writes only if the key has no value. One that was deleted or has expired does not count.
            pub fn if_absent(self) -> Conditional {
                self.only_if(Kind::Absent(true))
            }

            /// Writes only if the key has a value with this stamp, which shows that nobody has written it since.
            pub fn if_stamp(self, stamp: Stamp) -> Conditional {
                self.only_if(Kind::Stamp(stamp.0))
            }

            /// Writes only if the key has exactly these bytes.
            pub fn if_value(self, value: impl Into<Bytes>) -> Conditional {
                self.only_if(Kind::Value(value.into()))
            }
        }
    )*};
}

conditions!(Put, Delete);

impl Conditional {
    /// As [`Put::ttl`]. It has no effect on other writes than puts.
    pub fn ttl(mut self, ttl: Duration) -> Conditional {
        if let Request::PutIf(proto::PutIfRequest { put: Some(put), .. }) = &mut self.item.request {
            put.ttl_ms = millis(ttl).max(1);
        }
        self
    }

    /// Lets the value of a put expire when the old one would have. The put's own time to live then counts only for an absent key.
    pub fn keep_ttl(mut self) -> Conditional {
        if let Request::PutIf(put) = &mut self.item.request {
            put.keep_ttl = true;
        }
        self
    }

    /// As [`Put::timeout`].
    pub fn timeout(mut self, timeout: Duration) -> Conditional {
        self.item.timeout = Some(timeout);
        self
    }

    /// As [`Put::request_id`].
    pub fn request_id(mut self, id: RequestId) -> Conditional {
        if let Some(fields) = WriteFields::of(&mut self.item.request) {
            *fields.request_id = id.to_bytes();
        }
        self.item.op = Op::NamedWrite;
        self.item.copies.note();
        self
    }

    async fn send(self) -> Result<Verdict, Error> {
        let Conditional { client, item } = &self;
        let is_streamed = client.may_stream(item.op) && item.request.encoded_len() <= STREAMED_BYTES_MAX;
        let send = |attempt: Attempt| async move {
            let request = |attempt: &Attempt| item.for_stream(attempt);
            match is_streamed {
                true => attempt.on_stream_or_call(client.streams(), request).await,
                false => attempt.by_call(request).await,
            }
        };
        verdict(client, item, send).await
    }
}

/// Sends a conditional write until its outcome is certain.
pub(crate) async fn verdict<F>(
    client: &Client,
    item: &Item,
    send: impl Fn(Attempt) -> F + Sync,
) -> Result<Verdict, Error>
where
    F: Future<Output = Result<Response<session_response::Outcome>, StreamError>> + Send,
{
    let deadline = client.deadline(item.timeout);
    let hedging = client.hedging(item.request.encoded_len());
    let ask = || client.send_hedged(item.op, Some(item.routing_key()), deadline, hedging, &send);
    let Answered { mut answer, mut attempts, has_doubt } = ask().await?;
    if has_doubt && matches!(&answer, session_response::Outcome::Conditional(judged) if !judged.applied) {
        item.copies.note();
        let repeat = ask().await.map_err(Error::after_doubt)?;
        answer = repeat.answer;
        attempts += repeat.attempts;
    }
    match answer {
        session_response::Outcome::Conditional(answer) => Ok(Verdict::new(answer, attempts)),
        _ => Err(wrong_kind_of_answer()),
    }
}

impl IntoFuture for Conditional {
    type Output = Result<Verdict, Error>;
    type IntoFuture = Answer<Verdict>;

    fn into_future(self) -> Answer<Verdict> {
        Box::pin(self.send())
    }
}

impl Add {
    /// Writes nothing if the sum would be less than this.
    pub fn min(self, min: i64) -> Add {
        Add { min: Some(min), ..self }
    }

    /// Writes nothing if the sum would be greater than this.
    pub fn max(self, max: i64) -> Add {
        Add { max: Some(max), ..self }
    }

    /// Counts only if the key is absent. A number that is there keeps its time of expiry.
    pub fn ttl(self, ttl: Duration) -> Add {
        Add { put: self.put.ttl(ttl), ..self }
    }
}

impl From<Add> for Conditional {
    fn from(Add { put, amount, min, max }: Add) -> Conditional {
        put.wrap(|proto::PutRequest { keyspace, key, sort, ttl_ms, request_id, .. }| {
            let add = proto::AddRequest { amount, min, max, ..Default::default() };
            Request::Add(proto::AddRequest { keyspace, key, sort, ttl_ms, request_id, ..add })
        })
    }
}

impl Touch {
    /// Counted from now. It is required unless the keyspace has a `ttl`.
    pub fn ttl(self, ttl: Duration) -> Touch {
        Touch { put: self.put.ttl(ttl), ..self }
    }

    /// As [`Put::if_stamp`]. It replaces an earlier condition.
    pub fn if_stamp(self, stamp: Stamp) -> Touch {
        Touch { condition: condition(Kind::Stamp(stamp.0)), ..self }
    }

    /// As [`Put::if_value`]. It replaces an earlier condition.
    pub fn if_value(self, value: impl Into<Bytes>) -> Touch {
        Touch { condition: condition(Kind::Value(value.into())), ..self }
    }

    /// Sends the touch, and gets the value in the same step. [`Verdict::current`] has it, and is `None` for an absent key.
    ///
    /// After a retry that is what the key holds now, which can be newer than what was touched. This can't be part of a batch.
    ///
    /// ```no_run
    /// # async fn f(sessions: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
    /// let ttl = std::time::Duration::from_secs(1_800);
    /// match sessions.touch("session:7").ttl(ttl).and_get().await?.current {
    ///     Some(session) => println!("welcome back, {:?}", session.value),
    ///     None => println!("please log in"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "get_and_touch")]
    #[must_use = "a touch is sent when it is awaited"]
    pub fn and_get(self) -> Answer<Verdict> {
        let Conditional { client, item } = self.into();
        Box::pin(async move {
            let item = &item;
            let send = |attempt: Attempt| async move {
                let session_request::Request::Touch(touch) = item.for_stream(&attempt) else {
                    unreachable!("the item was made of a touch")
                };
                let answer = attempt.kv().get_and_touch(attempt.request(touch)).await?;
                Ok(answer.map(session_response::Outcome::Conditional))
            };
            verdict(&client, item, send).await
        })
    }
}

impl From<Touch> for Conditional {
    fn from(Touch { put, condition }: Touch) -> Conditional {
        put.wrap(|proto::PutRequest { keyspace, key, sort, ttl_ms, request_id, .. }| {
            let touch = proto::TouchRequest { condition, ..Default::default() };
            Request::Touch(proto::TouchRequest { keyspace, key, sort, ttl_ms, request_id, ..touch })
        })
    }
}

macro_rules! sent_as_conditional {
    ($($request:ident),*) => {$(
        impl $request {
            /// As [`Put::timeout`].
            pub fn timeout(self, timeout: Duration) -> $request {
                $request { put: self.put.timeout(timeout), ..self }
            }

            /// As [`Put::request_id`].
            pub fn request_id(self, id: RequestId) -> $request {
                $request { put: self.put.request_id(id), ..self }
            }
        }

        impl IntoFuture for $request {
            type Output = Result<Verdict, Error>;
            type IntoFuture = Answer<Verdict>;

            fn into_future(self) -> Answer<Verdict> {
                Conditional::from(self).into_future()
            }
        }
    )*};
}

sent_as_conditional!(Add, Touch);
