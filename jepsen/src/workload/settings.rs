//! What a workload consists of, and the settings that it needs.

use std::future::Future;
use std::pin::Pin;

use super::keys::Keys;
use super::worker::Worker;
use crate::checker::Checker;
use quoral_client::proto;

/// The name of the keyspace that the clients use.
pub const KEYSPACE: &str = "jepsen";

/// The work of a client, until it is done.
pub type Work<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// What clients do in a run, and how the run is judged.
pub trait Workload: Send + Sync {
    /// The name, the keyspace, and other settings.
    fn settings(&self) -> Settings;
    /// Does one step on a key: one operation, or a few that belong together.
    fn step<'a>(&'a self, worker: &'a mut Worker, key: u64) -> Work<'a, ()>;
    /// Reads a key at the end of the run, through one node and from all replicas. Returns whether there was
    /// an answer.
    fn final_read<'a>(&'a self, worker: &'a mut Worker, key: u64, node: usize) -> Work<'a, bool>;
    /// Reads the whole keyspace through one node, after the final reads of all keys. Returns whether there was an answer.
    fn final_scan<'a>(&'a self, _: &'a mut Worker, _node: usize) -> Work<'a, bool> {
        Box::pin(async { true })
    }
    /// The checkers that judge the history.
    fn checkers(&self) -> Vec<Box<dyn Checker>>;
}

/// Everything about a workload that is not code.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The name that the user types.
    pub name: &'static str,
    /// A description for the list of workloads, in a few words.
    pub about: &'static str,
    /// The keyspace that the clients use. The runner fills in its name.
    pub keyspace: proto::CreateKeyspaceRequest,
    /// How many keys are used at a time, and how many steps each of them gets.
    pub keys: Keys,
    /// More sections for every node's configuration.
    pub config: &'static str,
    /// Whether the final reads begin only when all hints have been delivered.
    pub waits_for_hints: bool,
    /// Whether the nodes need clocks that can be moved, even if no nemesis asks for them.
    pub wants_clocks: bool,
    /// How far the clock of every second node is ahead during the whole run, in milliseconds. This needs `wants_clocks`.
    pub skew_ms: i64,
    /// Whether a write may take effect twice where a replica is new or has lost data, and so does not know its request id.
    pub needs_request_memory: bool,
    /// Whether the clients drop the keyspace, so that others can't rely on it.
    pub drops_keyspace: bool,
    /// Whether `config` lets tombstones be purged within a run.
    pub purges: bool,
    /// Whether a run proves too little if no tombstone is purged.
    pub needs_purge: bool,
    /// The factor by which faults, and the pauses between them, are longer than usual.
    pub stretch: u32,
    /// Whether the clients speak the Redis protocol.
    pub redis: bool,
    /// Whether the clients make transactions, on whole groups of keys.
    pub transacts: bool,
}

impl Settings {
    /// A workload on an `lww` keyspace.
    pub fn lww(name: &'static str, about: &'static str, keys: Keys) -> Settings {
        Settings::new("lww", name, about, keys)
    }

    /// A workload on a `siblings` keyspace.
    pub fn siblings(name: &'static str, about: &'static str, keys: Keys) -> Settings {
        Settings::new("siblings", name, about, keys)
    }

    /// A workload on a `cas` keyspace.
    pub fn cas(name: &'static str, about: &'static str, keys: Keys) -> Settings {
        Settings::new("cas", name, about, keys)
    }

    /// Three replicas, `r = w = 2`, and defaults for all other settings.
    fn new(conflicts: &str, name: &'static str, about: &'static str, keys: Keys) -> Settings {
        let keyspace = proto::CreateKeyspaceRequest {
            conflicts: conflicts.into(),
            n: 3,
            r: 2,
            w: 2,
            ..Default::default()
        };
        Settings {
            name,
            about,
            keyspace,
            keys,
            config: "",
            waits_for_hints: false,
            wants_clocks: false,
            skew_ms: 0,
            needs_request_memory: false,
            drops_keyspace: false,
            purges: false,
            needs_purge: false,
            stretch: 1,
            redis: false,
            transacts: false,
        }
    }

    /// Whether the keyspace is a DynamoDB table, and so the clients use the DynamoDB ports.
    pub fn has_table(&self) -> bool {
        !self.keyspace.table.is_empty()
    }

    /// The same with other quorums.
    #[must_use]
    pub fn quorums(mut self, r: u32, w: u32) -> Settings {
        self.keyspace.r = r;
        self.keyspace.w = w;
        self
    }
}
