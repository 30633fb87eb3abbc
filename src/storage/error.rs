//! The errors of a storage, and what each says about the write that has failed.

/// Why an operation of the storage failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// The disk is full. Nothing of the batch was written.
    #[error("the disk is full")]
    Full,
    /// A key takes too many bytes in the engine's files. Nothing of the batch was written.
    #[error("takes {bytes} bytes on disk, over the limit of {limit} bytes: it has many bytes 00 and ff")]
    LongKey {
        /// How many bytes the key takes.
        bytes: usize,
        /// How many bytes a key may take.
        limit: usize,
    },
    /// The device or the file system failed. It is not known whether the writes since the last sync are
    /// durable, so the node must not acknowledge any more writes.
    #[error("input or output failed: {0}")]
    Io(String),
    /// The batch changes a part of the engine's files that can't be read. Nothing of the batch was written.
    #[error("a part of the storage engine's files can't be read: {0}")]
    Unreadable(String),
    /// The engine found its own files damaged.
    #[error("the files of the storage engine are damaged: {0}")]
    Corrupt(String),
    /// The key or the scan lies in a [`super::upkeep::LostRange`].
    #[error("these keys were in a damaged part of this node's files, and are not refilled yet")]
    Lost,
    /// The read would have to wait for the disk. Only reads that ask for the caches alone fail in this way.
    #[error("the data is not in a cache")]
    NotCached,
}
