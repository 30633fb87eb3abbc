//! Decides how long transfers rest, so that clients notice little.
//!
//! Rules, each with a script in `scripts/pace_*.txt`:
//! 1. While clients are served, here or on the source, all transfers rest together for [`TRANSFER_REST`] times the work
//!    for each page: the time in which the source read it, and the time in which the commit thread stored it. This work
//!    takes longer when clients keep the machines busy. So transfers give way as soon as the latency of clients grows,
//!    and no limit has to be configured. The rest for one page is at most [`TRANSFER_REST_MAX`], because a page that
//!    took very long has waited for something that stood still.
//! 2. If a rate is configured, the transfers rest as long as it requires. They rest after a page has arrived, so a low rate also
//!    means small pages, and fewer small trees of a refill at a time.
//! 3. When an operator changes the nodes, the work that the storage engine does later for a page counts too
//!    ([`TRANSFER_ENGINE_WORK`]). For the refill of a lost disk it does not count. Its data has too few replicas, so speed
//!    matters more.
//! 4. Pages are large while no clients are served, no rate is configured, and the last page came quickly. Fewer pages mean fewer table
//!    files to sync and to compact. But a large page holds up other messages, for a long time if the network is slow.
//!
//! The time in which a page waits for syncs and for clients' writes does not count as work. Clients do not notice it, and
//! most of the time of a page is of this kind.
//!
//! All transfers of a node share one pace.

use std::time::Duration;

use crate::machine::Machine;
use crate::types::limits::{
    SMALL_TRANSFERS, SMALL_TREE_BYTES, TRANSFER_BYTES, TRANSFER_ENGINE_WORK, TRANSFER_LARGE,
    TRANSFER_RECORDS, TRANSFER_REST, TRANSFER_REST_MAX, TRANSFERS,
};
use crate::types::time::Mono;

/// With a configured rate, a page has at most this many bytes, or what the rate allows in a second.
const BYTES_MIN: u64 = 4 << 10;
/// A page has come quickly if a large one would arrive within this time at the same speed.
const LARGE_WITHIN: Duration = Duration::from_millis(500);

/// What can happen to the pace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A page was received and stored.
    Stored {
        /// The bytes of its messages.
        bytes: u64,
        /// How long the source took for it, beyond its distance. A small tree does not tell, because it waits for the many others.
        answered_in: Option<Duration>,
        /// How long the commit thread worked on it.
        stored_in: Duration,
        /// Whether this node or the source serves clients.
        is_busy: bool,
        /// Whether the page belongs to a change of the nodes, and not to the refill of a lost disk.
        is_planned: bool,
    },
}

/// What the machine asks its driver to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Wait for this time before the next page of the same tree.
    Rest(Duration),
}

/// The state machine that sets the pace.
#[derive(Debug, Clone)]
pub struct Pace {
    rate: Option<u64>,
    /// When the transfers will have rested for all pages so far.
    rested: Mono,
    has_large_pages: bool,
}

impl Pace {
    /// The pace before the first page. `rate` limits the bytes in a second.
    pub fn new(rate: Option<u64>) -> Pace {
        Pace { rate, rested: Mono(0), has_large_pages: false }
    }

    /// Sets the limit in bytes per second. A changed limit cancels the pauses that were computed from the old one.
    pub fn set_rate(&mut self, rate: Option<u64>) {
        if rate != self.rate {
            *self = Pace::new(rate);
        }
    }

    /// The most bytes of a page.
    pub fn bytes(&self) -> usize {
        let rate = self.rate.and_then(|rate| usize::try_from(rate.max(BYTES_MIN)).ok());
        rate.map_or(self.page_factor() * TRANSFER_BYTES, |rate| rate.min(TRANSFER_BYTES))
    }

    /// The most records of a page.
    pub fn records(&self) -> usize {
        self.page_factor() * TRANSFER_RECORDS
    }

    /// How many small trees may be on their way at a time. Together they have no more bytes than the pages would have.
    pub fn small_trees(&self) -> usize {
        (TRANSFERS * self.bytes() / SMALL_TREE_BYTES).clamp(1, SMALL_TRANSFERS)
    }

    fn page_factor(&self) -> usize {
        if self.has_large_pages { TRANSFER_LARGE } else { 1 }
    }
}

impl Machine for Pace {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        let Event::Stored { bytes, answered_in, stored_in, is_busy, is_planned } = event;
        let is_quick = answered_in.is_some_and(|took| {
            let large_us =
                took.as_micros() * (TRANSFER_LARGE * TRANSFER_BYTES) as u128 / u128::from(bytes.max(1));
            large_us <= LARGE_WITHIN.as_micros()
        });
        self.has_large_pages = !is_busy && self.rate.is_none() && is_quick;
        let answered_in = answered_in.unwrap_or(stored_in);
        let later = if is_planned { stored_in * TRANSFER_ENGINE_WORK } else { Duration::ZERO };
        let for_rate = self.rate.map_or(0, |rate| bytes.saturating_mul(1_000_000) / rate.max(1));
        let for_clients = match is_busy {
            true => ((answered_in + stored_in + later) * TRANSFER_REST).min(TRANSFER_REST_MAX),
            false => Duration::ZERO,
        };
        self.rested = self.rested.max(now) + for_clients.max(Duration::from_micros(for_rate));
        effects.push(Effect::Rest(Duration::from_micros(self.rested.micros_since(now))));
    }

    fn check_invariants(&self) {
        assert!(self.bytes() > 0, "a page has room for a record");
    }
}
