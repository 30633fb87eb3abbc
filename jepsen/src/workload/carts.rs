//! Carts in a sloppy `siblings` keyspace, which are written and deleted while tombstones are purged.
//!
//! A write whose home replicas are all beyond a partition exists only as hints. Such a hint can go wrong in two ways, and both need a
//! partition that is long enough for the other side to purge. If the hint is then refused for its age, the write is lost. If it is
//! accepted although its value was deleted and the tombstone purged, the value comes back.
//!
//! Each cart gets only a few steps, because a later delete would hide both. Reads during the run may be stale, so only the final
//! reads are compared with the writes.

use rand::RngExt as _;

use super::append::{append, edn, record_read};
use super::keys::Keys;
use super::reads;
use super::settings::{Settings, Work, Workload};
use super::worker::{Memory, Worker};
use crate::checker::{Checker, Convergence, Durable, NeverFromNowhere};
use crate::edn::Edn;

const PURGING: &str = "[hints]\nwindow_ms = 1000\n\n[repair]\ninterval_ms = 2000\nmessage_age_ms = 2000\n\
                       tombstone_grace_ms = 4000\n";
/// With this factor the shortest turn takes 6 s, and so outlasts the window and the grace together. Most pauses are longer than the two
/// message ages for which a fault delays the purges.
const STRETCH: u32 = 3;
/// The share of steps that use an older cart, which may be purged by then, and how many carts they go back at most.
const REVISITS: f64 = 0.05;
const REVISITED_KEYS: u64 = 200;

/// `carts`: sloppy writes and deletes with contexts, and reads.
pub struct Carts;

/// What the client has last read or written of a cart.
fn known(worker: &Worker, key: u64) -> Memory {
    worker.memory.get(&key).cloned().unwrap_or_default()
}

/// Deletes the values that the client knows, if there are any. A delete without a context would remove values that the history can't name.
async fn delete(worker: &mut Worker, key: u64) {
    let Memory { context, seen } = known(worker, key);
    if seen.is_empty() {
        return;
    }
    worker.invoke("delete", key, Edn::Nil, &[("covers", edn(&seen))]);
    let answer = worker.delete(key, None, context).await;
    worker.complete("delete", key, Edn::Nil, &answer, &[]);
}

impl Workload for Carts {
    fn settings(&self) -> Settings {
        let about = "siblings, sloppy: writes and deletes, while faults outlast the hints' window";
        let mut settings = Settings::siblings("carts", about, Keys::new(4, 1, 6));
        settings.keyspace.sloppy = true;
        Settings {
            config: PURGING,
            waits_for_hints: true,
            purges: true,
            needs_purge: true,
            stretch: STRETCH,
            ..settings
        }
    }

    fn step<'a>(&'a self, worker: &'a mut Worker, mut key: u64) -> Work<'a, ()> {
        Box::pin(async move {
            if worker.rng.random_bool(REVISITS) {
                key = key.checked_sub(worker.rng.random_range(1..=REVISITED_KEYS)).unwrap_or(key);
            }
            match worker.rng.random_range(0..10) {
                0..2 => append(worker, key, Memory::default()).await,
                2..4 => {
                    reads::read(worker, key, record_read).await;
                    append(worker, key, known(worker, key)).await;
                }
                4..7 => {
                    reads::read(worker, key, record_read).await;
                    delete(worker, key).await;
                }
                // The context may cross a partition with the client. Then the home replicas get the tombstone before the value.
                _ => {
                    reads::read(worker, key, record_read).await;
                    append(worker, key, known(worker, key)).await;
                    worker.hop();
                    delete(worker, key).await;
                }
            }
        })
    }

    fn final_read<'a>(&'a self, worker: &'a mut Worker, key: u64, node: usize) -> Work<'a, bool> {
        Box::pin(reads::final_read(worker, key, node, record_read))
    }

    fn checkers(&self) -> Vec<Box<dyn Checker>> {
        vec![Box::new(Durable), Box::new(NeverFromNowhere), Box::new(Convergence)]
    }
}
