//! The protocols that clients speak to a node, and the interpreter of their scripts.

#![forbid(unsafe_code)]

pub use quoral_api::*;

pub mod frontend;
pub mod lua;
