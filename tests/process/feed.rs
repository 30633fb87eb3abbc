//! Watchers on real nodes, through the Rust client and the command line. This file has what their tests share.

mod changes;
mod command;
mod faults;
mod refusals;
mod restoring;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use quoral_client::{Builder, Change, Client, Code, Error, Key, Keyspace, NewKeyspace, Watch, Watcher};

use crate::client::wait_for_all;
use crate::cluster::{Cluster, Node, cli, eventually, http_get, said};

const WITHIN: Duration = Duration::from_secs(90);

/// The last change of each key.
type Changes = BTreeMap<Key, Change>;

/// `more` is TOML for each node.
pub async fn start(count: u16, more: &str) -> (Cluster, Client) {
    let mut cluster = Cluster::made(count);
    cluster.nodes.iter().for_each(|node| node.configure(more, &cluster.bootstrap()));
    cluster.start_all();
    wait_for_all(&cluster.all_clients(), count.into()).await;
    let client = builder(&cluster).connect().await.expect("a cluster");
    (cluster, client)
}

/// The client is patient, because a busy machine can make a node seem down.
pub fn builder(cluster: &Cluster) -> Builder {
    let retries = quoral_client::RetryPolicy { attempts: 100, ..Default::default() };
    let endpoints = cluster.all_clients().into_iter().map(|at| at.to_string());
    Client::builder()
        .endpoints(endpoints)
        .timeout(Duration::from_secs(30))
        .retries(retries)
        .retry_budget(1.0, 10_000)
}

async fn with_feed(client: &Client, new: NewKeyspace) -> Keyspace {
    client.keyspace(client.create_keyspace(new.feed(true)).await.expect("a keyspace").name)
}

pub async fn in_time<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(WITHIN, work).await.expect("in time")
}

/// Reads up to a mark that covers all writes so far. The nodes have the same clock as the test.
async fn catch_up(watcher: &mut Watcher) -> Result<Changes, Error> {
    let now = SystemTime::now();
    let mut changes = Changes::new();
    in_time(async {
        loop {
            let page = watcher.next().await?;
            changes.extend(page.changes.into_iter().map(|change| (change.key.clone(), change)));
            if page.mark > Some(now) {
                return Ok(changes);
            }
        }
    })
    .await
}

async fn read(watch: Watch) -> Result<Changes, Error> {
    catch_up(&mut watch.open().await?).await
}

/// Writes changes as `key=value+sibling`. A deleted key has nothing after the sign.
fn show(changes: &Changes) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let one = |Change { key, siblings, .. }: &Change| {
        let mut values = Vec::from_iter(siblings.iter().map(|sibling| text(&sibling.value)));
        values.sort();
        format!("{}{}={}", text(&key.partition), text(&key.sort), values.join("+"))
    };
    Vec::from_iter(changes.values().map(one)).join(" ")
}

#[track_caller]
pub fn assert_fails<T: std::fmt::Debug>(result: Result<T, Error>, code: Code, part: &str) {
    let error = result.expect_err(part);
    assert!(error.code == code && error.message.contains(part), "{error:?}");
    assert_eq!(error.is_gap(), code == Code::OutOfRange);
}

/// Runs a command that must end with this code, and returns all that it has printed. Spaces separate its words.
#[track_caller]
pub fn quoral(cluster: &Cluster, exit: i32, command: &str) -> String {
    let words = Vec::from_iter(["--timeout", "15s"].into_iter().chain(command.split(' ')));
    let (output, _) = cli(&cluster.all_clients(), &words);
    assert_eq!(output.status.code(), Some(exit), "{command}: {}", said(&output));
    said(&output)
}

fn metric(node: &Node, name: &str) -> Result<u64, String> {
    let (_, page) = http_get(node.http, "/metrics")?;
    page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).ok_or(format!("no {name}"))
}

fn wait_for_metric(node: &Node, name: &str, is_right: impl Fn(u64) -> bool) {
    eventually(WITHIN, || {
        let value = metric(node, name)?;
        if is_right(value) { Ok(()) } else { Err(format!("{name} is {value}")) }
    });
}
