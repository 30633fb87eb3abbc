//! Redis commands as pure functions.

pub mod args;
mod floats;
pub mod glob;
mod hashes;
mod keys;
mod lists;
mod members;
pub mod reply;
mod sets;
pub mod slot;
mod sorted_sets;
mod strings;
pub mod table;
pub mod value;
