//! Searches for one order of each key's operations that fits real time and `model.rs`.
//!
//! It places one step after another, as `wgl.rs` does. The shortcuts of that search need writes that don't depend on what is
//! there, so this one has its own:
//!
//! - Steps with stamps are placed in the order of their stamps, and a step that changes nothing as soon as it fits.
//! - An expiry, or a write without an answer, is tried only where another step does not fit.
//! - Orders with fewer such writes are tried first. One that reaches the same position with additional ones is dropped.
//! - Of equal additions without an answer only the earliest unused one is tried, because it can stand wherever a later one can.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::model::{Act, State, Step};
use crate::checker::expiry::WrongClocks;
use crate::checker::findings::Findings;
use crate::checker::verdict::{Checker, Verdict};
use crate::history::{History, Kind, Operation, by_key};

/// A key that needs more positions than this is undecided, which bounds the memory.
const MOST_TRIED: usize = 500_000;

pub(super) struct Linearizable;

impl Checker for Linearizable {
    fn name(&self) -> &'static str {
        "linearizable"
    }

    fn check(&self, history: &History) -> Verdict {
        let operations = history.operations();
        let clocks = WrongClocks::of(history);
        let mut findings = Findings::new();
        let mut undecided = 0_u64;
        let keys = by_key(&operations);
        for (key, ops) in &keys {
            let steps = ops.iter().flat_map(|op| Step::all_of(op));
            let (unsure, sure) = steps.partition(|step| step.op.outcome == Kind::Info);
            let search = Search { sure, unsure, clocks: &clocks };
            match search.run() {
                Answer::Yes => {}
                Answer::Undecided => undecided += 1,
                Answer::No(Position { open, state, .. }) => {
                    let stuck = open.iter().map(|at| search.sure[*at].op);
                    findings.wrong(Some(*key), stuck.flat_map(|op| [op.begin, op.end]).collect(), || {
                        format!("no order goes on after {} at stamp {}", state.value, state.stamp)
                    });
                }
            }
        }
        let count = |counts: fn(&Operation) -> bool| operations.iter().filter(|op| counts(op)).count();
        let applied = count(|op| op.flag("applied"));
        if applied == 0 || undecided > 0 {
            findings.unsure();
        }
        findings.figure("applied", applied);
        findings.figure("not-applied", count(|op| op.extra.contains_key("applied")) - applied);
        findings.figure("sent-again", count(|op| op.number("attempts") > Some(1)));
        findings.figure("purged-keys", keys.values().filter(|ops| shows_purge(ops)).count());
        findings.figure("undecided-keys", undecided);
        findings.done()
    }
}

/// Whether a read has found not even a tombstone after a write.
fn shows_purge(ops: &[&Operation]) -> bool {
    let write = ops.iter().find(|op| op.flag("applied"));
    write.is_some_and(|write| ops.iter().any(|op| op.begin > write.end && op.number("stamp") == Some(0)))
}

/// The amount of an addition that has no bound and no time to live.
fn plain_amount(op: &Operation) -> Option<i64> {
    let is_plain = op.f == "add" && ["min", "max", "ttl-ms"].iter().all(|field| op.number(field).is_none());
    op.input.as_int().filter(|_| is_plain)
}

enum Answer {
    Yes,
    /// The longest order ends here.
    No(Position),
    Undecided,
}

/// The first `begun` steps with an answer are placed, except those in `open`, each of which may be next in real time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    begun: usize,
    open: Vec<usize>,
    state: State,
}

struct Search<'a> {
    /// The steps with an answer, in the order of their invocations.
    sure: Vec<Step<'a>>,
    /// Each of these is placed once or never. They are in the order of their invocations too.
    unsure: Vec<Step<'a>>,
    clocks: &'a WrongClocks,
}

impl Search<'_> {
    fn run(&self) -> Answer {
        let mut farthest = self.opened(Position { begun: 0, open: Vec::new(), state: State::ABSENT });
        let mut waiting = VecDeque::from([(farthest.clone(), BTreeSet::new())]);
        let mut tried: BTreeMap<Position, Vec<BTreeSet<usize>>> = BTreeMap::new();
        while let Some((position, used)) = waiting.pop_front() {
            let Some(due) = self.ends_first(&position) else { return Answer::Yes };
            if tried.len() + waiting.len() > MOST_TRIED {
                return Answer::Undecided;
            }
            let earlier = tried.entry(position.clone()).or_default();
            if earlier.iter().any(|fewer| fewer.is_subset(&used)) {
                continue;
            }
            earlier.push(used.clone());
            if position.begun - position.open.len() > farthest.begun - farthest.open.len() {
                farthest = position.clone();
            }
            let mut next = self.successors(&position);
            if next.contains(&None) {
                let with = |state| Position { state, ..position.clone() };
                next.push(position.state.expired(due.ended, self.clocks).map(with));
                let mut amounts = BTreeSet::new();
                for (at, step) in self.unsure.iter().enumerate() {
                    if step.op.begin < due.end
                        && !used.contains(&at)
                        && let Some(state) = position.state.after(step, self.clocks)
                        && plain_amount(step.op).is_none_or(|amount| amounts.insert(amount))
                    {
                        waiting.push_back((with(state), used.iter().copied().chain([at]).collect()));
                    }
                }
            }
            next.into_iter().flatten().for_each(|next| waiting.push_front((next, used.clone())));
        }
        Answer::No(farthest)
    }

    /// Where each step leads that may be next, or `None` for one that does not fit the state.
    fn successors(&self, position: &Position) -> Vec<Option<Position>> {
        let rank = |at: &usize| Some((self.sure[*at].stamp?, self.sure[*at].act != Act::Write));
        let least = position.open.iter().filter_map(rank).min();
        let mut all = Vec::new();
        for at in position.open.iter().filter(|at| rank(at) <= least) {
            let next = position.state.after(&self.sure[*at], self.clocks).map(|state| {
                let open = position.open.iter().copied().filter(|other| other != at).collect();
                self.opened(Position { begun: position.begun, open, state })
            });
            if next.as_ref().is_some_and(|next| next.state == position.state) {
                return vec![next];
            }
            all.push(next);
        }
        all
    }

    fn ends_first(&self, position: &Position) -> Option<&Operation> {
        position.open.iter().map(|at| self.sure[*at].op).min_by_key(|op| op.end)
    }

    /// Adds the steps that began before any open one ended.
    fn opened(&self, mut position: Position) -> Position {
        while let Some(step) = self.sure.get(position.begun)
            && self.ends_first(&position).is_none_or(|due| step.op.begin < due.end)
        {
            position.open.push(position.begun);
            position.begun += 1;
        }
        position
    }
}
