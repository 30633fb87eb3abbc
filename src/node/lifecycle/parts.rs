//! Makes single parts of a starting node from its configuration and its storage.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::core::Core;
use super::error::StartError;
use super::own_address::OwnPlace;
use crate::antientropy::forest::Forest;
use crate::node::cluster::gossip::{self, GossipHandle};
use crate::node::cluster::maps::Maps;
use crate::node::cluster::speaker::Speaker;
use crate::node::config::Config;
use crate::node::host::env::Env;
use crate::node::host::tasks::Tasks;
use crate::node::peers::links::Me;
use crate::node::store::Committer;
use crate::node::store::shard::SHARDS_MAX;
use crate::node::store::writer::Parts;
use crate::replica::mint::{Minter, stored_number};
use crate::replica::partition_copies::PartitionCopies;
use crate::replica::quarantine::Quarantine;
use crate::replica::refill::Refill;
use crate::replica::stamp_cache::StampCache;
use crate::ring::layout::ClusterMap;
use crate::storage::{Storage, schema};
use crate::telemetry::metrics::Metrics;
use crate::tombstone::probation::PurgeTimes;
use crate::types::ids::Incarnation;
use crate::version::hlc::{Hlc, Stamp};

pub(super) fn start_committer(
    env: &Env,
    config: &Config,
    storage: Arc<dyn Storage>,
    names: Incarnation,
    metrics: &Arc<Metrics>,
    map: watch::Receiver<Arc<ClusterMap>>,
    tasks: &Tasks,
) -> Result<Committer, StartError> {
    let number = |name| stored_number(&*storage, name);
    let clock =
        Hlc::new(Stamp(number(schema::META_CLOCK_BOUND)?), Duration::from_millis(config.clock.max_skew_ms));
    let minter = Minter::new(config.node.id, names, clock, number(schema::META_ACTOR_EPOCH_LEASE)?);
    let durability = config.node.durability;
    let clock = env.clock.clone();
    let forest = Forest::load(&*storage)?;
    let known = map.borrow().clone();
    let copies = PartitionCopies::load(&*storage, config.node.id, known, clock.wall())?;
    let quarantine = Quarantine::load(&*storage)?;
    let refill = Arc::new(Refill::load(&*storage)?);
    if let Some(upkeep) = storage.upkeep() {
        upkeep.allow_companions(crate::replica::stored::head_of);
    }
    let parts = Parts {
        storage,
        minter,
        forest,
        quarantine,
        copies,
        refill,
        stamps: StampCache::new(config.storage.stamp_cache_bytes),
        durability,
        purge_times: PurgeTimes {
            grace: Duration::from_millis(config.repair.tombstone_grace_ms),
            message_age: Duration::from_millis(config.repair.message_age_ms),
        },
        clock,
        metrics: metrics.clone(),
        map,
        shards: config.runtime.threads.min(SHARDS_MAX),
    };
    Committer::start(parts, env.commit, tasks)
        .map_err(|error| StartError::Storage(format!("a thread for the writes can't be started: {error}")))
}

pub(super) fn own_place(core: &Core, config: &Config) -> OwnPlace {
    let me = core.me.node;
    let advertised = config.listen.advertised_peer();
    let is_listed = config.bootstrap.nodes.iter().any(|node| node.id == me && node.address == advertised);
    OwnPlace {
        me,
        network: core.env.network.clone(),
        maps: core.maps.clone(),
        links: core.links.clone(),
        is_set: is_listed || !config.bootstrap.join.is_empty() || config.listen.advertise_peer.is_some(),
        advertised,
    }
}

pub(super) async fn start_gossip(
    env: &Env,
    config: &Config,
    me: Me,
    maps: &Maps,
    seeds: Vec<String>,
    tasks: &Tasks,
) -> Result<GossipHandle, StartError> {
    let advertised = config.listen.advertised_peer();
    let failed =
        |error: std::io::Error| StartError::Gossip { address: advertised.clone(), error: error.to_string() };
    let generation = env.clock.wall().0;
    let speaker = Speaker {
        node: me.node,
        advertised: advertised.clone(),
        nonce: me.nonce,
        generation,
        disk: me.disk,
        rank: maps.rank.subscribe(),
    };
    let network = env.network.clone();
    let clock = env.clock.clone();
    let seed = env.random();
    let bind = config.listen.peer;
    let started = gossip::start(network, clock, seed, speaker, maps.watch(), bind, seeds).await;
    let (gossip, driver) = started.map_err(failed)?;
    tasks.spawn("gossip", driver);
    Ok(gossip)
}
