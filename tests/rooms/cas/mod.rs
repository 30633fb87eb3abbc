//! Properties of the pure parts of `cas` keyspaces, with the real limits. Each case follows from its seed, which a failure names.

mod annexes;
mod draft;
mod ledger;
mod outbox;
mod programs;
mod promises;
mod receipts;
mod retries;

use quoral::types::ids::{MapVersion, Nonce};
use quoral::version::cas::version::{BallotNumber, CasBallot};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

pub fn seeds(count: u64) -> impl Iterator<Item = (u64, StdRng)> {
    (0..count).map(|seed| (seed, StdRng::seed_from_u64(seed)))
}

pub fn pick<T: Clone>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())].clone()
}

pub fn ballot(number: u64) -> CasBallot {
    CasBallot { epoch: MapVersion(1), number: BallotNumber(number), process: Nonce(1), sequel: 0 }
}
