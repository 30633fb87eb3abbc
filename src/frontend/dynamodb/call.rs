//! One request whose sender is known, and how it finds its table.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use super::error::{ApiError, ErrorType};
use crate::api::guard::AsAdmin;
use crate::api::{Invocation, TableHandler};
use crate::dynamodb::table::Table;
use crate::lua::threads;
use crate::ring::histories::{Log, LogState, Stream};
use crate::ring::layout::ClusterMap;
use crate::security::login::Caller;
use crate::types::ids::{IdReuse, KeyspaceId};
use crate::version::cas::program::Effort;

const NOT_FOUND: &str = "Requested resource not found";
/// The least time between two fetches of the cluster map. Each asks all other nodes.
const FETCH_EVERY: Duration = Duration::from_millis(20);
/// More JSON is parsed on another thread, because a node may have only one for all its requests and peers.
const INLINE_BYTES: usize = 64 << 10;

/// What the calls of one node take turns for.
#[derive(Default)]
pub struct Turns {
    /// When the last complete fetch of the cluster map began.
    fetched: Mutex<Option<Instant>>,
    /// Held during a change of a table. Otherwise the changes would compete for the next cluster map.
    pub change: Mutex<()>,
}

pub struct Call {
    pub node: Arc<dyn TableHandler>,
    pub turns: Arc<Turns>,
    pub caller: Caller,
    /// Such as `PutItem`.
    pub operation: &'static str,
    /// The region for which the client has signed. ARNs repeat it.
    pub region: String,
    /// The header `Host`.
    pub host: String,
    /// Set if an SDK has given the call a name that can be trusted, unless the call only reads.
    pub invocation: Option<Invocation>,
    /// Whether an SDK has sent the call before, with or without such a name.
    pub is_retry: bool,
    /// When the `ClientRequestToken` of a transaction may name a new one.
    pub token_reuse: IdReuse,
    /// The setting `dynamodb.encrypted_disks`.
    pub has_encrypted_disks: bool,
}

/// A table as one cluster map has it.
pub struct KnownTable {
    pub name: String,
    pub id: KeyspaceId,
    pub schema: Arc<Table>,
    pub map: Arc<ClusterMap>,
}

/// Runs `work`, which parses this many bytes. Large work waits in a queue, which also bounds the memory of parsed items.
pub async fn parsing<T: Send + 'static>(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    if bytes <= INLINE_BYTES { work() } else { threads::run_with(Effort::Bulky, work).await }
}

impl KnownTable {
    pub fn is_restoring(&self) -> bool {
        self.map.modes.restoring.contains_key(&self.id)
    }

    /// Fails if a restore can never fill this table. Amazon has no status for that, and a waiter stops at this error.
    pub fn check_restore(&self) -> Result<(), ApiError> {
        let Some(problem) = self.map.failed_restore_of(self.id) else { return Ok(()) };
        let text = format!("The restore of {} has failed, because {problem}. Delete this table", self.name);
        Err(ErrorType::Validation.with(text))
    }

    /// The log that takes the changes of the table.
    pub fn log(&self) -> Option<&Log> {
        self.map.modes.histories.open_log(self.id).map(|(_, log)| log)
    }

    pub fn open_stream(&self) -> Option<&Stream> {
        self.log()?.open_stream()
    }

    /// Whether its history is still being switched on.
    pub fn is_enabling(&self) -> bool {
        self.log().is_some_and(|log| log.state == LogState::Enabling)
    }

    pub fn find(map: &Arc<ClusterMap>, name: &str) -> Option<KnownTable> {
        let id = map.keyspace(name)?.id;
        Some(KnownTable {
            name: name.to_owned(),
            id,
            schema: map.modes.tables.get(&id)?.clone(),
            map: map.clone(),
        })
    }
}

impl Call {
    pub fn admin(&self) -> Result<AsAdmin, ApiError> {
        Ok(self.node.guard().admin(&self.caller, self.operation)?)
    }

    pub fn table_arn(&self, name: &str) -> String {
        format!("arn:aws:dynamodb:{}:000000000000:table/{name}", self.region)
    }

    /// A map with all changes that were acknowledged before now. Calls that wait at the same time share one fetch.
    pub async fn newest_map(&self) -> Result<Arc<ClusterMap>, ApiError> {
        let asked = Instant::now();
        let mut fetched = self.turns.fetched.lock().await;
        if fetched.is_none_or(|began| began <= asked) {
            sleep_until(fetched.map_or(asked, |began| began + FETCH_EVERY)).await;
            let began = Instant::now();
            self.node.fetch_map().await;
            *fetched = Some(began);
        }
        if (self.node.guard().may_be_behind)() {
            let text = "This node is starting or is cut off from the others, so it may not know all tables";
            return Err(ErrorType::ServiceUnavailable.with(text));
        }
        Ok(self.node.map())
    }

    /// Finds a table whose items can be used, if the caller may know of it.
    pub async fn table(&self, name: &str) -> Result<KnownTable, ApiError> {
        if let Some(table) = KnownTable::find(&self.node.map(), name)
            && !table.is_restoring()
        {
            self.node.guard().know_table(&table.map, &self.caller, self.operation, name)?;
            return Ok(table);
        }
        let table = Box::pin(self.newest_table(name)).await?;
        if table.is_restoring() {
            table.check_restore()?;
            return Err(ErrorType::ResourceNotFound
                .with(format!("{NOT_FOUND}: the restore of {name} is not complete")));
        }
        Ok(table)
    }

    /// Finds a table in the newest map, also one that is being restored.
    pub async fn newest_table(&self, name: &str) -> Result<KnownTable, ApiError> {
        let map = self.newest_map().await?;
        self.node.guard().know_table(&map, &self.caller, self.operation, name)?;
        KnownTable::find(&map, name).ok_or_else(|| ErrorType::ResourceNotFound.with(NOT_FOUND))
    }

    /// Must follow each read. The node has looked the table up by its name, which may belong to another keyspace by now.
    pub fn check_same(&self, table: &KnownTable) -> Result<(), ApiError> {
        if self.node.map().is_gone_for_clients(table.id) { Err(ApiError::table_gone()) } else { Ok(()) }
    }
}
