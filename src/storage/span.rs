//! Ranges of storage keys.

use std::ops::Bound;

use serde::{Deserialize, Serialize};

use super::schema::prefix_end;

/// The two ends of a scan.
pub type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The keys from `from` up to, but without, `to`. It is empty unless `from < to`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub from: Vec<u8>,
    pub to: Vec<u8>,
}

/// The smallest key that is greater than `key`.
pub fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// The first 16 bytes of a key, filled up with zeros. If they differ for two keys, they have the order of the keys.
pub(super) fn leading_bytes(key: &[u8]) -> u128 {
    if let Some(leading) = key.first_chunk() {
        return u128::from_be_bytes(*leading);
    }
    let mut filled = [0; 16];
    filled[..key.len()].copy_from_slice(key);
    u128::from_be_bytes(filled)
}

impl Span {
    /// Both keys are included.
    pub fn through(first: &[u8], last: &[u8]) -> Span {
        Span { from: first.to_vec(), to: successor(last) }
    }

    /// The keys that begin with `prefix`, which must begin with a tag of the schema.
    pub fn of_prefix(prefix: &[u8]) -> Span {
        Span { from: prefix.to_vec(), to: prefix_end(prefix).expect("no tag is 0xff") }
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        *self.from <= *key && *key < *self.to
    }

    /// The arguments for a scan.
    pub fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        (Bound::Included(&self.from), Bound::Excluded(&self.to))
    }

    /// The part between the bounds; `None` if it is empty.
    pub fn within(&self, (from, to): (Bound<&[u8]>, Bound<&[u8]>)) -> Option<Span> {
        let from = match from {
            Bound::Included(key) if *key > *self.from => key.to_vec(),
            Bound::Excluded(key) if *key >= *self.from => successor(key),
            _ => self.from.clone(),
        };
        let to = match to {
            Bound::Included(key) if *key < *self.to => successor(key),
            Bound::Excluded(key) if *key < *self.to => key.to_vec(),
            _ => self.to.clone(),
        };
        (from < to).then_some(Span { from, to })
    }

    /// The parts before and after `hole`, which must not be empty.
    pub fn without(&self, hole: &Span) -> impl Iterator<Item = Span> + use<> {
        let before = self.within((Bound::Unbounded, Bound::Excluded(&hole.from)));
        before.into_iter().chain(self.within((Bound::Included(&hole.to), Bound::Unbounded)))
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeBounds;

    use super::*;

    #[test]
    fn parts_have_exactly_their_keys_for_all_short_bounds() {
        let keys: [&[u8]; 6] = [&[], &[0], &[0, 0], &[0, 1], &[1], &[1, 0]];
        let spans =
            || keys.iter().flat_map(|from| keys.map(|to| Span { from: from.to_vec(), to: to.to_vec() }));
        let ends =
            || keys.iter().flat_map(|key| [Bound::Unbounded, Bound::Included(*key), Bound::Excluded(*key)]);
        for (span, key) in spans().flat_map(|span| keys.map(|key| (span.clone(), key))) {
            for bounds in ends().flat_map(|from| ends().map(move |to| (from, to))) {
                let expected = span.contains(key) && RangeBounds::<[u8]>::contains(&bounds, key);
                assert_eq!(span.within(bounds).is_some_and(|part| part.contains(key)), expected);
            }
            for hole in spans().filter(|hole| hole.from < hole.to) {
                let found = span.without(&hole).filter(|part| part.contains(key)).count();
                assert_eq!(found, usize::from(span.contains(key) && !hole.contains(key)));
            }
        }
    }
}
