//! The keys of one program while its commands run on them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::reply::Reply;
use super::slot::Slot;
use crate::types::limits::BATCH_BYTES;

/// Finds the slot for each key that a command names.
#[derive(Debug)]
pub enum Slots<'a> {
    /// Each key means this slot. The caller must have checked that the commands name no other key.
    One(&'a mut Slot),
    /// The keys of a transaction. There is at least one, and all slots have the same time.
    Several(&'a mut BTreeMap<Bytes, Slot>, ChangedSize),
}

/// The running sum of the changed values' sizes. Going over all slots after each command would take quadratic time.
#[derive(Debug)]
pub struct ChangedSize {
    /// The keys whose slots were handed out since the last count. `bytes` leaves them out.
    lent: BTreeSet<Bytes>,
    bytes: usize,
}

fn changed_bytes(slot: &Slot) -> usize {
    if slot.is_changed() { slot.bytes() } else { 0 }
}

impl<'a> Slots<'a> {
    /// See [`Slots::Several`].
    pub fn several(slots: &'a mut BTreeMap<Bytes, Slot>) -> Slots<'a> {
        let bytes = slots.values().map(changed_bytes).sum();
        Slots::Several(slots, ChangedSize { lent: BTreeSet::new(), bytes })
    }

    pub(super) fn of(&mut self, key: &Bytes) -> Result<&mut Slot, Reply> {
        match self {
            Slots::One(slot) => Ok(slot),
            Slots::Several(slots, size) => {
                let slot = slots
                    .get_mut(key)
                    .ok_or_else(|| Reply::error("ERR the key is not one of the transaction"))?;
                if size.lent.insert(key.clone()) {
                    size.bytes -= changed_bytes(slot);
                }
                Ok(slot)
            }
        }
    }

    /// A slot for what needs no key, such as the time or a random number. Its value must stay as it is.
    pub fn any(&mut self) -> &mut Slot {
        match self {
            Slots::One(slot) => slot,
            Slots::Several(slots, _) => slots.values_mut().next().expect("there is at least one key"),
        }
    }

    /// Whether this is one of several keys. A single slot has no name.
    pub fn has_named(&self, key: &Bytes) -> bool {
        matches!(self, Slots::Several(slots, _) if slots.contains_key(key))
    }

    /// Whether both keys mean the same slot.
    pub(super) fn is_same(&self, first: &Bytes, second: &Bytes) -> bool {
        matches!(self, Slots::One(_)) || first == second
    }

    /// The size of the values that a command on these keys may read.
    pub fn bytes_of<'k>(&self, keys: impl Iterator<Item = &'k Bytes>) -> usize {
        match self {
            Slots::One(slot) => slot.bytes(),
            Slots::Several(slots, _) => keys.filter_map(|key| slots.get(key)).map(Slot::bytes).sum(),
        }
    }

    /// Whether the changed values are too large for one transaction. Ask after each command, because a short one can make a
    /// large value.
    pub fn is_too_large(&mut self) -> bool {
        let Slots::Several(slots, size) = self else { return false };
        for key in std::mem::take(&mut size.lent) {
            size.bytes += changed_bytes(&slots[&key]);
        }
        size.bytes > BATCH_BYTES
    }
}
