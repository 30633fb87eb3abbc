//! `quoral health`, on which the image and the Helm chart rely.

use std::time::Duration;

use super::cluster::{Cluster, Node, cli, eventually, http_get, said};

fn health(node: &Node, arguments: &[&str]) -> (Option<i32>, String) {
    let (output, _) = cli(&[node.client], &[&["health"], arguments].concat());
    (output.status.code(), said(&output))
}

#[test]
fn health_tells_a_first_start_from_a_node_that_serves_and_names_who_is_away() {
    let mut cluster = Cluster::made(3);
    cluster.nodes[0].start();
    eventually(Duration::from_secs(60), || http_get(cluster.nodes[0].http, "/healthz"));
    let (code, text) = health(&cluster.nodes[0], &[]);
    assert!(code == Some(5) && text.contains("takes no requests"), "{text}");

    cluster.nodes[1].start();
    cluster.nodes[2].start();
    for check in [&[][..], &["--all"], &["--may-stop"]] {
        let (code, text) = health(&cluster.nodes[0], &[check, &["--wait", "20s"]].concat());
        assert_eq!(code, Some(0), "{text}");
    }

    let (created, _) = cli(&[cluster.nodes[0].client], &["keyspace", "create", "pairs", "--n", "2"]);
    assert!(created.status.success(), "{}", said(&created));
    let (code, text) = health(&cluster.nodes[0], &["--may-stop", "--wait", "20s"]);
    assert!(
        code == Some(0) && text.contains("warning: without n1, requests would fail in keyspace pairs"),
        "{text}"
    );

    cluster.nodes[2].kill();
    assert_eq!(health(&cluster.nodes[0], &[]).0, Some(0));
    for check in ["--all", "--may-stop"] {
        let (code, text) = health(&cluster.nodes[0], &[check]);
        assert!(code == Some(5) && text.contains("n3: "), "{text}");
    }
    let (_, text) = health(&cluster.nodes[0], &["--may-stop"]);
    assert!(text.contains("would fail in keyspace default: first bring back n3"), "{text}");
    assert_eq!(health(&cluster.nodes[2], &["--may-stop"]).0, Some(0), "it is away already");
}
