//! Requests in the model, run by the real state machines of puts and reads.

use std::collections::BTreeSet;
use std::time::Duration;

use quoral::machine::Machine as _;
use quoral::quorum::put::{self, Answer, Put};
use quoral::quorum::read::{self, Read};
use quoral::ring::transition::assignment::Owner;
use quoral::ring::transition::stake::Refusal;
use quoral::types::ids::{LayoutVersion, NodeId};
use quoral::types::time::Mono;

use super::setup::{Canary, Setup};
use super::world::{Flaw, Hint, Kind, NOTHING, OLD, Request, TOMBSTONE, Todo, Value, World, id, index};

const DEADLINE: Mono = Mono(1_000_000);

fn nodes(owners: &[Owner]) -> Vec<NodeId> {
    owners.iter().map(|owner| id(owner.node)).collect()
}

impl World {
    /// The lists of owners that a request needs under this map.
    fn lists_of(&self, setup: &Setup, version: usize) -> Vec<(Vec<NodeId>, bool)> {
        let assignment = self.map(version);
        let first = (nodes(&assignment.owners), false);
        match assignment.second() {
            Some(second) if setup.canary == Canary::NewListOnly => vec![(nodes(second), true)],
            Some(second) if setup.canary != Canary::OldListOnly => vec![first, (nodes(second), true)],
            _ => vec![first],
        }
    }

    fn put_plan(&self, setup: &Setup, me: u16, version: usize) -> put::plan::Plan {
        let mut lists = self.lists_of(setup, version).into_iter().map(|(nodes, next)| {
            let quorum = self.quorum(setup, version, next);
            // Only sloppy writes care who seems to be down. All others send to everybody.
            let is_up = |node: &NodeId| !setup.sloppy || !self.down.contains(&index(*node));
            let homes = nodes.into_iter().map(|node| (node, is_up(&node))).collect();
            put::plan::Second { homes, w: setup.w.unwrap_or(quorum.w).min(quorum.n) }
        });
        let first = lists.next().expect("there is one list at least");
        let second = lists.next();
        let all = || first.homes.iter().chain(second.iter().flat_map(|second| &second.homes));
        let is_fallback = |node: &u16| {
            setup.sloppy && !self.down.contains(node) && all().all(|(home, _)| *home != id(*node))
        };
        put::plan::Plan {
            me: id(me),
            fallbacks: (0..setup.nodes).filter(is_fallback).map(id).collect(),
            homes: first.homes.clone(),
            stand_in_after: Duration::ZERO,
            distance: Duration::ZERO,
            w: first.w,
            second,
            // This model has no stamps.
            makes_offers: false,
            silent: Default::default(),
            deadline: DEADLINE,
            layout_version: LayoutVersion(1),
        }
    }

    /// The plan of a read that asks the replicas in an order which begins at `first`.
    fn read_plan(&self, setup: &Setup, version: usize, first: u16) -> read::Plan<()> {
        let mut lists = self.lists_of(setup, version).into_iter().map(|(homes, next)| {
            let quorum = self.quorum(setup, version, next);
            let r = setup.r.unwrap_or(quorum.r).min(quorum.n);
            let holders = if setup.canary == Canary::FewHolders { 0 } else { quorum.holders(r) };
            read::Second { homes: homes.into(), r, holders }
        });
        let read::Second { homes, r, holders } = lists.next().expect("there is one list at least");
        let second = lists.next();
        let all = homes.iter().chain(second.iter().flat_map(|second| &second.homes)).copied();
        let mut candidates: Vec<NodeId> = all.collect::<BTreeSet<_>>().into_iter().collect();
        let count = candidates.len();
        candidates.rotate_left(usize::from(first) % count);
        read::Plan {
            candidates: candidates.into(),
            homes,
            r,
            holders,
            second,
            floor: None,
            deadline: DEADLINE,
            hedge_after: Duration::ZERO,
            layout_version: LayoutVersion(1),
        }
    }

    /// Whether a node can coordinate a write, by its own map.
    pub fn can_put(&self, setup: &Setup, node: u16) -> bool {
        let map = self.nodes[usize::from(node)].map;
        map > 0 && self.lists_of(setup, map).iter().any(|(nodes, _)| nodes.contains(&id(node)))
    }

    pub fn begin_put(&mut self, setup: &Setup, me: u16) {
        self.puts += 1;
        self.was_seen |= self.floor >= OLD;
        let map = self.nodes[usize::from(me)].map;
        let put = Put::new(self.put_plan(setup, me, map));
        self.begin(me, map, Kind::Put(Box::new(put), self.puts));
        self.step_put(put::Event::Start);
    }

    pub fn begin_get(&mut self, setup: &Setup, me: u16, first: u16) {
        let map = self.nodes[usize::from(me)].map;
        let read = Read::new(self.read_plan(setup, map, first));
        self.begin(me, map, Kind::Get(Box::new(read)));
        self.step_get(read::Event::Start);
    }

    fn begin(&mut self, coordinator: u16, map: usize, kind: Kind) {
        let todo = BTreeSet::new();
        let acked = BTreeSet::new();
        self.request = Some(Request { coordinator, map, kind, todo, floor: self.floor, acked });
    }

    fn step_put(&mut self, event: put::Event) {
        let Some(Request { kind: Kind::Put(put, value), todo, .. }) = &mut self.request else { return };
        let value = *value;
        let mut effects = Vec::new();
        put.step(Mono(0), event, &mut effects);
        put.check_invariants();
        let mut is_over = false;
        for effect in effects {
            match effect {
                put::Effect::Mint { .. } | put::Effect::StoreAgain { .. } => {
                    todo.clear();
                    todo.insert(Todo::Store);
                }
                put::Effect::Send { to, round } => drop(todo.insert(Todo::Send(index(to), round))),
                put::Effect::Reply(Ok(_)) => {
                    self.floor = self.floor.max(value);
                    is_over = true;
                }
                put::Effect::Reply(Err(_)) | put::Effect::Finished => is_over = true,
                put::Effect::Arm(_) | put::Effect::ArmStandIn(_) => {}
                put::Effect::StandIn { to, home, round } => {
                    todo.insert(Todo::StandIn(index(to), index(home), round));
                }
                put::Effect::Hint(_) => {}
                put::Effect::ArmPatience(_)
                | put::Effect::Draw { .. }
                | put::Effect::Offer { .. }
                | put::Effect::Repeated { .. } => unreachable!("no put makes offers"),
            }
        }
        if is_over {
            self.request = None;
        }
    }

    fn step_get(&mut self, event: read::Event<Value>) {
        let Some(Request { kind: Kind::Get(read), todo, floor, .. }) = &mut self.request else { return };
        let floor = *floor;
        let mut effects = Vec::new();
        read.step(Mono(0), event, &mut effects);
        read.check_invariants();
        let mut is_over = false;
        let mut found = None;
        for effect in effects {
            match effect {
                read::Effect::Fetch(to) => drop(todo.insert(Todo::Fetch(index(to)))),
                read::Effect::Repair(to, generation, value) => {
                    todo.insert(Todo::Repair(index(to), generation, value));
                }
                read::Effect::Reply(result) => {
                    is_over = true;
                    found = result.ok().map(|done| done.answer.0);
                }
                read::Effect::Finished => is_over = true,
                read::Effect::ArmDeadline(_) | read::Effect::ArmHedge(_) => {}
            }
        }
        if let Some(found) = found {
            if !self.has_sloppy_hints() {
                self.flaw = self.flaw.or(self.judge(found, floor));
            }
            self.floor = self.floor.max(found);
        }
        if is_over {
            self.request = None;
        }
    }

    /// Whether fallbacks keep a write for owners that missed it. Until the hints are delivered, gets need not find it.
    pub fn has_sloppy_hints(&self) -> bool {
        self.hints.iter().any(|hint| hint.missed_by.is_some())
    }

    /// What is wrong with a get that returns `found` although clients have seen `floor` before.
    pub fn judge(&self, found: u8, floor: u8) -> Option<Flaw> {
        // Clients can't tell a tombstone from nothing.
        let is_deleted = floor == TOMBSTONE && found == NOTHING;
        // A write that no client has seen may take effect later than the delete.
        let is_late = self.purged && !self.was_seen && found == OLD;
        match found < floor && !is_deleted && !is_late {
            true if self.purged => Some(Flaw::Revived),
            true => Some(Flaw::Older),
            false => None,
        }
    }

    /// The request goes on under a newer map.
    fn begin_again(&mut self, setup: &Setup, version: usize) {
        let Some(request) = &self.request else { return };
        let me = request.coordinator;
        self.learn(setup, me, version);
        let map = self.nodes[usize::from(me)].map;
        let put_plan = self.put_plan(setup, me, map);
        let read_plan = self.read_plan(setup, map, 0);
        let Some(request) = &mut self.request else { return };
        request.map = map;
        request.todo.clear();
        if let Kind::Get(read) = &mut request.kind {
            **read = Read::new(read_plan);
            return self.step_get(read::Event::Start);
        }
        self.step_put(put::Event::MapChanged(Box::new(put_plan)));
    }

    fn acked(&mut self, node: u16) {
        let Some(Request { kind: Kind::Put(put, _), acked, .. }) = &mut self.request else { return };
        acked.insert(node);
        let round = put.round();
        self.step_put(put::Event::Answered { from: id(node), round, answer: Answer::Acked });
    }

    /// Whether the node serves the request now. If one of the two has an older map, it first takes the newer one. If
    /// that is the coordinator, the request begins again.
    fn admit(&mut self, setup: &Setup, node: u16, reads: bool) -> Option<Result<(), Refusal>> {
        let version = self.request.as_ref()?.map;
        let epoch = self.map(version).epoch;
        let mut checked = self.check(setup, node, epoch, reads);
        if checked == Err(Refusal::IsBehind) {
            self.learn(setup, node, version);
            checked = self.check(setup, node, epoch, reads);
        }
        if checked == Err(Refusal::AskerIsBehind) {
            self.begin_again(setup, self.nodes[usize::from(node)].map);
            return None;
        }
        Some(checked)
    }

    /// Does one of the things that the request still has to do.
    pub fn run(&mut self, setup: &Setup, todo: Todo) {
        let Some(request) = &mut self.request else { return };
        request.todo.remove(&todo);
        if let (Todo::StandIn(_, home, _), Kind::Put(_, value)) = (todo, &request.kind) {
            self.hints.insert(Hint { missed_by: Some(home), value: *value });
        }
        let me = request.coordinator;
        let value = if let Kind::Put(_, value) = &request.kind { *value } else { NOTHING };
        let (node, reads) = match todo {
            Todo::Store => (me, false),
            Todo::Send(to, _) | Todo::Repair(to, ..) => (to, false),
            Todo::Fetch(to) => (to, true),
            Todo::StandIn(to, ..) => return self.acked(to),
        };
        let Some(admitted) = self.admit(setup, node, reads) else { return };
        let is_admitted = admitted.is_ok();
        let found = self.nodes[usize::from(node)].value;
        match todo {
            Todo::Store if is_admitted && setup.canary == Canary::CheckedOnArrival => {
                self.node(node).queued = true;
            }
            Todo::Store if is_admitted => {
                let has_acked = self.request.as_ref().is_some_and(|request| request.acked.contains(&node));
                if !has_acked || setup.canary != Canary::OldAcksCount {
                    self.node(node).value = found.max(value);
                }
                self.node(node).remembers |= value == OLD;
                if let Some(request) = &mut self.request {
                    request.acked.insert(node);
                }
                self.step_put(put::Event::Stored);
            }
            Todo::Store => self.request = None,
            Todo::Send(..) if is_admitted && setup.canary == Canary::CheckedOnArrival => {
                self.node(node).queued = true;
            }
            Todo::Send(..) if is_admitted => {
                self.node(node).value = found.max(value);
                self.node(node).remembers |= value == OLD;
                self.acked(node);
            }
            Todo::Send(_, round) => {
                let refused = put::Event::Answered { from: id(node), round, answer: Answer::Refused };
                self.step_put(refused);
            }
            Todo::Fetch(_) if is_admitted => self.step_get(read::Event::Answered(id(node), Value(found))),
            Todo::Fetch(_) | Todo::StandIn(..) => self.step_get(read::Event::Failed(id(node))),
            Todo::Repair(_, generation, value) if is_admitted => {
                self.node(node).value = found.max(value);
                self.step_get(read::Event::Repaired(id(node), generation));
            }
            Todo::Repair(_, generation, _) => {
                self.step_get(read::Event::RepairFailed(id(node), generation));
            }
        }
    }

    /// A write that has passed the check of its epoch before is written now. Only with a canary.
    pub fn write_queued(&mut self, node: u16) {
        self.node(node).queued = false;
        let Some(Request { kind: Kind::Put(_, value), coordinator, .. }) = &self.request else { return };
        let value = *value;
        let is_own = *coordinator == node;
        let state = self.node(node);
        state.value = state.value.max(value);
        if is_own {
            self.step_put(put::Event::Stored);
        } else {
            self.acked(node);
        }
    }
}
