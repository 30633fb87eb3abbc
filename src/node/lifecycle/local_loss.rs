//! Ends the lost ranges (`src/storage/upkeep.rs`) of keys that are no records. No other node has these keys.
//!
//! This runs at a start, before anything is loaded, so no structure in memory can disagree with the storage. What can't be read is deleted,
//! and then:
//!
//! | keys | what makes up for them |
//! | --- | --- |
//! | hints and their pointers | anti-entropy, and for a sloppy write the other nodes that have taken it |
//! | outcomes of requests | the other replicas decide for ten minutes whether a request is new |
//! | regions of Merkle trees | they are rebuilt |
//! | entries of a journal | its readers get a gap |
//! | entries of an index | it is built again |
//! | entries of the quarantine | the scrub finds the damage marks again |
//! | pointers to dead records | nothing: these records may never be purged |
//! | the node's own state | nothing: the whole storage must be replaced, see [`own_state_damage`] |
//!
//! A range is forgotten last, so after a crash the next start does all of it again.

use crate::antientropy::forest::Forest;
use crate::antientropy::tree::{REGION_BITS, Region};
use crate::replica::mint::stored_number;
use crate::replica::{index, journal, request_memory};
use crate::ring::layout::ClusterMap;
use crate::storage::schema::{self, Damaged};
use crate::storage::span::{Span, successor};
use crate::storage::upkeep::{LostRange, Upkeep};
use crate::storage::{Batch, Storage, StorageError};
use crate::types::ids::MapVersion;
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;

/// The readers of these parts of the node's state make do without a value whose checksum is wrong.
const DISPENSABLE: [&str; 6] = [
    schema::META_BACKUPS,
    schema::META_CLEAN,
    schema::META_CLUSTER,
    schema::META_PROOFS,
    schema::META_SCRUB,
    schema::META_TRANSFERS,
];

fn part(span: &Span, prefix: &[u8]) -> Option<Span> {
    span.within(Span::of_prefix(prefix).bounds())
}

/// The parts of the lost ranges that have no records. This does not wait for the disk.
pub fn ranges(storage: &dyn Storage) -> Vec<LostRange> {
    let records = Span::of_prefix(&[schema::RECORD_TAG]);
    let lost = storage.upkeep().map(Upkeep::lost).unwrap_or_default().into_iter();
    lost.flat_map(|LostRange { id, span }| span.without(&records).map(move |span| LostRange { id, span }))
        .collect()
}

/// Repeats `work` as long as it meets damaged tables that can be salvaged.
fn salvaging<T>(
    storage: &dyn Storage,
    mut work: impl FnMut() -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    let Some(upkeep) = storage.upkeep() else { return work() };
    loop {
        let before = upkeep.damaged_files();
        match work() {
            // In a running node the compaction may salvage the table first.
            Err(StorageError::Corrupt(_)) if upkeep.salvage()? || upkeep.damaged_files() > before => {}
            result => return result,
        }
    }
}

/// Reads all of the node's own state, and says what is damaged beyond repair. A value of a newer release is no damage.
pub fn own_state_damage(storage: &dyn Storage) -> Result<Option<String>, StorageError> {
    let span = Span::of_prefix(&[schema::META_TAG]);
    let (from, to) = span.bounds();
    let mut damage = None;
    let mut check = |key: &[u8], value: &[u8]| {
        let name = String::from_utf8_lossy(&key[1..]);
        if let Err(why @ (Damaged::Marker | Damaged::Checksum)) = schema::open(key, value)
            && !DISPENSABLE.iter().any(|prefix| name.starts_with(prefix))
        {
            let name = match &*name {
                schema::META_MAP => "the cluster map",
                schema::META_DISK => "its disk id",
                other => other,
            };
            damage = Some(format!("the node's own state is damaged: {name}: {why}"));
        }
        damage.is_none()
    };
    match salvaging(storage, || storage.scan(from, to, false, &mut check)) {
        Ok(()) => Ok(damage),
        Err(StorageError::Lost) => Ok(Some("a part of the node's own state was in a damaged block".into())),
        Err(error @ StorageError::Corrupt(_)) => Ok(Some(error.to_string())),
        Err(error) => Err(error),
    }
}

/// Ends all of the [`ranges`], and returns their number. Fails as [`StorageError::Lost`] if one touches the node's own state.
pub fn mend(storage: &dyn Storage, map: &ClusterMap, now: WallMs) -> Result<usize, StorageError> {
    let Some(upkeep) = storage.upkeep() else { return Ok(0) };
    let mut mended = 0;
    // A salvage on the way can add ranges.
    while let Some(LostRange { id, span }) = ranges(storage).pop() {
        if part(&span, &[schema::META_TAG]).is_some() {
            return Err(StorageError::Lost);
        }
        let loss = Loss { storage, upkeep, span: &span };
        salvaging(storage, || loss.make_up(map, now))?;
        upkeep.forget_lost(id, &span)?;
        mended += 1;
    }
    Ok(mended)
}

struct Loss<'a> {
    storage: &'a dyn Storage,
    upkeep: &'a dyn Upkeep,
    span: &'a Span,
}

impl Loss<'_> {
    fn make_up(&self, map: &ClusterMap, now: WallMs) -> Result<(), StorageError> {
        let touches = |tag| part(self.span, &[tag]).is_some();
        self.delete_where(self.span.clone(), |key| Ok(!self.has(key)?))?;
        if touches(schema::HINT_TAG) {
            self.delete_where(Span::of_prefix(&[schema::STAND_IN_TAG]), |pointer| {
                let Some((target, seq)) = schema::split_stand_in_key(pointer) else { return Ok(true) };
                let hint = schema::hint_key(target, seq);
                Ok(self.span.contains(&hint) && !self.has(&hint)?)
            })?;
        }
        if [schema::OPEN_PACK_TAG, schema::PACK_TAG, schema::REQUEST_TAG].into_iter().any(touches) {
            self.storage.write(&request_memory::loss_batch())?;
        }
        if touches(schema::OPEN_PACK_TAG) {
            // The positions in the open pack must have no holes.
            self.delete_where(Span::of_prefix(&[schema::OPEN_PACK_TAG]), |_| Ok(true))?;
        }
        if touches(schema::REGION_TAG) {
            self.doubt_regions(map)?;
        }
        if part(self.span, &schema::TREE_LOG_PREFIX).is_some() {
            // Nothing else would show that the end of the log is lost. Its regions are rebuilt if their first entry is missing.
            self.delete_where(Span::of_prefix(&schema::TREE_LOG_PREFIX), |_| Ok(true))?;
        }
        if touches(schema::INDEX_TAG) {
            self.storage.write(&index::after_loss(&map.modes, self.span))?;
        }
        map.modes.feeds.values().try_for_each(|feed| self.end_journal(*feed, now))
    }

    fn has(&self, key: &[u8]) -> Result<bool, StorageError> {
        match self.storage.get(key) {
            Err(StorageError::Lost) => Ok(false),
            found => Ok(found?.is_some()),
        }
    }

    /// The first keys that may be left in `rest`, which then begins after them.
    fn next_keys(&self, rest: &mut Span) -> Result<Option<Vec<Vec<u8>>>, StorageError> {
        let keys = if rest.from < rest.to { self.upkeep.remains(rest)? } else { Vec::new() };
        let Some(last) = keys.last() else { return Ok(None) };
        rest.from = successor(last);
        Ok(Some(keys))
    }

    fn delete_where(
        &self,
        mut rest: Span,
        is_doomed: impl Fn(&[u8]) -> Result<bool, StorageError>,
    ) -> Result<(), StorageError> {
        while let Some(keys) = self.next_keys(&mut rest)? {
            let mut batch = Batch::new();
            for key in keys {
                if is_doomed(&key)? {
                    batch.delete(key);
                }
            }
            self.storage.write(&batch)?;
        }
        Ok(())
    }

    /// A region that is not stored counts as empty. So each one that the range may have had is stored as "in doubt".
    fn doubt_regions(&self, map: &ClusterMap) -> Result<(), StorageError> {
        let trees = map.partitions.all().flat_map(|at| map.keyspaces.iter().map(move |of| (at, of.id)));
        for (partition, keyspace) in trees {
            let regions = &schema::region_key(partition, keyspace, 0)[..schema::RANGE_BYTES];
            let records = Span::of_prefix(&schema::range_prefix(partition, keyspace));
            if part(self.span, regions).is_none() || self.upkeep.remains(&records)?.is_empty() {
                continue;
            }
            let doubt = |number| {
                let (first_record, _) = schema::slot_range(partition, keyspace, Region::slots(number));
                Forest::default().before_write(&first_record).filter(|write| self.span.contains(write.key()))
            };
            self.storage.write(&Batch { writes: (0..1 << REGION_BITS).filter_map(doubt).collect() })?;
        }
        Ok(())
    }

    /// Readers notice lost rows by the next row. If none follows, they need one that lies after each position that was used.
    fn end_journal(&self, feed: MapVersion, now: WallMs) -> Result<(), StorageError> {
        let all = journal::span(feed);
        let Some(lost) = self.span.within(all.bounds()) else { return Ok(()) };
        let mut rest = Span { from: lost.to.clone(), to: all.to };
        while let Some(keys) = self.next_keys(&mut rest)? {
            for key in keys {
                if self.has(&key)? {
                    return Ok(());
                }
            }
        }
        // If the bound can't be read, the start fails right after this.
        let bound = Stamp(stored_number(self.storage, schema::META_CLOCK_BOUND).unwrap_or(0));
        self.storage.write(&journal::lost_end(feed, &lost, Stamp::at(now).max(bound)))
    }
}

#[cfg(test)]
#[path = "local_loss_tests.rs"]
mod tests;
