//! The stage of short scenarios with three nodes. A transaction writes one number to two keys, and its runner crashes at a chosen moment.

use std::sync::Arc;

use quoral::proto::{self, Sibling, TransactAction, transact_action::Kind};
use quoral::proto::{indexes_client::IndexesClient, kv_client::KvClient};
use quoral::quorum::transaction::ledger::State;
use quoral::types::limits::HOLD_PATIENCE;
use quoral::version::cas::version::Register;

use super::client::{KEYSPACE, send};
use super::stored::{entries, leftover, registers};
use super::suite::request::{Request, Response};
use crate::cas::stage::{Stage, setup};
use crate::cluster::{Cluster, Setup};
use crate::history::Space;
use crate::keyspaces::channel;

pub const KEYS: [&str; 2] = ["a", "b"];
/// It has all requests but those that are to be stranded.
pub const WITNESS: usize = 0;
pub const WITNESS_NAME: &str = "n1";
pub const SURVIVORS: [usize; 2] = [WITNESS, 1];
pub const RUNNER: usize = 2;
/// The field of the values, and the name of its index.
pub const FIELD: &str = "number";

/// How far a transaction has come on the disk of the witness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Moment {
    Held,
    Committed,
    Releasing,
}

pub const MOMENTS: [Moment; 3] = [Moment::Held, Moment::Committed, Moment::Releasing];

pub struct Script {
    pub stage: Stage,
    /// Whether the job that ends holds is kept from doing so at once, so that requests meet them.
    pub delays_job: bool,
}

/// Both keys have the number 0 at the start.
pub fn play(script: impl Fn(&mut Script)) {
    for seed in crate::script::seeds() {
        println!("QUORAL_SIM_SEEDS={seed}..{}", seed + 1);
        // Slow syncs keep the moments several ticks apart.
        let mut setup = Setup { sync_ms: 15, journal_bytes: Some(1 << 30), ..setup(seed, 3, 3) };
        setup.spaces.push(Arc::new(Space { name: KEYSPACE.into(), ..(*setup.spaces[1]).clone() }));
        let mut own = Script { stage: Stage::new(setup), delays_job: true };
        own.ask(put_both(0));
        script(&mut own);
    }
}

pub fn put(key: &'static str, number: u8, ttl_ms: u64) -> TransactAction {
    let put =
        proto::TransactPut { value: format!(r#"{{"{FIELD}":{number}}}"#).into(), ttl_ms, keep_ttl: false };
    TransactAction { key: key.into(), kind: Some(Kind::Put(put)), ..Default::default() }
}

/// The number is also the request id.
pub fn put_both(number: u8) -> Request {
    Request::Transact { actions: KEYS.map(|key| put(key, number, 0)).into(), id: [number; 16] }
}

pub fn number_in(sibling: &Sibling) -> u8 {
    let json: serde_json::Value = serde_json::from_slice(&sibling.value).expect("JSON");
    serde_json::from_value(json[FIELD].clone()).expect("a small number")
}

impl Script {
    pub fn run<T: 'static>(&mut self, job: impl Future<Output = T> + 'static) -> T {
        self.stage.operator.run(&mut self.stage.cluster, job)
    }

    #[track_caller]
    pub fn ask(&mut self, request: Request) -> Response {
        let response = self.run(send(self.stage.client.clone(), WITNESS, request)).expect("an answer");
        assert!(!response.is_refused, "{response:?}");
        response
    }

    /// This and the next three return the numbers of the keys that have a value.
    pub fn snapshot(&mut self) -> Vec<u8> {
        let found = self.ask(Request::TransactGet(KEYS.map(Into::into).into()));
        found.values.iter().flatten().map(number_in).collect()
    }

    pub fn gets(&mut self) -> Vec<u8> {
        let found = KEYS.map(|key| self.ask(Request::Get(key.into())).values);
        found.iter().flatten().flatten().map(number_in).collect()
    }

    pub fn scan(&mut self) -> Vec<u8> {
        self.run(async {
            let request = proto::ScanRequest { keyspace: KEYSPACE.into(), ..Default::default() };
            let mut pages = KvClient::new(channel(WITNESS_NAME)).scan(request).await.unwrap().into_inner();
            let mut numbers = Vec::new();
            while let Some(page) = pages.message().await.unwrap() {
                numbers.extend(page.entries.iter().flat_map(|entry| &entry.siblings).map(number_in));
            }
            numbers
        })
    }

    pub fn query(&mut self) -> Vec<u8> {
        let mut numbers = Vec::new();
        for row in self.try_query().unwrap().rows {
            let number = number_in(&row.entry.unwrap().siblings[0]);
            assert_eq!(row.term, number.to_string());
            numbers.push(number);
        }
        numbers
    }

    pub fn try_query(&mut self) -> Result<proto::QueryResponse, tonic::Status> {
        let request =
            proto::QueryRequest { keyspace: KEYSPACE.into(), index: FIELD.into(), ..Default::default() };
        self.run(async { Ok(IndexesClient::new(channel(WITNESS_NAME)).query(request).await?.into_inner()) })
    }

    pub fn create_index(&mut self) {
        let index = proto::IndexDefinition { name: FIELD.into(), field: FIELD.into(), ..Default::default() };
        let request = proto::CreateIndexRequest { keyspace: KEYSPACE.into(), index: Some(index) };
        self.run(async { IndexesClient::new(channel(WITNESS_NAME)).create_index(request).await }).unwrap();
        while self.try_query().is_err() {
            self.stage.cluster.run_for(100);
        }
    }

    pub fn holds(&self) -> usize {
        registers(&self.stage, WITNESS, KEYSPACE).iter().filter_map(Register::holder).count()
    }

    /// Sends a transaction to the runner, which crashes at this moment and stays down.
    pub fn strand(&mut self, request: Request, moment: Moment) {
        self.restart_runner();
        let earlier = Vec::from_iter(entries(&self.stage, WITNESS).iter().map(|entry| entry.attempt));
        let sent = send(self.stage.client.with_timeout(1_000), RUNNER, request);
        self.stage.spawn([async { assert!(sent.await.is_err_and(|failure| failure.may_apply)) }]);
        loop {
            self.stage.cluster.step();
            let entry =
                entries(&self.stage, WITNESS).into_iter().find(|entry| !earlier.contains(&entry.attempt));
            let reached = match (entry.map(|entry| entry.state), self.holds() == KEYS.len()) {
                (None, false) => None,
                (None, true) => Some(Moment::Held),
                (Some(State::Committed(_)), true) => Some(Moment::Committed),
                (Some(State::Committed(_)), false) => Some(Moment::Releasing),
                (state, _) => panic!("nothing has disturbed the transaction, but it is {state:?}"),
            };
            if reached == Some(moment) {
                break;
            }
        }
        self.stage.cluster.crash(RUNNER, Cluster::LOSES_ALL, false);
        if !self.delays_job {
            return;
        }
        for node in SURVIVORS {
            let service = self.stage.service(node);
            let mut held = service.coordinator.consensus.acceptor.voter.held.lock();
            held.0.values_mut().for_each(|listed| listed.next_try = listed.since + HOLD_PATIENCE);
        }
        self.stage.join();
        self.stage.client.disconnect();
        self.stage.wait_out(Stage::unconnected).unwrap();
    }

    /// The others then can't tell that its transaction is dead, so they wait before they abort it.
    pub fn restart_runner(&mut self) {
        self.stage.cluster.bounce(RUNNER);
        self.stage.wait_out(Stage::unconnected).unwrap();
    }

    pub fn wait_for_job(&mut self) {
        self.stage.wait_out(|stage| leftover(stage, &SURVIVORS, KEYSPACE)).unwrap();
    }
}
