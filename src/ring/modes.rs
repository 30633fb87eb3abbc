//! What the cluster map knows about keyspaces beside their settings: their feeds, indexes, sites, histories, quotas
//! and restores, the schemas of DynamoDB tables, and the keyspaces whose number of replicas nobody has chosen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::histories::{Histories, HistoryUpdate};
use super::release::ReleaseLevel;
use super::restores::{Restores, forget_target};
use super::sites::{self, SiteChange, Sites};
use super::tables;
use crate::canary::{self, Canary};
use crate::dynamodb::limits::SCHEMA_BYTES;
use crate::dynamodb::table::Table;
use crate::types::error::Invalid;
use crate::types::ids::{KeyspaceId, MapVersion};
use crate::types::index::{Index, IndexId};
use crate::types::limits::{INDEXES_MAX, INDEXES_OF_KEYSPACE, QUOTA_BYTES_MIN};
use crate::types::policy::{Keyspace, check_name};

/// Keyspaces without a mode are left out.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Modes {
    /// The version that switched each feed on. It names the feed, because a map switches on only one.
    pub feeds: BTreeMap<KeyspaceId, MapVersion>,
    /// The name of the restore that may fill each closed keyspace.
    pub restoring: BTreeMap<KeyspaceId, String>,
    /// The encoded map has the indexes behind the other modes.
    #[serde(skip)]
    pub indexes: BTreeMap<KeyspaceId, BTreeMap<IndexId, Index>>,
    /// The other sites of each keyspace. In the encoded map they follow the indexes.
    #[serde(skip)]
    pub sites: BTreeMap<KeyspaceId, Sites>,
    /// The keyspaces that are DynamoDB tables. In the encoded map they follow the sites.
    #[serde(skip)]
    pub tables: BTreeMap<KeyspaceId, Arc<Table>>,
    /// The encoded map has them in a section of their own.
    #[serde(skip)]
    pub histories: Histories,
    /// The restores from histories, which have a section too.
    #[serde(skip)]
    pub restores: Restores,
    /// In bytes, without replicas. They have a section too.
    #[serde(skip)]
    pub quotas: BTreeMap<KeyspaceId, u64>,
    /// The `cas` keyspaces that were created for a restore, and that no client could use before it was complete. They have a section too.
    #[serde(skip)]
    pub restored: BTreeSet<KeyspaceId>,
    /// The keyspaces that grow with the cluster (`src/ring/growth.rs`). They have a section too.
    #[serde(skip)]
    pub unchosen: BTreeMap<KeyspaceId, ChosenQuorums>,
}

/// The quorums that a keyspace keeps when it grows. `None` means a majority of the replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChosenQuorums {
    pub r: Option<u8>,
    pub w: Option<u8>,
}

/// A change of one keyspace's indexes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IndexChange {
    /// Changes nothing if the keyspace has this very index.
    Create(Index),
    /// By its name.
    Drop(String),
}

/// Why the indexes of a keyspace were not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    #[error("name: the keyspace has another index of this name: {0}")]
    Exists(Index),
    #[error("name: the keyspace has no index {0:?}")]
    Unknown(String),
}

/// What is `None` stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ModesUpdate {
    pub feed: Option<bool>,
    /// The empty name opens the keyspace.
    pub restoring: Option<String>,
    /// The keyspace that a restore opens, because it has filled it completely. Another one may have its name by now.
    pub completed: Option<KeyspaceId>,
    /// The whole schema, if the keyspace is a DynamoDB table.
    pub table: Option<Arc<Table>>,
    pub history: Option<HistoryUpdate>,
    /// In bytes. `Some(None)` lifts the quota.
    pub quota: Option<Option<u64>>,
}

impl Modes {
    /// The modes of the map with this `version`. The history is left to `src/ring/history_uses.rs`, because it may need a keyspace.
    pub fn updated(&self, keyspace: KeyspaceId, update: &ModesUpdate, version: MapVersion) -> Arc<Modes> {
        let mut next = self.clone();
        match update.feed {
            Some(true) => drop(next.feeds.entry(keyspace).or_insert(version)),
            Some(false) => drop(next.feeds.remove(&keyspace)),
            None => {}
        }
        match update.quota {
            Some(Some(bytes)) => drop(next.quotas.insert(keyspace, bytes)),
            Some(None) => drop(next.quotas.remove(&keyspace)),
            None => {}
        }
        next.restoring.extend(update.restoring.clone().map(|name| (keyspace, name)));
        next.restoring.retain(|_, name| !name.is_empty());
        let (before, after) = (self.restoring.get(&keyspace), next.restoring.get(&keyspace));
        let is_completed = after.is_none() && update.completed == Some(keyspace);
        if before != after && !is_completed {
            next.restored.remove(&keyspace);
        }
        if let Some(table) = &update.table {
            let indexes = next.indexes.entry(keyspace).or_default();
            *indexes = tables::indexes(table, indexes, version);
            next.indexes.retain(|_, indexes| !indexes.is_empty());
            next.tables.insert(keyspace, table.clone());
        }
        Arc::new(next)
    }

    /// Removes all modes of a keyspace that is dropped, except for its log.
    pub(super) fn forget(&mut self, keyspace: KeyspaceId) {
        let Modes {
            feeds,
            restoring,
            indexes,
            sites,
            tables,
            histories: _,
            restores,
            quotas,
            restored,
            unchosen,
        } = self;
        unchosen.remove(&keyspace);
        quotas.remove(&keyspace);
        restored.remove(&keyspace);
        feeds.remove(&keyspace);
        restoring.remove(&keyspace);
        indexes.remove(&keyspace);
        sites.remove(&keyspace);
        tables.remove(&keyspace);
        forget_target(restores, keyspace);
    }

    /// Adds the tables of an encoded map, after its indexes.
    pub(super) fn add_decoded(&mut self, decoded: BTreeMap<KeyspaceId, Arc<Table>>) {
        for (keyspace, table) in &decoded {
            if let Some(indexes) = self.indexes.get_mut(keyspace) {
                tables::complete(table, indexes);
            }
        }
        self.tables = decoded;
    }

    /// Refuses to drop a table with deletion protection, or a keyspace that other sites mirror. A closed keyspace
    /// has nothing to protect: its restore is not complete, or `site add --erase` has closed it.
    pub fn check_droppable(&self, keyspace: &Keyspace) -> Result<(), Invalid> {
        if self.restoring.contains_key(&keyspace.id) {
            return Ok(());
        }
        if let Some(linked) = self.sites.get(&keyspace.id) {
            let names = linked.values().map(|site| site.name.as_str());
            return Err(Invalid::new("keyspace", sites::unlink_first(&keyspace.name, names)));
        }
        if !self.tables.get(&keyspace.id).is_some_and(|table| table.is_protected) {
            return Ok(());
        }
        let problem =
            "is a DynamoDB table that is protected against deletion: disable that with UpdateTable first";
        Err(Invalid::new("keyspace", format!("{:?} {problem}", keyspace.name)))
    }

    /// Makes a change for the map with this `version`.
    pub fn change_index(
        &mut self,
        keyspace: KeyspaceId,
        change: &IndexChange,
        version: MapVersion,
    ) -> Result<(), IndexError> {
        match change {
            IndexChange::Create(new) => match self.index(keyspace, &new.name) {
                Some((_, known)) if known == new => {}
                Some((_, known)) => return Err(IndexError::Exists(known.clone())),
                None => {
                    let id =
                        if canary::is_on(Canary::IndexIdReused) { IndexId(1) } else { IndexId::of(version) };
                    self.indexes.entry(keyspace).or_default().insert(id, new.clone());
                }
            },
            IndexChange::Drop(name) => {
                let (id, _) = self.index(keyspace, name).ok_or_else(|| IndexError::Unknown(name.clone()))?;
                self.indexes.entry(keyspace).or_default().remove(&id);
                self.indexes.retain(|_, indexes| !indexes.is_empty());
            }
        }
        Ok(())
    }

    /// Adds or removes a site. This validates nothing, so the new map must be checked.
    pub fn change_site(&mut self, keyspace: KeyspaceId, change: &SiteChange) {
        change.apply(self.sites.entry(keyspace).or_default());
        self.sites.retain(|_, sites| !sites.is_empty());
    }

    /// The indexes of a keyspace with their ids, the oldest first.
    pub fn indexes_of(&self, keyspace: KeyspaceId) -> impl Iterator<Item = (IndexId, &Index)> {
        self.indexes.get(&keyspace).into_iter().flatten().map(|(id, index)| (*id, index))
    }

    /// The same for all keyspaces.
    pub fn all_indexes(&self) -> impl Iterator<Item = (KeyspaceId, IndexId, &Index)> + Send {
        let of = |keyspace| self.indexes_of(keyspace).map(move |(id, index)| (keyspace, id, index));
        self.indexes.keys().copied().flat_map(of)
    }

    /// The index with this name, and its id.
    pub fn index(&self, keyspace: KeyspaceId, name: &str) -> Option<(IndexId, &Index)> {
        self.indexes_of(keyspace).find(|(_, index)| index.name == name)
    }

    /// `None` if it was dropped, or is newer than this map.
    pub fn index_by_id(&self, keyspace: KeyspaceId, id: IndexId) -> Option<&Index> {
        self.indexes.get(&keyspace)?.get(&id)
    }

    /// Whether a majority had the final import of each key before any client could use the keyspace.
    pub fn has_complete_restore(&self, keyspace: KeyspaceId) -> bool {
        self.restored.contains(&keyspace) && !self.restoring.contains_key(&keyspace)
    }

    /// Refuses the request of a client while a restore fills the keyspace.
    pub fn check_open(&self, keyspace: &Keyspace) -> Result<(), Invalid> {
        if !self.restoring.contains_key(&keyspace.id) {
            return Ok(());
        }
        let problem = if self.restores.values().any(|restore| restore.parts.contains_key(&keyspace.id)) {
            "is closed until its restore is complete; `quoral history restore` without a keyspace shows how far that is, or why it has failed"
        } else {
            "is closed until its restore is complete; if `quoral backup restore` was stopped, run it again"
        };
        Err(Invalid::new("keyspace", format!("{:?} {problem}", keyspace.name)))
    }

    pub(super) fn check(
        &self,
        level: ReleaseLevel,
        version: MapVersion,
        keyspaces: &[Keyspace],
    ) -> Result<(), Invalid> {
        self.check_tables(keyspaces)?;
        self.check_indexes(version)?;
        self.check_quotas()?;
        if !self.unchosen.is_empty() && !level.brings().growth {
            return Err(Invalid::new("modes", "note a keyspace that grows, which needs a higher level"));
        }
        let is_known = |id: &KeyspaceId| keyspaces.binary_search_by_key(id, |keyspace| keyspace.id).is_ok();
        let names: BTreeSet<&MapVersion> = self.feeds.values().filter(|since| **since <= version).collect();
        if names.len() < self.feeds.len()
            || !self
                .feeds
                .keys()
                .chain(self.restoring.keys())
                .chain(self.indexes.keys())
                .chain(self.sites.keys())
                .chain(self.tables.keys())
                .chain(self.quotas.keys())
                .chain(&self.restored)
                .chain(self.unchosen.keys())
                .all(is_known)
        {
            return Err(Invalid::new("modes", "name an unknown keyspace, or an impossible version"));
        }
        for (keyspace, of) in
            keyspaces.iter().filter_map(|keyspace| Some((keyspace, self.sites.get(&keyspace.id)?)))
        {
            sites::check(keyspace, self.feeds.contains_key(&keyspace.id), of)?;
        }
        self.restoring.values().try_for_each(|name| check_name("restoring", name))
    }

    fn check_quotas(&self) -> Result<(), Invalid> {
        for bytes in self.quotas.values() {
            if *bytes < QUOTA_BYTES_MIN {
                let problem = format!("is {bytes} bytes, under the least one of {QUOTA_BYTES_MIN} bytes");
                return Err(Invalid::new("quota", problem));
            }
        }
        Ok(())
    }

    fn check_tables(&self, keyspaces: &[Keyspace]) -> Result<(), Invalid> {
        let mut bytes = 0;
        for keyspace in keyspaces {
            let Some(table) = self.tables.get(&keyspace.id) else { continue };
            let indexes = Vec::from_iter(self.indexes_of(keyspace.id).map(|(_, index)| index));
            tables::check(keyspace, table, &indexes)?;
            bytes += table.to_json().len();
        }
        Invalid::check_max("the size of all schemas and tags", bytes, SCHEMA_BYTES, "bytes")
    }

    fn check_indexes(&self, version: MapVersion) -> Result<(), Invalid> {
        let mut ids = BTreeSet::new();
        let is_given = |id: &IndexId| !IndexId::after(version).iter().any(|later| later.contains(id));
        for (keyspace, indexes) in &self.indexes {
            if !self.tables.contains_key(keyspace) {
                Invalid::check_max("keyspace", indexes.len(), INDEXES_OF_KEYSPACE, "indexes")?;
                indexes.values().try_for_each(Index::validate)?;
            }
            let names: BTreeSet<&String> = indexes.values().map(|index| &index.name).collect();
            if names.len() != indexes.len().max(1)
                || !indexes.keys().all(|id| is_given(id) && ids.insert(*id))
            {
                return Err(Invalid::new("indexes", "have a name twice, or an impossible id"));
            }
        }
        Invalid::check_max("cluster", ids.len(), INDEXES_MAX, "indexes")
    }
}
