//! Lists the keys for which this node keeps hints as a fallback, in the order of a scan of one partition key.
//!
//! The pointer with which a get finds a hint begins with a hash of the whole key, so it has no order. Each such hint therefore has a
//! second, *ordered* pointer: `f`, a hash of the partition key (16 bytes), the sort key, the target and the sequence number. In the sort
//! key the byte 0 is written as `00 ff`, and `00 01` ends it. So the bytes that follow it don't change the order.
//!
//! Invariants:
//! 1. An ordered pointer is written and deleted in the batch of its hint.
//! 2. What is hashed is never a whole storage key. So a get does not find these pointers, in any release.
//!
//! Caveat: only an ageless hint gets this pointer. So a scan misses the hints that
//! were stored below level 15.

use crate::storage::span::Span;
use crate::storage::{Storage, StorageError, schema};
use crate::types::ids::NodeId;

const ESCAPED_ZERO: [u8; 2] = [0, 0xff];
const END: [u8; 2] = [0, 1];

/// The part that all ordered pointers of a partition key begin with. `head` is from [`schema::split_sort_key`].
fn common_prefix(head: &[u8]) -> Vec<u8> {
    schema::stand_in_prefix(&head[..head.len() - 1])
}

/// A bound that follows the pointers of all smaller sort keys, and precedes all others.
fn bound(head: &[u8], sort_key: &[u8]) -> Vec<u8> {
    let parts: Vec<&[u8]> = sort_key.split(|byte| *byte == 0).collect();
    [common_prefix(head), parts.join(&ESCAPED_ZERO[..])].concat()
}

/// Decodes the sort key at the beginning of `escaped`.
fn sort_key_in(mut escaped: &[u8]) -> Option<Vec<u8>> {
    let mut sort_key = Vec::new();
    while !escaped.starts_with(&END) {
        let byte = *escaped.first()?;
        sort_key.push(byte);
        escaped = escaped.get(if byte == 0 { ESCAPED_ZERO.len() } else { 1 }..)?;
    }
    Some(sort_key)
}

/// The key of the ordered pointer to a hint. `None` if `storage_key` is not that of a record.
pub(super) fn pointer(storage_key: &[u8], target: NodeId, seq: u64) -> Option<Vec<u8>> {
    let (head, sort_key) = schema::split_sort_key(storage_key)?;
    Some([&bound(head, sort_key)[..], &END, &target.0.to_be_bytes(), &seq.to_be_bytes()].concat())
}

/// The first storage key in `span` that has an ordered pointer, or with `reverse` the last. Only the partition key with which the span
/// begins is searched.
pub fn first_key(storage: &dyn Storage, span: &Span, reverse: bool) -> Result<Option<Vec<u8>>, StorageError> {
    let Some((head, start)) = schema::split_sort_key(&span.from) else { return Ok(None) };
    if span.from >= span.to {
        return Ok(None);
    }
    let all = Span::of_prefix(&common_prefix(head));
    let to = span.to.strip_prefix(head).map_or(all.to, |end| bound(head, end));
    let pointers = Span { from: bound(head, start), to };
    let (from, to) = pointers.bounds();
    let mut found = None;
    storage.scan(from, to, reverse, &mut |pointer, _| {
        found = sort_key_in(&pointer[all.from.len()..]);
        found.is_none()
    })?;
    Ok(found.map(|sort_key| [head, &sort_key].concat()))
}
