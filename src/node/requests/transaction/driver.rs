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
use crate::machine::Machine as _;
use crate::node::consensus::Consensus;
use crate::node::consensus::holds::caused_by;
use crate::node::host::tasks::spawn_boxed;
use crate::node::store::disks::full_disks;
use crate::quorum::transaction::ledger::{Call, CallResult, Entry, Participant, State};
use crate::quorum::transaction::runner::{Answer, Effect, Event, HoldState, Plan, Runner};
use crate::ring::route::Route;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::hash;
use crate::types::ids::RequestId;
use crate::types::limits::{RETRY_DELAY, TIMEOUT_DEFAULT};
use crate::types::time::Mono;
use crate::version::cas::command::{CasWrite, Command, CommandResult, Mutation};
use crate::version::cas::holder::{AttemptId, Holder, Token};
use crate::version::cas::receipts::Outcome;

/// An action that was checked against the cluster map.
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
    match Box::pin(consensus.call(token, &Call::Read, deadline)).await? {
        CallResult::Found(None) => Err(Failure::early(cause)),
        CallResult::Found(Some(_)) | CallResult::Released => Ok(()),
    }
}

pub async fn run(
    consensus: &Arc<Consensus>,
    parts: Vec<Part>,
    request_id: Option<RequestId>,
    is_id_final: bool,
    deadline: Mono,
) -> Result<Decided, Failure> {
    let clock = &consensus.acceptor.clock;
    let mut order = Vec::from_iter(0..parts.len());
    order.sort_by_cached_key(|at| parts[*at].participant());
    let keys: Vec<Participant> = order.iter().map(|at| parts[*at].participant()).collect();
    // A backup must not make a transaction fail, so half of its time is kept for the work.
    let half = Duration::from_micros(deadline.micros_since(clock.mono()) / 2);
    consensus
        .acceptor
        .backups
        .await_pause(&keys, deadline.minus(half), &consensus.acceptor.metrics.transactions)
        .await;
    let began = clock.mono();
    let left = Duration::from_micros(deadline.micros_since(began));
    // The rest of the time is for the commit and the releases.
    let for_holds = left - left / 10;
    let entry = Entry {
        attempt: AttemptId(consensus.maps.env.random()),
        state: State::Open,
        fingerprint: fingerprint(&parts),
        is_named: request_id.is_some(),
        keys,
        runner: consensus.maps.me,
        began: clock.wall(),
        timeout: for_holds,
    };
    let token = Token(request_id.unwrap_or_else(|| consensus.random_id()).0.to_be_bytes());
    check_disks(consensus, &parts, token, deadline).await?;
    let machine = Runner::new(Plan { token, entry, began, is_id_final });
    let judged = vec![Judged::default(); parts.len()];
    let driver = Driver {
        consensus: consensus.clone(),
        token,
        parts,
        judged,
        order,
        deadline: began + for_holds,
        failure: None,
    };
    let (reply, answer) = oneshot::channel();
    spawn_boxed(driver.drive(machine, reply));
    match timeout(Duration::from_micros(deadline.micros_since(clock.mono())), answer).await {
        Ok(Ok(result)) => result,
        Ok(Err(_)) | Err(_) => Err(Failure::early(Cause::TooFewAcks).in_doubt()),
    }
}

impl Driver {
    fn now(&self) -> Mono {
        self.consensus.acceptor.clock.mono()
    }

    async fn drive(mut self, mut machine: Runner, reply: oneshot::Sender<Result<Decided, Failure>>) {
        let mut reply = Some(reply);
        let mut effects = Vec::new();
        let mut next = Some(Event::Start);
        while let Some(event) = next.take() {
            machine.checked_step(self.now(), event, &mut effects);
            for effect in effects.drain(..) {
                match effect {
                    Effect::Call(call) => next = Some(Event::Called(self.call(&call).await)),
                    Effect::Ask { positions, holder, waits } => {
                        let client = reply.as_mut().expect("no key is asked after the answer");
                        // Admission no longer counts a request whose client has gone, so it must not go on waiting.
                        let states = tokio::select! {
                            biased;
                            states = self.ask(positions.clone(), holder, waits) => states,
                            () = client.closed(), if waits => vec![HoldState::Failed(Applied::Maybe); positions.len()],
                        };
                        next = Some(Event::Asked(states));
                    }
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

    /// Keys stay held until the decision and the releases succeed, so these are tried again, also beyond the client's deadline.
    async fn call(&mut self, call: &Call) -> Option<CallResult> {
        let opens = matches!(call, Call::Swap(swap) if swap.entry.state == State::Open);
        let deadline = if opens { self.deadline } else { self.deadline.max(self.now() + TIMEOUT_DEFAULT) };
        let mut pause = RETRY_DELAY / 2;
        loop {
            match self.consensus.call(self.token, call, deadline).await {
                Ok(result) => return Some(result),
                Err(failure) => self.failure = Some(failure),
            }
            if opens || self.now() + pause >= deadline {
                return None;
            }
            sleep(pause).await;
            pause *= 2;
        }
    }

    async fn ask(&mut self, positions: Range<usize>, holder: Holder, waits: bool) -> Vec<HoldState> {
        let asked = &self.order[positions];
        let results = join_all(asked.iter().map(|at| self.hold(&self.parts[*at], holder, waits))).await;
        let mut states = Vec::with_capacity(asked.len());
        for (at, result) in asked.iter().zip(results) {
            states.push(match result {
                Ok(heard) => {
                    let outcome = self.judged[*at].heard.insert(heard).outcome;
                    outcome.map_or(HoldState::Failed(Applied::Maybe), HoldState::Judged)
                }
                // After a second sending, the failure is in doubt (rule 11).
                Err(Failure { cause: Cause::Conflict, applied: Applied::No, .. }) if !waits => {
                    HoldState::Wanted
                }
                Err(failure) => HoldState::Failed(self.failure.insert(failure).applied),
            });
        }
        states
    }

    async fn hold(
        &self,
        Part { route, action }: &Part,
        holder: Holder,
        waits: bool,
    ) -> Result<CommandResult, Failure> {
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
            attempt: self.consensus.new_attempt(),
        };
        let command = Command::Hold { write, holder, waits };
        Ok(self.consensus.run(route, &action.target.key, command, self.deadline).await?.result)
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
