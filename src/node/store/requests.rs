//! What the writer does to remember the outcomes of requests (`src/replica/request_memory.rs`), and how the rest of the
//! node finds them.
//!
//! A node gives a write without a request id one of its own in two cases, but only while half of the room for ids is free:
//! - A strict `lww` write needs an id to be stored in one round trip. Without one, it takes a second round trip.
//! - A sloppy write that is forwarded needs an id to move on to another node. Without one, it waits for its home replica.
//!
//! `quoral load` sends its rows to an `lww` keyspace without ids. So it leaves half of the room to other clients, and slows down when it
//! has filled its own half.

use parking_lot::RwLockReadGuard;

use super::Committer;
use super::job::Job;
use super::writer::Writer;
use crate::replica::request_memory::{Location, RequestMemory};
use crate::replica::requests::{self, RememberedRequest, WriteOutcome};
use crate::replica::stored::LoadError;
use crate::storage::{Batch, Storage};
use crate::types::backlog::Backlog;
use crate::types::error::Cause;
use crate::types::ids::RequestId;

impl Committer {
    /// Finds the outcome of a write to the record under `storage_key`. It may not be durable yet.
    pub fn find_request(
        &self,
        storage: &dyn Storage,
        storage_key: &[u8],
        id: RequestId,
    ) -> Result<Option<WriteOutcome>, LoadError> {
        match self.find_remembered(storage, id)? {
            None => requests::find_in_record(storage, storage_key, id),
            remembered => Ok(remembered),
        }
    }

    /// Does the same as [`Committer::find_request`], but does not read the record. It finds each write that this node has
    /// coordinated in the last minutes.
    pub fn find_remembered(
        &self,
        storage: &dyn Storage,
        id: RequestId,
    ) -> Result<Option<WriteOutcome>, LoadError> {
        self.locate_request(id).outcomes(storage).into_iter().next().transpose()
    }

    /// Whether a recent request may be unknown here because its outcome could not be read at the start.
    pub fn has_lost_requests(&self) -> bool {
        self.writer().read_requests().is_incomplete(self.writer().clock.mono())
    }

    /// Where the outcomes of a request may be stored.
    pub fn locate_request(&self, id: RequestId) -> Location {
        self.writer().read_requests().locate(id)
    }

    /// How far [`Committer::forget_requests`] is behind.
    pub fn requests_backlog(&self) -> Backlog {
        let now = self.writer().clock.mono();
        Backlog::of(self.writer().read_requests().overdue(now))
    }

    /// Deletes about `most` outcomes of requests that need not be remembered any longer. Returns false if there are none.
    pub async fn forget_requests(&self, most: usize) -> Result<bool, Cause> {
        self.ask(|done| Job::Forget(most, done)).await
    }
}

impl Writer {
    pub(super) fn read_requests(&self) -> RwLockReadGuard<'_, RequestMemory> {
        self.requests.read()
    }

    /// Changes what is remembered, and keeps the metric up to date.
    pub(super) fn change_requests(&self, change: impl FnOnce(&mut RequestMemory)) {
        let mut memory = self.requests.write();
        change(&mut memory);
        self.metrics.requests_remembered.set(memory.count());
    }

    /// Adds the outcomes of requests to the batch that stores their versions. Call this only once for a batch.
    pub(super) fn remember(&self, requests: &[RememberedRequest], batch: &mut Batch) {
        self.read_requests().remember(requests, self.clock.wall(), batch);
    }

    /// Whether this outcome of a request is stored, or a later one. An older copy of the same write must not replace it: its coordinator
    /// would think that it has made the only copy, and make it the newest again.
    pub(super) fn remembers(&self, request: &RememberedRequest) -> bool {
        let outcomes = self.read_requests().locate(request.id).outcomes(&*self.storage);
        let rank = |outcome: &WriteOutcome| (outcome.stamp, outcome.fingerprint.is_some());
        // Of two attempts of a sibling the first one stays, because its dot shows whether the write was replaced.
        outcomes.iter().flatten().any(|known| known.dot.is_some() || rank(known) >= rank(&request.outcome))
    }

    pub(super) fn forget_requests(&self, most: usize) -> Result<bool, Cause> {
        self.expire_offers()?;
        let step = self.read_requests().forget(&*self.storage, self.clock.mono(), most);
        let step = step.map_err(|error| Cause::Storage(error.to_string()))?;
        if step.is_empty() {
            return Ok(false);
        }
        self.write(&step.batch)?;
        self.change_requests(|memory| memory.forgotten(step));
        Ok(true)
    }
}
