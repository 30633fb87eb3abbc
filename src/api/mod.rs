//! The requests of clients and operators, their outcomes, and the traits that carry them out.
//!
//! A frontend turns each message into one of these types once, and validates it ([`valid`]). It then calls the traits
//! [`KvHandler`] and [`ClusterHandler`], which the node implements, and names the caller. [`guard`] checks the caller's rights.
//! So a second frontend, for another protocol, needs no change in the node.

pub mod batch;
pub mod feed;
pub mod guard;
pub mod history;
pub mod index;
pub mod operation;
pub mod page;
pub mod requests;
pub mod restore;
pub mod top;
pub mod touch;
pub mod transaction;
pub mod valid;
mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::mpsc;

use self::batch::{BatchRequest, ItemOutcome};
use self::feed::{CatchUpPage, CatchUpRequest, ImportRequest, Marks, SiteImport, WatchPage, WatchRequest};
use self::guard::{AsAdmin, AsBackup, AsMirror, AsMonitor, AsUserAdmin, Guard};
use self::history::{FoundLog, HistoriesView, HistoryPage, HistoryRead, Start};
use self::index::{IndexView, QueryPage, QueryRequest};
pub use self::operation::Operation;
pub use self::requests::{
    ConditionalDone, ExplainRequest, GetDone, GetRequest, Idempotency, Invocation, LeftOut, ScanEntry,
    ScanPage, ScanRequest, Sending, WriteDone, WriteRequest,
};
use self::restore::{RestoreError, RestoreRequest, RestoreView};
use self::top::ClusterTop;
use self::transaction::{TransactDone, TransactGetRequest, TransactRequest};
use self::valid::Valid;
pub use self::views::{
    ExplainView, HintLogView, HintsView, NodeView, NodeWorkersView, Observed, RepairProgress, RepairRequest,
    ReplicaView, StatusView,
};
use crate::net::transport::BoxFuture;
use crate::ring::keyspaces::{KeyspaceChange, Precondition};
use crate::ring::layout::ClusterMap;
use crate::ring::modes::{IndexChange, IndexError, ModesUpdate};
use crate::ring::sites::SiteChange;
use crate::ring::transition::staging::{ClusterEdit, EditError};
use crate::security::login::Caller;
use crate::security::token::Secret;
use crate::security::users::{UserChange, UserError};
use crate::telemetry::metrics::Metrics;
use crate::telemetry::workers::Work;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::ids::{KeyspaceId, LinkId, LogId, MapVersion, NodeId};
use crate::types::log_position::{LogPosition, Shard};
use crate::types::policy::{Conflicts, Keyspace};
use crate::types::sizes::{KeyspaceSize, Size};
use crate::types::time::WallMs;
use crate::version::cas::version::Register;

/// Counts the bytes of an answer against the limits of the client until the client has received them. A
/// handler puts this object into the extensions of the response.
#[derive(Clone)]
pub struct HeldBytes {
    /// The bytes are counted until this guard is dropped.
    pub guard: Arc<dyn Send + Sync>,
}

/// The bytes of an answer that its client has not read yet. They count against the limit of the node until this is dropped.
#[derive(Default)]
pub struct HeldAnswer {
    /// The node's count, to which `bytes` have been added.
    pub total: Arc<AtomicUsize>,
    pub bytes: usize,
}

impl Drop for HeldAnswer {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

/// A node that checks its callers.
pub trait Guarded: Send + Sync + 'static {
    /// The object that does so.
    fn guard(&self) -> &Guard;
}

/// Runs the requests of clients, if their callers have the rights. The node implements this trait, and the frontends call it.
pub trait KvHandler: Guarded {
    /// The largest value that the node accepts, in bytes.
    fn value_limit(&self) -> usize;
    /// Runs a put or a delete.
    fn write<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<WriteRequest>,
    ) -> BoxFuture<'a, Result<WriteDone, Failure>>;
    /// Runs a get.
    fn get<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<GetRequest>,
    ) -> BoxFuture<'a, Result<GetDone, Failure>>;
    /// Counts the bytes of an answer until its client has received them. Returns an error if the node already
    /// holds too many such bytes. If `must` is set, the bytes are counted in any case.
    fn hold(&self, bytes: usize, must: bool) -> Result<HeldAnswer, Failure>;
    /// Reads the next page of a scan. The cursor in the request says where the page begins.
    fn scan_page<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<ScanRequest>,
    ) -> BoxFuture<'a, Result<ScanPage, Failure>>;
    /// Runs a batch. Returns an outcome for each item, in the same order. If the result is an error, no item
    /// was begun.
    fn batch<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<BatchRequest>,
    ) -> BoxFuture<'a, Result<Vec<ItemOutcome>, Failure>>;
    /// Runs a transaction. If the future is dropped, it still ends whole or not at all.
    fn transact<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<TransactRequest>,
    ) -> BoxFuture<'a, Result<TransactDone, Failure>>;
    /// Reads keys at one instant, in the order of the request. A deleted key has the stamp of its tombstone.
    fn transact_get<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<TransactGetRequest>,
    ) -> BoxFuture<'a, Result<Vec<Register>, Failure>>;
    /// The metrics of the node, in which the frontend counts sessions.
    fn metrics(&self) -> &Metrics;
}

/// An open stream of changes. It works only while it is asked for the next message.
pub trait Watching: Send {
    /// `None` after the last message. After an error, the stream must be dropped.
    fn next(&mut self) -> BoxFuture<'_, Result<Option<WatchPage>, Failure>>;
}

/// Serves watchers and backups.
pub trait FeedHandler: KvHandler {
    /// Opens a stream, which checks the caller's rights for each message.
    fn watch<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<WatchRequest>,
    ) -> BoxFuture<'a, Result<Box<dyn Watching>, Failure>>;

    /// After a failure some of the records may be stored, and the request can be repeated.
    fn import(&self, by: AsAdmin, request: Valid<ImportRequest>) -> BoxFuture<'_, Result<(), Failure>>;

    /// Tells all nodes that answer the mark of a complete backup.
    fn confirm_backup(&self, by: AsBackup, mark: WallMs) -> BoxFuture<'_, Result<(), Failure>>;

    /// Reads keys for a backup, and then returns those that transactions have changed since its last call.
    fn catch_up<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<CatchUpRequest>,
    ) -> BoxFuture<'a, Result<CatchUpPage, Failure>>;
}

/// Serves queries, and manages their indexes.
pub trait IndexHandler: KvHandler {
    /// Reads the next page of a query.
    fn query_page<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<QueryRequest>,
    ) -> BoxFuture<'a, Result<QueryPage, Failure>>;

    /// Returns the version of the map that has the change. All nodes that answer have fetched that map.
    fn change_index<'a>(
        &'a self,
        caller: &'a Caller,
        keyspace: &'a str,
        change: IndexChange,
    ) -> BoxFuture<'a, Result<u64, ChangeKeyspaceError>>;

    /// The builds need the right `monitor`.
    fn list_indexes<'a>(
        &'a self,
        caller: &'a Caller,
        keyspace: &'a str,
        with_builds: bool,
    ) -> BoxFuture<'a, Result<Vec<IndexView>, Failure>>;
}

/// Serves mirrors, and manages the sites of keyspaces.
pub trait SiteHandler: Guarded {
    /// Returns the version of the map that has the change.
    fn change_sites(
        &self,
        by: AsAdmin,
        keyspace: String,
        change: SiteChange,
    ) -> BoxFuture<'_, Result<u64, ChangeKeyspaceError>>;

    /// After a failure some of the records may be stored, and the request can be repeated.
    fn import_from_site(
        &self,
        by: AsMirror,
        request: Valid<SiteImport>,
    ) -> BoxFuture<'_, Result<(), Failure>>;

    /// Passes the marks on to the other nodes, and returns this node's wall-clock time.
    fn confirm_site(
        &self,
        by: AsMirror,
        link: LinkId,
        marks: Marks,
    ) -> BoxFuture<'_, Result<WallMs, Failure>>;
}

/// A member that serves Redis clients.
pub struct RedisNode {
    pub id: NodeId,
    /// As `host:port`.
    pub address: String,
    /// Whether it is in another zone, and distant from the node that answers.
    pub is_far: bool,
}

/// Serves Redis clients.
pub trait RedisHandler: KvHandler {
    /// This node first, then the other members that answer and serve Redis clients.
    fn redis_nodes(&self) -> Vec<RedisNode>;
    /// Reads keys like [`KvHandler::transact_get`], and may keep others from writing them. Values
    /// that are held count only if [`RedisHandler::transact_held`] is then applied.
    fn hold_keys<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<TransactGetRequest>,
        holding: transaction::Holding,
    ) -> BoxFuture<'a, Result<transaction::HeldValues, Failure>>;
    /// Runs a transaction like [`KvHandler::transact`]. If its keys are `held`, it must name them in the order of their read.
    fn transact_held<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<TransactRequest>,
        held: Option<transaction::HeldKeys>,
    ) -> BoxFuture<'a, Result<TransactDone, Failure>>;
}

/// Serves the readers of histories.
///
/// Reads, seeks and drains need the right `read` for the whole keyspace, or for all keyspaces if that one was dropped. They fail with
/// [`Cause::FeedGap`] if the log or the position is no longer kept.
pub trait HistoryHandler: KvHandler {
    /// Finds the log with this `id`, or else the newest one of the keyspace. It checks only the login, so the front end must tell nothing
    /// of the log until one of the next three calls has succeeded.
    fn find_history<'a>(
        &'a self,
        caller: &'a Caller,
        keyspace: &'a str,
        id: Option<LogId>,
    ) -> BoxFuture<'a, Result<FoundLog, Failure>>;

    /// It does not wait for new changes. A position beyond the end is invalid.
    fn read_history<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<HistoryRead>,
    ) -> BoxFuture<'a, Result<HistoryPage, Failure>>;

    fn seek_history<'a>(
        &'a self,
        caller: &'a Caller,
        log: LogId,
        shard: Shard,
        start: Start,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<LogPosition, Failure>>;

    /// Files all that was committed before the call, in one shard or in all. Returns the end of each of them after that.
    fn drain_history<'a>(
        &'a self,
        caller: &'a Caller,
        log: LogId,
        shard: Option<Shard>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Vec<LogPosition>, Failure>>;

    /// Asks the other members only if the cluster has a log.
    fn histories(&self, by: AsMonitor) -> BoxFuture<'_, HistoriesView>;

    /// Sets the window of all histories. Returns the version of the map that has it.
    fn keep_history(&self, by: AsAdmin, window: Duration) -> BoxFuture<'_, Result<u64, ChangeKeyspaceError>>;

    /// Returns the version of a map in which these histories are discarded.
    fn discard_history(
        &self,
        by: AsAdmin,
        wish: history::Discard,
    ) -> BoxFuture<'_, Result<u64, ChangeKeyspaceError>>;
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

    /// A restore to a time is exact within this bound. It is zero if the cluster's level can't keep one.
    fn exact_within(&self) -> Duration;
}

/// Serves DynamoDB clients. These calls check no rights, so the front end must filter what it tells of them.
pub trait TableHandler: IndexHandler + HistoryHandler + RestoreHandler + ClusterHandler {
    /// Asks the other members for a newer cluster map, and returns the newest one.
    fn fetch_map(&self) -> BoxFuture<'_, Arc<ClusterMap>>;
    /// Waits only for a majority, and fails unless the map is as new as theirs.
    fn decided_map(&self) -> BoxFuture<'_, Result<Arc<ClusterMap>, Failure>>;
    /// The names of a table's indexes that too few nodes have built for a query.
    fn building_indexes(&self, map: Arc<ClusterMap>, table: KeyspaceId) -> BoxFuture<'_, BTreeSet<String>>;
    /// An estimate for the whole cluster, which can be a minute old. It is zero while there is none.
    fn size_of(&self, keyspace: KeyspaceId) -> BoxFuture<'_, KeyspaceSize>;
    /// Estimates for the secondary indexes of a table of this size. An index is missing while this node has no sample for it.
    fn index_sizes(&self, table: KeyspaceId, size: KeyspaceSize) -> BTreeMap<String, KeyspaceSize>;
}

/// The request to create a keyspace. A setting that is not given gets its default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewKeyspaceRequest {
    pub name: String,
    pub conflicts: Conflicts,
    pub n: Option<u8>,
    pub r: Option<u8>,
    pub w: Option<u8>,
    pub sloppy: bool,
    pub ttl_ms: Option<u64>,
    pub modes: ModesUpdate,
}

/// Why a keyspace was not created.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CreateKeyspaceError {
    /// A field of the request breaks a rule.
    #[error("{0}")]
    Invalid(Invalid),
    /// There is already a keyspace with this name.
    #[error("keyspace: there is a keyspace {:?} already", .0.name)]
    Exists(Keyspace),
    /// The nodes could not decide on the new cluster map.
    #[error("{0}")]
    Failed(Failure),
}

/// Why a keyspace was not changed or dropped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeKeyspaceError {
    /// A field of the request breaks a rule.
    #[error("{0}")]
    Invalid(Invalid),
    /// There is no keyspace with this name.
    #[error("keyspace: there is no keyspace {0:?}")]
    Unknown(String),
    /// Another change of the cluster map was made first. The text explains that to the user.
    #[error("{0}")]
    Conflict(String),
    /// The nodes could not decide on the new cluster map.
    #[error("{0}")]
    Failed(Failure),
}

impl From<IndexError> for ChangeKeyspaceError {
    fn from(error: IndexError) -> ChangeKeyspaceError {
        match &error {
            IndexError::Exists(_) => ChangeKeyspaceError::Conflict(error.to_string()),
            IndexError::Unknown(name) => ChangeKeyspaceError::Failed(Failure::early(Cause::UnknownIndex {
                keyspace: None,
                name: name.clone(),
            })),
        }
    }
}

/// Why a change of the cluster's nodes was not made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeNodesError {
    /// Another change of the cluster map was made first. The text says which one.
    #[error("{0}")]
    Overtaken(String),
    /// The change breaks a rule, or is not possible now.
    #[error("{0}")]
    Refused(EditError),
    /// The nodes could not decide on the new cluster map.
    #[error("{0}")]
    Failed(Failure),
}

/// The request to change a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserRequest {
    pub name: String,
    pub change: UserChange,
    pub token: Option<NewToken>,
}

/// A token that a user gets together with a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewToken {
    /// `None` means for ever.
    pub lifetime: Option<Duration>,
    /// Whether it can also sign DynamoDB requests.
    pub can_sign: bool,
}

/// The result of a change of a user.
#[derive(Debug, Clone)]
pub struct UserChanged {
    /// A cluster map that has the change.
    pub map: Arc<ClusterMap>,
    /// The new token, if one was wanted.
    pub token: Option<Secret>,
    /// The members that have not confirmed this map.
    pub behind: BTreeSet<NodeId>,
}

/// Why a user was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeUserError {
    /// The change is not possible.
    #[error(transparent)]
    Refused(#[from] UserError),
    /// The nodes could not decide on the new cluster map.
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// Carries out the requests of operators. The node implements this trait, and the frontends call it.
pub trait ClusterHandler: Guarded {
    /// Returns the nodes of the cluster and their states, as far as this node knows them without asking the others. A caller
    /// without the right `monitor` may see only their ids, states and addresses for clients.
    fn nodes(&self, map: &ClusterMap) -> Vec<NodeView>;
    /// What counts against the quota of a keyspace, by this node's last measurement.
    fn quota_used(&self, keyspace: KeyspaceId) -> Size;
    /// Changes a user, its rights or its tokens.
    fn change_user(
        &self,
        by: AsUserAdmin,
        request: UserRequest,
    ) -> BoxFuture<'_, Result<UserChanged, ChangeUserError>>;
    /// Returns the nodes of the cluster and their states.
    fn status(&self, by: AsMonitor) -> BoxFuture<'_, StatusView>;
    /// Asks all members how far they have built the indexes of all keyspaces.
    fn index_builds(&self, by: AsMonitor) -> BoxFuture<'_, Vec<IndexView>>;
    /// Returns the hints that wait for delivery on all nodes.
    fn hints(&self, by: AsMonitor) -> BoxFuture<'_, HintsView>;
    /// Asks all nodes for their busiest keys and slowest requests. [`Guard::show_top`] says what a caller sees of them.
    fn top(&self, by: AsMonitor) -> BoxFuture<'_, ClusterTop>;
    /// Begins some work on one node or on all nodes, if `begin` is given. Returns what their background jobs do.
    fn workers(
        &self,
        by: AsMonitor,
        node: Option<NodeId>,
        begin: Option<(AsAdmin, Work)>,
    ) -> BoxFuture<'_, Vec<NodeWorkersView>>;
    /// Begins a repair. The returned channel gets a report on its progress from time to time, until the
    /// repair has ended.
    fn repair(&self, by: AsAdmin, request: RepairRequest) -> Result<mpsc::Receiver<RepairProgress>, Failure>;
    /// Returns what matters about the members when the nodes of the cluster change. Asks them for the space on their disks.
    fn observed<'a>(&'a self, by: AsMonitor, map: &'a ClusterMap) -> BoxFuture<'a, Observed>;
    /// Returns the nodes that are staged to join in this map, but that do not answer.
    fn silent_newcomers<'a>(&'a self, by: AsMonitor, map: &'a ClusterMap) -> BoxFuture<'a, BTreeSet<NodeId>>;
    /// Returns the current cluster map.
    fn map(&self) -> Arc<ClusterMap>;
    /// Whether the node has not begun to take requests yet.
    fn is_starting(&self) -> bool;
    /// Returns the newest cluster map that this node can get from the others.
    fn newest_map(&self, by: AsMonitor) -> BoxFuture<'_, Arc<ClusterMap>>;
    /// Creates a keyspace. Returns it together with the version of the cluster map that has it.
    fn create_keyspace(
        &self,
        by: AsAdmin,
        request: NewKeyspaceRequest,
    ) -> BoxFuture<'_, Result<(Keyspace, u64), CreateKeyspaceError>>;
    /// Changes or drops a keyspace. Returns the keyspace after the change (for a drop: as it was before), and
    /// the new map version.
    fn change_keyspace(
        &self,
        by: AsAdmin,
        change: KeyspaceChange,
        precondition: Precondition,
    ) -> BoxFuture<'_, Result<(Keyspace, u64), ChangeKeyspaceError>>;
    /// Makes a change that an operator wants for the nodes of the cluster. If `if_version` is given, the change is
    /// only made to that version of the cluster map. Returns the map with the change.
    fn change_nodes(
        &self,
        by: AsAdmin,
        edit: ClusterEdit,
        if_version: Option<MapVersion>,
    ) -> BoxFuture<'_, Result<Arc<ClusterMap>, ChangeNodesError>>;
    /// What the nodes will do with the staged changes by themselves, for people. Empty if they will do nothing.
    fn automatic(&self, by: AsMonitor) -> BoxFuture<'_, String>;
    /// Returns which nodes store a key, and which version each replica has.
    fn explain<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<ExplainRequest>,
    ) -> BoxFuture<'a, Result<ExplainView, Failure>>;
}

/// The expiry time of a value in the form that messages have: milliseconds since the Unix epoch, or 0 if the
/// value never expires.
pub fn expires_for_wire(at: Option<WallMs>) -> u64 {
    at.map_or(0, |at| at.0)
}
