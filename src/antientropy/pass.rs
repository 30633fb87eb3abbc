//! Decides in which order a node compares its Merkle trees with those of a peer, and when it gives up.
//!
//! The trees are compared in groups. One message compares the roots of a whole group, and then there is one
//! exchange for each tree that differs, one after the other. So a node's share of the work is bounded.
//!
//! Rules, each with a script in `scripts/pass_*.txt`:
//! 1. A tree with equal roots is done. If one side has damaged records in it, the roots prove nothing, and
//!    the tree is compared again later.
//! 2. A tree that is being exchanged with another peer is left for later: one exchange of a tree at a time,
//!    or both peers would send the same records. The node waits and tries again, often at first, then less
//!    often. After half a minute it exchanges the tree nevertheless.
//! 3. An exchange that fails does not stop the others. But if the peer can't be reached at all, the pass
//!    ends. It also ends if the peer has left more than [`LATE_MOST`] exchanges of a group without an answer.
//! 4. After each group, the exchanged trees are checked once more by their roots.
//! 5. What is not done is returned, and a later pass finds it again by its root.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::shared::SharedTree;
use crate::machine::Machine;
use crate::types::ids::TreeId;
use crate::types::time::Mono;

/// How long a node waits for trees that are being exchanged with other peers: first 40 short pauses (2
/// seconds in total), then 56 longer ones (28 seconds), because a tree may be large.
const TAKEN_PAUSES: [(usize, Duration); 2] =
    [(40, Duration::from_millis(50)), (56, Duration::from_millis(500))];

/// How many exchanges in a group of trees the peer may leave without an answer. After more, the node gives
/// up.
const LATE_MOST: u32 = 2;

/// The result of comparing the roots of two trees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Root {
    /// The roots are equal.
    Equal,
    /// The roots are equal, but one replica has damaged records. Roots don't cover these, so the trees may
    /// still differ.
    EqualButDamaged,
    /// The roots differ.
    Differs,
    /// The peer can't compare its tree now, because the tree is being rebuilt.
    NotReady,
}

/// The result of an exchange of one tree with a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exchanged {
    /// The trees are equal, except for newer writes.
    Whole,
    /// Some differences are left for the next exchange.
    Partly,
    /// The exchange did not begin, because the tree is being exchanged with another peer.
    Taken,
    /// The peer did not answer in time.
    Late,
    /// The exchange failed for another reason.
    Failed,
    /// The peer can't be reached.
    Unreachable,
}

/// What can happen while a node compares a group of trees with a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Begins to compare the trees.
    Start,
    /// The roots of these trees were compared. A tree that this node can't compare now is not among them.
    Roots(Vec<(TreeId, Root)>),
    /// The exchange has ended.
    Exchanged(Exchanged),
    /// The roots of the exchanged trees were compared once more.
    Checked,
    /// The pause that the effect `Rest` asked for is over.
    Rested,
    /// The peer did not answer a request about roots.
    Failed,
}

/// What the machine asks its driver to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Compare the roots of these trees with those of the peer.
    CompareRoots(Vec<SharedTree>),
    /// Note that this tree was compared and is equal to that of the peer.
    Equal(SharedTree),
    /// Note that this tree was compared, but has damaged records. They must be healed before the trees can
    /// count as equal.
    Damaged(SharedTree),
    /// Repair the differences of this tree by an exchange with the peer.
    Exchange {
        /// The tree to exchange.
        tree: SharedTree,
        /// Whether to exchange the tree even if it is being exchanged with another peer, because this node
        /// has waited long enough.
        at_once: bool,
    },
    /// Check the trees that were exchanged, by comparing their roots once more.
    Check {
        /// The number of trees that could not be compared.
        unready: usize,
    },
    /// Wait for this time, then send the event `Rested`.
    Rest(Duration),
    /// The work on this group of trees has ended.
    Finish {
        /// The trees that are not equal yet, and must be compared again.
        left: Vec<SharedTree>,
        /// Whether the pass must end, because the peer does not answer.
        gives_up: bool,
    },
}

/// The state machine for one group of trees.
#[derive(Debug, Clone)]
pub struct Pass {
    /// The trees of this turn that are not equal yet.
    left: BTreeMap<TreeId, SharedTree>,
    /// Trees that are being exchanged with other peers. They are compared in the next turn.
    taken: BTreeMap<TreeId, SharedTree>,
    /// The trees of earlier turns that are not equal yet.
    undone: BTreeMap<TreeId, SharedTree>,
    pauses: VecDeque<Duration>,
    /// The results of this turn's root comparisons that the machine has not handled yet.
    compared: VecDeque<(TreeId, Root)>,
    exchanging: Option<TreeId>,
    unready: usize,
    late: u32,
}

impl Pass {
    /// Prepares to compare a group of trees.
    pub fn new(trees: impl IntoIterator<Item = SharedTree>) -> Pass {
        let pauses = TAKEN_PAUSES.into_iter().flat_map(|(times, pause)| std::iter::repeat_n(pause, times));
        Pass {
            left: trees.into_iter().map(|tree| (tree.tree, tree)).collect(),
            taken: BTreeMap::new(),
            undone: BTreeMap::new(),
            pauses: pauses.collect(),
            compared: VecDeque::new(),
            exchanging: None,
            unready: 0,
            late: 0,
        }
    }

    fn begin_turn(&mut self, effects: &mut Vec<Effect>) {
        self.late = 0;
        effects.push(Effect::CompareRoots(self.left.values().copied().collect()));
    }

    fn finish(&mut self, gives_up: bool, effects: &mut Vec<Effect>) {
        let mut left = std::mem::take(&mut self.undone);
        left.append(&mut self.left);
        left.append(&mut self.taken);
        effects.push(Effect::Finish { left: left.into_values().collect(), gives_up });
    }

    /// Notes that a tree was compared. If the tree is not equal to the peer's yet, it stays on the list.
    fn note_compared(&mut self, tree: SharedTree, is_done: bool) {
        match is_done {
            true => drop(self.left.remove(&tree.tree)),
            false => drop(self.left.insert(tree.tree, SharedTree { is_counted: true, ..tree })),
        }
    }

    /// Goes through the compared roots up to the next tree that differs.
    fn go_on(&mut self, effects: &mut Vec<Effect>) {
        while let Some((id, root)) = self.compared.pop_front() {
            let Some(tree) = self.left.get(&id).copied() else { continue };
            match root {
                Root::Equal => {
                    effects.push(Effect::Equal(tree));
                    self.note_compared(tree, true);
                }
                Root::EqualButDamaged => {
                    effects.push(Effect::Damaged(tree));
                    self.note_compared(tree, false);
                }
                Root::Differs => {
                    self.exchanging = Some(id);
                    effects.push(Effect::Exchange { tree, at_once: self.pauses.is_empty() });
                    return;
                }
                Root::NotReady => self.unready += 1,
            }
        }
        effects.push(Effect::Check { unready: self.unready });
    }

    fn end_turn(&mut self, effects: &mut Vec<Effect>) {
        self.undone.append(&mut self.left);
        std::mem::swap(&mut self.left, &mut self.taken);
        match self.pauses.pop_front() {
            Some(pause) if !self.left.is_empty() => effects.push(Effect::Rest(pause)),
            _ => self.finish(false, effects),
        }
    }

    fn exchanged(&mut self, exchanged: Exchanged, effects: &mut Vec<Effect>) {
        let id = self.exchanging.take().expect("an exchange ends after it has begun");
        let tree = self.left[&id];
        match exchanged {
            Exchanged::Whole => self.note_compared(tree, true),
            Exchanged::Partly => self.note_compared(tree, false),
            Exchanged::Taken => {
                self.taken.extend(self.left.remove_entry(&id));
            }
            Exchanged::Late if self.late == LATE_MOST => return self.finish(true, effects),
            Exchanged::Late => self.late += 1,
            Exchanged::Failed => {}
            Exchanged::Unreachable => return self.finish(true, effects),
        }
        self.go_on(effects);
    }
}

impl Machine for Pass {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, _: Mono, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Start | Event::Rested => self.begin_turn(effects),
            Event::Roots(roots) => {
                assert!(
                    roots.len() <= self.left.len(),
                    "more trees were compared than the pass has asked for"
                );
                self.unready = self.left.len() - roots.len();
                self.compared = roots.into();
                self.go_on(effects);
            }
            Event::Exchanged(exchanged) => self.exchanged(exchanged, effects),
            Event::Checked => self.end_turn(effects),
            Event::Failed => self.finish(true, effects),
        }
    }

    fn check_invariants(&self) {
        let is_once = |id: &TreeId| {
            let lists = [&self.left, &self.taken, &self.undone];
            lists.iter().filter(|list| list.contains_key(id)).count() <= 1
        };
        assert!(self.late <= LATE_MOST, "the pass goes on with a peer that does not answer");
        assert!(self.left.keys().chain(self.taken.keys()).all(is_once), "a tree is on one list");
        assert!(
            self.exchanging.is_none_or(|id| self.left.contains_key(&id)),
            "the pass has forgotten the tree that is being exchanged"
        );
    }
}
