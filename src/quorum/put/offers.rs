//! Finds the stamp of a strict `lww` put, before any replica stores it.
//!
//! A client that gets no answer sends its write again, with the same request id, perhaps through another node and while the first
//! attempt still runs. Each attempt takes a stamp from its coordinator's clock, which may be wrong. A stored version can't be taken
//! back. So two things hold for all attempts together:
//!
//! - **A stamp is stored only after a majority has consented to it.** One of these replicas has each write that had ended before
//!   this one began. So each stored stamp is high enough, and the write can't lose against an earlier one.
//! - **The stamp that a majority counts is the greatest that the request id will ever have.** A greater one would need the consent of
//!   one of these replicas (`src/quorum/consent.rs`). So once a client has seen the write, it can't replace a later one.
//!
//! That is why a repeat is safe. No clock and no time limit has a part in it.
//!
//! Rules, each with a script in `scripts/offers_*.txt`:
//! 1. The coordinator makes a quick offer, first to its own copy, and then to the other replicas. The stamp is *agreed* when a
//!    majority has consented. While the owners change, that takes a majority of both lists.
//! 2. With three replicas, the coordinator and one other replica are a majority. So the offer brings the version, that replica stores it
//!    as it consents, and the put takes one round trip. If a replica is away, or all three are needed, the version follows in a second
//!    message. Then two disks sync at the same time, and not one after the other. Between distant replicas the round trip costs
//!    more than that sync, so the offer brings the version also while one is away.
//! 3. If the quick offer fails, the coordinator makes a firm offer above all stamps that a majority has named. While a replica that has
//!    not voted could make that needless, it first waits for [`DOUBT_AFTER`].
//! 4. If a vote names a counted stamp, an earlier attempt was stored. The coordinator asks the replicas to count that stamp too. When a
//!    majority has, the put ends as a repeat. Only if too few of them can count it does the coordinator make a firm offer.
//! 5. If another attempt is in the way, the coordinator withdraws its firm offer, pauses, and begins again, up to [`TRIES_MAX`] times.
//!    It sends the withdrawal to all replicas except those that have refused the offer. A replica that has not answered may have
//!    consented nevertheless, because its answer can be late or lost.
//! 6. A replica may have lost what it knew of the request id, with its disk or because it is a new owner. Enough of the consents must
//!    come from replicas that have not. One whose memory is only short is believed when no replica objects, and all others are away.
//! 7. A put with fallbacks that finds no majority in time stores its version nevertheless, and says `sloppy`.
//!
//! Caveats:
//! - A replica that is believed by rule 6 can be wrong, if the client has not said how old its request id is, or if its message was held up.
//!   Then the write can take effect twice. A message that was held up can also mislead rule 5 of `consent.rs`.
//! - A firm consent is not withdrawn if the coordinator dies, its connection to the replica breaks, or overload refuses the withdrawal.
//!   Nor are the copies of it that new owners make. Then replicas hide the version of an earlier attempt, until one of them ends that
//!   (`src/quorum/rescue.rs`, which also says when that is impossible).
//!
//! `tests/rooms/model/repeats` searches the orders of events. The firm offer resembles the first phase of Paxos (Lamport 1998).

use smallvec::SmallVec;

use super::events::Effect;
use super::plan::Plan;
use crate::canary::{self, Canary};
use crate::quorum::consent::{Kind, Offer, Vote};
use crate::quorum::recall::Memory;
use crate::types::ids::{NodeId, Nodes};
use crate::types::limits::DOUBT_AFTER;
use crate::types::time::Mono;
use crate::version::hlc::Stamp;

/// The most quick offers of one put.
pub const TRIES_MAX: u8 = 10;

/// How the offers of a put have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// A majority has consented to the stamp that was drawn last.
    Agreed,
    /// That stamp is stored without the consent of a majority (rule 7).
    Unagreed,
    /// An earlier attempt has stored the write with this stamp.
    Repeated {
        /// The stamp of the earlier attempt.
        stamp: Stamp,
        /// Whether a majority has counted it. That is false only by rule 7.
        is_final: bool,
    },
    /// Too few replicas vote, or other attempts stay in the way.
    Failed,
}

/// How far a replica is with the present offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Progress {
    /// The replica has not answered yet.
    Awaited,
    /// The replica can't be reached, or has refused to vote.
    Failed,
    /// The replica has voted.
    Voted(Vote),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Stage {
    Drawing,
    Voting,
    Pausing,
    Ended,
}

/// The offers of one put.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Offers {
    stage: Stage,
    /// The present offer, as the other replicas get it.
    offer: Offer,
    /// The replicas that can be reached, with the coordinator.
    replicas: SmallVec<[(NodeId, Progress); 5]>,
    silent: Nodes,
    /// The greatest stamp that any vote has named as counted.
    earlier: Option<Stamp>,
    tries: u8,
    /// Whether the present offer still waits for replicas that could make the next one needless.
    is_patient: bool,
    is_patience_armed: bool,
    /// Whether the time of rule 7 is over.
    is_hurried: bool,
    may_be_stored: bool,
}

impl Offers {
    /// Prepares the offers to the replicas that can be reached. They begin with [`Offers::begin`].
    pub fn new(reachable: impl Iterator<Item = NodeId>, silent: Nodes) -> Offers {
        Offers {
            stage: Stage::Drawing,
            offer: Offer { kind: Kind::Quick, stamp: Stamp::default(), has_version: false },
            replicas: reachable.map(|node| (node, Progress::Awaited)).collect(),
            silent,
            earlier: None,
            tries: 0,
            is_patient: true,
            is_patience_armed: false,
            is_hurried: false,
            may_be_stored: false,
        }
    }

    /// The offer that was made last.
    pub fn offer(&self) -> Offer {
        self.offer
    }

    /// The replicas that can be reached, each with its answer to that offer.
    pub fn replicas(&self) -> SmallVec<[(NodeId, Progress); 5]> {
        self.replicas.clone()
    }

    /// Whether this replica has voted on the offer that was made last.
    pub fn has_voted(&self, node: NodeId) -> bool {
        self.replicas
            .iter()
            .any(|(replica, progress)| *replica == node && matches!(progress, Progress::Voted(_)))
    }

    /// Whether a replica may have stored this attempt or an earlier one.
    pub fn may_be_stored(&self) -> bool {
        self.may_be_stored
    }

    /// Begins a quick offer.
    pub fn begin(&mut self, effects: &mut Vec<Effect>) {
        self.tries += 1;
        self.draw(Kind::Quick, Stamp::default(), effects);
    }

    /// Makes the offer for which this stamp was drawn.
    pub fn drawn(&mut self, plan: &Plan, stamp: Stamp, effects: &mut Vec<Effect>) {
        assert_eq!(self.stage, Stage::Drawing, "a stamp is drawn that nobody has asked for");
        self.make(plan, self.offer.kind, stamp, effects);
    }

    /// Notes that a replica has answered nothing at all for a while.
    pub fn silent(&mut self, node: NodeId) {
        if !self.silent.contains(&node) {
            self.silent.push(node);
        }
    }

    /// Notes the answer of a replica to `offer`. It is `None` if the replica has not voted, and will not.
    pub fn voted(
        &mut self,
        plan: &Plan,
        from: NodeId,
        offer: Offer,
        vote: Option<Vote>,
        effects: &mut Vec<Effect>,
    ) {
        let is_present = (offer.kind, offer.stamp) == (self.offer.kind, self.offer.stamp);
        let awaited = self.replicas.iter_mut().find(|replica| **replica == (from, Progress::Awaited));
        let Some((_, progress)) = awaited else { return };
        if self.stage != Stage::Voting || !is_present {
            return;
        }
        *progress = vote.map_or(Progress::Failed, Progress::Voted);
        let Some(vote) = vote else { return };
        self.silent.retain(|node| *node != from);
        if !vote.has_stored {
            self.earlier = self.earlier.max(vote.counted);
        }
        self.may_be_stored |= vote.counted.is_some();
        if from == plan.me && offer.kind == Kind::Quick {
            let are_all_there = self.replicas.len() == plan.homes.len() && self.silent.is_empty();
            let has_consented = vote.is_accepted && vote.memory == Memory::Whole;
            let is_quicker = are_all_there || !plan.distance.is_zero();
            self.offer.has_version = plan.is_two_of_three() && is_quicker && has_consented;
            self.may_be_stored |= self.offer.has_version;
            self.send(|node| node != plan.me, effects);
        }
    }

    /// The time of the last `ArmPatience` has come.
    pub fn patience_over(&mut self, effects: &mut Vec<Effect>) {
        self.is_patience_armed = false;
        self.is_patient = false;
        if self.stage == Stage::Pausing {
            self.begin(effects);
        }
    }

    /// The put has fallbacks, and waits no longer (rule 7).
    pub fn hurry(&mut self) {
        self.is_hurried = true;
    }

    /// A replica refuses to count the agreed stamp, because of another attempt (rule 5).
    pub fn overruled(&mut self, now: Mono, effects: &mut Vec<Effect>) -> Option<Outcome> {
        self.may_be_stored = true;
        self.pause(now, effects)
    }

    /// Withdraws the present offer, if it is firm and still open. After that, only rule 7 can store its stamp.
    pub fn withdraw(&mut self, effects: &mut Vec<Effect>) {
        if self.stage != Stage::Voting || self.offer.kind != Kind::Firm {
            return;
        }
        self.offer.kind = Kind::Withdraw;
        for (to, progress) in &self.replicas {
            let has_refused = matches!(progress, Progress::Voted(vote) if !vote.is_accepted);
            if !has_refused {
                effects.push(Effect::Offer { to: *to, offer: self.offer });
            }
        }
    }

    /// Judges the votes so far, and makes the next offer if one is due. Call this after each event.
    pub fn advance(&mut self, plan: &Plan, now: Mono, effects: &mut Vec<Effect>) -> Option<Outcome> {
        // The own vote comes when the stored bound of the clock covers the stamp. Before that, a crash could let the stamp be drawn again.
        let has_own_vote = !self.replicas.contains(&(plan.me, Progress::Awaited));
        let outcome = match self.stage {
            Stage::Voting if has_own_vote && self.is_accepted(plan) => Some(self.success()),
            Stage::Voting | Stage::Pausing if has_own_vote && self.is_hurried => {
                Some(self.without_majority())
            }
            Stage::Voting if has_own_vote => self.after_failure(plan, now, effects),
            Stage::Voting | Stage::Drawing | Stage::Pausing | Stage::Ended => None,
        };
        let outcome = match outcome? {
            Outcome::Failed if !plan.fallbacks.is_empty() => self.without_majority(),
            outcome => outcome,
        };
        if !matches!(outcome, Outcome::Agreed | Outcome::Unagreed) {
            self.withdraw(effects);
        }
        self.stage = Stage::Ended;
        Some(outcome)
    }

    fn success(&self) -> Outcome {
        match self.offer.kind {
            Kind::Quick | Kind::Firm => Outcome::Agreed,
            Kind::Count => Outcome::Repeated { stamp: self.offer.stamp, is_final: true },
            Kind::Withdraw => unreachable!("nobody waits for the answers to a withdrawal"),
            Kind::Poll | Kind::Rescue => unreachable!("only the driver of a rescue knows these kinds"),
        }
    }

    fn without_majority(&self) -> Outcome {
        self.earlier.map_or(Outcome::Unagreed, |stamp| Outcome::Repeated { stamp, is_final: false })
    }

    /// Decides what follows if too few replicas have accepted the present offer so far.
    fn after_failure(&mut self, plan: &Plan, now: Mono, effects: &mut Vec<Effect>) -> Option<Outcome> {
        let believes = self.are_others_away();
        let is_quick = self.offer.kind == Kind::Quick;
        let counted = self.votes().filter_map(|vote| vote.counted).max();
        if let Some(stamp) = counted
            && is_quick
            && self.has_majority(plan, believes, |vote| vote.may_count(stamp))
        {
            if canary::is_on(Canary::RepeatUncounted) {
                return Some(Outcome::Repeated { stamp, is_final: true });
            }
            self.make(plan, Kind::Count, stamp, effects);
            return None;
        }
        let is_awaited = self.replicas.iter().any(|(_, progress)| *progress == Progress::Awaited);
        let has_heard_enough = self.has_majority(plan, believes, |_| true);
        if !has_heard_enough && !is_awaited {
            return Some(Outcome::Failed);
        }
        if !has_heard_enough || (self.is_patient && self.can_still_succeed(plan)) {
            // The usual put waits only for the next vote, and needs no timer.
            let is_usual = self.votes().all(|vote| vote.is_accepted && vote.memory == Memory::Whole);
            if !is_usual && !self.is_patience_armed {
                self.arm_patience(now, effects);
            }
            return None;
        }
        if is_quick && self.has_majority(plan, believes, |vote| vote.counted.is_none()) {
            let named = self.votes().map(|vote| vote.clock).max().unwrap_or_default();
            let above = if canary::is_on(Canary::FirmOfferTooLow) { Stamp::default() } else { named };
            self.draw(Kind::Firm, above, effects);
            return None;
        }
        // A slow replica may be the only one that can break the tie, and a new offer would discard its vote.
        if self.offer.kind != Kind::Firm && !believes {
            self.arm_patience(now, effects);
            return None;
        }
        self.withdraw(effects);
        self.pause(now, effects)
    }

    fn pause(&mut self, now: Mono, effects: &mut Vec<Effect>) -> Option<Outcome> {
        if self.tries >= TRIES_MAX {
            return Some(Outcome::Failed);
        }
        self.stage = Stage::Pausing;
        self.arm_patience(now, effects);
        None
    }

    fn arm_patience(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        self.is_patience_armed = true;
        effects.push(Effect::ArmPatience(now + DOUBT_AFTER));
    }

    fn draw(&mut self, kind: Kind, above: Stamp, effects: &mut Vec<Effect>) {
        self.stage = Stage::Drawing;
        self.offer.kind = kind;
        effects.push(Effect::Draw { above });
    }

    fn make(&mut self, plan: &Plan, kind: Kind, stamp: Stamp, effects: &mut Vec<Effect>) {
        self.stage = Stage::Voting;
        self.offer = Offer { kind, stamp, has_version: false };
        self.is_patient = true;
        self.is_patience_armed = false;
        for (_, progress) in &mut self.replicas {
            *progress = Progress::Awaited;
        }
        // The own vote decides whether a quick offer brings the version, so the other replicas get that offer later.
        self.send(|node| node == plan.me || kind != Kind::Quick, effects);
    }

    fn send(&self, is_meant: impl Fn(NodeId) -> bool, effects: &mut Vec<Effect>) {
        for (to, _) in &self.replicas {
            if is_meant(*to) {
                effects.push(Effect::Offer { to: *to, offer: self.offer });
            }
        }
    }

    fn votes(&self) -> impl Iterator<Item = &Vote> {
        self.replicas.iter().filter_map(|(_, progress)| match progress {
            Progress::Voted(vote) => Some(vote),
            Progress::Awaited | Progress::Failed => None,
        })
    }

    /// Whether each replica that has not answered is silent.
    fn are_others_away(&self) -> bool {
        self.replicas
            .iter()
            .all(|(node, progress)| *progress != Progress::Awaited || self.silent.contains(node))
    }

    fn is_accepted(&self, plan: &Plan) -> bool {
        if canary::is_on(Canary::OfferOfMinority) && self.votes().any(|vote| vote.is_accepted) {
            return true;
        }
        let believes = self.are_others_away() && self.votes().all(|vote| vote.is_accepted);
        self.has_majority(plan, believes, |vote| vote.is_accepted)
    }

    /// Whether a majority can accept the present offer without a silent replica.
    fn can_still_succeed(&self, plan: &Plan) -> bool {
        let may_accept = |node: &NodeId, progress: &Progress| match progress {
            Progress::Voted(vote) => vote.is_accepted,
            Progress::Awaited => !self.silent.contains(node),
            Progress::Failed => false,
        };
        let is_possible = plan.lists().all(|(homes, _)| 2 * self.count(homes, may_accept) > homes.len());
        is_possible && !self.are_others_away()
    }

    /// Whether the votes that pass `test` are a majority of each list (rule 1), and enough of them can be trusted (rule 6). `believes`
    /// says whether a replica with a short memory is trusted.
    fn has_majority(&self, plan: &Plan, believes: bool, test: impl Fn(&Vote) -> bool) -> bool {
        let least = if believes { Memory::Short } else { Memory::Whole };
        let least = if canary::is_on(Canary::NewcomerBelieved) { Memory::Lost } else { least };
        let passing = |homes: &[(NodeId, bool)], least: Memory| {
            self.count(
                homes,
                |_, progress| matches!(progress, Progress::Voted(vote) if test(vote) && vote.memory >= least),
            )
        };
        let is_majority = |homes: &[(NodeId, bool)]| 2 * passing(homes, Memory::Lost) > homes.len();
        if let Some(second) = &plan.second
            && canary::is_on(Canary::OfferToNewOwnersOnly)
        {
            return is_majority(&second.homes);
        }
        // Half of the old owners have a node in common with each majority that an earlier attempt has found.
        let knows_earlier_attempts = 2 * passing(&plan.homes, least) >= plan.homes.len();
        knows_earlier_attempts && plan.lists().all(|(homes, _)| is_majority(homes))
    }

    fn count(&self, homes: &[(NodeId, bool)], test: impl Fn(&NodeId, &Progress) -> bool) -> usize {
        let is_home = |node: &NodeId| homes.iter().any(|(home, _)| home == node);
        self.replicas.iter().filter(|(node, progress)| is_home(node) && test(node, progress)).count()
    }
}
