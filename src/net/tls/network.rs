//! The network of a node that has a key: its connections to other nodes use TLS, and its datagrams are encrypted.
//!
//! Listening is left as it is. A port makes its handshakes after it has found a permit for the connection
//! (`src/net/connections.rs`).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use super::datagrams::{SEALED_BYTES, is_sealed, open, seal};
use super::{Tls, certificates};
use crate::machine::Machine;
use crate::net::transport::{BoxFuture, Connection, Datagrams, Listener, Network};
use crate::security::login::Mode;
use crate::security::replay::{Effect, Event, Sessions};
use crate::telemetry::security::Unprotected;
use crate::types::limits::GOSSIP_MEMBERS_MAX;
use crate::types::time::Mono;

/// Another network, with encryption.
pub struct SecureNetwork {
    pub plain: Arc<dyn Network>,
    pub tls: Arc<Tls>,
}

/// Random bytes from the operating system. The generator of a node has a seed of only 64 bits, which is too little for a secret.
pub fn secure_random<const N: usize>() -> io::Result<[u8; N]> {
    let random = ring::rand::generate(&ring::rand::SystemRandom::new()).map(ring::rand::Random::expose);
    random.map_err(|_| io::Error::other("the operating system gives no random numbers"))
}

impl Network for SecureNetwork {
    fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        self.plain.listen(at)
    }

    fn connect<'a>(&'a self, to: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let connection = self.plain.connect(to).await?;
            let address = connection.caller.address;
            let error = match self.tls.connect(to, connection).await {
                Ok(connection) => return Ok(connection),
                Err(error) => error,
            };
            // A node without a key answers in HTTP/2, or closes the connection. One with another key must not get plain text.
            let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
            let speaks_tls = inner.is_some_and(|inner| !matches!(inner, rustls::Error::InvalidMessage(_)));
            if !speaks_tls && self.tls.may_send_plain(address) {
                Unprotected::PeerConnection.count();
                return self.plain.connect(to).await;
            }
            let advice = "all nodes need the same security.key_file";
            Err(match inner {
                Some(_) => io::Error::other(format!("{}: {advice}", certificates::explain(&error))),
                None => error,
            })
        })
    }

    fn probe<'a>(&'a self, to: &'a str) -> BoxFuture<'a, io::Result<()>> {
        self.plain.probe(to)
    }

    fn bind(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        Box::pin(async move {
            let sessions =
                Mutex::new(Sessions::new(u64::from_be_bytes(secure_random()?), 4 * GOSSIP_MEMBERS_MAX));
            let socket = SealedSocket { plain: self.plain.bind(at).await?, tls: self.tls.clone(), sessions };
            Ok(Arc::new(socket) as Arc<dyn Datagrams>)
        })
    }

    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.plain.resolve(name)
    }
}

struct SealedSocket {
    plain: Arc<dyn Datagrams>,
    tls: Arc<Tls>,
    sessions: Mutex<Sessions>,
}

impl SealedSocket {
    /// Carries out what the machine says about an event with this address. Returns a payload for gossip, if there is one.
    async fn step(&self, address: SocketAddr, event: Event) -> io::Result<Option<Vec<u8>>> {
        let mut effects = Vec::new();
        self.sessions.lock().step(Mono(0), event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Seal { to, header, payload } => {
                    let datagram = seal(&self.tls.material().keys, header, payload);
                    self.plain.send_to(&datagram, to).await?;
                }
                Effect::Deliver(payload) => {
                    self.tls.has_shown_key(address);
                    return Ok(Some(payload));
                }
                Effect::Replayed => {
                    self.tls.refuse(address, "gossip", "the datagram was received before".into())
                }
            }
        }
        Ok(None)
    }

    async fn payload_of(&self, from: SocketAddr, datagram: &[u8]) -> Option<Vec<u8>> {
        let problem = if is_sealed(datagram) {
            match open(&self.tls.material().keys, datagram) {
                // A rejection that can't be sent is like one that is lost on the way.
                Some((header, payload)) => {
                    return self.step(from, Event::Opened { from, header, payload }).await.ok()?;
                }
                None => "the datagram was changed, or made with a key that this node does not accept",
            }
        } else if self.tls.settings.mode == Mode::Optional {
            Unprotected::GossipDatagram.count();
            return Some(datagram.to_vec());
        } else {
            "the datagram is not encrypted"
        };
        self.tls.refuse(from, "gossip", problem.into());
        None
    }
}

impl Datagrams for SealedSocket {
    fn send_to<'a>(&'a self, bytes: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>> {
        if self.tls.may_send_plain(to) {
            return self.plain.send_to(bytes, to);
        }
        Box::pin(async move { self.step(to, Event::Send { to, payload: bytes.to_vec() }).await.map(drop) })
    }

    fn receive_from<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(async move {
            let mut datagram = [0; SEALED_BYTES];
            loop {
                let (length, from) = self.plain.receive_from(&mut datagram).await?;
                if let Some(payload) = self.payload_of(from, &datagram[..length]).await {
                    let length = payload.len().min(buffer.len());
                    buffer[..length].copy_from_slice(&payload[..length]);
                    return Ok((length, from));
                }
            }
        })
    }
}
