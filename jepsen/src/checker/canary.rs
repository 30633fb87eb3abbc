//! Canaries: bad histories that a checker must reject. Each checker has at least one, because a checker that
//! finds nothing may simply not work.
//!
//! Each canary also has a mended history, which differs only in the bad part and must be accepted. The unit
//! tests check both, and `quoral-jepsen self-test` checks that all bad histories are rejected.

use std::time::Duration;

use super::{
    AppliedOnce, Availability, Causal, Compose, Convergence, Counter, Draft, Monotonic, NeverFromNowhere,
    RegisterAtomic, RegisterRegular, SetFull, Stale, Stamps, Undisturbed, Writable,
};

use crate::edn::Edn;
use crate::history::Kind;

mod cas;
mod changes;
mod index;
mod modes;
mod pair;
mod reports;
mod transactions;
mod watch;

pub use pair::Canary;
use pair::list;

/// The canaries of all checkers.
pub fn canaries() -> Vec<Canary> {
    [registers(), repeats(), clients(), collections(), causes(), measures(), modes::all(), reports::all()]
        .into_iter()
        .flatten()
        .chain(cas::all())
        .chain(changes::all())
        .chain(index::all())
        .chain(transactions::all())
        .chain(watch::all())
        .collect()
}

fn stamp(stamp: i64) -> [(&'static str, Edn); 1] {
    [("stamp", Edn::Int(stamp))]
}

fn registers() -> Vec<Canary> {
    vec![
        Canary::new(RegisterAtomic::stamped(), "a read after two writes returned the first", |draft, bad| {
            draft.done(1, "write", 0, 1_i64, &stamp(5)).done(1, "write", 0, 2_i64, &stamp(6));
            let (value, seen) = if bad { (1_i64, 5) } else { (2, 6) };
            draft.done(2, "read", 0, value, &stamp(seen));
        }),
        Canary::new(
            RegisterAtomic::stamped(),
            "the value of an unfinished write was read, and later an older value",
            |draft, bad| {
                draft.done(1, "write", 0, 1_i64, &stamp(5)).lost(2, "write", 0, 2_i64, &[]);
                draft.done(3, "read", 0, 2_i64, &stamp(6));
                let (value, seen) = if bad { (1_i64, 5) } else { (2, 6) };
                draft.done(1, "read", 0, value, &stamp(seen));
            },
        ),
        Canary::new(RegisterAtomic::plain(), "a deleted value came back", |draft, bad| {
            draft.done(1, "write", 0, 1_i64, &[]).done(1, "delete", 0, Edn::Nil, &[]);
            draft.done(2, "read", 0, Edn::Nil, &[]).done(3, "delete", 0, Edn::Nil, &[]);
            draft.done(2, "read", 0, if bad { Edn::Int(1) } else { Edn::Nil }, &[]);
        }),
        Canary::new(
            RegisterRegular,
            "a read missed a write that had ended before the read began",
            |draft, bad| {
                draft.done(1, "write", 0, 1_i64, &[]);
                if !bad {
                    draft.invoke(2, "read", 0, Edn::Nil);
                }
                draft.done(1, "write", 0, 2_i64, &[]);
                if bad {
                    draft.invoke(2, "read", 0, Edn::Nil);
                }
                draft.ok(2, 1_i64, &[]);
            },
        ),
        Canary::new(Stamps, "a later write got a smaller stamp", |draft, bad| {
            draft.done(1, "write", 0, 1_i64, &stamp(5));
            draft.done(2, "write", 0, 2_i64, &stamp(if bad { 4 } else { 6 }));
        }),
        Canary::new(NeverFromNowhere, "the value of a failed write was read", |draft, bad| {
            let kind = if bad { Kind::Fail } else { Kind::Info };
            draft.invoke(1, "write", 0, 1_i64).complete(1, kind, 1_i64, &[]).done(2, "read", 0, 1_i64, &[]);
        }),
    ]
}

/// A write is read, another one replaces it, and then it is read again with a greater stamp.
fn repeats() -> Vec<Canary> {
    let twice = |f: &'static str, value: Edn, outcome: Kind| {
        move |draft: &mut Draft, bad: bool| {
            draft.done(1, "write", 0, 1_i64, &stamp(5)).invoke(1, f, 0, value.clone());
            draft.done(3, "read", 0, value.clone(), &stamp(6)).done(2, "write", 0, 3_i64, &stamp(7));
            let (last, seen) = if bad { (value.clone(), 8) } else { (Edn::Int(3), 7) };
            draft.done(3, "read", 0, last, &stamp(seen));
            draft.complete(1, outcome, value.clone(), &stamp(if bad { 8 } else { 6 }));
        }
    };
    let canary =
        |why, f, value, outcome| Canary::new(RegisterAtomic::stamped(), why, twice(f, value, outcome));
    vec![
        canary("a put took effect twice", "write", Edn::Int(2), Kind::Ok),
        canary("a put without an answer took effect twice", "write", Edn::Int(2), Kind::Info),
        canary("a delete took effect twice", "delete", Edn::Nil, Kind::Ok),
        canary("a delete without an answer took effect twice", "delete", Edn::Nil, Kind::Info),
        Canary::new(
            RegisterAtomic::stamped(),
            "a delete took effect twice, and only the stamps show that it was not another delete",
            |draft, bad| {
                draft.done(1, "write", 0, 1_i64, &stamp(4));
                draft.invoke(1, "delete", 0, Edn::Nil).invoke(4, "delete", 0, Edn::Nil);
                draft.done(3, "read", 0, Edn::Nil, &stamp(if bad { 6 } else { 5 }));
                draft.done(2, "write", 0, 3_i64, &stamp(7)).done(3, "read", 0, Edn::Nil, &stamp(8));
                draft.ok(1, Edn::Nil, &stamp(8)).ok(4, Edn::Nil, &stamp(5));
            },
        ),
    ]
}

fn clients() -> Vec<Canary> {
    let of = |client: i64, stamp: i64| [("client", Edn::Int(client)), ("stamp", Edn::Int(stamp))];
    vec![
        Canary::new(Monotonic, "a client missed the write of its earlier process", move |draft, bad| {
            draft.done(1, "write", 0, 1_i64, &of(0, 5)).done(2, "write", 0, 2_i64, &of(1, 6));
            draft.lost(2, "write", 0, 3_i64, &of(1, 9));
            let (value, seen) = if bad { (1_i64, 5) } else { (2, 6) };
            draft.done(3, "read", 0, value, &of(1, seen));
        }),
        Canary::new(Monotonic, "a client read something older than before", move |draft, bad| {
            draft.done(1, "read", 0, 2_i64, &of(0, 6)).done(1, "read", 1, 7_i64, &of(0, 1));
            draft.done(1, "read", 0, 1_i64, &of(i64::from(!bad), 5)).done(1, "read", 1, 7_i64, &of(0, 1));
        }),
    ]
}

fn collections() -> Vec<Canary> {
    vec![
        Canary::new(AppliedOnce, "a read returned an element twice", |draft, bad| {
            draft.done(1, "add", 0, 1_i64, &[]).done(1, "add", 0, 2_i64, &[]);
            draft.done(2, "read", 0, list(if bad { &[1, 2, 1] } else { &[1, 2] }), &[]);
        }),
        Canary::new(SetFull::default(), "an acknowledged element was lost", |draft, bad| {
            draft.done(1, "add", 0, 1_i64, &[]).done(1, "add", 0, 2_i64, &[]);
            draft.done(1, "read", 0, list(if bad { &[1] } else { &[1, 2] }), &[("final", Edn::Bool(true))]);
        }),
        Canary::new(SetFull { linearizable: true }, "an element was missing for a while", |draft, bad| {
            draft.done(1, "add", 0, 1_i64, &[]).done(1, "read", 0, list(&[1]), &[]);
            draft.done(1, "read", 0, list(if bad { &[] } else { &[1] }), &[]);
            draft.done(1, "read", 0, list(&[1]), &[]);
        }),
        Canary::new(Counter, "an acknowledged addition was lost", |draft, bad| {
            draft.done(1, "add", 0, 2_i64, &[]).done(2, "add", 0, 3_i64, &[]).lost(3, "add", 0, -1_i64, &[]);
            draft.done(1, "read", 0, if bad { 3_i64 } else { 4 }, &[]);
        }),
        Canary::new(Counter, "an addition counted twice", |draft, bad| {
            draft.done(1, "add", 0, 2_i64, &[]).lost(3, "add", 0, 1_i64, &[]);
            draft.done(1, "read", 0, if bad { 4_i64 } else { 3 }, &[]);
        }),
    ]
}

fn causes() -> Vec<Canary> {
    let covers = |values: &[i64]| [("covers", list(values))];
    vec![
        Canary::new(
            Causal::default(),
            "an acknowledged value disappeared, and no write had replaced it",
            move |draft, bad| {
                draft.done(1, "append", 0, 1_i64, &covers(&[]));
                draft.done(2, "append", 0, 2_i64, &covers(if bad { &[] } else { &[1] }));
                draft.done(1, "read", 0, list(&[2]), &[]);
            },
        ),
        Canary::new(Causal { monotonic: false }, "a replaced value came back", move |draft, bad| {
            draft.done(1, "append", 0, 1_i64, &covers(&[])).done(1, "append", 0, 2_i64, &covers(&[1]));
            draft.done(1, "read", 0, list(if bad { &[1, 2] } else { &[2] }), &[]);
        }),
        Canary::new(
            Causal::default(),
            "a value and the value that had replaced it are both missing",
            move |draft, bad| {
                draft.done(1, "append", 0, 1_i64, &covers(&[])).lost(2, "append", 0, 2_i64, &covers(&[1]));
                draft.done(3, "read", 0, list(if bad { &[] } else { &[2] }), &[]);
            },
        ),
        Canary::new(Causal::default(), "a value was read, and later it was missing", move |draft, bad| {
            draft.lost(1, "append", 0, 1_i64, &covers(&[])).done(2, "read", 0, list(&[1]), &[]);
            draft.done(2, "read", 0, list(if bad { &[] } else { &[1] }), &[]);
        }),
        Canary::new(Causal::default(), "a value was missing, and later it was back", move |draft, bad| {
            draft.done(1, "append", 0, 1_i64, &covers(&[])).lost(2, "delete", 0, Edn::Nil, &covers(&[1]));
            draft.done(3, "read", 0, list(&[]), &[]);
            draft.done(3, "read", 0, list(if bad { &[1] } else { &[] }), &[]);
        }),
    ]
}

fn measures() -> Vec<Canary> {
    let limit = Some(Duration::from_millis(100));
    let stale = |draft: &mut Draft, bad: bool| {
        draft.done(1, "write", 0, 1_i64, &[]).done(1, "write", 0, 2_i64, &[]);
        draft.invoke(1, "read", 0, Edn::Nil).after(if bad { 200 } else { 50 }).ok(1, 1_i64, &[]);
    };
    let replica = |name: &str, stamp: i64| {
        [("final", Edn::Bool(true)), ("replica", Edn::from(name)), ("stamp", Edn::Int(stamp))]
    };
    let missed = |draft: &mut Draft, bad: bool| {
        draft.done(1, "write", 0, 1_i64, &[]).done(
            1,
            "read",
            0,
            if bad { Edn::Nil } else { Edn::Int(1) },
            &[],
        );
    };
    let paused = Availability { longest_pause: limit, ..Availability::default() };
    vec![
        Canary::new(Stale { limit }, "a value was read long after it was replaced", stale),
        Canary::new(paused, "no operation succeeded for a long time", |draft, bad| {
            draft.done(1, "read", 0, 1_i64, &[]).invoke(1, "read", 0, Edn::Nil);
            draft.ok(1, 1_i64, &[]).after(if bad { 200 } else { 50 }).done(1, "read", 0, 1_i64, &[]);
        }),
        Canary::new(Writable, "a key could not be written after the faults", |draft, bad| {
            draft.done(1, "final-write", 0, 1_i64, &[]);
            for outcome in [Kind::Fail, Kind::Fail, if bad { Kind::Fail } else { Kind::Ok }] {
                draft.invoke(1, "final-write", 1, 2_i64).complete(1, outcome, 2_i64, &[]);
            }
        }),
        Canary::new(Undisturbed, "a node joined, and a write was refused", |draft, bad| {
            draft.nemesis("start-members").done(1, "write", 0, 1_i64, &[]).invoke(1, "write", 0, 2_i64);
            let why = if bad { "Unavailable: the owners change" } else { "DeadlineExceeded: late" };
            draft.complete(1, Kind::Fail, 2_i64, &[("error", Edn::from(why))]).nemesis("stop-members");
        }),
        Canary::new(Undisturbed, "the key was replaced, and a login was refused", |draft, bad| {
            draft.nemesis("start-key").done(1, "write", 0, 1_i64, &[]).invoke(1, "write", 0, 2_i64);
            let why = if bad { "Unauthenticated: the token is unknown" } else { "DeadlineExceeded: late" };
            draft.complete(1, Kind::Fail, 2_i64, &[("error", Edn::from(why))]).nemesis("stop-key");
        }),
        Canary::new(Convergence, "two replicas have different values", move |draft, bad| {
            draft.done(1, "read", 0, 1_i64, &replica("n1", 5));
            draft.done(1, "read", 0, if bad { 2_i64 } else { 1 }, &replica("n2", 5));
        }),
        Canary::new(Convergence, "two replicas have different versions of a value", move |draft, bad| {
            draft.done(1, "read", 0, 1_i64, &replica("n1", 5));
            draft.done(1, "read", 0, 1_i64, &replica("n2", if bad { 4 } else { 5 }));
        }),
        Canary::new(
            Compose::new("composed", vec![Box::new(NeverFromNowhere), Box::new(RegisterRegular)]),
            "one of two checkers found an anomaly",
            move |draft, bad| {
                draft.done(2, "write", 1, 1_i64, &[]).done(2, "read", 1, 1_i64, &[]);
                missed(draft, bad);
            },
        ),
    ]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::checker::Valid;

    #[test]
    fn every_canary_is_rejected_and_its_mended_twin_accepted() {
        for canary in canaries() {
            let name = canary.checker.name();
            let why = canary.why;
            for history in [&canary.history, &canary.mended] {
                assert_eq!(history.validate(), Ok(()), "{name}: {why}");
            }
            let bad = canary.checker.check(&canary.history);
            assert_eq!(bad.valid, Valid::No, "{name} missed that {why}: {bad:?}");
            assert!(!bad.anomalies.is_empty(), "{name}: {why}");
            let mended = canary.checker.check(&canary.mended);
            assert_eq!(mended.valid, Valid::Yes, "{name} rejects the mended history of: {why}: {mended:?}");
            assert!(canary.is_found());
        }
    }

    #[test]
    fn every_checker_has_one() {
        let names: BTreeSet<&str> = canaries().iter().map(|canary| canary.checker.name()).collect();
        let all = [
            "applied-once",
            "availability",
            "bank",
            "batches",
            "cas-counter",
            "cas-lock",
            "cas-register",
            "cas-unique",
            "causal",
            "changes",
            "changes-end",
            "composed",
            "convergence",
            "counter",
            "durable",
            "expiry",
            "list-append",
            "lives",
            "monotonic",
            "never-from-nowhere",
            "queries",
            "register-atomic",
            "register-regular",
            "same-answer",
            "sessions",
            "set-full",
            "stale",
            "stamps",
            "true-readiness",
            "true-status",
            "undisturbed",
            "watch",
            "writable",
        ];
        assert_eq!(names.into_iter().collect::<Vec<_>>(), all);
    }
}
