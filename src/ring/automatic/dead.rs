//! Decides what the cluster does by itself about a node that stays away.
//!
//! It refills first, and moves partitions last. After `cluster.dead_after_ms`, a hook may bring the same node back with an empty disk.
//! After twice that time the node is made to leave, whatever other nodes have asked for (`removal.rs`). Its
//! id is not banned. Then the hook is due once more, so that the cluster gets its size back.
//!
//! A removal is aborted if its node returns, and the map then forgets the action. Any other change that the
//! nodes have committed themselves is aborted if it waits for a dead node.
//!
//! It does not act while one of these rules holds. Only rules 1 and 5 to 7 concern an abort, and rule 3 concerns only a removal.
//! 1. **A person is at work:** there is a hold, or a staged change that no node has asked for.
//! 2. **Something is unsettled:** a change runs, releases differ, a node lacks data, or the others may lack writes of a keyspace.
//! 3. **The plan has a warning:** too few nodes, too little or unknown room, or fewer zones.
//! 4. **Capacity is short** on some member. Copying data could then overload it.
//! 5. **Anyone doubts.** Every other member must report that it has no contact with the node. At least two must report that.
//! 6. **A second node is away.** That may be a network partition, and the missing disks may have the only copies of a write.
//! 7. **The time is not up** for some member. Each contact starts it again (`absence.rs`). A node that was stopped on purpose gets four times as long.
//! 8. **It has acted within a day,** as the map records. The hook does not count against the removal of the same node.

use std::time::Duration;

use super::absence::{Gone, Testimony, between};
use super::wait::{Remedy, Rule, Wait};
use super::{Facts, absentees, person_at_work, removal, unsettled_nodes};
use crate::canary::{self, Canary};
use crate::ring::layout::ClusterMap;
use crate::ring::transition::plans::{Cure, StagedChange};
use crate::types::ids::NodeId;
use crate::types::policy::{Keyspace, first_name};
use crate::types::time::Mono;

/// The time of rule 8.
pub const RESTS_FOR: Duration = Duration::from_secs(24 * 3_600);
/// The factor of rule 7.
const GOODBYE_FACTOR: u32 = 4;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Runs the hook.
    Refill,
    /// Removes the node, in one commit with these requests.
    Remove(Vec<StagedChange>),
    /// Aborts the change that the nodes have committed themselves.
    Abort,
}

impl Step {
    /// Its label in the metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Step::Refill => "refill",
            Step::Remove(_) => "remove",
            Step::Abort => "abort",
        }
    }
}

/// A step, and the node that causes it. The map may not know that node any more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Action {
    pub step: Step,
    pub node: NodeId,
    pub name: String,
    /// Zero if it is due.
    pub after: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Idle,
    Waits(Wait),
    Takes(Action),
    /// The time of rule 8 has passed, so the record is to be taken out of the map.
    HasRested,
}

/// Remembers since when the map has had its record of the last action.
#[derive(Debug, Clone)]
pub struct Judge {
    dead_after: Duration,
    has_hook: bool,
    cure: Option<(Cure, Mono)>,
}

impl Judge {
    pub fn new(dead_after: Duration, has_hook: bool) -> Judge {
        Judge { dead_after, has_hook, cure: None }
    }

    /// Judges by the map, and by whether this node misses another. `None` means that [`Judge::by_facts`] must decide.
    pub fn by_map(&mut self, now: Mono, map: &ClusterMap, misses_a_node: bool) -> Option<Verdict> {
        let automation = &map.plans.automation;
        if self.cure.as_ref().map(|(cure, _)| cure) != automation.cure.as_ref() {
            self.cure = automation.cure.clone().map(|cure| (cure, now));
        }
        let has_rested = self.cure.as_ref().is_some_and(|(_, seen)| between(*seen, now) >= RESTS_FOR);
        if has_rested && map.plans.being_removed().is_none() {
            return Some(Verdict::HasRested);
        }
        if misses_a_node || map.plans.being_removed().is_some() {
            return None;
        }
        Some(match &automation.cure {
            Some(cure) if self.has_hook && cure.needs_hook && automation.hold.is_none() => {
                let name = cure.name.clone();
                Verdict::Takes(Action { step: Step::Refill, node: cure.node, name, after: Duration::ZERO })
            }
            _ => Verdict::Idle,
        })
    }

    /// What the nodes have last done, and for how much longer rule 8 holds. Call [`Judge::by_map`] first.
    pub fn rest(&self, now: Mono) -> Option<(Cure, Duration)> {
        let (cure, seen) = self.cure.clone()?;
        Some((cure, RESTS_FOR.saturating_sub(between(seen, now))))
    }

    pub fn by_facts(&self, map: &ClusterMap, facts: &Facts) -> Verdict {
        match self.next_action(map, facts) {
            Ok(action) => action.map_or(Verdict::Idle, Verdict::Takes),
            Err(wait) => Verdict::Waits(wait),
        }
    }

    fn next_action(&self, map: &ClusterMap, facts: &Facts) -> Result<Option<Action>, Wait> {
        let action = |step, node, after| Ok(Some(Action { step, node, name: map.name_of(node), after }));
        if let Some(node) = map.plans.being_removed() {
            let is_back = facts.working.contains_key(&node) || facts.linked.contains(&node);
            if !is_back || !map.can_abort() || canary::is_on(Canary::ReturnIgnored) {
                only_absentee(map, facts)?;
                return blocked_change(map, facts).map_or(Ok(None), Err);
            }
            check_hold(map)?;
            return action(Step::Abort, node, Duration::ZERO);
        }
        let Some(node) = only_absentee(map, facts)? else { return Ok(None) };
        let (absent, patience) = self.times(map, node, facts)?;
        let left = patience.saturating_sub(absent);
        if map.plans.has_own_change() && map.can_abort() && blocked_change(map, facts).is_some() {
            check_hold(map)?;
            return action(Step::Abort, node, left);
        }
        check_person(map)?;
        check_settled(map, node, facts)?;
        check_capacity(map, facts)?;
        check_rested(map, node)?;

        let left_to_removal = (2 * patience).saturating_sub(absent);
        let removal = removal::plan(map, node, facts);
        let may_refill = self.has_hook && map.plans.automation.cure.is_none() && !map.plans.lets_go(node);
        if may_refill && (!left_to_removal.is_zero() || removal.is_err()) {
            return action(Step::Refill, node, left);
        }
        action(Step::Remove(removal?), node, left_to_removal)
    }

    /// Rules 5 and 7. Returns for how long all members have missed the node, and how long that must be.
    fn times(&self, map: &ClusterMap, node: NodeId, facts: &Facts) -> Result<(Duration, Duration), Wait> {
        let name = map.name_of(node);
        let doubt = |why: String| Wait::until(Remedy::Start(name.clone()), Rule::Doubt, why);
        let mut testimonies: Vec<&Testimony> = Vec::new();
        for witness in facts.working.keys() {
            match facts.testimonies.get(witness).filter(|testimony| testimony.missing == node) {
                Some(testimony) => testimonies.push(testimony),
                None if canary::is_on(Canary::DoubtIgnored) => {}
                None => {
                    let witness = map.name_of(*witness);
                    let why = format!(
                        "{witness} still hears from {name}, misses another node too, or does not watch for dead nodes"
                    );
                    return Err(doubt(why));
                }
            }
        }
        if testimonies.len() < 2 {
            return Err(doubt(format!("one node alone can't tell whether {name} is dead or cut off")));
        }
        let absent = testimonies.iter().map(|testimony| testimony.lasts).min().unwrap_or_default();
        let said_goodbye = testimonies.iter().any(|testimony| testimony.gone == Gone::WithGoodbye);
        Ok((absent, self.dead_after * if said_goodbye { GOODBYE_FACTOR } else { 1 }))
    }
}

/// Rule 6.
fn only_absentee(map: &ClusterMap, facts: &Facts) -> Result<Option<NodeId>, Wait> {
    let mut away = absentees(map, facts);
    match (away.next(), away.next()) {
        (Some(one), Some(other)) if !canary::is_on(Canary::SecondNodeIgnored) => {
            let why = format!("both {} and {} are away", one.name, other.name);
            let needed = if map.plans.lets_go(one.id) { other } else { one };
            Err(Wait::until(Remedy::Start(needed.name.clone()), Rule::SecondNode, why))
        }
        (one, _) => Ok(one.map(|member| member.id)),
    }
}

fn check_hold(map: &ClusterMap) -> Result<(), Wait> {
    match map.plans.automation.hold {
        Some(_) if !canary::is_on(Canary::PersonIgnored) => {
            Err(Wait::passing(Rule::Person, "there is a hold"))
        }
        _ => Ok(()),
    }
}

/// Rule 1.
fn check_person(map: &ClusterMap) -> Result<(), Wait> {
    check_hold(map)?;
    person_at_work(map).map_or(Ok(()), Err)
}

/// Whether the change that goes on can't end without the one node that is away. It may also wait for a refill
/// that needs this node.
fn blocked_change(map: &ClusterMap, facts: &Facts) -> Option<Wait> {
    let name = &absentees(map, facts).next()?.name;
    let is_aborted = map.plans.change.as_ref()?.is_aborted;
    let is_copying_blocked = !is_aborted && !map.obstacles(&facts.working).is_empty();
    if !is_copying_blocked && map.settle_problem(&facts.working).is_none() {
        return None;
    }
    let why = format!("the change in progress waits for {name}, as `quoral transfers` explains");
    Some(Wait::until(Remedy::Start(name.clone()), Rule::Unsettled, why))
}

/// Rule 2.
fn check_settled(map: &ClusterMap, node: NodeId, facts: &Facts) -> Result<(), Wait> {
    if canary::is_on(Canary::UnsettledIgnored) {
        return Ok(());
    }
    if map.plans.change.is_some() {
        let passing = || Wait::passing(Rule::Unsettled, "a change is in progress");
        return Err(blocked_change(map, facts).unwrap_or_else(passing));
    }
    unsettled_nodes(map, facts).or_else(|| needy_keyspace(map, node)).map_or(Ok(()), Err)
}

/// A new copy must be compared with `Quorum::sources` owners. With a quorum of one, these are all of them.
///
/// The nodes don't discard a dropped keyspace themselves, because the node may return, and the drop may have
/// been a mistake. Such a keyspace is named last, when the discard lets them go on.
fn needy_keyspace(map: &ClusterMap, node: NodeId) -> Option<Wait> {
    let needy = map.keyspaces.iter().filter(|keyspace| keyspace.r.min(keyspace.w) < 2);
    let keyspace = needy.min_by_key(|keyspace| keyspace.is_kept())?;
    let Keyspace { name, n, r, w, .. } = keyspace;
    let dead = map.name_of(node);
    let (why, remedy) = if keyspace.is_kept() {
        let name = first_name(name);
        let why = format!("{dead} has the only copy of a part of the dropped keyspace {name:?}");
        (why, Remedy::Discard(name.into()))
    } else if *n == 1 {
        (format!("keyspace {name:?} has no other replica of what {dead} holds"), Remedy::Start(dead))
    } else {
        let why = format!("keyspace {name:?} has r = {r} and w = {w}, and both must be at least 2");
        (why, Remedy::UseMajority(name.clone(), n / 2 + 1))
    };
    Some(Wait::until(remedy, Rule::Unsettled, why))
}

/// Rule 4.
fn check_capacity(map: &ClusterMap, facts: &Facts) -> Result<(), Wait> {
    match facts.testimonies.iter().find(|(_, testimony)| testimony.is_strained) {
        Some((node, _)) if !canary::is_on(Canary::StrainIgnored) => {
            let why = format!("{} refuses load, slows writes or has a full disk", map.name_of(*node));
            Err(Wait::until(Remedy::AddCapacity, Rule::Capacity, why))
        }
        _ => Ok(()),
    }
}

/// Rule 8.
fn check_rested(map: &ClusterMap, node: NodeId) -> Result<(), Wait> {
    match &map.plans.automation.cure {
        Some(cure)
            if (cure.node != node || cure.removal.is_some()) && !canary::is_on(Canary::RestIgnored) =>
        {
            let why = format!("they have acted on {} within the last 24 hours", cure.name);
            Err(Wait::passing(Rule::Recent, why))
        }
        _ => Ok(()),
    }
}
