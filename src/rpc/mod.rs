//! How the nodes of a cluster talk to each other.
//!
//! A node asks another one through a [`link`], which keeps one connection to it. On the other node,
//! [`service`] reads the peer requests, and that node answers them. The requests and their answers are the typed
//! values of [`messages`]: for example, to store a record, to send one, or to compare a Merkle tree.
//!
//! No code outside this module uses the protobuf messages between nodes.
//!
//! A connection begins with a greeting, which `src/node/peers/hello.rs` judges. Records travel in their stored format
//! (`src/version/codec.rs`). Requests name a keyspace by its id, so one for a dropped keyspace never reaches a later
//! one of that name.
//!
//! # Versions
//!
//! Two nodes use the newest protocol that both speak. `src/ring/release.rs` has the rules.
//! New fields and new operations need no new protocol: an older node ignores a field that it does not know, and refuses an
//! operation that it does not know as `BAD_REQUEST`.
//!
//! # Late messages
//!
//! A message that was delayed for long could bring back a key that was deleted and purged meanwhile. So a node
//! refuses as `LATE`:
//!
//! - a forwarded write whose sender has stopped waiting for it;
//! - any operation that was on its way for longer than `repair.message_age_ms`, which is at most
//!   `MESSAGE_AGE_MAX` (10 minutes). For an operation that stores what a write, a read or an exchange has
//!   produced, the time counts from when that began.
//!
//! `quoral_late_operations_total` counts them. Wall clocks play no part in this. Each message says what the
//! sender's monotonic clock showed when it left, and the fastest of the recent messages tells the receiver how
//! that clock relates to its own. The receiver keeps this knowledge while a link is silent, for example because
//! the receiver itself was frozen. The sender's clock stands still while its machine is suspended, so
//! [`suspensions`] adds that time to the age of its writes.

pub mod buffers;
mod checksum;
mod limits;
pub mod link;
pub mod messages;
pub mod service;
#[cfg(test)]
mod slow_tests;
pub mod suspensions;
