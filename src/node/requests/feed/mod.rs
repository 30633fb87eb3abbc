//! Serves the readers of feeds (`src/feed/mod.rs`), and restores.
//!
//! - [`watch`] runs one stream, after [`opening`] has made or checked its cursor.
//! - [`lookup`] reads the keys of a round, and [`scan`] the pages of the first scan.
//! - [`own`] has the answers of this node, for its own readers and for those of other nodes.
//! - [`catch_up`] gives a backup the keys that transactions have changed while it was made.
//! - [`import`] stores whole records on their owners.
//!
//! # The way of a change to a watcher
//!
//! 1. If the keyspace has a feed (`src/ring/modes.rs`), `src/node/store/journal.rs` adds an entry with the key to each write of a record.
//! 2. On the watcher's node, `src/node/requests/feed/watch.rs` asks all nodes for their new entries (`src/replica/journal.rs`).
//! 3. The state machine `src/feed/reader.rs` says which keys to read, and `src/feed/lookup.rs` reads each from a majority.
//! 4. The watcher gets the results with a cursor, and a mark when `src/feed/marks.rs` finds that enough journals are read.
//!
//! A backup (`src/cli/backup`) is a watcher that writes whole records to files. A restore closes a new keyspace, and fills it through
//! `src/node/requests/feed/import.rs`.

pub mod catch_up;
pub mod import;
pub mod lookup;
pub mod opening;
pub mod own;
pub mod scan;
pub mod watch;
