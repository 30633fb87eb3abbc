//! Rebalancing: nodes get the records that they must have and do not have, page by page (see `src/rebalance/mod.rs`).
//! There are two reasons for that, each with a task of its own.
//!
//! After the loss of a disk, [`receiver`] receives all trees again. When a tree is received,
//! `src/node/antientropy/refill.rs` compares it with those of all other home replicas.
//!
//! The owners of partitions can change while the cluster serves (see `src/ring/transition`):
//! - [`copier`] takes the records that this node must have as a new owner, and hands on those that are no longer its
//!   own. [`copies`] tells other nodes how complete its copies are.
//! - [`stepper`] asks all nodes for that, and proposes the next cluster map when they are ready for it.
//!
//! [`own_disk`] says whether this node's disk has room for more partitions.
//!
//! [`source`] answers the requests of other nodes for pages.
//!
//! # A change of the owners
//!
//! 1. `src/ring/transition/staging.rs` turns what is wanted into a cluster map that names the new owners.
//! 2. On each node `src/ring/transition/partition_copy.rs` decides what its copies need: take records, compare them, or hand
//!    them on and delete them. `src/node/rebalance/copier.rs` does it.
//! 3. `src/node/rebalance/stepper.rs` asks all nodes how complete their copies are. `src/ring/transition/steps.rs`
//!    says which map comes next.
//!
//! # A lost disk
//!
//! 1. A node that has lost its disk gets all its records back from the other replicas. Until then it does not
//!    answer reads (`src/replica/refill.rs`).
//! 2. `src/node/rebalance/receiver.rs` asks other nodes for the records of each tree, page by page.
//!    `src/rebalance/transfers.rs` decides which tree comes next, and from which node. `src/rebalance/pace.rs`
//!    gives way to clients. On the other node `src/node/rebalance/source.rs` answers.
//! 3. The commit thread merges a page and syncs once for all its records (`src/node/store/page.rs`).

pub mod copier;
pub mod copies;
pub mod own_disk;
pub mod receiver;
pub mod source;
pub mod stepper;
