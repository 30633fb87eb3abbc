//! Workloads on a `cas` keyspace: a register with conditions, an exact counter, unique names and a lock.
//!
//! The number of a key decides what it is used for, so all four can share a keyspace and its faults. Clients begin their steps at
//! common ticks, so that they compete at a low rate too. Some steps go back to an older key, which may be purged by then.

mod attempts;
pub mod memory;
pub mod reads;
mod steps;

use std::time::Duration;

use rand::RngExt as _;

use super::keys::Keys;
use super::settings::{Settings, Work, Workload};
use super::worker::Worker;
use crate::checker::cas::{Purpose, SameAnswer, Share};
use crate::checker::{Checker, Convergence};

/// A purge makes a key forget its request ids. With these settings it comes 30 s or more after the delete, and 10 s or more
/// whatever the wall clocks do. Both are longer than the time in which `attempts.rs` sends a write again.
pub const PURGING: &str = "[hints]\nwindow_ms = 8000\n\n[repair]\ninterval_ms = 3000\nmessage_age_ms = 10000\n\
                       tombstone_grace_ms = 20000\n";
const TICK_MS: u64 = 100;
/// The share of steps that use an older key, and how many keys of the same purpose they go back at most.
const REVISITS: f64 = 0.04;
const REVISITED_KEYS: u64 = 40;

/// Waits for the next moment at which clients begin their steps.
pub async fn next_tick() {
    tokio::time::sleep(Duration::from_millis(TICK_MS - attempts::wall_ms() % TICK_MS)).await;
}

/// One of the four workloads, or all of them.
pub struct Cas {
    name: &'static str,
    about: &'static str,
    /// Key `k` has the purpose at `k % len`. Equal ones are neighbours.
    purposes: &'static [Purpose],
}

impl Cas {
    pub fn all() -> [Cas; 5] {
        use Purpose::{Counter, Lock, Register, Unique};
        let alone = |purposes: &'static [Purpose], about| Cas { name: purposes[0].name(), about, purposes };
        [
            alone(&[Register], "cas: puts and deletes, with and without conditions"),
            alone(&[Counter], "cas: an exact counter with bounds"),
            alone(&[Unique], "cas: each name is created once"),
            alone(&[Lock], "cas: a lock with renewals and fencing tokens"),
            Cas {
                name: "cas",
                about: "cas: these four at once",
                purposes: &[Register, Counter, Lock, Unique, Unique, Unique],
            },
        ]
    }
}

impl Workload for Cas {
    fn settings(&self) -> Settings {
        let steps = self.purposes.iter().map(|purpose| match purpose {
            Purpose::Unique => 4..=10,
            Purpose::Lock => 10..=80,
            // A long life has more writes than a key keeps receipts. A short one may have no retry, which delays the purge.
            Purpose::Register | Purpose::Counter => 10..=160,
        });
        Settings {
            config: PURGING,
            purges: true,
            ..Settings::cas(self.name, self.about, Keys::in_turns(4, steps.collect()))
        }
    }

    fn step<'a>(&'a self, worker: &'a mut Worker, mut key: u64) -> Work<'a, ()> {
        Box::pin(async move {
            next_tick().await;
            if worker.rng.random_bool(REVISITS) {
                let back = self.purposes.len() as u64 * worker.rng.random_range(1..=REVISITED_KEYS);
                key = key.checked_sub(back).unwrap_or(key);
            }
            match Purpose::of(key, self.purposes) {
                _ if worker.rng.random_bool(0.25) => _ = reads::read(worker, key).await,
                Purpose::Register => steps::register(worker, key).await,
                Purpose::Counter => steps::counter(worker, key).await,
                Purpose::Unique => steps::unique(worker, key).await,
                Purpose::Lock => steps::lock(worker, key).await,
            }
            attempts::repeat(worker).await;
        })
    }

    fn final_read<'a>(&'a self, worker: &'a mut Worker, key: u64, node: usize) -> Work<'a, bool> {
        Box::pin(async move {
            worker.go(node);
            // This comes first, because a get may write the key again, and so hide what repair has missed.
            reads::read_replicas(worker, key).await;
            reads::read(worker, key).await
        })
    }

    fn checkers(&self) -> Vec<Box<dyn Checker>> {
        let mut all: Vec<Box<dyn Checker>> = vec![Box::new(SameAnswer), Box::new(Convergence)];
        for equal in self.purposes.chunk_by(PartialEq::eq) {
            all.push(Box::new(Share { purpose: equal[0], among: self.purposes }));
        }
        all
    }
}
