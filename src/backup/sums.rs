//! Compares a backup with a keyspace by sums over keys, values, stamps and times of expiry. The order of the keys does not matter.
//!
//! Values may expire during a restore, and the nodes may then remove them. So there is one sum for each span of expiry times, and
//! the spans that have begun by the end of the restore are not compared.

use std::collections::BTreeMap;
use std::hash::BuildHasher as _;

use foldhash::quality::FixedState;

use crate::types::time::WallMs;
use crate::version::record::Live;

const SPAN_MS: u64 = 10_000;
/// All values that live for more than 30 days share the last span, which bounds the memory.
const LAST_SPAN: u64 = 30 * 86_400_000 / SPAN_MS;

pub struct Sums {
    /// The number of keys that have a value.
    pub keys: u64,
    /// The number of values of a backup that are left out, because they had expired at the beginning.
    pub expired: u64,
    began: WallMs,
    spans: BTreeMap<u64, u64>,
}

impl Sums {
    pub fn new(began: WallMs) -> Sums {
        Sums { keys: 0, expired: 0, began, spans: BTreeMap::new() }
    }

    fn span(&self, time: WallMs) -> u64 {
        (time.0.saturating_sub(self.began.0) / SPAN_MS).min(LAST_SPAN)
    }

    pub fn add(&mut self, key: &[u8], sort: &[u8], values: &[Live]) {
        self.keys += u64::from(!values.is_empty());
        for Live { value, stamp, expires_at, kind } in values {
            let sum = self.spans.entry(expires_at.map_or(LAST_SPAN + 1, |at| self.span(at))).or_default();
            *sum =
                sum.wrapping_add(FixedState::default().hash_one((key, sort, value, stamp, expires_at, kind)));
        }
    }

    /// Both must have begun at the same time.
    pub fn agree_after(&self, other: &Sums, time: WallMs) -> bool {
        let later = self.span(time) + 1..;
        self.spans.range(later.clone()).eq(other.spans.range(later))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::hlc::Stamp;

    #[test]
    fn only_the_order_and_expired_values_may_differ() {
        let sums = |rows: &[(&str, &'static str, u64, Option<u64>)]| {
            let mut sums = Sums::new(WallMs(0));
            for (key, value, stamp, expiry) in rows.iter().copied() {
                sums.add(
                    key.as_bytes(),
                    b"",
                    &[Live {
                        value: value.into(),
                        stamp: Stamp(stamp),
                        expires_at: expiry.map(WallMs),
                        kind: Default::default(),
                    }],
                );
            }
            sums
        };
        let [lasting, late, soon] =
            [("a", "1", 1, None), ("b", "2", 2, Some(90_000)), ("c", "3", 3, Some(15_000))];
        let agrees = |rows: &[_]| sums(&[lasting, late, soon]).agree_after(&sums(rows), WallMs(15_000));
        assert!(agrees(&[late, lasting]));
        assert!(!agrees(&[late]) && !agrees(&[lasting]) && !agrees(&[lasting, late, ("d", "", 0, None)]));
        for other in
            [("x", "2", 2, late.3), ("b", "x", 2, late.3), ("b", "2", 9, late.3), ("b", "2", 2, Some(90_001))]
        {
            assert!(!agrees(&[lasting, other]), "{other:?}");
        }
    }
}
