//! Checks that each query keeps the promises of an index, and that each final query equals the scan before it.
//!
//! Besides `:write` and `:delete`, which have `:covers` with `siblings`, it knows two operations. A row is `[term key value ...]`.
//!
//! - `:query` asks for the terms `[start end]`, perhaps with `:reverse true`, and returns the rows of all its pages.
//! - `:scan` returns the rows that the values of the whole keyspace have.
//!
//! The verdict is unknown if less than a tenth of the queries succeeded, if none of them had to find a row, or without a final query.

mod promises;

use std::collections::BTreeSet;

use super::findings::Findings;
use super::verdict::{Checker, Verdict};
use crate::edn::Edn;
use crate::history::{History, Kind, Operation};
use promises::{Query, Row, Write, Writes};

/// So many neighbouring keys share as many terms.
pub const GROUP: u64 = 4;

/// The terms of a value. The first one stays until the key is deleted, and the second one changes.
pub fn terms(key: u64, value: u64) -> [u64; 2] {
    let first = key - key % GROUP;
    [first, first + 1 + value % (GROUP - 1)]
}

/// Judges the queries of a history.
#[derive(Debug, Clone, Copy, Default)]
pub struct Queries;

fn number(edn: &Edn) -> Option<u64> {
    edn.as_int()?.try_into().ok()
}

fn numbers(edn: &Edn) -> Vec<u64> {
    edn.as_list().unwrap_or_default().iter().filter_map(number).collect()
}

fn rows(op: &Operation) -> Vec<Row> {
    let row = |edn: &Edn| match &numbers(edn)[..] {
        [term, key, values @ ..] => Row { term: *term, key: *key, values: values.to_vec() },
        _ => Row { term: 0, key: 0, values: Vec::new() },
    };
    op.output.as_list().unwrap_or_default().iter().map(row).collect()
}

fn writes(operations: &[Operation]) -> Writes {
    let mut writes = Writes::new();
    for op in operations.iter().filter(|op| matches!(&*op.f, "write" | "delete") && op.may_have_happened()) {
        let value = number(&op.input);
        writes.entry(op.key).or_default().push(Write {
            value,
            terms: value.into_iter().flat_map(|value| terms(op.key, value)).collect(),
            covers: op.extra.get("covers").map(numbers),
            began: op.begin,
            ended: op.end,
        });
    }
    writes
}

fn judge(op: &Operation, writes: &Writes, scan: Option<&Operation>) -> Result<u64, String> {
    let [start, end] = numbers(&op.input)[..] else { return Err("a query has no range".into()) };
    let query = Query {
        terms: start..end,
        reverse: op.flag("reverse"),
        rows: rows(op),
        began: op.begin,
        ended: op.end,
    };
    let required = query.judge(writes, start.saturating_sub(GROUP)..end.max(start) + GROUP)?;
    if op.flag("final") {
        let scanned = BTreeSet::from_iter(rows(scan.ok_or("a final query follows no scan")?));
        if let Some(row) = scanned.symmetric_difference(&query.rows.into_iter().collect()).next() {
            let only = if scanned.contains(row) { "the scan" } else { "the query" };
            return Err(format!("at the end only {only} has {row:?}"));
        }
    }
    Ok(required)
}

impl Checker for Queries {
    fn name(&self) -> &'static str {
        "queries"
    }

    fn check(&self, history: &History) -> Verdict {
        let operations = history.operations();
        let writes = writes(&operations);
        let mut findings = Findings::new();
        let mut scan = None;
        let mut answered = 0_usize;
        let mut required = 0;
        let mut compared = 0_usize;
        for op in operations.iter().filter(|op| op.outcome == Kind::Ok) {
            if op.f == "scan" {
                scan = Some(op);
            } else if op.f == "query" {
                match judge(op, &writes, scan) {
                    Ok(_) if op.flag("final") => compared += 1,
                    Ok(rows) => {
                        answered += 1;
                        required += rows;
                    }
                    Err(why) => findings.wrong(None, vec![op.begin, op.end], || why),
                }
            }
        }
        let asked = operations.iter().filter(|op| op.f == "query" && !op.flag("final")).count();
        if answered * 10 < asked || required == 0 || compared == 0 {
            findings.unsure();
        }
        findings.figure("asked", asked);
        findings.figure("answered", answered);
        findings.figure("required-rows", required);
        findings.figure("compared-with-scan", compared);
        findings.done()
    }
}
