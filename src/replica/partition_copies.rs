//! All *partition copies* of a node (each is what the node has of one keyspace in one partition), and what the node may do
//! with them.
//!
//! Until the nodes of a cluster first change, its owners never change either, and the cluster map alone says what a
//! node may do. From then on each partition copy has a state machine of its own
//! (`src/ring/transition/partition_copy.rs`). This file keeps these machines, gives them each new map, and says what
//! must be stored of them.
//!
//! Invariants:
//! 1. Only the commit thread changes the map and the states, while no shard writes. So a write that was checked under
//!    one map is stored before anything is done under the next one.
//! 2. The state of a partition copy is stored with or after the records that it speaks of. If a crash loses it, the
//!    copy is a little further than its state says, which does no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use super::journal::{self, Heads};
use crate::machine::Machine;
use crate::quorum::recall::Memory;
use crate::ring::layout::ClusterMap;
use crate::ring::preflist::is_home;
use crate::ring::served::Gaps;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::ring::transition::partition_copy::{Copied, Effect, Event, PartitionCopy};
use crate::ring::transition::stake::{Refusal, Stake, Ticket};
use crate::ring::transition::tables::Owners;
use crate::storage::{Storage, StorageError, Write, schema};
use crate::types::ids::{KeyspaceId, MapVersion, NodeId, PartitionId, TreeId};
use crate::types::time::{Mono, WallMs};
use crate::version::hlc::Stamp;

/// What must be true when a job writes something for another node or a client. If it is not, nothing is
/// written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// A write of a client: this node counts as an owner in this epoch.
    Counts(TreeId, MapVersion),
    /// A record of another replica: both nodes agree on the owners.
    Agrees(TreeId, OwnersVersion),
    /// The answer to a peer request of this partition copy: it was not sent under an older map.
    Accepts(TreeId, Ticket),
    /// A purge of tombstones: all nodes were asked that own or copy the partition now.
    MayPurge(TreeId, MapVersion),
}

/// How complete a node's copy of a partition is. The nodes report this to the one that carries the change through.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CopyReport {
    /// Since when the node has owned or copied the partition, if the copy is filled.
    pub filled_since: Option<MapVersion>,
    /// The joint phase in which the copy was synced.
    pub synced_in: Option<MapVersion>,
    /// Whether the copy has every write that was completed before the present owners took over.
    pub is_complete: bool,
    /// Whether the node has lost its disk, and has not got this copy back. All other fields are empty then.
    pub is_refilled: bool,
}

/// All partition copies of a node.
pub struct PartitionCopies {
    me: NodeId,
    map: Arc<ClusterMap>,
    /// Empty until the nodes of the cluster first change.
    all: BTreeMap<TreeId, PartitionCopy>,
    up: BTreeSet<NodeId>,
    /// The partition copies in which the node should count for reads, but refuses them.
    gaps: BTreeSet<TreeId>,
    /// The partition copies that the node must hand on or delete. Each comparison of a tree asks for their number.
    outdated: BTreeSet<TreeId>,
    /// The partition copies whose state has changed since it was last stored.
    changed: BTreeSet<TreeId>,
    /// What the partition copies want to be done.
    effects: Vec<(TreeId, Effect)>,
    /// The ends of the journals. A reader must see them together with the map and the gaps.
    pub journals: Heads,
}

fn key_of(tree: TreeId) -> Vec<u8> {
    schema::meta_key(&format!("{}{}/{}", schema::META_PARTITION_COPIES, tree.partition, tree.keyspace))
}

fn split_key(key: &[u8]) -> Option<TreeId> {
    let rest = key.strip_prefix(&schema::meta_key(schema::META_PARTITION_COPIES)[..])?;
    let (partition, keyspace) = std::str::from_utf8(rest).ok()?.split_once('/')?;
    let partition = PartitionId(partition.parse().ok()?);
    Some(TreeId { partition, keyspace: KeyspaceId(keyspace.parse().ok()?) })
}

/// Reads the stored state of all partition copies. One that can't be read is left out, and its records are taken again.
fn load(storage: &dyn Storage) -> Result<BTreeMap<TreeId, Copied>, StorageError> {
    let from = schema::meta_key(schema::META_PARTITION_COPIES);
    let to = schema::prefix_end(&from);
    let to = to.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let mut all = BTreeMap::new();
    storage.scan(Bound::Included(&from), to, false, &mut |key, value| {
        let copied = schema::open(key, value).ok().and_then(|body| postcard::from_bytes(body).ok());
        all.extend(split_key(key).zip(copied));
        true
    })?;
    Ok(all)
}

impl PartitionCopies {
    /// The partition copies of the node `me` when it starts. `map` is the stored cluster map.
    pub fn load(
        storage: &dyn Storage,
        me: NodeId,
        map: Arc<ClusterMap>,
        wall: WallMs,
    ) -> Result<PartitionCopies, StorageError> {
        let stored = load(storage)?;
        let all =
            stored.into_iter().map(|(tree, copied)| (tree, PartitionCopy::new(Some(copied), None))).collect();
        let mut copies = PartitionCopies {
            me,
            map: map.clone(),
            all,
            up: BTreeSet::new(),
            gaps: BTreeSet::new(),
            outdated: BTreeSet::new(),
            changed: BTreeSet::new(),
            effects: Vec::new(),
            journals: journal::load(storage)?,
        };
        copies.tell_all(&map, Mono(0), wall);
        Ok(copies)
    }

    /// Follows a newer cluster map.
    pub fn follow(&mut self, map: Arc<ClusterMap>, now: Mono, wall: WallMs) {
        if map.version <= self.map.version {
            return;
        }
        let before = std::mem::replace(&mut self.map, map.clone());
        if matches!(before.layout.owners, Owners::First(_)) && matches!(map.layout.owners, Owners::Tables(_))
        {
            // From now on the partition copies have states of their own. They begin with what was true until now.
            self.tell_all(&before, now, wall);
        }
        self.tell_all(&map, now, wall);
    }

    /// Tells all partition copies what a map says about them.
    fn tell_all(&mut self, map: &ClusterMap, now: Mono, wall: WallMs) {
        let is_first = matches!(self.map.layout.owners, Owners::First(_));
        // A node that is no member any more keeps its copies until an operator deletes them.
        if is_first || map.layout.index(self.me).is_none() {
            return;
        }
        let gone: Vec<TreeId> = self.all.keys().filter(|t| map.has_dropped(t.keyspace)).copied().collect();
        for tree in gone {
            self.all.remove(&tree);
            self.gaps.remove(&tree);
            self.outdated.remove(&tree);
            self.changed.insert(tree);
        }
        for keyspace in &map.keyspaces {
            for partition in map.partitions.all() {
                let tree = TreeId { partition, keyspace: keyspace.id };
                let Some(stake) = map.stake(self.me, tree) else { continue };
                if stake.since.is_some() || self.all.contains_key(&tree) {
                    self.tell(tree, stake, now, wall);
                }
            }
        }
    }

    fn tell(&mut self, tree: TreeId, stake: Stake, now: Mono, wall: WallMs) {
        if !self.all.contains_key(&tree) {
            let mut copy = PartitionCopy::new(None, None);
            copy.step(now, Event::Up(self.up.clone()), &mut Vec::new());
            self.all.insert(tree, copy);
        }
        self.step(tree, Event::Map(stake, wall), now);
    }

    /// Passes an event to a partition copy.
    pub fn step(&mut self, tree: TreeId, event: Event, now: Mono) {
        let Some(copy) = self.all.get_mut(&tree) else { return };
        let before = copy.copied().cloned();
        let mut effects = Vec::new();
        copy.checked_step(now, event, &mut effects);
        if copy.copied() != before.as_ref() {
            self.changed.insert(tree);
        }
        match copy.stake().is_some_and(|stake| stake.counts() && copy.check_read(stake.epoch).is_err()) {
            true => self.gaps.insert(tree),
            false => self.gaps.remove(&tree),
        };
        let is_nothing = copy.copied().is_none() && copy.stake().is_some_and(|stake| stake.since.is_none());
        match copy.is_leaving() && !is_nothing {
            true => self.outdated.insert(tree),
            false => self.outdated.remove(&tree),
        };
        if is_nothing {
            self.all.remove(&tree);
        }
        self.effects.extend(effects.into_iter().map(|effect| (tree, effect)));
    }

    /// Notes which other nodes can be reached.
    pub fn reachable(&mut self, up: BTreeSet<NodeId>, now: Mono) {
        if self.up == up {
            return;
        }
        self.up.clone_from(&up);
        let trees: Vec<TreeId> = self.all.keys().copied().collect();
        trees.into_iter().for_each(|tree| self.step(tree, Event::Up(up.clone()), now));
    }

    /// What must be stored now. After that was written, [`PartitionCopies::stored`] must be called.
    pub fn unstored(&self) -> Vec<Write> {
        let write = |tree: &TreeId| {
            let key = key_of(*tree);
            match self.all.get(tree).and_then(PartitionCopy::copied) {
                None => Write::Delete(key),
                Some(copied) => {
                    // Encoding can't fail: a Vec grows as needed, and serializing this never returns an error.
                    let body = postcard::to_extend(copied, Vec::new()).expect("a Vec takes it");
                    let value = schema::seal(&key, &body);
                    Write::Put(key, value.into())
                }
            }
        };
        self.changed.iter().map(write).collect()
    }

    /// Notes that everything of [`PartitionCopies::unstored`] was written.
    pub fn stored(&mut self) {
        self.changed.clear();
    }

    /// Takes what the partition copies want to be done since the last call.
    pub fn take_effects(&mut self) -> Vec<(TreeId, Effect)> {
        std::mem::take(&mut self.effects)
    }

    /// Whether there is anything to do.
    pub fn has_effects(&self) -> bool {
        !self.effects.is_empty()
    }

    /// Decides by the map alone, before the nodes of the cluster have ever changed.
    fn check_by_map(&self, tree: TreeId, epoch: MapVersion) -> Result<(), Refusal> {
        let Some(keyspace) = self.map.keyspace_by_id(tree.keyspace) else { return Err(Refusal::IsBehind) };
        let Some(version) = self.map.owners_version(keyspace, tree.partition) else {
            return Err(Refusal::NoOwner);
        };
        match epoch.cmp(&version.epoch) {
            std::cmp::Ordering::Less => Err(Refusal::AskerIsBehind),
            std::cmp::Ordering::Greater => Err(Refusal::IsBehind),
            std::cmp::Ordering::Equal => {
                let is_owner = is_home(&self.map, keyspace, tree.partition, self.me);
                if is_owner { Ok(()) } else { Err(Refusal::NoOwner) }
            }
        }
    }

    fn check_copy(
        &self,
        tree: TreeId,
        epoch: MapVersion,
        check: impl FnOnce(&PartitionCopy) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        match (&self.map.layout.owners, self.all.get(&tree)) {
            (Owners::First(_), _) => self.check_by_map(tree, epoch),
            (Owners::Tables(_), Some(copy)) => check(copy),
            (Owners::Tables(_), None) => {
                let known = self.map.owners_of(tree).ok_or(Refusal::IsBehind)?;
                Err(match epoch.cmp(&known.epoch) {
                    std::cmp::Ordering::Less => Refusal::AskerIsBehind,
                    std::cmp::Ordering::Greater => Refusal::IsBehind,
                    std::cmp::Ordering::Equal => Refusal::NoOwner,
                })
            }
        }
    }

    /// Checks whether the node may answer a read of a client whose coordinator has this epoch.
    pub fn check_read(&self, tree: TreeId, epoch: MapVersion) -> Result<(), Refusal> {
        self.check_copy(tree, epoch, |copy| copy.check_read(epoch))
    }

    /// Checks a condition of a write.
    pub fn check(&self, condition: Condition) -> Result<(), Refusal> {
        match condition {
            Condition::Counts(tree, epoch) => self.check_copy(tree, epoch, |copy| copy.check_write(epoch)),
            Condition::Agrees(tree, version) => self.check_agrees(tree, version),
            Condition::Accepts(tree, ticket) => {
                let accepts = self.all.get(&tree).is_some_and(|copy| copy.accepts(ticket));
                if accepts { Ok(()) } else { Err(Refusal::AskerIsBehind) }
            }
            Condition::MayPurge(tree, last_added) => {
                self.check_copy(tree, last_added, |copy| copy.check_purge(last_added))
            }
        }
    }

    fn check_agrees(&self, tree: TreeId, version: OwnersVersion) -> Result<(), Refusal> {
        let known = self.map.owners_of(tree).ok_or(Refusal::IsBehind)?;
        if version != known {
            let is_behind = version.known_since() > self.map.version;
            return Err(if is_behind { Refusal::IsBehind } else { Refusal::AskerIsBehind });
        }
        self.check_copy(tree, version.epoch, PartitionCopy::check_usable)
    }

    /// Whether this node can say that it does not remember a request id, so that the request is new.
    pub fn remembers_requests(&self, tree: TreeId, now: WallMs) -> bool {
        match &self.map.layout.owners {
            Owners::First(_) => true,
            Owners::Tables(_) => self.all.get(&tree).is_some_and(|copy| copy.remembers_requests(now)),
        }
    }

    /// Whether this node has been an owner of the tree ever since this time, or since the keyspace was made.
    pub fn has_counted_since(&self, tree: TreeId, time: WallMs) -> bool {
        match &self.map.layout.owners {
            Owners::First(_) => true,
            Owners::Tables(_) => self.all.get(&tree).is_some_and(|copy| copy.has_counted_since(time)),
        }
    }

    /// What it means if this node, as an owner of the tree, does not remember a request id of this age.
    pub fn request_memory(&self, tree: TreeId, now: WallMs, age: Option<Duration>) -> Memory {
        let owned_for = match &self.map.layout.owners {
            Owners::First(_) => None,
            Owners::Tables(_) => {
                self.all.get(&tree).map_or(Some(Duration::ZERO), |copy| copy.counted_for(now))
            }
        };
        owned_for.map_or(Memory::Whole, |owned_for| Memory::of_new_owner(owned_for, age))
    }

    /// What the node reports about its copy of a partition.
    pub fn report(&self, tree: TreeId) -> CopyReport {
        match (&self.map.layout.owners, self.all.get(&tree)) {
            (Owners::First(_), _) => CopyReport { is_complete: true, ..CopyReport::default() },
            (Owners::Tables(_), None) => CopyReport::default(),
            (Owners::Tables(_), Some(copy)) => CopyReport {
                filled_since: copy.filled_since(),
                synced_in: copy.synced_in(),
                is_complete: copy.is_complete(),
                is_refilled: false,
            },
        }
    }

    /// The map under which jobs write. The rest of the node gets it a moment later.
    pub fn map(&self) -> &Arc<ClusterMap> {
        &self.map
    }

    /// `None` if the keyspace does not have this feed, so that its changes are not listed there.
    pub fn journal_end(&self, keyspace: KeyspaceId, feed: MapVersion) -> Option<Stamp> {
        let is_on = self.map.modes.feeds.get(&keyspace) == Some(&feed);
        is_on.then(|| self.journals.get(&feed).map_or(Stamp(0), |head| head.position))
    }

    /// The partitions of a keyspace that the node owns, but in which it refuses reads.
    pub fn gaps_in(&self, keyspace: KeyspaceId) -> impl Iterator<Item = PartitionId> {
        self.gaps.iter().filter(move |tree| tree.keyspace == keyspace).map(|tree| tree.partition)
    }

    /// Whether the node refuses reads in a partition that it owns.
    pub fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    /// Adds the partition copies in which the node refuses requests to the gaps of their keyspaces.
    pub fn add_gaps(&self, gaps: &mut Gaps) {
        for tree in &self.gaps {
            let gap = Arc::make_mut(gaps.entry(tree.keyspace).or_default());
            gap.unreadable.insert(tree.partition);
            if self.all.get(tree).is_some_and(|copy| copy.check_usable().is_err()) {
                gap.unwritable.insert(tree.partition);
            }
        }
    }

    /// The number of partition copies that the node must still hand on or delete, because it is no owner any more.
    pub fn outdated(&self) -> usize {
        self.outdated.len()
    }
}

#[cfg(test)]
#[path = "partition_copies_tests.rs"]
mod tests;
