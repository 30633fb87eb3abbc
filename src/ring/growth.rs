//! Gives three replicas to the keyspaces that have fewer only because the cluster was small.
//!
//! A keyspace is *unchosen* if it was created without a number of replicas in a cluster of one or two nodes.
//! The cluster map notes that, together with the `r` and `w` that someone did choose.
//!
//! Rules:
//! 1. **An unchosen keyspace grows to three replicas when three nodes stay.** It never grows to two, because
//!    requests would then need both replicas, and fail at each restart.
//! 2. **Growth is part of the next commit,** so that data moves only once. If nothing is staged, the nodes
//!    commit it by themselves, except during a hold.
//! 3. **Growth never blocks another change.** It is left out if it would fill a disk or wait for a node. If
//!    the nodes' own change gets stuck while something is staged, they abort it.
//! 4. **The keyspace shrinks again if too few nodes stay,** and keeps as many replicas as it can.
//! 5. **A number that an operator commits is chosen,** and stays.
//! 6. **Quorums of two replicas that overlap still do afterwards.** The larger one rises for that.
//!
//! Maps below level 16 don't say who chose a number. When the level rises, `default` and the DynamoDB tables
//! count as unchosen, because these are created without one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::layout::{ClusterMap, DEFAULT_KEYSPACE, NewKeyspace};
use super::ledger::{LEDGER, USUAL_REPLICAS, planned};
use super::modes::ChosenQuorums;
use super::release::ReleaseLevel;
use super::served::{Handicaps, Working};
use super::transition::plans::{Change, Hold, StagedChange};
use super::transition::quorum::Quorum;
use super::transition::room::KnownDisks;
use super::transition::staging::{ClusterEdit, OwnEdit};
use crate::types::ids::{KeyspaceId, NodeId};
use crate::types::policy::{Conflicts, Keyspace};
use crate::types::time::Mono;

/// The quorum of an unchosen keyspace with `n` replicas.
fn quorum_with(keyspace: &Keyspace, chosen: ChosenQuorums, n: u8) -> Quorum {
    let majority = n / 2 + 1;
    let resolve = |chosen: Option<u8>| match keyspace.conflicts {
        Conflicts::Cas => majority,
        Conflicts::Lww | Conflicts::Siblings => chosen.map_or(majority, |count| count.min(n)),
    };
    let (r, w) = (resolve(chosen.r), resolve(chosen.w));
    // With one replica any quorums overlap, so that says nothing about what the user needs.
    let must_overlap = keyspace.n > 1 && keyspace.r + keyspace.w > keyspace.n;
    if !must_overlap || r + w > n {
        Quorum { n, r, w }
    } else if r < w {
        Quorum { n, r, w: n + 1 - r }
    } else {
        Quorum { n, r: n + 1 - w, w }
    }
}

impl ClusterMap {
    /// The same map at a level that is at least its own.
    #[must_use]
    pub fn at_level(self, level: ReleaseLevel) -> ClusterMap {
        let mut next = ClusterMap { level, ..self.clone() };
        if self.level.brings().growth {
            return next;
        }
        for keyspace in &self.keyspaces {
            let has_no_number =
                keyspace.name == DEFAULT_KEYSPACE || self.modes.tables.contains_key(&keyspace.id);
            let is_resized = self.plans.change.iter().any(|change| change.quorums.contains_key(&keyspace.id));
            if has_no_number && !is_resized {
                let unusual = |count: u8| (count != keyspace.n / 2 + 1).then_some(count);
                next.note_unchosen(
                    keyspace,
                    ChosenQuorums { r: unusual(keyspace.r), w: unusual(keyspace.w) },
                );
            }
        }
        next
    }

    /// Notes a keyspace that was just created from `spec`, if nobody has chosen its number of replicas. A
    /// restored table has only the number of its backup.
    pub(super) fn note_created(&mut self, keyspace: &Keyspace, spec: &NewKeyspace) {
        let is_restored_table = spec.modes.table.is_some() && spec.modes.restoring.is_some();
        if spec.n.is_none() || is_restored_table {
            self.note_unchosen(keyspace, ChosenQuorums { r: spec.r, w: spec.w });
        }
    }

    fn note_unchosen(&mut self, keyspace: &Keyspace, chosen: ChosenQuorums) {
        if self.level.brings().growth && keyspace.n < USUAL_REPLICAS {
            Arc::make_mut(&mut self.modes).unchosen.insert(keyspace.id, chosen);
        }
    }

    /// Lets a keyspace that was created with the numbers of `source` grow like that one.
    pub(super) fn inherit_unchosen(&mut self, source: KeyspaceId, copy: KeyspaceId) {
        if let Some(chosen) = self.modes.unchosen.get(&source).copied() {
            Arc::make_mut(&mut self.modes).unchosen.insert(copy, chosen);
        }
    }

    /// Notes the quorums that an update changes. A restore repeats the present ones, which chooses nothing.
    pub(super) fn note_updated(&mut self, old: &Keyspace, new: &Keyspace) {
        let Some(chosen) = Arc::make_mut(&mut self.modes).unchosen.get_mut(&new.id) else { return };
        if new.r != old.r {
            chosen.r = Some(new.r);
        }
        if new.w != old.w {
            chosen.w = Some(new.w);
        }
    }

    /// Whether the keyspace has fewer than three replicas although nobody has chosen that.
    pub fn lacks_default_replicas(&self, keyspace: &Keyspace) -> bool {
        keyspace.n < USUAL_REPLICAS && self.modes.unchosen.contains_key(&keyspace.id)
    }

    fn unchosen(&self) -> impl Iterator<Item = (&Keyspace, ChosenQuorums)> {
        self.modes.unchosen.iter().filter_map(|(id, chosen)| Some((self.keyspace_by_id(*id)?, *chosen)))
    }

    /// What rule 1 adds to the staged changes. A restore relies on the numbers of its keyspace until it ends.
    fn due_growth(&self) -> Vec<StagedChange> {
        let staying = self.known_nodes().filter(|node| !self.plans.lets_go(node.id)).count();
        if staying < usize::from(USUAL_REPLICAS) || self.plans.change.is_some() {
            return Vec::new();
        }
        let mut due = Vec::new();
        for (keyspace, chosen) in self.unchosen() {
            let growth = StagedChange::Replicas(keyspace.id, quorum_with(keyspace, chosen, USUAL_REPLICAS));
            let is_open = !self.modes.restoring.contains_key(&keyspace.id);
            if keyspace.n < USUAL_REPLICAS && is_open && !self.plans.ignores(&growth) {
                due.push(growth);
            }
        }
        // A ledger that was created while keyspaces grew has only their old number of replicas.
        let has_grown = self.unchosen().any(|(keyspace, _)| keyspace.n >= USUAL_REPLICAS);
        if let Some(ledger) = self.keyspace(LEDGER).filter(|ledger| has_grown && ledger.n < USUAL_REPLICAS) {
            let quorum = quorum_with(ledger, ChosenQuorums { r: None, w: None }, USUAL_REPLICAS);
            let growth = StagedChange::Replicas(ledger.id, quorum);
            if !self.plans.ignores(&growth) {
                due.push(growth);
            }
        }
        due
    }

    /// Whether a keyspace would grow with the next commit, unless rule 3 objects.
    pub fn may_grow(&self) -> bool {
        !self.due_growth().is_empty()
    }

    /// The map from which to plan and commit the staged changes: this one, with growth staged too (rules 2
    /// and 3). It is never proposed itself.
    #[must_use]
    pub fn with_growth(&self, working: &Working, disks: &KnownDisks) -> ClusterMap {
        let grown = if self.plans.staged.is_empty() { None } else { self.staging_growth(working, disks) };
        grown.unwrap_or_else(|| self.clone())
    }

    fn staging_growth(&self, working: &Working, disks: &KnownDisks) -> Option<ClusterMap> {
        let due = self.due_growth();
        if due.is_empty() {
            return None;
        }
        let mut staged = self.clone();
        staged.plans.automation.requests.extend(due.iter().cloned());
        staged.plans.staged.extend(due);
        let next = staged.preview().ok()?;
        // Newcomers are no members yet, so they were not asked.
        let mut working = working.clone();
        working.extend(self.plans.newcomers().map(|newcomer| (newcomer.id, Handicaps::default())));
        let has_room = staged.lacks_room(&next, disks).is_none() && self.has_room_to_grow(disks);
        (has_room && next.obstacles(&working).is_empty()).then_some(staged)
    }

    /// A plan takes all keyspaces for equally large, so empty ones would hide the size of a large one. Nobody
    /// reads the plan of a growth, so this assumes that all data is in the keyspace that grows most.
    fn has_room_to_grow(&self, disks: &KnownDisks) -> bool {
        let least = self.unchosen().map(|(keyspace, _)| keyspace.n).filter(|n| *n < USUAL_REPLICAS).min();
        let Some(least) = least else { return true };
        let staying = Vec::from_iter(self.known_nodes().filter(|node| !self.plans.lets_go(node.id)));
        let one_copy = disks.held.values().sum::<u64>() / u64::from(least);
        let after = one_copy.saturating_mul(USUAL_REPLICAS.into()) / staying.len() as u64;
        staying.iter().all(|node| {
            let copies = after.saturating_sub(disks.held.get(&node.id).copied().unwrap_or_default());
            copies == 0 || disks.space.get(&node.id).is_none_or(|disk| !disk.with(copies).is_crowded(after))
        })
    }

    /// Whether the change that goes on is one in which the nodes only let keyspaces grow.
    fn grows_by_itself(&self) -> bool {
        let is_only_growth = |change: &Change| {
            let keeps_nodes =
                change.added.is_empty() && change.leaving.is_empty() && change.former.is_empty();
            keeps_nodes && change.quorums.keys().any(|id| self.modes.unchosen.contains_key(id))
        };
        self.plans.has_own_change() && self.plans.change.as_ref().is_some_and(is_only_growth)
    }

    /// Rule 4. This map has the joining members already.
    pub(super) fn shrink_unchosen(&self, change: &mut Change) {
        let staying = self.layout.members.len().saturating_sub(change.leaving.len());
        let most = u8::try_from(staying).unwrap_or(u8::MAX).max(1);
        for (keyspace, chosen) in self.unchosen() {
            if keyspace.n > most {
                change.quorums.insert(keyspace.id, quorum_with(keyspace, chosen, most));
            }
        }
    }

    /// Warns if the change in this map takes replicas from an unchosen keyspace.
    pub fn shrink_warning(&self) -> Option<String> {
        let change = self.plans.change.as_ref()?;
        let (keyspace, _) = self.unchosen().find(|(keyspace, _)| planned(change, keyspace) < keyspace.n)?;
        Some(format!(
            "too few nodes would stay, so keyspace {:?} would go from {} replicas to {}",
            keyspace.name,
            keyspace.n,
            planned(change, keyspace)
        ))
    }

    /// Whether a [`Grower`] may have something to do.
    pub fn needs_grower(&self) -> bool {
        if self.plans.staged.is_empty() { self.may_grow() } else { self.grows_by_itself() }
    }
}

/// Decides what the nodes do about growth by themselves (rules 2 and 3).
#[derive(Debug, Default)]
pub struct Grower {
    /// The hold of the map, and when it was first seen.
    hold: Option<(Hold, Mono)>,
}

impl Grower {
    /// Whether a hold lasts. Only clusters with `cluster.automatic` take an ended hold out of the map.
    pub fn is_held(&mut self, now: Mono, map: &ClusterMap) -> bool {
        if self.hold.map(|(hold, _)| hold) != map.plans.automation.hold {
            self.hold = map.plans.automation.hold.map(|hold| (hold, now));
        }
        self.hold.is_some_and(|(hold, seen)| Duration::from_micros(now.micros_since(seen)) < hold.lasts)
    }

    /// The map to propose, if any. `without_room` has the nodes that copy nothing because their disks are too
    /// full, and `id` is a random number for a commit.
    pub fn next(
        map: &ClusterMap,
        working: &Working,
        disks: &KnownDisks,
        without_room: &BTreeSet<NodeId>,
        id: u64,
    ) -> Option<ClusterMap> {
        if map.plans.staged.is_empty() {
            let staged = map.staging_growth(working, disks)?;
            return staged.edited(&ClusterEdit::Own(OwnEdit::Commit(id)), None).ok()?;
        }
        let is_stuck = !without_room.is_empty() || !map.obstacles(working).is_empty();
        if !(map.grows_by_itself() && is_stuck) {
            return None;
        }
        map.edited(&ClusterEdit::Own(OwnEdit::Abort), None).ok()?
    }
}
