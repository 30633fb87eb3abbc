//! The coordinator of one key. It makes one version at a time, and the commands that arrive meanwhile share the next one.
//!
//! Invariants:
//! 1. A ballot is sent with one version at most.
//! 2. A command is answered only from replies to peer requests that were sent after it had arrived.
//! 3. A command fails as [`Applied::No`] only if no version with its effect was sent, or a newer one without it is decided.
//!
//! A write that meets the hold of a transaction is *parked* for a moment, and is judged again in each version. So the version that
//! releases the key also gives it to the write that has waited longest. A write waits for the trim of a full outbox in the same way.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::messages::{Arrival, Effect, Event, HeadStart, Plan, Poll, Response};
use super::pending::{Pass, Pending};
use crate::machine::Machine;
use crate::quorum::tally::{Tally, Verdict};
use crate::types::error::Applied;
use crate::types::ids::{NodeId, Nodes};
use crate::types::limits::{CAS_AWAKENING, CAS_BATCH, CAS_PROMISE_LIFE, CAS_TAKEOVER, HOLD_WAITERS};
use crate::types::time::Mono;
use crate::version::cas::annex::Annex;
use crate::version::cas::command::Command;
use crate::version::cas::draft::{Draft, Footing};
use crate::version::cas::program::{Effort, Interpreter};
use crate::version::cas::receipts::Outcome;
use crate::version::cas::version::{CasBallot, CasVersion, Register};

/// The longest pause after the first lost ballot, in microseconds. A rival needs about this long for a round on a fast disk.
const FIRST_PAUSE_US: u64 = 4_000;
/// The pause doubles this often, which gives half a second.
const DOUBLINGS: u32 = 7;
/// How long a round with quick votes waits for the one replica on which it depends. Two rounds can do without that replica.
const QUICK_PATIENCE: Duration = Duration::from_millis(50);
/// The round trips within which a former coordinator has lost its rounds, and its yielded writes have arrived here.
const YIELD_TRIPS: u32 = 6;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Phase {
    /// Only this node was asked (rule 16).
    PreparingOwn,
    Preparing {
        newest: Option<Arc<CasVersion>>,
        /// Whether all promises so far have shown a vote for `newest`, or all have shown nothing.
        is_unanimous: bool,
    },
    Accepting(Arc<CasVersion>),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Round {
    plan: Plan,
    tally: Tally,
    phase: Phase,
    /// Until when the promises of this round give a head start.
    until: Mono,
    /// The replicas that have no room for its version.
    full: Nodes,
    /// Set once it has asked for quick votes.
    quick: Option<QuickVotes>,
    /// When it stops waiting for the one replica on which it depends.
    patience_ends: Option<Mono>,
}

/// What the other two replicas have said.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct QuickVotes {
    has_vote: bool,
    /// How many will surely never store the version.
    refusals: u8,
}

impl Round {
    fn new(plan: Plan, phase: Phase, until: Mono) -> Round {
        Round {
            tally: plan.voters.clone(),
            plan,
            phase,
            until,
            full: Nodes::new(),
            quick: None,
            patience_ends: None,
        }
    }

    fn patience(&self) -> Duration {
        QUICK_PATIENCE + 2 * self.plan.distance
    }
}

/// The state machine. Its driver sends [`Event::Begin`] whenever [`Proposer::wants_plan`], and [`Event::Alarm`] at [`Proposer::alarm`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Proposer {
    /// The commands of the round. They stay here when it is outbid.
    batch: Vec<Pending>,
    queue: VecDeque<Pending>,
    /// The oldest is first. Each has the result that it gets if no release comes.
    parked: Vec<Pending>,
    round: Option<Round>,
    poll: Poll,
    head_start: Option<HeadStart>,
    /// See [`Footing::TakenOver`].
    takeover_ends: Mono,
    /// Ballots that were outbid since the last answer.
    losses: u32,
    /// Whether one of them was lost to another coordinator.
    has_rival: bool,
    paused_until: Option<Mono>,
    /// The full replicas to whose version the batch retreats (rule 14). Usually there are none.
    retreat: Nodes,
    interpreter: Interpreter,
}

impl Proposer {
    /// `head_start` is what the last machine for this key has left.
    pub fn new(head_start: Option<HeadStart>) -> Proposer {
        let takeover_ends = head_start.as_ref().map_or(Mono::default(), |head| head.takeover_ends);
        Proposer { head_start, takeover_ends, ..Proposer::default() }
    }

    /// Sets the Lua interpreter. Without one, each script fails.
    pub fn with_interpreter(self, interpreter: Interpreter) -> Proposer {
        Proposer { interpreter, ..self }
    }

    /// How long the commands may take that the step for this event runs. Only a step that makes a draft runs any.
    pub fn effort(&self, event: &Event) -> Effort {
        let effort_on = |base: Option<&CasVersion>, commands: usize| {
            let absent = Register::ABSENT;
            let register = base.map_or(&absent, |base| &base.register);
            let next = self.batch.iter().chain(&self.parked).chain(&self.queue).take(commands);
            next.map(|pending| pending.command.effort(register)).max().unwrap_or_default()
        };
        match (event, &self.round) {
            (Event::Begin(_), _) => {
                self.head_start.as_ref().map_or(Effort::Quick, |head| effort_on(Some(&head.base), CAS_BATCH))
            }
            (
                Event::Heard(_, _, Some(Response::Promised(found))),
                Some(Round { phase: Phase::PreparingOwn, .. }),
            ) => effort_on(found.as_deref(), self.batch.len()),
            (
                Event::Heard(_, from, Some(Response::Promised(found))),
                Some(Round { phase: Phase::Preparing { newest, .. }, tally, .. }),
            ) => {
                let effort = effort_on(found.as_deref(), self.batch.len())
                    .max(effort_on(newest.as_deref(), self.batch.len()));
                let is_last_promise = || {
                    let mut tally = tally.clone();
                    tally.ack(*from);
                    tally.verdict() == Verdict::Met
                };
                if effort > Effort::Quick && is_last_promise() { effort } else { Effort::Quick }
            }
            _ => Effort::Quick,
        }
    }

    /// For the next machine of this key.
    pub fn take_head_start(&mut self) -> Option<HeadStart> {
        self.head_start.take()
    }

    /// Whether all commands are answered.
    pub fn is_idle(&self) -> bool {
        !self.has_work() && self.parked.is_empty()
    }

    /// Whether the next round is for commands whose version a majority has refused (rule 14).
    pub fn is_retreating(&self) -> bool {
        !self.retreat.is_empty()
    }

    /// Whether the present round has no other commands than trims.
    pub fn only_trims(&self) -> bool {
        self.batch.iter().all(|pending| matches!(pending.command, Command::Trim(_)))
    }

    fn has_work(&self) -> bool {
        !self.batch.is_empty() || !self.queue.is_empty()
    }

    /// The driver should first submit all commands that have arrived, so that they share the version.
    pub fn wants_plan(&self) -> bool {
        self.has_work() && self.round.is_none() && self.paused_until.is_none()
    }

    /// The next deadline, or the end of a pause.
    pub fn alarm(&self) -> Option<Mono> {
        let deadlines = self.batch.iter().chain(&self.queue).map(|pending| pending.deadline);
        let waits = self.parked.iter().filter_map(|pending| pending.parked_until);
        let patience = self.round.as_ref().and_then(|round| round.patience_ends);
        deadlines.chain(waits).chain(self.paused_until).chain(patience).min()
    }

    /// After this time nobody waits for the replies of this round.
    pub fn round_deadline(&self) -> Option<Mono> {
        self.batch.iter().map(|pending| pending.deadline).max()
    }

    fn begin(&mut self, now: Mono, plan: Plan, effects: &mut Vec<Effect>) {
        assert!(self.wants_plan(), "two rounds of one key would compete");
        self.expire(now, effects);
        self.batch.append(&mut self.parked);
        // The disks may have room for the commands that have arrived since.
        if !self.is_retreating() {
            let room = (CAS_BATCH - self.batch.len()).min(self.queue.len());
            self.batch.extend(self.queue.drain(..room));
        }
        if self.batch.is_empty() || plan.voters.verdict() == Verdict::Impossible {
            return self.fail(effects);
        }
        let is_usable = |head: &HeadStart| {
            // Another replica may have coordinated a quiet key since, and quick votes take no longer.
            let is_outdone = plan.quick.is_some() && is_quiet(Some(&head.base), &plan);
            let is_valid = head.ballot.epoch == plan.ballot.epoch && head.ballot.number > plan.low_water;
            is_valid && now < head.until && !is_outdone
        };
        if let Some(head) = self.head_start.take().filter(is_usable) {
            let draft = self.draft(Some(&head.base), &plan);
            if draft.is_changed() {
                let plan = Plan { ballot: head.ballot, ..plan };
                return self.propose(draft, self.footing(now, true), plan, head.until, effects);
            }
        } else if plan.quick.is_some() && plan.has_room && self.is_first_try_of_writes() {
            self.poll.0 += 1;
            effects.push(Effect::PrepareOwn(self.poll, plan.ballot));
            let round = Round::new(plan, Phase::PreparingOwn, now + CAS_PROMISE_LIFE);
            self.round = Some(Round { patience_ends: Some(now + QUICK_PATIENCE), ..round });
            return;
        }
        self.prepare(now, plan, effects);
    }

    fn is_first_try_of_writes(&self) -> bool {
        let has_write = self.batch.iter().any(|pending| pending.pass() != Pass::Reads);
        let was_sent = self.batch.iter().any(|pending| pending.sent_in.is_some());
        has_write && !was_sent && self.losses == 0 && !self.is_retreating()
    }

    fn prepare(&mut self, now: Mono, plan: Plan, effects: &mut Vec<Effect>) {
        self.poll.0 += 1;
        effects.push(Effect::Prepare(self.poll, plan.ballot));
        let phase = Phase::Preparing { newest: None, is_unanimous: true };
        self.round = Some(Round::new(plan, phase, now + CAS_PROMISE_LIFE));
    }

    /// The ballot has not been sent with a version. So if the draft changes nothing, it can still ask all replicas for promises.
    fn propose_quickly(
        &mut self,
        now: Mono,
        Round { plan, until, .. }: Round,
        base: &Option<Arc<CasVersion>>,
        effects: &mut Vec<Effect>,
    ) {
        let draft = self.draft(base.as_deref(), &plan);
        if !draft.is_changed() {
            return self.prepare(now, plan, effects);
        }
        if is_quiet(base.as_deref(), &plan) {
            self.takeover_ends = self.takeover_ends.max(now + CAS_AWAKENING + YIELD_TRIPS * plan.distance);
        } else {
            self.note_takeover(now, base, &plan);
        }
        let (version, annex) = self.finish(draft, Footing::Undecided, plan.ballot);
        effects.push(Effect::AcceptQuickly(self.poll, version.clone(), annex, ballot_of(base)));
        self.round = Some(Round {
            quick: Some(QuickVotes::default()),
            ..Round::new(plan, Phase::Accepting(version), until)
        });
    }

    fn note_takeover(&mut self, now: Mono, base: &Option<Arc<CasVersion>>, plan: &Plan) {
        if base.as_ref().is_some_and(|base| !base.receipts.is_made_by(plan.moment.mono.process)) {
            let lasts = if plan.is_usual_coordinator { CAS_AWAKENING } else { CAS_TAKEOVER };
            self.takeover_ends = self.takeover_ends.max(now + lasts + YIELD_TRIPS * plan.distance);
        }
    }

    fn draft(&mut self, base: Option<&CasVersion>, plan: &Plan) -> Draft {
        let mut draft =
            Draft::with_logging(base, plan.moment, plan.logging).with_interpreter(self.interpreter);
        let mut first_deferred = self.batch.len();
        let is_retreating = self.is_retreating();
        for pass in [Pass::Releases, Pass::Writes, Pass::Reads] {
            for (at, pending) in
                self.batch.iter_mut().enumerate().filter(|(_, pending)| pending.pass() == pass)
            {
                if pass == Pass::Writes && draft.is_full() {
                    first_deferred = at;
                    break;
                }
                let result = if is_retreating {
                    draft.run_in_retreat(&pending.command, pending.sent_in)
                } else if !plan.has_room {
                    draft.run_in_place(&pending.command, pending.sent_in)
                } else {
                    Some(draft.run(&pending.command, pending.sent_in))
                };
                pending.lacks_room = result.is_none();
                let Some(mut result) = result else { continue };
                // A receipt has only the digest of a long reply. If it matches the previous draft's result, that full reply is kept.
                if let Some(earlier) =
                    pending.result.take().filter(|earlier| earlier.outcome == result.outcome)
                    && matches!(result.outcome, Ok(Outcome::Replied(_)))
                {
                    result.reply = earlier.reply;
                }
                pending.result = Some(result);
            }
        }
        let deferred = self.batch.extract_if(first_deferred.., |pending| pending.pass() == Pass::Writes);
        for pending in Vec::from_iter(deferred).into_iter().rev() {
            self.queue.push_front(pending);
        }
        draft
    }

    fn footing(&self, now: Mono, is_base_decided: bool) -> Footing {
        match is_base_decided {
            true if now < self.takeover_ends => Footing::TakenOver,
            true => Footing::Settled,
            false => Footing::Undecided,
        }
    }

    fn propose(
        &mut self,
        draft: Draft,
        footing: Footing,
        plan: Plan,
        until: Mono,
        effects: &mut Vec<Effect>,
    ) {
        let (version, annex) = self.finish(draft, footing, plan.ballot);
        effects.push(Effect::Accept(self.poll, version.clone(), annex));
        self.round = Some(Round::new(plan, Phase::Accepting(version), until));
    }

    /// Makes the version for the next poll. From here on it counts as sent (rule 4).
    fn finish(&mut self, mut draft: Draft, footing: Footing, ballot: CasBallot) -> (Arc<CasVersion>, Annex) {
        let annex = draft.split_off_annex(footing);
        let version = draft.finish(ballot);
        let serial = version.receipts.serial();
        for pending in &mut self.batch {
            if pending.result.as_ref().is_some_and(|result| result.outcome.is_ok_and(Outcome::has_effect)) {
                pending.sent_in = Some(pending.sent_in.map_or(serial, |earlier| earlier.min(serial)));
            }
        }
        self.poll.0 += 1;
        (Arc::new(version), annex)
    }

    fn hear(&mut self, now: Mono, from: NodeId, response: Option<Response>, effects: &mut Vec<Effect>) {
        let Some(mut round) = self.round.take() else { return };
        if round.quick.is_some() && round.plan.quick != Some(from) {
            return self.hear_quick_vote(now, round, from, response, effects);
        }
        let ballot = round.plan.ballot;
        match (&mut round.phase, response) {
            // The round does not wait for the others, because one of them may be silent.
            (_, Some(Response::Outbid(_) | Response::Declined(_))) => return self.lose(now, &round, effects),
            (Phase::PreparingOwn, Some(Response::Promised(base))) if ballot_of(&base) < Some(ballot) => {
                return self.propose_quickly(now, round, &base, effects);
            }
            (Phase::PreparingOwn, Some(_)) => return self.lose(now, &round, effects),
            (Phase::PreparingOwn, None) => return self.prepare(now, round.plan, effects),
            (Phase::Preparing { .. }, _) if self.is_retreating() && !self.retreat.contains(&from) => {
                round.tally.fail(from);
            }
            (Phase::Preparing { newest, is_unanimous }, Some(Response::Promised(found))) => {
                if ballot_of(&found) >= Some(ballot) {
                    return self.lose(now, &round, effects);
                }
                *is_unanimous &= round.tally.acks() == 0 || ballot_of(&found) == ballot_of(newest);
                *is_unanimous &= found.as_ref().is_none_or(|found| found.is_vote_in(ballot.epoch));
                if ballot_of(&found) > ballot_of(newest) {
                    *newest = found;
                }
                round.tally.ack(from);
            }
            (Phase::Accepting(_), Some(Response::Accepted)) => round.tally.ack(from),
            (_, None | Some(Response::Promised(_) | Response::Accepted)) => round.tally.fail(from),
        }
        match round.tally.verdict() {
            Verdict::Pending => self.round = Some(round),
            Verdict::Impossible if round.quick.is_some() => self.lose(now, &round, effects),
            Verdict::Impossible if !self.is_retreating() && !round.full.is_empty() => {
                match round.tally.with_acks_of(&round.full).verdict() {
                    Verdict::Met => self.retreat = round.full,
                    Verdict::Pending => self.round = Some(round),
                    Verdict::Impossible => self.fail(effects),
                }
            }
            Verdict::Impossible => self.fail(effects),
            Verdict::Met => self.advance(now, round, effects),
        }
    }

    /// After one refusal the round goes on, because the other replica may still vote. Or it refuses too, and then nothing was sent.
    fn hear_quick_vote(
        &mut self,
        now: Mono,
        mut round: Round,
        from: NodeId,
        response: Option<Response>,
        effects: &mut Vec<Effect>,
    ) {
        let patience_ends = now + round.patience();
        let votes = round.quick.get_or_insert_default();
        if response == Some(Response::Accepted) {
            if !std::mem::replace(&mut votes.has_vote, true) {
                effects.push(Effect::AcceptOwn(self.poll));
                // It now depends on another replica.
                round.patience_ends = round.patience_ends.map(|_| patience_ends);
            }
            round.tally.ack(from);
        } else {
            votes.refusals += u8::from(response.is_some());
            round.tally.fail(from);
            round.patience_ends.get_or_insert(patience_ends);
        }
        if votes.refusals == 2 {
            self.batch.iter_mut().for_each(|pending| pending.sent_in = None);
        }
        match round.tally.verdict() {
            Verdict::Pending => self.round = Some(round),
            Verdict::Impossible => self.lose(now, &round, effects),
            Verdict::Met => self.advance(now, round, effects),
        }
    }

    fn advance(&mut self, now: Mono, Round { plan, phase, until, .. }: Round, effects: &mut Vec<Effect>) {
        let (decided, unused) = match phase {
            Phase::PreparingOwn => unreachable!("one promise is no majority of three"),
            Phase::Preparing { newest, is_unanimous } => {
                self.note_takeover(now, &newest, &plan);
                let draft = self.draft(newest.as_deref(), &plan);
                let was_sent = self.batch.iter().any(|pending| pending.sent_in.is_some());
                // Rules 3 and 4.
                if draft.is_changed() || !is_unanimous || was_sent {
                    return self.propose(draft, self.footing(now, is_unanimous), plan, until, effects);
                }
                (newest, Some(plan.ballot))
            }
            Phase::Accepting(version) => {
                effects.push(Effect::Decided);
                let successor = version.ballot.successor();
                (Some(version), successor)
            }
        };
        for mut pending in self.batch.drain(..) {
            if pending.lacks_room {
                effects.push(Effect::Answer(pending.id, Err(Applied::No)));
            } else if pending.is_guest && pending.awaited().is_some() {
                // A release wakes only the writes that wait at its own coordinator. A version without this write is decided.
                effects.push(Effect::Yield(pending.id, None));
            } else if let Some(obstacle) = pending.awaited()
                && self.parked.len() < HOLD_WAITERS
            {
                pending.park(now, obstacle, plan.distance);
                self.parked.push(pending);
            } else {
                effects.push(pending.answer(ballot_of(&decided)));
            }
        }
        let takeover_ends = self.takeover_ends;
        // An absent key gives no head start, because a restore imports its initial value without asking for promises.
        self.head_start =
            unused.zip(decided).map(|(ballot, base)| HeadStart { ballot, base, until, takeover_ends });
        self.losses = 0;
        self.has_rival = false;
    }

    /// A first ballot that gets no promise or no quick vote was probably just too low, or its base too old. After any other loss there
    /// is a rival, which needs time.
    fn lose(&mut self, now: Mono, round: &Round, effects: &mut Vec<Effect>) {
        if self.losses > 0
            || (matches!(round.phase, Phase::Accepting(_)) && round.quick.is_none_or(|votes| votes.has_vote))
        {
            let trips_us = 2 * u64::try_from(round.plan.distance.as_micros()).unwrap_or(0);
            let longest = (FIRST_PAUSE_US << self.losses.min(DOUBLINGS)) + trips_us;
            self.has_rival = true;
            self.yield_guests(effects);
            self.paused_until = Some(now + Duration::from_micros(round.plan.random % longest));
        }
        self.losses = self.losses.saturating_add(1);
    }

    /// Rule 20.
    fn yield_guests(&mut self, effects: &mut Vec<Effect>) {
        effects.extend(self.batch.extract_if(.., |pending| pending.is_guest).map(Pending::yielding));
        let (guests, others): (VecDeque<_>, _) = self.queue.drain(..).partition(|pending| pending.is_guest);
        effects.extend(guests.into_iter().map(Pending::yielding));
        self.queue = others;
    }

    fn fail(&mut self, effects: &mut Vec<Effect>) {
        effects.extend(self.batch.drain(..).map(|pending| pending.failure()));
    }

    fn expire(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let mut has_time = |pending: &Pending| {
            effects.extend((pending.deadline <= now).then(|| pending.failure()));
            now < pending.deadline
        };
        self.batch.retain(&mut has_time);
        self.queue.retain(has_time);
        let impatient = self.parked.extract_if(.., |pending| pending.parked_until <= Some(now));
        effects.extend(impatient.map(|pending| pending.answer(None)));
        self.paused_until.take_if(|until| *until <= now);
        if self.batch.is_empty() {
            self.round = None;
            self.retreat.clear();
        }
        match self.round.take_if(|round| round.patience_ends.is_some_and(|end| end <= now)) {
            Some(Round { plan, phase: Phase::PreparingOwn, .. }) => self.prepare(now, plan, effects),
            Some(round) => self.lose(now, &round, effects),
            None => {}
        }
    }
}

fn ballot_of(version: &Option<Arc<CasVersion>>) -> Option<CasBallot> {
    version.as_ref().map(|version| version.ballot)
}

fn is_quiet(version: Option<&CasVersion>, plan: &Plan) -> bool {
    version.is_none_or(|version| version.register.is_quiet(plan.moment.stamp.wall()))
}

impl Machine for Proposer {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Submit(id, _, Arrival::Guest, _) if self.has_rival => {
                effects.push(Effect::Yield(id, None))
            }
            Event::Submit(id, command, arrival, deadline) => {
                self.queue.push_back(Pending::new(id, command, arrival, deadline));
            }
            Event::Begin(plan) => self.begin(now, plan, effects),
            Event::Heard(poll, from, response) if poll == self.poll => {
                self.hear(now, from, response, effects)
            }
            Event::Full(poll, from) if poll == self.poll => {
                if let Some(round) = &mut self.round {
                    round.full.push(from);
                }
                self.hear(now, from, None, effects);
            }
            Event::Heard(..) | Event::Full(..) => {}
            Event::Alarm => self.expire(now, effects),
        }
        if self.batch.is_empty() {
            self.retreat.clear();
        }
    }

    fn check_invariants(&self) {
        assert!(self.batch.len() <= CAS_BATCH, "a version would have too many receipts");
        assert!(self.batch.is_empty() || self.parked.is_empty(), "a parked write would miss a release");
        if let Some(round) = &self.round {
            assert!(self.head_start.is_none(), "a ballot could be used for a second version");
            assert!(!self.batch.is_empty(), "no deadline would end this round");
            round.tally.check_invariants();
        }
    }
}
