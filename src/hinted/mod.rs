//! Hinted handoff: a node keeps the writes that another node missed, and sends them when that node is back
//! (Dynamo, DeCandia et al. 2007, section 4.6).
//!
//! If a home replica did not acknowledge a write, the coordinator stores a *hint* for it: the record, in a
//! durable log for that target ([`queue`]). When the target is reachable again, its hints are sent to it,
//! oldest first, and merged there like any repair. A hint is deleted when the target has acknowledged it
//! ([`delivery`]). If the target has left the cluster, its hints go to the current home replicas of their
//! keys ([`heirs`]). [`progress`] measures how fast hints are delivered.
//!
//! A replica that answers nothing at all gets a hint when the write has lasted for `HINT_SILENT_AFTER`, even if its
//! connection is still open.
//!
//! A *fallback* is a node that takes a write in place of a home replica, if the client allowed that (`sloppy`). Reads can find its hint
//! by the key. The code calls such a hint an *only copy*, because no home replica may have the write, and then anti-entropy can't help.
//! So an only copy is delivered at any age, and all purges wait for it (`src/hinted/reports.rs`). While the owners of its key change,
//! it stays until a target has it that owns the key before and after the change, or until the change has ended.
//!
//! Caveats:
//! - Some writes get no hint, because there are limits: a time, a share of the disk, and any number of bytes that the
//!   operator has set. A start reads all hints, so it takes longer while there are many. A hint is also lost if its disk is lost. Anti-entropy then makes the replicas equal.
//!   At a limit the write itself goes on, unless it is sloppy and the hint would be its only copy.
//! - A node that leaves the cluster takes its undelivered hints along. The plan warns of the only copies that it has at that time, and
//!   it stands in for no further write. Nor does a node that is joining, because an abort would remove it.
//! - Each write has a hint of its own, even if a key is written many times. Records merge in any order, so a
//!   delivery can be interrupted, and a hint can be sent twice.
//! - No purge waits for the other hints. One that is older than `hints.window_ms` (the *window*) could bring back a key that was deleted and
//!   purged since. So its target accepts it only if the target has owned the key, and has purged nothing, since the hint was
//!   written (`src/replica/last_purge.rs`). That is so while the target is away, and for some minutes after that.

pub mod delivery;
pub mod heirs;
pub mod kept;
mod numbers;
pub mod progress;
pub mod queue;
pub mod ranges;
pub mod reports;
