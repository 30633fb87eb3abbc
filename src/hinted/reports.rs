//! Finds out up to which moment the hints of all fallbacks are delivered: rule 7 of `src/tombstone/mod.rs`.
//!
//! The hint of a fallback may be the *only copy* of a sloppy write, so it is delivered however old it is. A tombstone that covers it
//! must still be there by then. Any member can be a fallback, so each node asks all members for a [`Report`], again and again.
//!
//! Reports have the numbers of hints, and no times. So no wrong wall clock, and no machine that was suspended, can make one untrue.
//!
//! Invariants:
//! 1. A hint is *gone* when it was deleted longer ago than a message lives. Until then a read or a delivery may still carry its record.
//! 2. Each only copy that any member had at [`Reports::all_gone`] is gone. That moment never goes back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::kept::OnlyCopies;
use crate::types::ids::{MapVersion, NodeId};
use crate::types::time::Mono;

/// The members of one version of the cluster map.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Members {
    pub map: MapVersion,
    pub nodes: BTreeSet<NodeId>,
}

/// What a member says about its only copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Report {
    /// The version of the member's cluster map.
    pub map: MapVersion,
    /// None of its only copies has a greater number.
    pub newest: u64,
    /// All with smaller numbers are gone.
    pub gone_below: u64,
}

impl Report {
    /// Whether purges may still have to wait for this member. That is also so for a while after it has started.
    pub fn holds_up_purges(&self) -> bool {
        self.gone_below <= self.newest
    }
}

/// Makes the reports of one process.
///
/// It begins by waiting for as long as a message lives, because it does not know what the process before it has sent. It begins again
/// when the members change, because a request of this node may still carry a record that it has read from a former member.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Reporter {
    members: BTreeSet<NodeId>,
    gone_below: u64,
    /// Since when the only copies below this number are deleted.
    deleted: Option<(Mono, u64)>,
}

impl Reporter {
    /// `message_life` is how long a message can be on its way.
    pub fn report(
        &mut self,
        now: Mono,
        message_life: Duration,
        members: &Members,
        held: OnlyCopies,
    ) -> Report {
        if self.members != members.nodes {
            *self = Reporter { members: members.nodes.clone(), ..Reporter::default() };
        }
        if let Some((_, below)) = self.deleted.take_if(|(since, _)| *since + message_life < now) {
            self.gone_below = below;
        }
        if self.deleted.is_none() && held.deleted_below > self.gone_below {
            self.deleted = Some((now, held.deleted_below));
        }
        Report { map: members.map, newest: held.newest, gone_below: self.gone_below }
    }
}

/// What is known about one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Known {
    /// All only copies that it had at this moment are gone.
    gone: Mono,
    /// A later moment, and its newest number then. With this, `gone` advances even if the member is never without an only copy.
    awaited: Option<(Mono, u64)>,
}

impl Known {
    fn hear(&mut self, asked_at: Mono, report: Report) {
        // After a restart the member may use smaller numbers, which might never reach the awaited one.
        self.awaited.take_if(|(_, newest)| *newest > report.newest);
        for moment in [self.awaited.take(), Some((asked_at, report.newest))].into_iter().flatten() {
            let (at, newest) = moment;
            if newest < report.gone_below {
                self.gone = at;
            } else {
                self.awaited.get_or_insert(moment);
            }
        }
    }
}

/// Collects the reports of all members. Times are those of this node's monotonic clock.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Reports {
    map: Option<MapVersion>,
    members: BTreeMap<NodeId, Known>,
    all_gone: Mono,
}

impl Reports {
    /// Must be called before the members are asked.
    pub fn follow(&mut self, members: &Members) {
        self.map = Some(members.map);
        if !self.members.keys().eq(&members.nodes) {
            self.members = members.nodes.iter().map(|node| (*node, Known::default())).collect();
        }
    }

    /// Takes the answer to a question that was sent at `asked_at`.
    pub fn hear(&mut self, node: NodeId, asked_at: Mono, report: Report) {
        let Some(known) = self.members.get_mut(&node) else { return };
        // One of the two nodes may not know of a member that has joined or left.
        if Some(report.map) != self.map {
            return;
        }
        known.hear(asked_at, report);
        let of_all = self.members.values().map(|known| known.gone).min();
        self.all_gone = self.all_gone.max(of_all.unwrap_or_default());
    }

    /// See invariant 2.
    pub fn all_gone(&self) -> Mono {
        self.all_gone
    }
}
