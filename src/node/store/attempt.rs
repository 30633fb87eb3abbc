//! Lets a shard carry out jobs on an async thread, which must never wait for the disk.
//!
//! During an *attempt* the writer's storage (`prefetched.rs`) reads only its caches, and takes only writes that need no wait. The first
//! thing that would have to wait ends the attempt: it fails, and so does each later read and write. So a job that has ignored the
//! error still writes nothing. That job and the following ones are then carried out on the commit thread, by the same code.
//!
//! A job may be attempted only if it makes at most one write, and if a refused write leaves no trace that would change a second run.
//! A job that finds a damaged record makes more writes, so it calls [`needs_commit_thread`] first.
//!
//! The state belongs to the thread, because all shards and some background jobs use one writer at the same time.

use std::cell::Cell;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::storage::StorageError;

/// The longest wait of an attempt for a lock that a background thread may hold.
const LOCK_WAIT: Duration = Duration::from_micros(200);

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    MayWait,
    Running,
    Failed,
}

thread_local! {
    static STATE: Cell<State> = const { Cell::new(State::MayWait) };
}

/// Runs `work` as an attempt.
pub(super) fn run<T>(work: impl FnOnce() -> T) -> T {
    /// Ends the attempt after a panic too.
    struct End;
    impl Drop for End {
        fn drop(&mut self) {
            STATE.set(State::MayWait);
        }
    }
    let _end = End;
    STATE.set(State::Running);
    work()
}

/// Whether this thread is outside of an attempt.
pub(super) fn may_wait() -> bool {
    STATE.get() == State::MayWait
}

/// A job must wait for the disk, so the commit thread must carry it out.
pub(super) struct MustWait;

/// Does the work of one job. If the attempt fails meanwhile, the result is worthless, and is dropped. Outside of an attempt this never fails.
pub(super) fn job<T>(work: impl FnOnce() -> T) -> Result<T, MustWait> {
    if has_failed() {
        return Err(MustWait);
    }
    let result = work();
    if has_failed() { Err(MustWait) } else { Ok(result) }
}

/// Like [`job`], for work that either succeeds completely or leaves no trace. If it succeeds, its result is kept even if the attempt has
/// failed meanwhile, because the commit thread would otherwise do the work a second time.
pub(super) fn whole_or_not<T, E>(work: impl FnOnce() -> Result<T, E>) -> Result<Result<T, E>, MustWait> {
    if has_failed() {
        return Err(MustWait);
    }
    match work() {
        Err(_) if has_failed() => Err(MustWait),
        result => Ok(result),
    }
}

fn has_failed() -> bool {
    STATE.get() == State::Failed
}

/// Call this before anything that only the commit thread may do. In an attempt it fails, and ends the attempt.
pub(super) fn needs_commit_thread() -> Result<(), StorageError> {
    if may_wait() { Ok(()) } else { step(|| Err(StorageError::NotCached)) }
}

/// Takes a lock that a thread of low priority may hold for long. An attempt fails instead of waiting for that.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> Result<MutexGuard<'_, T>, StorageError> {
    if may_wait() {
        Ok(mutex.lock())
    } else {
        step(|| mutex.try_lock_for(LOCK_WAIT).ok_or(StorageError::NotCached))
    }
}

/// Makes one read or write of an attempt. `try_it` must fail as [`StorageError::NotCached`] instead of waiting.
pub(super) fn step<T>(try_it: impl FnOnce() -> Result<T, StorageError>) -> Result<T, StorageError> {
    let result = if has_failed() { Err(StorageError::NotCached) } else { try_it() };
    if matches!(result, Err(StorageError::NotCached)) {
        STATE.set(State::Failed);
    }
    result
}
