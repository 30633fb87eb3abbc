//! One put (or delete) at its coordinator. The coordinator is a home replica, or a fallback if no home
//! replica can be reached.
//!
//! Rules, each with a script in `scripts/put_*.txt`:
//! 1. If fewer than `w` replicas can be reached, the put fails before anything is stored: `applied = NO`.
//! 2. The other replicas get the version while the coordinator still syncs its own copy (the event `Made`), so a put takes
//!    the time of one sync, and not of two. If the coordinator could make another version with the same name after a
//!    crash, they get it only when the own copy is durable (`Stored` alone; see `Writer::may_leave_early`). The own copy is
//!    an acknowledgement like that of any other replica.
//! 3. The client gets its answer as soon as there are `w` acknowledgements.
//! 4. A replica that holds a greater stamp answers `Superseded`. The first stamp of a put is *on trial* until a majority
//!    has answered, or `w` replicas ([`trial`]). If too few of them have stored the version, the coordinator gives it a new
//!    stamp above the greater ones, stores it and sends it again. Acknowledgements of the first stamp no longer count.
//!    While a silent replica could still make that unnecessary, the put first waits for it for `stand_in_after`.
//!    If the first stamp was drawn, the driver refuses a new one, and the write begins again (rule 8 of `recall.rs`).
//! 5. After the trial the stamp is final. It is final from the beginning if the coordinator has read the newest stamp of a
//!    majority. A greater stamp then belongs to a concurrent write, so `Superseded` counts as an acknowledgement.
//! 6. If a put fails after its own copy may have been stored, the error says `applied = MAYBE`. If storing
//!    surely failed and nothing was sent, it says `NO`.
//! 7. When `w` acknowledgements have become impossible, the client gets the error at once, not at the
//!    deadline.
//! 8. The machine runs until each replica has answered or the deadline has passed. Then it says `Finished`,
//!    once.
//! 9. If a version was made, each home replica that has not acknowledged by then gets a hint, whatever
//!    the client was told. It gets none from the coordinator if a fallback already keeps one for it.
//! 10. A sloppy put has fallbacks. While it can't get `w` acknowledgements from home replicas, a fallback
//!     takes the place of a home replica that can't be reached, fails, or is silent for `stand_in_after`. The
//!     fallback stores a hint for that home replica, and its acknowledgement counts. If the fallback fails,
//!     the next one is tried. The answer says `sloppy` if fewer than `w` home replicas have acknowledged.
//! 11. A coordinator that is a fallback stores only a hint, for the first home replica.
//! 12. While the owners of a partition change, there are two lists of home replicas, and the put needs its
//!     acknowledgements in both. A node that stands in both lists counts in both.
//! 13. When a replica or the coordinator has a newer map, the put begins a new round with the home replicas of
//!     that map. It sends the version that it has already made. Acknowledgements under the older map no longer
//!     count, because the nodes that gave them may have deleted their copies since. A trial goes on with the new home replicas.
//! 14. A put with `2 w > n` and without fallbacks gets a new stamp only if no get can have returned the first one. While that
//!     is unknown, it waits. If it can't be found out, the put fails with `applied = MAYBE`.
//! 15. When the client has its answer, the put no longer waits for a replica that answers nothing at all. So that replica gets
//!     its hint early. Before the client has its answer, the put keeps waiting, because the replica may only be slow.
//!
//! Invariants:
//! 1. There is one `Reply` and one `Finished`.
//! 2. Nothing is sent in a round before the version of that round is made.
//! 3. A put succeeds only with `w` acknowledgements of the same round.
//!
//! Source: the coordinator of Dynamo (DeCandia et al. 2007) and Riak's `put_fsm`. Rule 4 is Quoral's own.

pub mod plan;
pub mod trial;

use self::plan::Plan;
use self::trial::{Ruling, Trial};
use super::tally::{Tally, Verdict, are_distinct};
use crate::canary::{self, Canary};
use crate::machine::Machine;
use crate::types::error::{Applied, Cause, Failure};
use crate::types::ids::{NodeId, Nodes};
use crate::types::time::Mono;
use crate::version::hlc::Stamp;

/// How a replica answered a version that the coordinator sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The replica has stored the version durably.
    Acked,
    /// The replica holds a version with this greater stamp, and did not store the new one.
    Superseded(Stamp),
    /// The replica surely did not store the version.
    Refused,
    /// The connection to the replica broke. It is unknown whether the version was stored.
    Lost,
}

/// What can happen to a put.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Begins the put.
    Start,
    /// The coordinator has made the version of this round, and syncs its own copy now. The version may be sent already.
    Made,
    /// The coordinator has durably stored its own copy of the version of this round.
    Stored,
    /// The coordinator could not store its own copy. If the cause is `InDoubt`, the copy may have been stored
    /// nevertheless.
    StoreFailed(Cause),
    /// A replica answered the version that it was sent in `round`.
    Answered {
        /// The replica that answered.
        from: NodeId,
        /// The round of the message that the replica answers.
        round: u8,
        /// What the replica answered.
        answer: Answer,
    },
    /// The time that the effect `ArmStandIn` has set has come: the put no longer waits for silent home replicas, and
    /// fallbacks may take their place.
    StandInDue,
    /// This replica has answered no peer request at all for a while (`src/quorum/silence.rs`).
    Silent(NodeId),
    /// There is a newer map, and these are its home replicas. The driver must not send this event while the
    /// coordinator stores its own copy. But it sends it if the storing was refused because of the newer map.
    MapChanged(Box<Plan>),
    /// The deadline of the put has passed.
    Deadline,
}

/// The result of a successful put.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Done {
    /// The number of acknowledgements at the time of the reply to the client. Those of fallbacks count only if the put
    /// needed them.
    pub acks: u32,
    /// The round whose version was acknowledged.
    pub round: u8,
    /// Whether the put needed acknowledgements of fallbacks.
    pub sloppy: bool,
    /// Whether the put needed its acknowledgements in two lists of home replicas.
    pub is_joint: bool,
}

/// What a put asks its driver to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send the event `Deadline` to the machine at this time.
    Arm(Mono),
    /// Send the event `StandInDue` to the machine at this time.
    ArmStandIn(Mono),
    /// Give the version a new stamp, and store the coordinator's own copy.
    Mint {
        /// The number of the round that begins with the new stamp.
        round: u8,
        /// If given, the new stamp must be greater than this one.
        above: Option<Stamp>,
    },
    /// Store the coordinator's own copy of the same version again, as a home replica under the newer map. Then
    /// send the event `Stored`.
    StoreAgain {
        /// The number of the round that begins.
        round: u8,
    },
    /// Send the version of `round` to a home replica.
    Send {
        /// The home replica to send the version to.
        to: NodeId,
        /// The round whose version is sent.
        round: u8,
    },
    /// Send the version of `round` to a fallback, which stores it as a hint for a home replica.
    StandIn {
        /// The fallback to send the version to.
        to: NodeId,
        /// The home replica that the hint is for.
        home: NodeId,
        /// The round whose version is sent.
        round: u8,
    },
    /// Store a hint for this home replica, with the latest version.
    Hint(NodeId),
    /// Send this answer to the client.
    Reply(Result<Done, Failure>),
    /// The put is finished: no more effects will come.
    Finished,
}

/// A fallback that takes the place of a home replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Substitute {
    fallback: NodeId,
    home: NodeId,
}

/// The state machine of one put.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Put {
    plan: Plan,
    /// The home replicas of both lists, each once. The flag says whether the replica seems reachable.
    homes: Vec<(NodeId, bool)>,
    tally: Tally,
    round: u8,
    /// The trial of the first stamp. `None` when the stamp is final.
    trial: Option<Trial>,
    /// Whether the coordinator is giving the version a new stamp. The trial ends when that version is made.
    replaces_stamp: bool,
    /// Whether the new stamp was chosen after too few answers of home replicas. Then the put is sloppy.
    is_stamp_sloppy: bool,
    /// The fallbacks that were sent the version of the current round.
    stand_ins: Vec<Substitute>,
    /// Whether home replicas that have not answered yet are treated as unreachable, so that fallbacks take
    /// their place.
    gives_up_on_silent: bool,
    /// Whether the effect `ArmStandIn` has set a time.
    is_stand_in_armed: bool,
    /// Whether the version of the current round exists, and was sent.
    made: bool,
    /// Whether the version of any round exists.
    ever_made: bool,
    /// Whether the coordinator is still storing its own copy of the current round.
    stores: bool,
    replied: bool,
    finished: bool,
}

impl Put {
    /// Prepares a put. The put begins with the event [`Event::Start`].
    pub fn new(plan: Plan) -> Put {
        assert!(plan.can_coordinate(), "the coordinator must be a home replica or the first fallback");
        Put {
            homes: plan.all_homes(),
            tally: plan.tally(),
            trial: (!plan.has_learned_stamp).then(Trial::default),
            plan,
            round: 0,
            replaces_stamp: false,
            is_stamp_sloppy: false,
            stand_ins: Vec::new(),
            gives_up_on_silent: false,
            is_stand_in_armed: false,
            made: false,
            ever_made: false,
            stores: false,
            replied: false,
            finished: false,
        }
    }

    /// The present round.
    pub fn round(&self) -> u8 {
        self.round
    }

    /// The acknowledgements that the present round needs. A newer map can change the number (rule 13).
    pub fn w(&self) -> u8 {
        self.plan.w
    }

    /// Whether the version may still get another stamp. Until then the coordinator must show its own copy to no get.
    pub fn is_on_trial(&self) -> bool {
        self.trial.is_some()
    }

    /// The home replicas that can be reached, including the coordinator itself.
    fn reachable(&self) -> impl Iterator<Item = NodeId> {
        let me = self.plan.me;
        self.homes.iter().filter(move |(node, alive)| *alive || *node == me).map(|(node, _)| *node)
    }

    fn failure(&self, cause: Cause, applied: Applied) -> Failure {
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        let applied = if canary::is_on(Canary::FailureSaidNo) { Applied::No } else { applied };
        Failure {
            cause,
            text: None,
            applied,
            required: self.plan.w.into(),
            received: count(self.tally.acks()),
            alive: count(self.reachable().count() + self.plan.fallbacks.len()),
            layout_version: self.plan.layout_version,
            silent: self.homes.iter().map(|h| h.0).filter(|n| !self.tally.has_acked(*n)).collect(),
            refusals: Box::default(),
        }
    }

    fn reply(&mut self, result: Result<Done, Failure>, effects: &mut Vec<Effect>) {
        if !self.replied {
            self.replied = true;
            effects.push(Effect::Reply(result));
        }
    }

    fn finish(&mut self, effects: &mut Vec<Effect>) {
        assert!(self.replied, "a put ends only after its client has an answer");
        if !self.finished {
            self.finished = true;
            let kept = |home: &NodeId| {
                let keeps = |s: &Substitute| s.home == *home && self.tally.has_acked(s.fallback);
                self.stand_ins.iter().any(keeps)
            };
            // A replica with a greater stamp gets no hint. It would remember the request id, and the next try would look like a repeat.
            let has_newer = |home: &NodeId| {
                self.replaces_stamp && self.trial.as_ref().is_some_and(|trial| trial.is_superseded_by(*home))
            };
            let missed = self
                .homes
                .iter()
                .map(|h| h.0)
                .filter(|n| !self.tally.has_acked(*n) && !kept(n) && !has_newer(n));
            if self.ever_made {
                effects.extend(missed.filter(|n| *n != self.plan.me).map(Effect::Hint));
            }
            effects.push(Effect::Finished);
        }
    }

    fn unreachable(&self) -> Nodes {
        let reachable: Nodes = self.reachable().collect();
        self.homes.iter().map(|h| h.0).filter(|n| !reachable.contains(n)).collect()
    }

    /// Asks fallbacks to take the place of home replicas that failed, or are silent for too long, until `w`
    /// acknowledgements are possible again.
    fn stand_in(&mut self, effects: &mut Vec<Effect>) {
        let tally = &self.tally;
        let may_ack = |node: NodeId| tally.has_acked(node) || !tally.has_answered(node);
        let counts =
            |home: NodeId| tally.has_acked(home) || (!self.gives_up_on_silent && !tally.has_answered(home));
        let standing = self.stand_ins.iter().filter(|s| may_ack(s.fallback)).count();
        let missing_in = |(homes, w): (&[(NodeId, bool)], u8)| {
            let counting = homes.iter().filter(|(home, _)| counts(*home)).count();
            usize::from(w).saturating_sub(counting + standing)
        };
        let missing = self.plan.lists().map(missing_in).max().unwrap_or(0);
        let is_kept = |home: NodeId| self.stand_ins.iter().any(|s| s.home == home && may_ack(s.fallback));
        let away = self.homes.iter().map(|h| h.0).filter(|home| !counts(*home) && !is_kept(*home));
        let used = |node: &NodeId| self.stand_ins.iter().any(|s| s.fallback == *node);
        let free = self.plan.fallbacks.iter().copied().filter(|node| !used(node));
        let wanted = if self.replied { 0 } else { missing };
        let new: Vec<Substitute> =
            free.zip(away).map(|(fallback, home)| Substitute { fallback, home }).take(wanted).collect();
        for substitute in new {
            self.stand_ins.push(substitute);
            let Substitute { fallback, home } = substitute;
            effects.push(Effect::StandIn { to: fallback, home, round: self.round });
        }
    }

    fn start(&mut self, effects: &mut Vec<Effect>) {
        self.unreachable().into_iter().for_each(|node| self.tally.fail(node));
        if self.tally.verdict() == Verdict::Impossible {
            let failure = self.failure(Cause::Unavailable, Applied::No);
            self.reply(Err(failure), effects);
            self.finish(effects);
            return;
        }
        if !canary::is_on(Canary::DeadlineIgnored) {
            effects.push(Effect::Arm(self.plan.deadline));
        }
        self.mint(None, effects);
    }

    fn mint(&mut self, above: Option<Stamp>, effects: &mut Vec<Effect>) {
        self.stores = true;
        effects.push(Effect::Mint { round: self.round, above });
    }

    fn stored(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        assert!(self.stores, "the commit thread stores the own copy of a round only once");
        self.stores = false;
        self.tally.ack(self.plan.me);
        match self.made {
            true => self.settle(now, effects),
            false => self.made(now, effects),
        }
    }

    /// Sends the version of this round to the other replicas.
    fn made(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        assert!(!self.made, "a version is made only once");
        self.made = true;
        self.ever_made = true;
        if std::mem::take(&mut self.replaces_stamp) {
            self.trial = None;
        }
        let round = self.round;
        for to in self.reachable().filter(|n| *n != self.plan.me).collect::<Nodes>() {
            effects.push(Effect::Send { to, round });
        }
        if self.plan.fallbacks.first() == Some(&self.plan.me) {
            let fallback = self.plan.me;
            let first_home = self.homes.first();
            self.stand_ins.extend(first_home.map(|(home, _)| Substitute { fallback, home: *home }));
        }
        self.settle(now, effects);
        if self.replaces_stamp {
            return;
        }
        self.stand_in(effects);
        if !self.plan.fallbacks.is_empty() && !self.replied {
            self.arm_stand_in(now, effects);
        }
    }

    fn arm_stand_in(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        self.is_stand_in_armed = true;
        effects.push(Effect::ArmStandIn(now + self.plan.stand_in_after));
    }

    fn store_failed(&mut self, now: Mono, cause: Cause, effects: &mut Vec<Effect>) {
        self.stores = false;
        self.tally.fail(self.plan.me);
        // If the other replicas have the version, there may be enough of them.
        match self.made && self.tally.verdict() != Verdict::Impossible {
            true => self.settle(now, effects),
            false => self.give_up(cause, effects),
        }
    }

    /// Ends the put with an error.
    fn give_up(&mut self, cause: Cause, effects: &mut Vec<Effect>) {
        let in_doubt = self.ever_made || matches!(cause, Cause::InDoubt(_));
        let applied = if in_doubt { Applied::Maybe } else { Applied::No };
        let failure = self.failure(cause, applied);
        self.reply(Err(failure), effects);
        self.finish(effects);
    }

    fn answered(&mut self, now: Mono, from: NodeId, round: u8, answer: Answer, effects: &mut Vec<Effect>) {
        assert!(round <= self.round, "{from} answers a version that was never sent to it");
        if round != self.round || !self.made {
            if let (Some(trial), Answer::Acked) = (&mut self.trial, answer) {
                trial.stored_earlier(from);
            }
            return;
        }
        match answer {
            Answer::Superseded(stamp) => {
                self.trial.iter_mut().for_each(|trial| trial.superseded(from, stamp));
                self.tally.ack(from);
            }
            Answer::Acked => self.tally.ack(from),
            Answer::Refused | Answer::Lost => {
                self.tally.fail(from);
                self.stand_in(effects);
            }
        }
        self.settle(now, effects);
    }

    /// Decides whether the stamp stays (rule 4), and whether the put is done.
    fn settle(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let trial = self.trial.as_ref().filter(|_| !self.replied);
        match trial.map(|trial| trial.rule(&self.plan, &self.tally, !self.gives_up_on_silent)) {
            Some(Ruling::Keep) => self.trial = None,
            Some(Ruling::Hopeful) if !self.is_stand_in_armed => self.arm_stand_in(now, effects),
            // The version gets a new stamp only after its own copy is stored, because a round has one own copy.
            Some(Ruling::Replace { above, is_unread }) if !self.stores => {
                self.replaces_stamp = true;
                self.is_stamp_sloppy = !is_unread && !self.plan.fallbacks.is_empty();
                self.begin_round();
                return self.mint(Some(above), effects);
            }
            _ => {}
        }
        self.judge(effects);
    }

    /// Forgets all answers.
    fn begin_round(&mut self) {
        self.round += 1;
        self.made = false;
        self.stand_ins.clear();
        self.tally = self.plan.tally();
        self.unreachable().into_iter().for_each(|node| self.tally.fail(node));
    }

    /// Begins a new round with the home replicas of a newer map (rule 13).
    fn map_changed(&mut self, now: Mono, mut plan: Plan, effects: &mut Vec<Effect>) {
        if self.replied {
            // The replicas that have not answered get hints, which find the owners of the newer map.
            return;
        }
        self.stores = false;
        if self.ever_made {
            // If the coordinator was an owner and is none any more, it has a copy that it will hand on and delete. So
            // it can't keep the version in the place of another node.
            plan.fallbacks.retain(|node| *node != plan.me);
        }
        if let Some(trial) = &mut self.trial {
            trial.end_round(&self.plan, &self.tally);
        }
        self.replaces_stamp = false;
        self.homes = plan.all_homes();
        self.plan = plan;
        self.begin_round();
        let round = self.round;
        match (self.ever_made, self.plan.can_coordinate()) {
            _ if self.tally.verdict() == Verdict::Impossible => self.give_up(Cause::Unavailable, effects),
            (true, true) => {
                self.stores = true;
                effects.push(Effect::StoreAgain { round });
            }
            (true, false) => self.made(now, effects),
            (false, true) => self.mint(None, effects),
            // Another node must coordinate the put from the beginning.
            (false, false) => self.give_up(Cause::Unavailable, effects),
        }
    }

    fn acks_of(&self, homes: &[(NodeId, bool)]) -> usize {
        homes.iter().filter(|(node, _)| self.tally.has_acked(*node)).count()
    }

    /// Whether the acknowledgements of the home replicas alone are too few.
    fn needs_fallbacks(&self) -> bool {
        self.plan.lists().any(|(homes, w)| self.acks_of(homes) < usize::from(w))
    }

    fn judge(&mut self, effects: &mut Vec<Effect>) {
        let homes = self.homes.iter().map(|(node, _)| node);
        let mut asked = homes.chain(self.stand_ins.iter().map(|s| &s.fallback));
        let have_all_answered = asked.all(|node| self.tally.has_answered(*node));
        match self.tally.verdict() {
            Verdict::Met if !self.is_on_trial() => {
                self.check_success();
                let sloppy = self.is_stamp_sloppy || self.needs_fallbacks();
                // The session token of the client relies on this number. So a fallback counts only if it was needed.
                let acks = if sloppy { self.tally.acks() } else { self.acks_of(&self.homes) };
                let acks = u32::try_from(acks).unwrap_or(u32::MAX);
                let done = Done { acks, round: self.round, sloppy, is_joint: self.plan.second.is_some() };
                self.reply(Ok(done), effects);
            }
            Verdict::Pending => {}
            Verdict::Met if !have_all_answered => {}
            // With enough answers, this is a trial that can't be decided (rule 14).
            Verdict::Met | Verdict::Impossible => {
                let failure = self.failure(Cause::TooFewAcks, Applied::Maybe);
                self.reply(Err(failure), effects);
            }
        }
        if self.replied && have_all_answered {
            self.finish(effects);
        }
    }

    /// Panics if a success is reported without `w` acknowledgements of the same round. They are counted here
    /// without the tally, as a second check, because the client relies on these copies.
    fn check_success(&self) {
        assert!(self.made, "a put succeeds before its version exists");
        for (homes, w) in self.plan.lists() {
            let nodes = homes.iter().map(|(node, _)| node).chain(&self.plan.fallbacks);
            let acks = nodes.filter(|node| self.tally.has_acked(**node)).count();
            assert!(acks >= usize::from(w), "a put succeeds with {acks} of {w} copies");
        }
    }
}

impl Machine for Put {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        if self.finished {
            return;
        }
        match event {
            Event::Start => self.start(effects),
            Event::Made => self.made(now, effects),
            Event::Stored => self.stored(now, effects),
            Event::StoreFailed(cause) => self.store_failed(now, cause, effects),
            Event::Answered { from, round, answer } => self.answered(now, from, round, answer, effects),
            Event::StandInDue => {
                self.gives_up_on_silent = true;
                if self.made {
                    self.stand_in(effects);
                    self.settle(now, effects);
                }
            }
            Event::Silent(node) if self.replied => {
                self.answered(now, node, self.round, Answer::Lost, effects)
            }
            Event::Silent(_) => {}
            Event::MapChanged(plan) => self.map_changed(now, *plan, effects),
            Event::Deadline => {
                // Even if the coordinator's own copy is not stored yet, the commit thread may still store it.
                // So the write may be applied.
                let failure = self.failure(Cause::TooFewAcks, Applied::Maybe);
                self.reply(Err(failure), effects);
                self.finish(effects);
            }
        }
    }

    fn check_invariants(&self) {
        self.tally.check_invariants();
        assert!(!self.replaces_stamp || self.is_on_trial(), "a final stamp is replaced");
        assert!(
            !(self.stores && self.tally.has_acked(self.plan.me)),
            "the own copy counts before it is durable"
        );
        assert!(self.made || self.tally.acks() == 0, "a replica has a version that was not made");
        assert!(!self.made || self.ever_made, "the put forgets that its version may be on a disk");
        assert!(
            are_distinct(self.stand_ins.iter().map(|substitute| substitute.fallback)),
            "a fallback takes the place of two home replicas, and its one copy counts twice"
        );
        assert!(
            self.stand_ins.iter().all(|substitute| self.plan.fallbacks.contains(&substitute.fallback)),
            "a node that is no fallback takes the place of a home replica"
        );
        assert!(!self.finished || self.replied, "finished without an answer");
    }
}
