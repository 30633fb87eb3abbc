//! Reads one key for a reader, so that the result covers what certain nodes have stored (rules 2 and 3 of `mod.rs`).
//!
//! Mostly the first get finds the expected version. If a witness has more, its write is probably just on its way. So a second get
//! comes before anything is written, which would disturb the coordinator of a `cas` key.
//!
//! If a get or a write fails, the driver drops the machine.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::entry::{FeedKey, JournalId, ShortDigest};
use crate::canary::{self, Canary};
use crate::machine::Machine;
use crate::types::ids::NodeId;
use crate::types::time::Mono;
use crate::version::record::Record;

/// A key that a reader must get.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Wanted {
    pub key: FeedKey,
    /// Each node is a witness, unless the get finds this digest.
    pub expected: BTreeSet<(NodeId, ShortDigest)>,
}

/// The result of a lookup.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Found {
    /// What the last get has returned.
    pub record: Option<Arc<Record>>,
    /// The journals of the witnesses that have answered. The record covers their copies.
    pub witnesses: BTreeSet<JournalId>,
}

impl Found {
    /// `None` if there is no record.
    pub fn digest(&self) -> Option<ShortDigest> {
        self.record.as_ref().map(|record| record.digest().into())
    }

    /// Whether a transaction has taken the key during the lookup. Only the lookups of backups show that.
    pub fn is_held(&self) -> bool {
        self.record
            .as_ref()
            .is_some_and(|record| record.cas().is_ok_and(|version| version.register.hold.is_some()))
    }
}

/// The outcome of the last effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The driver begins with a get, and passes its result first.
    Got(Option<Arc<Record>>),
    /// The copies of those witnesses that have answered.
    Heard(Vec<(JournalId, Option<Arc<Record>>)>),
}

/// Each step has one effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Fetch the copies of these nodes.
    Ask(BTreeSet<NodeId>),
    /// Store these records on a majority, and then get the key.
    Get(Vec<Arc<Record>>),
    /// The lookup has ended.
    Finish(Found),
}

/// The state of one lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lookup {
    expected: BTreeSet<(NodeId, ShortDigest)>,
    found: Found,
    /// What witnesses have, and no get has returned.
    ahead: Vec<Arc<Record>>,
}

impl Lookup {
    /// The machine waits for [`Event::Got`].
    pub fn new(wanted: &Wanted) -> Lookup {
        Lookup { expected: wanted.expected.clone(), found: Found::default(), ahead: Vec::new() }
    }
}

impl Machine for Lookup {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, _: Mono, event: Event, effects: &mut Vec<Effect>) {
        let was_get = matches!(event, Event::Got(_));
        match event {
            Event::Got(record) => self.found.record = record,
            Event::Heard(copies) => {
                for (journal, copy) in copies {
                    self.found.witnesses.insert(journal);
                    self.ahead.extend(copy);
                }
            }
        }
        let digest = self.found.digest();
        let others =
            std::mem::take(&mut self.expected).into_iter().filter(|(_, expected)| Some(*expected) != digest);
        let witnesses: BTreeSet<NodeId> = others.map(|(node, _)| node).collect();
        let got = self.found.record.as_deref();
        self.ahead.retain(|copy| got.is_none_or(|got| got.clone().merge(copy) == Ok(true)));
        if canary::is_on(Canary::WitnessBelieved)
            && let Some(copy) = self.ahead.pop()
        {
            self.found.record = Some(copy);
        }
        effects.push(if !witnesses.is_empty() {
            Effect::Ask(witnesses)
        } else if self.ahead.is_empty() {
            Effect::Finish(self.found.clone())
        } else if was_get {
            Effect::Get(std::mem::take(&mut self.ahead))
        } else {
            Effect::Get(Vec::new())
        });
    }

    fn check_invariants(&self) {
        assert!(
            self.ahead.is_empty() || !self.found.witnesses.is_empty(),
            "a record is stored that no replica has"
        );
    }
}
