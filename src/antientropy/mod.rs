//! Anti-entropy: the home replicas of a partition find out where they differ, and become equal.
//!
//! Each home replica keeps a Merkle tree for every keyspace in every partition. A leaf of the tree has a sum
//! over the fingerprints of its records, and a node above has the sum of its leaves. If two replicas have
//! equal roots, they have equal records, and the comparison costs one message.
//!
//! 1. `tree` defines the tree, and `forest` keeps all trees of a node up to date with each write. `debts` has what blind writes leave for later.
//!    `change_log` lets the trees survive a crash.
//! 2. From time to time two replicas compare the roots of their trees.
//! 3. If the roots differ, the state machine in `exchange` compares the nodes below them, down to where few
//!    records are left. It lists those, fetches the records that are newer on the other replica, and sends
//!    the records that are newer here. They travel in pages, at the speed that `pace` allows. If much differs, several sections of the
//!    tree can be repaired at once.
//! 4. `records` reads the records of a node of a tree from storage, and `ranges` divides a large leaf.
//! 5. `proofs` remembers when two trees were last equal, and `engaged` which trees are being exchanged now.
//!
//! Every record that arrives is merged with the stored one, like any other write. So it does no harm if a
//! list is out of date when the records are sent: a record is then sent in vain, or the next exchange finds
//! the difference.
//!
//! Caveats:
//! - Records of the last 5 seconds are left out, because the writes themselves will probably bring them. So `quoral repair`
//!   waits until earlier writes are old enough. A stamp that is more than `clock.max_skew_ms` ahead does not count as new,
//!   because it comes from a wrong clock and does not tell when the record was written.
//! - While a tree is written to all the time, its roots are never equal. Two complete exchanges in a row then prove that it
//!   was equal before the first of them, so the proof is one interval older.
//! - After a crash some parts of the trees are rebuilt. A tree can't be compared until it is complete again.
//!
//! Sources: Dynamo compares Merkle trees (DeCandia et al. 2007, section 4.7). Riak's active anti-entropy
//! updates them with each write, instead of building them for each comparison.

mod change_log;
pub mod debts;
mod duties;
pub mod engaged;
pub mod exchange;
pub mod forest;
pub mod pace;
pub mod pass;
pub mod progress;
pub mod proofs;
pub mod ranges;
pub mod rebuild;
pub mod records;
mod region_set;
pub mod shared;
mod stored_region;
pub mod tree;
