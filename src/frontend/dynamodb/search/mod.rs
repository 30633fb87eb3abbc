//! `Query` and `Scan`, of a table or of an index.
//!
//! `request` reads the parameters, and `source` turns them into a scan or a query of `api`. The pages of those may be empty, or end
//! at a tombstone. But a page of DynamoDB must end at an item, whose key is its cursor. So `page` collects as many as it needs.

mod key_range;
mod page;
mod request;
mod source;

use tokio::time::Instant;

use self::page::Page;
pub use self::request::{Extent, Search, Segment, Select};
use self::source::Source;
use super::answer::Answer;
use super::call::{Call, KnownTable, parsing};
use super::error::{ApiError, ErrorType};
use crate::dynamodb::condition::Condition;
use crate::types::limits::{TIMEOUT_DEFAULT, TIMEOUT_MAX};

impl Search {
    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let mut table = call.table(&self.table).await?;
        if self.index_in(&table.schema).is_err() {
            table = call.newest_table(&self.table).await?;
        }
        self.check(&table.schema)?;
        let page = self.collect(Vec::new(), &call, &table).await?;
        let counts = page.counts();
        Ok(page.complete(counts))
    }

    /// Reads one page. If it has room at the end of the search's own extent, it goes on with the `further` ones.
    pub async fn collect(
        self,
        further: Vec<Extent>,
        call: &Call,
        table: &KnownTable,
    ) -> Result<Page, ApiError> {
        let mut further = further.into_iter();
        let mut source = Source::of(&self, table)?;
        let cost_factor = self.filter.as_ref().map_or(1, Condition::cost_factor);
        let mut page = Page::new(self, table.schema.clone())?;
        let began = Instant::now();
        loop {
            let Some(next) = source else {
                let Some(extent) = further.next() else { return Ok(page) };
                page.search.extent = extent;
                page.search.start = None;
                source = Source::of(&page.search, table)?;
                continue;
            };
            let stored;
            (stored, source) = next.read(call, page.room()).await?;
            call.check_same(table)?;
            let bytes: usize = stored.iter().map(|json| json.len()).sum();
            page = parsing(cost_factor * bytes, move || page.with(&stored)).await?;
            let is_unfinished = source.is_some() || !further.as_slice().is_empty();
            let is_late = is_unfinished && page.has_position() && began.elapsed() > TIMEOUT_DEFAULT;
            if page.room() == 0 || is_late {
                page.may_have_more = true;
                return Ok(page);
            }
            if is_unfinished && began.elapsed() > TIMEOUT_MAX {
                let text = "Only deleted items were found for a minute; read a smaller range or segment, or wait until their tombstones are purged";
                return Err(ErrorType::ServiceUnavailable.with(text));
            }
        }
    }
}
