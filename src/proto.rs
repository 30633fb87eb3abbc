//! The messages and services that are generated from the files in `proto/quoral/v1`.
//!
//! Only `frontend/grpc` (clients), `rpc` (other nodes) and `wire` (both) use these types. They turn them into the project's
//! own types once, when a message arrives or is sent, because the generated types can hold invalid values.

pub use quoral_proto::*;
