//! DynamoDB's data model: items, the schema of a table, and what parsed expressions do. `src/frontend/dynamodb` has its protocol.
//!
//! | DynamoDB | Quoral |
//! | --- | --- |
//! | table | a `cas` keyspace that has a [`table::Table`] in the cluster map |
//! | item | one record, whose value is the item as typed JSON ([`json`]) |
//! | key | the bytes that [`keys`] makes of the key attributes |
//! | put, update, delete | a [`write::ItemWrite`], which runs at the coordinator of the key |
//! | secondary index, TTL | an index whose terms come from [`keys::term`] |
//!
//! An update is not a get followed by a conditional put, because the writers of a busy item would starve each other. Writes in the
//! queue of one coordinator share their Paxos rounds instead.
//!
//! Expressions are flat lists in postfix order, and values have a checked depth. So nothing that a client or another node sends
//! can overflow the stack.
//!
//! Error texts follow Amazon's, including their grammar, because some libraries match on them.

pub mod condition;
pub mod error;
pub mod expiry;
pub mod index_key;
pub mod index_value;
pub mod json;
pub mod keys;
pub mod limits;
pub mod number;
pub mod path;
pub mod table;
pub mod update;
pub mod value;
pub mod write;
