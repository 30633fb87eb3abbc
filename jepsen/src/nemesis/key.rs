//! The replacement of the cluster key. It is no fault, so clients must not notice it.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::fault::{Act, Fault, Needs};
use crate::cluster::Cluster;
use crate::edn::Edn;

/// `key`: an operator replaces the cluster key in its three steps. `stop` does not wait for the last one, so that the steps meet
/// the next faults too.
#[derive(Debug)]
pub struct Key;

impl Fault for Key {
    fn name(&self) -> &'static str {
        "key"
    }

    fn needs(&self) -> Needs {
        Needs { key: true, ..Needs::default() }
    }

    fn reads_go_on(&self) -> bool {
        true
    }

    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            cluster.begin_rotation(StdRng::seed_from_u64(rng.random())).await?;
            Ok(Edn::Map(Vec::new()))
        })
    }

    fn stop<'a>(&'a mut self, cluster: &'a mut Cluster, _: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            Ok(Edn::map([("rotation", Edn::from(if cluster.is_rotating() { "goes on" } else { "ended" }))]))
        })
    }
}
