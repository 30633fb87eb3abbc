//! gRPC for clients and operators: the services `Kv` and `Cluster` of `proto/quoral/v1`.
//!
//! [`convert`] checks each message against the limits and turns it into a request of `api`. It also turns
//! results back into messages. [`reports`] encodes what nodes tell about themselves. [`kv`] and [`cluster`] are
//! the two services. [`batch`] and [`session`] carry many requests in one call. [`http2`] serves the connections, and
//! [`direct`] is a shorter way for small puts, gets and deletes. [`malformed`] gives the errors for messages that can't be
//! decoded. [`identity`] refuses calls that are meant for another cluster.
//! [`goaway`] ends the connections when the node stops.

pub mod batch;
pub mod cluster;
pub mod convert;
pub mod direct;
pub mod goaway;
pub mod http2;
pub mod identity;
pub mod kv;
pub mod malformed;
pub mod plan;
pub mod reports;
pub mod server;
pub mod session;
