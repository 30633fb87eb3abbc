//! `BatchGetItem`.

use futures_util::StreamExt as _;
use tokio::time::Instant;

use super::batch::{self, TablePart, Tally};
use super::get::{self, Found, GetOptions, read_key};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::{BATCH_GETS, MESSAGE_BYTES};
use crate::dynamodb::value::Item;
use crate::frontend::dynamodb::answer::{Answer, Array, CapacityDetail};
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::ApiError;
use crate::frontend::dynamodb::fields::{Fields, violation};
use crate::types::limits::TIMEOUT_DEFAULT;

const OPERATION: &str = "BatchGetItem";
/// When the answer reaches its size limit, at most this many items have been read for nothing.
pub const GETS_AT_ONCE: usize = 25;

pub struct BatchGet {
    parts: Vec<TablePart<Gets>>,
    capacity: Option<CapacityDetail>,
}

struct Gets {
    keys: Vec<Item>,
    options: GetOptions,
    /// The parameters besides `Keys`, which the answer repeats with unprocessed keys.
    parameters: Answer,
}

impl Gets {
    /// `room` is the number of keys that the other tables have left.
    fn read(
        fields: &mut Fields<'_>,
        table: &str,
        room: usize,
        capacity: Option<CapacityDetail>,
    ) -> Result<Gets, BadInput> {
        let keys = fields.required("Keys")?;
        let count = keys.first_elements(BATCH_GETS)?.len();
        if count > BATCH_GETS {
            let rule = format!("Member must have length less than or equal to {BATCH_GETS}");
            return Err(violation(None, &format!("RequestItems.{table}.member.Keys"), rule));
        }
        if count > room {
            return Err(batch::too_many(OPERATION));
        }
        let mut parameters = Answer::default();
        for (name, json) in fields.rest() {
            parameters.add_json(name, json.as_bytes());
        }
        Ok(Gets {
            keys: keys.list(1..=BATCH_GETS, read_key)?,
            options: GetOptions::read(fields, capacity)?,
            parameters,
        })
    }
}

impl BatchGet {
    pub fn read(fields: &mut Fields<'_>) -> Result<BatchGet, BadInput> {
        let [capacity] = fields.choices([CapacityDetail::PARAMETER])?;
        let capacity = CapacityDetail::of(capacity);
        let mut parts = Vec::new();
        let mut room = BATCH_GETS;
        for TablePart { given, name, requests } in batch::table_parts(fields, OPERATION, BATCH_GETS)? {
            let gets = requests.object(|fields| Gets::read(fields, &name, room, capacity))?;
            room -= gets.keys.len();
            parts.push(TablePart { given, name, requests: gets });
        }
        Ok(BatchGet { parts, capacity })
    }

    /// The results in the order of the keys, with `None` for a failed get. They end early if the answer is full, or the time is up.
    async fn fetch(&self, call: &Call) -> Result<Vec<Option<Found>>, ApiError> {
        let mut tables = Vec::new();
        for part in &self.parts {
            tables.push(call.table(&part.name).await?);
        }
        let mut gets = Vec::new();
        for (part, table) in self.parts.iter().zip(&tables) {
            let Gets { keys, options, .. } = &part.requests;
            options.check(&table.schema)?;
            let requests = keys.iter().map(|key| get::request(table, key)).collect::<Result<Vec<_>, _>>()?;
            batch::check(call, &requests, |request| &request.key)?;
            gets.extend(requests.into_iter().map(|request| options.get(call, table, request)));
        }
        let began = Instant::now();
        let mut running = futures_util::stream::iter(gets).buffered(GETS_AT_ONCE);
        let mut tally = Tally::default();
        let mut results = Vec::new();
        let mut bytes = 0;
        while began.elapsed() < TIMEOUT_DEFAULT
            && let Some(result) = running.next().await
        {
            let found = tally.note(result);
            bytes += found.as_ref().and_then(|found| found.json.as_ref()).map_or(0, |json| json.len());
            if bytes > MESSAGE_BYTES {
                break;
            }
            results.push(found);
        }
        tally.finish()?;
        Ok(results)
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let mut results = self.fetch(&call).await?.into_iter();
        let mut responses = Answer::default();
        let mut unprocessed = Answer::default();
        let mut consumed = Vec::new();
        for TablePart { given, requests: Gets { keys, mut parameters, .. }, .. } in self.parts {
            let mut items = Array::default();
            let mut left = Array::default();
            let mut units = 0.0;
            for key in keys {
                let Some(found) = results.next().flatten() else {
                    left.push(&key.to_json());
                    continue;
                };
                units += found.units;
                if let Some(json) = &found.json {
                    items.push(json);
                }
            }
            responses.add_json(&given, &items.close());
            if !left.is_empty() {
                parameters.add_json("Keys", &left.close());
                unprocessed.add_json(&given, &parameters.close());
            }
            consumed.extend(self.capacity.map(|detail| detail.consumed(&given, units)));
        }
        let mut answer = Answer::default();
        answer.add_json("Responses", &responses.close());
        answer.add_json("UnprocessedKeys", &unprocessed.close());
        if self.capacity.is_some() {
            answer.add("ConsumedCapacity", consumed);
        }
        Ok(answer)
    }
}
