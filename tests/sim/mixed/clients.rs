//! What the clients do. Each round writes new keys and some old ones, and then leaves them alone. On busy keys, later writes would
//! hide a loss, and no tombstone would be purged.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quoral::types::policy::Conflicts;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::rounds::BUSY_MS;
use super::scenario::{HOUR_MS, Lane};
use crate::client::{Ask, Client, Deed, Port};
use crate::clock::now_ms;
use crate::draw::one_of;
use crate::index::promises::Query;
use crate::index::{channel, create, query};
use crate::transactions::client::Worker;
use crate::transactions::suite::model::Model;
use crate::transactions::suite::steps::step;

/// The deadline of a request during the faults, and after them, in milliseconds.
const TIMEOUT_MS: u64 = 700;
const CALM_TIMEOUT_MS: u64 = 5_000;

/// The hosts to which a load balancer would send requests: those that serve, also if they are cut off. It is never empty.
pub type Serving = Rc<RefCell<Vec<usize>>>;

/// The answered queries, each with its keyspace.
pub type Queries = Rc<RefCell<Vec<(String, Query)>>>;

/// A client of one lane.
pub struct User {
    pub client: Client,
    pub lane: Lane,
    pub serving: Serving,
    pub rng: StdRng,
    pub has_ttls: bool,
    pub has_short_ttls: bool,
    pub has_deletes: bool,
}

async fn pause(rng: &mut StdRng, most_ms: u64) {
    tokio::time::sleep(Duration::from_millis(rng.random_range(0..=most_ms))).await;
}

impl User {
    fn node(&mut self) -> usize {
        *self.serving.borrow().choose(&mut self.rng).expect("it is never empty")
    }

    fn ask(&mut self, key: usize, deed: Deed) -> Ask {
        let space = self.lane.space.clone();
        // A fallback stands in as soon as one replica is away.
        let level = (space.sloppy && deed != Deed::Get).then_some(space.n);
        Ask { node: self.node(), space, key: key.to_string(), timeout_ms: TIMEOUT_MS, level }
    }

    async fn send(&mut self, key: usize, deed: Deed) {
        let ask = self.ask(key, deed);
        self.client.writes_json = self.lane.has_index;
        self.client.ttl_ms = None;
        if self.has_short_ttls && self.rng.random_bool(0.5) {
            // These end in the busy phase, in the rest, and after it.
            self.client.ttl_ms = Some(one_of(&mut self.rng, [700, 5_000, 15_000]));
        } else if self.has_ttls && self.rng.random_bool(0.75) {
            self.client.ttl_ms = Some(HOUR_MS);
        }
        self.client.through(self.lane.port, &ask, deed).await;
    }

    /// Puts a new key after `wait_ms`, and often writes it again before the busy phase ends.
    pub async fn write_new(mut self, key: usize, wait_ms: u64) {
        let until_ms = now_ms() + BUSY_MS;
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;
        self.send(key, Deed::Put).await;
        if self.rng.random_bool(0.7) {
            // At the end of the phase most short faults are over, so other replicas get the second write than got the first.
            let left_ms = until_ms.saturating_sub(now_ms());
            let anytime_ms = self.rng.random_range(0..=left_ms);
            tokio::time::sleep(Duration::from_millis(one_of(&mut self.rng, [anytime_ms, left_ms, left_ms])))
                .await;
            self.rewrite(key, 0.75).await;
        }
    }

    /// Writes a key of an earlier round, whose value may have expired and whose tombstone may be purged.
    pub async fn write_old(mut self, key: usize) {
        pause(&mut self.rng, BUSY_MS).await;
        if self.lane.space.conflicts == Conflicts::Siblings || self.rng.random_bool(0.5) {
            self.send(key, Deed::Get).await;
        }
        self.rewrite(key, 0.4).await;
    }

    async fn rewrite(&mut self, key: usize, deletes: f64) {
        let deed = if self.has_deletes && self.rng.random_bool(deletes) { Deed::Delete } else { Deed::Put };
        self.send(key, deed).await;
    }

    pub async fn read(mut self, key: usize) {
        self.send(key, Deed::Get).await;
    }

    /// Reads all keys below `keys` at once, by a scan, and by a query if the lane has an index.
    pub async fn read_all(mut self, keys: usize, queries: Queries) {
        let ask = self.ask(0, Deed::Get);
        if self.lane.port == Port::Grpc {
            self.client.scan(&ask, &Vec::from_iter((0..keys).map(|key| key.to_string()))).await;
        }
        if self.lane.has_index {
            let node = channel(self.node());
            let answered = query(&mut self.rng, &ask.space.name, &[node]).await;
            queries.borrow_mut().extend(answered.map(|query| (ask.space.name.clone(), query)));
        }
    }

    /// Creates the index at the beginning of a busy phase or within it, and tries until that succeeds.
    pub async fn create_index(mut self) {
        let most_ms = one_of(&mut self.rng, [0, BUSY_MS]);
        pause(&mut self.rng, most_ms).await;
        loop {
            let node = channel(self.node());
            if create(&self.lane.space.name, node).await {
                return;
            }
            pause(&mut self.rng, 1_000).await;
        }
    }

    /// Reads, writes and reads a key after the faults.
    pub async fn use_in_calm(mut self, key: usize) {
        self.client.writes_json = self.lane.has_index;
        for deed in [Deed::Get, Deed::Put, Deed::Get] {
            let ask = Ask { timeout_ms: CALM_TIMEOUT_MS, ..self.ask(key, deed) };
            self.client.through(self.lane.port, &ask, deed).await;
        }
    }
}

/// Runs transactions for some time on the groups up to `newest`, mostly on the last two: a bank and a set of lists.
pub async fn transact(mut worker: Worker, serving: Serving, newest: u64, for_ms: u64) {
    let until_ms = now_ms() + for_ms;
    worker.client.timeout_ms = TIMEOUT_MS;
    while now_ms() < until_ms {
        worker.nodes.clone_from(&serving.borrow());
        let oldest = if worker.rng.random_bool(0.25) { 0 } else { newest - 1 };
        let group = worker.rng.random_range(oldest..=newest);
        step(&mut worker, group, Model::of(group, Model::BOTH)).await;
        pause(&mut worker.rng, 300).await;
    }
}
