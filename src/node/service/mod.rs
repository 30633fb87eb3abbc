//! The entrance to the node: everything that clients, operators and other nodes may ask of it.
//!
//! `src/api` and `src/rpc` declare what can be asked, as traits. The files here implement these traits. So
//! the network code needs to know nothing about the rest of the node.
//!
//! - [`clients`] serves the requests of clients. It asks `src/node/admission` whether there is room for a
//!   request, lets `src/node/requests` run it, and counts the result in the metrics.
//! - [`operators`] answers the requests of operators, for example for `quoral status`, and changes
//!   keyspaces.
//! - [`automatic`] commits the joins and leaves that nodes have asked for, and replaces a dead node. [`absences`] watches for one.
//! - [`growth`] gives keyspaces more replicas when the cluster has grown.
//! - [`users`] changes users and their rights. [`notices`] makes sure that members hear of revocations and drops.
//! - [`repair`] repairs the whole cluster for an operator. It asks each node to do its part.
//! - [`standing`] finds out how well the replicas agree, and which problems the nodes have.
//! - [`workers`] says what the background jobs do, and why they wait.
//! - [`peers`] answers the requests of other nodes. It checks that the node may ask, and that this node owns
//!   the key. [`replica`] then reads or writes the record.
//!
//! Caveats:
//! - An operator's request waits only a short time for each other node. A node that does not answer is shown
//!   as such, so the answer may have gaps.
//! - A write that another node has forwarded counts like the write of a client. So it can be refused because
//!   of too much load on this node.
//!
//! # The way of a login
//!
//! 1. `src/net/tls/mod.rs` makes the TLS handshake, in a task for this connection, and notes which certificate the caller has shown.
//! 2. `src/frontend/grpc/login.rs` adds the token of each call, and refuses strangers before their messages are read.
//! 3. `src/api/guard.rs` asks `src/security/login.rs` about each request, by the users in the current cluster map (`src/ring/access.rs`).
//!    The coordinator takes only requests that have passed it.
//! 4. A change of users is a change of the cluster map (`src/security/users.rs`, `src/node/service/users.rs`).
//!
//! # The built-in page
//!
//! 1. `src/frontend/http/page/assets` has plain JavaScript modules, which are part of the binary. `main.js` asks for one JSON.
//! 2. `src/frontend/http/page/snapshot.rs` gathers it from all nodes, once for all viewers. The verdict comes from `src/report/status`,
//!    as that of `quoral status` does.
//! 3. Each node records its own last hour (`src/telemetry/history.rs`), and the showing node adds them up.
//!
//! # Busy keys and slow requests
//!
//! 1. While a request runs, the drivers note what it waits for (`src/node/host/trace.rs`). The state machines know nothing of that.
//! 2. `src/node/requests/tracked.rs` counts it when it ends: in the metrics, and in `src/telemetry/top/recorder.rs`.
//! 3. For `quoral top`, `src/node/service/top.rs` merges the reports of all nodes. `src/api/guard.rs` hides the keys that the caller may not read.

pub mod absences;
pub mod automatic;
pub mod cas;
mod changes;
pub mod clients;
pub mod feed;
pub mod growth;
mod history;
mod history_names;
mod index;
pub mod notices;
mod observations;
mod offers;
pub mod operators;
mod page;
pub mod peers;
pub mod repair;
pub mod replica;
mod restores;
pub mod sites;
pub mod standing;
mod tables;
mod top;
pub mod users;
mod versions;
pub mod workers;
