//! Changes of the keyspaces: computes which map to propose, from the newest map and the change that is
//! wanted.
//!
//! While a change is being decided, other nodes may propose maps too. If one of those wins, the change is
//! tried again on the newer map, until a version that contains it is decided. Two things must not happen: the
//! change must not affect another keyspace than the one that was meant, and it must not be made twice. So an
//! [`Edit`] remembers which keyspace it found first, and whether one of its proposals may have been decided
//! without this node knowing.
//!
//! Invariants:
//! 1. An update or a drop affects only the keyspace that had the name when it began, and never a later one
//!    with the same name.
//! 2. The id of a keyspace never changes and is never given again. A new keyspace gets the map's next id,
//!    which only grows.
//! 3. If the user named a map version, nothing is proposed on any other version, unless only the upkeep of histories lies between.
//! 4. If the number of replicas is about to change, an update of `r` or `w` also counts after that.
//! 5. A proposal that may have been decided is not made a second time, unless the map shows that it was not
//!    decided.
//! 6. There is always a keyspace `default`. It can be dropped only while a restore has closed it, and an empty one takes its place.

use std::sync::Arc;

use super::access::Audited;
use super::layout::{ClusterMap, DEFAULT_KEYSPACE, KeyspaceError, NewKeyspace};
use super::modes::{IndexChange, ModesUpdate};
use super::notices::Confirmed;
use super::sites::SiteChange;
use super::transition::plans::StagedChange;
use crate::types::error::Invalid;
use crate::types::ids::{KeyspaceId, MapVersion};
use crate::types::policy::Keyspace;
use crate::types::time::WallMs;

/// The new settings of a keyspace. Settings that are `None` stay as they are.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeyspaceUpdate {
    /// How many replicas must answer a get.
    pub r: Option<u8>,
    /// How many replicas must acknowledge a put.
    pub w: Option<u8>,
    /// Whether fallbacks may take a write in place of home replicas that can't be reached.
    pub sloppy: Option<bool>,
    /// How long a version lives, in milliseconds. `Some(None)` means for ever.
    pub ttl_ms: Option<Option<u64>>,
    /// Which requests go to the audit log.
    pub audit: Option<Audited>,
    /// Whether it has a feed, and whether it is closed.
    pub modes: ModesUpdate,
    /// An index to create or to drop.
    pub index: Option<IndexChange>,
    /// A site to add or to remove.
    pub site: Option<SiteChange>,
}

/// A change that a user wants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyspaceChange {
    /// Creates a keyspace.
    Create(NewKeyspace),
    /// Changes the settings of the keyspace with this name.
    Update(String, KeyspaceUpdate),
    /// Drops the keyspace with this name and everything that is stored in it, unless `src/ring/kept.rs` keeps that.
    Drop(String),
}

/// What a change may be made to. The default is the keyspace that has the name when the change begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Precondition {
    /// The cluster map must have this version.
    pub version: Option<MapVersion>,
    /// The keyspace must have this id.
    pub id: Option<KeyspaceId>,
}

/// What to do next for a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// Propose this map. The keyspace is given as it will be after the change (for a drop: as it was before).
    Propose(ClusterMap, Keyspace),
    /// Nothing needs to be done, because the map already contains the change. The number is the version of
    /// that map.
    Done(Keyspace, MapVersion),
}

/// A change of a keyspace that is on its way into the cluster map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Edit {
    change: KeyspaceChange,
    if_version: Option<MapVersion>,
    /// The keyspace that the user has named by its id, or that an update or a drop found first.
    target: Option<KeyspaceId>,
    /// The keyspace of a proposal that may have been decided without this node knowing.
    doubt: Option<Keyspace>,
    now: WallMs,
    is_undrained: bool,
}

impl Edit {
    /// Begins a change of the newest map. If `if_version` is given, the change fails unless the map has that
    /// version.
    pub fn new(change: KeyspaceChange, if_version: Option<MapVersion>) -> Edit {
        Edit { change, if_version, target: None, doubt: None, now: WallMs(0), is_undrained: false }
    }

    /// Begins a change that fails unless this precondition holds.
    pub fn only_if(change: KeyspaceChange, precondition: Precondition) -> Edit {
        Edit { target: precondition.id, ..Edit::new(change, precondition.version) }
    }

    /// The same change, with the time that the map notes for a drop.
    pub fn at(self, now: WallMs) -> Edit {
        Edit { now, ..self }
    }

    /// The same change, for a keyspace whose history may have changes that are not filed (`src/ring/endings.rs`).
    pub fn undrained(self) -> Edit {
        Edit { is_undrained: true, ..self }
    }

    /// What to do with `map`, which is the newest one. Returns an error if the change is not possible, or no
    /// longer possible.
    pub fn next(&mut self, map: &ClusterMap) -> Result<Next, KeyspaceError> {
        if let Some(wanted) = self.if_version
            && !map.is_still(wanted)
        {
            let moved = KeyspaceError::Moved { wanted, now: map.version };
            return Err(if self.doubt.is_some() { KeyspaceError::InDoubt } else { moved });
        }
        match self.change.clone() {
            KeyspaceChange::Create(spec) => self.create(map, spec),
            KeyspaceChange::Update(name, update) => self.update(map, &name, &update),
            KeyspaceChange::Drop(name) => self.drop(map, &name),
        }
    }

    /// Must be called when a proposal with the keyspace `made` may be part of a map that was decided in the
    /// meantime.
    pub fn is_in_doubt(&mut self, made: Keyspace) {
        self.doubt = Some(made);
    }

    /// Whether the change may have been made already. A caller that gives up must report this.
    pub fn may_be_made(&self) -> bool {
        self.doubt.is_some()
    }

    fn create(&self, map: &ClusterMap, spec: NewKeyspace) -> Result<Next, KeyspaceError> {
        if let Some(made) = &self.doubt
            && map.next_keyspace > made.id
        {
            // The id of the proposed keyspace was used in the meantime: either for that keyspace (which may
            // have been changed or dropped since), or for another one.
            let is_like = |found: &Keyspace| {
                (&found.name, found.conflicts, found.n) == (&made.name, made.conflicts, made.n)
            };
            if map.keyspace_by_id(made.id).is_none_or(is_like) {
                return Err(KeyspaceError::InDoubt);
            }
        }
        let name = spec.name.clone();
        let next = map.with_keyspace(spec)?;
        let made = next.keyspace(&name).cloned().ok_or(KeyspaceError::Unknown(name))?;
        Ok(Next::Propose(next, made))
    }

    /// Finds the keyspace that the change is about (invariant 1). `None` if it was dropped in the meantime.
    fn meant(&mut self, map: &ClusterMap, name: &str) -> Result<Option<Keyspace>, KeyspaceError> {
        match (self.target, map.keyspace(name).filter(|found| !found.is_internal())) {
            (None, None) => Err(KeyspaceError::Unknown(name.to_owned())),
            (None, Some(found)) => {
                self.target = Some(found.id);
                Ok(Some(found.clone()))
            }
            (Some(target), found) => Ok(found.filter(|found| found.id == target).cloned()),
        }
    }

    fn gone(map: &ClusterMap, name: &str) -> KeyspaceError {
        match map.keyspace(name) {
            Some(_) => KeyspaceError::Replaced(name.to_owned()),
            None => KeyspaceError::Unknown(name.to_owned()),
        }
    }

    fn update(
        &mut self,
        map: &ClusterMap,
        name: &str,
        update: &KeyspaceUpdate,
    ) -> Result<Next, KeyspaceError> {
        let is_filled_one = |found: &Keyspace| update.modes.completed.is_none_or(|filled| filled == found.id);
        let Some(old) = self.meant(map, name)?.filter(is_filled_one) else {
            return Err(Edit::gone(map, name));
        };
        let new = Keyspace {
            r: update.r.unwrap_or(old.r),
            w: update.w.unwrap_or(old.w),
            sloppy: update.sloppy.unwrap_or(old.sloppy),
            ttl_ms: update.ttl_ms.unwrap_or(old.ttl_ms),
            ..old.clone()
        };
        new.validate(map.layout.members.len())?;
        let audit = update.audit.filter(|audit| *audit != map.access.audited(old.id));
        let version = MapVersion(map.version.0.saturating_add(1));
        let mut modes = map.modes.updated(old.id, &update.modes, version);
        if let Some(change) = &update.index {
            let changed = Arc::make_mut(&mut modes).change_index(old.id, change, version);
            changed
                .map_err(|error| if self.may_be_made() { KeyspaceError::InDoubt } else { error.into() })?;
        }
        if let Some(change) = &update.site {
            Arc::make_mut(&mut modes).change_site(old.id, change);
        }
        let mut access = (*map.access).clone();
        access.audited.extend(audit.map(|audit| (old.id, audit)));
        access.audited.retain(|_, audit| *audit != Audited::Off);
        let mut next = ClusterMap { modes, ..map.with_access(access)? };
        if let Some(history) = &update.modes.history {
            let changed = next.update_history(&new, history, false);
            changed.map_err(|error| if self.may_be_made() { KeyspaceError::InDoubt } else { error })?;
            if self.is_undrained {
                next.note_undrained_update(map, old.id);
            }
        }
        if new == old && audit.is_none() && next.modes == map.modes {
            return Ok(Next::Done(old, map.version));
        }
        if self.doubt.is_some() {
            return Err(KeyspaceError::InDoubt);
        }
        next.check_closing(map, &old)?;
        if !next.modes.restoring.contains_key(&old.id) {
            // Only the closed successor of `default` can have the name of a drop that waits.
            map.check_drop_heard(name, &Confirmed::new())?;
        }
        next.keyspaces.iter_mut().filter(|keyspace| keyspace.id == new.id).for_each(|k| *k = new.clone());
        next.check_modes()?;
        next.plans.keep_quorums(&old, &new);
        next.note_updated(&old, &new);
        Ok(Next::Propose(next, new))
    }

    fn drop(&mut self, map: &ClusterMap, name: &str) -> Result<Next, KeyspaceError> {
        let Some(old) = self.meant(map, name)? else {
            // The keyspace was dropped by this proposal or by another one. In both cases it does not exist
            // any more, as the user wanted.
            return match self.doubt.take() {
                Some(dropped) => Ok(Next::Done(dropped, map.version)),
                None => Err(Edit::gone(map, name)),
            };
        };
        // The keyspace still exists, so no earlier proposal of this change was decided.
        let is_default = name == DEFAULT_KEYSPACE;
        let mut next = if is_default { map.with_successor(&old)? } else { map.next_version()? };
        map.modes.check_droppable(&old)?;
        if self.is_undrained {
            next.note_undrained_drop(old.id);
        }
        next.drop_keyspace(old.id, self.now);
        next.add_drop_notice(map, &old);
        // It may have been the target of a restore.
        next.end_unused_logs();
        let in_use =
            |map: &ClusterMap| map.keyspaces.iter().filter(|keyspace| !keyspace.is_internal()).count();
        assert_eq!(
            in_use(&next) + 1,
            in_use(map) + usize::from(is_default),
            "a drop deletes the data of one keyspace only"
        );
        Ok(Next::Propose(next, old))
    }
}

impl ClusterMap {
    /// Removes a keyspace and all that names it from this map, which is not proposed yet.
    pub(super) fn remove_keyspace(&mut self, id: KeyspaceId) {
        self.keyspaces.retain(|keyspace| keyspace.id != id);
        self.layout.owners.remove(id);
        self.histories_mut().close_log_of(id);
        if let Some(change) = &mut self.plans.change {
            change.quorums.remove(&id);
        }
        self.forget_settings(id);
    }

    /// Removes what only the clients and operators of a keyspace need.
    pub(super) fn forget_settings(&mut self, id: KeyspaceId) {
        Arc::make_mut(&mut self.modes).forget(id);
        Arc::make_mut(&mut self.access).forget(id);
        self.plans.staged.retain(|staged| !matches!(staged, StagedChange::Replicas(of, _) if *of == id));
    }

    /// The next map, in which an empty keyspace has the name, the settings and the rights of `old`, and is closed like it. The
    /// caller must remove `old`.
    fn with_successor(&self, old: &Keyspace) -> Result<ClusterMap, KeyspaceError> {
        let Keyspace { id, name, conflicts, n, r, w, sloppy, ttl_ms } = old.clone();
        let Some(restoring) = self.modes.restoring.get(&id).cloned() else {
            let problem = format!(
                "{name:?} can't be dropped: it is what requests without a keyspace are about. \
                 `quoral backup restore --replace-default` replaces it by a backup"
            );
            return Err(Invalid::new("name", problem).into());
        };
        let mut map = self.clone();
        map.keyspaces.iter_mut().filter(|keyspace| keyspace.id == id).for_each(|old| old.name.clear());
        map.histories_mut().close_log_of(id);
        let quota = Some(self.modes.quotas.get(&id).copied());
        let modes = ModesUpdate { restoring: Some(restoring), quota, ..ModesUpdate::default() };
        let mut next = map.with_keyspace(NewKeyspace {
            name,
            conflicts,
            n: Some(n),
            r: Some(r),
            w: Some(w),
            sloppy,
            ttl_ms,
            modes,
        })?;
        Arc::make_mut(&mut next.access).pass_on(id, self.next_keyspace);
        next.inherit_unchosen(id, self.next_keyspace);
        Ok(next)
    }

    /// How many keyspaces were dropped since the cluster was created.
    pub fn dropped(&self) -> usize {
        let given = usize::try_from(self.next_keyspace.0).unwrap_or(usize::MAX).saturating_sub(1);
        given.saturating_sub(self.keyspaces.len())
    }

    /// Whether the keyspace with this id was dropped: its id was given, but it is not in the map. Returns
    /// false for an id that this map has not given out yet, because a newer map may have a keyspace with that
    /// id.
    pub fn has_dropped(&self, id: KeyspaceId) -> bool {
        id < self.next_keyspace && self.keyspace_by_id(id).is_none()
    }

    /// A copy of this map with the next version number, ready to be changed.
    pub(super) fn next_version(&self) -> Result<ClusterMap, Invalid> {
        let used_up = || Invalid::new("map.version", "all cluster map versions are used up");
        let version = MapVersion(self.version.0.checked_add(1).ok_or_else(used_up)?);
        Ok(ClusterMap { version, ..self.clone() })
    }
}

#[cfg(test)]
#[path = "keyspaces_tests.rs"]
mod tests;
