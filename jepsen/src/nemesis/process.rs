//! Faults of processes: nodes are killed, paused, or restarted several times.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::fault::{Act, Fault};
use super::victims::{Victims, choose, names, no_node, start_again};
use crate::cluster::Cluster;
use crate::edn::Edn;

/// `kill`: some or all nodes get SIGKILL at the same time. `stop` starts them again.
#[derive(Debug, Default)]
pub struct Kill {
    killed: Vec<usize>,
}

impl Fault for Kill {
    fn name(&self) -> &'static str {
        "kill"
    }

    fn is_steady(&self) -> bool {
        true
    }

    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            let victims = Victims::active(cluster, rng)?;
            self.killed.extend(&victims.nodes);
            cluster.kill_many(&victims.nodes).await;
            Ok(victims.to_edn("kill", cluster))
        })
    }

    fn stop<'a>(&'a mut self, cluster: &'a mut Cluster, _: &'a mut StdRng) -> Act<'a> {
        let killed = std::mem::take(&mut self.killed);
        Box::pin(async move { start_again(cluster, &killed).await })
    }
}

/// `pause`: some or all nodes get SIGSTOP. `stop` sends them SIGCONT.
#[derive(Debug, Default)]
pub struct Pause {
    paused: Vec<usize>,
}

impl Fault for Pause {
    fn name(&self) -> &'static str {
        "pause"
    }

    fn is_steady(&self) -> bool {
        true
    }

    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            let victims = Victims::active(cluster, rng)?;
            self.paused.extend(&victims.nodes);
            victims.nodes.iter().for_each(|node| cluster.pause(*node));
            Ok(victims.to_edn("pause", cluster))
        })
    }

    fn stop<'a>(&'a mut self, cluster: &'a mut Cluster, _: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            let paused = std::mem::take(&mut self.paused);
            paused.iter().for_each(|node| cluster.resume(*node));
            Ok(Edn::map([("resumed", names(cluster, &paused))]))
        })
    }
}

/// `restart`: nodes are ended and started again, one after the other, several times in a few seconds. Many of
/// them are hit again before they are ready.
#[derive(Debug)]
pub struct Restart;

impl Fault for Restart {
    fn name(&self) -> &'static str {
        "restart"
    }

    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            let rounds = rng.random_range(3..=8);
            let mut restarted = Vec::new();
            for _ in 0..rounds {
                for node in choose(rng, &cluster.active(), 1) {
                    if rng.random_bool(0.5) {
                        cluster.kill(node).await;
                    } else {
                        cluster.terminate(node, Duration::from_secs(2)).await;
                    }
                    cluster.start_node(node).await?;
                    restarted.push(node);
                }
                sleep(Duration::from_millis(rng.random_range(20..700))).await;
            }
            if restarted.is_empty() {
                return Err(no_node());
            }
            Ok(Edn::map([("restarts", Edn::from(restarted.len())), ("nodes", names(cluster, &restarted))]))
        })
    }

    fn stop<'a>(&'a mut self, _: &'a mut Cluster, _: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move { Ok(Edn::Map(Vec::new())) })
    }
}
