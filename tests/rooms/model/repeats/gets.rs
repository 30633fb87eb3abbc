//! Gets, and the read with which a repeat ends. Most happen in one step. One get can take time, and the real [`Read`] runs it.

use std::time::Duration;

use quoral::machine::Machine;
use quoral::quorum::read::{Effect, Event, Plan, Read, Readable, Second};
use quoral::types::ids::{LayoutVersion, NodeId};
use quoral::types::time::Mono;

use super::attempts::{id, node_of};
use super::cluster::{Cluster, Phase, Step};
use super::history::Write;
use super::replica::Version;
use super::setup::{Group, Node, Rule};
use crate::model::shared::Shared;

/// The answer of a replica to a get.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Found(Option<Version>);

impl Readable for Found {
    type Repair = Version;
    type Floor = ();

    fn merge(answers: &[&Found]) -> Option<Found> {
        answers.iter().map(|answer| answer.0).max().map(Found)
    }

    fn reaches(&self, (): &()) -> bool {
        true
    }

    fn missing(&self, answer: &Found) -> Option<Version> {
        if self == answer { None } else { self.0 }
    }
}

#[derive(Debug, Clone, Hash)]
enum Message {
    Fetch(Node),
    WriteBack { to: Node, number: u32, version: Version },
}

#[derive(Debug, Clone, Hash)]
pub struct SlowGet {
    machine: Read<Found>,
    phase: Phase,
    messages: Vec<Message>,
}

impl SlowGet {
    /// Ends the get without an answer.
    pub fn abandon(&mut self) {
        self.messages.clear();
    }
}

fn value_of(record: Option<Version>) -> Write {
    record.map_or(Write::Earlier, |version| version.write)
}

pub fn of_w(record: Option<Version>) -> Option<Version> {
    record.filter(|version| version.write == Write::W)
}

impl Cluster {
    pub fn steps_of_gets(&self, quorums: &[Group], steps: &mut Vec<Step>) {
        steps.extend(quorums.iter().copied().filter(|group| self.can_read(*group)).map(Step::Get));
        steps.extend(self.present().filter(|node| self.can_unhide(*node)).map(Step::Unhide));
        match &self.slow_get {
            None if self.setup.has_slow_get => steps.extend(self.present().map(Step::BeginGet)),
            // A replica with a newer map refuses the get, which then begins again as another get.
            Some(get) if get.phase == self.phase => {
                steps.extend((0..get.messages.len()).map(Step::DeliverGet))
            }
            None | Some(_) => {}
        }
    }

    pub fn can_read(&self, mut group: Group) -> bool {
        group.all(|node| self.replicas[node].answers_gets())
    }

    /// Whether these replicas answer the read of a repeat.
    pub fn can_repeat(&self, mut group: Group) -> bool {
        if !self.setup.keeps(Rule::RepeatReadsHidden) {
            return self.can_read(group);
        }
        group.all(|node| self.replicas[node].lacks == Group::NONE)
    }

    /// Reads from these replicas, and writes the newest version back. Returns `None` if one of them refuses that.
    fn read(&mut self, group: Group) -> Option<Found> {
        let newest = group.filter_map(|node| self.replicas[node].record).max();
        let mut is_held = true;
        for node in group {
            if let Some(version) = newest
                && self.replicas[node].record != newest
            {
                is_held &= self.replicas[node].edit().take_copy(&self.setup, version);
            }
        }
        is_held.then_some(Found(newest))
    }

    pub fn get(&mut self, group: Group) {
        if let Some(Found(record)) = self.read(group) {
            self.history.see(value_of(record));
            self.returned = of_w(record).or(self.returned);
        }
    }

    /// The version that this replica takes for the last one of `W`.
    fn last_version(&self, node: Node) -> Option<Version> {
        if self.setup.keeps(Rule::OnlyAGetEndsConsents) {
            self.returned
        } else {
            of_w(self.replicas[node].record)
        }
    }

    pub fn can_unhide(&self, node: Node) -> bool {
        let replica = &self.replicas[node];
        replica.is_hiding() && of_w(replica.record).is_some() && self.last_version(node).is_some()
    }

    /// Does what `src/node/requests/unhide.rs` does after its get, however long ago that was.
    pub fn unhide(&mut self, node: Node) {
        let last = self.last_version(node).expect("a get has returned it");
        self.replicas[node].edit().uncover(&self.setup, last, self.top);
    }

    /// Does what `src/node/requests/repeat.rs` does. If the read fails, the attempt can try other replicas.
    pub fn repeat(&mut self, index: usize, group: Group) {
        let write = self.attempts[index].write;
        let stamp = self.attempts[index].repeats.expect("the attempt is a repeat");
        let Some(Found(Some(newest))) = self.read(group) else { return };
        // The coordinator does not know which node has made the version, so it can't tell which of two equal stamps wins.
        let is_in_doubt =
            newest.stamp == stamp && newest.write != write && self.setup.keeps(Rule::RepeatDoubtsEqualStamp);
        if newest.stamp >= stamp && !is_in_doubt {
            self.succeed(index);
        }
    }

    pub fn begin_get(&mut self, first: Node) {
        let ids = |group: Group| group.map(id).collect::<Vec<NodeId>>();
        let mut candidates = ids(self.present());
        let place = candidates.iter().position(|node| *node == id(first)).expect("it is present");
        candidates.rotate_left(place);
        let (homes, second) = self.lists();
        let plan = Plan {
            candidates: candidates.into(),
            homes: ids(homes).into(),
            r: homes.majority(),
            holders: 1,
            second: second.map(|list| Second { homes: ids(list).into(), r: list.majority(), holders: 1 }),
            floor: None,
            deadline: Mono(u64::MAX),
            hedge_after: Duration::from_secs(1),
            layout_version: LayoutVersion(1),
        };
        let get = SlowGet { machine: Read::new(plan), phase: self.phase, messages: Vec::new() };
        self.slow_get = Some(Shared::new(get));
        self.history.begin_slow_get();
        self.tell_get(Event::Start);
    }

    pub fn deliver_get(&mut self, place: usize) {
        let event = match self.slow_get.as_mut().expect("it has begun").edit().messages.remove(place) {
            Message::Fetch(to) if self.replicas[to].answers_gets() => {
                Event::Answered(id(to), Found(self.replicas[to].record))
            }
            Message::Fetch(to) => Event::Failed(id(to)),
            Message::WriteBack { to, number, version } => {
                let replica = self.replicas[to].edit();
                if !replica.take_copy(&self.setup, version) {
                    Event::RepairFailed(id(to), number)
                } else if replica.record > Some(version) && self.setup.keeps(Rule::WriteBackTellsOfNewer) {
                    Event::Outdated(id(to), number)
                } else {
                    Event::Repaired(id(to), number)
                }
            }
        };
        self.tell_get(event);
    }

    fn tell_get(&mut self, event: Event<Found>) {
        let get = self.slow_get.as_mut().expect("it has begun").edit();
        let mut effects = Vec::new();
        get.machine.checked_step(Mono(0), event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Fetch(to) => get.messages.push(Message::Fetch(node_of(to))),
                Effect::Repair(to, number, version) => {
                    get.messages.push(Message::WriteBack { to: node_of(to), number, version });
                }
                Effect::Reply(Ok(done)) => {
                    self.history.end_slow_get(value_of(done.answer.0));
                    self.returned = of_w(done.answer.0).or(self.returned);
                }
                Effect::Reply(Err(_)) | Effect::ArmDeadline(_) | Effect::ArmHedge(_) | Effect::Finished => {}
            }
        }
    }
}
