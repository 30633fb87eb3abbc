//! Chooses the key of each request. For a conditional write the choice decides the cost: a coordinator that still remembers
//! its last write of the key saves a round trip.

use bytes::Bytes;
use clap::ValueEnum;

use crate::{Load, Random, key};

/// Which keys the workers take.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Pattern {
    /// Any key that `fill` has written.
    Random,
    /// Each key that `fill` has written, at most once.
    Old,
    /// Keys that were never written.
    New,
    /// Each worker writes one key of its own again and again.
    Own,
    /// All workers take the key "busy".
    Busy,
}

pub const BUSY_KEY: Bytes = Bytes::from_static(b"busy");

/// The keys of one worker.
pub struct Keys {
    pattern: Pattern,
    pub random: Random,
    /// Each run takes other keys. Otherwise it would find those of the run before in the caches.
    run: u32,
    worker: usize,
    workers: usize,
    pub filled: usize,
    taken: usize,
}

impl Keys {
    pub fn new(load: &Load, worker: usize) -> Keys {
        let run = std::process::id();
        let random = Random((u64::from(run) << 32) + worker as u64);
        Keys {
            pattern: load.pattern,
            random,
            run,
            worker,
            workers: load.in_flight,
            filled: load.keys,
            taken: 0,
        }
    }

    /// The next key, and whether it has a value. `None` when the old keys are used up.
    pub fn take(&mut self) -> Option<(Bytes, bool)> {
        /// Multiplying by a large prime shuffles the numbers. Keys in their order would suit a B-tree better than real ones do.
        const PRIME: usize = 2_147_483_647;
        let number = self.taken * self.workers + self.worker;
        self.taken += 1;
        Some(match self.pattern {
            Pattern::Random => (key(self.random.next() as usize % self.filled), true),
            Pattern::Old if number >= self.filled => return None,
            Pattern::Old => (key(number * PRIME % self.filled), true),
            Pattern::New => (format!("{:016x}", self.random.next()).into(), false),
            Pattern::Own => (format!("own-{}-{}", self.run, self.worker).into(), self.taken > 1),
            Pattern::Busy => (BUSY_KEY, true),
        })
    }
}
