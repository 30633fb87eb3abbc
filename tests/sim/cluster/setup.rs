//! What a simulated cluster consists of.

use std::sync::Arc;

use quoral::canary::Canary;
use quoral::ring::release::ReleaseLevel;
use quoral::security::login::Mode;
use quoral::types::limits;
use quoral::types::policy::Durability;

use super::regions::Regions;
use crate::draw::default_space;
use crate::history::Space;
use crate::upkeep::Upkeep;

/// The network's latency, and the order in which the hosts run.
#[derive(Debug, Clone, Copy)]
pub struct Weather {
    /// Shortest time that a message takes, in milliseconds.
    pub latency_min: u64,
    /// Longest time that a message takes, in milliseconds.
    pub latency_max: u64,
    /// Whether the hosts run in a different order in each tick.
    pub random_order: bool,
    /// How long each host runs before the next one does, in milliseconds. Longer is faster, and less exact.
    pub tick_ms: u64,
}

/// What a cluster consists of.
#[derive(Debug, Clone)]
pub struct Setup {
    /// All random numbers come from this seed.
    pub seed: u64,
    /// How far each node's wall clock is ahead at the start, in milliseconds. One entry for each node.
    pub offsets: Vec<u64>,
    /// Each node's zone.
    pub zones: Vec<String>,
    /// How far apart the zones are, beside the weather.
    pub regions: Option<Regions>,
    /// Whether the nodes route and wait by distance. Otherwise they take all others for near, however slow the weather is.
    pub has_distant_peers: bool,
    /// The keyspaces. The first is `default`, which every cluster has from the start.
    pub spaces: Vec<Arc<Space>>,
    /// The network's latency, and the order in which the hosts run.
    pub weather: Weather,
    /// How long a sync takes on a healthy disk, in milliseconds.
    pub sync_ms: u64,
    /// Whether the nodes sync before they acknowledge a write.
    pub durability: Durability,
    /// Most requests in progress at one node.
    pub requests_limit: usize,
    /// Most bytes of values in these requests.
    pub bytes_limit: usize,
    /// How replicas are kept equal.
    pub upkeep: Upkeep,
    /// The bug that is planted in the nodes, if any.
    pub canary: Option<Canary>,
    /// The level of the first cluster map.
    pub level: ReleaseLevel,
    /// How long the cluster stays at a level below the newest one, in milliseconds (`upgrade.settle_ms`).
    pub settle_ms: u64,
    /// Whether the nodes require logins. They never have a key, so they use no TLS.
    pub mode: Mode,
    /// If this is set, the last keyspace has a feed, of which each node keeps so many bytes.
    pub journal_bytes: Option<u64>,
    /// The quota of each keyspace but `default`, in bytes.
    pub quota: Option<u64>,
    /// The nodes form so many separate clusters of equal size, in the order of their hosts.
    pub sites: usize,
    /// Whether each third node runs without a stamp cache, so that the reads which a cache saves are tested too.
    pub has_uncached_nodes: bool,
    /// Whether the nodes have 1, 2 and 4 shards in turn, hand some of their groups to the commit thread, and make blind writes.
    pub has_shards: bool,
    /// Whether the nodes serve DynamoDB clients on port 8000.
    pub serves_dynamodb: bool,
    /// Whether the nodes serve Redis clients on port 6379, from the keyspace `redis`.
    pub serves_redis: bool,
    /// Unless this is 0, the nodes commit their requests and remove a dead node by themselves.
    pub dead_after_ms: u64,
    /// Whether the map has the IP addresses of the nodes. A node replaces only such an address by its own.
    pub has_numeric_addresses: bool,
}

impl Setup {
    /// A cluster with one node for each offset, and with the usual settings.
    pub fn plain(seed: u64, offsets: &[u64], weather: Weather) -> Setup {
        let mut siblings =
            Space { conflicts: quoral::types::policy::Conflicts::Siblings, ..default_space(3) };
        siblings.name = "carts".into();
        Setup {
            seed,
            offsets: offsets.to_vec(),
            zones: (0..offsets.len()).map(|node| format!("z{node}")).collect(),
            regions: None,
            has_distant_peers: false,
            spaces: vec![Arc::new(default_space(offsets.len())), Arc::new(siblings)],
            weather,
            sync_ms: 0,
            durability: Durability::Always,
            requests_limit: limits::REQUESTS_IN_FLIGHT,
            bytes_limit: limits::BYTES_IN_FLIGHT,
            upkeep: Upkeep::USUAL,
            canary: None,
            level: ReleaseLevel::NEWEST,
            settle_ms: 0,
            mode: Mode::Off,
            journal_bytes: None,
            quota: None,
            sites: 1,
            has_uncached_nodes: true,
            has_shards: true,
            serves_dynamodb: false,
            serves_redis: false,
            dead_after_ms: 0,
            has_numeric_addresses: false,
        }
    }

    /// The address at which the other nodes find the host with this index.
    pub fn peer_address(&self, index: usize) -> String {
        let prefix = if self.has_numeric_addresses { "192.168.0." } else { "n" };
        format!("{prefix}{}:7401", index + 1)
    }
}
