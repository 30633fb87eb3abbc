//! Repairs the whole cluster for an operator: asks each node to do its part, and adds up the progress.
//!
//! If a node does not answer or refuses for as long as `PATIENCE`, the repair goes on without it, and the
//! report says so. When the operator's command has ended, the nodes are not asked any more. Then each node
//! ends its part by itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::antientropy::progress::{NodeRepair, RepairProblem};
use crate::antientropy::shared::{Selection, shared_trees, unshared_trees};
use crate::api::{RepairProgress, RepairRequest};
use crate::node::antientropy::runs::Runs;
use crate::node::peers::ask::AskError;
use crate::node::peers::links::Links;
use crate::ring::layout::{ClusterMap, Member};
use crate::rpc::messages::status::RunRepair;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::ids::{NodeId, PartitionId};

/// How often the nodes are asked for their progress.
const EVERY: Duration = Duration::from_millis(200);
/// How long an answer may take.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// How long a node may be silent.
const PATIENCE: Duration = Duration::from_secs(3);

/// The trees that a request selects.
pub fn selection(map: &ClusterMap, request: &RepairRequest) -> Result<Selection, Failure> {
    let keyspace = match &request.keyspace {
        None => None,
        Some(name) => {
            let known = map.keyspace(name).map(|keyspace| keyspace.id);
            Some(known.ok_or_else(|| Failure::early(Cause::UnknownKeyspace(name.clone())))?)
        }
    };
    let partition = match request.partition {
        None => None,
        Some(number) => {
            let id = u16::try_from(number).ok().filter(|_| number < map.partitions.count());
            let too_large = || format!("is {number}, must be below {}", map.partitions.count());
            Some(PartitionId(id.ok_or_else(|| Failure::from(Invalid::new("partition", too_large())))?))
        }
    };
    Ok(Selection { keyspace, partition })
}

/// The part of one node.
struct Part {
    report: NodeRepair,
    /// When the node last answered.
    heard: Instant,
}

/// A repair of the cluster.
pub struct ClusterRepair {
    /// This node.
    pub me: NodeId,
    /// This node's own part.
    pub runs: Arc<Runs>,
    /// The other nodes.
    pub links: Arc<Links>,
    /// The cluster map by which nodes are asked.
    pub map: Arc<ClusterMap>,
    /// The request to all nodes, which starts their part or asks for its progress.
    pub request: RunRepair,
}

impl ClusterRepair {
    /// Whether a node must compare any trees with a node of a higher id, or has trees whose damage no comparison would show.
    fn has_part(&self, member: &Member) -> bool {
        let mut peers = self.map.layout.members.iter().filter(|peer| peer.id > member.id);
        let selection = self.request.selection;
        peers.any(|peer| !shared_trees(&self.map, member.id, peer.id, selection).is_empty())
            || unshared_trees(&self.map, member.id, selection).next().is_some()
    }

    /// Asks all nodes again and again, until each is done or given up, or until the operator's command has
    /// ended.
    pub async fn run(self, listener: mpsc::Sender<RepairProgress>) {
        let members = self.map.layout.members.iter().filter(|member| self.has_part(member));
        let part = |member: &Member| {
            let report = NodeRepair::new(member.id, member.name.clone());
            (member.id, Part { report, heard: Instant::now() })
        };
        let mut parts: BTreeMap<NodeId, Part> = members.map(part).collect();
        loop {
            self.ask_all(&mut parts).await;
            let over = parts.values().all(|part| part.report.over);
            let nodes = parts.values().map(|part| part.report.clone()).collect();
            if listener.send(RepairProgress { nodes, over }).await.is_err() || over {
                return;
            }
            tokio::select! {
                biased;
                () = listener.closed() => return,
                () = tokio::time::sleep(EVERY) => {}
            }
        }
    }

    async fn ask_all(&self, parts: &mut BTreeMap<NodeId, Part>) {
        let mut asked = Vec::new();
        for (node, _) in parts.iter().filter(|(_, part)| !part.report.over) {
            let answer = match *node == self.me {
                true => Err(self.runs.answer(&self.request)),
                false => Ok(self.links.ask(*node, self.request, ANSWER_WITHIN)),
            };
            asked.push((*node, answer));
        }
        for (node, answer) in asked {
            let Some(part) = parts.get_mut(&node) else { continue };
            let report = match answer {
                Err(own) => own.map_err(|refusal| refusal.message),
                Ok(answer) => answer.await.map_err(|error| match error {
                    AskError::Refused(refusal) => refusal.message,
                    _ => "the node does not answer".into(),
                }),
            };
            match report {
                Ok(report) => {
                    let name = std::mem::take(&mut part.report.name);
                    *part = Part { report: NodeRepair { name, ..report }, heard: Instant::now() };
                }
                Err(problem) if part.heard.elapsed() >= PATIENCE => {
                    part.report.over = true;
                    part.report.problems.push(RepairProblem { peer: None, problem });
                }
                Err(_) => {}
            }
        }
    }
}
