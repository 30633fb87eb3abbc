//! The storage of a running node: a commit log (`commit_log`) in front of an engine (`lsm` or `sled`).

use std::fmt;
use std::ops::RangeInclusive;
use std::path::Path;
use std::str::FromStr;

use super::StorageError;
use super::commit_log::Logged;
use super::engine::DiskEngine;
use super::lsm::Lsm;
use super::sled::SledStorage;
use crate::types::error::Invalid;
use crate::types::limits::{CACHE_BYTES_DEFAULT, TABLE_FILES_MIN};

/// A storage in a directory on disk.
pub type DiskStorage = Logged<dyn DiskEngine>;

/// The folder of the commit log, beside the files of the engine.
const LOG: &str = "log";

/// The engines from which an operator can choose. docs/storage.md compares them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum EngineKind {
    /// A log-structured merge tree.
    #[default]
    Lsm,
    /// The embedded database `sled`.
    Sled,
}

impl fmt::Display for EngineKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            EngineKind::Lsm => "lsm",
            EngineKind::Sled => "sled",
        })
    }
}

impl FromStr for EngineKind {
    type Err = Invalid;
    fn from_str(text: &str) -> Result<EngineKind, Invalid> {
        match text {
            "lsm" => Ok(EngineKind::Lsm),
            "sled" => Ok(EngineKind::Sled),
            other => Err(Invalid::new("engine", format!("must be lsm or sled, not {other:?}"))),
        }
    }
}

/// How a storage is opened.
#[derive(Debug, Clone)]
pub struct Options {
    /// The engine of a new storage. One that exists keeps its engine.
    pub engine: EngineKind,
    /// How many bytes the cache of the engine holds. The commit log takes less memory than that.
    pub cache_bytes: u64,
    /// How many of its tables the engine `lsm` may keep open.
    pub table_files: usize,
    /// How many threads a large flush of the engine `lsm` may use, and as many a merge that is behind (see [`Lsm::with_threads`]).
    pub threads: usize,
    /// The sizes of the commit log's files (see [`Logged::open_with`]); `None` for sizes that suit the cache and the disk.
    pub segment_bytes: Option<RangeInclusive<u64>>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            engine: EngineKind::default(),
            cache_bytes: CACHE_BYTES_DEFAULT,
            table_files: TABLE_FILES_MIN,
            threads: 1,
            segment_bytes: None,
        }
    }
}

/// The engine of the storage in the directory `dir`; `None` if there is no storage yet.
pub fn engine_in(dir: &Path) -> Option<EngineKind> {
    match Lsm::exists(dir) {
        true => Some(EngineKind::Lsm),
        false => SledStorage::exists(dir).then_some(EngineKind::Sled),
    }
}

/// Opens the storage in `dir`, or makes one. Returns [`StorageError::Corrupt`] if acknowledged writes may be missing.
pub fn open(dir: &Path, options: Options) -> Result<DiskStorage, StorageError> {
    let engine: Box<dyn DiskEngine> = match engine_in(dir).unwrap_or(options.engine) {
        EngineKind::Lsm => {
            Box::new(Lsm::open(dir, options.cache_bytes, options.table_files)?.with_threads(options.threads))
        }
        EngineKind::Sled => Box::new(SledStorage::open(dir, options.cache_bytes)?),
    };
    match options.segment_bytes {
        Some(sizes) => Logged::open_with(engine, dir.join(LOG), sizes),
        None => Logged::open(engine, dir.join(LOG), options.cache_bytes / 4 * 3),
    }
}
