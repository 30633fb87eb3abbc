//! An old process outlives its replacement, and returns after the purge.

use std::time::Duration;

use rand::rngs::StdRng;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::fault::{Act, Fault, Needs};
use super::procedures::{needs_two_copies, one_of};
use super::victims::names;
use crate::cluster::Cluster;
use crate::edn::Edn;
use crate::system::Error;
use crate::workload::Settings;

/// In the workloads with a short grace, the tombstones of the first deletes are purged within this time.
const PURGED_WITHIN: Duration = Duration::from_secs(40);
/// The time that the old process gets to stop by itself.
const STOPS_WITHIN: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(50);

/// `outlive`: a founder is paused, and its id starts on an empty disk at another address. When that has the
/// data and tombstones were purged, the old process goes on. It must stop by itself.
#[derive(Debug, Default)]
pub struct Outlive {
    /// The node whose old process has not stopped.
    survivor: Option<String>,
}

impl Fault for Outlive {
    fn name(&self) -> &'static str {
        "outlive"
    }

    fn needs(&self) -> Needs {
        Needs { root: true, spares: true, founder: true, ..Needs::default() }
    }

    fn suits(&self, workload: &Settings) -> Result<(), &'static str> {
        needs_two_copies(workload)
    }

    fn starts_first(&self) -> bool {
        true
    }

    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            cluster.settle().await?;
            let node = one_of(rng, &cluster.founders())?;
            let mut old = cluster.start_successor(node).await?;
            if cluster.options().config.contains("tombstone_grace_ms") {
                sleep(PURGED_WITHIN).await;
            }
            old.signal(Signal::CONT);
            let end = Instant::now() + STOPS_WITHIN;
            while old.is_running() && Instant::now() < end {
                sleep(POLL).await;
            }
            if old.is_running() {
                self.survivor = Some(old.name.clone());
            }
            old.kill();
            std::fs::remove_dir_all(old.data_from_outside())
                .map_err(|error| Error::io("the old data", error))?;
            Ok(Edn::map([("nodes", names(cluster, &[node]))]))
        })
    }

    fn stop<'a>(&'a mut self, cluster: &'a mut Cluster, _: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            cluster.settle().await?;
            match self.survivor.take() {
                Some(name) => Err(Error::Unable(format!("the retired process of {name} did not stop"))),
                None => Ok(Edn::Map(Vec::new())),
            }
        })
    }
}
