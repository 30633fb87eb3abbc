//! One key while Redis commands run on it.
//!
//! 1. A collection is decoded when a command first needs it, and encoded once, after the last command.
//! 2. A command says how many bytes it will add before it changes anything. So the limit is checked before memory is spent, and a
//!    refused command leaves nothing half done.
//! 3. A change that does not make the value larger is never refused, even if the value is over the limit.

use std::any::Any;

use bytes::Bytes;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::reply::Reply;
use super::value::{self, Collection, Encode, HEAD_BYTES, item_size};
use crate::types::time::{WallMs, WallRange};
use crate::types::value_kind::ValueKind;

/// A value as its record holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    pub kind: ValueKind,
    pub bytes: Bytes,
    pub expires_at: Option<WallMs>,
}

/// The decoded collection that a slot leaves to the next slot with the same value. Decoding takes far longer than most commands.
#[derive(Debug, Default)]
pub struct Decoded(Option<Box<dyn Encode>>);

/// One key while commands run on it.
#[derive(Debug)]
pub struct Slot {
    /// `None` if the key has no value.
    kind: Option<ValueKind>,
    /// A string, or a collection as it was stored.
    bytes: Bytes,
    /// The decoded collection. If it is set, it has the current value, and `bytes` may be stale.
    decoded: Option<Box<dyn Encode>>,
    /// The length that the value would have if it were stored now.
    size: usize,
    expires_at: Option<WallMs>,
    is_changed: bool,
    now: WallRange,
    seed: u64,
    value_limit: usize,
}

impl Slot {
    /// `stored` must not have expired. The seed decides the choices of commands such as `SPOP`. The limit is in bytes.
    pub fn new(stored: Option<Stored>, now: WallRange, seed: u64, value_limit: usize) -> Slot {
        let (kind, bytes, expires_at) = match stored {
            Some(Stored { kind, bytes, expires_at }) => (Some(kind), bytes, expires_at),
            None => (None, Bytes::new(), None),
        };
        let size = bytes.len();
        Slot { kind, bytes, decoded: None, size, expires_at, is_changed: false, now, seed, value_limit }
    }

    /// `decoded` must come from a slot that has ended with the value of this one.
    pub fn with_decoded(self, decoded: Decoded) -> Slot {
        Slot { decoded: decoded.0, ..self }
    }

    /// The time that all commands on this slot see.
    pub fn now(&self) -> WallRange {
        self.now
    }

    /// The length that the value would have if it were stored now.
    pub fn bytes(&self) -> usize {
        self.size
    }

    /// `None` if nothing was changed, and `Some(None)` if the key was deleted.
    pub fn into_change(self) -> Option<Option<Stored>> {
        self.finish().0
    }

    /// Returns the same as [`Slot::into_change`], and what the next slot need not decode again.
    pub fn finish(self) -> (Option<Option<Stored>>, Decoded) {
        (self.is_changed.then(|| self.stored()), Decoded(self.decoded))
    }

    /// The value as it would be stored now.
    pub(super) fn stored(&self) -> Option<Stored> {
        let kind = self.kind?;
        let bytes = match self.decoded.as_deref() {
            Some(collection) => value::encode(collection, self.size),
            None => self.bytes.clone(),
        };
        Some(Stored { kind, bytes, expires_at: self.expires_at })
    }

    /// Replaces the value and its expiry by those of another key.
    pub(super) fn store(&mut self, stored: Stored) -> Result<(), Reply> {
        self.resize(stored.kind, stored.bytes.len())?;
        self.bytes = stored.bytes;
        self.decoded = None;
        self.expires_at = stored.expires_at;
        Ok(())
    }

    pub(super) fn is_changed(&self) -> bool {
        self.is_changed
    }

    pub(super) fn kind(&self) -> Option<ValueKind> {
        self.kind
    }

    pub(super) fn exists(&self) -> bool {
        self.kind.is_some()
    }

    pub(super) fn expires_at(&self) -> Option<WallMs> {
        self.expires_at
    }

    /// Returns a generator with a new seed for each call.
    pub fn random(&mut self) -> StdRng {
        self.seed = self.seed.wrapping_add(1);
        StdRng::seed_from_u64(self.seed)
    }

    /// Returns whether the key had a value.
    pub(super) fn delete(&mut self) -> bool {
        let existed = self.exists();
        let is_changed = self.is_changed || existed;
        *self = Slot { is_changed, ..Slot::new(None, self.now, self.seed, self.value_limit) };
        existed
    }

    /// The key must exist. A time that is not in the future deletes it.
    pub(super) fn set_expiry(&mut self, expires_at: Option<WallMs>) {
        self.is_changed |= self.expires_at != expires_at;
        self.expires_at = expires_at;
        if expires_at.is_some_and(|time| time <= self.now.earliest) {
            self.delete();
        }
    }

    pub(super) fn string(&self) -> Result<Option<&Bytes>, Reply> {
        self.check_kind(ValueKind::Bytes)?;
        Ok(self.kind.map(|_| &self.bytes))
    }

    /// Replaces a value of any kind, and keeps its expiry.
    pub(super) fn set_string(&mut self, bytes: Bytes) -> Result<(), Reply> {
        self.resize(ValueKind::Bytes, bytes.len())?;
        self.bytes = bytes;
        self.decoded = None;
        Ok(())
    }

    /// Writes `part` into the string at `offset`, and fills a gap before it with zeros.
    pub(super) fn write_string(&mut self, offset: usize, part: &[u8]) -> Result<(), Reply> {
        self.check_kind(ValueKind::Bytes)?;
        let end = offset.saturating_add(part.len());
        self.resize(ValueKind::Bytes, self.size.max(end))?;
        // This copies only bytes that are shared, so a series of appends takes linear time.
        let mut bytes = Vec::from(std::mem::take(&mut self.bytes));
        bytes.resize(self.size, 0);
        bytes[offset..end].copy_from_slice(part);
        self.set_string(bytes.into())
    }

    /// A key without a value reads as an empty collection.
    pub(super) fn read<C: Collection>(&mut self) -> Result<&C, Reply> {
        Ok(self.open()?)
    }

    /// Opens the collection for a change, which must leave at least one item. `added` and `removed` are stored sizes in bytes.
    pub(super) fn write<C: Collection>(&mut self, added: usize, removed: usize) -> Result<&mut C, Reply> {
        self.open::<C>()?;
        self.resize(C::KIND, self.size.max(HEAD_BYTES) + added - removed)?;
        self.open()
    }

    /// Replaces a value of any kind, and removes its expiry. An empty collection deletes the key.
    pub(super) fn replace<C: Collection>(&mut self, collection: C) -> Result<(), Reply> {
        let mut size = HEAD_BYTES;
        collection.for_each_item(&mut |item| size += item_size(item));
        if size == HEAD_BYTES {
            self.delete();
            return Ok(());
        }
        self.resize(C::KIND, size)?;
        self.decoded = Some(Box::new(collection));
        self.expires_at = None;
        Ok(())
    }

    /// Calls `remove`, which returns the stored bytes of the items that it has removed. Removing the last item deletes the key.
    pub(super) fn shrink<C: Collection>(
        &mut self,
        remove: impl FnOnce(&mut C) -> usize,
    ) -> Result<(), Reply> {
        let removed = remove(self.open()?);
        self.is_changed |= removed > 0;
        self.size -= removed;
        if self.size == HEAD_BYTES {
            self.delete();
        }
        Ok(())
    }

    fn open<C: Collection>(&mut self) -> Result<&mut C, Reply> {
        self.check_kind(C::KIND)?;
        let decoded = match self.decoded.take() {
            _ if !self.exists() => Box::new(C::default()),
            Some(decoded) => decoded,
            None => Box::new(value::decode::<C>(&self.bytes).ok_or_else(|| {
                let name = C::KIND.name();
                Reply::error(format!("ERR the stored {name} is damaged, or has an unknown format"))
            })?),
        };
        let decoded: &mut dyn Any = &mut **self.decoded.insert(decoded);
        Ok(decoded.downcast_mut().expect("each kind has one type"))
    }

    fn check_kind(&self, wanted: ValueKind) -> Result<(), Reply> {
        if self.kind.is_some_and(|kind| kind != wanted) {
            return Err(Reply::error("WRONGTYPE Operation against a key holding the wrong kind of value"));
        }
        Ok(())
    }

    /// Refuses a new value of this many bytes, if that is too large.
    pub(super) fn check_size(&self, size: usize) -> Result<(), Reply> {
        let limit = self.value_limit;
        if size > limit.max(self.size) {
            return Err(Reply::error(format!(
                "ERR the value would have {size} bytes, and the limit is {limit}"
            )));
        }
        Ok(())
    }

    fn resize(&mut self, kind: ValueKind, size: usize) -> Result<(), Reply> {
        self.check_size(size)?;
        self.kind = Some(kind);
        self.size = size;
        self.is_changed = true;
        Ok(())
    }
}
