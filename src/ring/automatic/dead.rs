//! Decides what the cluster does by itself about a node that stays away.
//!
//! It refills first, and moves partitions last. After `cluster.dead_after_ms`, a hook may bring the same node back with an empty disk.
//! After twice that time the node is made to leave, in one commit with the requests of waiting newcomers. Its id is not banned. Then
//! the hook is due once more, so that the cluster gets its size back.
//!
//! A removal is aborted if its node returns. Any other change that the nodes have committed themselves is aborted if it waits for a
//! dead node.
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
use super::{Facts, Rule, person_at_work, unsettled_change, unsettled_nodes};
use crate::canary::{self, Canary};
use crate::ring::layout::ClusterMap;
use crate::ring::transition::plans::Cure;
use crate::ring::transition::requests::leave_of;
use crate::ring::transition::room::KnownDisks;
use crate::ring::transition::staging::{ClusterEdit, EditError};
use crate::types::ids::NodeId;
use crate::types::policy::Keyspace;
use crate::types::time::Mono;

/// The time of rule 8.
pub const RESTS_FOR: Duration = Duration::from_secs(24 * 3_600);
/// The factor of rule 7.
const GOODBYE_FACTOR: u32 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Runs the hook.
    Refill,
    Remove,
    /// Aborts the change that the nodes have committed themselves.
    Abort,
}

impl Step {
    /// Its label in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Step::Refill => "refill",
            Step::Remove => "remove",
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
    /// The text says why, for people.
    Waits(Rule, String),
    Takes(Action),
    /// The time of rule 8 has passed, so the record is to be taken out of the map.
    HasRested,
}

/// A rule that holds, and why.
type Objection = (Rule, String);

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
            Err((rule, why)) => Verdict::Waits(rule, why),
        }
    }

    fn next_action(&self, map: &ClusterMap, facts: &Facts) -> Result<Option<Action>, Objection> {
        let action = |step, node, after| Ok(Some(Action { step, node, name: map.name_of(node), after }));
        if let Some(node) = map.plans.being_removed() {
            let is_back = facts.working.contains_key(&node) || facts.linked.contains(&node);
            if !is_back || !map.can_abort() || canary::is_on(Canary::ReturnIgnored) {
                return only_absentee(map, facts).map(|_| None);
            }
            check_hold(map)?;
            return action(Step::Abort, node, Duration::ZERO);
        }
        let Some(node) = only_absentee(map, facts)? else { return Ok(None) };
        let (absent, patience) = self.times(map, node, facts)?;
        let left = patience.saturating_sub(absent);
        if map.plans.has_own_change() && map.can_abort() && map.obstacles(&facts.working).contains_key(&node)
        {
            check_hold(map)?;
            return action(Step::Abort, node, left);
        }
        check_person(map)?;
        check_settled(map, facts)?;
        check_capacity(map, facts)?;
        check_rested(map, node)?;

        let left_to_removal = (2 * patience).saturating_sub(absent);
        let removal = check_removal(map, node, facts);
        let may_refill = self.has_hook && map.plans.automation.cure.is_none() && !map.plans.lets_go(node);
        if may_refill && (!left_to_removal.is_zero() || removal.is_err()) {
            return action(Step::Refill, node, left);
        }
        removal?;
        action(Step::Remove, node, left_to_removal)
    }

    /// Rules 5 and 7. Returns for how long all members have missed the node, and how long that must be.
    fn times(
        &self,
        map: &ClusterMap,
        node: NodeId,
        facts: &Facts,
    ) -> Result<(Duration, Duration), Objection> {
        let name = map.name_of(node);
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
                    return Err((Rule::Doubt, why));
                }
            }
        }
        if testimonies.len() < 2 {
            return Err((
                Rule::Doubt,
                format!("one node alone can't tell whether {name} is dead or cut off"),
            ));
        }
        let absent = testimonies.iter().map(|testimony| testimony.lasts).min().unwrap_or_default();
        let said_goodbye = testimonies.iter().any(|testimony| testimony.gone == Gone::WithGoodbye);
        Ok((absent, self.dead_after * if said_goodbye { GOODBYE_FACTOR } else { 1 }))
    }
}

/// Rule 6.
fn only_absentee(map: &ClusterMap, facts: &Facts) -> Result<Option<NodeId>, Objection> {
    let mut away = map.layout.members.iter().filter(|member| !facts.working.contains_key(&member.id));
    match (away.next(), away.next()) {
        (Some(one), Some(other)) if !canary::is_on(Canary::SecondNodeIgnored) => {
            Err((Rule::SecondNode, format!("both {} and {} are away", one.name, other.name)))
        }
        (one, _) => Ok(one.map(|member| member.id)),
    }
}

fn check_hold(map: &ClusterMap) -> Result<(), Objection> {
    match map.plans.automation.hold {
        Some(_) if !canary::is_on(Canary::PersonIgnored) => Err((Rule::Person, "there is a hold".into())),
        _ => Ok(()),
    }
}

/// Rule 1.
fn check_person(map: &ClusterMap) -> Result<(), Objection> {
    check_hold(map)?;
    person_at_work(map).map_or(Ok(()), |why| Err((Rule::Person, why)))
}

/// Rule 2.
fn check_settled(map: &ClusterMap, facts: &Facts) -> Result<(), Objection> {
    if canary::is_on(Canary::UnsettledIgnored) {
        return Ok(());
    }
    let change = || map.plans.change.as_ref().map(|_| "a change is in progress".into());
    // A new copy must be compared with `Quorum::sources` owners. With a quorum of one, these are all of them.
    let keyspace = || {
        let keyspace = map.keyspaces.iter().find(|keyspace| keyspace.r.min(keyspace.w) < 2)?;
        let Keyspace { name, r, w, .. } = keyspace;
        Some(format!("keyspace {name:?} has r = {r} and w = {w}, and both must be at least 2"))
    };
    let why = change().or_else(|| unsettled_nodes(map, facts)).or_else(keyspace);
    why.map_or(Ok(()), |why| Err((Rule::Unsettled, why)))
}

/// Rule 4.
fn check_capacity(map: &ClusterMap, facts: &Facts) -> Result<(), Objection> {
    match facts.testimonies.iter().find(|(_, testimony)| testimony.is_strained) {
        Some((node, _)) if !canary::is_on(Canary::StrainIgnored) => {
            let why = format!("{} refuses load, slows writes or has a full disk", map.name_of(*node));
            Err((Rule::Capacity, why))
        }
        _ => Ok(()),
    }
}

/// Rule 8.
fn check_rested(map: &ClusterMap, node: NodeId) -> Result<(), Objection> {
    match &map.plans.automation.cure {
        Some(cure)
            if (cure.node != node || cure.removal.is_some()) && !canary::is_on(Canary::RestIgnored) =>
        {
            Err((Rule::Recent, format!("they have acted on {} within the last 24 hours", cure.name)))
        }
        _ => Ok(()),
    }
}

/// Rule 3, and the part of rule 2 that depends on the plan.
fn check_removal(map: &ClusterMap, node: NodeId, facts: &Facts) -> Result<(), Objection> {
    if let Some(silent) = map.plans.newcomers().find(|newcomer| facts.silent.contains(&newcomer.id)) {
        return Err((Rule::Unsettled, format!("the new node {} does not answer", silent.name)));
    }
    let warning = |why: String| (Rule::Warning, why);
    let refused = |refusal| match refusal {
        EditError::Invalid(invalid) => warning(format!("without {}, {}", map.name_of(node), invalid.problem)),
        other => warning(other.to_string()),
    };
    let staged = map.edited(&ClusterEdit::Request(leave_of(node)), None);
    let staged = staged.map_err(refused)?.unwrap_or_else(|| map.clone());
    let next = staged.preview().map_err(refused)?;
    if let Some(why) = unsettled_change(&staged, &next, facts, Some(node)) {
        return Err((Rule::Unsettled, why));
    }
    if canary::is_on(Canary::WarningIgnored) {
        return Ok(());
    }
    let disks = with_estimate(map, node, &facts.disks);
    // Only storages in memory report no space at all.
    let is_unknown = |receiver: &NodeId| {
        let lacks_size = map.member(*receiver).is_some() && !disks.held.contains_key(receiver);
        lacks_size || !(disks.space.is_empty() || disks.space.contains_key(receiver))
    };
    if let Some(unknown) =
        staged.known_nodes().map(|known| known.id).filter(|id| *id != node).find(is_unknown)
    {
        return Err(warning(format!("the room on the disk of {} is not known", map.name_of(unknown))));
    }
    map.lacks_room(&next, &disks).or_else(|| map.zone_warning(&next)).map_or(Ok(()), |why| Err(warning(why)))
}

/// No member knows the size of a node that died before they started. Its partitions are probably as large as theirs.
fn with_estimate(map: &ClusterMap, dead: NodeId, disks: &KnownDisks) -> KnownDisks {
    let mut disks = disks.clone();
    let known: u64 = disks.held.values().sum();
    let share = map.ownership(dead);
    disks.held.entry(dead).or_insert((known as f64 * share / (1.0 - share)) as u64);
    disks
}
