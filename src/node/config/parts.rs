//! The structs of a node's configuration. Each one is a section of the file. Limits and defaults are in
//! `read.rs`.

use std::net::SocketAddr;
use std::path::PathBuf;

use crate::net::delay::PeerDelay;
use crate::security::login::Mode;
use crate::storage::disk::EngineKind;
use crate::types::ids::{ClusterId, NodeId};
use crate::types::limits;
use crate::types::policy::Durability;

/// The whole configuration of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// `[node]`
    pub node: NodeConfig,
    /// `[listen]`
    pub listen: ListenConfig,
    /// `[http]`
    pub http: HttpConfig,
    /// `[redis]`
    pub redis: RedisConfig,
    /// `[dynamodb]`
    pub dynamodb: DynamodbConfig,
    /// `[bootstrap]`
    pub bootstrap: BootstrapConfig,
    /// `[limits]`
    pub limits: LimitsConfig,
    /// `[clock]`
    pub clock: ClockConfig,
    /// `[hints]`
    pub hints: HintsConfig,
    /// `[repair]`
    pub repair: RepairConfig,
    /// `[storage]`
    pub storage: StorageConfig,
    /// `[runtime]`
    pub runtime: RuntimeConfig,
    /// `[log]`
    pub log: LogConfig,
    /// `[cluster]`
    pub cluster: ClusterConfig,
    /// `[upgrade]`
    pub upgrade: UpgradeConfig,
    /// `[security]`
    pub security: SecurityConfig,
}

/// What the HTTP port serves, and to whom.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HttpConfig {
    /// Whether it reads and writes keys. This is off by default, so that an upgrade opens nothing.
    pub api: bool,
    /// Names that the header `Host` may have, besides those that the node knows for itself.
    pub hosts: Vec<String>,
}

/// The front end for DynamoDB clients.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DynamodbConfig {
    /// `None` switches it off, and is the default.
    pub listen: Option<SocketAddr>,
    /// The origins of the web pages that may use the port, or `*`.
    pub cors_origins: Vec<String>,
    /// Whether the operator has stated that the disks are encrypted.
    pub encrypted_disks: bool,
    /// Whether requests that Amazon refuses are refused, although they would work here.
    pub strict: bool,
}

/// The front end for Redis clients.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RedisConfig {
    /// `None` switches it off. That is the default, so that an upgrade opens nothing.
    pub listen: Option<SocketAddr>,
    /// The `host:port` that cluster clients are told. Empty if the front end is off.
    pub advertise: String,
    /// The keyspace of each database number.
    pub databases: Vec<String>,
    /// Whether a database's keyspace is created when a client first uses it.
    pub create_keyspaces: bool,
    /// Whether the node presents itself as a part of a Redis Cluster, and not as a standalone server.
    pub cluster: bool,
    /// Whether the commands of a connection take effect in order also if their keys differ.
    pub ordered_pipelines: bool,
    /// Whether transactions and `RENAME` on several keys run key by key, and are not atomic.
    pub loose_transactions: bool,
}

/// TLS, logins and the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SecurityConfig {
    /// [`Mode::Off`] exactly if there is no `key_file`. Only the simulator requires logins without a key, and so without TLS.
    pub mode: Mode,
    /// Whether `mode = "off"` is written, and is not just the default.
    pub is_open_by_choice: bool,
    /// The cluster key.
    pub key_file: Option<PathBuf>,
    /// Further host names or IP addresses for the node's certificate.
    pub names: Vec<String>,
    /// The operator's own certificate. It is set together with `cert_key_file`.
    pub cert_file: Option<PathBuf>,
    /// Its private key.
    pub cert_key_file: Option<PathBuf>,
    /// The authorities whose certificates name users.
    pub client_ca_file: Option<PathBuf>,
    /// `None` means stderr.
    pub audit_file: Option<PathBuf>,
}

/// The node itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// Its id. It must be the same as in the data directory. [`NodeId::UNSET`] if the node joins a running cluster
    /// and the file has no id: then the data directory has it.
    pub id: NodeId,
    /// Its name, for people.
    pub name: String,
    /// Its zone. Machines that can fail together have the same zone.
    pub zone: String,
    /// The data directory.
    pub data_dir: PathBuf,
    /// Whether a write is synced before it is acknowledged.
    pub durability: Durability,
}

/// The addresses on which the node listens, and those at which others reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenConfig {
    /// The gRPC port for clients.
    pub client: SocketAddr,
    /// The port for other nodes: gRPC over TCP and gossip over UDP.
    pub peer: SocketAddr,
    /// The HTTP port for health checks and metrics.
    pub http: SocketAddr,
    /// The `host:port` at which clients reach this node. If not set, it is the address on which the node
    /// listens.
    pub advertise_client: Option<String>,
    /// The `host:port` at which other nodes reach this one. If not set, it is the address on which the node
    /// listens.
    pub advertise_peer: Option<String>,
    /// The peers that seem far away. It is empty except in trials and tests.
    pub peer_delays: Vec<PeerDelay>,
}

impl Config {
    /// The addresses on which the node listens, each with its key.
    pub fn ports(&self) -> Vec<(&'static str, SocketAddr)> {
        let ListenConfig { client, peer, http, .. } = self.listen;
        let always = [("listen.client", client), ("listen.peer", peer), ("listen.http", http)];
        let redis = self.redis.listen.map(|at| ("redis.listen", at));
        let dynamodb = self.dynamodb.listen.map(|at| ("dynamodb.listen", at));
        always.into_iter().chain(redis).chain(dynamodb).collect()
    }

    /// Whether other machines may be able to reach one of the ports.
    pub fn is_beyond_loopback(&self) -> bool {
        self.ports().iter().any(|(_, at)| !at.ip().to_canonical().is_loopback())
    }
}

impl ListenConfig {
    /// The address at which clients reach this node.
    pub fn advertised_client(&self) -> String {
        self.advertise_client.clone().unwrap_or_else(|| self.client.to_string())
    }

    /// The address at which other nodes reach this one.
    pub fn advertised_peer(&self) -> String {
        self.advertise_peer.clone().unwrap_or_else(|| self.peer.to_string())
    }
}

/// How the cluster is made. This section must be the same on all of the first nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapConfig {
    /// Name of the cluster.
    pub cluster: String,
    /// The number of partitions. It can't be changed later.
    pub partitions: u32,
    /// The id of the cluster to which a new data directory belongs. If not set, the id is computed from the
    /// list of nodes.
    pub cluster_id: Option<ClusterId>,
    /// The first nodes. Empty for a node that joins a running cluster.
    pub nodes: Vec<BootstrapNode>,
    /// Nodes of a running cluster that this node joins, as `host:port`. Empty if it is one of the first nodes.
    pub join: Vec<String>,
    /// Nodes that a node without data asks for its place in the cluster, as `host:port`. Empty if its file alone decides.
    pub rejoin: Vec<String>,
    /// How long a node with an empty data directory listens for members of an existing cluster before it founds one.
    pub founding_wait_ms: u64,
    /// The file outside the data directory in which a first node notes the id of its cluster. Only a configuration that was
    /// loaded from a file has a default.
    pub note_file: Option<PathBuf>,
    /// Whether the operator asks for a new cluster.
    pub new_cluster: bool,
    /// No key sets this. A start does, if the node can't keep its note, and so founds a cluster only on request.
    pub needs_request: bool,
}

/// One of the first nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapNode {
    /// Its id.
    pub id: NodeId,
    /// Its name.
    pub name: String,
    /// The `host:port` at which other nodes reach it.
    pub address: String,
    /// Its zone.
    pub zone: String,
    /// Its weight. A node with twice the weight of another one gets twice as much data.
    pub weight: u32,
}

/// Limits for the requests of clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LimitsConfig {
    /// The size of the largest value, in bytes.
    pub value_bytes: usize,
    /// The number of client requests in progress.
    pub requests_in_flight: usize,
    /// The bytes of values that these requests hold.
    pub bytes_in_flight: usize,
    /// The number of request ids that the node remembers. When it has so many, it refuses new writes with an id.
    pub request_ids: u64,
}

/// How much the clocks of the nodes may differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockConfig {
    /// The greatest difference between the wall clocks of the nodes, in milliseconds.
    pub max_skew_ms: u64,
}

/// The hints that are kept for nodes that are away.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HintsConfig {
    /// How long hints are collected for a node that is away, and the greatest age of a hint that is not a fallback's,
    /// in milliseconds. 0 means that no hints are kept.
    pub window_ms: u64,
    /// The most bytes of hints for one node.
    pub target_bytes: u64,
    /// The most bytes of all hints.
    pub total_bytes: u64,
    /// The most bytes of all hints, in percent of the disk.
    pub disk_percent: u64,
    /// How many bytes of hints are sent to one node in a second.
    pub rate_bytes: u64,
}

impl Default for HintsConfig {
    fn default() -> HintsConfig {
        HintsConfig {
            window_ms: u64::try_from(limits::HINT_WINDOW_DEFAULT.as_millis()).unwrap_or(u64::MAX),
            target_bytes: limits::HINT_BYTES_MAX,
            total_bytes: limits::HINT_TOTAL_BYTES_DEFAULT,
            disk_percent: limits::HINT_DISK_PERCENT_DEFAULT,
            rate_bytes: limits::HINT_RATE_MAX,
        }
    }
}

/// How differences between replicas and damaged records are found and repaired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairConfig {
    /// The time between two passes of anti-entropy with one peer, in milliseconds. 0 means only when an
    /// operator asks.
    pub interval_ms: u64,
    /// How many bytes of anti-entropy messages are sent in a second.
    pub rate_bytes: u64,
    /// How many bytes the node receives in a second when it gets whole trees of records from other nodes. `None` if
    /// there is no limit, because `repair.rate_bytes` has its default.
    pub transfer_rate_bytes: Option<u64>,
    /// The least age of a tombstone when it is purged, in milliseconds.
    pub tombstone_grace_ms: u64,
    /// The greatest age of a message with records, in milliseconds. If a record was read or made longer ago
    /// than that, the receiver does not store it.
    pub message_age_ms: u64,
    /// The time between two passes of the scrub, in milliseconds. 0 means never.
    pub scrub_interval_ms: u64,
    /// How many bytes the scrub reads in a second. The default is exceeded if a pass needs that to end within its interval.
    pub scrub_rate_bytes: u64,
    /// Whether a read repairs the replicas that differ. Without this G3 does not hold. Only tests switch it
    /// off, to test other ways of repair.
    pub read_repair: bool,
}

impl Default for RepairConfig {
    fn default() -> RepairConfig {
        RepairConfig {
            interval_ms: u64::try_from(limits::REPAIR_INTERVAL_DEFAULT.as_millis()).unwrap_or(u64::MAX),
            rate_bytes: limits::REPAIR_RATE_DEFAULT,
            transfer_rate_bytes: None,
            tombstone_grace_ms: u64::try_from(limits::TOMBSTONE_GRACE_DEFAULT.as_millis())
                .unwrap_or(u64::MAX),
            message_age_ms: u64::try_from(limits::MESSAGE_AGE_MAX.as_millis()).unwrap_or(u64::MAX),
            scrub_interval_ms: u64::try_from(limits::SCRUB_INTERVAL_DEFAULT.as_millis()).unwrap_or(u64::MAX),
            scrub_rate_bytes: limits::SCRUB_RATE_DEFAULT,
            read_repair: true,
        }
    }
}

/// The storage engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageConfig {
    /// The engine of a new data directory.
    pub engine: EngineKind,
    /// Memory for cached data, in bytes.
    pub cache_bytes: u64,
    /// The most memory for the stamps of `lww` records that were written lately, in bytes.
    pub stamp_cache_bytes: u64,
    /// What the journals of all feeds may take together, in bytes.
    pub journal_bytes: u64,
    /// The same in percent of the disk. The greater one counts.
    pub journal_percent: u64,
    /// The space of deleted data is freed only when the files of the engine have this many bytes, or when the disk is
    /// full. 0 means only on a full disk.
    pub compact_bytes: u64,
}

impl StorageConfig {
    /// The most that the journals take together, in bytes, on a disk of this size if that is known.
    pub fn journal_budget(&self, disk_bytes: Option<u64>) -> u64 {
        let Some(percent) = disk_bytes.map(|bytes| bytes / 100) else { return self.journal_bytes };
        self.journal_bytes.max(percent * self.journal_percent).min(percent * limits::JOURNAL_PERCENT_MAX)
    }
}

/// The async runtime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuntimeConfig {
    /// The number of its worker threads.
    pub threads: usize,
}

impl RuntimeConfig {
    /// The threads for each of `nodes` nodes that share the cores of this process. Its affinity and the quota of its cgroup count.
    pub fn threads_among(nodes: usize) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        (cores / nodes.max(1)).clamp(1, crate::types::limits::RUNTIME_THREADS_MAX)
    }
}

/// Changes of the nodes that need no operator.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterConfig {
    /// This is off by default, so that scripts that commit by hand keep working.
    pub automatic: bool,
    /// How long the staged changes must stay the same before they are committed, in milliseconds.
    pub gather_ms: u64,
    /// Those that were given and are not empty.
    pub zones: Vec<String>,
    /// 0 means that the nodes leave a dead node alone.
    pub dead_after_ms: u64,
    /// A program and its arguments. Empty if there is none.
    pub refill_hook: Vec<String>,
}

impl ClusterConfig {
    /// `None` if the node does not watch for dead nodes.
    pub fn dead_after(&self) -> Option<std::time::Duration> {
        (self.automatic && self.dead_after_ms > 0)
            .then(|| std::time::Duration::from_millis(self.dead_after_ms))
    }

    /// The same as `gather_ms`.
    pub fn gathers_for(&self) -> std::time::Duration {
        std::time::Duration::from_millis(self.gather_ms)
    }

    /// The zone that the node asks for by itself.
    pub fn zone(&self) -> Option<&str> {
        if self.automatic { self.zones.first().map(String::as_str) } else { None }
    }
}

/// Upgrades of the cluster to a newer release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpgradeConfig {
    /// How long all nodes must have run the newer release before the cluster uses its formats, in milliseconds.
    pub settle_ms: u64,
}

/// The log, which is written to stderr.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// A level, or `target=level` for some targets, separated by commas.
    pub level: String,
    /// The audit log is JSON in any case.
    pub format: LogFormat,
}

/// The form of the log's lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogFormat {
    #[default]
    Text,
    Json,
}

impl LogFormat {
    pub(super) fn name(self) -> &'static str {
        match self {
            LogFormat::Text => "text",
            LogFormat::Json => "json",
        }
    }

    pub(super) fn parse(text: &str) -> Result<LogFormat, String> {
        let found = [LogFormat::Text, LogFormat::Json].into_iter().find(|format| format.name() == text);
        found.ok_or_else(|| format!("must be \"text\" or \"json\", not {text:?}"))
    }
}
