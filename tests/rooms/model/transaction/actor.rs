//! Turns the effects of the machines into commands, as the drivers of a node do.

use std::time::Duration;

use quoral::machine::Machine as _;
use quoral::quorum::transaction::finisher::{self, Ending, Finisher, Goal, MetHold};
use quoral::quorum::transaction::is_snapshot;
use quoral::quorum::transaction::ledger::{Call, CallResult, Entry, Participant, State};
use quoral::quorum::transaction::runner::{Answer, Effect, Event, HoldState, Plan, Runner};
use quoral::types::error::Applied;
use quoral::types::ids::{KeyspaceId, NodeId, RequestId};
use quoral::types::key::Key;
use quoral::types::time::{Mono, WallMs};
use quoral::version::cas::command::{Addition, CasWrite, Command, CommandResult, Mutation, Precondition};
use quoral::version::cas::holder::{AttemptId, Holder, Token};
use quoral::version::cas::receipts::{Attempt, Obstacle};
use quoral::version::cas::version::Register;

use super::{Check, Role, Setup};

/// Records 0 and 1 are the keys. The ledger's records for the two transactions begin here.
pub const LEDGER: usize = 2;

#[derive(Clone, Hash)]
pub struct Request {
    pub record: usize,
    pub command: Command,
    /// `Some(None)` if it has failed.
    pub result: Option<Option<CommandResult>>,
}

#[derive(Clone, Hash)]
pub struct Actor {
    pub role: Role,
    pub node: NodeId,
    setup: Setup,
    runner: Option<Runner>,
    finisher: Option<(Finisher, Token)>,
    /// The call to which the requests belong.
    call: Option<Call>,
    pub requests: Vec<Request>,
    sent: u64,
    seen: Vec<Register>,
    pub answer: Option<Answer>,
    /// What a get or a snapshot has told its client.
    pub told: Vec<Register>,
}

impl Check {
    pub fn condition(self) -> Precondition {
        match self {
            Check::Absent => Precondition::Absent,
            Check::Written => Precondition::Value("100".into()),
        }
    }
}

fn participant(record: u8) -> Participant {
    Participant { keyspace: KeyspaceId(1), key: Key::new(vec![record], "").expect("a key") }
}

fn add(amount: i64) -> Mutation {
    Mutation::Add(Addition { amount, min: None, max: None })
}

impl Actor {
    pub fn new(setup: Setup, number: usize) -> Actor {
        let role = setup.roles[number];
        let node = NodeId(number as u64);
        let (runner, finisher, call, requests, sent, seen, answer, told) = Default::default();
        let mut actor =
            Actor { role, node, setup, runner, finisher, call, requests, sent, seen, answer, told };
        match role {
            Role::Transact | Role::Rival => {
                actor.runner = Some(Runner::new(actor.plan()));
                actor.step_runner(Event::Start);
            }
            Role::Job => actor.finish(actor.token(), Goal::All(Duration::MAX)),
            Role::Write | Role::Get | Role::Snapshot => actor.ask_key(),
        }
        actor
    }

    /// The number of its transaction.
    pub fn transaction(&self) -> usize {
        usize::from(self.role == Role::Rival)
    }

    fn token(&self) -> Token {
        Token([self.transaction() as u8; 16])
    }

    fn breaks(&self, rule: u8) -> bool {
        self.setup.broken == Some(rule)
    }

    fn plan(&self) -> Plan {
        let entry = Entry {
            attempt: AttemptId(100 * self.node.0),
            state: State::Open,
            fingerprint: [0; 16],
            // Without a repeat, the record is deleted as early as it can be.
            is_named: self.setup.roles.starts_with(&[Role::Transact; 2]),
            keys: vec![participant(0), participant(1)],
            runner: self.node,
            began: WallMs(0),
            timeout: Duration::from_secs(1),
        };
        Plan { token: self.token(), entry, began: Mono(0), is_id_final: !self.breaks(9) }
    }

    fn attempt(&mut self) -> Attempt {
        self.sent += 1;
        Attempt {
            id: RequestId((1_000 * self.node.0 + self.sent).into()),
            id_time: Some(WallMs(1)),
            is_first: true,
        }
    }

    fn write(&mut self, mutation: Mutation, condition: Option<Precondition>) -> CasWrite {
        CasWrite { mutation, condition, ttl_ms: None, attempt: self.attempt() }
    }

    fn send(&mut self, record: usize, command: Command) {
        self.requests.push(Request { record, command, result: None });
    }

    fn ask_key(&mut self) {
        match self.role {
            Role::Write => {
                let write = self.write(add(100), None);
                self.send(0, Command::Write(write));
            }
            Role::Snapshot => (0..2).for_each(|key| self.send(key, Command::Read)),
            _ => self.send(0, Command::Read),
        }
    }

    fn call(&mut self, token: Token, call: Call) {
        let ledger = LEDGER + usize::from(token.0[0]);
        match &call {
            Call::Read => self.send(ledger, Command::Read),
            Call::Swap(swap) => {
                let mut write = swap.write(self.attempt());
                if self.breaks(1) && swap.entry.state == State::Open {
                    write.mutation = Mutation::Check;
                }
                if self.breaks(1) || (self.breaks(4) && self.runner.is_some()) {
                    write.condition = None;
                }
                self.send(ledger, Command::Write(write));
            }
            Call::Release(keys, release) => {
                for held in keys {
                    self.send(held.key.partition_key()[0].into(), Command::Release(*release));
                }
                if self.breaks(5) {
                    self.answer = Some(Answer::Committed(Vec::new()));
                }
                if self.breaks(6) {
                    let expiry = self.write(Mutation::Delete, None);
                    self.send(ledger, Command::Write(expiry));
                }
            }
        }
        self.call = Some(call);
        self.go_on();
    }

    fn step_runner(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.runner.as_mut().expect("a runner").checked_step(Mono(0), event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Answer(answer) => self.answer = Some(answer),
                Effect::Call(call) => self.call(self.token(), call),
                Effect::Ask { positions, holder, waits } => {
                    positions.for_each(|key| self.hold(key, holder, waits))
                }
            }
        }
    }

    fn hold(&mut self, key: usize, holder: Holder, waits: bool) {
        let write = match self.setup.check {
            _ if self.role == Role::Rival => self.write(add(10), None),
            Some(check) if key == 0 => self.write(Mutation::Check, Some(check.condition())),
            _ => self.write(add(1), None),
        };
        if self.breaks(3) && write.mutation == Mutation::Check {
            return self.send(key, Command::Write(write));
        }
        self.send(key, Command::Hold { write, holder, waits: waits || self.breaks(10) });
    }

    fn finish(&mut self, token: Token, goal: Goal) {
        self.finisher = Some((Finisher::new(token, goal), token));
        self.call(token, Call::Read);
    }

    fn step_finisher(&mut self, result: CallResult) {
        let mut effects = Vec::new();
        let (finisher, token) = self.finisher.as_mut().expect("a finisher");
        let token = *token;
        finisher.checked_step(Mono(0), result, &mut effects);
        match effects.remove(0) {
            finisher::Effect::Call(call) => self.call(token, call),
            finisher::Effect::End(_) if self.role == Role::Job => {}
            finisher::Effect::End(Ending::Uncommitted) => self.told = self.seen.clone(),
            // A write that tried for ever could abort one attempt after the other.
            finisher::Effect::End(Ending::Done) if self.sent > 2 => {}
            finisher::Effect::End(Ending::Done) => self.ask_key(),
        }
    }

    /// Takes the next step, if all requests have ended.
    pub fn go_on(&mut self) {
        if self.requests.iter().any(|request| request.result.is_none()) {
            return;
        }
        let requests = std::mem::take(&mut self.requests);
        let all: Option<Vec<CommandResult>> =
            requests.iter().map(|request| request.result.clone().flatten()).collect();
        if let Some(call) = self.call.take() {
            let result = all.and_then(|all| match call {
                Call::Read => CallResult::of_read(&all[0].found),
                Call::Swap(swap) => swap.result(&all[0]),
                Call::Release(..) => Some(CallResult::Released),
            });
            match result {
                _ if self.runner.is_some() => self.step_runner(Event::Called(result)),
                Some(result) => self.step_finisher(result),
                None => {}
            }
        } else if self.runner.is_some() {
            let states = requests.into_iter().map(|request| self.hold_state(request)).collect();
            self.step_runner(Event::Asked(states));
        } else if let Some(all) = all {
            self.hear_keys(&all);
        }
    }

    fn hold_state(&self, request: Request) -> HoldState {
        let is_first = matches!(request.command, Command::Hold { write, .. } if write.attempt.is_first);
        match request.result.flatten().map(|result| result.outcome) {
            Some(Ok(outcome)) => HoldState::Judged(outcome),
            Some(Err(_)) if is_first || self.breaks(11) => HoldState::Wanted,
            Some(Err(_)) | None => HoldState::Failed(Applied::Maybe),
        }
    }

    fn hear_keys(&mut self, results: &[CommandResult]) {
        let earlier =
            std::mem::replace(&mut self.seen, results.iter().map(|result| result.found.clone()).collect());
        let holder = match results[0].outcome {
            Err(Obstacle::Held(holder)) => Some(holder),
            _ => self.seen[0]
                .holder()
                .filter(|holder| !self.breaks(7) && earlier.iter().all(|key| key.holder() == Some(*holder))),
        };
        match (self.role, holder) {
            (Role::Snapshot, _) if earlier.is_empty() => self.ask_key(),
            (Role::Snapshot, _) => {
                if is_snapshot(&earlier, &self.seen) || (self.breaks(8) && earlier == self.seen) {
                    self.told = earlier;
                }
            }
            (_, Some(Holder { token, attempt })) => {
                let is_read = self.role == Role::Get;
                self.finish(
                    token,
                    Goal::Key(MetHold {
                        key: participant(0),
                        attempt,
                        is_read,
                        now: WallMs(60_000),
                        away: Default::default(),
                    }),
                );
            }
            (Role::Get, None) => self.told = self.seen.clone(),
            (_, None) => {}
        }
    }
}
