//! The changes of a history.

use std::collections::BTreeSet;

use quoral::proto::HistoryPosition;
use quoral::types::time::WallMs;
use quoral::wire::history_cursor;
use serde_json::{Value, json};

use super::{ask, get, started};
use crate::feed::quoral;

#[test]
fn a_loop_of_gets_brings_each_change_once() {
    let cluster = started(1, "");
    let node = &cluster.nodes[0];
    for name in ["shop", "other"] {
        quoral(&cluster, 0, &format!("keyspace create {name} --conflicts cas --history"));
    }
    let page = |query: &str| get(node, &format!("/v1/shop:history?{query}")).is(200).json();
    for number in 0..9 {
        ask(node, &format!("PUT /v1/shop/k{number}?sort=%FF"), &[], "\"\u{9b}").is(204);
    }
    ask(node, "DELETE /v1/shop/k0?sort=%FF", &[], "").is(204);

    let mut answer = page("from=10m&limit=3");
    let begins_ms = answer["begins_ms"].as_u64().expect("the history is younger than ten minutes");
    let cursor = answer["cursor"].as_str().expect("a cursor");
    for query in [format!("from={begins_ms}"), "from=start".into(), format!("from=10m&cursor={cursor}")] {
        let whole = page(&query);
        assert!(whole.get("begins_ms").is_none() && whole["enabling"] == false, "{query}: {whole}");
    }
    let date = WallMs(begins_ms).utc();
    for from in [date.replace('Z', "+UTC"), date, (begins_ms / 1_000).to_string(), "1h30m".into()] {
        let dated = page(&format!("from={from}&key=k0"));
        assert_eq!(dated["changes"].as_array().map(Vec::len), Some(2), "{dated}");
    }
    let mut numbers = BTreeSet::new();
    loop {
        let changes = answer["changes"].as_array().expect("a list");
        assert!(changes.len() <= 3 && answer["closed"] == false, "{answer}");
        assert!(
            changes.iter().all(|change| numbers.insert(change["sequence_number"].to_string())),
            "{answer}"
        );
        if answer["at_end"] == true {
            break;
        }
        answer = page(&format!("limit=3&cursor={}", answer["cursor"].as_str().expect("a cursor")));
    }
    assert_eq!(numbers.len(), 10);
    assert_eq!(page("from=now")["changes"], json!([]));

    let of_key = page("key=azA&b64=true");
    let [put, deleted] = &of_key["changes"].as_array().expect("a list")[..] else { panic!("{of_key}") };
    assert_eq!((&put["sort_b64"], &put["new"]["value"]), (&json!("/w=="), &json!("\"\u{9b}")));
    assert_eq!((&put["old"], &deleted["old"], &deleted["new"]), (&Value::Null, &put["new"], &Value::Null));
    let printed = quoral(&cluster, 0, "history show shop k0 -o json");
    assert_eq!(serde_json::from_str::<Value>(printed.lines().next().expect("a line")).expect("JSON"), *put);

    let cursor = answer["cursor"].as_str().expect("a cursor");
    let changed = |change: fn(HistoryPosition) -> HistoryPosition| {
        let positions = history_cursor::read(cursor).expect("a cursor").positions.into_iter().map(change);
        history_cursor::write(&Vec::from_iter(positions), b"")
    };
    let released = changed(|at| HistoryPosition { created_ms: 0, ..at });
    assert_eq!(page(&format!("cursor={released}"))["cursor"], page(&format!("cursor={cursor}"))["cursor"]);
    let foreign = changed(|at| HistoryPosition { created_ms: at.created_ms - 1, ..at });
    // The first map began no log. So this one looks as if it was dropped.
    let dropped = changed(|at| HistoryPosition { log: 1, ..at });
    for (path, status, part) in [
        ("default:history".to_owned(), 400, "has no history"),
        ("absent:history".into(), 404, "no keyspace"),
        ("shop:history/k0".into(), 400, "parameter key"),
        ("shop:history?from=yesterday".into(), 400, "from"),
        ("shop:history?from=2999-01-01T00:00:00Z".into(), 400, "time zone"),
        ("shop:history?from=2026-03-01+14:05".into(), 400, "with its zone"),
        (format!("shop:history?cursor={foreign}"), 400, "in another cluster"),
        ("shop:history?key=".into(), 400, "key"),
        ("shop:history?limit=0".into(), 400, "limit"),
        ("shop:history?cursor=".into(), 400, "cursor"),
        (format!("other:history?cursor={cursor}"), 400, "another keyspace"),
        (format!("shop:history?cursor={}", of_key["cursor"].as_str().expect("a cursor")), 400, "one key"),
        (format!("shop:history?cursor={dropped}"), 410, "no longer has"),
    ] {
        get(node, &format!("/v1/{path}")).refuses(status, part);
    }
    // All keys are in one shard here, so only the key's hash in the cursor shows that it was made for another key.
    quoral(&cluster, 0, "keyspace create narrow --conflicts cas --history --shards 1");
    let of_key = get(node, "/v1/narrow:history?key=a").is(200).json();
    let path = format!("/v1/narrow:history?cursor={}", of_key["cursor"].as_str().expect("a cursor"));
    get(node, &format!("{path}&key=a")).is(200);
    get(node, &format!("{path}&key=b")).refuses(400, "one key");
    get(node, &path).refuses(400, "one key");
    ask(node, "DELETE /v1/shop:history", &[], "").refuses(405, "GET, HEAD");
    quoral(&cluster, 0, "keyspace update shop --no-history");
    assert_eq!(page(&format!("cursor={cursor}"))["closed"], true);
    quoral(&cluster, 0, "keyspace update shop --history");
    let start = history_cursor::start_of(history_cursor::read(cursor).expect("a cursor").log);
    assert_eq!(page(&format!("cursor={start}&key=k0"))["changes"].as_array().map(Vec::len), Some(2));
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_history_that_ends_undrained_gives_all_its_changes_and_then_reports_the_gap() {
    let mut cluster = started(3, "");
    quoral(&cluster, 0, "keyspace create shop --conflicts cas --history --n 1");
    for number in 0..9 {
        quoral(&cluster, 0, &format!("put --keyspace shop k{number} v"));
    }
    let first = get(&cluster.nodes[0], "/v1/shop:history?limit=1").is(200).json();
    // The others can't know which changes of its keys this node has left unfiled.
    cluster.nodes[2].kill();
    quoral(&cluster, 0, "keyspace update shop --no-history --timeout 30s");

    for command in ["history show shop", "history show shop --follow"] {
        let said = quoral(&cluster, 8, command);
        assert!(said.contains("may lack its last changes") && said.matches("\tput\t").count() == 9, "{said}");
    }
    let after = |page: &Value| {
        get(
            &cluster.nodes[0],
            &format!("/v1/shop:history?cursor={}", page["cursor"].as_str().expect("a cursor")),
        )
    };
    let rest = after(&first).is(200).json();
    assert_eq!((rest["changes"].as_array().map(Vec::len), &rest["closed"]), (Some(8), &json!(false)));
    after(&rest).is(410);
}
