//! Indexes on real nodes, through the Rust client and the command line. This file has what their tests share.

mod faults;
mod queries;
mod refusals;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use quoral::storage::span::Span;
use quoral::storage::{Storage as _, disk, schema};
use quoral_client::{Keyspace, NewIndex, Query, Row};

use crate::client::for_each;
use crate::cluster::Node;
use crate::feed::{assert_fails, builder, in_time, quoral, start};

const ENGINES: [&str; 2] = ["[storage]\nengine = \"lsm\"", "[storage]\nengine = \"sled\""];

/// Waits until each node has built each index.
async fn built(keys: &Keyspace) {
    in_time(async {
        loop {
            let indexes = keys.indexes().await.expect("a list");
            if indexes
                .iter()
                .flat_map(|index| &index.builds)
                .all(|build| build.partitions_built == build.partitions)
            {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

async fn create(keys: &Keyspace, index: NewIndex) {
    keys.create_index(index).await.expect("an index");
    built(keys).await;
}

async fn rows(query: Query) -> Vec<Row> {
    query.rows().try_collect().await.expect("rows")
}

/// Writes the rows as `term:key`.
async fn show(query: Query) -> String {
    let one = |row: &Row| {
        format!(
            "{}:{}{}",
            row.term,
            row.entry.key.partition.escape_ascii(),
            row.entry.key.sort.escape_ascii()
        )
    };
    Vec::from_iter(rows(query).await.iter().map(one)).join(" ")
}

/// Gives the keys `k0`, `k1` and so on the terms from `first` on, in the field `n`.
async fn fill(keys: &Keyspace, count: usize, first: usize) {
    let put = |at: usize| {
        let keys = keys.clone();
        async move { keys.put(format!("k{at}"), format!("{{\"n\":{}}}", first + at)).await.expect("a put") }
    };
    for_each((0..count).collect(), 8, put).await;
}

/// What the index must show after [`fill`].
fn filled(count: usize, first: usize) -> String {
    Vec::from_iter((0..count).map(|at| format!("{}:k{at}", first + at))).join(" ")
}

/// The storage keys with this tag of a node that does not run.
fn stored(node: &Node, tag: u8) -> BTreeSet<Vec<u8>> {
    let storage =
        disk::open(&node.data().join("storage"), disk::Options::default()).expect("the storage opens");
    let span = Span::of_prefix(&[tag]);
    let mut keys = BTreeSet::new();
    storage
        .scan(span.bounds().0, span.bounds().1, false, &mut |key, _| keys.insert(key.to_vec()))
        .expect("readable");
    keys
}

/// Kills and starts a node until it has one entry for each record, and the progress of one index.
fn wait_for_exact_entries(node: &mut Node, is_done: impl Fn(usize) -> bool) {
    crate::cluster::eventually(Duration::from_secs(90), || {
        node.kill();
        let [records, entries] = [schema::RECORD_TAG, schema::INDEX_TAG].map(|tag| stored(node, tag).len());
        node.start();
        node.wait_ready();
        if entries == records + 1 && is_done(records) {
            Ok(())
        } else {
            Err(format!("{records} records, {entries} entries"))
        }
    })
}
