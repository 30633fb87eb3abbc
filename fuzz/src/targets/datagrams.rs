//! Encrypted gossip between three nodes, on a network in memory that the input controls.
//!
//! A fuzzer can't forge a tag. So the input is a list of steps, in which the nodes send real datagrams, and the network repeats,
//! redirects and changes these. A step has three bytes: its kind, a node, and the address of a node.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use quoral::net::tls::datagrams::SEALED_BYTES;
use quoral::net::tls::network::SecureNetwork;
use quoral::net::transport::{BoxFuture, Connection, Datagrams, Listener, Network};
use quoral::types::limits::GOSSIP_PACKET_BYTES;

use super::parts::Parts;
use super::secure::TLS;

/// The node sends a new payload to the address. The next byte gives its length.
pub const SEND: u8 = 0;
/// The node gets a datagram from the address. The next byte says which one of all that were sent, counted from the last.
pub const ARRIVE: u8 = 1;
/// The same, but the datagram is changed. The next byte is an offset, from which a part is added with XOR.
pub const CHANGE: u8 = 2;
/// The same, but the datagram is cut. The next byte is its new length.
pub const CUT: u8 = 3;
/// The node gets the next part as a datagram.
pub const INVENT: u8 = 4;
/// The node starts again.
pub const RESTART: u8 = 5;

const NODES: u8 = 3;

/// The network, and each socket of it.
#[derive(Clone, Default)]
struct Wire(Arc<Mutex<Traffic>>);

#[derive(Default)]
struct Traffic {
    sent: Vec<Vec<u8>>,
    /// The datagram for the socket that reads next.
    arriving: Option<(Vec<u8>, SocketAddr)>,
}

impl Wire {
    fn traffic(&self) -> MutexGuard<'_, Traffic> {
        self.0.lock().expect("no panic while it is held")
    }

    fn sent(&self, from_last: u8) -> Vec<u8> {
        self.traffic().sent.iter().rev().cycle().nth(from_last.into()).cloned().unwrap_or_default()
    }
}

impl Network for Wire {
    fn listen(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        unreachable!("only datagrams are used")
    }

    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        unreachable!("only datagrams are used")
    }

    fn bind(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        Box::pin(async { Ok(Arc::new(self.clone()) as Arc<dyn Datagrams>) })
    }

    fn resolve<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        unreachable!("only datagrams are used")
    }
}

impl Datagrams for Wire {
    fn send_to<'a>(&'a self, bytes: &'a [u8], _: SocketAddr) -> BoxFuture<'a, io::Result<()>> {
        self.traffic().sent.push(bytes.to_vec());
        Box::pin(async { Ok(()) })
    }

    fn receive_from<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        let Some((datagram, from)) = self.traffic().arriving.take() else {
            return Box::pin(std::future::pending());
        };
        buffer[..datagram.len()].copy_from_slice(&datagram);
        Box::pin(async move { Ok((datagram.len(), from)) })
    }
}

/// The result of a call, or `None` if it waits for another datagram.
fn at_once<T>(call: BoxFuture<'_, io::Result<T>>) -> Option<T> {
    match pin!(call).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => Some(result.expect("this network never fails")),
        Poll::Pending => None,
    }
}

fn address(node: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, node % NODES], 7401))
}

/// Nothing is delivered that was not sent, and nothing twice. A datagram that no node has made is not even answered.
pub fn run(data: &[u8]) {
    delivered(data);
}

/// Makes the steps of an input, and returns the number of payloads that were delivered.
pub fn delivered(data: &[u8]) -> usize {
    let wire = Wire::default();
    let network = SecureNetwork { plain: Arc::new(wire.clone()), tls: TLS.clone() };
    let start = |node| at_once(network.bind(address(node))).expect("binding does not wait");
    let mut sockets: Vec<_> = (0..NODES).map(start).collect();
    let mut under_way = BTreeSet::new();
    let mut delivered = 0;
    let mut parts = Parts(data);
    while !parts.0.is_empty() {
        let (kind, node, other) = (parts.byte() % (RESTART + 1), parts.byte() % NODES, address(parts.byte()));
        let socket = &mut sockets[usize::from(node)];
        let mut datagram = match kind {
            SEND => {
                // The rest of the input is shorter at each step, so no two payloads are equal.
                let mut payload = parts.0.len().to_be_bytes().to_vec();
                payload.resize((8 + 6 * usize::from(parts.byte())).min(GOSSIP_PACKET_BYTES), 0);
                at_once(socket.send_to(&payload, other)).expect("sending does not wait");
                under_way.insert(payload);
                continue;
            }
            RESTART => {
                *socket = start(node);
                continue;
            }
            INVENT => parts.part().to_vec(),
            _ => wire.sent(parts.byte()),
        };
        if kind == CUT {
            datagram.truncate(parts.byte().into());
        } else if kind == CHANGE {
            let (offset, mask) = (usize::from(parts.byte()), parts.part());
            datagram.resize(datagram.len().max(offset + mask.len()), 0);
            datagram[offset..].iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
        }
        // A real socket cuts off what does not fit into the buffer.
        datagram.truncate(SEALED_BYTES);
        // libFuzzer learns the bytes that are compared. It would put a real datagram into a later input, where it seems forged.
        let hash = |bytes: &[u8]| BuildHasherDefault::<DefaultHasher>::new().hash_one(bytes);
        let arriving = hash(&datagram);
        let is_real = wire.traffic().sent.iter().any(|sent| hash(sent) == arriving);
        let sent_before = wire.traffic().sent.len();
        wire.traffic().arriving = Some((datagram, other));
        let mut buffer = [0; GOSSIP_PACKET_BYTES];
        let received = at_once(socket.receive_from(&mut buffer));
        let answers = wire.traffic().sent.len() - sent_before;
        assert!(
            answers + usize::from(received.is_some()) <= usize::from(is_real),
            "a datagram has done too much"
        );
        if let Some((length, _)) = received {
            assert!(under_way.remove(&buffer[..length]), "a payload was not sent, or is delivered again");
            delivered += 1;
        }
    }
    delivered
}
