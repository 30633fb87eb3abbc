//! Lets a replica know that it has held its dead records for longer than a message lives: rules 1 to 3 and 7 of `src/tombstone/mod.rs`.
//!
//! Several probations overlap, so records come due in a steady stream and not once in ten minutes.
//!
//! Invariants:
//! 1. A later probation has no earlier cutoff.
//! 2. Only the oldest probation that is kept can be over.
//! 3. Each note that is kept was made after that one began.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::canary::{self, Canary};
use crate::types::hash;
use crate::types::ids::{LinkId, PartitionId};
use crate::types::limits::{LATE_RECORDS, PROBATION_OVERLAP, PROBATIONS_KEPT, REAP_MARGIN};
use crate::types::time::{Mono, WallMs, millis};

/// The two settings of the purge, and the times that follow from them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PurgeTimes {
    /// The least age of a record that is purged.
    pub grace: Duration,
    /// The greatest age of a message between nodes that may still be stored.
    pub message_age: Duration,
}

impl PurgeTimes {
    /// How long a probation lasts.
    pub const fn probation(self) -> Duration {
        self.message_age.saturating_add(REAP_MARGIN)
    }

    /// How often [`Probations::advance`] must be called.
    pub fn spacing(self) -> Duration {
        self.probation() / PROBATION_OVERLAP
    }

    /// The least time between two passes over the records that had to stay.
    pub fn pause(self) -> Duration {
        self.probation() / 4
    }

    /// The cutoff of a probation that begins at this time.
    pub fn cutoff(self, now: WallMs) -> WallMs {
        WallMs(now.0.saturating_sub(millis(self.grace)))
    }

    /// How long after its grace a record is due. A probation may begin one spacing late, the fallbacks may be asked one spacing after
    /// its end, and it may be found over one spacing after that. Two more allow for busy nodes.
    pub fn lag(self) -> Duration {
        if is_skipped() { Duration::ZERO } else { self.probation() + 5 * self.spacing() }
    }

    /// The time up to which the probations of all replicas should be over.
    pub fn horizon(self, now: WallMs) -> WallMs {
        WallMs(self.cutoff(now).0.saturating_sub(millis(self.lag())))
    }
}

fn is_skipped() -> bool {
    canary::is_on(Canary::PurgedAtOnce) || canary::is_on(Canary::PurgedUnasked)
}

/// What the other sites have of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Mirrored {
    pub links: Vec<LinkId>,
    /// The oldest mark of any site, or 0 if one has none. `None` if the keyspace has no sites.
    pub mark: Option<WallMs>,
    /// The mark comes from another node, whose clock may differ by this much.
    pub skew: Duration,
}

impl Mirrored {
    /// How long to wait for a probation of this `length` that `began` at this time. `None` if the wait can't begin yet.
    fn wait(&self, began: WallMs, length: Duration) -> Option<Duration> {
        match self.mark {
            // The age of an import is computed from the clocks of four nodes, so it can be wrong by three skews.
            Some(mark) if !canary::is_on(Canary::SiteNotAwaited) => {
                (mark.0 > began.0.saturating_add(millis(self.skew))).then(|| length + 3 * self.skew)
            }
            Some(_) | None => Some(length),
        }
    }
}

/// The clocks of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    pub mono: Mono,
    /// It is compared with the marks of sites.
    pub wall: WallMs,
    /// See [`PurgeTimes::cutoff`].
    pub cutoff: WallMs,
    /// The hints that fallbacks had at this moment are gone (rule 7). In a keyspace without fallbacks it is `mono`.
    pub hints_gone: Mono,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Probation {
    /// It also names the probation.
    began: Mono,
    began_by_wall: WallMs,
    cutoff: WallMs,
    /// Since when all sites are known to have the writes from before it.
    waits_since: Option<Mono>,
    is_over: bool,
}

/// The late records of one tree. Each note names the newest probation at the time when the record was stored.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Late {
    /// By the hashes of their keys. If two keys share one, both wait.
    records: BTreeMap<u64, Mono>,
    /// Stands for the notes that there was no room for.
    whole_tree: Option<Mono>,
}

fn hash_of(storage_key: &[u8]) -> u64 {
    u64::from_be_bytes(hash::of(storage_key))
}

/// The probations of one replica for one keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Probations {
    /// The links under which they began.
    links: Vec<LinkId>,
    /// The oldest is first.
    kept: VecDeque<Probation>,
    late: BTreeMap<PartitionId, Late>,
}

impl Probations {
    /// Ends the probations that have lasted for longer than `length`, and begins one if it is time for that.
    pub fn advance(&mut self, now: Now, length: Duration, mirrored: &Mirrored) {
        if self.links != mirrored.links {
            *self = Probations { links: mirrored.links.clone(), ..Probations::default() };
        }
        // No mark would pass a probation that has begun while the clock was ahead.
        self.kept.retain(|probation| probation.waits_since.is_some() || probation.began_by_wall <= now.wall);
        let has_room = self.kept.len() < PROBATIONS_KEPT;
        if has_room
            && self.kept.back().is_none_or(|newest| newest.began + length / PROBATION_OVERLAP <= now.mono)
        {
            self.kept.push_back(Probation {
                began: now.mono,
                began_by_wall: now.wall,
                cutoff: now.cutoff,
                waits_since: None,
                is_over: false,
            });
        }
        for probation in &mut self.kept {
            // If the clock was set back, an old cutoff would make each new record late.
            probation.cutoff = probation.cutoff.min(now.cutoff);
            let wait = mirrored.wait(probation.began_by_wall, length);
            probation.waits_since = wait.map(|_| probation.waits_since.unwrap_or(now.mono));
            probation.is_over =
                probation.waits_since.zip(wait).is_some_and(|(since, wait)| since + wait < now.hints_gone);
        }
        if let Some(newest) = self.kept.iter().rposition(|probation| probation.is_over) {
            self.kept.drain(..newest);
            self.forget_notes_before(self.kept[0].began);
        }
    }

    fn forget_notes_before(&mut self, began: Mono) {
        self.late.retain(|_, late| {
            late.records.retain(|_, noted| *noted >= began);
            late.whole_tree.take_if(|noted| *noted < began);
            late.whole_tree.is_some() || !late.records.is_empty()
        });
    }

    /// Must be told of each record that is stored with a time of death.
    pub fn note(&mut self, partition: PartitionId, storage_key: &[u8], dead_since: WallMs) {
        let Some(newest) = self.kept.back().filter(|newest| dead_since <= newest.cutoff) else { return };
        let late = self.late.entry(partition).or_default();
        late.records.insert(hash_of(storage_key), newest.began);
        if late.records.len() > LATE_RECORDS {
            *late = Late { records: BTreeMap::new(), whole_tree: Some(newest.began) };
        }
    }

    /// The cutoff of the newest probation that is over, if there is one.
    pub fn cutoff(&self) -> Option<WallMs> {
        if is_skipped() {
            return Some(WallMs(u64::MAX));
        }
        self.kept.front().filter(|oldest| oldest.is_over).map(|oldest| oldest.cutoff)
    }

    /// Whether all records of the tree count as late.
    pub fn is_flooded(&self, partition: PartitionId) -> bool {
        self.late.get(&partition).is_some_and(|late| late.whole_tree.is_some())
    }

    /// Whether the record under this key, if it was dead by this time, has been stored for a whole probation. Ask after reading it.
    pub fn clears(&self, partition: PartitionId, storage_key: &[u8], dead_by: WallMs) -> bool {
        let is_noted = |late: &Late| late.records.contains_key(&hash_of(storage_key));
        let is_late = self.is_flooded(partition) || self.late.get(&partition).is_some_and(is_noted);
        Some(dead_by) <= self.cutoff() && (!is_late || is_skipped())
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const LENGTH_MS: u64 = 1_600;
    const GRACE_MS: u64 = 5_000;
    const TREE: PartitionId = PartitionId(0);

    fn advance(probations: &mut Probations, mono_ms: u64, wall_ms: u64, mirrored: &Mirrored) {
        let mono = Mono(mono_ms * 1_000);
        let now = Now { mono, wall: WallMs(wall_ms), cutoff: WallMs(wall_ms - GRACE_MS), hints_gone: mono };
        probations.advance(now, Duration::from_millis(LENGTH_MS), mirrored);
    }

    #[test]
    fn only_what_was_stored_a_whole_probation_ago_is_cleared_and_all_of_it_in_the_end() {
        for seed in 0..20 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut probations = Probations::default();
            let mut stored = BTreeMap::new();
            let mut mono = 0;
            let mut wall = 1_000_000;
            for turn in 0..400 {
                let is_calm = turn >= 200;
                let passed = random.random_range(50..200);
                mono += passed;
                wall += passed;
                if !is_calm && random.random_bool(0.02) {
                    wall = wall + random.random_range(0..4_000) - 2_000;
                }
                advance(&mut probations, mono, wall, &Mirrored::default());
                if !is_calm {
                    let key = [random.random_range(0..30_u8)];
                    let dead_since = WallMs(wall - random.random_range(0..2 * GRACE_MS));
                    probations.note(TREE, &key, dead_since);
                    stored.insert(key, (dead_since, mono));
                }
                for (key, (dead_since, at)) in &stored {
                    let is_old = mono - at > LENGTH_MS && dead_since.0 + GRACE_MS <= wall;
                    assert!(is_old || !probations.clears(TREE, key, *dead_since), "seed {seed}, turn {turn}");
                }
            }
            assert!(stored.iter().all(|(key, (dead_since, _))| probations.clears(TREE, key, *dead_since)));
            assert!(probations.late.is_empty() && probations.kept.len() <= PROBATION_OVERLAP as usize + 2);
        }
    }

    #[test]
    fn probations_that_began_while_the_clock_was_ahead_keep_no_others_from_beginning() {
        let mut probations = Probations::default();
        let marked =
            |mark| Mirrored { links: vec![LinkId(1)], mark: Some(WallMs(mark)), skew: Duration::ZERO };
        for mono in (0..10_000).step_by(100) {
            advance(&mut probations, mono, 9_000_000 + mono, &marked(10_000));
        }
        for mono in (10_000..12_000).step_by(100) {
            advance(&mut probations, mono, 10_000 + mono, &marked(10_000 + mono));
        }
        assert!(probations.cutoff().is_some());
    }

    #[test]
    fn a_site_that_is_away_and_a_flood_of_late_records_take_little_memory() {
        let mut probations = Probations::default();
        let away = Mirrored { links: vec![LinkId(1)], mark: Some(WallMs(0)), skew: Duration::ZERO };
        for turn in 0..10_000_u64 {
            advance(&mut probations, turn * 100, 10_000 + turn * 100, &away);
            probations.note(TREE, &turn.to_be_bytes(), WallMs(1));
        }
        assert_eq!(probations.kept.len(), PROBATIONS_KEPT);
        assert!(probations.late[&TREE].records.len() <= LATE_RECORDS);
    }
}
