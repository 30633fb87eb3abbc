//! Queries, and the state of indexes. `proto/quoral/v1/index.proto` explains their fields.

use std::time::Duration;

use bytes::Bytes;

use crate::quorum::query::Row;
use crate::types::index::{Build, Index};
use crate::types::key::Key;
use crate::types::policy::Level;
use crate::version::entries::Filter;

/// Asks for one page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryRequest {
    pub keyspace: String,
    pub index: String,
    pub partition_key: Option<Bytes>,
    pub filter: Filter,
    pub limit: Option<u64>,
    pub reverse: bool,
    pub cursor: Bytes,
    /// Set exactly if the index is that of a DynamoDB table, whose terms other clients could not make.
    pub of_table: Option<TableQuery>,
    pub r: Option<Level>,
    pub timeout: Duration,
}

/// What a query of a DynamoDB client has in place of the first cursor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableQuery {
    /// The query begins after the entry of this term and key, which need not exist.
    pub after: Option<(String, Key)>,
}

/// It can have a cursor and no rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryPage {
    pub rows: Vec<Row>,
    pub cursor: Option<Bytes>,
}

/// An index, with the name of each member and its build, or why it has not answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexView {
    pub keyspace: String,
    pub index: Index,
    pub partitions: u32,
    pub builds: Vec<(String, Result<Build, String>)>,
}
