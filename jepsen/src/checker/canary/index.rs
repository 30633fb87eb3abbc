//! Canaries of the checker for queries. Each bad history breaks only one promise.
//!
//! All values of the keys 0 and 1 have the term 0. The value 1 also has the term 2, and the value 2 the term 3.

use super::pair::{Canary, list};
use crate::checker::draft::{Draft, Extra};
use crate::checker::index::Queries;
use crate::edn::Edn;
use crate::history::Kind;

/// The rows of key 0 with the value 1, and with the value 2.
const FIRST: &[&[i64]] = &[&[0, 0, 1], &[2, 0, 1]];
const SECOND: &[&[i64]] = &[&[0, 0, 2], &[3, 0, 2]];

impl Draft {
    fn rows(&mut self, f: &str, terms: [i64; 2], rows: &[&[i64]], extra: Extra) -> &mut Self {
        self.invoke(9, f, 0, list(&terms)).ok(9, Edn::vector(rows.iter().copied().map(list)), extra)
    }

    fn queried(&mut self, rows: &[&[i64]]) -> &mut Self {
        self.rows("query", [0, 4], rows, &[])
    }

    fn index_begins(&mut self) -> &mut Self {
        self.done(1, "write", 0, 1, &[]).queried(FIRST)
    }

    /// A final query for terms that no value has.
    fn index_ends(&mut self) -> &mut Self {
        self.rows("scan", [8, 9], &[], &[]).rows("query", [8, 9], &[], &[("final", true.into())])
    }
}

/// Key 0 has the value 1 before `middle`.
fn canary(why: &'static str, middle: fn(&mut Draft, bool) -> &mut Draft) -> Canary {
    Canary::new(Queries, why, |draft, bad| _ = middle(draft.index_begins(), bad).index_ends())
}

pub(super) fn all() -> Vec<Canary> {
    vec![
        canary("an acknowledged write was not found", |draft, bad| {
            draft
                .invoke(2, "write", 1, 2)
                .complete(2, if bad { Kind::Ok } else { Kind::Info }, 2, &[])
                .queried(FIRST)
        }),
        canary("an unfinished write hid a term that it kept", |draft, bad| {
            draft.lost(2, "write", 0, 2, &[]).queried(&FIRST[..usize::from(!bad)])
        }),
        canary("a refused delete hid a key", |draft, bad| {
            let outcome = if bad { Kind::Fail } else { Kind::Info };
            draft.invoke(2, "delete", 0, Edn::Nil).complete(2, outcome, Edn::Nil, &[]).queried(&[])
        }),
        canary("a row had a replaced value", |draft, bad| {
            draft.done(1, "write", 0, 2, &[]).queried(&[if bad { FIRST[0] } else { SECOND[0] }, SECOND[1]])
        }),
        canary("a row had a replaced sibling", |draft, bad| {
            let covers = [("covers", list(if bad { &[1] } else { &[] }))];
            draft.done(1, "write", 0, 2, &covers).queried(&[&[0, 0, 1, 2], &[2, 0, 1, 2], &[3, 0, 1, 2]])
        }),
        canary("a row had a value that nobody wrote", |draft, bad| {
            draft.lost(2, "write", u64::from(bad), 2, &[]).queried(SECOND)
        }),
        canary("the value of a row lacked its term", |draft, bad| {
            draft.queried(&[FIRST[0], FIRST[1], &[3, 0, 1]][..2 + usize::from(bad)])
        }),
        canary("a row was outside the range", |draft, bad| {
            draft.rows("query", [i64::from(bad), 4], FIRST, &[])
        }),
        canary("a row came twice", |draft, bad| {
            draft.queried(&[FIRST[0], FIRST[0], FIRST[1]][usize::from(!bad)..])
        }),
        canary("rows were out of order", |draft, bad| {
            draft.rows("query", [0, 4], FIRST, &[("reverse", bad.into())])
        }),
        canary("at rest a query differed from a scan", |draft, bad| {
            draft.lost(2, "write", 0, 2, &[]).rows("scan", [0, 4], SECOND, &[]);
            draft.rows("query", [0, 4], &SECOND[..2 - usize::from(bad)], &[("final", true.into())])
        }),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::{Checker as _, Valid};

    #[test]
    fn a_run_with_few_answers_or_without_an_end_is_not_valid() {
        let judge = |draft: &Draft| Queries.check(&draft.history()).valid;
        assert_eq!(judge(Draft::new().queried(&[]).index_ends()), Valid::Unknown);
        let mut draft = Draft::new();
        assert_eq!(judge(draft.index_begins()), Valid::Unknown);
        draft.index_ends();
        for _ in 0..10 {
            assert_eq!(judge(&draft), Valid::Yes);
            draft.invoke(9, "query", 0, list(&[0, 4])).complete(9, Kind::Fail, Edn::Nil, &[]);
        }
        assert_eq!(judge(&draft), Valid::Unknown);
    }
}
