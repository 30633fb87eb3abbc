//! Judges one query by the promises of `docs/indexes.md`, in a keyspace with `r + w > n`, no sloppy writes and no times to live.
//!
//! The simulator (`tests/sim/index.rs`) and the model (`tests/rooms/index/model.rs`) include this file, so it uses only `std`. Keys,
//! values and terms are numbers. Times may have any unit, and equal times have no order.
//!
//! It does not check that the gets of a query are linearizable. The checkers of gets do that.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeBounds};

/// The writes of each key that may have taken effect.
pub type Writes = BTreeMap<u64, Vec<Write>>;

/// A put or a delete.
#[derive(Debug)]
pub struct Write {
    /// No other put of the key has it. `None` for a delete.
    pub value: Option<u64>,
    pub terms: Vec<u64>,
    /// With `siblings`, the values that its context covers. With `None` it replaces all earlier writes.
    pub covers: Option<Vec<u64>>,
    pub began: u64,
    /// `u64::MAX` if it was not acknowledged.
    pub ended: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Row {
    pub term: u64,
    pub key: u64,
    pub values: Vec<u64>,
}

/// All pages of a query.
#[derive(Debug)]
pub struct Query {
    pub terms: Range<u64>,
    pub reverse: bool,
    pub rows: Vec<Row>,
    pub began: u64,
    pub ended: u64,
}

impl Query {
    /// Returns how many rows the query had to find. Only `keys` are searched for missing rows.
    pub fn judge(&self, writes: &Writes, keys: impl RangeBounds<u64>) -> Result<u64, String> {
        if !self.rows.is_sorted_by(|a, b| if self.reverse { a.term >= b.term } else { a.term <= b.term }) {
            return Err(format!("rows are out of order: {:?}", self.rows));
        }
        let mut found = BTreeSet::new();
        for row in &self.rows {
            let own = writes.get(&row.key).map_or(&[][..], Vec::as_slice);
            self.judge_row(row, own).map_err(|why| format!("{row:?} {why}, after {own:?}"))?;
            if !found.insert((row.term, row.key)) {
                return Err(format!("{row:?} comes twice"));
            }
        }
        let mut required = 0;
        for (key, own) in writes.range(keys) {
            for term in self.required_terms(own) {
                if !found.contains(&(term, *key)) {
                    return Err(format!("key {key} is missing under the term {term}, after {own:?}"));
                }
                required += 1;
            }
        }
        Ok(required)
    }

    fn judge_row(&self, row: &Row, writes: &[Write]) -> Result<(), &'static str> {
        let mut has_term = false;
        for value in &row.values {
            let put = writes.iter().find(|put| put.value == Some(*value) && put.began <= self.ended);
            let put = put.ok_or("has a value that was not written")?;
            let replaces = |other: &Write| {
                other.covers.as_ref().map_or(put.ended < other.began, |covers| covers.contains(value))
            };
            if writes.iter().any(|other| other.ended < self.began && replaces(other)) {
                return Err("has a value that was replaced before the query");
            }
            has_term |= put.terms.contains(&row.term);
        }
        if has_term && self.terms.contains(&row.term) { Ok(()) } else { Err("has a wrong term") }
    }

    /// The terms under which the query must find a key. A term is not required if a concurrent or later write lacks it, even if
    /// that write was never acknowledged: `docs/indexes.md` states this exception.
    fn required_terms(&self, writes: &[Write]) -> BTreeSet<u64> {
        let mut required = BTreeSet::new();
        for put in writes.iter().filter(|put| put.ended < self.began) {
            let rivals =
                || writes.iter().filter(|other| other.ended >= put.began && other.began <= self.ended);
            let wanted = put.terms.iter().filter(|term| self.terms.contains(term));
            required.extend(wanted.filter(|term| rivals().all(|other| other.terms.contains(term))));
        }
        required
    }
}
