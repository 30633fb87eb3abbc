//! A fault suite for Quoral in the style of Jepsen. It starts real processes, causes real faults, and checks
//! the recorded history.
//!
//! It knows the `quoral` binary, the protos and the Rust client, and nothing else of the database.

pub mod audit;
pub mod checker;
pub mod client;
pub mod cluster;
pub mod edn;
pub mod history;
pub mod nemesis;
pub mod network;
pub mod probes;
pub mod purges;
pub mod recorder;
pub mod report;
pub mod runner;
pub mod schedule;
pub mod serve;
pub mod system;
pub mod transactions;
pub mod workload;
