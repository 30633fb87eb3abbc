//! Which write a client makes next, for each purpose of a key.

use std::time::Duration;

use quoral_client::proto::precondition::Kind;
use rand::RngExt as _;

use super::attempts::write;
use super::memory::Seen;
use super::reads::read;
use crate::client::cas::Mutation;
use crate::workload::worker::{Worker, digits};

/// With so many different amounts, an addition that is lost or doubled seldom looks like one without an answer.
const AMOUNT: i64 = 10_000;
/// Well above the tolerance for clocks, so that a lock that ends too early is noticed.
const LOCK_TTL: Duration = Duration::from_secs(2);

fn unchanged(worker: &mut Worker, seen: Seen) -> Kind {
    if worker.rng.random_bool(0.5) { Kind::Stamp(seen.stamp) } else { Kind::Value(digits(seen.value)) }
}

pub async fn register(worker: &mut Worker, key: u64) {
    let choice = worker.rng.random_range(0..10);
    // Without a read just before it, a condition would seldom hold.
    if choice >= 6 {
        read(worker, key).await;
    }
    let condition = match (choice, worker.cas.seen.get(&key).copied()) {
        (0..2, _) => None,
        (2..4, _) | (_, None) => Some(Kind::Absent(true)),
        (_, Some(seen)) => Some(unchanged(worker, seen)),
    };
    let is_delete = condition != Some(Kind::Absent(true)) && worker.rng.random_bool(0.3);
    let mutation = if is_delete { Mutation::Delete } else { Mutation::Put(digits(worker.new_value())) };
    write(worker, key, mutation, condition, None).await;
}

pub async fn counter(worker: &mut Worker, key: u64) {
    let amount = worker.rng.random_range(-AMOUNT..=AMOUNT);
    let min = (amount < 0 && worker.rng.random_bool(0.8)).then_some(0);
    let max = (amount > 0 && worker.rng.random_bool(0.8)).then_some(3 * AMOUNT);
    write(worker, key, Mutation::Add { amount, min, max }, None, None).await;
}

pub async fn unique(worker: &mut Worker, key: u64) {
    let put = Mutation::Put(digits(worker.new_value()));
    write(worker, key, put, Some(Kind::Absent(true)), None).await;
}

/// Takes, renews or releases a lock. A holder comes back to its key only by chance, so some locks expire before that.
pub async fn lock(worker: &mut Worker, key: u64) {
    let (value, mutation, condition) = match worker.cas.held.remove(&key) {
        None => {
            let value = worker.new_value();
            (value, Mutation::Put(digits(value)), Kind::Absent(true))
        }
        Some(held) if worker.rng.random_bool(0.5) => (held.value, Mutation::Touch, unchanged(worker, held)),
        Some(held) => {
            let condition = unchanged(worker, held);
            write(worker, key, Mutation::Delete, Some(condition), None).await;
            return;
        }
    };
    if let Some(stamp) = write(worker, key, mutation, Some(condition), Some(LOCK_TTL)).await {
        worker.cas.held.insert(key, Seen { value, stamp });
    }
}
