//! Adds an index, writers and a querying client to a scenario of `tests/sim/cas`, which has all kinds of faults. The index is created
//! while they occur. Each query is judged against the history of writes. At the end a query equals a scan, and each undamaged
//! node has exactly the entries of its records. The environment variables are those of the swarm.
//!
//! Reads and writes of the indexed keyspace need a majority of replicas. No write is sloppy, and no value expires.

#[path = "../../jepsen/src/checker/index/promises.rs"]
pub mod promises;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quoral::canary::Canary;
use quoral::effort::effort;
use quoral::proto::{self, indexes_client::IndexesClient, kv_client::KvClient};
use quoral::replica::index::{self, Progress};
use quoral::replica::lost;
use quoral::storage::memory::MemoryStorage;
use quoral::storage::span::{Span, successor};
use quoral::storage::{Batch, Storage, Write, schema};
use quoral::types::policy::{Conflicts, Durability};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::canaries::has_canaries;
use crate::cas::run::{Played, Run};
use crate::cas::scenario::{self, Scenario};
use crate::cas::stage::Stage;
use crate::clock::now_ms;
use crate::cluster::mix;
use crate::draw::one_of;
use crate::feed::run::damage;
use crate::history::Space;
use crate::processes::run_each;
use promises::{Query, Row, Writes};

const TEST: &str = "index::seeds";
/// The name of the keyspace and of its index.
const NAME: &str = "indexed";
const TIMEOUT_MS: u64 = 600;
const TERMS: std::ops::Range<u64> = 0..4;

#[derive(Default)]
struct History {
    writes: Writes,
    queries: Vec<Query>,
    /// The last value that was put.
    value: u64,
}

#[derive(serde::Deserialize)]
struct Json {
    f: Vec<u64>,
    value: u64,
}

pub fn channel(node: usize) -> tonic::transport::Channel {
    crate::keyspaces::channel(&format!("n{}", node + 1))
}

fn draw(seed: u64) -> Scenario {
    let mut scenario = scenario::draw(seed);
    let conflicts = [Conflicts::Lww, Conflicts::Siblings, Conflicts::Cas][seed as usize % 3];
    let space = Space { name: NAME.into(), conflicts, ..(*scenario.setup.spaces[1]).clone() };
    scenario.setup.spaces.push(Arc::new(space));
    // Only `cas` keeps its acknowledged writes with the other setting.
    scenario.setup.durability = Durability::Always;
    Scenario { clients: 1, pause_ms: 1_000, ..scenario }
}

/// A node that is cut off does not even say that the time is up.
async fn answer<T>(call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>) -> Option<T> {
    Some(tokio::time::timeout(Duration::from_millis(TIMEOUT_MS + 200), call).await.ok()?.ok()?.into_inner())
}

fn parse(sibling: &proto::Sibling) -> Json {
    serde_json::from_slice(&sibling.value).expect("JSON")
}

fn row(term: u64, entry: &proto::ScanEntry) -> Row {
    let key = entry.key.escape_ascii().to_string().parse().expect("a number");
    Row { term, key, values: entry.siblings.iter().map(|sibling| parse(sibling).value).collect() }
}

/// It moves on to new keys all the time, so that no later write excuses a missed one.
async fn write(
    history: Rc<RefCell<History>>,
    mut rng: StdRng,
    nodes: usize,
    has_siblings: bool,
    until_ms: u64,
) {
    let channels = Vec::from_iter((0..nodes).map(channel));
    while now_ms() < until_ms {
        let key = now_ms() / 300 + rng.random_range(0..3);
        let mut kv = KvClient::new(channels[rng.random_range(0..nodes)].clone());
        let mut put = proto::PutRequest {
            keyspace: NAME.into(),
            key: key.to_string().into(),
            timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        let proto::PutRequest { keyspace, timeout_ms, .. } = put.clone();
        let mut covers = has_siblings.then(Vec::new);
        if has_siblings && rng.random_bool(0.6) {
            let get = proto::GetRequest {
                keyspace: keyspace.clone(),
                key: put.key.clone(),
                timeout_ms,
                ..Default::default()
            };
            let found = answer(kv.get(get)).await.unwrap_or_default();
            covers = Some(found.siblings.iter().map(|sibling| parse(sibling).value).collect());
            put.context = found.context;
        }
        let terms = match rng.random_bool(0.15) {
            true => Vec::new(),
            false => vec![0, rng.random_range(1..TERMS.end)],
        };
        history.borrow_mut().value += 1;
        let value = history.borrow().value;
        put.value = format!(r#"{{"f":{terms:?},"value":{value}}}"#).into();
        let began = now_ms();
        let is_done = if terms.is_empty() {
            let delete = proto::DeleteRequest {
                keyspace,
                key: put.key,
                // A delete that has read nothing is recorded as one that covers nothing.
                context: if put.context.is_empty() {
                    quoral::version::codec::NO_VERSIONS.into()
                } else {
                    put.context
                },
                timeout_ms,
                ..Default::default()
            };
            answer(kv.delete(delete)).await.is_some()
        } else {
            answer(kv.put(put)).await.is_some()
        };
        let ended = if is_done { now_ms() } else { u64::MAX };
        let value = (!terms.is_empty()).then_some(value);
        let write = promises::Write { value, terms, covers, began, ended };
        history.borrow_mut().writes.entry(key).or_default().push(write);
        tokio::time::sleep(Duration::from_millis(rng.random_range(0..250))).await;
    }
}

/// Reads all pages, each through any of the nodes. `None` if one of them fails three times.
pub async fn query(rng: &mut StdRng, keyspace: &str, nodes: &[tonic::transport::Channel]) -> Option<Query> {
    let mut request = proto::QueryRequest {
        keyspace: keyspace.into(),
        index: NAME.into(),
        limit: one_of(rng, [0, 0, 12]),
        reverse: rng.random_bool(0.5),
        timeout_ms: TIMEOUT_MS,
        ..Default::default()
    };
    let began = now_ms();
    let mut rows = Vec::new();
    let mut failures = 0;
    while failures < 3 {
        let mut node = IndexesClient::new(nodes[rng.random_range(0..nodes.len())].clone());
        let Some(page) = answer(node.query(request.clone())).await else {
            failures += 1;
            continue;
        };
        for proto::QueryRow { term, entry } in page.rows {
            rows.push(row(term.parse().expect("a number"), &entry.expect("an entry")));
        }
        if page.cursor.is_empty() {
            return Some(Query { terms: TERMS, reverse: request.reverse, rows, began, ended: now_ms() });
        }
        (request.cursor, failures) = (page.cursor, 0);
    }
    None
}

/// Asks for the index of a keyspace once. Returns whether it exists now.
pub async fn create(keyspace: &str, node: tonic::transport::Channel) -> bool {
    let index = proto::IndexDefinition { name: NAME.into(), field: "f".into(), ..Default::default() };
    let request = proto::CreateIndexRequest { keyspace: keyspace.into(), index: Some(index) };
    answer(IndexesClient::new(node).create_index(request)).await.is_some()
}

/// Creates the index at some moment, and queries from then on.
async fn ask(history: Rc<RefCell<History>>, mut rng: StdRng, nodes: usize, until_ms: u64) {
    let channels = Vec::from_iter((0..nodes).map(channel));
    tokio::time::sleep(Duration::from_millis(rng.random_range(0..until_ms.saturating_sub(now_ms()) / 2)))
        .await;
    while !create(NAME, channels[rng.random_range(0..nodes)].clone()).await {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    while now_ms() < until_ms {
        let queried = query(&mut rng, NAME, &channels).await;
        history.borrow_mut().queries.extend(queried);
        tokio::time::sleep(Duration::from_millis(rng.random_range(10..300))).await;
    }
}

fn content(storage: &dyn Storage, span: &Span) -> Vec<Write> {
    let mut all = Vec::new();
    let mut add = |key: &[u8], value: &[u8]| {
        all.push(Write::Put(key.to_vec(), value.to_vec().into()));
        true
    };
    storage.scan(span.bounds().0, span.bounds().1, false, &mut add).expect("readable");
    all
}

/// Describes a node whose indexes are unfinished, or differ from its records. The `damaged` node is not checked.
pub fn inexact(stage: &Stage, damaged: Option<usize>) -> Option<String> {
    let map = stage.cluster.newest_map();
    let ids: BTreeSet<_> = map.modes.all_indexes().map(|(_, id, _)| id).collect();
    assert!(!ids.is_empty(), "there is an index");
    let is_exact = |node: usize| {
        let storage = &*stage.cluster.hosts[node].storage;
        let records = Batch { writes: content(storage, &lost::all_records()) };
        let mut expected = index::changes(&MemoryStorage::default(), &|_| None, &map.modes, &records).writes;
        expected.sort_by(|a, b| a.key().cmp(b.key()));
        let spans = ids.iter().map(|id| index::span(*id));
        let entries =
            spans.flat_map(|all| content(storage, &Span { from: successor(&all.from), to: all.to }));
        ids.iter().all(|id| Progress::load(storage, *id).expect("readable").is_complete(map.partitions))
            && entries.eq(expected)
    };
    let node = stage.members().into_iter().find(|node| Some(*node) != damaged && !is_exact(*node))?;
    Some(format!("n{} has other entries than its records give", node + 1))
}

/// A failed write may be on one replica only. So the scan asks all, if it may.
async fn scan(keyspace: &str, node: usize, asks_all: bool) -> Result<BTreeSet<Row>, String> {
    let mut scanned = BTreeSet::new();
    let answers = asks_all.then_some(proto::scan_request::Answers::RLevel(proto::Level::All.into()));
    let request = proto::ScanRequest { keyspace: keyspace.into(), answers, ..Default::default() };
    let mut pages =
        KvClient::new(channel(node)).scan(request).await.map_err(|status| status.to_string())?.into_inner();
    while let Some(page) = pages.message().await.map_err(|status| status.to_string())? {
        for entry in &page.entries {
            scanned.extend(
                entry.siblings.iter().flat_map(|sibling| parse(sibling).f).map(|term| row(term, entry)),
            );
        }
    }
    Ok(scanned)
}

/// The last of the returned queries equals a scan. A failed write that the scan has not heard of can take effect during a query.
/// So the comparison begins again if another scan shows that the data has changed.
pub async fn compare_with_scan(
    mut rng: StdRng,
    keyspace: &str,
    node: usize,
    asks_all: bool,
) -> Result<Vec<Query>, String> {
    let mut queries = Vec::new();
    let mut scanned = scan(keyspace, node, asks_all).await?;
    loop {
        let queried =
            query(&mut rng, keyspace, &[channel(node)]).await.ok_or("a query fails in the calm phase")?;
        let rows = BTreeSet::from_iter(queried.rows.iter().cloned());
        queries.push(queried);
        if rows == scanned {
            return Ok(queries);
        }
        let later = scan(keyspace, node, asks_all).await?;
        if asks_all || later == scanned {
            return Err(format!("a scan gives {scanned:?}, but a query {rows:?}"));
        }
        scanned = later;
    }
}

fn run(scenario: &Scenario) -> Played {
    let rng = |number| StdRng::seed_from_u64(mix(scenario.setup.seed, 52, number));
    let mut run = Run::new(scenario);
    let nodes = run.stage.cluster.hosts.len();
    let until_ms = run.stage.cluster.now_ms() + scenario.lead_ms + scenario.chaos_ms;
    let conflicts = scenario.setup.spaces.last().expect("a keyspace").conflicts;
    let history = Rc::<RefCell<History>>::default();
    run.stage.spawn(
        [0, 1, 2]
            .map(|at| write(history.clone(), rng(at), nodes, conflicts == Conflicts::Siblings, until_ms)),
    );
    run.stage.spawn([ask(history.clone(), rng(3), nodes, until_ms)]);
    let mut damage_rng = rng(4);
    run.chaos(|cluster| {
        if let Some(node) = scenario.damaged.filter(|_| cluster.now_ms().is_multiple_of(500)) {
            damage(cluster, node, schema::RECORD_TAG, &mut damage_rng);
        }
    });
    let verdict = run.recover().and_then(|()| {
        let stage = &mut run.stage;
        stage.wait_out(|stage| inexact(stage, scenario.damaged))?;
        let node =
            stage.members().into_iter().find(|node| Some(*node) != scenario.damaged).expect("a member");
        let asks_all = conflicts != Conflicts::Cas && scenario.damaged.is_none();
        let last = stage.operator.run(&mut stage.cluster, compare_with_scan(rng(5), NAME, node, asks_all))?;
        let history = history.borrow();
        for query in history.queries.iter().chain(&last) {
            run.totals.add("queries", 1);
            run.totals.add("required_rows", query.judge(&history.writes, ..)?);
        }
        Ok(())
    });
    (run.totals, verdict)
}

fn play_apart(seeds: std::ops::Range<u64>) {
    let failed = run_each(TEST, crate::SEEDS, seeds.map(|seed| format!("{seed}..{}", seed + 1)).collect());
    assert!(failed.is_empty(), "the output above says what is wrong with these seeds: {failed:?}");
}

/// Runs the seeds in `QUORAL_SIM_SEEDS`, or else a few.
#[test]
fn seeds() {
    apart!();
    match crate::seeds() {
        Some(seeds) => crate::cas::play_each(TEST, seeds, draw, run),
        None => play_apart(0..effort(1, 3)),
    }
}

#[test]
#[ignore = "long: it runs scenarios until one fails"]
fn drawn_scenarios_find_canaries() {
    apart!();
    for canary in [Canary::UpdateUnindexed, Canary::ListedUnbuilt]
        .into_iter()
        .filter(|canary| has_canaries() && crate::canaries::is_wanted(*canary))
    {
        let finding = crate::seeds().unwrap_or(0..500).find_map(|seed| {
            let mut scenario = draw(seed);
            scenario.setup.canary = Some(canary);
            Some(format!("seed {seed}: {}", run(&scenario).1.err()?))
        });
        println!("{canary:?}, {}", finding.unwrap_or_else(|| panic!("no seed finds {canary:?}")));
    }
}
