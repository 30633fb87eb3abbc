//! What the node and the command line share: requests, connections, and the texts of reports.

#![forbid(unsafe_code)]

pub use quoral_store::*;

pub mod api;
pub mod clock;
pub mod net;
pub mod proto;
pub mod report;
pub mod text;
pub mod wire;
