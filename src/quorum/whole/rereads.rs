//! The backup's part of rule 3 of `mod.rs`: it chooses the keys that are read again, and decides when the backup is whole.
//!
//! The backup works in *passes*. A pass reads the keys that were noted before it began, in as many calls as that takes. Each call
//! first reads its keys, and then asks the ledger's replicas for new ones.
//!
//! Invariant: each key that the nodes have named is in `due` or `noted`, until a later call has read it.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::machine::Machine;
use crate::types::ids::KeyspaceId;
use crate::types::time::Mono;

/// The memory of a key that waits to be read, without its bytes.
const KEY_OVERHEAD: usize = 112;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NotedKey {
    pub keyspace: KeyspaceId,
    pub key: Bytes,
    pub sort: Bytes,
}

impl NotedKey {
    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        KEY_OVERHEAD + self.key.len() + self.sort.len()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A pass begins. The backup has saved these keyspaces, so it needs no keys of others.
    Begin(BTreeSet<KeyspaceId>),
    /// A call that belongs to no pass has brought these keys. It is the only event without an effect.
    Noted(Vec<NotedKey>),
    /// The result of [`Effect::Read`], which may have read only some of its keys. `is_quiet` is the verdict of the census.
    Answered { read: Vec<NotedKey>, noted: Vec<NotedKey>, is_quiet: bool },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Make a call that reads these keys. Only the last call of a pass may begin a pause, which would run out during further reads.
    Read { keys: Vec<NotedKey>, is_last: bool },
    /// The pass has ended, and the backup is whole.
    Whole,
    /// The pass has ended, and another one is needed. `is_unheard` says that too few nodes have answered, and none had a new key.
    Behind { is_unheard: bool },
}

/// The keys that one backup must still read.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Rereads {
    keys_per_call: usize,
    /// The keys of the present pass, and those of the next one.
    due: BTreeSet<NotedKey>,
    noted: BTreeSet<NotedKey>,
    bytes: usize,
}

impl Rereads {
    pub fn new(keys_per_call: usize) -> Rereads {
        Rereads { keys_per_call, due: BTreeSet::new(), noted: BTreeSet::new(), bytes: 0 }
    }

    /// Whether the present pass must still read this key.
    pub fn is_due(&self, key: &NotedKey) -> bool {
        self.due.contains(key)
    }

    /// How many keys wait for the next pass.
    pub fn noted(&self) -> usize {
        self.noted.len()
    }

    /// The memory of all keys.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A key that is still due will be read after this news anyway.
    fn note(&mut self, keys: Vec<NotedKey>) {
        for key in keys {
            let bytes = key.bytes();
            if !self.due.contains(&key) && self.noted.insert(key) {
                self.bytes += bytes;
            }
        }
    }

    fn next_read(&self) -> Effect {
        let keys = self.due.iter().take(self.keys_per_call).cloned().collect();
        Effect::Read { keys, is_last: self.due.len() <= self.keys_per_call }
    }

    fn hear(&mut self, read: &[NotedKey], noted: Vec<NotedKey>, is_quiet: bool) -> Effect {
        for key in read {
            if self.due.remove(key) {
                self.bytes -= key.bytes();
            }
        }
        // The keys of a quiet answer come from a minority. If their transaction has committed, the majority has named them before.
        let has_read_all = self.noted.is_empty();
        let is_unheard = !is_quiet && noted.is_empty();
        self.note(noted);
        if !self.due.is_empty() {
            self.next_read()
        } else if is_quiet && has_read_all {
            Effect::Whole
        } else {
            Effect::Behind { is_unheard }
        }
    }
}

impl Machine for Rereads {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, _: Mono, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Begin(saved) => {
                self.due.append(&mut self.noted);
                self.due.retain(|key| saved.contains(&key.keyspace));
                self.bytes = self.due.iter().map(NotedKey::bytes).sum();
                effects.push(self.next_read());
            }
            Event::Noted(keys) => self.note(keys),
            Event::Answered { read, noted, is_quiet } => effects.push(self.hear(&read, noted, is_quiet)),
        }
    }

    /// This walks over all keys, so the backup does not call it.
    fn check_invariants(&self) {
        assert!(self.due.is_disjoint(&self.noted), "a key would be read twice for one note");
        let bytes: usize = self.due.iter().chain(&self.noted).map(NotedKey::bytes).sum();
        assert_eq!(bytes, self.bytes, "the bound of the memory would drift");
    }
}
