//! Stores a page of a transfer: many records that another node has sent together (`src/rebalance/mod.rs`).
//!
//! Invariants:
//! 1. The result is that of merging each record with the stored one, like any record of a repair. So the Merkle trees, the index of
//!    dead records and the remembered requests follow it.
//! 2. The position of a page is written after its records, so a crash can lose it alone, but never keeps it without
//!    the records.
//! 3. A page that was read too long ago is refused, when its turn comes. A key in it may have been deleted since,
//!    and its tombstone purged.
//! 4. A client's write waits for a few milliseconds at most, however large the page is. The commit thread stores only a
//!    part of the page, then does the other jobs that wait, and then stores the next part. A table takes three syncs instead, so it
//!    is used only while a sync is shorter than such a part.
//!
//! Most records of a page become a table of the engine, on another thread (`page_table.rs`). The rest is written one by one.

use std::sync::Arc;
use std::time::Duration;

use super::Committer;
use super::job::{AddedTable, Incoming, IncomingPage, Job, PagePart, PagePosition, StoredPage};
use super::writer::Writer;
use crate::replica::apply::ApplyOutcome;
use crate::replica::partition_copies::Condition;
use crate::storage::Batch;
use crate::types::error::Cause;

impl Committer {
    /// Stores a page, and returns when it is durable. A page that comes too late fails as [`Cause::NotBegun`], and one
    /// whose condition does not hold any more as [`Cause::OwnersChanged`].
    pub async fn store_page(
        &self,
        page: IncomingPage,
        condition: Option<Condition>,
    ) -> Result<StoredPage, Cause> {
        let mut page = Arc::new(page);
        let added = self.store_as_table(&page, condition).await?;
        if !added.stored.is_empty() {
            let mut positions = 0..;
            let is_left =
                |_: &Incoming| positions.next().is_some_and(|at| added.stored.binary_search(&at).is_err());
            Arc::make_mut(&mut page).records.retain(is_left);
        }
        let mut stored = StoredPage { new: added.stored.len(), took: added.took };
        let mut from = 0;
        loop {
            match self.ask(|done| on_condition(condition, Job::Page(page.clone(), from, done))).await {
                Err(Cause::Overloaded(delay)) => tokio::time::sleep(delay).await,
                Err(cause) => return Err(cause),
                Ok(part) => {
                    stored.new += part.new;
                    stored.took += part.took;
                    match part.next {
                        Some(next) => from = next,
                        None => return Ok(stored),
                    }
                }
            }
        }
    }

    /// Stores what a table can have of the page. The other records are left.
    async fn store_as_table(
        &self,
        page: &Arc<IncomingPage>,
        condition: Option<Condition>,
    ) -> Result<AddedTable, Cause> {
        if page.records.is_empty() {
            return Ok(AddedTable::default());
        }
        let shared = page.clone();
        let table = self.on_background_thread(move |committer, storage| {
            committer.writer().prepare_table(storage, &shared)
        });
        let Some(table) = table.await else { return Ok(AddedTable::default()) };
        match self.ask(|done| on_condition(condition, Job::Table(page.clone(), table, done))).await {
            Err(Cause::Overloaded(_)) => Ok(AddedTable::default()),
            added => added,
        }
    }
}

fn on_condition(condition: Option<Condition>, job: Job) -> Job {
    match condition {
        Some(condition) => Job::If(condition, Box::new(job)),
        None => job,
    }
}

impl Writer {
    /// Stores records of a page until its turn is over, from the record with the number `from` on.
    pub(super) fn store_page(&self, page: &IncomingPage, from: usize) -> Result<PagePart, Cause> {
        let began = self.clock.mono();
        if began >= page.until {
            return Err(Cause::NotBegun);
        }
        let took = || Duration::from_micros(self.clock.mono().micros_since(began));
        self.list_page(page)?;
        let mut new = 0;
        for (number, incoming) in page.records.iter().enumerate().skip(from) {
            let took = took();
            if number > from && took >= page.turn {
                return Ok(PagePart { new, next: Some(number), took });
            }
            new += usize::from(matches!(self.apply(incoming)?, ApplyOutcome::Changed(_)));
        }
        match &page.position {
            PagePosition::Refill(position) => {
                self.write(&Batch { writes: vec![position.clone()] })?;
            }
            PagePosition::PartitionCopy(event) => self.step_copy(page.tree, event.clone())?,
        }
        Ok(PagePart { new, next: None, took: took() })
    }
}
