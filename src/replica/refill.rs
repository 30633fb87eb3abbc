//! Refills a node that lost its disk: what the node must not do before its data is back, and how far it is.
//!
//! The node starts with an empty data directory, under a node id that the other nodes know with another disk.
//! The other nodes say so in their greeting (`hello`), when they admit the node to the cluster. From then on
//! the node is *refilled*, also after restarts: it copies its records from the other home replicas. If a
//! write was completed with `w` acknowledgements, and one of them came from the lost disk, the write is still
//! on `w - 1` other nodes.
//!
//! Rules:
//! 1. The node stores and acknowledges writes as soon as it is admitted. But its copy of a tree (one keyspace
//!    in one partition) is used for reads only when that tree is *back*. Until then the next replica is asked
//!    instead. With `r + w > n` a read still finds every write (G2): the `r` replicas that it asks and the
//!    `w - 1` replicas that have the write are all among the `n - 1` others, so at least one replica is in
//!    both groups.
//! 2. A tree is back when the node has taken all records of every other home replica, as they were at some
//!    time after the node was admitted. No record is too new for that. The node waits for a replica that is
//!    away, because that replica may have records that no other node has.
//!    To save work, the records of one replica are received in pages first (`src/rebalance/mod.rs`). Until that has
//!    ended, the tree is *held back*: it is compared with no other replica.
//! 3. Until a tree is back, the node agrees to no purge of the tree's tombstones, and leads none (known
//!    failure F05).
//! 4. A new `lww` write needs a greater stamp than every write that was completed with an acknowledgement
//!    from the lost disk. The node does not know those stamps. But each replica sets its clock forward to
//!    every stamp that it stores or consents to. So the new write must have a greater stamp than the clocks that all other
//!    home replicas had when they greeted this node. While one of these clocks is not known, the write is
//!    refused.
//! 5. The node has forgotten which request ids it has seen. For ten minutes after its admission it can't say
//!    that a request is new, unless the client says that the id was made after the admission.
//! 6. The node has forgotten how it voted on versions of the cluster map. If the lost disk had version `k`,
//!    it voted on versions up to `k + 1`. More than half of the voters had accepted version `k`, so they had
//!    version `k - 1` or a later one. More than half of the other voters admit this node, so at least one of
//!    them has version `k - 1` or a later one. Hence the node does not vote on the next two versions above
//!    the newest that these members have. It asks for map versions that change nothing, until those two are
//!    passed. In a cluster of two every decision needs the other member, which remembers its votes. So there
//!    the node votes at once.
//! 7. The refill ends only with a map that has all keyspaces which the lost disk knew. That is certain when
//!    the map has reached the last version on which the lost disk may have voted, or when it is at least as
//!    new as the maps of all other members.
//! 8. A comparison counts only if it began after the open puts of all other home replicas had ended, because such a put may count
//!    on the lost disk. With the records, the node copies the firm consents of a replica (`src/node/peers/consents.rs`).
//!
//! Caveats: data that was on no other disk is lost. Hints that the lost disk kept for other nodes are lost
//! too, and anti-entropy repairs those writes. The node's new versions get names (dots) with a new
//! incarnation, so no name is used twice (known failure F10).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::stored::LoadError;
use crate::canary::{self, Canary};
use crate::quorum::recall::Memory;
use crate::ring::layout::ClusterMap;
use crate::ring::preflist::homes;
use crate::storage::{Batch, Storage, schema};
use crate::types::ids::{KeyspaceId, MapVersion, NodeId, PartitionId, TreeId};
use crate::types::time::{Mono, WallMs};
use crate::version::hlc::Stamp;

/// After a peer has refused a read because it is refilled, it is asked last for this long.
const ASKED_LAST: Duration = Duration::from_millis(500);
/// The lost disk may have voted on this many map versions above the newest that the peers have (rule 6).
const VOTES_AHEAD: u64 = 2;

/// The error text for a read that this node refuses because its data is not back yet.
pub const REFILLING: &str = "this node is being refilled, and has not got this back yet";
/// The error text for a new write that this node refuses because it lost its disk and does not know yet which
/// stamp the write needs.
pub const NOT_HEARD: &str = "this node is being refilled, and has not yet heard from all other home replicas";

/// The state of a refill, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StoredRefill {
    /// When the refill began. From then on the node stores all writes that it receives.
    since: WallMs,
    /// The last map version on which the lost disk may have voted.
    barrier: MapVersion,
    /// Whether the refill has ended.
    is_over: bool,
    /// The trees whose records are complete again on this node.
    done: BTreeMap<KeyspaceId, BTreeSet<PartitionId>>,
}

/// What another node (a peer) said when it greeted this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Heard {
    /// The newest map version that the peer has named.
    map: MapVersion,
    /// The clock of the peer when it first greeted this node after this start.
    clock: Stamp,
}

#[derive(Debug, Default)]
struct State {
    /// Whether a peer has said that this node had another disk before.
    is_told: bool,
    stored: Option<StoredRefill>,
    heard: BTreeMap<NodeId, Heard>,
    /// For each tree that is not complete yet: the peers from which this node has already copied all records.
    taken: BTreeMap<TreeId, BTreeSet<NodeId>>,
    /// The trees that are not complete yet and may be compared with those of other replicas. All other incomplete
    /// trees are held back.
    compared: BTreeSet<TreeId>,
    records: u64,
    /// Whether the cluster map has failed to reach the barrier, although all voters ran.
    is_vote_given_up: bool,
}

/// What a node that lost its disk must do with a new write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fresh {
    /// The node treats the write like any other.
    Take,
    /// The node must give the write a greater stamp than this one.
    Above(Stamp),
    /// The node refuses the write, because it does not know yet which stamp the write needs.
    NotYet,
}

/// How far the refill of a node is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RefillView {
    /// The number of trees that the node must have.
    pub trees: u64,
    /// The number of trees whose records are complete again.
    pub done: u64,
    /// The number of records received since the node was started.
    pub records: u64,
    /// The peers from which this node has not copied all records yet.
    pub waits_for: BTreeSet<NodeId>,
}

/// The refill of this node: whether there is one, and how far it is.
#[derive(Debug, Default)]
pub struct Refill {
    state: Mutex<State>,
    /// Whether the refill is going on. This is a copy of what the state says. Every request reads it, so it
    /// must need no lock.
    is_filling: AtomicBool,
    /// When each peer last refused a read because that peer had lost its own disk and did not have its data
    /// back yet.
    others: Mutex<BTreeMap<NodeId, Mono>>,
}

/// The home replicas of a tree. The list is empty if the map does not have the keyspace.
fn homes_of(map: &ClusterMap, tree_id: TreeId) -> Vec<NodeId> {
    map.keyspace_by_id(tree_id.keyspace).map(|known| homes(map, known, tree_id.partition)).unwrap_or_default()
}

/// All trees that the node `me` must have according to the map.
fn all_trees(map: &ClusterMap, me: NodeId) -> impl Iterator<Item = TreeId> {
    map.keyspaces.iter().flat_map(move |keyspace| {
        let mine = map.partitions.all().filter(move |at| homes(map, keyspace, *at).contains(&me));
        mine.map(|partition| TreeId { partition, keyspace: keyspace.id })
    })
}

fn batch_of(stored: &StoredRefill) -> Batch {
    let key = schema::meta_key(schema::META_REFILL);
    // Encoding can't fail: a Vec grows as needed, and serializing the state never returns an error.
    let body = postcard::to_extend(stored, Vec::new()).expect("a Vec takes it");
    let mut batch = Batch::new();
    batch.put(key.clone(), schema::seal(&key, &body));
    batch
}

impl State {
    fn is_filling(&self) -> bool {
        match &self.stored {
            Some(stored) => !stored.is_over,
            None => self.is_told,
        }
    }

    fn is_done(&self, tree_id: TreeId) -> bool {
        let done = self.stored.as_ref().and_then(|stored| stored.done.get(&tree_id.keyspace));
        done.is_some_and(|done| done.contains(&tree_id.partition))
    }

    fn lacks(&self, tree_id: TreeId) -> bool {
        self.is_filling() && !self.is_done(tree_id)
    }

    /// Whether the cluster map has all keyspaces that the lost disk knew.
    fn is_map_new_enough(&self, map: &ClusterMap, me: NodeId) -> bool {
        let Some(stored) = &self.stored else { return false };
        let mut others = map.layout.members.iter().filter(|member| member.id != me);
        map.version >= stored.barrier
            || others.all(|other| self.heard.get(&other.id).is_some_and(|heard| heard.map <= map.version))
    }
}

impl Refill {
    /// Reads the stored state of the refill.
    pub fn load(storage: &dyn Storage) -> Result<Refill, LoadError> {
        let key = schema::meta_key(schema::META_REFILL);
        let damaged = |problem: String| LoadError::Damaged(format!("how far it is refilled: {problem}"));
        let stored = match storage.get(&key)? {
            None => None,
            Some(value) => {
                let body = schema::open(&key, &value).map_err(|bad| damaged(bad.to_string()))?;
                Some(postcard::from_bytes::<StoredRefill>(body).map_err(|bad| damaged(bad.to_string()))?)
            }
        };
        let state = State { stored, ..State::default() };
        let refill = Refill { is_filling: AtomicBool::new(state.is_filling()), ..Refill::default() };
        *refill.state.lock() = state;
        Ok(refill)
    }

    /// Notes what a peer said when it greeted this node. `replaced` says that the peer knew another disk of
    /// this node. Returns whether this node must be refilled.
    pub fn heard(&self, peer: NodeId, replaced: bool, map: MapVersion, clock: Stamp) -> bool {
        let mut state = self.state.lock();
        let heard = state.heard.entry(peer).or_insert(Heard { map, clock });
        heard.map = heard.map.max(map);
        if replaced && state.stored.is_none() && !state.is_told {
            state.is_told = true;
            tracing::warn!(
                target: "quoral::replica::refill",
                by = %peer,
                "this data directory replaces one that is lost: it is refilled"
            );
        }
        let is_filling = state.is_filling();
        self.is_filling.store(is_filling, Ordering::Release);
        is_filling
    }

    /// Forgets an earlier refill, because the disk has lost data since and must be refilled again. Returns
    /// the batch that deletes the stored state.
    pub fn begin_incarnation(&self) -> Batch {
        let mut state = self.state.lock();
        let heard = std::mem::take(&mut state.heard);
        *state = State { heard, is_told: true, ..State::default() };
        self.is_filling.store(true, Ordering::Release);
        drop(state);
        let mut batch = Batch::new();
        batch.delete(schema::meta_key(schema::META_REFILL));
        batch
    }

    /// Begins the refill if a peer has said that this node lost a disk, and the refill has not begun yet.
    /// Returns the batch that stores the beginning. The batch must be written before the node answers any
    /// request.
    pub fn begin(&self, now: WallMs) -> Option<Batch> {
        let mut state = self.state.lock();
        if !state.is_told || state.stored.is_some() {
            return None;
        }
        let newest = state.heard.values().map(|heard| heard.map.0).max().unwrap_or(0);
        let barrier = MapVersion(newest.saturating_add(VOTES_AHEAD));
        let stored = StoredRefill { since: now, barrier, is_over: false, done: BTreeMap::new() };
        let batch = batch_of(&stored);
        state.stored = Some(stored);
        Some(batch)
    }

    /// Whether the refill of this node has begun and not ended.
    pub fn is_filling(&self) -> bool {
        self.is_filling.load(Ordering::Acquire)
    }

    /// Whether this node still lacks records of a tree. Then it must not use its copy for reads and purges.
    pub fn lacks(&self, tree_id: TreeId) -> bool {
        self.is_filling() && self.state.lock().lacks(tree_id) && !canary::is_on(Canary::LostDiskAnswers)
    }

    /// Whether this node still lacks records of the tree that covers a storage key. Then it must not use its
    /// copy for reads and purges.
    pub fn lacks_range(&self, range: Option<(PartitionId, KeyspaceId)>) -> bool {
        range.is_some_and(|(partition, keyspace)| self.lacks(TreeId { partition, keyspace }))
    }

    /// The stamp that new `lww` versions in a tree must exceed, because the lost disk may have acknowledged writes
    /// up to it. `None` if this node does not know it yet.
    pub fn least_stamp(&self, map: &ClusterMap, me: NodeId, tree_id: TreeId) -> Option<Stamp> {
        match self.judge(tree_id, &homes_of(map, tree_id), me) {
            Fresh::Take => Some(Stamp::default()),
            Fresh::Above(stamp) => Some(stamp),
            Fresh::NotYet => None,
        }
    }

    /// Decides what this node must do with a new `lww` write in a tree with these home replicas.
    pub fn judge(&self, tree_id: TreeId, homes: &[NodeId], me: NodeId) -> Fresh {
        if !self.is_filling() {
            return Fresh::Take;
        }
        let state = self.state.lock();
        if !state.lacks(tree_id) {
            return Fresh::Take;
        }
        let mut floor = Stamp::default();
        for home in homes.iter().filter(|home| **home != me) {
            match state.heard.get(home) {
                Some(heard) => floor = floor.max(heard.clock),
                None => return Fresh::NotYet,
            }
        }
        Fresh::Above(floor)
    }

    /// What this node can say about a request id that it does not remember (rule 5). `age` is that of the id, if it is known.
    pub fn memory(&self, now: WallMs, age: Option<Duration>) -> Memory {
        self.memory_at(now)(age)
    }

    /// Returns a function that does the same as [`Refill::memory`] for any age, and takes no lock.
    pub fn memory_at(&self, now: WallMs) -> impl Fn(Option<Duration>) -> Memory + use<> {
        let state = self.state.lock();
        let lost_at = state.stored.as_ref().map(|stored| stored.since);
        let is_told = state.is_told;
        move |age| match lost_at {
            Some(at) => Memory::after_loss(Duration::from_millis(now.0.saturating_sub(at.0)), age),
            None if is_told => Memory::Lost,
            None => Memory::Whole,
        }
    }

    /// Says whether this node must not vote on the map version `asked`, because it may have voted on it with
    /// the lost disk. If so, returns the last version on which it must not vote.
    pub fn abstains(&self, asked: MapVersion, members: usize) -> Option<MapVersion> {
        let state = self.state.lock();
        let barrier = match &state.stored {
            Some(stored) => stored.barrier,
            None if state.is_told => MapVersion(u64::MAX),
            None => return None,
        };
        (asked <= barrier && members > 2).then_some(barrier)
    }

    /// The map version that the cluster must reach before the refill can end. From then on this node votes
    /// again, and the map has all keyspaces that the lost disk knew.
    pub fn barrier(&self) -> Option<MapVersion> {
        self.state.lock().stored.as_ref().map(|stored| stored.barrier)
    }

    /// Notes that the barrier can't be reached. The node goes on abstaining, but it does not wait for its vote to be ready.
    pub fn give_up_vote(&self) {
        self.state.lock().is_vote_given_up = true;
    }

    /// See [`Refill::give_up_vote`].
    pub fn is_vote_given_up(&self) -> bool {
        self.state.lock().is_vote_given_up
    }

    /// Whether a tree must not be compared with those of other replicas now, because this node still receives its
    /// records in pages. The comparison would bring the same records one by one.
    pub fn is_held_back(&self, tree_id: TreeId) -> bool {
        if !self.is_filling() {
            return false;
        }
        let state = self.state.lock();
        state.lacks(tree_id) && !state.compared.contains(&tree_id)
    }

    /// Says whether a tree is held back from comparisons. At first all trees of a lost disk are.
    pub fn hold_back(&self, tree_id: TreeId, is_held_back: bool) {
        let mut state = self.state.lock();
        match is_held_back {
            true => drop(state.compared.remove(&tree_id)),
            false => drop(state.compared.insert(tree_id)),
        }
    }

    /// The trees whose records are not complete on this node, each with its other home replicas. Leaves out trees
    /// that have none.
    pub fn lacking(&self, map: &ClusterMap, me: NodeId) -> Vec<(TreeId, Vec<NodeId>)> {
        let state = self.state.lock();
        let others = |tree_id| -> Vec<NodeId> {
            homes_of(map, tree_id).into_iter().filter(|home| *home != me).collect()
        };
        let lacking = all_trees(map, me).filter(|tree_id| state.lacks(*tree_id));
        lacking.map(|tree_id| (tree_id, others(tree_id))).filter(|(_, others)| !others.is_empty()).collect()
    }

    /// Whether this node must still copy the records that a peer has of a tree.
    pub fn wants(&self, peer: NodeId, tree_id: TreeId) -> bool {
        let state = self.state.lock();
        state.lacks(tree_id) && state.taken.get(&tree_id).is_none_or(|peers| !peers.contains(&peer))
    }

    /// Notes that this node has copied all records that a peer has of these trees. If a tree is complete now,
    /// or the refill has ended, returns the batch that stores this.
    pub fn taken(&self, peer: NodeId, tree_ids: &[TreeId], map: &ClusterMap, me: NodeId) -> Option<Batch> {
        assert!(peer != me || tree_ids.is_empty(), "a lost disk would be refilled from itself");
        let mut state = self.state.lock();
        if !state.is_filling() {
            return None;
        }
        for tree_id in tree_ids {
            state.taken.entry(*tree_id).or_default().insert(peer);
        }
        let is_back = |state: &State, tree_id: TreeId| {
            let mut others = homes_of(map, tree_id).into_iter().filter(|home| *home != me);
            let taken = state.taken.get(&tree_id);
            others.all(|home| taken.is_some_and(|peers| peers.contains(&home)))
        };
        let lacking: Vec<TreeId> = all_trees(map, me).filter(|tree_id| !state.is_done(*tree_id)).collect();
        let (back, rest): (Vec<TreeId>, Vec<TreeId>) =
            lacking.into_iter().partition(|tree_id| is_back(&state, *tree_id));
        let is_over = rest.is_empty() && state.is_map_new_enough(map, me);
        for tree_id in &back {
            state.taken.remove(tree_id);
            state.compared.remove(tree_id);
        }
        let stored = state.stored.as_mut()?;
        for tree_id in &back {
            stored.done.entry(tree_id.keyspace).or_default().insert(tree_id.partition);
        }
        if is_over {
            stored.is_over = true;
            stored.done.clear();
        }
        let batch = (is_over || !back.is_empty()).then(|| batch_of(stored));
        let is_filling = state.is_filling();
        drop(state);
        self.is_filling.store(is_filling, Ordering::Release);
        batch
    }

    /// Forgets with which peers the incomplete trees were compared (rule 8).
    pub fn compare_again(&self) {
        self.state.lock().taken.clear();
    }

    /// Counts records that this node has received for its refill.
    pub fn count(&self, records: u64) {
        self.state.lock().records += records;
    }

    /// The peers that had a newer cluster map than this version when they greeted this node.
    pub fn greeted_above(&self, version: MapVersion) -> Vec<NodeId> {
        let state = self.state.lock();
        state.heard.iter().filter(|(_, heard)| heard.map > version).map(|(peer, _)| *peer).collect()
    }

    /// Notes that a peer refused a read because that peer does not have its own data back yet.
    pub fn refused_by(&self, peer: NodeId, now: Mono) {
        self.others.lock().insert(peer, now);
    }

    /// Whether a peer has refused a read a short time ago because it does not have its data back. Such a peer
    /// is asked last.
    pub fn is_asked_last(&self, peer: NodeId, now: Mono) -> bool {
        self.others.lock().get(&peer).is_some_and(|at| now < *at + ASKED_LAST)
    }
}

mod progress;

#[cfg(test)]
#[path = "refill_tests.rs"]
mod tests;
