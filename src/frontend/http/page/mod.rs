//! The built-in page: its [`files`], and the JSON that they ask for.
//!
//! Invariants:
//! 1. No route changes anything.
//! 2. Other nodes are asked only while somebody looks, and all viewers get the same answer ([`shared`]). Rights are checked for
//!    each request all the same.
//! 3. A viewer without a login sees keys only from the node's own machine, because the chart and the image listen on all
//!    addresses.
//!
//! The JSON belongs to the files of the same binary. It is no interface for other programs.
//!
//! Caveat: "Down since" is the time at which this node learnt it, so it is never
//! before this node's start. `tests/page/cost.mjs` measures the CPU time that viewers cost.

mod files;
mod shared;
mod snapshot;

use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use self::shared::{Shared, lifetime};
use super::origin::OwnHosts;
use super::problem::Problem;
use super::query::Query;
use crate::api::page::PageHandler;
use crate::api::top::ClusterTop;
use crate::api::{ClusterHandler, ExplainRequest, HistoryHandler, ReplicaView};
use crate::report::top;
use crate::security::login::{Caller, Identity};
use crate::telemetry::history::ClusterHistory;
use crate::text::escape::to_json;
use crate::text::number_keys::{NamedKey, NumberKeys};
use crate::types::key::Key;

const ONLY_ON_LOOPBACK: &str = "Without a login, this page shows keys only on loopback. Open it on the node's own \
                                machine or through a tunnel, or use `quoral explain KEY`.";

struct Page<N> {
    node: Arc<N>,
    hosts: OwnHosts,
    history: Mutex<ClusterHistory>,
    snapshot: Shared<Bytes>,
    top: Shared<Arc<ClusterTop>>,
}

/// The routes `/` and `/page/…`.
pub fn router<N: ClusterHandler + HistoryHandler + PageHandler>(node: Arc<N>, hosts: OwnHosts) -> Router {
    let page =
        Page { node, hosts, history: Mutex::default(), snapshot: Shared::empty(), top: Shared::empty() };
    Router::new()
        .route("/page/data/cluster", get(cluster::<N>))
        .route("/page/data/top", get(busiest::<N>))
        .route("/page/data/key", get(replicas::<N>))
        .with_state(Arc::new(page))
        .merge(files::router())
}

impl<N: ClusterHandler> Page<N> {
    /// If this is true, the guard still decides which keys.
    fn shows_keys(&self, caller: &Caller, headers: &HeaderMap) -> bool {
        let guard = self.node.guard();
        is_local(caller, headers)
            || guard.identify(&guard.map(), caller).is_ok_and(|who| who != Identity::Anonymous)
    }
}

/// A proxy on the node's machine connects from loopback too, but most proxies add one of these headers.
fn is_local(caller: &Caller, headers: &HeaderMap) -> bool {
    let of_proxies = ["forwarded", "via", "x-forwarded-for", "x-forwarded-proto", "x-real-ip"];
    caller.address.ip().to_canonical().is_loopback()
        && caller.behind_balancer.is_none()
        && !of_proxies.iter().any(|name| headers.contains_key(*name))
}

fn answer(json: impl Into<Bytes>) -> Response {
    let body: Bytes = json.into();
    ([(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")], body).into_response()
}

async fn cluster<N: ClusterHandler + HistoryHandler + PageHandler>(
    State(page): State<Arc<Page<N>>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    page.hosts.check(page.node.guard(), &caller, &headers)?;
    let by = page.node.guard().monitor(&caller, "page")?;
    let gather = async {
        let mut history = page.history.lock().await;
        Bytes::from(to_json(&snapshot::gather(&*page.node, by, &mut history).await))
    };
    Ok(answer(page.snapshot.get(lifetime(&page.node.map()), gather).await))
}

async fn busiest<N: ClusterHandler>(
    State(page): State<Arc<Page<N>>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let guard = page.node.guard();
    page.hosts.check(guard, &caller, &headers)?;
    let by = guard.monitor(&caller, "top")?;
    let all = page.top.get(lifetime(&page.node.map()), async { Arc::new(page.node.top(by).await) }).await;
    let view =
        if page.shows_keys(&caller, &headers) { guard.show_top(&caller, &all)? } else { all.without_keys() };
    let mut response = top::response(view);
    let map = page.node.map();
    for request in &mut response.slowest {
        request.sort = NumberKeys::in_map(&map, &request.keyspace).shown(&request.sort);
    }
    Ok(answer(to_json(&top::to_json(&response))))
}

async fn replicas<N: ClusterHandler>(
    State(page): State<Arc<Page<N>>>,
    Extension(caller): Extension<Caller>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    page.hosts.check(page.node.guard(), &caller, &headers)?;
    if !page.shows_keys(&caller, &headers) {
        return Err(Problem::new(StatusCode::FORBIDDEN, ONLY_ON_LOOPBACK));
    }
    let query = Query::parse(query.as_deref(), &["keyspace", "key", "sort"])?;
    let keyspace = query.text("keyspace")?.unwrap_or_default().to_owned();
    let key = Key::new(query.bytes("key").unwrap_or_default(), query.bytes("sort").unwrap_or_default())?;
    let NamedKey { stored, remark, .. } = NumberKeys::in_map(&page.node.map(), &keyspace).named(key)?;
    let view = page.node.explain(&caller, ExplainRequest { keyspace, key: stored }.validate()?).await?;
    let replica = |of: &ReplicaView| json!({ "name": of.name, "zone": of.zone, "role": of.role, "version": of.version });
    let replicas: Value = view.replicas.iter().map(replica).collect();
    Ok(answer(to_json(&json!({ "partition": view.partition, "replicas": replicas, "remark": remark }))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_callers_on_loopback_are_local() {
        let is_local =
            |from: &str| is_local(&Caller::plain(from.parse().expect("an address")), &HeaderMap::new());
        assert_eq!(["127.0.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1"].map(is_local), [true; 3]);
        assert_eq!(["192.0.2.1:1", "[2001:db8::1]:1", "[::ffff:192.0.2.1]:1"].map(is_local), [false; 3]);
    }
}
