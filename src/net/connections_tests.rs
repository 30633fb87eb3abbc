//! Tests of `connections.rs`, over connections in memory.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::*;
use crate::net::samples::{port, port_following};

async fn open(connect: &mpsc::Sender<DuplexStream>) -> DuplexStream {
    let (near, far) = tokio::io::duplex(64);
    connect.send(far).await.expect("the port is open");
    near
}

fn refused(metrics: &ProcessMetrics) -> u64 {
    metrics.connections_refused.get_or_create(&PortLabels { port: Port::Http }).get()
}

/// Reads from a connection until it ends, as a server does.
fn serve(mut connection: Connection) -> tokio::task::JoinHandle<io::Result<u8>> {
    tokio::spawn(async move { connection.read_u8().await })
}

#[tokio::test]
async fn the_oldest_connection_on_trial_gives_way() {
    let metrics = ProcessMetrics::default();
    let (connect, mut port) = port(3, &metrics);
    let mut ends = Vec::new();
    for _ in 0..3 {
        ends.push(open(&connect).await);
    }
    let first = port.accept().await;
    let second = port.accept().await;
    let third = port.accept().await;
    first.permit.as_ref().expect("it has one").keep();
    let first = serve(first);
    let second = serve(second);
    let third = serve(third);
    assert_eq!(refused(&metrics), 0);
    ends.push(open(&connect).await);
    let fourth = serve(port.accept().await);
    let closed = second.await.expect("it ended").expect_err("it was closed");
    assert_eq!(closed.kind(), io::ErrorKind::ConnectionAborted);
    assert_eq!(refused(&metrics), 1);
    // The other connections still work.
    for (end, served) in [(0, first), (2, third), (3, fourth)] {
        ends[end].write_all(&[7]).await.expect("it is open");
        assert_eq!(served.await.expect("it ended").expect("a byte"), 7);
    }
    let open = metrics.connections.get_or_create(&PortLabels { port: Port::Http }).get();
    assert_eq!(open, 0, "each permit is given back");
}

#[tokio::test]
async fn a_new_connection_is_refused_when_all_others_are_kept() {
    let metrics = ProcessMetrics::default();
    let (connect, mut port) = port(1, &metrics);
    let _client = open(&connect).await;
    let kept = port.accept().await;
    kept.permit.as_ref().expect("it has one").keep();
    let mut late = open(&connect).await;
    let next = tokio::spawn(async move { port.accept().await });
    assert_eq!(late.read(&mut [0]).await.expect("it ends"), 0, "it is closed");
    assert_eq!(refused(&metrics), 1);
    drop(kept);
    let _client = open(&connect).await;
    next.await.expect("there is a permit again");
}

#[tokio::test]
async fn the_limit_can_rise_and_fall() {
    let metrics = ProcessMetrics::default();
    let (limit, wanted) = tokio::sync::watch::channel(1);
    let (connect, mut port) = port_following(move || *wanted.borrow(), &metrics);
    let mut kept = Vec::new();
    for wanted in [1, 2] {
        limit.send_replace(wanted);
        let client = open(&connect).await;
        let connection = port.accept().await;
        connection.permit.as_ref().expect("it has one").keep();
        kept.push((client, connection));
    }
    assert_eq!(refused(&metrics), 0);

    limit.send_replace(1);
    kept.pop();
    let mut late = open(&connect).await;
    tokio::select! {
        _ = port.accept() => panic!("the port has its one connection"),
        read = late.read_u8() => assert!(read.is_err()),
    }
}
