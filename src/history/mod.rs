//! The history of a `cas` keyspace: each committed change once, in its key's order, with the old and the new value. Streams and
//! restores to any second read it.
//!
//! A change is decided together with its value, in the record's *outbox* (`src/version/cas/outbox.rs`). A *filer* moves it into a
//! [`page`], which is an ordinary `cas` key. So replicas need not learn decisions, and repairs, refills and changes of owners need
//! no code for the history.
//!
//! A *log* is the history of one keyspace from switching on to switching off. It has a few *shards*. Each is a fixed range of
//! partitions, with its own row of pages. Its filer is the first owner that answers of one of those partitions, but rivals are harmless.
//! Coordinators tell the filer which keys they have written. These reports may get lost, because rule 7 finds such keys again.
//!
//! # Rules
//!
//! 1. **A draft inherits the outbox**, and adds an entry for each write, expiry and applied release, unless the key stays absent.
//!    Otherwise shared and adopted rounds would lose changes. An outbox names its log, so no entry passes into a later one.
//! 2. **A record with an outbox is not dead.** Otherwise a purge would lose a delete.
//! 3. **The filer reads decided versions**, and files a key's oldest entries first. Otherwise uncommitted changes would appear.
//! 4. **It learns a page, then reads keys, and then writes the next page if that is absent.** It may keep what it has read for later
//!    pages as long as it writes them all itself. If it loses a page, or does not learn the outcome, it discards what it has read.
//!    Otherwise changes would come twice.
//! 5. **A page names each key and stamp that is filed but not known to be trimmed.** Whoever writes the next page trims such a key
//!    before it files more of it. Otherwise a crash would repeat changes.
//! 6. **A `Trim` removes the entries up to a stamp, after their page is decided**, also from a held key. Otherwise changes would be
//!    lost. It tells the decided rest, so it is also the next read.
//! 7. **A hidden index lists the records with an outbox or a hold.** A *drain* queries a majority, releases committed holds, and has
//!    all that it found filed. It does not wait for undecided transactions. Without it, a restore could miss a commit.
//! 8. **All keys of a transaction get one *commit stamp***, which is above the stamps of all that it has written or checked.
//!    Otherwise a cut would split a transaction, or lack what it has read.
//! 9. **A restore to the stamp T** notes the ends of the shards, and scans the keyspace. It reads from those ends, or from the first
//!    change above T if that is earlier. It drains and reads all shards until a whole pass brings nothing up to T. A key gets the
//!    image with the greatest stamp up to T, among its scanned value and all old and new images that were read. [`dating`] finds
//!    the T for a time, or refuses it if a wrong clock has left that open.
//! 10. **Pages live in *volumes***: internal keyspaces, four for each window, which all logs share. A shard's last page in a volume is
//!     a *seal*. A volume is dropped whole, without tombstones, but only when each open shard has a page in a later one. Otherwise
//!     the list of rule 5 would be lost.
//! 11. **To switch a history on for existing data**, all nodes take the map, and a fence follows. Then a scan of all copies writes
//!     each key anew in which they differ. Otherwise an old undecided write could take effect unlogged. The window begins when that is
//!     done and a majority has built the hidden index. Otherwise a time in the window could not be restored yet.
//! 12. **All histories of a node share one budget of memory.** A record or a page counts from the moment at which it is read, and a
//!     filer's changes until their page is written. Nothing waits for memory while it holds some that others need
//!     (`src/node/history/memory.rs`). Otherwise a backlog of large values would take the node down, and again after its restart.
//!
//! Why no closed timestamps, as in CockroachDB or TiKV? They need a leader. Here the version of a minority can be decided much
//! later, below any time that was closed.
//!
//! # Caveats
//!
//! - Different keys have no order, even under one partition key. Readers never pass an absent page.
//! - A log has no final page. Whoever switches it off drains it first, and a closed log ends at its first absent page. The
//!   outboxes that are left are thrown away. So the log of a dropped keyspace stays open until it is drained, and for as long as it
//!   can be restored (`src/ring/kept.rs`). If a last drain fails, readers are told of the gap (`src/ring/endings.rs`).
//! - While the partition of its next page lacks a majority or room, a shard files nothing. Writes of a key are throttled once its
//!   outbox is full. Only seals may use the reserve of a full disk, so that volumes can still be dropped.
//! - The budget counts what a node reads and files itself. As a replica it answers other nodes as it does for any get or write, and
//!   the answer to a client belongs to its request. While large changes use the budget up, the small ones of other logs wait too.
//! - While stamps are ahead of the time, a restore finds its T in the pages near that time. It may miss the last change before the time, if
//!   that was filed many pages too late.
//! - `lww` and `siblings` keyspaces have no decided order, and so no history.

pub mod cut;
pub mod dating;
pub mod eras;
pub mod filer;
pub mod lanes;
pub mod look_back;
pub mod lookout;
pub mod page;
pub mod placing;
pub mod ranges;
pub mod rotation;
pub mod search;
pub mod trouble;
pub mod waiters;
