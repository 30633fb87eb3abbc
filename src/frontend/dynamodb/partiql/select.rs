//! Runs a `SELECT`: page by page in `ExecuteStatement`, and as the get of one item in a batch or a transaction.

use std::sync::Arc;

use futures_util::StreamExt as _;

use super::plan::{Plan, check_order, single_key};
use super::statement::Select;
use super::token::{Fingerprint, foreign_token};
use crate::dynamodb::condition::Condition;
use crate::dynamodb::error::BadInput;
use crate::dynamodb::keys::{KeySchema, check_exactly};
use crate::dynamodb::limits::PAGE_BYTES;
use crate::dynamodb::table::Table;
use crate::dynamodb::value::Item;
use crate::frontend::dynamodb::answer::{Answer, Array, CapacityDetail};
use crate::frontend::dynamodb::call::{Call, KnownTable};
use crate::frontend::dynamodb::error::ApiError;
use crate::frontend::dynamodb::items::batch_get::GETS_AT_ONCE;
use crate::frontend::dynamodb::items::get::{self, GetOptions};
use crate::frontend::dynamodb::search::{self, Extent, Search, Segment};
use crate::frontend::dynamodb::shape::Shape;

/// The parameters of `ExecuteStatement` that concern a page.
pub struct Paging {
    /// The key in the `NextToken`.
    pub start: Option<Item>,
    /// How many items are read, before the filter.
    pub limit: u64,
    pub is_consistent: bool,
    pub capacity: Option<CapacityDetail>,
}

impl Select {
    /// The key and the options of a get. `None` unless the statement names one item of the table.
    pub(super) fn into_get(
        self,
        schema: &KeySchema,
        is_consistent: bool,
        capacity: Option<CapacityDetail>,
    ) -> Result<Option<(Item, GetOptions)>, BadInput> {
        let Some(key) = self.only_key(schema)? else { return Ok(None) };
        check_order(&self.order, &schema.attributes())?;
        let options = self.get_options(std::slice::from_ref(&key), is_consistent, capacity);
        Ok(Some((key, options)))
    }

    fn only_key(&self, schema: &KeySchema) -> Result<Option<Item>, BadInput> {
        match (&self.clause, &self.index) {
            (Some(clause), None) => single_key(clause, schema),
            _ => Ok(None),
        }
    }

    /// There is no filter if the keys alone meet the clause, because an item need not be parsed then.
    fn get_options(self, keys: &[Item], is_consistent: bool, capacity: Option<CapacityDetail>) -> GetOptions {
        let is_met = |clause: &Condition, key: &Item| {
            clause.attributes().all(|name| key.get(name).is_some()) && clause.holds(key)
        };
        let filter = self.clause.filter(|clause| !keys.iter().all(|key| is_met(clause, key))).map(Arc::new);
        GetOptions {
            shape: self.columns.map(Shape::Columns).map(Arc::new),
            filter,
            is_consistent,
            capacity,
            is_strict: true,
        }
    }

    fn plan(&self, table: &Table, paging: &Paging) -> Result<Plan, BadInput> {
        let missing = || BadInput::new("The table does not have the specified index");
        let index = self.index.as_ref().map(|name| table.index(name).ok_or_else(missing)).transpose()?;
        let key = table.search_key(index);
        let plan = Plan::of(self.clause.as_ref(), &self.order, &key, index.is_some())?;
        if paging.is_consistent && index.is_some_and(|index| !index.is_local) {
            return Err(BadInput::new(
                "Strongly consistent read is not supported on Global Secondary Indexes",
            ));
        }
        if let Some(start) = &paging.start {
            check_exactly(table.key.attributes().chain(key.attributes()), start)
                .map_err(|_| foreign_token())?;
        }
        Ok(plan)
    }

    /// Most statements name one item. They need neither a plan nor a token, and cost little more than `GetItem` without them.
    pub(super) async fn run(self, call: &Call, table: &str, paging: Paging) -> Result<Answer, ApiError> {
        let table = call.table(table).await?;
        let is_plain = paging.start.is_none() && self.order.is_empty();
        let Some(key) = self.only_key(&table.schema.key)?.filter(|_| is_plain) else {
            return Box::pin(self.page(call, table, paging)).await;
        };
        let options = self.get_options(std::slice::from_ref(&key), paging.is_consistent, paging.capacity);
        options.check(&table.schema)?;
        let found = options.get(call, &table, get::request(&table, &key)?).await?;
        let mut items = Array::default();
        if let Some(json) = &found.json {
            items.push(json);
        }
        Ok(answer_of_gets(items, found.units, &table, &paging))
    }

    async fn page(self, call: &Call, mut table: KnownTable, paging: Paging) -> Result<Answer, ApiError> {
        if self.index.as_ref().is_some_and(|name| table.schema.index(name).is_none()) {
            table = Box::pin(call.newest_table(&table.name)).await?;
        }
        let (first, further) = match self.plan(&table.schema, &paging)? {
            Plan::Gets(keys) => return self.get(keys, call, &table, paging).await,
            Plan::Scan => (Extent::Scan(Segment::WHOLE), Vec::new()),
            Plan::Queries { conditions, reverse } => {
                let is_done =
                    |condition: &Condition| paging.start.as_ref().is_some_and(|key| !condition.holds(key));
                let conditions = conditions.into_iter().skip_while(is_done);
                let mut extents = conditions.map(|condition| Extent::Query { condition, reverse });
                (extents.next().ok_or_else(foreign_token)?, extents.collect())
            }
        };
        let fingerprint = Fingerprint::of(&table.name, &self);
        let Paging { start, limit, is_consistent, capacity } = paging;
        let search = Search {
            table: table.name.clone(),
            index: self.index,
            extent: first,
            start,
            filter: self.clause,
            select: self.columns.map(Shape::Columns).map_or(search::Select::Projected, search::Select::Paths),
            limit,
            is_consistent,
            capacity,
            is_strict: true,
        };
        search.check_paths(&table.schema)?;
        let page = search.collect(further, call, &table).await?;
        let answer =
            page.cursor().map_or_else(Answer::default, |key| Answer::of("NextToken", fingerprint.token(key)));
        Ok(page.complete(answer))
    }

    /// Each key counts against the limit, also if it has no item.
    async fn get(
        self,
        keys: Vec<Item>,
        call: &Call,
        table: &KnownTable,
        paging: Paging,
    ) -> Result<Answer, ApiError> {
        let keys = match &paging.start {
            Some(start) => &keys[1 + keys.iter().position(|key| key == start).ok_or_else(foreign_token)?..],
            None => &keys[..],
        };
        let fingerprint = Fingerprint::of(&table.name, &self);
        let options = self.get_options(keys, paging.is_consistent, paging.capacity);
        options.check(&table.schema)?;
        let mut gets = Vec::with_capacity(keys.len());
        for key in keys.iter().take(paging.limit.try_into().unwrap_or(usize::MAX)) {
            gets.push(options.get(call, table, get::request(table, key)?));
        }
        let mut running = futures_util::stream::iter(gets).buffered(GETS_AT_ONCE.min(keys.len()).max(1));
        let mut items = Array::default();
        let mut units = 0.0;
        let mut done = 0;
        while items.bytes() < PAGE_BYTES
            && let Some(found) = running.next().await
        {
            let found = found?;
            done += 1;
            units += found.units;
            if let Some(json) = &found.json {
                items.push(json);
            }
        }

        let mut answer = answer_of_gets(items, units, table, &paging);
        if done < keys.len() {
            let last = &keys[done - 1];
            answer.add("NextToken", fingerprint.token(last));
            answer.add_json("LastEvaluatedKey", &last.to_json());
        }
        Ok(answer)
    }
}

fn answer_of_gets(items: Array, units: f64, table: &KnownTable, paging: &Paging) -> Answer {
    let mut answer = Answer::default();
    answer.add_json("Items", &items.close());
    if let Some(detail) = paging.capacity {
        answer.add("ConsumedCapacity", detail.consumed(&table.name, units));
    }
    answer
}
