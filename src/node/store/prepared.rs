//! The one way in which a batch of votes reaches the storage. Its records are read, decided and hashed before the node's lock is taken.

use parking_lot::MutexGuard;

use super::writer::Writer;
use crate::antientropy::debts::Debt;
use crate::replica::requests::RememberedRequest;
use crate::storage::Batch;
use crate::types::error::Cause;
use crate::version::fingerprint::HashedChange;

/// What the votes of a batch write.
pub(super) struct Prepared<'a> {
    pub batch: Batch,
    /// The records that `batch` replaces, by their storage keys.
    pub records: Vec<(&'a [u8], HashedChange)>,
    /// One for each of these records that is written blindly.
    pub debts: Vec<Debt>,
    /// The request ids and stamps that this node must remember from now on. They are not in `batch` yet.
    pub outcomes: Vec<RememberedRequest>,
}

impl Prepared<'_> {
    pub fn for_records(count: usize) -> Self {
        let batch = Batch { writes: Vec::with_capacity(count + 1) };
        Prepared { batch, records: Vec::with_capacity(count), debts: Vec::new(), outcomes: Vec::new() }
    }
}

impl Writer {
    /// Writes the batch with its entries of journals and indexes, and its marks of trees. Returns the lock [`Writer::order`], under
    /// which the caller may bring its state in memory up to date.
    pub(super) fn write_prepared(&self, prepared: Prepared<'_>) -> Result<MutexGuard<'_, ()>, Cause> {
        let Prepared { mut batch, records, debts, outcomes } = prepared;
        let in_order = self.order.lock();
        if !outcomes.is_empty() {
            self.remember(&outcomes, &mut batch);
        }
        if !batch.is_empty() {
            self.write_records(&records, debts, &mut batch)?;
        }
        Ok(in_order)
    }
}
