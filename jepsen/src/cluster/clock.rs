//! The wall clock of a node, which libfaketime moves. The library reads the offset from a file each time the
//! node asks for the time.
//!
//! The monotonic clock stays right, because no real machine has a monotonic clock that jumps.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::system::Error;

/// Directories in which distributions install the library.
const PLACES: [&str; 4] = [
    "/usr/lib/x86_64-linux-gnu/faketime",
    "/usr/lib/aarch64-linux-gnu/faketime",
    "/usr/lib64/faketime",
    "/usr/lib/faketime",
];

/// A clock that can be moved.
#[derive(Debug, Clone)]
pub struct Clock {
    library: PathBuf,
    file: PathBuf,
    /// It is added to each offset, in milliseconds.
    skew_ms: i64,
}

impl Clock {
    /// Makes a clock that is `skew_ms` ahead of the true time, besides any offset. The sum is stored in `dir/clock`.
    ///
    /// # Errors
    ///
    /// libfaketime is not installed, or the file can't be written.
    pub fn make(dir: &Path, skew_ms: i64) -> Result<Clock, Error> {
        let found =
            PLACES.iter().map(|place| Path::new(place).join("libfaketimeMT.so.1")).find(|path| path.exists());
        let library = found.ok_or_else(|| Error::Unable("libfaketime is not installed".into()))?;
        let clock = Clock { library, file: dir.join("clock"), skew_ms };
        clock.set(0)?;
        Ok(clock)
    }

    /// Sets the clock to `offset_ms` milliseconds ahead of its usual time, or behind it if negative. The file
    /// is replaced in one step, so the node sees either the old or the new offset.
    ///
    /// # Errors
    ///
    /// The file can't be written.
    pub fn set(&self, offset_ms: i64) -> Result<(), Error> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let offset_ms = offset_ms + self.skew_ms;
        let sign = if offset_ms < 0 { '-' } else { '+' };
        let ms = offset_ms.unsigned_abs();
        // Each call has its own temporary file, since several calls may run at the same time.
        let new = self.file.with_extension(COUNT.fetch_add(1, Ordering::Relaxed).to_string());
        std::fs::write(&new, format!("{sign}{}.{:03}\n", ms / 1000, ms % 1000))
            .and_then(|()| std::fs::rename(&new, &self.file))
            .map_err(|error| Error::io("a clock's file", error))
    }

    /// The environment variables that give this clock to a process.
    #[must_use]
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        vec![
            ("LD_PRELOAD", self.library.to_string_lossy().into_owned()),
            ("FAKETIME_TIMESTAMP_FILE", self.file.to_string_lossy().into_owned()),
            ("FAKETIME_NO_CACHE", "1".into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
            // The times of files stay true.
            ("NO_FAKE_STAT", "1".into()),
        ]
    }
}
