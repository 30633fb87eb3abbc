//! The tables of a node shrink after a drop, a move or an expiry, although no client writes any more.

use std::fs;
use std::time::Duration;

use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;

use crate::cluster::{Cluster, cli, eventually, said};
use crate::members::{commit, newcomer, wait_until_staged};

const WITHIN: Duration = Duration::from_secs(90);
/// How many values are loaded, and their size: a few large ones, or many small ones. Both have 12 MB.
const VALUES: [(usize, usize); 2] = [(120, 100_000), (6_000, 2_000)];

/// A file for `load` whose values the tables can't compress. They are overlapping parts of one text, because that is quick to make.
pub fn random_rows(count: usize, bytes: usize) -> String {
    const STARTS: usize = 1 << 20;
    let text = Alphanumeric.sample_string(&mut StdRng::seed_from_u64(1), STARTS + bytes);
    (0..count)
        .map(|n| format!("{{\"key\":\"{n}\",\"value\":\"{}\"}}\n", &text[n * 100_003 % STARTS..][..bytes]))
        .collect()
}

/// Loads [`random_rows`] with a time limit of two minutes. While other tests run, the usual 20 s are too short.
pub fn load(cluster: &Cluster, keyspace: &str, count: usize, bytes: usize) {
    let (rows, node) = (cluster.dir.path().join("rows"), cluster.nodes[0].client.to_string());
    fs::write(&rows, random_rows(count, bytes)).expect("written");
    let load = ["--endpoints", &node, "--keyspace", keyspace, "load", rows.to_str().expect("a name")];
    let (output, _) = crate::cluster::run(&load, Duration::from_secs(120));
    assert!(output.status.success(), "{}", said(&output));
}

fn run(cluster: &Cluster, arguments: &[&str]) {
    let (output, _) = cli(&cluster.clients(&[0]), arguments);
    assert!(output.status.success(), "{arguments:?}: {}", said(&output));
}

/// Waits until the size of the first node's tables, in MB, is as wanted.
fn wait_for_tables(cluster: &Cluster, is_wanted: impl Fn(u64) -> bool) {
    eventually(WITHIN, || {
        let files = fs::read_dir(cluster.nodes[0].data().join("storage/db")).expect("listed");
        let bytes: u64 = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum();
        if is_wanted(bytes / 1_000_000) { Ok(()) } else { Err(format!("the tables have {bytes} bytes")) }
    });
}

/// Starts one node, and loads values into the keyspace `data`, which is created with these options.
fn loaded((count, bytes): (usize, usize), options: &[&str]) -> Cluster {
    let mut cluster = Cluster::made(1);
    let storage = "[storage]\ncompact_bytes = 1048576\ncache_bytes = \"4MiB\"\n";
    let upkeep = "[hints]\nwindow_ms = 0\n[repair]\ntombstone_grace_ms = 3000\nmessage_age_ms = 2000\n";
    cluster.nodes[0].configure("", &format!("{}{storage}{upkeep}", cluster.bootstrap()));
    cluster.start_all();
    run(&cluster, &[&["keyspace", "create", "data", "--n", "1"], options].concat());
    load(&cluster, "data", count, bytes);
    wait_for_tables(&cluster, |megabytes| megabytes >= 10);
    cluster
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_dropped_keyspace_gives_its_space_back() {
    for values in VALUES {
        let cluster = loaded(values, &[]);
        run(&cluster, &["keyspace", "drop", "data", "--yes"]);
        wait_for_tables(&cluster, |megabytes| megabytes < 2);
    }
}

#[test]
#[ignore = "long: ./check full runs it"]
fn expired_values_give_their_space_back() {
    for values in VALUES {
        let cluster = loaded(values, &["--ttl", "20s"]);
        wait_for_tables(&cluster, |megabytes| megabytes < 2);
    }
}

#[test]
#[ignore = "long: ./check full runs it"]
fn partitions_that_have_moved_give_their_space_back() {
    for values in VALUES {
        let mut cluster = loaded(values, &[]);
        let first = cluster.clients(&[0]);
        cluster.nodes.push(newcomer(&cluster, "n2", "00000000000000a2"));
        cluster.nodes[1].start();
        wait_until_staged(&first, "n2");
        commit(&first);
        // About half of the values stay.
        wait_for_tables(&cluster, |megabytes| megabytes < 9);
    }
}
