//! Picks the last event of each key from a chain that is read backwards (rule 11), in bounded memory.
//!
//! The scan brings each key at most once, so only keys with an event of the feed are remembered. If those are too many, the chain
//! is read in several passes, each for the keys with certain hashes.

use std::collections::HashMap;

use super::segment::Event;

/// The table for so many keys has 2^22 slots of 18 bytes, which is 72 MiB.
pub const KEYS_IN_A_PASS: u64 = 3_400_000;

/// Long enough that nobody can choose two keys with the same hash.
pub type KeyHash = [u8; 16];

pub fn key_hash(key: &[u8], sort: &[u8]) -> KeyHash {
    let hash =
        blake3::Hasher::new().update(&(key.len() as u64).to_le_bytes()).update(key).update(sort).finalize();
    *hash.as_bytes().first_chunk().expect("a hash has 32 bytes")
}

pub struct LastEvents {
    pass: u64,
    passes: u64,
    /// Whether the last event of the key has been seen.
    is_taken: HashMap<KeyHash, bool>,
}

impl LastEvents {
    /// `changed` is the number of the feed's events in the chain, plus that of other keys which a pass must remember.
    pub fn new(changed: u64, keys_in_a_pass: u64) -> LastEvents {
        let passes = changed.div_ceil(keys_in_a_pass).max(1);
        // A table that grows would need its old and its new memory at once.
        LastEvents {
            pass: 0,
            passes,
            is_taken: HashMap::with_capacity((changed / passes * 21 / 20) as usize),
        }
    }

    pub fn passes(&self) -> u64 {
        self.passes
    }

    pub fn begin(&mut self, pass: u64) {
        self.pass = pass;
        self.is_taken.clear();
    }

    /// The hash of the event's key, if this pass is for that key.
    pub fn in_this_pass(&self, event: &Event<'_>) -> Option<KeyHash> {
        Some(key_hash(event.key, event.sort))
            .filter(|hash| u128::from_le_bytes(*hash) as u64 % self.passes == self.pass)
    }

    /// A pass must first announce the events that came before the end of the scan, because a later page may have replaced them.
    pub fn announce(&mut self, event: &Event<'_>) {
        if !event.is_scanned
            && let Some(hash) = self.in_this_pass(event)
        {
            self.is_taken.insert(hash, false);
        }
    }

    /// Takes all events, from the newest to the oldest.
    pub fn is_last(&mut self, event: &Event<'_>) -> bool {
        if event.is_scanned && self.passes == 1 && self.is_taken.is_empty() {
            return true;
        }
        let Some(hash) = self.in_this_pass(event) else { return false };
        (event.is_scanned && !self.is_taken.contains_key(&hash))
            || self.is_taken.insert(hash, true) != Some(true)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;
    use crate::types::ids::{ActorEpoch, Incarnation, NodeId};
    use crate::types::time::WallMs;
    use crate::version::codec::{decode_record, encode_record};
    use crate::version::dvv::{Actor, Context, Dot};
    use crate::version::hlc::Stamp;
    use crate::version::record::{Live, Payload, Record, Sibling};

    fn picked<'a>(events: &[Event<'a>], keys_in_a_pass: u64) -> Vec<Event<'a>> {
        let mut last =
            LastEvents::new(events.iter().filter(|event| !event.is_scanned).count() as u64, keys_in_a_pass);
        let mut picked = Vec::new();
        for pass in 0..last.passes() {
            last.begin(pass);
            events.iter().rev().skip_while(|event| !event.is_scanned).for_each(|event| last.announce(event));
            picked.extend(events.iter().rev().filter(|event| last.is_last(event)));
        }
        picked
    }

    proptest! {
        #[test]
        fn each_key_gets_its_last_event_once(steps in proptest::collection::vec(any::<([u8; 2], bool)>(), 0..30), room in 2..40_u64) {
            let mut scanned = BTreeSet::new();
            let mut events = Vec::new();
            for (record, scans) in &steps {
                let (key, sort) = b"abcdefgh".split_at(usize::from(record[0] % 8) + 1);
                events.push(Event { is_scanned: *scans && scanned.insert(key), changed_at: None, key, sort, record });
            }
            let expected: BTreeMap<_, _> = events.iter().map(|event| (event.key, *event)).collect();
            let mut picked = picked(&events, room);
            picked.sort_by_key(|event| event.key);
            prop_assert_eq!(picked, expected.into_values().collect::<Vec<_>>());
        }
    }

    fn merged(records: impl Iterator<Item = Record>) -> Option<Record> {
        records.reduce(|mut all, one| all.merge(&one).map(|_| all).expect("one policy"))
    }

    fn imported(events: &[Event<'_>]) -> Vec<Live> {
        merged(events.iter().filter_map(|event| decode_record(event.record).ok()))
            .map(|record| record.live(WallMs(0)))
            .unwrap_or_default()
    }

    /// Runs the steps that are the digits of `script`, and a last backup. Returns what each backup has read.
    fn backups_of(script: u64, steps: u32) -> Vec<Vec<u8>> {
        let mut stored: Option<Record> = None;
        let mut read = Vec::new();
        for (at, step) in (1..).zip((0..steps).map(|at| script / 5_u64.pow(at) % 5).chain([4])) {
            let write = |past, payload| {
                let actor = Actor { node: NodeId(at), incarnation: Incarnation(1), epoch: ActorEpoch(1) };
                let sibling = Sibling {
                    dot: Dot { actor, counter: 1 },
                    past,
                    request: None,
                    stamp: Stamp(at),
                    payload,
                    expires_at: None,
                };
                merged(stored.clone().into_iter().chain([Record::Siblings(vec![sibling])]))
            };
            let seen = stored.as_ref().map(Record::context).unwrap_or_default();
            match step {
                0 => stored = write(Context::new(), Payload::Value("beside".into())),
                1 => stored = write(seen, Payload::Value("instead".into())),
                2 => stored = write(seen, Payload::Tombstone),
                // A purge.
                3 => stored = stored.filter(Record::has_value),
                _ => read.push(stored.as_ref().map(encode_record).unwrap_or_default()),
            }
        }
        read
    }

    #[test]
    fn no_order_of_writes_purges_and_backups_revives_a_sibling() {
        const STEPS: u32 = 6;
        let mut a_merge_fails = false;
        for script in 0..5_u64.pow(STEPS) {
            let read = backups_of(script, STEPS);
            for scan in 0..=read.len() {
                let events = read.iter().enumerate().map(|(at, record)| Event {
                    is_scanned: at == scan,
                    changed_at: None,
                    key: b"k",
                    sort: b"",
                    record,
                });
                let events: Vec<_> = events.collect();
                let expected = imported(&events[events.len() - 1..]);
                assert_eq!(imported(&picked(&events, 10)), expected, "script {script}, scan {scan}");
                a_merge_fails = a_merge_fails || imported(&events) != expected;
            }
        }
        assert!(a_merge_fails, "the canary: a restore that merges all events must be caught");
    }
}
