//! Writes to a `siblings` keyspace, each with the context of what its client has seen.
//!
//! A value may disappear only if a write had seen it. An acknowledged write's context says which values it
//! replaced, and these must not come back.

use bytes::Bytes;
use rand::RngExt as _;

use super::keys::Keys;
use super::reads;
use super::settings::{Settings, Work, Workload};
use super::worker::{Memory, Worker, digits, number};
use crate::checker::{Causal, Checker, Convergence, NeverFromNowhere};
use crate::client::{Answer, Found};
use crate::edn::Edn;

/// `append`: writes with contexts, and reads.
pub struct Append;

/// A list of values for the history.
pub fn edn(values: &[u64]) -> Edn {
    Edn::vector(values.iter().copied())
}

/// Records the end of a read, and remembers what it returned for later writes.
pub fn record_read(worker: &mut Worker, key: u64, answer: &Answer<Found>, extra: &[(&str, Edn)]) {
    let mut value = Edn::Nil;
    if let Answer::Ok(found) = answer {
        let mut values: Vec<u64> =
            found.siblings.iter().map(|(value, _)| number(value).unwrap_or(0)).collect();
        values.sort_unstable();
        value = edn(&values);
        worker.memory.insert(key, Memory { context: found.context.clone(), seen: values });
    }
    worker.complete("read", key, value, answer, extra);
}

/// Writes a new value with the context in `memory`, and remembers the context of the answer.
pub async fn append(worker: &mut Worker, key: u64, memory: Memory) {
    let value = worker.new_value();
    worker.invoke("append", key, Edn::from(value), &[("covers", edn(&memory.seen))]);
    let answer = worker.put(key, None, digits(value), memory.context).await;
    if let Answer::Ok(wrote) = &answer {
        // The new context covers this value and those that it replaced. Only this value is still there.
        worker.memory.insert(key, Memory { context: wrote.context.clone(), seen: vec![value] });
    }
    worker.complete("append", key, Edn::from(value), &answer, &[]);
}

impl Workload for Append {
    fn settings(&self) -> Settings {
        Settings::siblings("append", "siblings: writes with causal contexts", Keys::new(6, 50, 300))
    }

    fn step<'a>(&'a self, worker: &'a mut Worker, key: u64) -> Work<'a, ()> {
        Box::pin(async move {
            let known = worker.memory.get(&key).cloned();
            match worker.rng.random_range(0..20) {
                0..8 => reads::read(worker, key, record_read).await,
                // Without a context: the value becomes a sibling of all others.
                8 => append(worker, key, Memory { context: Bytes::new(), seen: Vec::new() }).await,
                // With the last context that this client got, which may be old, or that of its own last
                // write.
                9..13 if known.is_some() => append(worker, key, known.unwrap_or_default()).await,
                _ => {
                    reads::read(worker, key, record_read).await;
                    let known = worker.memory.get(&key).cloned().unwrap_or_default();
                    append(worker, key, known).await;
                }
            }
        })
    }

    fn final_read<'a>(&'a self, worker: &'a mut Worker, key: u64, node: usize) -> Work<'a, bool> {
        Box::pin(reads::final_read(worker, key, node, record_read))
    }

    fn checkers(&self) -> Vec<Box<dyn Checker>> {
        vec![Box::new(Causal { monotonic: true }), Box::new(NeverFromNowhere), Box::new(Convergence)]
    }
}
