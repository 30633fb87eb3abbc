//! Who can do what: each cell of the table in docs/security.md, and each call of the protobuf files.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use prost::Message as _;
use quoral::proto;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::Code;

use super::{Dialer, PEER_NAME, Secured, foreign_key, issue};
use crate::client::failure;
use crate::redis::{port_of, section};

/// The rows of the table, with the calls or pages that each stands for. Calls get an empty message, but for those in
/// [`is_allowed`]. A call that is allowed may fail for another reason.
const ROWS: [(&str, &[&str]); 21] = [
    ("health checks", &["/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch"]),
    (
        "routing",
        &["Cluster/Status", "Cluster/Layout", "Cluster/ListKeyspaces", "Cluster/Identify", "Users/WhoAmI"],
    ),
    (
        "get, scan",
        &[
            "Kv/Get",
            "Kv/TransactGet",
            "Kv/Scan",
            "Feed/Watch",
            "Feed/CatchUp",
            "Indexes/Query",
            "Cluster/Explain",
            "Histories/SeekHistory",
            "Histories/DrainHistory",
            "Histories/ReadHistory",
        ],
    ),
    ("put, delete", &["Kv/Put", "Kv/Delete", "Kv/Transact"]),
    (
        "all of `status`",
        &[
            "Cluster/Hints",
            "Cluster/Workers",
            "Cluster/Top",
            "Cluster/Plan",
            "Histories/ListHistories",
            "Restores/ListRestores",
        ],
    ),
    (
        "change keyspaces",
        &[
            "Cluster/CreateKeyspace",
            "Cluster/UpdateKeyspace",
            "Cluster/DropKeyspace",
            "Cluster/ChangeNodes",
            "Cluster/Repair",
            "Feed/Import",
            "Indexes/CreateIndex",
            "Indexes/DropIndex",
            "Restores/BeginRestore",
            "Sites/ChangeSites",
            "Histories/KeepHistory",
            // These need several rights, and each user of the table has one.
            "Feed/ConfirmBackup",
            "Sites/ImportFromSite",
            "Sites/ConfirmSite",
        ],
    ),
    (
        "manage users",
        &[
            "Users/ListUsers",
            "Users/AddUser",
            "Users/RemoveUser",
            "Users/GrantRights",
            "Users/RevokeRights",
            "Users/AddToken",
            "Users/RevokeToken",
        ],
    ),
    ("`/healthz`", &["/healthz", "/readyz"]),
    ("the files of", &["/", "/page/main.js"]),
    ("a key's replicas", &["/page/data/key?key=k"]),
    ("`/metrics`", &["/metrics", "/page/data/cluster", "/page/data/top"]),
    ("get, scan, query", &["/v1/default", "/v1/redis:history"]),
    ("put and delete", &["PUT /v1/default/h", "DELETE /v1/default/h"]),
    ("list indexes", &["/v1/default:indexes", "Indexes/ListIndexes"]),
    ("the builds of indexes", &["/v1/default:indexes?builds=true"]),
    ("create and drop indexes", &["PUT /v1/default:indexes/h?field=f"]),
    ("commands that only read", &["GET k", "SCAN 0"]),
    ("a plain `SET`", &["SET k v"]),
    ("load scripts", &["SCRIPT LOAD return"]),
    ("the protocol between nodes", &["Peer/Hello"]),
    ("gossip", &[]),
];

async fn is_answered(dialer: &Dialer, to: SocketAddr, command: &str) -> bool {
    let Ok(mut stream) = dialer.connect(to).await else { return false };
    let login = dialer.token.iter().map(|token| format!("AUTH {token}\r\n")).collect::<String>();
    let mut replies = String::new();
    if stream.write_all(format!("{login}{command}\r\nQUIT\r\n").as_bytes()).await.is_ok() {
        let _ = stream.read_to_string(&mut replies).await;
    }
    let errors: Vec<_> = replies.lines().filter(|line| line.starts_with('-')).collect();
    assert!(
        errors.iter().all(|error| error.starts_with("-NOAUTH") || error.starts_with("-NOPERM")),
        "{replies}"
    );
    errors.is_empty() && !replies.is_empty()
}

/// A delete in a `cas` keyspace. `TransactGet` has its keys in the same fields.
fn transaction() -> proto::TransactRequest {
    let kind = Some(proto::transact_action::Kind::Delete(proto::TransactDelete {}));
    let actions = vec![proto::TransactAction { key: "t".into(), kind, ..Default::default() }];
    proto::TransactRequest { keyspace: "redis".into(), actions, ..Default::default() }
}

async fn is_allowed(secured: &Secured, dialer: &Dialer, port: &str, call: &str) -> bool {
    let node = secured.node();
    let path = if call.starts_with('/') { call.to_owned() } else { format!("/quoral.v1.{call}") };
    let status = match (port, call) {
        (_, "Indexes/ListIndexes") => dialer.call(node.client, &path, &()).await,
        ("HTTP", _) if call.contains(' ') => {
            return dialer.ask(node.http, call, "").await.starts_with("HTTP/1.1 204");
        }
        ("HTTP", _) => return dialer.page(node.http, call).await.starts_with("HTTP/1.1 200"),
        ("Redis", _) => return is_answered(dialer, port_of(node), call).await,
        ("peer", _) => Dialer { name: PEER_NAME, ..dialer.clone() }.call(node.peer, &path, &()).await,
        (_, "Kv/Scan") => {
            dialer
                .call(node.client, &path, &proto::ScanRequest { key: "k".into(), ..Default::default() })
                .await
        }
        (_, "Indexes/Query") => {
            dialer
                .call(node.client, &path, &proto::QueryRequest { index: "i".into(), ..Default::default() })
                .await
        }
        // These two have the key and the condition in the same fields.
        (_, "Kv/PutIf" | "Kv/DeleteIf") => {
            let put = Some(proto::PutRequest { key: "k".into(), ..Default::default() });
            let condition = Some(proto::Precondition { kind: Some(proto::precondition::Kind::Absent(true)) });
            dialer.call(node.client, &path, &proto::PutIfRequest { put, condition, keep_ttl: false }).await
        }
        (_, "Kv/PutTyped") => {
            let put = Some(proto::PutRequest { key: "k".into(), ..Default::default() });
            dialer.call(node.client, &path, &proto::PutTypedRequest { put, r#type: "string".into() }).await
        }
        (_, "Feed/CatchUp") => {
            dialer
                .call(
                    node.client,
                    &path,
                    &proto::CatchUpRequest { keyspace_ids: vec![1], ..Default::default() },
                )
                .await
        }
        // These two choose their shards in the same field.
        (_, "Histories/SeekHistory" | "Histories/DrainHistory") => {
            let shards = Some(proto::HistoryShards { keyspace: "redis".into(), ..Default::default() });
            dialer.call(node.client, &path, &proto::DrainHistoryRequest { shards, timeout_ms: 0 }).await
        }
        (_, "Histories/ReadHistory") => {
            let shown = secured.admin("keyspace show redis -o json");
            let log =
                serde_json::from_str::<serde_json::Value>(&shown).expect("JSON")["history"]["log"].as_u64();
            let from = Some(proto::HistoryPosition {
                log: log.expect("a history"),
                volume: 1,
                ..Default::default()
            });
            dialer.call(node.client, &path, &proto::ReadHistoryRequest { from, ..Default::default() }).await
        }
        (_, "Kv/Transact" | "Kv/TransactGet") => dialer.call(node.client, &path, &transaction()).await,
        // These have the key in the same field.
        (
            _,
            "Kv/Add" | "Kv/Touch" | "Kv/GetAndTouch" | "Kv/Get" | "Kv/Put" | "Kv/Delete" | "Cluster/Explain",
        ) => {
            dialer
                .call(node.client, &path, &proto::GetRequest { key: "k".into(), ..Default::default() })
                .await
        }
        _ => dialer.call(node.client, &path, &()).await,
    };
    let Some(status) = status else { return false };
    assert_ne!(status.code(), Code::Unimplemented, "{call}");
    let is_refused = matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied);
    if is_refused {
        assert_eq!(failure(&status).map(|detail| detail.applied()), Some(proto::Applied::No), "{call}");
    }
    assert!(
        dialer.token.iter().all(|token| !status.message().contains(&token[13..])),
        "{call} shows the token"
    );
    assert!(is_refused || !call.starts_with("Kv/") || status.code() == Code::Ok, "{call}: {status:?}");
    !is_refused
}

#[tokio::test]
#[ignore = "CI runs it: ./check tests"]
async fn each_cell_of_the_table_in_the_docs_is_true() {
    let secured = Secured::made(1);
    let company = foreign_key();
    secured.write("company.pem", &company);
    let redis = section(secured.node());
    let secured =
        secured.start_with(&format!("client_ca_file = \"../company.pem\"\n{redis}[http]\napi = true"));
    secured.admin("keyspace create redis --conflicts cas --history");
    let key = secured.read("cluster.key");
    // A user's column holds for a token and for a certificate.
    let user = |name: &str, right: &str| {
        let token = secured.token(&format!("add {name} {right}"));
        vec![secured.user(&token), secured.showing(issue(&company, name, |_| ()))]
    };
    let columns = [
        ("plain text", vec![Dialer { trusts: None, ..secured.user(&secured.token("add careless --admin")) }]),
        ("no login", vec![secured.stranger(), secured.showing(issue(&company, "nobody", |_| ()))]),
        ("`read`", user("reader", "--read default --read redis")),
        ("`write`", user("writer", "--write default --write redis")),
        ("`monitor`", user("watcher", "--monitor")),
        ("`scripts`", user("scripter", "--scripts")),
        ("`admin`", user("boss", "--admin")),
        ("cluster key", vec![secured.showing(key.clone())]),
    ];
    let text = include_str!("../../../docs/security.md");
    let cells = |line: &'static str| line.trim_matches('|').split('|').map(str::trim).collect::<Vec<_>>();
    let table = text
        .lines()
        .skip_while(|line| !line.starts_with("| port |"))
        .take_while(|line| line.starts_with('|'));
    let table: Vec<Vec<&str>> = table.map(cells).collect();
    assert_eq!(table[0][2..], columns.each_ref().map(|(name, _)| *name));
    assert_eq!(table.len(), 2 + ROWS.len());
    // The key file itself is no certificate of a node, but its holder can make one. strangers.rs has the row of gossip.
    let node = [secured.showing(issue(&key, PEER_NAME, |_| ()))];
    for (row, (name, calls)) in table[2..].iter().zip(ROWS) {
        assert!(row[1].starts_with(name), "{row:?}");
        for (cell, (column, dialers)) in row[2..].iter().zip(&columns) {
            let dialers = if (row[0], *column) == ("peer", "cluster key") { &node[..] } else { dialers };
            for (dialer, call) in
                dialers.iter().flat_map(|dialer| calls.iter().map(move |call| (dialer, call)))
            {
                assert_eq!(
                    is_allowed(&secured, dialer, row[0], call).await,
                    *cell == "yes",
                    "{call} by {column}"
                );
            }
        }
    }
}

#[tokio::test]
async fn strangers_and_users_without_rights_can_use_only_the_calls_of_a_short_list() {
    let secured = Secured::made(1).start_with("");
    secured.admin("keyspace create redis --conflicts cas --history");
    let descriptors = [
        proto::DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let mut paths = Vec::new();
    for file in descriptors
        .into_iter()
        .flat_map(|set| prost_types::FileDescriptorSet::decode(set).expect("valid").file)
    {
        for service in &file.service {
            let path = |method: &prost_types::MethodDescriptorProto| {
                format!("/{}.{}/{}", file.package(), service.name(), method.name())
            };
            paths.extend(service.method.iter().map(path));
        }
    }
    assert!(paths.len() > 30, "{paths:?}");
    let open_to = async |dialer: Dialer| {
        let mut open = BTreeSet::new();
        for path in &paths {
            let call = path.strip_prefix("/quoral.v1.").unwrap_or(path);
            let port = if call.starts_with("Peer/") { "peer" } else { "client" };
            // rights.rs has the items of these two. An empty message has none that could be refused.
            if dialer.token.is_some() && ["Kv/Batch", "Kv/Session"].contains(&call) {
                continue;
            }
            if is_allowed(&secured, &dialer, port, call).await {
                open.insert(path.rsplit('/').next().expect("a method").to_owned());
            }
        }
        Vec::from_iter(open)
    };
    assert_eq!(open_to(Dialer { trusts: None, ..secured.stranger() }).await, [""; 0]);
    assert_eq!(open_to(secured.stranger()).await, ["Check", "Watch"]);
    assert_eq!(
        open_to(secured.user(&secured.token("add nobody"))).await,
        ["Check", "Identify", "Layout", "ListKeyspaces", "ServerReflectionInfo", "Status", "Watch", "WhoAmI"]
    );
}
