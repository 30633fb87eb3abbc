//! The network. This is the only file that uses `tokio::net`.
//!
//! A [`Network`] listens for connections, connects, and binds datagram sockets. A node uses [`TcpNetwork`].
//! The simulator passes its own network (based on turmoil), so all other code runs unchanged in both.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinSet;
use tonic::transport::server::Connected;

use super::permit::ConnectionPermit;
use super::resolver::Resolver;
use crate::security::login::Caller;

/// If one address of a name does not answer for this long, the next one is tried too. RFC 8305 recommends this time.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// A boxed future, which the traits in this file return.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The bytes of a connection, in both directions.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection, in a form that tonic can use.
pub struct Connection {
    /// Reads and writes the bytes.
    pub stream: Box<dyn Stream>,
    /// The address of the other end, and what it has shown in the TLS handshake.
    pub caller: Caller,
    /// The permit of the connection, if its port has a limited number of permits.
    pub permit: Option<ConnectionPermit>,
}

impl Connection {
    /// Makes a connection of a port that does not limit its connections.
    pub fn new(stream: impl Stream + 'static, peer: SocketAddr) -> Connection {
        Connection { stream: Box::new(stream), caller: Caller::plain(peer), permit: None }
    }
}

/// Accepts the connections to one address.
pub trait Listener: Send {
    /// Waits for the next connection.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>>;
}

/// Sends and receives datagrams.
pub trait Datagrams: Send + Sync {
    /// Sends one datagram.
    fn send_to<'a>(&'a self, bytes: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>>;
    /// Receives one datagram into `buffer`. Returns its length and its sender.
    fn receive_from<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>>;
}

/// Everything that a node needs from a network.
pub trait Network: Send + Sync + 'static {
    /// Begins to listen for connections at this address.
    fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>>;
    /// Opens a connection to `host:port`.
    fn connect<'a>(&'a self, to: &'a str) -> BoxFuture<'a, io::Result<Connection>>;
    /// Succeeds if something listens at `host:port`. Nothing is sent, not even a TLS handshake.
    fn probe<'a>(&'a self, to: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { self.connect(to).await.map(drop) })
    }
    /// Opens a socket for datagrams at this address.
    fn bind(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>>;
    /// Looks up all addresses of `host:port`, in the order that the system prefers. If the name servers are
    /// slow, only the first call for a name waits for them, and later ones get their last answer.
    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>>;
}

/// The network of the operating system.
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpNetwork;

impl Network for TcpNetwork {
    fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = tokio::net::TcpListener::bind(at).await?;
            Ok(Box::new(listener) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, to: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let stream = connect_to_any(self.resolve(to).await?).await?;
            stream.set_nodelay(true)?;
            let peer = stream.peer_addr()?;
            Ok(Connection::new(stream, peer))
        })
    }

    fn bind(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        Box::pin(async move {
            let socket = tokio::net::UdpSocket::bind(at).await?;
            Ok(Arc::new(socket) as Arc<dyn Datagrams>)
        })
    }

    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        static RESOLVER: LazyLock<Resolver> = LazyLock::new(Resolver::of_system);
        Box::pin(RESOLVER.resolve(name))
    }
}

/// Returns the first connection that one of the addresses accepts, or the last error. The attempts overlap, because an address
/// behind a firewall gives no answer at all, and would use up the caller's time.
async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<tokio::net::TcpStream> {
    let mut addresses = addresses.into_iter();
    let mut attempts = JoinSet::new();
    let mut error = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    loop {
        if let Some(address) = addresses.next() {
            attempts.spawn(tokio::net::TcpStream::connect(address));
        }
        tokio::select! {
            ended = attempts.join_next() => match ended.transpose()? {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(failed)) => error = failed,
                None => return Err(error),
            },
            () = tokio::time::sleep(NEXT_ADDRESS_AFTER), if addresses.len() > 0 => {}
        }
    }
}

impl Listener for tokio::net::TcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            let (stream, peer) = tokio::net::TcpListener::accept(self).await?;
            stream.set_nodelay(true)?;
            // The Redis protocol has no ping from the server, so the connection of a machine that has died would stay for ever.
            let keepalive = socket2::TcpKeepalive::new().with_time(Duration::from_secs(300));
            socket2::SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
            Ok(Connection::new(stream, peer))
        })
    }
}

impl Datagrams for tokio::net::UdpSocket {
    fn send_to<'a>(&'a self, bytes: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { tokio::net::UdpSocket::send_to(self, bytes, to).await.map(|_| ()) })
    }

    fn receive_from<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(tokio::net::UdpSocket::recv_from(self, buffer))
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }
}

/// What a handler can find out about a connection.
#[derive(Clone)]
pub struct ConnectInfo {
    /// The address of the other end, and what it has shown in the TLS handshake.
    pub caller: Caller,
    /// The permit of the connection, if its port has a limited number of permits.
    pub permit: Option<ConnectionPermit>,
}

impl ConnectInfo {
    /// Keeps the connection, because the other end speaks the protocol of the port. From now on it is not
    /// closed for a new one.
    pub fn keep(&self) {
        if let Some(permit) = &self.permit {
            permit.keep();
        }
    }
}

impl Connected for Connection {
    type ConnectInfo = ConnectInfo;
    fn connect_info(&self) -> ConnectInfo {
        ConnectInfo { caller: self.caller.clone(), permit: self.permit.clone() }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket, TcpStream};

    use super::*;

    fn bound() -> (TcpSocket, SocketAddr) {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        let address = socket.local_addr().expect("bound");
        (socket, address)
    }

    #[tokio::test]
    async fn addresses_that_refuse_or_are_silent_are_passed_over() {
        let (_not_listening, refusing) = bound();
        // Linux does not answer while the queue of a listener is full. This queue has room for one connection.
        let (socket, silent) = bound();
        let _listener = socket.listen(0).expect("it listens");
        let _queued = TcpStream::connect(silent).await.expect("the first connection");
        let open = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = open.local_addr().expect("bound");

        let connected = connect_to_any(vec![refusing, silent, address]);
        let connected = tokio::time::timeout(Duration::from_secs(20), connected).await.expect("in time");
        assert_eq!(connected.expect("a connection").peer_addr().ok(), Some(address));
        let refused = connect_to_any(vec![refusing, refusing]).await.expect_err("nobody listens");
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }
}
