//! Workloads that use a table through the DynamoDB port: a register, and queries of global indexes. Their histories have the
//! operations of the `cas` and `index` workloads, but no stamps, and the same checkers judge them.
//!
//! No request is sent again. So an unknown outcome stays unknown, and may explain a later value.

mod index;
mod register;
mod table;

pub use index::Index;
pub use register::Register;
