//! `BatchWriteItem`.

use futures_util::future::join_all;

use super::batch::{self, TablePart, Tally};
use super::write::{self, COLLECTION_METRICS, Intent};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::keys::check_exactly;
use crate::dynamodb::limits::BATCH_WRITES;
use crate::dynamodb::write::Wanted;
use crate::frontend::dynamodb::answer::{Answer, Array, CapacityDetail};
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::ApiError;
use crate::frontend::dynamodb::fields::{Field, Fields, violation};

const OPERATION: &str = "BatchWriteItem";

pub struct BatchWrite {
    parts: Vec<TablePart<Vec<Entry>>>,
    capacity: Option<CapacityDetail>,
    wants_collections: bool,
}

struct Entry {
    intent: Intent,
    /// The request as the client has sent it, in case it stays unprocessed.
    json: String,
}

fn entry(field: Field<'_>) -> Result<Entry, BadInput> {
    let json = field.json;
    let intent = field.object(|fields| match (fields.take("PutRequest"), fields.take("DeleteRequest")) {
        (Some(put), None) => put.object(|fields| Intent::put(fields.required("Item")?)),
        (None, Some(delete)) => delete.object(|fields| Intent::delete(fields.required("Key")?)),
        _ => Err(BadInput::parameter("A WriteRequest needs exactly one of PutRequest and DeleteRequest")),
    })?;
    Ok(Entry { intent, json: json.to_owned() })
}

impl BatchWrite {
    pub fn read(fields: &mut Fields<'_>) -> Result<BatchWrite, BadInput> {
        let [capacity, collections] = fields.choices([CapacityDetail::PARAMETER, COLLECTION_METRICS])?;
        let mut parts = Vec::new();
        let mut count = 0;
        for TablePart { given, name, requests } in batch::table_parts(fields, OPERATION, BATCH_WRITES)? {
            let requests = requests.first_elements(BATCH_WRITES)?;
            if !(1..=BATCH_WRITES).contains(&requests.len()) {
                let rule = format!(
                    "Map value must satisfy constraint: [Member must have length less than or equal to {BATCH_WRITES}, \
                     Member must have length greater than or equal to 1]"
                );
                return Err(violation(Some(&format!("'{{{name}=[...]}}'")), "requestItems", rule));
            }
            count += requests.len();
            if count > BATCH_WRITES {
                return Err(batch::too_many(OPERATION));
            }
            parts.push(TablePart {
                given,
                name,
                requests: requests.into_iter().map(entry).collect::<Result<_, _>>()?,
            });
        }
        Ok(BatchWrite {
            parts,
            capacity: CapacityDetail::of(capacity),
            wants_collections: collections == Some("SIZE"),
        })
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let wanted = Wanted { capacity: self.capacity.is_some(), ..Wanted::default() };
        let mut collections = Answer::default();
        let mut writes = Vec::new();
        let mut sent = Vec::new();
        for TablePart { given, name, requests: entries } in self.parts {
            let table = call.table(&name).await?;
            let mut metrics = Array::default();
            let mut requests = Vec::new();
            let mut texts = Vec::new();
            for Entry { intent, json } in entries {
                if self.wants_collections
                    && let Some(collection) = intent.collection_metrics(&table.schema)
                {
                    metrics.push(&collection);
                }
                if let Intent::Put { outline, .. } = &intent {
                    // In a batch, Amazon has the same words for a bad key of a put as for that of a delete.
                    check_exactly(table.schema.key.attributes(), &outline.only(table.schema.key.names()))?;
                }
                requests.push(intent.request(&call, &table, None, wanted)?);
                texts.push(json);
            }
            batch::check(&call, &requests, |request| &request.key)?;
            if !metrics.is_empty() {
                collections.add_json(&given, &metrics.close());
            }
            writes.extend(requests);
            sent.push(TablePart { given, name, requests: texts });
        }
        let results = join_all(writes.into_iter().map(|request| write::send(&call, request))).await;
        let mut answer = report(&sent, results, self.capacity)?;
        if !collections.is_empty() {
            answer.add_json("ItemCollectionMetrics", &collections.close());
        }
        Ok(answer)
    }
}

/// `results` are in the order of the requests in `sent`.
fn report(
    sent: &[TablePart<Vec<String>>],
    results: Vec<Result<write::Written, ApiError>>,
    capacity: Option<CapacityDetail>,
) -> Result<Answer, ApiError> {
    let mut results = results.into_iter();
    let mut tally = Tally::default();
    let mut unprocessed = Answer::default();
    let mut consumed = Vec::new();
    for part in sent {
        let mut failed = Array::default();
        let mut units = 0.0;
        for (json, result) in part.requests.iter().zip(&mut results) {
            match tally.note(result) {
                Some(written) => units += written.units,
                None => failed.push(json.as_bytes()),
            }
        }
        if !failed.is_empty() {
            unprocessed.add_json(&part.given, &failed.close());
        }
        consumed.extend(capacity.map(|detail| detail.consumed(&part.given, units)));
    }
    tally.finish()?;
    let mut answer = Answer::default();
    answer.add_json("UnprocessedItems", &unprocessed.close());
    if capacity.is_some() {
        answer.add("ConsumedCapacity", consumed);
    }
    Ok(answer)
}
