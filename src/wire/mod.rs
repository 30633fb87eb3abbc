//! The protobuf messages that clients and nodes both send, and their conversion from and to the types of `api`.
//!
//! A node forwards a client's write in the client's own message, and reports to other nodes in the messages of `status`. So
//! `frontend` and `rpc` share this code, and neither needs the other.

pub mod conditional;
pub mod failure;
pub mod history;
pub mod history_cursor;
pub mod kv;
pub mod reports;
pub mod transaction;
