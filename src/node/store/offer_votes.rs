//! Votes on a batch of offers (`offer_batch.rs`), and stores their versions. `src/quorum/consent.rs` decides; this file collects what
//! that needs, and writes what it says. The coordinator's own copy votes here like any other.
//!
//! A shard first looks up what it knows about all offers, and decides all votes. It then writes their results to the storage
//! as one batch, and last updates its state in memory. So the offers share one record of the commit log, the locks, and the readings of
//! the clocks.
//!
//! Invariants:
//! 1. A vote leaves the node only when the stored bound of the clock is above the stamp of the offer.
//! 2. A version, the outcome that counts its stamp, and the end of its firm consents are written in one batch.
//! 3. An offer never fails because another one is refused. A refused batch leaves no trace, so its offers are then tried one by one.
//!
//! Caveat: if a client uses one request id for two keys at the same time, and they have different shards, that is not noticed.

use std::slice;

use super::attempt;
use super::blind::Blind;
use super::disks::{CHECKED_TWICE_BYTES, has_room_for};
use super::group::Group;
use super::job::{OfferedWrite, VoteTo};
use super::offer_batch::OfferBatch;
use super::writer::{Writer, load_cause, storage_cause};
use crate::antientropy::debts::Debt;
use crate::quorum::consent::{Answer, Kind, Known, Standing};
use crate::replica::request_memory::Location;
use crate::replica::request_packs::Testimony;
use crate::replica::requests::{RememberedRequest, WriteOutcome};
use crate::replica::stored::Previous;
use crate::replica::{open_offers, stored};
use crate::storage::Batch;
use crate::types::error::Cause;
use crate::types::limits::RETRY_DELAY;
use crate::types::policy::Durability;
use crate::version::fingerprint::HashedChange;
use crate::version::record::{LwwOrder, Record};

/// The answer to an offer.
pub(super) struct Voted {
    pub answer: Answer,
    /// Whether the answer must wait for the sync of its group.
    pub must_wait: bool,
}

/// What the node has in memory about one offer.
struct Facts {
    /// The open consents for its request id.
    known: Known,
    /// What the vote depends on. The fields about the stored record are filled in later.
    standing: Standing,
    /// Where the outcomes of its request id may be stored.
    outcomes: Location,
    /// The version that is stored for its key, if the stamp cache knows it.
    cached: Option<LwwOrder>,
}

/// What is stored for the key of an offer.
#[derive(Default)]
struct StoredVersion {
    /// `None` if there is no record. A vote treats an older record like none, so this is also `None` before a blind write.
    order: Option<LwwOrder>,
    /// Whether the record is a version of the offered write.
    holds_the_write: bool,
    /// What the write leaves if it is blind.
    debt: Option<Debt>,
}

/// What the votes of a batch will change.
struct Changes<'a> {
    batch: Batch,
    /// The records that `batch` replaces, by their storage keys.
    records: Vec<(&'a [u8], HashedChange)>,
    /// One for each of these records that is written blindly.
    debts: Vec<Debt>,
    /// The request ids and stamps that this node must remember from now on. They are not in `batch` yet.
    outcomes: Vec<RememberedRequest>,
    /// The open consents that differ after the votes.
    consents: Vec<(&'a OfferedWrite, Known)>,
}

impl Writer {
    /// Votes on the offers, and empties the batch. `group` keeps the answers until they may be sent, which for most is after the sync.
    /// Errors are sent at once. If an attempt fails, the batch stays as it is.
    pub(super) fn answer_offers(&self, offers: &mut OfferBatch, group: &mut Group) {
        let OfferBatch { writes, receivers, .. } = offers;
        if writes.is_empty() || attempt::has_failed() {
            return;
        }
        match self.vote(writes) {
            Ok(votes) => add_answers(votes.into_iter().zip(receivers.drain(..)), group),
            Err(_) if attempt::has_failed() => return,
            Err(cause) if writes.len() == 1 || matches!(cause, Cause::InDoubt(_)) => {
                receivers.drain(..).for_each(|to| to.send(Err(cause.clone())));
            }
            Err(_) if attempt::needs_commit_thread().is_err() => return,
            Err(_) => {
                for (write, to) in writes.iter().zip(receivers.drain(..)) {
                    match self.vote(slice::from_ref(write)) {
                        Ok(votes) => add_answers(votes.into_iter().zip([to]), group),
                        Err(cause) => to.send(Err(cause)),
                    }
                }
            }
        }
        offers.clear();
    }

    /// Looks up the facts of offers whose request ids are claimed. No lock is held while another one is taken.
    fn look_up(&self, writes: &[OfferedWrite], claimed: Vec<Known>) -> Result<Vec<Facts>, Cause> {
        // The clock is read after the claim. Before the claim another thread can still consent to a greater stamp, and the clock
        // in a vote must not be below any consent.
        let moment = self.moment();
        let standings = self.standings(writes, &moment)?;
        let mut all = Vec::with_capacity(writes.len());
        let requests = self.read_requests();
        for ((write, known), standing) in writes.iter().zip(claimed).zip(standings) {
            all.push(Facts { known, standing, outcomes: requests.locate(write.id), cached: None });
        }
        drop(requests);
        let offers = self.offers.lock();
        for (write, facts) in writes.iter().zip(&mut all) {
            facts.standing = moment.with_forgotten(facts.standing, write, &offers);
        }
        drop(offers);
        let stamps = self.stamps.lock();
        for (write, facts) in writes.iter().zip(&mut all) {
            facts.cached = stamps.get(&write.storage_key);
        }
        Ok(all)
    }

    /// Votes on all offers, or on none. Only after [`Cause::InDoubt`] may something have been written nevertheless.
    pub(super) fn vote(&self, writes: &[OfferedWrite]) -> Result<Vec<Voted>, Cause> {
        let (claim, claimed) = self.offers.lock().claim_all(writes.iter().map(|write| write.id));
        let votes = self.vote_on_claimed(writes, claimed);
        self.offers.lock().release(claim);
        votes
    }

    fn vote_on_claimed(&self, writes: &[OfferedWrite], claimed: Vec<Known>) -> Result<Vec<Voted>, Cause> {
        let facts = self.look_up(writes, claimed)?;
        let mut changes = Changes {
            batch: Batch { writes: Vec::with_capacity(writes.len() + 1) },
            records: Vec::with_capacity(writes.len()),
            debts: Vec::new(),
            outcomes: Vec::with_capacity(writes.len()),
            consents: Vec::new(),
        };
        let mut votes = Vec::with_capacity(writes.len());
        for (write, facts) in writes.iter().zip(facts) {
            votes.push(self.decide(write, facts, &mut changes)?);
        }

        let Changes { mut batch, records, debts, outcomes, consents } = changes;
        let _in_order = self.order.lock();
        if !outcomes.is_empty() {
            self.remember(&outcomes, Testimony::Sure, &mut batch);
        }
        if !batch.is_empty() {
            self.write_records(&records, debts, &mut batch)?;
        }
        if !consents.is_empty() {
            let mut offers = self.offers.lock();
            let now = self.clock.mono();
            for (write, known) in consents {
                offers.set(write.id, write.tree, known, now);
            }
        }
        Ok(votes)
    }

    /// Decides on one offer, and adds what follows from that to `changes`.
    fn decide<'a>(
        &self,
        write: &'a OfferedWrite,
        facts: Facts,
        changes: &mut Changes<'a>,
    ) -> Result<Voted, Cause> {
        let OfferedWrite { storage_key, tree, id, fingerprint, offer, offerer, version, .. } = write;
        let Facts { mut known, standing, outcomes, cached } = facts;
        if let Some(version) = version
            && version.value.len() >= CHECKED_TWICE_BYTES
            && !has_room_for(&*self.storage, storage_key, version.has_value, version.record().len())
        {
            return Err(self.disk_full());
        }
        if let Some(outcome) = self.counted_outcome(outcomes)? {
            if outcome.fingerprint != Some(*fingerprint) {
                return Ok(Voted { answer: Answer::IdTaken, must_wait: false });
            }
            known.counted = Some(outcome.stamp);
        }
        if offer.kind.is_firm() && !self.offers.lock().has_room_for_firm(&known) {
            return Err(Cause::Overloaded(RETRY_DELAY));
        }
        let before = known.clone();
        let StoredVersion { order: record, holds_the_write, debt } =
            self.stored_version(write, &known, cached)?;
        let record_stamp = record.map(|(stamp, _)| stamp).unwrap_or_default();
        let standing = Standing { record: record_stamp, holds_the_write, ..standing };
        let vote = known.vote(*offer, *offerer, &standing);
        if offer.kind == Kind::Quick && known.hides_record(&standing) {
            // The client repeats the write, and may be unable to finish it.
            self.hidden_keys.add(storage_key);
        }

        let writes_before = changes.batch.writes.len();
        if let Some(version) = version
            && vote.has_stored
            && let Some(change) = version.replace_older(storage_key, record, &mut changes.batch)
        {
            changes.records.push((storage_key, change));
            changes.debts.extend(debt);
        }
        let newly_counted = known.counted.filter(|_| known.counted != before.counted);
        if let Some(stamp) = newly_counted {
            let outcome = WriteOutcome { fingerprint: Some(*fingerprint), stamp, dot: None };
            changes.outcomes.push(RememberedRequest { id: *id, outcome });
        }
        if known.firm != before.firm {
            open_offers::store(*id, *tree, &known, &mut changes.batch);
            if self.durability == Durability::Always {
                self.unsynced.lock().add([&storage_key[..]]);
            }
        }
        if (known.quick, &known.firm, &known.given) != (before.quick, &before.firm, &before.given) {
            changes.consents.push((write, known));
        }
        let has_writes = newly_counted.is_some() || changes.batch.writes.len() > writes_before;
        // A counted stamp may have been written by a group that is not synced yet.
        let is_in_memory = offer.kind == Kind::Quick && !has_writes && vote.counted.is_none();
        Ok(Voted {
            answer: Answer::Vote(vote),
            must_wait: !is_in_memory || !self.is_within_bound(offer.stamp),
        })
    }

    /// The outcome with the greatest stamp that this node has counted for a request id.
    fn counted_outcome(&self, location: Location) -> Result<Option<WriteOutcome>, Cause> {
        let outcomes: Result<Vec<WriteOutcome>, _> = location.outcomes(&*self.storage).into_iter().collect();
        let outcomes = outcomes.map_err(|error| load_cause(&error))?;
        // An outcome without a fingerprint is that of a copy which has lost against the record. No client has seen it here.
        Ok(outcomes
            .into_iter()
            .filter(|outcome| outcome.fingerprint.is_some())
            .max_by_key(|outcome| outcome.stamp))
    }

    fn stored_version(
        &self,
        write: &OfferedWrite,
        known: &Known,
        cached: Option<LwwOrder>,
    ) -> Result<StoredVersion, Cause> {
        // The stamp cache and the heads have no request ids. A record of this write would have been counted, or be hidden by a firm consent.
        let may_hold_the_write = known.counted.is_some() || !known.firm.is_empty();
        if cached.is_none()
            && !may_hold_the_write
            && let Some(Blind { ceiling, debt }) = self.blind(&write.storage_key)
            && write.offer.stamp > ceiling
        {
            return Ok(StoredVersion { debt: Some(debt), ..StoredVersion::default() });
        }
        let previous = stored::previous(&*self.storage, &write.storage_key, cached).map_err(storage_cause)?;
        if let Previous::Version(order) = previous
            && !may_hold_the_write
        {
            return Ok(StoredVersion { order: Some(order), ..StoredVersion::default() });
        }
        let found = previous.load(&*self.storage, &write.storage_key).map_err(|error| {
            if let stored::LoadError::Damaged(_) = error {
                self.suspect(&write.storage_key);
                self.version_came(&write.storage_key);
            }
            load_cause(&error)
        })?;
        match found.map(|found| found.record) {
            None => Ok(StoredVersion::default()),
            Some(Record::Lww(version)) => Ok(StoredVersion {
                order: Some(version.order()),
                holds_the_write: version.request == Some(write.id),
                debt: None,
            }),
            Some(Record::Siblings(_) | Record::Cas(_)) => {
                Err(Cause::Storage("the stored record is no `lww` record".into()))
            }
        }
    }
}

/// Lets each answer leave with the early results of the group, or after its sync.
fn add_answers(answers: impl ExactSizeIterator<Item = (Voted, VoteTo)>, group: &mut Group) {
    let mut early = Vec::new();
    let mut waiting = Vec::with_capacity(answers.len());
    for (Voted { answer, must_wait }, to) in answers {
        if must_wait {
            waiting.push((answer, to));
        } else {
            early.push((answer, to));
        }
    }
    if !early.is_empty() {
        group.early.add(move || early.into_iter().for_each(|(answer, to)| to.send(Ok(answer))));
    }
    group.waiting.push(Box::new(move |synced| {
        for (answer, to) in waiting {
            to.send(synced.clone().map(|()| answer));
        }
    }));
}
