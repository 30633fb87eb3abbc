//! One put (or delete) at its coordinator. The coordinator is a home replica, or a fallback if no home
//! replica can be reached.
//!
//! A put first gets its version, and then stores it on the replicas. For a strict `lww` put, the usual kind, a majority must agree
//! on the stamp ([`offers`]). Any other put has a version that its coordinator makes alone.
//!
//! Rules, each with a script in `scripts/put_*.txt`:
//! 1. If fewer than `w` replicas can be reached, the put fails before anything is stored: `applied = NO`. So does a put that begins
//!    after its deadline, as on a node that was paused. Its key may have been deleted and purged since.
//! 2. In a put without offers, the other replicas get the version while the coordinator still syncs its own copy (the event
//!    `Made`), so it takes the time of one sync, and not of two. If the coordinator could make another version with the same
//!    name after a crash, they get it only when the own copy is durable (`Stored` alone; see `Writer::may_leave_early`).
//! 3. The client gets its answer as soon as there are `w` acknowledgements. The own copy is one like any other.
//! 4. When a stamp is agreed, each replica that has not stored its version with the offer gets it, and is asked to count it.
//! 5. If a replica refuses that because of another attempt of the same write, the offers begin again.
//! 6. If a put fails after any copy may have been stored, the error says `applied = MAYBE`. If surely nothing
//!    was stored, it says `NO`.
//! 7. When `w` acknowledgements have become impossible, the client gets the error at once, not at the
//!    deadline.
//! 8. The machine runs until each replica has answered or the deadline has passed. Then it says `Finished`, once.
//! 9. If a version was made, each home replica that has not acknowledged by then gets a hint, whatever
//!    the client was told. It gets none from the coordinator if a fallback already keeps one for it. A version that was overruled
//!    (rule 5) becomes no hint, because the replicas would hide it.
//! 10. A sloppy put has fallbacks. While it can't get `w` acknowledgements from home replicas, a fallback
//!     takes the place of a home replica that can't be reached, fails, or is silent for `stand_in_after`. The
//!     fallback stores a hint for that home replica, and its acknowledgement counts. If the fallback fails,
//!     the next one is tried. The answer says `sloppy` if fewer than `w` home replicas have acknowledged.
//! 11. A coordinator that is a fallback stores only a hint, for the first home replica.
//! 12. While the owners of a partition change, there are two lists of home replicas, and the put needs its
//!     acknowledgements in both. A node that stands in both lists counts in both.
//! 13. When a replica or the coordinator has a newer map, the put begins a new round with the home replicas of
//!     that map. It sends the version that it has already made. Acknowledgements under the older map no longer
//!     count, because the nodes that gave them may have deleted their copies since.
//! 14. A put with offers ends when it meets a newer map, and its write begins again (`write.rs`). The request id makes that safe.
//! 15. When the client has its answer, the put no longer waits for a replica that answers nothing at all. So that replica gets
//!     its hint early. Before the client has its answer, the put keeps waiting, because the replica may only be slow.
//!
//! Invariants:
//! 1. There is one `Reply` or `Repeated`, and one `Finished`.
//! 2. Only a version that is made or agreed is sent to be stored, or becomes a hint.
//! 3. A put succeeds only with `w` acknowledgements of the same round.
//!
//! Source: the coordinator of Dynamo (DeCandia et al. 2007) and Riak's `put_fsm`.

mod events;
pub mod offers;
pub mod plan;

pub use self::events::{Answer, Done, Effect, Event};
use self::offers::{Offers, Outcome, Progress};
use self::plan::Plan;
use super::consent::{Kind, Offer, Vote};
use super::tally::{Tally, Verdict, are_distinct};
use crate::canary::{self, Canary};
use crate::machine::Machine;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::ids::{NodeId, Nodes};
use crate::types::time::Mono;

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
    homes: plan::Homes,
    tally: Tally,
    round: u8,
    /// `None` if the coordinator makes the version alone.
    offers: Option<Offers>,
    /// Whether the version is stored although no majority has consented to its stamp. Then the put is sloppy.
    is_unagreed: bool,
    /// The fallbacks that were sent the version of the current round.
    stand_ins: Vec<Substitute>,
    /// Whether home replicas that have not answered yet are treated as unreachable, so that fallbacks take
    /// their place.
    gives_up_on_silent: bool,
    /// Whether the version of the current round is made or agreed, and was sent.
    made: bool,
    /// Whether there is a version that replicas may store, from this round or an earlier one.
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
            offers: None,
            plan,
            round: 0,
            is_unagreed: false,
            stand_ins: Vec::new(),
            gives_up_on_silent: false,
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

    /// The home replicas that can be reached, including the coordinator itself.
    fn reachable(&self) -> impl Iterator<Item = NodeId> {
        let me = self.plan.me;
        self.homes.iter().filter(move |(node, alive)| *alive || *node == me).map(|(node, _)| *node)
    }

    fn failure(&self, cause: Cause, applied: Applied) -> Failure {
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        let applied = if canary::is_on(Canary::FailureSaidNo) { Applied::No } else { applied };
        let has_answered = |node: &NodeId| match &self.offers {
            Some(offers) if !self.made => offers.has_voted(*node),
            _ => self.tally.has_acked(*node),
        };
        let voters = self.homes.iter().filter(|(home, _)| has_answered(home)).count();
        // The caller fetches the newer map from a node that this list names. But this node has that map already.
        let is_silent = |node: &NodeId| !has_answered(node) && !matches!(cause, Cause::OwnersChanged(_));
        let silent = self.homes.iter().map(|h| h.0).filter(is_silent).collect();
        Failure {
            cause,
            text: None,
            applied,
            required: self.plan.w.into(),
            received: count(voters.max(self.tally.acks())),
            alive: count(self.reachable().count() + self.plan.fallbacks.len()),
            layout_version: self.plan.layout_version,
            silent,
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
            if let Some(offers) = &mut self.offers {
                offers.withdraw(effects);
            }
            let kept = |home: &NodeId| {
                let keeps = |s: &Substitute| s.home == *home && self.tally.has_acked(s.fallback);
                self.stand_ins.iter().any(keeps)
            };
            let missed = self.homes.iter().map(|h| h.0).filter(|n| !self.tally.has_acked(*n) && !kept(n));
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
        // After offers, the coordinator may have begun to store its own copy only just now.
        let is_awaited = |home| !self.gives_up_on_silent || (home == self.plan.me && self.offers.is_some());
        let counts = |home: NodeId| tally.has_acked(home) || (is_awaited(home) && !tally.has_answered(home));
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

    fn start(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if now >= self.plan.deadline {
            return self.give_up(Cause::NotBegun, effects);
        }
        self.unreachable().into_iter().for_each(|node| self.tally.fail(node));
        if self.tally.verdict() == Verdict::Impossible {
            return self.give_up(Cause::Unavailable, effects);
        }
        if !canary::is_on(Canary::DeadlineIgnored) {
            effects.push(Effect::Arm(self.plan.deadline));
        }
        if !self.plan.makes_offers {
            return self.mint(effects);
        }
        self.arm_stand_in(now, effects);
        let offers = Offers::new(self.reachable(), self.plan.silent.clone());
        self.offers.insert(offers).begin(effects);
    }

    fn voted(
        &mut self,
        now: Mono,
        from: NodeId,
        offer: Offer,
        vote: Option<Vote>,
        effects: &mut Vec<Effect>,
    ) {
        let offers = self.offers.as_mut().expect("only a put with offers gets votes");
        if !self.made {
            offers.voted(&self.plan, from, offer, vote, effects);
            return self.advance_offers(now, effects);
        }
        // An offer without the version needs no answer any more, because the version was sent after it.
        if offer.stamp != offers.offer().stamp || !offer.has_version {
            return;
        }
        let is_overruled = offer.kind == Kind::Count && vote.is_some_and(|vote| !vote.is_accepted);
        if is_overruled && !self.replied {
            let outcome = offers.overruled(now, effects);
            self.ever_made = false;
            self.begin_round();
            return self.end_offers(outcome, effects);
        }
        match vote {
            Some(vote) if vote.has_stored => self.tally.ack(from),
            Some(_) if offer.kind == Kind::Quick => effects.push(ask_to_count(from, offer)),
            Some(_) | None => self.tally.fail(from),
        }
        self.stand_in(effects);
        self.judge(effects);
    }

    fn advance_offers(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let outcome = self.offers.as_mut().and_then(|offers| offers.advance(&self.plan, now, effects));
        self.end_offers(outcome, effects);
    }

    fn end_offers(&mut self, outcome: Option<Outcome>, effects: &mut Vec<Effect>) {
        match outcome {
            None => {}
            Some(Outcome::Agreed) => self.store_offered(effects),
            Some(Outcome::Unagreed) => {
                self.is_unagreed = true;
                self.store_offered(effects);
            }
            Some(Outcome::Repeated { stamp, is_final }) => {
                self.replied = true;
                effects.push(Effect::Repeated { stamp, is_final });
                self.finish(effects);
            }
            Some(Outcome::Failed) if self.may_be_stored() => self.give_up(Cause::TooFewAcks, effects),
            Some(Outcome::Failed) => self.give_up(Cause::Unavailable, effects),
        }
    }

    fn reach_deadline(&mut self, effects: &mut Vec<Effect>) {
        // Even if the coordinator's own copy is not stored yet, its shard may still store it.
        // So the write may be applied.
        let failure = self.failure(Cause::TooFewAcks, Applied::Maybe);
        self.reply(Err(failure), effects);
        self.finish(effects);
    }

    /// Stores the version of the last offer on the replicas (rule 4).
    fn store_offered(&mut self, effects: &mut Vec<Effect>) {
        let offers = self.offers.as_ref().expect("there were offers");
        let offer = offers.offer();
        self.made = true;
        self.ever_made = true;
        for (node, progress) in offers.replicas() {
            match progress {
                Progress::Voted(vote) if vote.has_stored => self.tally.ack(node),
                Progress::Failed => self.tally.fail(node),
                // The replica has the version already, and will probably store it.
                Progress::Awaited if offer.has_version => {}
                Progress::Awaited | Progress::Voted(_) => effects.push(ask_to_count(node, offer)),
            }
        }
        self.stand_in(effects);
        self.judge(effects);
    }

    fn mint(&mut self, effects: &mut Vec<Effect>) {
        self.stores = true;
        effects.push(Effect::Mint { round: self.round });
    }

    fn stored(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        assert!(self.stores, "the own copy of a round is stored only once");
        self.stores = false;
        self.tally.ack(self.plan.me);
        match self.made {
            true => self.judge(effects),
            false => self.made(now, effects),
        }
    }

    /// Sends the version of this round to the other replicas.
    fn made(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        assert!(!self.made, "a version is made only once");
        self.made = true;
        self.ever_made = true;
        let round = self.round;
        for to in self.reachable().filter(|n| *n != self.plan.me).collect::<Nodes>() {
            effects.push(Effect::Send { to, round });
        }
        if self.plan.fallbacks.first() == Some(&self.plan.me) {
            let fallback = self.plan.me;
            let first_home = self.homes.first();
            self.stand_ins.extend(first_home.map(|(home, _)| Substitute { fallback, home: *home }));
        }
        self.judge(effects);
        self.stand_in(effects);
        self.arm_stand_in(now, effects);
    }

    fn arm_stand_in(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if !self.plan.fallbacks.is_empty() && !self.replied {
            effects.push(Effect::ArmStandIn(now + self.plan.stand_in_after));
        }
    }

    fn stand_in_due(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        self.gives_up_on_silent = true;
        if let Some(offers) = &mut self.offers {
            offers.hurry();
        }
        if !self.made {
            return self.advance_offers(now, effects);
        }
        self.stand_in(effects);
        self.judge(effects);
    }

    fn store_failed(&mut self, cause: Cause, effects: &mut Vec<Effect>) {
        self.stores = false;
        self.tally.fail(self.plan.me);
        // If the other replicas have the version, there may be enough of them.
        match self.made && self.tally.verdict() != Verdict::Impossible {
            true => self.judge(effects),
            false => self.give_up(cause, effects),
        }
    }

    fn may_be_stored(&self) -> bool {
        self.ever_made || self.offers.as_ref().is_some_and(Offers::may_be_stored)
    }

    /// Ends the put with an error.
    fn give_up(&mut self, cause: Cause, effects: &mut Vec<Effect>) {
        let in_doubt = self.may_be_stored() || matches!(cause, Cause::InDoubt(_));
        let applied = if in_doubt { Applied::Maybe } else { Applied::No };
        let failure = self.failure(cause, applied);
        self.reply(Err(failure), effects);
        self.finish(effects);
    }

    fn answered(&mut self, from: NodeId, round: u8, answer: Answer, effects: &mut Vec<Effect>) {
        assert!(round <= self.round, "{from} answers a version that was never sent to it");
        if round != self.round || !self.made {
            return;
        }
        match answer {
            Answer::Acked => self.tally.ack(from),
            Answer::Refused | Answer::Lost => {
                self.tally.fail(from);
                self.stand_in(effects);
            }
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
        if self.offers.is_some() {
            return self.give_up(Cause::OwnersChanged("there is a newer cluster map".into()), effects);
        }
        self.stores = false;
        if self.ever_made {
            // If the coordinator was an owner and is none any more, it has a copy that it will hand on and delete. So
            // it can't keep the version in the place of another node.
            plan.fallbacks.retain(|node| *node != plan.me);
        }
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
            (false, true) => self.mint(effects),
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
            Verdict::Met => {
                self.check_success();
                let sloppy = self.is_unagreed || self.needs_fallbacks();
                // The session token of the client relies on this number. So a fallback counts only if it was needed.
                let acks = if sloppy { self.tally.acks() } else { self.acks_of(&self.homes) };
                let acks = u32::try_from(acks).unwrap_or(u32::MAX);
                let done = Done { acks, round: self.round, sloppy, is_joint: self.plan.second.is_some() };
                self.reply(Ok(done), effects);
            }
            Verdict::Pending => {}
            Verdict::Impossible => {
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

/// Asks a replica to store the version of an offer, and to count its stamp.
fn ask_to_count(to: NodeId, offer: Offer) -> Effect {
    Effect::Offer { to, offer: Offer { kind: Kind::Count, stamp: offer.stamp, has_version: true } }
}

/// The error for a request id that was used for another write.
pub fn id_taken() -> Invalid {
    Invalid::new("request_id", "is the id of another write, of another key or value")
}

impl Machine for Put {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        if self.finished {
            return;
        }
        match event {
            Event::Start => self.start(now, effects),
            Event::Drawn(stamp) => {
                self.offers.as_mut().expect("only offers draw stamps").drawn(&self.plan, stamp, effects);
            }
            Event::Voted { from, offer, vote } => self.voted(now, from, offer, vote, effects),
            Event::IdTaken => self.give_up(Cause::Invalid(id_taken()), effects),
            Event::PatienceOver => {
                if let Some(offers) = &mut self.offers {
                    offers.patience_over(effects);
                }
                self.advance_offers(now, effects);
            }
            Event::Made => self.made(now, effects),
            Event::Stored => self.stored(now, effects),
            Event::StoreFailed(cause) => self.store_failed(cause, effects),
            Event::Answered { from, round, answer } => self.answered(from, round, answer, effects),
            Event::StandInDue => self.stand_in_due(now, effects),
            Event::Silent(node) if self.replied => self.answered(node, self.round, Answer::Lost, effects),
            Event::Silent(node) => {
                if let Some(offers) = &mut self.offers {
                    offers.silent(node);
                }
            }
            Event::MapChanged(plan) => self.map_changed(now, *plan, effects),
            Event::Deadline => self.reach_deadline(effects),
        }
    }

    fn check_invariants(&self) {
        self.tally.check_invariants();
        assert!(
            !(self.stores && self.offers.is_some()),
            "the coordinator stores a stamp that it has not offered"
        );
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
