//! A client of the Redis front end, which speaks RESP2 and sends each command once.
//!
//! 1. `-NOREPLICAS`, and a connection that could not be opened, mean that a command had no effect.
//! 2. After `-UNKNOWN`, a timeout or a broken connection the outcome is unknown.
//! 3. No fault explains any other error. It is noted as a surprise, which makes the run invalid.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

use super::answer::{Answer, PATIENCE};

/// The most unexpected replies that are kept. A node's fault repeats, so the first few are enough.
const MOST_SURPRISES: usize = 10;

/// A reply of RESP2.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    Nil,
    Int(i64),
    /// A simple string or a bulk string.
    Text(Bytes),
    Array(Vec<Reply>),
    Error(String),
}

/// The Redis ports of a cluster. Clones share the surprises.
#[derive(Clone, Default)]
pub struct Servers {
    addresses: Vec<SocketAddr>,
    /// The file `ca.pem` and the token, if the cluster is secure.
    login: Option<(PathBuf, String)>,
    surprises: Arc<Mutex<Vec<String>>>,
}

impl std::fmt::Debug for Servers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Servers").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}
type Connection = BufReader<Box<dyn Socket>>;

/// The open connections of one client, by node.
#[derive(Default)]
pub struct Connections(BTreeMap<usize, Connection>);

impl Servers {
    /// `addresses` are in the order of the nodes.
    pub fn new(addresses: Vec<SocketAddr>, login: Option<(PathBuf, String)>) -> Servers {
        Servers { addresses, login, surprises: Arc::default() }
    }

    /// Notes a reply that a correct node never gives. The command may have done anything.
    pub fn surprise<T>(&self, node: usize, what: &str) -> Answer<T> {
        let mut surprises = self.surprises.lock().unwrap_or_else(PoisonError::into_inner);
        if surprises.len() < MOST_SURPRISES {
            surprises.push(format!("the Redis port of n{} has answered {what}", node + 1));
        }
        Answer::Info(what.to_owned())
    }

    /// The first surprises of the run.
    pub fn surprises(&self) -> Vec<String> {
        self.surprises.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sends the commands as one pipeline, and returns an answer for each. The connection stays open if all have a reply.
    pub async fn send(
        &self,
        connections: &mut Connections,
        node: usize,
        commands: &[Vec<&[u8]>],
        timeout: Duration,
    ) -> Vec<Answer<Reply>> {
        let end = Instant::now() + timeout + PATIENCE;
        let opened = match connections.0.remove(&node) {
            Some(connection) => Ok(connection),
            None => before(end, self.connect(node)).await,
        };
        let mut connection = match opened {
            Ok(connection) => connection,
            Err(error) => return vec![Answer::Fail(format!("not sent: {error}")); commands.len()],
        };
        let mut answers = Vec::new();
        let exchange = async {
            write(&mut connection, commands).await?;
            while answers.len() < commands.len() {
                answers.push(self.answer(node, read(&mut connection).await?));
            }
            Ok(())
        };
        match before(end, exchange).await {
            Ok(()) => drop(connections.0.insert(node, connection)),
            Err(error) => answers.resize(commands.len(), Answer::Info(error.to_string())),
        }
        answers
    }

    fn answer(&self, node: usize, reply: Reply) -> Answer<Reply> {
        let Reply::Error(text) = reply else { return Answer::Ok(reply) };
        match text.split(' ').next() {
            Some("NOREPLICAS") => Answer::Fail(text),
            Some("UNKNOWN") => Answer::Info(text),
            _ => self.surprise(node, &text),
        }
    }

    async fn connect(&self, node: usize) -> io::Result<Connection> {
        let address = self.addresses[node];
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let Some((ca_file, token)) = &self.login else { return Ok(BufReader::new(Box::new(socket))) };
        // The file is read for each connection, because the nemesis `key` replaces it.
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&std::fs::read(ca_file)?).flatten());
        #[allow(deprecated, reason = "src/net/tls/mod.rs says why the provider is ring")]
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let config = config.with_safe_default_protocol_versions().map_err(io::Error::other)?;
        let config = config.with_root_certificates(roots).with_no_client_auth();
        let socket = TlsConnector::from(Arc::new(config)).connect(address.ip().into(), socket).await?;
        let mut connection: Connection = BufReader::new(Box::new(socket));
        write(&mut connection, &[vec![b"AUTH", token.as_bytes()]]).await?;
        match self.answer(node, read(&mut connection).await?) {
            Answer::Ok(_) => Ok(connection),
            Answer::Fail(why) | Answer::Info(why) => Err(io::Error::other(why)),
        }
    }
}

async fn before<T>(end: Instant, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout_at(end, work).await?
}

async fn write(connection: &mut Connection, commands: &[Vec<&[u8]>]) -> io::Result<()> {
    let mut bytes = Vec::new();
    for command in commands {
        bytes.extend(format!("*{}\r\n", command.len()).bytes());
        for word in command {
            bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
        }
    }
    connection.write_all(&bytes).await?;
    connection.flush().await
}

/// A line that is not RESP2 becomes an error reply, and so a surprise.
async fn read(connection: &mut Connection) -> io::Result<Reply> {
    let mut line = Vec::new();
    connection.read_until(b'\n', &mut line).await?;
    let line = String::from_utf8_lossy(line.strip_suffix(b"\n").ok_or(io::ErrorKind::UnexpectedEof)?);
    let (kind, rest) = line.trim_end().split_at_checked(1).unwrap_or_default();
    Ok(match (kind, rest.parse::<i64>()) {
        ("+", _) => Reply::Text(rest.to_owned().into()),
        ("-", _) => Reply::Error(rest.to_owned()),
        (":", Ok(number)) => Reply::Int(number),
        ("$" | "*", Ok(-1)) => Reply::Nil,
        ("$", Ok(length @ 0..=0xFF_FFFF)) => {
            let mut bytes = vec![0; length as usize + 2];
            connection.read_exact(&mut bytes).await?;
            Reply::Text(Bytes::from(bytes).slice(..length as usize))
        }
        ("*", Ok(count @ 0..)) => {
            let mut items = Vec::new();
            for _ in 0..count {
                items.push(Box::pin(read(connection)).await?);
            }
            Reply::Array(items)
        }
        _ => Reply::Error(format!("{line:?}, which is not RESP2")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_noreplicas_is_a_sure_failure_once_a_command_is_sent() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let servers = Servers::new(vec![listener.local_addr().expect("bound")], None);
        let commands = vec![vec![&b"PING"[..]]; 6];
        let serve = async {
            let (mut socket, _) = listener.accept().await.expect("a connection");
            socket.read_exact(&mut [0; 6 * b"*1\r\n$4\r\nPING\r\n".len()]).await.expect("the commands");
            let replies = b"*3\r\n$2\r\n\r\n\r\n$-1\r\n:7\r\n-NOREPLICAS a\r\n-UNKNOWN b\r\n-ERR c\r\n:1";
            socket.write_all(replies).await.expect("the client reads");
        };
        let mut connections = Connections::default();
        let send = servers.send(&mut connections, 0, &commands, Duration::from_secs(60));
        let (answers, ()) = tokio::join!(send, serve);
        let array = Reply::Array(vec![Reply::Text("\r\n".into()), Reply::Nil, Reply::Int(7)]);
        let [unknown, other, cut] =
            ["UNKNOWN b", "ERR c", "unexpected end of file"].map(|why| Answer::Info(why.into()));
        let refused = Answer::Fail("NOREPLICAS a".into());
        assert_eq!(answers, [Answer::Ok(array), refused, unknown, other, cut.clone(), cut]);
        assert_eq!(servers.surprises(), ["the Redis port of n1 has answered ERR c"]);
        assert!(connections.0.is_empty());
    }
}
