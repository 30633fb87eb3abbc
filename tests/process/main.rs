//! Tests with real processes: clusters of `quoral serve` that are killed, stopped, started on wrong
//! directories and sent junk.
//!
//! Only real processes can show that acknowledged data is on the disk after a SIGKILL, that a dead or stopped
//! node causes no long pause, and that no bytes from a stranger can bring a node down.
//!
//! `QUORAL_KILL_ROUNDS` sets the rounds of the test that kills all nodes at once (default 2, the goal is 20).
//! `QUORAL_FLIP_ROUNDS` sets the rounds of the test that damages files (default 4, the goal is 50).

#![allow(clippy::disallowed_methods, reason = "real processes need real time")]
#![allow(
    clippy::await_holding_lock,
    reason = "each test has its own runtime, in which no other task takes the lock"
)]

mod addresses;
mod aside;
mod automatic;
mod backup;
mod bad_input;
mod batch;
mod blind_writes;
mod builds;
mod cas;
mod ci_cache;
mod cli;
mod client;
mod closed_log;
mod cluster;
mod compaction;
mod crashes;
mod dev;
mod docs;
mod errors;
mod feed;
mod fixtures;
mod flips;
mod founding;
mod full_disk;
mod grpc_rules;
mod hangups;
mod health;
mod hints;
mod history;
mod http;
mod identity;
mod indexes;
mod keyspaces;
mod late;
mod library;
mod link;
mod load;
mod logs;
mod lost;
mod lost_decision;
mod members;
mod metrics;
mod modes;
#[path = "../rooms/mounts.rs"]
mod mounts;
mod next_steps;
mod offered;
mod open_files;
mod overload;
mod ownership;
mod peer_limits;
mod python;
mod quotas;
mod raw_text;
mod readiness;
mod redis;
mod refill;
mod rejoin;
mod releases;
mod repair;
mod repair_bytes;
mod repair_now;
mod restore;
mod retired;
mod retries;
mod scrub;
mod security;
mod semantics;
mod session_stream;
mod sessions;
mod sites;
mod sloppy;
mod slow_disk;
mod slow_network;
mod space;
mod stamps;
mod starts;
mod systemd;
mod tombstones;
mod transactions;
mod upgrades;
mod watch;
mod watchdog;
mod workers;
