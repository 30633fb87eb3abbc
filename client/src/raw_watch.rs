//! The messages of `Feed.Watch`, from one node after another.
//!
//! Invariants:
//! 1. Each new call has the cursor of the last message that the caller got. So a change of node loses nothing.
//! 2. A gap is always reported. The watch never begins again by itself.
//! 3. Only the time in which the caller waits counts against a limit. Between two messages it may take any time.

use std::collections::BTreeSet;
use std::fmt;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};
use tonic::codegen::BoxFuture;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use crate::attempt::{AnswerSlot, Attempt, Boxed, History};
use crate::client::Client;
use crate::endpoint::Endpoint;
use crate::error::{Code, Error, FailedAttempts, Reached};
use crate::op::Op;
use crate::proto::{WatchRequest, WatchResponse};
use crate::retry::{Decision, RequestState, RetryPolicy, decide, may_repeat};
use crate::tries::Tries;

/// Long enough for a restart of all nodes.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);
/// Before its first message a node waits this long for silent nodes. The time is added to the client's timeout.
const OPENING: Duration = Duration::from_secs(3);
/// A node that can make no mark ends its stream within this time, although it may still send single changes. So if the cursor moves
/// after this time, the node is catching up.
const NODE_GIVES_UP: Duration = Duration::from_secs(15);
/// A call without progress is left after this time. A frozen node is noticed much earlier, by its connection.
const LEAVE_AFTER: Duration = Duration::from_secs(30);

impl Client {
    /// Watches with the messages of the protocol, as backups do. Most programs want [`Keyspace::watch`](crate::Keyspace::watch).
    /// Nothing is sent before [`RawWatch::next`].
    pub fn watch_raw(&self, request: WatchRequest) -> RawWatch {
        RawWatch {
            client: self.clone(),
            request,
            give_up_after: Some(GIVE_UP_AFTER),
            call: None,
            waiting_since: None,
            tries: Tries::default(),
            trouble: Trouble::default(),
            is_open: false,
            is_done: false,
        }
    }
}

/// A watch that goes on through another node when its own fails. [`Client::watch_raw`] makes it.
#[must_use = "a watch is sent when its first message is read"]
pub struct RawWatch {
    client: Client,
    /// Its cursor changes with each message.
    request: WatchRequest,
    give_up_after: Option<Duration>,
    call: Option<Call>,
    waiting_since: Option<Instant>,
    tries: Tries,
    trouble: Trouble,
    /// Whether any node has sent a message.
    is_open: bool,
    is_done: bool,
}

/// One call to one node.
struct Call {
    address: Arc<str>,
    /// The future is kept here, so that a caller that stops waiting loses neither a message nor a half-made connection.
    next: BoxFuture<(WatchResponse, Incoming), Error>,
    /// Of the last message. `None` before the first.
    partitions_left: Option<u32>,
    /// How long this call has made no progress.
    idle: Duration,
}

struct Incoming {
    messages: Streaming<WatchResponse>,
    /// Keeps the connection open.
    _channel: Channel,
}

/// What has happened since the last progress.
#[derive(Default)]
struct Trouble {
    waited: Duration,
    failures: u32,
    errors: FailedAttempts,
    /// The time to wait before the next call.
    pause: Duration,
    /// Whether a connection broke since all endpoints were last tried.
    lost_an_answer: bool,
    /// The addresses at which a node of another cluster listens, or one that is not trusted.
    strangers: BTreeSet<Arc<str>>,
}

impl fmt::Debug for RawWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RawWatch").field("request", &self.request).finish_non_exhaustive()
    }
}

impl RawWatch {
    /// For how long an open watch begins new calls without progress, before it fails with `UNAVAILABLE`. It always begins one. The default
    /// is a minute, and `None` means for ever.
    ///
    /// Progress is a mark, a page of the scan, or catching up with old changes. The first message of a call is none.
    pub fn give_up_after(mut self, time: impl Into<Option<Duration>>) -> RawWatch {
        self.give_up_after = time.into();
        self
    }

    /// The cursor of the last message that was returned. Before the first one it is that of the request.
    pub fn cursor(&self) -> &Bytes {
        &self.request.cursor
    }

    /// Waits for the next message. Returns `None` after the mark that ends a watch with `scan_only`.
    ///
    /// Until the first message it fails like any read. After an error it may be called again, and goes on where it was. It is
    /// cancel-safe: if the future is dropped, no message is lost.
    pub async fn next(&mut self) -> Result<Option<WatchResponse>, Error> {
        self.boxed_next().await
    }

    #[inline(never)]
    fn boxed_next(&mut self) -> Boxed<'_, Option<WatchResponse>> {
        Box::pin(async move {
            while !self.is_done {
                let since = *self.waiting_since.get_or_insert_with(Instant::now);
                let call = self.call.take().unwrap_or_else(|| self.new_call());
                let received = self.call.insert(call).next.as_mut().await;
                let mut call = self.call.take().expect("the call was stored before the wait");
                // A longer time means that the caller has dropped this future, and was away.
                let waited = since.elapsed().min(self.leave_after());
                self.waiting_since = None;
                self.trouble.waited += waited;
                match received {
                    Ok((message, stream)) => {
                        self.note_message(&mut call, &message, waited);
                        let within = self.leave_after().saturating_sub(call.idle);
                        call.next = Box::pin(receive(stream, call.address.clone(), within));
                        self.call = (!self.is_done).then_some(call);
                        return Ok(Some(message));
                    }
                    // The node ends a stream when its token is revoked. A refusal of the next call is final.
                    Err(error)
                        if call.partitions_left.is_some() && self.client.login().has_newer_token(&error) => {}
                    Err(error) => self.note_failure(call.address, error)?,
                }
            }
            Ok(None)
        })
    }

    fn time_to_open(&self) -> Duration {
        self.client.settings().timeout + OPENING
    }

    /// On a slow network a large message needs a long timeout.
    fn leave_after(&self) -> Duration {
        LEAVE_AFTER.max(self.time_to_open())
    }

    fn new_call(&mut self) -> Call {
        let client = self.client.clone();
        let request = self.request.clone();
        client.refresh_if_due();
        let endpoint = client.choose_endpoint(Op::Read, None, client.next_turn(), &self.tries);
        self.tries.add(&endpoint);
        let address = endpoint.address.clone();
        let pause = take(&mut self.trouble.pause);
        let used = if self.is_open { Duration::ZERO } else { self.trouble.waited + pause };
        let within = self.time_to_open().saturating_sub(used);
        let next = Box::pin(async move {
            sleep(pause).await;
            let slot = AnswerSlot::new();
            let send = |attempt| slot.fill(open(attempt, request.clone()));
            // Unread messages count against the flow control of their connection. On a shared one, a few watchers that don't read
            // would stop all requests of the client.
            let own = Endpoint::at(&endpoint.address, &endpoint.name, false, &endpoint.login)?;
            let own = Arc::new(own.with_silence_limit(endpoint.silence_limit));
            let history = History { began: Instant::now(), is_alone: false, is_first: false };
            client.attempt(&own, Op::Read, history.began + within, history, &send).await?;
            Ok(slot.take())
        });
        Call { address, next, partitions_left: None, idle: Duration::ZERO }
    }

    fn note_message(&mut self, call: &mut Call, message: &WatchResponse, waited: Duration) {
        let left_before = call.partitions_left.replace(message.partitions_left);
        if left_before.is_some() {
            call.idle += waited;
        }
        let has_scanned = message.scanned || left_before.is_some_and(|left| message.partitions_left < left);
        let is_catching_up = call.idle >= NODE_GIVES_UP && message.cursor != self.request.cursor;
        if message.mark_ms != 0 || has_scanned || is_catching_up || !self.is_open {
            call.idle = Duration::ZERO;
            self.trouble = Trouble::default();
            self.tries.keep_only(&call.address);
        }
        self.is_open = true;
        self.is_done = self.request.scan_only && message.mark_ms != 0;
        // A slice would keep the whole message in memory.
        self.request.cursor = Bytes::copy_from_slice(&message.cursor);
        // A client that only watches must learn of new nodes too.
        self.client.refresh_if_due();
    }

    /// Plans the next call, or returns the error for the caller.
    fn note_failure(&mut self, address: Arc<str>, error: Error) -> Result<(), Error> {
        self.trouble.failures = self.trouble.failures.saturating_add(1);
        let strangers = &mut self.trouble.strangers;
        match error.is_other_cluster() || error.is_untrusted() {
            true => strangers.insert(address.clone()),
            false => strangers.remove(&address),
        };
        let are_all_strangers =
            self.client.known_endpoints().iter().all(|one| strangers.contains(&one.address));
        if are_all_strangers || !(may_repeat(Op::Read, &error) || error.code == Code::ResourceExhausted) {
            return Err(Error { attempts: take(&mut self.trouble).failures, ..error });
        }
        let pause = if self.is_open { self.pause_when_open(&error) } else { self.pause_at_start(&error) };
        if error.reached != Reached::Node
            && let Some(endpoint) = self.client.known_endpoints().iter().find(|one| one.address == address)
        {
            // The call had a connection of its own, so the client's endpoint has not noticed the failure.
            endpoint.note_silence();
            self.client.nodes().note_trouble(endpoint);
        }
        if pause.is_some() {
            tracing::debug!(node = &*address, code = ?error.code, "a watch is sent again");
        }
        self.trouble.errors.add(error);
        if !self.client.has_untried_endpoint(&self.tries) {
            // Otherwise a node that was skipped during a long outage would get all calls until its count has caught up.
            self.tries.keep_only(&address);
        }
        if let Some(pause) = pause {
            self.trouble.pause = pause;
            return Ok(());
        }
        let Trouble { errors, failures, waited, .. } = take(&mut self.trouble);
        let error = errors.into_error(failures);
        if !self.is_open {
            return Err(error);
        }
        let message = format!("no progress for {:.1} s: {error}", waited.as_secs_f64());
        Err(Error { code: Code::Unavailable, message, ..error })
    }

    /// The client's own policy is made for short requests. Its pauses could be too short for an outage of hours.
    fn pause_when_open(&self, error: &Error) -> Option<Duration> {
        let Trouble { waited, failures, .. } = self.trouble;
        let is_over = failures > 1 && self.give_up_after.is_some_and(|limit| waited >= limit);
        let jitter = RetryPolicy::default().pause(failures, rand::random());
        (!is_over).then(|| error.retry_after.unwrap_or_default() + jitter)
    }

    fn pause_at_start(&mut self, error: &Error) -> Option<Duration> {
        let has_untried_endpoint = self.client.has_untried_endpoint(&self.tries);
        let lost_an_answer = self.trouble.lost_an_answer || error.reached == Reached::Connection;
        self.trouble.lost_an_answer = lost_an_answer && has_untried_endpoint;
        let settings = self.client.settings();
        let request = RequestState {
            op: Op::Read,
            attempts: self.trouble.failures,
            time_left: settings.timeout.saturating_sub(self.trouble.waited),
            time_total: settings.timeout,
            has_untried_endpoint,
            lost_an_answer,
            has_failed_over: false,
            alone_left: Duration::ZERO,
            random: rand::random(),
        };
        match decide(&settings.retries, &request, error) {
            Decision::Again { after, .. } => Some(after),
            Decision::Stop => None,
        }
    }
}

/// The call has no gRPC deadline, which would end a stream that works.
async fn open(
    attempt: Attempt,
    request: WatchRequest,
) -> Result<Response<(WatchResponse, Incoming)>, Status> {
    let messages = attempt.feed().watch(attempt.request(request)).await?.into_inner();
    let mut stream = Incoming { messages, _channel: attempt.channel };
    Ok(Response::new((message_of(&mut stream).await?, stream)))
}

async fn receive(
    mut stream: Incoming,
    address: Arc<str>,
    within: Duration,
) -> Result<(WatchResponse, Incoming), Error> {
    match timeout(within, message_of(&mut stream)).await {
        Ok(Ok(message)) => Ok((message, stream)),
        Ok(Err(status)) => Err(Error::from_status(&address, &status, Op::Read)),
        Err(_) => Err(Error::no_answer(&address, Op::Read)),
    }
}

/// Only a mark shows that a scan is complete. A proxy may end a stream without an error.
async fn message_of(stream: &mut Incoming) -> Result<WatchResponse, Status> {
    stream.messages.message().await?.ok_or_else(|| Status::unavailable("the stream of changes ended early"))
}
