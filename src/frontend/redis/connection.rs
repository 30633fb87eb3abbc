//! Reads the commands of one connection, and writes their replies.
//!
//! Rules:
//! 1. No more commands begin while the client has too many unread bytes, so such a client blocks only itself. Reading goes on into a
//!    [`Backlog`], because many clients send a whole pipeline before they read. If that is stuck too, all commands are refused until
//!    the client has read all replies. The last reply is held back for [`TAIL_WITHIN`], because the end of the pipeline may still be on
//!    its way. So each command gets a reply, and those that have run are the first of their pipeline, unless its end comes even later.
//! 2. The connection is closed if a command or a large transaction stays incomplete for [`TIMEOUT_MAX`], if replies wait and the client
//!    neither reads nor sends for [`TAKEN_WITHIN`], or if a required login takes [`LOGIN_WITHIN`]. An idle connection stays open.
//! 3. Commands that have started run to completion, even if the connection is closed meanwhile. Those in the backlog of a client
//!    that has gone never start, because they could overwrite what that client writes on its next connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, sleep_until, timeout};

use super::backlog::{Backlog, Received};
use super::parser::{Parser, ProtocolError};
use super::pipeline::{Done, Pipeline};
use super::scope::{Scope, Server, error_of};
use super::session::{RedisSession, Work};
use super::task::Task;
use crate::api::HeldBytes;
use crate::frontend::admission::{AdmittedCall, ClientBytes, ClientId, hold, overloaded};
use crate::frontend::grpc::goaway::GoAway;
use crate::net::permit::ConnectionPermit;
use crate::net::transport::Connection;
use crate::redis::reply::Reply;
use crate::types::limits::{LOGIN_WITHIN, TAKEN_WITHIN, TIMEOUT_MAX};
use crate::version::cas::program::weight;

/// The minimum free space in the input buffer before a read, in bytes.
const READ_BYTES: usize = 4 << 10;
/// A connection may buffer this many bytes in each direction before admission control counts them.
const FREE_BYTES: usize = 64 << 10;
/// For this long after the last reply, input is read and discarded. Closing with unread bytes resets the connection, and the
/// client would not learn the reason.
const LINGER: Duration = Duration::from_secs(1);
/// How long the last error of a refused pipeline is held back (rule 1). When the client begins to read, its last
/// commands may still be in the socket buffers. They must be refused too, or they would run after a gap.
const TAIL_WITHIN: Duration = Duration::from_secs(1);
const TOO_LONG: &str = "ERR the pipeline is too large for a client that reads no replies while it sends, so this command was not run: \
    split the pipeline, or raise limits.bytes_in_flight";

/// The replies that wait for the client.
#[derive(Default)]
struct Output {
    bytes: BytesMut,
    /// The bytes that were added since the buffer was empty.
    added: usize,
    /// Those of them that `held` does not count.
    uncounted: usize,
    held: Vec<HeldBytes>,
    /// The connection is closed if the client neither reads nor sends until then. `None` if all replies are sent.
    deadline: Option<Instant>,
}

impl Output {
    fn add(&mut self, Done { replies, held }: Done) {
        self.bytes.extend_from_slice(&replies);
        self.added += replies.len();
        self.uncounted += if held.is_some() { 0 } else { replies.len() };
        self.held.extend(held);
        self.deadline.get_or_insert_with(|| Instant::now() + TAKEN_WITHIN);
    }

    /// Sends some bytes. Replies for a client that has gone are thrown away, and then this returns true.
    async fn send(&mut self, writer: &mut (impl AsyncWrite + Unpin)) -> bool {
        let is_gone =
            !self.bytes.is_empty() && matches!(writer.write_buf(&mut self.bytes).await, Ok(0) | Err(_));
        if is_gone {
            self.bytes.clear();
        }
        self.deadline = Some(Instant::now() + TAKEN_WITHIN);
        if self.bytes.is_empty() {
            let _ = writer.flush().await;
            let small = Some(std::mem::take(&mut self.bytes))
                .filter(|_| self.held.is_empty() && self.uncounted <= READ_BYTES);
            *self = Output { bytes: small.unwrap_or_default(), ..Output::default() };
        }
        is_gone
    }
}

struct Client {
    session: RedisSession,
    permit: Option<ConnectionPermit>,
    call: Arc<AdmittedCall>,
    /// Counts incoming bytes by IP address. Otherwise a program could multiply its quota by opening more connections.
    sender: Arc<AdmittedCall>,
    arriving: Option<ClientBytes>,
    input: BytesMut,
    parser: Parser,
    /// The deadline for the rest of a partly received command.
    frame_deadline: Option<Instant>,
    /// A task that has not begun, with its bytes. Later commands may still be merged into it.
    next: Option<(Arc<Scope>, Task, usize)>,
    pipeline: Pipeline,
    output: Output,
    /// While commands are refused by rule 1, the number of those whose errors are not in the pipeline yet. It takes no memory to
    /// count them, however many the client sends.
    refused: Option<u64>,
    /// When the last of those errors may be sent. It is set when all the others are written to the socket.
    tail_deadline: Option<Instant>,
    /// Whether no more commands are taken.
    is_ending: bool,
}

impl Client {
    /// Starts the commands that have arrived. Returns true if it needs more input to go on.
    fn take_commands(&mut self) -> bool {
        let mut wants_input = false;
        while !self.is_ending && !wants_input && (self.refused.is_some() || self.has_room()) {
            match self.parser.next(&mut self.input, self.session.limits()) {
                Ok(Some(frame)) if self.refused.is_some() => {
                    self.frame_deadline = None;
                    self.session.pass_over(&frame);
                    self.refused = self.refused.map(|count| count + 1);
                }
                Ok(Some(frame)) => {
                    self.frame_deadline = None;
                    let bytes = frame.as_deref().map_or(0, weight) + self.session.queued_bytes();
                    let work = self.session.handle(frame);
                    self.begin(work, bytes);
                }
                Ok(None) => wants_input = true,
                Err(ProtocolError(why)) => {
                    self.begin(Work::Last(Reply::error(format!("ERR Protocol error: {why}"))), 0)
                }
            }
        }
        self.arriving = None;
        let arriving = self.parser.kept() + self.session.queued_bytes();
        if arriving > FREE_BYTES && !self.is_ending {
            self.arriving = self.sender.arrive(arriving);
            if self.arriving.is_none() {
                self.session.spoil();
                // A small command is kept, because it may be the `EXEC` that ends the transaction.
                if self.parser.kept() > FREE_BYTES && self.parser.skip() {
                    match &mut self.refused {
                        Some(count) => *count += 1,
                        None => self.begin(Work::Reply(error_of(&overloaded())), 0),
                    }
                }
            }
        }
        if self.pipeline.is_empty() || !self.is_next_alone() {
            self.begin_next();
        }
        let awaits_tail = !self.is_ending && self.tail_deadline.is_none_or(|end| Instant::now() < end);
        while self.refused > Some(u64::from(awaits_tail)) && self.has_room() {
            self.refused = self.refused.map(|count| count - 1);
            self.begin(Work::Reply(Reply::error(TOO_LONG)), 0);
        }
        wants_input && !self.is_ending
    }

    fn note(&mut self, received: Received) {
        match received {
            Received::Bytes => {
                self.output.deadline = self.output.deadline.map(|_| Instant::now() + TAKEN_WITHIN)
            }
            Received::End => self.is_ending = true,
            Received::Stuck => self.refused = Some(0),
        }
    }

    /// Must be called when no input waits, and all replies in the pipeline are sent. If the last error of a refused
    /// pipeline is still held back, returns the time at which it may be sent. Otherwise commands are accepted again.
    fn note_caught_up(&mut self) -> Option<Instant> {
        if self.refused > Some(0) {
            return Some(*self.tail_deadline.get_or_insert_with(|| Instant::now() + TAIL_WITHIN));
        }
        (self.refused, self.tail_deadline) = (None, None);
        None
    }

    fn is_next_alone(&self) -> bool {
        matches!(self.next, Some((_, Task::Alone(..), _)))
    }

    fn has_room(&mut self) -> bool {
        let node = &*self.session.scope.server.node;
        if self.output.uncounted > FREE_BYTES
            && !self.session.is_stranger
            && let Ok(held) = hold(node, Some(&self.call), self.output.uncounted)
        {
            self.output.held.push(held);
            self.output.uncounted = 0;
        }
        // The other half of the quota is for the commands in progress. A write whose reply finds no room ends as `UNKNOWN`.
        let is_read_enough =
            self.output.added <= self.call.client_bytes() / 2 && self.output.uncounted <= FREE_BYTES;
        is_read_enough && self.pipeline.has_room() && !self.is_next_alone()
    }

    fn begin(&mut self, work: Work, bytes: usize) {
        if !self.session.is_stranger {
            self.permit.take().inspect(ConnectionPermit::keep);
        }
        self.is_ending |= matches!(work, Work::Last(_));
        match work {
            Work::Reply(reply) | Work::Last(reply) => {
                self.begin_next();
                self.pipeline.push_reply(reply.to_bytes(self.session.scope.protocol));
            }
            Work::Task(task) => {
                // Both tasks have the same scope: a command that changes it is a `Work::Reply`, which starts the waiting task.
                let unmerged = match &mut self.next {
                    Some((_, earlier, sum)) => earlier.merge(task).or_else(|| {
                        *sum += bytes;
                        None
                    }),
                    None => Some(task),
                };
                if let Some(task) = unmerged {
                    self.begin_next();
                    self.next = Some((self.session.scope.clone(), task, bytes));
                }
            }
        }
    }

    fn begin_next(&mut self) {
        if let Some((scope, task, bytes)) = self.next.take() {
            self.pipeline.push_task(scope, task, bytes);
        }
    }

    /// The earliest deadline at which the connection is closed. The deadline for a login is not included.
    fn deadline(&mut self, wants_input: bool) -> Option<Instant> {
        let is_arriving =
            wants_input && (self.parser.is_inside() || !self.input.is_empty() || self.arriving.is_some());
        self.frame_deadline =
            is_arriving.then(|| self.frame_deadline.unwrap_or_else(|| Instant::now() + TIMEOUT_MAX));
        self.frame_deadline.into_iter().chain(self.output.deadline).min()
    }
}

/// Receives bytes into `input`, or into the backlog if the parser can't take any.
async fn receive(
    reader: &mut (impl AsyncRead + Unpin),
    backlog: &mut Backlog,
    input: Option<&mut BytesMut>,
) -> Received {
    let Some(input) = input else { return backlog.fill(reader).await };
    // A buffer that has grown for a large command is freed.
    if input.is_empty() && input.try_reclaim(FREE_BYTES) {
        *input = BytesMut::new();
    }
    input.reserve(READ_BYTES);
    backlog.take(reader, input).await
}

/// Serves a connection until it ends. `id` is its number.
pub async fn serve(connection: Connection, server: Arc<Server>, id: i64, go_away: GoAway) {
    let Connection { stream, caller, permit } = connection;
    let call = server.admission.enter_stream(ClientId::of_connection(&caller));
    // The backlogs of an IP address count apart from its arriving commands, so that a full one makes no other connection fail.
    let mut backlog = Backlog::new(
        server.admission.enter_stream(ClientId::Replies(caller.address.ip(), caller.behind_balancer)),
    );
    let mut client = Client {
        sender: server.admission.enter_stream(ClientId::of_machine(&caller)),
        session: RedisSession::new(Scope { server, caller, database: 0, protocol: Default::default() }, id),
        permit,
        pipeline: Pipeline::new(call.clone()),
        call,
        arriving: None,
        input: BytesMut::new(),
        parser: Parser::default(),
        frame_deadline: None,
        next: None,
        output: Output::default(),
        refused: None,
        tail_deadline: None,
        is_ending: false,
    };
    let (mut reader, mut writer) = tokio::io::split(stream);
    let mut open = go_away.open();
    let mut must_go_away = Box::pin(open.must_go_away());
    let login_deadline = Instant::now() + LOGIN_WITHIN;
    loop {
        let wants_input = client.take_commands();
        let is_sent = client.output.deadline.is_none();
        if is_sent {
            client.pipeline.note_sent();
        }
        let is_answered = is_sent && client.pipeline.is_empty();
        if is_answered && client.is_ending {
            break;
        }
        let tail_deadline = if is_answered && backlog.is_empty() { client.note_caught_up() } else { None };
        let may_read = wants_input || !(is_sent || client.is_ending || client.session.is_stranger);
        let deadline =
            if client.session.is_stranger { Some(login_deadline) } else { client.deadline(wants_input) };
        if client.session.is_stranger && Instant::now() >= login_deadline {
            break;
        }
        tokio::select! {
            biased;
            Some(done) = client.pipeline.next() => client.output.add(done),
            is_gone = client.output.send(&mut writer), if !is_sent => client.is_ending |= is_gone && !backlog.is_empty(),
            () = &mut must_go_away, if !client.is_ending => client.is_ending = true,
            received = receive(&mut reader, &mut backlog, wants_input.then_some(&mut client.input)), if may_read => client.note(received),
            () = async { sleep_until(tail_deadline.unwrap_or(login_deadline)).await }, if tail_deadline.is_some() => {}
            () = async { sleep_until(deadline.unwrap_or(login_deadline)).await }, if deadline.is_some() => break,
        }
    }
    client.output = Output::default();
    loop {
        client.pipeline.note_sent();
        let Some(_unsent) = client.pipeline.next().await else { break };
    }
    drop(must_go_away);
    drop((open, client, backlog));
    let linger = async {
        writer.shutdown().await?;
        tokio::io::copy(&mut reader, &mut tokio::io::sink()).await
    };
    let _ = timeout(LINGER, linger).await;
}
