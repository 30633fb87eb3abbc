//! The attempts of the writes. The real [`Put`] decides, and this file does what `src/node/requests/put_driver.rs` does around it.

use std::time::Duration;

use quoral::machine::Machine;
use quoral::quorum::consent::{Kind, Offer, Offerer, Vote};
use quoral::quorum::put::plan::{Plan, Second};
use quoral::quorum::put::{Effect, Event, Put};
use quoral::quorum::rescue;
use quoral::types::error::Applied;
use quoral::types::ids::{LayoutVersion, NodeId, Nodes, Nonce};
use quoral::types::time::Mono;
use quoral::version::hlc::Stamp;

use super::cluster::{Clock, Cluster, Flaw, Phase, Step};
use super::history::Write;
use super::replica::Version;
use super::rescues::Rescuing;
use super::setup::{Group, Node, Rule};
use crate::model::shared::Shared;

/// The part of an attempt that ends with its put, or with a crash of its coordinator.
#[derive(Debug, Clone, Hash)]
pub struct Running {
    machine: Put,
    clock: Clock,
    drawn: Stamp,
    /// The votes on their way. `None` tells the put that the connection broke.
    pub votes: Vec<(Node, Offer, Option<Vote>)>,
    /// The replicas to which the connection has broken.
    broken: Group,
    pub is_patience_armed: bool,
    timers: u8,
    has_sent_version: bool,
    pub is_answered: bool,
    /// Whether the put was open when a disk was lost.
    pub is_awaited: bool,
}

#[derive(Debug, Clone, Hash)]
pub struct Attempt {
    pub write: Write,
    pub me: Node,
    phase: Phase,
    pub running: Option<Running>,
    /// The offers on their way, ordered by replica, and then by age.
    pub offers: Vec<(Node, Offer)>,
    /// The stamp of an earlier attempt, while this one waits for its read.
    pub repeats: Option<Stamp>,
    pub has_succeeded: bool,
    /// `None` if a client has sent the attempt.
    pub rescuing: Option<Rescuing>,
}

pub fn id(node: Node) -> NodeId {
    NodeId(node as u64)
}

pub fn node_of(id: NodeId) -> Node {
    Node::try_from(id.0).expect("few nodes")
}

impl Attempt {
    /// Tells the put that its connection to `node` has broken. A node that has crashed never gets the offers that were on their way.
    pub fn disconnect(&mut self, node: Node, has_crashed: bool) {
        if let Some(running) = &mut self.running {
            running.broken = running.broken.with(node);
            let unanswered =
                self.offers.iter().filter(|(to, offer)| *to == node && offer.kind != Kind::Withdraw);
            running.votes.extend(unanswered.map(|(_, offer)| (node, *offer, None)));
        }
        if has_crashed {
            self.offers.retain(|(to, _)| *to != node);
        }
    }
}

impl Cluster {
    pub fn steps_of_attempts(&self, quorums: &[Group], steps: &mut Vec<Step>) {
        let setup = &self.setup;
        for (write, most) in [(Write::W, setup.attempts), (Write::X, setup.rival_attempts)] {
            let of_clients = self.attempts.iter().filter(|attempt| attempt.rescuing.is_none());
            if of_clients.filter(|attempt| attempt.write == write).count() < most {
                for node in self.present() {
                    steps.push(Step::Begin(write, node, Clock::Behind));
                    if self.replicas[node].clock < self.top {
                        steps.push(Step::Begin(write, node, Clock::Ahead));
                    }
                }
            }
        }
        for (index, attempt) in self.attempts.iter().enumerate() {
            for to in attempt.offers.iter().fold(Group::NONE, |group, (to, _)| group.with(*to)) {
                steps.push(Step::Deliver(index, to));
                let is_connected = attempt.running.as_ref().is_some_and(|running| !running.broken.has(to));
                if is_connected && setup.has_late_votes {
                    steps.push(Step::Hold(index, to));
                }
                if is_connected && to != attempt.me && self.spent.breaks < setup.breaks {
                    steps.push(Step::Break(index, to));
                }
            }
            if attempt.repeats.is_some() {
                let readable = quorums.iter().filter(|group| self.can_repeat(**group));
                steps.extend(readable.map(|group| Step::Repeat(index, *group)));
            }
            let Some(running) = &attempt.running else { continue };
            steps.extend((0..running.votes.len()).map(|place| Step::Hear(index, place)));
            if running.is_patience_armed && running.timers < setup.timers {
                steps.push(Step::Patience(index));
            }
            if setup.has_deadlines {
                steps.push(Step::Deadline(index));
            }
        }
    }

    pub fn plan(&self, me: Node) -> Plan {
        let homes = |list: Group| list.map(|node| (id(node), !self.setup.dead.has(node))).collect();
        let (first, second) = self.lists();
        Plan {
            me: id(me),
            homes: homes(first),
            fallbacks: Vec::new(),
            stand_in_after: Duration::ZERO,
            distance: Duration::ZERO,
            w: first.majority(),
            second: second.map(|list| Second { homes: homes(list), w: list.majority() }),
            makes_offers: true,
            silent: Nodes::new(),
            deadline: Mono(u64::MAX),
            layout_version: LayoutVersion(1),
        }
    }

    pub fn begin(&mut self, write: Write, me: Node, clock: Clock, rescuing: Option<Rescuing>) {
        self.history.begin(write);
        let running = Running {
            machine: Put::new(self.plan(me)),
            clock,
            drawn: Stamp(0),
            votes: Vec::new(),
            broken: Group::NONE,
            is_patience_armed: false,
            timers: 0,
            has_sent_version: false,
            is_answered: false,
            is_awaited: false,
        };
        let attempt = Attempt {
            write,
            me,
            phase: self.phase,
            running: Some(running),
            offers: Vec::new(),
            repeats: None,
            has_succeeded: false,
            rescuing,
        };
        self.attempts.push(Shared::new(attempt));
        self.tell(self.attempts.len() - 1, Event::Start);
    }

    pub fn deliver(&mut self, index: usize, to: Node, is_vote_late: bool) {
        let attempt = self.attempts[index].edit();
        let place = attempt.offers.iter().position(|(node, _)| *node == to).expect("an offer is on its way");
        let (_, offer) = attempt.offers.remove(place);
        let me = attempt.me;
        let is_heard = attempt.running.as_ref().is_some_and(|running| !running.broken.has(to));
        if attempt.phase != self.phase && offer.kind != Kind::Withdraw {
            if is_heard {
                self.tell(index, Event::MapChanged(Box::new(self.plan(me))));
            }
            return;
        }
        let vote = Some(self.vote(index, to, offer));
        if !is_heard || offer.kind == Kind::Withdraw {
            return;
        }
        if is_vote_late {
            return self.running(index).votes.push((to, offer, vote));
        }
        self.tell(index, Event::Voted { from: id(to), offer, vote });
    }

    fn vote(&mut self, index: usize, node: Node, offer: Offer) -> Vote {
        let Attempt { write, me, .. } = *self.attempts[index];
        let version = Version { stamp: offer.stamp, node: me + 1, write };
        let is_rescue = self.attempts[index].rescuing.is_some();
        let offer = if is_rescue { rescue::offer_of(offer) } else { offer };
        let replica = self.replicas[node].edit();
        if node == me && offer.has_version && !self.setup.keeps(Rule::OwnCopyIsDurable) {
            replica.synced_record = Some(replica.record);
        }
        // The model gives each attempt its own process id. Real attempts can share one, but then their stamps differ, so a replica
        // can still tell them apart.
        let process = Nonce(index.try_into().expect("few attempts"));
        let vote = replica.vote(&self.setup, offer, Offerer::PeerPut(process), version);
        if vote.has_stored {
            self.note_stored(version);
        }
        if is_rescue { self.vote_for_rescue(vote) } else { vote }
    }

    pub fn hear(&mut self, index: usize, place: usize) {
        let (from, offer, vote) = self.running(index).votes.remove(place);
        self.tell(index, Event::Voted { from: id(from), offer, vote });
    }

    /// The offers on their way may still arrive, but their votes don't.
    pub fn break_connection(&mut self, index: usize, to: Node) {
        self.spent.breaks += 1;
        self.attempts[index].edit().disconnect(to, false);
    }

    pub fn end_patience(&mut self, index: usize) {
        let running = self.running(index);
        running.is_patience_armed = false;
        running.timers += 1;
        // It takes the driver longer than one such time to notice that a replica is silent.
        if running.timers > 1 {
            for node in self.setup.paused {
                self.tell(index, Event::Silent(id(node)));
            }
        }
        self.tell(index, Event::PatienceOver);
    }

    pub fn reach_deadline(&mut self, index: usize) {
        self.tell(index, Event::Deadline);
    }

    /// The client of this attempt gets its acknowledgement.
    pub fn succeed(&mut self, index: usize) {
        let attempt = self.attempts[index].edit();
        attempt.repeats = None;
        attempt.has_succeeded = true;
        self.history.end(attempt.write);
    }

    fn running(&mut self, index: usize) -> &mut Running {
        self.attempts[index].edit().running.as_mut().expect("the put runs")
    }

    /// Passes an event to a put, and then the events that its effects cause at once.
    fn tell(&mut self, index: usize, event: Event) {
        let mut events = vec![event];
        while !events.is_empty() && self.attempts[index].running.is_some() {
            let mut effects = Vec::new();
            let event = events.remove(0);
            if let Event::Voted { from, vote: Some(vote), .. } = &event
                && let Some(rescuing) = &mut self.attempts[index].edit().rescuing
            {
                rescuing.rescue.voted(*from, vote);
            }
            self.running(index).machine.checked_step(Mono(0), event, &mut effects);
            for effect in effects {
                events.extend(self.carry_out(index, effect));
            }
        }
    }

    fn carry_out(&mut self, index: usize, effect: Effect) -> Option<Event> {
        let Attempt { write, me, .. } = *self.attempts[index];
        let has_client = self.attempts[index].rescuing.is_none();
        match effect {
            Effect::Arm(_) => {}
            Effect::ArmPatience(_) => self.running(index).is_patience_armed = true,
            Effect::Draw { above } => return Some(Event::Drawn(self.draw(index, above))),
            Effect::Offer { to, offer } => return self.send(index, node_of(to), offer),
            Effect::Hint(_) => {
                let stamp = self.running(index).drawn;
                self.note_stored(Version { stamp, node: me + 1, write });
            }
            Effect::Reply(result) => {
                let running = self.running(index);
                running.is_answered = true;
                let has_sent_version = running.has_sent_version;
                match result {
                    Ok(_) if has_client => self.succeed(index),
                    Err(failure) if has_sent_version && failure.applied == Applied::No => {
                        self.noted_flaw = Some(Flaw::Denied);
                    }
                    Ok(_) | Err(_) => {}
                }
            }
            Effect::Repeated { stamp, is_final } => {
                assert!(is_final, "only a put with fallbacks does without a majority");
                self.attempts[index].edit().repeats = has_client.then_some(stamp);
            }
            Effect::Finished => self.attempts[index].edit().running = None,
            Effect::ArmStandIn(_)
            | Effect::StandIn { .. }
            | Effect::Mint { .. }
            | Effect::StoreAgain { .. }
            | Effect::Send { .. } => unreachable!("each put makes offers, and has no fallbacks"),
        }
        None
    }

    /// Draws an even stamp, so that there is room for another write between any two. Two nodes can draw the same one.
    fn draw(&mut self, index: usize, above: Stamp) -> Stamp {
        let wall = if self.running(index).clock == Clock::Ahead { self.top } else { Stamp(0) };
        let replica = self.replicas[self.attempts[index].me].edit();
        let stamp = Stamp((replica.clock.max(above).max(wall).0 / 2 + 1) * 2);
        replica.clock = stamp;
        self.top = self.top.max(stamp);
        self.running(index).drawn = stamp;
        stamp
    }

    fn send(&mut self, index: usize, to: Node, offer: Offer) -> Option<Event> {
        if offer.has_version {
            self.check_revival(index);
        }
        let running = self.running(index);
        assert!(!offer.has_version || offer.stamp == running.drawn, "the driver has only the last version");
        running.has_sent_version |= offer.has_version;
        if running.broken.has(to) {
            if self.setup.keeps(Rule::PutKeepsItsConnections) {
                return Some(Event::Voted { from: id(to), offer, vote: None });
            }
            let running = self.running(index);
            running.broken = running.broken.without(to);
        }
        // The coordinator's own copy consents at once, unless votes can be late. Storing a version always takes a step.
        let attempt = &self.attempts[index];
        let is_first = attempt.offers.iter().all(|(node, _)| *node != to);
        let is_prompt = !self.setup.has_late_votes && !offer.has_version && attempt.phase == self.phase;
        if to == attempt.me && is_first && is_prompt {
            let vote = Some(self.vote(index, to, offer));
            return Some(Event::Voted { from: id(to), offer, vote });
        }
        if !self.setup.is_away(to) {
            let offers = &mut self.attempts[index].edit().offers;
            offers.insert(offers.partition_point(|(node, _)| *node <= to), (to, offer));
        }
        None
    }
}
