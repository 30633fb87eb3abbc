//! Chooses the keys that a filer reads or trims next. Each partition has a *lane*, and the lanes take turns.
//!
//! A key *waits* for its first read. From then on it is *active*, until a trim finds its outbox empty.
//!
//! Invariants:
//! 1. A key has one call in progress at most.
//! 2. The waiting keys and the active ones are bounded, but each lane has a few places of its own. A lane gets half of the calls at
//!    most, and two after a failure. So a partition without a majority does not hold up the others, nor does a slow key.
//! 3. A lane alternates between its active keys and its waiting ones. If it may begin no further key, a key that keeps changing goes
//!    to the back. So hot keys don't starve cold ones.

use std::collections::{BTreeMap, VecDeque};

use crate::ring::partition::Partitions;
use crate::types::ids::PartitionId;
use crate::types::key::{Key, Position};
use crate::types::limits::FILER_KEY_BYTES;
use crate::types::time::Mono;

/// How many calls a lane may have after one has failed. With only one, a single slow key would block it.
const PROBES: usize = 2;

/// The memory for keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Room {
    pub waiting_bytes: usize,
    pub active_bytes: usize,
    /// The places that each lane has beyond both.
    pub own_keys: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Stage {
    Waiting,
    /// It is active, and its next call has not begun.
    Due,
    Called {
        /// The result must not be used, because the filer has lost a page since the call began.
        is_void: bool,
        /// The key was reported since, so the result may lack a change.
        is_reported: bool,
    },
    /// The filer has its changes.
    Read,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Lane {
    waiting: VecDeque<Key>,
    due: VecDeque<Key>,
    active: usize,
    /// Those in progress, and the failed ones during their pause.
    calls: usize,
    has_failed: bool,
    prefers_waiting: bool,
    has_turn: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Lanes {
    keyspace: String,
    partitions: Partitions,
    room: Room,
    keys: BTreeMap<Key, (PartitionId, Stage)>,
    lanes: BTreeMap<PartitionId, Lane>,
    /// The lanes that may be able to begin a call. Any other one gets a turn when one of its keys moves.
    turns: VecDeque<PartitionId>,
    /// The keys whose calls have failed, each with the end of its pause.
    resting: VecDeque<(Mono, Key)>,
    calls: usize,
    waiting_bytes: usize,
    active_bytes: usize,
}

fn weight(key: &Key) -> usize {
    key.bytes() + FILER_KEY_BYTES
}

impl Lanes {
    /// `keyspace` is the name by which the keys are placed.
    pub fn new(keyspace: String, partitions: Partitions, room: Room) -> Lanes {
        Lanes {
            keyspace,
            partitions,
            room,
            keys: BTreeMap::new(),
            lanes: BTreeMap::new(),
            turns: VecDeque::new(),
            resting: VecDeque::new(),
            calls: 0,
            waiting_bytes: 0,
            active_bytes: 0,
        }
    }

    /// The keys that it has stay, even if they don't fit.
    pub fn set_room(&mut self, room: Room) {
        self.room = room;
    }

    /// A caller that waits has twice the room, so that a flood of reports does not shut a drain out. If any of that is left, all its
    /// keys are taken. Otherwise a list that is larger than the room would be refused for ever.
    pub fn has_room_for_waiter(&self) -> bool {
        self.waiting_bytes < 2 * self.room.waiting_bytes
    }

    /// Sees to it that a call for the key begins later. Returns false if there is no room, unless it must take the key.
    pub fn report(&mut self, key: Key, must_take: bool) -> bool {
        if let Some((_, stage)) = self.keys.get_mut(&key) {
            if let Stage::Called { is_reported, .. } = stage {
                *is_reported = true;
            }
            return true;
        }
        let partition = self.partition_of(&key);
        let own = self.lanes.get(&partition).map_or(0, |lane| lane.waiting.len());
        let fits = must_take || self.waiting_bytes < self.room.waiting_bytes || own < self.room.own_keys;
        if fits {
            self.enqueue(partition, key, Stage::Waiting);
        }
        fits
    }

    /// Makes these keys active, whatever room there is, because a page says that they must be trimmed.
    pub fn adopt<T>(&mut self, keys: &BTreeMap<Key, T>) {
        for lane in self.lanes.values_mut() {
            lane.waiting.retain(|key| !keys.contains_key(key));
        }
        for key in keys.keys() {
            match self.keys.get(key) {
                Some((_, Stage::Waiting)) => self.waiting_bytes -= weight(key),
                Some((_, Stage::Due | Stage::Called { .. } | Stage::Read)) => continue,
                None => {}
            }
            let partition = self.partition_of(key);
            self.active_bytes += weight(key);
            self.lane(partition).active += 1;
            self.enqueue(partition, key.clone(), Stage::Due);
        }
    }

    /// The next key to call, unless `width` calls are in progress.
    pub fn begin_call(&mut self, width: usize) -> Option<Key> {
        while self.calls < width {
            let partition = self.turns.pop_front()?;
            let may_activate = self.may_activate(partition);
            let lane = self.lanes.entry(partition).or_default();
            let most_calls = if lane.has_failed { PROBES } else { PROBES.max(width / 2) };
            let activates =
                may_activate && !lane.waiting.is_empty() && (lane.prefers_waiting || lane.due.is_empty());
            let queue = if activates { &mut lane.waiting } else { &mut lane.due };
            let next = if lane.calls < most_calls { queue.pop_front() } else { None };
            let Some(key) = next else {
                lane.has_turn = false;
                if lane.active == 0 && lane.waiting.is_empty() {
                    self.lanes.remove(&partition);
                }
                continue;
            };
            if activates {
                lane.active += 1;
                self.waiting_bytes -= weight(&key);
                self.active_bytes += weight(&key);
            }
            lane.prefers_waiting = !activates;
            lane.calls += 1;
            self.calls += 1;
            self.turns.push_back(partition);
            self.keys.insert(key.clone(), (partition, Stage::Called { is_void: false, is_reported: false }));
            return Some(key);
        }
        None
    }

    /// Whether the result of the call for this key may be used.
    pub fn is_valid(&self, key: &Key) -> bool {
        matches!(self.keys.get(key), Some((_, Stage::Called { is_void: false, .. })))
    }

    /// Forbids the use of all calls in progress.
    pub fn void_calls(&mut self) {
        for (_, stage) in self.keys.values_mut() {
            if let Stage::Called { is_void, .. } = stage {
                *is_void = true;
            }
        }
    }

    /// Ends a call that has found an empty outbox.
    pub fn end_empty(&mut self, key: Key) {
        let (partition, stage) = self.end_call(&key);
        self.deactivate(partition, &key);
        if let Stage::Called { is_reported: true, .. } = stage {
            self.enqueue(partition, key, Stage::Waiting);
        }
    }

    /// Ends a call that has found changes. Returns false if they must be discarded, because the key has to make way (invariant 3).
    pub fn end_with_changes(&mut self, key: &Key, was_filed_before: bool) -> bool {
        let (partition, _) = self.end_call(key);
        let makes_way =
            was_filed_before && !self.may_activate(partition) && !self.lane(partition).waiting.is_empty();
        if makes_way {
            self.deactivate(partition, key);
            self.enqueue(partition, key.clone(), Stage::Waiting);
        } else {
            self.keys.insert(key.clone(), (partition, Stage::Read));
        }
        !makes_way
    }

    /// Ends a call whose result is not used. The key is called again.
    pub fn end_void(&mut self, key: Key) {
        let (partition, _) = self.end_call(&key);
        self.enqueue(partition, key, Stage::Due);
    }

    /// Ends a call that has failed. The key keeps its place in the lane until `retry_at`, which slows the retries down.
    pub fn end_failed(&mut self, key: Key, retry_at: Mono) {
        let (partition, _) = self.keys[&key];
        self.calls -= 1;
        self.lane(partition).has_failed = true;
        self.resting.push_back((retry_at, key));
    }

    /// Has a key called again whose changes were filed or discarded.
    pub fn call_again(&mut self, key: Key) {
        let (partition, _) = self.keys[&key];
        self.enqueue(partition, key, Stage::Due);
    }

    /// Ends the pauses that are over.
    pub fn wake(&mut self, now: Mono) {
        while let Some((_, key)) = self.resting.pop_front_if(|(until, _)| *until <= now) {
            let (partition, _) = self.keys[&key];
            self.lane(partition).calls -= 1;
            self.enqueue(partition, key, Stage::Due);
        }
    }

    pub fn alarm(&self) -> Option<Mono> {
        self.resting.front().map(|(until, _)| *until)
    }

    pub fn is_active(&self, key: &Key) -> bool {
        self.keys.get(key).is_some_and(|(_, stage)| *stage != Stage::Waiting)
    }

    /// Panics if the counts don't fit the keys.
    pub fn check_invariants(&self) {
        let bytes: usize = self.keys.keys().map(weight).sum();
        assert_eq!(bytes, self.waiting_bytes + self.active_bytes, "the bounds would drift");
        let keys: usize = self.lanes.values().map(|lane| lane.waiting.len() + lane.active).sum();
        assert_eq!(keys, self.keys.len(), "a key would never be called, or twice");
        let calls: usize = self.lanes.values().map(|lane| lane.calls).sum();
        assert_eq!(calls, self.calls + self.resting.len(), "a lane would lose its calls");
    }

    fn partition_of(&self, key: &Key) -> PartitionId {
        self.partitions.of(Position::of(&self.keyspace, key.partition_key()))
    }

    fn may_activate(&self, partition: PartitionId) -> bool {
        let own = self.lanes.get(&partition).map_or(0, |lane| lane.active);
        self.active_bytes < self.room.active_bytes || own < self.room.own_keys
    }

    /// A lane that is about to change. It gets a turn, at which it is removed if it is empty then.
    fn lane(&mut self, partition: PartitionId) -> &mut Lane {
        let lane = self.lanes.entry(partition).or_default();
        if !std::mem::replace(&mut lane.has_turn, true) {
            self.turns.push_back(partition);
        }
        lane
    }

    /// `stage` is `Waiting` for a key that is not active, and else `Due`.
    fn enqueue(&mut self, partition: PartitionId, key: Key, stage: Stage) {
        self.keys.insert(key.clone(), (partition, stage));
        if stage == Stage::Waiting {
            self.waiting_bytes += weight(&key);
            self.lane(partition).waiting.push_back(key);
        } else {
            self.lane(partition).due.push_back(key);
        }
    }

    fn end_call(&mut self, key: &Key) -> (PartitionId, Stage) {
        let (partition, stage) = self.keys[key];
        self.calls -= 1;
        let lane = self.lane(partition);
        lane.calls -= 1;
        lane.has_failed = false;
        (partition, stage)
    }

    fn deactivate(&mut self, partition: PartitionId, key: &Key) {
        self.keys.remove(key);
        self.active_bytes -= weight(key);
        self.lane(partition).active -= 1;
    }
}
