//! Nodes that come back with other addresses. Their data directories stay the same.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::cluster::{Cluster, Node, cli, eventually, free_ports, http_get, listed, said};
use super::members::{commit, newcomer, wait_until_staged};

const WITHIN: Duration = Duration::from_secs(60);

/// Repeats a write to all replicas until it succeeds.
fn write_to_all(cluster: &Cluster, key: &str) {
    eventually(WITHIN, || {
        let (output, _) = cli(&[cluster.nodes[0].client], &["put", key, "v", "--w", "all"]);
        if output.status.success() { Ok(()) } else { Err(said(&output)) }
    });
}

/// Gives a node three new ports.
fn move_node(cluster: &mut Cluster, index: usize) {
    let base = free_ports(3);
    let node = &mut cluster.nodes[index];
    for (port, address) in (base..).zip([&mut node.client, &mut node.peer, &mut node.http]) {
        address.set_port(port);
    }
}

/// A node with a new address tells it to the others. They need no new configuration, and know it after a restart.
#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_node_with_a_new_address_gets_writes_again() {
    let mut cluster = Cluster::start(3);
    let bootstrap = cluster.bootstrap();
    let old = cluster.nodes[2].peer;
    cluster.nodes[2].kill();
    move_node(&mut cluster, 2);
    let advertised = format!("advertise_peer = \"{}\"\n", cluster.nodes[2].peer);
    cluster.nodes[2].configure(&advertised, &bootstrap);
    cluster.nodes[2].start();
    write_to_all(&cluster, "moved");
    cluster.wait_ready();
    assert_ne!(cluster.nodes[2].peer, old);

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.start_all();
    write_to_all(&cluster, "after a restart");
}

/// All nodes have new addresses, and each one knows the new address of only one other node.
#[test]
#[ignore = "CI runs it: ./check tests"]
fn nodes_find_each_other_when_all_addresses_are_new() {
    let mut cluster = Cluster::start(3);
    write_to_all(&cluster, "before");
    let old: Vec<_> = cluster.nodes.iter().map(|node| node.peer).collect();
    cluster.nodes.iter_mut().for_each(Node::kill);
    (0..3).for_each(|index| move_node(&mut cluster, index));
    for index in 0..3 {
        let known = (index + 1) % 3;
        let lines: String = (0..3)
            .map(|other| {
                let node = &cluster.nodes[other];
                let address = if other == known { node.peer } else { old[other] };
                listed(&node.id, &node.name, address)
            })
            .collect();
        let node = &cluster.nodes[index];
        let advertised = format!("advertise_peer = \"{}\"\n", node.peer);
        node.configure(&advertised, &format!("partitions = 32\nnodes = [\n{lines}]\n"));
    }
    cluster.start_all();
    write_to_all(&cluster, "after");
}

/// All nodes have new addresses. A node that has joined later finds the others by the new address of one of them.
#[test]
#[ignore = "long: ./check full runs it"]
fn a_node_that_has_joined_finds_the_others_when_all_addresses_are_new() {
    let mut cluster = Cluster::start(3);
    let mut fourth = newcomer(&cluster, "n4", "00000000000000a4");
    fourth.start();
    wait_until_staged(&cluster.all_clients(), "n4");
    commit(&cluster.all_clients());
    fourth.wait_ready();
    cluster.nodes.push(fourth);

    cluster.nodes.iter_mut().for_each(Node::kill);
    (0..4).for_each(|index| move_node(&mut cluster, index));
    let first = &cluster.nodes[..3];
    let lines: String = first.iter().map(|node| listed(&node.id, &node.name, node.peer)).collect();
    first.iter().for_each(|node| node.configure("", &format!("partitions = 32\nnodes = [\n{lines}]\n")));
    cluster.nodes[3].configure("", &format!("join = [\"{}\"]\n", cluster.nodes[0].peer));
    cluster.start_all();
    eventually(WITHIN, || {
        let (output, _) = cli(&[cluster.nodes[0].client], &["status", "--wide"]);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let is_known = text.contains(&cluster.nodes[3].peer.to_string());
        if is_known { Ok(()) } else { Err(text) }
    });
}

/// The only founder has no list of the others, and one contact would give none of them a majority.
#[test]
#[ignore = "long: ./check full runs it"]
fn nodes_that_have_all_joined_find_a_majority_when_all_addresses_are_new() {
    let mut cluster = Cluster::start(1);
    let founder = cluster.all_clients();
    for number in 2..=4 {
        let mut node = newcomer(&cluster, &format!("n{number}"), &format!("00000000000000a{number}"));
        node.start();
        wait_until_staged(&founder, &node.name);
        cluster.nodes.push(node);
    }
    commit(&founder);
    cluster.wait_ready();

    cluster.kill_all();
    (0..4).for_each(|index| move_node(&mut cluster, index));
    let (first, joined) = cluster.nodes.split_first().expect("four nodes");
    first.configure(
        "",
        &format!("partitions = 32\nnodes = [\n{}]\n", listed(&first.id, &first.name, first.peer)),
    );
    for node in joined {
        let others =
            cluster.nodes.iter().filter(|other| other.id != node.id).map(|other| other.peer.to_string());
        node.configure("", &format!("join = {:?}\n", Vec::from_iter(others)));
    }
    cluster.start_all();
    eventually(WITHIN, || {
        let text = said(&cli(&[cluster.nodes[0].client], &["status", "--wide"]).0);
        if cluster.nodes.iter().all(|node| text.contains(&node.peer.to_string())) {
            Ok(())
        } else {
            Err(text)
        }
    });
    cluster.wait_ready();
}

/// Stands in for a name in DNS: each new connection goes to the address that `target` has then.
async fn serve_as_name(listener: TcpListener, target: watch::Receiver<SocketAddr>) {
    while let Ok((mut caller, _)) = listener.accept().await {
        let to = *target.borrow();
        tokio::spawn(async move {
            let mut called = TcpStream::connect(to).await?;
            tokio::io::copy_bidirectional(&mut caller, &mut called).await
        });
    }
}

/// A pod has got the IP address that DNS still has for another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_node_that_reaches_itself_under_the_name_of_another_looks_again() {
    let mut cluster = Cluster::made(2);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let name = listener.local_addr().expect("bound");
    let [first, second] = &mut cluster.nodes[..] else { unreachable!() };
    let (dns, target) = watch::channel(second.peer);
    tokio::spawn(serve_as_name(listener, target));
    let lines = listed(&first.id, &first.name, name) + &listed(&second.id, &second.name, second.peer);
    let bootstrap = format!("partitions = 32\nnodes = [\n{lines}]\n");
    first.configure(&format!("advertise_peer = \"{name}\"\n"), &bootstrap);
    second.configure("", &bootstrap);

    second.start();
    eventually(WITHIN, || {
        assert!(second.is_running(), "{}", second.log_text());
        let (_, page) = http_get(second.http, "/readyz")?;
        if (page + &second.log_text()).contains("another node answers there") {
            Ok(())
        } else {
            Err(second.log_text())
        }
    });
    dns.send_replace(first.peer);
    first.start();
    write_to_all(&cluster, "found");
    cluster.check();
}
