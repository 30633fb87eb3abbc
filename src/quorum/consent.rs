//! How a replica votes on the stamp of a strict `lww` write. `put/offers.rs` has the coordinator's side, and the whole protocol.
//!
//! A replica *counts* a stamp if it acknowledges it, or shows its version to a get. Each attempt of a write has the same request
//! id, and a replica keeps what it knows about that id in a [`Known`].
//!
//! Rules, of which all but the eighth have scripts in `scripts/consent_*.txt`:
//! 1. A replica consents to a *quick* offer if it knows nothing of the request id, and its record is older. So only one quick
//!    offer of a write can find a majority, and its stamp is above each write that has ended. The consent is kept in memory.
//! 2. A replica consents to a *firm* offer if it has counted no stamp of the id, and the offer is above all that it has consented
//!    to. So a later offer that finds a majority has a greater stamp. The consent is stored on the disk.
//! 3. A replica counts no stamp below one that it has counted, or has firmly consented to. If such a version arrives as a copy, it is
//!    stored, but hidden from gets. Otherwise clients could see the write twice: with this stamp, and later with the greater one.
//! 4. A replica remembers each stamp that it counts, also that of a copy, and one that loses against its record. Rule 2 needs that.
//! 5. A restart forgets quick consents. Then the replica consents to no quick offer of an id that may be older than its start, and
//!    to no firm offer below the stored bound of its clock.
//! 6. If a quick offer brings its version, the coordinator and this replica are a majority. So the replica stores the version as
//!    it consents, unless it may have lost what it knew of the id.
//! 7. A coordinator withdraws a firm offer that has failed. The replica then forgets its consent, and counts the version that the
//!    consent has hidden. Otherwise two attempts could block each other for as long as the third replica is away.
//!    Two coordinators can draw the same stamp, so a withdrawal undoes only a consent that was given to its sender. The
//!    sender need not be stored: a restart breaks the connection, and a put sends nothing on a new one.
//! 8. When a get has returned a version, a majority has counted its stamp, and no greater offer of that write can succeed. So a replica
//!    that learns of this withdraws its consents to such offers by itself (`src/node/requests/unhide.rs`).
//! 9. A replica consents to a *rescue* as to a firm offer, but only while it hides a version of that write (`rescue.rs`). Otherwise the
//!    new stamp could replace a strict write that had ended before, although no client has asked for that. A *poll* changes nothing.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::recall::Memory;
use crate::canary::{self, Canary};
use crate::types::ids::{Nonce, RequestId, TreeId};
use crate::version::hlc::Stamp;

/// What a coordinator wants from a replica. The order of the variants belongs to the protocol between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Kind {
    /// Consent to this stamp, by rule 1.
    Quick,
    /// Consent to this stamp, by rule 2.
    Firm,
    /// Count this stamp, to which a majority has consented.
    Count,
    /// Forget the firm consent that was given to this attempt, which will make no version with this stamp.
    Withdraw,
    /// Only say what is known of the request id.
    Poll,
    /// Consent to this stamp, by rule 9.
    Rescue,
}

impl Kind {
    /// Whether a replica that accepts such an offer stores a firm consent.
    pub fn is_firm(self) -> bool {
        matches!(self, Kind::Firm | Kind::Rescue)
    }
}

/// One message of a coordinator about the stamp of its write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Offer {
    /// What the replica is to do.
    pub kind: Kind,
    /// The stamp.
    pub stamp: Stamp,
    /// Whether the message brings the version. Only [`Kind::Quick`] and [`Kind::Count`] can.
    pub has_version: bool,
}

/// Who has sent an [`Offer`]. One process never draws the same stamp twice, so this and the stamp name one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Offerer {
    /// A put that this process coordinates.
    OwnPut,
    /// A put that the process with this nonce coordinates.
    PeerPut(Nonce),
    /// The replica itself, which has found the last stamp of the write. It may withdraw any consent (rule 8).
    Get,
}

/// How a replica has decided about an [`Offer`], and what it knows after that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Vote {
    /// Whether the replica has done what the offer asks for.
    pub is_accepted: bool,
    /// Whether the replica has counted the stamp, and durably holds its version or a newer one.
    pub has_stored: bool,
    /// The greatest stamp of the request id that the replica has firmly consented to.
    pub firm: Option<Stamp>,
    /// The greatest stamp of the request id that the replica has counted.
    pub counted: Option<Stamp>,
    /// No record and no consent of the replica has a greater stamp.
    pub clock: Stamp,
    /// Whether the replica can have lost what it knew of the request id.
    pub memory: Memory,
}

impl Vote {
    /// Whether the replica would count this stamp (rule 3).
    pub fn may_count(&self, stamp: Stamp) -> bool {
        Some(stamp) >= self.firm.max(self.counted)
    }
}

/// What a replica says to an [`Offer`]. The order of the variants and of their fields belongs to the protocol between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The replica has voted.
    Vote(Vote),
    /// The replica remembers the request id for another key or value.
    IdTaken,
}

/// The open firm consents of a replica for one request id, as they are stored and sent to other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirmConsents {
    /// The request id.
    pub id: RequestId,
    /// The tree that covers the key of the write.
    pub tree: TreeId,
    /// See [`Known::firm`].
    pub stamps: Vec<Stamp>,
}

/// What a vote depends on, besides the [`Known`] of the request id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    /// The stamp of the replica's record of the key. It is 0 if there is none.
    pub record: Stamp,
    /// Whether that record is a version of this write.
    pub holds_the_write: bool,
    /// A replica that is refilled may have acknowledged writes up to this stamp (rule 4 of `src/replica/refill.rs`).
    pub lost_up_to: Stamp,
    /// The replica has forgotten its quick consents up to this stamp.
    pub forgotten_up_to: Stamp,
    /// Whether the request id may be older than the time at which they were forgotten.
    pub may_be_forgotten: bool,
    /// The hybrid logical clock of the replica, which has followed the stamp of the offer.
    pub clock: Stamp,
    /// See [`Vote::memory`].
    pub memory: Memory,
}

/// What a replica knows about one request id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Known {
    /// The stamp of the quick offer that it has consented to.
    pub quick: Option<Stamp>,
    /// The stamps of its firm consents, in ascending order. The last one is also a stamp that it has counted, if a lower version
    /// of the write must stay hidden.
    pub firm: SmallVec<[Stamp; 2]>,
    /// The firm consents that it has given since its start, each with the offerer (rule 7). Those that it took over are not here.
    pub given: Vec<(Stamp, Offerer)>,
    /// The greatest stamp that it has counted.
    pub counted: Option<Stamp>,
}

/// Whether a replica must hide a version from gets, because `firm` is its greatest firm consent for the same write (rule 3).
pub fn is_hidden(version: Stamp, firm: Option<Stamp>) -> bool {
    Some(version) < firm && !canary::is_on(Canary::OverruledShown)
}

impl Known {
    /// Decides about an offer, and notes the result. The caller must store the version if the vote says `has_stored`. It must make
    /// that, `firm` and `counted` durable before it sends the vote.
    pub fn vote(&mut self, offer: Offer, from: Offerer, standing: &Standing) -> Vote {
        let Offer { kind, stamp, has_version } = offer;
        let is_accepted = match kind {
            Kind::Quick => self.consents_quickly(stamp, standing),
            Kind::Firm => self.consents_firmly(stamp, standing),
            Kind::Count => self.may_count(stamp) || canary::is_on(Canary::OverruledCounted),
            Kind::Withdraw => self.may_withdraw(stamp, from),
            Kind::Poll => false,
            Kind::Rescue => self.consents_to_rescue(stamp, standing),
        };
        let may_store = kind == Kind::Count || (kind == Kind::Quick && standing.memory == Memory::Whole);
        let has_stored = is_accepted && has_version && may_store;
        if is_accepted {
            match kind {
                Kind::Quick if !has_stored => self.quick = Some(stamp),
                Kind::Quick | Kind::Count => self.count(offer, standing),
                Kind::Firm | Kind::Rescue => {
                    self.add_firm(stamp);
                    self.given.push((stamp, from));
                }
                Kind::Withdraw => self.withdraw(stamp, standing),
                Kind::Poll => {}
            }
        }
        Vote {
            is_accepted,
            has_stored,
            firm: self.greatest_firm(),
            counted: self.counted,
            clock: standing.clock.max(standing.lost_up_to),
            memory: standing.memory,
        }
    }

    /// Notes a version that has become the record through a hint, a repair or a read (rule 4). Returns whether it counts.
    pub fn note_copy(&mut self, stamp: Stamp) -> bool {
        let counts = self.may_count(stamp);
        if counts {
            self.counted = Some(stamp);
        }
        counts
    }

    /// Notes a firm consent: an own one, or one that this replica takes over with the records of another. A stamp can be noted
    /// twice, so that the one taken over outlives the withdrawal of the own one (rule 7).
    pub fn add_firm(&mut self, stamp: Stamp) {
        if self.firm.iter().filter(|firm| **firm == stamp).count() < 2 {
            let at = self.firm.partition_point(|firm| *firm < stamp);
            self.firm.insert(at, stamp);
        }
    }

    /// The last of [`Known::firm`].
    pub fn greatest_firm(&self) -> Option<Stamp> {
        self.firm.last().copied()
    }

    /// Whether the record is a version of this write that gets must not see (rule 3).
    pub fn hides_record(&self, standing: &Standing) -> bool {
        standing.holds_the_write && is_hidden(standing.record, self.greatest_firm())
    }

    fn may_count(&self, stamp: Stamp) -> bool {
        Some(stamp) >= self.greatest_firm().max(self.counted)
    }

    fn consents_quickly(&self, stamp: Stamp, standing: &Standing) -> bool {
        let is_new = *self == Known::default() || canary::is_on(Canary::QuickOfferTwice);
        let is_sure = !standing.may_be_forgotten || canary::is_on(Canary::QuickOfferAfterRestart);
        let is_high =
            stamp > standing.record.max(standing.lost_up_to) || canary::is_on(Canary::SupersededIgnored);
        is_new && is_sure && is_high
    }

    fn consents_firmly(&self, stamp: Stamp, standing: &Standing) -> bool {
        let is_open = self.counted.is_none() || canary::is_on(Canary::FirmOfferAfterCount);
        let is_greatest =
            Some(stamp) > self.quick.max(self.greatest_firm()) || canary::is_on(Canary::FirmOfferBelowOther);
        let is_above_bound = stamp > standing.forgotten_up_to || canary::is_on(Canary::FirmOfferBelowBound);
        is_open && is_greatest && is_above_bound
    }

    fn consents_to_rescue(&self, stamp: Stamp, standing: &Standing) -> bool {
        let is_needed = self.hides_record(standing) || canary::is_on(Canary::RescueOfReplaced);
        is_needed && self.consents_firmly(stamp, standing)
    }

    fn may_withdraw(&self, stamp: Stamp, from: Offerer) -> bool {
        from == Offerer::Get
            || self.given.contains(&(stamp, from))
            || canary::is_on(Canary::WithdrawalOfOther)
    }

    fn count(&mut self, offer: Offer, standing: &Standing) {
        self.counted = self.counted.max(Some(offer.stamp));
        self.quick = None;
        self.firm.clear();
        self.given.clear();
        // A lower version of the write can still become the record.
        if !offer.has_version && standing.record < offer.stamp {
            self.firm.push(offer.stamp);
        }
    }

    fn withdraw(&mut self, stamp: Stamp, standing: &Standing) {
        self.given.retain(|(given, _)| *given != stamp);
        if let Ok(at) = self.firm.binary_search(&stamp)
            && self.counted != Some(stamp)
        {
            self.firm.remove(at);
        }
        if standing.holds_the_write && !canary::is_on(Canary::WithdrawalUncounted) {
            self.note_copy(standing.record);
        }
    }
}
