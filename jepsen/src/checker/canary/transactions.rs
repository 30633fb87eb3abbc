//! Canaries of the checkers of transactions. Each description begins with the name that the checker must give the anomaly.

use super::pair::Canary;
use crate::checker::draft::Draft;
use crate::checker::transactions::{Transactions, to_edn};
use crate::edn::Edn;
use crate::history::Kind;
use crate::transactions::model::Model;
use crate::transactions::operation::Operation;

const BANK: Transactions = Transactions { model: Model::Bank, among: &[Model::Bank] };
const LISTS: Transactions = Transactions { model: Model::Lists, among: &[Model::Lists] };
const F: &str = "transact";

/// `reads` has the values of the keys from 0 on.
fn value(reads: &[&[i64]], writes: &[(u64, i64)]) -> Edn {
    let reads = (0..).zip(reads.iter().map(|list| list.to_vec())).collect();
    to_edn(&Operation { reads, writes: writes.iter().copied().collect(), ..Operation::default() })
}

fn transfer(amount: i64) -> Edn {
    value(&[], &[(0, -amount), (1, amount)])
}

/// Appends to the first two lists, which were read as `first` and `second`.
fn append(first: &[i64], second: &[i64], element: i64) -> Edn {
    value(&[first, second], &[(0, element), (1, element)])
}

/// Reads the whole group, whose other keys are absent.
fn read(draft: &mut Draft, first: &[i64], second: &[i64]) {
    draft.done(9, F, 0, value(&[first, second, &[], &[]], &[]), &[]);
}

fn at_once(draft: &mut Draft, one: Edn, other: Edn) {
    draft.invoke(1, F, 0, one.clone()).done(2, F, 0, other, &[]).ok(1, one, &[]);
}

/// The history begins with a transfer of 5.
fn bank(why: &'static str, rest: impl Fn(&mut Draft, bool)) -> Canary {
    Canary::new(BANK, why, |draft, bad| rest(draft.done(0, F, 0, transfer(5), &[]), bad))
}

/// The history begins with two lists that have the element 1.
fn lists(why: &'static str, rest: impl Fn(&mut Draft, bool)) -> Canary {
    Canary::new(LISTS, why, |draft, bad| {
        read(draft, &[], &[]);
        rest(draft.done(0, F, 0, append(&[], &[], 1), &[]), bad);
    })
}

pub(super) fn all() -> Vec<Canary> {
    [balances(), elements(), cycles()].into_iter().flatten().collect()
}

fn balances() -> Vec<Canary> {
    let read_moved = |draft: &mut Draft, moved: i64| read(draft, &[-moved], &[moved]);
    vec![
        bank("wrong sum: a read saw half of a transfer", |draft, bad| {
            read(draft.lost(1, F, 0, transfer(2), &[]), &[-7], &[if bad { 5 } else { 7 }]);
        }),
        bank("wrong balance: a transfer was applied twice", |draft, bad| {
            read_moved(draft.lost(1, F, 0, transfer(20), &[]), if bad { 10 } else { 5 });
        }),
        bank("wrong balance: a transfer was lost", |draft, bad| read_moved(draft, if bad { 0 } else { 5 })),
        bank("wrong balance: a refused transfer was applied", |draft, bad| {
            read_moved(draft.done(1, F, 0, transfer(2), &[("refused", Edn::Bool(bad))]), 7);
        }),
        bank("overdraft: a bound was ignored", |draft, bad| {
            read_moved(draft.lost(1, F, 0, transfer(90), &[]), if bad { 95 } else { 5 });
        }),
    ]
}

fn elements() -> Vec<Canary> {
    vec![
        lists("aborted read: a transaction that had failed was applied", |draft, bad| {
            let second = append(&[1], &[1], 2);
            let outcome = if bad { Kind::Fail } else { Kind::Info };
            draft.invoke(1, F, 0, second.clone()).complete(1, outcome, second, &[]);
            read(draft, &[1, 2], &[1, 2]);
        }),
        lists("garbage read: an element came from nowhere", |draft, bad| {
            read(draft, &[1], if bad { &[1, 7] } else { &[1] });
        }),
        lists("duplicate: an element was appended twice", |draft, bad| {
            read(draft, &[1], if bad { &[1, 1] } else { &[1] });
        }),
        lists("lost append: two transactions replaced the same version", |draft, bad| {
            let found: &[i64] = if bad { &[1] } else { &[1, 2] };
            at_once(draft, append(&[1], &[1], 2), append(found, found, 3));
        }),
    ]
}

fn cycles() -> Vec<Canary> {
    vec![
        lists("cycle of ww, ww: two lists have their writes in different orders", |draft, bad| match bad {
            true => at_once(draft, append(&[1], &[1, 3], 2), append(&[1, 2], &[1], 3)),
            false => at_once(draft, append(&[1], &[1], 2), append(&[1, 2], &[1, 2], 3)),
        }),
        lists("cycle of wr, wr: two transactions saw each other", |draft, bad| {
            let checked: &[i64] = if bad { &[1, 3] } else { &[1] };
            at_once(draft, value(&[&[1], checked], &[(0, 2)]), value(&[&[1, 2], &[1]], &[(1, 3)]));
        }),
        lists("cycle of rw, rw: each transaction checked the list that the other changed", |draft, bad| {
            let checked: &[i64] = if bad { &[1] } else { &[1, 2] };
            at_once(draft, value(&[&[1], &[1]], &[(0, 2)]), value(&[checked, &[1]], &[(1, 3)]));
        }),
        lists("cycle of wr, rw: half of an unanswered transaction was applied", |draft, bad| {
            draft.lost(1, F, 0, append(&[1], &[1], 2), &[]);
            read(draft, if bad { &[1, 2] } else { &[1] }, &[1]);
        }),
        lists("cycle of real-time, rw: an acknowledged transaction was never seen", |draft, bad| {
            let found: &[i64] = if bad { &[] } else { &[1] };
            read(draft, found, found);
        }),
        lists("cycle of wr, real-time, rw: a read missed what an earlier get had seen", |draft, bad| {
            draft.lost(1, F, 0, append(&[1], &[1], 2), &[]).done(2, "get", 0, value(&[&[1, 2]], &[]), &[]);
            let found: &[i64] = if bad { &[1] } else { &[1, 2] };
            read(draft, found, found);
        }),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::verdict::{Checker as _, Valid};

    #[test]
    fn each_anomaly_gets_its_name() {
        for canary in all() {
            let verdict = canary.checker.check(&canary.history);
            assert_eq!(verdict.anomalies[0].text.split(':').next(), canary.why.split(':').next());
        }
    }

    #[test]
    fn a_run_without_a_commit_proves_nothing() {
        for (checker, write) in [(BANK, transfer(5)), (LISTS, append(&[], &[], 1))] {
            let mut draft = Draft::new();
            draft.done(1, F, 0, write.clone(), &[("refused", Edn::Bool(true))]).lost(2, F, 0, write, &[]);
            read(&mut draft, &[], &[]);
            assert_eq!(checker.check(&draft.history()).valid, Valid::Unknown);
        }
    }
}
