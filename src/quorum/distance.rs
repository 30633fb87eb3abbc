//! How far away the other nodes are.
//!
//! The *distance* of a node is the shortest round trip that was lately measured to it. Queues and stalls only add to a round trip, so
//! a busy node does not seem far away. A distance below [`NEAR`] counts as none. So in one data centre each wait is just its
//! constant, and requests go to the replicas in the order of the ring.
//!
//! Distance decides only which node is asked, and how long it may take. No guarantee depends on it.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::ring::member::Member;
use crate::types::ids::NodeId;

/// A shorter round trip costs no more than a sync, so it is not worth a detour or a rival coordinator.
pub const NEAR: Duration = Duration::from_millis(4);
/// With fewer round trips the distance is unknown. The first ones are often slow, because both nodes have just started.
const SAMPLES_MIN: u32 = 3;
/// The latest one to two windows of this many round trips count. A link in use measures about one a second.
const WINDOW: u32 = 30;

/// The round trips of one link.
#[derive(Debug, Clone, Copy, Default, Hash)]
pub struct RoundTrips {
    count: u32,
    shortest: Duration,
    shortest_before: Option<Duration>,
}

impl RoundTrips {
    pub fn add(&mut self, took: Duration) {
        if self.count == WINDOW {
            *self = RoundTrips { shortest_before: Some(self.shortest), ..RoundTrips::default() };
        }
        self.shortest = if self.count == 0 { took } else { self.shortest.min(took) };
        self.count += 1;
    }

    pub fn distance(&self) -> Option<Duration> {
        let is_known = self.count >= SAMPLES_MIN || self.shortest_before.is_some();
        is_known.then(|| self.shortest.min(self.shortest_before.unwrap_or(Duration::MAX)))
    }
}

/// The distances of the nodes that are not near.
#[derive(Debug, Clone, Default)]
pub struct Distances(BTreeMap<NodeId, Duration>);

impl Distances {
    /// `near` is [`NEAR`], except in a simulation, whose ticks add to each round trip.
    pub fn set(&mut self, node: NodeId, distance: Duration, near: Duration) {
        if distance < near {
            self.0.remove(&node);
        } else {
            self.0.insert(node, distance);
        }
    }

    /// It is zero for this node, for a near one, and for one that was never measured.
    pub fn of(&self, node: NodeId) -> Duration {
        self.0.get(&node).copied().unwrap_or_default()
    }

    pub fn farthest(&self, nodes: &[NodeId]) -> Duration {
        nodes.iter().map(|node| self.of(*node)).max().unwrap_or_default()
    }

    /// The members in the zone of this node, and the near ones of other zones. A zone may be only a rack, or a single node.
    pub fn neighbours(&self, me: NodeId, members: &[Member]) -> Vec<NodeId> {
        let own_zone = members.iter().find(|member| member.id == me).map(|member| &member.zone);
        let is_neighbour = |member: &&Member| Some(&member.zone) == own_zone || self.of(member.id).is_zero();
        members.iter().filter(is_neighbour).map(|member| member.id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_time_adds_no_distance_but_a_new_route_does() {
        let ms = Duration::from_millis;
        let mut trips = RoundTrips::default();
        let mut after = |count: u32, took: u64| {
            (0..count).for_each(|_| trips.add(ms(took)));
            trips.distance()
        };
        assert_eq!([after(2, 50), after(1, 1)], [None, Some(ms(1))]);
        assert_eq!([after(WINDOW, 80), after(WINDOW, 80)], [Some(ms(1)), Some(ms(80))]);
        assert_eq!(after(1, 12), Some(ms(12)));
    }

    #[test]
    fn only_a_distant_node_of_another_zone_is_no_neighbour() {
        let nodes = [1, 2, 3, 4].map(NodeId);
        let member = |(id, zone): (NodeId, &str)| Member {
            id,
            name: String::new(),
            zone: zone.into(),
            weight: 1,
            address: String::new(),
        };
        let members = Vec::from_iter(nodes.into_iter().zip(["a", "a", "b", "c"]).map(member));
        let mut distances = Distances::default();
        assert_eq!(distances.neighbours(nodes[0], &members), nodes, "the zones are racks");
        distances.set(nodes[1], NEAR, NEAR);
        distances.set(nodes[3], NEAR, NEAR);
        assert_eq!(distances.neighbours(nodes[0], &members), nodes[..3]);
    }

    #[test]
    fn a_near_node_has_no_distance() {
        let mut distances = Distances::default();
        let nodes = [1, 2, 3].map(NodeId);
        distances.set(nodes[0], NEAR, NEAR);
        distances.set(nodes[1], NEAR / 2, NEAR);
        assert_eq!(nodes.map(|node| distances.of(node)), [NEAR, Duration::ZERO, Duration::ZERO]);
        distances.set(nodes[0], NEAR / 2, NEAR);
        assert_eq!(distances.farthest(&nodes), Duration::ZERO);
    }
}
