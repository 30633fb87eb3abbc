//! Where the items of a query or a scan come from.
//!
//! | request | reads | a segment is |
//! | --- | --- | --- |
//! | on a table | its records | a range of partitions |
//! | on a global index | its entries, and then the item of each | a range of the hashes with which terms begin |
//! | on a local index | the same | everything for segment 0, and nothing for the others |

use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;

use super::key_range::KeyRange;
use super::request::{Extent, Search, Segment};
use crate::api::ScanRequest;
use crate::api::index::{QueryRequest, TableQuery};
use crate::api::requests::ScanSegment;
use crate::dynamodb::error::BadInput;
use crate::dynamodb::keys::{self, escaped_text, ordered_text, partition_key, sort_key, term_prefix};
use crate::dynamodb::table::TableIndex;
use crate::dynamodb::value::Scalar;
use crate::frontend::dynamodb::call::{Call, KnownTable};
use crate::frontend::dynamodb::error::ApiError;
use crate::storage::schema::prefix_end;
use crate::storage::span::successor;
use crate::types::ids::PartitionId;
use crate::types::key::{Key, Position};
use crate::types::limits::{SORT_KEY_BYTES, TIMEOUT_DEFAULT};
use crate::version::entries::Filter;

/// The values of the first four hex digits of a hash.
const HASH_PREFIXES: u64 = 1 << 16;

/// The request for the next items. Functions return `None` in its place if there are no more.
pub enum Source {
    Records(ScanRequest),
    Index(QueryRequest),
}

fn outside() -> BadInput {
    BadInput::new("The provided starting key is outside query boundaries based on provided conditions")
}

/// The least sort key that is greater than this one, if there is one.
fn next_sort_key(sort_key: &[u8]) -> Option<Bytes> {
    if sort_key.len() < SORT_KEY_BYTES { Some(successor(sort_key)) } else { prefix_end(sort_key) }
        .map(Bytes::from)
}

fn all_records(table: &KnownTable) -> ScanRequest {
    ScanRequest {
        keyspace: table.name.clone(),
        partition_key: None,
        prefix: Bytes::new(),
        start: None,
        end: None,
        limit: None,
        reverse: false,
        skip_damaged: false,
        cursor: Bytes::new(),
        segment: None,
        r: None,
        sloppy: None,
        timeout: TIMEOUT_DEFAULT,
    }
}

fn query_table(
    table: &KnownTable,
    range: &KeyRange<'_>,
    reverse: bool,
    after: Option<Key>,
) -> Option<Source> {
    let mut low = range.low.map(sort_key);
    let mut high = range.high.map(sort_key);
    if let Some(after) = after {
        *(if reverse { &mut high } else { &mut low }) = Excluded(after.sort_key().clone());
    }
    let start = match low {
        Included(low) => low,
        Excluded(low) => next_sort_key(&low)?,
        Unbounded => Bytes::new(),
    };
    let end = match high {
        Included(high) => next_sort_key(&high),
        Excluded(high) => Some(high),
        Unbounded => None,
    };
    Some(Source::Records(ScanRequest {
        partition_key: Some(partition_key(range.partition[0])),
        prefix: range.prefix.map(sort_key).unwrap_or_default(),
        start: Some(start),
        end,
        reverse,
        ..all_records(table)
    }))
}

fn scan_table(table: &KnownTable, segment: Segment, after: Option<Key>) -> Result<Option<Source>, BadInput> {
    let partitions = table.map.partitions;
    let mut share = segment.share(partitions.count().into());
    if let Some(after) = &after {
        let partition = partitions.of(Position::of(&table.name, after.partition_key())).0.into();
        if !share.contains(&partition) {
            return Err(segment.foreign_start());
        }
        share.start = partition;
    }
    if share.is_empty() {
        return Ok(None);
    }
    let segment = ScanSegment {
        first: PartitionId(share.start as u16),
        last: PartitionId((share.end - 1) as u16),
        after,
    };
    Ok(Some(Source::Records(ScanRequest { segment: Some(segment), ..all_records(table) })))
}

fn terms_in(range: &KeyRange<'_>, index: &TableIndex) -> Filter {
    let front = term_prefix(if index.is_local { &[] } else { &range.partition[..] }, &range.fixed);
    if index.key.sort.is_empty() {
        return Filter { eq: Some(front), ..Filter::default() };
    }
    let is_last = range.fixed.len() + 1 == index.key.sort.len();
    let term =
        |value: &Scalar| front.clone() + &if is_last { ordered_text(value) } else { escaped_text(value) };
    // The least text that is greater than all terms with this value. If another attribute follows, they go on with the character 0.
    let after = |value: &Scalar| term(value) + if is_last { "\0" } else { "\x01" };
    let start = match range.low {
        Included(low) => Some(term(low)),
        Excluded(low) => Some(after(low)),
        Unbounded => None,
    };
    let end = match range.high {
        Included(high) => Some(after(high)),
        Excluded(high) => Some(term(high)),
        Unbounded => None,
    };
    Filter { eq: None, prefix: Some(range.prefix.map_or(front.clone(), term)), start, end }
}

/// `None` if the segment is empty.
fn terms_of(segment: Segment, index: &TableIndex) -> Option<Filter> {
    let count = if index.is_local { 1 } else { HASH_PREFIXES };
    let share = segment.share(count);
    let border = |at: u64| (0 < at && at < count).then(|| format!("{at:04x}"));
    (!share.is_empty()).then(|| Filter {
        start: border(share.start),
        end: border(share.end),
        ..Filter::default()
    })
}

impl Source {
    pub fn of(search: &Search, table: &KnownTable) -> Result<Option<Source>, BadInput> {
        let schema = &table.schema;
        let start = search.start.as_ref();
        let after = start.map(|start| schema.key.key_of(start)).transpose()?;
        if let (Extent::Query { condition, .. }, Some(start)) = (&search.extent, start)
            && !condition.holds(start)
        {
            return Err(outside());
        }
        let Some(index) = search.index_in(schema)? else {
            return match &search.extent {
                Extent::Query { condition, reverse } => Ok(query_table(
                    table,
                    &KeyRange::of(condition, &schema.search_key(None))?,
                    *reverse,
                    after,
                )),
                Extent::Scan(segment) => scan_table(table, *segment, after),
            };
        };
        let term =
            start.map(|start| keys::term(&index.term_attributes(), start).ok_or_else(outside)).transpose()?;
        let all = QueryRequest {
            keyspace: table.name.clone(),
            index: index.name.clone(),
            partition_key: None,
            filter: Filter::default(),
            limit: None,
            reverse: false,
            cursor: Bytes::new(),
            of_table: Some(TableQuery { after: term.zip(after) }),
            r: None,
            timeout: TIMEOUT_DEFAULT,
        };
        Ok(match &search.extent {
            Extent::Query { condition, reverse } => {
                let range = KeyRange::of(condition, &index.key)?;
                let partition_key = index.is_local.then(|| partition_key(range.partition[0]));
                Some(Source::Index(QueryRequest {
                    partition_key,
                    filter: terms_in(&range, index),
                    reverse: *reverse,
                    ..all
                }))
            }
            Extent::Scan(segment) => {
                terms_of(*segment, index).map(|filter| Source::Index(QueryRequest { filter, ..all }))
            }
        })
    }

    /// Returns the stored JSON of up to `limit` items, and where to continue. The list can be empty even if more items follow.
    pub async fn read(self, call: &Call, limit: u64) -> Result<(Vec<Bytes>, Option<Source>), ApiError> {
        let limit = Some(limit);
        match self {
            Source::Records(request) => {
                let page = call
                    .node
                    .scan_page(&call.caller, ScanRequest { limit, ..request.clone() }.validate()?)
                    .await?;
                let stored = page.entries.into_iter().flat_map(|entry| entry.siblings).map(|live| live.value);
                Ok((
                    stored.collect(),
                    page.cursor.map(|cursor| Source::Records(ScanRequest { cursor, ..request })),
                ))
            }
            Source::Index(request) => {
                let page = call
                    .node
                    .query_page(&call.caller, QueryRequest { limit, ..request.clone() }.validate()?)
                    .await?;
                let stored = page.rows.into_iter().flat_map(|row| row.found.siblings).map(|live| live.value);
                Ok((
                    stored.collect(),
                    page.cursor.map(|cursor| Source::Index(QueryRequest { cursor, ..request })),
                ))
            }
        }
    }
}
