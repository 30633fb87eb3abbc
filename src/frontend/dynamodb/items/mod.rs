//! The operations that name their items by key.

pub mod batch;
pub mod batch_get;
pub mod batch_write;
pub mod get;
pub mod transact_get;
pub mod transact_write;
mod transaction;
pub mod write;
