//! Decides which items have expired. `src/node/maintenance/expiry.rs` finds and deletes them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::condition::{Condition, Operand, Operator, Step, Test};
use super::keys::ordered_text;
use super::limits::EXPIRY_HORIZON;
use super::number::Number;
use super::path::Path;
use super::table::Table;
use super::value::Scalar;
use super::write::{Change, ItemWrite, Wanted};
use crate::types::ids::KeyspaceId;
use crate::types::time::WallMs;

/// The values of the TTL attribute that are due, in seconds since 1970.
#[derive(Debug, Clone, Copy)]
pub struct Due {
    oldest: u64,
    now: u64,
}

fn term(seconds: u64) -> String {
    ordered_text(&Scalar::Number(seconds.into()))
}

impl Due {
    pub fn at(now: WallMs) -> Due {
        let seconds = now.0 / 1_000;
        Due { oldest: seconds.saturating_sub(EXPIRY_HORIZON.as_secs()), now: seconds }
    }

    /// Their terms in the index of the TTL attribute.
    pub fn terms(self) -> Range<String> {
        term(self.oldest)..term(self.now)
    }

    /// For how many whole seconds an item with this term has been due. Terms have no decoder, so this is a binary search.
    pub fn age_of(self, wanted: &[u8]) -> Duration {
        let Due { oldest: mut low, now: mut high } = self;
        while low < high {
            let middle = low.midpoint(high);
            if term(middle).as_bytes() < wanted {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Duration::from_secs(self.now - low)
    }

    /// The write that deletes an item if it is due. `None` if the table has no TTL.
    pub fn delete(self, id: KeyspaceId, table: &Table) -> Option<ItemWrite> {
        let subject = Operand::Path(Path::of(table.ttl_attribute.clone()?));
        let arguments =
            [self.oldest, self.now].map(|time| Operand::Value(Arc::new(Number::from(time).into()))).into();
        let is_due = Condition(vec![Step::Test(Test { subject, operator: Operator::Between, arguments })]);
        Some(ItemWrite {
            table: id,
            change: Change::Delete,
            condition: Some(is_due),
            wanted: Wanted::default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_of_an_item_follows_from_its_term() {
        let due = Due::at(WallMs(1_800_000_000_500));
        for age in [0, 1, 10, 86_400, EXPIRY_HORIZON.as_secs()] {
            assert_eq!(due.age_of(term(1_800_000_000 - age).as_bytes()), Duration::from_secs(age));
        }
    }
}
