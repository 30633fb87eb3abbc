//! Workloads of transactions on a `cas` keyspace. Their steps are in `jepsen/src/transactions`.

use bytes::Bytes;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::task::JoinHandle;

use super::cas::{PURGING, next_tick, reads::read_replicas};
use super::keys::Keys;
use super::settings::{Settings, Work, Workload};
use super::worker::Worker;
use crate::checker::transactions::{self as checker, to_edn};
use crate::checker::{Checker, Convergence};
use crate::client::Answer;
use crate::edn::Edn;
use crate::transactions::model::Model;
use crate::transactions::operation::{GROUP, Operation, Outcome, keys_of};
use crate::transactions::request::Request;
use crate::transactions::sender::{Reply, Sender, read};
use crate::transactions::steps::step;

/// The share of steps that use an older group, whose tombstones may be purged by then, and how far they go back at most.
const REVISITS: f64 = 0.04;
const REVISITED_GROUPS: u64 = 40;

pub struct Transactions {
    name: &'static str,
    about: &'static str,
    models: &'static [Model],
}

impl Transactions {
    pub const ALL: [Transactions; 3] = [
        Transactions {
            name: "bank",
            about: "transactions: transfers between accounts",
            models: &[Model::Bank],
        },
        Transactions {
            name: "list-append",
            about: "transactions: appends to lists",
            models: &[Model::Lists],
        },
        Transactions { name: "transactions", about: "transactions: these two at once", models: Model::BOTH },
    ];
}

impl Workload for Transactions {
    fn settings(&self) -> Settings {
        let keys = Keys::new(2 * GROUP as usize * self.models.len(), 10, 50);
        Settings {
            config: PURGING,
            purges: true,
            transacts: true,
            ..Settings::cas(self.name, self.about, keys)
        }
    }

    fn step<'a>(&'a self, worker: &'a mut Worker, key: u64) -> Work<'a, ()> {
        Box::pin(async move {
            next_tick().await;
            let mut group = key / GROUP;
            if worker.rng.random_bool(REVISITS) {
                group = worker.rng.random_range(group.saturating_sub(REVISITED_GROUPS)..=group);
            }
            step(worker, group, Model::of(group, self.models)).await;
        })
    }

    fn final_read<'a>(&'a self, worker: &'a mut Worker, key: u64, node: usize) -> Work<'a, bool> {
        Box::pin(async move {
            worker.go(node);
            read_replicas(worker, key).await;
            // The group is read last, because a get may write a key again, and so hide what repair has missed.
            let keys = Vec::from_iter(keys_of(key / GROUP));
            keys.last() != Some(&key) || read(worker, &keys).await.is_some()
        })
    }

    fn checkers(&self) -> Vec<Box<dyn Checker>> {
        let mut all: Vec<Box<dyn Checker>> = vec![Box::new(Convergence)];
        for model in self.models {
            all.push(Box::new(checker::Transactions { model: *model, among: self.models }));
        }
        all
    }
}

impl Sender for Worker {
    fn rng(&mut self) -> &mut StdRng {
        &mut self.rng
    }

    fn key_name(&self, key: u64) -> Bytes {
        self.params(key, None).key.into()
    }

    fn new_element(&mut self) -> i64 {
        self.new_value().cast_signed()
    }

    fn attempt(&mut self, request: Request) -> JoinHandle<Reply> {
        let sent = self.client.clone().send(self.node, self.params(0, None), request);
        // The next node is drawn now, so that the history names the node of a first attempt.
        self.hop();
        tokio::spawn(sent)
    }

    fn begin(&mut self, name: &str, operation: &Operation) {
        self.invoke(name, operation.group, to_edn(operation), &[]);
    }

    fn end(&mut self, name: &str, operation: Operation, error: Option<String>) {
        let mut fields = Vec::new();
        if operation.outcome == Outcome::Refused {
            fields.push(("refused", Edn::Bool(true)));
        }
        let answer = match error {
            None => Answer::Ok(()),
            Some(why) if operation.may_have_happened() => Answer::Info(why),
            Some(why) => Answer::Fail(why),
        };
        self.complete(name, operation.group, to_edn(&operation), &answer, &fields);
    }

    fn report(&mut self, problem: String) {
        self.client.servers.note(problem);
    }
}
