//! Carries out what the state machine of a lease asks for (`src/quorum/lease.rs`), during one try of a write.

use std::convert::Infallible;
use std::time::Duration;

use parking_lot::Mutex;

use crate::machine::Machine as _;
use crate::node::host::env::Clock;
use crate::quorum::lease::{Effect, Event, Lease};
use crate::replica::lease::LeaseEnd;
use crate::types::time::Mono;

/// The try and its renewals run side by side in one task, and both pass events to the machine.
pub(super) struct LeaseDriver<'a> {
    machine: Mutex<&'a mut Lease>,
    clock: &'a dyn Clock,
    /// Each try has its own, so that a later try can't renew the lease of an earlier one.
    end: LeaseEnd,
    first_alarm: Option<Mono>,
}

impl<'a> LeaseDriver<'a> {
    /// Begins a try.
    pub fn begin(machine: &'a mut Lease, clock: &'a dyn Clock, alone_until: Option<Mono>) -> LeaseDriver<'a> {
        let machine = Mutex::new(machine);
        let driver = LeaseDriver { machine, clock, end: LeaseEnd::default(), first_alarm: None };
        LeaseDriver { first_alarm: driver.feed(Event::Begin { alone_until }), ..driver }
    }

    /// Call this just before the other replicas are asked about the request id. Returns the time until which the version may be made.
    pub fn ask(&self, valid: Duration, has_fallbacks: bool) -> LeaseEnd {
        self.feed(Event::Ask { valid, has_fallbacks });
        self.end.clone()
    }

    /// Returns the time of the next alarm, if the machine has set one.
    fn feed(&self, event: Event) -> Option<Mono> {
        let mut effects = Vec::new();
        self.machine.lock().checked_step(self.clock.mono(), event, &mut effects);
        let mut alarm = None;
        for effect in effects {
            match effect {
                Effect::Arm(at) => alarm = Some(at),
                Effect::StoreBefore(end) => self.end.set(end),
                Effect::Retry => unreachable!("a try is outdated only after its driver has ended"),
            }
        }
        alarm
    }
}

/// Renews the lease until the future is dropped.
pub(super) async fn keep_renewing(driver: &LeaseDriver<'_>) -> Infallible {
    let mut alarm = driver.first_alarm;
    while let Some(at) = alarm {
        tokio::time::sleep(Duration::from_micros(at.micros_since(driver.clock.mono()))).await;
        alarm = driver.feed(Event::Alarm);
    }
    std::future::pending().await
}
