//! The two routes of transactions.

use serde_json::json;

use super::{ask, create, get, started};

#[test]
fn the_rows_of_a_transaction_are_applied_once_and_together_or_not_at_all() {
    let cluster = started(1, "");
    let node = &cluster.nodes[0];
    create(node, "cas");
    let write = |headers: &[&str], body: &str| ask(node, "POST /v1/cas:transact", headers, body);
    let read = |body: &str| ask(node, "POST /v1/cas:transact-get", &[], body);
    let both = || read(r#"[{"key":"n"}, {"key":"o","sort_b64":"/w=="}]"#).is(200).json()["rows"].take();

    let body = r#"{"op":"add","key":"n","amount":5,"ttl":"1h"}
                  {"key":"o","sort_b64":"/w==","value":{"a": 1},"if_absent":true}"#;
    let done = write(&["idempotency-key: first"], body).is(200).json();
    let of_windows = format!("\u{feff}{}", body.replace('\n', "\r\n\r\n"));
    assert_eq!(write(&["idempotency-key: first"], &of_windows).is(200).json(), done);
    assert_eq!(done["results"][0]["number"], 5);
    assert_eq!(write(&[], body).refuses(412, "actions[1]").json()["failed"], json!([1]));

    for (row, cause) in [
        (r#"{"key":"n","value":""}"#, "each key once"),
        (r#"{"key":"k"}"#, "actions[1].value: is missing"),
        (r#"{"key":"k","op":"get"}"#, "actions[1].op"),
        (r#"{"key":"k","op":"check"}"#, "actions[1].condition"),
        (r#"{"key":"k","op":"delete","ttl":"1h"}"#, "ttl: is no field"),
        (r#"{"key":"k","op":"add","amount":1.5}"#, "whole number"),
        (r#"{"key":"k","op":"add","min":1,"min":2}"#, "twice"),
        (r#"{"key":"k","value":"","ttl":5}"#, "unit"),
        (r#"{"key":"k","value":"","if_stamp":null}"#, "null"),
        (r#"{"key":"k","value":"","if_absent":false}"#, "condition"),
        (r#"{"key":"k","value":"","if_stamp":"1","if_value":""}"#, "condition"),
        (r#"{"key":"k","value":"","keyspace":""}"#, "actions[1].keyspace"),
        (r#"{"key":"k","value":"","keyspace":"default"}"#, "cas"),
        (&"{}".repeat(100), "limit of 100"),
    ] {
        write(&[], &format!(r#"{{"op":"delete","key":"n"}} {row}"#)).refuses(400, cause);
    }
    write(&["if-none-match: *"], body).refuses(400, "is for one key");
    read("[]").refuses(400, "at least 1");
    read(r#"{"key":"n","value":""}"#).refuses(400, "keys[0].value");
    ask(node, "POST /v1/none:transact", &[], body).refuses(404, "none");
    ask(node, "PUT /v1/cas:transact/n", &[], "").refuses(400, "path");
    get(node, "/v1/cas:transact-get").refuses(405, "POST");

    let rows = both();
    assert!(rows[0]["value"] == "5" && rows[0]["expires_at_ms"].is_u64(), "{rows}");
    assert_eq!(rows[1]["stamp"], done["results"][1]["stamp"]);
    let cancel = json!([
        {"op": "check", "key": "n", "if_stamp": rows[0]["stamp"]},
        {"op": "delete", "key": "o", "sort_b64": "/w==", "if_value": {"a": 1}},
    ]);
    assert_eq!(write(&[], &cancel.to_string()).is(200).json()["results"][0], json!({}));
    assert_eq!(both(), json!([rows[0], null]));
}
