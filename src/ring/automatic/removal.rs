//! Plans the removal of a dead node. This is rule 3 of `dead.rs`, and the part of rule 2 that needs a plan.
//!
//! The removal is a change of its own, and the requests of other nodes stay staged. Otherwise it would wait
//! for whatever they wait for, and that may be the dead node: a leave waits for hints that are meant for it.
//! Only a removal that is not possible alone takes requests along, as in a cluster of three with a newcomer.

use super::wait::{Rule, Wait};
use super::{Facts, unsettled_change};
use crate::canary::{self, Canary};
use crate::ring::layout::ClusterMap;
use crate::ring::transition::plans::StagedChange;
use crate::ring::transition::requests::leave_of;
use crate::ring::transition::room::KnownDisks;
use crate::ring::transition::staging::{ClusterEdit, EditError};
use crate::types::ids::NodeId;

/// Returns the requests that the removal must take along. All staged changes of `map` must be requests.
pub(super) fn plan(map: &ClusterMap, dead: NodeId, facts: &Facts) -> Result<Vec<StagedChange>, Wait> {
    let may_help = |request: &&StagedChange| match request {
        StagedChange::Add(newcomer) => !facts.silent.contains(&newcomer.id),
        other => other.leaver().is_none(),
    };
    let helpful = Vec::from_iter(map.plans.staged.iter().filter(may_help).cloned());
    let joins = Vec::from_iter(helpful.iter().filter(|of| matches!(of, StagedChange::Add(_))).cloned());
    let attempt = |along: Vec<StagedChange>| check(map, dead, &along, facts).map(|()| along);
    if canary::is_on(Canary::RemovalTakesAll) {
        return attempt(map.plans.staged.clone());
    }
    let mut planned = attempt(Vec::new());
    let mut tried = 0;
    for along in [joins, helpful] {
        if planned.is_err() && along.len() > tried {
            tried = along.len();
            planned = attempt(along);
        }
    }
    planned
}

fn check(map: &ClusterMap, dead: NodeId, along: &[StagedChange], facts: &Facts) -> Result<(), Wait> {
    let refused = |refusal| match refusal {
        EditError::Invalid(invalid) => {
            Wait::warning(format!("without {}, {}", map.name_of(dead), invalid.problem))
        }
        other => Wait::warning(other.to_string()),
    };
    let mut staged = map.clone();
    staged.plans.staged = along.to_vec();
    let staged =
        staged.edited(&ClusterEdit::Request(leave_of(dead)), None).map_err(refused)?.unwrap_or(staged);
    let next = staged.preview().map_err(refused)?;
    if let Some(why) = next.shrink_warning() {
        let name = map.name_of(dead);
        return Err(Wait::warning(format!("without {name}, {why}: add a node, or start {name}")));
    }
    if let Some(wait) = unsettled_change(&staged, &next, facts, Some(dead)) {
        return Err(wait);
    }
    if canary::is_on(Canary::WarningIgnored) {
        return Ok(());
    }
    let disks = with_estimate(map, dead, &facts.disks);
    // Only storages in memory report no space at all.
    let is_unknown = |receiver: &NodeId| {
        let lacks_size = map.member(*receiver).is_some() && !disks.held.contains_key(receiver);
        lacks_size || !(disks.space.is_empty() || disks.space.contains_key(receiver))
    };
    if let Some(unknown) =
        staged.known_nodes().map(|known| known.id).filter(|id| *id != dead).find(is_unknown)
    {
        let why = format!("the room on the disk of {} is not known", map.name_of(unknown));
        return Err(Wait::passing(Rule::Warning, why));
    }
    let warning = map.lacks_room(&next, &disks).or_else(|| map.zone_warning(&next));
    warning.map_or(Ok(()), |why| Err(Wait::warning(why)))
}

/// No member knows the size of a node that died before they started. Its partitions are probably as large as theirs.
fn with_estimate(map: &ClusterMap, dead: NodeId, disks: &KnownDisks) -> KnownDisks {
    let mut disks = disks.clone();
    let known: u64 = disks.held.values().sum();
    let share = map.ownership(dead);
    disks.held.entry(dead).or_insert((known as f64 * share / (1.0 - share)) as u64);
    disks
}
