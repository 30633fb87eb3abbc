//! What the forest writes to the storage, and how a start reads it.
//!
//! A region is stored with its sums, as "in doubt", or with a base that the log continues (`change_log.rs`). Before the first write to a
//! region with stored sums, one of the other two takes their place. Some time later the new sums are stored ([`Forest::store`]). After a
//! crash the storage has the first few of the unsynced batches. So if the stored region has sums, no later write to its records has survived.
//! A clean stop stores all sums, except those that have left out a damaged record.
//!
//! After a crash, a region in doubt is rebuilt from its records, which lie side by side. Ordinary writes put only small regions in doubt,
//! so a start reads at most about [`LOGGED_FROM`] records for each recent write, or one leaf for a blind write whose debt was open.

use std::ops::Bound;
use std::time::Duration;

use super::{Forest, Unstored, split};
use crate::antientropy::change_log::{self, Bases, Change, Replayed, Rows};
use crate::antientropy::debts::Debt;
use crate::antientropy::stored_region::{self, Base, StoredRegion};
use crate::antientropy::tree::{REGION_BITS, Region, TreeNode};
use crate::storage::{Batch, Storage, StorageError, Write, schema};
use crate::types::ids::TreeId;
use crate::types::time::Mono;
use crate::version::fingerprint::HashedChange;

/// The changes of a region are logged if it has this many records. A smaller one is quickly rebuilt.
pub const LOGGED_FROM: u64 = 16;
/// How long after its first change the sums of a region are stored. Many writes then need only one mark and one store.
pub const STORE_AFTER: Duration = Duration::from_secs(60);
/// If regions wait for longer than this, they are stored without rests, so that the log stays short.
const STORE_WITHIN: Duration = Duration::from_secs(300);

/// What [`Forest::before_writes`] has added to a batch.
#[must_use]
pub struct Announced {
    /// The regions that get a base.
    based: Vec<(TreeId, u8)>,
    has_entry: bool,
}

impl Forest {
    /// Reads all stored regions and their log at a start of the node. Regions in doubt must be rebuilt.
    pub fn load(storage: &dyn Storage) -> Result<Forest, StorageError> {
        let mut forest = Forest::default();
        let mut bases = Bases::new();
        let from = [schema::REGION_TAG];
        storage.scan(
            Bound::Included(&from),
            Bound::Excluded(&schema::TREE_LOG_PREFIX),
            false,
            &mut |key, value| {
                let Some((partition, keyspace, number)) = schema::split_region_key(key) else { return true };
                if number >> REGION_BITS > 0 {
                    // The key is damaged, because no tree has such a region.
                    return true;
                }
                let tree_id = TreeId { partition, keyspace };
                match StoredRegion::read(key, value) {
                    StoredRegion::Whole(region) => *forest.region_mut(tree_id, number) = region,
                    StoredRegion::InDoubt => forest.doubt(tree_id, number),
                    StoredRegion::Logged(base) => drop(bases.insert((tree_id, number), base)),
                }
                true
            },
        )?;
        let Replayed { positions, intact } = change_log::replay(storage, &mut bases)?;
        for ((tree_id, number), base) in bases {
            forest.in_doubt.insert(tree_id, number);
            forest.logged.insert(tree_id, number);
            *forest.region_mut(tree_id, number) = base.region;
            if !intact.contains(&base.since) {
                forest.in_rebuild.insert((tree_id, number));
            } else if base.owed.is_empty() {
                forest.to_store.push_back(Unstored {
                    since: Mono(0),
                    position: positions.start,
                    tree_id,
                    number,
                });
            } else {
                forest.in_rebuild.insert((tree_id, number));
                let leaves = base.owed.into_iter().map(TreeNode::leaf_of).collect();
                forest.owed_leaves.insert((tree_id, number), leaves);
            }
        }
        forest.log = positions;
        forest.check_invariants();
        Ok(forest)
    }

    /// The write that marks the region of a record as "in doubt". It must come before a write to the record under `storage_key` for
    /// which [`Forest::before_writes`] is not used. `None` if the region is marked already.
    pub fn before_write(&self, storage_key: &[u8]) -> Option<Write> {
        let (tree_id, slot) = split(storage_key)?;
        self.mark(tree_id, Region::of_slot(slot))
    }

    pub(super) fn mark(&self, tree_id: TreeId, number: u8) -> Option<Write> {
        let is_marked = self.in_doubt.contains(tree_id, number) && !self.logged.contains(tree_id, number);
        (!is_marked).then(|| StoredRegion::InDoubt.write(tree_id, number))
    }

    /// Adds to a batch what a start after a crash must know of its records, and of the debts of the blind ones.
    pub fn before_writes(
        &self,
        records: &[(&[u8], HashedChange)],
        debts: &[Debt],
        batch: &mut Batch,
    ) -> Announced {
        let changes = records.iter().map(|(storage_key, change)| {
            (*storage_key, Change::of(change.before, change.after.map(|(_, fingerprint)| fingerprint)))
        });
        let mut based = Vec::new();
        let mut rows = Rows::default();
        for (storage_key, change) in
            changes.chain(debts.iter().map(|debt| (&*debt.storage_key, Change::Owed)))
        {
            let Some((tree_id, slot)) = split(storage_key) else { continue };
            let number = Region::of_slot(slot);
            let mut is_logged = self.logged.contains(tree_id, number) || based.contains(&(tree_id, number));
            if !is_logged && !self.in_doubt.contains(tree_id, number) {
                let region = self.trees.get(&tree_id).and_then(|tree| tree.region(number));
                let is_large = region.is_some_and(|region| region.items() >= LOGGED_FROM);
                let base = if is_large { self.base(tree_id, number, self.log.end) } else { None };
                is_logged = base.is_some();
                if is_logged {
                    based.push((tree_id, number));
                }
                batch.writes.insert(
                    0,
                    base.map_or(StoredRegion::InDoubt, StoredRegion::Logged).write(tree_id, number),
                );
            }
            if is_logged {
                rows.push(tree_id, slot, change);
            }
        }
        if !rows.is_empty() {
            batch.writes.push(rows.write(self.log.end));
        }
        Announced { based, has_entry: !rows.is_empty() }
    }

    /// Notes that the batch of [`Forest::before_writes`] was written. Call this after [`Forest::written`] for each of its records.
    pub fn after_writes(&mut self, announced: Announced) {
        for (tree_id, number) in announced.based {
            self.logged.insert(tree_id, number);
        }
        self.log.end += u64::from(announced.has_entry);
    }

    /// `None` if the region must not be logged.
    fn base(&self, tree_id: TreeId, number: u8, since: u64) -> Option<Base> {
        if self.with_damage.contains(&(tree_id, number)) {
            return None;
        }
        let region = self.trees.get(&tree_id)?.region(number)?.clone();
        Some(Base { region, owed: self.debts.slots_in(tree_id, number).collect(), since })
    }

    /// A logged region with debts gets a new base when it is due. Under blind writes it always has some.
    fn next_base(&self, tree_id: TreeId, number: u8, since: u64) -> Option<Base> {
        let goes_on = self.logged.contains(tree_id, number) && self.debts.are_in(tree_id, number);
        if goes_on { self.base(tree_id, number, since) } else { None }
    }

    /// Whether a store of this many regions has two entries of the log: the payments, and an empty one at which new bases begin.
    fn stores_entries(&self, count: usize) -> bool {
        self.logged.len() > 0 && (count > 0 || !self.payments.is_empty())
    }

    /// A batch that logs the payments of debts, and stores the sums of up to `most` regions whose first change since the last store was at
    /// `before` or earlier. Also returns the number of regions in the batch.
    pub fn store(&self, before: Mono, most: usize) -> (Batch, usize) {
        let mut batch = Batch::new();
        let count = self.to_store.iter().take(most).take_while(|unstored| unstored.since <= before).count();
        if self.stores_entries(count) {
            batch.writes.extend([self.payments.write(self.log.end), Rows::default().write(self.log.end + 1)]);
        }
        for &Unstored { tree_id, number, .. } in self.to_store.iter().take(count) {
            let region = self.trees.get(&tree_id).and_then(|tree| tree.region(number));
            match region.filter(|region| !region.is_empty()) {
                // The next start would take these sums for exact.
                _ if !self.is_exact(tree_id, number) => {
                    let base = self.next_base(tree_id, number, self.log.end + 1);
                    batch.writes.push(
                        base.map_or(StoredRegion::InDoubt, StoredRegion::Logged).write(tree_id, number),
                    );
                }
                Some(region) => batch.writes.push(StoredRegion::Whole(region.clone()).write(tree_id, number)),
                None => batch.delete(stored_region::key_of(tree_id, number)),
            }
        }
        (batch, count)
    }

    /// Notes that the batch of [`Forest::store`] was written. `count` is the number of regions in that batch.
    pub fn stored(&mut self, count: usize) {
        let position = self.log.end + 1;
        if self.stores_entries(count) {
            self.log.end += 2;
        }
        self.payments = Rows::default();
        let stored: Vec<Unstored> = self.to_store.drain(..count).collect();
        for Unstored { since, tree_id, number, .. } in stored {
            if self.next_base(tree_id, number, position).is_some() {
                self.to_store.push_back(Unstored { since: since + STORE_AFTER, position, tree_id, number });
            } else {
                self.in_doubt.remove(tree_id, number);
                self.logged.remove(tree_id, number);
            }
        }
        self.check_invariants();
    }

    /// The first position of the log that a region in `to_store` may need. A second crash rebuilds the others as a whole.
    fn first_needed(&self) -> u64 {
        self.to_store.front().map_or(self.log.end, |unstored| unstored.position)
    }

    /// A batch that deletes up to `most` entries of the log that are not needed any more.
    pub fn trim(&self, most: usize) -> Batch {
        let mut batch = Batch::new();
        for position in (self.log.start..self.first_needed()).take(most) {
            batch.delete(change_log::key_of(position));
        }
        batch
    }

    /// Notes that the batch of [`Forest::trim`] was written.
    pub fn trimmed(&mut self, batch: &Batch) {
        self.log.start += batch.writes.len() as u64;
    }

    /// Whether the log is longer than it should be, so that the next store and trim must follow soon.
    pub fn is_log_behind(&self, now: Mono) -> bool {
        let is_overdue = self.to_store.front().is_some_and(|unstored| unstored.since + STORE_WITHIN < now);
        self.log.start < self.first_needed() || (is_overdue && !self.log.is_empty())
    }
}
