//! The periods under which the outcomes of requests are stored (`requests`), and which request ids each of them may have.
//!
//! Nearly every write with a request id is new. So for nearly every id the answer to "do you remember it?" is no, and the node
//! should know that without reading its storage. A Bloom filter for each period says so: it takes two bytes of memory for an
//! id, and only one of a thousand unknown ids is looked up in vain.

use std::collections::BTreeMap;
use std::fmt;

use fastbloom::BloomFilter;

use crate::storage::{Batch, Write, schema};
use crate::types::ids::RequestId;
use crate::types::limits::REQUEST_MEMORY;
use crate::types::time::Mono;

/// How many ids the first filter of a period has room for. Each further one has four times as much.
const FIRST_FILTER: usize = 4_096;
const NEXT_FILTER: usize = 4;
const WRONG: f64 = 0.001;

/// The periods under which entries are stored, and when the last one was written under each.
///
/// The periods come from the wall clock, which may have been wrong and set right since. So a period is only
/// used as a name: an entry is searched under each period, and the monotonic clock says when the entries of a
/// period are old.
#[derive(Debug, Clone, Default)]
pub struct Periods(BTreeMap<u64, Period>);

#[derive(Clone)]
struct Period {
    last: Mono,
    /// Each id is in one of these filters. Only the last one takes more.
    filters: Vec<BloomFilter>,
    /// How many more ids the last filter has room for.
    room: usize,
}

impl fmt::Debug for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Period").field("last", &self.last).finish_non_exhaustive()
    }
}

impl Period {
    fn add(&mut self, id: RequestId) {
        if self.room == 0 {
            let power = u32::try_from(self.filters.len()).unwrap_or(u32::MAX);
            self.room = FIRST_FILTER.saturating_mul(NEXT_FILTER.saturating_pow(power));
            self.filters.push(BloomFilter::with_false_pos(WRONG).seed(&0).expected_items(self.room));
        }
        self.room -= 1;
        if let Some(last) = self.filters.last_mut() {
            last.insert(&id.0);
        }
    }
}

impl Periods {
    /// Notes an entry that was written at `now`.
    pub fn add(&mut self, period: u64, id: RequestId, now: Mono) {
        let new = || Period { last: now, filters: Vec::new(), room: 0 };
        let period = self.0.entry(period).or_insert_with(new);
        period.last = now;
        period.add(id);
    }

    /// Notes the entries that a batch writes.
    pub fn note(&mut self, batch: &Batch, now: Mono) {
        for write in &batch.writes {
            if let (Write::Put(..), Some((period, id))) = (write, schema::split_request_key(write.key())) {
                self.add(period, id, now);
            }
        }
    }

    /// All periods under which entries are stored, the latest first.
    pub fn all(&self) -> Vec<u64> {
        self.0.keys().rev().copied().collect()
    }

    /// The periods that may have an entry of this request, the latest first.
    pub fn with(&self, id: RequestId) -> Vec<u64> {
        self.0.keys().rev().copied().filter(|period| self.may_have(*period, id)).collect()
    }

    /// Whether a period may have an entry of this request. If not, it surely has none.
    pub fn may_have(&self, period: u64, id: RequestId) -> bool {
        self.0.get(&period).is_some_and(|period| period.filters.iter().any(|filter| filter.contains(&id.0)))
    }

    /// A period whose entries are all older than [`REQUEST_MEMORY`].
    pub fn over(&self, now: Mono) -> Option<u64> {
        self.0.iter().find(|(_, period)| now > period.last + REQUEST_MEMORY).map(|(period, _)| *period)
    }

    /// The time at which the first period is over.
    pub fn first_due(&self) -> Option<Mono> {
        self.0.values().map(|period| period.last + REQUEST_MEMORY).min()
    }

    /// Notes that all entries of a period were deleted.
    pub fn remove(&mut self, period: u64) {
        self.0.remove(&period);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_ids_are_always_found_and_unknown_ones_hardly_ever() {
        let mut periods = Periods::default();
        let ids = 30_000;
        (0..ids).for_each(|id| periods.add(7, RequestId(id), Mono(0)));
        assert!((0..ids).all(|id| periods.with(RequestId(id)) == [7]));
        let wrong = (ids..2 * ids).filter(|id| periods.may_have(7, RequestId(*id))).count();
        assert!(wrong < 150, "{wrong} of {ids}");
        assert!(!periods.may_have(8, RequestId(1)));
        periods.remove(7);
        assert!(periods.with(RequestId(1)).is_empty());
    }
}
