//! Decides when the cluster commits the requests of its nodes without an operator, if `cluster.automatic` is set.
//!
//! A *request* is a staged change that a node has asked for itself: to join, to leave, or to get another zone
//! (`src/ring/transition/requests.rs`). The commit is the same as an operator's, and names the version of the map that was judged.
//!
//! Rules:
//! 1. **It gathers.** It commits when the staged changes have stayed the same for a while, so that data moves only once. If each member
//!    asks for a zone, as in a new cluster, it commits at once: until then one machine may have all replicas of a key.
//! 2. **It leaves a person alone.** A commit takes all that is staged. So it waits while a person has staged something, and during a hold.
//! 3. **It waits while something is unsettled:** a change runs, releases differ, a node lacks data, or the change would wait for a node.
//!    A node that leaves must be up, and must not keep the only copy of a sloppy write.
//! 4. **It waits if the plan has a warning:** too few nodes, too little room, or fewer zones. Zones don't count if a node leaves,
//!    because its machine goes away anyway.
//! 5. **It forgets a newcomer that stays silent,** which would block all other requests. If that node runs, it asks again.
//!
//! [`dead`] decides about nodes that stay away, and [`autopilot`] turns both verdicts into actions. All times
//! are those of monotonic clocks, so a restart only delays an action.

pub mod absence;
pub mod autopilot;
pub mod dead;
mod removal;
pub mod wait;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::absence::{Testimony, between};
use self::wait::{Remedy, Rule, Wait};
use super::history;
use super::layout::{ClusterMap, Member};
use super::served::{Handicaps, Working};
use super::transition::plans::{Hold, StagedChange};
use super::transition::room::KnownDisks;
use super::transition::staging::ClusterEdit;
use crate::types::ids::NodeId;
use crate::types::time::Mono;

/// How long rule 5 waits for a newcomer. DNS may need half a minute to learn the name of a new pod.
pub const SILENT_FOR: Duration = Duration::from_secs(120);

/// What the other nodes have just said.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// The members that take requests.
    pub working: Working,
    /// What is known about the disks.
    pub disks: KnownDisks,
    /// The newcomers that are not reached at their addresses.
    pub silent: BTreeSet<NodeId>,
    /// The members whose hints may be the only copies of sloppy writes.
    pub keepers: BTreeSet<NodeId>,
    /// The name of the release that each member runs, or ran last.
    pub releases: BTreeMap<NodeId, String>,
    /// The members that have records which are damaged, and not healed yet.
    pub damaged: BTreeSet<NodeId>,
    /// The members to which at least one other has a link.
    pub linked: BTreeSet<NodeId>,
    /// The word of each member that misses a single node.
    pub testimonies: BTreeMap<NodeId, Testimony>,
}

/// What happens to the requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// No node has asked for a change.
    Idle,
    /// A hold lasts for so much longer. With zero, it is to be taken out of the map.
    Held(Duration),
    /// More requests may come for so much longer.
    Gathers(Duration),
    Waits(Wait),
    /// This request is to be withdrawn.
    Forgets(StagedChange),
    /// All requests are to be committed.
    Commits,
}

/// Remembers since when the map has had its staged changes and its hold.
#[derive(Debug, Clone)]
pub struct Judge {
    gathers_for: Duration,
    staged: (Vec<StagedChange>, Mono),
    hold: Option<(Hold, Mono)>,
}

impl Judge {
    /// `gathers_for` is the time of rule 1.
    pub fn new(gathers_for: Duration) -> Judge {
        Judge { gathers_for, staged: (Vec::new(), Mono(0)), hold: None }
    }

    /// Judges by the map alone. `None` means that a commit is due, unless [`Judge::by_facts`] objects.
    pub fn by_map(&mut self, now: Mono, map: &ClusterMap) -> Option<Verdict> {
        let plans = &map.plans;
        if self.staged.0 != plans.staged {
            self.staged = (plans.staged.clone(), now);
        }
        if self.hold.map(|(hold, _)| hold) != plans.automation.hold {
            self.hold = plans.automation.hold.map(|hold| (hold, now));
        }
        if let Some((hold, seen)) = self.hold {
            return Some(Verdict::Held(hold.lasts.saturating_sub(between(seen, now))));
        }
        if !plans.staged.iter().any(|staged| plans.is_request(staged)) {
            return Some(Verdict::Idle);
        }
        if let Some(wait) = person_at_work(map) {
            return Some(Verdict::Waits(wait));
        }
        if plans.change.is_some() {
            return Some(Verdict::Waits(Wait::passing(Rule::Unsettled, "another change is in progress")));
        }
        let left = self.gathers_for.saturating_sub(between(self.staged.1, now));
        let zones = plans.staged.iter().filter(|staged| matches!(staged, StagedChange::Zone(..))).count();
        let is_complete = left.is_zero() || zones == map.layout.members.len();
        (!is_complete).then_some(Verdict::Gathers(left))
    }

    /// Judges a map for which [`Judge::by_map`] has returned `None`.
    pub fn by_facts(&self, now: Mono, map: &ClusterMap, facts: &Facts) -> Verdict {
        if let Some(silent) = map.plans.newcomers().find(|newcomer| facts.silent.contains(&newcomer.id)) {
            return match between(self.staged.1, now) >= SILENT_FOR {
                true => Verdict::Forgets(StagedChange::Add(silent.clone())),
                false => Verdict::Waits(Wait::passing(
                    Rule::Unsettled,
                    format!("{} does not answer, and is forgotten if that lasts", silent.name),
                )),
            };
        }
        let next = match map.preview() {
            Ok(next) => next,
            Err(refusal) => return Verdict::Waits(Wait::warning(refusal.to_string())),
        };
        if let Some(wait) = unsettled_nodes(map, facts).or_else(|| unsettled_change(map, &next, facts, None))
        {
            return Verdict::Waits(wait);
        }
        let mut warning = map.lacks_room(&next, &facts.disks);
        if leavers(map).next().is_none() {
            warning = warning.or_else(|| map.zone_warning(&next));
        }
        warning.map_or(Verdict::Commits, |why| Verdict::Waits(Wait::warning(why)))
    }
}

impl ClusterMap {
    /// What a member must do so that the map gets the zone in which it runs, or keeps it.
    pub fn edit_for_zone(&self, node: NodeId, zone: &str) -> Option<ClusterEdit> {
        if self.plans.change.is_some() {
            return None;
        }
        let wanted = StagedChange::Zone(node, zone.to_owned());
        if self.member(node)?.zone == zone {
            let outdated = self.plans.automation.requests.iter().find(|request| wanted.replaces(request));
            return outdated.cloned().map(ClusterEdit::Withdraw);
        }
        (!self.plans.ignores(&wanted)).then_some(ClusterEdit::Request(wanted))
    }
}

fn leavers(map: &ClusterMap) -> impl Iterator<Item = NodeId> {
    map.plans.staged.iter().filter_map(StagedChange::leaver)
}

fn absentees<'a>(map: &'a ClusterMap, facts: &'a Facts) -> impl Iterator<Item = &'a Member> {
    map.layout.members.iter().filter(|member| !facts.working.contains_key(&member.id))
}

/// A wait for work that ends by itself, but may need each member: a refill, hints, or a new format level.
fn unsettled(map: &ClusterMap, facts: &Facts, why: String) -> Wait {
    let remedy = absentees(map, facts).next().map(|member| Remedy::Start(member.name.clone()));
    Wait { rule: Rule::Unsettled, why, remedy }
}

fn person_at_work(map: &ClusterMap) -> Option<Wait> {
    let staged = map.plans.staged.iter().find(|staged| !map.plans.is_request(staged))?;
    let why = format!("{} by a person, who must commit or clear that", history::staged(map, staged));
    Some(Wait::until(Remedy::CommitOrClear, Rule::Person, why))
}

fn unsettled_nodes(map: &ClusterMap, facts: &Facts) -> Option<Wait> {
    const UPGRADE: &str = "an upgrade is not finished";
    // A pod that is scaled away during an upgrade keeps its old release until it has left.
    let stay = facts.working.keys().filter(|node| !map.plans.lets_go(**node));
    let releases: BTreeSet<&String> = stay.filter_map(|node| facts.releases.get(node)).collect();
    if releases.len() > 1 {
        return Some(Wait::until(Remedy::FinishUpgrade, Rule::Unsettled, UPGRADE));
    }
    let lacks_data = |of: &Handicaps| of.is_refilled || !of.unreadable(|_| true).is_empty();
    let (node, _) = facts.working.iter().find(|(node, of)| lacks_data(of) || facts.damaged.contains(node))?;
    Some(unsettled(map, facts, format!("{} does not have all its data yet", map.name_of(*node))))
}

/// `next` is the map that the commit would make. The `dead` node leaves without handing anything over.
fn unsettled_change(
    map: &ClusterMap,
    next: &ClusterMap,
    facts: &Facts,
    dead: Option<NodeId>,
) -> Option<Wait> {
    let leavers = || leavers(map).filter(|node| Some(*node) != dead);
    let mut working = facts.working.clone();
    working.extend(map.plans.newcomers().map(|newcomer| (newcomer.id, Handicaps::default())));
    let away = leavers().find(|node| !working.contains_key(node));
    if let Some(node) = away.or_else(|| next.obstacles(&working).into_keys().next()) {
        let name = map.name_of(node);
        return Some(Wait::until(Remedy::Start(name.clone()), Rule::Unsettled, format!("{name} is down")));
    }
    let keeper = map.name_of(leavers().find(|node| facts.keepers.contains(node))?);
    Some(unsettled(map, facts, format!("{keeper} keeps hints that may be the only copies of writes")))
}
