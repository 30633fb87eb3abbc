//! The records, the steps that can come next, and what must hold after each.

use quoral::quorum::transaction::bans::Ban;
use quoral::quorum::transaction::is_snapshot;
use quoral::quorum::transaction::ledger::{Entry, Recorded, State};
use quoral::quorum::transaction::messages::Answer;
use quoral::types::error::Applied;
use quoral::types::ids::{MapVersion, NodeId, Nonce, RequestId};
use quoral::types::time::{ClockReading, Mono, WallMs, WallRange};
use quoral::version::cas::command::{Command, CommandResult, Mutation, number_in};
use quoral::version::cas::draft::{Draft, Moment};
use quoral::version::cas::holder::AttemptId;
use quoral::version::cas::receipts::Attempt;
use quoral::version::cas::version::{BallotNumber, CasBallot, CasVersion, Hold, Register};
use quoral::version::hlc::Stamp;

use super::actor::{Actor, LEDGER, Request};
use super::{Check, Flaw, Role, Rule, Setup};
use crate::model::shared::Shared;
use crate::model::{Start, World};

const NOW: Moment = Moment {
    wall: WallRange::exact(WallMs(1)),
    stamp: Stamp(1),
    mono: ClockReading { process: Nonce(1), at: Mono(0) },
};
const BALLOT: CasBallot =
    CasBallot { epoch: MapVersion(1), number: BallotNumber(1), process: Nonce(1), sequel: 0 };
static ABSENT: Register = Register::ABSENT;

#[derive(Clone, Hash)]
pub struct Cluster {
    setup: Setup,
    records: [Option<Shared<CasVersion>>; 4],
    actors: Vec<Shared<Actor>>,
    /// Commands whose senders have stopped waiting.
    late: Vec<Request>,
    faults: u8,
    /// For each transaction, who has committed it. A second commit needs a purge.
    committed: [Vec<(NodeId, AttemptId)>; 2],
    is_purged: bool,
    /// Whether the first transaction was committed when the get or the snapshot began.
    get_must_see: Option<bool>,
    flaw_of_commit: Option<Flaw>,
}

impl Start for Setup {
    type World = Cluster;

    fn start(self) -> Cluster {
        let actor = |(role, node): (&Role, u64)| Shared::new(Actor::new(self, *role, NodeId(node)));
        let actors = self.roles.iter().zip(0..).map(actor).collect();
        let (records, late, faults, committed, is_purged, get_must_see, flaw_of_commit) = Default::default();
        let mut cluster = Cluster {
            setup: self,
            records,
            actors,
            late,
            faults,
            committed,
            is_purged,
            get_must_see,
            flaw_of_commit,
        };
        for step in 0..self.left_steps {
            let steps = Actor::steps_of_dead_runner(self, cluster.register(LEDGER).stamp);
            assert!(cluster.run(&steps[step]).outcome.is_ok_and(|outcome| outcome.has_effect()), "{step}");
        }
        cluster
    }
}

/// How often a key has the change of a transaction.
fn times_applied(register: &Register, transaction: usize) -> i64 {
    number_in(register.value()).expect("a number") / [1, 10][transaction] % 10
}

impl Cluster {
    fn register(&self, record: usize) -> &Register {
        self.records[record].as_ref().map_or(&ABSENT, |version| &version.register)
    }

    fn run(&mut self, Request { record, command, .. }: &Request) -> CommandResult {
        let mut base = self.records[*record].as_deref().cloned();
        let is_put = command.write().is_some_and(|write| matches!(write.mutation, Mutation::Put(_)));
        if let Some(base) = base.as_mut().filter(|_| is_put && self.setup.broken == Some(Rule::AmendsOwnHold))
        {
            base.register.hold = None;
        }
        // The stamps of a record go on growing after its purge.
        let now =
            Moment { stamp: if self.is_purged && *record == LEDGER { Stamp(100) } else { NOW.stamp }, ..NOW };
        let mut draft = Draft::new(base.as_ref(), now);
        let result = draft.run(command, None);
        if !draft.is_changed() {
            return result;
        }
        self.records[*record] = Some(Shared::new(draft.finish(BALLOT)));
        if let Some(transaction) = record.checked_sub(LEDGER)
            && let Some(entry) = self.register(*record).value().and_then(|value| Entry::decode(value))
            && matches!(entry.state, State::Committed(_))
            && !self.committed[transaction].contains(&(entry.runner, entry.attempt))
        {
            self.committed[transaction].push((entry.runner, entry.attempt));
            self.flaw_of_commit = self.flaw_of_commit(transaction, &entry);
        }
        result
    }

    fn flaw_of_commit(&self, transaction: usize, entry: &Entry) -> Option<Flaw> {
        let own_keys = (0..2)
            .map(|key| self.register(key))
            .filter(|key| key.holder().is_some_and(|one| one.attempt == entry.attempt));
        if self.committed[transaction].len() > 1 + usize::from(self.is_purged) {
            Some(Flaw::Surplus)
        } else if self.setup.check.is_some_and(|check| !check.condition().holds(self.register(0))) {
            Some(Flaw::FalseCondition)
        } else {
            let greatest = own_keys.map(|key| key.stamp).max();
            entry.commit_stamp.filter(|stamp| Some(*stamp) <= greatest).map(|_| Flaw::LowStamp)
        }
    }

    fn is_blocked(&self, request: &Request) -> bool {
        let other = self.register(request.record).holder();
        matches!(request.command, Command::Hold { waits: true, holder, .. } if other.is_some_and(|other| !other.is(&holder)))
    }

    /// The state after something has happened to one request.
    fn with(&self, number: usize, at: usize, change: impl FnOnce(&mut Cluster, &mut Request)) -> Cluster {
        let mut next = self.clone();
        let mut actor = Actor::clone(&self.actors[number]);
        if actor.is_reader() {
            next.get_must_see.get_or_insert(!self.committed[0].is_empty());
        }
        change(&mut next, &mut actor.requests[at]);
        let Request { command, result, .. } = &actor.requests[at];
        if actor.role == Role::Purge && command.write().is_some() && next.register(LEDGER).value().is_none() {
            assert!(result.is_some(), "a purge suffers no fault");
            next.records[LEDGER] = None;
            next.is_purged = true;
        }
        actor.go_on();
        next.late.append(&mut actor.forsaken);
        next.actors[number] = Shared::new(actor);
        next.begin_second_pass();
        next
    }

    fn begin_second_pass(&mut self) {
        let ready = self.actors.iter().filter(|actor| actor.is_between_passes()).count();
        if ready == 2 || self.setup.broken == Some(Rule::PassesAreApart) {
            for actor in self.actors.iter_mut().filter(|actor| actor.is_between_passes()) {
                actor.edit().ask_key();
            }
        }
    }

    /// What the snapshot tells its client, if it has ended and its passes agree.
    fn snapshot(&self) -> Option<Vec<Register>> {
        let pass = |number: usize| -> Option<Vec<Register>> {
            let reader = |key| self.actors.iter().find(|actor| actor.role == Role::Snapshot(key));
            (0..2).map(|key| reader(key)?.told.get(number).cloned()).collect()
        };
        let first = pass(0)?;
        let is_told = self.setup.broken == Some(Rule::SnapshotHasTwoPasses) || is_snapshot(&first, &pass(1)?);
        is_told.then_some(first)
    }

    fn flaw_of_read(&self, told: &[Register]) -> Option<Flaw> {
        let differ = |first, second| (0..2).any(|of| times_applied(first, of) != times_applied(second, of));
        match told {
            [first, second] if differ(first, second) => Some(Flaw::TornRead),
            [key, ..] if self.get_must_see == Some(true) && times_applied(key, 0) == 0 => {
                Some(Flaw::StaleRead)
            }
            _ => None,
        }
    }

    /// The record, if it has bans.
    fn banning(&self, record: usize) -> Option<Recorded> {
        let register = self.register(record);
        // Most records have none, and decoding them would slow the search down.
        let value = register.value().filter(|value| value.ends_with(b"]}"))?;
        Some(Recorded { entry: Entry::decode(value)?, stamp: register.stamp })
    }

    fn is_retired(&self, ban: &Ban) -> bool {
        self.actors[ban.node.0 as usize].is_retired(ban)
    }

    /// The states after the job has removed one ban. That is one step, because a runner never takes back its answer, and a late
    /// swap does nothing if the record has changed.
    fn lifts(&self, record: usize) -> Vec<Cluster> {
        let Some(found) = self.banning(record) else { return Vec::new() };
        let lift = |ban: &Ban| {
            let id = RequestId(1 << 32 | u128::from(found.stamp.0));
            let swap = found.clone().lift(&[*ban]).expect("the record has this ban");
            let write = swap.write(Attempt { id, id_time: Some(WallMs(1)), is_first: true });
            let mut next = self.clone();
            next.run(&Request { record, command: Command::Write(write), result: None });
            next
        };
        found.entry.bans.iter().filter(|ban| self.is_retired(ban)).map(lift).collect()
    }

    fn delay(&mut self, request: &Request) {
        self.faults += 1;
        self.late.push(request.clone());
    }

    fn fail(&mut self, request: &mut Request) {
        self.delay(request);
        request.result = Some(None);
    }

    fn repeat(&mut self, request: &mut Request) {
        self.delay(request);
        if let Command::Write(write) | Command::Hold { write, .. } = &mut request.command {
            write.attempt.is_first = false;
            write.attempt.id.0 += u128::from(self.setup.broken == Some(Rule::HoldHasOneId)) << 64;
        }
    }

    /// The keys that a transaction changes.
    fn changed_by(&self, transaction: usize) -> impl Iterator<Item = &Register> {
        (usize::from(transaction == 0 && self.setup.check.is_some_and(|check| check != Check::Creates))..2)
            .map(|key| self.register(key))
    }

    fn flaw_of_keys(&self, transaction: usize) -> Option<Flaw> {
        let commits = &self.committed[transaction];
        let is_committed = |hold: &Hold| commits.iter().any(|(_, attempt)| *attempt == hold.holder.attempt);
        self.changed_by(transaction).find_map(|key| {
            let is_pending =
                key.hold.as_ref().is_some_and(|hold| hold.change.is_some() && is_committed(hold));
            match commits.len() as i64 - times_applied(key, transaction) {
                ..0 => Some(Flaw::Surplus),
                missing => (missing > i64::from(is_pending)).then_some(Flaw::Lost),
            }
        })
    }

    fn flaw_of_actor(&self, actor: &Actor) -> Option<Flaw> {
        let transaction = actor.transaction();
        let commits = &self.committed[transaction];
        let is_right = match actor.answer {
            Some(Answer::Committed(_)) if self.setup.has_feed => {
                self.changed_by(transaction).all(|key| times_applied(key, transaction) == 1)
            }
            Some(Answer::Committed(_)) => !commits.is_empty(),
            Some(Answer::Refused(_)) => commits.is_empty(),
            Some(Answer::Failed(Applied::No)) => commits.iter().all(|(node, _)| *node != actor.node),
            Some(Answer::IdTaken) => false,
            Some(Answer::Failed(Applied::Maybe)) | None => true,
        };
        match actor.role {
            _ if !is_right => Some(Flaw::WrongAnswer),
            Role::Get => self.flaw_of_read(&actor.told),
            _ => None,
        }
    }

    /// Without a fault, all actors end, and leave no hold, and no ban that must stay.
    fn flaw_at_the_end(&self) -> Option<Flaw> {
        let open = || {
            self.actors
                .iter()
                .filter(|actor| !actor.is_idle_purge())
                .flat_map(|actor| &actor.requests)
                .filter(|request| request.result.is_none())
        };
        if self.faults > 0 || open().any(|request| !self.is_blocked(request)) {
            None
        } else if open().next().is_some() {
            Some(Flaw::Deadlock)
        } else if (0..2).any(|key| self.register(key).hold.is_some()) {
            Some(Flaw::HoldLeft)
        } else {
            let mut bans = (LEDGER..LEDGER + 2)
                .filter_map(|record| self.banning(record))
                .flat_map(|found| found.entry.bans);
            bans.any(|ban| !self.is_retired(&ban)).then_some(Flaw::BanLeft)
        }
    }
}

impl World for Cluster {
    type Flaw = Flaw;

    fn next(&self) -> Vec<Cluster> {
        let mut all = Vec::from_iter((LEDGER..LEDGER + 2).flat_map(|record| self.lifts(record)));
        if !self.setup.lifts_at_any_time && !all.is_empty() {
            return all;
        }
        // A purge that finds nothing to remove is the same as one that has not begun.
        let is_due = self.register(LEDGER).expires_at.is_some() || self.setup.broken == Some(Rule::BansStay);
        for (number, actor) in
            self.actors.iter().enumerate().filter(|(_, actor)| is_due || !actor.is_idle_purge())
        {
            for (at, request) in
                actor.requests.iter().enumerate().filter(|(_, request)| request.result.is_none())
            {
                if !self.is_blocked(request) {
                    all.push(
                        self.with(number, at, |next, request| request.result = Some(Some(next.run(request)))),
                    );
                }
                if self.faults < self.setup.faults
                    && request.command != Command::Read
                    && actor.role != Role::Purge
                {
                    all.push(self.with(number, at, Cluster::fail));
                    all.push(self.with(number, at, Cluster::repeat));
                }
            }
        }
        for at in 0..self.late.len() {
            let mut next = self.clone();
            let request = next.late.remove(at);
            next.run(&request);
            all.push(next);
        }
        all
    }

    fn flaw(&self) -> Option<Flaw> {
        self.flaw_of_commit
            .or_else(|| (0..2).find_map(|transaction| self.flaw_of_keys(transaction)))
            .or_else(|| self.actors.iter().find_map(|actor| self.flaw_of_actor(actor)))
            .or_else(|| self.flaw_of_read(&self.snapshot()?))
            .or_else(|| self.flaw_at_the_end())
    }
}
