//! What a client of a `cas` keyspace keeps between its steps.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::client::cas::CasRequest;
use crate::edn::Edn;

/// A value with its stamp, from an answer that the history has.
#[derive(Debug, Clone, Copy)]
pub struct Seen {
    pub value: u64,
    pub stamp: u64,
}

/// A write that has its answer, and is to be sent again.
#[derive(Debug)]
pub struct Answered {
    pub key: u64,
    pub request: CasRequest,
    pub began: Instant,
    pub answer: Edn,
}

#[derive(Debug, Default)]
pub struct CasMemory {
    /// The last value of each key that this client has heard of.
    pub seen: BTreeMap<u64, Seen>,
    /// The locks that this client has taken. They may have expired since.
    pub held: BTreeMap<u64, Seen>,
    pub to_repeat: Option<Answered>,
    /// The last key whose replicas were compared at the end of the run.
    pub compared: Option<u64>,
    /// How long all those comparisons have waited for equal replicas.
    pub waited: Duration,
}
