//! A session: a stream with many requests in progress, which are answered in the order in which they finish.
//!
//! One task reads the stream and waits for all its requests. Limits bound the memory that one client can
//! use. When a limit is reached, the stream is not read, and HTTP/2's flow control then stops the client.
//!
//! Invariants:
//! 1. A request is *held* from when it is read until its answer is sent. At most [`SESSION_REQUESTS`] are
//!    held, with at most [`SESSION_REQUEST_BYTES`] bytes, not counting the last one that was read. At most
//!    [`SESSION_WIDTH`] of them are in progress. The others wait in order, and their time has not begun.
//! 2. At most [`SESSION_ANSWER_BYTES`] bytes that gets have found are unread. A get reserves room at first.
//!    If it finds more than there is room for, the result is dropped, and the get begins again when there is
//!    room.
//! 3. All streams of a client together also keep the limits of a client (`src/frontend/admission.rs`). Over
//!    the limit for unread bytes, a get waits until its time is up, and is then refused. Over the limit for
//!    requests without an answer, no more requests are read.
//! 4. Each request that was read has exactly one answer, with its id. The order of the answers has no
//!    meaning.
//! 5. When the client is gone, writes in progress run to their end. Gets in progress are given up, and
//!    waiting requests do not begin.
//! 6. When the caller's login ends, no more requests are read. The stream ends with that error, after the answers to the
//!    requests that were read.
//!
//! The node accepts or refuses each request separately, like a call. If the node is overloaded, the request
//! waits, at most until its time is up. While a node stops, new requests get `UNAVAILABLE`, and those in
//! progress get their answer. The stream has no deadline. A message that can't be decoded has no id. It ends
//! the stream, after the answers to the requests before it.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::coop::unconstrained;
use tonic::Status;

use super::batch;
use super::{convert, malformed};
use crate::api::batch::{Item, ItemDone, ItemOutcome};
use crate::api::valid::{Valid, ValidItem};
use crate::api::{GetRequest, KvHandler};
use crate::frontend::admission::{AdmittedCall, ClientBytes, HeldParts, hold_parts};
use crate::proto::{SessionRequest, SessionResponse};
use crate::security::login::Caller;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::limits::{
    RETRY_DELAY, SESSION_ANSWER_BYTES, SESSION_GET_BYTES, SESSION_REQUEST_BYTES, SESSION_REQUESTS,
    SESSION_WIDTH,
};

/// What the requests of one session share.
struct StreamSession<H: KvHandler> {
    node: Arc<H>,
    caller: Caller,
    /// The counts of the client in admission (`src/frontend/admission.rs`), if the server uses admission.
    client: Option<Arc<AdmittedCall>>,
    /// These semaphores limit the requests that are held, their bytes, the requests in progress, and the
    /// bytes that gets have found.
    requests: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    under_way: Arc<Semaphore>,
    answer_bytes: Arc<Semaphore>,
    /// The total number of permits of `answer_bytes`.
    answer_room: usize,
    /// The ids of the requests whose answers were not sent yet.
    ids: Mutex<BTreeSet<u64>>,
    /// How many bytes a get of this session usually finds. The estimate rises at once to the size of a larger
    /// answer, and falls slowly after that.
    usual: AtomicUsize,
    /// The error that ends the stream. `None` if the client has ended it.
    end: Mutex<Option<Status>>,
}

impl<H: KvHandler> Drop for StreamSession<H> {
    fn drop(&mut self) {
        self.node.metrics().sessions.dec();
    }
}

/// Waits until a limit has room for `bytes` bytes, and takes them. If the limit itself is smaller, takes all
/// of it.
async fn take(room: &Arc<Semaphore>, bytes: usize, all: usize) -> OwnedSemaphorePermit {
    let bytes = u32::try_from(bytes.min(all)).expect("a room has fewer bytes than 4 GiB");
    room.clone().acquire_many_owned(bytes).await.expect("a room is never closed")
}

/// A request whose answer was not sent yet, with its share of the limits. This object is dropped when the
/// answer is sent.
struct OpenRequest<H: KvHandler> {
    session: Arc<StreamSession<H>>,
    /// The id of the request. `None` if an earlier request with the same id has no answer yet.
    id: Option<u64>,
    _request: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
    /// Counts the bytes of the request until it has an answer.
    asked: Option<ClientBytes>,
    answer: Option<Found>,
}

/// The share of the limit on unread bytes that the result of a get takes.
struct Found {
    room: OwnedSemaphorePermit,
    _held: HeldParts,
}

impl Found {
    fn bytes(&self) -> usize {
        self.room.num_permits()
    }
}

fn signed(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

impl<H: KvHandler> OpenRequest<H> {
    /// Takes over the share of the limits that belongs to the answer, so that it is free only after the
    /// answer is sent.
    fn found(&mut self, found: Option<Found>) {
        let bytes = found.as_ref().map_or(0, Found::bytes);
        self.session.node.metrics().session_answer_bytes.inc_by(signed(bytes));
        self.answer = found;
    }
}

impl<H: KvHandler> Drop for OpenRequest<H> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.session.ids.lock().remove(&id);
        }
        let metrics = self.session.node.metrics();
        let bytes = self.answer.as_ref().map_or(0, Found::bytes);
        metrics.session_answer_bytes.dec_by(signed(bytes));
        metrics.session_requests.dec();
    }
}

impl<H: KvHandler> StreamSession<H> {
    /// Counts the bytes of a request. Waits until the limit of the client allows these bytes.
    async fn ask(&self, bytes: usize) -> Option<ClientBytes> {
        let client = self.client.as_ref()?;
        loop {
            match client.ask(bytes) {
                Some(asked) => return Some(asked),
                None => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Takes room for the value that a failed condition has found. Without room the request fails, as it has changed nothing.
    fn room_for_unmet(&self, bytes: usize) -> Result<Option<Found>, Failure> {
        if bytes == 0 {
            return Ok(None);
        }
        let needed = u32::try_from(bytes.min(self.answer_room)).expect("a room has fewer bytes than 4 GiB");
        let room = self.answer_bytes.clone().try_acquire_many_owned(needed);
        let room = room.map_err(|_| Failure::early(Cause::Overloaded(RETRY_DELAY)))?;
        Ok(Some(Found { room, _held: self.hold(bytes)? }))
    }

    /// Counts the bytes that a get has found as unread by the client.
    fn hold(&self, bytes: usize) -> Result<HeldParts, Failure> {
        hold_parts(&*self.node, self.client.as_ref(), bytes)
    }
}

type Answer<H> = (SessionResponse, OpenRequest<H>);

/// The stream of a session's answers, from which tonic reads.
pub struct Answers<H: KvHandler> {
    answers: mpsc::Receiver<Answer<H>>,
    session: Arc<StreamSession<H>>,
}

impl<H: KvHandler> Stream for Answers<H> {
    type Item = Result<SessionResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.answers.poll_recv(cx).map(|answer| match answer {
            // The request is dropped before its answer is sent. So its id can be used again as soon as the
            // client has the answer.
            Some((response, _held)) => Some(Ok(response)),
            None => self.session.end.lock().take().map(Err),
        })
    }
}

/// Begins a session of a client. The session reads requests from `incoming` until that stream ends, or until
/// the client reads no answers any more.
pub fn open<H, S>(node: Arc<H>, caller: Caller, client: Option<Arc<AdmittedCall>>, incoming: S) -> Answers<H>
where
    H: KvHandler,
    S: Stream<Item = Result<SessionRequest, Status>> + Send + Unpin + 'static,
{
    node.metrics().sessions.inc();
    let most = client.as_ref().map_or(usize::MAX, |client| client.client_bytes());
    let answer_room = SESSION_ANSWER_BYTES.min(most).max(1);
    let session = Arc::new(StreamSession {
        node,
        caller,
        client,
        requests: Arc::new(Semaphore::new(SESSION_REQUESTS)),
        bytes: Arc::new(Semaphore::new(SESSION_REQUEST_BYTES)),
        under_way: Arc::new(Semaphore::new(SESSION_WIDTH)),
        answer_bytes: Arc::new(Semaphore::new(answer_room)),
        answer_room,
        ids: Mutex::default(),
        usual: AtomicUsize::new(SESSION_GET_BYTES),
        end: Mutex::default(),
    });
    // The channel has room for the answer to each request that may be open, so sending an answer never waits.
    let (send, answers) = mpsc::channel(SESSION_REQUESTS);
    tokio::spawn(serve(session.clone(), incoming, send));
    Answers { answers, session }
}

async fn serve<H, S>(session: Arc<StreamSession<H>>, incoming: S, answers: mpsc::Sender<Answer<H>>)
where
    H: KvHandler,
    S: Stream<Item = Result<SessionRequest, Status>> + Unpin,
{
    let (session, answers) = (&session, &answers);
    let lapse = pin!(session.node.guard().lapse(&session.caller));
    let requests = stream::unfold((incoming, lapse), |(mut incoming, mut lapse)| async move {
        let request = tokio::select! {
            biased;
            () = answers.closed() => None,
            // After a panic the requests that were read still run to their end.
            request = AssertUnwindSafe(read(session, &mut incoming, &mut lapse)).catch_unwind() => request.ok().flatten(),
        };
        Some((request?, (incoming, lapse)))
    });
    let run = |(id, item, held)| {
        // A panic ends only its own request. `unconstrained` keeps tokio from pausing this task between two answers, so
        // answers that are ready are sent together.
        unconstrained(AssertUnwindSafe(answer(id, item, held, answers)).catch_unwind().map(drop))
    };
    requests.for_each_concurrent(None, run).await;
}

/// Reads the next request as soon as the limits have room for it. Returns `None` if no more requests may be read.
async fn read<H: KvHandler>(
    session: &Arc<StreamSession<H>>,
    incoming: &mut (impl Stream<Item = Result<SessionRequest, Status>> + Unpin),
    lapse: impl Future<Output = Failure>,
) -> Option<(u64, Result<ValidItem, Failure>, OpenRequest<H>)> {
    let request = take(&session.requests, 1, SESSION_REQUESTS).await;
    let message = tokio::select! {
        biased;
        failure = lapse => Err(convert::status(&failure)),
        message = incoming.next() => message?.map_err(|status| malformed::refusal(&status)),
    };
    let message = message.map_err(|status| *session.end.lock() = Some(status)).ok()?;
    let size = message.encoded_len();
    let bytes = take(&session.bytes, size, SESSION_REQUEST_BYTES).await;
    let asked = session.ask(size).await;
    let id = message.id;
    session.node.metrics().session_requests.inc();
    let is_new = session.ids.lock().insert(id);
    let held = OpenRequest {
        session: session.clone(),
        id: is_new.then_some(id),
        _request: request,
        _bytes: bytes,
        asked,
        answer: None,
    };
    let item = if is_new {
        batch::session_item(message.request, session.node.value_limit())
    } else {
        Err(Invalid::new("id", format!("is {id}, which is in flight on this stream")).into())
    };
    Some((id, item, held))
}

/// Carries out one request of a session, and sends its answer to the stream.
async fn answer<H: KvHandler>(
    id: u64,
    item: Result<ValidItem, Failure>,
    mut held: OpenRequest<H>,
    answers: &mpsc::Sender<Answer<H>>,
) {
    let session = held.session.clone();
    let outcome = match item {
        Err(failure) => Err(failure),
        Ok(Item::Write(request)) => {
            let done = ItemDone::of_write(&request);
            let _turn = tokio::select! {
                biased;
                () = answers.closed() => return,
                turn = take(&session.under_way, 1, SESSION_WIDTH) => turn,
            };
            let run = |timeout| session.node.write(&session.caller, request.clone().within(timeout));
            while_overloaded(request.timeout, run).await.and_then(|written| {
                held.found(session.room_for_unmet(written.bytes())?);
                Ok(done(written))
            })
        }
        Ok(Item::Get(request)) => {
            let (outcome, found) = tokio::select! {
                biased;
                () = answers.closed() => return,
                found = get(&session, request) => found,
            };
            held.found(found);
            outcome
        }
    };
    held.asked = None;
    // Sending fails only if the client has closed the stream, and then no one needs the answer.
    let _ = answers.send((batch::session_response(id, outcome), held)).await;
}

/// Repeats a request while the node is overloaded, until the time of the request is up. A request on a
/// session stream can wait, but a call of its own is refused at once. Each attempt gets only the time that is
/// left.
async fn while_overloaded<T, F: Future<Output = Result<T, Failure>>>(
    timeout: Duration,
    run: impl Fn(Duration) -> F,
) -> Result<T, Failure> {
    let began = tokio::time::Instant::now();
    loop {
        match run(timeout.saturating_sub(began.elapsed())).await {
            Err(Failure { cause: Cause::Overloaded(delay), text: None, applied: Applied::No, .. })
                if began.elapsed() + delay < timeout =>
            {
                tokio::time::sleep(delay).await;
            }
            done => return done,
        }
    }
}

/// Carries out a get as soon as the limits have room for its result.
async fn get<H: KvHandler>(
    session: &StreamSession<H>,
    request: Valid<GetRequest>,
) -> (ItemOutcome, Option<Found>) {
    let all = session.answer_room;
    let mut wanted = SESSION_GET_BYTES.max(session.usual.load(Ordering::Relaxed));
    let mut began = None;
    loop {
        let mut room = take(&session.answer_bytes, wanted, all).await;
        let turn = take(&session.under_way, 1, SESSION_WIDTH).await;
        let began = *began.get_or_insert_with(tokio::time::Instant::now);
        let run = |timeout| {
            let request = request.clone().within(timeout);
            async move {
                let expected = session
                    .client
                    .as_ref()
                    .map(|client| client.expect().ok_or(Cause::Overloaded(RETRY_DELAY)));
                let _expected = expected.transpose().map_err(Failure::early)?;
                session.node.get(&session.caller, request).await
            }
        };
        let done = match while_overloaded(request.timeout, run).await {
            Ok(done) => ItemDone::Get(done),
            Err(failure) => return (Err(failure), None),
        };
        drop(turn);
        let bytes = done.bytes();
        let usual = session.usual.load(Ordering::Relaxed);
        session.usual.store(bytes.max(usual - usual / 8), Ordering::Relaxed);
        let needed = bytes.min(all);
        let has = room.num_permits();
        let is_room = if needed <= has {
            drop(room.split(has - needed));
            true
        } else {
            let more = u32::try_from(needed - has).expect("a room has fewer bytes than 4 GiB");
            let more = session.answer_bytes.clone().try_acquire_many_owned(more);
            more.map(|more| room.merge(more)).is_ok()
        };
        if is_room {
            match session.hold(bytes) {
                Ok(held) => return (Ok(done), Some(Found { room, _held: held })),
                Err(failure) if began.elapsed() + RETRY_DELAY >= request.timeout => {
                    return (Err(failure), None);
                }
                // Other streams of the same client have so many unread bytes that there is no room for this
                // answer.
                Err(_) => {
                    drop((done, room));
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
        // The result is dropped, and its share of the limits is free again. A waiting request must not hold
        // room that other requests wait for.
        wanted = needed;
    }
}

#[cfg(test)]
#[path = "session_tests.rs"]
mod tests;
