//! Keeps scripts and long transactions away from the threads that serve requests.

use std::num::NonZero;
use std::sync::LazyLock;

use tokio::sync::Semaphore;

/// Half of the cores stay free for other requests. There are at least two permits, so that one endless script blocks no other.
static PERMITS: LazyLock<Semaphore> = LazyLock::new(|| {
    Semaphore::new((std::thread::available_parallelism().map_or(1, NonZero::get) / 2).max(2))
});

/// Runs `work` on a blocking thread. It first waits for a permit, in order of arrival and without a deadline.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let permit = PERMITS.acquire().await;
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
