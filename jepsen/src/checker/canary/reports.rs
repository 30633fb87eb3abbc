//! Canaries of the checkers that judge what the cluster tells its operators.

use super::pair::Canary;
use crate::checker::draft::Draft;
use crate::checker::reports::{
    ChangesEnd, Look, SEE_END, SEE_REQUESTS, SEE_STATUS, TrueReadiness, TrueStatus,
};
use crate::edn::Edn;

const REFUSED: &str = "Unavailable: too few replicas";
const LATE: &str = "DeadlineExceeded: no answer";

/// `status` is wrong for 11 s. In the mended history it is right at the end of that time.
fn lasting(why: &'static str, wrong: &Look) -> Canary {
    Canary::new(TrueStatus, why, |draft, bad| {
        let last = if bad { wrong.to_edn() } else { Look::default().to_edn() };
        draft.observed(SEE_STATUS, wrong.to_edn()).observed(SEE_STATUS, last).after(11_000);
    })
}

fn requests(draft: &mut Draft, failed: &[&str], again: &[&str]) {
    let list = |errors: &[&str]| Edn::vector(errors.iter().copied());
    draft.observed(SEE_REQUESTS, Edn::map([("failed", list(failed)), ("again", list(again))]));
}

pub(super) fn all() -> Vec<Canary> {
    let gets_fail = Look { failed_gets: vec![REFUSED.into()], ..Look::default() };
    let puts_fail = Look { failed_puts: vec![REFUSED.into()], ..Look::default() };
    vec![
        lasting("status said that reads are fine, and gets failed", &gets_fail),
        lasting("status said that writes are fine, and puts failed", &puts_fail),
        lasting("status said that reads fail, and none did", &Look { unreadable: 3, ..Look::default() }),
        Canary::new(TrueStatus, "status noticed a fault too late", |draft, bad| {
            draft.observed(SEE_STATUS, gets_fail.to_edn()).observed(SEE_STATUS, gets_fail.to_edn());
            draft.after(if bad { 11_000 } else { 9_000 });
        }),
        Canary::new(TrueReadiness, "all other nodes were ready, and a get was refused", |draft, bad| {
            requests(draft, &[if bad { REFUSED } else { LATE }], &[]);
        }),
        Canary::new(TrueReadiness, "all other nodes were ready, and gets were late twice", |draft, bad| {
            requests(draft, &[LATE], if bad { &[LATE] } else { &[] });
        }),
        Canary::new(ChangesEnd, "a change did not end although there was no fault", |draft, bad| {
            let problem = if bad { Edn::from("3 partitions still move") } else { Edn::Nil };
            draft.observed(SEE_END, Edn::map([("problem", problem)]));
        }),
    ]
}
