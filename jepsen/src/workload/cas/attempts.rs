//! Sends a write to a `cas` key until its outcome is known, and sometimes once more. All attempts have the same request id.
//!
//! 1. The attempts up to the first answer are one operation of the history. It fails only if each of them surely had no effect.
//! 2. A first attempt whose condition fails leaves no receipt, so another attempt may still take effect. Such an answer is not
//!    believed beside a hedge, and such a write is not repeated.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quoral_client::proto::{ConditionalResponse, precondition::Kind};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::memory::Answered;
use super::reads::see;
use crate::client::cas::{CasRequest, Mutation};
use crate::client::{Answer, Params};
use crate::edn::Edn;
use crate::workload::worker::{Worker, number};

/// No attempt is sent later than this after the first one, because a purge may then have made the key forget the id.
const AGAIN_WITHIN: Duration = Duration::from_secs(6);
const PAUSE: Duration = Duration::from_millis(100);
/// One of so many keys gets hedges, and ids without a time. Their receipts keep a tombstone from its purge for ten minutes.
const PINNED_EVERY: u64 = 5;

/// The suite's own wall clock, which no nemesis moves.
pub fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

/// What the attempts of one write have got.
#[derive(Default)]
struct Attempts {
    count: u64,
    answers: Vec<ConditionalResponse>,
    doubt: Option<String>,
    refusal: String,
}

impl Attempts {
    fn note(&mut self, answer: Answer<ConditionalResponse>) {
        self.count += 1;
        match answer {
            Answer::Ok(answer) => self.answers.push(answer),
            Answer::Info(why) => self.doubt = Some(why),
            Answer::Fail(why) => self.refusal = why,
        }
    }
}

fn other_node(worker: &mut Worker) -> usize {
    let mut others = worker.nodes();
    others.retain(|node| *node != worker.node);
    others.choose(&mut worker.rng).copied().unwrap_or(worker.node)
}

async fn send(worker: &mut Worker, request: &CasRequest, is_first: bool, is_hedged: bool) -> Attempts {
    let began = Instant::now();
    let other = other_node(worker);
    let mut attempts = Attempts::default();
    let first = worker.client.attempt(worker.node, request, is_first);
    if is_hedged {
        let (first, hedge) = tokio::join!(first, worker.client.attempt(other, request, false));
        attempts.note(first);
        attempts.answers.retain(|answer| answer.applied || !is_first);
        attempts.note(hedge);
    } else {
        attempts.note(first.await);
    }
    while attempts.answers.is_empty() && attempts.doubt.is_some() && began.elapsed() < AGAIN_WITHIN {
        worker.node = other_node(worker);
        attempts.note(worker.client.attempt(worker.node, request, false).await);
        if attempts.answers.is_empty() {
            tokio::time::sleep(PAUSE).await;
        }
    }
    attempts
}

/// Makes a write and records it. Returns its stamp if it is known to be applied.
pub async fn write(
    worker: &mut Worker,
    key: u64,
    mutation: Mutation,
    condition: Option<Kind>,
    ttl: Option<Duration>,
) -> Option<u64> {
    let may_pin = key.is_multiple_of(PINNED_EVERY);
    let is_timed = !(may_pin && worker.rng.random_bool(0.2));
    let is_hedged = may_pin && worker.rng.random_bool(0.3);
    let mut id: [u8; 16] = worker.rng.random();
    if is_timed {
        id[..8].copy_from_slice(&((0x51C5 << 48) | wall_ms()).to_be_bytes());
    }
    let request = CasRequest { params: Params { ttl, ..worker.params(key, None) }, mutation, condition, id };
    let (f, value) = operation(&request.mutation);
    worker.invoke(f, key, value.clone(), &fields_of(&request));
    let began = Instant::now();
    let Attempts { count, answers, doubt, refusal } = send(worker, &request, is_timed, is_hedged).await;
    let mut fields = vec![("attempts", Edn::from(count))];
    let Some(answer) = answers.first() else {
        worker.complete::<()>(f, key, value, &doubt.map_or(Answer::Fail(refusal), Answer::Info), &fields);
        return None;
    };
    fields.push(("applied", Edn::Bool(answer.applied)));
    fields.extend((answers.len() > 1).then(|| ("answers", Edn::vector(answers.iter().map(outcome)))));
    if answer.applied {
        fields.push(("stamp", Edn::from(answer.stamp)));
        fields.extend((f == "add").then_some(("sum", Edn::Int(answer.number))));
    } else if let Some(current) = &answer.current {
        fields.push(("found", see(worker, key, &current.value, current.stamp)));
        fields.push(("stamp", Edn::from(current.stamp)));
    }
    worker.complete(f, key, value, &Answer::Ok(()), &fields);
    let has_receipt = answer.applied || !is_timed || count > 1;
    if has_receipt && worker.cas.to_repeat.is_none() {
        worker.cas.to_repeat = Some(Answered { key, request, began, answer: outcome(answer) });
    }
    answer.applied.then_some(answer.stamp)
}

/// Sometimes sends an answered write again. Mostly that is some steps later, when others have written the key.
pub async fn repeat(worker: &mut Worker) {
    let due = worker.cas.to_repeat.take_if(|_| worker.rng.random_bool(0.2));
    let Some(write) = due.filter(|write| write.began.elapsed() < AGAIN_WITHIN) else { return };
    worker.node = other_node(worker);
    let (_, value) = operation(&write.request.mutation);
    worker.invoke("repeat", write.key, value.clone(), &[]);
    let answer = worker.client.attempt(worker.node, &write.request, false).await;
    let mut answers = vec![write.answer];
    if let Answer::Ok(again) = &answer {
        answers.push(outcome(again));
    }
    worker.complete("repeat", write.key, value, &answer, &[("answers", Edn::Vector(answers))]);
}

/// The part of an answer that must be the same for each attempt.
fn outcome(answer: &ConditionalResponse) -> Edn {
    match answer.applied {
        true => Edn::map([("stamp", Edn::from(answer.stamp)), ("sum", Edn::Int(answer.number))]),
        false => Edn::keyword("not-applied"),
    }
}

fn shown(value: &Bytes) -> Edn {
    number(value).map_or(Edn::Nil, Edn::from)
}

fn operation(mutation: &Mutation) -> (&'static str, Edn) {
    match mutation {
        Mutation::Put(value) => ("write", shown(value)),
        Mutation::Delete => ("delete", Edn::Nil),
        Mutation::Add { amount, .. } => ("add", Edn::Int(*amount)),
        Mutation::Touch => ("touch", Edn::Nil),
    }
}

fn fields_of(request: &CasRequest) -> Vec<(&'static str, Edn)> {
    let mut fields = Vec::from_iter(request.condition.as_ref().map(|condition| match condition {
        Kind::Absent(_) => ("if-absent", Edn::Bool(true)),
        Kind::Stamp(stamp) => ("if-stamp", Edn::from(*stamp)),
        Kind::Value(value) => ("if-value", shown(value)),
    }));
    fields.extend(request.params.ttl.map(|ttl| ("ttl-ms", Edn::from(ttl.as_millis() as u64))));
    if let Mutation::Add { min, max, .. } = request.mutation {
        fields.extend(min.map(|min| ("min", Edn::Int(min))));
        fields.extend(max.map(|max| ("max", Edn::Int(max))));
    }
    fields
}
