//! Queries, and the state of indexes. `proto/quoral/v1/index.proto` explains their fields.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::quorum::query::Row;
use crate::types::error::{Cause, Failure};
use crate::types::index::Index;
use crate::types::policy::Level;
use crate::version::entries::Filter;

/// Asks for one page.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct QueryRequest {
    pub keyspace: String,
    pub index: String,
    pub partition_key: Option<Bytes>,
    pub filter: Filter,
    pub limit: Option<u64>,
    pub reverse: bool,
    pub cursor: Bytes,
    pub r: Option<Level>,
    pub timeout: Duration,
}

/// It can have a cursor and no rows.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct QueryPage {
    pub rows: Vec<Row>,
    pub cursor: Option<Bytes>,
}

/// How far one node has built one index.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Build {
    /// Of all partitions of the cluster.
    pub partitions: u32,
    /// Why the build waits, or why nothing is known about it. Mostly empty.
    pub problem: String,
}

/// An index, with the name and the build of each member.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct IndexView {
    pub index: Index,
    pub partitions: u32,
    pub builds: Vec<(String, Build)>,
}

/// It has the code of an unknown keyspace.
pub fn unknown_index(name: &str) -> Failure {
    let text = format!("index: the keyspace has no index {name:?}");
    Failure::early(Cause::Forwarded { like: Box::new(Cause::UnknownKeyspace(String::new())), text })
}
