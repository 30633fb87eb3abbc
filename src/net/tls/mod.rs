//! TLS on all ports, and the encryption of gossip. Everything is made from the cluster key ([`key`]).
//!
//! [`Tls`] is what a node with a key has. [`files`] reads its files again when they change, and [`certificates`] makes its
//! certificates and the settings of rustls from them. [`network`] is the network on which the rest of the node runs unchanged.
//!
//! Rules:
//! 1. Each port looks at the first byte of a connection to tell TLS from plain text.
//! 2. In the mode "optional", a node tries TLS first. It sends plain text only to an address that has never shown the key.
//! 3. A connection is closed when the key that its other end has shown is dropped.
//! 4. While a key is replaced, each node opens its connections to the others again, one at a time
//!    (`src/node/peers/rekey.rs`). So when the old key is dropped, no connection between nodes needs it any more.
//!
//! The provider of rustls is `ring`, although rustls has deprecated it for its lack of a post-quantum key
//! exchange. It builds in about a third of the time of `aws-lc-rs`, and a first build is long already.
//!
//! Caveat: the mode "optional" is not secure, because it accepts plain text from anyone.

mod certificates;
mod chain;
pub mod datagrams;
mod files;
pub mod key;
pub mod network;
pub mod sigv4;
mod socket;
pub mod x509;

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use self::certificates::Material;
use self::chain::Chain;
pub use self::chain::{Flaw, Names};
use self::files::Files;
pub use self::files::Settings;
use self::key::Step;
use self::socket::Socket;
use super::transport::Connection;
use crate::net::wrong_port::FIRST_LINE_BYTES;
use crate::security::login::{Caller, Credential, Identity, Mode, Transport};
use crate::security::posture::Posture;
use crate::telemetry::audit::{Audit, Event};
use crate::telemetry::process::Port;
use crate::telemetry::security::{SECURITY, Unprotected};
use crate::types::error::Invalid;
use crate::types::ids::KeyId;
use crate::types::limits::{GOSSIP_MEMBERS_MAX, LOGIN_WITHIN};
use crate::types::time::WallMs;

/// How often [`Tls::tend`] must be called. A changed file counts after two calls.
pub const TEND_EVERY: Duration = Duration::from_millis(250);
/// The longest pause until a connection is opened again whose other end still used the old key.
const REDIAL_PAUSE_MAX: Duration = Duration::from_secs(20);
/// The first byte of a TLS handshake. Neither HTTP/1.1 nor HTTP/2 begins with it.
const HANDSHAKE: u8 = 0x16;
/// What a node without a key is told. It appears in that node's log, or in the error of a client at the wrong port.
const PEER_NEEDS_KEY: &str = "the other node requires TLS: give this node the cluster key (security.key_file). Clients need the port of listen.client";

/// A connection whose other end has shown a cluster key.
struct Tracked {
    theirs: KeyId,
    /// `None` if the other end has opened the connection.
    dialed: Option<Dialed>,
    close: oneshot::Sender<()>,
}

struct Dialed {
    /// The other end as the node has named it, `host:port`.
    to: String,
    /// The key that this node has shown.
    own: KeyId,
    /// From when on it is worth trying whether the other end has changed its key.
    redial_at: Instant,
}

impl Tracked {
    /// Whether this node has opened the connection, and one of its ends has shown another key than `used`.
    fn is_outdated(&self, used: KeyId) -> bool {
        self.dialed.as_ref().is_some_and(|dialed| dialed.own != used || self.theirs != used)
            && !self.close.is_closed()
    }
}

/// The keys, certificates and encrypted connections of one node.
pub struct Tls {
    settings: Settings,
    audit: Arc<Audit>,
    files: Mutex<Files>,
    /// A copy of what `files` says. That lock is held while the disk is read, so `status` must not wait for it.
    problem: Mutex<String>,
    /// That of the operator's certificate in use, copied for the same reason.
    flaw: Mutex<Option<Flaw>>,
    material: Mutex<Arc<Material>>,
    tracked: Mutex<Vec<Tracked>>,
    /// The addresses of nodes that have shown the key. Only the mode "optional" needs them.
    keyed: Mutex<BTreeSet<SocketAddr>>,
}

impl Tls {
    /// Reads the files, and issues the certificates of the node. An error names the setting and the file.
    pub fn new(settings: Settings, audit: Arc<Audit>, now: WallMs) -> Result<Tls, Invalid> {
        let files = Files::read(&settings)?;
        let material = Mutex::new(Arc::new(Material::new(&files, &settings.names.all, now)?));
        let (problem, flaw, tracked, keyed) = Default::default();
        Ok(Tls { settings, audit, files: Mutex::new(files), problem, flaw, material, tracked, keyed })
    }

    /// Why some clients refuse the operator's certificate that is in use. This may wait for the disk.
    pub fn flaw(&self, now: WallMs) -> Option<Flaw> {
        self.files.lock().flaw(&self.settings.names, now)
    }

    fn material(&self) -> Arc<Material> {
        self.material.lock().clone()
    }

    /// What this node reports for `status`. The caller knows whether it listens beyond loopback.
    pub fn posture(&self) -> Posture {
        let material = self.material();
        let used = material.keys.used().id;
        let certificate_problem = match &*self.flaw.lock() {
            // The expiry has a note of its own.
            None | Some(Flaw::Expired { .. }) => String::new(),
            Some(flaw) => flaw.to_string(),
        };
        Posture {
            mode: self.settings.mode,
            keys: material.key_ids(),
            uses_new_key: material.keys.step() == Step::NewUsed,
            old_key_connections: self.tracked.lock().iter().filter(|one| one.is_outdated(used)).count()
                as u64,
            certificate_expires: material.operator.as_deref().map(Chain::expires),
            certificate_lifetime: material.operator.as_deref().map(Chain::lifetime),
            certificate_problem,
            is_beyond_loopback: false,
            problem: self.problem.lock().clone(),
        }
    }

    /// Follows changed files, renews certificates, and closes connections of old keys. It reads files, so it may block.
    pub fn tend(&self, now: WallMs) {
        let mut files = self.files.lock();
        let changed = files.read_again(&self.settings.names, now);
        let problem = files.problem();
        if std::mem::replace(&mut *self.problem.lock(), problem.clone()) != problem && !problem.is_empty() {
            tracing::error!(target: "quoral::net::tls", "{problem}; the node goes on with what the file had before");
        }
        let flaw = files.flaw(&self.settings.names, now);
        if std::mem::replace(&mut *self.flaw.lock(), flaw.clone()) != flaw
            && let Some(flaw) = flaw
        {
            tracing::error!(target: "quoral::net::tls", "clients may refuse this node, because its certificate {flaw}");
        }
        if !changed.is_empty() || self.material().is_due(now) {
            match Material::new(&files, &self.settings.names.all, now) {
                Ok(material) => *self.material.lock() = Arc::new(material),
                Err(invalid) => {
                    tracing::error!(target: "quoral::net::tls", %invalid, "no new certificate can be issued")
                }
            }
        }
        let material = self.material();
        let accepted = material.key_ids();
        let operator = material.operator.as_deref();
        let expires = operator.map_or(0, |chain| chain.expires().0 / 1_000);
        let lifetime = operator.map_or(0, |chain| chain.lifetime().as_secs());
        SECURITY.certificate_lifetime.set(i64::try_from(lifetime).unwrap_or(i64::MAX));
        SECURITY.certificate_expiry.set(i64::try_from(expires).unwrap_or(i64::MAX));
        let mut tracked = self.tracked.lock();
        tracked.retain(|one| !one.close.is_closed());
        for one in tracked.extract_if(.., |one| !accepted.contains(&one.theirs)) {
            let _ = one.close.send(());
        }
        // This comes last, so that the line means that a dropped key is shut out.
        for setting in changed {
            let detail = Some(format!("{setting}; the node uses the first of the keys {accepted:?}"));
            self.audit.by_node("reload", detail);
        }
    }

    /// The `host:port` of a connection that this node should open again now, because it uses the new key and the connection does
    /// not.
    pub fn outdated(&self) -> Option<String> {
        let keys = self.material().keys.clone();
        let used = keys.used().id;
        let tracked = self.tracked.lock();
        let outdated = tracked.iter().filter(|one| keys.step() == Step::NewUsed && one.is_outdated(used));
        let is_due = |dialed: &&Dialed| dialed.own != used || dialed.redial_at <= Instant::now();
        outdated.filter_map(|one| one.dialed.as_ref()).find(is_due).map(|dialed| dialed.to.clone())
    }

    /// Closes the connections to `host:port` that depend on a key that the node does not use.
    pub fn close_outdated(&self, to: &str) {
        let used = self.material().keys.used().id;
        let must_close = |one: &mut Tracked| {
            one.is_outdated(used) && one.dialed.as_ref().is_some_and(|dialed| dialed.to == to)
        };
        for one in self.tracked.lock().extract_if(.., must_close) {
            let _ = one.close.send(());
        }
    }

    fn refuse(&self, from: SocketAddr, what: &'static str, reason: String) {
        self.audit.refuse(
            from,
            Event { who: Identity::Anonymous.to_string(), what, ..Event::default() },
            reason,
        );
    }

    fn has_shown_key(&self, address: SocketAddr) {
        let mut keyed = self.keyed.lock();
        if self.settings.mode == Mode::Optional && keyed.len() < 4 * GOSSIP_MEMBERS_MAX {
            keyed.insert(canonical(address));
        }
    }

    fn may_send_plain(&self, to: SocketAddr) -> bool {
        self.settings.mode == Mode::Optional && !self.keyed.lock().contains(&canonical(to))
    }

    /// Makes the handshake of a connection to one of the node's ports. Returns `None` if the connection is refused or has ended.
    pub async fn accept(&self, port: Port, connection: Connection) -> Option<Connection> {
        let from = connection.caller.address;
        let error = match tokio::time::timeout(LOGIN_WITHIN, self.handshake(port, connection)).await.ok()? {
            Ok(connection) => return Some(connection),
            Err(error) => error,
        };
        // Other errors are connections that just end, such as the TCP probes of a load balancer.
        if error.kind() == io::ErrorKind::InvalidData {
            let what = match port {
                Port::Client => "connect to the client port",
                Port::Peer => "connect to the peer port",
                Port::Http => "connect to the HTTP port",
                Port::Redis => "connect to the Redis port",
                Port::Dynamodb => "connect to the DynamoDB port",
            };
            self.refuse(from, what, certificates::explain(&error));
        }
        None
    }

    async fn handshake(&self, port: Port, connection: Connection) -> io::Result<Connection> {
        let Connection { stream, caller: Caller { address, .. }, permit } = connection;
        // The check for a wrong port needs the whole first line of plain text in one read.
        let mut stream = BufReader::with_capacity(FIRST_LINE_BYTES, stream);
        let first = *stream.fill_buf().await?.first().ok_or(io::ErrorKind::UnexpectedEof)?;
        let (mut socket, close) = Socket::new(Box::new(stream));
        if first != HANDSHAKE {
            let transport = match (self.settings.mode, port) {
                (Mode::Required, Port::Peer) => {
                    let _ = say_goodbye(&mut socket).await;
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        "plain text, but the port requires TLS",
                    ));
                }
                (Mode::Required, Port::Client | Port::Http | Port::Redis | Port::Dynamodb) => {
                    Transport::Forbidden
                }
                (Mode::Optional | Mode::Off, _) => Transport::Plain,
            };
            if port == Port::Peer {
                Unprotected::PeerConnection.count();
            }
            let caller = Caller { transport, ..Caller::plain(address) };
            return Ok(Connection { stream: Box::new(socket), caller, permit });
        }
        let material = self.material();
        let stream = TlsAcceptor::from(material.server(port)).accept(socket).await?;
        let credential = material.credential(port, stream.get_ref().1.peer_certificates())?;
        if let Credential::ClusterKey(theirs) = credential {
            self.tracked.lock().push(Tracked { theirs, dialed: None, close });
        }
        Ok(Connection {
            stream: Box::new(stream),
            caller: Caller { transport: Transport::Tls, credential, ..Caller::plain(address) },
            permit,
        })
    }

    /// Makes the handshake of a connection to another node.
    async fn connect(&self, to: &str, connection: Connection) -> io::Result<Connection> {
        let address = connection.caller.address;
        let (socket, close) = Socket::new(connection.stream);
        let material = self.material();
        let stream =
            TlsConnector::from(material.dialer.clone()).connect(certificates::peer_name(), socket).await?;
        let credential = material.credential(Port::Peer, stream.get_ref().1.peer_certificates())?;
        if let Credential::ClusterKey(theirs) = credential {
            // The pauses double, because an operator may take hours to copy the file to all nodes.
            let redial_at = Instant::now() + material.made.elapsed().clamp(TEND_EVERY, REDIAL_PAUSE_MAX);
            let dialed = Some(Dialed { to: to.to_owned(), own: material.keys.used().id, redial_at });
            self.tracked.lock().push(Tracked { theirs, dialed, close });
        }
        self.has_shown_key(address);
        let caller = Caller { transport: Transport::Tls, credential, ..Caller::plain(address) };
        Ok(Connection { stream: Box::new(stream), caller, permit: None })
    }
}

/// A socket for IPv6 reports the address of an IPv4 peer in another form than a lookup does.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Ends a connection in plain HTTP/2 with a reason that its other end can show: an empty SETTINGS frame, and a GOAWAY frame with the
/// code INADEQUATE_SECURITY (RFC 9113). Nothing that the stranger sends is parsed.
async fn say_goodbye(socket: &mut Socket) -> io::Result<()> {
    let length = 8 + PEER_NEEDS_KEY.len() as u8;
    let frames = [0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, length, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 12];
    socket.write_all(&[&frames, PEER_NEEDS_KEY.as_bytes()].concat()).await?;
    socket.shutdown().await?;
    // Closing with unread bytes would reset the connection, and the other end might lose the frames.
    let mut rest = socket.take(1 << 16);
    let mut nowhere = tokio::io::sink();
    tokio::time::timeout(Duration::from_secs(1), tokio::io::copy(&mut rest, &mut nowhere)).await?.map(drop)
}
