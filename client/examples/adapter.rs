//! Lets the suite of conformance use this crate. `clients/conformance/README.md` describes the requests and the answers.

use std::sync::Mutex;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use futures_util::future::try_join_all;
use quoral_client::proto::{self, kv_client::KvClient};
use quoral_client::{
    Action, Client, Code, Conditional, Credentials, Error, Found, HeldLock, Key, Keyspace, MixedBatch,
    MixedOutcome, NewIndex, NewKeyspace, Query, Row, Scan, Sibling, Stamp, Verdict, Watcher,
};
use serde_json::{Value, json};
use tonic::transport::{Channel, Endpoint};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;

/// What the library has reported since `connect`.
static EVENTS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Gets one event with each write.
struct EventLog;

impl std::io::Write for EventLog {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        EVENTS.lock().expect("no panic").push(String::from_utf8_lossy(line).trim().to_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// The fields of a request. Those that the suite must give are expected.
#[derive(Clone, Copy)]
struct Request<'a>(&'a Value);

impl<'a> Request<'a> {
    fn op(self) -> &'a str {
        self.0["op"].as_str().expect("an op")
    }

    fn text(self, name: &str) -> Option<String> {
        self.0[name].as_str().map(str::to_owned)
    }

    fn bytes(self, name: &str) -> Bytes {
        self.text(name).unwrap_or_default().into()
    }

    fn hex(self, name: &str) -> Option<Bytes> {
        let text = self.text(name)?;
        let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("hex");
        Some((0..text.len()).step_by(2).map(byte).collect())
    }

    fn time(self, name: &str) -> Option<Duration> {
        self.0[name].as_u64().map(Duration::from_millis)
    }

    fn ttl(self) -> Duration {
        self.time("ttl_ms").expect("a ttl")
    }

    fn key(self) -> Key {
        Key { partition: self.bytes("key"), sort: self.bytes("sort") }
    }

    fn list(self, name: &str) -> &'a [Value] {
        self.0[name].as_array().expect("a list")
    }

    fn scan(self, keys: &Keyspace) -> Scan {
        let scan = keys.scan_key(self.bytes("key")).prefix(self.bytes("prefix"));
        let scan = scan.start(self.bytes("start")).end(self.bytes("end"));
        let scan = scan.limit(self.0["limit"].as_u64().unwrap_or(0));
        if self.0["reverse"] == true { scan.reverse() } else { scan }
    }

    /// The library turns a number into its text, so `number` makes no difference.
    fn query(self, keys: &Keyspace) -> Query {
        let query = keys.query(self.text("index").expect("an index")).key(self.bytes("key"));
        let query = with(query, self.text("eq"), Query::equal);
        let query = with(query, self.text("prefix"), Query::prefix);
        let query = with(query, self.text("start"), Query::start);
        let query = with(query, self.text("end"), Query::end);
        let query = with(query, self.hex("cursor"), Query::cursor);
        let query = with(query, self.0["limit"].as_u64(), Query::limit);
        let query = with(query, self.0["r"].as_u64(), |query, r| query.r(r as u32));
        if self.0["reverse"] == true { query.reverse() } else { query }
    }
}

/// Applies an option of a builder if the request has it.
fn with<B, T>(builder: B, given: Option<T>, option: impl FnOnce(B, T) -> B) -> B {
    match given {
        Some(given) => option(builder, given),
        None => builder,
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn values(siblings: &[Sibling]) -> Vec<String> {
    siblings.iter().map(|sibling| String::from_utf8_lossy(&sibling.value).into_owned()).collect()
}

fn row(key: &Key, siblings: &[Sibling]) -> Value {
    let text = |bytes| String::from_utf8_lossy(bytes);
    json!({"key": text(&key.partition), "sort": text(&key.sort), "values": values(siblings)})
}

fn queried(found: Row) -> Value {
    let mut answer = row(&found.entry.key, &found.entry.siblings);
    answer["term"] = found.term.into();
    answer
}

fn failed(error: Error) -> Value {
    let maybe = !error.surely_not_applied();
    let kind = match error.code {
        _ if error.is_gap() => "gap",
        _ if maybe => "unknown",
        Code::InvalidArgument => "invalid",
        Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted => "unavailable",
        Code::Unauthenticated => "unauthenticated",
        Code::PermissionDenied => "denied",
        Code::NotFound => "not_found",
        Code::Aborted => "condition",
        _ => "other",
    };
    json!({"error": kind, "message": error.message, "maybe": maybe})
}

fn found(found: Found) -> Value {
    let mut answer = json!({"values": values(&found.siblings), "context": hex(found.context.as_bytes())});
    if let [one] = &found.siblings[..] {
        let expiry = one.expires_at.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        answer["stamp"] = one.stamp.0.to_string().into();
        answer["expires_at_ms"] = json!(expiry.unwrap_or_default().as_millis());
    }
    answer
}

fn written(stamp: Stamp) -> Value {
    json!({"stamp": stamp.0.to_string()})
}

fn judged(verdict: Verdict) -> Value {
    match verdict.stamp {
        Some(stamp) => json!({"stamp": stamp.0.to_string(), "number": verdict.number}),
        None => json!({"error": "condition", "maybe": false, "values": values(verdict.current.as_slice())}),
    }
}

/// A request that can be sent alone or in a batch.
enum Prepared {
    Get(quoral_client::Get),
    Put(quoral_client::Put),
    Delete(quoral_client::Delete),
    Conditional(Conditional),
}

fn prepare(keys: &Keyspace, request: Request) -> Prepared {
    let ttl = request.time("ttl_ms");
    let timeout = request.time("timeout_ms");
    macro_rules! conditional {
        ($kind:ident, $write:expr) => {{
            let write = with($write, request.hex("context"), |write, context| write.context(context));
            let write = match (request.text("if_stamp"), request.text("if_value")) {
                (Some(stamp), _) => write.if_stamp(Stamp(stamp.parse().expect("a stamp"))),
                (_, Some(value)) => write.if_value(value),
                _ if request.0["if_absent"] == true => write.if_absent(),
                _ => return Prepared::$kind(write),
            };
            if request.0["keep_ttl"] == true { write.keep_ttl() } else { write }
        }};
    }
    Prepared::Conditional(match request.op() {
        "get" => return Prepared::Get(with(keys.get(request.key()), timeout, |get, time| get.timeout(time))),
        "put" => {
            let put = with(keys.put(request.key(), request.bytes("value")), ttl, |put, ttl| put.ttl(ttl));
            conditional!(Put, with(put, timeout, |put, time| put.timeout(time)))
        }
        "delete" => conditional!(Delete, keys.delete(request.key())),
        "touch" => keys.touch(request.key()).ttl(request.ttl()).into(),
        "add" => {
            let add = keys.add(request.key(), request.0["amount"].as_i64().expect("an amount"));
            let add = with(add, request.0["min"].as_i64(), |add, min| add.min(min));
            let add = with(add, request.0["max"].as_i64(), |add, max| add.max(max));
            with(add, ttl, |add, ttl| add.ttl(ttl)).into()
        }
        other => panic!("unknown op {other}"),
    })
}

async fn batch(keys: &Keyspace, request: Request<'_>) -> Result<Value, Error> {
    let mut batch = MixedBatch::from(keys.batch());
    for item in request.list("items") {
        batch = match prepare(keys, Request(item)) {
            Prepared::Get(get) => batch.item(get),
            Prepared::Put(put) => batch.item(put),
            Prepared::Delete(delete) => batch.item(delete),
            Prepared::Conditional(write) => batch.conditional(write),
        };
    }
    let answer = |outcome| match outcome {
        Ok(MixedOutcome::Found(get)) => found(get),
        Ok(MixedOutcome::Written(write)) => written(write.stamp),
        Ok(MixedOutcome::Verdict(verdict)) => judged(verdict),
        Ok(other) => panic!("unknown outcome {other:?}"),
        Err(error) => failed(error),
    };
    Ok(json!({"outcomes": Vec::from_iter(batch.await?.into_iter().map(answer))}))
}

fn action(item: Request) -> Action {
    let action = match item.op() {
        "put" => Action::put(item.key(), item.bytes("value")),
        "delete" => Action::delete(item.key()),
        "add" => Action::add(item.key(), item.0["amount"].as_i64().expect("an amount")),
        "check" => Action::check(item.key()),
        other => panic!("unknown op {other}"),
    };
    let stamp = item.text("if_stamp").map(|stamp| Stamp(stamp.parse().expect("a stamp")));
    let action = with(action, item.text("keyspace"), Action::keyspace);
    let action = with(action, stamp, Action::if_stamp);
    let action = with(action, item.text("if_value"), Action::if_value);
    let action = with(action, item.time("ttl_ms"), Action::ttl);
    let action = with(action, item.0["min"].as_i64(), Action::min);
    let action = with(action, item.0["max"].as_i64(), Action::max);
    let action = if item.0["if_absent"] == true { action.if_absent() } else { action };
    if item.0["keep_ttl"] == true { action.keep_ttl() } else { action }
}

async fn transact(keys: &Keyspace, request: Request<'_>) -> Result<Value, Error> {
    let done = keys.transact().actions(request.list("items").iter().map(Request).map(action)).await?;
    if !done.applied {
        let failed = (0..done.results.len()).filter(|&position| done.results[position].failed);
        return Ok(json!({"error": "condition", "maybe": false, "failed": Vec::from_iter(failed)}));
    }
    let results = done.results.iter().map(|result| {
        let stamp = result.stamp.map_or(0, |stamp| stamp.0);
        json!({"stamp": stamp.to_string(), "number": result.number})
    });
    Ok(json!({"results": Vec::from_iter(results)}))
}

async fn transact_get(keys: &Keyspace, request: Request<'_>) -> Result<Value, Error> {
    let mut read = keys.transact_get();
    for item in request.list("items").iter().map(Request) {
        read = read.key_in(item.text("keyspace").unwrap_or_default(), item.key());
    }
    let rows = read.await?.into_iter().map(|current| {
        let stamp = current.as_ref().map(|value| value.stamp.0.to_string());
        json!({"values": values(current.as_slice()), "stamp": stamp})
    });
    Ok(json!({"rows": Vec::from_iter(rows)}))
}

/// In a `cas` keyspace `Keyspace::update` fails if another write comes first, while `Keyspace::modify` tries again.
async fn update(keys: &Keyspace, request: Request<'_>) -> Result<Value, Error> {
    let text = request.bytes("append");
    let joined = move |mut values: Vec<Bytes>| {
        values.sort();
        values.push(text.clone());
        values.join(&b',')
    };
    let merge = joined.clone();
    match keys.update(request.key(), move |old| merge(old.values().cloned().collect())).await {
        Err(error) if error.code == Code::Aborted => {
            let change = move |old: Option<&Bytes>| Some(joined(Vec::from_iter(old.cloned())));
            keys.modify(request.key(), change).await.map(judged)
        }
        other => other.map(|write| written(write.stamp)),
    }
}

async fn on_index(keys: &Keyspace, request: Request<'_>) -> Result<Value, Error> {
    let text = |name| request.text(name).expect("a name");
    Ok(match request.op() {
        "create_index" => {
            let new = if request.0["number"] == true { NewIndex::number } else { NewIndex::text };
            let new = new(text("index"), text("field"));
            keys.create_index(if request.0["per_key"] == true { new.per_key() } else { new }).await?;
            json!({})
        }
        "drop_index" => keys.drop_index(text("index")).await.map(|()| json!({}))?,
        "indexes" => {
            let listed = keys.indexes().await?.into_iter().map(|info| {
                let index = info.index.unwrap_or_default();
                let built = info.builds.iter().map(|build| build.partitions_built == build.partitions);
                json!({
                    "name": index.name, "field": index.field, "number": index.number, "per_key": index.per_key,
                    "built": Vec::from_iter(built),
                })
            });
            json!({"indexes": Vec::from_iter(listed)})
        }
        "query" => json!({"rows": request.query(keys).rows().map_ok(queried).try_collect::<Vec<_>>().await?}),
        "query_pages" => {
            let mut query = request.query(keys);
            let mut rows = Vec::new();
            let mut cursors = Vec::new();
            while let Some(page) = query.next_page().await? {
                rows.extend(page.rows.into_iter().map(queried));
                cursors.push(hex(&page.cursor));
            }
            json!({"rows": rows, "pages": cursors.len(), "cursor": cursors.last()})
        }
        "count_query" => json!({"count": request.query(keys).count().await?}),
        other => panic!("unknown op {other}"),
    })
}

/// Runs a request that needs no state of the adapter.
async fn call(keys: &Keyspace, request: Request<'_>) -> Result<Value, Error> {
    Ok(match request.op() {
        "update" => update(keys, request).await?,
        "batch" => batch(keys, request).await?,
        "transact" => transact(keys, request).await?,
        "transact_get" => transact_get(keys, request).await?,
        "get_and_touch" => {
            let verdict = keys.touch(request.key()).ttl(request.ttl()).and_get().await?;
            json!({"values": values(verdict.current.as_slice())})
        }
        "scan" => {
            let rows = request.scan(keys).entries().map_ok(|entry| row(&entry.key, &entry.siblings));
            json!({"rows": rows.try_collect::<Vec<_>>().await?})
        }
        "count" => json!({"count": request.scan(keys).count().await?}),
        "delete_all" => json!({"count": request.scan(keys).delete_all().await?}),
        "expire_all" => json!({"count": request.scan(keys).expire_all(request.ttl()).await?}),
        op if op.contains("index") || op.contains("query") => on_index(keys, request).await?,
        _ => match prepare(keys, request) {
            Prepared::Get(get) => found(get.await?),
            Prepared::Put(put) => written(put.await?.stamp),
            Prepared::Delete(delete) => written(delete.await?.stamp),
            Prepared::Conditional(write) => judged(write.await?),
        },
    })
}

/// A call by generated code, with a deadline and a request id like those of the library.
async fn call_bare(channel: &Channel, request: Request<'_>) -> Value {
    let mut kv = KvClient::new(channel.clone());
    let (keyspace, key) = (request.text("keyspace").unwrap_or_default(), request.bytes("key"));
    let timeout_ms = 10_000;
    if request.op() == "bare_get" {
        kv.get(proto::GetRequest { keyspace, key, timeout_ms, ..Default::default() }).await.expect("a get");
    } else {
        let (value, request_id) = (request.bytes("value"), Bytes::from_iter(rand::random::<[u8; 16]>()));
        let put = proto::PutRequest { keyspace, key, value, request_id, timeout_ms, ..Default::default() };
        kv.put(put).await.expect("a put");
    }
    json!({})
}

async fn repeat(client: &Client, bare: &Channel, request: Request<'_>) -> Value {
    let [times, callers] = ["times", "callers"].map(|name| request.0[name].as_u64().expect("a number"));
    let caller = async |number: u64| {
        let mut own = request.0["request"].clone();
        own["key"] = Request(&own).text("key").expect("a key").replace('#', &number.to_string()).into();
        let keys = client.keyspace(Request(&own).text("keyspace").unwrap_or_default());
        for _ in (number..times).step_by(callers as usize) {
            let answer = match Request(&own).op() {
                "bare_get" | "bare_put" => call_bare(bare, Request(&own)).await,
                _ => call(&keys, Request(&own)).await.unwrap_or_else(failed),
            };
            if answer.get("error").is_some() {
                return Err(answer);
            }
        }
        Ok(())
    };
    try_join_all((0..callers).map(caller)).await.err().unwrap_or(json!({}))
}

fn connect(request: Request) -> Result<Client, Error> {
    let credentials = with(Credentials::new(), request.text("ca_file"), Credentials::ca_file);
    let credentials = with(credentials, request.text("token"), Credentials::token);
    let endpoints = request.list("endpoints").iter().filter_map(Value::as_str);
    let builder = Client::builder()
        .endpoints(endpoints)
        .routing(request.0["discovery"] == true)
        .credentials(credentials);
    with(builder, request.time("timeout_ms"), |builder, time| builder.timeout(time)).connect_lazy()
}

#[derive(Default)]
struct Adapter {
    client: Option<Client>,
    /// To the first endpoint, for calls by generated code.
    bare: Option<Channel>,
    lock: Option<HeldLock>,
    watcher: Option<Watcher>,
}

impl Adapter {
    async fn answer(&mut self, request: Request<'_>) -> Result<Value, Error> {
        if request.op() == "connect" {
            let client = connect(request)?;
            let first =
                Endpoint::from_shared(format!("http://{}", client.endpoints()[0])).expect("an address");
            *self = Adapter { client: Some(client), bare: Some(first.connect_lazy()), ..Adapter::default() };
            EVENTS.lock().expect("no panic").clear();
            return Ok(json!({}));
        }
        let client = self.client.as_ref().expect("a client");
        let keys = client.keyspace(request.text("keyspace").unwrap_or_default());
        match request.op() {
            "ensure_keyspace" => {
                let new = match request.text("conflicts").as_deref() {
                    Some("cas") => NewKeyspace::cas(keys.name()),
                    Some("siblings") => NewKeyspace::siblings(keys.name()),
                    _ => NewKeyspace::lww(keys.name()),
                };
                client.ensure_keyspace(new.feed(request.0["feed"] == true)).await?;
            }
            "events" => return Ok(json!({"events": *EVENTS.lock().expect("no panic")})),
            "bare_get" | "bare_put" => {
                return Ok(call_bare(self.bare.as_ref().expect("a channel"), request).await);
            }
            "lock" => {
                let lock = keys.lock(request.key(), request.ttl());
                let held = with(lock, request.time("wait_ms"), |lock, wait| lock.wait(wait)).await?;
                return Ok(json!({"token": self.lock.insert(held).fencing_token().0.to_string()}));
            }
            "wait_lost" => self.lock.as_ref().expect("a lock").lost().await,
            "unlock" => {
                if !self.lock.take().expect("a lock").release().await? {
                    return Ok(json!({"error": "lock_lost", "maybe": false}));
                }
            }
            "watch" => {
                let watch =
                    keys.watch_key(request.bytes("key")).cursor(request.hex("cursor").unwrap_or_default());
                let watch = if request.0["from_start"] == true { watch.from_start() } else { watch };
                self.watcher = Some(watch.open().await?);
            }
            "page" => {
                let page = self.watcher.as_mut().expect("a watch").next().await?;
                let changes = page.changes.iter().map(|change| row(&change.key, &change.siblings));
                return Ok(json!({"changes": Vec::from_iter(changes), "cursor": hex(&page.cursor)}));
            }
            "repeat" => return Ok(repeat(client, self.bare.as_ref().expect("a channel"), request).await),
            _ => return call(&keys, request).await,
        }
        Ok(json!({}))
    }
}

/// Waiting for a line blocks only the main thread. The workers of the runtime go on renewing a lock.
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let events = tracing_subscriber::fmt::layer().with_ansi(false).with_writer(|| EventLog);
    let of_library = Targets::new().with_target("quoral_client", LevelFilter::DEBUG);
    tracing_subscriber::registry().with(events.with_filter(of_library)).init();
    let mut adapter = Adapter::default();
    for line in std::io::stdin().lines() {
        let request = serde_json::from_str(&line?)?;
        println!("{}", adapter.answer(Request(&request)).await.unwrap_or_else(failed));
    }
    Ok(())
}
