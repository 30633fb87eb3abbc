//! Workloads: what the clients do in a run, and which checkers judge it.
//!
//! A workload has a keyspace, draws the clients' operations, and names the checkers for what that keyspace
//! promises. Clients move from node to node, and work on a few keys at a time. Each key gets a random number
//! of operations and is then replaced by a new one, so that not all keys change at the same time.

mod append;
mod batch;
mod carts;
mod cas;
mod consumer;
mod counter;
mod dynamodb;
mod index;
mod keys;
mod merge;
mod reads;
mod recreate;
mod redis;
mod register;
mod repeats;
mod sessions;
mod set;
mod settings;
mod transactions;
mod ttl;
mod watchers;
mod worker;

pub use consumer::Consumer;
pub use keys::Keys;
pub use settings::{KEYSPACE, Settings, Work, Workload};
pub use watchers::Watchers;
pub use worker::{KEY_PREFIX, Worker};

use crate::checker::changes::Changes;

/// All workloads.
pub fn all() -> Vec<Box<dyn Workload>> {
    let mut all: Vec<Box<dyn Workload>> = vec![
        Box::new(register::Register::atomic()),
        Box::new(register::Register::regular()),
        Box::new(register::Register::loose()),
        Box::new(register::Register::delete()),
        Box::new(register::Register::many_keys()),
        Box::new(register::Register::skewed()),
        Box::new(register::Register::repeats()),
        Box::new(register::Register::repeats_without_age()),
        Box::new(set::Set::default()),
        Box::new(set::Set::once()),
        Box::new(set::Set::sloppy()),
        Box::new(carts::Carts),
        Box::new(counter::Counter),
        Box::new(append::Append),
        Box::new(sessions::Sessions::lww()),
        Box::new(sessions::Sessions::siblings()),
        Box::new(batch::Batch),
        Box::new(ttl::Ttl),
        Box::new(recreate::Recreate),
        Box::new(register::Register::watch()),
        Box::new(index::Index::Lww),
        Box::new(index::Index::Siblings),
        Box::new(index::Index::Cas),
    ];
    for cas in cas::Cas::all() {
        all.push(Box::new(cas));
    }
    for transactions in transactions::Transactions::ALL {
        all.push(Box::new(transactions));
    }
    for redis in redis::Redis::ALL {
        all.push(Box::new(redis));
    }
    all.push(Box::new(dynamodb::Register));
    all.push(Box::new(dynamodb::Index));
    let [.., cas] = cas::Cas::all();
    let [bank, ..] = transactions::Transactions::ALL;
    all.push(Box::new(consumer::WithHistory {
        name: "history",
        about: "cas with a history, which a consumer follows",
        inner: Box::new(cas),
        checker: Changes { is_bank: false },
    }));
    all.push(Box::new(consumer::WithHistory {
        name: "history-bank",
        about: "bank with a history: the sums hold at each stamp",
        inner: Box::new(bank),
        checker: Changes { is_bank: true },
    }));
    all
}

/// The workload with this name.
pub fn by_name(name: &str) -> Option<Box<dyn Workload>> {
    all().into_iter().find(|workload| workload.settings().name == name)
}
