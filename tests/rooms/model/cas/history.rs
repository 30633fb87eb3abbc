//! Checks linearizability while the history grows. It keeps each order of the operations that explains all answers so far.
//!
//! It knows nothing of ballots or receipts. In each order an operation happens at most once, after its call and before its answer,
//! and the stamps of the writes grow. An operation without a definite answer may happen at any later time, or never.

use std::collections::{BTreeMap, BTreeSet};

use quoral::version::hlc::Stamp;

use super::setup::Operation;

/// What a client is told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Answer {
    /// With the sum of an `add`, or 0.
    Applied(Stamp, i64),
    /// A read, or a failed condition, has found this.
    Found(Option<(Stamp, i64)>),
    /// The condition of a repeated write has failed. What it shows may be newer than what it failed on.
    Failed,
    /// An error with `applied = NO`.
    NotApplied,
}

/// What an operation has done in one order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Act {
    is_write: bool,
    /// The number of writes up to and with this operation.
    writes: usize,
    value: Option<i64>,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Order {
    value: Option<i64>,
    may_expire: bool,
    /// One for each write. It is `None` until somebody is told.
    stamps: Vec<Option<Stamp>>,
    acts: BTreeMap<usize, Act>,
}

impl Order {
    fn then(&self, id: usize, operation: Operation) -> Order {
        let mut next = self.clone();
        let written = match operation {
            Operation::Read => None,
            Operation::Put(value) | Operation::PutExpiring(value) => Some(Some(value)),
            Operation::Swap(old, new) => (self.value == old).then_some(Some(new)),
            Operation::Add(amount) => Some(Some(self.value.unwrap_or(0) + amount)),
            Operation::Delete => Some(None),
        };
        if let Some(value) = written {
            next.value = value;
            next.stamps.push(None);
            next.may_expire &= matches!(operation, Operation::Add(_));
            next.may_expire |= matches!(operation, Operation::PutExpiring(_));
        }
        next.acts
            .insert(id, Act { is_write: written.is_some(), writes: next.stamps.len(), value: next.value });
        next
    }

    fn with_stamp(&self, writes: usize, stamp: Stamp) -> Option<Order> {
        let mut next = self.clone();
        let is_same = *next.stamps[writes - 1].get_or_insert(stamp) == stamp;
        (is_same && next.stamps.iter().flatten().is_sorted_by(|a, b| a < b)).then_some(next)
    }

    fn explain(&self, operation: Operation, act: Option<Act>, answer: Answer) -> Option<Order> {
        let Some(act) = act else { return (answer == Answer::NotApplied).then(|| self.clone()) };
        let is_add = matches!(operation, Operation::Add(_));
        match (answer, act.is_write) {
            (Answer::Applied(stamp, sum), true) if !is_add || act.value == Some(sum) => {
                self.with_stamp(act.writes, stamp)
            }
            (Answer::Found(Some((stamp, value))), false) if act.value == Some(value) => {
                self.with_stamp(act.writes, stamp)
            }
            (Answer::Found(None), false) if act.value.is_none() => Some(self.clone()),
            (Answer::Failed, false) => Some(self.clone()),
            _ => None,
        }
    }
}

#[derive(Clone, Hash)]
pub struct History {
    open: BTreeMap<usize, Operation>,
    orders: BTreeSet<Order>,
}

impl Default for History {
    fn default() -> History {
        History { open: BTreeMap::new(), orders: BTreeSet::from([Order::default()]) }
    }
}

impl History {
    pub fn is_linearizable(&self) -> bool {
        !self.orders.is_empty()
    }

    /// Calling an open operation again changes nothing.
    pub fn call(&mut self, id: usize, operation: Operation) {
        self.open.insert(id, operation);
        self.continue_from(self.orders.iter().cloned().collect());
    }

    pub fn answer(&mut self, id: usize, answer: Answer) {
        let explain = |order: &Order| order.explain(self.open[&id], order.acts.get(&id).copied(), answer);
        self.orders = self.orders.iter().filter_map(explain).collect();
    }

    /// Forgets an operation that has had its last answer, and a definite one.
    pub fn close(&mut self, id: usize) {
        self.open.remove(&id);
        for mut order in std::mem::take(&mut self.orders) {
            order.acts.remove(&id);
            self.orders.insert(order);
        }
    }

    /// A get that takes no time.
    pub fn observe(&mut self, answer: Answer) {
        let explain = |order: &Order| {
            let act = Act { is_write: false, writes: order.stamps.len(), value: order.value };
            order.explain(Operation::Read, Some(act), answer)
        };
        self.continue_from(self.orders.iter().filter_map(explain).collect());
    }

    fn continue_from(&mut self, mut orders: Vec<Order>) {
        self.orders.clear();
        while let Some(order) = orders.pop() {
            if self.orders.contains(&order) {
                continue;
            }
            let waiting = self.open.iter().filter(|(id, _)| !order.acts.contains_key(id));
            orders.extend(waiting.map(|(id, operation)| order.then(*id, *operation)));
            orders.extend(order.may_expire.then(|| Order {
                value: None,
                may_expire: false,
                ..order.clone()
            }));
            self.orders.insert(order);
        }
    }
}

#[test]
fn the_checker_refuses_each_kind_of_wrong_answer() {
    let is_allowed = |second: Answer, stamp, value| {
        let mut history = History::default();
        for (id, answer) in [Answer::Applied(Stamp(5), 1), second].into_iter().enumerate() {
            history.call(id, Operation::Add(1));
            history.answer(id, answer);
            history.close(id);
        }
        history.observe(Answer::Found(Some((Stamp(stamp), value))));
        history.is_linearizable()
    };
    assert!(is_allowed(Answer::Applied(Stamp(6), 2), 6, 2));
    assert!(is_allowed(Answer::NotApplied, 5, 1));
    assert!(!is_allowed(Answer::Applied(Stamp(6), 2), 5, 1), "a write is lost");
    assert!(!is_allowed(Answer::Applied(Stamp(6), 3), 6, 3), "a write counts twice");
    assert!(!is_allowed(Answer::NotApplied, 6, 2), "a refused write appears");
    assert!(!is_allowed(Answer::Applied(Stamp(5), 2), 5, 2), "a stamp does not grow");
    assert!(!is_allowed(Answer::Applied(Stamp(6), 2), 7, 2), "a write changes its stamp");
}
