//! Dots and causal contexts.
//!
//! A dot is the unique name of one write: `(node, incarnation, actor epoch, counter)`. The first three parts are
//! the *actor*. A [`Context`] is an exact set of dots. For each actor it stores a counter, which stands for
//! all dots up to that counter, and single dots beyond it. The set must be exact, because a write replaces
//! every version that its context contains. If it contained a version that the client never saw, that version
//! would be lost.
//!
//! A write can have a second name, the request id that the client gave it. If the client sends the write
//! twice, two nodes may each store it under a dot of their own. A later write that replaced one of the two
//! has replaced the write, so the other version must be removed too. Therefore a context also contains the
//! request ids of recent writes.
//!
//! Invariants of a [`Context`]:
//! 1. A single dot is at least two above its actor's counter in the vector. Otherwise it would be part of the
//!    vector.
//! 2. No counter is 0, because the dots of an actor begin at 1.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::types::ids::{ActorEpoch, Incarnation, NodeId, RequestId};
use crate::types::time::WallMs;

/// The source of a series of dots: one node, in one incarnation of its data directory, for one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Actor {
    /// The node that gives out the dots.
    pub node: NodeId,
    /// The incarnation of the node's data directory. A new one begins when data may have been lost.
    pub incarnation: Incarnation,
    /// The number of the series, which is unique within the node and its incarnation.
    pub epoch: ActorEpoch,
}

/// The name of one write. No two writes ever have the same dot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    /// The source of the dot.
    pub actor: Actor,
    /// The position in the actor's series, beginning at 1.
    pub counter: u64,
}

/// A set of dots: the versions that a client has seen, or that a write has replaced.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Context {
    vector: BTreeMap<Actor, u64>,
    dots: BTreeSet<Dot>,
    /// Request ids of writes in the set, with the time of each write. Only recent ones are needed; the others
    /// are removed.
    requests: BTreeMap<RequestId, WallMs>,
}

impl Context {
    /// The empty set.
    pub fn new() -> Context {
        Context::default()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.vector.is_empty() && self.dots.is_empty() && self.requests.is_empty()
    }

    /// For each actor, the counter up to which the set contains all of its dots.
    pub fn vector(&self) -> &BTreeMap<Actor, u64> {
        &self.vector
    }

    /// The single dots that the vector does not cover.
    pub fn dots(&self) -> &BTreeSet<Dot> {
        &self.dots
    }

    /// Whether the set contains this dot.
    pub fn covers(&self, dot: &Dot) -> bool {
        self.vector.get(&dot.actor).is_some_and(|top| dot.counter <= *top) || self.dots.contains(dot)
    }

    /// The greatest counter of `actor` in the set, or 0 if the set has no dot of it.
    pub fn top(&self, actor: &Actor) -> u64 {
        let in_vector = self.vector.get(actor).copied().unwrap_or(0);
        let beyond = self.dots.iter().filter(|d| d.actor == *actor).map(|d| d.counter).max();
        in_vector.max(beyond.unwrap_or(0))
    }

    /// Adds one dot.
    pub fn insert(&mut self, dot: Dot) {
        if !self.covers(&dot) {
            self.dots.insert(dot);
            self.compact();
            // Every dot must be added. If one were lost, a version that was replaced would come back. (A
            // damaged message may carry a dot with the counter 0. Such a dot names nothing and is left out.)
            assert!(dot.counter == 0 || self.covers(&dot), "the context lacks the dot that was just added");
        }
    }

    /// Whether the set contains the write with this request id.
    pub fn has_request(&self, request: RequestId) -> bool {
        self.requests.contains_key(&request)
    }

    /// The request ids in the set, with the time of each write.
    pub fn requests(&self) -> &BTreeMap<RequestId, WallMs> {
        &self.requests
    }

    /// Adds the request id of a write that was made at time `at`.
    pub fn insert_request(&mut self, request: RequestId, at: WallMs) {
        let known = self.requests.entry(request).or_insert(at);
        *known = at.max(*known);
    }

    /// Removes one request id.
    pub fn forget_request(&mut self, request: RequestId) {
        self.requests.remove(&request);
    }

    /// Removes the request ids of writes before `since`. Of the other request ids, only the latest `most`
    /// stay.
    pub fn keep_late_requests(&mut self, since: WallMs, most: usize) {
        self.requests.retain(|_, at| *at >= since);
        if self.requests.len() > most {
            let mut latest: Vec<_> = self.requests.iter().map(|(id, at)| (*at, *id)).collect();
            latest.sort_unstable_by(|a, b| b.cmp(a));
            self.requests = latest.into_iter().take(most).map(|(at, id)| (id, at)).collect();
        }
    }

    /// Adds everything that `other` contains.
    pub fn join(&mut self, other: &Context) {
        for (actor, top) in &other.vector {
            let mine = self.vector.entry(*actor).or_insert(0);
            *mine = (*mine).max(*top);
        }
        self.dots.extend(other.dots.iter().copied());
        self.compact();
        other.requests.iter().for_each(|(id, at)| self.insert_request(*id, *at));
    }

    /// Whether this context keeps both invariants of a [`Context`]. A client can send one that breaks them.
    pub fn is_canonical(&self) -> bool {
        self.vector.values().all(|top| *top > 0)
            && self.dots.iter().all(|d| {
                // A vector from a hostile client may contain the greatest number, so a plain addition could
                // overflow.
                d.counter > self.vector.get(&d.actor).copied().unwrap_or(0).saturating_add(1)
            })
    }

    /// Restores the invariant that each single dot is at least two above the counter of its actor. Single
    /// dots that the vector covers are removed, and a dot directly above the vector extends it. The dots are
    /// visited in the order of their counters, so one pass is enough.
    fn compact(&mut self) {
        let vector = &mut self.vector;
        self.dots.retain(|dot| {
            let top = vector.get(&dot.actor).copied().unwrap_or(0);
            let next = top.saturating_add(1);
            if dot.counter == next {
                vector.insert(dot.actor, dot.counter);
            }
            dot.counter > next
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn dot(node: u64, counter: u64) -> Dot {
        let actor = Actor { node: NodeId(node), incarnation: Incarnation(1), epoch: ActorEpoch(1) };
        Dot { actor, counter }
    }

    #[test]
    fn a_context_contains_only_the_dots_that_were_added() {
        let mut c = Context::new();
        c.insert(dot(1, 2));
        assert!(c.covers(&dot(1, 2)) && !c.covers(&dot(1, 1)), "a later dot does not cover an earlier");
        c.insert(dot(1, 1));
        assert!(c.covers(&dot(1, 1)));
        assert!(c.dots.is_empty(), "the vector covers dots without a gap");
        assert_eq!(c.top(&dot(1, 1).actor), 2);
    }

    /// A hostile client may send the greatest counters.
    #[test]
    fn the_greatest_counter_overflows_nothing() {
        let mut c = Context { vector: [(dot(1, 1).actor, u64::MAX)].into(), ..Context::new() };
        assert!(c.is_canonical());
        c.insert(dot(1, 7));
        assert!(c.dots.is_empty(), "the vector already covers every dot of the actor");
        let broken = Context { dots: [dot(1, u64::MAX)].into(), ..c.clone() };
        assert!(!broken.is_canonical(), "the vector covers the single dot");
        c.join(&broken);
        assert!(c.is_canonical());
        assert_eq!(c.top(&dot(1, 1).actor), u64::MAX);
        let mut sparse = Context::new();
        sparse.insert(dot(2, u64::MAX));
        assert!(sparse.is_canonical() && !sparse.covers(&dot(2, u64::MAX - 1)));
    }

    /// A counter of 0 is invalid, both in the vector and in a single dot.
    #[test]
    fn a_counter_of_0_is_not_canonical() {
        assert!(!Context { vector: [(dot(1, 1).actor, 0)].into(), ..Context::new() }.is_canonical());
        assert!(!Context { dots: [dot(1, 0)].into(), ..Context::new() }.is_canonical());
        assert!(!Context { dots: [dot(1, 1)].into(), ..Context::new() }.is_canonical());
        assert!(Context { dots: [dot(1, 2)].into(), ..Context::new() }.is_canonical());
    }

    #[test]
    fn the_latest_request_ids_are_kept() {
        let mut c = Context::new();
        for n in 0..10u64 {
            c.insert_request(RequestId(n.into()), WallMs(100 - n));
        }
        c.insert_request(RequestId(9), WallMs(50));
        assert!(!c.is_empty() && c.requests()[&RequestId(9)] == WallMs(91), "a time never goes back");
        c.keep_late_requests(WallMs(93), 4);
        assert_eq!(c.requests().keys().map(|id| id.0).collect::<Vec<_>>(), [0, 1, 2, 3]);
        c.forget_request(RequestId(0));
        assert!(!c.has_request(RequestId(0)) && c.has_request(RequestId(3)));
    }

    fn any_dots() -> impl Strategy<Value = Vec<Dot>> {
        proptest::collection::vec((1u64..4, 1u64..8).prop_map(|(n, c)| dot(n, c)), 0..20)
    }

    proptest! {
        /// Compares a context with a plain set of dots.
        #[test]
        fn join_and_insert_behave_like_those_of_a_set(left in any_dots(), right in any_dots()) {
            let mut a = Context::new();
            let mut b = Context::new();
            left.iter().for_each(|d| a.insert(*d));
            right.iter().for_each(|d| b.insert(*d));
            a.join(&b);
            prop_assert!(a.is_canonical());
            let all: BTreeSet<Dot> = left.iter().chain(&right).copied().collect();
            for n in 1..4 {
                for c in 1..9 {
                    prop_assert_eq!(a.covers(&dot(n, c)), all.contains(&dot(n, c)));
                }
            }
        }
    }
}
