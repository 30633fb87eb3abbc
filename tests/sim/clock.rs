//! A node's clocks in the simulation. Both follow the simulated time. The wall clock has an offset that the
//! scenario sets and changes.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quoral::node::host::env::Clock;
use quoral::types::time::{Mono, WallMs};

/// When every simulation begins, in milliseconds since 1970.
pub const EPOCH_MS: u64 = 1_700_000_000_000;

/// How far ahead of the simulated time a host's wall clock is, in milliseconds. The sum wraps, so
/// `wrapping_neg` gives the offset of a clock that is behind.
pub type Offset = Arc<AtomicU64>;

thread_local! {
    static READINGS: Cell<u64> = const { Cell::new(0) };
}

/// How often the nodes of this thread's simulation have read a clock.
pub fn readings() -> u64 {
    READINGS.get()
}

/// The clocks of one life of a host.
pub struct SimClock {
    start: tokio::time::Instant,
    offset: Offset,
}

impl SimClock {
    /// Clocks that start now.
    pub fn new(offset: Offset) -> SimClock {
        SimClock { start: tokio::time::Instant::now(), offset }
    }
}

/// Simulated milliseconds since the simulation began. May only be called on a simulated host.
pub fn now_ms() -> u64 {
    turmoil::sim_elapsed().map_or(0, |elapsed| u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
}

impl Clock for SimClock {
    fn mono(&self) -> Mono {
        READINGS.set(readings() + 1);
        Mono(u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    fn wall(&self) -> WallMs {
        READINGS.set(readings() + 1);
        WallMs((EPOCH_MS + now_ms()).wrapping_add(self.offset.load(Ordering::Relaxed)))
    }
}
