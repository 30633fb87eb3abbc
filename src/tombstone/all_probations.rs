//! The probations of a node for all of its keyspaces.

use std::collections::BTreeMap;

use super::probation::{Mirrored, Now, Probations, PurgeTimes};
use crate::storage::schema;
use crate::types::ids::{KeyspaceId, TreeId};
use crate::types::limits::REQUEST_MEMORY;
use crate::types::time::WallMs;

/// What a probation must outlast.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outlasts {
    Messages,
    /// Some `cas` records answer the repeats of requests. These may come for ten minutes, even if messages live less long.
    Repeats,
}

#[derive(Debug, Default)]
struct OfKeyspace {
    messages: Probations,
    repeats: Probations,
}

#[derive(Debug)]
pub struct AllProbations {
    times: PurgeTimes,
    keyspaces: BTreeMap<KeyspaceId, OfKeyspace>,
}

impl AllProbations {
    pub fn new(times: PurgeTimes) -> AllProbations {
        AllProbations { times, keyspaces: BTreeMap::new() }
    }

    pub fn times(&self) -> PurgeTimes {
        self.times
    }

    /// `keyspaces` are all that exist. The probations of others are dropped.
    pub fn advance(&mut self, keyspaces: &BTreeMap<KeyspaceId, (Now, Mirrored)>) {
        self.keyspaces.retain(|id, _| keyspaces.contains_key(id));
        let length = self.times.probation();
        for (id, (now, mirrored)) in keyspaces {
            let of_keyspace = self.keyspaces.entry(*id).or_default();
            of_keyspace.messages.advance(*now, length, mirrored);
            of_keyspace.repeats.advance(*now, length.max(REQUEST_MEMORY), mirrored);
        }
    }

    /// See [`Probations::note`].
    pub fn note(&mut self, storage_key: &[u8], dead_since: WallMs) {
        if let Some((partition, keyspace)) = schema::split_range(storage_key)
            && let Some(of_keyspace) = self.keyspaces.get_mut(&keyspace)
        {
            of_keyspace.messages.note(partition, storage_key, dead_since);
            of_keyspace.repeats.note(partition, storage_key, dead_since);
        }
    }

    /// See [`Probations::cutoff`].
    pub fn cutoff(&self, keyspace: KeyspaceId, outlasts: Outlasts) -> Option<WallMs> {
        self.of(keyspace, outlasts)?.cutoff()
    }

    /// See [`Probations::is_flooded`].
    pub fn is_flooded(&self, tree: TreeId) -> bool {
        self.of(tree.keyspace, Outlasts::Messages)
            .is_some_and(|probations| probations.is_flooded(tree.partition))
    }

    /// See [`Probations::clears`].
    pub fn clears(&self, storage_key: &[u8], dead_by: WallMs, outlasts: Outlasts) -> bool {
        let Some((partition, keyspace)) = schema::split_range(storage_key) else { return false };
        self.of(keyspace, outlasts)
            .is_some_and(|probations| probations.clears(partition, storage_key, dead_by))
    }

    fn of(&self, keyspace: KeyspaceId, outlasts: Outlasts) -> Option<&Probations> {
        let of_keyspace = self.keyspaces.get(&keyspace)?;
        Some(match outlasts {
            Outlasts::Messages => &of_keyspace.messages,
            Outlasts::Repeats => &of_keyspace.repeats,
        })
    }
}
