//! Says when a reader may show what it has found in the storage.
//!
//! A reader must wait for two things. A write must be synced, because a power cut could still remove it. And for a get, the
//! stamp of an `lww` version must be final ([`super::withheld`]).

use std::sync::Arc;

use bytes::Bytes;
use futures_core::future::BoxFuture;
use tokio::sync::oneshot;

use super::Committer;
use crate::replica::fetch::{self, Copy};
use crate::replica::stored::LoadError;
use crate::storage::Storage;
use crate::types::error::Cause;
use crate::version::codec;

/// Something that was read from the storage.
pub enum Shown<T> {
    /// It may be shown at once.
    Now(T),
    /// It may be shown when this future ends. `None` means that it never may, for example because its sync has failed.
    Later(BoxFuture<'static, Option<T>>),
}

impl<T: Send + 'static> Shown<T> {
    /// Converts what is shown.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U + Send + 'static) -> Shown<U> {
        match self {
            Shown::Now(found) => Shown::Now(convert(found)),
            Shown::Later(found) => Shown::Later(Box::pin(async move { found.await.map(convert) })),
        }
    }

    /// Fails if it may never be shown.
    pub async fn wait(self) -> Result<T, Cause> {
        match self {
            Shown::Now(found) => Ok(found),
            Shown::Later(found) => {
                found.await.ok_or_else(|| Cause::Storage("a write could not be stored durably".into()))
            }
        }
    }

    /// Calls `show` as soon as that is allowed: at once, or in a task of its own.
    pub fn then(self, show: impl FnOnce(Option<T>) + Send + 'static) {
        match self {
            Shown::Now(found) => show(Some(found)),
            Shown::Later(found) => drop(tokio::spawn(async move { show(found.await) })),
        }
    }
}

impl Committer {
    /// Shows what was just read when all writes so far are synced.
    pub fn once_all_synced<T: Send + 'static>(&self, found: T) -> Shown<T> {
        self.once_synced(self.any_unsynced_group(), found)
    }

    fn once_synced<T: Send + 'static>(&self, group: Option<u64>, found: T) -> Shown<T> {
        let Some(group) = group else { return Shown::Now(found) };
        let committer = self.clone();
        Shown::Later(Box::pin(async move { committer.wait_synced(group).await.then_some(found) }))
    }

    /// Reads the record under a storage key. It is shown when it is synced, even if its stamp is on trial.
    pub fn fetch(&self, storage: &dyn Storage, key: &[u8]) -> Result<Shown<Option<Copy>>, LoadError> {
        let copy = fetch::fetch(storage, key)?;
        Ok(self.once_synced(self.unsynced_group(key), copy))
    }

    /// Does the same as [`Committer::fetch`], but shows no version to which this node may still give another stamp. It is for
    /// gets, and decodes no receipts.
    pub fn fetch_final(&self, storage: &dyn Storage, key: &[u8]) -> Result<Shown<Option<Copy>>, LoadError> {
        let withheld = &self.writer().withheld;
        let mut found_before = None;
        loop {
            let replacements = withheld.replacements();
            let copy = fetch::fetch_for_get(storage, key)?;
            let stamp = copy.as_ref().and_then(|copy| withheld.own_stamp(&copy.record));
            if let Some(released) = stamp.and_then(|stamp| withheld.wait_for(stamp)) {
                return Ok(Shown::Later(Box::pin(self.clone().once_released(key.to_vec(), released))));
            }
            // The version may have been replaced and forgotten just after it was read. It was not if it is found again.
            if stamp.is_none() || stamp == found_before || withheld.replacements() == replacements {
                return Ok(self.once_synced(self.unsynced_group(key), copy));
            }
            found_before = stamp;
        }
    }

    async fn once_released(self, key: Vec<u8>, released: oneshot::Receiver<Bytes>) -> Option<Option<Copy>> {
        let bytes = released.await.ok()?;
        let copy = Copy { record: Arc::new(codec::decode_record(&bytes).ok()?), bytes };
        match self.once_synced(self.unsynced_group(&key), Some(copy)) {
            Shown::Now(copy) => Some(copy),
            Shown::Later(copy) => copy.await,
        }
    }
}
