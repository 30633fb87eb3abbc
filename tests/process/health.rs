//! `quoral health`, on which the image and the Helm chart rely.

use std::net::UdpSocket;
use std::time::Duration;

use super::cluster::{Cluster, Node, cli, eventually, free_ports, http_get, said};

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

/// n3 moves to a port that only n1 knows. So all nodes are ready, but n2 has no link to n3.
#[test]
#[ignore = "CI runs it: ./check tests"]
fn health_of_all_fails_while_a_ready_node_lacks_a_link() {
    let mut cluster = Cluster::start(3);
    let old = cluster.nodes[2].peer;
    cluster.nodes[2].kill();
    cluster.nodes[2].peer.set_port(free_ports(1));
    let new = cluster.nodes[2].peer;
    // Gossip still arrives, because it tells where clients reach n3.
    let relay = UdpSocket::bind(old).expect("the old port");
    std::thread::spawn(move || {
        let mut datagram = [0; 2_048];
        while let Ok(length) = relay.recv(&mut datagram) {
            let _ = relay.send_to(&datagram[..length], new);
        }
    });
    let list = cluster.bootstrap();
    let restart = |node: &mut Node, more: &str| {
        node.kill();
        node.configure(more, &list);
        node.start();
    };
    restart(&mut cluster.nodes[2], &format!("advertise_peer = \"{old}\"\n"));
    restart(&mut cluster.nodes[0], "");
    cluster.wait_ready();
    eventually(Duration::from_secs(60), || match health(&cluster.nodes[0], &["--all"]) {
        (Some(5), text) if text.contains("health: n2: it lacks links") && !text.contains("n3: ") => Ok(()),
        other => Err(format!("{other:?}")),
    });

    restart(&mut cluster.nodes[1], "");
    let (code, text) = health(&cluster.nodes[0], &["--all", "--wait", "20s"]);
    assert_eq!(code, Some(0), "{text}");
}
