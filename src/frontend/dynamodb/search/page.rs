//! Collects one page of a query or a scan. `Limit` and the megabyte count the items that were read, before the filter.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};

use super::request::{Extent, Search, Select};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::{MESSAGE_BYTES, PAGE_BYTES};
use crate::dynamodb::table::{Table, TableIndex};
use crate::dynamodb::value::Item;
use crate::frontend::dynamodb::answer::{Answer, Array, CapacityDetail, read_units};

pub struct Page {
    pub(super) search: Search,
    table: Arc<Table>,
    index: Option<TableIndex>,
    items: Array,
    count: u64,
    scanned: u64,
    scanned_bytes: usize,
    /// The key attributes of the last item that was read.
    last_key: Option<Item>,
    /// As at Amazon, a full page says so without having looked.
    pub(super) may_have_more: bool,
}

impl Page {
    pub fn new(search: Search, table: Arc<Table>) -> Result<Page, BadInput> {
        let index = search.index_in(&table)?.cloned();
        Ok(Page {
            search,
            table,
            index,
            items: Array::default(),
            count: 0,
            scanned: 0,
            scanned_bytes: 0,
            last_key: None,
            may_have_more: false,
        })
    }

    /// How many more items may be read.
    pub fn room(&self) -> u64 {
        let is_full = self.scanned_bytes >= PAGE_BYTES || self.items.bytes() >= MESSAGE_BYTES;
        if is_full { 0 } else { self.search.limit - self.scanned }
    }

    /// Whether a later page could begin where this one is.
    pub fn has_position(&self) -> bool {
        self.last_key.is_some()
    }

    fn key_names(&self) -> impl Iterator<Item = &str> {
        self.table.key.names().chain(self.index.iter().flat_map(|index| index.key.names()))
    }

    /// Adds stored items, as far as there is room.
    pub fn with(mut self, stored: &[Bytes]) -> Result<Page, BadInput> {
        let mut last = None;
        for json in stored {
            if self.room() == 0 {
                break;
            }
            let item = Item::from_json(json)?;
            // A global index knows its partition keys only by their hashes.
            if matches!(&self.search.extent, Extent::Query { condition, .. } if !condition.holds(&item)) {
                continue;
            }
            self.add(&item, json);
            last = Some(item);
        }
        if let Some(last) = last {
            self.last_key = Some(last.only(self.key_names()));
        }
        Ok(self)
    }

    fn add(&mut self, item: &Item, json: &[u8]) {
        let projected = self.index.as_ref().and_then(|index| self.table.projection(index, item));
        let in_index = projected.as_ref().unwrap_or(item);
        self.scanned += 1;
        self.scanned_bytes += in_index.size();
        // Only through a local index can a request reach the attributes that are not projected.
        let visible = if self.index.as_ref().is_some_and(|index| index.is_local) { item } else { in_index };
        if self.search.filter.as_ref().is_some_and(|filter| !filter.holds(visible)) {
            return;
        }
        self.count += 1;
        match (&self.search.select, &projected) {
            (Select::Count, _) => {}
            (Select::Paths(paths), _) => self.items.push(&paths.of(visible).to_json()),
            (Select::Projected, Some(projected)) => self.items.push(&projected.to_json()),
            (Select::Projected, None) | (Select::All, _) => self.items.push(json),
        }
    }

    fn consumed(&self, detail: CapacityDetail) -> Value {
        let units = read_units(self.scanned_bytes, self.search.is_consistent);
        let mut consumed = detail.consumed(&self.search.table, units);
        if let (CapacityDetail::Indexes, Some(index)) = (detail, &self.index) {
            let kind = if index.is_local { "LocalSecondaryIndexes" } else { "GlobalSecondaryIndexes" };
            consumed[kind][&index.name] = consumed["Table"].take();
            consumed["Table"] = json!({ "CapacityUnits": 0.0 });
        }
        consumed
    }

    /// The members `Count` and `ScannedCount`.
    pub fn counts(&self) -> Answer {
        let mut answer = Answer::of("Count", self.count);
        answer.add("ScannedCount", self.scanned);
        answer
    }

    /// The key behind which the next page begins, if there may be one.
    pub fn cursor(&self) -> Option<&Item> {
        if self.may_have_more { self.last_key.as_ref() } else { None }
    }

    /// Adds the items, the cursor and the capacity to `answer`.
    pub fn complete(self, mut answer: Answer) -> Answer {
        if let Some(key) = self.cursor() {
            answer.add_json("LastEvaluatedKey", &key.to_json());
        }
        if let Some(detail) = self.search.capacity {
            answer.add("ConsumedCapacity", self.consumed(detail));
        }
        if self.search.select != Select::Count {
            answer.add_json("Items", &self.items.close());
        }
        answer
    }
}
