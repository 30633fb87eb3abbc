//! What a node needs from the machine on which it runs: clocks, randomness, a data directory, open files,
//! tasks.
//!
//! The files here know nothing about keys, requests or other nodes' data, so every other folder of `src/node`
//! may use them. They are used in this order when a node starts:
//!
//! 1. `owner.rs`: if root runs the process, the files that it makes belong to the owner of the data
//!    directory.
//! 2. `env.rs` passes in the clocks, the random numbers and the network. The simulator passes in others. It
//!    also has the clock that a running node uses, which is corrected by the clocks of the other nodes.
//! 3. `datadir.rs` locks the data directory, and reads to which cluster and node it belongs.
//! 4. `files.rs` divides the open files of the process between the storage, the other nodes and the clients.
//! 5. `tasks.rs` starts the long-lived tasks of the node, and notices when one of them ends.
//!
//! While the node runs, `log_pace.rs` limits how often a problem that lasts is logged, and `progress.rs` says how far its start
//! has come. `request_loop.rs` drives the state machines of many requests in one task. `budget.rs` shares an amount of memory among tasks.
//! `hook.rs` runs a program that the configuration names, and `setting.rs` holds a value that a reload may change.
//!
//! Caveats:
//! - A copy of a data directory can't be told from the original here. The other nodes find out
//!   (`src/node/peers/hello.rs`).
//! - A long-lived task is never restarted alone. If one ends, the whole node stops, and the service manager
//!   starts it again.

pub mod budget;
pub mod datadir;
pub mod env;
pub mod files;
pub mod hook;
pub mod log_pace;
pub mod owner;
pub mod progress;
pub mod request_loop;
pub mod setting;
pub mod tasks;
pub mod trace;
