//! The owners of all partitions, for all keyspaces.
//!
//! A cluster begins with one list of owners for each partition, and a keyspace with `n` replicas uses the first `n`
//! of them. When the first change is committed, the lists become *tables*. Each table has the owners of every
//! partition for some keyspaces with the same `n`.
//!
//! Why tables: the map must say since when a node owns a partition without a break (see [`Assignment`]). With one
//! list for all keyspaces this is impossible. Suppose that a node is the third owner in a list, and a keyspace goes
//! from three replicas to two and back to three. The node was always in the list, but its copy of that keyspace is
//! outdated. With tables the keyspace leaves the list of the others as soon as its `n` changes.
//!
//! Invariants:
//! 1. Each keyspace is in exactly one table, and no table is without keyspaces.
//! 2. Each table has an [`Assignment`] for each partition.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::assignment::Assignment;
use crate::types::ids::{KeyspaceId, MapVersion, PartitionId};
use crate::types::policy::Keyspace;

/// The owners of all partitions, for some keyspaces with the same number of replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// The keyspaces of the table, each with the map version that created it, or the one before if nodes were joining
    /// (see `src/ring/transition/creation.rs`).
    pub keyspaces: BTreeMap<KeyspaceId, MapVersion>,
    /// The owners of each partition.
    pub partitions: Vec<Assignment>,
}

/// The owners of all partitions, for all keyspaces. Nodes are given as indexes into the list of members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owners {
    /// No node has joined or left yet. For each partition its owners in order of preference. A keyspace with `n`
    /// replicas uses the first `n` of them.
    First(Vec<Vec<u16>>),
    /// The owners after the first change.
    Tables(Vec<Table>),
}

impl Table {
    /// Whether no partition of the table is changing its owners.
    pub fn is_steady(&self) -> bool {
        self.partitions.iter().all(Assignment::is_steady)
    }
}

impl Owners {
    /// The owners of one partition for a keyspace. `None` if there is no such partition or keyspace.
    pub fn assignment(&self, keyspace: &Keyspace, partition: PartitionId) -> Option<Assignment> {
        let at = usize::from(partition.0);
        match self {
            Owners::First(lists) => {
                let owners = lists.get(at)?.iter().take(keyspace.n.into());
                Some(Assignment::new(owners.copied(), MapVersion(1)))
            }
            Owners::Tables(_) => self.table_of(keyspace.id)?.partitions.get(at).cloned(),
        }
    }

    /// The table of a keyspace. `None` if there are no tables yet, or if the keyspace does not exist.
    pub fn table_of(&self, keyspace: KeyspaceId) -> Option<&Table> {
        let Owners::Tables(tables) = self else { return None };
        tables.iter().find(|table| table.keyspaces.contains_key(&keyspace))
    }

    /// The map version that counts as the beginning of a keyspace. A node that has owned a partition since then or longer has had all
    /// its records from the beginning.
    pub fn created(&self, keyspace: KeyspaceId) -> MapVersion {
        let table = self.table_of(keyspace);
        table.and_then(|table| table.keyspaces.get(&keyspace)).copied().unwrap_or(MapVersion(1))
    }

    /// For each partition the present owners, of those keyspaces that have the most replicas. Clients use these
    /// lists to find a node that can coordinate a request. A wrong list costs them only a detour.
    pub fn lists(&self) -> Vec<Vec<u16>> {
        let nodes = |assignment: &Assignment| assignment.owners.iter().map(|owner| owner.node).collect();
        let length = |table: &&Table| table.partitions.first().map_or(0, |first| first.owners.len());
        match self {
            Owners::First(lists) => lists.clone(),
            Owners::Tables(tables) => {
                let widest = tables.iter().max_by_key(length);
                widest.map_or_else(Vec::new, |table| table.partitions.iter().map(nodes).collect())
            }
        }
    }

    /// The same owners as tables.
    pub fn to_tables(&self, keyspaces: &[Keyspace]) -> Vec<Table> {
        let lists = match self {
            Owners::First(lists) => lists,
            Owners::Tables(tables) => return tables.clone(),
        };
        let sizes: BTreeSet<u8> = keyspaces.iter().map(|keyspace| keyspace.n).collect();
        let first =
            |list: &Vec<u16>, n: u8| Assignment::new(list.iter().take(n.into()).copied(), MapVersion(1));
        let table = |n: u8| Table {
            keyspaces: keyspaces.iter().filter(|k| k.n == n).map(|k| (k.id, MapVersion(1))).collect(),
            partitions: lists.iter().map(|list| first(list, n)).collect(),
        };
        sizes.into_iter().map(table).collect()
    }

    /// Removes a keyspace that was dropped.
    pub fn remove(&mut self, keyspace: KeyspaceId) {
        let Owners::Tables(tables) = self else { return };
        tables.iter_mut().for_each(|table| _ = table.keyspaces.remove(&keyspace));
        tables.retain(|table| !table.keyspaces.is_empty());
    }

    /// Whether the invariants hold for this number of partitions and members, in a map of this version with these
    /// keyspaces.
    pub fn is_valid(
        &self,
        partitions: usize,
        members: usize,
        version: MapVersion,
        keyspaces: &[Keyspace],
    ) -> bool {
        let Owners::Tables(tables) = self else { return true };
        let known: Vec<KeyspaceId> = keyspaces.iter().map(|keyspace| keyspace.id).collect();
        let mut found: Vec<KeyspaceId> = tables.iter().flat_map(|t| t.keyspaces.keys()).copied().collect();
        found.sort_unstable();
        let is_valid = |table: &Table| {
            let created = table.keyspaces.values().all(|at| (MapVersion(1)..=version).contains(at));
            let owners = table.partitions.iter().all(|assignment| assignment.is_valid(members, version));
            created && owners && !table.keyspaces.is_empty() && table.partitions.len() == partitions
        };
        found == known && tables.iter().all(is_valid)
    }
}
