//! Storages for tests, in which something happens during a scan.

use std::ops::Bound;

use super::memory::MemoryStorage;
use super::{Batch, Storage, StorageError, Visit};

/// A storage that calls `on_key` with each key of a scan, after its value was read. An error of `on_key` ends the scan.
pub struct Watched<F> {
    /// The storage that has the data.
    pub storage: MemoryStorage,
    /// The function that is called with each key.
    pub on_key: F,
}

/// A storage whose scans fail at the keys from `from` up to, but not including, `to`.
pub fn torn(
    storage: MemoryStorage,
    from: Vec<u8>,
    to: Vec<u8>,
) -> Watched<impl Fn(&[u8]) -> Result<(), StorageError>> {
    let on_key = move |key: &[u8]| match (&from[..]..&to[..]).contains(&key) {
        true => Err(StorageError::Corrupt("torn".into())),
        false => Ok(()),
    };
    Watched { storage, on_key }
}

impl<F: Fn(&[u8]) -> Result<(), StorageError> + Send + Sync + 'static> Storage for Watched<F> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.storage.get(key)
    }

    fn scan(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        // All entries are read first, so that `on_key` may write.
        let mut entries = Vec::new();
        self.storage.scan(from, to, reverse, &mut |key, value| {
            entries.push((key.to_vec(), value.to_vec()));
            true
        })?;
        for (key, value) in entries {
            (self.on_key)(&key)?;
            if !visit(&key, &value) {
                break;
            }
        }
        Ok(())
    }

    fn write(&self, batch: &Batch) -> Result<(), StorageError> {
        self.storage.write(batch)
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.storage.sync()
    }

    fn disk_bytes(&self) -> u64 {
        0
    }
}
