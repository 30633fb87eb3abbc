//! The history of a `cas` keyspace.

pub mod cut;
