//! What one replica of the ledger keeps for the running backups: the keys of commits, and their pauses (rules 2, 4 and 6 of `mod.rs`).
//!
//! Invariant: the notes of a backup have each key since its last confirmed position, or they are gone as a whole.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::quorum::transaction::ledger::Participant;
use crate::types::ids::KeyspaceId;
use crate::types::limits::{
    BACKUP_DELAY_MAX, BACKUP_PAUSE_MAX, FEED_LISTED, FEED_LISTED_BYTES, NOTED_BACKUPS, NOTES_BYTES,
    NOTES_KEPT,
};
use crate::types::time::Mono;

/// Names the notes of one backup. It is random and begins them only once, so no node can take other notes for these.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NotesId(pub u64);

/// What a backup wants of a node. Nodes send this type to each other.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Order {
    /// Note the keys in these keyspaces from now on.
    Begin(BTreeSet<KeyspaceId>),
    /// The backup has the first `after` keys. A `pause` above all earlier ones begins a pause, and 0 ends it.
    List {
        after: u64,
        pause: u32,
    },
    End,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct BackupNotes {
    keyspaces: BTreeSet<KeyspaceId>,
    /// The number of keys before `keys`.
    confirmed: u64,
    keys: VecDeque<Participant>,
    bytes: usize,
    asked: Mono,
    pause: u32,
    paused_until: Mono,
}

/// The notes of all backups on one node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Notes(BTreeMap<NotesId, BackupNotes>);

/// About the memory that a key takes in a list.
pub fn bytes_of(noted: &Participant) -> usize {
    size_of::<Participant>() + noted.key.bytes()
}

impl BackupNotes {
    fn list(&mut self, now: Mono, after: u64, pause: u32) -> Option<Vec<Participant>> {
        let known = usize::try_from(after.checked_sub(self.confirmed)?).ok()?;
        if known > self.keys.len() {
            return None;
        }
        self.bytes -= self.keys.drain(..known).map(|noted| bytes_of(&noted)).sum::<usize>();
        self.keys.shrink_to(2 * self.keys.len());
        self.confirmed = after;
        self.asked = now;
        if pause > self.pause {
            self.pause = pause;
            self.paused_until = now + BACKUP_PAUSE_MAX;
        } else if pause == 0 {
            self.paused_until = now;
        }
        let mut listed = Vec::new();
        let mut bytes = 0;
        for noted in self.keys.iter().take(FEED_LISTED) {
            listed.push(noted.clone());
            bytes += bytes_of(noted);
            if bytes >= FEED_LISTED_BYTES {
                break;
            }
        }
        Some(listed)
    }
}

impl Notes {
    /// Whether no backup is running, so that votes need not be looked at.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the oldest keys that the backup lacks. `None` if this node does not have all of them.
    pub fn answer(&mut self, now: Mono, id: NotesId, order: Order) -> Option<Vec<Participant>> {
        self.expire(now);
        match order {
            Order::Begin(keyspaces) if self.0.len() < NOTED_BACKUPS && !self.0.contains_key(&id) => {
                let notes = BackupNotes {
                    keyspaces,
                    confirmed: 0,
                    keys: VecDeque::new(),
                    bytes: 0,
                    asked: now,
                    pause: 0,
                    paused_until: now,
                };
                self.0.insert(id, notes);
                Some(Vec::new())
            }
            Order::Begin(_) => None,
            Order::List { after, pause } => self.0.get_mut(&id)?.list(now, after, pause),
            Order::End => {
                self.0.remove(&id);
                None
            }
        }
    }

    /// Must be called before this node votes for a commit with these keys. Without room, the largest notes are forgotten.
    pub fn note(&mut self, keys: &[Participant]) {
        for notes in self.0.values_mut() {
            for noted in keys.iter().filter(|noted| notes.keyspaces.contains(&noted.keyspace)) {
                notes.bytes += bytes_of(noted);
                notes.keys.push_back(noted.clone());
            }
        }
        while self.0.values().map(|notes| notes.bytes).sum::<usize>() > NOTES_BYTES
            && let Some((&largest, _)) = self.0.iter().max_by_key(|(_, notes)| notes.bytes)
        {
            self.0.remove(&largest);
        }
    }

    /// Forgets the backups that have stopped asking.
    pub fn expire(&mut self, now: Mono) {
        self.0.retain(|_, notes| now < notes.asked + NOTES_KEPT);
    }

    /// Until when a new transaction on these keys must wait. `None` if it may begin now.
    pub fn paused_until(&self, now: Mono, keys: &[Participant]) -> Option<Mono> {
        let concerns = |notes: &&BackupNotes| {
            now < notes.paused_until && keys.iter().any(|key| notes.keyspaces.contains(&key.keyspace))
        };
        self.0.values().filter(concerns).map(|notes| notes.paused_until.min(now + BACKUP_DELAY_MAX)).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::key::Key;

    #[test]
    fn notes_are_bounded_and_a_backup_that_lags_loses_only_its_own() {
        let key = |keyspace| Participant {
            keyspace: KeyspaceId(keyspace),
            key: Key::new(vec![b'k'; 1_000], "").expect("a key"),
        };
        let mut notes = Notes::default();
        for id in 0..=NOTED_BACKUPS {
            let order = Order::Begin([KeyspaceId(id as u32)].into());
            assert_eq!(notes.answer(Mono(0), NotesId(id as u64), order).is_some(), id < NOTED_BACKUPS);
        }
        let list = Order::List { after: 0, pause: 0 };
        notes.note(&[key(1)]);
        notes.note(&vec![key(0); NOTES_BYTES / 2_000]);
        let listed = notes.answer(Mono(0), NotesId(0), list.clone()).expect("there is room");
        assert_eq!(listed.len(), FEED_LISTED_BYTES.div_ceil(bytes_of(&key(0))));
        notes.note(&vec![key(0); NOTES_BYTES / 2_000]);
        assert_eq!(notes.answer(Mono(0), NotesId(0), list.clone()), None);
        assert_eq!(notes.answer(Mono(0), NotesId(1), list), Some(vec![key(1)]));
    }
}
