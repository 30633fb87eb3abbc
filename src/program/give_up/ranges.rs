//! Gives up lost ranges (`src/replica/lost.rs`). Nobody knows which keys they had, so a range is named by keyspace and partition.

use serde_json::{Value, json};

use crate::antientropy::forest::Forest;
use crate::clock::{Clock as _, SystemClock};
use crate::feed::entry::{Entry, Gap};
use crate::program::inspect::offline::Offline;
use crate::replica::{journal, lost};
use crate::ring::preflist::replicas;
use crate::storage::span::Span;
use crate::storage::upkeep::LostRange;
use crate::storage::{Batch, StorageError};
use crate::types::ids::{KeyspaceId, TreeId};
use crate::version::hlc::Stamp;

/// The part of a lost range that lies in one tree of this node.
pub struct LostPart {
    range: LostRange,
    tree: TreeId,
    keyspace: String,
    /// Whether other replicas may still heal it, and the operator has not overruled that.
    pub is_refused: bool,
}

/// The lost ranges of one keyspace, or of all.
pub fn find(offline: &Offline, only: Option<KeyspaceId>, also_replicated: bool) -> Vec<LostPart> {
    let mut parts = Vec::new();
    for LostRange { id, span } in lost::within(&*offline.storage, &lost::all_records()) {
        for (tree, span) in lost::trees_in(&offline.map, &span) {
            let Some(keyspace) = offline.map.keyspace_by_id(tree.keyspace) else { continue };
            let is_own = replicas(&offline.map, keyspace, tree.partition).contains(&offline.identity.node_id);
            if is_own && only.is_none_or(|only| only == keyspace.id) {
                let is_refused = keyspace.n > 1 && !also_replicated;
                parts.push(LostPart {
                    range: LostRange { id, span },
                    tree,
                    keyspace: keyspace.name.clone(),
                    is_refused,
                });
            }
        }
    }
    parts
}

impl LostPart {
    /// Its keys, unless it is refused.
    pub fn abandoned(&self) -> Option<Span> {
        (!self.is_refused).then(|| self.range.span.clone())
    }

    pub fn to_json(&self) -> Value {
        json!({ "keyspace": self.keyspace, "partition": self.tree.partition.0, "refused": self.is_refused })
    }

    pub fn line(&self) -> String {
        let range = format!(
            "a lost range of keys in keyspace {:?}, partition {}",
            self.keyspace, self.tree.partition
        );
        match self.is_refused {
            true => format!(
                "refused: {range}: other replicas heal it; if `quoral status` says that none is complete, add --replicated"
            ),
            false => range,
        }
    }
}

/// Deletes the keys whose newest write may be lost, so that no older value shows, and ends the losses.
pub fn give_up(offline: &Offline, parts: &[LostPart]) -> Result<(), StorageError> {
    let storage = &*offline.storage;
    let Some(upkeep) = storage.upkeep().filter(|_| !parts.is_empty()) else { return Ok(()) };
    let forest = Forest::load(storage)?;
    let now = Stamp::at(SystemClock::default().wall());
    for LostPart { range, tree, .. } in parts.iter().filter(|part| !part.is_refused) {
        let mut batch = forest.before_loss(&range.span);
        // A reader of the feed can't be told which keys are gone.
        if let Some(feed) = offline.map.modes.feeds.get(&tree.keyspace) {
            let head = journal::load(storage)?.get(feed).copied().unwrap_or_default();
            batch.writes.push(head.append(*feed, now, offline.map.version, Entry::Gap(Gap::Refilled)).0);
        }
        let mut rest = range.span.clone();
        while rest.from < rest.to {
            for key in lost::take_remains(storage, &mut rest)? {
                if lost::is_lost(storage, &key)? {
                    batch.delete(key);
                }
            }
            storage.write(&batch)?;
            batch = Batch::new();
        }
        upkeep.forget_lost(range.id, &range.span)?;
    }
    Ok(())
}
