//! Puts, gets and deletes through the ports of Redis and DynamoDB, recorded like those through gRPC.
//!
//! Their answers have no stamps, so the history has 0 in their place. Each error of a write counts as an unknown outcome.

use std::collections::BTreeSet;

use quoral::types::policy::Conflicts;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use turmoil::net::TcpStream;

use super::{Ask, Client, Deed};
use crate::clock::{EPOCH_MS, now_ms};
use crate::dynamodb::post;
use crate::history::{Action, Outcome, Value};

/// The interface through which a request goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Port {
    Grpc,
    Redis,
    /// The keyspace is a table with the key `id`, whose TTL attribute is `ends`.
    Dynamodb,
}

/// The value that a get has found, or an error.
type Reply = Result<Option<Value>, String>;

impl Client {
    /// Sends one request. Returns whether it succeeded.
    pub async fn through(&mut self, port: Port, ask: &Ask, deed: Deed) -> bool {
        if ask.space.conflicts == Conflicts::Cas {
            // Such a keyspace refuses writes with a context.
            self.forget(ask);
        }
        let action = match (port, deed) {
            (Port::Grpc, Deed::Put) => return self.put(ask).await,
            (Port::Grpc, Deed::Delete) => return self.delete(ask).await,
            (Port::Grpc, Deed::Get) => return self.get(ask).await,
            (_, Deed::Put) => Action::Put(self.recorder.new_value()),
            (_, Deed::Delete) => Action::Delete,
            (_, Deed::Get) => Action::Get,
        };
        let number = self.begin(ask, action, BTreeSet::new());
        let node = format!("n{}", ask.node + 1);
        let reply = self.call(ask, async {
            let reply = match port {
                Port::Redis => redis(&node, &ask.key, action, self.ttl_ms).await,
                _ => dynamodb(&node, ask, action, self.ttl_ms).await,
            };
            Ok(reply.unwrap_or_else(|| Err("the connection failed".into())))
        });
        let outcome = match (reply.await.and_then(Result::ok), action) {
            (None, _) => Outcome::Late,
            (Some(Ok(found)), Action::Get) => {
                Outcome::Read(Vec::from_iter(found.map(|value| (value, 0))), None)
            }
            (Some(Ok(_)), _) => Outcome::Wrote(0),
            (Some(Err(error)), Action::Get) => Outcome::Refused(error),
            (Some(Err(error)), _) => Outcome::Unknown(error),
        };
        let is_done = matches!(outcome, Outcome::Read(..) | Outcome::Wrote(_));
        self.recorder.end(number, now_ms(), outcome);
        is_done
    }
}

async fn redis(node: &str, key: &str, action: Action, ttl_ms: Option<u64>) -> Option<Reply> {
    let command = match (action, ttl_ms) {
        (Action::Put(value), Some(ttl_ms)) => format!("SET {key} {value} PX {ttl_ms}\r\n"),
        (Action::Put(value), None) => format!("SET {key} {value}\r\n"),
        (Action::Delete, _) => format!("DEL {key}\r\n"),
        _ => format!("GET {key}\r\n"),
    };
    let mut stream = TcpStream::connect((node, 6_379)).await.ok()?;
    stream.write_all(command.as_bytes()).await.ok()?;
    let mut lines = BufReader::new(stream).lines();
    let first = lines.next_line().await.ok()??;
    Some(match first.split_at_checked(1)? {
        ("-", error) => Err(error.into()),
        ("$", "-1") | ("+" | ":", _) => Ok(None),
        _ => Ok(Some(lines.next_line().await.ok()??.parse().expect("every value is a number"))),
    })
}

async fn dynamodb(node: &str, ask: &Ask, action: Action, ttl_ms: Option<u64>) -> Option<Reply> {
    let mut item = json!({ "id": { "S": ask.key } });
    let (operation, mut body) = match action {
        Action::Put(value) => {
            item["value"] = json!({ "N": value.to_string() });
            if let Some(ttl_ms) = ttl_ms {
                item["ends"] = json!({ "N": (EPOCH_MS + now_ms() + ttl_ms).div_ceil(1_000).to_string() });
            }
            ("PutItem", json!({ "Item": item }))
        }
        Action::Delete => ("DeleteItem", json!({ "Key": item })),
        _ => ("GetItem", json!({ "Key": item, "ConsistentRead": true })),
    };
    body["TableName"] = ask.space.name.as_str().into();
    let (status, answer) = post(node, operation, &body.to_string()).await?;
    let found = answer["Item"]["value"]["N"].as_str().map(|text| text.parse().expect("a number"));
    Some(if status == 200 { Ok(found) } else { Err(answer.to_string()) })
}
