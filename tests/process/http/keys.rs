//! What the routes do with valid requests.

use quoral::proto::GetRequest;
use serde_json::{Value, json};

use super::{Client, ask, create, get, started};
use crate::client;
use crate::cluster::{READY_WITHIN, eventually};

#[tokio::test]
async fn any_bytes_are_the_same_key_as_in_grpc() {
    let cluster = started(1, "");
    let node = &cluster.nodes[0];
    let all: Vec<u8> = (0..=255).cycle().take(1_024).collect();
    let encoded: String = all.iter().map(|byte| format!("%{byte:02X}")).collect();
    let cases: [(&str, &[u8], &[u8]); 8] = [
        ("..", b"..", b""),
        ("/", b"/", b""),
        ("a//../b%2f", b"a//../b/", b""),
        ("%2525", b"%25", b""),
        ("a+b?sort=a+b%2B=", b"a+b", b"a b+="),
        ("é", "é".as_bytes(), b""),
        ("-_8?b64=true&sort=+/8=", b"\xfb\xff", b"\xfb\xff"),
        (&format!("{encoded}?sort={encoded}"), &all, &all),
    ];
    for (name, key, sort) in cases {
        let path = format!("/v1/default/{name}");
        ask(node, &format!("PUT {path}"), &["content-type: text/html"], "<script>").is(204);
        let found =
            client::kv(node.client).get(GetRequest { sort: client::bytes(sort), ..client::get(key) }).await;
        assert_eq!(client::values(found.expect("a get").get_ref()), ["<script>"], "{name}");
        let found = get(node, &path).is(200);
        assert_eq!(
            [&found.body, &found.headers["content-type"], &found.headers["x-content-type-options"]],
            ["<script>", "application/octet-stream", "nosniff"]
        );
        ask(node, &format!("DELETE {path}"), &[], "").is(204);
        get(node, &path).refuses(404, "no value");
    }
    ask(node, "PUT /v1/default/empty?ttl=1h", &[], "").is(204);
    let empty = get(node, "/v1/default/empty").is(200);
    assert!(empty.body.is_empty() && empty.headers.contains_key("quoral-expires-at-ms"), "{empty:?}");
}

#[test]
fn tags_save_transfers_everywhere_and_are_conditions_only_in_cas() {
    let cluster = started(1, "");
    let node = &cluster.nodes[0];
    for conflicts in ["lww", "siblings", "cas"] {
        create(node, conflicts);
        let run =
            |method, header: &str, body| ask(node, &format!("{method} /v1/{conflicts}/k"), &[header], body);
        let old = &run("PUT", "accept: */*", "old").is(204).headers["etag"];
        run("GET", &format!("if-none-match: \"1\", W/{old}"), "").is(304);
        let new = &run("PUT", "accept: */*", "new").is(204).headers["etag"];
        assert_eq!(run("GET", &format!("if-none-match: {old}"), "").is(200).body, "new");
        run("GET", &format!("if-match: {old}"), "").is(412);
        let head = Client::of(node).send(&format!("HEAD /v1/{conflicts}/k"), &[], "").head().is(200);
        assert_eq!((&head.headers["etag"], &*head.headers["content-length"]), (new, "3"));
        if conflicts == "cas" {
            run("PUT", "quoral-context: none", "x").refuses(400, "is no condition");
        }
        if conflicts != "cas" {
            run("PUT", &format!("if-match: {new}"), "x").refuses(400, "--conflicts cas");
            run("PUT", "if-none-match: *", "x").refuses(400, "--conflicts cas");
            continue;
        }
        let padded = format!("if-match: \"0{}", &new[1..]);
        for stale in [&format!("if-match: {old}"), &padded, "if-match: \"other\"", "if-none-match: *"] {
            for method in ["PUT", "DELETE"] {
                assert_eq!(&run(method, stale, "").refuses(412, "condition").headers["etag"], new);
            }
        }
        run("DELETE", &format!("if-match: {new}"), "").is(204);
        run("PUT", &format!("if-match: {new}"), "x").refuses(412, "no value");
        run("PUT", "if-none-match: *", "x").is(204);
    }
}

#[test]
fn a_conditional_put_can_keep_the_expiry() {
    let cluster = started(1, "");
    let node = &cluster.nodes[0];
    create(node, "cas");
    let get = || ask(node, "GET /v1/cas/k", &[], "").is(200);
    let replace = |query: &str, value| {
        let condition = format!("if-match: {}", get().headers["etag"]);
        ask(node, &format!("PUT /v1/cas/k?{query}"), &[&condition], value).is(204);
        assert_eq!(get().body, value);
        get().headers.get("quoral-expires-at-ms").cloned()
    };
    ask(node, "PUT /v1/cas/k?ttl=1h&keep_ttl=true", &["if-none-match: *"], "a").is(204);
    let expiry = get().headers["quoral-expires-at-ms"].clone();
    assert_eq!(replace("keep_ttl=true&ttl=2h", "b"), Some(expiry));
    assert_eq!(replace("keep_ttl=false", "c"), None);
}

#[test]
fn a_post_to_a_key_adds_or_touches() {
    let cluster = started(1, "");
    let node = &cluster.nodes[0];
    create(node, "cas");
    let post = |query: &str, headers: &[&str]| ask(node, &format!("POST /v1/cas/k?op={query}"), headers, "");
    for op in ["touch", "get-and-touch"] {
        let absent = post(&format!("{op}&ttl=1h"), &[]).refuses(404, "no value");
        assert!(absent.headers.contains_key("quoral-context"));
        post(op, &[]).refuses(400, "ttl");
    }
    assert_eq!(post("add", &["if-none-match: *"]).is(200).body, "1");
    post("add", &["if-none-match: *"]).refuses(412, "condition");
    let add = || post("add&amount=4", &["idempotency-key: once"]).is(200);
    let added = add();
    assert_eq!((&*added.body, &*add().body), ("5", "5"));
    let bounded = post("add&amount=-6&min=0", &[]).refuses(412, "the number is 5");
    assert_eq!(bounded.headers["etag"], added.headers["etag"]);
    ask(node, "POST /v1/cas/k?op=add", &[], "7").refuses(400, "body: must be empty");
    ask(node, "POST /v1/default/k?op=add", &[], "").refuses(400, "--conflicts cas");
    post("add", &["quoral-context: none"]).refuses(400, "is no condition");

    let condition = format!("if-match: {}", added.headers["etag"]);
    post("add&max=5", &[&condition]).refuses(412, "out of bounds");
    let touched = post("touch&ttl=1h", &[&condition]).is(204);
    let stale = post("get-and-touch&ttl=1h", &[&condition]).refuses(412, "condition");
    assert_eq!(stale.headers["etag"], touched.headers["etag"]);
    let got = post("get-and-touch&ttl=2h", &["idempotency-key: visit"]).is(200);
    let stored = ask(node, "GET /v1/cas/k", &[], "").is(200);
    assert_eq!(got.body, "5");
    for name in ["etag", "quoral-expires-at-ms", "content-type"] {
        assert_eq!(got.headers[name], stored.headers[name]);
    }
    ask(node, "DELETE /v1/cas/k", &[], "").is(204);
    post("get-and-touch&ttl=2h", &["idempotency-key: visit"]).is(404);
}

#[test]
fn a_repeated_write_does_not_undo_a_later_one() {
    let cluster = started(1, "");
    let node = &cluster.nodes[0];
    for conflicts in ["lww", "siblings", "cas"] {
        create(node, conflicts);
        let put = format!("PUT /v1/{conflicts}/k");
        let rows = r#"{"key":"k","value":"first"} {"key":"l","value":"first"}"#;
        for (request, body, status) in [(&put, "first", 204), (&format!("POST /v1/{conflicts}"), rows, 200)] {
            let send = || ask(node, request, &[&format!("idempotency-key: {request}")], body).is(status);
            send();
            send();
            ask(node, &put, &[], "later").is(204);
            send();
            assert_eq!(get(node, &format!("/v1/{conflicts}/k")).is(200).body, "later", "{request}");
        }
    }
}

#[test]
fn a_context_replaces_only_what_its_client_has_seen() {
    let cluster = started(1, "");
    let node = &cluster.nodes[0];
    create(node, "siblings");
    let read = |status| get(node, "/v1/siblings/k").is(status);
    let put = |context: &str, value| {
        ask(node, "PUT /v1/siblings/k", &[&format!("quoral-context: {context}")], value).is(204)
    };
    let nothing = &read(404).headers["quoral-context"];
    put(nothing, "a");
    let only_a = &read(200).headers["quoral-context"];
    put(nothing, "b");
    put(only_a, "c");
    let both = read(300).json();
    assert_eq!(both["siblings"], json!([{"key": "k", "value": "b"}, {"key": "k", "value": "c"}]));
    let head = Client::of(node).send("HEAD /v1/siblings/k", &[], "").head();
    assert_eq!(head.headers["content-length"], read(300).body.len().to_string());
    put(nothing, "d");
    let deletes = json!([{"op": "delete", "key": "k", "context": nothing}, {"op": "delete", "key": "k", "context": both["context"]}]);
    assert_eq!(
        statuses(&ask(node, "POST /v1/siblings", &[], &deletes.to_string()).is(200).json()),
        [204, 204]
    );
    assert_eq!(read(200).body, "d");
    ask(node, "POST /v1/siblings", &[], r#"{"op": "delete", "key": "k"}"#).is(200);
    read(404);
    put(nothing, "e");
    ask(node, "DELETE /v1/siblings/k", &[], "").is(204);
    read(404);

    // Each of these writers leaves a sibling that knows 32 request ids.
    for writer in 0..2 {
        let mut context = "none".to_owned();
        for number in 0..50 {
            let headers =
                [format!("quoral-context: {context}"), format!("idempotency-key: {writer} {number}")];
            let answer = ask(node, "PUT /v1/siblings/ids", &[&headers[0], &headers[1]], "v").is(204);
            context.clone_from(&answer.headers["quoral-context"]);
        }
        assert!(writer > 0 || context.len() < 1_400, "{}", context.len());
    }
    let context = &get(node, "/v1/siblings/ids").is(300).headers["quoral-context"];
    assert!(context.len() < 1_400, "{}", context.len());
    ask(node, "PUT /v1/siblings/ids", &[&format!("quoral-context: {context}")], "merged").is(204);
    assert_eq!(get(node, "/v1/siblings/ids").body, "merged");
}

fn statuses(answer: &Value) -> Vec<Value> {
    answer["results"].as_array().expect("results").iter().map(|result| result["status"].clone()).collect()
}

#[test]
fn the_pages_of_a_scan_have_the_rows_of_a_batch() {
    let cluster = started(1, "");
    let node = &cluster.nodes[0];
    let rows: Vec<_> = (10..35)
        .map(|at| json!({"key_b64": "/w==", "sort": at.to_string(), "value": "é\n".repeat(3_000)}))
        .collect();
    let lines: String = rows.iter().map(|row| row.to_string() + "\r\n").collect();
    assert_eq!(ask(node, "POST /v1/default", &[], &format!("\u{feff}{lines}")).is(200).json()["failed"], 0);
    for (query, expected) in [("", &rows[..]), ("key=%FF&start=12&end=30", &rows[2..20])] {
        let mut found = Vec::new();
        let mut cursor = Some(String::new());
        while let Some(text) = cursor {
            let page = get(node, &format!("/v1/default?{query}&limit=10&cursor={text}")).is(200).json();
            found.extend(page["rows"].as_array().filter(|rows| rows.len() <= 10).expect("a page").clone());
            cursor = page["cursor"].as_str().map(str::to_owned);
        }
        assert!(found == expected, "{query}: {} rows", found.len());
    }
    let mixed = json!([
        {"key": "k", "value": {"n": 1}, "expires_at_ms": 9_000_000_000_000_u64},
        {"op": "get", "key": "k"},
        {"op": "delete", "key": "k"},
        {"key": "k", "value": "expired", "expires_at_ms": 1},
        {"key": "k", "value": "x", "ttl": 1},
        {"op": "add", "key": "k"},
        7,
        {"op": "get", "key": "k"},
    ]);
    let answer = ask(node, "POST /v1/default", &[], &mixed.to_string()).is(207).json();
    assert_eq!(statuses(&answer), [204, 200, 204, 400, 400, 400, 400, 404]);
    let found = &answer["results"][1]["siblings"][0];
    assert!(
        answer["failed"] == 4 && found["value"] == r#"{"n":1}"# && found["expires_at_ms"].is_u64(),
        "{answer}"
    );
}

#[test]
fn a_query_gives_rows_with_their_terms_page_by_page() {
    let cluster = started(1, "");
    let node = &cluster.nodes[0];
    let value = r#"{"f":["x","y z"]}"#;
    ask(node, "PUT /v1/default/k", &[], value).is(204);
    get(node, "/v1/default?index=i").refuses(404, "has no index");
    let change = |request: &str| ask(node, request, &[], "");
    change("PUT /v1/default:indexes/i?field=f").is(204);
    change("PUT /v1/default:indexes/i?field=f&number=true").refuses(409, "another index of this name");
    change("PUT /v1/default:indexes/j").refuses(400, "field: must be given");
    change("DELETE /v1/default:indexes/").refuses(400, "name: ");
    change("DELETE /v1/default:indexes").is(405);
    let listed = json!({"indexes": [{"name": "i", "field": "f", "number": false, "per_key": false}]});
    assert_eq!(get(node, "/v1/default:indexes").is(200).json(), listed);
    let first = eventually(READY_WITHIN, || {
        let answer = get(node, "/v1/default?index=i&limit=1");
        if answer.status == 200 { Ok(answer.json()) } else { Err(answer.is(503).body) }
    });
    assert_eq!(first["rows"], json!([{"key": "k", "value": value, "term": "x"}]));
    let rest = json!({"rows": [{"key": "k", "value": value, "term": "y z"}]});
    for query in
        ["eq=y+z", "prefix=y", "start=y", &format!("cursor={}", first["cursor"].as_str().expect("a cursor"))]
    {
        assert_eq!(get(node, &format!("/v1/default?index=i&{query}")).is(200).json(), rest, "{query}");
    }
    get(node, "/v1/default?eq=x").refuses(400, "needs the parameter index");
    get(node, "/v1/default?index=i&eq=%FF").refuses(400, "UTF-8");
    assert_eq!(
        get(node, "/v1/default:indexes?builds=true").is(200).json()["indexes"][0]["nodes"][0]["node"],
        "n1"
    );
    change("DELETE /v1/default:indexes/i").is(204);
    change("DELETE /v1/default:indexes/i").refuses(404, "has no index");
}

#[test]
fn a_collection_keeps_its_type_in_rows_and_is_checked() {
    let cluster = started(1, "");
    let node = &cluster.nodes[0];
    create(node, "cas");
    let row = r#"{"key":"k","value":"\u0001\u0001a","type":"list"}"#;
    ask(node, "POST /v1/cas", &[], row).is(200);
    assert_eq!(get(node, "/v1/cas").is(200).body.trim_end(), format!(r#"{{"rows":[{row}]}}"#));
    assert_eq!(get(node, "/v1/cas/k").is(200).headers["quoral-type"], "list");
    assert_eq!(
        ask(node, "POST /v1/cas/k?op=get-and-touch&ttl=1h", &[], "").is(200).headers["quoral-type"],
        "list"
    );
    for (keyspace, kind, why) in [
        ("default", "list", "collections need"),
        ("cas", "hash", "is not the encoding of a hash"),
        ("cas", "stream", "must be string, hash"),
    ] {
        let answer = ask(node, &format!("POST /v1/{keyspace}"), &[], &row.replace("list", kind)).is(207);
        assert!(answer.body.contains(why), "{answer:?}");
    }
    ask(node, "PUT /v1/cas/k", &["quoral-type: list"], "a").refuses(400, "row of a batch");
    ask(node, "PUT /v1/cas/k", &[], "a").is(204);
    assert!(!get(node, "/v1/cas/k").is(200).headers.contains_key("quoral-type"));
}
