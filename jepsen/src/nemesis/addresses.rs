//! Nodes that come back with other addresses, as containers do.

use rand::RngExt as _;
use rand::rngs::StdRng;

use super::fault::{Act, Fault, Needs};
use super::victims::{choose, names, no_node};
use crate::cluster::{Cluster, Isolation};
use crate::edn::Edn;

/// How often all nodes get new addresses at the same time, and not just one.
const ALL: f64 = 0.3;

/// `addresses`: one node is restarted with a new address for the other nodes, or all nodes are. They keep the new
/// addresses.
#[derive(Debug)]
pub struct Addresses;

impl Fault for Addresses {
    fn name(&self) -> &'static str {
        "addresses"
    }

    fn needs(&self) -> Needs {
        Needs { spares: true, ..Needs::default() }
    }

    fn probe(&self, cluster: &Cluster) -> Result<(), String> {
        let options = cluster.options();
        // On loopback only the port tells the nodes apart, so the others would not delay a node that has moved.
        if options.regions.is_some() && options.isolation == Isolation::Loopback {
            return Err("across regions it needs nodes in namespaces, and so root".into());
        }
        self.needs().met_by(cluster)
    }

    fn reads_go_on(&self) -> bool {
        true
    }

    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            let all = rng.random_bool(ALL);
            let nodes = if all { cluster.members() } else { choose(rng, &cluster.active(), 1) };
            if nodes.is_empty() {
                return Err(no_node());
            }
            if !all {
                cluster.take_out(&nodes).await;
            }
            cluster.move_nodes(&nodes).await?;
            Ok(Edn::map([("new-addresses", names(cluster, &nodes))]))
        })
    }

    fn stop<'a>(&'a mut self, _: &'a mut Cluster, _: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move { Ok(Edn::Map(Vec::new())) })
    }
}
