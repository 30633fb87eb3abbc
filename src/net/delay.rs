//! A network in which some peers seem far away, so that regions can be tried on one machine and without root.
//!
//! An accepted connection does not show which node has opened it. So the node that connects delays both directions, each by half
//! of the round trip, and accepted connections are left as they are. That also spares the clients. A datagram names the peer port
//! of its sender, and waits at its receiver.
//!
//! Invariants:
//! 1. The bytes of a connection keep their order, and so do the datagrams of one sender.
//! 2. Bytes wait side by side, so the delay does not limit the number of writes.
//! 3. At most [`DELAYED_BYTES_MAX`] wait in each direction of a connection, and [`DELAYED_DATAGRAMS_MAX`] at a socket.
//!
//! This is no model of a real link. It loses nothing, and has no slow start. A connection is refused without a delay, and one that
//! was reset seems closed. The bytes that wait in a process end with that process. Timers add about 1 ms to each direction.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::str::FromStr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use parking_lot::Mutex;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, ReadBuf, ReadHalf,
};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

use super::transport::{BoxFuture, Connection, Datagrams, Listener, Network, Stream};
use crate::types::units;

/// The longest round trip that can be added. Those between continents are shorter. At 500 ms, nodes with TLS greet each other too
/// slowly to found a cluster.
pub const PEER_DELAY_MAX: Duration = Duration::from_millis(400);
/// How many bytes wait in each direction of a connection. At a round trip of 200 ms, that allows 80 MB a second.
const DELAYED_BYTES_MAX: usize = 8 << 20;
/// How many datagrams wait at one socket. Further ones are dropped, as in a router whose queue is full.
const DELAYED_DATAGRAMS_MAX: usize = 4_096;
/// The most bytes that are read from a connection at a time.
const CHUNK_BYTES: usize = 64 << 10;
/// What a waiting chunk takes in memory besides its bytes. Without it, writes of one byte would take many times the limit.
const CHUNK_OVERHEAD_BYTES: usize = 128;
/// After its delay, a dropped connection has this long to send its last bytes. A peer that is cut off would never take them.
const LINGER: Duration = Duration::from_secs(1);

/// The round trip that is added for one peer. As text it is `127.0.0.1:7411=12ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerDelay {
    pub ip: IpAddr,
    /// `None` means all ports of the address.
    pub port: Option<u16>,
    pub round_trip: Duration,
}

impl FromStr for PeerDelay {
    type Err = String;

    fn from_str(text: &str) -> Result<PeerDelay, String> {
        let malformed =
            || format!("must be an IP address and a round trip such as 127.0.0.1:7411=12ms, not {text:?}");
        let (address, time) = text.split_once('=').ok_or_else(malformed)?;
        let (ip, port) = match address.parse::<SocketAddr>() {
            Ok(address) => (address.ip(), Some(address.port())),
            Err(_) => (address.parse().map_err(|_| malformed())?, None),
        };
        let round_trip = Duration::from_millis(units::read(time, &units::TIMES).ok_or_else(malformed)?);
        if round_trip > PEER_DELAY_MAX {
            return Err(format!("the round trip to {address} is {time}, must be at most {PEER_DELAY_MAX:?}"));
        }
        Ok(PeerDelay { ip, port, round_trip })
    }
}

impl fmt::Display for PeerDelay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.round_trip.as_millis();
        match self.port {
            Some(port) => write!(f, "{}={ms}ms", SocketAddr::new(self.ip, port)),
            None => write!(f, "{}={ms}ms", self.ip),
        }
    }
}

/// The round trip of the first entry that names this peer.
fn round_trip_to(delays: &[PeerDelay], peer: SocketAddr) -> Option<Duration> {
    let names_peer = |delay: &&PeerDelay| {
        delay.ip.to_canonical() == peer.ip().to_canonical()
            && delay.port.is_none_or(|port| port == peer.port())
    };
    delays.iter().find(names_peer).map(|delay| delay.round_trip)
}

/// Another network, with delays.
pub struct DelayedNetwork {
    pub direct: Arc<dyn Network>,
    pub delays: Arc<[PeerDelay]>,
}

impl Network for DelayedNetwork {
    fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        self.direct.listen(at)
    }

    fn connect<'a>(&'a self, to: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let mut connection = self.direct.connect(to).await?;
            if let Some(round_trip) = round_trip_to(&self.delays, connection.caller.address) {
                // The handshake of TCP takes one round trip.
                sleep(round_trip).await;
                connection.stream = delayed(connection.stream, round_trip / 2);
            }
            Ok(connection)
        })
    }

    fn probe<'a>(&'a self, to: &'a str) -> BoxFuture<'a, io::Result<()>> {
        self.direct.probe(to)
    }

    fn bind(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        Box::pin(async move {
            let socket = DelayedSocket::new(self.direct.bind(at).await?, self.delays.clone());
            Ok(Arc::new(socket) as Arc<dyn Datagrams>)
        })
    }

    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.direct.resolve(name)
    }
}

/// Returns a stream whose bytes take `delay` to and from `socket`. A task moves them, and closes the socket at its end.
fn delayed(socket: Box<dyn Stream>, delay: Duration) -> Box<dyn Stream> {
    let (of_caller, of_task) = tokio::io::duplex(CHUNK_BYTES);
    let (in_use, dropped) = oneshot::channel();
    tokio::spawn(async move {
        let (from_caller, to_caller) = tokio::io::split(of_task);
        let (from_peer, to_peer) = tokio::io::split(socket);
        let both_ways =
            async { tokio::join!(carry(from_caller, to_peer, delay), carry(from_peer, to_caller, delay)) };
        let abandoned = async {
            let _ = dropped.await;
            sleep(delay + LINGER).await;
        };
        tokio::select! {
            _ = both_ways => {}
            () = abandoned => {}
        }
    });
    let (bytes, outgoing) = tokio::io::split(of_caller);
    Box::new(tokio::io::join(Incoming { bytes, _in_use: in_use }, outgoing))
}

/// The reading half of a delayed stream.
struct Incoming {
    bytes: ReadHalf<DuplexStream>,
    /// Dropping this tells the task that nobody uses the stream. A task that waits to write would not notice that otherwise.
    _in_use: oneshot::Sender<()>,
}

impl AsyncRead for Incoming {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_read(cx, buf)
    }
}

/// Copies one direction of a connection. Each chunk is written `delay` after it was read, and so is the end of the stream.
async fn carry(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: Duration,
) -> io::Result<()> {
    let room = Semaphore::new(DELAYED_BYTES_MAX);
    // Each chunk in this channel holds a part of `room`, which bounds it.
    let (sender, mut waiting) = mpsc::unbounded_channel();
    let read = async {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            // An error ends the stream, after the bytes that came before it.
            let length = from.read(&mut buffer).await.unwrap_or(0);
            let cost = u32::try_from(length + CHUNK_OVERHEAD_BYTES).map_err(io::Error::other)?;
            let permit = room.acquire_many(cost).await.map_err(io::Error::other)?;
            let is_sent = sender.send((Instant::now() + delay, buffer[..length].to_vec(), permit)).is_ok();
            if length == 0 || !is_sent {
                return io::Result::Ok(());
            }
        }
    };
    let write = async {
        while let Some((due, chunk, _permit)) = waiting.recv().await {
            sleep_until(due).await;
            if chunk.is_empty() {
                break;
            }
            to.write_all(&chunk).await?;
            to.flush().await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}

struct DelayedSocket {
    direct: Arc<dyn Datagrams>,
    delays: Arc<[PeerDelay]>,
    /// The datagrams wait here and not in a future, because callers cancel `receive_from`.
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    /// Each datagram with its sender, by the time at which it is due and by the number of its arrival.
    datagrams: BTreeMap<(Instant, u64), (Vec<u8>, SocketAddr)>,
    arrivals: u64,
}

impl Waiting {
    fn add(&mut self, due: Instant, datagram: &[u8], from: SocketAddr) {
        if self.datagrams.len() < DELAYED_DATAGRAMS_MAX {
            self.arrivals += 1;
            self.datagrams.insert((due, self.arrivals), (datagram.to_vec(), from));
        }
    }

    fn next_due(&self) -> Option<Instant> {
        self.datagrams.keys().next().map(|(due, _)| *due)
    }

    fn take_due(&mut self, now: Instant) -> Option<(Vec<u8>, SocketAddr)> {
        let first = self.datagrams.first_entry().filter(|first| first.key().0 <= now)?;
        Some(first.remove())
    }
}

impl DelayedSocket {
    fn new(direct: Arc<dyn Datagrams>, delays: Arc<[PeerDelay]>) -> DelayedSocket {
        DelayedSocket { direct, delays, waiting: Mutex::default() }
    }
}

impl Datagrams for DelayedSocket {
    fn send_to<'a>(&'a self, bytes: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>> {
        self.direct.send_to(bytes, to)
    }

    fn receive_from<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(async move {
            loop {
                let due = self.waiting.lock().take_due(Instant::now());
                if let Some((datagram, from)) = due {
                    let length = datagram.len().min(buffer.len());
                    buffer[..length].copy_from_slice(&datagram[..length]);
                    return Ok((length, from));
                }
                let next = self.waiting.lock().next_due();
                let (length, from) = tokio::select! {
                    received = self.direct.receive_from(buffer) => received?,
                    () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => continue,
                };
                let Some(round_trip) = round_trip_to(&self.delays, from) else { return Ok((length, from)) };
                self.waiting.lock().add(Instant::now() + round_trip / 2, &buffer[..length], from);
            }
        })
    }
}

#[cfg(test)]
#[path = "delay_tests.rs"]
mod tests;
