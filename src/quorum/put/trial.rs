//! Decides whether the first stamp of an `lww` put may stay.
//!
//! A put needs a stamp above those of all writes that were finished before it began. The classic way is to ask a majority
//! for its newest stamp first (Attiya, Bar-Noy and Dolev 1995; Lynch and Shvartsman 1997). That costs a round trip for
//! each put, although the stamp of the coordinator's clock is nearly always high enough. So the coordinator just sends its
//! version, and the stamp is *on trial* until a majority has answered:
//!
//! - If a majority has stored the version, no finished write has a greater stamp. The stamp stays.
//! - Otherwise the version gets a new stamp above all that the answers name. That one is final.
//!
//! A version that a get has returned must not get a new stamp, or clients would see the write twice. A get returns only what
//! at least half of the replicas have stored (`read.rs`, rules 5 and 13). The coordinator shows its own copy to no get of a
//! majority during the trial. So with three replicas, one that has not stored the version proves that no get has returned it.
//! The put still waits a moment for the third replica, because its answer may save the second round.
//!
//! With more replicas, the answers of a majority may not prove that. Then the put must wait for the other answers. To avoid
//! this, its coordinator takes the classic way ([`Plan::should_learn_stamp`]).
//!
//! While the owners change, both lists must answer, and the old owners decide. Until they retire, each write and each get
//! needs a quorum of them.
//!
//! `tests/rooms/model/register.rs` tries every order of messages.

use super::plan::Plan;
use crate::quorum::tally::{Tally, Verdict};
use crate::types::ids::NodeId;
use crate::version::hlc::Stamp;

/// What the answers so far say about a stamp on trial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ruling {
    /// More answers are needed.
    Open,
    /// Too few replicas have stored the version, but one that has not answered yet may still do so.
    Hopeful,
    /// The stamp stays.
    Keep,
    /// The version needs a new stamp.
    Replace {
        /// The new stamp must be greater than this one.
        above: Stamp,
        /// Whether it is sure that no get has returned the version.
        is_unread: bool,
    },
}

/// What the replicas have said about a stamp on trial.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Trial {
    /// The replicas that hold a greater stamp, and have not stored the version.
    superseded_by: Vec<NodeId>,
    /// The replicas that have stored the version under an older cluster map. They may have replaced it since.
    stored_earlier: Vec<NodeId>,
    /// The nodes that were new owners in an earlier round. They may have stored the version before they had all finished
    /// writes.
    were_new: Vec<NodeId>,
    greatest: Stamp,
}

impl Trial {
    /// Notes that a replica holds a greater stamp.
    pub fn superseded(&mut self, by: NodeId, stamp: Stamp) {
        self.greatest = self.greatest.max(stamp);
        self.superseded_by.push(by);
    }

    /// See [`Trial::superseded`].
    pub fn is_superseded_by(&self, node: NodeId) -> bool {
        self.superseded_by.contains(&node)
    }

    /// Notes that a replica has stored the version in an earlier round.
    pub fn stored_earlier(&mut self, by: NodeId) {
        if !self.superseded_by.contains(&by) {
            self.stored_earlier.push(by);
        }
    }

    /// Notes the answers of a round that ends because there is a newer cluster map.
    pub fn end_round(&mut self, plan: &Plan, tally: &Tally) {
        for (home, _) in plan.all_homes() {
            if tally.has_acked(home) {
                self.stored_earlier(home);
            }
            if plan.homes.iter().all(|(old, _)| *old != home) {
                self.were_new.push(home);
            }
        }
    }

    /// Judges the stamp. In `tally`, the replicas with a greater stamp count as having acknowledged. `is_patient` says
    /// whether the put still waits for silent replicas.
    pub fn rule(&self, plan: &Plan, tally: &Tally, is_patient: bool) -> Ruling {
        let count = |homes: &[(NodeId, bool)], counts: &dyn Fn(NodeId) -> bool| {
            homes.iter().filter(|(home, _)| counts(*home)).count()
        };
        let has_answered = |home| tally.has_acked(home);
        let has_majority = plan.lists().all(|(homes, _)| 2 * count(homes, &has_answered) > homes.len());
        if !has_majority && tally.verdict() != Verdict::Met {
            return Ruling::Open;
        }
        let n = plan.homes.len();
        let never_had_it = |home| self.superseded_by.contains(&home) && !self.stored_earlier.contains(&home);
        let objects = |home| {
            never_had_it(home) || (self.superseded_by.contains(&home) && self.were_new.contains(&home))
        };
        let stored = count(&plan.homes, &|home| has_answered(home) && !objects(home));
        if self.superseded_by.is_empty() || 2 * stored > n || stored >= usize::from(plan.w) {
            return Ruling::Keep;
        }
        if is_patient && 2 * (stored + count(&plan.homes, &|home| !tally.has_answered(home))) > n {
            return Ruling::Hopeful;
        }
        let is_unread = 2 * count(&plan.homes, &|home| home != plan.me && !never_had_it(home)) < n;
        match is_unread || !plan.is_atomic() {
            true => Ruling::Replace { above: self.greatest, is_unread },
            false => Ruling::Open,
        }
    }
}
