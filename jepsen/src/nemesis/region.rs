//! The loss of a whole region, in a cluster that has regions.

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::fault::{Act, Fault, Needs};
use super::partition::{both_ways, cross};
use super::victims::{names, no_node, start_again};
use crate::cluster::Cluster;
use crate::cluster::regions::{ZONES, zone_of};
use crate::edn::Edn;

/// `region`: all nodes of one region are killed, or are cut off from the other regions. Nodes that are cut off still reach each
/// other, and clients still reach them. Without root they are always killed.
#[derive(Debug, Default)]
pub struct Region {
    killed: Vec<usize>,
}

impl Fault for Region {
    fn name(&self) -> &'static str {
        "region"
    }

    fn needs(&self) -> Needs {
        Needs { regions: true, ..Needs::default() }
    }

    fn is_steady(&self) -> bool {
        true
    }

    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            let active = cluster.active();
            let mut zones = ZONES.to_vec();
            zones.retain(|zone| active.iter().any(|node| zone_of(*node) == *zone));
            let zone = *zones.choose(rng).ok_or_else(no_node)?;
            let is_inside = |node: &usize| zone_of(*node) == zone;
            let mut lost: Vec<usize> = cluster.members().into_iter().filter(is_inside).collect();
            // The cut includes the spare machines, because a node that joins or leaves may run on one.
            let (inside, outside): (Vec<usize>, Vec<usize>) = (0..cluster.len()).partition(is_inside);
            let cuts = rng.random_bool(0.5);
            let how = match cluster.network() {
                Some(network) if cuts => {
                    network.block(self.name(), both_ways(cross(&inside, &outside))).await?;
                    "cut-off"
                }
                _ => {
                    // A node that another nemesis has killed or paused is left to that nemesis.
                    lost.retain(|node| active.contains(node));
                    self.killed.extend(&lost);
                    cluster.kill_many(&lost).await;
                    "killed"
                }
            };
            Ok(Edn::map([
                ("region", Edn::keyword(zone)),
                ("how", Edn::keyword(how)),
                ("nodes", names(cluster, &lost)),
            ]))
        })
    }

    fn stop<'a>(&'a mut self, cluster: &'a mut Cluster, _: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            if let Some(network) = cluster.network() {
                network.clear(self.name()).await?;
            }
            start_again(cluster, &std::mem::take(&mut self.killed)).await
        })
    }
}
