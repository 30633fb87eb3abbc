//! gRPC for clients and operators: the services [`kv`], [`cluster`] and [`users`] of `proto/quoral/v1`.
//!
//! - [`http2`] serves the connections, and [`incoming`] reads the bodies of their calls. [`goaway`] ends them when the node stops.
//! - Before a message is read, [`login`] refuses strangers, and [`identity`] calls that are meant for another cluster.
//! - [`direct`] is a shorter way for small puts, gets and deletes. [`batch`] and [`session`] carry many requests in one call.
//! - `src/wire` and [`convert`] turn messages into requests of `api`, and results back into messages. [`malformed`] gives the
//!   errors for messages that can't be decoded.

pub mod batch;
pub mod call;
pub mod cluster;
pub mod convert;
pub mod direct;
pub mod feed;
pub mod goaway;
pub mod history;
pub mod http2;
pub mod identity;
pub mod incoming;
pub mod index;
pub mod kv;
pub mod login;
pub mod malformed;
pub mod plan;
pub mod restore;
pub mod server;
pub mod session;
pub mod sites;
pub mod users;
