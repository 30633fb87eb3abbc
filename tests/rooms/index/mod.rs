//! The pure and the synchronous parts of indexes (`src/quorum/query.rs`).

mod expired;
mod hidden;
mod model;
mod modes;
#[path = "../../../jepsen/src/checker/index/promises.rs"]
mod promises;
mod rules;
mod terms;
mod world;

use quoral::ring::keyspaces::{KeyspaceChange, KeyspaceUpdate};
use quoral::ring::modes::IndexChange;
use quoral::types::index::Index;
use quoral::types::key::Key;

pub fn text_index() -> Index {
    Index { name: "by_f".into(), field: "f".into(), is_number: false, is_per_key: false, attributes: None }
}

pub fn key(name: &str) -> Key {
    Key::new(name.to_owned(), "").expect("a valid key")
}

fn change(keyspace: &str, change: IndexChange) -> KeyspaceChange {
    KeyspaceChange::Update(
        keyspace.into(),
        KeyspaceUpdate { index: Some(change), ..KeyspaceUpdate::default() },
    )
}
