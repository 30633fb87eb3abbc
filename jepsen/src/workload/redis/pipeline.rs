//! Additions to a counter or a list, and reads of it, alone or in a pipeline.
//!
//! The commands of a pipeline are concurrent in the history, so no checker knows their order. The client checks it: both `INCR` and
//! `RPUSH` reply with a number, which must grow from one to the next.

use rand::RngExt as _;

use super::reads::outcome;
use crate::client::Answer;
use crate::client::redis::Reply;
use crate::edn::Edn;
use crate::workload::worker::Worker;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Growing {
    Counter,
    List,
}

impl Growing {
    pub fn read(self, name: &str) -> Vec<&[u8]> {
        match self {
            Growing::Counter => vec![b"GET", name.as_bytes()],
            Growing::List => vec![b"LRANGE", name.as_bytes(), b"0", b"-1"],
        }
    }

    fn add<'a>(self, name: &'a str, element: &'a str) -> Vec<&'a [u8]> {
        match self {
            Growing::Counter => vec![b"INCR", name.as_bytes()],
            Growing::List => vec![b"RPUSH", name.as_bytes(), element.as_bytes()],
        }
    }
}

pub async fn step(worker: &mut Worker, key: u64, growing: Growing) {
    let name = worker.params(key, None).key;
    let length = if worker.rng.random_bool(0.7) { 1 } else { worker.rng.random_range(2..=8) };
    // What each command adds, also as text. A read has `None`.
    let mut additions = Vec::new();
    for lane in 0..length {
        let added = if growing == Growing::Counter { 1 } else { worker.new_value() };
        let added = worker.rng.random_bool(0.75).then_some(added);
        let (f, value) = added.map_or(("read", Edn::Nil), |added| ("add", Edn::from(added)));
        worker.invoke_beside(lane, f, key, value, &[]);
        additions.push(added.map(|added| (added, added.to_string())));
    }
    let commands = Vec::from_iter(additions.iter().map(|addition| match addition {
        Some((_, text)) => growing.add(&name, text),
        None => growing.read(&name),
    }));
    let mut last = 0;
    for (lane, mut answer) in worker.redis(&commands).await.into_iter().enumerate() {
        let Some((added, _)) = additions[lane] else {
            let (value, answer) = outcome(answer);
            worker.complete_beside(lane, "read", key, value, &answer, &[]);
            continue;
        };
        let mut fields = Vec::new();
        match &answer {
            Answer::Ok(Reply::Int(sum)) if *sum > last => {
                last = *sum;
                fields.extend([("applied", Edn::Bool(true)), ("sum", Edn::Int(last))]);
            }
            Answer::Ok(reply) => {
                let what = format!("{reply:?} to an addition to {name}, after {last} in the same pipeline");
                answer = worker.client.servers.surprise(worker.node, &what);
            }
            Answer::Fail(_) | Answer::Info(_) => {}
        }
        worker.complete_beside(lane, "add", key, Edn::from(added), &answer, &fields);
    }
}
