//! Which steps can follow, and what is checked after each.

use std::hash::{Hash, Hasher};

use quoral::types::time::WallMs;

use super::Setup;
use super::site::{Site, TICK_MS};
use super::world::Step::*;
use super::world::{State, Step};
use crate::model::shared::Shared;
use crate::model::{Start, World};

/// That is enough for the slowest clock to reach the stamps of the fastest, and for a tombstone to be purged twice.
const CALM_TICKS: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// A site has a value that it knew to be deleted or replaced.
    Revived,
    /// A mark has passed a record that the other site never had.
    FalseMark,
    Echo,
    /// When all is calm, linked sites have different values.
    Unequal,
    /// When all is calm, traffic goes on, or a tombstone stays.
    Restless,
}

#[derive(Clone)]
pub struct Run {
    setup: Setup,
    state: State,
    path: Vec<Step>,
}

impl Hash for Run {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.state, self.setup.budget).hash(hasher);
    }
}

impl Start for Setup {
    type World = Run;

    fn start(self) -> Run {
        let site = |(at, ahead): (usize, &u64)| {
            let wall = WallMs((1 + ahead) * TICK_MS);
            Shared::new(Site { wall, has_other_keys: at == 0, ..Site::default() })
        };
        let mut state = State::default();
        state.sites = self.ahead.iter().enumerate().map(site).collect();
        for step in self.first.concat() {
            state.apply(&self, step).unwrap_or_else(|| panic!("{step:?} is not possible in {self:?}"));
        }
        Run { setup: self, state, path: Vec::new() }
    }
}

impl State {
    fn flaw(&self) -> Option<Flaw> {
        let is_false = |(at, other): &(usize, usize)| {
            let site = &self.sites[*at];
            let is_passed = site.journal.1 < site.links[other].1;
            is_passed && site.record().is_some_and(|record| !self.sites[*other].has_had(record))
        };
        if self.sites.iter().any(|site| site.values() & site.gone != 0) {
            Some(Flaw::Revived)
        } else if self.linked().iter().any(is_false) {
            Some(Flaw::FalseMark)
        } else {
            self.has_echoed.then_some(Flaw::Echo)
        }
    }

    /// Held imports arrive, and links that can have no mirror are removed. Then everything works, and no client writes.
    fn flaw_when_calm(mut self, setup: &Setup) -> Option<Flaw> {
        while !self.held.is_empty() {
            self.apply(setup, Arrive(0));
        }
        self.start_missing_mirrors(setup);
        let mut linked = self.linked();
        linked.retain(|(at, other)| {
            [(*at, *other), (*other, *at)].iter().any(|ends| self.mirrors.contains_key(ends))
        });
        for (at, site) in self.sites.iter_mut().enumerate() {
            site.edit().links.retain(|other, _| linked.contains(&(at, *other)));
        }
        self.mirrors.retain(|ends, _| linked.contains(ends));
        let ways = self.ways();
        for _ in 0..CALM_TICKS {
            let is_dead = |site: &Shared<Site>| site.record.is_some() && site.values() == 0;
            if let Some(flaw) = self.flaw() {
                return Some(flaw);
            } else if ways.iter().all(|way| self.has_read(*way)) && !self.sites.iter().any(is_dead) {
                let differ =
                    |(at, other): &(usize, usize)| self.sites[*at].values() != self.sites[*other].values();
                return linked.iter().any(differ).then_some(Flaw::Unequal);
            }
            for step in ways.iter().copied().map(Carry).chain((0..self.sites.len()).map(Pass)).chain([Tick]) {
                self.apply(setup, step);
            }
        }
        Some(Flaw::Restless)
    }
}

impl Run {
    /// Some of them may turn out to be impossible.
    pub fn steps(&self) -> Vec<Step> {
        let sites = 0..self.state.sites.len();
        let linked = self.state.linked();
        // The manual forbids `site add` at a site that was removed.
        let may_add =
            |at: usize| self.state.sites[at].links.keys().all(|other| linked.contains(&(at, *other)));
        let mut steps = vec![Tick];
        for at in sites.clone() {
            steps.extend([Put(at), Delete(at), Pass(at), Trim(at), Erase(at)]);
            let others = sites.clone().filter(|other| *other != at);
            steps.extend(others.clone().map(|other| Remove(at, other)));
            steps.extend(others.filter(|_| may_add(at)).map(|other| Add(at, other)));
        }
        steps.extend(self.state.ways().into_iter().flat_map(|way| [Carry(way), Hold(way)]));
        steps.extend((0..self.state.held.len()).flat_map(|at| [Arrive(at), Fail(at)]));
        steps.extend(self.state.mirrors.keys().copied().map(Restart));
        steps
    }

    pub fn after(&self, step: Step) -> Option<Run> {
        let mut setup = self.setup;
        let left = match step {
            Put(_) | Delete(_) => &mut setup.budget.writes,
            Hold(_) | Fail(_) | Restart(_) | Trim(_) => &mut setup.budget.faults,
            Remove(..) | Erase(_) | Add(..) => &mut setup.budget.changes,
            Tick | Pass(_) | Carry(_) | Arrive(_) => &mut 1,
        };
        *left = left.checked_sub(1)?;
        let mut state = self.state.clone();
        state.apply(&setup, step)?;
        Some(Run { setup, state, path: [&self.path[..], &[step]].concat() })
    }

    pub fn is_sound_now(&self) -> bool {
        self.state.flaw().is_none()
    }
}

impl World for Run {
    type Flaw = (Flaw, Vec<Step>);

    fn next(&self) -> Vec<Run> {
        self.steps().into_iter().filter_map(|step| self.after(step)).collect()
    }

    fn flaw(&self) -> Option<Self::Flaw> {
        let flaw = self.state.flaw().or_else(|| self.state.clone().flaw_when_calm(&self.setup))?;
        Some((flaw, self.path.clone()))
    }
}
