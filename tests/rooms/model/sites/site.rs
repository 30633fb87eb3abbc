//! One site of the model: a single replica of one key, its journal, its links and its purges.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::rc::Rc;
use std::time::Duration;

use quoral::tombstone::probation::{Mirrored, Now, Probations};
use quoral::types::ids::{ActorEpoch, Incarnation, LinkId, NodeId, PartitionId};
use quoral::types::policy::Conflicts;
use quoral::types::time::{Mono, WallMs};
use quoral::version::codec::encode_record;
use quoral::version::dvv::{Actor, Dot};
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record, Sibling};

use super::Bug;

/// A tick is longer than each of these times. So an import is too old after one, and a rest is over.
pub const TICK_MS: u64 = 1_000;
pub const MESSAGE_AGE: Duration = Duration::from_millis(500);
pub const SKEW: Duration = Duration::from_millis(100);

/// A record with its encoded form, by which it is hashed.
#[derive(Clone)]
pub struct Stored(pub Rc<(Record, Vec<u8>)>);

impl Hash for Stored {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.1.hash(hasher);
    }
}

/// Returns whether the record has changed.
fn merge(into: &mut Option<Stored>, other: &Record) -> bool {
    let mut record = into.as_ref().map_or(other, |stored| &stored.0.0).clone();
    let has_changed = record.merge(other).expect("one policy") || into.is_none();
    if has_changed {
        let bytes = encode_record(&record);
        *into = Some(Stored(Rc::new((record, bytes))));
    }
    has_changed
}

/// Each value is one byte with a bit of its own, so a byte is also a set of values.
fn values(record: &Record) -> u8 {
    record.live(WallMs(0)).iter().fold(0, |all, live| all | live.value[0])
}

#[derive(Clone, Hash, Default)]
pub struct Site {
    pub wall: WallMs,
    pub record: Option<Stored>,
    /// Whether the keyspace has other keys. They spread with each page.
    pub has_other_keys: bool,
    /// The position of the journal's last entry, and its time.
    pub journal: (u8, WallMs),
    /// A cursor before this position has a gap.
    pub trimmed: u8,
    /// By the other site: the link, and the mark that a mirror has confirmed.
    pub links: BTreeMap<usize, (LinkId, WallMs)>,
    pub probations: Probations,
    pub writes: u64,
    /// For the checks: everything that was ever stored here, merged.
    pub ever: Option<Stored>,
    /// For the checks: the values that this site knows to be deleted or replaced.
    pub gone: u8,
}

impl Site {
    pub fn record(&self) -> Option<&Record> {
        self.record.as_ref().map(|stored| &stored.0.0)
    }

    pub fn values(&self) -> u8 {
        self.record().map_or(0, values)
    }

    pub fn has_had(&self, record: &Record) -> bool {
        !merge(&mut self.ever.clone(), record)
    }

    pub fn store(&mut self, record: &Record) {
        let offered = self.values() | values(record);
        if merge(&mut self.record, record) {
            self.journal = (self.journal.0 + 1, self.wall);
            if let Some(since) = self.record().and_then(Record::dead_since) {
                self.probations.note(PartitionId(0), &[], since);
            }
        }
        merge(&mut self.ever, record);
        self.gone |= offered & !self.values();
    }

    /// The client has read the key here. The stamp does not follow records that were purged, as if another node made it.
    pub fn write(&mut self, node: NodeId, conflicts: Conflicts, payload: Payload) {
        self.writes += 1;
        let stamp = Stamp::at(self.wall).max(self.record().map(Record::stamp).unwrap_or_default().next());
        let actor = Actor { node, incarnation: Incarnation(1), epoch: ActorEpoch(self.writes) };
        let dot = Dot { actor, counter: 1 };
        let past = self.record().map(Record::context).unwrap_or_default();
        self.store(&match conflicts {
            Conflicts::Lww => {
                Record::Lww(LwwVersion { stamp, node, payload, expires_at: None, request: None })
            }
            Conflicts::Siblings => {
                Record::Siblings(vec![Sibling { dot, past, request: None, stamp, payload, expires_at: None }])
            }
            Conflicts::Cas => unreachable!("a `cas` keyspace has no sites"),
        });
    }

    /// One pass of the purge, with a grace of one tick.
    pub(super) fn pass(&mut self, bug: Option<Bug>) {
        let Some(since) = self.record().and_then(Record::dead_since).filter(|since| *since < self.wall)
        else {
            return;
        };
        let mut mirrored = Mirrored {
            links: Vec::new(),
            mark: self.links.values().map(|(_, mark)| *mark).min(),
            skew: SKEW,
        };
        if bug != Some(Bug::RestGoesOn) {
            mirrored.links.extend(self.links.values().map(|(link, _)| *link));
        }
        let wall = if bug == Some(Bug::CountsFromStamp) { since } else { self.wall };
        let mono = Mono(self.wall.0 * 1_000);
        let now = Now { mono, wall, cutoff: WallMs(self.wall.0 - 1), hints_gone: mono };
        self.probations.advance(now, MESSAGE_AGE, &mirrored);
        if self.probations.clears(PartitionId(0), &[], since) {
            self.record = None;
        }
    }
}
