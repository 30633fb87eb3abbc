//! The keys of one program while its commands run on them.

use std::collections::BTreeMap;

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
    Several(&'a mut BTreeMap<Bytes, Slot>),
}

impl Slots<'_> {
    pub(super) fn of(&mut self, key: &Bytes) -> Result<&mut Slot, Reply> {
        match self {
            Slots::One(slot) => Ok(slot),
            Slots::Several(slots) => {
                slots.get_mut(key).ok_or_else(|| Reply::error("ERR the key is not one of the transaction"))
            }
        }
    }

    /// A slot for what needs no key, such as the time or a random number.
    pub fn any(&mut self) -> &mut Slot {
        match self {
            Slots::One(slot) => slot,
            Slots::Several(slots) => slots.values_mut().next().expect("there is at least one key"),
        }
    }

    /// Whether this is one of several keys. A single slot has no name.
    pub fn has_named(&self, key: &Bytes) -> bool {
        matches!(self, Slots::Several(slots) if slots.contains_key(key))
    }

    /// Whether both keys mean the same slot.
    pub(super) fn is_same(&self, first: &Bytes, second: &Bytes) -> bool {
        matches!(self, Slots::One(_)) || first == second
    }

    /// The size of the values that a command on these keys may read.
    pub fn bytes_of<'k>(&self, keys: impl Iterator<Item = &'k Bytes>) -> usize {
        match self {
            Slots::One(slot) => slot.bytes(),
            Slots::Several(slots) => keys.filter_map(|key| slots.get(key)).map(Slot::bytes).sum(),
        }
    }

    /// Whether the changed values are too large for one transaction. Ask after each command, because a short one can make a
    /// large value.
    pub fn is_too_large(&self) -> bool {
        let Slots::Several(slots) = self else { return false };
        let changed = slots.values().filter(|slot| slot.is_changed());
        changed.map(Slot::bytes).sum::<usize>() > BATCH_BYTES
    }
}
