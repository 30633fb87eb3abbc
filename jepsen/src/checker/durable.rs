//! Checks that everything that was acknowledged is still there at the end, when all replicas are asked (G1).
//! This holds even if few replicas had to acknowledge the write, so it is for modes whose other reads promise
//! less.
//!
//! Only final reads are checked (`:final`). In an `lww` keyspace a final read must return the greatest
//! acknowledged stamp, or a greater one. In a `siblings` keyspace it must return each acknowledged value,
//! unless a write that may have happened covers that value. And it must return no value that an acknowledged
//! put or delete covers. Sloppy writes count like all others.

use std::collections::{BTreeMap, BTreeSet};

use super::findings::Findings;
use super::value::Val;
use super::verdict::{Checker, Verdict};
use crate::history::{History, Kind, Operation};

/// Checks that no acknowledged put or delete is lost.
#[derive(Debug, Clone, Copy, Default)]
pub struct Durable;

/// What was written to a key.
#[derive(Default)]
struct Written<'a> {
    /// The acknowledged write with the greatest stamp.
    last: Option<(i64, &'a Operation)>,
    acked: BTreeMap<Val, &'a Operation>,
    /// The values that a write may have replaced.
    covered: BTreeSet<Val>,
    /// The values that are surely replaced, each with an acknowledged write that covers it.
    replaced: BTreeMap<Val, &'a Operation>,
}

impl Checker for Durable {
    fn name(&self) -> &'static str {
        "durable"
    }

    fn check(&self, history: &History) -> Verdict {
        let operations = history.operations();
        let mut findings = Findings::new();
        let mut keys: BTreeMap<u64, Written> = BTreeMap::new();
        let is_write = |op: &&Operation| matches!(op.f.as_str(), "write" | "delete" | "append");
        for op in operations.iter().filter(is_write).filter(|op| op.may_have_happened()) {
            let own = keys.entry(op.key).or_default();
            let covers = op.extra.get("covers").map(Val::all_of).unwrap_or_default();
            own.covered.extend(covers.iter().cloned());
            if op.outcome != Kind::Ok {
                continue;
            }
            own.replaced.extend(covers.into_iter().map(|value| (value, op)));
            if op.f != "delete" {
                own.acked.insert(Val::of(&op.input), op);
            }
            if let Some(stamp) = op.number("stamp")
                && own.last.is_none_or(|(last, _)| last < stamp)
            {
                own.last = Some((stamp, op));
            }
        }
        let is_final = |op: &&Operation| op.f == "read" && op.outcome == Kind::Ok && op.flag("final");
        let mut judged = 0_u64;
        for read in operations.iter().filter(is_final) {
            let Some(written) = keys.get(&read.key) else { continue };
            judged += 1;
            let mut lost = |write: &Operation| {
                let events = vec![write.begin, write.end, read.begin, read.end];
                let value = Val::of(&write.input);
                let found = Val::of(&read.output);
                findings.wrong(Some(read.key), events, || format!("{value} was lost; {found} was read"));
            };
            if read.output.as_list().is_some() {
                let found = Val::all_of(&read.output);
                let gone = written.acked.iter().filter(|(value, _)| !written.covered.contains(value));
                gone.filter(|(value, _)| !found.contains(value)).for_each(|(_, write)| lost(write));
                for (value, write) in found.iter().filter_map(|value| written.replaced.get_key_value(value)) {
                    let events = vec![write.begin, write.end, read.begin, read.end];
                    findings.wrong(Some(read.key), events, || {
                        format!("{value} came back after an acknowledged {}", write.f)
                    });
                }
            } else if let Some((stamp, write)) = written.last
                && read.number("stamp").is_none_or(|found| found < stamp)
                && !(write.f == "delete" && Val::of(&read.output) == Val::Nil)
            {
                lost(write);
            }
        }
        if judged == 0 {
            findings.unsure();
        }
        findings.figure("reads", judged);
        findings.done()
    }
}
