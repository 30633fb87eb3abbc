//! A client for Quoral, the leaderless key-value database in the style of Amazon's Dynamo.
//!
//! ```no_run
//! use quoral_client::{Client, NewKeyspace};
//!
//! # async fn f() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(["127.0.0.1:7400", "127.0.0.1:7410"]).await?;
//!
//! // In the keyspace `default` each key has one value, and the last write wins.
//! let profiles = client.keyspace("default");
//! profiles.put("user:7", "Ada").await?;
//! assert_eq!(profiles.get("user:7").await?.one()?.map(|value| &value[..]), Some(b"Ada".as_slice()));
//!
//! // In a `siblings` keyspace the values of concurrent writes are all kept. An update merges them.
//! // A cart has one row for each item, whose value is the quantity.
//! client.ensure_keyspace(NewKeyspace::siblings("carts").sloppy(true)).await?;
//! let carts = client.keyspace("carts");
//! carts.update(("ada", "milk"), |found| {
//!     let quantities = found.values().filter_map(|value| String::from_utf8_lossy(value).parse::<u32>().ok());
//!     (quantities.max().unwrap_or(0) + 1).to_string()
//! }).await?;
//! # Ok(())
//! # }
//! ```
//!
//! All methods that send requests need a Tokio runtime.
//!
//! # Where requests are sent
//!
//! Any node can answer a request for any key, but a *home replica* of the key answers without forwarding it.
//! So the client asks the cluster in the background which node owns what, and sends each request to a home
//! replica that is up. It also learns the addresses of nodes that it was not given. If these addresses can't
//! be reached from the client's network, the given ones are used.
//!
//! Each address of a name counts as a node, and names are looked up again in the background. A node that has failed or was silent
//! gets requests again when it has answered a probe. Events of the crate `tracing`, with the target `quoral_client`, show nodes that
//! go down (`WARN`) or come back (`INFO`), and retries (`DEBUG`).
//!
//! A client stays in the cluster that it reaches first. If a node of another cluster gets one of the addresses, the client
//! goes on through the other nodes. If none of them is left, requests fail with [`Error::is_other_cluster`].
//!
//! # Errors and retries
//!
//! [`Error::applied`] says whether a write that failed was surely not applied, or may have been.
//!
//! The client sends a failed request again when that is safe, and to another node if there is one. It is safe
//! if the request was surely not applied, or if sending it twice has the effect of sending it once. The
//! second is true of reads. It is also true of puts and deletes, because each carries a *request id*, and the
//! cluster applies all attempts with one id once.
//!
//! If a node is silent for 75 ms, a request for a key is also sent to another node, under the same rules, and the
//! first answer counts. So a node that stands still delays a request only a little ([`Builder::hedge_after`]).
//!
//! Retries are limited so that they don't make an overload worse:
//!
//! - The pauses between attempts are random and grow, and an overloaded node can ask for a longer one.
//! - A budget limits retries to a tenth of all requests in the long run. In addition, each request may be sent to another node
//!   once if its own node dies or shuts down.
//! - All attempts together end at the request's deadline, 5 seconds after its start by default.
//!
//! [`Builder`] changes these settings, and [`RetryPolicy::NEVER`] turns retries off.
//!
//! There is one exception to "applied once". When the network is partitioned, two attempts can be applied on
//! two sides that don't know of each other. In a `siblings` keyspace they still count as one version. In an
//! `lww` keyspace the second attempt is a write of its own. If the nodes' clocks differ, it may win over
//! another client's write that came after it.
//!
//! A large request or answer waits half a second for a node that hangs. Batches, and scans and queries without a partition key, can wait
//! 0.9 seconds.
//!
//! Dropping a Tokio runtime waits for the lookups of names that are in progress, and its `shutdown_background` does not.
//!
//! ## What a request id costs
//!
//! The first attempt of a write costs little more than a write without an id. For a later attempt, or a first one that
//! took long to arrive, the node asks the other home replicas whether they know the id. Each node remembers an id for ten
//! minutes, and at most as many ids as its `limits.request_ids` allows. Beyond that, writes with an id are refused as if the
//! node were overloaded.
//!
//! So a program that would exceed this limit for a long time should send its writes without an
//! id: with [`Put::unnamed`] for one write, or with [`Builder::request_ids`] for all. Such a write is sent again only if it
//! was surely not applied.
//!
//! # Conditional writes
//!
//! In a keyspace made by [`NewKeyspace::cas`], a write can depend on what the key holds: see [`Conditional`], [`Keyspace::add`],
//! [`Keyspace::touch`], [`Keyspace::modify`] and [`Keyspace::lock`]. There "applied once" has no exception. A batch with such a
//! write is sent again after an error, but not because a node is silent.
//!
//! # Transactions
//!
//! [`Keyspace::transact`] changes up to 100 keys of `cas` keyspaces together or not at all, and [`Keyspace::transact_get`] reads them
//! at one instant. Both are sent again after an error, but not because a node is silent.
//!
//! # Indexes
//!
//! [`Keyspace::query`] finds keys by a field of their JSON values, after [`Keyspace::create_index`].
//!
//! # Changes
//!
//! [`Keyspace::watch`] follows the changes of a keyspace with a feed, for example to fill a cache or a search index.
//!
//! # Many requests at once
//!
//! Small requests that may be sent again share one stream to each node ([`Builder::streams`]). For the client and the
//! nodes this is much cheaper than a gRPC call for each request. A [`Pipeline`] has streams of its own, and sends every
//! request on them. A [`Batch`] sends up to 1 000 requests in one message. [`Scan::count`], [`Scan::delete_all`] and
//! [`Scan::expire_all`] work on all rows of a partition key.
//!
//! # TLS and logins
//!
//! A cluster with a key needs [`Credentials`]. `UNAUTHENTICATED` and `PERMISSION_DENIED` say that a request was not applied,
//! and it is not sent again. If a node's certificate is not trusted, the client tries the other nodes, and then fails with
//! `UNAUTHENTICATED`.
//!
//! # What is missing
//!
//! An update in an `lww` keyspace is not an atomic read-modify-write.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod action;
mod attempt;
mod backup;
mod batch;
mod builder;
mod call;
mod choice;
mod client;
mod cluster;
mod conditional;
mod connection;
mod copies;
mod covering;
mod credentials;
mod directory;
mod distance;
mod endpoint;
mod error;
mod hedge;
mod identity;
mod index;
mod item;
mod keyspace;
mod lock;
mod modify;
mod nodes;
mod op;
mod pipeline;
pub mod proto;
mod query;
mod raw_watch;
mod request;
pub mod retry;
pub mod route;
mod rows;
mod scan;
mod session;
mod streams;
mod tls;
mod traffic;
mod transaction;
mod tries;
mod update;
mod values;
mod watch;

/// So that the tests of this crate compile the Rust examples of the documentation.
#[cfg(doctest)]
#[doc = include_str!("../../docs/clients.md")]
struct Examples;

pub use action::Action;
pub use attempt::Attempt;
pub use batch::{Batch, MixedBatch};
pub use builder::Builder;
pub use client::Client;
pub use cluster::NewKeyspace;
pub use conditional::{Add, Conditional, Touch};
pub use credentials::Credentials;
pub use error::{Applied, Code, Conflict, Error, Reached};
pub use identity::KnownCluster;
pub use index::NewIndex;
pub use item::{Item, MixedOutcome, Outcome};
pub use keyspace::Keyspace;
pub use lock::{HeldLock, Lock};
pub use modify::Modify;
pub use op::Op;
pub use pipeline::Pipeline;
pub use proto::{IndexInfo, KeyspaceInfo, NodeStatus, StatusResponse};
pub use query::{Query, QueryPage, Row};
pub use raw_watch::RawWatch;
pub use request::{Answer, Delete, Get, Put, RequestId};
pub use retry::RetryPolicy;
pub use scan::{Entry, Page, Pages, Scan};
pub use session::Session;
pub use transaction::{ActionResult, TransactGet, Transacted, Transaction};
pub use update::Update;
pub use values::{Context, Found, Key, Level, Sibling, Stamp, Verdict, Written};
pub use watch::{Change, Watch, WatchPage, Watcher};
