//! Checkers judge the history of a run.
//!
//! Each checker tests one model: what Quoral promises in a certain mode (the guarantees G1 to G9). Some
//! checkers measure what is not promised. These checkers belong to each mode:
//!
//! | mode | checkers |
//! | --- | --- |
//! | `lww`, `r + w > n`, `2 r > n` | `RegisterAtomic::stamped`, `Stamps`, `Monotonic` |
//! | `lww`, `r + w > n`, `2 r <= n` | `RegisterRegular`, `Stale` |
//! | `lww`, `r + w <= n`, or sloppy, or blind writes with wrong clocks | `Stale` |
//! | `siblings` with contexts | `Causal` |
//! | sessions, with any `r` and `w` | `Sessions`, `Durable` |
//! | `siblings`, sloppy, with deletes | `Durable` |
//! | `cas` | `cas::Share`, `cas::SameAnswer` |
//! | transactions | `transactions::Transactions` |
//! | a keyspace with a feed | `watch::Watch` |
//! | a keyspace with a history | `changes::Changes` |
//! | a keyspace with an index | `index::Queries` |
//! | batches | `Batches`, and the checkers of the items' own mode |
//! | values that expire | `Expiry`, `Stamps` |
//! | a keyspace that is dropped and created again | `Lives` |
//! | sets and counters that clients merge | `SetFull`, `Counter` |
//! | all | `NeverFromNowhere` (not for counters and indexes), `Convergence`, `Availability`, `Writable` |
//! | all, if only the members of the cluster change | `Undisturbed` |
//! | all, if the history has the observations | `TrueStatus`, `TrueReadiness`, `ChangesEnd` |
//!
//! All checkers follow these rules:
//!
//! - A write with an unknown outcome takes effect at any time after its beginning, or never.
//! - The indices of events give their order in real time. The times of events are only used for durations.
//! - A read of a single replica (`:replica`) promises nothing, so most models ignore it. `Convergence` and
//!   `NeverFromNowhere` use such reads, and so do the checkers that look at the end of a run: `SetFull`,
//!   `Counter`, `Durable`, `Expiry` and `Lives`.
//! - The verdict is `Yes` only if something was really checked. If there was nothing to check, or the time
//!   limit was reached, it is `Unknown`.
//!
//! Each checker is tested in three ways: it rejects its bad histories (`canary`), it agrees with a checker
//! that tries all possibilities on thousands of small random histories (`brute`), and it judges 100 000
//! operations within seconds (`speed`).

mod availability;
mod batches;
pub mod canary;
pub mod cas;
mod causal;
pub mod changes;
mod compose;
mod convergence;
mod counter;
mod draft;
mod durable;
mod expiry;
mod findings;
pub mod index;
mod lives;
mod monotonic;
mod nowhere;
mod once;
mod register;
mod register_atomic;
mod register_regular;
pub mod reports;
mod sessions;
mod set_full;
mod stale;
mod stamps;
pub mod transactions;
mod undisturbed;
mod value;
mod verdict;
pub mod watch;
mod wgl;
mod writable;
mod zones;

#[cfg(test)]
mod brute;
#[cfg(test)]
mod speed;

pub use availability::Availability;
pub use batches::Batches;
pub use causal::Causal;
pub use compose::Compose;
pub use convergence::Convergence;
pub use counter::Counter;
pub use draft::Draft;
pub use durable::Durable;
pub use expiry::Expiry;
pub use lives::Lives;
pub use monotonic::Monotonic;
pub use nowhere::NeverFromNowhere;
pub use once::AppliedOnce;
pub use register_atomic::RegisterAtomic;
pub use register_regular::RegisterRegular;
pub use sessions::Sessions;
pub use set_full::SetFull;
pub use stale::Stale;
pub use stamps::Stamps;
pub use undisturbed::Undisturbed;
pub use verdict::{Anomaly, Checker, Valid, Verdict};
pub use writable::Writable;
