//! Puts and deletes of items, and queries of global indexes.
//!
//! The checker gives each value two terms, but a global index has one entry for an item. So each term has an index of its own. The
//! terms that stay are the multiples of [`GROUP`], and the moving ones lie between them. A query asks for a range of only one kind.

use rand::RngExt as _;
use serde_json::{Value, json};

use super::table::{self, request_for, value_of};
use crate::checker::index::{GROUP, Queries, terms};
use crate::checker::{Checker, Convergence};
use crate::client::Answer;
use crate::client::table::item;
use crate::edn::Edn;
use crate::workload::cas::reads::read_replicas;
use crate::workload::index::{END, key_of};
use crate::workload::keys::Keys;
use crate::workload::settings::{Settings, Work, Workload};
use crate::workload::worker::{Worker, digits};

const STAYING: &str = "staying";
const MOVING: &str = "moving";
/// In the order of [`terms`].
const INDEXES: [&str; 2] = [STAYING, MOVING];
/// All items have this partition key in both indexes, so that one query can find them all.
const SHELF: &str = "all";

pub struct Index;

/// A term, a key and a value.
type Row = [u64; 3];

fn number(number: u64) -> Value {
    json!({"N": number.to_string()})
}

fn key_in(item: &Value) -> Option<u64> {
    key_of(item["id"]["S"].as_str()?.as_bytes())
}

fn row(item: &Value, index: &str) -> Row {
    let term = item[index]["N"].as_str().and_then(|term| term.parse().ok());
    [term.unwrap_or(END), key_in(item).unwrap_or(END), value_of(item)]
}

/// Records the end of a query or a scan, and returns whether it has succeeded.
fn record_rows(worker: &mut Worker, f: &str, rows: Result<Vec<Row>, String>) -> bool {
    let (rows, answer) = match rows {
        Ok(rows) => (Edn::vector(rows.into_iter().map(Edn::vector)), Answer::Ok(())),
        Err(why) => (Edn::Nil, Answer::Fail(why)),
    };
    worker.complete(f, 0, rows, &answer, &[]);
    answer == Answer::Ok(())
}

/// Returns the items of all pages. A request with a `Limit` may change its node between them.
async fn all_pages(worker: &mut Worker, operation: &str, mut request: Value) -> Result<Vec<Value>, String> {
    let mut items = Vec::new();
    loop {
        let page = match worker.dynamodb(operation, request.clone()).await {
            Answer::Ok(page) => page,
            Answer::Fail(why) | Answer::Info(why) => return Err(why),
        };
        items.extend(page["Items"].as_array().into_iter().flatten().cloned());
        let Some(last) = page.get("LastEvaluatedKey") else { return Ok(items) };
        request["ExclusiveStartKey"] = last.clone();
        if request.get("Limit").is_some() {
            worker.wander();
        }
    }
}

/// Asks for the terms from `start` to just before `end`. `request` has the other parameters.
async fn query(
    worker: &mut Worker,
    index: &str,
    [start, end]: [u64; 2],
    mut request: Value,
) -> Result<Vec<Row>, String> {
    request["IndexName"] = json!(index);
    request["KeyConditionExpression"] = json!(format!("shelf = :shelf AND {index} BETWEEN :low AND :high"));
    request["ExpressionAttributeValues"] =
        json!({":shelf": {"S": SHELF}, ":low": number(start), ":high": number(end - 1)});
    let items = all_pages(worker, "Query", request).await?;
    Ok(items.iter().map(|item| row(item, index)).collect())
}

/// Asks for the terms of `key` and its neighbours, or of an older key. No later write excuses a row that is missing there.
async fn query_near(worker: &mut Worker, key: u64) {
    let rng = &mut worker.rng;
    let key = if rng.random_bool(0.5) { key } else { rng.random_range(0..=key) };
    let [staying, _] = terms(key, 0);
    let (index, range) = if rng.random_bool(0.5) {
        (STAYING, [staying, staying + 1])
    } else {
        (MOVING, [staying + rng.random_range(1..GROUP), staying + GROUP])
    };
    let is_reverse = rng.random_bool(0.5);
    let mut request = json!({"ScanIndexForward": !is_reverse});
    if rng.random_bool(0.5) {
        request["Limit"] = json!(2);
    }
    worker.invoke("query", 0, Edn::vector(range), &[("index", index.into()), ("reverse", is_reverse.into())]);
    let rows = query(worker, index, range, request).await;
    record_rows(worker, "query", rows);
}

/// The rows that both indexes have, in the order of their terms.
async fn indexed_rows(worker: &mut Worker) -> Result<Vec<Row>, String> {
    let mut rows = Vec::new();
    for index in INDEXES {
        rows.extend(query(worker, index, [0, END], json!({})).await?);
    }
    rows.sort_unstable();
    Ok(rows)
}

/// The rows that both indexes should have. The items of audits have no terms.
async fn scanned_rows(worker: &mut Worker) -> Result<Vec<Row>, String> {
    let mut items = all_pages(worker, "Scan", json!({})).await?;
    items.retain(|item| key_in(item).is_some());
    Ok(items.iter().flat_map(|item| INDEXES.map(|index| row(item, index))).collect())
}

async fn put(worker: &mut Worker, key: u64) {
    let value = worker.new_value();
    let mut item = item(&worker.params(key, None).key, &digits(value));
    item["shelf"] = json!({"S": SHELF});
    for (index, term) in INDEXES.into_iter().zip(terms(key, value)) {
        item[index] = number(term);
    }
    worker.invoke("write", key, value.into(), &[]);
    let answer = worker.dynamodb("PutItem", json!({"Item": item})).await;
    worker.complete("write", key, value.into(), &answer, &[]);
}

async fn delete(worker: &mut Worker, key: u64) {
    worker.invoke("delete", key, Edn::Nil, &[]);
    let request = request_for(worker, key);
    let answer = worker.dynamodb("DeleteItem", request).await;
    worker.complete("delete", key, Edn::Nil, &answer, &[]);
}

impl Workload for Index {
    fn settings(&self) -> Settings {
        let about = "DynamoDB: queries of global indexes while items change";
        let settings = table::settings("dynamodb-index", about, Keys::new(12, 2, 20), &INDEXES);
        // A hint must not change an item between the scan and the final queries.
        Settings { waits_for_hints: true, ..settings }
    }

    fn step<'a>(&'a self, worker: &'a mut Worker, key: u64) -> Work<'a, ()> {
        Box::pin(async move {
            match worker.rng.random_range(0..20) {
                0..7 => query_near(worker, key).await,
                7..9 => delete(worker, key).await,
                _ => put(worker, key).await,
            }
        })
    }

    fn final_read<'a>(&'a self, worker: &'a mut Worker, key: u64, node: usize) -> Work<'a, bool> {
        Box::pin(async move {
            worker.go(node);
            read_replicas(worker, key).await;
            true
        })
    }

    fn final_scan<'a>(&'a self, worker: &'a mut Worker, node: usize) -> Work<'a, bool> {
        Box::pin(async move {
            worker.go(node);
            worker.invoke("scan", 0, Edn::Nil, &[]);
            let rows = scanned_rows(worker).await;
            if !record_rows(worker, "scan", rows) {
                return false;
            }
            worker.invoke("query", 0, Edn::vector([0, END]), &[("final", true.into())]);
            let rows = indexed_rows(worker).await;
            record_rows(worker, "query", rows)
        })
    }

    fn checkers(&self) -> Vec<Box<dyn Checker>> {
        vec![Box::new(Queries), Box::new(Convergence)]
    }
}
