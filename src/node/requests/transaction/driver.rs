//! Drives the runner of one transaction (`src/quorum/transaction/runner.rs`).
//!
//! It has a task of its own, because it must release its keys even if the client has gone away or the deadline has passed.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::api::transaction::Action;
use crate::machine::Machine;
use crate::node::consensus::Consensus;
use crate::node::consensus::holds::{caused_by, throttled};
use crate::node::host::tasks::spawn_boxed;
use crate::node::host::trace::Trace;
use crate::node::store::disks::full_disks;
use crate::quorum::transaction::ledger::{Call, CallResult, Entry, Participant, Recorded, State};
use crate::quorum::transaction::messages::{Answer, Effect, Event, HoldState, Plan};
use crate::quorum::transaction::runner::Runner;
use crate::ring::route::Route;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::hash;
use crate::types::ids::{IdReuse, RequestId};
use crate::types::limits::{RETRY_DELAY, TIMEOUT_DEFAULT, TRANSACTION_KEYS, TRANSACTION_WIDTH};
use crate::types::time::Mono;
use crate::version::cas::command::{CasWrite, Command, CommandResult, Mutation};
use crate::version::cas::holder::{AttemptId, Holder, Token};
use crate::version::cas::receipts::{Obstacle, Outcome};
use crate::version::cas::version::Register;

/// The last tenth of a request's time is kept for the commit and the releases. A hold or an amendment that came later would be
/// committed after the deadline, and the client would hear "may have been applied" instead of a definite failure.
/// So a Redis script that runs under holds must end before that tenth too.
const PARTS_OF_TIME: u32 = 10;

/// An action that was checked against the cluster map.
#[derive(Clone)]
pub struct Part {
    pub route: Route,
    pub action: Action,
}

#[derive(Clone, Default)]
pub struct Judged {
    pub outcome: Option<Outcome>,
    /// The last answer of the key to this runner. A repeat has none.
    pub heard: Option<CommandResult>,
}

pub struct Decided {
    pub is_applied: bool,
    /// In the order of the request.
    pub parts: Vec<Judged>,
}

/// How a driver gets the changes for the values that its holds have read (rule 14). Both lists are in the order of the request.
pub struct Amending {
    pub found: oneshot::Sender<Vec<Register>>,
    pub actions: oneshot::Receiver<Vec<Action>>,
}

/// How a client has named its request, if at all.
#[derive(Clone, Copy, Default)]
pub struct Naming {
    pub request_id: Option<RequestId>,
    pub id_reuse: IdReuse,
    pub is_first_of_sdk: bool,
}

struct Driver {
    consensus: Arc<Consensus>,
    token: Token,
    /// This and `judged` are in the order of the request.
    parts: Vec<Part>,
    judged: Vec<Judged>,
    /// For each of the machine's sorted keys, its position in the request.
    order: Vec<usize>,
    /// No hold is taken after this time.
    deadline: Mono,
    /// A failure that the ledger could still turn into the answer of an earlier attempt is told by this time.
    last_look: Mono,
    fingerprint: [u8; 16],
    amending: Option<Amending>,
    /// The reason that the client is told if the transaction fails.
    failure: Option<Failure>,
}

impl Part {
    fn lack_of_room(&self, consensus: &Consensus) -> Option<Cause> {
        self.action.mutation.room()?;
        let full = consensus.full_replicas(&self.route)?;
        Some(full_disks(&self.route.map, &full))
    }

    fn participant(&self) -> Participant {
        Participant { keyspace: self.route.keyspace.id, key: self.action.target.key.clone() }
    }
}

/// Like that of a single write, it leaves out the time to live, which a retry may compute anew.
fn fingerprint(parts: &[Part]) -> [u8; 16] {
    let mut hasher = hash::Hasher::new();
    for Part { route, action } in parts {
        let fields = (route.keyspace.id, &action.target.key, &action.mutation, &action.condition);
        hasher = postcard::to_io(&fields, hasher).expect("a hasher takes any bytes");
    }
    hasher.finish()
}

/// Refuses a new transaction whose values have no room. Its record would take from the reserve that those with only deletes need.
async fn check_disks(
    consensus: &Arc<Consensus>,
    parts: &[Part],
    token: Token,
    deadline: Mono,
) -> Result<(), Failure> {
    let Some(cause) = parts.iter().find_map(|part| part.lack_of_room(consensus)) else { return Ok(()) };
    // A repeat must still get its first answer.
    match Box::pin(consensus.call(token, &Call::Read, &mut false, deadline)).await? {
        CallResult::Found(None) => Err(Failure::early(cause)),
        CallResult::Found(Some(_)) | CallResult::Released => Ok(()),
    }
}

/// Whether a transaction with this request id has committed, so that a repeat adds nothing.
pub async fn is_committed(
    consensus: &Arc<Consensus>,
    id: RequestId,
    deadline: Mono,
) -> Result<bool, Failure> {
    consensus.map_with_ledger(deadline).await?;
    match consensus.call(Token(id.0.to_be_bytes()), &Call::Read, &mut false, deadline).await? {
        CallResult::Found(Some(recorded)) => Ok(matches!(recorded.entry.state, State::Committed(_))),
        CallResult::Found(None) | CallResult::Released => Ok(false),
    }
}

/// Whether nothing was applied because the token has the record of another transaction.
pub fn is_id_taken(failure: &Failure) -> bool {
    matches!(&failure.cause, Cause::Invalid(invalid) if invalid.field == "request_id")
}

pub async fn run(
    consensus: &Arc<Consensus>,
    parts: Vec<Part>,
    Naming { request_id, id_reuse, is_first_of_sdk }: Naming,
    amending: Option<Amending>,
    deadline: Mono,
) -> Result<Decided, Failure> {
    let clock = &consensus.acceptor.clock;
    let mut order = Vec::from_iter(0..parts.len());
    order.sort_by_cached_key(|at| parts[*at].participant());
    let keys: Vec<Participant> = order.iter().map(|at| parts[*at].participant()).collect();
    // A backup looks for holds only if there is a ledger, and the jobs that end them need one too.
    let map = consensus.map_with_ledger(deadline).await?;
    // A backup must not make a transaction fail, so half of its time is kept for the work.
    let half = Duration::from_micros(deadline.micros_since(clock.mono()) / 2);
    consensus
        .acceptor
        .backups
        .await_pause(&keys, deadline.minus(half), &consensus.acceptor.metrics.transactions)
        .await;
    let began = clock.mono();
    let left = Duration::from_micros(deadline.micros_since(began));
    let for_commit = left / PARTS_OF_TIME;
    let for_holds = left - for_commit;
    let entry = Entry {
        attempt: AttemptId::first(consensus.maps.env.random()),
        state: State::Open,
        fingerprint: fingerprint(&parts),
        is_named: request_id.is_some() && !is_first_of_sdk,
        keys,
        runner: consensus.maps.me,
        began: clock.wall(),
        timeout: for_holds,
        commit_stamp: None,
        bans: Vec::new(),
    };
    let token = Token(request_id.unwrap_or_else(|| consensus.random_id()).0.to_be_bytes());
    check_disks(consensus, &parts, token, deadline).await?;
    let is_large = parts.len() > TRANSACTION_KEYS;
    let plan = Plan {
        token,
        began,
        process: consensus.links.process(),
        id_reuse,
        awaits_releases: parts.iter().any(|part| map.modes.feeds.contains_key(&part.route.keyspace.id)),
        is_amended: amending.is_some(),
        entry,
    };
    let driver = Driver {
        consensus: consensus.clone(),
        token,
        judged: vec![Judged::default(); parts.len()],
        parts,
        order,
        deadline: began + for_holds,
        last_look: deadline.minus(for_commit / 2),
        fingerprint: plan.entry.fingerprint,
        amending,
        failure: None,
    };
    let (reply, answer) = oneshot::channel();
    let (running, ended) = oneshot::channel();
    spawn_boxed(Trace::current().follow(Box::pin(driver.drive(Runner::new(plan), reply, running))));
    let time_left = || Duration::from_micros(deadline.micros_since(clock.mono()));
    let Ok(Ok(result)) = timeout(time_left(), answer).await else {
        return Err(Failure::early(Cause::TooFewAcks).in_doubt());
    };
    // Otherwise the client could send faster than keys are released, and its next request would meet all these holds.
    // The answer is true whatever becomes of the releases.
    if is_large {
        let _ = timeout(time_left(), ended).await;
    }
    result
}

impl Driver {
    fn now(&self) -> Mono {
        self.consensus.acceptor.clock.mono()
    }

    /// `_running` is dropped after the last release.
    async fn drive(
        mut self,
        mut machine: Runner,
        reply: oneshot::Sender<Result<Decided, Failure>>,
        _running: oneshot::Sender<()>,
    ) {
        let mut reply = Some(reply);
        let mut effects = Vec::new();
        let mut next = Some(Event::Start);
        while let Some(event) = next.take() {
            machine.checked_step(self.now(), event, &mut effects);
            for effect in std::mem::take(&mut effects) {
                match effect {
                    Effect::Call(call) => {
                        let (result, is_in_doubt) = self.call(&call).await;
                        if is_in_doubt {
                            machine.checked_step(self.now(), Event::Doubt, &mut effects);
                        }
                        next = Some(Event::Called(result));
                    }
                    Effect::Ask { positions, holder, waits } => {
                        self.consensus.attempts.lock().begin(holder);
                        let client = reply.as_mut().expect("no key is asked after the answer");
                        // Admission no longer counts a request whose client has gone, so it must not go on waiting.
                        let states = tokio::select! {
                            biased;
                            states = self.ask(positions.clone(), holder, waits) => states,
                            () = client.closed(), if waits => vec![HoldState::Failed(Applied::Maybe); positions.len()],
                        };
                        next = Some(Event::Asked(states));
                    }
                    Effect::Amend(holder) => next = Some(Event::Asked(Box::pin(self.amend(holder)).await)),
                    Effect::Retire(holder) => self.consensus.attempts.lock().retire(holder),
                    Effect::Answer(answer) => {
                        // This fails if the client has gone away.
                        let _ = reply.take().expect("a runner answers once").send(self.result(answer));
                        // Admission no longer counts the values.
                        self.parts.clear();
                    }
                }
            }
        }
    }

    /// Keys stay held until a decision in doubt and the releases succeed, so these are tried again, also beyond the client's deadline.
    /// Also returns whether the call may still take effect.
    async fn call(&mut self, call: &Call) -> (Option<CallResult>, bool) {
        let deadline = match call {
            Call::Read => self.last_look,
            Call::Swap(_) | Call::Release(..) => self.deadline.max(self.now() + TIMEOUT_DEFAULT),
        };
        let mut is_in_doubt = false;
        let mut pause = RETRY_DELAY / 2;
        loop {
            let mut is_this_in_doubt = false;
            let result = self.consensus.call(self.token, call, &mut is_this_in_doubt, deadline).await;
            is_in_doubt |= is_this_in_doubt;
            match result {
                Ok(CallResult::Found(Some(Recorded { entry, stamp }))) => {
                    let seen = self.as_seen(entry, deadline).await;
                    let found = seen.map(|entry| CallResult::Found(Some(Recorded { entry, stamp })));
                    return (found.map_err(|failure| self.failure = Some(failure)).ok(), is_in_doubt);
                }
                Ok(result) => return (Some(result), is_in_doubt),
                // What has made the runner give up is the better reason.
                Err(failure) if *call == Call::Read => _ = self.failure.get_or_insert(failure),
                Err(failure) => self.failure = Some(failure),
            }
            if !call.is_retried(is_in_doubt) || self.now() + pause >= deadline {
                return (None, is_in_doubt);
            }
            sleep(pause).await;
            pause *= 2;
        }
    }

    /// See [`Entry::seen_by`]. A kept keyspace can still be restored, so it gets the writes of a commit that no longer counts.
    async fn as_seen(&self, entry: Entry, deadline: Mono) -> Result<Entry, Failure> {
        let map = self.consensus.maps.current();
        let seen = entry.clone().seen_by(self.fingerprint, |keyspace| map.is_gone_for_clients(keyspace));
        if seen != entry
            && let Some((keys, release)) = entry.unreleased(self.token)
        {
            self.consensus.call(self.token, &Call::Release(keys, release), &mut false, deadline).await?;
        }
        Ok(seen)
    }

    async fn ask(&mut self, positions: Range<usize>, holder: Holder, waits: bool) -> Vec<HoldState> {
        let asked = self.order[positions].to_vec();
        let results = join_all(asked.iter().map(|at| self.hold(&self.parts[*at], holder, waits))).await;
        asked.into_iter().zip(results).map(|(at, result)| self.hear(at, result)).collect()
    }

    fn hear(&mut self, at: usize, result: Result<(CommandResult, bool), Failure>) -> HoldState {
        match result {
            Ok((heard, was_sent_twice)) => {
                let state = HoldState::of(&heard, was_sent_twice);
                self.judged[at].heard = heard.outcome.is_ok().then_some(heard);
                state
            }
            Err(failure) => HoldState::Failed(self.failure.insert(failure).applied),
        }
    }

    /// Hands out the values, and replaces the holds of those keys that are to change. Returns the states of all keys.
    async fn amend(&mut self, holder: Holder) -> Vec<HoldState> {
        let Amending { found, actions } = self.amending.take().expect("a runner amends once");
        let heard: Vec<CommandResult> =
            self.judged.iter_mut().filter_map(|judged| judged.heard.take()).collect();
        let mut states: Vec<HoldState> = heard.iter().map(|heard| HoldState::of(heard, false)).collect();
        // If the client has gone away, no actions come either.
        let _ = found.send(heard.into_iter().map(|heard| Register { hold: None, ..heard.found }).collect());
        let left = Duration::from_micros(self.deadline.micros_since(self.now()));
        let Ok(Ok(actions)) = timeout(left, actions).await else {
            return vec![HoldState::Failed(Applied::No); self.parts.len()];
        };
        self.parts.iter_mut().zip(actions).for_each(|(part, action)| part.action = action);
        let changed =
            Vec::from_iter((0..self.parts.len()).filter(|at| !self.parts[*at].action.mutation.is_check()));
        for some in changed.chunks(TRANSACTION_WIDTH) {
            let results = join_all(some.iter().map(|at| self.hold(&self.parts[*at], holder, false))).await;
            for (at, result) in some.iter().zip(results) {
                // An amendment can't wait, so this ends the attempt.
                if matches!(&result, Ok((CommandResult { outcome: Err(Obstacle::OutboxFull(_)), .. }, _))) {
                    self.consensus.acceptor.metrics.history.throttled_writes.inc();
                    self.failure = Some(throttled());
                }
                states[*at] = self.hear(*at, result);
            }
        }
        self.order.iter().map(|at| states[*at]).collect()
    }

    /// Also returns whether the hold was sent more than once, if it has met another holder or a full outbox.
    async fn hold(
        &self,
        Part { route, action }: &Part,
        holder: Holder,
        waits: bool,
    ) -> Result<(CommandResult, bool), Failure> {
        // A head start keeps the value. Without a copy, it would keep the whole request in memory.
        let mutation = match &action.mutation {
            Mutation::Put(value) => Mutation::Put(Bytes::copy_from_slice(value)),
            Mutation::Update(value) => Mutation::Update(Bytes::copy_from_slice(value)),
            other => other.clone(),
        };
        let write = CasWrite {
            mutation,
            condition: action.condition.clone(),
            ttl_ms: action.ttl_ms.or(route.keyspace.ttl_ms),
            attempt: self.consensus.new_attempt(self.deadline),
        };
        let command = Command::Hold { write, holder, waits };
        let key = &action.target.key;
        let mut was_sent_twice = false;
        let decision = if waits {
            Box::pin(self.consensus.run(route, key, command, self.deadline)).await
        } else {
            self.consensus.dispatch(route, key, &command, &mut was_sent_twice, self.deadline).await
        };
        Ok((decision?.result, was_sent_twice))
    }

    fn result(&mut self, answer: Answer) -> Result<Decided, Failure> {
        let (is_applied, outcomes) = match answer {
            Answer::Committed(outcomes) => (true, outcomes),
            Answer::Refused(outcomes) => (false, outcomes),
            Answer::IdTaken => {
                return Err(Invalid::new("request_id", "was used for another transaction").into());
            }
            Answer::Failed(applied) => {
                let unexplained = if applied == Applied::No { Cause::Conflict } else { Cause::TooFewAcks };
                return Err(caused_by(self.failure.take().unwrap_or(Failure::early(unexplained)), applied));
            }
        };
        let mut parts = std::mem::take(&mut self.judged);
        for (at, outcome) in self.order.iter().zip(outcomes) {
            parts[*at].outcome = outcome;
        }
        Ok(Decided { is_applied, parts })
    }
}
