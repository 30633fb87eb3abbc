//! Puts and deletes of JSON values whose terms change, and queries for ranges of these terms.
//!
//! There are two indexes of one field, and a client that misses one creates it. One is dropped again and again, so that builds meet
//! the faults. The other one stays, because a new build would hide lost entries.

use bytes::Bytes;
use quoral_client::proto::{QueryRequest, QueryRow, query_request};
use quoral_client::{Code, Error};
use rand::RngExt as _;

use super::cas::{PURGING, reads::read_replicas};
use super::keys::Keys;
use super::settings::{Settings, Work, Workload};
use super::worker::{KEY_PREFIX, Worker, digits};
use crate::checker::index::{Queries, terms};
use crate::checker::{Checker, Convergence};
use crate::client::{Answer, words};
use crate::edn::Edn;

const LASTING: &str = "lasting";
const DROPPED: &str = "dropped";
/// Greater than each term.
pub const END: u64 = 1 << 40;

/// The workloads differ in the policy of their keyspace.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Index {
    Lww,
    Siblings,
    Cas,
}

fn json(key: u64, value: u64) -> Bytes {
    [format!(r#"{{"f":{:?},"value":"#, terms(key, value)).as_bytes(), &digits(value), b"}"].concat().into()
}

pub fn key_of(name: &[u8]) -> Option<u64> {
    std::str::from_utf8(name).ok()?.strip_prefix(KEY_PREFIX)?.parse().ok()
}

/// Nobody writes 0, so the checker reports it.
fn value_of(json: &[u8]) -> u64 {
    serde_json::from_slice::<serde_json::Value>(json)
        .ok()
        .and_then(|json| json["value"].as_u64())
        .unwrap_or(0)
}

fn row(QueryRow { term, entry }: QueryRow) -> Edn {
    let entry = entry.unwrap_or_default();
    let values = entry.siblings.iter().map(|sibling| value_of(&sibling.value));
    Edn::vector([term.parse().unwrap_or(END), key_of(&entry.key).unwrap_or(END)].into_iter().chain(values))
}

fn record_rows(worker: &mut Worker, f: &str, rows: &Result<Vec<Edn>, Error>) {
    match rows {
        Ok(rows) => worker.complete(f, 0, Edn::Vector(rows.clone()), &Answer::Ok(()), &[]),
        Err(error) => worker.complete(f, 0, Edn::Nil, &Answer::<()>::Fail(words(error)), &[]),
    }
}

/// Returns whether all pages were read. Only a final query stays with its node.
async fn query(
    worker: &mut Worker,
    [start, end]: [u64; 2],
    mut request: QueryRequest,
    is_final: bool,
) -> bool {
    let name = request.index.clone();
    let fields =
        [("index", name.as_str().into()), ("reverse", request.reverse.into()), ("final", is_final.into())];
    worker.invoke("query", 0, Edn::vector([start, end]), &fields);
    request.start = Some(start.to_string());
    request.end = Some(end.to_string());
    let params = worker.params(0, None);
    let mut rows = Vec::new();
    let result = loop {
        match worker.client.query(worker.node, &params, &request).await {
            Ok(page) => {
                rows.extend(page.rows.into_iter().map(row));
                request.cursor = page.cursor;
            }
            Err(error) => break Err(error),
        }
        if request.cursor.is_empty() {
            break Ok(rows);
        } else if !is_final {
            worker.wander();
        }
    };
    record_rows(worker, "query", &result);
    if result.as_ref().is_err_and(|error| error.code == Code::NotFound) {
        worker.invoke("create-index", 0, name.as_str().into(), &[]);
        let answer = worker.client.create_index(worker.node, &params, &name).await;
        worker.complete("create-index", 0, name.into(), &answer, &[]);
    }
    result.is_ok()
}

/// Asks for the terms around those of `key`, or of an older key. No later write excuses a row that is missing there.
async fn query_near(worker: &mut Worker, key: u64) {
    let rng = &mut worker.rng;
    let start = if rng.random_bool(0.5) { key } else { rng.random_range(0..=key) }.saturating_sub(3);
    let index = if rng.random_bool(0.7) { LASTING } else { DROPPED };
    let request = QueryRequest {
        index: index.into(),
        reverse: rng.random_bool(0.5),
        limit: if rng.random_bool(0.5) { 0 } else { 3 },
        ..Default::default()
    };
    let end = start + rng.random_range(1..=8);
    // Only an index that has answered is dropped. Otherwise no build would end on a slow machine.
    if query(worker, [start, end], request, false).await && index == DROPPED && worker.rng.random_bool(0.03) {
        worker.invoke("drop-index", 0, index.into(), &[]);
        let answer = worker.client.drop_index(worker.node, &worker.params(0, None), index).await;
        worker.complete("drop-index", 0, index.into(), &answer, &[]);
    }
}

/// Records the rows that the values have. The keys of audits have no terms.
async fn scan(worker: &mut Worker) -> bool {
    worker.invoke("scan", 0, Edn::Nil, &[]);
    let rows = worker.client.scan(worker.node, &worker.params(0, None)).await.map(|entries| {
        let mut rows = Vec::new();
        for entry in entries {
            let Some(key) = key_of(&entry.key.partition) else { continue };
            let values = Vec::from_iter(entry.siblings.iter().map(|sibling| value_of(&sibling.value)));
            let terms = values.iter().flat_map(|value| terms(key, *value));
            rows.extend(terms.map(|term| Edn::vector([&[term, key], &values[..]].concat())));
        }
        rows
    });
    record_rows(worker, "scan", &rows);
    rows.is_ok()
}

impl Index {
    /// With `siblings`, a quarter of the puts have no context.
    async fn write(self, worker: &mut Worker, key: u64, is_delete: bool) {
        let mut context = Bytes::new();
        let mut covers = Vec::new();
        if self == Index::Siblings && (is_delete || worker.rng.random_bool(0.75)) {
            let Answer::Ok(found) = worker.get(key, None).await else { return };
            covers.extend(found.siblings.iter().map(|(value, _)| value_of(value)));
            context = found.context;
        }
        let fields = Vec::from_iter((self == Index::Siblings).then(|| ("covers", Edn::vector(covers))));
        if is_delete {
            worker.invoke("delete", key, Edn::Nil, &fields);
            let answer = worker.delete(key, None, context).await;
            worker.complete("delete", key, Edn::Nil, &answer, &[]);
        } else {
            let value = worker.new_value();
            worker.invoke("write", key, value.into(), &fields);
            let answer = worker.put(key, None, json(key, value), context).await;
            worker.complete("write", key, value.into(), &answer, &[]);
        }
    }
}

impl Workload for Index {
    fn settings(&self) -> Settings {
        let keys = Keys::new(12, 2, 20);
        let settings = match self {
            Index::Lww => Settings::lww("index", "lww: queries of indexes while terms change", keys),
            Index::Siblings => Settings::siblings("index-siblings", "siblings: the same", keys),
            Index::Cas => Settings::cas("index-cas", "cas: the same", keys),
        };
        // A hint must not change a key between the scan and the final queries.
        Settings { config: PURGING, purges: true, waits_for_hints: true, ..settings }
    }

    fn step<'a>(&'a self, worker: &'a mut Worker, key: u64) -> Work<'a, ()> {
        Box::pin(async move {
            match worker.rng.random_range(0..20) {
                0..5 => query_near(worker, key).await,
                5..7 => self.write(worker, key, true).await,
                _ => self.write(worker, key, false).await,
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
            // The replicas are equal now. With `r = 2`, one of them would make up for the lost entries of another.
            let answers = (*self != Index::Cas).then_some(query_request::Answers::R(1));
            let request = |index: &str| QueryRequest { index: index.into(), answers, ..Default::default() };
            scan(worker).await
                && query(worker, [0, END], request(DROPPED), true).await
                && query(worker, [0, END], request(LASTING), true).await
        })
    }

    fn checkers(&self) -> Vec<Box<dyn Checker>> {
        vec![Box::new(Queries), Box::new(Convergence)]
    }
}
