//! Large values over a network on which they take longer than a client waits for a dead node.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use quoral_client::{Client, RetryPolicy};

use super::cluster::Cluster;

/// Passes on 100 KB a second.
fn carry(mut from: TcpStream, mut to: TcpStream) {
    let mut packet = [0; 2_000];
    while let Ok(length @ 1..) = from.read(&mut packet)
        && to.write_all(&packet[..length]).is_ok()
    {
        std::thread::sleep(Duration::from_micros(10 * length as u64));
    }
    let _ = to.shutdown(Shutdown::Both);
}

/// Returns an address at which one client reaches the node slowly.
fn slow_way_to(node: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    std::thread::spawn(move || {
        let (near, _) = listener.accept().expect("a client");
        let far = TcpStream::connect(node).expect("the node");
        let back = (far.try_clone().expect("a socket"), near.try_clone().expect("a socket"));
        std::thread::spawn(move || carry(back.0, back.1));
        carry(near, far);
    });
    address
}

#[tokio::test]
#[ignore = "long: ./check full runs it"]
async fn calls_and_streams_carry_large_values_on_one_connection() {
    let mut cluster = Cluster::start(1);
    let endpoint = slow_way_to(cluster.nodes[0].client).to_string();
    let builder = Client::builder().endpoints([endpoint]).routing(false).retries(RetryPolicy::NEVER);
    let client = builder.timeout(Duration::from_secs(60)).connect_lazy().expect("a client");
    let (keys, pipeline) = (client.keyspace("default"), client.pipeline());
    let value = vec![7; 200_000];
    keys.put("call", value.clone()).await.expect("a put");
    pipeline.put(keys.put("stream", value.clone())).await.expect("a put");
    for found in [keys.get("stream").await, pipeline.get(keys.get("call")).await] {
        assert!(found.expect("a get").values().eq([&value]));
    }
    cluster.check();
}
