//! Decides which items have expired. `src/node/maintenance/expiry.rs` finds and deletes them.

use std::ops::Range;
use std::sync::Arc;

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
    oldest: Number,
    now: Number,
}

impl Due {
    pub fn at(now: WallMs) -> Due {
        let seconds = now.0 / 1_000;
        Due { oldest: seconds.saturating_sub(EXPIRY_HORIZON.as_secs()).into(), now: seconds.into() }
    }

    /// Their terms in the index of the TTL attribute.
    pub fn terms(self) -> Range<String> {
        ordered_text(&Scalar::Number(self.oldest))..ordered_text(&Scalar::Number(self.now))
    }

    /// The write that deletes an item if it is due. `None` if the table has no TTL.
    pub fn delete(self, id: KeyspaceId, table: &Table) -> Option<ItemWrite> {
        let subject = Operand::Path(Path::of(table.ttl_attribute.clone()?));
        let arguments = [self.oldest, self.now].map(|time| Operand::Value(Arc::new(time.into()))).into();
        let is_due = Condition(vec![Step::Test(Test { subject, operator: Operator::Between, arguments })]);
        Some(ItemWrite {
            table: id,
            change: Change::Delete,
            condition: Some(is_due),
            wanted: Wanted::default(),
        })
    }
}
