//! However many connections are open, a node can still open the files that it needs.

use std::fs::File;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use crate::cluster::{BINARY, Cluster, Node, cli, http_get, said};

/// Starts a node whose process may have at most `files` open files.
pub fn start_with_files(node: &mut Node, files: u32) {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &format!("ulimit -n {files} && exec \"$0\" \"$@\""), BINARY]);
    node.start_as(shell, File::create(&node.log).expect("a log").into());
}

#[test]
fn silent_connections_to_all_ports_stop_no_client() {
    let mut cluster = Cluster::made(1);
    let node = &mut cluster.nodes[0];
    // This is enough for about 30 clients.
    start_with_files(node, 380);
    node.wait_ready();
    let mut silent = Vec::new();
    for _ in 0..150 {
        for port in [node.client, node.peer, node.http] {
            silent.push(TcpStream::connect(port).expect("it is accepted"));
        }
    }
    // A value of this size is stored in its own file.
    let value = "x".repeat(20_000);
    let (put, _) = cli(&[node.client], &["put", "photo", &value]);
    assert!(put.status.success(), "{}", said(&put));
    let (_, metrics) = http_get(node.http, "/metrics").expect("it answers at once");
    for port in ["Client", "Peer", "Http"] {
        let name = format!("quoral_connections_refused_total{{port=\"{port}\"}} ");
        let refused = metrics.lines().find_map(|line| line.strip_prefix(&name)).expect("it is counted");
        assert!(refused.parse::<u64>().expect("a number") > 50, "{port}: {refused}");
    }
    let log = node.log_text();
    assert_eq!(
        log.matches("as many connections as it may have").count(),
        3,
        "one line for each port:\n{log}"
    );
    cluster.check();
}

#[test]
fn a_node_that_may_open_too_few_files_does_not_start_and_says_so() {
    let mut cluster = Cluster::made(1);
    let node = &mut cluster.nodes[0];
    start_with_files(node, 200);
    let status = node.ended(Duration::from_secs(20)).expect("it ends");
    assert_eq!(status.code(), Some(1));
    let log = node.log_text();
    assert!(log.contains("may have only 200 open files") && log.contains("LimitNOFILE"), "{log}");
}
