//! Fence pointers: a binary search in sorted keys that causes few CPU cache misses.
//!
//! A read does that twice in each run. A plain binary search would follow a pointer to each key that it compares, and with large data
//! most of these are misses of the CPU's caches. So the first bytes of all keys lie side by side here.

use crate::storage::span::leading_bytes;

#[derive(Default)]
pub(super) struct Fences(Box<[u128]>);

impl Fences {
    /// The keys must be sorted.
    pub fn new<'a>(keys: impl Iterator<Item = &'a [u8]>) -> Fences {
        Fences(keys.map(leading_bytes).collect())
    }

    /// How many of the keys come before `key`. For those that begin like `key`, `is_before` gets the position and decides.
    pub fn count_before(&self, key: &[u8], is_before: impl Fn(usize) -> bool) -> usize {
        let wanted = leading_bytes(key);
        let mut open = 0..self.0.len();
        while !open.is_empty() {
            let middle = open.start.midpoint(open.end);
            if self.0[middle] < wanted || (self.0[middle] == wanted && is_before(middle)) {
                open.start = middle + 1;
            } else {
                open.end = middle;
            }
        }
        open.start
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// Keys with a common prefix and 13 to 19 bytes. Many end with zeros, which look like the padding of a shorter key.
    fn any_key(random: &mut StdRng) -> Vec<u8> {
        let mut key = vec![7; 14];
        key.resize_with(random.random_range(13..20), || random.random_range(0..2));
        key
    }

    #[test]
    fn the_count_is_that_of_a_search_in_the_whole_keys() {
        let random = &mut StdRng::seed_from_u64(1);
        for round in 0..1_000 {
            let mut keys: Vec<_> = (0..round % 20).map(|_| any_key(random)).collect();
            keys.sort();
            let fences = Fences::new(keys.iter().map(Vec::as_slice));
            let key = any_key(random);
            let smaller = keys.partition_point(|other| *other < key);
            let not_greater = keys.partition_point(|other| *other <= key);
            assert_eq!(fences.count_before(&key, |at| keys[at] < key), smaller);
            assert_eq!(fences.count_before(&key, |at| keys[at] <= key), not_greater);
        }
    }
}
