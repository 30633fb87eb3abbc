//! Carries out the steps of `src/ring/founding.rs` while a node starts, and remembers a claimant until the next start.

use std::sync::Arc;
use std::time::Duration;

use super::error::StartError;
use crate::node::cluster::maps::Maps;
use crate::node::config::Config;
use crate::node::peers::links::Links;
use crate::ring::founding::{Founder, FoundingStep};
use crate::ring::layout::{ClusterMap, Member};
use crate::ring::partition::Partitions;
use crate::storage::{Batch, Storage, StorageError, schema};
use crate::types::error::Invalid;

/// The cluster map that the bootstrap list of a configuration makes.
pub fn bootstrap_map(config: &Config) -> Result<ClusterMap, Invalid> {
    let nodes = config.bootstrap.nodes.iter().map(|node| Member {
        id: node.id,
        name: node.name.clone(),
        zone: node.zone.clone(),
        weight: node.weight,
        address: node.address.clone(),
    });
    let partitions = Partitions::new(config.bootstrap.partitions)?;
    let map = ClusterMap::bootstrap(&config.bootstrap.cluster, partitions, nodes.collect())?;
    Ok(ClusterMap { cluster: config.bootstrap.cluster_id.unwrap_or(map.cluster), ..map })
}

/// The state with which a node begins.
pub fn load(config: &Config, storage: &dyn Storage) -> Result<Founder, StorageError> {
    let had_claimant = storage.get(&schema::meta_key(schema::META_CLAIMANT))?.is_some();
    let mut founder = Founder::new(Duration::from_millis(config.bootstrap.founding_wait_ms), had_claimant);
    if config.bootstrap.cluster_id.is_some() {
        founder = founder.of_named_cluster();
    }
    if config.bootstrap.needs_request {
        founder = founder.on_request();
    }
    if config.is_exposed() {
        founder = founder.exposed();
    }
    Ok(founder)
}

/// What a node waits for that founds no cluster because of rule 8.
const NAMED_CLUSTER: &str = "a member of the cluster that bootstrap.cluster_id or its bootstrap.note_file names, and founds none. Start \
     the other nodes. If they can't find this node, replace bootstrap.nodes by bootstrap.join with the address of one. To found a new cluster \
     instead, remove bootstrap.cluster_id, the note file and the data directory";
/// The same for rule 9.
const ONLY_ON_REQUEST: &str = "a member of its cluster. It can't write bootstrap.note_file, so it does not know whether it has lost a \
     disk. To found a new cluster, run `quoral init DATA_DIR` with its data directory";

/// The batch that a node stores before it stops because of a claimant.
pub fn claimant_batch() -> Batch {
    let key = schema::meta_key(schema::META_CLAIMANT);
    let mut batch = Batch::new();
    batch.put(key.clone(), schema::seal(&key, &[1]));
    batch
}

/// Does the next step of a node that the members of `map` have accepted. Returns what the node waits for, or `None` if
/// it may serve on this map.
pub async fn step(
    maps: &Arc<Maps>,
    links: &Arc<Links>,
    map: &ClusterMap,
    has_served: bool,
    waited: Duration,
) -> Result<Option<String>, StartError> {
    if maps.refill.is_filling() {
        links.founder().recognized();
    }
    let step = links.founder().judge(map.origin(), has_served, waited);
    let waits_for = match step {
        FoundingStep::Serve => return Ok(None),
        FoundingStep::Stop(by) => return Err(StartError::FoundedTwice { by }),
        FoundingStep::Listen => "nodes that may know another past of its cluster".to_owned(),
        FoundingStep::Fetch(survivor) => format!("the map of its cluster, which lives on in node {survivor}"),
        FoundingStep::Seek => NAMED_CLUSTER.to_owned(),
        FoundingStep::Await => ONLY_ON_REQUEST.to_owned(),
        FoundingStep::Exposed => return Err(StartError::Exposed),
        FoundingStep::Vote => {
            maps.found(links, map).await;
            let vote = "the vote of the first nodes that founds the cluster";
            match maps.votes() {
                true => vote.to_owned(),
                false => format!(
                    "{vote}. It has no vote, because its data directory replaces another one. If the cluster has never \
                     served, stop all first nodes, empty all their data directories, and start them again"
                ),
            }
        }
    };
    if maps.current().origin().is_first_map {
        // Gossip brings a newer map too, also from nodes that the first map does not have, but later.
        maps.newest(links).await;
    }
    Ok(Some(waits_for))
}
