//! Checks that each state in which the faults leave a cluster ends by itself, or names what a person must do.
//!
//! The faults end, but dead nodes stay dead. Whenever the map stands still, a day passes. If that does not
//! help, a person does what the verdict says, and nothing else.

use quoral::ring::automatic::Verdict;
use quoral::ring::automatic::autopilot::Verdicts;
use quoral::ring::automatic::dead::{self, RESTS_FOR};
use quoral::ring::automatic::wait::Remedy;
use quoral::ring::discard::Discard;
use quoral::ring::keyspaces::{KeyspaceChange, KeyspaceUpdate};
use quoral::ring::samples;
use quoral::ring::transition::staging::ClusterEdit;
use quoral::types::time::WallMs;

use super::{DEAD_AFTER, Flaw, World};

/// The longest time that counts only while nodes watch: until a node that said goodbye is removed.
const WATCHED: u64 = 8 * DEAD_AFTER + 5;
/// A cluster that has not settled after so many new maps goes round in circles.
const MAPS_MAX: usize = 100;
const REMEDIES_MAX: usize = 12;

impl World {
    /// Returns the remedies that were needed.
    pub(super) fn settle(&mut self) -> Result<Vec<Remedy>, Flaw> {
        self.is_calm = true;
        self.cuts.clear();
        for node in self.nodes.values_mut() {
            node.is_full_until = 0;
            node.is_refilled_until = node.is_refilled_until.min(self.now + 1);
            if node.starts != u64::MAX {
                node.starts = 0;
            }
        }
        let mut remedies = Vec::new();
        for _ in 0..MAPS_MAX {
            if self.is_settled() {
                return Ok(remedies);
            }
            if self.moves_within(WATCHED)? {
                continue;
            }
            self.now += RESTS_FOR.as_secs();
            if self.moves_within(3)? {
                continue;
            }
            if self.can_heal_alone() {
                return Err(Flaw::NoAction);
            }
            let remedy = self.named_remedy().filter(|_| remedies.len() < REMEDIES_MAX).ok_or(Flaw::Stuck)?;
            self.apply(&remedy);
            remedies.push(remedy);
        }
        Err(Flaw::Stuck)
    }

    fn moves_within(&mut self, seconds: u64) -> Result<bool, Flaw> {
        let version = self.map.version;
        for _ in 0..seconds {
            self.second()?;
            if self.map.version != version || self.is_settled() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_settled(&self) -> bool {
        let plans = &self.map.plans;
        let is_sound = |id| self.runs(id) && !self.is_refilled(id) && !self.nodes[&id].leaves;
        plans.change.is_none()
            && !plans.staged.iter().any(|staged| plans.is_request(staged))
            && self.members().into_iter().all(is_sound)
    }

    /// Whether one member is dead, and the others have no reason to need it. Requests are no such reason.
    fn can_heal_alone(&self) -> bool {
        let (plans, members) = (&self.map.plans, self.members());
        let dead = members.iter().filter(|id| !self.runs(**id)).count();
        let is_own = plans.change.is_none() || plans.has_own_change();
        dead == 1
            && members.len() > 3
            && is_own
            && plans.staged.iter().all(|staged| plans.is_request(staged))
            && !members.iter().any(|id| self.is_refilled(*id))
            && self.map.keyspaces.iter().all(|keyspace| keyspace.r.min(keyspace.w) > 1)
    }

    fn named_remedy(&self) -> Option<Remedy> {
        let (up, away): (Vec<_>, Vec<_>) = self.map.voters().partition(|voter| self.runs(*voter));
        // `quoral status` then says that the map can't be changed, and names these nodes.
        if self.map.vote_problem(&up.iter().map(|voter| (*voter, self.handicaps(*voter))).collect()).is_some()
        {
            return Some(Remedy::Start(self.map.name_of(away[0])));
        }
        match self.nodes[&up[0]].verdicts.clone()? {
            Verdicts { dead: dead::Verdict::Waits(wait), .. }
            | Verdicts { requests: Verdict::Waits(wait), .. } => wait.remedy,
            _ => None,
        }
    }

    fn apply(&mut self, remedy: &Remedy) {
        match remedy {
            Remedy::Start(name) => {
                let node = self.map.find_node("node", name).expect("a known node");
                self.node(node).starts = 0;
            }
            Remedy::CommitOrClear => self.edit(&ClusterEdit::Clear),
            Remedy::ChangePlan => self.add_node(),
            Remedy::Discard(name) => {
                let wish = Discard { keyspace: name.clone(), only_ended: true, ends_restores: false };
                let next = self.map.with_discard(&wish, WallMs(1)).expect("allowed").expect("it is new");
                self.decide(next);
            }
            Remedy::UseMajority(name, majority) => {
                let update = KeyspaceUpdate { r: Some(*majority), w: Some(*majority), ..Default::default() };
                self.decide(samples::changed(&self.map, KeyspaceChange::Update(name.clone(), update)));
            }
            // The model has one release, and no full disk is left. So these don't help.
            Remedy::FinishUpgrade | Remedy::AddCapacity => {}
        }
    }
}
