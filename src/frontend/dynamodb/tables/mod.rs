//! The operations on whole tables. Each change is one new cluster map, so a table never exists without its indexes.

pub mod change;
pub mod constant;
pub mod create;
mod definition;
pub mod description;
mod encryption;
mod key_schema;
pub mod list;
pub mod recovery;
pub mod restore;
pub mod tags;
pub mod time_to_live;
pub mod update;
mod uses;
