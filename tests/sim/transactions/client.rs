//! Connects the clients of the fault suite to simulated nodes.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::task::JoinHandle;

use super::suite::operation::Operation;
use super::suite::request::{Call, Request};
use super::suite::sender::{Failure, Reply, Sender};
use crate::cas::client::Client;
use crate::cas::history::Answer;
use crate::clock::now_ms;

/// The scans of `tests/sim/cas` accept only numbers, so lists need another keyspace than theirs.
pub const KEYSPACE: &str = "groups";

#[derive(Default)]
pub struct History {
    /// Their times are simulated milliseconds.
    pub operations: Vec<Operation>,
    pub problems: Vec<String>,
    pub last_error: Option<String>,
    elements: i64,
}

pub struct Worker {
    pub client: Client,
    pub history: Rc<RefCell<History>>,
    pub rng: StdRng,
    pub nodes: Vec<usize>,
    /// When the present operation began.
    pub began_ms: u64,
}

pub async fn send(client: Client, node: usize, request: Request) -> Reply {
    let timeout_ms = client.timeout_ms;
    let sent = client.call(node, async |kv| {
        let call = Call { kv, envelope: tonic::Request::new(()), keyspace: KEYSPACE.into(), timeout_ms };
        Box::pin(call.send(request)).await
    });
    sent.await.map_err(|error| Failure {
        may_apply: matches!(error, Answer::Unknown(_)),
        why: format!("{error:?}"),
    })
}

impl Sender for Worker {
    fn rng(&mut self) -> &mut StdRng {
        &mut self.rng
    }

    fn key_name(&self, key: u64) -> Bytes {
        key.to_string().into()
    }

    fn new_element(&mut self) -> i64 {
        let mut history = self.history.borrow_mut();
        history.elements += 1;
        history.elements
    }

    fn attempt(&mut self, request: Request) -> JoinHandle<Reply> {
        let node = *self.nodes.choose(&mut self.rng).expect("a cluster has nodes");
        tokio::task::spawn_local(send(self.client.clone(), node, request))
    }

    fn begin(&mut self, _: &str, _: &Operation) {
        self.began_ms = now_ms();
    }

    fn end(&mut self, name: &str, operation: Operation, error: Option<String>) {
        let operation = Operation { began: self.began_ms, ended: now_ms(), ..operation };
        if std::env::var_os("QUORAL_SIM_TRACE").is_some() {
            println!("{name} {operation:?} {}", error.as_deref().unwrap_or_default());
        }
        if operation.is_done() && operation.writes.len() > 1 {
            // A blackout of the scenario waits for this.
            self.client.history.borrow_mut().applied_ms = now_ms();
        }
        let mut history = self.history.borrow_mut();
        history.operations.push(operation);
        history.last_error = error;
    }

    fn report(&mut self, problem: String) {
        self.history.borrow_mut().problems.push(format!("at {} ms {problem}", now_ms()));
    }
}
