//! What clients have asked of a `cas` keyspace, and what each attempt was told. All values are numbers, so that `add` mixes with
//! the other writes. Times are simulated milliseconds.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    Absent,
    /// An answer must have shown this stamp before the request began.
    Stamp(u64),
    Value(i64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Get,
    Scan,
    Put(i64),
    /// A conditional put that keeps the time of expiry.
    Update(i64),
    Delete,
    Add {
        amount: i64,
        max: Option<i64>,
    },
    Touch,
}

#[derive(Debug, Clone)]
pub struct Request {
    pub key: String,
    pub action: Action,
    pub condition: Option<Condition>,
    pub ttl_ms: Option<u64>,
}

impl Request {
    pub fn new(key: &str, action: Action) -> Request {
        Request { key: key.into(), action, condition: None, ttl_ms: None }
    }

    pub fn when(self, condition: Condition) -> Request {
        Request { condition: Some(condition), ..self }
    }

    pub fn with_ttl(self, ttl_ms: u64) -> Request {
        Request { ttl_ms: Some(ttl_ms), ..self }
    }

    pub fn is_read(&self) -> bool {
        matches!(self.action, Action::Get | Action::Scan)
    }
}

/// A value as an answer shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Found {
    pub value: i64,
    pub stamp: u64,
    /// `u64::MAX` means never.
    pub expires_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Read(Option<Found>),
    /// The sum is 0 unless the write was an `add`.
    Applied {
        stamp: u64,
        sum: i64,
    },
    /// The condition failed.
    Unchanged(Option<Found>),
    /// An error with `applied = NO`.
    Refused(tonic::Code, String),
    /// Any other error, or no answer.
    Unknown(String),
}

impl Answer {
    pub fn is_error(&self) -> bool {
        matches!(self, Answer::Refused(..) | Answer::Unknown(_))
    }
}

/// When something happened at a client. `order` also separates the events of one millisecond.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time {
    pub order: u64,
    pub ms: u64,
}

#[derive(Debug, Clone)]
pub struct Attempt {
    pub node: usize,
    pub end: Time,
    pub answer: Answer,
}

/// A request with all its attempts, in the order in which they ended.
#[derive(Debug, Clone)]
pub struct Operation {
    pub request: Request,
    pub begin: Time,
    pub attempts: Vec<Attempt>,
}

impl Operation {
    /// The first attempt that got an answer other than an error.
    pub fn answered(&self) -> Option<&Attempt> {
        self.attempts.iter().find(|attempt| !attempt.answer.is_error())
    }

    /// Whether this is a write that may take effect at any later time, or never.
    pub fn is_in_doubt(&self) -> bool {
        let is_unknown = |attempt: &Attempt| matches!(attempt.answer, Answer::Unknown(_));
        !self.request.is_read() && self.answered().is_none() && self.attempts.iter().any(is_unknown)
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Request { key, action, condition, ttl_ms } = &self.request;
        write!(f, "{} ms {key} {action:?}", self.begin.ms)?;
        condition.map_or(Ok(()), |condition| write!(f, " if {condition:?}"))?;
        ttl_ms.map_or(Ok(()), |ttl_ms| write!(f, " ttl={ttl_ms}"))?;
        self.attempts
            .iter()
            .try_for_each(|one| write!(f, "; n{} at {}: {:?}", one.node + 1, one.end.ms, one.answer))
    }
}

#[derive(Default)]
pub struct History {
    pub operations: Vec<Operation>,
    /// When the last write was acknowledged.
    pub applied_ms: u64,
    events: u64,
}

impl History {
    fn time(&mut self, ms: u64) -> Time {
        self.events += 1;
        Time { order: self.events, ms }
    }

    /// Returns the index of the new operation.
    pub fn begin(&mut self, ms: u64, request: Request) -> usize {
        let begin = self.time(ms);
        self.operations.push(Operation { request, begin, attempts: Vec::new() });
        self.operations.len() - 1
    }

    pub fn end_attempt(&mut self, ms: u64, operation: usize, node: usize, answer: Answer) {
        let end = self.time(ms);
        if matches!(answer, Answer::Applied { .. }) {
            self.applied_ms = ms;
        }
        self.operations[operation].attempts.push(Attempt { node, end, answer });
    }

    pub fn keys(&self) -> std::collections::BTreeSet<String> {
        self.operations.iter().map(|operation| operation.request.key.clone()).collect()
    }

    pub fn of_key(&self, key: &str) -> impl DoubleEndedIterator<Item = &Operation> {
        self.operations.iter().filter(move |operation| operation.request.key == key)
    }
}
