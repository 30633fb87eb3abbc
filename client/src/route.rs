//! Decides to which endpoint a request is sent. The code is pure: it uses no clock and no IO.
//!
//! Any node can answer a request for any key, but a *home replica* of the key answers without forwarding it.
//! A write with a request id is always run by the first home replica that is up, so writes are sent to that
//! one. Reads are spread over all home replicas.
//!
//! The [`RoutingTable`] is what a node said about the cluster some time ago. It may be out of date, wrong or
//! empty. Then a request may need one more hop, but its answer is still correct.
//!
//! Invariants:
//! 1. An endpoint that is known to be unreachable is chosen only if all endpoints are.
//! 2. Among the others, the endpoint that this request has tried least comes first. So a retry goes to
//!    another endpoint if there is one.
//! 3. Among endpoints that are equally healthy and were tried equally often, the far ones come last (`distance.rs`).
//! 4. After that, one with an open connection comes first. So a request does not wait for a new connection without need.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::distance::is_far;
use crate::proto;

/// The keyspace of a request that names none.
pub const DEFAULT_KEYSPACE: &str = "default";

/// The position of a partition key on the ring of 2^64 positions.
///
/// It is the first 8 bytes, big endian, of the BLAKE3 hash over the keyspace's name, a zero byte and the
/// partition key. The servers compute the same.
pub fn position(keyspace: &str, partition_key: &[u8]) -> u64 {
    let mut hasher = blake3::Hasher::new();
    hasher.update(keyspace.as_bytes()).update(&[0]).update(partition_key);
    let mut first_bytes = [0; 8];
    hasher.finalize_xof().fill(&mut first_bytes);
    u64::from_be_bytes(first_bytes)
}

/// The number of the partition that contains a position, from 0: the top bits of the position.
///
/// `partitions` is how many partitions the cluster has. The result is `None` if that is not a power of two.
pub fn partition(position: u64, partitions: usize) -> Option<usize> {
    match partitions {
        1 => Some(0),
        _ if partitions.is_power_of_two() => {
            usize::try_from(position >> (u64::BITS - partitions.trailing_zeros())).ok()
        }
        _ => None,
    }
}

/// What decides which nodes hold a key. The sort key does not matter: all sort keys of one partition key are
/// stored together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoutingKey<'a> {
    /// The name of the keyspace.
    pub keyspace: &'a str,
    /// The partition key.
    pub partition_key: &'a [u8],
}

/// Which nodes own which partitions, and the addresses of these nodes, as a node of the cluster reported
/// them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoutingTable {
    /// The version of the cluster's layout.
    pub layout_version: u64,
    /// Whether every member of the cluster is up and its address is known.
    pub is_complete: bool,
    /// The client addresses of all nodes that are not known to be down, by node id.
    addresses: BTreeMap<String, String>,
    /// The ids of the nodes that own each partition, in the order of the preference list.
    owners: Vec<Vec<String>>,
    /// The number of home replicas (`n`) of each keyspace, by its name.
    replicas: BTreeMap<String, usize>,
}

impl RoutingTable {
    /// Makes a table from three answers of a node.
    pub fn new(
        status: proto::StatusResponse,
        layout: proto::LayoutResponse,
        keyspaces: proto::ListKeyspacesResponse,
    ) -> RoutingTable {
        let is_up = |state: &str| state == "alive" || state == "suspect";
        let is_usable = |node: &proto::NodeStatus| is_up(&node.state) && !node.client_address.is_empty();
        let is_complete = status.nodes.iter().filter(|node| node.state != "left").all(is_usable);
        let usable = status.nodes.into_iter().filter(is_usable);
        let replicas_of = |info: proto::KeyspaceInfo| (info.name, usize::try_from(info.n).unwrap_or(0));
        RoutingTable {
            layout_version: layout.layout_version,
            is_complete,
            addresses: usable.map(|node| (node.node_id, node.client_address)).collect(),
            owners: layout.partitions.into_iter().map(|partition| partition.owners).collect(),
            replicas: keyspaces.keyspaces.into_iter().map(replicas_of).collect(),
        }
    }

    /// The client addresses of all nodes that are not known to be down.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.addresses.values().map(String::as_str)
    }

    /// The client addresses of the home replicas of a key that are not known to be down, in the order of the
    /// preference list. Empty if the table does not know the keyspace or has no partitions.
    pub fn home_addresses(&self, key: RoutingKey<'_>) -> Vec<&str> {
        let position = position(key.keyspace, key.partition_key);
        let owners = partition(position, self.owners.len()).and_then(|number| self.owners.get(number));
        let (Some(owners), Some(n)) = (owners, self.replicas.get(key.keyspace)) else {
            return Vec::new();
        };
        owners.iter().take(*n).filter_map(|id| self.addresses.get(id)).map(String::as_str).collect()
    }
}

/// How well an endpoint has worked for this client lately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Health {
    /// The last request succeeded, or the endpoint has answered a probe since its last failure.
    #[default]
    Healthy,
    /// The node did not answer in time, or it refused a request that another node may accept: it is starting,
    /// stopping or cut off from the other replicas.
    Degraded,
    /// No connection could be made, or the connection broke.
    Unreachable,
}

/// One endpoint to which a request could be sent, and the facts that decide whether it is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Candidate {
    /// How well the endpoint has worked lately.
    pub health: Health,
    /// How often this request has been sent to the endpoint already.
    pub tries: u32,
    /// Whether a connection to the endpoint is open.
    pub is_connected: bool,
    /// Whether the user named the endpoint. Other endpoints were reported by the cluster.
    pub is_configured: bool,
    /// The rank of the endpoint among the key's home replicas, from 0. `None` if it is not a home replica.
    pub home_rank: Option<usize>,
}

/// Chooses the endpoint for the next attempt: its index, or `None` if there are no candidates.
///
/// `turn` is a number that grows with each request. It spreads requests over endpoints that are otherwise
/// equal.
pub fn pick(candidates: &[Candidate], turn: usize) -> Option<usize> {
    pick_near(candidates, |_| None, turn)
}

/// Does the same as [`pick`], but knows the distance of the candidate at each index.
pub(crate) fn pick_near(
    candidates: &[Candidate],
    distance: impl Fn(usize) -> Option<Duration>,
    turn: usize,
) -> Option<usize> {
    let count = candidates.len();
    let standing = |index: &usize| {
        let candidate = &candidates[*index];
        (candidate.health == Health::Unreachable, candidate.tries, candidate.health)
    };
    let best_standing = (0..count).map(|index| standing(&index)).min()?;
    let best = (0..count).filter(|index| standing(index) == best_standing);
    let nearest = best.clone().filter_map(&distance).min();
    // Candidates are compared by these values, in this order. The first difference decides, and the smaller
    // value wins.
    let order = |index: &usize| {
        let candidate = &candidates[*index];
        (
            is_far(distance(*index), nearest),
            !candidate.is_connected,
            // An address that the cluster reported may not be reachable from this client's network.
            !candidate.is_connected && !candidate.is_configured,
            candidate.home_rank.unwrap_or(usize::MAX),
            (index + count - turn % count) % count,
        )
    };
    best.min_by_key(order)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A candidate for the tests: a connected, healthy endpoint that is not a home replica.
    const OPEN: Candidate = Candidate {
        health: Health::Healthy,
        tries: 0,
        is_connected: true,
        is_configured: true,
        home_rank: None,
    };

    #[test]
    fn the_partition_is_the_top_bits_of_the_position() {
        assert_eq!(partition(u64::MAX, 256), Some(255));
        assert_eq!(partition(1 << 63, 16), Some(8));
        assert_eq!(partition(u64::MAX, 1), Some(0));
        assert_eq!(partition(0, 0), None);
        assert_eq!(partition(0, 17), None);
    }

    /// A routing table for the tests. It has four nodes, of which `b` is down and `d` has not reported its
    /// address.
    fn table() -> RoutingTable {
        let node = |id: &str, state: &str, address: &str| proto::NodeStatus {
            node_id: id.into(),
            state: state.into(),
            client_address: address.into(),
            ..Default::default()
        };
        let nodes = vec![
            node("a", "alive", "h:1"),
            node("b", "down", "h:2"),
            node("c", "suspect", "h:3"),
            node("d", "alive", ""),
        ];
        let owners =
            |ids: &[&str]| proto::PartitionOwners { owners: ids.iter().map(ToString::to_string).collect() };
        let partitions = (0..16).map(|_| owners(&["c", "b", "d", "a"])).collect();
        let info = |name: &str, n| proto::KeyspaceInfo { name: name.into(), n, ..Default::default() };
        RoutingTable::new(
            proto::StatusResponse { nodes, ..Default::default() },
            proto::LayoutResponse { layout_version: 3, partitions, ..Default::default() },
            proto::ListKeyspacesResponse { keyspaces: vec![info("few", 3), info("all", 4)], map_version: 9 },
        )
    }

    #[test]
    fn home_replicas_are_the_first_n_owners_without_those_that_are_down() {
        let table = table();
        let homes = |keyspace| table.home_addresses(RoutingKey { keyspace, partition_key: b"k" });
        assert_eq!(homes("few"), ["h:3"]);
        assert_eq!(homes("all"), ["h:3", "h:1"]);
        assert!(homes("unknown").is_empty());
        let key = RoutingKey { keyspace: "few", partition_key: b"k" };
        assert!(RoutingTable::default().home_addresses(key).is_empty());
        assert_eq!(table.addresses().collect::<Vec<_>>(), ["h:1", "h:3"]);
    }

    #[test]
    fn the_first_home_replica_is_chosen_first_and_then_the_others_in_turn() {
        let first_home = Candidate { home_rank: Some(0), ..OPEN };
        let second_home = Candidate { home_rank: Some(1), ..OPEN };
        let mut candidates = [OPEN, second_home, first_home, OPEN];
        assert_eq!(pick(&candidates, 0), Some(2));
        candidates[2].tries = 1;
        assert_eq!(pick(&candidates, 0), Some(1));
        candidates[1].tries = 1;
        assert_eq!([0, 3, 7].map(|turn| pick(&candidates, turn)), [Some(0), Some(3), Some(3)]);
        candidates.iter_mut().for_each(|candidate| candidate.tries = 1);
        assert_eq!(
            pick(&candidates, 0),
            Some(2),
            "the second round begins with the first home replica again"
        );
        assert_eq!(pick(&[], 5), None);
    }

    #[test]
    fn an_unreachable_endpoint_is_chosen_only_if_all_are_unreachable() {
        let unreachable = Candidate { health: Health::Unreachable, home_rank: Some(0), ..OPEN };
        let degraded = Candidate { health: Health::Degraded, tries: 3, ..OPEN };
        assert_eq!(pick(&[unreachable, degraded], 0), Some(1));
        assert_eq!(pick(&[unreachable, Candidate { tries: 1, ..unreachable }], 1), Some(0));
        let degraded_home = Candidate { health: Health::Degraded, home_rank: Some(0), ..OPEN };
        assert_eq!(pick(&[degraded_home, OPEN], 0), Some(1));
    }

    /// The candidates that get the requests of all turns, if they are so many milliseconds away.
    fn picked(candidates: [Candidate; 3], distances_ms: [Option<u64>; 3]) -> Vec<usize> {
        let distance = |index: usize| distances_ms[index].map(Duration::from_millis);
        let mut picked = Vec::from_iter((0..3).filter_map(|turn| pick_near(&candidates, distance, turn)));
        picked.sort_unstable();
        picked.dedup();
        picked
    }

    #[test]
    fn a_far_endpoint_is_chosen_only_if_the_nearer_ones_have_failed() {
        let world = [Some(150), Some(80), Some(0)];
        let home = Candidate { home_rank: Some(0), ..OPEN };
        assert_eq!(picked([home, OPEN, OPEN], world), [2]);
        assert_eq!(picked([home, OPEN, Candidate { is_connected: false, ..OPEN }], world), [2]);
        assert_eq!(picked([home, OPEN, Candidate { tries: 1, ..OPEN }], world), [1]);
        let degraded = Candidate { health: Health::Degraded, ..OPEN };
        assert_eq!(picked([OPEN, degraded, degraded], world), [0]);
    }

    #[test]
    fn endpoints_at_a_similar_or_unknown_distance_take_turns() {
        assert_eq!(picked([OPEN; 3], [Some(30), Some(36), Some(31)]), [0, 1, 2]);
        assert_eq!(picked([OPEN; 3], [Some(5), Some(0), Some(5)]), [0, 1, 2]);
        assert_eq!(picked([OPEN; 3], [Some(30), None, Some(80)]), [0, 1]);
    }

    #[test]
    fn an_open_connection_is_preferred_to_one_that_must_be_made() {
        let closed_home = Candidate { is_connected: false, is_configured: false, home_rank: Some(0), ..OPEN };
        assert_eq!(pick(&[closed_home, OPEN], 0), Some(1));
        let closed = Candidate { is_connected: false, ..OPEN };
        assert_eq!(pick(&[closed_home, closed], 0), Some(1), "endpoints that the user named come first");
    }
}
