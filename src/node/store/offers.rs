//! The consents of this node to the stamps of strict `lww` puts (`src/quorum/consent.rs`): what a vote depends on, and what gets and
//! copies must do about them. Shards vote in `offer_votes.rs`.
//!
//! Invariants:
//! 1. An `lww` version can also be stored without an offer, for example by a hint or a repair. Its job must call
//!    [`Writer::counts_copy`] before it stores such a version.
//! 2. A get shows a version that a withdrawal has uncovered only when that is synced. A power cut would make the replica forget that it
//!    has counted the stamp.

use std::slice;
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;

use super::Committer;
use super::hidden_keys::HiddenKeys;
use super::job::{Job, OfferedWrite, VoteTo};
use super::writer::Writer;
use crate::quorum::consent::{self, FirmConsents, Kind, Known, Offer, Offerer, Standing, Vote};
use crate::quorum::recall::Memory;
use crate::replica::fetch::{self, Copy};
use crate::replica::open_offers::{self, OpenOffers};
use crate::replica::refill::NOT_HEARD;
use crate::replica::requests::{self, Fingerprint, RememberedRequest};
use crate::replica::sealed::SealedVersion;
use crate::storage::Batch;
use crate::types::error::Cause;
use crate::types::ids::{NodeId, RequestId, TreeId};
use crate::types::time::{Mono, WallMs};
use crate::version::hlc::Stamp;
use crate::version::record::{LwwVersion, Record};

/// The error text for a read of a version that must not be counted.
pub const OVERRULED: &str = "waiting for the end of a repeated write of this key";

/// A version that this replica hides from gets.
pub struct Hidden {
    /// The request id of its write.
    pub id: RequestId,
    pub version: LwwVersion,
    /// The greatest stamp of that write to which the replica has firmly consented.
    pub consent: Stamp,
}

/// What is the same for all votes of a batch. It is read after their offers have arrived. A time that is a little old only makes a
/// vote more careful, because a loss then seems more recent.
pub(super) struct Moment {
    me: NodeId,
    /// The last stamp of this node's clock.
    clock: Stamp,
    mono: Mono,
    wall: WallMs,
}

impl Moment {
    /// Adds the forgotten consents. They must not be read before the open ones, or a consent could be in neither.
    pub fn with_forgotten(&self, standing: Standing, write: &OfferedWrite, offers: &OpenOffers) -> Standing {
        let (forgotten_up_to, may_be_forgotten) = offers.forgotten(self.mono, write.age);
        Standing { forgotten_up_to, may_be_forgotten, ..standing }
    }
}

impl Committer {
    /// Draws a stamp above `above` and above all records of this node. It may be stored only by a job that has it, because such a job
    /// first raises the stored bound of the clock.
    pub fn draw(&self, now: WallMs, above: Stamp) -> Stamp {
        self.with_minter(|minter| minter.clock_mut().draw(now, above))
    }

    /// Prepares an `lww` record for all its replicas, which probably have the same version as this node.
    pub fn seal(&self, storage_key: &[u8], record: &Record) -> SealedVersion {
        SealedVersion::new(storage_key, record, self.writer().cached_version(storage_key))
    }

    /// Whether the clock will be above this stamp even after a crash.
    pub fn is_within_bound(&self, stamp: Stamp) -> bool {
        self.writer().bound.covers(stamp)
    }

    /// Consents to a quick offer of a stamp that this node has just drawn, without a job. So the other replicas get the offer
    /// while this node still syncs other writes. Returns `None` if a job must decide.
    pub fn consent_at_once(&self, write: &OfferedWrite) -> Option<Vote> {
        let writer = self.writer();
        self.needs_bound.notify_one();
        let is_quick = write.offer.kind == Kind::Quick && write.version.is_none();
        if !is_quick || !writer.bound.covers(write.offer.stamp) || self.has_failed() {
            return None;
        }
        // A drawn stamp is above all records, so the record need not be read.
        let moment = writer.moment();
        let standing = writer.standings(slice::from_ref(write), &moment).ok()?[0];
        let mut known = Known::default();
        let vote = {
            let mut offers = writer.offers.lock();
            if !offers.is_untouched(write.id) || !self.locate_request(write.id).is_nowhere() {
                return None;
            }
            let vote =
                known.vote(write.offer, write.offerer, &moment.with_forgotten(standing, write, &offers));
            offers.set(write.id, write.tree, known, writer.clock.mono());
            vote
        };
        // This comes last, so that the consent was surely given before the owners changed.
        self.with_copies(|copies| write.check_owner(copies)).ok()?;
        Some(vote)
    }

    /// What this node can say about a request id of this age that it does not remember.
    pub fn request_memory(&self, tree: TreeId, age: Option<Duration>) -> Memory {
        let writer = self.writer();
        let Moment { mono, wall, .. } = writer.moment();
        let of_files = writer.read_requests().memory(mono, age);
        let as_owner = writer.copies.lock().request_memory(tree, wall, age);
        writer.refill.memory(wall, age).min(of_files).min(as_owner)
    }

    /// Reads a record for a get. Returns `None` if it must be hidden (rule 3 of `src/quorum/consent.rs`).
    pub(super) fn read_unless_hidden<E>(
        &self,
        mut read: impl FnMut() -> Result<Option<Copy>, E>,
    ) -> Result<Option<Option<Copy>>, E> {
        let offers = &self.writer().offers;
        let mut earlier = None;
        loop {
            let endings = offers.lock().endings();
            let copy = read()?;
            let Some(&Record::Lww(LwwVersion { request: Some(id), stamp, .. })) =
                copy.as_ref().map(|copy| &*copy.record)
            else {
                return Ok(Some(copy));
            };
            let offers = offers.lock();
            let is_hidden = consent::is_hidden(stamp, offers.greatest_firm(id));
            if offers.endings() == endings {
                return Ok((!is_hidden).then_some(copy));
            }
            // The version may have been replaced since the read, and the consent that hid it may be gone. But if two reads find
            // the same version, it was the record when the consent was looked up between them.
            if let Some((version, was_hidden)) = earlier.replace(((id, stamp), is_hidden))
                && version == (id, stamp)
            {
                return Ok((!was_hidden).then_some(copy));
            }
        }
    }

    /// The keys whose versions this replica was found to hide.
    pub fn hidden_keys(&self) -> &HiddenKeys {
        &self.writer().hidden_keys
    }

    /// The version of a key, if this replica can read it and hides it.
    pub async fn hidden(&self, storage_key: &Bytes) -> Option<Hidden> {
        let key = storage_key.clone();
        let copy =
            self.read_in_background(move |_, storage| fetch::fetch(storage, &key).ok().flatten()).await?;
        let Record::Lww(version) = &*copy.record else { return None };
        let id = version.request?;
        let consent = self.writer().offers.lock().greatest_firm(id)?;
        consent::is_hidden(version.stamp, Some(consent)).then(|| Hidden {
            id,
            version: version.clone(),
            consent,
        })
    }

    /// Withdraws the firm consents to greater stamps of a write, up to `up_to`. A get of a majority must have returned `record` (rule 8 of
    /// `src/quorum/consent.rs`), or a rescue must have found its stamp final.
    pub async fn withdraw_above(
        &self,
        storage_key: &[u8],
        tree: TreeId,
        record: &Record,
        up_to: Stamp,
    ) -> Result<(), Cause> {
        let Record::Lww(LwwVersion { request: Some(id), stamp: last, payload, .. }) = record else {
            return Ok(());
        };
        let consents = self.firm_consents(&[tree]).into_iter().filter(|consents| consents.id == *id);
        for stamp in
            consents.flat_map(|consents| consents.stamps).filter(|stamp| stamp > last && *stamp <= up_to)
        {
            let write = OfferedWrite {
                storage_key: Bytes::copy_from_slice(storage_key),
                tree,
                epoch: self.with_copies(|copies| copies.map().version),
                id: *id,
                fingerprint: Fingerprint::of(storage_key, payload),
                age: None,
                offer: Offer { kind: Kind::Withdraw, stamp, has_version: false },
                offerer: Offerer::Get,
                version: None,
            };
            self.ask(|done| Job::Offer(write, VoteTo::Function(done))).await?;
        }
        Ok(())
    }

    /// The open firm consents of this node in these trees.
    pub fn firm_consents(&self, trees: &[TreeId]) -> Vec<FirmConsents> {
        self.writer().offers.lock().firm_in(trees)
    }

    /// Takes over the firm consents of another replica, and returns when they are durable.
    pub async fn adopt_consents(&self, consents: Vec<FirmConsents>) -> Result<(), Cause> {
        if consents.is_empty() {
            return Ok(());
        }
        self.ask(|done| Job::Adopt(consents, done)).await
    }
}

impl Writer {
    pub(super) fn moment(&self) -> Moment {
        let (me, clock) = {
            let minter = self.minter.lock();
            (minter.node(), minter.clock().last())
        };
        Moment { me, clock, mono: self.clock.mono(), wall: self.clock.wall() }
    }

    /// What the votes on these offers depend on, but for the records and the forgotten consents. Each lock is taken once. Fails if this
    /// node may not vote on one of them.
    pub(super) fn standings(
        &self,
        writes: &[OfferedWrite],
        moment: &Moment,
    ) -> Result<SmallVec<[Standing; 1]>, Cause> {
        let memory_of_disk = self.refill.memory_at(moment.wall);
        let mut standings = SmallVec::<[Standing; 1]>::with_capacity(writes.len());
        {
            let copies = self.copies.lock();
            for write in writes {
                write.check_owner(&copies)?;
                let as_owner = copies.request_memory(write.tree, moment.wall, write.age);
                standings.push(Standing {
                    record: Stamp::default(),
                    holds_the_write: false,
                    lost_up_to: Stamp::default(),
                    forgotten_up_to: Stamp::default(),
                    may_be_forgotten: true,
                    clock: moment.clock,
                    memory: as_owner.min(memory_of_disk(write.age)),
                });
            }
        }
        if self.refill.is_filling() {
            let map = self.map.borrow().clone();
            for (write, standing) in writes.iter().zip(&mut standings) {
                let least = self.refill.least_stamp(&map, moment.me, write.tree);
                standing.lost_up_to = least.ok_or_else(|| Cause::NotServing(NOT_HEARD.into()))?;
            }
        }
        let requests = self.read_requests();
        for (write, standing) in writes.iter().zip(&mut standings) {
            standing.memory = standing.memory.min(requests.memory(moment.mono, write.age));
        }
        Ok(standings)
    }

    /// Whether the version of a write may be counted when it arrives without an offer. Call this before it is written.
    pub(super) fn counts_copy(&self, entry: &RememberedRequest) -> bool {
        self.offers.lock().claim(entry.id).note_copy(entry.outcome.stamp)
    }

    /// Adds the outcome of a version to the batch that heals a damaged record with it.
    pub(super) fn remember_healed(&self, storage_key: &[u8], record: &Record, batch: &mut Batch) {
        if let Some(entry) = requests::entry_of(storage_key, record, self.clock.wall())
            && self.counts_copy(&entry)
            && !self.remembers(&entry)
        {
            self.remember(&[entry], batch);
        }
    }

    pub(super) fn adopt(&self, consents: &[FirmConsents]) -> Result<(), Cause> {
        for FirmConsents { id, tree, stamps } in consents {
            let mut known = self.offers.lock().claim(*id);
            for stamp in stamps {
                known.add_firm(*stamp);
            }
            let mut batch = Batch::new();
            open_offers::store(*id, *tree, &known, &mut batch);
            self.write(&batch)?;
            self.offers.lock().set(*id, *tree, known, self.clock.mono());
        }
        Ok(())
    }

    /// Forgets the consents whose request ids can't be repeated any more.
    pub(super) fn expire_offers(&self) -> Result<(), Cause> {
        let batch = self.offers.lock().expire(self.clock.mono());
        if batch.is_empty() { Ok(()) } else { self.write(&batch) }
    }
}
