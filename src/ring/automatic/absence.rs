//! Counts for how long one node has missed another. Each member does that, and `dead.rs` needs the word of all of them.
//!
//! The time counts only while a single node is missing. Otherwise, when a long network partition ends, the node that reconnects last
//! would look as if it had been dead all along. Nothing is stored, so a restart begins at zero.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::canary::{self, Canary};
use crate::types::ids::NodeId;
use crate::types::time::Mono;

/// How often [`Absences::look`] must be called.
pub const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A node counts as strained for this long after it has refused or slowed requests.
const STRAIN_FADES: Duration = Duration::from_secs(60);

pub(super) fn between(earlier: Mono, now: Mono) -> Duration {
    Duration::from_micros(now.micros_since(earlier))
}

/// How a node has gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gone {
    Silently,
    /// It was stopped on purpose.
    WithGoodbye,
}

/// What a member says about the only node that it misses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Testimony {
    pub missing: NodeId,
    pub lasts: Duration,
    pub gone: Gone,
    /// Whether the member that testifies is short of capacity.
    pub is_strained: bool,
}

/// The members with which this node has no contact of any kind.
#[derive(Debug, Clone, Default)]
pub struct Absences {
    missing: BTreeMap<NodeId, (Gone, Duration)>,
    looked: Mono,
    strained_until: Mono,
}

impl Absences {
    /// `is_strained` says that this node has refused load since the last call, slows writes, or has a full disk.
    pub fn look(&mut self, now: Mono, missing: &BTreeMap<NodeId, Gone>, is_strained: bool) {
        let counts = missing.len() == 1 && self.missing.len() == 1;
        // A process that stood still has not watched meanwhile.
        let watched = if counts { between(self.looked, now).min(2 * LOOK_EVERY) } else { Duration::ZERO };
        let lasts = |node| self.missing.get(node).map_or(Duration::ZERO, |(_, lasts)| *lasts + watched);
        let next = missing.iter().map(|(node, gone)| (*node, (*gone, lasts(node)))).collect();
        if !(canary::is_on(Canary::ContactIgnored) && missing.is_empty()) {
            self.missing = next;
        }
        self.looked = now;
        if is_strained {
            self.strained_until = now + STRAIN_FADES;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.missing.is_empty()
    }

    /// `None` unless exactly one node is missing.
    pub fn testimony(&self) -> Option<Testimony> {
        let (missing, (gone, lasts)) = self.missing.first_key_value().filter(|_| self.missing.len() == 1)?;
        let is_strained = self.looked < self.strained_until;
        Some(Testimony { missing: *missing, lasts: *lasts, gone: *gone, is_strained })
    }
}
