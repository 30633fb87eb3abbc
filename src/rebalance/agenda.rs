//! Decides what a node does next for its copies while the owners of partitions change. Each copy is a state machine
//! (`src/ring/transition/partition_copy.rs`) that says what it wants; there may be thousands of them.
//!
//! Rules, each with a script in `scripts/agenda_*.txt`:
//! 1. At most [`TRANSFERS`] copies take pages or compare at a time. Those that have begun come first, so that some are
//!    complete early.
//! 2. At most one outdated copy is handed on or deleted at a time, because that hurries least. If too few owners of one
//!    copy can be reached, the others have their turn first.
//! 3. While the disk of the node is too full, copies take no pages that may wait. All else goes on: a comparison brings
//!    little, and what is deleted makes room.
//! 4. A copy that has set an alarm hears it at that time. A later alarm of the same copy replaces the earlier one.
//! 5. Beside these, up to [`SMALL_TRANSFERS`] small copies have their turn. So a change costs bytes, and not a round trip and a sync
//!    for each keyspace in each partition. What a small copy can't do now waits like any other task.
//!
//! Invariant: nothing that a copy wants is forgotten.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use crate::machine::Machine;
use crate::ring::transition::partition_copy::{self, TakePage};
use crate::types::ids::TreeId;
use crate::types::limits::{SMALL_TRANSFERS, TRANSFERS};
use crate::types::time::Mono;

/// What a copy wants.
pub type Task = (TreeId, partition_copy::Effect);

/// The kinds of work. They don't wait for each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// To take pages, or to compare.
    Copying,
    /// To hand on or delete an outdated copy.
    Leaving,
    /// Any of these for a small copy.
    Small,
}

/// What can happen to the agenda.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Some copies want something. If work has ended, this must come first: a copy that wants its next page then keeps its
    /// turn.
    Wanted(Vec<Task>),
    /// The same for copies that are small, or that find out whether they are.
    WantedBySmall(Vec<Task>),
    /// Some work has ended. If it could not be done now, the task is there again.
    Ended(Work, Option<Task>),
    /// Whether the disk of the node is too full for more partitions.
    Disk {
        /// See `DiskSpace::is_crowded`.
        is_crowded: bool,
    },
    /// The time that the effect `Arm` has named has come.
    Wake,
}

/// What the machine asks its driver to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Do what this copy wants, and send [`Event::Ended`] after that.
    Begin(Work, Task),
    /// Tell this copy that the time of its alarm has come.
    Ring(TreeId),
    /// Send [`Event::Wake`] at this time. It replaces an earlier `Arm`.
    Arm(Mono),
}

/// The state machine of one node.
#[derive(Debug, Clone, Default)]
pub struct Agenda {
    /// Pages and comparisons of copies that have begun, and then those of all others.
    begun: VecDeque<Task>,
    new: VecDeque<Task>,
    /// The pages that wait until the disk has room.
    held_back: VecDeque<Task>,
    is_crowded: bool,
    /// What outdated copies want.
    outdated: VecDeque<Task>,
    small: VecDeque<Task>,
    alarms: BTreeMap<TreeId, Mono>,
    /// The same alarms by their times, because each step looks for the first one among tens of thousands.
    alarms_by_time: BTreeSet<(Mono, TreeId)>,
    /// The time of the last `Arm`, until it comes.
    wake: Option<Mono>,
    /// How many copies take pages or compare now.
    copying: usize,
    /// Whether an outdated copy is handed on or deleted now.
    is_leaving: bool,
    /// How many small copies have their turn now.
    running_small: usize,
}

impl Agenda {
    /// Whether a copy waits only because the disk of the node is too full.
    pub fn waits_for_room(&self) -> bool {
        !self.held_back.is_empty()
    }

    fn add(&mut self, (tree, task): Task) {
        match task {
            // A copy that has only found out that it is large goes on after the empty key.
            partition_copy::Effect::Take(TakePage { ref after, .. })
                if after.as_ref().is_none_or(Bytes::is_empty) =>
            {
                self.new.push_back((tree, task))
            }
            partition_copy::Effect::Take(..) | partition_copy::Effect::Compare(_) => {
                self.begun.push_back((tree, task))
            }
            partition_copy::Effect::HandOn | partition_copy::Effect::Delete => {
                self.outdated.push_back((tree, task))
            }
            partition_copy::Effect::Arm(at) => {
                if let Some(before) = self.alarms.insert(tree, at) {
                    self.alarms_by_time.remove(&(before, tree));
                }
                self.alarms_by_time.insert((at, tree));
            }
        }
    }

    /// How many tasks are being carried out or wait for their turn.
    pub fn left(&self) -> usize {
        let wait = self.begun.len() + self.new.len() + self.outdated.len() + self.small.len();
        wait + self.copying + self.running_small + usize::from(self.is_leaving)
    }

    fn ring(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        self.wake = None;
        let mut due = BTreeSet::new();
        while let Some(&(at, tree)) = self.alarms_by_time.first()
            && at <= now
        {
            self.alarms_by_time.pop_first();
            self.alarms.remove(&tree);
            due.insert(tree);
        }
        effects.extend(due.into_iter().map(Effect::Ring));
    }

    fn must_wait_for_room(&self, (_, task): &Task) -> bool {
        self.is_crowded && matches!(task, partition_copy::Effect::Take(TakePage { may_wait: true, .. }))
    }

    /// Begins as much as the rules allow.
    fn begin(&mut self, effects: &mut Vec<Effect>) {
        while self.running_small < SMALL_TRANSFERS
            && let Some(task) = self.small.pop_front()
        {
            if self.must_wait_for_room(&task) {
                self.held_back.push_back(task);
                continue;
            }
            self.running_small += 1;
            effects.push(Effect::Begin(Work::Small, task));
        }
        while self.copying < TRANSFERS
            && let Some(task) = self.begun.pop_front().or_else(|| self.new.pop_front())
        {
            if self.must_wait_for_room(&task) {
                self.held_back.push_back(task);
                continue;
            }
            self.copying += 1;
            effects.push(Effect::Begin(Work::Copying, task));
        }
        if !self.is_leaving
            && let Some(task) = self.outdated.pop_front()
        {
            self.is_leaving = true;
            effects.push(Effect::Begin(Work::Leaving, task));
        }
        let next = self.alarms_by_time.first().map(|(at, _)| *at);
        if let Some(at) = next.filter(|at| self.wake.is_none_or(|wake| *at < wake)) {
            self.wake = Some(at);
            effects.push(Effect::Arm(at));
        }
    }
}

impl Machine for Agenda {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Wanted(tasks) => tasks.into_iter().for_each(|task| self.add(task)),
            Event::WantedBySmall(tasks) => self.small.extend(tasks),
            Event::Ended(work, again) => {
                match work {
                    Work::Copying => self.copying -= 1,
                    Work::Leaving => self.is_leaving = false,
                    Work::Small => self.running_small -= 1,
                }
                again.into_iter().for_each(|task| self.add(task));
            }
            Event::Disk { is_crowded } => {
                self.is_crowded = is_crowded;
                if !is_crowded {
                    std::mem::take(&mut self.held_back).into_iter().for_each(|task| self.add(task));
                }
            }
            Event::Wake => self.ring(now, effects),
        }
        self.begin(effects);
    }

    fn check_invariants(&self) {
        assert!(self.copying <= TRANSFERS, "too many copies are made at a time");
        let waits = !self.begun.is_empty() || !self.new.is_empty();
        assert!(!waits || self.copying == TRANSFERS, "a copy waits although it could begin");
        assert!(
            self.outdated.is_empty() || self.is_leaving,
            "an outdated copy waits although it could begin"
        );
        assert!(self.small.is_empty() || self.running_small == SMALL_TRANSFERS, "a small copy waits");
        assert!(self.is_crowded || self.held_back.is_empty(), "a copy waits for room although there is some");
        assert_eq!(self.alarms.len(), self.alarms_by_time.len());
        assert!(self.alarms.is_empty() || self.wake.is_some(), "an alarm would never be heard");
    }
}
