//! Serves the readers of feeds (`src/feed/mod.rs`), and restores.
//!
//! - [`watch`] runs one stream, after [`opening`] has made or checked its cursor.
//! - [`lookup`] reads the keys of a round, and [`scan`] the pages of the first scan.
//! - [`own`] has the answers of this node, for its own readers and for those of other nodes.
//! - [`import`] stores whole records on their owners.

pub mod import;
pub mod lookup;
pub mod opening;
pub mod own;
pub mod scan;
pub mod watch;
