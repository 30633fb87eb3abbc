//! Tells a client that has connected to the wrong one of a node's ports which one it needs.
//!
//! gRPC, HTTP/1 and the Redis protocol all begin with a line from the client that shows the protocol. A client that the port can't
//! serve gets an error in a protocol that it can read, and its connection reaches no server.
//!
//! Caveats: only the first read is looked at, and only if it comes within [`FIRST_BYTES_WITHIN`]. In doubt the server gets the
//! connection. A gRPC client can't be told anything before its first call, so it gets HTTP/1, which `quoral-client` recognizes.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::timeout;

use super::transport::{Connection, Stream};
use crate::security::login::Transport;
use crate::telemetry::process::Port;

/// A connection that is silent for longer goes to its server, which has its own rules for idle connections.
const FIRST_BYTES_WITHIN: Duration = Duration::from_secs(1);
/// The longest first line that is recognized. Longer reads bypass the buffer of this size.
pub const FIRST_LINE_BYTES: usize = 256;
/// For this long a refused client may go on sending. Closing with unread bytes would reset the connection, and lose the error.
const LINGER: Duration = Duration::from_secs(5);

/// A kind of client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visitor {
    Grpc,
    Http,
    Dynamodb,
    Redis,
}

impl Visitor {
    fn of(first_bytes: &[u8]) -> Option<Visitor> {
        let line = first_bytes.split(|byte| *byte == b'\r').next()?;
        let words: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        match words[..] {
            [b"PRI", b"*", b"HTTP/2.0"] => Some(Visitor::Grpc),
            [b"POST", b"/", b"HTTP/1.0" | b"HTTP/1.1"] => Some(Visitor::Dynamodb),
            // None of these is a valid command of Redis, whose GET takes one argument.
            [b"GET" | b"HEAD" | b"POST" | b"PUT" | b"DELETE" | b"OPTIONS", _, b"HTTP/1.0" | b"HTTP/1.1"] => {
                Some(Visitor::Http)
            }
            [[b'*', b'0'..=b'9', ..]] => Some(Visitor::Redis),
            _ => None,
        }
    }

    /// Whether the server of this port gives this client an answer that it can use.
    fn is_answered_by(self, port: Port) -> bool {
        match self {
            // `quoral-client` recognizes the errors of the Redis port too.
            Visitor::Grpc => matches!(port, Port::Client | Port::Peer | Port::Redis),
            Visitor::Http | Visitor::Dynamodb => matches!(port, Port::Http | Port::Dynamodb),
            Visitor::Redis => port == Port::Redis,
        }
    }

    fn advice(self, port: Port) -> String {
        let this = match port {
            Port::Client => "port for gRPC clients",
            Port::Peer => "port for other nodes",
            Port::Http => "HTTP port",
            Port::Redis => "Redis port",
            Port::Dynamodb => "DynamoDB port",
        };
        let needed = match self {
            Visitor::Grpc => "gRPC clients need the port of `listen.client`, by default 7400",
            Visitor::Http => {
                "Browsers and other HTTP clients need the port of `listen.http`, by default 7402"
            }
            Visitor::Dynamodb => {
                "DynamoDB clients need the port of `dynamodb.listen`, which `quoral dev --dynamodb` opens and prints"
            }
            Visitor::Redis => {
                "Redis clients need the port of `redis.listen`, which `quoral dev --redis` opens and prints"
            }
        };
        format!("wrong port: this is Quoral's {this}. {needed}")
    }

    /// The body of the HTTP error for this client at this port. It has the form of DynamoDB's errors, so that SDKs show the message.
    pub fn json_error(self, port: Port) -> String {
        let kind = "com.amazon.coral.service#UnknownOperationException";
        format!("{}\n", serde_json::json!({ "__type": kind, "message": self.advice(port) }))
    }
}

/// Returns the connection with all its bytes, unless it has ended, or was told that it has come to the wrong port.
pub async fn check(port: Port, connection: Connection) -> Option<Connection> {
    // A gRPC client with a certificate waits for the node's first bytes. The TLS handshake has checked its protocol instead.
    if connection.caller.transport == Transport::Tls && matches!(port, Port::Client | Port::Peer) {
        return Some(connection);
    }
    let mut stream = BufReader::with_capacity(FIRST_LINE_BYTES, connection.stream);
    let visitor = match timeout(FIRST_BYTES_WITHIN, stream.fill_buf()).await {
        Ok(first_bytes) => Visitor::of(first_bytes.ok()?),
        Err(_) => None,
    };
    match visitor {
        Some(visitor) if !visitor.is_answered_by(port) => {
            let _ = timeout(LINGER, refuse(&mut stream, visitor, port)).await;
            None
        }
        _ => Some(Connection { stream: Box::new(stream), ..connection }),
    }
}

async fn refuse(stream: &mut BufReader<Box<dyn Stream>>, visitor: Visitor, port: Port) -> io::Result<()> {
    if visitor == Visitor::Redis {
        return refuse_commands(stream, &format!("-ERR {}\r\n", visitor.advice(port))).await;
    }
    let body = visitor.json_error(port);
    let headers = format!("content-type: application/json\r\ncontent-length: {}", body.len());
    let answer = format!("HTTP/1.1 400 Bad Request\r\nconnection: close\r\n{headers}\r\n\r\n{body}");
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await?;
    tokio::io::copy(stream, &mut tokio::io::sink()).await.map(drop)
}

/// Libraries for Redis ignore the errors of their first commands, such as CLIENT SETINFO. So each command gets the error.
async fn refuse_commands(stream: &mut BufReader<Box<dyn Stream>>, error: &str) -> io::Result<()> {
    let mut line = Vec::new();
    while (&mut *stream).take(FIRST_LINE_BYTES as u64).read_until(b'\n', &mut line).await? > 0 {
        if Visitor::of(&line) == Some(Visitor::Redis) {
            stream.write_all(error.as_bytes()).await?;
            stream.flush().await?;
        }
        line.clear();
    }
    Ok(())
}
