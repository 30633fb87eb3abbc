//! Decides how the first *stretch* of a lost range in one tree is healed from the other home replicas. The driver repeats this with
//! the rest of the range, so it holds only one page of each replica.
//!
//! Rules, each with a script in `scripts/range_*.txt`:
//! 1. Every other home replica is asked for a page (`replica::salvage`), and must answer. A single one may be the only other
//!    replica that has an acknowledged version.
//! 2. The stretch ends where the shortest page ends. Beyond that, a missing key would be taken for a deleted one.
//! 3. A partial page is an answer. The stretch is restored from the merge of all pages if at least one of them is complete.
//! 4. Otherwise the stretch stays lost. "Not found" would hide that data is gone.

use std::collections::BTreeSet;

use crate::machine::Machine;
use crate::storage::span::Span;
use crate::types::ids::NodeId;
use crate::types::time::Mono;

/// What can happen while a stretch is healed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    Start,
    Page {
        node: NodeId,
        covered: Span,
        is_partial: bool,
    },
    /// The node was silent, has refused, or has sent a page that can't be decoded.
    Failed(NodeId),
}

/// Each effect but `Ask` ends the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Ask this node for the first page of the range.
    Ask(NodeId),
    /// Give each lost key of this stretch the merge of all pages, or delete it if they have none.
    Restore(Span),
    /// Try again later.
    WaitFor(BTreeSet<NodeId>),
    /// No replica is complete in this stretch. The keys behind it may still be healed.
    NoCopy(Span),
}

/// The state machine for one stretch.
#[derive(Debug, Clone)]
pub struct RangeHeal {
    /// What all pages so far cover.
    stretch: Span,
    open: BTreeSet<NodeId>,
    failed: BTreeSet<NodeId>,
    has_complete: bool,
}

impl RangeHeal {
    /// `range` must not be empty. `others` are the other home replicas of its tree.
    pub fn new(range: Span, others: BTreeSet<NodeId>) -> RangeHeal {
        RangeHeal { stretch: range, open: others, failed: BTreeSet::new(), has_complete: false }
    }
}

impl Machine for RangeHeal {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, _: Mono, event: Event, effects: &mut Vec<Effect>) {
        if let Event::Page { node, .. } | Event::Failed(node) = &event
            && !self.open.remove(node)
        {
            return;
        }
        match event {
            Event::Start => effects.extend(self.open.iter().copied().map(Effect::Ask)),
            Event::Page { covered, is_partial, .. } if covered.contains(&self.stretch.from) => {
                self.stretch.to = covered.to.min(self.stretch.to.clone());
                self.has_complete |= !is_partial;
            }
            Event::Page { node, .. } | Event::Failed(node) => _ = self.failed.insert(node),
        }
        if self.open.is_empty() {
            effects.push(match (self.failed.is_empty(), self.has_complete) {
                (false, _) => Effect::WaitFor(self.failed.clone()),
                (true, true) => Effect::Restore(self.stretch.clone()),
                (true, false) => Effect::NoCopy(self.stretch.clone()),
            });
        }
    }

    fn check_invariants(&self) {
        assert!(self.stretch.from < self.stretch.to, "the same page would be asked for again and again");
        assert!(self.open.is_disjoint(&self.failed), "a node could answer twice");
    }
}
