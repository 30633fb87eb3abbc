//! Quorums: how the coordinator of a request gets enough replicas to answer.
//!
//! The coordinator is the node that runs a client's request. It starts one state machine for each put or
//! read, and the machine decides which replicas to ask and when to reply:
//!
//! - A [`put`] gets a version, sends it to all reachable home replicas at once, and replies to the client after `w`
//!   acknowledgements. The coordinator's own copy is one of them. The stamp of a strict `lww` put needs the [`consent`]
//!   of a majority before it is stored. [`write`](mod@write) decides on which node a put runs, and [`forward`] brings it there.
//!   A [`rescue`] finishes a strict put whose coordinator has died.
//! - A [`read`] asks `r` replicas and merges their answers. If the answers differ, it stores the merged
//!   version on the replicas that lack it, until `n − r + 1` replicas have it. Only then does it reply. Hence
//!   no later read can return something older. A get and a page of a scan are both reads (see [`page`]).
//!   An [`omission`] lets a page pass many deleted and expired rows.
//!
//! Both count answers with a [`tally`], which says whether the quorum is met, still possible, or impossible.
//! [`choice`] decides which replicas a read asks first, and when it asks one more. [`limiter`] limits how
//! many requests a node accepts at a time. [`silence`] notices a node that stands still, so that writes go to another
//! one, and [`distance`] how far away a node is. [`recall`] finds out what became of the earlier attempts of a repeated write without offers.
//! [`lease`] says how long their answers hold. A [`query`] finds keys through an index. A [`transaction`] changes several [`cas`] keys together,
//! and [`whole`] keeps a backup from splitting one. [`quota`] decides whether a keyspace has room for a write.
//!
//! The machines are pure. The drivers in `node/requests` pass events to them and carry out their effects in
//! order. Each rule of a machine has a golden script in `scripts`, whose first line states the rule.
//!
//! Caveats:
//! - Only the scan of one partition key asks fallbacks. Any other scan does not see a sloppy write until its hints have been delivered to
//!   the home replicas.
//! - With `2 r <= n` a read writes back only to the replicas that it asked. A later read may ask others and
//!   return something older.

pub mod cas;
pub mod choice;
pub mod consent;
pub mod distance;
pub mod forward;
pub mod lease;
pub mod limiter;
mod node_map;
pub mod omission;
pub mod own_copy;
pub mod page;
pub mod put;
pub mod query;
pub mod quota;
pub mod read;
pub mod recall;
pub mod rescue;
pub mod silence;
pub mod tally;
pub mod transaction;
pub mod whole;
pub mod write;
