//! What queries return.

use std::time::{Duration, Instant};

use quoral::types::limits::QUERY_CHECKING;
use quoral_client::{Key, NewIndex, NewKeyspace};

use super::{ENGINES, create, fill, filled, in_time, quoral, rows, show, start};
use crate::client::for_each;
use crate::repair::metric;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_finds_each_acknowledged_write_under_all_policies() {
    let (mut cluster, client) = start(3, "").await;
    for new in [NewKeyspace::lww("lww"), NewKeyspace::siblings("siblings"), NewKeyspace::cas("cas")] {
        let keys = client.keyspace(client.create_keyspace(new).await.expect("a keyspace").name);
        let put = async |key: &'static str, value: &'static str| {
            let context = keys.get(key).await.expect("a get").context;
            let put = keys.put(key, value);
            if keys.name() == "siblings" { put.context(context) } else { put }.await.expect("a put");
        };
        put("old", r#"{"to":{"mail":"ada@a"}}"#).await;
        put("text", "no JSON").await;
        create(&keys, NewIndex::text("mail", "to.mail")).await;
        put("new", r#"{"to":{"mail":["bob@b","ada@b"]}}"#).await;
        let query = || keys.query("mail");
        assert_eq!(show(query()).await, "ada@a:old ada@b:new bob@b:new");
        assert_eq!(show(query().prefix("ada").reverse()).await, "ada@b:new ada@a:old");
        assert_eq!(show(query().start("ada@b").end("bob@b")).await, "ada@b:new");
        let row = rows(query().equal("ada@a")).await.remove(0).entry;
        assert_eq!(row.siblings, keys.get("old").await.expect("a get").siblings);

        put("old", r#"{"to":{"mail":"eve@e"}}"#).await;
        let context = keys.get("new").await.expect("a get").context;
        let delete = keys.delete("new");
        if keys.name() == "siblings" { delete.context(context) } else { delete }.await.expect("a delete");
        keys.put("brief", r#"{"to":{"mail":"x"}}"#).ttl(Duration::from_millis(1)).await.expect("a put");
        in_time(async { while !keys.get("brief").await.expect("a get").siblings.is_empty() {} }).await;
        assert_eq!(show(query()).await, "eve@e:old", "{}", keys.name());
    }
    let keys = client.keyspace("siblings");
    keys.put("old", r#"{"to":{"mail":"fay@f"}}"#).await.expect("a sibling");
    assert_eq!(show(keys.query("mail")).await, "eve@e:old fay@f:old");
    assert_eq!(rows(keys.query("mail").equal("fay@f")).await[0].entry.siblings.len(), 2);
    let broken = cluster.nodes.iter().map(|node| metric(node, "quoral_index_broken_values_total"));
    assert!(broken.sum::<Result<u64, _>>().expect("a metric") >= 6);
    cluster.check();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_give_each_row_once_in_both_directions() {
    let (_cluster, client) = start(3, "").await;
    let keys = client.keyspace("default");
    fill(&keys, 60, 0).await;
    create(&keys, NewIndex::number("n", "n")).await;
    for query in [keys.query("n"), keys.query("n").reverse()] {
        let mut paged = Vec::new();
        let mut cursor = None;
        while cursor.as_ref().is_none_or(|cursor: &bytes::Bytes| !cursor.is_empty()) {
            let mut rest = query.clone().limit(7).cursor(cursor.unwrap_or_default());
            let page = rest.next_page().await.expect("a page").expect("a first one");
            assert!(page.rows.len() <= 7);
            paged.extend(page.rows);
            cursor = Some(page.cursor);
        }
        assert_eq!(paged, rows(query).await);
    }
    assert_eq!(show(keys.query("n")).await, filled(60, 0));
    assert_eq!(show(keys.query("n").start(8.5).end("1.1e1").reverse()).await, "10:k10 9:k9");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn both_engines_take_the_longest_keys_and_terms_and_many_full_arrays() {
    for engine in ENGINES {
        let (mut cluster, client) = start(1, engine).await;
        let keys = client
            .keyspace(client.create_keyspace(NewKeyspace::siblings("s")).await.expect("a keyspace").name);
        create(&keys, NewIndex::text("all", "f")).await;
        create(&keys, NewIndex::text("own", "f").per_key()).await;
        let term = char::MAX.to_string().repeat(500);
        let longest =
            [0xff, 1].map(|byte| Key { partition: vec![byte; 1_024].into(), sort: vec![byte; 1_024].into() });
        for key in &longest {
            keys.put(key.clone(), format!("{{\"f\":\"{term}\"}}")).await.expect("a put");
            assert_eq!(rows(keys.query("own").key(key.partition.clone()).reverse()).await[0].entry.key, *key);
        }
        assert_eq!(keys.query("all").equal(&term).count().await.expect("a count"), 2);
        for broken in [&br#"{"f":1"#[..], b"\xff\0", "[".repeat(100_000).as_bytes()] {
            keys.put("broken", broken.to_vec()).await.expect("stored as it is");
        }
        let many = format!("{{\"f\":{:?}}}", Vec::from_iter(0..256));
        keys.put(longest[0].clone(), many).await.expect("a sibling");
        assert_eq!(
            keys.query("all").end("a").count().await.expect("a count"),
            32,
            "each entry repeats the key"
        );
        keys.delete(longest[0].clone()).await.expect("a delete");

        for sibling in 0..100 {
            let terms = Vec::from_iter((0..257).map(|at| sibling * 1_000 + at));
            keys.put("full", format!("{{\"f\":{terms:?}}}")).await.expect("a sibling");
        }
        create(&keys, NewIndex::number("late", "f")).await;
        for index in ["all", "late"] {
            assert_eq!(show(keys.query(index).start(99_255).end(99_999)).await, "99255:full");
        }
        keys.delete("full").context(keys.get("full").await.expect("a get").context).await.expect("a delete");
        let before = metric(&cluster.nodes[0], "quoral_index_candidates_total");
        assert_eq!(show(keys.query("late")).await, "");
        assert_eq!(metric(&cluster.nodes[0], "quoral_index_candidates_total"), before, "no entry is left");
        cluster.check();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_creates_lists_queries_and_drops() {
    let (cluster, _) = start(1, "").await;
    let run = |exit, command: &str| quoral(&cluster, exit, command);
    for (key, sort, total) in [("c7", "a", "30"), ("c7", "b", "-4"), ("c7", "c", "100"), ("c8", "a", "5")] {
        run(0, &format!("put {key} --sort {sort} {{\"total\":{total}}}"));
    }
    for _ in 0..2 {
        run(0, "index create by_total --field total --number --per-key --wait");
    }
    assert!(run(4, "index create by_total --field sum").contains("another index of this name"));
    let listed = run(0, "index list");
    assert!(listed.contains("by_total  total  number  yes      1 of 1 nodes"), "{listed}");
    assert_eq!(run(0, "query by_total c7 --count").trim(), "3");
    assert_eq!(run(0, "query by_total c7 --eq -4").trim(), "c7\tb\t{\"total\":-4}\t-4");
    let first = run(0, "query by_total c7 --start 0 --reverse --limit 1");
    assert!(first.starts_with("c7\tc\t"), "{first}");
    let cursor = first.split_whitespace().last().expect("a cursor");
    let rest = run(0, &format!("query by_total c7 --start 0 --reverse --cursor {cursor} -o json"));
    assert!(rest.contains(r#""term":"30""#) && rest.trim().lines().count() == 1, "{rest}");
    run(0, "index drop by_total");
    assert!(run(3, "index drop by_total").contains("has no index \"by_total\""));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn expired_values_cost_a_query_no_get() {
    let (cluster, client) = start(1, "[clock]\nmax_skew_ms = 100").await;
    let keys = client.keyspace("default");
    create(&keys, NewIndex::number("n", "n")).await;
    let put = |(at, ttl_ms): (usize, u64)| {
        let put = keys.put(format!("k{at}"), format!("{{\"n\":{at}}}")).ttl(Duration::from_millis(ttl_ms));
        async move { put.await.expect("a put") }
    };
    for_each((0..1_200).map(|at| (at, 1)).collect(), 32, put).await;
    put((1_100, 3_600_000)).await;
    put((1_200, 200)).await;
    // When the last value has expired, the others have been expired for longer than the skew.
    in_time(async { while !keys.get("k1200").await.expect("a get").siblings.is_empty() {} }).await;
    let gets = || metric(&cluster.nodes[0], "quoral_index_candidates_total").expect("a metric");
    for query in [keys.query("n").end(1_200), keys.query("n").end(1_200).reverse().limit(1)] {
        let (before, began) = (gets(), Instant::now());
        assert_eq!(show(query).await, "1100:k1100");
        // After `QUERY_CHECKING` a node stops skipping expired index entries, and returns one. Each such entry costs one more get.
        let cut_short = began.elapsed().div_duration_f64(QUERY_CHECKING) as u64;
        let spent = gets() - before;
        assert!((1..=1 + cut_short).contains(&spent), "{spent} gets in {:?}", began.elapsed());
    }
}
