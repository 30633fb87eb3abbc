//! Judges a restored copy by what the clients have written, and when. It uses only the simulated time, and no stamp or date of a node.
//!
//! A restore stands for some moment within a span: its time, plus and minus its bound.
//! 1. A key has the effect of a write that had begun by the end of the span, or else no value.
//! 2. No later write of that key was acknowledged before the span.
//! 3. The keys of [`PAIR`] are written only together, so they are equal.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::changes::checker::{Effect, Rows, Write, number_in};

pub const PAIR: [&str; 2] = ["left", "right"];

/// Each number is written only once to a key. The error has the writes of the key.
pub fn check(rows: &Rows, writes: &[Write], span_ms: &RangeInclusive<u64>) -> Result<(), String> {
    let found = |key: &[u8]| rows.get(key).map_or(Effect::Deletes, |row| Effect::Stores(number_in(row)));
    let keys: BTreeSet<&Bytes> = rows.keys().chain(writes.iter().map(|write| &write.key)).collect();
    for key in keys {
        let own = Vec::from_iter(writes.iter().filter(|write| write.key == key));
        if !may_have_had(found(key), &own, span_ms) {
            let lines = Vec::from_iter(own.iter().map(|write| format!("\n  {write:?}")));
            return Err(format!(
                "{key:?} has {:?}, but never had that in {span_ms:?}:{}",
                found(key),
                lines.concat()
            ));
        }
    }
    let [left, right] = PAIR.map(|key| found(key.as_bytes()));
    if left == right { Ok(()) } else { Err(format!("a transaction is split into {left:?} and {right:?}")) }
}

/// A write in doubt may take effect at any later time, so nothing surely replaces it.
fn may_have_had(found: Effect, writes: &[&Write], span_ms: &RangeInclusive<u64>) -> bool {
    let is_before_span = |write: &Write| write.acked_ms.is_some_and(|ms| ms < *span_ms.start());
    let is_replaced = |write: &Write| {
        let follows = |other: &Write| write.acked_ms.is_some_and(|ms| ms < other.began_ms);
        writes.iter().any(|other| follows(other) && is_before_span(other))
    };
    let is_unwritten = found == Effect::Deletes && !writes.iter().any(|write| is_before_span(write));
    is_unwritten
        || writes
            .iter()
            .any(|write| write.effect == found && write.began_ms <= *span_ms.end() && !is_replaced(write))
}

#[cfg(test)]
mod tests {
    use quoral::proto::Sibling;

    use super::*;

    fn write(key: &'static str, number: Option<i64>, began_ms: u64, acked_ms: Option<u64>) -> Write {
        let effect = number.map_or(Effect::Deletes, |number| Effect::Stores(Some(number)));
        Write { key: key.into(), effect, stamp: None, began_ms, acked_ms }
    }

    fn row(key: &'static str, number: i64) -> (Bytes, Sibling) {
        (key.into(), Sibling { value: number.to_string().into(), ..Default::default() })
    }

    #[test]
    fn a_key_may_have_only_what_it_had_within_the_span() {
        let writes = [
            write("key", Some(1), 10, Some(15)),
            write("key", Some(2), 20, Some(25)),
            write("key", None, 30, Some(35)),
            write("key", Some(3), 40, None),
            write("key", Some(4), 50, Some(55)),
        ];
        let accepted = |span_ms: RangeInclusive<u64>| {
            let is_accepted = |number: &Option<i64>| {
                check(&number.iter().map(|number| row("key", *number)).collect(), &writes, &span_ms).is_ok()
            };
            Vec::from_iter(
                [None, Some(1), Some(2), Some(3), Some(4), Some(5)].into_iter().filter(is_accepted),
            )
        };
        assert_eq!(accepted(0..=9), [None]);
        assert_eq!(accepted(15..=19), [None, Some(1)]);
        assert_eq!(accepted(16..=19), [Some(1)]);
        assert_eq!(accepted(16..=20), [Some(1), Some(2)]);
        assert_eq!(accepted(26..=29), [Some(2)]);
        assert_eq!(accepted(36..=39), [None]);
        assert_eq!(accepted(56..=99), [Some(3), Some(4)]);
    }

    #[test]
    fn a_transaction_within_the_span_is_restored_whole_or_not_at_all() {
        let writes = PAIR.map(|key| write(key, Some(1), 10, Some(15)));
        let is_accepted = |keys: &[&'static str]| {
            check(&keys.iter().map(|key| row(key, 1)).collect(), &writes, &(0..=20)).is_ok()
        };
        assert_eq!([&PAIR[..0], &PAIR[..1], &PAIR[..]].map(is_accepted), [true, false, true]);
    }
}
