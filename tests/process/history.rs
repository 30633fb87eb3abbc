//! The readers of a history, on real nodes. `http/history.rs` has those of HTTP.

mod clocks;
mod command;
mod dropped;
mod grpc;
mod kept;

use quoral_client::{Client, Keyspace};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::feed::{quoral, start};

/// Starts nodes with the keyspace `shop`, which has a history.
async fn started(nodes: u16) -> (Cluster, Client, Keyspace) {
    let (cluster, client) = start(nodes, "").await;
    quoral(&cluster, 0, "keyspace create shop --conflicts cas --history");
    let shop = client.keyspace("shop");
    (cluster, client, shop)
}

/// The lines of JSON among all that a command has printed.
fn objects(text: &str) -> Vec<Value> {
    let lines = text.lines().filter(|line| line.starts_with('{'));
    lines.map(|line| serde_json::from_str(line).expect("JSON")).collect()
}
