//! The running node: the place where all other modules meet.
//!
//! The modules outside this folder decide: which replicas a write needs, which record is newer, when a node
//! may serve. Most of them do no IO, and get the time as an argument. This folder gives them clocks, tasks, a
//! disk and connections, and carries out what they ask for.
//!
//! # The rooms
//!
//! Each folder is a room. The rooms have levels, and a room uses only itself and rooms of lower levels. The
//! test in `tests/tidy/circles.rs` checks that.
//!
//! 1. [`host`] is the machine on which the node runs: clocks, random numbers, open files, tasks and the data
//!    directory. [`config`] reads the configuration.
//! 2. [`admission`] decides whether the node accepts a request now. [`store`] has the commit thread, which
//!    writes everything that the node stores.
//! 3. [`peers`] has the connections to the other nodes. Questions to them go through `src/node/peers/ask.rs`.
//! 4. [`cluster`] knows the cluster map and which nodes are alive. [`hinted`] keeps the writes that other
//!    nodes have missed, and delivers them later.
//! 5. [`consensus`] decides the versions of keys in `cas` keyspaces.
//! 6. [`requests`] runs the requests of clients. The background jobs are on the same level: [`antientropy`]
//!    makes replicas equal, and [`maintenance`] cleans up the disk.
//! 7. [`service`] is the entrance: everything that clients, operators and other nodes may ask.
//! 8. [`lifecycle`] makes all these parts from a configuration, starts them, and stops them.
//!
//! # The way of a put
//!
//! 1. `src/node/service/clients.rs` gets a validated request from the frontend, has its rights checked, and asks
//!    [`admission`] whether there is room for it.
//! 2. `src/node/requests/write.rs` finds the replicas of the key in the cluster map. If another node must
//!    coordinate the write, `src/node/requests/forward.rs` sends the request there, and that node runs the
//!    next steps. If the write has a request id, `src/node/requests/repeat.rs` first finds out whether it was
//!    carried out before.
//! 3. `src/node/requests/put_driver.rs` runs the state machine of the put (`src/quorum/put.rs`), which says
//!    what must happen next.
//! 4. The coordinator makes the new version. The job goes through `src/node/store/mod.rs` to the commit thread
//!    (`src/node/store/writer.rs`), which merges the version into the stored record and syncs it.
//! 5. The version is sent to the other replicas, in an `lww` keyspace while the coordinator still syncs. There `src/node/service/peers.rs` checks that the
//!    replica owns the key, and `src/node/service/replica.rs` gives the record to the commit thread of that
//!    node.
//! 6. The client gets its answer when enough replicas have acknowledged the write. For each home replica that
//!    has not acknowledged it by the deadline, `src/node/hinted/mod.rs` stores a hint.
//!    `src/node/hinted/delivery.rs` sends the hint when that replica can be reached again.
//!
//! # Rules between the rooms
//!
//! 1. While the node runs, only the commit thread writes to the storage. Each job reads, merges and writes
//!    before the next one begins, so no write gets lost between two others. [`lifecycle`] writes a few
//!    entries itself, before the commit thread starts and after the last job.
//! 2. Nothing is acknowledged or shown to a reader before it is durable, unless the node is configured with
//!    `durability = "interval"`.
//! 3. Background jobs give way to clients: they rest longer while [`admission`] is busy. They never use
//!    [`requests`].
//! 4. Each job is given only the parts of the node that it uses, often as a struct like `ScrubParts`. No
//!    object has everything.
//! 5. Decisions are made by state machines in other modules, which can be tested without a node. The code
//!    here tells them what has happened, and carries out what they ask for, in that order.

pub mod admission;
pub mod antientropy;
pub mod cluster;
pub mod config;
pub mod consensus;
pub mod hinted;
pub mod host;
pub mod lifecycle;
pub mod maintenance;
pub mod peers;
pub mod rebalance;
pub mod requests;
pub mod service;
pub mod store;
