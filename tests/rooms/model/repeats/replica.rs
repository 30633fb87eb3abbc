//! One replica. The real [`Known`] decides, and this file does what `src/node/store/offer_votes.rs` and `copies.rs` do around it.

use quoral::quorum::consent::{self, Kind, Known, Offer, Offerer, Standing, Vote};
use quoral::quorum::recall::Memory;
use quoral::version::hlc::Stamp;

use super::history::Write;
use super::setup::{Group, Node, Rule, Setup};

/// A version of the key. As in a real record, the node that has made it decides between equal stamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    pub stamp: Stamp,
    pub node: Node,
    pub write: Write,
}

#[derive(Debug, Clone, Hash)]
pub struct Replica {
    pub record: Option<Version>,
    pub clock: Stamp,
    /// What the replica knows of the request ids of `W` and of `X`.
    pub known: [Known; 2],
    pub memory: [Memory; 2],
    /// Whether each of the two ids is older than the last start of the node.
    pub may_be_forgotten: [bool; 2],
    pub forgotten_up_to: Stamp,
    pub lost_up_to: Stamp,
    /// The replicas with which this one must still compare its copy, before it answers gets.
    pub lacks: Group,
    /// Whether it has lost its disk, and is not refilled yet.
    pub is_refilled: bool,
    /// Whether it has compared its copy with the old owners in the joint phase.
    pub is_synced: bool,
    /// The record that a crash would bring back. Only a canary sets this.
    pub synced_record: Option<Option<Version>>,
}

impl Replica {
    pub fn new(memory: [Memory; 2]) -> Replica {
        Replica {
            record: None,
            clock: Stamp(0),
            known: Default::default(),
            memory,
            may_be_forgotten: [false; 2],
            forgotten_up_to: Stamp(0),
            lost_up_to: Stamp(0),
            lacks: Group::NONE,
            is_refilled: false,
            is_synced: false,
            synced_record: None,
        }
    }

    pub fn stamp(&self) -> Stamp {
        self.record.map_or(Stamp(0), |record| record.stamp)
    }

    /// Votes on an offer. `version` has the stamp of the offer, and is stored if the vote says so.
    pub fn vote(&mut self, setup: &Setup, offer: Offer, from: Offerer, version: Version) -> Vote {
        if offer.kind != Kind::Withdraw && setup.keeps(Rule::ClockFollowsConsents) {
            self.clock = self.clock.max(offer.stamp);
        }
        let id = version.write as usize;
        let standing = Standing {
            record: self.stamp(),
            holds_the_write: self.record.is_some_and(|record| record.write == version.write),
            lost_up_to: self.lost_up_to,
            forgotten_up_to: self.forgotten_up_to,
            may_be_forgotten: self.may_be_forgotten[id],
            clock: self.clock,
            memory: self.memory[id],
        };
        let vote = self.known[id].vote(offer, from, &standing);
        if vote.has_stored {
            self.merge(version);
        }
        vote
    }

    pub fn merge(&mut self, version: Version) {
        self.record = self.record.max(Some(version));
        self.clock = self.clock.max(version.stamp);
    }

    /// Takes a version that comes without an offer. Returns false if another attempt of its write has overruled it.
    pub fn take_copy(&mut self, setup: &Setup, version: Version) -> bool {
        self.merge(version);
        if self.record != Some(version) || version.write == Write::Earlier {
            return true;
        }
        let known = &mut self.known[version.write as usize];
        if setup.keeps(Rule::CopiesAreCounted) {
            known.note_copy(version.stamp)
        } else {
            known.clone().note_copy(version.stamp)
        }
    }

    /// Takes the record of another replica, and perhaps its firm consents.
    pub fn compare(&mut self, setup: &Setup, source: &Replica, copies_consents: bool) {
        if copies_consents {
            for (own, theirs) in self.known.iter_mut().zip(&source.known) {
                theirs.firm.iter().for_each(|stamp| own.add_firm(*stamp));
            }
        }
        if let Some(version) = source.record {
            self.take_copy(setup, version);
        }
    }

    /// Takes the last version of a write, and withdraws the consents to greater stamps up to `up_to`.
    pub fn uncover(&mut self, setup: &Setup, last: Version, up_to: Stamp) {
        self.take_copy(setup, last);
        for stamp in self.known[last.write as usize].firm.clone() {
            if stamp > last.stamp && stamp <= up_to {
                let withdrawal = Offer { kind: Kind::Withdraw, stamp, has_version: false };
                self.vote(setup, withdrawal, Offerer::Get, last);
            }
        }
    }

    pub fn is_hiding(&self) -> bool {
        self.record.is_some_and(|record| {
            let known = self.known.get(record.write as usize);
            consent::is_hidden(record.stamp, known.and_then(Known::greatest_firm))
        })
    }

    pub fn answers_gets(&self) -> bool {
        self.lacks == Group::NONE && !self.is_hiding()
    }

    /// Crashes and starts again. `begun` says which request ids exist by now.
    pub fn restart(&mut self, setup: &Setup, begun: [bool; 2]) {
        self.may_be_forgotten = begun;
        self.forgotten_up_to = self.clock;
        if let Some(record) = self.synced_record.take() {
            self.record = record;
        }
        for known in &mut self.known {
            known.quick = None;
            known.given.clear();
            if !setup.keeps(Rule::FirmConsentsAreDurable) {
                known.firm.clear();
            }
        }
    }
}
