//! G6, G8, G9 and F13: sloppy writes are accepted, answers are true and arrive in time, and nothing grows
//! without limit.

use std::collections::BTreeMap;

use quoral::types::ids::NodeId;
use quoral::types::policy::Conflicts;

use super::Finding;
use crate::history::{Action, Op, Outcome, Value};

/// The time in which a node, or the link between a client and a node, was disturbed.
#[derive(Debug, Clone, Copy)]
pub struct Span {
    /// The node.
    pub node: usize,
    /// The client. `None` if the node was disturbed for all clients.
    pub client: Option<usize>,
    /// The beginning, in milliseconds.
    pub from: u64,
    /// The end, in milliseconds.
    pub to: u64,
}

/// The time in which messages between two nodes were disturbed.
#[derive(Debug, Clone, Copy)]
pub struct Cut {
    /// The two nodes.
    pub nodes: (usize, usize),
    /// The beginning, in milliseconds.
    pub from: u64,
    /// The end, in milliseconds.
    pub to: u64,
}

/// How long after a disturbance requests may still fail, because a broken connection is noticed late. A
/// keep-alive is sent after 400 ms, its answer may take 900 ms, and then a new connection is made.
const AFTERMATH_MS: u64 = 2_500;

/// What G8 says of a put that has a second version.
pub const GREATER_STAMP: &str = "read under a greater stamp than acknowledged";

/// Whether two coordinators may each have made a version of a put. Offers rule that out for a strict `lww` put.
fn may_have_two_stamps(put: &Op) -> bool {
    let has_offers = put.space.conflicts == Conflicts::Lww && 2 * put.level > put.space.n;
    put.space.sloppy || (put.named && !has_offers)
}

/// G8: a value that was read was written to the same key before the read ended, by a write that may have been
/// applied. It was applied only once.
pub fn g8_honest(ops: &[Op]) -> Vec<Finding> {
    let mut written: BTreeMap<Value, &Op> = BTreeMap::new();
    for op in ops {
        if let Action::Put(value) = op.action {
            written.insert(value, op);
        }
    }
    let mut wrong = Vec::new();
    for op in ops {
        let mut before = None;
        for (value, stamp) in op.values() {
            match written.get(value) {
                Some(put) if (&put.key, &put.space) != (&op.key, &op.space) => {
                    wrong.push(Finding::of("G8", "a value of another key", &[op, put]));
                }
                Some(put) if matches!(put.outcome, Outcome::Refused(_)) => {
                    wrong.push(Finding::of("G8", "surely not applied, and read (F30)", &[put, op]));
                }
                Some(put) if put.begin > op.end => {
                    wrong.push(Finding::of("G8", "read before it was written", &[op, put]));
                }
                Some(put)
                    if !may_have_two_stamps(put)
                        && matches!(put.outcome, Outcome::Wrote(own) if own < *stamp) =>
                {
                    wrong.push(Finding::of("G8", GREATER_STAMP, &[put, op]));
                }
                Some(_) => {}
                None => wrong.push(Finding::of("G8", "a value that nobody wrote", &[op])),
            }
            if before.replace(value) == Some(value) {
                wrong.push(Finding::of("G8", &format!("{value} was applied twice"), &[op]));
            }
        }
    }
    wrong
}

/// G8: every request had its answer in time, unless a fault of the network or a crash may have prevented it.
pub fn g8_deadlines(ops: &[Op], spans: &[Span], clients: usize) -> Vec<Finding> {
    let disturbed = |op: &Op| {
        op.client < clients
            && spans.iter().any(|span| {
                span.node == op.node
                    && span.client.is_none_or(|client| client == op.client)
                    && span.from <= op.ended_ms
                    && op.began_ms <= span.to + AFTERMATH_MS
            })
    };
    ops.iter()
        .filter(|op| matches!(op.outcome, Outcome::Late | Outcome::Waiting) && !disturbed(op))
        .map(|op| Finding::of("G8", &format!("no answer by the deadline of {} ms", op.timeout_ms), &[op]))
        .collect()
}

/// A sloppy write needs this time if some home replicas are silent. The coordinator waits for them first, and
/// may have forwarded the write to one of them before.
const SLOPPY_MS: u64 = 1_000;

/// G6: a sloppy write with enough time is accepted while its coordinator and `w - 1` other nodes are
/// undisturbed. `nodes` is the number of nodes.
///
/// There is one exception. The coordinator may have forwarded the write to a home replica that was disturbed
/// just then. If the link to it breaks, nobody knows whether the write was applied, and the client is told so at
/// once.
pub fn g6_writable(ops: &[Op], spans: &[Span], cuts: &[Cut], nodes: usize) -> Vec<Finding> {
    let refused = |op: &Op| match &op.outcome {
        Outcome::Refused(code) | Outcome::Unknown(code) => {
            code == "UNAVAILABLE" || code == "DEADLINE_EXCEEDED"
        }
        _ => false,
    };
    let is_disturbed = |node: usize, op: &Op| {
        let near = |span: &&Span| span.from <= op.ended_ms && op.began_ms <= span.to + AFTERMATH_MS;
        spans.iter().filter(near).any(|span| span.node == node)
    };
    let is_cut = |node: usize, op: &Op| {
        let near = |cut: &&Cut| cut.from <= op.ended_ms && op.began_ms <= cut.to + AFTERMATH_MS;
        cuts.iter().filter(near).any(|cut| [(node, op.node), (op.node, node)].contains(&cut.nodes))
    };
    // Not all nodes know a new keyspace at once.
    let is_known = |op: &Op| !op.space.name.starts_with("made-") && !op.space.name.starts_with("tenant-");
    let should_be_taken = |op: &&Op| {
        let there = (0..nodes).filter(|node| !is_disturbed(*node, op) && !is_cut(*node, op)).count();
        op.space.sloppy
            && is_known(op)
            && !op.is_read()
            && op.timeout_ms >= SLOPPY_MS
            && !is_disturbed(op.node, op)
            && there >= usize::from(op.level)
    };
    let is_in_doubt = |op: &Op| {
        let is_early = op.ended_ms < op.began_ms + op.timeout_ms;
        let any_disturbed = (0..nodes).any(|node| is_disturbed(node, op) || is_cut(node, op));
        matches!(op.outcome, Outcome::Unknown(_)) && is_early && any_disturbed
    };
    ops.iter()
        .filter(should_be_taken)
        .filter(|op| refused(op) && !is_in_doubt(op))
        .map(|op| {
            Finding::of(
                "G6",
                "a sloppy write was not accepted, although enough nodes were undisturbed",
                &[op],
            )
        })
        .collect()
}

/// A count that has a limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gauge {
    /// The node, and what is counted.
    pub name: String,
    /// The greatest value that was seen.
    pub most: usize,
    /// The limit.
    pub limit: usize,
    /// The value when no request is in progress.
    pub left: usize,
}

/// G9: no gauge passes its limit, and all are at zero when no request is in progress (F28).
pub fn g9_bounded(gauges: &[Gauge]) -> Vec<Finding> {
    let over = gauges.iter().filter(|gauge| gauge.most > gauge.limit);
    let left = gauges.iter().filter(|gauge| gauge.left > 0);
    let over = over.map(|gauge| Finding::new("G9", format!("over its limit: {gauge:?}")));
    over.chain(left.map(|gauge| Finding::new("G9", format!("not back at zero (F28): {gauge:?}")))).collect()
}

/// F13: if a coordinator acknowledged one write before another one began, the later write has the greater
/// stamp. This holds for any two keys, and over restarts. `coordinator` returns the coordinator of a write,
/// if it is known.
pub fn f13_stamps_grow(ops: &[Op], coordinator: impl Fn(&Op) -> Option<NodeId>) -> Vec<Finding> {
    let mut nodes: BTreeMap<NodeId, Vec<(u64, &Op)>> = BTreeMap::new();
    for op in ops.iter().filter(|op| op.is_acked()) {
        if let (Some(node), Some(stamp)) = (coordinator(op), op.stamp()) {
            nodes.entry(node).or_default().push((stamp, op));
        }
    }
    let mut wrong = Vec::new();
    for mut writes in nodes.into_values() {
        let mut by_end = writes.clone();
        by_end.sort_by_key(|(_, op)| op.end);
        writes.sort_by_key(|(_, op)| op.begin);
        let mut ended = by_end.into_iter().peekable();
        let mut greatest = None::<(u64, &Op)>;
        for (stamp, op) in writes {
            while let Some((before, earlier)) = ended.next_if(|(_, earlier)| earlier.end < op.begin) {
                if greatest.is_none_or(|(most, _)| before > most) {
                    greatest = Some((before, earlier));
                }
            }
            if let Some((_, earlier)) = greatest.filter(|(most, _)| stamp <= *most) {
                wrong.push(Finding::of("F13", "the stamps of a coordinator went back", &[earlier, op]));
            }
        }
    }
    wrong
}
