//! Observes the metrics and the routes of a running node.

use std::net::TcpStream;
use std::path::Path;

use quoral::proto::PutRequest;
use quoral::types::key::Position;
use quoral::types::limits::HTTP_CONNECTIONS;
use quoral::types::time::WallMs;
use quoral::version::codec::{self, ClientContext};
use quoral::version::dvv::Context;
use quoral::version::hlc::Stamp;
use tokio_stream::StreamExt as _;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1alpha;

use super::{Facts, ROOT, assert_still_offered};
use crate::client::{assert_refused, channel, kv, put};
use crate::cluster::{Cluster, READY_WITHIN, cli, eventually, http_get};
use crate::repair::metric;

/// Each series in the OpenMetrics text with the type of its metric, and with each of its labels.
fn metrics(text: &str) -> Facts {
    let mut facts = Facts::new();
    let mut kind = "";
    for line in text.lines() {
        if let Some(declared) = line.strip_prefix("# TYPE ") {
            kind = declared.split_once(' ').expect("a name and a type").1;
        } else if !line.starts_with('#') {
            let series = line.rsplit_once(' ').expect("a series and its value").0;
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            facts.insert(format!("{name}: {kind}"));
            let labels = labels.split(',').filter_map(|pair| pair.split_once('='));
            facts.extend(labels.map(|(label, _)| format!("{name}: label {label}")));
        }
    }
    facts
}

#[test]
fn metrics_stay() {
    // A metric with labels appears when it has counted something. So a write must miss a replica and get no hint, and
    // a port must reach its limit of connections.
    let mut cluster = Cluster::made(3);
    let bootstrap = cluster.bootstrap();
    cluster.nodes.iter().for_each(|node| node.configure("[hints]\nwindow_ms = 0", &bootstrap));
    cluster.start_all();
    cluster.nodes[2].kill();
    let connect = |_| TcpStream::connect(cluster.nodes[0].http).expect("a connection");
    let _idle: Vec<TcpStream> = (0..HTTP_CONNECTIONS).map(connect).collect();
    let text = eventually(READY_WITHIN, || {
        cli(&cluster.clients(&[0]), &["put", "key", "value"]);
        let page = |at: usize| http_get(cluster.nodes[at].http, "/metrics").map(|(_, text)| text);
        let text = page(0)? + &page(1)?;
        if text.contains("reason=") { Ok(text) } else { Err(format!("no hint was refused: {text}")) }
    });
    assert_still_offered("metrics", &metrics(&text));
}

#[tokio::test]
async fn a_stamp_that_is_too_far_ahead_is_counted() {
    let cluster = Cluster::start(1);
    let node = &cluster.nodes[0];
    let refusals = || metric(node, "quoral_clock_skew_refusals_total");
    let context = kv(node.client).put(put("key", "1")).await.expect("put").into_inner().context;
    kv(node.client).put(PutRequest { context, ..put("key", "2") }).await.expect("a stamp of this node");
    assert_eq!(refusals(), Ok(0));

    let context = codec::encode_context(&ClientContext {
        key_tag: codec::key_tag(Position::of("default", b"key"), b""),
        dots: Context::new(),
        stamp: Stamp::at(WallMs(1 << 44)),
    });
    let refused = kv(node.client).put(PutRequest { context: context.into(), ..put("key", "3") }).await;
    assert_refused(&refused.expect_err("centuries ahead"), tonic::Code::InvalidArgument, &["ahead"]);
    assert_eq!(refusals(), Ok(1));
}

/// The string literals that begin with a slash in the files of a folder. A router can't list its paths, so these are tried.
fn paths_in(folder: &Path) -> Vec<String> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            paths.extend(paths_in(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(path).expect("a source file");
            let literals = text.split("\"/").skip(1).filter_map(|rest| rest.split('"').next());
            paths.extend(literals.map(|literal| format!("/{literal}")));
        }
    }
    paths
}

#[tokio::test]
async fn routes_stay() {
    let cluster = crate::http::started(1, "");
    let node = &cluster.nodes[0];
    let mut facts = Facts::new();
    for path in paths_in(&Path::new(ROOT).join("src/frontend/http")) {
        // Only the page of the same release reads what is below `/page/`.
        if !path.starts_with("/page/")
            && let Ok((200, _)) = http_get(node.http, &path)
        {
            facts.insert(format!("HTTP GET {path}: 200"));
        }
    }
    let (_, openapi) = http_get(node.http, "/openapi.json").expect("the description of the HTTP API");
    let openapi: serde_json::Value = serde_json::from_str(&openapi).expect("JSON");
    for (path, item) in openapi["paths"].as_object().expect("paths") {
        let methods =
            item.as_object().expect("a path item").iter().filter(|(_, part)| part["responses"].is_object());
        facts.extend(methods.map(|(method, _)| format!("HTTP {} {path}", method.to_uppercase())));
    }
    let message_request = Some(MessageRequest::ListServices(String::new()));
    let requests = tokio_stream::once(ServerReflectionRequest { host: String::new(), message_request });
    let answers = ServerReflectionClient::new(channel(node.client)).server_reflection_info(requests).await;
    let answer = answers.expect("reflection").into_inner().next().await.expect("an answer").expect("a list");
    let Some(MessageResponse::ListServicesResponse(list)) = answer.message_response else {
        panic!("no list of services: {answer:?}");
    };
    // Reflection names the service for other nodes too, although the port for clients does not have it.
    let services = list.service.iter().filter(|service| service.name != "quoral.v1.Peer");
    facts.extend(services.map(|service| format!("gRPC {}", service.name)));
    // Older tools use this version of reflection, which the list leaves out.
    let mut alpha = v1alpha::server_reflection_client::ServerReflectionClient::new(channel(node.client));
    if alpha.server_reflection_info(tokio_stream::empty()).await.is_ok() {
        facts.insert("gRPC grpc.reflection.v1alpha.ServerReflection".to_owned());
    }
    assert_still_offered("routes", &facts);
}
