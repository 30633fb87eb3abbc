//! The members, as this node sees them.
//!
//! foca knows members as alive, suspect or down. The view adds the state *left*, which is down after the
//! member said that it leaves. It also stores what each process has reported about itself. And it remembers
//! dead members that foca had to forget (see [`super::swim::Swim::reset`]). These *forgotten dead* stay in
//! the view as down until there is news of them.
//!
//! Invariants:
//! 1. The report of a member comes from its present process, never from an earlier one.
//! 2. Each difference between two views is reported by one [`MemberEvent`], in the order of node ids. The
//!    removal of a member is not reported, because the caller asked for it.
//! 3. A forgotten dead member is not live, and foca does not know it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound;

use foca::State;

use super::digest::NodeState;
use super::identity::Identity;
use crate::types::ids::NodeId;
use crate::types::limits;
use crate::types::time::Mono;

/// Whether this node believes that a member can be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Liveness {
    /// The member answers.
    Alive,
    /// The member did not answer some node, and has a short time to contradict. It still counts as live.
    Suspect,
    /// The member was silent for too long.
    Down,
    /// The member has left on purpose, and has announced that.
    Left,
}

impl Liveness {
    /// Its name in `status` and in the log.
    pub fn name(self) -> &'static str {
        match self {
            Liveness::Alive => "alive",
            Liveness::Suspect => "suspect",
            Liveness::Down => "down",
            Liveness::Left => "left",
        }
    }

    /// Whether the member counts as reachable: it is alive or suspect.
    pub fn is_live(self) -> bool {
        matches!(self, Liveness::Alive | Liveness::Suspect)
    }
}

/// A member as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The newest identity of the member.
    pub identity: Identity,
    /// Whether the member can be reached.
    pub liveness: Liveness,
    /// Since when the member has been in this state.
    pub since: Mono,
    /// What the member's present process has last reported about itself.
    pub last_state: Option<NodeState>,
}

/// A change of a member: it is new, its liveness has changed, or it was restarted or moved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberEvent {
    /// The node that has changed.
    pub node: NodeId,
    /// The node's identity after the change. If the nonce is a different one, the node was restarted.
    pub identity: Identity,
    /// The node's liveness after the change.
    pub liveness: Liveness,
    /// The node's identity and liveness before the change. `None` if the node is new.
    pub before: Option<(Identity, Liveness)>,
}

impl MemberEvent {
    /// Whether the process is live now and was not before. Then the process has missed what others reported
    /// in the meantime.
    pub fn is_newcomer(&self) -> bool {
        let was_live = self
            .before
            .is_some_and(|(identity, liveness)| identity.nonce == self.identity.nonce && liveness.is_live());
        self.liveness.is_live() && !was_live
    }
}

/// The members, and what this node knows about them.
#[derive(Debug, Default)]
pub struct View {
    peers: BTreeMap<NodeId, Peer>,
    /// The forgotten dead: dead members that foca had to forget.
    forgotten_dead: BTreeSet<NodeId>,
    /// The members that were removed from the cluster. Other nodes may still mention them.
    removed: BTreeSet<NodeId>,
    /// What each node has last reported about itself.
    states: BTreeMap<NodeId, NodeState>,
    /// The last of the forgotten dead members that was sent a message. The next message goes to the one after
    /// it.
    last_called: Option<NodeId>,
}

impl View {
    /// All members, without this node itself.
    pub fn peers(&self) -> &BTreeMap<NodeId, Peer> {
        &self.peers
    }

    /// What the other nodes have last reported about themselves.
    pub fn states(&self) -> impl Iterator<Item = &NodeState> {
        self.states.values()
    }

    /// The number of live members.
    pub fn live(&self) -> usize {
        self.peers.values().filter(|p| p.liveness.is_live()).count()
    }

    /// Stores a new report of a node. Returns whether [`View::refresh`] must follow. Usually only the report changes, and
    /// then that is not necessary.
    pub fn hear(&mut self, state: NodeState) -> bool {
        let peer = self.peers.get_mut(&state.node).filter(|peer| peer.identity.nonce == state.nonce);
        let leaves = |state: &NodeState| state.leaving;
        let is_usual = !leaves(&state) && !self.states.get(&state.node).is_some_and(leaves);
        let is_complete = match peer {
            Some(peer) if is_usual => {
                peer.last_state = Some(state.clone());
                true
            }
            _ => false,
        };
        self.states.insert(state.node, state);
        !is_complete
    }

    /// Updates the view to the members that foca knows now, and returns what has changed.
    pub fn refresh(&mut self, now: Mono, held: &BTreeMap<NodeId, (Identity, State)>) -> Vec<MemberEvent> {
        self.forgotten_dead.retain(|node| !held.contains_key(node));
        let forgotten_dead = &self.forgotten_dead;
        self.peers.retain(|node, _| held.contains_key(node) || forgotten_dead.contains(node));
        let mut events = Vec::new();
        for (node, (identity, state)) in held {
            let said = self.states.get(node).filter(|s| s.nonce == identity.nonce);
            let liveness = match state {
                State::Alive => Liveness::Alive,
                State::Suspect => Liveness::Suspect,
                State::Down if said.is_some_and(|s| s.leaving) => Liveness::Left,
                State::Down => Liveness::Down,
            };
            let known = self.peers.get(node);
            let before = known.map(|p| (p.identity, p.liveness));
            let is_same = before == Some((*identity, liveness));
            if is_same && known.is_some_and(|p| p.last_state.as_ref() == said) {
                continue;
            }
            let since = known.filter(|p| p.liveness == liveness).map_or(now, |p| p.since);
            let peer = Peer { identity: *identity, liveness, since, last_state: said.cloned() };
            self.peers.insert(*node, peer);
            if !is_same {
                events.push(MemberEvent { node: *node, identity: *identity, liveness, before });
            }
        }
        events
    }

    /// Must be called when foca is about to forget all members. The dead ones stay in the view until there is
    /// news of them.
    pub fn keep_dead(&mut self) {
        self.forgotten_dead =
            self.peers.iter().filter(|(_, p)| !p.liveness.is_live()).map(|(node, _)| *node).collect();
    }

    /// The addresses of at most `count` forgotten dead members, which should be sent a message, because foca
    /// does not contact them itself. Each call returns the next ones. Members that left on purpose are left
    /// out.
    pub fn dead_to_call(&mut self, count: usize) -> Vec<SocketAddr> {
        let after = self.last_called.take().map_or(Bound::Unbounded, Bound::Excluded);
        let next: Vec<NodeId> =
            self.forgotten_dead.range((after, Bound::Unbounded)).take(count).copied().collect();
        self.last_called = next.last().copied().filter(|_| next.len() == count);
        let peers = next.iter().filter_map(|node| self.peers.get(node));
        peers.filter(|p| p.liveness == Liveness::Down).map(|p| p.identity.address).collect()
    }

    /// Removes a member that is not live. Other nodes may still mention it, but that does not add it again as
    /// a dead member.
    pub fn forget(&mut self, node: NodeId) {
        if self.peers.get(&node).is_some_and(|p| p.liveness.is_live()) {
            return;
        }
        self.forgotten_dead.remove(&node);
        self.states.remove(&node);
        if self.removed.len() >= limits::GOSSIP_MEMBERS_MAX {
            self.removed.clear();
        }
        self.removed.insert(node);
    }

    /// The dead members that foca knows although they were removed. A removed member that is live again is no
    /// longer treated as removed.
    pub fn to_forget(&mut self, held: &BTreeMap<NodeId, (Identity, State)>) -> Vec<Identity> {
        self.removed.retain(|node| held.get(node).is_none_or(|(_, state)| *state == State::Down));
        self.removed.iter().filter_map(|node| held.get(node)).map(|(identity, _)| *identity).collect()
    }

    /// Panics if an invariant does not hold.
    pub fn check_invariants(&self) {
        assert!(
            self.removed.len() <= limits::GOSSIP_MEMBERS_MAX,
            "removed members are remembered without a limit"
        );
        assert!(
            self.forgotten_dead.iter().all(|node| self.peers.contains_key(node)),
            "3: a dead member that foca has forgotten is contacted by nobody"
        );
        for (node, peer) in &self.peers {
            let said = peer.last_state.as_ref();
            assert!(
                said.is_none_or(|s| s.nonce == peer.identity.nonce),
                "1: {node} has a state of another life"
            );
            assert!(
                !(self.forgotten_dead.contains(node) && peer.liveness.is_live()),
                "3: {node} is live and among the dead"
            );
        }
    }
}
