//! Tests of the configuration. Each kind of error must be reported with its line, the limit and the value.

use super::*;
use crate::types::ids::NodeId;
use crate::types::limits;
use crate::types::policy::Durability;

const GOOD: &str = r#"
[node]
id = "00000000000000a1"
name = "n1"
data_dir = "data"

[bootstrap]
nodes = [
  { id = "00000000000000a1", name = "n1", address = "127.0.0.1:7401" },
  { id = "00000000000000a2", name = "n2", address = "127.0.0.1:7411", zone = "z2", weight = 2 },
]
"#;

fn env(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

fn check(text: &str, pairs: &[(&str, &str)]) -> Result<Config, String> {
    Config::check(text, Path::new("/etc/quoral/q.toml"), &env(pairs)).map_err(|error| error.to_string())
}

/// `GOOD`, in which `old` is replaced by `new` once.
fn with(old: &str, new: &str) -> String {
    assert!(GOOD.contains(old), "{old}");
    GOOD.replacen(old, new, 1)
}

#[track_caller]
fn refuses(text: &str, pairs: &[(&str, &str)], parts: &[&str]) {
    let error = check(text, pairs).expect_err("must be refused");
    for part in parts {
        assert!(error.contains(part), "{part:?} is not in:\n{error}");
    }
}

#[test]
fn defaults_are_as_documented() {
    let config = check(GOOD, &[]).expect("good");
    assert_eq!(config.node.id, NodeId(0xa1));
    assert_eq!(config.node.zone, "default");
    assert_eq!(config.node.data_dir, Path::new("/etc/quoral/data"));
    assert_eq!(config.node.durability, Durability::Always);
    assert_eq!(config.listen.client.to_string(), "127.0.0.1:7400");
    assert_eq!(config.listen.peer.to_string(), "127.0.0.1:7401");
    assert_eq!(config.listen.http.to_string(), "127.0.0.1:7402");
    assert_eq!(config.listen.advertised_peer(), "127.0.0.1:7401");
    assert_eq!(config.bootstrap.cluster, "quoral");
    assert_eq!(config.bootstrap.partitions, 256);
    assert_eq!(config.bootstrap.nodes[1].zone, "z2");
    assert_eq!((config.bootstrap.nodes[0].weight, config.bootstrap.nodes[1].weight), (1, 2));
    assert_eq!(config.limits.value_bytes, 1 << 20);
    assert_eq!(config.limits.requests_in_flight, limits::REQUESTS_IN_FLIGHT);
    assert_eq!(config.limits.bytes_in_flight, limits::BYTES_IN_FLIGHT);
    assert_eq!(config.clock.max_skew_ms, 500);
    assert_eq!(config.storage.cache_bytes, super::memory::share_for_cache(1));
    assert_eq!(config.storage.stamp_cache_bytes, super::memory::share_for_stamps(config.storage.cache_bytes));
    assert_eq!(config.storage.compact_bytes, 64 << 20);
    assert_eq!(config.runtime.threads, super::RuntimeConfig::threads_among(1));
    assert_eq!(config.log.level, "info");
}

#[test]
fn a_variable_that_only_begins_like_the_section_http_is_ignored() {
    assert_eq!(check(GOOD, &[("QUORAL_HTTP_PORT", "7402")]).map(|config| config.http.api), Ok(false));
    assert_eq!(check(GOOD, &[("QUORAL_HTTP_API", "true")]).map(|config| config.http.api), Ok(true));
    refuses(GOOD, &[("QUORAL_HTTP_APY", "true")], &["QUORAL_HTTP_API"]);
}

#[test]
fn the_journals_grow_with_the_disk_unless_their_size_is_set() {
    let budgets = |variables: &[(&str, &str)]| {
        let storage = check(GOOD, variables).expect("good").storage;
        [None, Some(1 << 20), Some(100 << 30)].map(|disk| storage.journal_budget(disk) >> 30)
    };
    assert_eq!(budgets(&[]), [1, 0, 2]);
    assert_eq!(budgets(&[("QUORAL_STORAGE_JOURNAL_BYTES", "1073741824")]), [1, 0, 1]);
    assert_eq!(budgets(&[("QUORAL_STORAGE_JOURNAL_PERCENT", "7")]), [1, 0, 7]);
}

#[test]
fn an_absolute_data_dir_stays() {
    let config = check(&with("\"data\"", "\"/var/q\""), &[]).expect("good");
    assert_eq!(config.node.data_dir, Path::new("/var/q"));
}

#[test]
fn unknown_keys_and_sections_are_refused_with_their_line() {
    refuses(
        &with("[bootstrap]", "colour = \"red\"\n[bootstrap]"),
        &[],
        &["q.toml:7", "node.colour", "durability"],
    );
    refuses(&format!("{GOOD}\n[nodes]\nx = 1\n"), &[], &["q.toml:13", "nodes", "[bootstrap]"]);
    refuses(&format!("top = 1\n{GOOD}"), &[], &["q.toml:1", "top"]);
    refuses(&with("weight = 2", "wait = 2"), &[], &["q.toml:10", "bootstrap.nodes[1].wait", "weight"]);
}

#[test]
fn what_is_not_toml_is_refused_with_its_line() {
    refuses(&with("name = \"n1\"\n", "name = n1\"\n"), &[], &["q.toml:4", "not TOML"]);
    refuses(&with("name = \"n1\"\n", "name = \"n1\"\nname = \"n1\"\n"), &[], &["q.toml:5", "duplicate"]);
}

#[test]
fn missing_keys_are_named() {
    refuses("", &[], &["node.id: is required", "node.name: is required", "node.data_dir", "bootstrap.nodes"]);
    refuses(
        &with("address = \"127.0.0.1:7401\" ", "zone = \"default\" "),
        &[],
        &["q.toml:9", "nodes[0].address"],
    );
}

#[test]
fn values_out_of_bounds_are_refused_with_limit_and_value() {
    let add = |text: &str| format!("{GOOD}\n{text}\n");
    refuses(
        &add("[limits]\nvalue_bytes = 16777217"),
        &[],
        &["q.toml:14", "limits.value_bytes", "16777216", "16777217"],
    );
    refuses(&add("[limits]\nvalue_bytes = -1"), &[], &["is -1"]);
    refuses(&add("[limits]\nvalue_bytes = \"1 MB\""), &[], &["whole number", "\"1 MB\""]);
    refuses(&add("[limits]\nrequests_in_flight = 0"), &[], &["limits.requests_in_flight", "is 0", "65536"]);
    refuses(&add("[clock]\nmax_skew_ms = 60001"), &[], &["clock.max_skew_ms", "60000", "60001"]);
    refuses(&add("[clock]\nmax_skew_ms = 0"), &[], &["is 0", "from 1"]);
    refuses(&add("[storage]\ncache_bytes = 1048575"), &[], &["storage.cache_bytes", "1048576", "1048575"]);
    refuses(&add("[runtime]\nthreads = 0"), &[], &["runtime.threads", "is 0"]);
    refuses(&add("[log]\nformat = \"xml\""), &[], &["log.format", "xml", "json"]);
    refuses(&add("[log]\nlevel = \"inof\""), &[], &["log.level", "inof", "info"]);
    refuses(&add("[listen]\nclient = \"localhost\""), &[], &["listen.client", "localhost"]);
    refuses(&add("[listen]\nclient = \"127.0.0.1:0\""), &[], &["listen.client", "port 0"]);
    refuses(&with("\"n1\"\n", "7\n"), &[], &["q.toml:4", "node.name", "text in quotes", "7"]);
    refuses(&with("id = \"00000000000000a1\"\n", "id = \"a1\"\n"), &[], &["q.toml:3", "node.id", "16", "a1"]);
    refuses(
        &with("data_dir", "durability = \"never\"\ndata_dir"),
        &[],
        &["node.durability", "never", "interval"],
    );
    refuses(&with("data_dir", "zone = \"a b\"\ndata_dir"), &[], &["node.zone", "' '"]);
    refuses(&with("weight = 2", "weight = 0"), &[], &["q.toml:10", "nodes[1].weight", "is 0"]);
    refuses(&with("\"127.0.0.1:7411\"", "\"127.0.0.1\""), &[], &["nodes[1].address", "host:port"]);
    for bad in ["100", "8", "131072"] {
        refuses(
            &with("[bootstrap]", &format!("[bootstrap]\npartitions = {bad}")),
            &[],
            &["bootstrap.partitions", bad],
        );
    }
}

#[test]
fn the_first_nodes_must_agree_with_this_one_and_each_other() {
    refuses(
        &with("id = \"00000000000000a1\"\n", "id = \"00000000000000ff\"\n"),
        &[],
        &["node.id", "00000000000000ff", "bootstrap.nodes"],
    );
    refuses(&with("name = \"n1\"\n", "name = \"one\"\n"), &[], &["node.name", "\"one\"", "\"n1\""]);
    refuses(&with("data_dir", "zone = \"z9\"\ndata_dir"), &[], &["node.zone", "z9"]);
    refuses(&with("00000000000000a2", "00000000000000a1"), &[], &["two nodes", "00000000000000a1"]);
    refuses(&with("\"n2\"", "\"n1\""), &[], &["two nodes", "name n1"]);
    refuses(&with("7411", "7401"), &[], &["two nodes", "address"]);
    refuses(&with("7401", "7501"), &[], &["listen.peer", "7401", "7501", "advertise_peer"]);
    refuses("[bootstrap]\nnodes = []", &[], &["node.id"]);
    refuses(
        &format!("{GOOD}\n[listen]\nhttp = \"127.0.0.1:7400\""),
        &[],
        &["listen.http", "listen.client", "differ"],
    );
}

#[test]
fn a_node_that_joins_a_cluster_needs_no_list_and_no_id() {
    let (start, _) = GOOD.split_once("nodes = [").expect("a list");
    let text = format!(
        "{}join = [\"10.0.0.1:7401\", \"db-2:7401\"]\n",
        start.replace("id = \"00000000000000a1\"\n", "")
    );
    let config = check(&text, &[]).expect("good");
    assert_eq!(config.node.id, NodeId::UNSET);
    assert_eq!(config.bootstrap.join, ["10.0.0.1:7401", "db-2:7401"]);
    let config = check(&text, &[("QUORAL_BOOTSTRAP_JOIN", "a:1, b:2")]).expect("good");
    assert_eq!(config.bootstrap.join, ["a:1", "b:2"]);
    refuses(&text.replace("db-2:7401", "db-2"), &[], &["bootstrap.join", "db-2", "host:port"]);
    refuses(&format!("{GOOD}join = [\"a:1\"]\n"), &[], &["bootstrap.join", "can't be combined"]);
    refuses(&format!("{start}join = []\n"), &[], &["bootstrap.nodes", "is required"]);
}

#[test]
fn listening_everywhere_needs_an_advertised_address() {
    let everywhere = format!("{GOOD}\n[listen]\nclient = \"0.0.0.0:7400\"\npeer = \"0.0.0.0:7401\"\n");
    refuses(&everywhere, &[], &["listen.advertise_client", "listen.advertise_peer", "0.0.0.0:7401"]);
    let told =
        format!("{everywhere}advertise_client = \"q1.example:7400\"\nadvertise_peer = \"q1.example:7401\"\n");
    let config = check(&told, &[]).expect("good");
    assert_eq!(config.listen.advertised_client(), "q1.example:7400");
}

#[test]
fn variables_beat_the_file() {
    let config = check(
        GOOD,
        &[
            ("QUORAL_NODE_DURABILITY", "interval"),
            ("QUORAL_CLOCK_MAX_SKEW_MS", "250"),
            ("QUORAL_LISTEN_HTTP", "\"127.0.0.1:9000\""),
            ("QUORAL_BOOTSTRAP_CLUSTER", "2026"),
            ("QUORAL_ENDPOINTS", "not of a section"),
        ],
    )
    .expect("good");
    assert_eq!(config.node.durability, Durability::Interval);
    assert_eq!(config.clock.max_skew_ms, 250);
    assert_eq!(config.listen.http.port(), 9000);
    assert_eq!(config.bootstrap.cluster, "2026");
}

#[test]
fn a_list_can_come_from_a_variable() {
    let text = GOOD.split("[bootstrap]").next().expect("a part");
    let list = r#"[{ id = "00000000000000a1", name = "n1", address = "127.0.0.1:7401" }]"#;
    assert_eq!(check(text, &[("QUORAL_BOOTSTRAP_NODES", list)]).expect("good").bootstrap.nodes.len(), 1);
    refuses(text, &[("QUORAL_BOOTSTRAP_NODES", "7")], &["QUORAL_BOOTSTRAP_NODES: bootstrap.nodes", "not 7"]);
}

#[test]
fn unknown_and_bad_variables_are_refused_by_name() {
    refuses(GOOD, &[("QUORAL_NODE_COLOUR", "red")], &["QUORAL_NODE_COLOUR: node.colour", "durability"]);
    refuses(GOOD, &[("QUORAL_CLOCK_MAX_SKEW_MS", "soon")], &["QUORAL_CLOCK_MAX_SKEW_MS", "60000", "soon"]);
}

/// Kubernetes sets these variables for services with the names `quoral`, `quoral-node` and `quoral-peer`.
#[test]
fn variables_of_a_platform_are_no_settings() {
    let config = check(
        GOOD,
        &[
            ("QUORAL_SERVICE_HOST", "10.96.0.7"),
            ("QUORAL_SERVICE_PORT", "7400"),
            ("QUORAL_PORT", "tcp://10.96.0.7:7400"),
            ("QUORAL_PORT_7400_TCP", "tcp://10.96.0.7:7400"),
            ("QUORAL_PORT_7400_TCP_PORT", "7400"),
            ("QUORAL_NODE_SERVICE_HOST", "10.96.0.8"),
            ("QUORAL_NODE_PORT", "tcp://10.96.0.8:7400"),
            ("QUORAL_PEER_PORT_7401_TCP_ADDR", "10.96.0.9"),
        ],
    );
    assert_eq!(config, check(GOOD, &[]));
    assert!(config.is_ok(), "{config:?}");
}

#[test]
fn a_misspelt_variable_is_refused_with_the_nearest_name() {
    for (name, meant) in [
        ("QUORAL_STORAGE_CACHE_BYTE", "QUORAL_STORAGE_CACHE_BYTES"),
        ("QUORAL_NODE_DATADIR", "QUORAL_NODE_DATA_DIR"),
        ("QUORAL_DATA_DIR", "QUORAL_NODE_DATA_DIR"),
        ("QUORAL_STORGE_CACHE_BYTES", "QUORAL_STORAGE_CACHE_BYTES"),
        ("QUORAL_LISTEN_PORT", "QUORAL_LISTEN_"),
    ] {
        refuses(GOOD, &[(name, "1")], &[name, meant]);
    }
}

#[test]
fn times_and_sizes_may_have_units() {
    let text = format!("{GOOD}[hints]\nwindow_ms = \"3h\"\n[limits]\nvalue_bytes = \"64KiB\"\n");
    let env = [("QUORAL_REPAIR_INTERVAL_MS", "90s")];
    let config = check(&text, &env).expect("good");
    assert_eq!(
        (config.hints.window_ms, config.limits.value_bytes, config.repair.interval_ms),
        (10_800_000, 65_536, 90_000)
    );
    refuses(&text.replace("64KiB", "64GiB"), &[], &["limits.value_bytes", "is 68719476736, must be"]);
    refuses(
        &text.replace("3h", "3 moons"),
        &[],
        &["hints.window_ms", "a time such as \"3h\", not \"3 moons\""],
    );
    refuses(&with("[bootstrap]", "[bootstrap]\npartitions = \"3h\""), &[], &["bootstrap.partitions"]);
}

#[test]
fn all_problems_are_told_at_once() {
    let text = with("data_dir", "durability = \"never\"\nzone = \"\"\ndata_dir");
    let error = Config::check(&text, Path::new("q.toml"), &env(&[])).expect_err("bad");
    assert_eq!(error.problems.len(), 2, "{error}");
}

#[test]
fn what_is_shown_reads_back_as_the_same() {
    let pairs = env(&[("QUORAL_NODE_DURABILITY", "interval")]);
    let checked = Checked::parse(GOOD, Path::new("/etc/quoral/q.toml"), &pairs).expect("good");
    let shown = checked.render();
    assert!(shown.contains("(QUORAL_NODE_DURABILITY)"), "{shown}");
    assert!(shown.contains("(file, line 3)") && shown.contains("(default)"), "{shown}");
    let mut again = check(&shown, &[]).expect("reads back");
    // These were defaults before. Now they are set, because `config show` prints all values.
    again.listen.advertise_client = None;
    again.listen.advertise_peer = None;
    assert_eq!(again, checked.config);
}

#[test]
fn no_text_makes_it_panic() {
    for end in (0..GOOD.len()).filter(|at| GOOD.is_char_boundary(*at)) {
        let _ = check(&GOOD[..end], &[]);
    }
    for text in
        ["[node", "node = 1", "[[node]]", "bootstrap.nodes = [1, \"x\"]", "\u{0}", "[node]\nid = 1979-05-27"]
    {
        assert!(check(text, &[]).is_err(), "{text:?}");
    }
}

#[test]
fn a_bad_delay_of_a_peer_is_refused() {
    for (delay, rule) in [
        ("127.0.0.1:7411", "such as 127.0.0.1:7411=12ms"),
        ("127.0.0.1:7411=12", "such as 127.0.0.1:7411=12ms"),
        ("n2:7411=12ms", "must be an IP address"),
        ("127.0.0.1:7411=2s", "is 2s, must be at most 400ms"),
    ] {
        refuses(&format!("{GOOD}[listen]\npeer_delays = [{delay:?}]"), &[], &["listen.peer_delays", rule]);
    }
}

#[test]
fn a_time_for_dead_nodes_that_looks_like_minutes_is_refused() {
    let dead_after = |time| {
        let variables = [("QUORAL_CLUSTER_AUTOMATIC", "true"), ("QUORAL_CLUSTER_DEAD_AFTER_MS", time)];
        check(GOOD, &variables).ok().map(|config| config.cluster.dead_after().map(|after| after.as_secs()))
    };
    assert_eq!([dead_after("30"), dead_after("0"), dead_after("30m")], [None, Some(None), Some(Some(1_800))]);
}

#[test]
fn an_automatic_node_asks_for_the_first_zone_that_its_platform_knows() {
    let zone = |automatic, zones: &str| {
        let variables = [
            ("QUORAL_CLUSTER_AUTOMATIC", automatic),
            ("QUORAL_CLUSTER_ZONES", zones),
            ("QUORAL_CLUSTER_NAME", "x"),
        ];
        check(GOOD, &variables).expect("valid").cluster.zone().map(str::to_owned)
    };
    assert_eq!([zone("true", "1,m1"), zone("true", ",m1")], [Some("1".into()), Some("m1".into())]);
    assert_eq!([zone("true", ","), zone("false", "a,m1")], [None, None]);
    let long = |last| zone("true", &format!(",{}{last}", "m".repeat(252)));
    assert_ne!(long('1'), long('2'), "machines with long names keep zones of their own");
}
