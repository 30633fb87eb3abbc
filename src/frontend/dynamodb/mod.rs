//! Serves programs that were written for Amazon DynamoDB. `src/dynamodb/mod.rs` says how tables and items are stored.
//!
//! A request takes these steps:
//! 1. `port` reads it, and `signature` finds out who has sent it.
//! 2. [`operations`] parses the body without looking at the cluster. `fields` reads the JSON, and [`expression`] the expressions.
//! 3. `items`, `search`, `streams` or `tables` checks it against the schema of its table, and makes requests of `api`. So rights, admission,
//!    metrics, `top` and the audit log are those of gRPC. [`partiql`] translates statements into these operations.
//!
//! Rules:
//! 1. A parameter or an operation that is not supported is refused by name. Only what Amazon does not know either is ignored.
//! 2. A request with any bad part changes nothing, also if it is a batch. Only in `BatchExecuteStatement` does a statement fail alone.
//! 3. A node fetches the newest cluster map before it says that a table is missing. So all nodes know a table that one has reported.
//! 4. A request never reaches a later table with the same name. Writes carry the id of their table, and reads check it afterwards.
//! 5. A node keeps no state between the pages of a query or a scan. Any node computes the position from `LastEvaluatedKey`.
//! 6. What a release has accepted keeps working. If Amazon refuses such a request, it is refused only with the setting `dynamodb.strict`,
//!    which each of its fields carries as `is_strict`. The statements of PartiQL have always been strict.

mod answer;
mod call;
mod cors;
pub mod error;
pub mod expression;
pub mod fields;
mod invocation;
mod items;
pub mod operations;
pub mod partiql;
mod port;
mod search;
mod shape;
mod signature;
mod streams;
mod tables;

pub use self::cors::Origins;
pub use self::port::{Port, PortSettings};
