//! All keys of the configuration, with their meaning, and how their values are written.

use std::fmt;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use super::parts::{BootstrapNode, Config};
use crate::types::units;

pub(super) struct Key {
    pub section: &'static str,
    pub name: &'static str,
    pub meaning: &'static str,
    /// Writes the value as TOML.
    pub show: fn(&Config) -> String,
}

/// All keys, in the order in which `config show` prints them.
pub(super) const KEYS: [Key; 72] = {
    const fn key(
        section: &'static str,
        name: &'static str,
        meaning: &'static str,
        show: fn(&Config) -> String,
    ) -> Key {
        Key { section, name, meaning, show }
    }
    [
        key("node", "id", "id of the node, 16 hex digits; required", |c| quote(c.node.id)),
        key("node", "name", "name of the node in commands and status output; required", |c| {
            quote(&c.node.name)
        }),
        key(
            "node",
            "zone",
            "failure domain, such as a rack; give machines that can fail together the same zone",
            |c| quote(&c.node.zone),
        ),
        key("node", "data_dir", "folder for the data of the node; required", |c| {
            quote(c.node.data_dir.display())
        }),
        key(
            "node",
            "durability",
            "\"always\": sync before a write is acknowledged; \"interval\": sync every 200 ms",
            |c| quote(c.node.durability),
        ),
        key("listen", "client", "address on which the node serves gRPC to clients", |c| {
            quote(c.listen.client)
        }),
        key("listen", "peer", "address for traffic between nodes: gRPC (TCP) and gossip (UDP)", |c| {
            quote(c.listen.peer)
        }),
        key("listen", "http", "address for HTTP: the status page, /healthz, /readyz and /metrics", |c| {
            quote(c.listen.http)
        }),
        key("listen", "advertise_client", "host:port at which clients reach this node", |c| {
            quote(c.listen.advertised_client())
        }),
        key("listen", "advertise_peer", "host:port at which other nodes reach this one", |c| {
            quote(c.listen.advertised_peer())
        }),
        key(
            "listen",
            "peer_delays",
            "only for trials: round trips of up to 400 ms to add for some peers, each as IP:PORT=12ms or IP=12ms; give both nodes the same time, as `quoral dev --regions` does",
            |c| {
                toml::Value::from(Vec::from_iter(c.listen.peer_delays.iter().map(ToString::to_string)))
                    .to_string()
            },
        ),
        key("http", "api", "whether listen.http also serves the HTTP API for keys, below /v1", |c| {
            c.http.api.to_string()
        }),
        key(
            "http",
            "hosts",
            "additional host names by which callers without a login may reach the status page and /v1",
            |c| toml::Value::from(c.http.hosts.clone()).to_string(),
        ),
        key("redis", "listen", "address for Redis clients, such as 127.0.0.1:6379; off if empty", |c| {
            quote(c.redis.listen.map_or_else(String::new, |at| at.to_string()))
        }),
        key("redis", "advertise", "host:port at which Redis Cluster clients reach this node", |c| {
            quote(&c.redis.advertise)
        }),
        key("redis", "databases", "the cas keyspaces that hold the Redis databases 0, 1, 2 and so on", |c| {
            toml::Value::from(c.redis.databases.clone()).to_string()
        }),
        key(
            "redis",
            "create_keyspaces",
            "whether to create a database's keyspace when a client first uses it",
            |c| c.redis.create_keyspaces.to_string(),
        ),
        key(
            "redis",
            "cluster",
            "whether to answer as a Redis Cluster; otherwise as a standalone server, which refuses CLUSTER",
            |c| c.redis.cluster.to_string(),
        ),
        key(
            "redis",
            "ordered_pipelines",
            "whether the commands of a connection take effect in order even if their keys differ",
            |c| c.redis.ordered_pipelines.to_string(),
        ),
        key(
            "redis",
            "loose_transactions",
            "whether MULTI and RENAME over several keys run key by key, and are not atomic",
            |c| c.redis.loose_transactions.to_string(),
        ),
        key(
            "dynamodb",
            "listen",
            "address for DynamoDB clients, such as 127.0.0.1:8000; off if empty",
            |c| quote(c.dynamodb.listen.map_or_else(String::new, |at| at.to_string())),
        ),
        key(
            "dynamodb",
            "cors_origins",
            "origins of web pages that may use this port, such as https://app.example.com; \"*\" admits all others, but only with a token",
            |c| toml::Value::from(c.dynamodb.cors_origins.clone()).to_string(),
        ),
        key(
            "dynamodb",
            "encrypted_disks",
            "your statement that the disks are encrypted, which lets tables enable SSESpecification; Quoral itself encrypts nothing that it stores",
            |c| c.dynamodb.encrypted_disks.to_string(),
        ),
        key(
            "dynamodb",
            "strict",
            "whether to refuse requests that work here but not at Amazon; set it to test programs that will run there",
            |c| c.dynamodb.strict.to_string(),
        ),
        key("bootstrap", "cluster", "name of the cluster", |c| quote(&c.bootstrap.cluster)),
        key("bootstrap", "partitions", "number of partitions, a power of two; can't be changed later", |c| {
            c.bootstrap.partitions.to_string()
        }),
        key(
            "bootstrap",
            "cluster_id",
            "id of the existing cluster, from `status --wide`; a node with an empty data_dir needs it if `nodes` was edited after the first start; with it, a node never creates a new cluster",
            |c| quote(c.bootstrap.cluster_id.map_or_else(String::new, |id| id.to_string())),
        ),
        key(
            "bootstrap",
            "nodes",
            "the initial nodes of the cluster, the same list on each; after the first start only the addresses are used; required",
            |c| show_nodes(&c.bootstrap.nodes),
        ),
        key(
            "bootstrap",
            "join",
            "peer addresses (host:port) of a running cluster that this node is to join; use it instead of `nodes`",
            |c| toml::Value::from(c.bootstrap.join.clone()).to_string(),
        ),
        key(
            "bootstrap",
            "rejoin",
            "for Kubernetes: peers that a node with an empty data_dir asks first; it resumes as the member with its name and address, or else asks to join",
            |c| toml::Value::from(c.bootstrap.rejoin.clone()).to_string(),
        ),
        key(
            "bootstrap",
            "founding_wait_ms",
            "how long a node with an empty data_dir looks for its existing cluster before it creates a new one",
            |c| c.bootstrap.founding_wait_ms.to_string(),
        ),
        key(
            "bootstrap",
            "note_file",
            "file on another disk than data_dir in which a node of `nodes` notes its cluster's id, so that it creates no second cluster; if empty, the configuration file's name plus `.cluster`",
            |c| quote_path(&c.bootstrap.note_file),
        ),
        key(
            "bootstrap",
            "new_cluster",
            "whether a node that can't write note_file may create a cluster; set it for the first start only, or use `quoral init`",
            |c| c.bootstrap.new_cluster.to_string(),
        ),
        key(
            "cluster",
            "automatic",
            "whether the nodes commit their own joins, leaves and zones, and replace a dead node",
            |c| c.cluster.automatic.to_string(),
        ),
        key(
            "cluster",
            "gather_ms",
            "how long the nodes wait for further requests before they commit, so that data moves only once",
            |c| c.cluster.gather_ms.to_string(),
        ),
        key(
            "cluster",
            "zones",
            "with `automatic`, the node asks for the first of these zones that is not empty; for zones that are known only at its start",
            |c| toml::Value::from(c.cluster.zones.clone()).to_string(),
        ),
        key(
            "cluster",
            "dead_after_ms",
            "with `automatic`, a node that is away for this long gets the refill hook, and is removed after twice the time; 0: never",
            |c| c.cluster.dead_after_ms.to_string(),
        ),
        key(
            "cluster",
            "refill_hook",
            "a program and its arguments, which bring a dead node back with an empty disk",
            |c| toml::Value::from(c.cluster.refill_hook.clone()).to_string(),
        ),
        key("limits", "value_bytes", "maximum size of a value; at most 16 MiB", |c| {
            c.limits.value_bytes.to_string()
        }),
        key(
            "limits",
            "requests_in_flight",
            "maximum of concurrent client requests; clients that use less than their fair share are still admitted, up to twice this number",
            |c| c.limits.requests_in_flight.to_string(),
        ),
        key(
            "limits",
            "bytes_in_flight",
            "maximum total size of the values in concurrent client requests",
            |c| c.limits.bytes_in_flight.to_string(),
        ),
        key(
            "limits",
            "request_ids",
            "maximum of remembered request ids; beyond it, writes with an id are refused",
            |c| c.limits.request_ids.to_string(),
        ),
        key(
            "clock",
            "max_skew_ms",
            "maximum expected difference between the wall clocks of the nodes",
            |c| c.clock.max_skew_ms.to_string(),
        ),
        key(
            "hints",
            "window_ms",
            "how long hints are kept for an unreachable node, apart from those of sloppy writes; 0 turns hints off",
            |c| c.hints.window_ms.to_string(),
        ),
        key(
            "hints",
            "target_bytes",
            "maximum size of the hints that this node keeps for one other node",
            |c| c.hints.target_bytes.to_string(),
        ),
        key("hints", "total_bytes", "maximum size of all hints on this node", |c| {
            c.hints.total_bytes.to_string()
        }),
        key(
            "hints",
            "disk_percent",
            "maximum size of all hints, in percent of the disk that data_dir is on",
            |c| c.hints.disk_percent.to_string(),
        ),
        key("hints", "rate_bytes", "rate limit for delivering hints to one node, per second", |c| {
            c.hints.rate_bytes.to_string()
        }),
        key(
            "repair",
            "interval_ms",
            "time between two anti-entropy comparisons with a peer; with 0 they run only on request",
            |c| c.repair.interval_ms.to_string(),
        ),
        key("repair", "rate_bytes", "rate limit for anti-entropy traffic, per second", |c| {
            c.repair.rate_bytes.to_string()
        }),
        key(
            "repair",
            "tombstone_grace_ms",
            "grace period: the minimum time for which a tombstone is kept",
            |c| c.repair.tombstone_grace_ms.to_string(),
        ),
        key(
            "repair",
            "message_age_ms",
            "maximum age of a message between nodes; older messages are refused",
            |c| c.repair.message_age_ms.to_string(),
        ),
        key(
            "repair",
            "scrub_interval_ms",
            "time between two scrubs, which read all data to find corruption; 0 turns scrubs off",
            |c| c.repair.scrub_interval_ms.to_string(),
        ),
        key(
            "repair",
            "scrub_rate_bytes",
            "rate limit for the disk reads of a scrub, per second; if left at the default, a scrub reads faster when it needs that to end within its interval",
            |c| c.repair.scrub_rate_bytes.to_string(),
        ),
        key(
            "repair",
            "read_repair",
            "whether gets repair stale replicas; turn it off only in tests, because reads can then go back to older values",
            |c| c.repair.read_repair.to_string(),
        ),
        key(
            "storage",
            "engine",
            "storage engine, \"lsm\" or \"sled\"; an existing data directory keeps its engine",
            |c| quote(c.storage.engine),
        ),
        key("storage", "cache_bytes", "memory for cached data", |c| c.storage.cache_bytes.to_string()),
        key(
            "storage",
            "stamp_cache_bytes",
            "memory for cached timestamps, which spare overwrites and gets a disk read; 0 turns this cache off",
            |c| c.storage.stamp_cache_bytes.to_string(),
        ),
        key(
            "storage",
            "journal_bytes",
            "disk space for the journals of changes, which watchers and backups read",
            |c| c.storage.journal_bytes.to_string(),
        ),
        key(
            "storage",
            "journal_percent",
            "the journals may take this percentage of the disk, if that is more than journal_bytes; the default is 0 if journal_bytes is set",
            |c| c.storage.journal_percent.to_string(),
        ),
        key(
            "storage",
            "compact_bytes",
            "minimum size of the data at which compaction frees the space of deleted data; with 0 it does so only on a full disk",
            |c| c.storage.compact_bytes.to_string(),
        ),
        key(
            "runtime",
            "threads",
            "number of threads that serve connections, coordinate requests and apply writes",
            |c| c.runtime.threads.to_string(),
        ),
        key(
            "log",
            "level",
            "error, warn, info, debug, trace or off; or a comma-separated list of target=level",
            |c| quote(&c.log.level),
        ),
        key("log", "format", "\"text\", or \"json\" for one JSON object per line", |c| {
            quote(c.log.format.name())
        }),
        key(
            "upgrade",
            "settle_ms",
            "how long all nodes must run a newer release before the format level rises; until then you can roll back",
            |c| c.upgrade.settle_ms.to_string(),
        ),
        key(
            "security",
            "key_file",
            "file with the cluster key from `quoral key init`; setting it turns on TLS and logins",
            |c| quote_path(&c.security.key_file),
        ),
        key(
            "security",
            "mode",
            "whether TLS and logins are \"required\", or \"optional\" (not secure, for migrating a running cluster); without a key, write \"off\" to listen beyond loopback",
            |c| quote(c.security.mode),
        ),
        key("security", "names", "additional host names or IP addresses for the node's certificate", |c| {
            toml::Value::from(c.security.names.clone()).to_string()
        }),
        key(
            "security",
            "cert_file",
            "your own certificate for the client, HTTP, Redis and DynamoDB ports, in PEM",
            |c| quote_path(&c.security.cert_file),
        ),
        key("security", "cert_key_file", "the private key of cert_file", |c| {
            quote_path(&c.security.cert_key_file)
        }),
        key(
            "security",
            "client_ca_file",
            "file with the CAs whose client certificates can log users in",
            |c| quote_path(&c.security.client_ca_file),
        ),
        key("security", "audit_file", "file for the audit log; if empty, it goes to stderr", |c| {
            quote_path(&c.security.audit_file)
        }),
    ]
};

/// All keys, as section and name.
pub(super) fn known() -> Vec<(&'static str, &'static str)> {
    KEYS.iter().map(|key| (key.section, key.name)).collect()
}

impl Key {
    pub fn path(&self) -> String {
        format!("{}.{}", self.section, self.name)
    }

    /// For times and sizes, a comment in which people can read them more easily.
    pub fn with_unit(&self, config: &Config) -> String {
        let has_word = |word| self.name.split('_').any(|part| part == word);
        let units = match (has_word("ms"), has_word("bytes")) {
            (true, _) => &units::TIMES,
            (_, true) => &units::SIZES,
            _ => return String::new(),
        };
        let number = (self.show)(config).parse().unwrap_or(0);
        if number == 0 { String::new() } else { format!("  # {}", units::show(number, units)) }
    }
}

fn quote(value: impl fmt::Display) -> String {
    toml::Value::String(value.to_string()).to_string()
}

fn quote_path(path: &Option<PathBuf>) -> String {
    quote(path.as_deref().unwrap_or(Path::new("")).display())
}

fn show_nodes(nodes: &[BootstrapNode]) -> String {
    let mut text = String::from("[\n");
    for node in nodes {
        let _ = writeln!(
            text,
            "  {{ id = {}, name = {}, address = {}, zone = {}, weight = {} }},",
            quote(node.id),
            quote(&node.name),
            quote(&node.address),
            quote(&node.zone),
            node.weight
        );
    }
    text.push(']');
    text
}
