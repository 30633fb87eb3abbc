//! A node's clocks in the simulation. Both follow the simulated time. The wall clock has an offset that the
//! scenario sets and changes.

use std::cell::Cell;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quoral::node::host::env::Clock;
use quoral::types::time::{Mono, WallMs};

/// When every simulation begins, in milliseconds since 1970.
pub const EPOCH_MS: u64 = 1_700_000_000_000;

/// How far ahead of the simulated time a host's wall clock is, in milliseconds. The sum wraps, so
/// `wrapping_neg` gives the offset of a clock that is behind.
pub type Offset = Arc<AtomicU64>;

/// The simulated milliseconds during which a host's monotonic clock stands still, as in a suspended machine.
pub type Standstill = Arc<Mutex<Range<u64>>>;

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
    pub standstill: Standstill,
}

impl SimClock {
    /// Clocks that start now.
    pub fn new(offset: Offset) -> SimClock {
        SimClock { start: tokio::time::Instant::now(), offset, standstill: Standstill::default() }
    }
}

/// Simulated milliseconds since the simulation began. May only be called on a simulated host.
pub fn now_ms() -> u64 {
    turmoil::sim_elapsed().map_or(0, |elapsed| u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
}

impl Clock for SimClock {
    fn mono(&self) -> Mono {
        READINGS.set(readings() + 1);
        let Range { start, end } = *self.standstill.lock().expect("no panic while it is held");
        let lost_ms = if start < end { now_ms().clamp(start, end) - start } else { 0 };
        Mono(0) + self.start.elapsed().saturating_sub(Duration::from_millis(lost_ms))
    }

    fn wall(&self) -> WallMs {
        READINGS.set(readings() + 1);
        WallMs((EPOCH_MS + now_ms()).wrapping_add(self.offset.load(Ordering::Relaxed)))
    }
}
