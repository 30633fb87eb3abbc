//! The exact bytes of the formats of level 14 that no fixture has (`tests/process/fixtures`).
//!
//! A real node has most of them only for a moment, or after a long time or a heavy load. So each test has literal bytes, which the encoder
//! must write and the decoder must read. Once their level is released, these bytes must never change.

mod backup;
mod map;
mod records;
mod tree_log;
