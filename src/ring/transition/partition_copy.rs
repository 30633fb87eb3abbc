//! A *partition copy*: what one node has of one keyspace in one partition.
//!
//! A partition copy is a state machine. It gets each new cluster map, and decides what the node must do with the data:
//! take the data from other nodes, compare it with theirs, or hand it on and delete it. It also says which
//! peer requests about the partition the node may answer.
//!
//! Rules, each with a script in `scripts/copy_*.txt`:
//! 1. A node that copies takes the data page by page from one source, in the order of the keys. The last key is
//!    stored with each page, so the node goes on there after a restart, or with another source.
//! 2. Then the node *compares*: it takes from each source what it lacks.
//! 3. In the joint phase each new owner compares again, with every old owner that is up, and with at least
//!    `n − min(r, w) + 1` of the `n` old owners. Its own copy counts, if it is an old owner itself. Then it is
//!    *synced*: it has every write that was completed before the joint phase.
//! 4. An owner that was not synced when the joint phase ended answers no reads. It first compares with the other
//!    owners that are up. One complete owner is enough: that one has all writes from before the joint phase, and this
//!    node has kept every later write that it acknowledged.
//! 5. A node that is no owner any more hands on what it has written lately, and then deletes its copy. So does a
//!    node that was no owner for a while: its copy may have keys that were deleted and purged meanwhile.
//! 6. What was asked for under an earlier map is not stored.
//! 7. A node that lost its disk takes part only when its map is newer than every map that the lost disk can have
//!    known. It compares only when all requests have ended that may count on the lost disk. Such a request can
//!    reach its quorum, with the help of the lost disk, after a comparison that did not find it.
//! 8. A new owner does not know which request ids the owners before it have seen. For a while it can't say that a
//!    request is new. It does not know what they have purged either (`src/replica/last_purge.rs`).
//! 9. An owner that is not complete itself gives its data too, but counts for rule 3 only if the node has compared
//!    with all owners. Otherwise two such nodes would wait for each other for ever. An only owner that has lost its disk
//!    goes on with an empty copy.
//!
//! Invariants:
//! 1. A partition copy has at most one request to another node at a time.
//! 2. A copy is used only if it was made since the version that the map names.
//!
//! The driver stores [`Copied`] after each event that changes it, together with the records of that event.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::stake::{Part, Refusal, Source, Stake, Ticket};
use crate::machine::Machine;
use crate::types::ids::{MapVersion, NodeId};
use crate::types::limits::REQUEST_MEMORY;
use crate::types::time::{Mono, WallMs};

/// How long a partition copy waits before it asks sources again that have failed.
pub const RETRY_AFTER: Duration = Duration::from_secs(1);

/// How much of the range a copy has.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Filled {
    /// Everything up to this key. `None` means nothing yet.
    UpTo(Option<Bytes>),
    /// The whole range.
    Whole,
}

/// The stored state of a partition copy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Copied {
    /// Under which version (see [`Stake::since`]) the copy was made.
    pub since: MapVersion,
    /// The newest epoch in which the copy became complete: it had every write that was completed before. 0 if it
    /// was never complete, or if the node has not counted for requests since.
    pub complete_in: MapVersion,
    /// How much of the range was taken.
    pub filled: Filled,
    /// The epoch in which the node compared with the owners of `compared`.
    pub compared_in: MapVersion,
    /// The owners with which the node has compared in that epoch, and whether they were complete.
    pub compared: BTreeMap<NodeId, bool>,
    /// When the node began to count for requests, if it began with a copy that was not complete.
    pub counts_since: Option<WallMs>,
}

impl Copied {
    fn has_compared(&self, stake: &Stake, source: &Source) -> bool {
        self.compared_in == stake.epoch && self.compared.contains_key(&source.node)
    }

    /// Whether the node has compared with enough owners to have every completed write (rules 3, 4 and 9).
    fn has_enough(&self, stake: &Stake, loss: Option<Loss>) -> bool {
        let is_catching_up = stake.part == Part::Owns && !stake.is_joint && loss.is_none();
        let needed = if is_catching_up { 1 } else { stake.needed };
        let counts_itself = stake.part == Part::Owns && self.complete_in >= stake.taken_over;
        let compared = || stake.sources.iter().filter(|source| self.has_compared(stake, source));
        let complete = compared().filter(|source| self.compared.get(&source.node) == Some(&true)).count();
        complete + usize::from(counts_itself) >= needed || compared().count() == stake.sources.len()
    }
}

/// What can happen to a partition copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The node has a cluster map that says this about the partition. Comes at the start and with each new map. The
    /// time is that of the node's clock.
    Map(Stake, WallMs),
    /// These other nodes can be reached.
    Up(BTreeSet<NodeId>),
    /// A page was taken and stored. It ends with this key, or at the end of the range if there is none.
    Page(Ticket, Option<Bytes>),
    /// The node has taken everything that it lacked from this source. The flag says whether the source was complete
    /// (see [`PartitionCopy::is_complete`]).
    Compared(Ticket, bool),
    /// The source did not answer, or refused.
    Failed(Ticket),
    /// The young versions of an outdated copy are stored as hints for the owners.
    HandedOn,
    /// The outdated copy is deleted. The time is that of the node's clock.
    Deleted(WallMs),
    /// The time that the effect `Arm` has set has come.
    Alarm,
}

/// The page that a partition copy wants next.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TakePage {
    /// The peer request that the page answers.
    pub ticket: Ticket,
    /// The page begins after this key. `None` means the first page.
    pub after: Option<Bytes>,
    /// Whether the copy may wait until the disk has room, because the old owners still serve without it.
    pub may_wait: bool,
}

/// What a partition copy asks its driver to do.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Effect {
    /// Take a page of records.
    Take(TakePage),
    /// Compare with this source, and take what this node lacks.
    Compare(Ticket),
    /// Store a hint for each owner, for all versions that are younger than the hint window. Older versions must
    /// not be handed on: a tombstone that replaced them may be purged already.
    HandOn,
    /// Delete all records of the partition copy.
    Delete,
    /// Send the event `Alarm` at this time. An earlier alarm is replaced.
    Arm(Mono),
}

/// How a node that lost its disk comes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Loss {
    /// The node takes part only with a map of this version or a later one.
    pub barrier: MapVersion,
    /// When the last request has ended that may count on the lost disk.
    pub settled: Mono,
}

/// The state machine of one partition copy at one node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionCopy {
    copied: Option<Copied>,
    loss: Option<Loss>,
    stake: Option<Stake>,
    up: BTreeSet<NodeId>,
    asked: Option<Ticket>,
    /// The sources that have failed since the last alarm.
    failed: BTreeSet<NodeId>,
    /// Whether the node hands on or deletes an outdated copy.
    is_leaving: bool,
}

impl PartitionCopy {
    /// The partition copy at a node that starts with this stored state. `loss` is given after the loss of a disk, until the
    /// partition copy is complete again.
    pub fn new(copied: Option<Copied>, loss: Option<Loss>) -> PartitionCopy {
        let up = BTreeSet::new();
        let failed = BTreeSet::new();
        PartitionCopy { copied, loss, stake: None, up, asked: None, failed, is_leaving: false }
    }

    /// What must be stored.
    pub fn copied(&self) -> Option<&Copied> {
        self.copied.as_ref()
    }

    /// What the newest map of this node says about the partition.
    pub fn stake(&self) -> Option<&Stake> {
        self.stake.as_ref()
    }

    /// The map's word on this partition, and the copy, if the copy may be used (invariant 2 and rule 7).
    fn usable(&self) -> Option<(&Stake, &Copied)> {
        let stake = self.stake.as_ref()?;
        let copied = self.copied.as_ref().filter(|copied| Some(copied.since) == stake.since)?;
        let is_admitted = self.loss.is_none_or(|loss| stake.map >= loss.barrier);
        (is_admitted && !self.is_leaving).then_some((stake, copied))
    }

    /// Whether the copy has every write that was completed before the present owners took over.
    pub fn is_complete(&self) -> bool {
        self.usable().is_some_and(|(stake, copied)| copied.complete_in >= stake.taken_over)
    }

    /// If the node has copied the whole range and compared it, so that the partition may join: since when it has
    /// owned or copied the partition.
    pub fn filled_since(&self) -> Option<MapVersion> {
        let (stake, copied) = self.usable()?;
        let is_filled = match stake.part {
            Part::Copies => {
                let is_whole = copied.filled == Filled::Whole;
                is_whole && copied.has_enough(stake, self.loss) && self.open_sources().next().is_none()
            }
            _ => self.is_complete(),
        };
        is_filled.then_some(copied.since)
    }

    /// The joint phase in which the node is synced (rule 3).
    pub fn synced_in(&self) -> Option<MapVersion> {
        let (stake, copied) = self.usable()?;
        (stake.is_joint && copied.complete_in >= stake.epoch).then_some(stake.epoch)
    }

    /// Checks whether the node may store and acknowledge a write of a client, whose coordinator has this epoch.
    /// A job must check it when it writes, also for the coordinator's own copy.
    pub fn check_write(&self, epoch: MapVersion) -> Result<(), Refusal> {
        let Some(stake) = &self.stake else { return Err(Refusal::IsBehind) };
        match epoch.cmp(&stake.epoch) {
            Ordering::Less => Err(Refusal::AskerIsBehind),
            Ordering::Greater => Err(Refusal::IsBehind),
            Ordering::Equal if !stake.counts() => Err(Refusal::NoOwner),
            Ordering::Equal => self.usable().map(|_| ()).ok_or(Refusal::NotReady),
        }
    }

    /// Checks whether the node may answer a read of a client, whose coordinator has this epoch. A new owner in a
    /// joint phase may, even if it lacks data, because the old owners are asked too.
    pub fn check_read(&self, epoch: MapVersion) -> Result<(), Refusal> {
        self.check_write(epoch)?;
        let joins = self.stake.as_ref().is_some_and(|stake| stake.part == Part::Joins);
        if joins || self.is_complete() { Ok(()) } else { Err(Refusal::Incomplete) }
    }

    /// Checks whether this node may give its data to another one. `asker` says since when the other node has owned
    /// or copied the partition, by the map of this node. Returns whether the copy here is complete.
    pub fn check_source(&self, ticket: Ticket, asker: Option<MapVersion>) -> Result<bool, Refusal> {
        let Some(stake) = &self.stake else { return Err(Refusal::IsBehind) };
        let theirs = (ticket.epoch, Some(ticket.source.since), Some(ticket.since));
        match theirs.cmp(&(stake.epoch, stake.since, asker)) {
            Ordering::Less => Err(Refusal::AskerIsBehind),
            Ordering::Greater => Err(Refusal::IsBehind),
            Ordering::Equal => self.usable().map(|_| self.is_complete()).ok_or(Refusal::NotReady),
        }
    }

    /// Checks whether this node may agree to a purge of tombstones, and carry it out. `last_added` is that of the
    /// node that leads the purge (see [`Stake::last_added`]). All owners must agree, and all nodes that copy. In a
    /// joint phase nothing is purged, because a new owner may compare with an old one that still has the deleted
    /// value.
    pub fn check_purge(&self, last_added: MapVersion) -> Result<(), Refusal> {
        let Some(stake) = &self.stake else { return Err(Refusal::IsBehind) };
        match last_added.cmp(&stake.last_added) {
            Ordering::Less => Err(Refusal::AskerIsBehind),
            Ordering::Greater => Err(Refusal::IsBehind),
            Ordering::Equal if stake.is_joint => Err(Refusal::NotReady),
            Ordering::Equal => self.usable().map(|_| ()).ok_or(Refusal::NotReady),
        }
    }

    /// Checks whether this node may exchange records with another replica. Both must have the same version of the
    /// owners.
    pub fn check_usable(&self) -> Result<(), Refusal> {
        self.usable().map(|_| ()).ok_or(Refusal::NotReady)
    }

    /// Whether the node must hand on or delete an outdated copy.
    pub fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    /// Whether the answer to this peer request may be stored (rule 6).
    pub fn accepts(&self, ticket: Ticket) -> bool {
        self.asked == Some(ticket)
    }

    /// Whether the node can say that it does not remember a request id, so that the request is new (rule 8).
    pub fn remembers_requests(&self, now: WallMs) -> bool {
        let memory = u64::try_from(REQUEST_MEMORY.as_millis()).unwrap_or(u64::MAX);
        let Some((stake, copied)) = self.usable() else { return false };
        let is_new = copied.counts_since.is_some_and(|since| now.0 <= since.0.saturating_add(memory));
        stake.counts() && !is_new
    }

    /// For how long the node has counted as an owner. `None` if it has done so from the beginning.
    pub fn counted_for(&self, now: WallMs) -> Option<Duration> {
        match self.usable() {
            Some((stake, copied)) if stake.counts() => {
                copied.counts_since.map(|since| Duration::from_millis(now.0.saturating_sub(since.0)))
            }
            _ => Some(Duration::ZERO),
        }
    }

    /// Whether the node has been an owner ever since this time, so that no purge can have passed it by (rule 8).
    pub fn has_counted_since(&self, time: WallMs) -> bool {
        self.usable().is_some_and(|(stake, copied)| {
            stake.counts() && copied.counts_since.is_none_or(|since| since < time)
        })
    }

    /// The owners with which the node has not compared yet.
    pub fn waits_for(&self) -> BTreeSet<NodeId> {
        let Some((stake, copied)) = self.usable() else { return BTreeSet::new() };
        let open = stake.sources.iter().filter(|source| !copied.has_compared(stake, source));
        open.map(|source| source.node).collect()
    }

    /// The owners that are up, and with which the node has not compared yet.
    fn open_sources(&self) -> impl Iterator<Item = Source> + '_ {
        let usable = self.usable().into_iter();
        usable.flat_map(|(stake, copied)| {
            let is_open =
                |source: &&Source| self.up.contains(&source.node) && !copied.has_compared(stake, source);
            stake.sources.iter().filter(is_open).copied()
        })
    }

    fn follow(&mut self, stake: Stake, at: WallMs, effects: &mut Vec<Effect>) {
        if self.stake.as_ref().is_some_and(|before| before.map >= stake.map) {
            return;
        }
        if !self.stake.as_ref().is_some_and(|before| before.is_like(&stake)) {
            self.asked = None;
            self.failed.clear();
        }
        let is_outdated = self.copied.as_ref().is_some_and(|copied| Some(copied.since) != stake.since);
        let counts = stake.counts();
        self.stake = Some(stake);
        if is_outdated && !self.is_leaving {
            self.is_leaving = true;
            effects.push(Effect::HandOn);
        }
        self.begin(at);
        let Some(copied) = &mut self.copied else { return };
        if !counts {
            // From now on, writes and request ids pass this node by.
            copied.complete_in = MapVersion(0);
            copied.counts_since = None;
        } else if copied.complete_in == MapVersion(0) {
            copied.counts_since = copied.counts_since.or(Some(at));
        }
    }

    /// Begins an empty copy if the node should have one.
    fn begin(&mut self, at: WallMs) {
        let Some(stake) = &self.stake else { return };
        let (None, Some(since)) = (&self.copied, stake.since) else { return };
        // An owner that is as old as the keyspace has had all its records from the beginning.
        let is_new = since <= stake.born && self.loss.is_none();
        self.copied = Some(Copied {
            since,
            complete_in: if is_new { stake.born } else { MapVersion(0) },
            filled: if is_new { Filled::Whole } else { Filled::UpTo(None) },
            compared_in: stake.epoch,
            compared: BTreeMap::new(),
            counts_since: (stake.counts() && !is_new).then_some(at),
        });
    }

    /// Asks the next source, or notes that the copy is complete.
    fn advance(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let is_only_owner = self.usable().is_some_and(|(stake, _)| stake.sources.is_empty());
        if let Some(copied) = self.copied.as_mut().filter(|_| is_only_owner) {
            copied.filled = Filled::Whole;
        }
        let Some((stake, copied)) = self.usable() else { return };
        let has_everything = match stake.part {
            Part::Nothing | Part::Leaves => true,
            Part::Copies => false,
            Part::Owns if !stake.is_joint => copied.complete_in >= stake.taken_over,
            Part::Joins | Part::Owns => copied.complete_in >= stake.epoch,
        };
        if has_everything || self.asked.is_some() {
            return;
        }
        if let Some(loss) = self.loss.filter(|loss| now < loss.settled && copied.filled == Filled::Whole) {
            return effects.push(Effect::Arm(loss.settled));
        }
        let epoch = stake.epoch;
        let next = self.open_sources().find(|source| !self.failed.contains(&source.node));
        if let Some(source) = next {
            let ticket = Ticket { source, epoch, since: copied.since };
            effects.push(match &copied.filled {
                Filled::UpTo(key) => {
                    let may_wait = stake.part == Part::Copies;
                    Effect::Take(TakePage { ticket, after: key.clone(), may_wait })
                }
                Filled::Whole => Effect::Compare(ticket),
            });
            self.asked = Some(ticket);
            return;
        }
        let is_open = self.open_sources().next().is_some();
        if is_open || !copied.has_enough(stake, self.loss) || copied.filled != Filled::Whole {
            return effects.push(Effect::Arm(now + RETRY_AFTER));
        }
        if stake.part == Part::Copies {
            return;
        }
        self.loss = None;
        if let Some(copied) = &mut self.copied {
            copied.complete_in = epoch;
        }
    }

    /// Notes the answer to the open peer request. Returns the copy, unless this is the answer to another one.
    fn answered(&mut self, ticket: Ticket) -> Option<&mut Copied> {
        if !self.accepts(ticket) {
            return None;
        }
        self.asked = None;
        self.copied.as_mut()
    }

    /// Forgets the comparisons with owners that were not complete, so that they are asked again.
    fn ask_again(&mut self) {
        self.failed.clear();
        if let (Some(copied), Some(stake)) = (&mut self.copied, &self.stake)
            && !copied.has_enough(stake, self.loss)
        {
            copied.compared.retain(|_, was_complete| *was_complete);
        }
    }
}

impl Machine for PartitionCopy {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Map(stake, at) => self.follow(stake, at, effects),
            Event::Up(up) => self.up = up,
            Event::Page(ticket, last_key) => {
                if let Some(copied) = self.answered(ticket) {
                    copied.filled = last_key.map_or(Filled::Whole, |key| Filled::UpTo(Some(key)));
                }
            }
            Event::Compared(ticket, was_complete) => {
                if let Some(copied) = self.answered(ticket) {
                    if copied.compared_in != ticket.epoch {
                        copied.compared_in = ticket.epoch;
                        copied.compared.clear();
                    }
                    copied.compared.insert(ticket.source.node, was_complete);
                }
            }
            Event::Failed(ticket) => {
                if self.answered(ticket).is_some() {
                    self.failed.insert(ticket.source.node);
                }
            }
            Event::HandedOn if self.is_leaving => effects.push(Effect::Delete),
            Event::Deleted(at) if self.is_leaving => {
                self.is_leaving = false;
                self.copied = None;
                self.begin(at);
            }
            Event::HandedOn | Event::Deleted(_) => {}
            Event::Alarm => self.ask_again(),
        }
        self.advance(now, effects);
    }

    fn check_invariants(&self) {
        if let (Some(ticket), Some(stake)) = (self.asked, &self.stake) {
            assert_eq!(ticket.epoch, stake.epoch, "an answer of an earlier epoch would be stored");
            assert!(stake.sources.contains(&ticket.source), "a node is asked that is no owner");
        }
        assert!(!self.is_leaving || self.copied.is_some(), "there is nothing to hand on");
    }
}
