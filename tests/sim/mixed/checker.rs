//! Judges each read of a key by the values that it finds, for every policy and interface. It needs stamps only for sloppy writes.
//!
//! 1. A read finds only values that were put, by a put that was not refused.
//! 2. An acknowledged value is missing only if a write may have replaced it, or if its TTL has ended by the true time.
//! 3. A value that an acknowledged put or delete has replaced is not found again, however long ago that was.
//! 4. While all clocks are right, a value is not found after its TTL.
//!
//! In a sloppy keyspace only the reads after the faults are judged, because hints may be under way until then.

use quoral::types::policy::Conflicts;

use crate::check::{Finding, READER};
use crate::client::terms_of;
use crate::history::{Action, Op, Value};
use crate::index::promises::Write;
use crate::upkeep::SKEW_MS;

/// The names of the rules in findings.
pub const INVENTED: &str = "G8";
pub const LOST: &str = "G1";
pub const RETURNED: &str = "G5";
pub const OVERDUE: &str = "expiry";

/// The promises that hold only in some scenarios and keyspaces.
#[derive(Debug, Clone, Copy)]
pub struct Promises {
    /// A sloppy write is lost only if all `w` nodes that stored it lose their disks or leave the cluster. This many nodes do.
    pub lost_nodes: usize,
    /// Whether rule 4 holds. A wrong clock may delay expiry, and DynamoDB shows an item until its job has deleted it.
    pub expires_in_time: bool,
}

/// The operations of one key.
struct Key<'a> {
    ops: &'a [&'a Op],
    promises: Promises,
}

/// What is wrong with the operations of one key.
pub fn check(ops: &[&Op], promises: Promises) -> Vec<Finding> {
    let key = Key { ops, promises };
    let reads = ops.iter().filter(|op| op.has_read() && (!op.space.sloppy || op.client == READER));
    let mut wrong = Vec::new();
    for read in reads {
        wrong.extend(read.values().iter().filter_map(|(value, _)| key.judge_found(*value, read)));
        wrong.extend(key.writes().filter_map(|put| key.judge_missing(put, read)));
    }
    wrong
}

/// The earliest time at which a node may take the value of a put for expired. Right clocks differ a little too.
fn may_expire_ms(put: &Op) -> Option<u64> {
    put.ttl_ms.map(|ttl_ms| (put.began_ms + ttl_ms).saturating_sub(SKEW_MS))
}

impl Key<'_> {
    fn writes(&self) -> impl Iterator<Item = &Op> {
        self.ops.iter().copied().filter(|op| op.may_have_written())
    }

    fn is_durable(&self, write: &Op) -> bool {
        write.is_acked() && (!write.is_sloppy || usize::from(write.level) > self.promises.lost_nodes)
    }

    fn judge_found(&self, value: Value, read: &Op) -> Option<Finding> {
        let Some(put) = self.writes().find(|put| put.action == Action::Put(value) && put.begin < read.end)
        else {
            return Some(Finding::of(INVENTED, "a value was read that no put has written", &[read]));
        };
        let mut earlier = self.writes().filter(|write| self.is_durable(write) && write.is_before(read));
        if let Some(write) = earlier.find(|write| self.replaces(write, put, value)) {
            return Some(Finding::of(RETURNED, "a deleted or replaced value came back", &[put, write, read]));
        }
        let is_overdue = put.is_acked() && put.ended_ms + put.ttl_ms? + SKEW_MS < read.began_ms;
        (is_overdue && self.promises.expires_in_time)
            .then(|| Finding::of(OVERDUE, "a value was read after its TTL", &[put, read]))
    }

    fn judge_missing(&self, put: &Op, read: &Op) -> Option<Finding> {
        let Action::Put(value) = put.action else { return None };
        let is_due = self.is_durable(put)
            && put.is_before(read)
            && may_expire_ms(put).is_none_or(|ms| read.ended_ms < ms);
        let is_excused =
            || self.writes().any(|write| write.begin < read.end && may_replace(write, put, value));
        (is_due && !read.found(value) && !is_excused())
            .then(|| Finding::of(LOST, "an acknowledged value is lost, or has expired early", &[put, read]))
    }

    /// Whether an acknowledged write has surely replaced the value of a put.
    fn replaces(&self, write: &Op, put: &Op, value: Value) -> bool {
        let follows_put = put.is_acked() && put.is_before(write);
        // A put with an unknown outcome has taken effect when a get has found it.
        let follows_get = || {
            self.ops.iter().any(|get| get.action == Action::Get && get.found(value) && get.is_before(write))
        };
        match put.space.conflicts {
            Conflicts::Siblings => write.covers.contains(&value),
            Conflicts::Lww if put.space.sloppy => follows_put && put.stamp() < write.stamp(),
            Conflicts::Lww | Conflicts::Cas => follows_put || follows_get(),
        }
    }
}

/// Whether a write may have replaced the value of an acknowledged put.
fn may_replace(write: &Op, put: &Op, value: Value) -> bool {
    let is_earlier = write.is_acked() && write.is_before(put);
    match put.space.conflicts {
        _ if write.action == put.action => false,
        Conflicts::Siblings => write.covers.contains(&value),
        // No majority has agreed to the stamp of a sloppy write, so an earlier write may have the greater one.
        Conflicts::Lww if put.is_sloppy || write.is_sloppy => !is_earlier || write.stamp() >= put.stamp(),
        Conflicts::Lww | Conflicts::Cas => !is_earlier,
    }
}

/// The writes of one key for the checker of queries. To that, expiry is a delete that may take effect or not.
pub fn writes_for_queries(ops: &[&Op]) -> Vec<Write> {
    let mut writes = Vec::new();
    for op in ops.iter().filter(|op| op.may_have_written()) {
        let value = if let Action::Put(value) = op.action { Some(value) } else { None };
        writes.push(Write {
            value,
            terms: value.map(terms_of).unwrap_or_default(),
            covers: (op.space.conflicts == Conflicts::Siblings).then(|| op.covers.iter().copied().collect()),
            began: op.began_ms,
            ended: if op.is_acked() { op.ended_ms } else { u64::MAX },
        });
        let expiry = |began| Write { value: None, terms: Vec::new(), covers: None, began, ended: u64::MAX };
        writes.extend(may_expire_ms(op).map(expiry));
    }
    writes
}
