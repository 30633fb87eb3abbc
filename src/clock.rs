//! Only this file reads the clocks of the operating system, so that the simulator can replace them.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::types::time::{Mono, WallMs, WallRange};

/// Tells the time.
pub trait Clock: Send + Sync + 'static {
    /// The monotonic clock, which never goes back.
    fn mono(&self) -> Mono;
    /// The wall clock, which may jump. Code that makes something final by the time needs [`Clock::wall_range`].
    fn wall(&self) -> WallMs;
    /// The wall clock, and how wrong it may be.
    fn wall_range(&self) -> WallRange {
        WallRange::exact(self.wall())
    }
}

/// The operating system's clocks.
#[derive(Debug, Clone)]
pub struct SystemClock {
    start: tokio::time::Instant,
}

impl Default for SystemClock {
    fn default() -> SystemClock {
        SystemClock { start: tokio::time::Instant::now() }
    }
}

impl Clock for SystemClock {
    fn mono(&self) -> Mono {
        Mono(u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    // This is the only place where the wall clock is read.
    #[allow(clippy::disallowed_methods)]
    fn wall(&self) -> WallMs {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        WallMs(since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX)))
    }
}

/// The processor time that this thread has used. Reading it takes a system call.
pub fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}
