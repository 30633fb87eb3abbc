//! Finishes a strict `lww` write whose coordinators are gone, so that gets of its key work again.
//!
//! A coordinator that dies leaves its firm consents behind, and the replicas that gave them hide the lower versions of the write
//! (`consent.rs`). If a majority does, no get can end. But a replica that hides a version has the value and the request id. So it
//! *rescues* the write: it runs an ordinary put of that value with that id (`put/offers.rs`). This file has what differs from the
//! repeat of a client.
//!
//! Rules, each with a script in `scripts/rescue_*.txt`:
//! 1. A rescue makes no quick offer, because its write is not new. It only asks what the replicas know. And its firm offer is one to
//!    which a replica consents only while it hides a version of the write (rule 9 of `consent.rs`). A majority has each strict write that has
//!    replaced this one, so a rescue never undoes such a write.
//! 2. A rescue trusts no replica that may have lost the request id. Its predecessor may have shown the write to a get, and with a new
//!    stamp clients could see it twice. A rescue does not know how old the id is, so it names the greatest age ([`ID_AGE`]).
//! 3. The hidden stamp is *final* if a majority of the owners is trusted and has counted it. No greater offer has found a majority then,
//!    so the replica withdraws the consents that it had when the rescue began. A get can't always find that out, because new owners
//!    copy the consent of a minority, and then all of them hide the version.
//! 4. Half of the owners are enough for that if they have no greater consent. With an even number of replicas, the other half can
//!    neither answer a get nor agree on a new stamp. Without the condition, that half could be left over from a longer list of owners.
//!
//! Caveats:
//! - Of three replicas, one may have counted the stamp and one may have consented to a greater one. Then only the third knows whether
//!   clients have seen the write, or the greater stamp is stored somewhere. If it is down, or is not trusted, no choice is safe. Gets fail
//!   until it is back, the key is written, or the consents expire.
//! - The same holds if replicas have counted a stamp whose only version was on a disk that is lost.
//! - Like a repeat, a rescue can win against a write that runs at the same time. It also wins against a later write that is sloppy or has
//!   a small `w`, if the replicas that consent have not got that yet. The driver first spreads what the reachable replicas have.
//! - The model does not change the number of replicas. If that falls by two or more at once, the majority of rule 3 may be a
//!   minority of the earlier owners.

use std::time::Duration;

use super::consent::{Kind, Offer, Vote};
use super::put::plan::Plan;
use super::recall::Memory;
use crate::canary::{self, Canary};
use crate::types::ids::{NodeId, Nodes};
use crate::types::limits::REQUEST_MEMORY;
use crate::version::hlc::Stamp;

/// The age of the request id that the offers of a rescue name (rule 2).
pub const ID_AGE: Duration = REQUEST_MEMORY;

/// What replicas get in place of an offer of the put that runs a rescue (rule 1).
pub fn offer_of(offer: Offer) -> Offer {
    let kind = match offer.kind {
        Kind::Quick | Kind::Poll => Kind::Poll,
        Kind::Firm | Kind::Rescue => Kind::Rescue,
        Kind::Count | Kind::Withdraw => offer.kind,
    };
    Offer { kind, ..offer }
}

/// Finds out from the votes that a rescue gets whether it needs a new stamp at all.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Rescue {
    hidden: Stamp,
    /// In the joint phase these are the old owners. Each offer so far has needed a majority of them.
    owners: Nodes,
    /// The trusted owners that have counted the hidden stamp.
    counting: Nodes,
    /// Those of them that have no greater consent.
    showing: Nodes,
}

impl Rescue {
    /// Begins the rescue of the version with the stamp `hidden`, by a put with this plan.
    pub fn new(plan: &Plan, hidden: Stamp) -> Rescue {
        let owners = plan.homes.iter().map(|(node, _)| *node).collect();
        Rescue { hidden, owners, counting: Nodes::new(), showing: Nodes::new() }
    }

    /// Notes a vote on any offer of the put.
    pub fn voted(&mut self, from: NodeId, vote: &Vote) {
        let is_trusted = vote.memory == Memory::Whole || canary::is_on(Canary::NewcomerBelieved);
        if !is_trusted || !self.owners.contains(&from) || vote.counted != Some(self.hidden) {
            return;
        }
        if !self.counting.contains(&from) {
            self.counting.push(from);
        }
        if vote.may_count(self.hidden) && !self.showing.contains(&from) {
            self.showing.push(from);
        }
    }

    /// The hidden stamp, if it is final (rules 3 and 4).
    pub fn final_stamp(&self) -> Option<Stamp> {
        let owners = self.owners.len();
        let is_final = 2 * self.counting.len() > owners || 2 * self.showing.len() >= owners;
        is_final.then_some(self.hidden)
    }
}
