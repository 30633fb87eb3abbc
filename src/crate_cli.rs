//! The verbs that talk to a cluster. They don't import the node, so both compile side by side.

#![forbid(unsafe_code)]

use quoral_api::*;

pub mod backup;
pub mod cli;
pub mod mirror;
