//! Canaries for the checkers of `cas` keyspaces.

use super::pair::{Canary, wrong_clocks};
use crate::checker::cas::{Purpose, SameAnswer, Share};
use crate::checker::draft::{Draft, Extra};
use crate::edn::Edn;
use crate::history::Kind;

const IF_ABSENT: (&str, Edn) = ("if-absent", Edn::Bool(true));
const TTL: (&str, Edn) = ("ttl-ms", Edn::Int(2_000));

fn int(name: &'static str, number: i64) -> (&'static str, Edn) {
    (name, Edn::Int(number))
}

impl Draft {
    fn applied(&mut self, f: &str, value: impl Into<Edn>, stamp: i64, extra: Extra) -> &mut Self {
        self.done(1, f, 0, value, &[extra, &[("applied", Edn::Bool(true)), int("stamp", stamp)]].concat())
    }

    fn declined(&mut self, f: &str, value: i64, found: i64, stamp: i64, extra: Extra) -> &mut Self {
        let told = [("applied", Edn::Bool(false)), int("found", found), int("stamp", stamp)];
        self.done(1, f, 0, value, &[extra, &told].concat())
    }

    fn read(&mut self, value: impl Into<Edn>, stamp: i64) -> &mut Self {
        self.done(1, "read", 0, value, &[int("stamp", stamp)])
    }

    fn wait(&mut self, millis: u64) -> &mut Self {
        self.observed("see-time", Edn::Nil).after(millis)
    }
}

/// The key has the value 1 at stamp 5 before `rest` begins.
fn canary(among: &'static [Purpose], why: &'static str, rest: fn(&mut Draft, bool) -> &mut Draft) -> Canary {
    Canary::new(Share { purpose: among[0], among }, why, |draft, bad| {
        match among[0] {
            Purpose::Register | Purpose::Unique => draft.applied("write", 1, 5, &[IF_ABSENT]),
            Purpose::Counter => draft.applied("add", 1, 5, &[int("sum", 1)]),
            Purpose::Lock => draft.applied("write", 1, 5, &[IF_ABSENT, TTL]),
        };
        rest(draft.read(1, 5), bad);
    })
}

pub(super) fn all() -> Vec<Canary> {
    let repeat = Canary::new(SameAnswer, "a repeated write got a new stamp", |draft, bad| {
        let answers = [5, if bad { 6 } else { 5 }].map(|stamp| Edn::map([int("stamp", stamp)]));
        draft.done(1, "repeat", 0, 1, &[("answers", Edn::vector(answers))]);
    });
    [registers(), counters(), names(), locks(), without_stamps(), vec![repeat]]
        .into_iter()
        .flatten()
        .collect()
}

fn registers() -> Vec<Canary> {
    let of = &[Purpose::Register];
    vec![
        canary(of, "two writes replaced the same stamp", |draft, bad| {
            draft.applied("write", 2, 6, &[int("if-stamp", 5)]);
            draft.applied("write", 3, 7, &[int("if-stamp", if bad { 5 } else { 6 })])
        }),
        canary(of, "a delete ignored its condition", |draft, bad| {
            draft.applied("delete", Edn::Nil, 6, &[int("if-value", if bad { 9 } else { 1 })])
        }),
        canary(of, "a condition failed although it held all the time", |draft, bad| {
            draft.declined("write", 2, 1, 5, &[int("if-value", if bad { 1 } else { 9 })])
        }),
        canary(of, "a failed condition showed a replaced value", |draft, bad| {
            let (found, stamp) = if bad { (1, 5) } else { (2, 6) };
            draft.applied("write", 2, 6, &[]).declined("write", 3, found, stamp, &[IF_ABSENT])
        }),
        canary(of, "a delete with applied = NO took effect", |draft, bad| {
            let kind = if bad { Kind::Fail } else { Kind::Info };
            draft.invoke(2, "delete", 0, Edn::Nil).complete(2, kind, Edn::Nil, &[]);
            draft.applied("write", 2, 7, &[IF_ABSENT])
        }),
        canary(of, "a put without an answer took effect twice in a row", |draft, bad| {
            draft.lost(2, "write", 0, 2, &[]).read(2, 6).read(2, if bad { 7 } else { 6 })
        }),
    ]
}

fn counters() -> Vec<Canary> {
    let of = &[Purpose::Counter];
    vec![
        canary(of, "an addition missed the one before", |draft, bad| {
            draft.applied("add", 2, 6, &[int("sum", if bad { 2 } else { 3 })])
        }),
        canary(of, "an addition counted twice, and the sum stayed plausible", |draft, bad| {
            draft.lost(2, "add", 0, 2, &[]).lost(3, "add", 0, 9, &[]).read(if bad { 5 } else { 3 }, 8)
        }),
        canary(of, "a stock went below its bound", |draft, bad| {
            draft.applied("add", -2, 6, &[int("sum", -1), int("min", if bad { 0 } else { -1 })])
        }),
        canary(of, "an addition within its bound was declined", |draft, bad| {
            draft.declined("add", 2, 1, 5, &[int("max", if bad { 3 } else { 2 })])
        }),
    ]
}

/// Redis replies have no stamps, and such histories have many equal additions with an unknown outcome.
fn without_stamps() -> Vec<Canary> {
    const APPLIED: (&str, Edn) = ("applied", Edn::Bool(true));
    let counter = |why, sums: fn(bool) -> [i64; 2]| {
        Canary::new(
            Share { purpose: Purpose::Counter, among: &[Purpose::Counter] },
            why,
            move |draft, bad| {
                draft.done(1, "add", 0, 1, &[APPLIED, int("sum", 1)]).done(1, "read", 0, 1, &[]);
                (2..62).for_each(|process| _ = draft.lost(process, "add", 0, 1, &[]));
                sums(bad)
                    .into_iter()
                    .for_each(|sum| _ = draft.done(1, "add", 0, 1, &[APPLIED, int("sum", sum)]));
            },
        )
    };
    let register = Share { purpose: Purpose::Register, among: &[Purpose::Register] };
    vec![
        counter("an INCR was lost among 60 without an answer", |bad| [30, if bad { 30 } else { 31 }]),
        counter("an INCR counted twice beside 60 without an answer", |bad| [62, if bad { 64 } else { 63 }]),
        Canary::new(register, "two transactions replaced the same value", |draft, bad| {
            draft.done(1, "write", 0, 1, &[APPLIED]).done(1, "write", 0, 2, &[APPLIED, int("if-value", 1)]);
            draft.done(1, "write", 0, 3, &[APPLIED, int("if-value", if bad { 1 } else { 2 })]);
            draft.done(1, "read", 0, 3, &[]);
        }),
    ]
}

fn names() -> Vec<Canary> {
    let of = &[Purpose::Unique];
    vec![
        canary(of, "a name was created twice", |draft, bad| match bad {
            true => draft.applied("write", 2, 6, &[IF_ABSENT]),
            false => draft.declined("write", 2, 1, 5, &[IF_ABSENT]),
        }),
        canary(of, "a late creation without an answer replaced the winner", |draft, bad| {
            draft.lost(2, "write", 0, 2, &[IF_ABSENT]);
            if bad { draft.read(2, 6) } else { draft.read(1, 5) }
        }),
        canary(of, "a retry failed because of its own first attempt", |draft, bad| {
            draft.done(
                1,
                "write",
                1,
                2,
                &[IF_ABSENT, ("applied", Edn::Bool(!bad)), int("found", 2), int("stamp", 6)],
            )
        }),
    ]
}

fn locks() -> Vec<Canary> {
    let of = &[Purpose::Lock];
    vec![
        canary(of, "a lock had two holders while the clocks were right", |draft, bad| {
            draft.nemesis(if bad { "start-kill" } else { "start-clock" });
            draft.applied("write", 2, 7, &[IF_ABSENT, TTL])
        }),
        canary(of, "a lock had two holders while a single clock was wrong", |draft, bad| {
            draft.observed("start-clock", wrong_clocks(if bad { &["n1"] } else { &["n1", "n2"] }));
            draft.applied("write", 2, 7, &[IF_ABSENT, TTL])
        }),
        canary(of, "a renewal gave no time", |draft, bad| {
            draft.wait(1_500).applied("touch", Edn::Nil, 6, &[int("if-stamp", 5), TTL]);
            draft.wait(if bad { 600 } else { 2_000 }).applied("write", 2, 8, &[IF_ABSENT, TTL])
        }),
        canary(of, "a lock outlived its time", |draft, bad| {
            draft.wait(if bad { 3_000 } else { 1_000 }).declined("write", 2, 1, 5, &[IF_ABSENT, TTL])
        }),
        canary(of, "a fencing token fell after a purge, with a moved clock", |draft, bad| {
            draft.nemesis("start-clock").read(Edn::Nil, 0);
            draft.applied("write", 2, if bad { 4 } else { 7 }, &[IF_ABSENT, TTL])
        }),
        canary(of, "a lock that was seen to be free was renewed, with a moved clock", |draft, bad| {
            draft.nemesis("start-clock");
            let draft = if bad { draft.read(Edn::Nil, 6) } else { draft.read(1, 5) };
            draft.applied("touch", Edn::Nil, 7, &[int("if-value", 1), TTL])
        }),
    ]
}
