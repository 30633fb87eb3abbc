//! What the writer does to make a new version (`src/replica/mint.rs`), and when other nodes may have it.

use super::blind::Blind;
use super::disks::CHECKED_TWICE_BYTES;
use super::writer::{Writer, mint_cause, storage_cause};
use crate::antientropy::debts::Debt;
use crate::replica::mint::{self, Mint, MintError, Minted};
use crate::replica::stored::{self, LoadError, Previous};
use crate::storage::StorageError;
use crate::types::error::Cause;
use crate::types::limits::SIBLINGS_WARN;
use crate::types::policy::{Conflicts, Durability};
use crate::version::fingerprint::HashedChange;
use crate::version::record::LwwOrder;

impl Writer {
    /// The `lww` version that is stored under a key, if the stamp cache knows it.
    pub(super) fn cached_version(&self, storage_key: &[u8]) -> Option<LwwOrder> {
        self.stamps.lock().get(storage_key)
    }

    /// Makes a new version and writes it. It is not synced yet.
    pub(super) fn mint(&self, write: &Mint) -> Result<Minted, Cause> {
        let bytes = write.payload.bytes();
        if bytes >= CHECKED_TWICE_BYTES && self.storage.check_room(bytes as u64) == Err(StorageError::Full) {
            return Err(self.disk_full());
        }
        let now = self.clock.wall_range();
        // The time limit is checked after the wall clock is read and the minter is locked. So a pause after the check can't
        // give the version a later stamp.
        let minter = || {
            let minter = self.minter.lock();
            if write.is_outdated(self.clock.mono()) { Err(Cause::NotBegun) } else { Ok(minter) }
        };
        // Requests need the minter too, so it is not locked while the record is read.
        let key = &write.storage_key;
        let old = if write.conflicts == Conflicts::Lww && !write.stands_in {
            let cached = self.cached_version(key);
            if cached.is_none()
                && let Some(Blind { ceiling, debt }) = self.blind(key)
            {
                let write = &Mint { above: write.above.max(ceiling), ..write.clone() };
                let minted = mint::mint_onto(None, &mut *minter()?, now, write).map_err(mint_cause)?;
                return self.write_minted(key, minted, Some(debt));
            }
            match stored::previous(&*self.storage, key, cached).map_err(storage_cause)? {
                Previous::Version(stored) => {
                    let minted = mint::mint_above(stored, &mut *minter()?, now.believed, write);
                    return self.write_minted(key, minted, None);
                }
                previous => previous.load(&*self.storage, key).map_err(MintError::from),
            }
        } else {
            mint::replaced_by(&*self.storage, write)
        };
        let minted = match old {
            Ok(old) => mint::mint_onto(old, &mut *minter()?, now, write),
            Err(error) => Err(error),
        };
        match minted {
            Err(MintError::Load(LoadError::Damaged(why))) => self.mint_onto_damaged(why, write),
            Err(error) => Err(mint_cause(error)),
            Ok(minted) => self.write_minted(key, minted, None),
        }
    }

    /// Whether other nodes may have a new version before it is durable here. A crash can take it from this node alone.
    /// Then the node must never give another version the same name.
    ///
    /// A stamp is not used again if it is below a durable bound of the clock. A dot (the name of a sibling) is not used
    /// again if its incarnation is durable, because after a crash the node takes a greater one.
    pub(super) fn may_leave_early(&self, write: &Mint, minted: &Minted) -> bool {
        self.durability == Durability::Always
            && !write.stands_in
            && self.bound.covers(minted.stamp)
            && minted.dot.is_none_or(|dot| dot.actor.incarnation == self.minter.lock().incarnation_at_start())
    }

    pub(super) fn write_minted(
        &self,
        storage_key: &[u8],
        mut minted: Minted,
        debt: Option<Debt>,
    ) -> Result<Minted, Cause> {
        // A fallback stores no record but a hint. It remembers the request together with that hint.
        if let Some(entry) = minted.entry.filter(|_| minted.change.is_some()) {
            self.remember(&[entry], &mut minted.batch);
        }
        let mut batch = std::mem::take(&mut minted.batch);
        let record = minted.change.map(|change| (storage_key, HashedChange::of(storage_key, change)));
        self.write_records(record.as_slice(), Vec::from_iter(debt), &mut batch)
            .inspect_err(|_| self.minter.lock().forget_leases())?;
        if minted.versions > SIBLINGS_WARN {
            self.metrics.many_siblings.inc();
        }
        Ok(minted)
    }
}
