//! The files of tables: sorted items that never change. This is the only folder that names the crate `lsm_tree`.
//!
//! That crate makes the format: compressed blocks with checksums, an index, and a Bloom filter that says without a read that a
//! key is not in the file. It also keeps a cache of open files.

mod blocks;
mod cache;
mod companion;
mod file;
mod filter;
mod folder;
mod item;
mod range;
mod search;
mod write;

pub(super) use self::companion::Companion;
pub(super) use self::file::{FileInfo, TableFile};
pub(super) use self::folder::{COMPANION_SUFFIX, Folder, unwritable};
pub(super) use self::item::{Content, Item, Items, KEY_BYTES_MAX, Wanted};
pub(super) use self::range::Walk;
pub(super) use self::write::Kind;
