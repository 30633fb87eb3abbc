//! The history of a run: what clients and nemeses did, and what the clients were told. It has the format of
//! Jepsen.
//!
//! A client's operation consists of two events of one process: the invocation and the completion. There are
//! three types of completions:
//!
//! - `ok`: the operation took effect.
//! - `fail`: the operation did not take effect, and never will.
//! - `info`: the outcome is unknown. The operation may take effect at any time after its invocation, or
//!   never. The process is not used again, and the client continues as another process.
//!
//! An invocation without a completion counts as `info`. Times are nanoseconds since the beginning of the run,
//! measured with the monotonic clock of the runner.
//!
//! # The operations
//!
//! The value of a client's event is `[k v]`: the key's number, and what was written or read. The checkers
//! know these operations:
//!
//! - register: `:write [k v]`, where `v` is unique for the key, `:delete [k nil]`, and `:read [k v-or-nil]`.
//!   The field `:stamp` is the stamp of the version that was written or read. It is 0 if a read found that
//!   the key never had a value.
//! - set: `:add [k v]` and `:read [k [v ...]]`.
//! - counter: `:add [k delta]` and `:read [k n]`.
//! - append: `:append [k v]`, `:delete [k nil]`, and `:read [k [v ...]]`, which returns the siblings. The
//!   field `:covers [v ...]` of a write lists the values that its context covers.
//! - `cas` keyspaces: see [`crate::checker::cas`].
//! - indexes: see [`crate::checker::index`].
//! - all workloads: `:final-write [k v]` after the last fault. Its value is not read.
//!
//! Three fields occur in all workloads. `:client n` is the number of the client, which stays the same when
//! its process number changes. `:final true` marks the reads after the last fault. `:replica "n1"` marks a
//! read that shows the state of one replica. Such a read promises less than other reads.
//!
//! The `:f` of a nemesis is `:start-NAME` or `:stop-NAME`, or only `NAME` for a fault that has no duration.
//! `:see-NAME` is no fault, but an observation of the runner ([`crate::audit`]) or of a watcher
//! ([`crate::checker::watch`]).

mod event;
mod pairs;
mod text;

pub use event::{Event, History, Kind, Operation, Process};
pub use pairs::{Broken, Period, by_key};
pub use text::ParseError;
