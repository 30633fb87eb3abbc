//! Finds the task that coordinates a key here, and keeps its head start when the task ends.
//!
//! Invariants:
//! 1. A key has one task at most, and no command is sent to a task that has ended.
//! 2. The head starts take about twice `CAS_HEAD_START_BYTES` at most. Losing one costs only a round trip.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

use crate::node::host::inbox::{Inbox, InboxSender, inbox};
use crate::node::host::trace::Trace;
use crate::quorum::cas::messages::{Decision, HeadStart, Poll, Response};
use crate::replica::promises::KeyHash;
use crate::types::error::Failure;
use crate::types::ids::NodeId;
use crate::types::limits::CAS_HEAD_START_BYTES;
use crate::types::time::Mono;
use crate::version::cas::command::Command;

/// The memory of a head start without its value and receipts, in bytes.
const ENTRY_BYTES: usize = 384;

pub(super) struct Waiter {
    pub reply: oneshot::Sender<Result<Decision, Failure>>,
    pub trace: Trace,
}

pub(super) enum Message {
    /// With its deadline.
    Command(Command, Mono, Waiter),
    Heard(Poll, NodeId, Response),
    /// With the reason, if the replica gave one.
    Failed(Poll, NodeId, Option<String>),
    /// The replica has a cluster map with a later epoch.
    Moved(Poll, NodeId),
}

/// What a new task begins with.
pub(super) struct Opened {
    pub inbox: Inbox<Message>,
    pub sender: InboxSender<Message>,
    pub head_start: Option<HeadStart>,
}

/// The keys that this node coordinates.
#[derive(Default)]
pub struct Queues {
    open: BTreeMap<KeyHash, InboxSender<Message>>,
    young: BTreeMap<KeyHash, HeadStart>,
    old: BTreeMap<KeyHash, HeadStart>,
    young_bytes: usize,
}

fn bytes_of(head: &HeadStart) -> usize {
    ENTRY_BYTES + head.base.as_ref().map_or(0, |base| base.register.payload.bytes() + base.receipts.bytes())
}

impl Queues {
    /// If the key has no task yet, the caller must start one with the result.
    pub(super) fn send(&mut self, key: KeyHash, message: Message) -> Option<Opened> {
        if let Some(sender) = self.open.get(&key) {
            sender.send(message);
            return None;
        }
        let (sender, inbox) = inbox();
        sender.send(message);
        self.open.insert(key, sender.clone());
        let young = self.young.remove(&key).inspect(|head| self.young_bytes -= bytes_of(head));
        Some(Opened { inbox, sender, head_start: young.or_else(|| self.old.remove(&key)) })
    }

    /// The task must have found its inbox empty under the same lock.
    pub(super) fn close(&mut self, key: KeyHash, head_start: Option<HeadStart>) {
        self.open.remove(&key);
        let Some(head) = head_start.filter(|head| bytes_of(head) <= CAS_HEAD_START_BYTES) else { return };
        if self.young_bytes + bytes_of(&head) > CAS_HEAD_START_BYTES {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += bytes_of(&head);
        self.young.insert(key, head);
    }
}
