//! Hands a history to the checkers in `jepsen/src/transactions`.
//!
//! The value of an operation is `[group {:reads {key [number ...]}, :writes {key number}}]`. A write whose condition did not hold
//! has `:refused true`. The verdict is unknown unless several keys were written at once, and a whole group was read.

use super::findings::Findings;
use super::verdict::{Checker, Verdict};
use crate::edn::Edn;
use crate::history::{self, History, Kind};
use crate::transactions::model::Model;
use crate::transactions::operation::{Breach, Operation, Outcome};

/// Judges the groups of one model.
#[derive(Debug, Clone, Copy)]
pub struct Transactions {
    pub model: Model,
    /// All models of the run.
    pub among: &'static [Model],
}

/// The reads and writes of an operation, as a history has them.
pub fn to_edn(operation: &Operation) -> Edn {
    let reads = operation.reads.iter().map(|(key, list)| (Edn::from(*key), Edn::vector(list.clone())));
    let writes = operation.writes.iter().map(|(key, number)| (Edn::from(*key), Edn::Int(*number)));
    Edn::map([("reads", Edn::Map(reads.collect())), ("writes", Edn::Map(writes.collect()))])
}

/// `None` for the operations of the runner, such as its final writes.
fn parse(op: &history::Operation) -> Option<Operation> {
    let Edn::Map(reads) = op.output.get("reads")? else { return None };
    let Edn::Map(writes) = op.output.get("writes")? else { return None };
    let outcome = match op.outcome {
        Kind::Ok if op.flag("refused") => Outcome::Refused,
        Kind::Ok => Outcome::Done,
        Kind::Fail => Outcome::Failed,
        Kind::Info | Kind::Invoke => Outcome::Unknown,
    };
    let mut operation =
        Operation { group: op.key, outcome, began: op.begin, ended: op.end, ..Operation::default() };
    for (key, list) in reads {
        let numbers = list.as_list()?.iter().filter_map(Edn::as_int).collect();
        operation.reads.insert(key.as_int()?.cast_unsigned(), numbers);
    }
    for (key, number) in writes {
        operation.writes.insert(key.as_int()?.cast_unsigned(), number.as_int()?);
    }
    Some(operation)
}

impl Checker for Transactions {
    fn name(&self) -> &'static str {
        self.model.name()
    }

    fn check(&self, history: &History) -> Verdict {
        let operations: Vec<Operation> = history.operations().iter().filter_map(parse).collect();
        let judgement = self.model.judge(self.among, &operations);
        let mut findings = Findings::new();
        if judgement.proves_nothing() {
            findings.unsure();
        }
        for Breach { problem, operations } in judgement.breaches {
            let events = operations.iter().map(|operation| operation.began).collect();
            findings.wrong(Some(operations[0].group), events, || problem);
        }
        findings.figure("commits", judgement.commits);
        findings.figure("snapshots", judgement.snapshots);
        findings.done()
    }
}
