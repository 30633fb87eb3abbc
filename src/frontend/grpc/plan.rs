//! Changes of the cluster's nodes, as messages.

use std::collections::BTreeSet;
use std::time::Duration;

use tonic::{Code, Status};

use super::convert;
use crate::api::{ChangeNodesError, HintsView, Observed};
use crate::proto::{self, change_nodes_request::Change};
use crate::report::status::words::only_copies_words;
use crate::ring::layout::{ClusterMap, Member};
use crate::ring::served::{Handicaps, Working};
use crate::ring::transition::obstacles::Obstacle;
use crate::ring::transition::plans::{Departure, StagedChange};
use crate::ring::transition::preview::Moves;
use crate::ring::transition::quorum::Quorum;
use crate::ring::transition::requests::leave_of;
use crate::ring::transition::room::Estimate;
use crate::ring::transition::staging::{ClusterEdit, EditError};
use crate::types::error::{Failure, Invalid, quoted};
use crate::types::ids::NodeId;
use crate::types::policy::check_name;

/// Decodes what an operator wants. The nodes are looked up in `map`.
pub fn edit_of(message: proto::ChangeNodesRequest, map: &ClusterMap) -> Result<ClusterEdit, Invalid> {
    let staged = match message.change {
        None => return Err(Invalid::new("change", "is missing")),
        Some(Change::Commit(0)) => return Err(Invalid::new("commit", "must be a random number, not 0")),
        Some(Change::Commit(id)) => return Ok(ClusterEdit::Commit(id)),
        Some(Change::Clear(_)) => return Ok(ClusterEdit::Clear),
        Some(Change::Abort(_)) => return Ok(ClusterEdit::Abort),
        Some(Change::HoldMs(ms)) => return Ok(ClusterEdit::Hold(Duration::from_millis(ms))),
        Some(Change::RequestLeave(node)) => {
            return Ok(ClusterEdit::Request(leave_of(map.find_node("request_leave", &node)?)));
        }
        Some(Change::Leave(node)) => StagedChange::Leave(map.find_node("leave", &node)?, Departure::Leaves),
        Some(Change::Remove(node)) => {
            StagedChange::Leave(map.find_node("remove", &node)?, Departure::IsBanned)
        }
        Some(Change::Replace(proto::ReplaceNode { old, new })) => StagedChange::Replace {
            old: map.find_node("replace.old", &old)?,
            new: map.find_node("replace.new", &new)?,
        },
        Some(Change::Weight(proto::NodeWeight { node, weight })) => {
            StagedChange::Weight(map.find_node("weight.node", &node)?, weight)
        }
        Some(Change::Zone(proto::NodeZone { node, zone })) => {
            // The audit log quotes the staged change before the map checks it.
            check_name("zone", &zone)?;
            StagedChange::Zone(map.find_node("zone.node", &node)?, zone)
        }
        Some(Change::Replicas(replicas)) => replicas_of(&replicas, map)?,
    };
    Ok(ClusterEdit::Stage(staged))
}

fn replicas_of(message: &proto::KeyspaceReplicas, map: &ClusterMap) -> Result<StagedChange, Invalid> {
    let proto::KeyspaceReplicas { keyspace, n, r, w } = message;
    let found = map.keyspace(keyspace);
    let found = found.ok_or_else(|| {
        Invalid::new("replicas.keyspace", format!("there is no keyspace {}", quoted(keyspace)))
    })?;
    let number = |field: &str, given: u32, usual: u8| match given {
        0 => Ok(usual),
        given => u8::try_from(given).map_err(|_| {
            Invalid::new(format!("replicas.{field}"), format!("is {given}, must be at most 15"))
        }),
    };
    let n = number("n", *n, 0)?;
    let majority = n / 2 + 1;
    let quorum = Quorum { n, r: number("r", *r, majority)?, w: number("w", *w, majority)? };
    Ok(StagedChange::Replicas(found.id, quorum))
}

/// Makes the gRPC status for a change that was not made.
pub fn status_of(error: ChangeNodesError) -> Status {
    match error {
        ChangeNodesError::Refused(EditError::Invalid(invalid)) => convert::status(&Failure::from(invalid)),
        ChangeNodesError::Overtaken(message) => convert::refusal(Code::Aborted, message),
        ChangeNodesError::Refused(error) => convert::refusal(Code::FailedPrecondition, error.to_string()),
        ChangeNodesError::Failed(failure) => convert::status(&failure),
    }
}

/// Encodes what is staged in a map, what a commit would move, and what moves now. `silent` has the staged nodes that do not
/// answer.
pub fn response(map: &ClusterMap, observed: &Observed, silent: &BTreeSet<NodeId>) -> proto::PlanResponse {
    let (next, problem) = match map.preview() {
        Ok(next) => {
            let problem = map.lacks_room(&next, &observed.disks).unwrap_or_default();
            (Some(next), problem)
        }
        Err(EditError::NothingStaged) => (None, String::new()),
        Err(error) => (None, error.to_string()),
    };
    let staged = &map.plans.staged;
    let silent = map.plans.newcomers().filter(|newcomer| silent.contains(&newcomer.id));
    let mut warnings: Vec<String> = silent.map(silent_warning).collect();
    warnings.extend(next.as_ref().and_then(|next| map.zone_warning(next)));
    warnings.extend(next.as_ref().and_then(ClusterMap::partition_warning));
    warnings.extend(next.as_ref().and_then(ClusterMap::shrink_warning));
    warnings.extend(next.as_ref().into_iter().flat_map(ClusterMap::quorum_warnings));
    let leaving = next.iter().flat_map(|next| &next.plans.change).flat_map(|change| change.leaving.keys());
    warnings.extend(leaving.clone().filter_map(|node| only_copies_warning(map, &observed.hints, *node)));
    let is_any_sloppy = map.keyspaces.iter().any(|keyspace| keyspace.sloppy);
    let may_lose_writes = leaving
        .filter(|node| {
            observed.hints.only_copies_on(**node) > 0
                || (is_any_sloppy && observed.hints.silent.contains(node))
        })
        .map(|node| map.name_of(*node));
    // The nodes that are staged to join are no members yet, so they were not asked.
    let mut working = observed.working.clone();
    working.extend(map.plans.newcomers().map(|newcomer| (newcomer.id, Handicaps::default())));
    proto::PlanResponse {
        map_version: map.version.0,
        staged: staged.iter().map(|one| staged_change(map, one)).collect(),
        moves: next.as_ref().map(|next| moves(next, observed)).unwrap_or_default(),
        problem: if staged.is_empty() { String::new() } else { problem },
        change: change(map, observed),
        waits_for: next.as_ref().map(|next| waits_for(next, &working)).unwrap_or_default(),
        warnings,
        may_lose_writes: may_lose_writes.collect(),
        estimate: next.as_ref().and_then(|next| estimate(next, observed)),
        automatic: String::new(),
    }
}

fn silent_warning(newcomer: &Member) -> String {
    let Member { name, address, .. } = newcomer;
    format!("{name} does not answer at {address}. Start it, or correct its `listen.advertise_peer`")
}

/// Warns if a node that leaves the cluster may take acknowledged sloppy writes with it.
fn only_copies_warning(map: &ClusterMap, hints: &HintsView, node: NodeId) -> Option<String> {
    let name = map.name_of(node);
    if hints.silent.contains(&node) {
        return Some(format!(
            "{name} does not answer. If clients use sloppy quorums, it may keep the only copies of some writes, which would be lost"
        ));
    }
    let only_copies = hints.only_copies_on(node);
    (only_copies > 0).then(|| {
        format!(
            "{}, which would be lost. Run `quoral hints wait` first",
            only_copies_words(&name, only_copies)
        )
    })
}

/// About how long the change in this map copies data, if that is known.
fn estimate(map: &ClusterMap, observed: &Observed) -> Option<proto::Estimate> {
    let loads = map.loads(&map.moves(), &observed.disks.held);
    let Estimate { takes, bytes, speed } = observed.disks.estimate(&loads)?;
    Some(proto::Estimate { seconds: takes.as_secs(), bytes, bytes_per_second: speed })
}

/// Encodes the change that goes on, if there is one.
pub fn change(map: &ClusterMap, observed: &Observed) -> Option<proto::NodesChange> {
    let working = &observed.working;
    map.plans.change.as_ref().map(|change| proto::NodesChange {
        partitions: count(map.moving_partitions()),
        moves: moves(map, observed),
        aborted: change.is_aborted,
        moved: count(map.moved_partitions()),
        waits_for: without_room(map, observed).into_iter().chain(waits_for(map, working)).collect(),
        can_abort: map.can_abort(),
        problem: map.vote_problem(working).or_else(|| map.settle_problem(working)).unwrap_or_default(),
    })
}

fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

/// What the change in this map moves.
fn moves(map: &ClusterMap, observed: &Observed) -> Vec<proto::NodeMoves> {
    let moves = map.moves();
    let loads = map.loads(&moves, &observed.disks.held);
    let held = |node: &NodeId| loads.get(node).and_then(|_| observed.disks.held.get(node)).copied();
    let one = |(node, moves): (&NodeId, &Moves)| proto::NodeMoves {
        node_id: node.to_string(),
        name: map.name_of(*node),
        gets: count(moves.gains),
        gives: count(moves.gives),
        disk_bytes: held(node).unwrap_or(0),
        disk_bytes_after: loads.get(node).map_or(0, |load| load.after),
    };
    moves.iter().map(one).collect()
}

/// The nodes that the change in this map waits for.
fn waits_for(map: &ClusterMap, working: &Working) -> Vec<proto::Obstacle> {
    let one = |(node, obstacle): (&NodeId, &Obstacle)| proto::Obstacle {
        node_id: node.to_string(),
        name: map.name_of(*node),
        to_own: count(obstacle.to_own),
        to_give: count(obstacle.to_give),
        disk_percent: 0,
        refilled: working.get(node).is_some_and(|of| of.is_refilled),
        keyspaces: obstacle
            .keyspaces
            .iter()
            .filter_map(|id| map.keyspace_by_id(*id).map(|keyspace| convert::keyspace_info(map, keyspace)))
            .collect(),
    };
    map.obstacles(working).iter().map(one).collect()
}

/// The nodes that should copy partitions in this map, but have no room for them on their disks.
fn without_room(map: &ClusterMap, observed: &Observed) -> Vec<proto::Obstacle> {
    let moves = map.moves();
    let gains = |node: &&NodeId| moves.get(node).is_some_and(|moves| moves.gains > 0);
    let one = |node: &NodeId| proto::Obstacle {
        node_id: node.to_string(),
        name: map.name_of(*node),
        disk_percent: observed.disks.space.get(node).map_or(0, |disk| disk.used_percent()),
        ..proto::Obstacle::default()
    };
    observed.without_room.iter().filter(gains).map(one).collect()
}

/// Encodes one staged change.
pub fn staged_change(map: &ClusterMap, staged: &StagedChange) -> proto::StagedChange {
    let change = |node: NodeId, change: &str, detail: String| proto::StagedChange {
        node_id: node.to_string(),
        name: map.name_of(node),
        change: change.into(),
        detail,
    };
    match staged {
        StagedChange::Add(member) => change(member.id, "join", member.address.clone()),
        StagedChange::Leave(node, Departure::Leaves) => change(*node, "leave", String::new()),
        StagedChange::Leave(node, Departure::IsBanned) => change(*node, "remove", String::new()),
        StagedChange::Replace { old, new } => change(*old, "replace", map.name_of(*new)),
        StagedChange::Weight(node, weight) => change(*node, "weight", weight.to_string()),
        StagedChange::Zone(node, zone) => change(*node, "zone", zone.clone()),
        StagedChange::Replicas(keyspace, quorum) => proto::StagedChange {
            name: map.keyspace_by_id(*keyspace).map_or_else(String::new, |keyspace| keyspace.name.clone()),
            change: "replicas".into(),
            detail: format!("{}, r = {}, w = {}", quorum.n, quorum.r, quorum.w),
            node_id: String::new(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::HintLogView;
    use crate::hinted::kept::KeptHints;
    use crate::ring::samples;
    use crate::ring::transition::plans::Departure;
    use crate::ring::transition::staging::ClusterEdit;

    #[test]
    fn a_plan_warns_if_a_node_that_leaves_may_keep_only_copies() {
        let leave = ClusterEdit::Stage(StagedChange::Leave(NodeId(4), Departure::Leaves));
        let map = samples::map(4).edited(&leave, None).expect("possible").expect("it is new");
        let warnings = |holder, only_copies, silent: &[NodeId]| {
            let kept = KeptHints {
                target: NodeId(1),
                hints: 9,
                only_copies,
                bytes: 90,
                since: None,
                oldest: 1,
                last: 9,
                delivered: 0,
                per_second: 0,
                refused: 0,
                refusal: String::new(),
                refused_at: None,
                is_stalled: false,
            };
            let (holder_name, target_name, target_state) = Default::default();
            let logs = vec![HintLogView { holder, holder_name, target_name, target_state, kept }];
            let hints = HintsView { logs, silent: silent.to_vec() };
            response(&map, &Observed { hints, ..Observed::default() }, &BTreeSet::new()).warnings.concat()
        };
        assert_eq!(warnings(NodeId(4), 0, &[NodeId(3)]) + &warnings(NodeId(3), 2, &[]), "");
        let of_holder = warnings(NodeId(4), 2, &[]);
        assert!(of_holder.contains("keeps 2 hints that may be the only copies"), "{of_holder}");
        let of_silent = warnings(NodeId(3), 0, &[NodeId(4)]);
        assert!(of_silent.contains("does not answer. If clients use sloppy quorums"), "{of_silent}");
    }
}
