//! Shows operators what the background jobs of all nodes do, and begins one of them.
//!
//! Most jobs report to `src/telemetry/workers.rs`. What is known about hints, refills and copies is read from where it
//! is kept, because these jobs would have to report too often.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::api::NodeWorkersView;
use crate::node::maintenance::scrub::Scrubber;
use crate::node::peers::ask::AskError;
use crate::node::requests::Coordinator;
use crate::ring::layout::{ClusterMap, Member};
use crate::rpc::messages::status::AskWorkers;
use crate::rpc::messages::{PeerRefusal, Reason};
use crate::telemetry::workers::{Conditions, Work, WorkReport, WorkState, WorkStatus};
use crate::types::ids::NodeId;

/// How long another node may take for an answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// How many nodes a reason names.
const NAMED: usize = 3;

/// The background jobs of this node.
pub struct OwnWorkers {
    /// The parts of the node that the jobs use.
    pub coordinator: Arc<Coordinator>,
    /// The scrub, which operators can begin.
    pub scrubber: Arc<Scrubber>,
}

impl OwnWorkers {
    /// Begins the work that is asked for, and says what all jobs do.
    pub fn answer(&self, request: &AskWorkers) -> Result<Vec<WorkReport>, PeerRefusal> {
        let refused = |why| PeerRefusal::new(Reason::NotServing, why);
        match request.begin {
            None => {}
            Some(Work::Scrub) => self.scrubber.begin().map_err(refused)?,
            Some(other) => return Err(refused(format!("{} can't be begun", other.name()))),
        }
        let coordinator = &self.coordinator;
        let conditions = Conditions {
            now: coordinator.clock.wall(),
            is_busy: coordinator.admission.is_busy(),
            is_disk_full: coordinator.disks.is_full(),
        };
        Ok(Work::ALL.into_iter().map(|work| self.status(work).report(work, conditions)).collect())
    }

    fn status(&self, work: Work) -> WorkStatus {
        let status = self.coordinator.metrics.workers.status(work);
        match work {
            Work::Hints => self.hints(status),
            Work::Refill => self.refill(status),
            Work::Copies if status.state == WorkState::Idle => self.copies(status),
            _ => status,
        }
    }

    fn hints(&self, mut status: WorkStatus) -> WorkStatus {
        let coordinator = &self.coordinator;
        let mut kept = coordinator.hints.kept();
        kept.retain(|kept| kept.hints > 0);
        status.left = kept.iter().map(|kept| kept.hints).sum();
        status.done = kept.iter().map(|kept| kept.delivered).sum();
        let targets = kept.iter().map(|kept| kept.target);
        status.waits_for = targets.filter(|target| !coordinator.is_reachable(*target)).collect();
        if kept.is_empty() && coordinator.hints.are_off() {
            let reason = "hints.window_ms is 0".into();
            return WorkStatus { state: WorkState::Off, reason, ..status };
        }
        status.state = match kept.len() {
            0 => WorkState::Idle,
            all if all == status.waits_for.len() => WorkState::Waiting,
            _ => WorkState::Running,
        };
        status
    }

    fn refill(&self, status: WorkStatus) -> WorkStatus {
        let coordinator = &self.coordinator;
        let Some(view) = coordinator.refill.view(&coordinator.map.borrow(), coordinator.me) else {
            return status;
        };
        let is_reachable = |node: &NodeId| coordinator.is_reachable(*node);
        let state = match view.waits_for.iter().any(is_reachable) {
            true => WorkState::Running,
            false => WorkState::Waiting,
        };
        let waits_for = view.waits_for.into_iter().filter(|node| !is_reachable(node)).collect();
        WorkStatus { state, done: view.done, left: view.trees - view.done, waits_for, ..status }
    }

    /// While the owners of partitions change, a node that has nothing to copy waits for the others.
    fn copies(&self, status: WorkStatus) -> WorkStatus {
        if self.coordinator.map.borrow().plans.change.is_none() {
            return status;
        }
        let reason = "other nodes are not done, see `quoral transfers`".into();
        WorkStatus { state: WorkState::Waiting, reason, ..status }
    }

    /// Asks one node or all nodes what their background jobs do. `down` are the nodes that are known to be down.
    pub async fn of_cluster(
        &self,
        map: &ClusterMap,
        down: &BTreeSet<NodeId>,
        node: Option<NodeId>,
        request: AskWorkers,
    ) -> Vec<NodeWorkersView> {
        // All nodes are asked before the first answer is awaited.
        let members = map.layout.members.iter().filter(|member| node.is_none_or(|node| node == member.id));
        let ask = |member: &Member| {
            let is_other = member.id != self.coordinator.me;
            is_other.then(|| self.coordinator.links.ask(member.id, request.clone(), ANSWER_WITHIN))
        };
        let asked: Vec<_> = members.map(|member| (member, ask(member))).collect();
        let mut views = Vec::with_capacity(asked.len());
        for (member, answer) in asked {
            let answer = match answer {
                Some(answer) => answer.await,
                None => self.answer(&request).map_err(AskError::Refused),
            };
            let (workers, problem) = match answer {
                Ok(workers) => (workers, String::new()),
                Err(AskError::Refused(refusal)) if refusal.reason == Reason::BadRequest => {
                    (Vec::new(), "its release is older and can't tell what its jobs do".into())
                }
                Err(error) => (Vec::new(), error.to_string()),
            };
            let name_nodes = |mut worker: WorkReport| {
                let nodes = obstacles(map, down, &worker.waits_for);
                worker.reason = join([worker.reason, nodes]);
                worker
            };
            let workers = workers.into_iter().map(name_nodes).collect();
            views.push(NodeWorkersView { node: member.id, name: member.name.clone(), workers, problem });
        }
        views
    }
}

fn join(parts: [String; 2]) -> String {
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("; ")
}

/// Says in words that a job waits for these nodes.
fn obstacles(map: &ClusterMap, down: &BTreeSet<NodeId>, nodes: &BTreeSet<NodeId>) -> String {
    let (down, up): (Vec<NodeId>, Vec<NodeId>) = nodes.iter().partition(|node| down.contains(node));
    let names = |nodes: &[NodeId]| {
        let named: Vec<String> = nodes.iter().take(NAMED).map(|node| map.name_of(*node)).collect();
        let more = nodes.len() - named.len();
        named.join(", ") + &if more > 0 { format!(" and {more} more") } else { String::new() }
    };
    let down = match down.len() {
        0 => String::new(),
        1 => format!("{} is down", names(&down)),
        _ => format!("{} are down", names(&down)),
    };
    let up = if up.is_empty() { String::new() } else { format!("waits for {}", names(&up)) };
    join([down, up])
}
