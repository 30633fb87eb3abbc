//! The metrics by keyspace and of the process. `packaging/monitoring/check` tries the formats with a real Prometheus.

use std::time::{Duration, UNIX_EPOCH};

use quoral::telemetry::finished::{RequestOutcome, Verb};
use quoral::telemetry::metrics::Metrics;
use quoral::types::limits::{KEYSPACES_IN_METRICS, KEYSPACES_MAX};

use crate::cluster::{Cluster, READY_WITHIN, cli, eventually, http_get, said};
use crate::repair::metric;

#[test]
fn a_keyspace_has_series_from_its_creation_until_it_is_dropped() {
    let cluster = Cluster::start(1);
    let node = &cluster.nodes[0];
    let run = |line: &str| {
        let (output, _) = cli(&[node.client], &line.split(' ').collect::<Vec<_>>());
        assert!(output.status.success(), "{line}: {}", said(&output));
    };
    let requests = |keyspace: &str, verb: &str| {
        let series = format!("quoral_keyspace_requests_total{{keyspace=\"{keyspace}\",verb=\"{verb}\"}}");
        eventually(READY_WITHIN, || metric(node, &series))
    };
    run("keyspace create carts --n 1 --r 1 --w 1");
    for (verb, command) in [("Put", "put a b"), ("Get", "get a"), ("Scan", "scan"), ("Delete", "del a")] {
        let before = requests("carts", verb);
        run(&format!("{command} --keyspace carts"));
        assert!(requests("carts", verb) > before, "{verb}");
        assert_eq!(requests("default", verb), 0);
    }
    run("keyspace drop carts --yes");
    cli(&[node.client], &["get", "a", "--keyspace", "carts"]);
    eventually(READY_WITHIN, || match http_get(node.http, "/metrics")? {
        (200, text) if !text.contains("carts") => Ok(()),
        (_, text) => Err(text),
    });
}

#[test]
fn the_metrics_of_the_process_and_the_disk_have_the_right_units() {
    let cluster = Cluster::start(1);
    let value = |name: &str| eventually(READY_WITHIN, || metric(&cluster.nodes[0], name));
    let now = UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    assert!(value("process_start_time_seconds").abs_diff(now) < 3_600);
    assert!(
        (1 << 20..value("process_virtual_memory_bytes")).contains(&value("process_resident_memory_bytes"))
    );
    assert!((6..value("process_max_fds")).contains(&value("process_open_fds")));
    eventually(READY_WITHIN, || match value("quoral_disk_free_bytes") {
        free if (1..value("quoral_disk_size_bytes")).contains(&free) => Ok(()),
        free => Err(format!("{free} bytes are free")),
    });
}

#[test]
fn further_keyspaces_are_counted_together() {
    let metrics = Metrics::default();
    let names: Vec<String> = (0..KEYSPACES_MAX).map(|number| format!("k{number}")).collect();
    for outcome in [RequestOutcome::Ok, RequestOutcome::Invalid, RequestOutcome::Unavailable] {
        metrics.keyspaces.set_names(names.iter().map(String::as_str));
        names.iter().for_each(|name| metrics.keyspaces.count(name, Verb::Get, outcome, 500_000));
    }
    let text = metrics.render();
    assert_eq!(text.matches("{keyspace=").count(), 9 * (KEYSPACES_IN_METRICS + 1));
    for line in [
        "quoral_keyspace_requests_total{keyspace=\"k0\",verb=\"Get\"} 3\n",
        "quoral_keyspace_request_seconds_total{keyspace=\"k0\",verb=\"Get\"} 1.5\n",
        "quoral_keyspace_failures_total{keyspace=\"(other)\"} 900\n",
    ] {
        assert!(text.contains(line), "{line}");
    }
}

#[test]
fn no_scrape_misses_the_age_of_a_backup() {
    let metrics = Metrics::default();
    let update = || metrics.keyspaces.set_backup_ages(vec![("carts".into(), Duration::from_secs(7))]);
    let line = "quoral_backup_age_seconds{keyspace=\"carts\"} 7\n";
    update();
    std::thread::scope(|scope| {
        let scrapes = scope.spawn(|| (0..200).for_each(|_| assert!(metrics.render().contains(line))));
        while !scrapes.is_finished() {
            update();
        }
    });
    metrics.keyspaces.set_backup_ages(Vec::new());
    assert!(!metrics.render().contains("carts"));
}
