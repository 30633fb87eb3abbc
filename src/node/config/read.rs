//! Turns the values that were given into a checked configuration. First it checks each key by itself, then
//! whether the keys agree with each other.
//!
//! Invariants:
//! 1. Each key of the table `KEYS` is taken here, once. If it has no value, its default comes from here.
//! 2. One problem does not hide another. The only exception is a value that is missing or unusable: then the
//!    checks that need this value are left out.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::str::FromStr;

use super::parts::{
    BootstrapConfig, BootstrapNode, ClockConfig, ClusterConfig, Config, DynamodbConfig, HintsConfig,
    HttpConfig, LimitsConfig, ListenConfig, LogConfig, LogFormat, NodeConfig, RedisConfig, RepairConfig,
    RuntimeConfig, StorageConfig, UpgradeConfig,
};
use super::values::{Source, Values};
use super::{memory, security};
use crate::net::delay::PeerDelay;
use crate::storage::disk::EngineKind;
use crate::types::hash;
use crate::types::ids::{ClusterId, NodeId};
use crate::types::limits;
use crate::types::policy::{Durability, check_name};
use crate::types::time::millis;

/// The addresses on which a node listens by default.
const LISTEN_CLIENT: &str = "127.0.0.1:7400";
const LISTEN_PEER: &str = "127.0.0.1:7401";
const LISTEN_HTTP: &str = "127.0.0.1:7402";
const REDIS_KEYSPACE: &str = "redis";
const NODE_KEYS: [&str; 5] = ["id", "name", "address", "zone", "weight"];

/// Takes and checks all keys. Returns `None` if something required is missing.
pub(crate) fn read(values: &mut Values, file: &Path) -> Option<Config> {
    let bootstrap = read_bootstrap(values, file);
    let is_joining = bootstrap.as_ref().is_some_and(|bootstrap| !bootstrap.join.is_empty());
    let node = read_node(values, file, is_joining);
    let listen = read_listen(values);
    let limits = LimitsConfig {
        value_bytes: size(values, "limits.value_bytes", 1, limits::VALUE_BYTES_MAX, "bytes")
            .unwrap_or(limits::VALUE_BYTES_DEFAULT),
        requests_in_flight: size(values, "limits.requests_in_flight", 1, limits::REQUESTS_IN_FLIGHT_MAX, "")
            .unwrap_or(limits::REQUESTS_IN_FLIGHT),
        bytes_in_flight: size(values, "limits.bytes_in_flight", 1, limits::LINK_BYTES, "bytes")
            .unwrap_or(limits::BYTES_IN_FLIGHT),
        request_ids: values
            .number("limits.request_ids", 1..=limits::REQUESTS_REMEMBERED_MAX, "")
            .unwrap_or_else(|| memory::share_for_requests(1)),
    };
    let skew_max = millis(limits::CLOCK_SKEW_MAX);
    let skew = millis(limits::CLOCK_SKEW_DEFAULT);
    let clock =
        ClockConfig { max_skew_ms: values.number("clock.max_skew_ms", 1..=skew_max, "ms").unwrap_or(skew) };
    let window = 0..=millis(limits::HINT_WINDOW_MAX);
    let bytes = 1..=limits::HINT_BYTES_MAX;
    let usual = HintsConfig::default();
    let hints = HintsConfig {
        window_ms: values.number("hints.window_ms", window, "ms").unwrap_or(usual.window_ms),
        target_bytes: values
            .number("hints.target_bytes", bytes.clone(), "bytes")
            .unwrap_or(usual.target_bytes),
        total_bytes: values.number("hints.total_bytes", bytes, "bytes").unwrap_or(usual.total_bytes),
        disk_percent: values.number("hints.disk_percent", 1..=100, "percent").unwrap_or(usual.disk_percent),
        rate_bytes: values
            .number("hints.rate_bytes", 1_024..=limits::HINT_RATE_MAX, "bytes")
            .unwrap_or(usual.rate_bytes),
    };
    let usual = RepairConfig::default();
    let interval = 0..=millis(limits::REPAIR_INTERVAL_MAX);
    let rate = values.number("repair.rate_bytes", 1_024..=limits::HINT_RATE_MAX, "bytes");
    let repair = RepairConfig {
        interval_ms: values.number("repair.interval_ms", interval, "ms").unwrap_or(usual.interval_ms),
        rate_bytes: rate.unwrap_or(usual.rate_bytes),
        transfer_rate_bytes: rate.filter(|rate| *rate != usual.rate_bytes),
        tombstone_grace_ms: values
            .number("repair.tombstone_grace_ms", 1..=millis(limits::TOMBSTONE_GRACE_MAX), "ms")
            .unwrap_or(usual.tombstone_grace_ms),
        message_age_ms: values
            .number("repair.message_age_ms", 1..=millis(limits::MESSAGE_AGE_MAX), "ms")
            .unwrap_or(usual.message_age_ms),
        scrub_interval_ms: values
            .number("repair.scrub_interval_ms", 0..=millis(limits::SCRUB_INTERVAL_MAX), "ms")
            .unwrap_or(usual.scrub_interval_ms),
        scrub_rate_bytes: values
            .number("repair.scrub_rate_bytes", 1_024..=limits::HINT_RATE_MAX, "bytes")
            .unwrap_or(usual.scrub_rate_bytes),
        read_repair: values.flag("repair.read_repair").unwrap_or(usual.read_repair),
    };
    let cache = limits::CACHE_BYTES_MIN..=limits::CACHE_BYTES_MAX;
    let cache_bytes =
        values.number("storage.cache_bytes", cache, "bytes").unwrap_or_else(|| memory::share_for_cache(1));
    let journal_bytes = values.number("storage.journal_bytes", 0..=limits::CACHE_BYTES_MAX, "bytes");
    let storage = StorageConfig {
        engine: values.parsed("storage.engine", EngineKind::from_str).unwrap_or_default(),
        cache_bytes,
        stamp_cache_bytes: values
            .number("storage.stamp_cache_bytes", 0..=limits::STAMP_CACHE_BYTES_MAX, "bytes")
            .unwrap_or_else(|| memory::share_for_stamps(cache_bytes)),
        journal_bytes: journal_bytes.unwrap_or(limits::JOURNAL_BYTES_DEFAULT),
        journal_percent: values
            .number("storage.journal_percent", 0..=limits::JOURNAL_PERCENT_MAX, "")
            .unwrap_or(if journal_bytes.is_some() { 0 } else { limits::JOURNAL_PERCENT_DEFAULT }),
        compact_bytes: values
            .number("storage.compact_bytes", 0..=limits::CACHE_BYTES_MAX, "bytes")
            .unwrap_or(limits::COMPACT_BYTES_DEFAULT),
    };
    let threads = size(values, "runtime.threads", 1, limits::RUNTIME_THREADS_MAX, "")
        .unwrap_or_else(|| RuntimeConfig::threads_among(1));
    let settle = 0..=millis(limits::UPGRADE_SETTLE_MAX);
    let upgrade = UpgradeConfig {
        settle_ms: values
            .number("upgrade.settle_ms", settle, "ms")
            .unwrap_or(millis(limits::UPGRADE_SETTLE_DEFAULT)),
    };
    let level = values.parsed("log.level", check_level).unwrap_or_else(|| "info".into());
    let format = values.parsed("log.format", LogFormat::parse).unwrap_or_default();
    let security = security::read(values, file);
    let http = HttpConfig {
        api: values.flag("http.api").unwrap_or(false),
        hosts: values.texts("http.hosts", security::host_name),
    };
    let redis = read_redis(values, listen.as_ref());
    let dynamodb = DynamodbConfig {
        listen: optional_port(values, "dynamodb.listen"),
        cors_origins: values.texts("dynamodb.cors_origins", security::origin),
        encrypted_disks: values.flag("dynamodb.encrypted_disks").unwrap_or(false),
        strict: values.flag("dynamodb.strict").unwrap_or(false),
    };
    let config = Config {
        node: node?,
        listen: listen?,
        http,
        redis,
        dynamodb,
        bootstrap: bootstrap?,
        limits,
        clock,
        hints,
        repair,
        storage,
        runtime: RuntimeConfig { threads },
        log: LogConfig { level, format },
        cluster: read_cluster(values),
        upgrade,
        security,
    };
    check_grace(values, &config);
    check_ports(values, &config.ports());
    if config.bootstrap.join.is_empty() {
        check_bootstrap(values, &config.bootstrap);
        check_own_place(values, &config);
    }
    Some(config)
}

fn read_node(values: &mut Values, file: &Path, is_joining: bool) -> Option<NodeConfig> {
    // A node that joins a running cluster may leave its id to its data directory.
    let id = match is_joining && !values.has("node.id") {
        true => Some(NodeId::UNSET),
        false => required(values, "node.id", NodeId::from_str),
    };
    let name = required(values, "node.name", |text| named("name", text));
    let zone = values.parsed("node.zone", |text| named("zone", text)).unwrap_or_else(|| "default".into());
    let data_dir = required(values, "node.data_dir", |text| match text {
        "" => Err("must not be empty"),
        path => Ok(file.parent().unwrap_or(Path::new("")).join(path)),
    });
    let durability = values.parsed("node.durability", Durability::from_str).unwrap_or_default();
    Some(NodeConfig { id: id?, name: name?, zone, data_dir: data_dir?, durability })
}

fn read_cluster(values: &mut Values) -> ClusterConfig {
    let gather = 0..=millis(limits::GATHER_MAX);
    let zone =
        |text: &str| if text.is_empty() { Ok(None) } else { named("zone", &shortened(text)).map(Some) };
    let dead_after_ms = values.number("cluster.dead_after_ms", 0..=millis(limits::DEAD_AFTER_MAX), "ms");
    // Somebody who writes 30 probably means minutes.
    if let Some(short) = dead_after_ms.filter(|ms| (1..millis(limits::DEAD_AFTER_MIN)).contains(ms)) {
        let least = limits::DEAD_AFTER_MIN.as_secs();
        let problem = format!("is {short} ms, must be at least \"{least}s\", or 0 to leave dead nodes alone");
        values.refuse("cluster.dead_after_ms", problem);
    }
    let mut refill_hook = values.texts("cluster.refill_hook", |word| Ok(word.to_owned()));
    if refill_hook == [""] {
        refill_hook.clear();
    }
    ClusterConfig {
        dead_after_ms: dead_after_ms.unwrap_or(millis(limits::DEAD_AFTER_DEFAULT)),
        refill_hook,
        automatic: values.flag("cluster.automatic").unwrap_or(false),
        gather_ms: values.number("cluster.gather_ms", gather, "ms").unwrap_or(millis(limits::GATHER_DEFAULT)),
        zones: values.texts("cluster.zones", zone).into_iter().flatten().collect(),
    }
}

/// Kubernetes allows longer names for machines than a zone may have. Their hashes keep them apart.
fn shortened(zone: &str) -> String {
    if zone.len() <= limits::NAME_BYTES || !zone.is_ascii() {
        return zone.to_owned();
    }
    let end = format!("-{:08x}", u32::from_be_bytes(hash::of(zone.as_bytes())));
    format!("{}{end}", &zone[..limits::NAME_BYTES - end.len()])
}

fn read_listen(values: &mut Values) -> Option<ListenConfig> {
    let mut address = |key: &str, default: &str| {
        let given = values.parsed(key, listen_address);
        let refused = given.is_none() && values.source(key) != Source::Default;
        if refused { None } else { given.or_else(|| listen_address(default).ok()) }
    };
    let client = address("listen.client", LISTEN_CLIENT);
    let peer = address("listen.peer", LISTEN_PEER);
    let http = address("listen.http", LISTEN_HTTP);
    let advertise_client = values.parsed("listen.advertise_client", host_port);
    let advertise_peer = values.parsed("listen.advertise_peer", host_port);
    let peer_delays = values.texts("listen.peer_delays", PeerDelay::from_str);
    let listen = ListenConfig {
        client: client?,
        peer: peer?,
        http: http?,
        advertise_client,
        advertise_peer,
        peer_delays,
    };
    for (key, at, advertised) in [
        ("listen.advertise_client", listen.client, &listen.advertise_client),
        ("listen.advertise_peer", listen.peer, &listen.advertise_peer),
    ] {
        if at.ip().is_unspecified() && advertised.is_none() && values.source(key) == Source::Default {
            let text =
                format!("is required, because the node listens on {at}, which is no address to connect to");
            values.refuse(key, text);
        }
    }
    Some(listen)
}

/// The address of a port that the empty text switches off.
fn optional_port(values: &mut Values, key: &'static str) -> Option<SocketAddr> {
    values.parsed(key, |text| (!text.is_empty()).then(|| listen_address(text)).transpose()).flatten()
}

fn read_redis(values: &mut Values, ports: Option<&ListenConfig>) -> RedisConfig {
    let listen = optional_port(values, "redis.listen");
    let given =
        values.parsed("redis.advertise", |text| (!text.is_empty()).then(|| host_port(text)).transpose());
    let advertise = listen.zip(ports).map(|(at, ports)| {
        let client = ports.advertised_client();
        let host = client.rsplit_once(':').filter(|_| at.ip().is_unspecified()).map(|(host, _)| host);
        given
            .flatten()
            .unwrap_or_else(|| host.map_or_else(|| at.to_string(), |host| format!("{host}:{}", at.port())))
    });
    let mut databases = values.texts("redis.databases", |text| named("keyspace", text));
    if databases.is_empty() {
        databases.push(REDIS_KEYSPACE.into());
    }
    if BTreeSet::from_iter(&databases).len() < databases.len() {
        values.refuse("redis.databases", "names a keyspace twice, so FLUSHDB would empty two databases");
    }
    RedisConfig {
        listen,
        advertise: advertise.unwrap_or_default(),
        databases,
        create_keyspaces: values.flag("redis.create_keyspaces").unwrap_or(false),
        cluster: values.flag("redis.cluster").unwrap_or(true),
        ordered_pipelines: values.flag("redis.ordered_pipelines").unwrap_or(false),
        loose_transactions: values.flag("redis.loose_transactions").unwrap_or(false),
    }
}

fn read_bootstrap(values: &mut Values, file: &Path) -> Option<BootstrapConfig> {
    let cluster = values
        .parsed("bootstrap.cluster", |text| named("cluster", text))
        .unwrap_or_else(|| limits::CLUSTER_NAME_DEFAULT.into());
    let min = limits::PARTITIONS_MIN;
    let max = limits::PARTITIONS_MAX;
    let mut partitions = limits::PARTITIONS_DEFAULT;
    if let Some(number) = values.number("bootstrap.partitions", min.into()..=max.into(), "partitions") {
        if number.is_power_of_two() {
            partitions = u32::try_from(number).unwrap_or(partitions);
        } else {
            values.refuse("bootstrap.partitions", format!("is {number}, must be a power of two"));
        }
    }
    let cluster_id = values.parsed("bootstrap.cluster_id", |text| match text {
        "" => Ok(None),
        id => ClusterId::from_str(id).map(Some),
    });
    let founding_wait_ms = values
        .number("bootstrap.founding_wait_ms", 0..=millis(limits::FOUNDING_WAIT_MAX), "ms")
        .unwrap_or(millis(limits::FOUNDING_WAIT_DEFAULT));
    let note_file = values.text("bootstrap.note_file").filter(|path| !path.is_empty());
    let note_file = note_file.map(|path| file.parent().unwrap_or(Path::new("")).join(path));
    let new_cluster = values.flag("bootstrap.new_cluster").unwrap_or(false);
    let join = values.texts("bootstrap.join", host_port);
    let rejoin = values.texts("bootstrap.rejoin", host_port);
    let given = values.tables("bootstrap.nodes", &NODE_KEYS);
    if !join.is_empty() {
        if given.is_some_and(|nodes| !nodes.is_empty()) {
            let text = "can't be combined with bootstrap.nodes: a node makes a new cluster with others, or joins \
                        one that runs";
            values.refuse("bootstrap.join", text);
        }
        let cluster_id = cluster_id.flatten();
        return Some(BootstrapConfig {
            cluster,
            partitions,
            cluster_id,
            nodes: Vec::new(),
            join,
            rejoin,
            founding_wait_ms,
            note_file,
            new_cluster,
            needs_request: false,
        });
    }
    if given.is_none() && values.source("bootstrap.nodes") == Source::Default {
        values.refuse("bootstrap.nodes", "is required: the list of the first nodes, including this one. A node that joins a running cluster has \
             bootstrap.join instead");
    }
    let mut nodes = Vec::new();
    let mut complete = given.is_some();
    for (index, mut table) in given.unwrap_or_default().into_iter().enumerate() {
        match read_bootstrap_node(&mut table, &format!("bootstrap.nodes[{index}]")) {
            Some(node) => nodes.push(node),
            None => complete = false,
        }
        values.problems.append(&mut table.problems);
    }
    let cluster_id = cluster_id.flatten();
    complete.then_some(BootstrapConfig {
        cluster,
        partitions,
        cluster_id,
        nodes,
        join,
        rejoin,
        founding_wait_ms,
        note_file,
        new_cluster,
        needs_request: false,
    })
}

fn read_bootstrap_node(table: &mut Values, path: &str) -> Option<BootstrapNode> {
    let id = required(table, &format!("{path}.id"), NodeId::from_str);
    let name = required(table, &format!("{path}.name"), |text| named("name", text));
    let address = required(table, &format!("{path}.address"), host_port);
    let zone = table.parsed(&format!("{path}.zone"), |text| named("zone", text));
    let weight = table.number(&format!("{path}.weight"), 1..=limits::WEIGHT_MAX.into(), "").unwrap_or(1);
    Some(BootstrapNode {
        id: id?,
        name: name?,
        address: address?,
        zone: zone.unwrap_or_else(|| "default".into()),
        weight: u32::try_from(weight).ok()?,
    })
}

/// Checks that a tombstone is kept for longer than anything that could bring its key back.
fn check_grace(values: &mut Values, config: &Config) {
    let grace = config.repair.tombstone_grace_ms;
    let window = config.hints.window_ms;
    let age = config.repair.message_age_ms;
    let skew = config.clock.max_skew_ms;
    if grace <= window + age + skew {
        let text = format!(
            "is {grace} ms, must be more than hints.window_ms ({window}), repair.message_age_ms ({age}) and \
             clock.max_skew_ms ({skew}) together. Otherwise a deleted key could come back"
        );
        values.refuse("repair.tombstone_grace_ms", text);
    }
}

/// Checks that no two listeners share a port.
fn check_ports(values: &mut Values, all: &[(&str, SocketAddr)]) {
    for (index, (key, at)) in all.iter().enumerate() {
        for (other_key, other) in &all[..index] {
            let same_host = at.ip() == other.ip() || at.ip().is_unspecified() || other.ip().is_unspecified();
            if at.port() == other.port() && same_host {
                values.refuse(key, format!("is {at}, but {other_key} has {other}: the ports must differ"));
            }
        }
    }
}

/// Checks that the bootstrap list has a valid length, and no id, name or address twice.
fn check_bootstrap(values: &mut Values, bootstrap: &BootstrapConfig) {
    let count = bootstrap.nodes.len();
    if count == 0 || count > limits::NODES_MAX {
        let text = format!("has {count} nodes, must have 1 to {}", limits::NODES_MAX);
        values.refuse("bootstrap.nodes", text);
    }
    let mut ids = BTreeSet::new();
    let mut names = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    for node in &bootstrap.nodes {
        let mut twice = |new: bool, what: &str, value: &str| {
            if !new {
                values.refuse("bootstrap.nodes", format!("has two nodes with the {what} {value}"));
            }
        };
        twice(ids.insert(node.id), "id", &node.id.to_string());
        twice(names.insert(&node.name), "name", &node.name);
        twice(addresses.insert(&node.address), "address", &node.address);
    }
}

/// Checks that this node is in the bootstrap list, with the same name, zone and address.
fn check_own_place(values: &mut Values, config: &Config) {
    let examples = ["node.id", "node.name", "bootstrap.nodes"];
    if examples.iter().any(|key| values.source(key) == Source::Missing) {
        return;
    }
    let node = &config.node;
    let Some(listed) = config.bootstrap.nodes.iter().find(|listed| listed.id == node.id) else {
        let ids: Vec<String> = config.bootstrap.nodes.iter().map(|listed| listed.id.to_string()).collect();
        let text = format!("is {}, which is not among bootstrap.nodes ({})", node.id, ids.join(", "));
        return values.refuse("node.id", text);
    };
    if listed.name != node.name {
        let text = format!(
            "is {:?}, but in bootstrap.nodes the name of {} is {:?}",
            node.name, node.id, listed.name
        );
        values.refuse("node.name", text);
    }
    if listed.zone != node.zone {
        let text = format!(
            "is {:?}, but in bootstrap.nodes the zone of {} is {:?}",
            node.zone, node.id, listed.zone
        );
        values.refuse("node.zone", text);
    }
    let listen = config.listen.peer;
    let address: Option<SocketAddr> = listed.address.parse().ok();
    if config.listen.advertise_peer.is_none()
        && !listen.ip().is_unspecified()
        && address.is_some_and(|address| address != listen)
    {
        let text = format!(
            "is {listen}, but bootstrap.nodes says that {} is at {}: make both equal, or set advertise_peer",
            node.id, listed.address
        );
        values.refuse("listen.peer", text);
    }
}

/// Takes a text that `parse` must accept. It is a problem if the text is missing.
fn required<T, E: fmt::Display>(
    values: &mut Values,
    key: &str,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Option<T> {
    if !values.has(key) {
        values.refuse(key, "is required");
        return None;
    }
    values.parsed(key, parse)
}

fn size(values: &mut Values, key: &str, min: u64, max: usize, unit: &str) -> Option<usize> {
    let max = u64::try_from(max).unwrap_or(u64::MAX);
    values.number(key, min..=max, unit).and_then(|number| usize::try_from(number).ok())
}

fn named(field: &str, text: &str) -> Result<String, String> {
    match check_name(field, text) {
        Ok(()) => Ok(text.to_string()),
        Err(invalid) => Err(invalid.problem),
    }
}

fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let address: SocketAddr = text
        .parse()
        .map_err(|_| format!("must be an IP address and a port such as 127.0.0.1:7400, not {text:?}"))?;
    match address.port() {
        0 => Err(format!("is {text}, but port 0 is not a fixed port, so others could not find it")),
        _ => Ok(address),
    }
}

/// Checks a `host:port`. The host is a name or an address; a name is not looked up.
fn host_port(text: &str) -> Result<String, String> {
    let bad = |why: &str| format!("must be host:port, not {text:?}: {why}");
    let (host, port) = text.rsplit_once(':').ok_or_else(|| bad("there is no colon"))?;
    let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let host_is_right = match bare {
        Some(bare) => bare.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)),
    };
    if !host_is_right {
        return Err(bad("the host is neither a name nor an address"));
    }
    match port.parse::<u16>() {
        Ok(port) if port > 0 => Ok(text.to_string()),
        _ => Err(bad("the port is not a number from 1 to 65535")),
    }
}

/// Checks a log level, or several `target=level` that are separated by commas.
fn check_level(text: &str) -> Result<String, String> {
    const LEVELS: [&str; 6] = ["error", "warn", "info", "debug", "trace", "off"];
    for part in text.split(',') {
        let level = part.split_once('=').map_or(part, |(_, level)| level);
        if !LEVELS.contains(&level) {
            return Err(format!("must be one of {}, or target=level, not {part:?}", LEVELS.join(", ")));
        }
    }
    Ok(text.to_string())
}
