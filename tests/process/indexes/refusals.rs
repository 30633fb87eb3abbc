//! Bad queries, forged cursors, and rights.

use std::os::unix::fs::PermissionsExt as _;

use quoral::net::tls::key::ClusterKeys;
use quoral_client::{Code, Credentials, NewIndex};

use super::{assert_fails, builder, create, fill, quoral, show, start};
use crate::cluster::Cluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_query_is_refused_with_its_reason() {
    let (mut cluster, client) = start(1, "").await;
    let keys = client.keyspace("default");
    fill(&keys, 3, 0).await;
    create(&keys, NewIndex::number("n", "n")).await;
    create(&keys, NewIndex::text("own", "n").per_key()).await;
    let cursor = keys.query("n").limit(1).next_page().await.expect("a page").expect("one").cursor;
    for (query, part) in [
        (keys.query("n").equal("one"), "eq: is \"one\", but \"n\" has numbers"),
        (keys.query("n").prefix("1"), "prefix: is for text"),
        (keys.query("n").key("k0"), "`eq` looks up a term"),
        (keys.query("own"), "key: is missing"),
        (keys.query("own").key("k0").start("x".repeat(70_000)), "start: is 70000 bytes"),
        (keys.query("n").r(2), "r: "),
        (keys.query(""), "index: must not be empty"),
        (keys.query("n").cursor("junk"), "is not the cursor of a query"),
        (keys.query("n").cursor(cursor.slice(..8)), "points outside"),
        (keys.query("n").cursor(cursor.clone()).reverse(), "another query"),
        (keys.query("n").cursor(cursor.clone()).end(2), "another query"),
    ] {
        assert_fails(query.count().await, Code::InvalidArgument, part);
    }
    assert_eq!(show(keys.query("n").start(2).end(1)).await, "");
    for field in ["a..b", "$.a", "/a/b", "a[0].b"] {
        assert_fails(keys.create_index(NewIndex::text("i", field)).await, Code::InvalidArgument, "field: ");
    }
    assert_fails(client.keyspace("none").indexes().await, Code::NotFound, "no keyspace");
    keys.drop_index("n").await.expect("dropped");
    assert_fails(keys.query("n").count().await, Code::NotFound, "\"default\" has no index \"n\"");
    create(&keys, NewIndex::number("n", "n")).await;
    assert_fails(keys.query("n").cursor(cursor).count().await, Code::InvalidArgument, "another query");
    cluster.check();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_gets_only_the_keys_that_it_may_scan_whatever_its_cursor_says() {
    let mut cluster = Cluster::made(1);
    let secrets = ClusterKeys::generate().expect("a key");
    let key = cluster.dir.path().join("cluster.key");
    let ca = cluster.dir.path().join("ca.pem");
    std::fs::write(&key, secrets.secret_pem())
        .and_then(|()| std::fs::write(&ca, secrets.ca_pem()))
        .expect("files");
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).expect("a private file");
    cluster.nodes[0].configure("[security]\nkey_file = \"../cluster.key\"", &cluster.bootstrap());
    cluster.start_all();
    let admin = |command: &str| quoral(&cluster, 0, &format!("--key-file {} {command}", key.display()));
    for key in ["de/1", "eu/1", "us/1"] {
        admin(&format!(r#"put {key} {{"f":["x","y"]}}"#));
    }
    admin("index create all --field f --wait");
    admin("index create own --field f --per-key --wait");
    let added = admin("user add shop --read default:eu/");
    let token = cluster.dir.path().join("token");
    std::fs::write(&token, added.lines().next().expect("a token")).expect("a file");
    let listed = quoral(
        &cluster,
        0,
        &format!("--ca-file {} --token-file {} index list", ca.display(), token.display()),
    );
    assert!(listed.contains("(needs `monitor`)"), "{listed}");
    let login = Credentials::new().ca_file(ca).token(added.lines().next().expect("a token"));
    let keys = builder(&cluster).credentials(login).connect().await.expect("a login").keyspace("default");

    for outside in [keys.query("all"), keys.query("own").key("us/1")] {
        assert_fails(outside.count().await, Code::PermissionDenied, "`read`");
    }
    assert_fails(keys.indexes().await, Code::PermissionDenied, "`monitor`");
    assert_fails(keys.query("all").key("eu/1").count().await, Code::InvalidArgument, "no index per key");
    for (own, other) in
        [(keys.query("own").key("eu/1"), "de/1"), (keys.query("own").key("eu/1").reverse(), "us/1")]
    {
        let cursor = own.clone().limit(1).next_page().await.expect("its own key").expect("a page").cursor;
        assert_eq!(own.clone().cursor(cursor.clone()).count().await.expect("the rest"), 1);
        let at = cursor.windows(4).position(|part| part == b"eu/1").expect("the key");
        let forged = [&cursor[..at], other.as_bytes(), &cursor[at + 4..]].concat();
        assert_fails(own.cursor(forged).count().await, Code::InvalidArgument, "points outside the query");
    }
}
