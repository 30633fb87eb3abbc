//! Turns the effects of the machines into commands, as the drivers of a node do.

use std::time::Duration;

use quoral::machine::Machine as _;
use quoral::quorum::transaction::bans::{Ban, OwnAttempts};
use quoral::quorum::transaction::finisher::{self, Ending, Finisher, Goal, MetHold};
use quoral::quorum::transaction::hold_in_the_way;
use quoral::quorum::transaction::ledger::{Call, CallResult, Entry, Participant, State, Swap};
use quoral::quorum::transaction::messages::{Answer, Effect, Event, HoldState, Plan};
use quoral::quorum::transaction::runner::Runner;
use quoral::types::error::Applied;
use quoral::types::ids::{IdReuse, KeyspaceId, NodeId, Nonce, RequestId};
use quoral::types::key::Key;
use quoral::types::time::{Mono, WallMs};
use quoral::version::cas::command::{
    Addition, CasWrite, Command, CommandResult, Mutation, Precondition, number_in,
};
use quoral::version::cas::holder::{AttemptId, Holder, Release, Token};
use quoral::version::cas::receipts::{Attempt, Obstacle, Outcome};
use quoral::version::cas::version::Register;
use quoral::version::hlc::Stamp;

use super::{Check, Role, Rule, Setup};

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
    attempts: OwnAttempts,
    finisher: Option<(Finisher, Holder)>,
    /// The call to which the requests belong.
    call: Option<Call>,
    pub requests: Vec<Request>,
    sent: u64,
    /// Amendments that nobody awaits. The world takes them as late requests.
    pub forsaken: Vec<Request>,
    /// What its reads have found last. A purge has the record first.
    seen: Vec<Register>,
    pub answer: Option<Answer>,
    /// The results of its gets. That of a snapshot has one for each pass.
    pub told: Vec<Register>,
}

impl Request {
    fn was_sent_twice(&self) -> bool {
        self.command.write().is_some_and(|write| !write.attempt.is_first)
    }
}

impl Check {
    pub fn condition(self) -> Precondition {
        match self {
            Check::Absent | Check::Creates => Precondition::Absent,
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
    pub fn new(setup: Setup, role: Role, node: NodeId) -> Actor {
        let (runner, finisher, call, requests, sent, forsaken, seen, answer, told) = Default::default();
        let attempts = OwnAttempts::new(Nonce(0));
        let mut actor = Actor {
            role,
            node,
            setup,
            runner,
            attempts,
            finisher,
            call,
            requests,
            sent,
            forsaken,
            seen,
            answer,
            told,
        };
        match role {
            Role::Transact | Role::Rival | Role::Script => {
                actor.runner = Some(Runner::new(actor.plan()));
                actor.step_runner(Event::Start);
            }
            Role::Job => actor.finish(Holder::named(actor.token(), AttemptId(0)), Goal::All(Duration::MAX)),
            Role::Purge => actor.send(LEDGER, Command::Read),
            Role::Write | Role::Get | Role::Snapshot(_) => actor.ask_key(),
        }
        actor
    }

    /// What a runner below level 14 has done for the first transaction before it died, in order: it has opened
    /// the record, taken both holds, committed, and released the first key.
    pub fn steps_of_dead_runner(setup: Setup, opened: Stamp) -> Vec<Request> {
        let mut dead = Actor::new(setup, Role::Transact, NodeId(9));
        dead.requests.clear();
        let entry = dead.plan().entry;
        let holder = Holder::named(dead.token(), entry.attempt);
        let committed = Entry { state: State::Committed(vec![None; 2]), ..entry.clone() };
        let release = committed.release(dead.token());
        dead.call(dead.token(), Call::Swap(Swap { replaces: None, entry }));
        dead.hold(0, holder, false);
        dead.hold(1, holder, false);
        dead.call(dead.token(), Call::Swap(Swap { replaces: Some(opened), entry: committed }));
        dead.send(0, Command::Release(release));
        dead.requests
    }

    /// The number of its transaction.
    pub fn transaction(&self) -> usize {
        usize::from(self.role == Role::Rival)
    }

    fn token(&self) -> Token {
        Token([self.transaction() as u8; 16])
    }

    pub fn is_idle_purge(&self) -> bool {
        self.role == Role::Purge && self.seen.is_empty()
    }

    /// What its node says about a ban of one of its attempts.
    pub fn is_retired(&self, ban: &Ban) -> bool {
        self.attempts.is_retired(ban)
            || self.breaks(Rule::LiftAsksRunner)
            || (self.breaks(Rule::DoubtKeepsBan) && self.requests.is_empty())
    }

    fn breaks(&self, rule: Rule) -> bool {
        self.setup.broken == Some(rule)
    }

    fn plan(&self) -> Plan {
        let entry = Entry {
            attempt: AttemptId(100 * self.node.0),
            state: State::Open,
            fingerprint: [0; 16],
            // Without a repeat, the record is deleted as early as it can be. One of two runners stays named, or neither would repeat the other.
            is_named: (self.setup.roles.starts_with(&[Role::Transact; 2]) || self.setup.left_steps > 0)
                && !(self.breaks(Rule::RefusalAsksLedger) && self.node == NodeId(1)),
            keys: vec![participant(0), participant(1)],
            runner: self.node,
            began: WallMs(0),
            timeout: Duration::from_secs(1),
            commit_stamp: None,
            bans: Vec::new(),
        };
        Plan {
            token: self.token(),
            entry,
            began: Mono(0),
            process: Nonce(0),
            id_reuse: if self.setup.is_id_final && !self.breaks(Rule::RefusalIsRecorded) {
                IdReuse::Never
            } else {
                IdReuse::ByOtherRequest
            },
            awaits_releases: self.setup.has_feed && !self.breaks(Rule::FeedAwaitsReleases),
            is_amended: self.role == Role::Script,
        }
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

    /// The key that it reads or writes, unless it runs a transaction.
    fn key(&self) -> usize {
        if let Role::Snapshot(key) = self.role { key } else { 0 }
    }

    pub fn is_reader(&self) -> bool {
        matches!(self.role, Role::Get | Role::Snapshot(_))
    }

    pub fn is_between_passes(&self) -> bool {
        matches!(self.role, Role::Snapshot(_))
            && self.told.len() == 1
            && self.seen.is_empty()
            && self.requests.is_empty()
    }

    pub fn ask_key(&mut self) {
        match self.role {
            Role::Write => {
                let write = self.write(add(100), None);
                self.send(0, Command::Write(write));
            }
            _ => self.send(self.key(), Command::Read),
        }
    }

    fn call(&mut self, token: Token, call: Call) {
        let ledger = LEDGER + usize::from(token.0[0]);
        match &call {
            Call::Read => self.send(ledger, Command::Read),
            Call::Swap(swap) => {
                let mut write = swap.write(self.attempt());
                if self.breaks(Rule::DecisionIsConditional) && self.runner.is_some() {
                    write.condition = None;
                }
                self.send(ledger, Command::Write(write));
            }
            Call::Release(keys, release) => {
                for held in keys {
                    self.send(held.key.partition_key()[0].into(), Command::Release(*release));
                }
                if self.breaks(Rule::RecordOutlivesHolds) {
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
                    self.attempts.begin(holder);
                    positions.for_each(|key| self.hold(key, holder, waits))
                }
                Effect::Retire(holder) => self.attempts.retire(holder),
                Effect::Amend(holder) => self.amend(holder),
            }
        }
    }

    /// Unlike those of a node, these amendments have no condition. So only the holds protect them.
    fn amend(&mut self, holder: Holder) {
        let seen = std::mem::take(&mut self.seen);
        for (key, found) in seen[seen.len() - 2..].iter().enumerate() {
            let sum = number_in(found.value()).expect("a number") + 1;
            let write = self.write(Mutation::Put(sum.to_string().into()), None);
            self.send(key, Command::Hold { write, holder, waits: false });
        }
        if self.breaks(Rule::CommitAwaitsAmendments) {
            self.forsaken = std::mem::take(&mut self.requests);
            self.step_runner(Event::Asked(vec![
                HoldState::Judged(
                    Outcome::Applied { stamp: Stamp(9), sum: 0 },
                    Stamp(9)
                );
                2
            ]));
        }
    }

    fn hold(&mut self, key: usize, holder: Holder, waits: bool) {
        let write = match self.setup.check {
            _ if self.role == Role::Rival => self.write(add(10), None),
            _ if self.role == Role::Script => self.write(Mutation::Get, None),
            Some(Check::Creates) if key == 0 => self.write(add(1), Some(Precondition::Absent)),
            Some(check) if key == 0 => self.write(Mutation::Check, Some(check.condition())),
            _ => self.write(add(1), None),
        };
        if self.breaks(Rule::CheckHolds) && write.mutation == Mutation::Check {
            return self.send(key, Command::Write(write));
        }
        self.send(
            key,
            Command::Hold { write, holder, waits: waits || self.breaks(Rule::KeysAreAwaitedInOrder) },
        );
    }

    fn finish(&mut self, holder: Holder, goal: Goal) {
        self.finisher = Some((Finisher::new(holder.token, goal), holder));
        self.call(holder.token, Call::Read);
    }

    fn step_finisher(&mut self, result: CallResult) {
        let mut effects = Vec::new();
        let (finisher, holder) = self.finisher.as_mut().expect("a finisher");
        let holder = *holder;
        finisher.checked_step(Mono(0), result, &mut effects);
        match effects.remove(0) {
            finisher::Effect::Call(Call::Swap(swap)) if self.skips_ban(&swap.entry) => {
                self.call(holder.token, Call::Release(vec![participant(0)], Release::dropping(holder)));
            }
            finisher::Effect::Call(call) => self.call(holder.token, call),
            finisher::Effect::End(_) if self.role == Role::Job => {}
            finisher::Effect::End(Ending::Uncommitted) if self.breaks(Rule::ReadIsRepeated) => {
                self.told = self.seen.clone()
            }
            // A write that tried for ever could abort one attempt after the other.
            finisher::Effect::End(_) if self.sent > 2 => {}
            finisher::Effect::End(_) => self.ask_key(),
        }
    }

    fn skips_ban(&self, banning: &Entry) -> bool {
        self.breaks(Rule::BanBeforeDrop)
            || (self.breaks(Rule::BanBesideDecision) && banning.decides(banning.attempt))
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
            let is_in_doubt = result.is_none() || requests.iter().any(Request::was_sent_twice);
            if self.runner.is_some() && is_in_doubt && !self.breaks(Rule::DoubtNeedsBan) {
                self.step_runner(Event::Doubt);
            }
            match result {
                _ if self.runner.is_some() => self.step_runner(Event::Called(result)),
                Some(result) => self.step_finisher(result),
                None => {}
            }
        } else if self.runner.is_some() {
            if self.role == Role::Script {
                self.seen.extend(all.into_iter().flatten().map(|result| result.found));
            }
            let states = requests.into_iter().map(|request| self.hold_state(request)).collect();
            self.step_runner(Event::Asked(states));
        } else if let Some(all) = all {
            if self.role == Role::Purge { self.purge(&all) } else { self.hear_keys(&all) }
        }
    }

    fn hold_state(&self, request: Request) -> HoldState {
        let was_sent_twice = request.was_sent_twice();
        let Some(mut result) = request.result.flatten() else { return HoldState::Failed(Applied::Maybe) };
        if self.breaks(Rule::HoldsTellStamps) {
            result.found.stamp = Stamp::default();
        }
        HoldState::of(&result, was_sent_twice)
    }

    /// Reads the record, then its keys, and removes it if it has not changed and no key has its hold.
    fn purge(&mut self, results: &[CommandResult]) {
        let is_first_read = self.seen.is_empty();
        self.seen.extend(results.iter().map(|result| result.found.clone()));
        let record = &self.seen[0];
        let Some(entry) = record.value().and_then(|value| Entry::decode(value)) else { return };
        if self.sent > 0 || (record.expires_at.is_none() && !self.breaks(Rule::BansStay)) {
            return;
        }
        let stamp = record.stamp;
        match entry.unreleased(self.token()).filter(|_| !self.breaks(Rule::PurgeReadsKeys)) {
            Some(_) if is_first_read => (0..2).for_each(|key| self.send(key, Command::Read)),
            Some((_, release))
                if self.seen.iter().filter_map(Register::holder).any(|one| one.is(&release.holder)) => {}
            Some(_) | None => {
                let delete = self.write(Mutation::Delete, Some(Precondition::Stamp(stamp)));
                self.send(LEDGER, Command::Write(delete));
            }
        }
    }

    fn hear_keys(&mut self, results: &[CommandResult]) {
        let earlier =
            std::mem::replace(&mut self.seen, results.iter().map(|result| result.found.clone()).collect());
        let has_asked =
            !earlier.is_empty() || self.breaks(Rule::ReadAsksLedger) || self.breaks(Rule::SnapshotAsksLedger);
        let holder = match results[0].outcome {
            Err(Obstacle::Held(holder)) => Some(holder),
            _ => hold_in_the_way(&self.seen[0], has_asked, WallMs(0)).map(|hold| hold.holder),
        };
        if let Some(holder) = holder {
            let met = MetHold {
                key: participant(self.key() as u8),
                holder,
                may_abort: !self.is_reader(),
                now: WallMs(60_000),
                away: Default::default(),
            };
            self.finish(holder, Goal::Key(met));
        } else if self.is_reader() {
            // A node removes the hold from what it tells.
            let found = self.seen.drain(..).map(|found| Register { hold: None, ..found });
            self.told.extend(found);
        }
    }
}
