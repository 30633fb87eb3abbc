//! All metrics of a node, with the names and help texts that `/metrics` shows.

use std::sync::LazyLock;
use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use super::dynamodb::DynamodbMetrics;
use super::failures::Failures;
use super::filing::HistoryMetrics;
use super::finished::{Finished, RequestOutcome, Verb};
use super::indexes::IndexMetrics;
use super::keyspaces::KeyspaceMetrics;
use super::process::ProcessMetrics;
use super::process_usage::ProcessUsage;
use super::repair::{RepairMetrics, ScrubMetrics};
use super::transactions::TransactionMetrics;
use super::trends::TrendMetrics;
use super::workers::Workers;
use crate::ring::release::{RELEASE, ReleaseLevel};

/// What describes the process, and not the node in it.
static OF_PROCESS: LazyLock<Registry> = LazyLock::new(|| {
    let mut registry = Registry::default();
    // This is a gauge, because the classic text format lacks the type `info`.
    let build = Family::<[(&str, String); 2], Gauge>::default();
    build.get_or_create(&[("version", RELEASE.into()), ("level", ReleaseLevel::NEWEST.0.to_string())]).set(1);
    let help =
        "Always 1. The labels have the program's release, and the newest level of formats that it knows";
    registry.register("quoral_build_info", help, build);
    registry.sub_registry_with_prefix("process").register_collector(Box::new(ProcessUsage::new()));
    registry
});

/// Labels of the metric that counts requests.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RequestLabels {
    pub verb: Verb,
    pub outcome: RequestOutcome,
}

/// Labels of the metric that measures latency.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct VerbLabels {
    pub verb: Verb,
}

/// Why a hint was not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
pub enum NotKept {
    Window,
    TargetBytes,
    TotalBytes,
    DiskShare,
    DiskFull,
    WriteFailed,
}

/// Labels of the metric that counts hints that were not stored.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct NotKeptLabels {
    pub reason: NotKept,
}

/// The metrics of a node.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// Finished requests of clients.
    pub requests: Family<RequestLabels, Counter>,
    /// Seconds from the arrival of a request to its answer.
    pub latency: Family<VerbLabels, Histogram>,
    /// Open sessions.
    pub sessions: Gauge<i64>,
    /// Requests of sessions that are being worked on, or whose answers wait until the client reads them.
    pub session_requests: Gauge<i64>,
    /// Bytes of the answers in sessions that wait until the client reads them.
    pub session_answer_bytes: Gauge<i64>,
    /// Requests that this node sent on to a home replica.
    pub forwarded: Counter,
    /// A write with a head start needs none.
    pub cas_prepares: Counter,
    /// Writes that wait together share one.
    pub cas_versions: Counter,
    /// Restarts and fences cause a few too.
    pub cas_outbid: Counter,
    /// At most twice `CAS_PROMISES`.
    pub cas_promises: Gauge,
    /// Reads for which the replicas gave different answers.
    pub read_repairs: Counter,
    /// Records that reads wrote to replicas that lacked them (read repair).
    pub read_repair_records: Counter,
    /// Bytes of the messages with which reads wrote records to replicas that lacked them, and of their
    /// answers.
    pub read_repair_bytes: Counter,
    /// Reads that asked one more replica, because another one was slow to answer.
    pub hedges: Counter,
    /// Reads that would have asked one more replica, but the budget for it was used up.
    pub hedges_refused: Counter,
    /// Records that were found to be damaged by a read.
    pub damaged_records: Counter,
    /// Writes that needed a new, greater stamp, because a replica already had a greater stamp than their
    /// first one.
    pub restamps: Counter,
    /// Interrupted writes that this node has finished (`src/quorum/rescue.rs`). Several nodes can count the same write.
    pub rescues: Counter,
    /// Writes after which a key had more siblings than the warning level.
    pub many_siblings: Counter,
    /// Syncs of the commit log. Jobs that wait at the same time share one sync.
    pub commit_groups: Counter,
    /// Jobs of all shards.
    pub commit_jobs: Counter,
    /// Operations of other nodes that this node refused.
    pub peer_refusals: Counter,
    /// Operations of other nodes that arrived too late to be carried out.
    pub late_operations: Counter,
    /// How far this machine's clock is ahead of the time that the cluster agrees on, in milliseconds.
    pub clock_error: Gauge<i64>,
    /// Must be set together with `clock_error`.
    pub clock_error_seconds: Gauge<f64, AtomicU64>,
    /// How far the stamps of new versions are ahead of the time, in milliseconds. It is above 0 after a clock
    /// in the cluster was ahead by that much.
    pub stamps_ahead: Gauge<u64, AtomicU64>,
    /// Must be set together with `stamps_ahead`.
    pub stamps_ahead_seconds: Gauge<f64, AtomicU64>,
    /// Stamps that were refused as too far ahead. Only those from clients can be: a node follows every stamp of
    /// another node.
    pub clock_skew_refusals: Counter,
    /// Hints stored for replicas that did not acknowledge a write.
    pub hints_stored: Counter,
    /// Hints that were not stored, by the reason: a limit, or the disk.
    pub hints_refused: Family<NotKeptLabels, Counter>,
    /// Hints that their targets have acknowledged.
    pub hints_delivered: Counter,
    /// Bytes of the messages with hints, and of their answers.
    pub hints_sent_bytes: Counter,
    /// Hints that were deleted because they were too old.
    pub hints_expired: Counter,
    /// Hints that were found to be damaged.
    pub hints_damaged: Counter,
    /// Hints that were deleted because their keyspace was dropped.
    pub hints_dropped: Counter,
    /// Hints for nodes that have left the cluster, handed on to the current home replicas.
    pub hints_handed_on: Counter,
    /// Hints that are stored now.
    pub hints_waiting: Gauge<u64, AtomicU64>,
    /// Hints that are stored now as a fallback.
    pub hints_only_copies: Gauge<u64, AtomicU64>,
    /// Bytes of the hints that are stored now.
    pub hint_bytes: Gauge<u64, AtomicU64>,
    /// Deleted records of dropped keyspaces.
    pub swept_records: Counter,
    /// 1 while there may be more records of dropped keyspaces, otherwise 0.
    pub sweeping: Gauge<i64>,
    /// Open streams of changes, also those of backups.
    pub watchers: Gauge<i64>,
    /// As of the last trim.
    pub journal_bytes: Gauge<u64, AtomicU64>,
    /// Requests, sizes and the ages of backups.
    pub keyspaces: KeyspaceMetrics,
    /// They are set each second.
    pub trends: TrendMetrics,
    /// How many requests of clients the node accepts at the same time. It adapts to the load.
    pub requests_limit: Gauge<u64, AtomicU64>,
    /// The shortest time that a request waited in a queue during the last period, in microseconds.
    pub queue_delay: Gauge<u64, AtomicU64>,
    /// Must be set together with `queue_delay`.
    pub queue_delay_seconds: Gauge<f64, AtomicU64>,
    /// Requests that were refused because the node was overloaded.
    pub requests_shed: Counter,
    /// Request ids whose outcomes are stored.
    pub requests_remembered: Gauge<u64, AtomicU64>,
    /// Requests that were answered from the stored outcome of an earlier one with the same id.
    pub requests_repeated: Counter,
    /// The metrics of anti-entropy and of purged tombstones.
    pub repair: RepairMetrics,
    /// The metrics of the scrub (the search for damaged data) and of damaged records.
    pub scrub: ScrubMetrics,
    /// Queries are counted as scans too.
    pub indexes: IndexMetrics,
    pub history: HistoryMetrics,
    pub dynamodb: DynamodbMetrics,
    pub transactions: TransactionMetrics,
    /// The metrics of connections, lost log lines and panics.
    pub process: ProcessMetrics,
    /// Other nodes to which there is a working connection.
    pub links: Gauge<i64>,
    /// The version of the cluster map.
    pub map_version: Gauge<u64, AtomicU64>,
    /// Nodes in the cluster map.
    pub members: Gauge<u64, AtomicU64>,
    /// Only the node that would commit has a series, with the label `rule`.
    pub automatic_waits: Family<[(&'static str, &'static str); 1], Gauge>,
    /// In seconds. The same node has a series for what it will do next, with the label `action`.
    pub automatic_due: Family<[(&'static str, &'static str); 1], Gauge>,
    pub storage_info: Family<[(&'static str, String); 1], Gauge>,
    /// It is set for each scrape.
    pub ready: Gauge<i64>,
    /// In bytes. It stays 0 for a storage without a disk.
    pub disk_free: Gauge<u64, AtomicU64>,
    /// In bytes. It stays 0 for a storage without a disk.
    pub disk_size: Gauge<u64, AtomicU64>,
    /// Bytes of the data directory.
    pub disk_bytes: Gauge<u64, AtomicU64>,
    /// 1 while the disk is full, so that the node refuses puts; otherwise 0.
    pub disk_full: Gauge<i64>,
    /// About how many bytes the data in the storage engine has that is neither overwritten nor deleted.
    pub live_bytes: Gauge<u64, AtomicU64>,
    /// Compactions of the storage engine's files.
    pub compactions: Counter,
    /// Disk space in bytes that compactions have freed.
    pub compacted_bytes: Counter,
    /// What the background jobs do now. This is not part of `/metrics`.
    pub workers: Workers,
    /// The same requests as in `requests` and `latency`, in a form that can be read back. This is not part of `/metrics`.
    pub finished: Finished,
    /// The reads and the writes of clients that have just failed for the cluster's reasons. Only `status` shows them.
    pub failed_reads: Failures,
    pub failed_writes: Failures,
}

impl Default for Metrics {
    fn default() -> Metrics {
        let mut registry = Registry::with_prefix("quoral");
        macro_rules! register {
            ($name:literal, $help:literal, $metric:expr) => {{
                let metric = $metric;
                registry.register($name, $help, metric.clone());
                metric
            }};
        }
        let seconds = || Histogram::new(exponential_buckets(0.0001, 2.0, 17));
        Metrics {
            requests: register!(
                "requests",
                "Finished requests of clients, by kind and outcome. Each item of a batch and each request \
                 of a session counts as what it is, and a batch also as a batch",
                Family::default()
            ),
            latency: register!(
                "request_seconds",
                "Seconds from the arrival of a client's request to its answer",
                Family::<VerbLabels, Histogram>::new_with_constructor(seconds)
            ),
            sessions: register!("sessions", "Open sessions", Gauge::default()),
            session_requests: register!(
                "session_requests",
                "Requests of sessions that are in progress, or whose answers the client has not read yet",
                Gauge::default()
            ),
            session_answer_bytes: register!(
                "session_answer_bytes",
                "Bytes of answers that clients of sessions have not read yet. If it stays high, a client \
                 does not read",
                Gauge::default()
            ),
            forwarded: register!(
                "requests_forwarded",
                "Requests that this node sent on to a home replica of the key",
                Counter::default()
            ),
            cas_prepares: register!(
                "cas_prepares",
                "Rounds in which this node asked for promises for a key of a cas keyspace. A version \
                 without such a round takes one round trip",
                Counter::default()
            ),
            cas_versions: register!(
                "cas_versions",
                "Versions of keys in cas keyspaces that this node has proposed. Writes that wait for one \
                 key share a version",
                Counter::default()
            ),
            cas_outbid: register!(
                "cas_outbid",
                "Replies that a ballot of this node was too low. Many show that coordinators compete for a key",
                Counter::default()
            ),
            cas_promises: register!(
                "cas_promises",
                "Promises for keys of cas keyspaces that this node had in memory when it made the last one",
                Gauge::default()
            ),
            read_repairs: register!(
                "read_repairs",
                "Reads for which the replicas gave different answers, and that waited until enough of them \
                 had the merged record. Other reads may repair records too",
                Counter::default()
            ),
            read_repair_records: register!(
                "read_repair_records",
                "Records that reads wrote to replicas with an older version or none",
                Counter::default()
            ),
            read_repair_bytes: register!(
                "read_repair_bytes",
                "Bytes of the messages of read repair and of their answers, without the reading itself",
                Counter::default()
            ),
            hedges: register!(
                "hedges",
                "Reads that asked one more replica because another was slow to answer",
                Counter::default()
            ),
            hedges_refused: register!(
                "hedges_refused",
                "Reads that did not ask one more replica because the budget for it was used up",
                Counter::default()
            ),
            damaged_records: register!(
                "damaged_records",
                "How often a read has met a damaged record",
                Counter::default()
            ),
            restamps: register!(
                "put_restamps",
                "Writes that needed a new timestamp because a replica had a greater one",
                Counter::default()
            ),
            rescues: register!(
                "put_rescues",
                "Interrupted writes that this node has finished, so that their keys can be read again",
                Counter::default()
            ),
            many_siblings: register!(
                "many_siblings",
                "Writes after which a key had more siblings than the warning level",
                Counter::default()
            ),
            commit_groups: register!(
                "commit_groups",
                "Syncs of the commit log to disk; writes that wait together share one",
                Counter::default()
            ),
            commit_jobs: register!("commit_jobs", "Jobs that write to the storage", Counter::default()),
            peer_refusals: register!(
                "peer_refusals",
                "Operations of other nodes that this node refused",
                Counter::default()
            ),
            late_operations: register!(
                "late_operations",
                "Operations of other nodes that arrived too late to be carried out",
                Counter::default()
            ),
            clock_error: register!(
                "clock_error_ms",
                "quoral_clock_error_seconds in milliseconds",
                Gauge::default()
            ),
            clock_error_seconds: register!(
                "clock_error_seconds",
                "How far this machine's clock is ahead of the cluster's time; negative if it is behind",
                Gauge::default()
            ),
            stamps_ahead: register!(
                "stamps_ahead_ms",
                "quoral_stamps_ahead_seconds in milliseconds",
                Gauge::default()
            ),
            stamps_ahead_seconds: register!(
                "stamps_ahead_seconds",
                "How far timestamps of new versions are ahead of the time, because a clock was wrong once. \
                 This is harmless",
                Gauge::default()
            ),
            clock_skew_refusals: register!(
                "clock_skew_refusals",
                "Timestamps that were refused because they were too far ahead of this node's clock \
                 (clock.max_skew_ms). Only those in contexts and sessions of clients are refused, so watch \
                 quoral_clock_error_seconds for wrong clocks",
                Counter::default()
            ),
            hints_stored: register!(
                "hints_stored",
                "Hints stored for replicas that missed a write",
                Counter::default()
            ),
            hints_refused: register!(
                "hints_refused",
                "Hints that were not stored, by reason; anti-entropy repairs these writes",
                Family::default()
            ),
            hints_delivered: register!(
                "hints_delivered",
                "Hints delivered to the replicas that had missed the writes",
                Counter::default()
            ),
            hints_sent_bytes: register!(
                "hints_sent_bytes",
                "Bytes of the messages with hints, and of their answers",
                Counter::default()
            ),
            hints_expired: register!(
                "hints_expired",
                "Hints deleted because they were too old",
                Counter::default()
            ),
            hints_damaged: register!("hints_damaged", "Damaged hints found", Counter::default()),
            hints_dropped: register!(
                "hints_dropped",
                "Hints deleted because their keyspace was dropped",
                Counter::default()
            ),
            hints_handed_on: register!(
                "hints_handed_on",
                "Hints for nodes that have left the cluster, handed on to the current home replicas",
                Counter::default()
            ),
            hints_waiting: register!("hints_waiting", "Hints that are stored now", Gauge::default()),
            hints_only_copies: register!(
                "hints_only_copies",
                "Hints that are stored now and may be the only copies of sloppy writes",
                Gauge::default()
            ),
            hint_bytes: register!("hint_bytes", "Bytes of the hints that are stored now", Gauge::default()),
            swept_records: register!(
                "swept_records",
                "Deleted records of dropped keyspaces",
                Counter::default()
            ),
            watchers: register!(
                "watchers",
                "Open streams of changes, also those of backups",
                Gauge::default()
            ),
            journal_bytes: register!(
                "journal_bytes",
                "Size of the journals from which changes are read",
                Gauge::default()
            ),
            keyspaces: KeyspaceMetrics::new(&mut registry),
            trends: TrendMetrics::new(&mut registry),
            sweeping: register!(
                "sweeping",
                "1 while records of dropped keyspaces may be left, otherwise 0",
                Gauge::default()
            ),
            requests_limit: register!(
                "requests_limit",
                "How many requests of clients the node accepts at the same time now",
                Gauge::default()
            ),
            queue_delay: register!(
                "queue_delay_us",
                "quoral_queue_delay_seconds in microseconds",
                Gauge::default()
            ),
            queue_delay_seconds: register!(
                "queue_delay_seconds",
                "Shortest wait of work in the last 100 ms. Above 20 ms the node lowers its limit of requests",
                Gauge::default()
            ),
            requests_shed: register!(
                "requests_shed",
                "Requests refused because the node was overloaded",
                Counter::default()
            ),
            requests_remembered: register!(
                "requests_remembered",
                "Request ids whose outcomes are stored, so that a repeated request is applied once",
                Gauge::default()
            ),
            requests_repeated: register!(
                "requests_repeated",
                "Repeated requests that were answered with the stored outcome of the first",
                Counter::default()
            ),
            repair: RepairMetrics::new(registry.sub_registry_with_prefix("repair")),
            scrub: ScrubMetrics::new(registry.sub_registry_with_prefix("scrub")),
            dynamodb: DynamodbMetrics::new(registry.sub_registry_with_prefix("dynamodb")),
            transactions: TransactionMetrics::new(registry.sub_registry_with_prefix("transactions")),
            indexes: IndexMetrics::new(registry.sub_registry_with_prefix("index")),
            history: HistoryMetrics::new(registry.sub_registry_with_prefix("history")),
            process: ProcessMetrics::new(&mut registry),
            links: register!(
                "peer_links",
                "Other nodes to which there is a working connection",
                Gauge::default()
            ),
            map_version: register!("cluster_map_version", "Version of the cluster map", Gauge::default()),
            members: register!("cluster_members", "Nodes in the cluster map, up or down", Gauge::default()),
            automatic_waits: register!(
                "automatic_waits",
                "1 while this rule keeps the nodes from committing their requests, or from replacing a dead node",
                Family::default()
            ),
            storage_info: register!(
                "storage_info",
                "Always 1. The label names the storage engine",
                Family::default()
            ),
            automatic_due: register!(
                "automatic_due_seconds",
                "The time until the nodes take this action by themselves",
                Family::default()
            ),
            ready: register!("ready", "1 while /readyz answers 200, otherwise 0", Gauge::default()),
            disk_free: register!(
                "disk_free_bytes",
                "Free space on the disk of the data directory",
                Gauge::default()
            ),
            disk_size: register!(
                "disk_size_bytes",
                "Size of the disk of the data directory, without what is reserved for root",
                Gauge::default()
            ),
            disk_bytes: register!("disk_bytes", "Bytes of the data directory", Gauge::default()),
            disk_full: register!(
                "disk_full",
                "1 while the disk is full and the node refuses puts, otherwise 0",
                Gauge::default()
            ),
            live_bytes: register!(
                "live_bytes",
                "Estimated bytes of the data in the storage engine that is neither overwritten nor deleted. \
                 With sled it leaves out large values",
                Gauge::default()
            ),
            compactions: register!(
                "compactions",
                "Compactions of the storage engine's files",
                Counter::default()
            ),
            compacted_bytes: register!(
                "compacted_bytes",
                "Bytes of disk space freed by compactions",
                Counter::default()
            ),
            workers: Workers::default(),
            finished: Finished::default(),
            failed_reads: Failures::default(),
            failed_writes: Failures::default(),
            registry,
        }
    }
}

impl Metrics {
    /// All metrics in the OpenMetrics text format.
    pub fn render(&self) -> String {
        let mut out = String::new();
        // Writing to a String never returns an error, so the result can be ignored.
        let _ = text::encode_registry(&mut out, &self.registry);
        let _ = text::encode(&mut out, &OF_PROCESS);
        out
    }

    /// Counts a hint that was not stored.
    pub fn hint_refused(&self, reason: NotKept) {
        self.hints_refused.get_or_create(&NotKeptLabels { reason }).inc();
    }

    /// Counts a finished request that took `micros`.
    pub fn finished(&self, verb: Verb, outcome: RequestOutcome, micros: u64) {
        self.finished.count(verb, outcome, micros);
        self.requests.get_or_create(&RequestLabels { verb, outcome }).inc();
        #[allow(clippy::cast_precision_loss)]
        self.latency.get_or_create(&VerbLabels { verb }).observe(micros as f64 / 1e6);
    }
}
