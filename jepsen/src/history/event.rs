//! The events of a history, and the operations that they form.

use std::collections::BTreeMap;

use crate::edn::Edn;

/// What caused an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Process {
    /// A client's process, by its number.
    Client(u64),
    /// Any of the nemeses.
    Nemesis,
}

/// The type of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The invocation of an operation.
    Invoke,
    /// The operation took effect.
    Ok,
    /// The operation did not take effect, and never will.
    Fail,
    /// The outcome is unknown. All events of nemeses have this type too.
    Info,
}

/// One line of a history.
#[derive(Debug, Clone, PartialEq)]
pub struct Event {
    /// The position of the event in the history, from 0.
    pub index: u64,
    /// Nanoseconds since the beginning of the run.
    pub time: u64,
    /// The process that caused the event.
    pub process: Process,
    /// The type of the event.
    pub kind: Kind,
    /// The operation's name, without the colon: `read`, `write`, `add`, …
    pub f: String,
    /// For clients `[k v]`: the key's number, and what was written or read. For nemeses, what was hit.
    pub value: Edn,
    /// More fields, by their names without the colon: `error`, `node`, `stamp`, …
    pub extra: BTreeMap<String, Edn>,
}

/// A client's operation: an invocation and its completion.
#[derive(Debug, Clone, PartialEq)]
pub struct Operation {
    /// The number of the client's process.
    pub process: u64,
    /// The operation's name.
    pub f: String,
    /// The key's number.
    pub key: u64,
    /// What was requested: the `v` of the invocation.
    pub input: Edn,
    /// What was answered: the `v` of the completion. The same as `input` if there is no completion.
    pub output: Edn,
    /// `Ok`, `Fail` or `Info`.
    pub outcome: Kind,
    /// The index of the invocation. Indices give the order of events in real time.
    pub begin: u64,
    /// The index of the completion. `u64::MAX` if there is none, or if it is `Info`.
    pub end: u64,
    /// The time of the invocation, in nanoseconds.
    pub began: u64,
    /// The time of the completion, in nanoseconds. The end of the run if there is none.
    pub ended: u64,
    /// The extra fields of both events. If both have a field, the one of the completion is kept.
    pub extra: BTreeMap<String, Edn>,
}

/// All events of a run.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct History {
    /// The events in the order of their times and indices.
    pub events: Vec<Event>,
}

impl Event {
    /// Whether a nemesis has done something. The runner's observations have the same process, but are no faults.
    pub fn is_fault(&self) -> bool {
        self.process == Process::Nemesis && !self.f.starts_with("see-")
    }

    /// The key's number and the second part of a client's value, if the value is `[k v]`.
    pub fn keyed(&self) -> Option<(u64, &Edn)> {
        match self.value.as_list()? {
            [key, value] => Some((u64::try_from(key.as_int()?).ok()?, value)),
            _ => None,
        }
    }
}

impl Operation {
    /// An extra field, if it is an integer.
    pub fn number(&self, field: &str) -> Option<i64> {
        self.extra.get(field)?.as_int()
    }

    /// Whether an extra field exists and is `true`.
    pub fn flag(&self, field: &str) -> bool {
        self.extra.get(field) == Some(&Edn::Bool(true))
    }

    /// Whether the operation took effect, or may have done so.
    pub fn may_have_happened(&self) -> bool {
        self.outcome != Kind::Fail
    }
}
