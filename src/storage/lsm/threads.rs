//! Writes the tables of several ranges of keys at the same time.
//!
//! The threads live for one flush or one step of a merge, which takes far longer than their start. On Linux they inherit the
//! priority of the caller, so those of a background job give way to clients too.
//!
//! A flush is divided if it has 8 MiB or more, and a merge if it has fallen behind the writes. Each uses up to eight threads, but no more than
//! `runtime.threads`. Several threads need more temporary space, so they are used only while more than 1 GiB stays free. A merge that keeps
//! up uses one thread, and rests between its steps. Reads never wait for a merge, and writes only when it is far behind.

use std::io;
use std::panic::resume_unwind;
use std::thread::{self, Scope, ScopedJoinHandle};

use crate::storage::StorageError;

/// The most threads of one flush or merge. Each has about two files open, which come out of the few that a node reserves.
pub(super) const THREADS_MAX: usize = 8;

/// Calls `write` for each range, and returns the results in their order. The calling thread takes the first range, and those
/// whose thread can't be started.
///
/// An error or a panic is passed on when all threads have ended. The other results are dropped, which deletes their tables.
pub(super) fn write_each<R: Sync, T: Send>(
    ranges: &[R],
    write: impl Fn(&R) -> Result<T, StorageError> + Sync,
) -> Result<Vec<T>, StorageError> {
    let Some((first, others)) = ranges.split_first() else { return Ok(Vec::new()) };
    let write = &write;
    thread::scope(|scope| {
        let threads: Vec<_> = others.iter().map(|range| start(scope, move || write(range))).collect();
        let mut results = vec![write(first)];
        for (range, thread) in others.iter().zip(threads) {
            results.push(match thread {
                Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
                Err(_) => write(range),
            });
        }
        results.into_iter().collect()
    })
}

fn start<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    work: impl FnOnce() -> T + Send + 'scope,
) -> io::Result<ScopedJoinHandle<'scope, T>> {
    // The faulty disk of a test lies under one thread, and needs the operations in the same order for the same seed.
    #[cfg(test)]
    if crate::storage::file_ops::HOOK.with_borrow(Option::is_some) {
        return Err(io::ErrorKind::WouldBlock.into());
    }
    thread::Builder::new().spawn_scoped(scope, work)
}
