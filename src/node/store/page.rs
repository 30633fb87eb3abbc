//! Stores a page of a transfer: many records that another node has sent together (`src/rebalance/mod.rs`).
//!
//! Invariants:
//! 1. Each record is merged with the stored one, like any record of a repair. So the Merkle trees, the index of
//!    dead records and the remembered requests follow it.
//! 2. The position of a page is written after its records, so a crash can lose it alone, but never keeps it without
//!    the records.
//! 3. A page that was read too long ago is refused, when its turn comes. A key in it may have been deleted since,
//!    and its tombstone purged.
//! 4. A client's write waits for a few milliseconds at most, however large the page is. The commit thread stores only a
//!    part of the page, then does the other jobs that wait, and then stores the next part.
//!
//! The records of a page are written one by one, not in one batch of the storage. Nothing needs them to become
//! visible together, and the engine writes single records as fast.

use std::sync::Arc;
use std::time::Duration;

use super::Committer;
use super::job::{IncomingPage, Job, PagePart, PagePosition, StoredPage};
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
        let page = Arc::new(page);
        let mut stored = StoredPage::default();
        let mut from = 0;
        loop {
            let job = |done| {
                let job = Job::Page(page.clone(), from, done);
                match condition {
                    Some(condition) => Job::If(condition, Box::new(job)),
                    None => job,
                }
            };
            match self.ask(job).await {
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
