//! What the clients of the Redis and DynamoDB ports share: addresses, connections, and the list of replies that no fault explains.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

use super::answer::Answer;

/// The most unexpected replies that are kept. A node's fault repeats, so the first few are enough.
const MOST_SURPRISES: usize = 10;

/// The Redis, DynamoDB or HTTP ports of a cluster. Clones share the surprises.
#[derive(Clone, Default)]
pub struct Servers {
    pub(super) addresses: Vec<SocketAddr>,
    /// The file `ca.pem` and the token, if the cluster is secure.
    login: Option<(PathBuf, String)>,
    surprises: Arc<Mutex<Vec<String>>>,
}

impl std::fmt::Debug for Servers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Servers").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

pub(super) trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}
pub(super) type Connection = BufReader<Box<dyn Socket>>;

/// The open connections of one client, by node.
#[derive(Default)]
pub struct Connections(pub(super) BTreeMap<usize, Connection>);

impl Servers {
    /// `addresses` are in the order of the nodes.
    pub fn new(addresses: Vec<SocketAddr>, login: Option<(PathBuf, String)>) -> Servers {
        Servers { addresses, login, surprises: Arc::default() }
    }

    /// Notes a reply that a correct node never gives. The command may have done anything.
    pub fn surprise<T>(&self, node: usize, what: &str) -> Answer<T> {
        self.note(format!("n{} has answered {what}", node + 1));
        Answer::Info(what.to_owned())
    }

    /// Notes a surprise, which makes the run invalid.
    pub fn note(&self, surprise: String) {
        let mut surprises = self.surprises.lock().unwrap_or_else(PoisonError::into_inner);
        if surprises.len() < MOST_SURPRISES {
            surprises.push(surprise);
        }
    }

    /// The first surprises of the run.
    pub fn surprises(&self) -> Vec<String> {
        self.surprises.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reads a metric without labels from a node's HTTP port.
    pub async fn metric(&self, node: usize, name: &str) -> io::Result<f64> {
        let mut connection = self.connect(node).await?;
        let login =
            self.token().map(|token| format!("authorization: Bearer {token}\r\n")).unwrap_or_default();
        let host = self.addresses[node];
        let request = format!("GET /metrics HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n{login}\r\n");
        connection.write_all(request.as_bytes()).await?;
        connection.flush().await?;
        let mut lines = connection.lines();
        let status = lines.next_line().await?.unwrap_or_default();
        while let Some(line) = lines.next_line().await? {
            if let Some(value) = line.strip_prefix(name).and_then(|rest| rest.strip_prefix(' ')) {
                return value.parse().map_err(io::Error::other);
            }
        }
        Err(io::Error::other(format!("the answer {status:?} does not have it")))
    }

    pub(super) fn token(&self) -> Option<&str> {
        self.login.as_ref().map(|(_, token)| token.as_str())
    }

    pub(super) async fn connect(&self, node: usize) -> io::Result<Connection> {
        let address = self.addresses[node];
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let Some((ca_file, _)) = &self.login else { return Ok(BufReader::new(Box::new(socket))) };
        // The file is read for each connection, because the nemesis `key` replaces it.
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&std::fs::read(ca_file)?).flatten());
        #[allow(deprecated, reason = "src/net/tls/mod.rs says why the provider is ring")]
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let config = config.with_safe_default_protocol_versions().map_err(io::Error::other)?;
        let config = config.with_root_certificates(roots).with_no_client_auth();
        let socket = TlsConnector::from(Arc::new(config)).connect(address.ip().into(), socket).await?;
        Ok(BufReader::new(Box::new(socket)))
    }
}

pub(super) async fn before<T>(end: Instant, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout_at(end, work).await?
}
