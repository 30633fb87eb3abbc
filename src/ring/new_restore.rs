//! Checks the wish for a restore from histories, and makes the cluster map that begins it.
//!
//! A target gets the replicas, the time to live, the audit setting, the indexes and the schema of its source. It gets no history, feed,
//! site or deletion protection, and none of the rights that name the source. The TTL of a table is switched off.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::access::Audited;
use super::dropped::{Dropped, Schema};
use super::histories::Log;
use super::layout::{ClusterMap, KeyspaceError, NewKeyspace};
use super::modes::ModesUpdate;
use super::restores::{Part, Restore, Stage, closing_name};
use crate::dynamodb::table::Table;
use crate::types::error::{Failure, Invalid};
use crate::types::hash;
use crate::types::ids::{KeyspaceId, LogId, MapVersion};
use crate::types::index::{Index, IndexId};
use crate::types::limits::RESTORE_KEYSPACES;
use crate::types::log_position::LogPosition;
use crate::types::policy::{Conflicts, Keyspace, check_long_name};
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;

/// All keyspaces are restored to the same moment, so a transaction across them stays whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreRequest {
    /// `None` means now, with all that was acknowledged before the request.
    pub at: Option<WallMs>,
    pub keyspaces: Vec<RestoreOf>,
}

/// One keyspace of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreOf {
    pub source: String,
    /// The restore creates this keyspace.
    pub target: String,
    /// The target's schema. `None` means that of the source, with a new id, and without TTL or deletion protection.
    pub table: Option<Arc<Table>>,
}

/// What the logs have shown about the moment of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outset {
    pub now: WallMs,
    pub cut: Stamp,
    /// Where each shard of each log is read from.
    pub starts: BTreeMap<LogId, Vec<LogPosition>>,
}

/// The times to which a name can be restored: one range for each keyspace that has had it, the oldest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restorable(pub Vec<RangeInclusive<WallMs>>);

impl fmt::Display for Restorable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words =
            |times: &RangeInclusive<WallMs>| format!("from {} to {}", times.start().utc(), times.end().utc());
        f.write_str(&Vec::from_iter(self.0.iter().map(words)).join(", or "))
    }
}

/// Why a restore did not begin. Nothing was created, unless the error is [`RestoreError::Failed`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    #[error("at: is {}, but {keyspace:?} can be restored to a time {times}", at.utc())]
    Outside { keyspace: String, at: WallMs, times: Restorable },
    /// It also counts as none while it is still being switched on.
    #[error("keyspace: {keyspace:?} {lack}")]
    NoHistory { keyspace: String, lack: String },
    /// Its history may still be read, but the records are gone that a restore starts from.
    #[error(
        "keyspace: {0:?} was dropped and is not kept, so only a backup can restore it: see `quoral backup restore --at`"
    )]
    Dropped(String),
    #[error("keyspace: there is a keyspace {0:?} already, and a restore never overwrites one")]
    Exists(String),
    /// The target is being filled by another restore.
    #[error("keyspace: {target:?} is already being filled by a restore to {}", at.utc())]
    Running { target: String, at: WallMs },
    #[error("keyspace: there is no keyspace {0:?}")]
    Unknown(String),
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error(transparent)]
    Failed(#[from] Failure),
}

impl From<KeyspaceError> for RestoreError {
    fn from(error: KeyspaceError) -> RestoreError {
        match error {
            KeyspaceError::Exists(keyspace) => RestoreError::Exists(keyspace.name),
            KeyspaceError::Invalid(invalid) => invalid.into(),
            KeyspaceError::UnheardDrop(unheard) => unheard.of_reuse().into(),
            other => Invalid::new("target", other.to_string()).into(),
        }
    }
}

/// The schema of a table that is restored without one of its own. A TTL would delete again what the restore has brought back.
fn copy_of(table: &Table, target: &str, now: WallMs) -> Table {
    let unique = format!("{} {target} {}", table.id, now.0);
    let hex = format!("{:032x}", u128::from_be_bytes(hash::of(unique.as_bytes())));
    let id = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-");
    Table { id, created_ms: now, is_protected: false, ttl_attribute: None, ..table.clone() }
}

impl RestoreRequest {
    fn validate(&self) -> Result<(), Invalid> {
        if self.keyspaces.is_empty() {
            return Err(Invalid::new("keyspaces", "must not be empty"));
        }
        Invalid::check_max("keyspaces", self.keyspaces.len(), RESTORE_KEYSPACES, "keyspaces")?;
        let mut names = BTreeSet::new();
        for RestoreOf { source, target, .. } in &self.keyspaces {
            check_long_name("source", source)?;
            check_long_name("target", target)?;
            if !names.insert(source) {
                return Err(Invalid::new("keyspaces", format!("the source {source:?} is named twice")));
            }
        }
        if BTreeSet::from_iter(self.keyspaces.iter().map(|of| &of.target)).len() < names.len() {
            return Err(Invalid::new("keyspaces", "a target is named twice"));
        }
        Ok(())
    }
}

impl ClusterMap {
    /// Says why a keyspace has no history that is `Open`, and what to do. The text follows the name of the keyspace.
    pub fn history_lack(&self, keyspace: &Keyspace) -> String {
        let name = &keyspace.name;
        match keyspace.conflicts {
            Conflicts::Cas if self.modes.histories.open_log(keyspace.id).is_some() => {
                "has a history that is still being switched on: wait until `quoral history list` shows it as open".into()
            }
            Conflicts::Cas => {
                format!("has no history now: `quoral keyspace update {name} --history` keeps its changes from now on")
            }
            Conflicts::Lww | Conflicts::Siblings => {
                "has no history: only a `cas` keyspace can have one, but `quoral watch` and `quoral backup` work for all".into()
            }
        }
    }

    /// The running restore that a repeated request means. A request without a time fits any time.
    pub fn restore_like(&self, request: &RestoreRequest) -> Option<MapVersion> {
        let is_like = |restore: &Restore| {
            let has = |of: &RestoreOf| {
                let part = self.keyspace(&of.target).and_then(|target| restore.parts.get(&target.id));
                part.is_some_and(|part| part.source == of.source)
            };
            request.at.is_none_or(|at| at == restore.at)
                && request.keyspaces.len() == restore.parts.len()
                && request.keyspaces.iter().all(has)
        };
        self.modes.restores.iter().find(|(_, restore)| is_like(restore)).map(|(id, _)| *id)
    }

    /// The keyspace that had a name at some time. No time means now. A dropped keyspace stands for all later times too, until another
    /// one takes its name. `None` if the map does not have that keyspace.
    pub fn source_at(
        &self,
        name: &str,
        at: Option<WallMs>,
        now: WallMs,
    ) -> Result<Option<&Keyspace>, RestoreError> {
        let histories = &self.modes.histories;
        let named = histories.logs.values().filter(|log| log.name == name);
        let restorable = Vec::from_iter(named.filter_map(|log| Some((log, histories.earliest_time(log)?))));
        let covers = |dropped: &Dropped| !dropped.is_replaced || at.is_some_and(|at| at <= dropped.at);
        let mut from_first_fit = restorable.iter().skip_while(|(log, _)| !log.dropped().is_some_and(covers));
        if let Some((log, _)) = from_first_fit.next() {
            let Some((_, begins)) = from_first_fit.find(|(_, begins)| Some(*begins) <= at) else {
                return Ok(self.keyspace_by_id(log.keyspace));
            };
            let problem = format!(
                "can mean two keyspaces named {name:?}, because a clock was wrong: the later one begins at {}, before the drop of the first",
                begins.utc()
            );
            return Err(Invalid::new("at", problem).into());
        }
        // If the keyspace of that time can't be restored, the user must learn that an earlier one can.
        if restorable.last().is_some_and(|(log, _)| log.dropped().is_some()) {
            return Err(self.outside(name, at.unwrap_or(now), now));
        }
        Ok(self.keyspace(name))
    }

    /// It names the times of dropped keyspaces too. Otherwise a user who is a little late would think that their data is gone.
    fn outside(&self, name: &str, at: WallMs, now: WallMs) -> RestoreError {
        let histories = &self.modes.histories;
        let times_of = |log: &Log| {
            let latest =
                log.dropped().filter(|dropped| dropped.is_replaced).map_or(now, |dropped| dropped.at);
            Some(histories.earliest_time(log)?..=latest)
        };
        let named = histories.logs.values().filter(|log| log.name == name);
        RestoreError::Outside {
            keyspace: name.into(),
            at,
            times: Restorable(named.filter_map(times_of).collect()),
        }
    }

    /// Checks a request, and returns the log of each of its sources.
    pub fn logs_to_restore(
        &self,
        request: &RestoreRequest,
        now: WallMs,
    ) -> Result<Vec<(LogId, &Log)>, RestoreError> {
        request.validate()?;
        let histories = &self.modes.histories;
        let mut logs = Vec::new();
        for RestoreOf { source, target, .. } in &request.keyspaces {
            let keyspace = self.source_at(source, request.at, now)?;
            let keyspace = keyspace.ok_or_else(|| match histories.newest_log_named(source) {
                Some(_) => RestoreError::Dropped(source.clone()),
                None => RestoreError::Unknown(source.clone()),
            })?;
            self.check_free(target)?;
            let no_history =
                || RestoreError::NoHistory { keyspace: source.clone(), lack: self.history_lack(keyspace) };
            let (id, log) = histories.open_log(keyspace.id).ok_or_else(no_history)?;
            let earliest = histories.earliest_time(log).ok_or_else(no_history)?;
            if let Some(at) = request.at.filter(|at| !(earliest..=now).contains(at)) {
                return Err(self.outside(source, at, now));
            }
            logs.push((id, log));
        }
        Ok(logs)
    }

    fn check_free(&self, target: &str) -> Result<(), RestoreError> {
        let Some(keyspace) = self.keyspace(target) else { return Ok(()) };
        Err(match self.modes.restores.values().find(|restore| restore.parts.contains_key(&keyspace.id)) {
            Some(restore) => RestoreError::Running { target: target.into(), at: restore.at },
            None => RestoreError::Exists(target.into()),
        })
    }

    /// The next map, which has the closed targets and the restore. That map's version is the id of the restore.
    pub fn with_restore(
        &self,
        request: &RestoreRequest,
        outset: &Outset,
    ) -> Result<ClusterMap, RestoreError> {
        let Outset { now, cut, ref starts } = *outset;
        let logs = self.logs_to_restore(request, now)?;
        let mut next = self.next_version()?;
        let mut parts = BTreeMap::new();
        let mut slots = 0..IndexId::SLOTS;
        for (of, (id, log)) in request.keyspaces.iter().zip(logs) {
            let is_kept = self.modes.histories.earliest(log).is_some_and(|earliest| earliest <= cut);
            let (Some(from), Some(source), true) =
                (starts.get(&id), self.keyspace_by_id(log.keyspace), is_kept)
            else {
                let problem = format!("of {:?} was changed in the meantime; try again", of.source);
                return Err(Invalid::new("history", problem).into());
            };
            let target = next.add_target(source, &of.target)?;
            next.copy_schema(self.schema_of(log), target, of, now, &mut slots)?;
            let part = Part {
                log: id,
                source: of.source.clone(),
                copied_partitions: 0,
                copied_items: 0,
                from: from.clone(),
                until: Vec::new(),
                read_changes: 0,
            };
            parts.insert(target, part);
        }
        let restore =
            Restore { at: request.at.unwrap_or(now), cut, began: now, stage: Stage::Copying, parts };
        Arc::make_mut(&mut next.modes).restores.insert(next.version, restore);
        next.check_modes()?;
        Ok(next)
    }

    /// Adds a closed keyspace with the settings of `source` to this map, which is not proposed yet.
    fn add_target(&mut self, source: &Keyspace, name: &str) -> Result<KeyspaceId, KeyspaceError> {
        let id = self.next_keyspace;
        self.add_keyspace(NewKeyspace {
            n: Some(source.n),
            ttl_ms: source.ttl_ms,
            modes: ModesUpdate { restoring: Some(closing_name(self.version)), ..ModesUpdate::default() },
            ..NewKeyspace::with_defaults(name, source.conflicts)
        })?;
        self.inherit_unchosen(source.id, id);
        Ok(id)
    }

    /// Gives a target its audit setting, its indexes, and its schema if it is a table. All targets share the ids that one map can give.
    fn copy_schema(
        &mut self,
        source: Schema,
        target: KeyspaceId,
        of: &RestoreOf,
        now: WallMs,
        slots: &mut impl Iterator<Item = u64>,
    ) -> Result<(), Invalid> {
        if source.audit != Audited::Off {
            Arc::make_mut(&mut self.access).audited.insert(target, source.audit);
        }
        let table = match (source.table(), &of.table) {
            (None, None) => None,
            (Some(own), None) => Some(Arc::new(copy_of(&own, &of.target, now))),
            (Some(own), Some(given)) if own.key == given.key => Some(given.clone()),
            (_, Some(_)) => {
                return Err(Invalid::new("table", format!("must have the key of {:?}", of.source)));
            }
        };
        let indexes: Vec<Index> = match &table {
            Some(table) => table.declared_indexes(),
            None => source.indexes,
        };
        let modes = Arc::make_mut(&mut self.modes);
        for index in indexes {
            let too_many = || {
                format!("have more than {} indexes together, which is the limit of a restore", IndexId::SLOTS)
            };
            let slot = slots.next().ok_or_else(|| Invalid::new("keyspaces", too_many()))?;
            modes.indexes.entry(target).or_default().insert(IndexId::of_table(self.version, slot), index);
        }
        modes.tables.extend(table.map(|table| (target, table)));
        Ok(())
    }
}
