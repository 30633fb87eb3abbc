//! The queue of timers, ordered by time, then by kind, then by the order in which they were added.
//!
//! Why this way: foca needs its timers in exactly this order. Otherwise a probe could end before other nodes
//! were asked to ping the member, and foca would report a fault of its driver. With one ordered queue inside
//! the machine, the order does not depend on the async runtime.
//!
//! A process that was suspended, or got no CPU time, finds many timers due at once, while the answers that it
//! waited for are still unread in its socket. If the timers came first, it would suspect nodes that are
//! alive. So [`Timers::forgive`] moves the whole queue by the time that was lost. A slow node is therefore
//! slower to accuse others (Lifeguard calls this *local health*).
//!
//! Invariant: each suspect has at most one timer. foca asks for another after each failed probe, and those of
//! a suspect with a link are put off for as long as its datagrams get lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use foca::Timer;

use super::identity::Identity;
use crate::types::ids::NodeId;
use crate::types::time::Mono;

/// What should happen when a timer is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Due {
    /// A timer that foca has asked for.
    Foca(Timer<Identity>),
    /// The regular round of the membership machine.
    Round,
}

impl Due {
    /// The member that this timer declares dead, if it is of that kind.
    fn suspect(&self) -> Option<NodeId> {
        let Due::Foca(Timer::ChangeSuspectToDown { member_id, .. }) = self else { return None };
        Some(member_id.node)
    }

    /// The order of timers with the same time. foca prescribes this order for its own timers (see
    /// `foca::Timer`). The regular round of the membership machine comes last.
    fn rank(&self) -> u8 {
        match self {
            Due::Foca(Timer::SendIndirectProbe { .. }) => 0,
            Due::Foca(Timer::ProbeRandomMember(_)) => 1,
            Due::Foca(Timer::ChangeSuspectToDown { .. }) => 2,
            Due::Foca(Timer::PeriodicAnnounce(_)) => 3,
            Due::Foca(Timer::PeriodicGossip(_)) => 4,
            Due::Foca(Timer::RemoveDown(_)) => 5,
            Due::Foca(Timer::PeriodicAnnounceDown(_)) => 6,
            Due::Round => 7,
        }
    }
}

/// The queue of timers, ordered by time.
#[derive(Debug, Default)]
pub struct Timers {
    queue: BTreeMap<(Mono, u8, u64), Due>,
    arrivals: u64,
}

impl Timers {
    /// Adds a timer.
    pub fn push(&mut self, at: Mono, due: Due) {
        self.arrivals += 1;
        self.queue.insert((at, due.rank(), self.arrivals), due);
    }

    /// Adds a new timer of foca. A suspect keeps its timer, unless that is of an earlier suspicion.
    pub fn schedule(&mut self, at: Mono, timer: Timer<Identity>) {
        let due = Due::Foca(timer);
        if let Some(suspect) = due.suspect() {
            if self.queue.values().any(|queued| *queued == due) {
                return;
            }
            self.queue.retain(|_, queued| queued.suspect() != Some(suspect));
        }
        self.push(at, due);
    }

    /// The time of the first timer.
    pub fn next(&self) -> Option<Mono> {
        self.queue.first_key_value().map(|((at, _, _), _)| *at)
    }

    /// Removes and returns the first timer, if it is due at `now`.
    pub fn pop(&mut self, now: Mono) -> Option<Due> {
        if self.next()? > now {
            return None;
        }
        self.queue.pop_first().map(|(_, due)| due)
    }

    /// Checks whether the process has lost time, for example because it was suspended: the first timer is
    /// then late by more than `tolerance`. Then all timers are moved, so that the first one is due `grace`
    /// from now, which is enough time to read the socket. Returns whether time was lost.
    pub fn forgive(&mut self, now: Mono, tolerance: Duration, grace: Duration) -> bool {
        let Some(first) = self.next() else { return false };
        if first + tolerance >= now {
            return false;
        }
        let lost = Duration::from_micros(now.micros_since(first)) + grace;
        let queue = std::mem::take(&mut self.queue);
        self.queue = queue.into_iter().map(|((at, rank, n), due)| ((at + lost, rank, n), due)).collect();
        true
    }

    /// Removes all timers that foca has asked for.
    pub fn drop_foca(&mut self) {
        self.queue.retain(|_, due| *due == Due::Round);
    }

    /// Removes all timers.
    pub fn clear(&mut self) {
        self.queue.clear();
    }

    /// Panics if the invariant is broken.
    pub fn check_invariants(&self) {
        let mut suspects = BTreeSet::new();
        for suspect in self.queue.values().filter_map(Due::suspect) {
            assert!(suspects.insert(suspect), "the suspect {suspect} has several timers");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::Nonce;

    fn drained(timers: &mut Timers, now: Mono) -> Vec<Due> {
        std::iter::from_fn(|| timers.pop(now)).collect()
    }

    #[test]
    fn timers_are_ordered_by_time_then_kind_then_arrival() {
        let mut timers = Timers::default();
        let foca = |timer| Due::Foca(timer);
        timers.push(Mono(20), Due::Round);
        timers.push(Mono(20), foca(Timer::PeriodicGossip(2)));
        timers.push(Mono(20), foca(Timer::PeriodicGossip(1)));
        timers.push(Mono(20), foca(Timer::ProbeRandomMember(0)));
        timers.push(Mono(10), foca(Timer::PeriodicAnnounce(0)));
        timers.push(Mono(30), Due::Round);
        assert_eq!(drained(&mut timers, Mono(9)), []);
        let expected = [
            foca(Timer::PeriodicAnnounce(0)),
            foca(Timer::ProbeRandomMember(0)),
            foca(Timer::PeriodicGossip(2)),
            foca(Timer::PeriodicGossip(1)),
            Due::Round,
        ];
        assert_eq!(drained(&mut timers, Mono(20)), expected);
        assert_eq!(timers.next(), Some(Mono(30)));
    }

    #[test]
    fn a_suspect_keeps_the_first_timer_of_its_latest_suspicion() {
        let suspicion = |node, incarnation| {
            let member_id = Identity::new(NodeId(node), ([10, 0, 0, 1], 7401).into(), Nonce(1), 1);
            Timer::ChangeSuspectToDown { member_id, incarnation, token: 0 }
        };
        let mut timers = Timers::default();
        for (at, node, incarnation) in [(10, 1, 0), (20, 2, 0), (30, 1, 1), (40, 2, 0)] {
            timers.schedule(Mono(at), suspicion(node, incarnation));
        }
        assert_eq!(drained(&mut timers, Mono(30)), [suspicion(2, 0), suspicion(1, 1)].map(Due::Foca));
        assert_eq!(timers.next(), None);
    }

    #[test]
    fn after_lost_time_all_timers_are_moved_and_keep_their_order() {
        let ms = Duration::from_millis;
        let mut timers = Timers::default();
        timers.push(Mono(1_000), Due::Round);
        timers.push(Mono(3_000), Due::Foca(Timer::PeriodicGossip(0)));
        assert!(!timers.forgive(Mono(101_000), ms(100), ms(5)), "the delay is within the tolerance");
        assert!(timers.forgive(Mono(101_001), ms(100), ms(5)));
        assert_eq!(timers.next(), Some(Mono(106_001)));
        assert_eq!(timers.pop(Mono(106_001)), Some(Due::Round));
        assert_eq!(timers.next(), Some(Mono(108_001)));
    }
}
