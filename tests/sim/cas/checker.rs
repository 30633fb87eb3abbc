//! Searches for one order of each key's operations that explains all answers (linearizability, after Wing and Gong 1993). Its
//! model of a key shares no code with the server. In that order:
//! 1. An operation comes after all that had ended when it began.
//! 2. An acknowledged write takes effect once, one in doubt at most once, and one that was refused or whose condition failed never.
//! 3. Each write has a greater stamp than those before it, also across deletes and purges.
//! 4. A value may expire when the fastest clock says so, and must when the slowest does. Then it stays away.
//!
//! Besides, all attempts of a write are told the same outcome.
//!
//! Caveat: a failed condition and the value that its answer shows are two steps. A repeat is told what is there now, and a client
//! can't know whether a node has repeated its request.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use super::history::{Action, Answer, Condition, Found, History, Operation, Request, Time};

/// An operation that no order explains.
pub struct Breach<'a> {
    pub problem: &'static str,
    pub operation: &'a Operation,
}

/// No clock was behind the simulated time, or more than `ahead_ms` ahead of it.
pub fn check(history: &History, ahead_ms: u64) -> Result<(), Breach<'_>> {
    if let Some(operation) = history.operations.iter().find(|operation| has_two_outcomes(operation)) {
        return Err(Breach { problem: "two attempts of one write have different outcomes", operation });
    }
    history.keys().iter().try_for_each(|key| Search::new(history, key, ahead_ms).run())
}

fn has_two_outcomes(operation: &Operation) -> bool {
    let Some(first) = operation.answered() else { return false };
    operation.attempts.iter().any(|other| match (&first.answer, &other.answer) {
        (Answer::Unchanged(_), Answer::Unchanged(_)) => false,
        (first, other) => !other.is_error() && first != other,
    })
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Value {
    number: i64,
    /// That of a write in doubt is unknown until an answer shows it.
    stamp: Option<u64>,
    /// The bounds of its time of expiry.
    earliest_ms: u64,
    latest_ms: u64,
}

/// The model of a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Register {
    value: Option<Value>,
    greatest_stamp: u64,
}

impl Register {
    fn is_overdue(self, operation: &Operation) -> bool {
        self.value.is_some_and(|value| value.latest_ms < operation.begin.ms)
    }

    /// Returns `None` if the write changes nothing. No clock was past `latest_ms` when it was judged.
    fn write(self, operation: &Operation, latest_ms: u64) -> Option<Register> {
        let Request { action, condition, ttl_ms, .. } = operation.request;
        let old = self.value;
        let holds = condition.is_none_or(|condition| match condition {
            Condition::Absent => old.is_none(),
            Condition::Stamp(stamp) => old.is_some_and(|old| old.stamp == Some(stamp)),
            Condition::Value(number) => old.is_some_and(|old| old.number == number),
        });
        let expiry = |from: u64| from.saturating_add(ttl_ms.unwrap_or(u64::MAX));
        let fresh = |number| Value {
            number,
            stamp: None,
            earliest_ms: expiry(operation.begin.ms),
            latest_ms: expiry(latest_ms),
        };
        let kept = |number| old.map_or(fresh(number), |old| Value { number, stamp: None, ..old });
        let value = match action {
            Action::Get | Action::Scan => return None,
            Action::Put(number) => Some(fresh(number)),
            Action::Update(number) => Some(kept(number)),
            Action::Delete => None,
            Action::Touch => Some(fresh(old?.number)),
            Action::Add { amount, max } => {
                let sum = old.map_or(0, |old| old.number) + amount;
                if max.is_some_and(|max| sum > max) {
                    return None;
                }
                Some(kept(sum))
            }
        };
        holds.then_some(Register { value, ..self })
    }

    /// Gives the last write its stamp, unless that is too small.
    fn stamped(self, stamp: u64) -> Option<Register> {
        let value = self.value.map(|value| Value { stamp: Some(stamp), ..value });
        (stamp > self.greatest_stamp).then_some(Register { value, greatest_stamp: stamp })
    }

    fn read(self, found: Option<Found>) -> Option<Register> {
        let Some(Found { value: number, stamp, expires_ms }) = found else {
            return self.value.is_none().then_some(self);
        };
        let value = self.value.filter(|value| {
            value.number == number && (value.earliest_ms..=value.latest_ms).contains(&expires_ms)
        })?;
        let exact = Register {
            value: Some(Value { earliest_ms: expires_ms, latest_ms: expires_ms, ..value }),
            ..self
        };
        match value.stamp {
            Some(known) => (known == stamp).then_some(exact),
            None => exact.stamped(stamp),
        }
    }
}

#[derive(Clone, Copy)]
enum Claim {
    Holds(Option<Found>),
    Applied { stamp: u64, sum: i64 },
    Unchanged,
}

/// What an answer says about one moment between the beginning of its operation and `end`.
struct Step<'a> {
    operation: &'a Operation,
    end: Time,
    claim: Claim,
}

impl Step<'_> {
    fn stamp(&self) -> Option<u64> {
        match self.claim {
            Claim::Holds(found) => found.map(|found| found.stamp),
            Claim::Applied { stamp, .. } => Some(stamp),
            Claim::Unchanged => None,
        }
    }

    fn after(&self, register: Register, latest_ms: u64) -> Option<Register> {
        let operation = self.operation;
        match self.claim {
            _ if register.is_overdue(operation) => None,
            Claim::Holds(found) => register.read(found).filter(|exact| !exact.is_overdue(operation)),
            Claim::Unchanged => register.write(operation, latest_ms).is_none().then_some(register),
            Claim::Applied { stamp, sum } => {
                let written = register.write(operation, latest_ms)?.stamped(stamp)?;
                let is_add = matches!(operation.request.action, Action::Add { .. });
                (!is_add || written.value?.number == sum).then_some(written)
            }
        }
    }
}

/// The beginning of an order. The first two fields make the search go on with the longest one that needs the fewest writes in doubt.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Prefix {
    length: usize,
    guesses: Reverse<u32>,
    /// One bit for each write in doubt that has taken effect.
    used: u128,
    register: Register,
    /// The steps that may come next. All others below `length + open.len()` are taken.
    open: Vec<usize>,
}

struct Search<'a> {
    /// In the order in which they began.
    steps: Vec<Step<'a>>,
    in_doubt: Vec<&'a Operation>,
    ahead_ms: u64,
}

impl<'a> Search<'a> {
    fn new(history: &'a History, key: &str, ahead_ms: u64) -> Search<'a> {
        let mut steps = Vec::new();
        let mut in_doubt = Vec::new();
        for operation in history.of_key(key) {
            in_doubt.extend(operation.is_in_doubt().then_some(operation));
            let Some(attempt) = operation.answered() else { continue };
            let claims = match attempt.answer {
                Answer::Read(found) => vec![Claim::Holds(found)],
                Answer::Applied { stamp, sum } => vec![Claim::Applied { stamp, sum }],
                Answer::Unchanged(found) => vec![Claim::Unchanged, Claim::Holds(found)],
                Answer::Refused(..) | Answer::Unknown(_) => Vec::new(),
            };
            steps.extend(claims.into_iter().map(|claim| Step { operation, end: attempt.end, claim }));
        }
        assert!(in_doubt.len() <= 128, "{key} has too many writes in doubt for a search");
        Search { steps, in_doubt, ahead_ms }
    }

    fn run(&self) -> Result<(), Breach<'a>> {
        let mut queue = BinaryHeap::from([Prefix::default()]);
        let mut seen: BTreeMap<_, Vec<u128>> = BTreeMap::new();
        let mut furthest: Option<&Step<'a>> = None;
        while let Some(mut prefix) = queue.pop() {
            let Some(due) = self.open_steps(&mut prefix) else { return Ok(()) };
            furthest = furthest.filter(|step| step.end > due.end).or(Some(due));
            // A prefix that has reached the same state with a subset of these writes in doubt can do all that this one can.
            let sets = seen.entry((prefix.length, prefix.register, prefix.open.clone())).or_default();
            if sets.iter().all(|set| set & !prefix.used != 0) {
                sets.push(prefix.used);
                queue.extend(self.successors(&prefix, due.end));
            }
        }
        let operation = furthest.expect("a key without steps has an order").operation;
        Err(Breach {
            problem: "no order of the key's operations explains the answers up to this one",
            operation,
        })
    }

    /// Opens the steps that began before any open one ended. Returns the one that ends first, or `None` if the order is complete.
    fn open_steps(&self, prefix: &mut Prefix) -> Option<&Step<'a>> {
        loop {
            let due = prefix.open.iter().map(|at| &self.steps[*at]).min_by_key(|step| step.end);
            let next = prefix.length + prefix.open.len();
            match self.steps.get(next) {
                Some(step) if due.is_none_or(|due| step.operation.begin < due.end) => prefix.open.push(next),
                _ => return due,
            }
        }
    }

    /// All that can happen next, which must be before `end`.
    fn successors(&self, prefix: &Prefix, end: Time) -> Vec<Prefix> {
        let latest_ms = end.ms + self.ahead_ms;
        let least_stamp = prefix.open.iter().filter_map(|at| self.steps[*at].stamp()).min();
        let mut all = Vec::new();
        for at in prefix.open.iter().filter(|at| self.steps[**at].stamp() <= least_stamp) {
            let Some(register) = self.steps[*at].after(prefix.register, latest_ms) else { continue };
            let open = prefix.open.iter().copied().filter(|other| other != at).collect();
            let longer = Prefix { length: prefix.length + 1, register, open, ..*prefix };
            // Nothing is gained by putting off a step that changes nothing.
            if register == prefix.register {
                return vec![longer];
            }
            all.push(longer);
        }
        if prefix.register.value.is_some_and(|value| value.earliest_ms <= latest_ms) {
            all.push(Prefix { register: Register { value: None, ..prefix.register }, ..prefix.clone() });
        }
        for (bit, operation) in self.in_doubt.iter().enumerate() {
            let used = prefix.used | (1 << bit);
            if used != prefix.used
                && operation.begin < end
                && !prefix.register.is_overdue(operation)
                && let Some(register) = prefix.register.write(operation, latest_ms)
            {
                all.push(Prefix { used, guesses: Reverse(used.count_ones()), register, ..prefix.clone() });
            }
        }
        all
    }
}
