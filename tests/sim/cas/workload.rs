//! The clients of a scenario. They compete for a few busy keys, each time through another node. Other keys are deleted, left alone
//! until about the time of their purge, and used again.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::client::{Client, Id};
use super::history::{Action, Answer, Condition, Request};
use super::scenario::Scenario;
use crate::clock::now_ms;
use crate::cluster::mix;
use crate::draw::one_of;

/// A key with this many writes in doubt is replaced by a new one, because each can double the work of the checker.
const IN_DOUBT_MAX: usize = 8;
/// The values of two puts are this far apart, so that no adds lead from one to the other.
const VALUE_STEP: i64 = 1_000_000;

/// The beginning of the keys that are left alone.
pub const IDLE: &str = "idle";

pub struct Worker {
    client: Client,
    rng: StdRng,
    number: u64,
    nodes: usize,
    keys: usize,
    pause_ms: u64,
    repeat_within_ms: u64,
    last_value: i64,
}

impl Worker {
    pub fn new(scenario: &Scenario, client: &Client, number: u64, nodes: usize) -> Worker {
        Worker {
            client: client.clone(),
            rng: StdRng::seed_from_u64(mix(scenario.setup.seed, 38, number)),
            number,
            nodes,
            keys: scenario.keys,
            pause_ms: scenario.pause_ms,
            // A purge forgets request ids. It takes over four seconds, and the network may hold a repeat back for three.
            repeat_within_ms: if scenario.setup.upkeep.purge.is_some() { 800 } else { 2_000 },
            last_value: number.cast_signed() * 1_000 * VALUE_STEP,
        }
    }

    pub async fn compete(mut self, until_ms: u64) {
        while now_ms() < until_ms {
            self.client.timeout_ms = one_of(&mut self.rng, [60, 300, 300, 900]);
            let node = self.node();
            let key = self.busy_key();
            match self.rng.random_range(0..100) {
                0 => {
                    let keys = Vec::from_iter(self.client.history.borrow().keys());
                    self.client.with_timeout(1_000).scan(node, &keys).await;
                }
                1..8 => self.client.scan(node, &[key]).await,
                8..15 => {
                    let keys = [key, self.busy_key(), self.busy_key()];
                    let requests = keys.iter().map(|key| self.request(key)).collect();
                    self.client.batch(node, requests).await;
                }
                _ => {
                    let request = self.request(&key);
                    self.send(request).await;
                }
            }
            self.pause(0, self.pause_ms).await;
        }
    }

    /// It repeats nothing before the pause, because a pinned receipt would keep the tombstone for ten minutes.
    pub async fn abandon_and_return(mut self) {
        let key = format!("{IDLE}{}", self.number);
        let client = self.client.with_timeout(500);
        client.once(self.node(), Request::new(&key, Action::Put(1)).with_ttl(500)).await;
        self.pause(0, 800).await;
        if self.rng.random_bool(0.7) {
            client.once(self.node(), Request::new(&key, Action::Delete)).await;
        }
        // These keys are used again only in the calm phase.
        if self.number.is_multiple_of(3) {
            return;
        }
        self.pause(4_000, 6_500).await;
        for _ in 0..3 {
            client.once(self.node(), self.request(&key)).await;
            self.pause(0, 400).await;
        }
    }

    async fn pause(&mut self, least_ms: u64, most_ms: u64) {
        tokio::time::sleep(Duration::from_millis(self.rng.random_range(least_ms..=most_ms))).await;
    }

    fn node(&mut self) -> usize {
        self.rng.random_range(0..self.nodes)
    }

    fn busy_key(&mut self) -> String {
        let history = self.client.history.borrow();
        let is_usable =
            |key: &String| history.of_key(key).filter(|one| one.is_in_doubt()).count() < IN_DOUBT_MAX;
        let mut usable = (0_u32..).map(|number| format!("k{number}")).filter(is_usable);
        usable.nth(self.rng.random_range(0..self.keys)).expect("there is no end of keys")
    }

    /// A condition that held at a recent answer to any client.
    fn condition(&mut self, key: &str) -> Condition {
        let history = self.client.history.borrow();
        let last =
            history.of_key(key).rev().find_map(|one| Some((one.request.action, &one.answered()?.answer)));
        match last {
            Some((_, Answer::Read(Some(found)) | Answer::Unchanged(Some(found)))) => {
                one_of(&mut self.rng, [Condition::Stamp(found.stamp), Condition::Value(found.value)])
            }
            Some((action, Answer::Applied { stamp, .. })) if action != Action::Delete => {
                Condition::Stamp(*stamp)
            }
            _ => Condition::Absent,
        }
    }

    fn request(&mut self, key: &str) -> Request {
        self.last_value += VALUE_STEP;
        let value = self.last_value;
        let recent = Some(self.condition(key));
        let rng = &mut self.rng;
        // Plain puts and deletes are rare, because they hide what went wrong before them.
        let (action, condition) = match rng.random_range(0..24) {
            0..6 => (Action::Get, None),
            6 => (Action::Put(value), None),
            7 => (Action::Delete, None),
            8 | 9 => (Action::Put(value), Some(Condition::Absent)),
            10..13 => (Action::Put(value), recent),
            13 => (Action::Update(value), recent),
            14 => (Action::Delete, recent),
            15 => (Action::Touch, one_of(rng, [None, recent]).filter(|one| *one != Condition::Absent)),
            16 => (Action::Add { amount: rng.random_range(1..1_000), max: Some(1_000) }, None),
            _ => (Action::Add { amount: rng.random_range(1..1_000), max: None }, None),
        };
        let has_ttl = action == Action::Touch
            || (!matches!(action, Action::Get | Action::Delete) && rng.random_bool(0.25));
        Request { key: key.into(), action, condition, ttl_ms: has_ttl.then(|| one_of(rng, [50, 300, 1_500])) }
    }

    async fn send(&mut self, request: Request) {
        let client = self.client.clone();
        let way = if request.is_read() { 0 } else { self.rng.random_range(0..10) };
        let operation = client.begin(request);
        match way {
            0 | 1 => drop(client.attempt(operation, self.node(), Id::None).await),
            2 => client.hedge(operation, self.node(), self.node()).await,
            3 => self.repeat(operation, Id::Chosen).await,
            _ => self.repeat(operation, Id::First).await,
        }
    }

    /// Repeats a write after errors, and sometimes after an answer too, as if that had been lost.
    async fn repeat(&mut self, operation: usize, mut id: Id) {
        let until_ms = now_ms() + self.repeat_within_ms;
        while now_ms() < until_ms {
            let node = self.node();
            let answer = self.client.attempt(operation, node, id).await;
            // The failed condition of a first attempt leaves no receipt, so a repeat would be judged anew.
            let is_final = id == Id::First && matches!(answer, Answer::Unchanged(_));
            if is_final || self.rng.random_bool(if answer.is_error() { 0.15 } else { 0.85 }) {
                return;
            }
            if id == Id::First && !matches!(answer, Answer::Refused(..)) {
                id = Id::Repeat;
            }
            self.pause(0, 150).await;
        }
    }
}
