//! The clients and checkers of transactions.
//!
//! Keys come in groups, and each group is a bank or a set of lists. No operation leaves its group. So a history is strictly
//! serializable if that of each group is, and the checkers may take quadratic time.
//!
//! The simulator (`tests/sim/transactions`) includes this folder, so it uses nothing else of this crate.

mod bank;
mod cycles;
mod lists;
pub mod model;
pub mod operation;
pub mod request;
pub mod sender;
pub mod steps;
