//! Rights and the audit log for writes by HTTP, and what health checks tell. table.rs has the reads.

use super::{Dialer, Secured, WITHIN};
use crate::cluster::free_ports;

#[tokio::test]
async fn writes_by_http_need_their_rights_and_are_audited() {
    let secured = Secured::made(1).start_with("[http]\napi = true");
    secured.admin("keyspace create carts --conflicts siblings --n 1");
    secured.admin("keyspace update default --audit writes");
    let reader = secured.user(&secured.token("add reader --read default"));
    let writer = secured.user(&secured.token("add writer --write default --write carts"));
    let row = r#"{"op":"delete","key":"k"}"#;
    for (dialer, request, status, text) in [
        (&secured.stranger(), "PUT /v1/default/k", 401, "www-authenticate: Bearer"),
        (&Dialer { trusts: None, ..writer.clone() }, "PUT /v1/default/k", 401, "requires TLS"),
        (&reader, "DELETE /v1/default/k", 403, "`write`"),
        // The refusal is the same whether a keyspace exists or not.
        (&reader, "PUT /v1/carts/k", 403, "`write`"),
        (&reader, "PUT /v1/nosuch/k", 403, "`write`"),
        (&reader, "POST /v1/carts", 207, "PERMISSION_DENIED"),
        (&writer, "PUT /v1/carts/k", 403, "Quoral-Context"),
        (&writer, "PUT /v1/default/by-http", 204, "etag"),
        (&reader, "GET /v1/default/by-http", 200, row),
    ] {
        let answer = dialer.ask(secured.node().http, request, row).await;
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(text),
            "{request}: {answer}"
        );
    }
    secured.audited(&["writer", "put", "by-http"]);
    secured.audited(&["reader", "delete", "lacks the right"]);
}

#[tokio::test]
async fn health_checks_name_other_nodes_only_after_a_login() {
    let mut secured = Secured::made(3).start_with("");
    let dynamodb = ([127, 0, 0, 1], free_ports(1)).into();
    secured.configure(0, &format!("[dynamodb]\nlisten = \"{dynamodb}\""));
    // A node that has lost its disk waits for both others.
    let missing = format!("n3 at {}", secured.cluster.nodes[2].peer);
    secured.cluster.nodes[2].kill();
    secured.cluster.nodes[0].kill();
    std::fs::remove_dir_all(secured.node().data()).expect("removed");
    secured.cluster.nodes[0].start();
    let user = secured.showing(secured.read("cluster.key"));
    let http = secured.node().http;
    let end = tokio::time::Instant::now() + WITHIN;
    while !user.ask(http, "GET /readyz", "").await.contains(&missing) {
        assert!(tokio::time::Instant::now() < end, "a user does not learn which node is missing");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    for (port, request) in [(http, "GET /readyz"), (dynamodb, "GET /")] {
        for dialer in [secured.stranger(), Dialer { trusts: None, ..secured.stranger() }] {
            let answer = dialer.ask(port, request, "").await;
            assert!(answer.contains("with a login") && !answer.contains("127.0.0.1"), "{answer}");
        }
    }
}
