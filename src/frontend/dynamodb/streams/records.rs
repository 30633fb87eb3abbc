//! `GetRecords`. Many programs stop at an empty answer, so it reads on over changes that have no record.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::iterator::ShardIterator;
use super::known::KnownStream;
use super::record;
use crate::api::history::HistoryPage;
use crate::dynamodb::error::BadInput;
use crate::frontend::dynamodb::answer::{Answer, Array};
use crate::frontend::dynamodb::call::{Call, parsing};
use crate::frontend::dynamodb::error::ApiError;
use crate::frontend::dynamodb::fields::Fields;
use crate::types::log_position::Shard;

const PAGE_RECORDS: i64 = 1_000;
/// After this time the answer is empty, and its iterator goes on from there.
const SKIP_FOR: Duration = Duration::from_secs(2);

pub struct GetRecords {
    iterator: ShardIterator,
    limit: usize,
}

fn records_of(
    known: &KnownStream,
    region: &str,
    shard: Shard,
    page: &HistoryPage,
) -> Result<Array, BadInput> {
    let mut records = Array::default();
    for (position, _, change) in &page.changes {
        if let Some(record) = record::of(known, region, &position.sequence_number(shard), change)? {
            records.push(&record.close());
        }
    }
    Ok(records)
}

impl GetRecords {
    pub fn read(fields: &mut Fields<'_>) -> Result<GetRecords, BadInput> {
        let iterator = ShardIterator::read(fields.required("ShardIterator")?)?;
        let limit = fields.optional("Limit", |field| field.integer(1..=PAGE_RECORDS))?;
        Ok(GetRecords { iterator, limit: limit.unwrap_or(PAGE_RECORDS) as usize })
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let GetRecords { mut iterator, limit } = self;
        let shard = iterator.shard;
        let known = Arc::new(KnownStream::of(&call, &iterator.stream).await?);
        let deadline = Instant::now() + SKIP_FOR;
        loop {
            let page = known.read(&call, shard, iterator.position, limit).await?.reporting_gap()?;
            let HistoryPage { next, is_at_end, is_closed, .. } = page;
            iterator.position = next;
            let (known, region) = (known.clone(), call.region.clone());
            let records = parsing(page.bytes(), move || records_of(&known, &region, shard, &page)).await?;
            if records.is_empty() && !is_at_end && Instant::now() < deadline {
                continue;
            }
            let mut answer = Answer::default();
            answer.add_json("Records", &records.close());
            if !is_closed {
                answer.add("NextShardIterator", iterator.text(&call));
            }
            return Ok(answer);
        }
    }
}
