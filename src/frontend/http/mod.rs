//! The HTTP port.
//!
//! - [`server`] serves the connections, also those of the DynamoDB port. [`routes`] passes each request on.
//! - [`health`] answers programs that monitor the node.
//! - [`page`] shows people how the cluster is.
//! - [`kv`] reads and writes keys, if the configuration has `http.api`.
//! - [`origin`] keeps foreign web sites out, [`query`] reads parameters, and [`problem`] makes the answers for errors.

pub mod body;
pub mod health;
pub mod kv;
mod metrics;
pub mod origin;
pub mod page;
pub mod permit;
pub mod problem;
pub mod query;
mod request_line;
pub mod routes;
pub mod server;
