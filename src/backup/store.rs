//! The *store* is the place of the backups: a folder, or a prefix on S3. Its errors name the file.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tokio::task::{JoinHandle, spawn_blocking};

use super::error::{BackupError, BackupErrorKind};
use super::folder::{self, Listing};
use super::s3::Bucket;
use crate::text::escape::one_line;

/// So many small files are read at a time, which hides the latency of S3.
pub const READS_IN_FLIGHT: usize = 16;

#[derive(Clone)]
pub struct Store {
    place: PathBuf,
    bucket: Option<Bucket>,
}

/// The result of a task that nobody aborts. Its panic is passed on.
pub async fn joined<T>(task: JoinHandle<T>) -> T {
    match task.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}

impl Store {
    /// `place` is a folder, or `s3://BUCKET/PREFIX`. With `may_ask_cloud`, S3 without keys uses the role of this machine.
    pub fn open(place: &Path, may_ask_cloud: bool) -> Result<Store, BackupError> {
        let text = place.to_string_lossy();
        let bucket = match text.strip_prefix("s3://") {
            Some(place) => Bucket::open(place, may_ask_cloud).map(Some),
            // A mistyped address must not become a local folder, in which nobody would look for the backups.
            None if text.contains("://") || text.starts_with("s3:") => {
                Err("must be a folder or s3://BUCKET/PREFIX".into())
            }
            None => Ok(None),
        };
        let bad_place = |why: String| BackupError {
            kind: BackupErrorKind::BadPlace,
            message: one_line(&format!("{text}: {why}")),
        };
        Ok(Store { place: place.to_owned(), bucket: bucket.map_err(bad_place)? })
    }

    /// `path` is relative to the store. The empty one means the store itself.
    pub fn error(&self, path: &str, problem: impl Display) -> BackupError {
        let message = one_line(&format!("{}: {problem}", self.place.join(path).display()));
        BackupError { kind: BackupErrorKind::BadFile, message }
    }

    pub fn lacks(&self, what: &str) -> BackupError {
        let message = one_line(&format!("{} has no {what}", self.place.display()));
        BackupError { kind: BackupErrorKind::NoBackup, message }
    }

    fn named<T>(&self, path: &str, result: io::Result<T>) -> Result<T, BackupError> {
        result.map_err(|error| {
            let kind = match error.kind() {
                ErrorKind::NotFound | ErrorKind::FileTooLarge => BackupErrorKind::BadFile,
                // A folder on the network has such errors too.
                ErrorKind::ResourceBusy
                | ErrorKind::TimedOut
                | ErrorKind::StaleNetworkFileHandle
                | ErrorKind::NotConnected
                | ErrorKind::HostUnreachable => BackupErrorKind::Unreachable,
                _ => BackupErrorKind::NoAccess,
            };
            BackupError { kind, ..self.error(path, &error) }
        })
    }

    async fn locally<T: Send + 'static>(
        &self,
        path: &str,
        work: impl FnOnce(PathBuf) -> T + Send + 'static,
    ) -> T {
        let path = self.place.join(path);
        joined(spawn_blocking(move || work(path))).await
    }

    pub async fn write(&self, path: &str, bytes: Vec<u8>) -> Result<(), BackupError> {
        let result = match &self.bucket {
            Some(bucket) => bucket.write(path, bytes).await,
            None => self.locally(path, move |path| folder::write(&path, &bytes)).await,
        };
        self.named(path, result)
    }

    /// A file with more than `limit` bytes is refused unread.
    pub async fn read(&self, path: &str, limit: usize) -> Result<Bytes, BackupError> {
        let result = match &self.bucket {
            Some(bucket) => bucket.read(path, limit).await,
            None => self.locally(path, move |path| folder::read(&path, limit)).await.map(Bytes::from),
        };
        self.named(path, result)
    }

    pub async fn list(&self, path: &str) -> Result<Listing, BackupError> {
        let result = match &self.bucket {
            Some(bucket) => bucket.list(path).await,
            None => self.locally(path, |path| folder::list(&path)).await,
        };
        self.named(path, result)
    }

    /// Deletes these files of a folder. One that is gone already is no error.
    pub async fn remove(&self, path: &str, names: Vec<String>) -> Result<(), BackupError> {
        let result = match &self.bucket {
            Some(bucket) => bucket.remove(path, &names).await,
            None => self.locally(path, move |path| folder::remove(&path, &names)).await,
        };
        self.named(path, result)
    }
}
