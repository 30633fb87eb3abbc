//! Rebalancing: nodes get the records that they must have, and do not have yet.
//!
//! A node lacks all records of a *tree* (one keyspace in one partition) after its disk was lost. Comparing Merkle
//! trees would bring them back one by one, which takes days for a large disk. So the node first makes a
//! *transfer* of each tree:
//!
//! 1. It asks another home replica, the *source*, for the records in the order of their keys, page by page. A page
//!    is stored with one sync. The last key of the page is stored with it ([`position`]), so after a restart the
//!    transfer continues there.
//! 2. [`transfers`] decides which trees are received at a time, and from which sources. If a source fails, another
//!    one continues after the last key.
//! 3. [`pace`] makes the rests longer when clients keep the nodes busy.
//!    [`speed`] measures how fast the node copies.
//! 4. When the source has no more records, the tree is compared with those of *all* other home replicas
//!    (`antientropy`). That finds what the source did not have, and what was written meanwhile. If nothing differs,
//!    it costs one message. Only then does the tree count in reads (`replica::refill`).
//!
//! Before that, it asks for hundreds of trees at a time, and gets each that is small. Most trees are, in a cluster with many keyspaces.
//!
//! So a transfer only saves work. If one leaves out a record, the comparison brings it.
//!
//! Records are merged with those that are stored, and never replace them. Clients write to the tree during the
//! transfer. A page that was on its way for too long is dropped: since it was read, a key in it may have been
//! deleted, and its tombstone purged (`tombstone`).
//!
//! While a transfer goes on, no other node compares this tree with its own. It would send the same records one by
//! one.
//!
//! Caveats:
//! - If no home replica can give pages, because it lacks the tree as well, the trees are
//!   compared without a transfer.
//! - New owners of a partition get their records in pages too, but a state machine for each partition copy
//!   (`src/ring/transition/partition_copy.rs`) decides about them, and not [`transfers`]. [`agenda`] says which
//!   partition copy has its turn.

pub mod agenda;
pub mod pace;
pub mod position;
pub mod speed;
pub mod transfers;
