//! Restores keyspaces from their histories, as they were at one moment. `src/history/cut.rs` says how.

use std::sync::Arc;

use super::Guarded;
use super::guard::{AsAdmin, AsMonitor};
use crate::dynamodb::table::Table;
use crate::net::transport::BoxFuture;
use crate::types::error::{Failure, Invalid};
use crate::types::time::WallMs;

/// All keyspaces are restored to the same moment, so a transaction across them stays whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreRequest {
    /// `None` means now, with all that was acknowledged before the request.
    pub at: Option<WallMs>,
    pub keyspaces: Vec<RestoreOf>,
}

/// One keyspace of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreOf {
    pub source: String,
    /// The restore creates this keyspace.
    pub target: String,
    /// The target's schema. `None` means that of the source, with a new id and without deletion protection.
    pub table: Option<Arc<Table>>,
}

/// A restore whose targets are still closed. The cluster forgets a restore when it opens them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreView {
    /// The version of the cluster map that began it.
    pub id: u64,
    pub at: WallMs,
    pub began: WallMs,
    /// The name of each source, with that of its target.
    pub keyspaces: Vec<(String, String)>,
    /// The partitions of all sources together.
    pub partitions: u64,
    /// When all partitions are copied, the changes since `at` are undone.
    pub copied_partitions: u64,
    pub copied_items: u64,
    pub read_changes: u64,
    /// Why it can never end. Its targets then stay closed until they are dropped.
    pub problem: Option<String>,
}

/// Why a restore did not begin. Nothing was created, unless the error is [`RestoreError::Failed`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    #[error(
        "at: is {}, but {keyspace:?} can be restored to a time from {} to {}",
        at.utc(), earliest.utc(), latest.utc()
    )]
    Outside { keyspace: String, at: WallMs, earliest: WallMs, latest: WallMs },
    /// It also counts as none while it is still being switched on.
    #[error("keyspace: {0:?} has no history, or it is not switched on completely yet")]
    NoHistory(String),
    #[error("keyspace: there is a keyspace {0:?} already, and a restore never overwrites one")]
    Exists(String),
    /// The target is being filled by another restore.
    #[error("keyspace: {target:?} is already being restored, to {}", at.utc())]
    Running { target: String, at: WallMs },
    #[error("keyspace: there is no keyspace {0:?}")]
    Unknown(String),
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// Begins restores, which the nodes then carry out by themselves.
pub trait RestoreHandler: Guarded {
    /// Creates the targets, closed. If the same restore is running already, this returns it and changes nothing.
    fn begin_restore(
        &self,
        by: AsAdmin,
        request: RestoreRequest,
    ) -> BoxFuture<'_, Result<RestoreView, RestoreError>>;

    /// The restores in the newest cluster map, the oldest first.
    fn restores(&self, by: AsMonitor) -> BoxFuture<'_, Result<Vec<RestoreView>, Failure>>;
}
