//! The rules for the fields of a request. A front end can hand a request to the node only as a [`Valid`] one, and only this
//! file makes those.
//!
//! What depends on the cluster map, such as `w` or the content of a context, is checked by the coordinator.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::time::Duration;

use super::batch::{BatchRequest, Item};
use super::feed::{CatchUpRequest, ImportRequest, SiteImport, WatchRequest};
use super::history::HistoryRead;
use super::index::QueryRequest;
use super::requests::{ExplainRequest, GetRequest, ScanRequest, WriteRequest};
use super::transaction::{self, NamedKey, TransactGetRequest, TransactRequest};
use crate::ring::layout::DEFAULT_KEYSPACE;
use crate::types::error::{Failure, Invalid};
use crate::types::key::check_partition_key;
use crate::types::limits;
use crate::types::policy::{check_long_name, check_name};

/// A request that keeps all rules of this file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Valid<R>(pub(super) R);

impl<R> Deref for Valid<R> {
    type Target = R;
    fn deref(&self) -> &R {
        &self.0
    }
}

impl<R> Valid<R> {
    /// The request, to be changed. It must be validated again before a node takes it.
    pub fn into_inner(self) -> R {
        self.0
    }
}

/// The time for a request: the one that it asks for (0 if none), or that of its call, whichever is shorter.
pub fn timeout(asked_ms: u64, of_call: Option<Duration>) -> Duration {
    let asked = (asked_ms > 0).then(|| Duration::from_millis(asked_ms));
    asked.into_iter().chain(of_call).min().unwrap_or(limits::TIMEOUT_DEFAULT).min(limits::TIMEOUT_MAX)
}

/// Validates the name of a request's keyspace. An empty name means the default.
pub fn keyspace(name: String) -> Result<String, Invalid> {
    if name.is_empty() {
        return Ok(DEFAULT_KEYSPACE.into());
    }
    check_long_name("keyspace", &name)?;
    Ok(name)
}

impl WriteRequest {
    /// `value_limit` is the largest value that the node accepts, in bytes.
    pub fn validate(self, value_limit: usize) -> Result<Valid<WriteRequest>, Invalid> {
        self.operation.check(value_limit)?;
        Invalid::check_max("context", self.context.len(), limits::CONTEXT_BYTES, "bytes")?;
        let timeout = self.timeout.min(limits::TIMEOUT_MAX);
        Ok(Valid(WriteRequest { keyspace: keyspace(self.keyspace)?, timeout, ..self }))
    }
}

impl GetRequest {
    /// Its key was validated when it was made.
    pub fn validate(self) -> Result<Valid<GetRequest>, Invalid> {
        let timeout = self.timeout.min(limits::TIMEOUT_MAX);
        Ok(Valid(GetRequest { keyspace: keyspace(self.keyspace)?, timeout, ..self }))
    }
}

impl ExplainRequest {
    /// Its key was validated when it was made.
    pub fn validate(self) -> Result<Valid<ExplainRequest>, Invalid> {
        Ok(Valid(ExplainRequest { keyspace: keyspace(self.keyspace)?, ..self }))
    }
}

impl Valid<WriteRequest> {
    /// The same request, with at most this much time.
    pub fn within(self, left: Duration) -> Self {
        Valid(WriteRequest { timeout: self.timeout.min(left), ..self.0 })
    }
}

impl Valid<GetRequest> {
    /// The same request, with at most this much time.
    pub fn within(self, left: Duration) -> Self {
        Valid(GetRequest { timeout: self.timeout.min(left), ..self.0 })
    }
}

impl ScanRequest {
    /// The cursor is checked by the coordinator, which alone knows its form.
    pub fn validate(self) -> Result<Valid<ScanRequest>, Invalid> {
        let bounds =
            [("prefix", Some(&self.prefix)), ("start", self.start.as_ref()), ("end", self.end.as_ref())];
        for (field, bytes) in bounds {
            let length = bytes.map_or(0, |bytes| bytes.len());
            Invalid::check_max(field, length, limits::SORT_KEY_BYTES, "bytes")?;
            if self.partition_key.is_none() && length > 0 {
                let problem = "ranges over sort keys need a key; a scan of the whole keyspace has none";
                return Err(Invalid::new(field, problem));
            }
        }
        match &self.partition_key {
            Some(_) if self.skip_damaged => {
                return Err(Invalid::new("skip_damaged", "is only for a scan of the whole keyspace"));
            }
            Some(key) => check_partition_key(key)?,
            None if self.reverse => {
                return Err(Invalid::new("reverse", "a scan of the whole keyspace has no reverse order"));
            }
            None if self.sloppy == Some(true) => {
                return Err(Invalid::new(
                    "sloppy",
                    "needs a key; a scan of the whole keyspace asks no fallbacks",
                ));
            }
            None => {}
        }
        let timeout = self.timeout.min(limits::TIMEOUT_MAX);
        Ok(Valid(ScanRequest { keyspace: keyspace(self.keyspace)?, timeout, ..self }))
    }
}

impl Valid<ScanRequest> {
    /// The request for the page after one with this many entries and this cursor. `None` if the limit is reached.
    pub fn next_page(self, entries: usize, cursor: bytes::Bytes) -> Option<Self> {
        let limit = self.limit.map(|limit| limit.saturating_sub(entries as u64));
        (limit != Some(0)).then_some(Valid(ScanRequest { limit, cursor, ..self.0 }))
    }
}

impl QueryRequest {
    /// What depends on the index, and the cursor, are checked by the coordinator.
    pub fn validate(self) -> Result<Valid<QueryRequest>, Invalid> {
        check_long_name("index", &self.index)?;
        self.partition_key.iter().try_for_each(|key| check_partition_key(key))?;
        let filter = &self.filter;
        for (field, term) in
            [("eq", &filter.eq), ("prefix", &filter.prefix), ("start", &filter.start), ("end", &filter.end)]
        {
            Invalid::check_max(
                field,
                term.as_ref().map_or(0, String::len),
                limits::QUERY_TERM_BYTES,
                "bytes",
            )?;
        }
        let timeout = self.timeout.min(limits::TIMEOUT_MAX);
        Ok(Valid(QueryRequest { keyspace: keyspace(self.keyspace)?, timeout, ..self }))
    }
}

impl WatchRequest {
    /// The cursor is checked by the coordinator.
    pub fn validate(self) -> Result<Valid<WatchRequest>, Invalid> {
        self.partition_key.iter().try_for_each(|key| check_partition_key(key))?;
        Ok(Valid(WatchRequest { keyspace: keyspace(self.keyspace)?, ..self }))
    }
}

impl HistoryRead {
    /// The shard and the positions are checked by the node.
    pub fn validate(self) -> Result<Valid<HistoryRead>, Invalid> {
        self.partition_key.iter().try_for_each(|key| check_partition_key(key))?;
        let most = self.most.clamp(1, limits::SCAN_PAGE_ITEMS);
        Ok(Valid(HistoryRead { most, timeout: self.timeout.min(limits::TIMEOUT_MAX), ..self }))
    }
}

impl CatchUpRequest {
    /// The cursor is checked by the coordinator.
    pub fn validate(self) -> Result<Valid<CatchUpRequest>, Invalid> {
        if self.keyspaces.is_empty() {
            return Err(Invalid::new("keyspace_ids", "must name a keyspace"));
        }
        Invalid::check_max("keyspace_ids", self.keyspaces.len(), limits::KEYSPACES_MAX, "keyspaces")?;
        Invalid::check_max("read", self.read.len(), limits::BATCH_ITEMS, "keys")?;
        // Rights are checked for `keyspaces` only.
        if let Some(other) = self.read.iter().find(|one| !self.keyspaces.contains(&one.keyspace)) {
            let problem = format!("has a key of keyspace {}, which is not in keyspace_ids", other.keyspace);
            return Err(Invalid::new("read", problem));
        }
        Ok(Valid(self))
    }
}

impl ImportRequest {
    /// The records are decoded by the coordinator, which knows the policy of the keyspace.
    pub fn validate(self) -> Result<Valid<ImportRequest>, Invalid> {
        check_name("restoring", &self.restoring)?;
        Invalid::check_max("records", self.records.len(), limits::BATCH_ITEMS, "records")?;
        Ok(Valid(ImportRequest { keyspace: keyspace(self.keyspace)?, ..self }))
    }
}

impl SiteImport {
    /// The records are decoded by the coordinator, which knows the policy of the keyspace.
    pub fn validate(self) -> Result<Valid<SiteImport>, Invalid> {
        Invalid::check_max("records", self.records.len(), limits::BATCH_ITEMS, "records")
            .map(|()| Valid(self))
    }
}

fn name_keyspace(key: &mut NamedKey) -> Result<(), Invalid> {
    key.keyspace = keyspace(std::mem::take(&mut key.keyspace))?;
    Ok(())
}

impl TransactRequest {
    /// `value_limit` is the largest value that the node accepts, in bytes.
    pub fn validate(self, value_limit: usize) -> Result<Valid<TransactRequest>, Invalid> {
        self.validate_up_to(limits::TRANSACTION_KEYS, value_limit)
    }

    /// The same with another limit of keys. For a large transaction the caller must check the cluster's level and the size of the keys.
    pub fn validate_up_to(
        mut self,
        keys: usize,
        value_limit: usize,
    ) -> Result<Valid<TransactRequest>, Invalid> {
        transaction::check_count("actions", self.actions.len(), keys)?;
        for (position, action) in self.actions.iter_mut().enumerate() {
            let checked = name_keyspace(&mut action.target).and_then(|()| action.check(value_limit));
            checked.map_err(|invalid| transaction::in_entry("actions", position, invalid))?;
        }
        transaction::check_distinct("actions", self.actions.iter().map(|action| &action.target))?;
        Invalid::check_max("actions", self.bytes(), limits::BATCH_BYTES, "bytes")?;
        Ok(Valid(TransactRequest { timeout: self.timeout.min(limits::TIMEOUT_MAX), ..self }))
    }
}

impl TransactGetRequest {
    pub fn validate(self) -> Result<Valid<TransactGetRequest>, Invalid> {
        self.validate_up_to(limits::TRANSACTION_KEYS)
    }

    /// See [`TransactRequest::validate_up_to`].
    pub fn validate_up_to(mut self, keys: usize) -> Result<Valid<TransactGetRequest>, Invalid> {
        transaction::check_count("keys", self.keys.len(), keys)?;
        for (position, key) in self.keys.iter_mut().enumerate() {
            name_keyspace(key).map_err(|invalid| transaction::in_entry("keys", position, invalid))?;
        }
        transaction::check_distinct("keys", self.keys.iter())?;
        Ok(Valid(TransactGetRequest { timeout: self.timeout.min(limits::TIMEOUT_MAX), ..self }))
    }
}

/// A valid request of a batch or a session.
pub type ValidItem = Item<Valid<WriteRequest>, Valid<GetRequest>>;

impl From<ValidItem> for Item {
    fn from(item: ValidItem) -> Item {
        match item {
            Item::Write(request) => Item::Write(request.0),
            Item::Get(request) => Item::Get(request.0),
        }
    }
}

/// Checks the size of a batch. A front end calls this before it spends memory on the items.
pub fn check_batch_size(items: usize, bytes: usize) -> Result<(), Invalid> {
    if items == 0 {
        return Err(Invalid::new("items", "must have at least 1 item"));
    }
    Invalid::check_max("items", items, limits::BATCH_ITEMS, "items")?;
    Invalid::check_max("items", bytes, limits::BATCH_BYTES, "bytes")
}

impl BatchRequest {
    /// Makes a batch. In place of an item that is not valid there is the reason, and the other items run.
    pub fn of(
        items: Vec<Result<ValidItem, Failure>>,
        timeout: Duration,
    ) -> Result<Valid<BatchRequest>, Invalid> {
        let mut items: Vec<_> = items.into_iter().map(|item| item.map(Item::from)).collect();
        check_batch_size(items.len(), items.iter().flatten().map(Item::bytes).sum())?;
        refuse_shared_ids(&mut items);
        Ok(Valid(BatchRequest { items, timeout: timeout.min(limits::TIMEOUT_MAX) }))
    }
}

/// A request id belongs to one write. If an item has the same request id as an earlier item but another key,
/// it is refused. The two items may be carried out by different nodes, which would not notice.
fn refuse_shared_ids(items: &mut [Result<Item, Failure>]) {
    let mut first = BTreeMap::new();
    for at in 0..items.len() {
        let Ok(Item::Write(write)) = &items[at] else { continue };
        let Some(id) = write.idempotency.request_id else { continue };
        let owner = *first.entry(id).or_insert(at);
        let is_another = |(one, two): (&Item, &Item)| one.place() != two.place();
        if items[owner].as_ref().ok().zip(items[at].as_ref().ok()).is_some_and(is_another) {
            let problem = format!("is that of item {owner}, which writes another key");
            items[at] = Err(Invalid::new("request_id", problem).into());
        }
    }
}
