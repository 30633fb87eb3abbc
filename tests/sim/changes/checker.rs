//! Judges the history of one keyspace, after the faults.
//!
//! 1. The changes of a key are in one shard, and their stamps grow.
//! 2. Each old image is the new one before it, and the last one is what a scan finds.
//! 3. Each acknowledged write appears exactly once, one in doubt at most once, and nothing else but expiry.
//! 4. A drain ends behind each write that was acknowledged before it began.
//!
//! A history that was switched on for existing data may lack any change with a stamp up to the beginning of its window.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quoral::proto::{HistoryChange, HistoryImage, HistoryOrigin, HistoryPosition, Sibling};

pub type Rows = BTreeMap<Bytes, Sibling>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// With the number in the value, if the client knows it.
    Stores(Option<i64>),
    Deletes,
}

/// A write that was not refused. Times are simulated milliseconds.
#[derive(Debug, Clone)]
pub struct Write {
    pub key: Bytes,
    pub effect: Effect,
    /// If the answer has told it.
    pub stamp: Option<u64>,
    pub began_ms: u64,
    /// `None` if it is in doubt.
    pub acked_ms: Option<u64>,
}

#[derive(Debug, Clone)]
pub struct Drain {
    pub began_ms: u64,
    pub ends: Vec<HistoryPosition>,
}

/// A whole history, and what else the checker must know.
#[derive(Debug, Clone, Default)]
pub struct Logged {
    /// The beginning of the window. It is 0 if the keyspace was created with its history.
    pub since: u64,
    /// When a node first called the history open.
    pub open_ms: u64,
    /// Shard after shard.
    pub changes: Vec<HistoryChange>,
    pub drains: Vec<Drain>,
    pub rows: Rows,
    /// The scan may have left out a value that expires up to this time, before its coordinator has decided that.
    pub hidden_until_ms: u64,
}

pub fn stamp_of(image: &Option<HistoryImage>) -> u64 {
    image.as_ref().map_or(0, |image| image.stamp)
}

pub fn value_of(image: &Option<HistoryImage>) -> Option<&Sibling> {
    image.as_ref()?.value.as_ref()
}

/// A value is a number, or a JSON object or an item with the number in its field `value`.
pub fn number_in(value: &Sibling) -> Option<i64> {
    let json: serde_json::Value = serde_json::from_slice(&value.value).ok()?;
    let number = json.get("value").unwrap_or(&json);
    number.as_i64().or_else(|| number["N"].as_str()?.parse().ok())
}

fn order_of(position: &HistoryPosition) -> (u32, u32, u32) {
    (position.volume, position.page, position.place)
}

fn position_of(change: &HistoryChange) -> &HistoryPosition {
    change.position.as_ref().expect("a change has a position")
}

impl Write {
    fn may_have_made(&self, change: &HistoryChange) -> bool {
        let fits = match (self.effect, value_of(&change.new)) {
            (Effect::Stores(number), Some(value)) => number.is_none() || number == number_in(value),
            (Effect::Deletes, None) => true,
            (Effect::Stores(_), None) | (Effect::Deletes, Some(_)) => false,
        };
        fits && self.stamp.is_none_or(|stamp| stamp == stamp_of(&change.new))
    }
}

impl Logged {
    /// Without `writes`, only rules 1 and 2 are checked. The error has the changes of the key.
    pub fn check(&self, writes: Option<&[Write]>) -> Result<(), String> {
        let mut keys = BTreeSet::from_iter(self.rows.keys());
        keys.extend(self.changes.iter().map(|change| &change.key));
        keys.extend(writes.into_iter().flatten().map(|write| &write.key));
        for key in keys {
            let changes = Vec::from_iter(self.changes.iter().filter(|change| change.key == key));
            let mut verdict = self.check_chain(&changes, self.rows.get(key));
            if let Some(writes) = writes {
                let own = writes.iter().filter(|write| write.key == key).collect();
                verdict = verdict.and_then(|()| self.check_writes(&changes, self.rows.get(key), own));
            }
            if let Err(problem) = verdict {
                let lines = Vec::from_iter(changes.iter().map(|change| format!("\n  {change:?}")));
                return Err(format!(
                    "{problem}\nThe changes of {key:?}, whole above {}:{}",
                    self.since,
                    lines.concat()
                ));
            }
        }
        Ok(())
    }

    /// Whether a key may have had `found` after the change `last`, with no change in between that the history must have.
    fn follows(&self, last: Option<&HistoryChange>, found: Option<&Sibling>) -> bool {
        match last {
            Some(last) if stamp_of(&last.new) > self.since => value_of(&last.new) == found,
            Some(_) | None => found.is_none_or(|found| found.stamp <= self.since),
        }
    }

    fn check_chain(&self, changes: &[&HistoryChange], row: Option<&Sibling>) -> Result<(), String> {
        let mut last: Option<&HistoryChange> = None;
        for change in changes.iter().copied() {
            let is_in_order = |last: &HistoryChange| {
                position_of(last).shard == position_of(change).shard
                    && stamp_of(&last.new) < stamp_of(&change.new)
            };
            if !last.is_none_or(is_in_order) {
                return Err(format!("a change comes twice or out of order: {change:?}"));
            }
            if !self.follows(last, value_of(&change.old)) {
                return Err(format!("an old image is not the new one before it: {change:?}"));
            }
            last = Some(change);
        }
        let expiry = last.and_then(|last| value_of(&last.new)).map_or(0, |value| value.expires_at_ms);
        let is_hidden = row.is_none() && (1..=self.hidden_until_ms).contains(&expiry);
        if is_hidden || self.follows(last, row) {
            return Ok(());
        }
        Err(format!("a replay differs from the keyspace, which has {row:?}"))
    }

    fn check_writes(
        &self,
        changes: &[&HistoryChange],
        row: Option<&Sibling>,
        mut writes: Vec<&Write>,
    ) -> Result<(), String> {
        // A change goes to the write that describes it best.
        writes.sort_by_key(|write| (write.stamp.is_none(), write.effect == Effect::Stores(None)));
        for change in changes.iter().filter(|change| change.origin() != HistoryOrigin::Expiry) {
            match writes.iter().position(|write| write.may_have_made(change)) {
                Some(at) => self.check_drains(writes.remove(at), change)?,
                None if stamp_of(&change.new) <= self.since => {}
                None => return Err(format!("no write has made the change {change:?}")),
            }
        }
        // The delete of an absent key is no change.
        let has_value_at = |stamp: u64| {
            let spans = |change: &&HistoryChange| {
                value_of(&change.old).is_some_and(|old| old.stamp < stamp) && stamp <= stamp_of(&change.new)
            };
            changes.iter().any(spans) || row.is_some_and(|row| row.stamp < stamp)
        };
        let is_missing = |write: &&Write| {
            let is_due = write.began_ms > self.open_ms || write.stamp > Some(self.since);
            let is_change = write.effect != Effect::Deletes || write.stamp.is_some_and(has_value_at);
            write.acked_ms.is_some() && is_due && is_change
        };
        let missing = writes.into_iter().find(is_missing);
        missing.map_or(Ok(()), |write| Err(format!("an acknowledged write is missing: {write:?}")))
    }

    fn check_drains(&self, write: &Write, change: &HistoryChange) -> Result<(), String> {
        // Without its stamp, a delete may be taken for another one.
        let is_certain = write.stamp.is_some() || write.effect != Effect::Deletes;
        let position = position_of(change);
        let has_missed = |drain: &&Drain| {
            write.acked_ms.is_some_and(|acked_ms| acked_ms < drain.began_ms)
                && order_of(&drain.ends[position.shard as usize]) <= order_of(position)
        };
        match self.drains.iter().find(has_missed) {
            Some(drain) if is_certain => Err(format!("a drain has missed {write:?}: {drain:?}")),
            Some(_) | None => Ok(()),
        }
    }
}
