//! The callers that wait until a filer has filed their keys.
//!
//! Invariant: a key counts as filed only by a read that began after its caller had arrived. An earlier one may lack a change.

use std::collections::BTreeMap;

use crate::types::key::Key;
use crate::types::time::Mono;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WaiterId(pub u64);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Waiter {
    /// The keys that are not filed yet, and whether a read of each has begun.
    keys: BTreeMap<Key, bool>,
    deadline: Mono,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Waiters(BTreeMap<WaiterId, Waiter>);

impl Waiters {
    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub fn add(&mut self, id: WaiterId, keys: Vec<Key>, deadline: Mono) {
        self.0.insert(id, Waiter { keys: keys.into_iter().map(|key| (key, false)).collect(), deadline });
    }

    pub fn begin_read(&mut self, key: &Key) {
        for is_read in self.0.values_mut().filter_map(|waiter| waiter.keys.get_mut(key)) {
            *is_read = true;
        }
    }

    /// Notes that all which the last read of this key has found is in pages.
    pub fn note_filed(&mut self, key: &Key) {
        for waiter in self.0.values_mut() {
            if waiter.keys.get(key) == Some(&true) {
                waiter.keys.remove(key);
            }
        }
    }

    /// Removes those that need not wait any longer. Each comes with whether all its keys are filed.
    pub fn take_ended(&mut self, now: Mono) -> impl Iterator<Item = (WaiterId, bool)> {
        let ended = self.0.extract_if(.., move |_, waiter| waiter.keys.is_empty() || waiter.deadline <= now);
        ended.map(|(id, waiter)| (id, waiter.keys.is_empty()))
    }

    pub fn alarm(&self) -> Option<Mono> {
        self.0.values().map(|waiter| waiter.deadline).min()
    }
}
