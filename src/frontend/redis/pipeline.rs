//! The commands of one connection that are in progress.
//!
//! Rules:
//! 1. Replies leave in the order of their commands.
//! 2. A task begins when the earlier ones with any of its keys have ended. Others run at the same time, because some clients share
//!    one connection among all their threads. With `redis.ordered_pipelines`, a task waits for all earlier ones.
//! 3. A large reply counts as unread until its client has it (`src/frontend/admission.rs`). If admission refuses a read's reply, the
//!    read runs again when all earlier replies are sent. So a long pipeline of large values is slow, but does not fail.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{oneshot, watch};

use super::scope::{Scope, error_of};
use super::several::WIDTH;
use super::task::Task;
use crate::api::HeldBytes;
use crate::frontend::admission::{AdmittedCall, hold};
use crate::net::transport::BoxFuture;

/// How many keys and bytes of one connection are in progress before it reads no more commands. One command is always taken.
const WINDOW: usize = 128;
const WINDOW_BYTES: usize = 4 << 20;
/// The most scripts of one connection that are in progress. Those of other clients may have to wait for all of them.
const SLOW_TASKS: usize = 8;
/// Admission counts a reply of this many bytes at once. Smaller ones are counted together, when many wait for their client.
const COUNTED_BYTES: usize = 4 << 10;

/// The encoded replies of one task.
pub struct Done {
    pub replies: Bytes,
    pub held: Option<HeldBytes>,
}

/// The part of the window that a task takes.
#[derive(Clone, Copy, Default)]
struct Share {
    keys: usize,
    bytes: usize,
}

/// Runs the tasks of one connection concurrently, and returns their replies in order.
pub struct Pipeline {
    call: Arc<AdmittedCall>,
    running: FuturesOrdered<BoxFuture<'static, (Done, Share)>>,
    taken: Share,
    /// For each key, a channel that closes when the latest task on that key ends.
    ends: BTreeMap<Bytes, oneshot::Receiver<()>>,
    begun: u64,
    /// The number of tasks whose replies were written to the socket.
    sent: watch::Sender<u64>,
}

impl Pipeline {
    /// `call` counts the unread replies of the connection.
    pub fn new(call: Arc<AdmittedCall>) -> Pipeline {
        let (running, taken, ends, sent) = Default::default();
        Pipeline { call, running, taken, ends, begun: 0, sent }
    }

    /// Whether all replies were taken.
    pub fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Whether another command may begin.
    pub fn has_room(&self) -> bool {
        self.taken.keys < WINDOW && self.taken.bytes < WINDOW_BYTES
    }

    /// Adds a reply that is known already.
    pub fn push_reply(&mut self, replies: Bytes) {
        let share = Share { keys: 1, bytes: replies.len() };
        self.push(share, Box::pin(std::future::ready((Done { replies, held: None }, share))));
    }

    /// Begins a task whose commands had this many bytes.
    pub fn push_task(&mut self, scope: Arc<Scope>, task: Task, bytes: usize) {
        if self.ends.len() > 2 * WINDOW {
            self.ends.retain(|_, end| end.try_recv() == Err(TryRecvError::Empty));
        }
        let (mut earlier, mut own) = (Vec::new(), Vec::new());
        // Tasks that all have the same key run one after the other.
        let same_key = Bytes::new();
        let keys = if scope.server.ordered_pipelines { [&same_key].into() } else { task.keys() };
        for key in keys {
            let (sender, end) = oneshot::channel();
            earlier.extend(self.ends.insert(key.clone(), end));
            own.push(sender);
        }
        let keys = match &task {
            Task::Alone(..) => WINDOW,
            // These collect many replies before any of them is counted.
            Task::Loose(_) | Task::Undecided(..) | Task::Atomic(..) => WIDTH,
            Task::Script(_) => WINDOW / SLOW_TASKS,
            Task::Program { program, .. } if program.is_slow() => {
                task.replies().clamp(WINDOW / SLOW_TASKS, WIDTH)
            }
            Task::EachKey(_, args) => args.len().min(WIDTH),
            Task::Watch(keys) => keys.len(),
            Task::Program { .. } | Task::Rename { .. } => 1,
        };
        let share = Share { keys, bytes };
        let (call, number, sent) = (self.call.clone(), self.begun, self.sent.subscribe());
        let run = async move {
            for end in earlier {
                // Nothing is ever sent. The channel closes when the earlier task ends.
                let _ = end.await;
            }
            let done = run_and_count(&scope, task, &call, number, sent).await;
            drop(own);
            (done, share)
        };
        self.push(share, Box::pin(run));
    }

    fn push(&mut self, share: Share, run: BoxFuture<'static, (Done, Share)>) {
        self.taken = Share { keys: self.taken.keys + share.keys, bytes: self.taken.bytes + share.bytes };
        self.begun += 1;
        self.running.push_back(run);
    }

    /// Runs the tasks until the oldest one ends. Returns `None` if there is none.
    pub async fn next(&mut self) -> Option<Done> {
        let (done, share) = self.running.next().await?;
        self.taken = Share { keys: self.taken.keys - share.keys, bytes: self.taken.bytes - share.bytes };
        if self.running.is_empty() {
            self.ends.clear();
        }
        Some(done)
    }

    /// Records that all replies which [`Pipeline::next`] has returned were written to the socket.
    pub fn note_sent(&self) {
        if !self.running.is_empty() {
            self.sent.send_replace(self.begun - self.running.len() as u64);
        }
    }
}

async fn run_and_count(
    scope: &Scope,
    task: Task,
    call: &Arc<AdmittedCall>,
    number: u64,
    mut sent: watch::Receiver<u64>,
) -> Done {
    let node = &*scope.server.node;
    let count = task.replies();
    let again = task.only_reads().then(|| task.clone());
    let mut replies = task.run(scope).await;
    if replies.len() < COUNTED_BYTES {
        return Done { replies, held: None };
    }
    let held = match (hold(node, Some(call), replies.len()), again) {
        (Ok(held), _) => Ok(held),
        (Err(failure), None) => Err(failure.in_doubt()),
        (Err(_), Some(task)) => {
            drop(replies);
            // The pipeline owns the sender and this task, so the wait can't fail.
            let _ = sent.wait_for(|sent| *sent >= number).await;
            replies = task.run(scope).await;
            // Only the node's limit applies. Later replies may fill this client's quota, and they can't be sent before this one.
            hold(node, None, replies.len())
        }
    };
    match held {
        Ok(held) => Done { replies, held: Some(held) },
        Err(failure) => {
            Done { replies: error_of(&failure).to_bytes(scope.protocol).repeat(count).into(), held: None }
        }
    }
}
