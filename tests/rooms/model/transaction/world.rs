//! The records, the steps that can come next, and what must hold after each.

use quoral::quorum::transaction::ledger::{Entry, State};
use quoral::quorum::transaction::runner::Answer;
use quoral::types::error::Applied;
use quoral::types::ids::{MapVersion, NodeId, Nonce};
use quoral::types::time::{ClockReading, Mono, WallMs, WallRange};
use quoral::version::cas::command::{Command, CommandResult, number_in};
use quoral::version::cas::draft::{Draft, Moment};
use quoral::version::cas::holder::AttemptId;
use quoral::version::cas::version::{BallotNumber, CasBallot, CasVersion, Register};
use quoral::version::hlc::Stamp;

use super::actor::{Actor, LEDGER, Request};
use super::{Flaw, Role, Setup};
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
    /// For each transaction, who has committed it.
    committed: [Option<(NodeId, AttemptId)>; 2],
    /// Whether the first transaction was committed when the get began.
    get_must_see: Option<bool>,
    is_condition_false: bool,
}

impl Start for Setup {
    type World = Cluster;

    fn start(self) -> Cluster {
        let actors = (0..self.roles.len()).map(|number| Shared::new(Actor::new(self, number))).collect();
        let (records, late, faults, committed, get_must_see, is_condition_false) = Default::default();
        Cluster { setup: self, records, actors, late, faults, committed, get_must_see, is_condition_false }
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
        let mut draft = Draft::new(self.records[*record].as_deref(), NOW);
        let result = draft.run(command, None);
        if !draft.is_changed() {
            return result;
        }
        self.records[*record] = Some(Shared::new(draft.finish(BALLOT)));
        if let Some(transaction) = record.checked_sub(LEDGER)
            && self.committed[transaction].is_none()
            && let Some(entry) = self.register(*record).value().and_then(|value| Entry::decode(value))
            && matches!(entry.state, State::Committed(_))
        {
            self.committed[transaction] = Some((entry.runner, entry.attempt));
            self.is_condition_false =
                self.setup.check.is_some_and(|check| !check.condition().holds(self.register(0)));
        }
        result
    }

    fn is_blocked(&self, request: &Request) -> bool {
        let other = self.register(request.record).holder();
        matches!(request.command, Command::Hold { waits: true, holder, .. } if other.is_some_and(|other| other != holder))
    }

    /// The state after something has happened to one request.
    fn with(&self, number: usize, at: usize, change: impl FnOnce(&mut Cluster, &mut Request)) -> Cluster {
        let mut next = self.clone();
        let mut actor = Actor::clone(&self.actors[number]);
        if actor.role == Role::Get {
            next.get_must_see.get_or_insert(self.committed[0].is_some());
        }
        change(&mut next, &mut actor.requests[at]);
        actor.go_on();
        next.actors[number] = Shared::new(actor);
        next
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
            write.attempt.id.0 += u128::from(self.setup.broken == Some(2)) << 64;
        }
    }

    /// The keys that a transaction changes.
    fn changed_by(&self, transaction: usize) -> impl Iterator<Item = &Register> {
        (usize::from(transaction == 0 && self.setup.check.is_some())..2).map(|key| self.register(key))
    }

    fn flaw_of_keys(&self, transaction: usize) -> Option<Flaw> {
        let attempt = self.committed[transaction].map(|(_, attempt)| attempt);
        self.changed_by(transaction).find_map(|key| match (times_applied(key, transaction), attempt) {
            (0, None) | (1, Some(_)) => None,
            (0, Some(_)) => (key.holder().map(|holder| holder.attempt) != attempt).then_some(Flaw::Lost),
            _ => Some(Flaw::Surplus),
        })
    }

    fn flaw_of_actor(&self, actor: &Actor) -> Option<Flaw> {
        let transaction = actor.transaction();
        let committer = self.committed[transaction].map(|(node, _)| node);
        let is_right = match actor.answer {
            Some(Answer::Committed(_)) => {
                self.changed_by(transaction).all(|key| times_applied(key, transaction) == 1)
            }
            Some(Answer::Refused(_)) => committer.is_none(),
            Some(Answer::Failed(Applied::No)) => committer != Some(actor.node),
            Some(Answer::IdTaken) => false,
            Some(Answer::Failed(Applied::Maybe)) | None => true,
        };
        match &actor.told[..] {
            _ if !is_right => Some(Flaw::WrongAnswer),
            [key] if self.get_must_see == Some(true) && times_applied(key, 0) == 0 => Some(Flaw::StaleRead),
            [first, second] if times_applied(first, 0) != times_applied(second, 0) => Some(Flaw::TornRead),
            _ => None,
        }
    }

    /// Without a fault, all actors end, and leave no hold.
    fn flaw_at_the_end(&self) -> Option<Flaw> {
        let open = || {
            self.actors.iter().flat_map(|actor| &actor.requests).filter(|request| request.result.is_none())
        };
        if self.faults > 0 || open().any(|request| !self.is_blocked(request)) {
            None
        } else if open().next().is_some() {
            Some(Flaw::Deadlock)
        } else {
            (0..2).any(|key| self.register(key).hold.is_some()).then_some(Flaw::HoldLeft)
        }
    }
}

impl World for Cluster {
    type Flaw = Flaw;

    fn next(&self) -> Vec<Cluster> {
        let mut all = Vec::new();
        for (number, actor) in self.actors.iter().enumerate() {
            for (at, request) in
                actor.requests.iter().enumerate().filter(|(_, request)| request.result.is_none())
            {
                if !self.is_blocked(request) {
                    all.push(
                        self.with(number, at, |next, request| request.result = Some(Some(next.run(request)))),
                    );
                }
                if self.faults < self.setup.faults && request.command != Command::Read {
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
        if self.is_condition_false {
            return Some(Flaw::FalseCondition);
        }
        (0..2)
            .find_map(|transaction| self.flaw_of_keys(transaction))
            .or_else(|| self.actors.iter().find_map(|actor| self.flaw_of_actor(actor)))
            .or_else(|| self.flaw_at_the_end())
    }
}
