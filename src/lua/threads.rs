//! Keeps scripts, long transactions and work on large collections away from the threads that serve requests.
//!
//! The pool for scripts has half as many threads as the node has cores, but at least two, and one connection runs at most eight scripts at a
//! time. Commands on collections of over 32 KiB wait for each other, while other commands pass.

use std::num::NonZero;
use std::sync::LazyLock;

use tokio::sync::Semaphore;

use crate::version::cas::program::Effort;

/// Half of the cores stay free for other requests. There are at least two permits, so that one endless script blocks no other.
static PERMITS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(half_of_the_cores().max(2)));
/// Large collections have a queue of their own, so that the short script of a lock does not wait behind them. They leave most
/// blocking threads to the disk.
static BULKY_PERMITS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(half_of_the_cores().clamp(1, 8)));

fn half_of_the_cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get) / 2
}

/// Runs `work` on a blocking thread. It first waits for a permit, in order of arrival and without a deadline.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    run_with(Effort::Slow, work).await
}

/// Like [`run`], but `work` waits in the queue for its effort.
pub async fn run_with<T: Send + 'static>(effort: Effort, work: impl FnOnce() -> T + Send + 'static) -> T {
    let permits = if effort == Effort::Bulky { &BULKY_PERMITS } else { &PERMITS };
    let permit = permits.acquire().await;
    let work = move || {
        let _permit = permit;
        work()
    };
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}
