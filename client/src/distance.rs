//! How far away an endpoint is. The code is pure. All libraries follow the rule in `proto/README.md`, under "Staying near".
//!
//! The *distance* is the shortest of the latest round trips of probes. Queues and stalls only add to a round trip, so a busy node does
//! not seem far away.
//!
//! Invariants:
//! 1. After one round trip below [`NEAR`] the distance is zero for good. So in one data centre the probes end, and no load can
//!    change the routing later.
//! 2. An endpoint whose distance is unknown is not far, and makes no other one far.

use std::collections::VecDeque;
use std::time::Duration;

/// A shorter round trip counts as none, as it does between the nodes.
const NEAR: Duration = Duration::from_millis(4);
/// So many of the latest round trips count.
const WINDOW: usize = 60;
/// A busy machine can delay many probes in a row, but not evenly. So the distance is unknown unless this many round trips are at most
/// a quarter longer than the shortest one, and their number times the shortest one reaches [`SAMPLED_MIN`].
const SAMPLES_MIN: u32 = 3;
const SAMPLED_MIN: Duration = Duration::from_millis(200);
/// The pause between two probes of an endpoint that has a distance, or a full window.
const MEASURE_EVERY: Duration = Duration::from_secs(1);

const _: () = assert!(NEAR.as_millis() * WINDOW as u128 >= SAMPLED_MIN.as_millis());

/// The round trips to one endpoint.
#[derive(Debug, Default)]
pub struct RoundTrips {
    latest: VecDeque<Duration>,
    distance: Option<Duration>,
}

impl RoundTrips {
    pub fn add(&mut self, took: Duration) {
        if took < NEAR || self.distance == Some(Duration::ZERO) {
            self.distance = Some(Duration::ZERO);
            return;
        }
        if self.latest.len() == WINDOW {
            self.latest.pop_front();
        }
        let shortest = self.latest.iter().copied().fold(took, Duration::min);
        self.latest.push_back(took);
        let similar = self.latest.iter().filter(|trip| **trip <= shortest + shortest / 4);
        let count = u32::try_from(similar.count()).unwrap_or(u32::MAX);
        self.distance = (count >= SAMPLES_MIN && shortest * count >= SAMPLED_MIN).then_some(shortest);
    }

    /// `None` while it is unknown.
    pub fn distance(&self) -> Option<Duration> {
        self.distance
    }

    /// The pause before the next probe, or `None` if no more are needed.
    pub fn pause(&self) -> Option<Duration> {
        match self.distance {
            None if self.latest.len() < WINDOW => Some(Duration::ZERO),
            Some(Duration::ZERO) => None,
            None | Some(_) => Some(MEASURE_EVERY),
        }
    }
}

/// Whether an endpoint is clearly farther than the `nearest` one. The margin lets the nodes of one distant data centre share the load.
pub fn is_far(distance: Option<Duration>, nearest: Option<Duration>) -> bool {
    let nearest = nearest.map(|nearest| nearest.max(NEAR));
    distance.zip(nearest).is_some_and(|(distance, nearest)| distance >= nearest + nearest / 2 + NEAR)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(trips: &mut RoundTrips, count: usize, took_ms: u64) -> Option<u128> {
        for _ in 0..count {
            trips.add(Duration::from_millis(took_ms));
        }
        trips.distance().map(|distance| distance.as_millis())
    }

    #[test]
    fn a_busy_time_adds_no_distance_but_a_new_route_does() {
        let trips = &mut RoundTrips::default();
        assert_eq!((after(trips, 2, 300), trips.pause()), (None, Some(Duration::ZERO)));
        assert_eq!((after(trips, 3, 80), trips.pause()), (Some(80), Some(MEASURE_EVERY)));
        assert_eq!([after(trips, WINDOW - 3, 150), after(trips, 3, 150)], [Some(80), Some(150)]);
    }

    #[test]
    fn uneven_round_trips_show_no_distance() {
        let trips = &mut RoundTrips::default();
        for step in 0..100 {
            assert_eq!(after(trips, 1, 8 + step % 40), None);
        }
        assert_eq!(trips.pause(), Some(MEASURE_EVERY));
    }

    #[test]
    fn a_node_on_a_busy_machine_is_near_after_one_quick_answer() {
        let trips = &mut RoundTrips::default();
        assert_eq!([after(trips, 19, 10), after(trips, 1, 3)], [None, Some(0)]);
        assert_eq!((after(trips, 2 * WINDOW, 50), trips.pause()), (Some(0), None));
    }
}
