//! Decides which trees a node receives at a time, and from which other nodes (the *sources*).
//!
//! Rules, each with a script in `scripts/transfer_*.txt`:
//! 1. At most [`TRANSFERS`] trees are received at a time, and at most [`TRANSFERS_OF_SOURCE`] of them from the same
//!    source. The source with the fewest transfers is preferred.
//! 2. A tree is received from one source, page after page. Each page begins after the last key of the one before,
//!    also after a restart.
//! 3. If the source fails or is not reachable any more, another one continues after the last key.
//! 4. When the source has no more records, the tree is compared with all sources.
//! 5. If no source can give pages of a tree, the tree is compared as it is. When there is a source again, the tree
//!    is held back from comparisons, and the transfer continues. A source that has refused a tree is asked again
//!    after [`TRANSFER_AGAIN`], or when it was away in the meantime.
//! 6. The list of wanted trees may change at any time. A transfer that is still wanted goes on where it is.
//!
//! Invariants: a tree has at most one peer request in progress. A tree is not compared while it is received.

use std::collections::{BTreeMap, BTreeSet};

use super::position::Position;
use crate::machine::Machine;
use crate::types::ids::{NodeId, TreeId};
use crate::types::limits::{TRANSFER_AGAIN, TRANSFERS, TRANSFERS_OF_SOURCE};
use crate::types::time::Mono;

/// A tree whose records this node needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    /// The tree.
    pub tree: TreeId,
    /// The other nodes that have its records.
    pub sources: Vec<NodeId>,
    /// How far the transfer was when its position was last stored.
    pub position: Position,
}

/// The result of asking a source for a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The page is stored, with all records up to this key. The flag says whether the source has more.
    Stored(Vec<u8>, bool),
    /// The source did not answer or has refused, or the page could not be stored.
    Failed,
}

impl Outcome {
    /// Whether a page was stored.
    pub fn is_stored(&self) -> bool {
        matches!(self, Outcome::Stored(..))
    }
}

/// What can happen to the transfers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// These are the trees that are wanted from now on.
    Wanted(Vec<Wanted>),
    /// These nodes can be reached from now on.
    Reachable(BTreeSet<NodeId>),
    /// The result of the last peer request about this tree.
    Asked(TreeId, Outcome),
    /// The time that the effect `Arm` asked for has come.
    Wake,
}

/// What the machine asks its driver to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Ask a source for the records of a tree after this key, and store them.
    Ask(TreeId, NodeId, Vec<u8>),
    /// From now on the tree may be compared with all other replicas.
    Compare(TreeId),
    /// From now on the tree must not be compared, because it is received again. A wanted tree is held back from
    /// the beginning.
    HoldBack(TreeId),
    /// Send [`Event::Wake`] at this time. It replaces an earlier `Arm`.
    Arm(Mono),
}

/// A transfer that is not complete.
#[derive(Debug, Clone)]
struct Transfer {
    sources: Vec<NodeId>,
    /// The last key that was received.
    last: Vec<u8>,
    /// The sources that have failed, and when they may be asked again.
    failed: BTreeMap<NodeId, Mono>,
}

/// The state machine of all transfers to a node.
#[derive(Debug, Clone, Default)]
pub struct Transfers {
    reachable: BTreeSet<NodeId>,
    all: BTreeMap<TreeId, Transfer>,
    /// The peer requests in progress. The trees of some may not be wanted any more.
    asked: BTreeMap<TreeId, NodeId>,
    /// The trees that wait for their turn. Each has a source that could be asked.
    waiting: BTreeSet<TreeId>,
    /// The trees without any source that could be asked. They may be compared.
    stuck: BTreeSet<TreeId>,
    wake: Option<Mono>,
}

impl Transfers {
    fn can_ask(&self, now: Mono, transfer: &Transfer, source: NodeId) -> bool {
        let is_over = |again: &Mono| now >= *again;
        transfer.sources.contains(&source)
            && self.reachable.contains(&source)
            && transfer.failed.get(&source).is_none_or(is_over)
    }

    /// The number of trees that are received from a source.
    fn load(&self, source: NodeId) -> usize {
        self.asked.values().filter(|asked| **asked == source).count()
    }

    /// Decides whether a tree waits for its turn, or can't be received now.
    fn sort_in(&mut self, now: Mono, tree: TreeId, effects: &mut Vec<Effect>) {
        let Some(transfer) = self.all.get(&tree).filter(|_| !self.asked.contains_key(&tree)) else { return };
        if transfer.sources.iter().any(|source| self.can_ask(now, transfer, *source)) {
            if self.stuck.remove(&tree) {
                effects.push(Effect::HoldBack(tree));
            }
            self.waiting.insert(tree);
            return;
        }
        let again = transfer.failed.values().filter(|again| **again > now).min().copied();
        self.waiting.remove(&tree);
        if self.stuck.insert(tree) {
            effects.push(Effect::Compare(tree));
        }
        if let Some(again) = again.filter(|again| self.wake.is_none_or(|wake| *again < wake)) {
            self.wake = Some(again);
            effects.push(Effect::Arm(again));
        }
    }

    fn sort_in_all(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let trees: Vec<TreeId> = self.all.keys().copied().collect();
        trees.into_iter().for_each(|tree| self.sort_in(now, tree, effects));
    }

    /// The next tree that can be received, and its source.
    fn next(&self, now: Mono) -> Option<(TreeId, NodeId)> {
        let loads: BTreeMap<NodeId, usize> =
            self.reachable.iter().map(|source| (*source, self.load(*source))).collect();
        let load = |source: &NodeId| loads.get(source).copied().unwrap_or(TRANSFERS_OF_SOURCE);
        if loads.values().all(|load| *load >= TRANSFERS_OF_SOURCE) {
            return None;
        }
        self.waiting.iter().find_map(|tree| {
            let transfer = &self.all[tree];
            let can_ask = |source: &&NodeId| self.can_ask(now, transfer, **source);
            let free = transfer.sources.iter().filter(|source| load(source) < TRANSFERS_OF_SOURCE);
            free.filter(can_ask).min_by_key(|source| load(source)).map(|source| (*tree, *source))
        })
    }

    fn ask(&mut self, tree: TreeId, source: NodeId, effects: &mut Vec<Effect>) {
        self.asked.insert(tree, source);
        effects.push(Effect::Ask(tree, source, self.all[&tree].last.clone()));
    }

    fn begin(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        while self.asked.len() < TRANSFERS
            && let Some((tree, source)) = self.next(now)
        {
            self.waiting.remove(&tree);
            self.ask(tree, source, effects);
        }
    }

    fn wanted(&mut self, now: Mono, wanted: Vec<Wanted>, effects: &mut Vec<Effect>) {
        let mut before = std::mem::take(&mut self.all);
        for Wanted { tree, sources, position } in wanted {
            match (before.remove(&tree), position) {
                (Some(transfer), _) => drop(self.all.insert(tree, Transfer { sources, ..transfer })),
                (None, Position::End) => effects.push(Effect::Compare(tree)),
                (None, Position::After(last)) => {
                    self.all.insert(tree, Transfer { sources, last, failed: BTreeMap::new() });
                }
            }
        }
        self.waiting.retain(|tree| self.all.contains_key(tree));
        self.stuck.retain(|tree| self.all.contains_key(tree));
        self.sort_in_all(now, effects);
    }

    fn reachable(&mut self, now: Mono, reachable: BTreeSet<NodeId>, effects: &mut Vec<Effect>) {
        let is_back = |source: &NodeId| reachable.contains(source) && !self.reachable.contains(source);
        for transfer in self.all.values_mut() {
            transfer.failed.retain(|source, _| !is_back(source));
        }
        self.reachable = reachable;
        self.sort_in_all(now, effects);
    }

    fn answered(&mut self, now: Mono, tree: TreeId, outcome: Outcome, effects: &mut Vec<Effect>) {
        let Some(source) = self.asked.remove(&tree) else { return };
        match outcome {
            Outcome::Stored(last, more) => {
                let Some(transfer) = self.all.get_mut(&tree) else { return };
                transfer.last = last;
                if !more {
                    self.all.remove(&tree);
                    effects.push(Effect::Compare(tree));
                } else if self.can_ask(now, &self.all[&tree], source) {
                    self.ask(tree, source, effects);
                }
            }
            Outcome::Failed => {
                if let Some(transfer) = self.all.get_mut(&tree) {
                    transfer.failed.insert(source, now + TRANSFER_AGAIN);
                }
            }
        }
        self.sort_in(now, tree, effects);
    }
}

impl Machine for Transfers {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Wanted(wanted) => self.wanted(now, wanted, effects),
            Event::Reachable(reachable) => self.reachable(now, reachable, effects),
            Event::Asked(tree, outcome) => self.answered(now, tree, outcome, effects),
            Event::Wake => {
                self.wake = None;
                self.sort_in_all(now, effects);
            }
        }
        self.begin(now, effects);
    }

    fn check_invariants(&self) {
        assert!(self.asked.len() <= TRANSFERS, "too many transfers");
        assert!(self.asked.values().all(|source| self.load(*source) <= TRANSFERS_OF_SOURCE));
        for tree in self.all.keys() {
            let places =
                [self.asked.contains_key(tree), self.waiting.contains(tree), self.stuck.contains(tree)];
            assert_eq!(places.iter().filter(|is_there| **is_there).count(), 1, "{tree:?}: {places:?}");
        }
        assert!(self.waiting.iter().chain(&self.stuck).all(|tree| self.all.contains_key(tree)));
    }
}
