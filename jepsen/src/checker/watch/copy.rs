//! One key in a watcher's copy. Stamps give the order of its versions.
//!
//! A watcher is not told the stamp of a delete. So "no value" stands for the oldest delete that can explain it, and a delete with
//! an unknown outcome may have any stamp.

use crate::checker::register::RegOp;
use crate::checker::value::Val;

/// The methods take all operations of the key, and the index of the message in the history.
#[derive(Default)]
pub(super) struct KeyCopy {
    value: Option<i64>,
    /// The stamp of the value, or the least one that the delete can have.
    stamp: i64,
    /// Stamps can be equal or unknown, so they don't show each value that comes back.
    replaced: Vec<i64>,
}

fn writes_of(value: Val, operations: &[RegOp], index: u64) -> impl Iterator<Item = &RegOp> {
    operations.iter().filter(move |op| op.write && op.value == value && op.begin <= index)
}

impl KeyCopy {
    pub(super) fn value(&self) -> Val {
        self.value.map_or(Val::Nil, Val::Int)
    }

    /// Whether the copy can have this stamp or a greater one. If so, later changes must not go below it.
    pub(super) fn reaches(&mut self, stamp: i64, operations: &[RegOp], index: u64) -> bool {
        if self.value.is_some() {
            return self.stamp >= stamp;
        }
        let least = self.stamp.max(stamp);
        let deletes = writes_of(Val::Nil, operations, index).map(|delete| delete.stamp.unwrap_or(least));
        let oldest = deletes.filter(|stamp| *stamp >= least).min();
        self.stamp = oldest.unwrap_or(self.stamp);
        oldest.is_some()
    }

    /// Applies a value with its stamp, or a delete. A wrong change is applied too, as a real copy would do it.
    pub(super) fn change(
        &mut self,
        new: Option<(i64, i64)>,
        operations: &[RegOp],
        index: u64,
    ) -> Result<(), String> {
        let before = self.value();
        let old = std::mem::replace(&mut self.value, new.map(|(value, _)| value));
        self.replaced.extend(old.filter(|_| old != self.value));
        let Some((value, stamp)) = new else {
            let is_explained = old.is_none() || self.reaches(self.stamp, operations, index);
            return if is_explained {
                Ok(())
            } else {
                Err(format!("lost {before}, which nobody has deleted"))
            };
        };
        let least = std::mem::replace(&mut self.stamp, stamp);
        if !writes_of(Val::Int(value), operations, index)
            .any(|write| write.stamp.is_none_or(|own| own == stamp))
        {
            return Err(format!("got {value} at stamp {stamp}, which was not written or has failed"));
        }
        if stamp < least || self.replaced.contains(&value) {
            return Err(format!("went back from {before} to {value}"));
        }
        Ok(())
    }
}
