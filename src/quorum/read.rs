//! One read at its coordinator: a get of a key, or a page of a scan.
//!
//! Rules, each with a script in `scripts/read_*.txt`:
//! 1. If fewer than `r` replicas can be reached, the read fails at once.
//! 2. At first exactly `r` replicas are asked, in the given order. One that fails is replaced at once by the
//!    next.
//! 3. If a replica is silent for `hedge_after`, one more is asked too (a *hedge*), as long as there are any.
//! 4. "Not found" is an answer like any other. It never outvotes a version that another replica has (known
//!    failure F18).
//! 5. If the answers differ, the merged version is stored on the replicas that lack it. The reply waits until
//!    enough replicas have it: `n − r + 1`, and at least half of `n`, but never more than `r`. If `2 r > n`,
//!    a later read with the same `r` or with a majority always asks one of these replicas. So it returns
//!    nothing older.
//! 6. If such a write-back fails, another replica is asked in its place, if there is one.
//! 7. An answer that arrives after the reply may be older or newer than the reply. The difference is repaired
//!    in the background.
//! 8. The machine runs until each replica that was asked has answered, or until the deadline. Then it says
//!    `Finished`.
//! 9. In a keyspace with sloppy writes, fallbacks can be asked too, after all home replicas. They answer with
//!    the hints that they keep. A fallback takes the place of a home replica that fails, not of one that is
//!    slow. Nothing is written back to fallbacks. Once a fallback has answered, the reply does not wait for
//!    write-backs either: until the hints are delivered, there is no quorum that a later read would be sure
//!    to meet.
//! 10. A client's session may require certain versions (its *floor*). An answer that lacks them does not
//!     count: the next replica is asked, and if there is none left, the read fails.
//! 11. The plan can require that more replicas hold the result. A write that a client sends again uses this
//!     to get to its `w` replicas.
//! 12. While the owners of a partition change, there are two lists of home replicas. The read needs its answers in
//!     both, and enough replicas of both must hold the result. A node that stands in both lists counts in both.
//! 13. A replica may receive a newer version between its answer and the write-back. Then it reports this, and the read asks
//!     it again, because the read must not return a version that too few have stored. Its write may still get a greater
//!     stamp (`put/offers.rs`), and clients would see the write twice.
//! 14. If too many write-backs fail, as on full disks, but `r` of the replicas that refused them agree, their answer is the result.
//!     They are a quorum by themselves, and a read that had asked only them would have returned the same.
//!
//! If a replica has a newer map, the driver begins the read again with a new machine and the home replicas of that
//! map. Answers under the older map no longer count.
//!
//! Invariants:
//! 1. There is one `Reply` and one `Finished`.
//! 2. A read succeeds only with `r` answers, and only when enough replicas hold what it returns (rule 5).

use std::collections::BTreeSet;

use smallvec::SmallVec;

use super::node_map::NodeMap;
use super::tally::are_distinct;
use crate::canary::{self, Canary};
use crate::machine::Machine;
use crate::types::error::{Applied, Cause, Failure};
use crate::types::ids::{LayoutVersion, NodeId, Nodes};
use crate::types::time::Mono;

/// An answer of a replica to a read, and how several answers are merged into one.
pub trait Readable: Clone + PartialEq + std::fmt::Debug {
    /// What the coordinator sends to a replica that lacks something, to be stored there.
    type Repair: Clone + PartialEq + std::fmt::Debug + Send;

    /// Merges several answers into one. `None` if they can't be merged, because one of them is damaged.
    fn merge(answers: &[&Self]) -> Option<Self>;

    /// The versions that a client's session has seen, and that its reads must find.
    type Floor: Clone + std::fmt::Debug + Send;

    /// Whether the answer contains these versions, or others that replaced them.
    fn reaches(&self, floor: &Self::Floor) -> bool;

    /// What a replica lacks if it gave `answer` and the merged answer is `self`. `None` if it has everything.
    fn missing(&self, answer: &Self) -> Option<Self::Repair>;
}

/// The second list of home replicas, while the owners of the partition change.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Second {
    /// The new home replicas, reachable or not.
    pub homes: Nodes,
    /// How many of them must answer the read.
    pub r: u8,
    /// Like `holders` of the plan, for these replicas.
    pub holders: u8,
}

/// What a read needs to know when it begins.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Plan<F> {
    /// The reachable home replicas of both lists, in the order in which they are asked. If the read is sloppy,
    /// fallbacks follow.
    pub candidates: Nodes,
    /// All home replicas of the key, reachable or not.
    pub homes: Nodes,
    /// How many replicas must answer the read.
    pub r: u8,
    /// How many replicas must hold the result before the reply, if that is more than a read usually requires.
    /// At most `r`.
    pub holders: u8,
    /// The new home replicas, in the joint phase of a change. `None` at all other times.
    pub second: Option<Second>,
    /// The versions that the client's session has seen. Older answers don't count.
    pub floor: Option<F>,
    /// The deadline: the latest time at which the client must have its answer.
    pub deadline: Mono,
    /// How long a replica may be silent before one more is asked.
    pub hedge_after: std::time::Duration,
    /// The version of the layout that lists these home replicas.
    pub layout_version: LayoutVersion,
}

/// What can happen to a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event<A> {
    /// Begins the read.
    Start,
    /// A replica answered the read.
    Answered(NodeId, A),
    /// A replica gave no usable answer: it refused, its record is damaged, or the connection to it broke.
    Failed(NodeId),
    /// A replica has stored everything that the `Repair` with this number contained.
    Repaired(NodeId, u32),
    /// A replica has not stored the `Repair` with this number, and will not store it later.
    RepairFailed(NodeId, u32),
    /// A replica has not stored the `Repair` with this number, because it has got a newer version.
    Outdated(NodeId, u32),
    /// The time that the effect `ArmHedge` has set has come: one more replica is asked if some are silent.
    HedgeDue,
    /// The deadline of the read has passed.
    Deadline,
}

/// The result of a successful read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Done<A> {
    /// The merge of all answers.
    pub answer: A,
    /// The number of replicas that answered.
    pub replies: u32,
    /// The number of replicas that surely hold the merged answer.
    pub holders: u32,
    /// Whether one of the answers came from a fallback.
    pub sloppy: bool,
    /// Whether the answers differed, so that something was written back.
    pub repaired: bool,
}

/// What a read asks its driver to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect<A: Readable> {
    /// Send the event `Deadline` to the machine at this time.
    ArmDeadline(Mono),
    /// Send the event `HedgeDue` to the machine at this time.
    ArmHedge(Mono),
    /// Send the read to this replica.
    Fetch(NodeId),
    /// Store on a replica what it lacks (a write-back). The number counts how often the merged answer has
    /// changed: when a later answer changes the merged one, acknowledgements of earlier repairs no longer
    /// prove that a replica has everything.
    Repair(NodeId, u32, A::Repair),
    /// Send this answer to the client.
    Reply(Result<Done<A>, Failure>),
    /// The read is finished: no more effects will come.
    Finished,
}

/// What a read needs from one list of home replicas.
#[derive(Clone, Copy)]
struct List<'a> {
    homes: &'a [NodeId],
    r: usize,
    holders: usize,
}

/// What to do if a list of home replicas can't give enough answers as things are.
enum Widening {
    /// Ask this replica too.
    Ask(NodeId),
    /// All replicas were asked, so the read fails.
    Fail(Cause),
}

/// The state machine of one read.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Read<A: Readable> {
    plan: Plan<A::Floor>,
    asked: Nodes,
    answers: NodeMap<A>,
    failed: BTreeSet<NodeId>,
    /// The merge of all answers so far.
    merged: Option<A>,
    /// The replicas that surely hold the merged answer.
    holders: NodeMap<()>,
    /// The replicas that were sent what they lack of the merged answer, and have not acknowledged that yet.
    repairing: BTreeSet<NodeId>,
    /// How often the merged answer has changed.
    generation: u32,
    repair_failed: BTreeSet<NodeId>,
    /// Whether the answers of the replicas differed.
    differed: bool,
    replied: bool,
    finished: bool,
}

impl<A: Readable> Read<A> {
    /// Prepares a read. The read begins with the event [`Event::Start`].
    pub fn new(plan: Plan<A::Floor>) -> Read<A> {
        let fits = |homes: &[NodeId], r: u8| usize::from(r) <= homes.len();
        let second_fits = plan.second.as_ref().is_none_or(|second| fits(&second.homes, second.r));
        assert!(fits(&plan.homes, plan.r) && second_fits, "a quorum larger than its set");
        assert!(plan.r > 0, "a read that asks nobody would find nothing, whatever the replicas have");
        assert!(plan.holders <= plan.r, "only replicas that were asked can be known to hold the result");
        assert!(are_distinct(plan.candidates.iter().copied()), "the answer of one replica would count twice");
        Read {
            plan,
            asked: Nodes::new(),
            answers: NodeMap::new(),
            failed: BTreeSet::new(),
            merged: None,
            holders: NodeMap::new(),
            repairing: BTreeSet::new(),
            generation: 0,
            repair_failed: BTreeSet::new(),
            differed: false,
            replied: false,
            finished: false,
        }
    }

    fn failure(&self, cause: Cause) -> Failure {
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        Failure {
            cause,
            text: None,
            applied: Applied::No,
            required: self.plan.r.into(),
            received: count(self.answers.len()),
            alive: count(self.plan.candidates.len()),
            layout_version: self.plan.layout_version,
            silent: self.plan.homes.iter().copied().filter(|n| !self.answers.contains_key(n)).collect(),
            refusals: Box::default(),
        }
    }

    fn reply(&mut self, result: Result<Done<A>, Failure>, effects: &mut Vec<Effect<A>>) {
        if !self.replied {
            self.replied = true;
            effects.push(Effect::Reply(result));
        }
    }

    fn fail(&mut self, cause: Cause, effects: &mut Vec<Effect<A>>) {
        self.finish(Err(self.failure(cause)), effects);
    }

    fn finish(&mut self, result: Result<Done<A>, Failure>, effects: &mut Vec<Effect<A>>) {
        assert!(!self.finished, "a read ends only once");
        self.reply(result, effects);
        self.finished = true;
        effects.push(Effect::Finished);
    }

    /// The lists of home replicas.
    fn lists(&self) -> impl Iterator<Item = List<'_>> {
        let Plan { homes, r, holders, second, .. } = &self.plan;
        let first = List { homes, r: (*r).into(), holders: (*holders).into() };
        let second = second.iter().map(|Second { homes, r, holders }| List {
            homes,
            r: (*r).into(),
            holders: (*holders).into(),
        });
        std::iter::once(first).chain(second)
    }

    /// How many of these nodes count for a list: its home replicas and the fallbacks.
    fn count<'a>(&self, list: List<'_>, nodes: impl IntoIterator<Item = &'a NodeId>) -> usize {
        nodes.into_iter().filter(|node| list.homes.contains(node) || !self.is_home(**node)).count()
    }

    /// The next replica of a list, or else the next fallback, that was not asked yet.
    fn next_of(&self, list: List<'_>) -> Option<NodeId> {
        let candidates = self.plan.candidates.iter().filter(|node| !self.asked.contains(node));
        candidates.copied().find(|node| list.homes.contains(node) || !self.is_home(*node))
    }

    fn ask(&mut self, node: NodeId, effects: &mut Vec<Effect<A>>) {
        self.asked.push(node);
        effects.push(Effect::Fetch(node));
    }

    /// Sends the read to one more replica. It belongs to a list that lacks answers, if there is one. Returns false
    /// if all replicas were asked.
    fn ask_next(&mut self, effects: &mut Vec<Effect<A>>) -> bool {
        let lacking = self.lists().filter(|list| self.count(*list, self.answers.keys()) < list.r);
        let next = lacking.filter_map(|list| self.next_of(list)).next();
        let any = || self.plan.candidates.iter().copied().find(|node| !self.asked.contains(node));
        let Some(next) = next.or_else(any) else { return false };
        self.ask(next, effects);
        true
    }

    fn has_unasked_home(&self) -> bool {
        let unasked = |node: &&NodeId| !self.asked.contains(node) && self.is_home(**node);
        self.plan.candidates.iter().any(|node| unasked(&node))
    }

    /// The replicas that were asked and have not answered.
    fn outstanding(&self) -> impl Iterator<Item = &NodeId> {
        self.asked.iter().filter(|n| !self.answers.contains_key(n) && !self.failed.contains(n))
    }

    fn is_home(&self, node: NodeId) -> bool {
        self.lists().any(|list| list.homes.contains(&node))
    }

    fn is_sloppy(&self) -> bool {
        self.answers.keys().any(|node| !self.is_home(*node))
    }

    /// How many replicas of a list must hold the merged answer before the coordinator replies. Each request
    /// chooses its own `r`. A later read with the same `r` must ask one of these replicas, and so must a later
    /// read with a majority.
    fn holders_needed(&self, list: List<'_>) -> usize {
        if self.is_sloppy() {
            return 0;
        }
        let n = list.homes.len();
        (n - list.r + 1).max(n - n / 2).max(list.holders).min(list.r)
    }

    /// Whether enough replicas of each list have answered.
    fn has_answers(&self) -> bool {
        self.lists().all(|list| self.count(list, self.answers.keys()) >= list.r)
    }

    /// Merges the answers so far, and sends each replica what it lacks. Returns false if they can't be
    /// merged.
    fn merge(&mut self, effects: &mut Vec<Effect<A>>) -> bool {
        let answers: SmallVec<[&A; 5]> = self.answers.values().collect();
        let Some(merged) = A::merge(&answers) else { return false };
        if self.merged.as_ref() != Some(&merged) {
            self.generation += 1;
            self.holders.clear();
            self.repairing.clear();
        }
        for (node, answer) in self.answers.iter() {
            if self.holders.contains_key(node)
                || self.repairing.contains(node)
                || self.repair_failed.contains(node)
            {
                continue;
            }
            match merged.missing(answer) {
                None => self.holders.insert(*node, ()),
                Some(_) if !self.is_home(*node) => {}
                Some(repair) if canary::is_on(Canary::WriteBackOff) => {
                    self.holders.insert(*node, ());
                    effects.push(Effect::Repair(*node, self.generation, repair));
                }
                Some(repair) => {
                    self.differed = true;
                    self.repairing.insert(*node);
                    effects.push(Effect::Repair(*node, self.generation, repair));
                }
            }
        }
        self.merged = Some(merged);
        true
    }

    /// What to do if too few replicas of a list are expected to answer.
    fn widen_for_answers(&self) -> Option<Widening> {
        let expected = |list| self.count(list, self.answers.keys()) + self.count(list, self.outstanding());
        let list = self.lists().find(|list| expected(*list) < list.r)?;
        let was_asked = self.count(list, &self.asked) >= list.r;
        let cause = if was_asked { Cause::TooFewAcks } else { Cause::Unavailable };
        Some(self.next_of(list).map_or(Widening::Fail(cause), Widening::Ask))
    }

    /// What to do if too few replicas of a list are expected to hold the merged answer.
    fn widen_for_holders(&self) -> Option<Widening> {
        let expected = |list| {
            let hold = self.count(list, self.holders.keys()) + self.count(list, &self.repairing);
            hold + self.count(list, self.outstanding())
        };
        let list = self.lists().find(|list| expected(*list) < self.holders_needed(*list))?;
        Some(self.next_of(list).map_or(Widening::Fail(Cause::TooFewAcks), Widening::Ask))
    }

    /// Decides what to do next: ask more replicas, write back, reply or finish. It is called after each event
    /// that may change the state.
    fn advance(&mut self, effects: &mut Vec<Effect<A>>) {
        while let Some(widening) = self.widen_for_answers() {
            match widening {
                Widening::Ask(next) => self.ask(next, effects),
                Widening::Fail(_) if self.replied => return,
                Widening::Fail(cause) => return self.fail(cause, effects),
            }
        }
        if self.has_answers() {
            if !self.merge(effects) {
                return self
                    .fail(Cause::Storage("replicas hold records that can't be merged".into()), effects);
            }
            self.reply_or_widen(effects);
        }
        let answered_all = self.outstanding().next().is_none() && self.repairing.is_empty();
        if self.replied && answered_all && !self.finished {
            self.finished = true;
            effects.push(Effect::Finished);
        }
    }

    /// Whether enough replicas have answered, but without the versions that the client's session has seen.
    fn is_behind_session(&self) -> bool {
        let is_behind = |merged: &A| self.plan.floor.as_ref().is_some_and(|floor| !merged.reaches(floor));
        self.merged.as_ref().is_some_and(is_behind)
    }

    fn reply_or_widen(&mut self, effects: &mut Vec<Effect<A>>) {
        if self.replied {
            return;
        }
        if self.is_behind_session() {
            if self.outstanding().next().is_none() && !self.ask_next(effects) {
                self.fail(Cause::BehindSession, effects);
            }
            return;
        }
        if self.lists().all(|list| self.count(list, self.holders.keys()) >= self.holders_needed(list)) {
            let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
            // The read must have `r` answers. With fewer, it could miss an acknowledged write.
            assert!(self.has_answers(), "a read succeeds without its quorum");
            let done = Done {
                answer: self.merged.clone().expect("merge() has just set it"),
                replies: count(self.answers.len()),
                holders: count(self.holders.len()),
                sloppy: self.is_sloppy(),
                repaired: self.differed,
            };
            self.reply(Ok(done), effects);
            return;
        }
        while let Some(widening) = self.widen_for_holders() {
            match widening {
                Widening::Ask(next) => self.ask(next, effects),
                Widening::Fail(cause) => {
                    let result = self.result_of_refusers().ok_or_else(|| self.failure(cause));
                    return self.finish(result, effects);
                }
            }
        }
    }

    /// The result by rule 14, if there is one.
    fn result_of_refusers(&self) -> Option<Done<A>> {
        let refusers = || self.answers.iter().filter(|(node, _)| self.repair_failed.contains(*node));
        let answers: Vec<&A> = refusers().map(|(_, answer)| answer).collect();
        if answers.is_empty() {
            return None;
        }
        let answer = A::merge(&answers)?;
        let holders: Nodes =
            refusers().filter(|(_, own)| answer.missing(own).is_none()).map(|(node, _)| *node).collect();
        let is_quorum = self.lists().all(|list| self.count(list, &holders) >= list.r);
        let is_new_enough = self.plan.floor.as_ref().is_none_or(|floor| answer.reaches(floor));
        let count = u32::try_from(holders.len()).unwrap_or(u32::MAX);
        let done = Done { answer, replies: count, holders: count, sloppy: false, repaired: self.differed };
        (is_quorum && is_new_enough).then_some(done)
    }
}

impl<A: Readable> Machine for Read<A> {
    type Event = Event<A>;
    type Effect = Effect<A>;

    fn step(&mut self, now: Mono, event: Event<A>, effects: &mut Vec<Effect<A>>) {
        if self.finished {
            return;
        }
        match event {
            Event::Start => {
                let can_answer = |list: List<'_>| self.count(list, &self.plan.candidates) >= list.r;
                if !self.lists().all(can_answer) {
                    return self.fail(Cause::Unavailable, effects);
                }
                if !canary::is_on(Canary::DeadlineIgnored) {
                    effects.push(Effect::ArmDeadline(self.plan.deadline));
                }
                self.advance(effects);
                if self.has_unasked_home() {
                    effects.push(Effect::ArmHedge(now + self.plan.hedge_after));
                }
            }
            Event::Answered(from, answer) => {
                if !self.asked.contains(&from) || self.answers.contains_key(&from) {
                    return;
                }
                self.failed.remove(&from);
                self.answers.insert(from, answer);
                self.advance(effects);
            }
            Event::Failed(from) => {
                if self.asked.contains(&from) && !self.answers.contains_key(&from) {
                    self.failed.insert(from);
                    self.advance(effects);
                }
            }
            Event::Repaired(from, generation) => {
                if generation == self.generation && self.repairing.remove(&from) {
                    self.holders.insert(from, ());
                    self.advance(effects);
                }
            }
            Event::Outdated(from, generation) => {
                if generation == self.generation && self.repairing.remove(&from) {
                    match self.replied {
                        true => self.holders.insert(from, ()),
                        false => {
                            self.answers.remove(&from);
                            effects.push(Effect::Fetch(from));
                        }
                    }
                    self.advance(effects);
                }
            }
            Event::RepairFailed(from, generation) => {
                if generation == self.generation && self.repairing.remove(&from) {
                    self.repair_failed.insert(from);
                    self.advance(effects);
                }
            }
            Event::HedgeDue => {
                // A fallback knows only the writes that it keeps hints for. So it is asked when a home
                // replica fails, but not when one is slow (rule 9).
                if !self.replied
                    && self.has_unasked_home()
                    && self.ask_next(effects)
                    && self.has_unasked_home()
                {
                    effects.push(Effect::ArmHedge(now + self.plan.hedge_after));
                }
            }
            Event::Deadline if self.is_behind_session() => self.fail(Cause::BehindSession, effects),
            Event::Deadline => self.fail(Cause::TooFewAcks, effects),
        }
    }

    fn check_invariants(&self) {
        assert!(self.answers.keys().all(|n| self.asked.contains(n)), "a replica answered that was not asked");
        assert!(
            self.holders.keys().all(|node| !self.repairing.contains(node)),
            "a replica that lacks something counts as a holder"
        );
        assert!(
            self.merged.is_some() || self.holders.keys().next().is_none(),
            "a replica holds a result that does not exist"
        );
        assert!(self.holders.keys().all(|n| self.answers.contains_key(n)), "a holder has not answered");
        assert!(
            self.repairing.iter().all(|node| self.is_home(*node)),
            "a record is written back to a fallback, which would keep it without a hint"
        );
        assert!(
            self.failed.iter().all(|node| !self.answers.contains_key(node)),
            "a replica counts as failed although it has answered"
        );
        assert!(!self.finished || self.replied, "finished without an answer");
        assert!(
            self.asked.iter().all(|node| self.plan.candidates.contains(node)),
            "a node is asked that has no replica of the key"
        );
        assert!(are_distinct(self.asked.iter().copied()), "a replica is asked twice");
    }
}
