//! What a storage can do with whole ranges of keys, and with damage to its own files. The engine `sled` has none of this.
//!
//! A read that meets a damaged table fails as [`StorageError::Corrupt`]. The next step of the compaction *salvages* the table: it
//! copies what can still be read. That mends an index or a filter completely. A damaged large value becomes an empty one, which fails
//! the checksum of its record. The keys of a damaged block become a [`LostRange`], which stays until the node has refilled it.
//!
//! In a lost range:
//! 1. A get fails as [`StorageError::Lost`] if the block may have had the newest write of its key. So no older value shows. Any
//!    other answer is right.
//! 2. Writes succeed, and make their keys readable for good.
//! 3. A scan fails as [`StorageError::Lost`] when it comes to the range.

use super::error::StorageError;
use super::span::Span;

/// Keys of which some writes are lost. Ranges of different losses may overlap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostRange {
    /// Names the loss, also after a restart. One loss can have several ranges.
    pub id: u64,
    pub span: Span,
}

/// One step of a pass over the files.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CheckedFiles {
    /// How much was read from the disk.
    pub bytes: u64,
    /// Where the next step begins; `None` at the end. Its first byte is 0, so it sorts before each key of the schema.
    pub next: Option<Vec<u8>>,
}

/// Takes the key and the value of a record, and returns the *head* of the value: the few bytes that an overwrite needs. `None` if it has
/// none, or is damaged.
pub type HeadOf = for<'a> fn(&[u8], &'a [u8]) -> Option<&'a [u8]>;

/// A method that can fail may wait for the disk. The others never do.
pub trait Upkeep: Send + Sync {
    /// From now on tables get companion files with the heads of their values. The storage itself does not know the format of records.
    fn allow_companions(&self, head_of: HeadOf);

    /// Removes all keys and lost ranges in the spans, durably, without a write for each key. Nothing may write to them meanwhile.
    /// It can take as long as a step of the compaction. Returns false if the engine or a full disk does not allow it. The caller must
    /// then delete each key.
    fn drop_spans(&self, spans: &[Span]) -> Result<bool, StorageError>;

    /// Reads about `bytes` bytes of the files from the disk itself, and salvages what is damaged. A pass begins with an empty `from`.
    fn check_files(&self, from: &[u8], bytes: u64) -> Result<CheckedFiles, StorageError>;

    /// Salvages the tables that reads have found damaged, without waiting for the compaction. Returns whether there were any.
    fn salvage(&self) -> Result<bool, StorageError>;

    /// How many damaged files were salvaged since the storage was opened.
    fn damaged_files(&self) -> u64;

    /// The keys whose large values may have become empty since the last call. If the index of a file is damaged too, or after a
    /// crash, only a read of all values finds them.
    fn take_emptied(&self) -> Vec<Vec<u8>>;

    /// Whether damage was found that still waits for its salvage, or for [`Upkeep::take_emptied`].
    fn is_salvaging(&self) -> bool;

    /// The ranges that wait to be refilled.
    fn lost(&self) -> Vec<LostRange>;

    /// The first few keys in `span` of which a value may be left, also in lost ranges; none at the end. A get says what each is worth.
    fn remains(&self, span: &Span) -> Result<Vec<Vec<u8>>, StorageError>;

    /// Syncs, and then ends the loss `id` within `span`, durably. Each of the [`Upkeep::remains`] there whose get fails must have been
    /// written or deleted before, or its older value would show.
    fn forget_lost(&self, id: u64, span: &Span) -> Result<(), StorageError>;
}
