//! Which indexes the nodes keep: those that users declare, and the *hidden* one of each keyspace that has a log
//! (`src/replica/unfiled.rs`).
//!
//! The map does not store hidden indexes. So no listing, table, limit or backup meets one.

use std::collections::BTreeMap;

use super::layout::ClusterMap;
use super::modes::Modes;
use crate::types::ids::KeyspaceId;
use crate::types::index::IndexId;

impl Modes {
    /// That of the keyspace's newest log. It stays while that log is closed, so that the outboxes which are left can be found.
    pub fn hidden_index(&self, keyspace: KeyspaceId) -> Option<IndexId> {
        let newest = self.histories.logs.iter().rev().find(|(_, log)| log.keyspace == keyspace);
        newest.map(|(id, _)| IndexId::of_log(*id))
    }

    /// Whether an index must see each write of the keyspace.
    pub fn is_indexed(&self, keyspace: KeyspaceId) -> bool {
        self.indexes.contains_key(&keyspace) || self.hidden_index(keyspace).is_some()
    }
}

impl ClusterMap {
    /// The hidden indexes of all keyspaces that exist.
    pub fn hidden_indexes(&self) -> Vec<(KeyspaceId, IndexId)> {
        let logs = self.modes.histories.logs.iter();
        let all = logs.map(|(id, log)| (log.keyspace, IndexId::of_log(*id)));
        // A later log replaces an earlier one.
        let mut newest = BTreeMap::from_iter(all);
        newest.retain(|keyspace, _| self.keyspace_by_id(*keyspace).is_some());
        newest.into_iter().collect()
    }

    /// All indexes that a node must build and keep.
    pub fn kept_indexes(&self) -> Vec<(KeyspaceId, IndexId)> {
        let declared = self.modes.all_indexes().map(|(keyspace, id, _)| (keyspace, id));
        declared.chain(self.hidden_indexes()).collect()
    }
}
