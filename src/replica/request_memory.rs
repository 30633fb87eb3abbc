//! All outcomes of requests that a node remembers, in whichever form they are stored.
//!
//! Nearly all outcomes are in packs (`request_packs`). An outcome has a key of its own (`requests`) in two cases: a fallback
//! has stored it together with a hint, or the stored packs could not be read.

use std::time::Duration;

use super::request_packs::{LikelyPacks, OldPacks, Packs};
use super::request_periods::Periods;
use super::requests::{self, RememberedRequest, WriteOutcome};
use super::stored::LoadError;
use crate::quorum::recall::Memory;
use crate::storage::{Batch, Storage, StorageError, schema};
use crate::types::ids::RequestId;
use crate::types::limits::REQUEST_MEMORY;
use crate::types::time::{Mono, WallMs};

/// Knows where the outcomes of requests are stored.
#[derive(Debug, Default)]
pub struct RequestMemory {
    /// `None` if the stored packs could not be read. Then no pack is written, because it could replace one of them.
    packs: Option<Packs>,
    /// The periods of the outcomes that have keys of their own.
    periods: Periods,
    /// How many outcomes have keys of their own.
    singles: u64,
    /// When it was found that the stored outcomes can't be read.
    lost_at: Option<Mono>,
}

/// Where the outcomes of one request may be stored. It does not borrow the [`RequestMemory`], so a reader that waits for the disk
/// holds no lock that writes need.
#[derive(Debug)]
pub struct Location {
    id: RequestId,
    packs: Option<LikelyPacks>,
    periods: Vec<u64>,
}

impl Location {
    /// All outcomes of the request: those in packs, and then the others, each with the latest first. An error stands for one
    /// that can't be read.
    pub fn outcomes(self, storage: &dyn Storage) -> Vec<Result<WriteOutcome, LoadError>> {
        let Location { id, packs, periods, .. } = self;
        let mut outcomes = packs.map(|packs| packs.outcomes(storage)).unwrap_or_default();
        let single = |period| requests::remembered(storage, period, id).transpose();
        outcomes.extend(periods.into_iter().filter_map(single));
        outcomes
    }

    /// Whether the request surely has no outcome. This reads nothing.
    pub fn is_nowhere(&self) -> bool {
        self.periods.is_empty() && self.packs.as_ref().is_none_or(LikelyPacks::is_empty)
    }
}

/// One step of the deletion of old outcomes.
#[derive(Debug, Default)]
pub struct ForgetStep {
    /// What must be written.
    pub batch: Batch,
    packs: OldPacks,
    /// A period that is over, and has no outcomes any more.
    empty_period: Option<u64>,
    /// Whether the batch deletes the mark of [`loss_batch`].
    ends_loss: bool,
}

impl ForgetStep {
    /// Whether there was nothing to forget.
    pub fn is_empty(&self) -> bool {
        self.batch.is_empty() && self.empty_period.is_none()
    }
}

/// Marks the stored outcomes as incomplete, until the node has run for [`REQUEST_MEMORY`] without a break.
pub fn loss_batch() -> Batch {
    let key = schema::meta_key(schema::META_REQUESTS_LOST);
    let mut batch = Batch::new();
    batch.put(key.clone(), schema::seal(&key, &[1]));
    batch
}

impl RequestMemory {
    /// Reads what is stored, after a start.
    pub fn load(storage: &dyn Storage, now: Mono) -> Result<RequestMemory, StorageError> {
        let (singles, periods) = requests::count(storage, now)?;
        let lost_at = storage.get(&schema::meta_key(schema::META_REQUESTS_LOST))?.map(|_| now);
        Ok(RequestMemory { packs: Some(Packs::load(storage, now)?), periods, singles, lost_at })
    }

    /// The memory of a node that can't read what it has stored.
    pub fn lost(now: Mono) -> RequestMemory {
        RequestMemory { lost_at: Some(now), ..RequestMemory::default() }
    }

    /// Whether a client may still repeat a request whose outcome was lost.
    pub fn is_incomplete(&self, now: Mono) -> bool {
        self.lost_at.is_some_and(|at| now <= at + REQUEST_MEMORY)
    }

    /// What it means if a request id of this age has no outcome here.
    pub fn memory(&self, now: Mono, age: Option<Duration>) -> Memory {
        let Some(lost_at) = self.lost_at else { return Memory::Whole };
        Memory::after_loss(Duration::from_micros(now.micros_since(lost_at)), age)
    }

    /// Notes that something else was lost that this node knew about recent requests.
    pub fn note_loss(&mut self, now: Mono) {
        self.lost_at = Some(now);
    }

    /// The number of stored outcomes.
    pub fn count(&self) -> u64 {
        self.singles + self.packs.as_ref().map_or(0, Packs::count) as u64
    }

    /// Where the outcomes of a request may be stored. This reads nothing.
    pub fn locate(&self, id: RequestId) -> Location {
        Location {
            id,
            packs: self.packs.as_ref().map(|packs| packs.locate(id)),
            periods: self.periods.with(id),
        }
    }

    /// Adds the outcomes of writes to the batch that stores these writes, so that both are durable together.
    pub fn remember(&self, requests: &[RememberedRequest], now: WallMs, batch: &mut Batch) {
        match &self.packs {
            Some(packs) => packs.remember(requests, batch),
            None => requests.iter().for_each(|request| request.remember(now, batch)),
        }
    }

    /// How many more outcomes have keys of their own after `batch`. Call this before the batch is written.
    pub fn growth(&self, storage: &dyn Storage, batch: &Batch) -> i64 {
        // If the storage can't be read, other operations will report that. Here only the count may become wrong.
        requests::growth(storage, &self.periods, batch).unwrap_or(0)
    }

    /// Notes a batch that was written. `growth` comes from [`RequestMemory::growth`].
    pub fn note(&mut self, batch: &Batch, growth: i64, now: Mono) {
        self.singles = self.singles.saturating_add_signed(growth);
        self.periods.note(batch, now);
        if let Some(packs) = &mut self.packs {
            packs.note(batch, now);
        }
    }

    /// For how long the oldest outcome has been kept without need.
    pub fn overdue(&self, now: Mono) -> Duration {
        let due = self.packs.as_ref().and_then(Packs::first_due).into_iter().chain(self.periods.first_due());
        Duration::from_micros(due.min().map_or(0, |due| now.micros_since(due)))
    }

    /// Finds about `most` outcomes that need not be remembered any longer. When the batch of the result is
    /// written, the result must be passed to [`RequestMemory::forgotten`].
    pub fn forget(&self, storage: &dyn Storage, now: Mono, most: usize) -> Result<ForgetStep, StorageError> {
        let mut step = ForgetStep::default();
        if let Some(packs) = &self.packs {
            step.packs = packs.forget(storage, now, most, &mut step.batch);
            step.ends_loss = self.lost_at.is_some() && !self.is_incomplete(now);
        }
        if step.ends_loss {
            step.batch.delete(schema::meta_key(schema::META_REQUESTS_LOST));
        }
        // Packs come first, so that a period which can't be read does not keep them for ever.
        if let Some(period) = self.periods.over(now).filter(|_| step.is_empty()) {
            step.batch = requests::forget(storage, period, most)?;
            step.empty_period = step.batch.is_empty().then_some(period);
        }
        Ok(step)
    }

    /// Notes that old outcomes were deleted.
    pub fn forgotten(&mut self, step: ForgetStep) {
        self.lost_at.take_if(|_| step.ends_loss);
        if let Some(period) = step.empty_period {
            self.periods.remove(period);
        }
        if let Some(packs) = &mut self.packs {
            packs.forgotten(step.packs);
        }
    }
}
