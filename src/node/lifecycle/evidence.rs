//! The time by which the other nodes notice that a data directory is an older copy (`src/ring/disks.rs`).
//!
//! It is the bound of this node's clock when the directory was last used. The peers compare it with what the node has told them
//! earlier. It is kept until the directory is admitted again, because the clock goes on at each refused start.
//!
//! Caveat: an old copy goes unnoticed in these cases:
//! - It was taken in the last seconds before the node stopped.
//! - None of the running nodes has met the node since the copy was made.
//! - It was taken while the node ran, and after the node had stopped, all other nodes were killed instead of being shut down cleanly.
//! - The node is started twice on it, and either the nodes that saw it run on the newer data are down, or it has `durability = "interval"`.

use crate::replica::mint::stored_number;
use crate::replica::stored::LoadError;
use crate::storage::{Batch, Storage, schema};
use crate::types::policy::Durability;
use crate::version::hlc::Stamp;

fn batch(evidence: u64) -> Batch {
    let key = schema::meta_key(schema::META_EVIDENCE);
    let mut batch = Batch::new();
    // Zero would mean that the disk promises nothing.
    batch.put(key.clone(), schema::seal(&key, &evidence.max(1).to_be_bytes()));
    batch
}

/// The time that this start shows.
pub fn load(storage: &dyn Storage, durability: Durability) -> Result<Stamp, LoadError> {
    let kept = stored_number(storage, schema::META_EVIDENCE)?;
    if kept > 0 || durability == Durability::Interval {
        return Ok(Stamp(kept));
    }
    let bound = stored_number(storage, schema::META_CLOCK_BOUND)?;
    storage.write(&batch(bound))?;
    Ok(Stamp(bound.max(1)))
}

/// What a directory stores that was refused because it has too few starts. Each attempt adds a start, so that check would pass
/// in the end. The run that the copy lacks began with at least the same time, so any earlier time shows the loss.
pub fn of_older_copy(storage: &dyn Storage) -> Result<Batch, LoadError> {
    match stored_number(storage, schema::META_EVIDENCE)? {
        0 => Ok(Batch::new()),
        kept => Ok(batch(kept - 1)),
    }
}
