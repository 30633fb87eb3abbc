//! Calls between nodes over a network that is slow, or that stops. The clock of these tests is simulated.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufWriter, duplex, split};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use super::{link, service};
use crate::net::transport::{BoxFuture, Connection, Datagrams, Listener, Network};

/// A network that carries 100 KB a second in each direction, until `stops_at`.
struct SlowNetwork {
    /// How many bytes a sender can write before it has to wait.
    buffer: usize,
    /// Whether the sender has a buffer of its own, as with TLS. Then its flushes wait, and not its writes.
    is_like_tls: bool,
    stops_at: Instant,
    server: mpsc::UnboundedSender<Connection>,
}

async fn carry(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    stops_at: Instant,
) -> io::Result<()> {
    let mut packet = [0; 2_000];
    loop {
        let length = from.read(&mut packet).await?;
        if Instant::now() >= stops_at {
            return std::future::pending().await;
        }
        if length == 0 {
            return to.shutdown().await;
        }
        sleep(Duration::from_micros(10 * length as u64)).await;
        to.write_all(&packet[..length]).await?;
    }
}

impl Network for SlowNetwork {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        let (near, near_line) = duplex(self.buffer);
        let (far, far_line) = duplex(self.buffer);
        let ((from_near, to_near), (from_far, to_far)) = (split(near_line), split(far_line));
        tokio::spawn(carry(from_near, to_far, self.stops_at));
        tokio::spawn(carry(from_far, to_near, self.stops_at));
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        assert!(self.server.send(Connection::new(far, address)).is_ok(), "the server runs");
        let near = BufWriter::with_capacity(if self.is_like_tls { 64 << 10 } else { 0 }, near);
        Box::pin(async move { Ok(Connection::new(near, address)) })
    }

    fn listen(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn bind(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn resolve<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

/// Sends a message of this size, to which the server answers `NOT_FOUND`. Returns the outcome, and how long it took.
async fn send(
    bytes: usize,
    (buffer, is_like_tls): (usize, bool),
    stops_after: Duration,
) -> (Status, Duration) {
    let began = Instant::now();
    let (server, connections) = mpsc::unbounded_channel();
    let connections = UnboundedReceiverStream::new(connections)
        .map(|connection| io::Result::Ok(link::watched(connection, Arc::default())));
    let (_, health) = tonic_health::server::health_reporter();
    tokio::spawn(service::builder().add_service(health).serve_with_incoming(connections));
    let network = Arc::new(SlowNetwork { buffer, is_like_tls, stops_at: began + stops_after, server });
    let mut client = HealthClient::new(link::channel(network, "peer:1").expect("an address"));
    let outcome = client.check(HealthCheckRequest { service: "x".repeat(bytes) }).await;
    (outcome.expect_err("there is no such service"), began.elapsed())
}

/// With the small buffer writes wait. With the large one they return at once, and the bytes wait in the network.
const BUFFERS: [(usize, bool); 3] = [(300_000, false), (300_000, true), (4 << 20, false)];

#[tokio::test(start_paused = true)]
async fn a_large_message_arrives_over_a_slow_network() {
    for buffer in BUFFERS {
        let (status, took) = send(1_000_000, buffer, Duration::from_secs(3_600)).await;
        assert_eq!(status.code(), Code::NotFound, "{status:?}");
        assert!(took >= Duration::from_secs(10), "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_network_that_stops_is_noticed_as_soon_during_a_large_message() {
    let patience = link::PATIENCE.ping_after + link::PATIENCE.answer_within;
    for (bytes, stops_after) in [(10, Duration::ZERO), (1_000_000, Duration::from_secs(3))] {
        for buffer in BUFFERS {
            let (status, took) = send(bytes, buffer, stops_after).await;
            assert!(format!("{status:?}").contains("keep-alive timed out"), "{status:?}");
            assert!(
                took > stops_after && took < stops_after + patience + Duration::from_millis(50),
                "{took:?}"
            );
        }
    }
}
