//! The keys for whose holds this replica has voted. No record of the ledger names the keys of an attempt that dies before its decision,
//! so only this list finds them (`src/node/maintenance/holds.rs`).
//!
//! A vote that adds or ends a hold stores or deletes a *pointer* in the same batch. The pointers are read once, at the start, because
//! the deleted ones would make each later scan slow.
//!
//! Caveat: a copy from a hint or a repair changes no pointer. So the list can have a hold that has ended, or lack one. But each hold
//! that counts is in the lists of those who have voted for it.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::storage::{Storage, StorageError, schema};
use crate::types::time::Mono;
use crate::version::cas::holder::{AttemptId, Holder, RunBy};

const PREFIX_BYTES: usize = 1 + 8;

/// The key under which a hold is listed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pointer(Vec<u8>);

impl Pointer {
    /// `None` if the attempt has opened its record, which names its keys.
    pub fn of(storage_key: &[u8], holder: &Holder) -> Option<Pointer> {
        holder.run_by?;
        Some(Pointer([&[schema::HELD_TAG][..], &holder.attempt.0.to_be_bytes(), storage_key].concat()))
    }

    pub fn key(&self) -> Vec<u8> {
        self.0.clone()
    }

    pub fn attempt(&self) -> AttemptId {
        AttemptId(u64::from_be_bytes(self.0[1..PREFIX_BYTES].try_into().expect("they are eight bytes")))
    }

    /// That of the held record.
    pub fn storage_key(&self) -> &[u8] {
        &self.0[PREFIX_BYTES..]
    }
}

/// What is known of a listed hold.
#[derive(Debug, Clone, Copy)]
pub struct Listed {
    /// `None` for a hold from before the start.
    pub run_by: Option<RunBy>,
    /// When this process first saw it.
    pub since: Mono,
    /// The job leaves it alone until then.
    pub next_try: Mono,
}

/// The list of one node.
#[derive(Debug, Default)]
pub struct HeldKeys(pub BTreeMap<Pointer, Listed>);

impl HeldKeys {
    /// Reads the stored pointers.
    pub fn stored(storage: &dyn Storage) -> Result<Vec<Pointer>, StorageError> {
        let mut pointers = Vec::new();
        let [from, to] = [[schema::HELD_TAG], [schema::HELD_TAG + 1]];
        storage.scan(Bound::Included(&from), Bound::Excluded(&to), false, &mut |key, _| {
            pointers.extend((key.len() > PREFIX_BYTES).then(|| Pointer(key.to_vec())));
            true
        })?;
        Ok(pointers)
    }

    /// Does nothing if the hold is listed.
    pub fn add(&mut self, now: Mono, pointer: Pointer, run_by: Option<RunBy>) {
        self.0.entry(pointer).or_insert(Listed { run_by, since: now, next_try: now });
    }
}
