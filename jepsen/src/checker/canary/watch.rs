//! Canaries of the checker for watchers. Each bad history breaks only one rule, so that no other rule can find it.

use super::pair::{Canary, list};
use crate::checker::draft::Draft;
use crate::checker::watch::{CALL, END, ERROR, MESSAGE, Watch};
use crate::edn::Edn;
use crate::history::Kind;

const GONE: &str = "node n2 has left or has lost its disk before all its changes were read";

/// All is about key 0, and the stamp of a value is the value itself.
impl Draft {
    fn acked_put(&mut self, value: i64) -> &mut Self {
        self.done(1, "write", 0, value, &[("stamp", value.into())])
    }

    fn acked_delete(&mut self, stamp: i64) -> &mut Self {
        self.done(1, "delete", 0, Edn::Nil, &[("stamp", stamp.into())])
    }

    fn watched(&mut self, f: &str, field: &str, value: impl Into<Edn>) -> &mut Self {
        self.observed(f, Edn::map([(field, value.into())]))
    }

    fn changed(&mut self, value: Option<i64>) -> &mut Self {
        let change = value.map_or(list(&[0]), |value| list(&[0, value, value]));
        self.watched(MESSAGE, "changes", Edn::vector([change]))
    }

    /// A mark just after the last event, or just before it.
    fn marked(&mut self, is_after: bool) -> &mut Self {
        let last = self.history().events.last().map_or(0, |event| event.time);
        self.watched(MESSAGE, "mark", if is_after { last + 1 } else { last - 1 })
    }

    fn broken(&mut self, code: &str, text: &str) -> &mut Self {
        self.observed(ERROR, Edn::map([("code", code.into()), ("text", text.into())]))
    }

    fn watch_begins(&mut self) -> &mut Self {
        self.watched(CALL, "anew", true).acked_put(1).changed(Some(1))
    }

    fn watch_ends(&mut self, stored: i64, is_marked: bool) -> &mut Self {
        self.done(1, "read", 0, stored, &[("final", true.into())]).watched(END, "marked", is_marked)
    }
}

/// The copy has the value 1 before `middle`, and is right again afterwards.
fn canary(why: &'static str, middle: fn(&mut Draft, bool) -> &mut Draft) -> Canary {
    Canary::new(Watch, why, |draft, bad| {
        middle(draft.watch_begins(), bad).acked_put(9).changed(Some(9)).marked(true).watch_ends(9, true);
    })
}

fn marks() -> Vec<Canary> {
    vec![
        canary("a mark passed a put", |draft, bad| draft.acked_put(2).marked(bad)),
        canary("a mark passed a delete", |draft, bad| draft.acked_delete(2).marked(bad)),
        canary("a mark passed a put after a delete", |draft, bad| {
            draft.acked_delete(2).changed(None).acked_put(3).marked(bad)
        }),
        canary("a new scan missed a key", |draft, bad| {
            draft.marked(true).watched(CALL, "anew", bad).marked(true)
        }),
        canary("clocks were wrong, and a mark passed a put from before its call", |draft, bad| {
            draft.nemesis("start-clock").acked_put(2);
            if bad {
                draft.watched(CALL, "anew", false);
            }
            draft.marked(true).nemesis("stop-clock").watched(CALL, "anew", false).after(11_000)
        }),
        canary("clocks were right again, and a mark passed a put", |draft, bad| {
            draft
                .nemesis("start-clock")
                .nemesis("stop-clock")
                .watched(CALL, "anew", false)
                .after(11_000)
                .acked_put(2)
                .marked(bad)
        }),
        canary("a mark was older than its call", |draft, bad| {
            draft.watched(CALL, "anew", false).after(if bad { 1_000 } else { 0 }).watched(MESSAGE, "mark", 1)
        }),
        Canary::new(Watch, "marks did not resume", |draft, bad| {
            draft.watch_begins().marked(true).watch_ends(1, !bad);
        }),
    ]
}

fn changes() -> Vec<Canary> {
    vec![
        canary("a key went backwards", |draft, bad| {
            draft.acked_put(2).acked_put(3).changed(Some(3)).changed(Some(if bad { 2 } else { 3 }))
        }),
        canary("a deleted value came back", |draft, bad| {
            draft.lost(2, "delete", 0, Edn::Nil, &[]).changed(None).changed(bad.then_some(1))
        }),
        canary("a put came after the delete that replaced it", |draft, bad| {
            draft.acked_put(2).acked_delete(3).changed(None).changed(bad.then_some(2))
        }),
        canary("a delete came that nobody made", |draft, bad| draft.changed((!bad).then_some(1))),
        canary("a value came that nobody wrote", |draft, bad| draft.changed(Some(if bad { 2 } else { 1 }))),
        canary("the value of a failed write came", |draft, bad| {
            let outcome = if bad { Kind::Fail } else { Kind::Info };
            draft.invoke(2, "write", 0, 2).complete(2, outcome, 2, &[]).changed(Some(2))
        }),
        Canary::new(Watch, "a copy differed from the final read", |draft, bad| {
            draft
                .watch_begins()
                .lost(2, "write", 0, 2, &[])
                .marked(true)
                .watch_ends(if bad { 2 } else { 1 }, true);
        }),
    ]
}

fn errors() -> Vec<Canary> {
    vec![
        canary("a single lost disk made a gap", |draft, bad| {
            draft.nemesis(if bad { "start-wipe" } else { "start-members" }).broken("OutOfRange", GONE)
        }),
        canary("the reason of a gap did not fit the fault", |draft, bad| {
            draft.nemesis("start-members").broken("OutOfRange", if bad { "a damaged entry" } else { GONE })
        }),
        canary("a cursor was refused", |draft, bad| {
            draft.broken(if bad { "NotFound" } else { "Unavailable" }, "")
        }),
    ]
}

pub(super) fn all() -> Vec<Canary> {
    [marks(), changes(), errors()].into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::{Checker as _, Valid};

    #[test]
    fn a_run_without_marks_or_without_an_end_is_not_valid() {
        let judge = |draft: &Draft| Watch.check(&draft.history()).valid;
        assert_eq!(judge(&Draft::new()), Valid::Unknown);
        assert_eq!(judge(Draft::new().watch_begins().watch_ends(1, true)), Valid::Unknown);
        assert_eq!(judge(Draft::new().watch_begins().marked(true)), Valid::Unknown);
    }
}
