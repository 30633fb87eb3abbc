//! The settings of a measurement, and the requests that follow from them.
//!
//! Records are numbered. Each has a partition key of its own, `bench-` and eight digits. If the workload scans, about
//! [`SCAN_ROWS_MAX`] records share a partition key and differ in their sort keys, like the messages of a conversation.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::sessions::Sessions;
use super::workload::{Distribution, Draw, Operation, Records, SCAN_ROWS_MAX, Workload};
use crate::types::policy::Level;

/// The settings of a measurement.
#[derive(Debug)]
pub struct Plan {
    /// The kinds of requests.
    pub workload: Workload,
    /// Which keys the requests take.
    pub distribution: Distribution,
    /// The name of the keyspace that is used.
    pub keyspace: String,
    /// The number of requests in flight.
    pub concurrency: usize,
    /// The number of connections to each node.
    pub connections: usize,
    /// How long to measure, unless `ops` is set.
    pub seconds: Duration,
    /// How many requests to measure. `None` if `seconds` decides.
    pub ops: Option<u64>,
    /// How long to send the same load before the measurement.
    pub warmup: Duration,
    /// The number of requests per second in an open loop. `None` for a closed loop.
    pub rate: Option<u32>,
    /// Less than the length of `noise`.
    pub value_bytes: usize,
    /// Random bytes, of which each value is a part.
    pub noise: Bytes,
    /// Says for each record that the measurement begins with whether a put of it has begun, so that it may exist.
    pub is_written: Vec<AtomicBool>,
    /// The records that the measurement has inserted.
    pub inserts: Mutex<Records>,
    /// Whether all records are written before the measurement.
    pub preload: bool,
    /// The seed of the random numbers that choose the requests.
    pub seed: u64,
    /// How many replicas must answer a get; `None` for the default of the keyspace.
    pub r: Option<Level>,
    /// How many replicas must acknowledge a put; `None` for the default of the keyspace.
    pub w: Option<Level>,
    /// Whether each put has a request id.
    pub named: bool,
    /// The TTL of each put; `None` for the default of the keyspace.
    pub ttl: Option<Duration>,
    /// The longest time that a request may take.
    pub timeout: Duration,
}

/// One request of a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Task {
    /// What the request does.
    pub operation: Operation,
    /// The number of the record that it reads or writes. For a scan, any record of the partition key.
    pub record: u64,
    /// How many rows a scan reads.
    pub rows: u64,
}

impl Plan {
    /// One line for people that describes the settings of the measurement.
    pub fn title(&self) -> String {
        let load = match self.rate {
            Some(rate) => format!("{rate} op/s scheduled"),
            None => format!("{} in flight", self.concurrency),
        };
        let name = match self.workload.name() {
            letter if self.workload.is_ycsb() => format!("YCSB {}", letter.to_uppercase()),
            name => name,
        };
        let keys = self.is_written.len();
        let ttl = self.ttl.map(|ttl| format!(", TTL {} s", ttl.as_secs_f64())).unwrap_or_default();
        format!("{name}, {load}, {}-byte values, {keys} keys{ttl}", self.value_bytes)
    }

    /// Records have different values, because tables would compress equal ones to almost nothing.
    pub fn value(&self, record: u64) -> Bytes {
        let start = (record as usize).wrapping_mul(1_000_003) % (self.noise.len() - self.value_bytes);
        self.noise.slice(start..start + self.value_bytes)
    }

    /// The records that the measurement has inserted.
    pub fn inserts(&self) -> MutexGuard<'_, Records> {
        self.inserts.lock()
    }

    /// The sessions of one worker, if the workload has any.
    pub fn sessions(&self) -> Option<Sessions> {
        let most = self.is_written.len().div_ceil(self.concurrency);
        (self.workload == Workload::Churn).then(|| Sessions::new(most, self.ttl.unwrap_or(Duration::MAX)))
    }

    /// Draws the next request of a worker that has run for the time `now`. An insert must be ended with [`Records::end`].
    pub fn draw(&self, draw: &mut Draw, sessions: Option<&mut Sessions>, now: Duration) -> Task {
        if let Some(sessions) = sessions {
            let (operation, record) = sessions.draw(draw, now, || self.inserts().begin());
            return Task { operation, record, rows: 0 };
        }
        let operation = draw.operation();
        let record = match operation {
            Operation::Insert => self.inserts().begin(),
            // The first record of each partition key stands for all of them.
            Operation::Scan => draw.below(self.partition_keys()),
            Operation::Put | Operation::Get | Operation::GetPut | Operation::Renew | Operation::Delete => {
                draw.below(self.inserts().readable())
            }
        };
        let rows = if operation == Operation::Scan { draw.rows() } else { 0 };
        Task { operation, record, rows }
    }

    /// The number of records that exist or may exist.
    pub fn records(&self) -> u64 {
        self.inserts().begun()
    }

    /// Remembers that a put of the record has begun.
    pub fn mark_written(&self, record: u64) {
        if let Some(written) = usize::try_from(record).ok().and_then(|record| self.is_written.get(record)) {
            written.store(true, Ordering::Relaxed);
        }
    }

    /// Whether a record may have been written. Inserted records always may.
    pub fn may_exist(&self, record: u64) -> bool {
        let known = usize::try_from(record).ok().and_then(|record| self.is_written.get(record));
        known.is_none_or(|written| written.load(Ordering::Relaxed))
    }

    /// The number of partition keys, if records share them.
    fn partition_keys(&self) -> u64 {
        (self.is_written.len() as u64 / SCAN_ROWS_MAX).max(1)
    }

    /// The partition key and the sort key of a record.
    pub fn key(&self, record: u64) -> (Bytes, Bytes) {
        if !self.workload.scans() {
            return (format!("bench-{record:08}").into(), Bytes::new());
        }
        let keys = self.partition_keys();
        (format!("bench-{:08}", record % keys).into(), format!("{:08}", record / keys).into())
    }
}
