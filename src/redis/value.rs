//! The stored format of hashes, lists, sets and sorted sets, and their decoded forms.
//!
//! A string is stored as its plain bytes. A collection is the byte 0x01, which no JSON text begins with, and then one or more
//! items. An item is its length, as an unsigned LEB128 number of the fewest bytes, and then its bytes.
//!
//! | kind | items |
//! | --- | --- |
//! | list | the elements, from the head to the tail |
//! | hash | each field and then its value, in the order in which the fields were added |
//! | set | the members, in the order of their bytes |
//! | sorted set | each member and then its score, in the order of score and member. A score is a big-endian `f64`, not NaN or -0 |
//!
//! 1. A value has one encoding, and the decoder refuses all other bytes.
//! 2. An empty collection is no value.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;

use bytes::Bytes;

use crate::types::value_kind::ValueKind;

const FORMAT: u8 = 1;

/// The bytes of a collection before its first item.
pub(super) const HEAD_BYTES: usize = 1;

/// Whether these bytes are exactly what a command could have stored.
pub fn is_valid(kind: ValueKind, bytes: &Bytes) -> bool {
    match kind {
        ValueKind::Bytes => true,
        ValueKind::Hash => decode::<Hash>(bytes).is_some(),
        ValueKind::List => decode::<List>(bytes).is_some(),
        ValueKind::Set => decode::<Set>(bytes).is_some(),
        ValueKind::SortedSet => decode::<SortedSet>(bytes).is_some(),
    }
}

/// A collection that can be made from the items of its stored form.
pub(super) trait Collection: Encode + Default {
    const KIND: ValueKind;

    /// `None` if the items break a rule of the format.
    fn from_items(items: Vec<Bytes>) -> Option<Self>;
}

/// The part of [`Collection`] that works without knowing the type.
pub(super) trait Encode: Any + Debug + Send + Sync {
    fn for_each_item(&self, visit: &mut dyn FnMut(&[u8]));
}

/// The stored bytes of an item, with its length.
pub(super) fn item_size(item: &[u8]) -> usize {
    item.len() + 1 + (item.len() | 1).ilog2() as usize / 7
}

/// `size` is the length of the result.
pub(super) fn encode(collection: &dyn Encode, size: usize) -> Bytes {
    let mut out = Vec::with_capacity(size);
    out.push(FORMAT);
    collection.for_each_item(&mut |item| {
        let mut length = item.len();
        while length >= 0x80 {
            out.push(length as u8 | 0x80);
            length >>= 7;
        }
        out.push(length as u8);
        out.extend_from_slice(item);
    });
    debug_assert_eq!(out.len(), size, "a command has counted its bytes wrongly");
    out.into()
}

/// The items share the memory of `bytes`.
pub(super) fn decode<C: Collection>(bytes: &Bytes) -> Option<C> {
    let mut rest = bytes.strip_prefix(&[FORMAT]).filter(|rest| !rest.is_empty())?;
    let mut items = Vec::new();
    while !rest.is_empty() {
        let (length, after) = postcard::take_from_bytes::<u32>(rest).ok()?;
        let item = after.get(..length as usize)?;
        if item_size(item) != rest.len() - after.len() + item.len() {
            return None;
        }
        items.push(bytes.slice_ref(item));
        rest = &after[item.len()..];
    }
    C::from_items(items)
}

pub(super) type List = VecDeque<Bytes>;

impl Collection for List {
    const KIND: ValueKind = ValueKind::List;

    fn from_items(items: Vec<Bytes>) -> Option<List> {
        Some(items.into())
    }
}

impl Encode for List {
    fn for_each_item(&self, visit: &mut dyn FnMut(&[u8])) {
        self.iter().for_each(|element| visit(element));
    }
}

pub(super) type Set = BTreeSet<Bytes>;

impl Collection for Set {
    const KIND: ValueKind = ValueKind::Set;

    fn from_items(items: Vec<Bytes>) -> Option<Set> {
        items.is_sorted_by(|first, second| first < second).then(|| items.into_iter().collect())
    }
}

impl Encode for Set {
    fn for_each_item(&self, visit: &mut dyn FnMut(&[u8])) {
        self.iter().for_each(|member| visit(member));
    }
}

#[derive(Debug, Default)]
pub(super) struct Hash {
    /// With each value, a number that tells in which order the fields were added.
    fields: BTreeMap<Bytes, (usize, Bytes)>,
    next_number: usize,
}

impl Hash {
    pub fn len(&self) -> usize {
        self.fields.len()
    }

    pub fn get(&self, field: &[u8]) -> Option<&Bytes> {
        self.fields.get(field).map(|(_, value)| value)
    }

    /// A field that exists keeps its place.
    pub fn insert(&mut self, field: &Bytes, value: &Bytes) {
        self.fields.entry(field.clone()).or_insert((self.next_number, Bytes::new())).1 = value.clone();
        self.next_number += 1;
    }

    pub fn remove(&mut self, field: &[u8]) -> Option<Bytes> {
        self.fields.remove(field).map(|(_, value)| value)
    }

    /// In the order in which the fields were added.
    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        let mut fields: Vec<_> = self.fields.iter().collect();
        fields.sort_unstable_by_key(|(_, (number, _))| *number);
        fields.into_iter().map(|(field, (_, value))| (field, value))
    }
}

impl Collection for Hash {
    const KIND: ValueKind = ValueKind::Hash;

    fn from_items(items: Vec<Bytes>) -> Option<Hash> {
        let pairs = items.chunks_exact(2).enumerate();
        let fields = pairs.map(|(number, pair)| (pair[0].clone(), (number, pair[1].clone()))).collect();
        Some(Hash { fields, next_number: items.len() }).filter(|hash| 2 * hash.len() == items.len())
    }
}

impl Encode for Hash {
    fn for_each_item(&self, visit: &mut dyn FnMut(&[u8])) {
        self.iter().flat_map(<[&Bytes; 2]>::from).for_each(|item| visit(item));
    }
}

#[derive(Debug, Default)]
pub(super) struct SortedSet {
    scores: BTreeMap<Bytes, f64>,
    /// The same members, by the [`sort_key`] of their scores.
    order: BTreeMap<(i64, Bytes), f64>,
}

/// An integer that sorts as the score does. The bits of negative floats sort in reverse.
fn sort_key(score: f64) -> i64 {
    let bits = score.to_bits().cast_signed();
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

impl SortedSet {
    /// The stored bytes of a member and its score.
    pub fn entry_size(member: &[u8]) -> usize {
        item_size(member) + item_size(&[0; size_of::<f64>()])
    }

    pub fn len(&self) -> usize {
        self.scores.len()
    }

    pub fn score(&self, member: &[u8]) -> Option<f64> {
        self.scores.get(member).copied()
    }

    pub fn insert(&mut self, member: &Bytes, score: f64) {
        // The sum turns -0 into 0, as Redis does in small sorted sets.
        let score = score + 0.0;
        self.remove(member);
        self.scores.insert(member.clone(), score);
        self.order.insert((sort_key(score), member.clone()), score);
    }

    /// Returns whether it was a member.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        let entry = self.scores.remove_entry(member);
        entry.and_then(|(member, score)| self.order.remove(&(sort_key(score), member))).is_some()
    }

    /// From the lowest score to the highest.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&Bytes, f64)> + ExactSizeIterator {
        self.order.iter().map(|((_, member), score)| (member, *score))
    }
}

impl Collection for SortedSet {
    const KIND: ValueKind = ValueKind::SortedSet;

    fn from_items(items: Vec<Bytes>) -> Option<SortedSet> {
        let entry = |pair: &[Bytes]| {
            let score = f64::from_be_bytes(pair.get(1)?[..].try_into().ok()?);
            let is_allowed = !score.is_nan() && score.to_bits() != (-0.0_f64).to_bits();
            is_allowed.then(|| ((sort_key(score), pair[0].clone()), score))
        };
        let order: Vec<_> = items.chunks(2).map(entry).collect::<Option<_>>()?;
        let scores: BTreeMap<_, _> =
            order.iter().map(|((_, member), score)| (member.clone(), *score)).collect();
        let is_valid = scores.len() == order.len() && order.is_sorted_by_key(|(key, _)| key);
        is_valid.then(|| SortedSet { scores, order: order.into_iter().collect() })
    }
}

impl Encode for SortedSet {
    fn for_each_item(&self, visit: &mut dyn FnMut(&[u8])) {
        for (member, score) in self.iter() {
            visit(member);
            visit(&score.to_be_bytes());
        }
    }
}
