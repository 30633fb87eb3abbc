//! Blind writes: a client's `lww` write that misses the stamp cache is stored without a read, if the data is large.
//!
//! The old record would be needed for two things:
//! - To know that the write wins. It surely does if it is above the ceiling of its key (`src/replica/stamp_ceilings.rs`). The ceilings
//!   begin at the stored bound of the clock, which is above all records by invariant 4 of the writer.
//! - To take the old version out of the Merkle tree. The write leaves that as a debt (`src/antientropy/debts.rs`), which a background
//!   thread pays within seconds. Anti-entropy pays the debts of a tree before it uses the sums.
//!
//! The alternative is to compute the changed leaves anew from all their records. But under random writes all leaves change, so each
//! round of anti-entropy would have to read the stamps of all records. The cost of debts grows only with the number of writes.
//!
//! Invariants, which `src/node/store/tests/offers/blind.rs` checks in a model:
//! 1. A blind write stores and answers the same as one that reads. It may also replace damage that nobody has noticed.
//! 2. When all debts are paid, the trees are exact. A crash loses the debts, and their leaves are rebuilt.
//!
//! Caveats:
//! - A debt that is cancelled or never used is dropped where it is. If it is the last one on some files, writes wait while these are deleted.
//! - The first releases did not keep invariant 4. A record of theirs from a clock that is still ahead may lie above its ceiling.
//!
//! A node writes blindly only if all of this holds. The metric `quoral_repair_blind_writes_total` counts such writes.
//! - The engine is `lsm`, and its files have at least eight times the size of `storage.cache_bytes`.
//! - The disk has 9 GiB free, or 1 GiB more than the size of these files. Files that a compaction has replaced stay until the debts are paid.
//! - The write comes from a client, and its keyspace has no index. Hints, repairs and restores read first.
//! - The write is strict, or this node coordinates the write.
//! - No damage is known near the key, and that part of the Merkle tree is not being rebuilt after a crash.
//! - The background thread keeps up. The debts may take 24 MiB of memory, and each tree may have 1 024 of them.
//!
//! Until the debts are paid, counts such as `quoral_repair_tree_items` include the overwritten records. A node that stops pays debts for
//! a few seconds, and its next start rebuilds the leaves of the others.

use std::sync::Arc;
use std::time::Duration;

use super::writer::Writer;
use super::{Committer, attempt};
use crate::antientropy::debts::{Debt, Payment, QUIET, Replaced};
use crate::antientropy::forest::Forest;
use crate::node::host::env::CommitMode;
use crate::replica::stored;
use crate::storage::{Peeked, Reach, StorageError, schema};
use crate::types::ids::TreeId;
use crate::version::codec;
use crate::version::fingerprint::RecordFingerprint;
use crate::version::hlc::Stamp;
use crate::version::record::Digest;

/// After paying debts for this long, the job gives its thread back and looks again which trees are due.
const STEP: Duration = Duration::from_millis(50);
/// How long a comparison of trees, or a node that stops, pays debts. If some are left at a stop, the next start rebuilds their leaves and
/// the stamp cache.
const PATIENCE: Duration = Duration::from_secs(5);

/// The permission for one blind write.
pub(super) struct Blind {
    /// The version must be above this stamp.
    pub ceiling: Stamp,
    pub debt: Debt,
}

/// Pays the debts that are due, for as long as the node runs.
pub async fn pay_debts(committer: Committer, mode: CommitMode) {
    loop {
        let payer = committer.clone();
        let step = mode.run_apart(move || payer.writer().pay_due());
        match step.await {
            Some(true) => tokio::task::yield_now().await,
            Some(false) => tokio::time::sleep(QUIET / 2).await,
            None => return,
        }
    }
}

impl Committer {
    /// Makes the sums of these trees exact for all writes so far, unless the disk is too slow for that.
    pub fn pay_debts_of(&self, trees: impl IntoIterator<Item = TreeId>) {
        self.writer().pay(trees, PATIENCE);
    }

    pub(super) fn pay_all_debts(&self) {
        self.pay_debts_of(self.with_forest(Forest::tree_ids));
    }
}

impl Writer {
    /// `None` if the record must be read. Nothing else may write the key before the blind write.
    pub(super) fn blind(&self, storage_key: &[u8]) -> Option<Blind> {
        let replaced = self.storage.defer_peek(storage_key)?;
        let (_, keyspace) = schema::split_range(storage_key)?;
        // An index reads the old record anyway. A record that waits to be healed must not be replaced.
        if self.map.borrow().modes.is_indexed(keyspace)
            || self.damaged.may_include(storage_key)
            || !attempt::lock(&self.forest).ok()?.may_owe(storage_key)
        {
            return None;
        }
        let ceiling = self.ceilings.lock().of(storage_key)?;
        Some(Blind { ceiling, debt: Debt { storage_key: storage_key.into(), replaced } })
    }

    /// Returns whether any debts were due.
    fn pay_due(&self) -> bool {
        let due = self.forest.lock().debts().due(self.clock.mono());
        self.pay(due.iter().copied(), STEP);
        !due.is_empty()
    }

    /// Pays the debts of one tree after the other, and stops between two trees when `within` has passed.
    fn pay(&self, trees: impl IntoIterator<Item = TreeId>, within: Duration) {
        let until = self.clock.mono() + within;
        for tree in trees {
            let debts = self.forest.lock().debts().of(tree);
            if debts.is_empty() {
                continue;
            }
            // The payments outlive the lock, because to drop the last debt on a file deletes that file.
            let payments = read_replaced(debts);
            if payments.iter().any(|payment| payment.replaced == Replaced::Unreadable) {
                tracing::warn!(
                    ?tree,
                    "an overwritten record can't be read, so a part of its Merkle tree is rebuilt"
                );
            }
            let now = self.clock.mono();
            self.forest.lock().pay(now, tree, &payments);
            if now >= until {
                return;
            }
        }
    }
}

/// Neighbouring keys share their filters and blocks. The first pass does not wait, and so lets Linux read many blocks at once.
pub(super) fn read_replaced(mut debts: Vec<Arc<Debt>>) -> Vec<Payment> {
    debts.sort_by(|left, right| left.storage_key.cmp(&right.storage_key));
    let mut payments = Vec::with_capacity(debts.len());
    for reach in [Reach::Memory, Reach::Disk] {
        for debt in std::mem::take(&mut debts) {
            match (debt.replaced)(&debt.storage_key, reach) {
                Err(StorageError::NotCached) if reach == Reach::Memory => debts.push(debt),
                found => payments.push(Payment { replaced: replaced_of(&debt.storage_key, found), debt }),
            }
        }
    }
    payments
}

fn replaced_of(storage_key: &[u8], found: Result<Option<Peeked>, StorageError>) -> Replaced {
    let digest = match found {
        Ok(None) => return Replaced::Nothing,
        Ok(Some(Peeked::Head(head))) => codec::order_of_head(&head).map(Digest::of_lww),
        Ok(Some(Peeked::Value(value))) => {
            stored::decode(storage_key, &value).ok().map(|old| old.record.digest())
        }
        Err(_) => None,
    };
    digest.map_or(Replaced::Unreadable, |digest| Replaced::Record(RecordFingerprint::of(storage_key, digest)))
}
