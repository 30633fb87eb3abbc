//! Keys by HTTP, on real nodes. This file has a client that sends exactly the bytes that a test gives it.

mod connections;
mod failures;
mod guesses;
mod history;
mod keys;
mod transactions;

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

use serde_json::Value;

use crate::cluster::{Cluster, Node, READY_WITHIN, cli, said};

/// Nodes with `http.api` that are not started. `more` continues that section.
fn configured(count: u16, more: &str) -> Cluster {
    let cluster = Cluster::made(count);
    cluster
        .nodes
        .iter()
        .for_each(|node| node.configure(&format!("[http]\napi = true\n{more}"), &cluster.bootstrap()));
    cluster
}

pub fn started(count: u16, more: &str) -> Cluster {
    let mut cluster = configured(count, more);
    cluster.start_all();
    cluster
}

/// Makes a keyspace that is named after its policy.
fn create(node: &Node, conflicts: &str) {
    let (output, _) =
        cli(&[node.client], &["keyspace", "create", conflicts, "--conflicts", conflicts, "--n", "1"]);
    assert!(output.status.success(), "{}", said(&output));
}

#[derive(Debug)]
struct Answer {
    status: u16,
    headers: BTreeMap<String, String>,
    body: String,
}

impl Answer {
    #[track_caller]
    fn is(self, status: u16) -> Answer {
        assert_eq!(self.status, status, "{self:?}");
        self
    }

    fn json(&self) -> Value {
        serde_json::from_str(&self.body).expect(&self.body)
    }

    #[track_caller]
    fn refuses(self, status: u16, text: &str) -> Answer {
        let answer = self.is(status);
        assert_eq!(answer.headers["content-type"], "application/problem+json");
        assert!(answer.json()["applied"] == "NO" && answer.body.contains(text), "{answer:?}");
        answer
    }
}

struct Client(BufReader<TcpStream>);

impl Client {
    fn of(node: &Node) -> Client {
        let stream = TcpStream::connect(node.http).expect("a connection");
        stream.set_read_timeout(Some(READY_WITHIN)).expect("a timeout");
        Client(BufReader::new(stream))
    }

    fn write(&mut self, text: &str) -> &mut Client {
        self.0.get_mut().write_all(text.as_bytes()).expect("the connection is open");
        self
    }

    /// `request` is the method and the path.
    fn send(&mut self, request: &str, headers: &[&str], body: &str) -> &mut Client {
        let headers: String = headers.iter().flat_map(|line| [line, "\r\n"]).collect();
        let host = if headers.contains("host:") { "" } else { "host: localhost\r\n" };
        self.write(&format!(
            "{request} HTTP/1.1\r\n{host}{headers}content-length: {}\r\n\r\n{body}",
            body.len()
        ))
    }

    fn head(&mut self) -> Answer {
        let mut lines = (&mut self.0).lines().map(|line| line.expect("a line"));
        let status = lines.next().expect("an answer")[9..12].parse().expect("a status");
        let headers =
            lines.map_while(|line| line.split_once(": ").map(|(name, value)| (name.into(), value.into())));
        Answer { status, headers: headers.collect(), body: String::new() }
    }

    fn answer(&mut self) -> Answer {
        let head = self.head();
        let mut body =
            vec![0; head.headers.get("content-length").map_or(0, |length| length.parse().expect("a number"))];
        self.0.read_exact(&mut body).expect("the body");
        Answer { body: String::from_utf8(body).expect("text"), ..head }
    }
}

fn ask(node: &Node, request: &str, headers: &[&str], body: &str) -> Answer {
    Client::of(node).send(request, headers, body).answer()
}

fn get(node: &Node, path: &str) -> Answer {
    ask(node, &format!("GET {path}"), &[], "")
}
