//! Founders lose their disks while their cluster lives on (`src/ring/founding.rs`).
//!
//! The cluster begins with its founders and one node that has joined. In every order, founders lose their disks or are
//! started again, nodes greet each other, founders vote, and maps, writes and records arrive. Any message may come at any
//! time or never, so addresses and networks can be wrong in any way. The decisions are those of the real `Founder`.
//!
//! A vote is one step of a majority of the founders. The rule that the other founders must accept a new directory
//! (`src/ring/joining.rs`) is left out, because it only forbids further orders.

use std::time::Duration;

use quoral::ring::founding::{Caller, Founder, FoundingStep, LISTEN_FOR_CLAIMANT, Origin};
use quoral::types::ids::{FoundingId, NodeId};

use super::{Start, World, assert_found, assert_sound};

const LISTEN: Duration = Duration::from_secs(1);
/// The founding with which the model begins. Later ones count up.
const REAL: u8 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Rule {
    NeverOnTheFirstMap,
    Listen,
    Survivor,
    CompareMaps,
    CompareRequests,
    RememberClaimant,
}

#[derive(Debug, PartialEq, Eq)]
enum Flaw {
    /// A node serves a record that was written in another founding.
    Mixed,
    /// There is a second founding, although a member has reached the founders in time.
    FoundedTwice,
    /// A node serves again while its claimant still reaches it.
    ServesAgain,
}

#[derive(Debug, Clone, Copy, Hash)]
struct Setup {
    founders: usize,
    /// How many founders have left the cluster. They may still be started with their old lists.
    departed: usize,
    /// Whether the node that has joined greets each member before the time in which that member listens has passed.
    is_timely: bool,
    without: Option<Rule>,
}

/// The maps of a founding in the order of their versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Stage {
    First,
    Founded,
    Grown,
}

#[derive(Clone, Copy, Hash)]
struct Node {
    stage: Stage,
    /// 0 on the first map.
    founding: u8,
    /// A bit for each founding in which a record on this disk was written.
    records: u8,
    has_served: bool,
    had_claimant: bool,
    founder: Founder,
    is_greeted: bool,
    has_listened: bool,
    serves: bool,
}

impl Node {
    fn empty() -> Node {
        Node {
            stage: Stage::First,
            founding: 0,
            records: 0,
            has_served: false,
            had_claimant: false,
            founder: Founder::new(LISTEN, false),
            is_greeted: false,
            has_listened: false,
            serves: false,
        }
    }

    fn origin(&self) -> Origin {
        Origin {
            founding: (self.founding > 0).then_some(FoundingId(self.founding.into())),
            is_first_map: self.stage == Stage::First,
            has_changed_nodes: self.stage == Stage::Grown,
        }
    }
}

/// The founders come first, and of them those that have left. The last node has joined.
#[derive(Clone, Hash)]
struct Cluster {
    setup: Setup,
    nodes: Vec<Node>,
    foundings: u8,
}

impl Start for Setup {
    type World = Cluster;

    fn start(self) -> Cluster {
        let member = Node {
            stage: Stage::Grown,
            founding: REAL,
            records: 1 << REAL,
            has_served: true,
            serves: true,
            ..Node::empty()
        };
        let node = |at| if at < self.departed { Node::empty() } else { member };
        Cluster { setup: self, nodes: (0..=self.founders).map(node).collect(), foundings: REAL }
    }
}

impl Cluster {
    fn follows(&self, rule: Rule) -> bool {
        self.setup.without != Some(rule)
    }

    /// Whether the map of the node `at` has the node `other`.
    fn knows(&self, at: usize, other: usize) -> bool {
        match self.nodes[at].stage {
            Stage::First | Stage::Founded => other < self.setup.founders,
            Stage::Grown => other >= self.setup.departed,
        }
    }

    /// The next state, in which the node `at` has changed and has acted on what it knows then.
    fn with(&self, at: usize, change: impl FnOnce(&mut Node)) -> Cluster {
        let mut next = self.clone();
        let node = &mut next.nodes[at];
        change(node);
        let waited = if node.has_listened { LISTEN_FOR_CLAIMANT } else { Duration::ZERO };
        node.serves = match node.founder.judge(node.origin(), node.has_served, waited) {
            FoundingStep::Serve => true,
            FoundingStep::Vote => !self.follows(Rule::NeverOnTheFirstMap),
            FoundingStep::Listen
            | FoundingStep::Seek
            | FoundingStep::Await
            | FoundingStep::Exposed
            | FoundingStep::Fetch(_)
            | FoundingStep::Stop(_) => false,
        };
        node.has_served |= node.serves;
        next
    }

    /// What can happen to a founder alone.
    fn of_founder(&self, at: usize, next: &mut Vec<Cluster>) {
        let node = self.nodes[at];
        next.push(self.with(at, |node| *node = Node::empty()));
        next.push(self.with(at, |node| {
            node.had_claimant |= node.founder.claimant().is_some();
            let founder = Founder::new(LISTEN, node.had_claimant && self.follows(Rule::RememberClaimant));
            *node = Node { founder, is_greeted: false, has_listened: false, ..*node };
        }));
        let expects_greeting =
            self.setup.is_timely && self.follows(Rule::Listen) && at >= self.setup.departed;
        if node.is_greeted || !expects_greeting {
            next.push(self.with(at, |node| node.has_listened = true));
        }
        if node.serves {
            next.push(self.with(at, |node| node.records |= 1 << node.founding));
        }
    }

    /// What the node `to` can get from the node `from`.
    fn of_pair(&self, from: usize, to: usize, next: &mut Vec<Cluster>) {
        let (sender, own) = (self.nodes[from], self.nodes[to].origin());
        let founding = sender.origin().founding;
        // Gossip spreads maps between any nodes with the same cluster id.
        if sender.stage > self.nodes[to].stage
            && (own.may_become(founding) || !self.follows(Rule::CompareMaps))
        {
            next.push(self.with(to, |node| (node.stage, node.founding) = (sender.stage, sender.founding)));
        }
        if !self.knows(from, to) {
            return;
        }
        let caller = Caller { node: NodeId(from as u64), founding, is_member: self.knows(to, from) };
        next.push(self.with(to, |node| {
            node.is_greeted |= from == self.setup.founders;
            if self.follows(Rule::Survivor) || !own.is_first_map {
                node.founder.greeted(own, caller);
            }
        }));
        // The connection may be older than the founding id of either node.
        let is_refused = own.is_foreign(founding) && self.follows(Rule::CompareRequests);
        if sender.serves && self.nodes[to].serves && caller.is_member && !is_refused {
            next.push(self.with(to, |node| node.records |= sender.records));
        }
    }

    /// Each majority of the founders that vote can found the cluster.
    fn votes(&self, next: &mut Vec<Cluster>) {
        let founders = self.setup.founders;
        for set in (0..1u32 << founders).filter(|set| set.count_ones() as usize > founders / 2) {
            let voters = (0..founders).filter(|at| set >> at & 1 == 1);
            if self.foundings < REAL + 2 && voters.clone().all(|at| self.nodes[at].founder.votes()) {
                let founding = self.foundings + 1;
                let found = |node: &mut Node| (node.stage, node.founding) = (Stage::Founded, founding);
                let begun = Cluster { foundings: founding, ..self.clone() };
                next.push(voters.fold(begun, |cluster, at| cluster.with(at, found)));
            }
        }
    }
}

impl World for Cluster {
    type Flaw = Flaw;

    fn next(&self) -> Vec<Cluster> {
        let mut next = Vec::new();
        for at in 0..self.nodes.len() {
            if at < self.setup.founders {
                self.of_founder(at, &mut next);
            }
            (0..self.nodes.len()).filter(|to| *to != at).for_each(|to| self.of_pair(at, to, &mut next));
        }
        self.votes(&mut next);
        next
    }

    fn flaw(&self) -> Option<Flaw> {
        let serving = || self.nodes.iter().filter(|node| node.serves);
        if serving().any(|node| node.records & !(1 << node.founding) != 0) {
            return Some(Flaw::Mixed);
        }
        // Nobody greets founders that have left. If they are a majority, they found a cluster of their own.
        let is_prevented = self.setup.is_timely && self.setup.departed <= self.setup.founders / 2;
        if is_prevented && self.foundings > REAL {
            return Some(Flaw::FoundedTwice);
        }
        serving().any(|node| node.had_claimant && !node.has_listened).then_some(Flaw::ServesAgain)
    }
}

fn setup(founders: usize, departed: usize, is_timely: bool) -> Setup {
    Setup { founders, departed, is_timely, without: None }
}

/// The search ends by itself long before this depth, because the number of foundings is limited.
const ALL: usize = 100;

#[test]
fn founders_that_a_member_reaches_in_time_never_found_the_cluster_again() {
    for (founders, departed, at_least) in [(1, 0, 10), (2, 0, 400), (2, 1, 100), (3, 1, 5_000)] {
        assert_sound(setup(founders, departed, true), ALL, at_least);
    }
}

#[test]
fn two_foundings_never_mix_whichever_messages_are_lost() {
    for (founders, departed, at_least) in [(1, 0, 70), (1, 1, 20), (2, 0, 8_000), (2, 1, 2_000)] {
        assert_sound(setup(founders, departed, false), ALL, at_least);
    }
}

#[test]
#[ignore = "long: ./check full runs it"]
fn two_foundings_of_three_founders_never_mix() {
    for departed in 0..3 {
        assert_sound(setup(3, departed, false), 12, 10_000);
    }
}

#[test]
fn each_rule_is_needed() {
    for (rule, founders, is_timely, flaw) in [
        (Rule::NeverOnTheFirstMap, 1, false, Flaw::Mixed),
        (Rule::Listen, 1, true, Flaw::FoundedTwice),
        (Rule::Survivor, 1, true, Flaw::FoundedTwice),
        (Rule::CompareMaps, 1, false, Flaw::Mixed),
        (Rule::CompareRequests, 3, false, Flaw::Mixed),
        (Rule::RememberClaimant, 1, false, Flaw::ServesAgain),
    ] {
        assert_found(Setup { without: Some(rule), ..setup(founders, 0, is_timely) }, 8, flaw);
    }
}
