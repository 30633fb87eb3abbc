//! The coordinator of one key. It makes one version at a time, and the commands that arrive meanwhile share the next one.
//!
//! Invariants:
//! 1. A ballot is sent with one version at most.
//! 2. A command is answered only from replies to peer requests that were sent after it had arrived.
//! 3. A command fails as [`Applied::No`] only if no version with its effect was sent, or a newer one without it is decided.
//!
//! A write that meets the hold of a transaction is *parked* for a moment, and is judged again in each version. So the version that
//! releases the key also gives it to the write that has waited longest.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::messages::{CommandId, Decision, Effect, Event, HeadStart, Plan, Poll, Response};
use crate::machine::Machine;
use crate::quorum::tally::{Tally, Verdict};
use crate::types::error::Applied;
use crate::types::ids::{NodeId, Nodes};
use crate::types::limits::{CAS_BATCH, CAS_PROMISE_LIFE, CAS_TAKEOVER, HOLD_WAIT, HOLD_WAITERS};
use crate::types::time::Mono;
use crate::version::cas::command::{Command, CommandResult};
use crate::version::cas::draft::{Draft, Footing};
use crate::version::cas::holder::Holder;
use crate::version::cas::program::{Effort, Interpreter};
use crate::version::cas::receipts::{Obstacle, Outcome, Serial};
use crate::version::cas::version::{CasBallot, CasVersion, Register};

/// The longest pause after the first lost ballot, in microseconds. A rival needs about this long for a round on a fast disk.
const FIRST_PAUSE_US: u64 = 4_000;
/// The pause doubles this often, which gives half a second.
const DOUBLINGS: u32 = 7;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Pending {
    id: CommandId,
    command: Command,
    deadline: Mono,
    /// The earliest version that was sent with an effect of this command.
    sent_in: Option<Serial>,
    /// By the latest draft.
    result: Option<CommandResult>,
    /// Whether the latest draft has left it out, because it needs room (rule 14).
    lacks_room: bool,
    /// These two are set once the command has met a hold.
    parked_behind: Option<Holder>,
    parked_until: Option<Mono>,
}

/// The order of the commands in a version. Any order is linearizable, because they are all concurrent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Releases,
    Writes,
    /// They run last, so that they find what the ballot of their decision names. A feed relies on that.
    Reads,
}

impl Pending {
    fn pass(&self) -> Pass {
        match self.command {
            Command::Release(_) => Pass::Releases,
            Command::Write(_) | Command::Hold { .. } => Pass::Writes,
            Command::Read => Pass::Reads,
        }
    }

    fn answer(self, ballot: Option<CasBallot>) -> Effect {
        let result = self.result.expect("each command of the batch was part of the draft");
        Effect::Answer(self.id, Ok(Decision { result, ballot }))
    }

    fn awaited_holder(&self) -> Option<Holder> {
        match self.result.as_ref()?.outcome {
            Err(Obstacle::Held(holder)) if self.command.waits() => Some(holder),
            Ok(_) | Err(_) => None,
        }
    }

    fn park(&mut self, now: Mono, holder: Holder) {
        // The answer must still reach the sender in time.
        let wait = HOLD_WAIT.min(Duration::from_micros(self.deadline.micros_since(now) / 4));
        // While the queue moves, the command keeps its place.
        let is_moving = self.parked_behind.replace(holder) != Some(holder);
        if self.parked_until.is_none() || (is_moving && wait == HOLD_WAIT) {
            self.parked_until = Some(now + wait);
        }
        // A newer version without its effect is decided.
        self.sent_in = None;
    }

    fn failure(&self) -> Effect {
        Effect::Answer(self.id, Err(if self.sent_in.is_some() { Applied::Maybe } else { Applied::No }))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Phase {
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
}

impl Round {
    fn new(plan: Plan, phase: Phase, until: Mono) -> Round {
        Round { tally: plan.voters.clone(), plan, phase, until, full: Nodes::new() }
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
    paused_until: Option<Mono>,
    /// The full replicas to whose version the batch retreats (rule 14). Usually there are none.
    retreat: Nodes,
    interpreter: Interpreter,
    omits_checksums: bool,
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

    /// See [`Draft::omitting_checksums`].
    pub fn omitting_checksums(self, omits_checksums: bool) -> Proposer {
        Proposer { omits_checksums, ..self }
    }

    /// How long the commands may take that the step for this event runs. Only a step that makes a draft runs any.
    pub fn effort(&self, event: &Event) -> Effort {
        let effort_on = |base: &Option<Arc<CasVersion>>, commands: usize| {
            let absent = Register::ABSENT;
            let register = base.as_ref().map_or(&absent, |base| &base.register);
            let next = self.batch.iter().chain(&self.parked).chain(&self.queue).take(commands);
            next.map(|pending| pending.command.effort(register)).max().unwrap_or_default()
        };
        match (event, &self.round) {
            (Event::Begin(_), _) => {
                self.head_start.as_ref().map_or(Effort::Quick, |head| effort_on(&head.base, CAS_BATCH))
            }
            (
                Event::Heard(_, from, Some(Response::Promised(found))),
                Some(Round { phase: Phase::Preparing { newest, .. }, tally, .. }),
            ) => {
                let effort = effort_on(found, self.batch.len()).max(effort_on(newest, self.batch.len()));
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
        deadlines.chain(waits).chain(self.paused_until).min()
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
            head.ballot.epoch == plan.ballot.epoch && head.ballot.number > plan.low_water && now < head.until
        };
        if let Some(head) = self.head_start.take().filter(is_usable) {
            let draft = self.draft(head.base.as_deref(), &plan);
            if draft.is_changed() {
                let plan = Plan { ballot: head.ballot, ..plan };
                return self.propose(draft, self.footing(now, true), plan, head.until, effects);
            }
        }
        self.poll.0 += 1;
        effects.push(Effect::Prepare(self.poll, plan.ballot));
        let phase = Phase::Preparing { newest: None, is_unanimous: true };
        self.round = Some(Round::new(plan, phase, now + CAS_PROMISE_LIFE));
    }

    fn draft(&mut self, base: Option<&CasVersion>, plan: &Plan) -> Draft {
        let mut draft = Draft::new(base, plan.moment)
            .with_interpreter(self.interpreter)
            .omitting_checksums(self.omits_checksums);
        let mut first_deferred = self.batch.len();
        let must_fit = self.is_retreating() || !plan.has_room;
        for pass in [Pass::Releases, Pass::Writes, Pass::Reads] {
            for (at, pending) in
                self.batch.iter_mut().enumerate().filter(|(_, pending)| pending.pass() == pass)
            {
                if pass == Pass::Writes && draft.is_full() {
                    first_deferred = at;
                    break;
                }
                let result = if must_fit {
                    draft.run_in_place(&pending.command, pending.sent_in)
                } else {
                    Some(draft.run(&pending.command, pending.sent_in))
                };
                pending.lacks_room = result.is_none();
                let Some(result) = result else { continue };
                // A receipt has only the digest of a long reply. If it matches the previous draft's result, that full reply is kept.
                let is_known = matches!(result.outcome, Ok(Outcome::Replied(_)))
                    && pending.result.as_ref().is_some_and(|earlier| earlier.outcome == result.outcome);
                if !is_known {
                    pending.result = Some(result);
                }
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
        mut draft: Draft,
        footing: Footing,
        plan: Plan,
        until: Mono,
        effects: &mut Vec<Effect>,
    ) {
        let annex = draft.split_off_annex(footing);
        let version = draft.finish(plan.ballot);
        let serial = version.receipts.serial();
        for pending in &mut self.batch {
            if pending.result.as_ref().is_some_and(|result| result.outcome.is_ok_and(Outcome::has_effect)) {
                pending.sent_in = Some(pending.sent_in.map_or(serial, |earlier| earlier.min(serial)));
            }
        }
        let version = Arc::new(version);
        self.poll.0 += 1;
        effects.push(Effect::Accept(self.poll, version.clone(), annex));
        self.round = Some(Round::new(plan, Phase::Accepting(version), until));
    }

    fn hear(&mut self, now: Mono, from: NodeId, response: Option<Response>, effects: &mut Vec<Effect>) {
        let Some(mut round) = self.round.take() else { return };
        let ballot = round.plan.ballot;
        match (&mut round.phase, response) {
            // The round does not wait for the others, because one of them may be silent.
            (_, Some(Response::Outbid(_))) => return self.lose(now, &round),
            (Phase::Preparing { .. }, _) if self.is_retreating() && !self.retreat.contains(&from) => {
                round.tally.fail(from);
            }
            (Phase::Preparing { newest, is_unanimous }, Some(Response::Promised(found))) => {
                if ballot_of(&found) >= Some(ballot) {
                    return self.lose(now, &round);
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

    fn advance(&mut self, now: Mono, Round { plan, phase, until, .. }: Round, effects: &mut Vec<Effect>) {
        let (decided, unused) = match phase {
            Phase::Preparing { newest, is_unanimous } => {
                if newest.as_ref().is_some_and(|newest| !newest.receipts.is_made_by(plan.moment.mono.process))
                {
                    self.takeover_ends = now + CAS_TAKEOVER;
                }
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
            } else if let Some(holder) = pending.awaited_holder()
                && self.parked.len() < HOLD_WAITERS
            {
                pending.park(now, holder);
                self.parked.push(pending);
            } else {
                effects.push(pending.answer(ballot_of(&decided)));
            }
        }
        let takeover_ends = self.takeover_ends;
        self.head_start = unused.map(|ballot| HeadStart { ballot, base: decided, until, takeover_ends });
        self.losses = 0;
    }

    /// A first ballot that gets no promise was probably just too low. After any other loss there is a rival, which needs time.
    fn lose(&mut self, now: Mono, round: &Round) {
        if self.losses > 0 || matches!(round.phase, Phase::Accepting(_)) {
            let longest = FIRST_PAUSE_US << self.losses.min(DOUBLINGS);
            self.paused_until = Some(now + Duration::from_micros(round.plan.random % longest));
        }
        self.losses = self.losses.saturating_add(1);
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
    }
}

fn ballot_of(version: &Option<Arc<CasVersion>>) -> Option<CasBallot> {
    version.as_ref().map(|version| version.ballot)
}

impl Machine for Proposer {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Submit(id, command, deadline) => {
                self.queue.push_back(Pending {
                    id,
                    command,
                    deadline,
                    sent_in: None,
                    result: None,
                    lacks_room: false,
                    parked_behind: None,
                    parked_until: None,
                });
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
