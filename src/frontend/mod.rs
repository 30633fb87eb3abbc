//! The protocols that clients, operators and monitoring programs use to talk to a node.
//!
//! Each frontend turns its messages into the validated requests of `api`, and calls the traits that `api`
//! declares. [`grpc`] serves clients and operators, [`http`] serves monitoring programs, browsers and clients without gRPC,
//! and [`redis`] and [`dynamodb`] programs that were written for those databases.
//! [`admission`] decides which calls are accepted, before their messages are decoded.

pub mod admission;
pub mod dynamodb;
pub mod grpc;
pub mod http;
pub mod redis;
