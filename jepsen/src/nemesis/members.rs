//! Changes of the cluster's nodes: they join, leave, are replaced, or are removed for good.
//!
//! A change is no fault, so clients must not notice it. It is made as an operator makes it: staged, then committed.
//! Data moves for some seconds after that, while other nemeses may act.

use std::collections::BTreeSet;
use std::time::Duration;

use quoral_client::proto::{self, change_nodes_request::Change};
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::fault::{Act, Fault, Needs};
use super::victims::{choose, names, no_node};
use crate::cluster::Cluster;
use crate::edn::Edn;
use crate::system::Error;

/// The fewest members: as many as a key has replicas.
const FEWEST: usize = 3;
/// The most members.
const MOST: usize = 6;
/// How many spare machines a run needs. With them a cluster of five nodes can have six, one of which is replaced.
pub const SPARES: usize = 2;
/// The number of partitions in a run with such changes: the smallest one, so that a change takes seconds.
pub const PARTITIONS: u32 = 16;
/// How long `stop` waits for the end of a change. A change that takes longer goes on during the next faults.
const ENDS_WITHIN: Duration = Duration::from_secs(5);
/// How often a change is aborted soon after its commit.
const ABORTED: f64 = 0.15;

/// `members`: a node joins, leaves, takes the place of another one, or is removed for good.
/// Sometimes the change is aborted. `stop` waits a while for its end.
#[derive(Debug, Default)]
pub struct Members {
    /// The new nodes. Another nemesis may end such a node before it is a member, and then does not start it again.
    started: BTreeSet<usize>,
    /// The nodes that this nemesis has killed. They still belong to the cluster if the change is aborted.
    killed: BTreeSet<usize>,
}

/// What happens to the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Join,
    Leave,
    Replace,
    Remove,
}

/// What can happen to so many members, if there are so many spare machines. A kind that is listed twice happens
/// twice as often.
fn possible(members: usize, spares: usize) -> Vec<Kind> {
    let mut kinds = Vec::new();
    if spares > 0 {
        kinds.extend([Kind::Replace; 2]);
    }
    if spares > 0 && members < MOST {
        kinds.extend([Kind::Join; 3]);
    }
    if members > FEWEST {
        kinds.extend([Kind::Leave, Kind::Leave, Kind::Remove]);
    }
    kinds
}

impl Members {
    /// Begins a change in which a node joins or leaves, and none is killed.
    pub(super) async fn join_or_leave(
        &mut self,
        cluster: &mut Cluster,
        rng: &mut StdRng,
    ) -> Result<Edn, Error> {
        self.begin(cluster, rng, |kind| matches!(kind, Kind::Join | Kind::Leave)).await
    }

    /// Stages and commits a change of a wanted kind. Returns its description for the history.
    async fn begin(
        &mut self,
        cluster: &mut Cluster,
        rng: &mut StdRng,
        is_wanted: fn(&Kind) -> bool,
    ) -> Result<Edn, Error> {
        cluster.clear_staged().await?;
        let members = cluster.members().len();
        let mut kinds = possible(members, cluster.len() - members);
        kinds.retain(is_wanted);
        let kind = kinds[rng.random_range(0..kinds.len())];
        let (event, leaving) = self.stage(kind, cluster, rng).await?;
        cluster.let_leave(&leaving, true);
        cluster.commit().await?;
        Ok(event)
    }

    /// Starts a new node on a spare machine, and waits until it is staged as a new member.
    async fn newcomer(&mut self, cluster: &mut Cluster, rng: &mut StdRng) -> Result<usize, Error> {
        let spares: Vec<usize> = (0..cluster.len()).filter(|at| !cluster.is_member(*at)).collect();
        let node = *choose(rng, &spares, 1).first().ok_or_else(no_node)?;
        let contacts = choose(rng, &cluster.active(), 2);
        cluster.start_newcomer(node, &contacts).await?;
        self.started.insert(node);
        cluster.wait_staged(node).await?;
        Ok(node)
    }

    /// Stages one change. Returns its description for the history, and the nodes that leave.
    async fn stage(
        &mut self,
        kind: Kind,
        cluster: &mut Cluster,
        rng: &mut StdRng,
    ) -> Result<(Edn, Vec<usize>), Error> {
        let mut candidates = cluster.members();
        if let ([last], true) = (&cluster.founders()[..], cluster.options().keeps_founder) {
            candidates.retain(|node| node != last);
        }
        let old = choose(rng, &candidates, 1);
        let old_name = cluster.names_of(&old).pop().ok_or_else(no_node)?;
        let is_dead = kind == Kind::Remove || kind == Kind::Replace && rng.random_bool(0.5);
        if is_dead {
            self.killed.extend(&old);
            cluster.take_out(&old).await;
            cluster.kill_many(&old).await;
        }
        let change = |word: &str| ("change", Edn::keyword(word));
        Ok(match kind {
            Kind::Join => {
                let new = self.newcomer(cluster, rng).await?;
                (Edn::map([change("join"), ("nodes", names(cluster, &[new]))]), Vec::new())
            }
            Kind::Leave => {
                cluster.change(Change::Leave(old_name), None).await?;
                (Edn::map([change("leave"), ("nodes", names(cluster, &old))]), old)
            }
            Kind::Remove => {
                cluster.change(Change::Remove(old_name), None).await?;
                (Edn::map([change("remove"), ("nodes", names(cluster, &old))]), old)
            }
            Kind::Replace => {
                let new = self.newcomer(cluster, rng).await?;
                let new_name = cluster.nodes()[new].name.clone();
                let replace = proto::ReplaceNode { old: old_name, new: new_name };
                cluster.change(Change::Replace(replace), None).await?;
                let event = Edn::map([
                    change("replace"),
                    ("nodes", names(cluster, &old)),
                    ("by", names(cluster, &[new])),
                    ("killed", Edn::Bool(is_dead)),
                ]);
                (event, old)
            }
        })
    }
}

impl Fault for Members {
    fn name(&self) -> &'static str {
        "members"
    }

    fn needs(&self) -> Needs {
        Needs { spares: true, ..Needs::default() }
    }

    fn is_steady(&self) -> bool {
        true
    }

    fn reads_go_on(&self) -> bool {
        true
    }

    fn starts_first(&self) -> bool {
        true
    }

    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            if cluster.plan().await?.change.is_some() {
                // Only one change can go on at a time.
                if rng.random_bool(0.5) {
                    cluster.change(Change::Abort(proto::Abort {}), None).await?;
                    return Ok(Edn::map([("change", Edn::keyword("abort"))]));
                }
                cluster.complete_change(ENDS_WITHIN).await?;
            }
            let event = self.begin(cluster, rng, |_| true).await?;
            let Edn::Map(mut event) = event else { return Ok(event) };
            if rng.random_bool(ABORTED) {
                sleep(Duration::from_millis(rng.random_range(0..1_000))).await;
                // It is refused if the change is complete already.
                let aborted = cluster.change(Change::Abort(proto::Abort {}), None).await.is_ok();
                event.push((Edn::keyword("aborted"), Edn::Bool(aborted)));
            }
            Ok(Edn::Map(event))
        })
    }

    fn stop<'a>(&'a mut self, cluster: &'a mut Cluster, _: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            for node in &self.started {
                cluster.start_node(*node).await?;
            }
            let is_complete = cluster.complete_change(ENDS_WITHIN).await.is_ok();
            if is_complete {
                self.started.clear();
                for node in std::mem::take(&mut self.killed) {
                    cluster.start_node(node).await?;
                }
            }
            let members = cluster.members();
            Ok(Edn::map([("complete", Edn::Bool(is_complete)), ("members", names(cluster, &members))]))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_are_never_too_few_members_nor_too_many() {
        for spares in 0..3 {
            for members in FEWEST..=MOST {
                let kinds = possible(members, spares);
                assert_eq!(kinds.contains(&Kind::Join), members < MOST && spares > 0);
                assert_eq!(kinds.contains(&Kind::Leave), members > FEWEST);
                assert_eq!(kinds.contains(&Kind::Remove), members > FEWEST);
                assert_eq!(kinds.contains(&Kind::Replace), spares > 0);
            }
        }
    }
}
