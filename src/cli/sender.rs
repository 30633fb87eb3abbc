//! Sends the rows of `load`. Each row is sent until it is acknowledged, even if nodes die.
//!
//! - Rows go to a home replica of their key, over one stream to each node. If that node fails, they go to
//!   another one.
//! - In an `lww` keyspace it does no harm to write the same value twice, so a failed row is simply sent
//!   again. The same holds for `cas`, where the put keeps the id that the client makes, because that costs nothing there.
//! - In a `siblings` keyspace each attempt first reads the key, and writes nothing if the value is there
//!   already. Other siblings stay. So a dump with siblings is restored exactly, and loading it twice doubles
//!   nothing.
//! - If the answer to an attempt was lost, the value may be on a node that can't be read now. Therefore rows
//!   in a `siblings` keyspace also have a request id, which is the same for all attempts. Nodes remember a
//!   limited number of ids, and other clients need ids, too. So only the first [`LOAD_ROWS_NAMED`] rows of a
//!   load get one.
//! - A Redis collection is sent with `PutTyped`.
//! - A row that expires gets the rest of its time to live. A row that has expired is left out.
//! - The time for a row also limits its last attempt. When the time is up, the last answer of a node becomes
//!   the error, unless that attempt ran out of time and an earlier one has an answer too.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quoral_client::retry::has_time_for_attempt;
use quoral_client::{Attempt, Client, Keyspace, Op, Pipeline, RequestId};
use tokio::time::{Instant, sleep};

use super::client::{self, Worst};
use super::global::Global;
use super::output::{self, CliError, Exit};
use super::request::conflicts;
use super::request::{client_key, client_level, millis, put_level};
use crate::clock::{Clock as _, SystemClock};
use crate::proto;
use crate::text::rows::Row;
use crate::types::limits::LOAD_ROWS_NAMED;
use crate::types::policy::{Conflicts, Level};
use crate::types::units;
use crate::wire::conditional::ITEM_TYPE;

/// The first pause before a row is sent again. The pause doubles with each attempt.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// The longest pause before a row is sent again.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Sends rows. It is shared by all rows that are in progress.
pub struct Sender {
    client: Client,
    pipeline: Pipeline,
    keyspace: Keyspace,
    conflicts: Conflicts,
    /// Whether the keyspace is a DynamoDB table, which refuses plain puts.
    is_table: bool,
    w: Option<Level>,
    /// The longest time for one attempt to send a row.
    timeout: Duration,
    /// The longest time for all attempts to send a row together.
    row_timeout: Duration,
    /// The number of rows that were left out because they had expired.
    left_out: AtomicU64,
    /// How many more rows may get a request id.
    names: AtomicU64,
    /// The codes of the errors that were told as a reason for waiting.
    told: Mutex<BTreeSet<&'static str>>,
}

/// Whether an error is final, because every node would give the same one, now and later.
fn is_final(error: &CliError) -> bool {
    matches!(
        error.code,
        "INVALID_ARGUMENT"
            | "OUT_OF_RANGE"
            | "NOT_FOUND"
            | "PERMISSION_DENIED"
            | "UNAUTHENTICATED"
            | "UNIMPLEMENTED"
            | "FAILED_PRECONDITION"
    )
}

/// The present time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    SystemClock::default().wall().0
}

impl Sender {
    /// Makes a sender that finds the nodes of the cluster through `endpoints`. All attempts of a row together
    /// take at most `row_timeout`.
    pub fn new(
        global: &Global,
        endpoints: &[String],
        keyspace: &proto::KeyspaceInfo,
        w: Option<Level>,
        row_timeout: Duration,
    ) -> Result<Sender, CliError> {
        let conflicts = conflicts(keyspace)?;
        let client = client::routed(endpoints, global.timeout(), &global.access()?)?;
        Ok(Sender {
            pipeline: client.pipeline(),
            keyspace: client.keyspace(global.keyspace()),
            client,
            conflicts,
            is_table: !keyspace.table.is_empty(),
            w,
            timeout: global.timeout(),
            row_timeout,
            left_out: AtomicU64::new(0),
            told: Mutex::default(),
            names: AtomicU64::new(match conflicts {
                Conflicts::Siblings => LOAD_ROWS_NAMED,
                Conflicts::Lww | Conflicts::Cas => 0,
            }),
        })
    }

    /// The number of rows that were left out because they had expired.
    pub fn left_out(&self) -> u64 {
        self.left_out.load(Ordering::Relaxed)
    }

    /// Sends a row until it is acknowledged or refused, or until its time is up. Returns false if the row was left out.
    pub async fn send(&self, line: u64, row: Row) -> Result<bool, CliError> {
        let end = Instant::now() + self.row_timeout;
        let mut backoff = BACKOFF_MIN;
        let mut worst = Worst::default();
        let take = |names: u64| names.checked_sub(1);
        let is_named = self.names.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok();
        let name = is_named.then(RequestId::random);
        for attempt in 0_u64.. {
            let began = Instant::now();
            let error = match self.attempt(&row, name, end).await {
                Ok(is_stored) => return Ok(is_stored),
                Err(error) => error,
            };
            // Rows that failed together are sent again at different times. Otherwise they would overload the
            // node again.
            let jitter = Duration::from_millis((line.wrapping_mul(7_919) + attempt * 31) % 20);
            let pause = error.retry_after.unwrap_or(backoff).min(BACKOFF_MAX) + jitter;
            let ended = is_final(&error) || !self.has_time(end, pause);
            // A single failure is usual when a node stops, and an overloaded node only sets the pace.
            if !ended && attempt > 0 && error.retry_after.is_none() {
                self.tell_wait(&error);
            }
            match is_final(&error) {
                true => worst.add(error),
                false => worst.add_timed(error, began.elapsed(), end.saturating_duration_since(began)),
            }
            if ended {
                return Err(worst.into_error());
            }
            sleep(pause).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
        Ok(false)
    }

    /// Says why rows wait, once for each kind of error.
    fn tell_wait(&self, error: &CliError) {
        if self.told.lock().insert(error.code) {
            let within = units::show(millis(self.row_timeout), &units::TIMES);
            output::note(format!("load: rows wait, each for up to {within}: {}", error.message));
        }
    }

    fn has_time(&self, end: Instant, pause: Duration) -> bool {
        has_time_for_attempt(end.saturating_duration_since(Instant::now() + pause), self.row_timeout)
    }

    /// The longest time for an attempt that begins now.
    fn within(&self, end: Instant) -> Duration {
        end.saturating_duration_since(Instant::now()).min(self.timeout)
    }

    /// Makes one attempt to send a row.
    async fn attempt(&self, row: &Row, name: Option<RequestId>, end: Instant) -> Result<bool, CliError> {
        let key = client_key(&row.key);
        let ttl = row.expires_at_ms.map(|at| Duration::from_millis(at.saturating_sub(now_ms())));
        if ttl.is_some_and(|ttl| ttl.is_zero()) {
            self.left_out.fetch_add(1, Ordering::Relaxed);
            return Ok(false);
        }
        if let Some(kind) = row.kind.collection().or(self.is_table.then_some(ITEM_TYPE)) {
            return self.put_typed(row, kind, ttl, end).await.map(|()| true);
        }
        if self.conflicts == Conflicts::Siblings {
            let found = self.pipeline.get(self.keyspace.get(key.clone()).timeout(self.within(end))).await?;
            if found.values().any(|value| *value == row.value) {
                return Ok(true);
            }
            if !self.has_time(end, Duration::ZERO) {
                let text = "no time was left to send the row; nothing was sent";
                return Err(CliError::new(Exit::Unavailable, text));
            }
        }
        let mut put = self.keyspace.put(key, row.value.clone()).timeout(self.within(end));
        if let Some(ttl) = ttl {
            put = put.ttl(ttl);
        }
        let put = match self.w {
            Some(w) => put.w(client_level(w)),
            None => put,
        };
        let put = match (self.conflicts, name) {
            (Conflicts::Lww, _) => put.repeatable(),
            (Conflicts::Siblings, Some(name)) => put.request_id(name),
            (Conflicts::Siblings, None) => put.unnamed(),
            (Conflicts::Cas, _) => put,
        };
        self.pipeline.put(put).await?;
        Ok(true)
    }

    async fn put_typed(
        &self,
        row: &Row,
        kind: &str,
        ttl: Option<Duration>,
        end: Instant,
    ) -> Result<(), CliError> {
        let put = proto::PutRequest {
            keyspace: self.keyspace.name().into(),
            key: row.key.partition_key().clone(),
            sort: row.key.sort_key().clone(),
            value: row.value.clone(),
            ttl_ms: ttl.map_or(0, millis),
            acks: self.w.map(put_level),
            ..Default::default()
        };
        let request = &proto::PutTypedRequest { put: Some(put), r#type: kind.into() };
        let send =
            |attempt: Attempt| async move { attempt.kv().put_typed(attempt.request(request.clone())).await };
        Ok(self.client.call_within(Op::Write, self.within(end), send).await.map(drop)?)
    }
}
