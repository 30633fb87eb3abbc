//! Canaries of the checker for the history of a keyspace. Each bad history breaks only one rule, so that no other rule can find it.

use super::pair::{Canary, list};
use crate::checker::changes::{CHANGES, Changes, END, ERROR};
use crate::checker::draft::Draft;
use crate::edn::Edn;
use crate::history::Kind;

const CHECKER: Changes = Changes { is_bank: false };

impl Draft {
    fn logged(&mut self, key: u64, old: &[i64], new: &[i64]) -> &mut Self {
        let change = Edn::vector([key.into(), list(old), list(new), Edn::Bool(false)]);
        self.observed(CHANGES, Edn::vector([change]))
    }

    /// The keys from 0 on have these images.
    fn consumer_ends(&mut self, images: &[[i64; 2]]) {
        let rows = images.iter().enumerate().map(|(key, image)| Edn::vector([key.into(), list(image)]));
        self.observed(END, Edn::map([("rows", Edn::vector(rows))]));
    }
}

/// Key 0 has the value 1 with the stamp 1 before `middle`, and the value 3 with the stamp 3 after it.
fn canary(why: &'static str, middle: fn(&mut Draft, bool) -> &mut Draft) -> Canary {
    Canary::new(CHECKER, why, move |draft, bad| {
        middle(draft.logged(0, &[0], &[1, 1]), bad).consumer_ends(&[[3, 3]]);
    })
}

pub(super) fn all() -> Vec<Canary> {
    vec![
        canary("a change came twice", |draft, bad| {
            if bad {
                draft.logged(0, &[1, 1], &[3, 3]);
            }
            draft.logged(0, &[1, 1], &[3, 3])
        }),
        canary("a put and its delete came twice", |draft, bad| {
            if bad {
                draft.logged(0, &[1, 1], &[2]).logged(0, &[0], &[1, 1]);
            }
            draft.logged(0, &[1, 1], &[2]).logged(0, &[2], &[3, 3])
        }),
        canary("a stamp went back", |draft, bad| {
            let between = [if bad { 4 } else { 2 }, 2];
            draft.logged(0, &[1, 1], &between).logged(0, &between, &[3, 3])
        }),
        canary("an acknowledged write was not logged", |draft, bad| {
            let value: i64 = if bad { 2 } else { 3 };
            let answer = [("applied", Edn::Bool(true)), ("stamp", value.into())];
            draft.done(1, "write", 0, value, &answer).logged(0, &[1, 1], &[3, 3])
        }),
        canary("a failed write was logged", |draft, bad| {
            let outcome = if bad { Kind::Fail } else { Kind::Info };
            draft.invoke(1, "write", 0, 3_i64).complete(1, outcome, 3_i64, &[]).logged(0, &[1, 1], &[3, 3])
        }),
        canary("a replay differed from the scan", |draft, bad| {
            draft.logged(0, &[1, 1], &[3, if bad { 2 } else { 3 }])
        }),
        canary("a node refused a position", |draft, bad| {
            let code = Edn::from(if bad { "InvalidArgument" } else { "Unavailable" });
            draft.observed(ERROR, Edn::map([("code", code)])).logged(0, &[1, 1], &[3, 3])
        }),
        Canary::new(CHECKER, "a node told other changes", |draft, bad| {
            draft.logged(0, &[0], &[1, 1]);
            if bad {
                draft.observed(END, Edn::map([("problem", Edn::from("n2 tells other changes"))]));
            } else {
                draft.consumer_ends(&[[1, 1]]);
            }
        }),
        Canary::new(Changes { is_bank: true }, "a transfer had two stamps", |draft, bad| {
            let credit = [if bad { 2 } else { 1 }, 5];
            draft.logged(0, &[0], &[1, -5]).logged(1, &[0], &credit).consumer_ends(&[[1, -5], credit]);
        }),
    ]
}
