//! A client of the Redis front end, which speaks RESP2 and sends each command once.
//!
//! 1. `-NOREPLICAS`, and a connection that could not be opened, mean that a command had no effect.
//! 2. After `-UNKNOWN`, a timeout or a broken connection the outcome is unknown.
//! 3. No fault explains any other error. It is noted as a surprise, which makes the run invalid.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::Instant;

use super::answer::{Answer, PATIENCE};
use super::servers::{Connection, Connections, Servers, before};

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

impl Servers {
    /// Sends the commands as one pipeline, and returns an answer for each. The connection stays open if all have a reply.
    pub async fn redis(
        &self,
        connections: &mut Connections,
        node: usize,
        commands: &[Vec<&[u8]>],
        timeout: Duration,
    ) -> Vec<Answer<Reply>> {
        let end = Instant::now() + timeout + PATIENCE;
        let opened = match connections.0.remove(&node) {
            Some(connection) => Ok(connection),
            None => before(end, self.log_in(node)).await,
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

    async fn log_in(&self, node: usize) -> io::Result<Connection> {
        let mut connection = self.connect(node).await?;
        let Some(token) = self.token() else { return Ok(connection) };
        write(&mut connection, &[vec![b"AUTH", token.as_bytes()]]).await?;
        match self.answer(node, read(&mut connection).await?) {
            Answer::Ok(_) => Ok(connection),
            Answer::Fail(why) | Answer::Info(why) => Err(io::Error::other(why)),
        }
    }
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
        let send = servers.redis(&mut connections, 0, &commands, Duration::from_secs(60));
        let (answers, ()) = tokio::join!(send, serve);
        let array = Reply::Array(vec![Reply::Text("\r\n".into()), Reply::Nil, Reply::Int(7)]);
        let [unknown, other, cut] =
            ["UNKNOWN b", "ERR c", "unexpected end of file"].map(|why| Answer::Info(why.into()));
        let refused = Answer::Fail("NOREPLICAS a".into());
        assert_eq!(answers, [Answer::Ok(array), refused, unknown, other, cut.clone(), cut]);
        assert_eq!(servers.surprises(), ["n1 has answered ERR c"]);
        assert!(connections.0.is_empty());
    }
}
