//! Rights and the audit log for writes by HTTP. table.rs has the reads.

use super::{Dialer, Secured};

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
