//! Procedures that the documentation promises to be safe: a lost disk is replaced, a keyspace gets fewer replicas, and
//! the next node is taken away as soon as all others are ready.
//!
//! Each begins only when all members are ready, and its `stop` waits until they are again. Otherwise two of them
//! together could destroy the last copy of a write, and that would be no fault of the database.

use std::time::Duration;

use quoral_client::proto;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep};

use super::fault::{Act, Fault, Needs};
use super::members::Members;
use super::victims::{choose, names, no_node};
use crate::cluster::{Cluster, READY_WITHIN};
use crate::edn::Edn;
use crate::system::Error;
use crate::workload::{KEYSPACE, Settings};

/// How often the nodes are asked whether they are ready.
const POLL: Duration = Duration::from_millis(10);
/// How long a node stays away if the change that it misses does not end without it.
const AWAY_AT_MOST: Duration = Duration::from_secs(10);

pub(super) fn one_of(rng: &mut StdRng, nodes: &[usize]) -> Result<usize, Error> {
    choose(rng, nodes, 1).pop().ok_or_else(no_node)
}

pub(super) fn needs_two_copies(workload: &Settings) -> Result<(), &'static str> {
    if workload.keyspace.w >= 2 { Ok(()) } else { Err("a write with w = 1 is lost with its disk") }
}

/// `wipe`: a founder loses its disk, and starts again on an empty one. A change of the members may still
/// go on meanwhile.
#[derive(Debug)]
pub struct Wipe;

impl Fault for Wipe {
    fn name(&self) -> &'static str {
        "wipe"
    }

    fn needs(&self) -> Needs {
        Needs { spares: true, founder: true, ..Needs::default() }
    }

    fn suits(&self, workload: &Settings) -> Result<(), &'static str> {
        needs_two_copies(workload)
    }

    fn is_steady(&self) -> bool {
        true
    }

    fn starts_first(&self) -> bool {
        true
    }

    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            if !cluster.unready(&cluster.members()).await.is_empty() {
                cluster.settle().await?;
            }
            let founder = one_of(rng, &cluster.founders())?;
            cluster.replace_disk(founder).await?;
            Ok(Edn::map([("nodes", names(cluster, &[founder]))]))
        })
    }

    fn stop<'a>(&'a mut self, cluster: &'a mut Cluster, _: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move { cluster.settle().await.map(|()| Edn::Map(Vec::new())) })
    }
}

/// `replicas`: the workload's keyspace gets one or two replicas, with majority quorums. `stop` gives it its own numbers
/// again.
#[derive(Debug, Default)]
pub struct Replicas {
    usual: Option<proto::KeyspaceReplicas>,
}

impl Fault for Replicas {
    fn name(&self) -> &'static str {
        "replicas"
    }

    fn needs(&self) -> Needs {
        Needs { spares: true, ..Needs::default() }
    }

    fn suits(&self, workload: &Settings) -> Result<(), &'static str> {
        if workload.drops_keyspace {
            Err("the keyspace is dropped while its replicas change")
        } else {
            Ok(())
        }
    }

    fn is_steady(&self) -> bool {
        true
    }

    fn starts_first(&self) -> bool {
        true
    }

    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            cluster.settle().await?;
            if self.usual.is_none() {
                self.usual = Some(cluster.replicas(KEYSPACE).await?);
            }
            let n = rng.random_range(1..=2);
            cluster
                .change_replicas(proto::KeyspaceReplicas { keyspace: KEYSPACE.into(), n, r: n, w: n })
                .await?;
            Ok(Edn::map([("n", Edn::from(u64::from(n)))]))
        })
    }

    fn stop<'a>(&'a mut self, cluster: &'a mut Cluster, _: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            let Some(usual) = &self.usual else { return Ok(Edn::Map(Vec::new())) };
            let end = Instant::now() + READY_WITHIN;
            loop {
                cluster.settle().await?;
                if cluster.replicas(KEYSPACE).await? == *usual {
                    return Ok(Edn::map([("n", Edn::from(u64::from(usual.n)))]));
                }
                // Just after another fault, the nodes may be unable to decide on a map.
                if let Err(error) = cluster.change_replicas(usual.clone()).await
                    && Instant::now() > end
                {
                    return Err(error);
                }
            }
        })
    }
}

/// `kill-when-ready`: a founder loses its disk, or the members change, or a node misses such a change. Then a node is
/// killed at the moment when `/readyz` of all others answers 200, as a rolling update does it. `stop` starts it again.
#[derive(Debug, Default)]
pub struct KillWhenReady {
    members: Members,
}

impl KillWhenReady {
    /// Gives some nodes data to fetch. Returns a word for the history, and the node that is behind, if it is only one.
    async fn disturb(
        &mut self,
        cluster: &mut Cluster,
        rng: &mut StdRng,
    ) -> Result<(&'static str, Option<usize>), Error> {
        match rng.random_range(0..3) {
            0 => {
                let founder = one_of(rng, &cluster.founders())?;
                cluster.replace_disk(founder).await?;
                Ok(("wipe", Some(founder)))
            }
            1 => {
                self.members.join_or_leave(cluster, rng).await?;
                Ok(("change", None))
            }
            _ => {
                let away = one_of(rng, &cluster.members())?;
                cluster.kill(away).await;
                self.members.join_or_leave(cluster, rng).await?;
                // If the change waits for the node, it goes on when the node is back.
                let _ = cluster.complete_change(AWAY_AT_MOST).await;
                cluster.start_node(away).await?;
                Ok(("missed-change", Some(away)))
            }
        }
    }
}

impl Fault for KillWhenReady {
    fn name(&self) -> &'static str {
        "kill-when-ready"
    }

    fn needs(&self) -> Needs {
        Needs { spares: true, founder: true, ..Needs::default() }
    }

    fn suits(&self, workload: &Settings) -> Result<(), &'static str> {
        let proto::CreateKeyspaceRequest { n, r, w, .. } = workload.keyspace;
        if r.max(w) < n { needs_two_copies(workload) } else { Err("the quorums need every replica") }
    }

    fn is_steady(&self) -> bool {
        true
    }

    fn requests_go_on(&self) -> bool {
        true
    }

    fn starts_first(&self) -> bool {
        true
    }

    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            cluster.settle().await?;
            // The partition before this turn is over only when its links are back. A kill before that would be a second fault.
            cluster.wait_linked(READY_WITHIN).await?;
            let (after, behind) = self.disturb(cluster, rng).await?;
            let mut candidates = cluster.members();
            candidates.retain(|node| Some(*node) != behind);
            let victim = one_of(rng, &candidates)?;
            let end = Instant::now() + READY_WITHIN;
            loop {
                let mut others = cluster.members();
                others.retain(|node| *node != victim);
                match cluster.unready(&others).await.pop() {
                    None => break,
                    Some(unready) if Instant::now() > end => return Err(unready),
                    Some(_) => sleep(POLL).await,
                }
            }
            cluster.kill(victim).await;
            Ok(Edn::map([("after", Edn::keyword(after)), ("nodes", names(cluster, &[victim]))]))
        })
    }

    fn stop<'a>(&'a mut self, cluster: &'a mut Cluster, _: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            for node in cluster.members() {
                cluster.start_node(node).await?;
            }
            cluster.settle().await?;
            Ok(Edn::map([("members", names(cluster, &cluster.members()))]))
        })
    }
}
