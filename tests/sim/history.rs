//! What clients did and which answers they got, in the order in which the simulation ran it.
//!
//! This order is a real-time order, because the simulation runs one host at a time. If an operation began
//! after another one had ended, its client could have known the result of the other one.
//!
//! A finished scan is stored as one `Scan` for the whole, and one `Seen` for each key that it could have
//! found.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use quoral::types::ids::NodeId;
use quoral::types::policy::Conflicts;

/// The position of an event in the order of all events.
pub type Seq = u64;

/// A written value. Each value is written only once. 0 is never written.
pub type Value = u64;

/// A keyspace of a scenario.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Space {
    /// The name.
    pub name: String,
    /// How conflicts are resolved.
    pub conflicts: Conflicts,
    /// The number of replicas of each key.
    pub n: u8,
    /// The number of answers that a get waits for, if the request does not say.
    pub r: u8,
    /// The number of acknowledgements that a write waits for, if the request does not say.
    pub w: u8,
    /// Whether fallbacks may take writes for home replicas.
    pub sloppy: bool,
}

impl fmt::Display for Space {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sloppy = if self.sloppy { " sloppy" } else { "" };
        write!(f, "{} {} n={} r={} w={}{sloppy}", self.name, self.conflicts, self.n, self.r, self.w)
    }
}

/// What an operation does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Writes a value.
    Put(Value),
    /// Writes a tombstone.
    Delete,
    /// Reads.
    Get,
    /// Reads the whole keyspace.
    Scan,
    /// What a scan found for this key.
    Seen,
}

/// How an operation ended, as the client sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// There is no answer yet, or there never will be.
    Waiting,
    /// The write was acknowledged. This is its stamp.
    Wrote(u64),
    /// The read found these values, each with its stamp. The number at the end is the stamp of the context,
    /// or 0 if there is no context. A scan returns nothing for a key that it does not find, so then this
    /// stamp is `None`.
    Read(Vec<(Value, u64)>, Option<u64>),
    /// The operation surely changed nothing. With the error code.
    Refused(String),
    /// The operation may have changed something. With the error code.
    Unknown(String),
    /// There was no answer within the deadline and the client's extra time.
    Late,
}

/// One operation.
#[derive(Debug, Clone)]
pub struct Op {
    /// The number of the client.
    pub client: usize,
    /// The node that got the request.
    pub node: usize,
    /// The keyspace.
    pub space: Arc<Space>,
    /// The key; empty for a scan.
    pub key: String,
    /// What the operation does.
    pub action: Action,
    /// The number of answers or acknowledgements that it waits for.
    pub level: u8,
    /// Whether this is a write with a request id. It may have been sent several times.
    pub named: bool,
    /// The session of the operation, if any. It has the same number as the client.
    pub session: Option<usize>,
    /// For an item of a batch: the number of the batch, and the position in it. Items of one key run in
    /// order.
    pub batch: Option<(usize, usize)>,
    /// For a write: the values that its context had seen.
    pub covers: BTreeSet<Value>,
    /// How long the node had for the request, in milliseconds.
    pub timeout_ms: u64,
    /// When the operation began.
    pub begin: Seq,
    /// When the operation began, in simulated milliseconds.
    pub began_ms: u64,
    /// When the answer arrived. `Seq::MAX` if it never did.
    pub end: Seq,
    /// When the answer arrived, in simulated milliseconds.
    pub ended_ms: u64,
    /// The answer.
    pub outcome: Outcome,
    /// The node that made the acknowledged version, if the context shows it.
    pub made_by: Option<NodeId>,
    /// The time to live that a put asked for, in milliseconds.
    pub ttl_ms: Option<u64>,
    /// Whether the answer to a write said that it lacks the guarantees of an ordinary quorum.
    pub is_sloppy: bool,
}

impl Op {
    /// Whether the operation reads.
    pub fn is_read(&self) -> bool {
        !matches!(self.action, Action::Put(_) | Action::Delete)
    }

    /// Whether it is a write that changed something, or may have.
    pub fn may_have_written(&self) -> bool {
        !self.is_read() && !matches!(self.outcome, Outcome::Refused(_))
    }

    /// Whether it is an acknowledged write.
    pub fn is_acked(&self) -> bool {
        matches!(self.outcome, Outcome::Wrote(_))
    }

    /// The values that the operation read. Empty if it read nothing or is a write.
    pub fn values(&self) -> &[(Value, u64)] {
        match &self.outcome {
            Outcome::Read(values, _) => values,
            _ => &[],
        }
    }

    /// Whether the operation is a read that succeeded.
    pub fn has_read(&self) -> bool {
        matches!(self.outcome, Outcome::Read(..))
    }

    /// Whether it read this value.
    pub fn found(&self, value: Value) -> bool {
        // The values are sorted.
        self.values().binary_search_by_key(&value, |(read, _)| *read).is_ok()
    }

    /// The stamp in the answer.
    pub fn stamp(&self) -> Option<u64> {
        match &self.outcome {
            Outcome::Wrote(stamp) => Some(*stamp),
            Outcome::Read(_, stamp) => *stamp,
            _ => None,
        }
    }

    /// Whether this operation ended before another one began. The items of a batch have the times of the
    /// whole batch, but the items of one key run in order.
    pub fn is_before(&self, other: &Op) -> bool {
        let same = matches!((self.batch, other.batch), (Some((a, i)), Some((b, j))) if a == b && i < j);
        self.end < other.begin || (same && self.key == other.key && self.space == other.space)
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Op { client, node, space, key, action, level, outcome, began_ms, ended_ms, .. } = self;
        let client = client + 1;
        let node = node + 1;
        let letter = if self.is_read() { 'r' } else { 'w' };
        match self.end {
            Seq::MAX => write!(f, "{began_ms} ms on")?,
            _ => write!(f, "{began_ms}-{ended_ms} ms")?,
        }
        write!(f, " c{client} at n{node} {}/{key} {action:?} {letter}={level}", space.name)?;
        if !self.covers.is_empty() {
            write!(f, " over {:?}", self.covers)?;
        }
        if let Some(ttl_ms) = self.ttl_ms {
            write!(f, " ttl={ttl_ms}")?;
        }
        write!(f, " -> {outcome:?}{}", if self.is_sloppy { " sloppy" } else { "" })
    }
}

/// A keyspace that a client asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Creation {
    /// When the answer arrived, in simulated milliseconds.
    pub at_ms: u64,
    /// The keyspace that the client wanted.
    pub space: Space,
    /// The id, if the keyspace was created.
    pub made: Option<u32>,
}

/// A change that a client wants for the keyspace that is created again and again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    /// Create the keyspace.
    Create,
    /// Set its quorums `r` and `w`.
    Update(u8, u8),
    /// Drop it.
    Drop,
}

/// A change of this keyspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The change that the client wants.
    pub kind: ChangeKind,
    /// When the request began.
    pub begin: Seq,
    /// When the answer arrived. `Seq::MAX` if the outcome is unknown.
    pub end: Seq,
    /// The id of the changed keyspace, if the change succeeded.
    pub done: Option<u32>,
}

/// All operations, with one line of text for each event.
#[derive(Default)]
pub struct History {
    ops: Vec<Op>,
    creations: Vec<Creation>,
    changes: Vec<Change>,
    /// One line for each event.
    trace: Vec<String>,
    /// What the scenario did, with the time in milliseconds.
    notes: Vec<(u64, String)>,
    seq: Seq,
    next_value: Value,
    /// The number of items in the largest batch.
    batch_items: usize,
}

/// The history, shared by all clients. Cheap to clone.
#[derive(Clone, Default)]
pub struct Recorder(Arc<Mutex<History>>);

impl Recorder {
    fn lock(&self) -> MutexGuard<'_, History> {
        self.0.lock().expect("no panic while it is held")
    }

    /// A new value, which was never written before.
    pub fn new_value(&self) -> Value {
        let mut history = self.lock();
        history.next_value += 1;
        history.next_value
    }

    /// Records that an operation begins, and sets its `begin`. Returns the number of the operation.
    pub fn begin(&self, mut op: Op) -> usize {
        let mut history = self.lock();
        history.seq += 1;
        op.begin = history.seq;
        let Op { client, node, space, key, action, began_ms, .. } = &op;
        let line = format!("{began_ms} c{} n{} {}/{key} {action:?}", client + 1, node + 1, space.name);
        history.trace.push(line);
        history.ops.push(op);
        history.ops.len() - 1
    }

    /// Records that a write has a request id.
    pub fn named(&self, number: usize) {
        self.lock().ops[number].named = true;
    }

    /// Records that the answer to a write says `sloppy`.
    pub fn sloppy(&self, number: usize) {
        self.lock().ops[number].is_sloppy = true;
    }

    /// Records that an operation is an item of a batch.
    pub fn in_batch(&self, number: usize, batch: usize, place: usize) {
        let mut history = self.lock();
        history.ops[number].batch = Some((batch, place));
        history.batch_items = history.batch_items.max(place + 1);
    }

    /// The most items that any call has had so far. A call that is no batch has one.
    pub fn most_items(&self) -> usize {
        self.lock().batch_items.max(1)
    }

    /// The bytes of the longest value so far. Values are written as decimal numbers.
    pub fn value_bytes(&self) -> usize {
        self.lock().next_value.max(1).ilog10() as usize + 1
    }

    /// Records which node made the version of a write that is about to end.
    pub fn made_by(&self, number: usize, node: Option<NodeId>) {
        self.lock().ops[number].made_by = node;
    }

    /// Records that an operation ended.
    pub fn end(&self, number: usize, now_ms: u64, outcome: Outcome) {
        let mut history = self.lock();
        history.seq += 1;
        let seq = history.seq;
        let op = &mut history.ops[number];
        (op.end, op.ended_ms, op.outcome) = (seq, now_ms, outcome);
        let line = format!("{now_ms} {op}");
        history.trace.push(line);
    }

    /// Records what a finished scan found for one key.
    pub fn seen(&self, scan: usize, key: &str, outcome: Outcome) {
        let mut history = self.lock();
        let op = Op { key: key.into(), action: Action::Seen, outcome, ..history.ops[scan].clone() };
        history.trace.push(format!("{} {op}", op.ended_ms));
        history.ops.push(op);
    }

    /// Records the answer to the creation of a keyspace.
    pub fn created(&self, creation: Creation) {
        let mut history = self.lock();
        history.trace.push(format!("{} {:?}", creation.at_ms, creation));
        history.creations.push(creation);
    }

    /// The position of the latest event.
    pub fn seq(&self) -> Seq {
        self.lock().seq
    }

    /// Records that a change of the keyspace begins. Returns the number of the change.
    pub fn change(&self, now_ms: u64, kind: ChangeKind) -> usize {
        let mut history = self.lock();
        history.seq += 1;
        let begin = history.seq;
        history.trace.push(format!("{now_ms} {kind:?}"));
        history.changes.push(Change { kind, begin, end: Seq::MAX, done: None });
        history.changes.len() - 1
    }

    /// Records that a change ended: with the id of the keyspace, or with `None` if it surely did not happen.
    pub fn changed(&self, now_ms: u64, number: usize, done: Option<u32>) {
        let mut history = self.lock();
        history.seq += 1;
        let seq = history.seq;
        let change = &mut history.changes[number];
        (change.end, change.done) = (seq, done);
        let line = format!("{now_ms} {change:?}");
        history.trace.push(line);
    }

    /// All changes so far.
    pub fn changes(&self) -> Vec<Change> {
        self.lock().changes.clone()
    }

    /// Records something that the scenario did.
    pub fn note(&self, now_ms: u64, text: &str) {
        let mut history = self.lock();
        history.trace.push(format!("{now_ms} {text}"));
        history.notes.push((now_ms, text.to_owned()));
    }

    /// All operations so far, in the order in which they began.
    pub fn ops(&self) -> Vec<Op> {
        let mut ops = self.lock().ops.clone();
        ops.sort_by_key(|op| op.begin);
        ops
    }

    /// All keyspaces that clients asked for.
    pub fn creations(&self) -> Vec<Creation> {
        self.lock().creations.clone()
    }

    /// What the scenario did so far.
    pub fn notes(&self) -> Vec<(u64, String)> {
        self.lock().notes.clone()
    }

    /// All events so far.
    pub fn trace(&self) -> Vec<String> {
        self.lock().trace.clone()
    }
}

/// A short hash of a trace.
pub fn digest(trace: &[String]) -> String {
    let mut hasher = blake3::Hasher::new();
    for line in trace {
        hasher.update(line.as_bytes()).update(b"\n");
    }
    hasher.finalize().to_hex()[..16].to_string()
}
