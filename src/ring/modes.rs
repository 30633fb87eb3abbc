//! Which keyspaces have a feed, and which are closed for a restore. The cluster map has this from level 6 on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::release::ReleaseLevel;
use crate::types::error::Invalid;
use crate::types::ids::{KeyspaceId, MapVersion};
use crate::types::policy::{Keyspace, check_name};

/// Keyspaces without a mode are left out.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Modes {
    /// The version that switched each feed on. It names the feed, because a map switches on only one.
    pub feeds: BTreeMap<KeyspaceId, MapVersion>,
    /// The name of the restore that may fill each closed keyspace.
    pub restoring: BTreeMap<KeyspaceId, String>,
}

/// What is `None` stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[allow(missing_docs)]
pub struct ModesUpdate {
    pub feed: Option<bool>,
    /// The empty name opens the keyspace.
    pub restoring: Option<String>,
}

impl Modes {
    /// The modes of the map with this `version`.
    pub fn updated(&self, keyspace: KeyspaceId, update: &ModesUpdate, version: MapVersion) -> Arc<Modes> {
        let mut next = self.clone();
        match update.feed {
            Some(true) => drop(next.feeds.entry(keyspace).or_insert(version)),
            Some(false) => drop(next.feeds.remove(&keyspace)),
            None => {}
        }
        next.restoring.extend(update.restoring.clone().map(|name| (keyspace, name)));
        next.restoring.retain(|_, name| !name.is_empty());
        Arc::new(next)
    }

    /// Refuses the request of a client while a restore fills the keyspace.
    pub fn check_open(&self, keyspace: &Keyspace) -> Result<(), Invalid> {
        if !self.restoring.contains_key(&keyspace.id) {
            return Ok(());
        }
        let problem =
            "is closed until its restore is complete; if `quoral backup restore` was stopped, run it again";
        Err(Invalid::new("keyspace", format!("{:?} {problem}", keyspace.name)))
    }

    pub(super) fn check(
        &self,
        level: ReleaseLevel,
        version: MapVersion,
        keyspaces: &[Keyspace],
    ) -> Result<(), Invalid> {
        if *self != Modes::default() {
            check_level(level)?;
        }
        let is_known = |id: &KeyspaceId| keyspaces.binary_search_by_key(id, |keyspace| keyspace.id).is_ok();
        let names: BTreeSet<&MapVersion> = self.feeds.values().filter(|since| **since <= version).collect();
        if names.len() < self.feeds.len() || !self.feeds.keys().chain(self.restoring.keys()).all(is_known) {
            return Err(Invalid::new("modes", "name an unknown keyspace, or an impossible version"));
        }
        self.restoring.values().try_for_each(|name| check_name("restoring", name))
    }
}

/// Nodes of an older release could read neither the modes nor the questions of a feed.
pub fn check_level(level: ReleaseLevel) -> Result<(), Invalid> {
    let problem = format!(
        "is {level}, but feeds and backups need level 6: it rises when all nodes have run this release for upgrade.settle_ms \
         (`quoral status --wide` says what it waits for)"
    );
    if level.brings().feed { Ok(()) } else { Err(Invalid::new("the cluster's level", problem)) }
}
