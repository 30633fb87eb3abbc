//! The storage engines, and what one node does with its own records. All of it is synchronous.

#![forbid(unsafe_code)]

pub use quoral_core::*;

pub mod antientropy;
pub mod hinted;
pub mod rebalance;
pub mod replica;
pub mod storage;
pub mod tombstone;
