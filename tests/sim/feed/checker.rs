//! Replays the messages of a watcher, and compares its copy with what the writers were told:
//! 1. At a mark the copy has each write that was acknowledged before it, or what may have replaced it.
//! 2. No key goes backwards.
//! 3. Each value comes from a write that has begun, and has not surely failed.
//! 4. A mark lies between its call and its arrival.

use std::collections::{BTreeMap, BTreeSet};

use quoral::types::policy::Conflicts;

use super::watcher::{Message, State, Watcher};
use crate::cas::client::TICK_MS;
use crate::cas::history::{Action as CasAction, Answer, Operation};
use crate::clock::EPOCH_MS;
use crate::history::{Action, Op};
use crate::upkeep::{APART_MS, BRIEF, BRIEF_TTL_MS, SKEW_MS};

pub const MISSED: &str = "a mark has passed a write";
pub const BACKWARDS: &str = "a key goes backwards";
pub const UNWRITTEN: &str = "a value has no write that may have been applied";

/// A write of any policy that may have been applied.
#[derive(Debug, Default)]
pub struct Write {
    began_ms: u64,
    /// The time of its acknowledgement, if marks cover it.
    due_ms: Option<u64>,
    stamp: Option<u64>,
    /// `None` for a delete, and in `cas` keyspaces, whose own checker judges values.
    value: Option<i64>,
    covers: Vec<i64>,
    /// From this time on, by some clock, it may leave its key without a value.
    dead_ms: Option<u64>,
}

impl Write {
    pub fn of(op: &Op) -> Option<Write> {
        let value = if let Action::Put(value) = op.action { Some(value.cast_signed()) } else { None };
        let expires_ms = (op.space.name == BRIEF).then_some(op.began_ms + BRIEF_TTL_MS);
        op.may_have_written().then(|| Write {
            began_ms: op.began_ms,
            due_ms: (op.is_acked() && !op.space.sloppy && op.level >= op.space.w).then_some(op.ended_ms),
            stamp: op.stamp(),
            value,
            covers: op.covers.iter().map(|value| value.cast_signed()).collect(),
            dead_ms: if value.is_some() { expires_ms } else { Some(0) },
        })
    }

    pub fn of_cas(operation: &Operation) -> Option<Write> {
        let (due_ms, stamp) = match operation.answered().map(|attempt| (attempt.end.ms, &attempt.answer)) {
            Some((ms, Answer::Applied { stamp, .. })) => (Some(ms), Some(*stamp)),
            _ if operation.is_in_doubt() => (None, None),
            _ => return None,
        };
        let began_ms = operation.begin.ms;
        let dead_ms = match operation.request.action {
            // The last two keep the expiry of an earlier write.
            CasAction::Delete | CasAction::Add { .. } | CasAction::Update(_) => Some(0),
            _ => operation.request.ttl_ms.map(|ttl_ms| began_ms + ttl_ms),
        };
        Some(Write { began_ms, due_ms, stamp, dead_ms, ..Write::default() })
    }
}

/// Each node with each offset that its wall clock has had.
pub type Clocks = BTreeSet<(usize, u64)>;

/// The earliest simulated time at which the node's clock can have shown the mark. `None` if that can't be within the call.
pub fn time_of_mark(clocks: &Clocks, message: &Message) -> Option<u64> {
    let shown_ms = message.mark?.checked_sub(EPOCH_MS)?;
    // A node whose clock is far from the others uses a time that is half the allowed skew from their median.
    let is_wild = clocks.iter().any(|(_, offset)| *offset > SKEW_MS / 2);
    let offsets = clocks
        .iter()
        .filter(|(node, offset)| (is_wild || *node == message.node) && *offset < shown_ms + APART_MS);
    let times = offsets.map(|(_, offset)| shown_ms.saturating_sub(*offset));
    let pull_ms = if is_wild { SKEW_MS / 2 } else { 0 };
    let earliest = times.clone().min()?.saturating_sub(pull_ms).max(message.called_ms);
    (earliest <= (times.max()? + pull_ms).min(message.at_ms) + TICK_MS).then_some(earliest)
}

/// The key is empty if the problem is not about one.
pub struct Breach {
    pub key: String,
    pub at_ms: u64,
    pub problem: String,
}

pub struct Checker<'a> {
    pub conflicts: Conflicts,
    pub writes: BTreeMap<String, Vec<Write>>,
    pub clocks: &'a Clocks,
}

/// The writes of one key that had begun when a message arrived.
struct Past<'a> {
    conflicts: Conflicts,
    writes: Vec<&'a Write>,
    /// The time of the fastest clock.
    latest_ms: u64,
}

impl Past<'_> {
    fn dead(&self) -> impl Iterator<Item = &&Write> {
        self.writes.iter().filter(|write| write.dead_ms.is_some_and(|ms| ms <= self.latest_ms))
    }

    fn may_have_expired(&self, value: i64) -> bool {
        self.dead().any(|write| write.value == Some(value))
    }

    /// Whether the state has the version with this stamp and value, or what may have replaced it.
    fn includes(&self, state: &State, stamp: u64, value: Option<i64>) -> bool {
        match self.conflicts {
            Conflicts::Siblings => value.is_none_or(|value| {
                let is_replaced = self.writes.iter().any(|write| write.covers.contains(&value));
                state.has(value) || is_replaced || self.may_have_expired(value)
            }),
            // The tombstone may be purged, and a scan leaves it out.
            Conflicts::Lww | Conflicts::Cas if state.stamp == 0 && stamp > 0 => {
                self.dead().any(|write| write.stamp.is_none_or(|own| own >= stamp))
            }
            Conflicts::Lww | Conflicts::Cas => state.stamp >= stamp,
        }
    }

    fn shows(&self, state: &State, write: &Write) -> bool {
        let is_stale =
            self.conflicts == Conflicts::Siblings && write.covers.iter().any(|old| state.has(*old));
        !is_stale && self.includes(state, write.stamp.unwrap_or(0), write.value)
    }

    fn follows(&self, state: &State, earlier: &[&State]) -> bool {
        let Some(last) = earlier.last() else { return true };
        // An expired value can come again through a node whose clock is behind. A repeated put can have two stamps.
        let is_back = state.values.iter().any(|found| {
            !last.has(found.value)
                && earlier.iter().any(|old| old.values.contains(found))
                && !self.may_have_expired(found.value)
        });
        !is_back
            && earlier.iter().all(|old| self.includes(state, old.stamp, None))
            && last.values.iter().all(|old| self.includes(state, old.stamp, Some(old.value)))
    }

    fn has_written(&self, state: &State) -> bool {
        let is_known = |value| self.writes.iter().any(|write| write.value == Some(value));
        self.conflicts == Conflicts::Cas || state.values.iter().all(|found| is_known(found.value))
    }
}

impl Checker<'_> {
    fn past(&self, key: &str, at_ms: u64) -> Past<'_> {
        let writes = self.writes.get(key).into_iter().flatten().filter(|write| write.began_ms <= at_ms);
        let ahead_ms = self.clocks.iter().map(|(_, offset)| *offset).max().unwrap_or(0);
        Past {
            conflicts: self.conflicts,
            writes: writes.collect(),
            latest_ms: at_ms + ahead_ms + 2 * TICK_MS,
        }
    }

    /// `stream` has the messages of the watcher between two gaps.
    pub fn check(&self, watcher: &Watcher, stream: &[Message]) -> Result<(), Breach> {
        let since_ms = if watcher.from_now { stream[0].at_ms } else { 0 };
        let nothing = State::default();
        let mut copy: BTreeMap<&str, Vec<&State>> = BTreeMap::new();
        for message @ Message { at_ms, changes, mark, .. } in stream {
            let breach = |key: &str, problem: String| Err(Breach { key: key.into(), at_ms: *at_ms, problem });
            for (key, state) in changes {
                let past = self.past(key, *at_ms);
                let earlier = copy.entry(key).or_default();
                if !watcher.wants(key) || !past.has_written(state) {
                    return breach(key, UNWRITTEN.into());
                }
                if !past.follows(state, earlier) {
                    return breach(key, BACKWARDS.into());
                }
                earlier.push(state);
            }
            let Some(mark) = mark else { continue };
            let Some(mark_ms) = time_of_mark(self.clocks, message) else {
                return breach("", format!("the mark {mark} is not within its call"));
            };
            for key in self.writes.keys().filter(|key| watcher.wants(key)) {
                let past = self.past(key, *at_ms);
                let state = copy.get(key.as_str()).and_then(|all| all.last().copied()).unwrap_or(&nothing);
                let is_due = |write: &Write| {
                    write.began_ms > since_ms && write.due_ms.is_some_and(|ms| ms + TICK_MS < mark_ms)
                };
                if let Some(write) =
                    past.writes.iter().find(|write| is_due(write) && !past.shows(state, write))
                {
                    return breach(key, format!("{MISSED}: {mark_ms} ms, {write:?}"));
                }
            }
        }
        Ok(())
    }
}

/// The values 1 and 2 are put, and then deleted. Write `n` has the stamp `n`, and is acknowledged at `100 * n` ms.
#[test]
fn wrong_streams_are_found() {
    use crate::cas::history::Found;
    let write = |number: u8| Write {
        began_ms: u64::from(number) * 100 - 10,
        due_ms: Some(u64::from(number) * 100),
        stamp: Some(number.into()),
        value: (number < 3).then_some(number.into()),
        covers: (1..number.into()).collect(),
        dead_ms: (number == 3).then_some(0),
    };
    // The value 0 stands for no record.
    let change = |value: &u64| {
        let found = Found { value: value.cast_signed(), stamp: *value, expires_ms: u64::MAX };
        ("k".to_owned(), State { values: Vec::from_iter((*value > 0).then_some(found)), stamp: *value })
    };
    let cases: [(u64, &[u64], Option<&str>); 9] = [
        (250, &[1, 2, 2], None),
        (350, &[1, 0], None),
        (150, &[], Some(MISSED)),
        (250, &[1], Some(MISSED)),
        (350, &[2], Some(MISSED)),
        (250, &[2, 1, 2], Some(BACKWARDS)),
        (250, &[2, 0], Some(BACKWARDS)),
        (350, &[2, 0, 2, 0], Some(BACKWARDS)),
        (150, &[2], Some(UNWRITTEN)),
    ];
    for conflicts in [Conflicts::Lww, Conflicts::Siblings] {
        let writes = [("k".into(), (1..=3).map(write).collect())].into();
        let checker = Checker { conflicts, writes, clocks: &[(0, 0)].into() };
        for (at_ms, values, expected) in cases {
            let changes = values.iter().map(change).collect();
            let message = Message { at_ms, changes, mark: Some(EPOCH_MS + at_ms), ..Message::default() };
            let breach = checker.check(&Watcher::default(), &[message]).err();
            let problem = breach.as_ref().and_then(|breach| breach.problem.split(':').next());
            assert_eq!(problem, expected, "{conflicts}: {values:?} at {at_ms} ms");
        }
    }
}
