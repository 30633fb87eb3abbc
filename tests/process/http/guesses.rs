//! HTTP, the command line and the Rust library say when an answer is only a guess.

use std::time::Duration;

use serde_json::json;

use super::{ask, get, started};
use crate::cluster::{cli, eventually, said};
use crate::sloppy;

const NOTICED_WITHIN: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_without_the_home_replica_have_the_flag_and_a_lone_node_denies_no_keyspace() {
    let mut cluster = started(3, "");
    let first = cluster.nodes[0].client;
    sloppy::json(first, &["keyspace", "create", "carts", "--conflicts", "siblings", "--n", "1", "--sloppy"]);
    let explained = sloppy::json(first, &["explain", "ada", "--keyspace", "carts"]);
    let home =
        cluster.nodes.iter().position(|node| explained["replicas"][0]["node"] == node.id).expect("a node");
    let [fallback, other] = [1, 2].map(|step| (home + step) % 3);
    let at = cluster.nodes[fallback].client;
    let run = |line: &str| {
        let (output, _) = cli(&[at], &Vec::from_iter(line.split(' ')));
        (output.status.code().expect("an exit code"), said(&output))
    };
    let assert_warns = |line: &str, code: i32, text: &str| {
        let (found, told) = run(&format!("--keyspace carts {line}"));
        assert!(found == code && told.contains("(sloppy quorum)") && told.contains(text), "{line}: {told}");
    };
    assert_eq!(run("--keyspace carts put ada 1 --sort tea").0, 0);
    assert!(!run("--keyspace carts scan ada").1.contains("sloppy"));
    assert_eq!(get(&cluster.nodes[fallback], "/v1/carts?key=ada").is(200).json().get("sloppy"), None);

    cluster.nodes[home].kill();
    eventually(NOTICED_WITHIN, || match run("--keyspace carts get ada --sloppy=false") {
        (5, told) if told.contains("0 alive") => Ok(()),
        (_, told) => Err(told),
    });
    assert_warns("put ada 2 --sort milk", 0, "may survive");
    assert_warns("scan ada", 0, "ada\tmilk\t2");
    assert_warns("scan ada -o json", 0, r#""sloppy":true"#);
    assert_warns("get ada --sort tea", 3, "not found");
    assert_warns("del ada --sort tea", 0, "may survive");
    for line in ["scan ada --sloppy=false", "scan ada --count", "del ada --all-sorts"] {
        let (code, told) = run(&format!("--keyspace carts --timeout 500ms {line}"));
        assert_eq!(code, 5, "{line}: {told}");
    }

    let node = &cluster.nodes[fallback];
    let page = get(node, "/v1/carts?key=ada").is(200);
    assert_eq!(page.headers["quoral-sloppy"], "true");
    assert_eq!(page.json(), json!({"rows": [{"key": "ada", "sort": "milk", "value": "2"}], "sloppy": true}));
    get(node, "/v1/carts?key=ada&sloppy=false").is(503);
    get(node, "/v1/carts/ada?sort=jam").refuses(404, "the key may have one");
    assert_eq!(ask(node, "DELETE /v1/carts/ada?sort=tea", &[], "").is(204).headers["quoral-sloppy"], "true");
    get(node, "/v1/copy/ada").refuses(404, "no keyspace");

    // Only the node `at` has stored the row. With routing, the library could ask the other live node, which would find nothing.
    let builder = quoral_client::Client::builder().endpoints([at.to_string()]).routing(false);
    let carts = builder.connect().await.expect("a client").keyspace("carts");
    let mut pages = carts.scan_key("ada").pages();
    assert_eq!(pages.next().await.expect("a page").map(|page| page.entries.len()), Some(1));
    assert!(pages.is_sloppy());
    assert!(carts.get("nobody").await.expect("a get").context.is_empty());

    cluster.nodes[other].kill();
    for path in ["/v1/copy/ada", "/v1/copy:history", "/v1/carts?index=age&eq=1"] {
        get(&cluster.nodes[fallback], path).refuses(503, "cut off");
    }
    for line in ["get ada", "put ada 1", "del ada", "watch", "keyspace show copy", "keyspace drop copy --yes"]
    {
        let (code, told) = run(&format!("--keyspace copy --timeout 500ms {line}"));
        assert_eq!(code, 5, "{line}: {told}");
    }
}

#[test]
fn neither_an_empty_context_nor_that_of_a_repeated_write_covers_unseen_values() {
    let cluster = started(1, "");
    let node = &cluster.nodes[0];
    sloppy::json(node.client, &["keyspace", "create", "carts", "--conflicts", "siblings", "--n", "1"]);
    let put = |key: &str, context: &str, value: &str| {
        ask(node, &format!("PUT /v1/carts/{key}"), &[&format!("quoral-context: {context}")], value).is(204);
    };
    put("ada", "none", "milk");
    ask(node, "DELETE /v1/carts/ada", &["quoral-context: "], "").is(204);
    ask(node, "POST /v1/carts", &[], r#"{"op": "delete", "key": "ada", "context": ""}"#).is(200);
    for context in ["", "none"] {
        let (output, _) = cli(&[node.client], &["--keyspace", "carts", "del", "ada", "--context", context]);
        assert!(output.status.success(), "{}", said(&output));
    }
    assert_eq!(get(node, "/v1/carts/ada").is(200).body, "milk");

    for method in ["DELETE", "PUT"] {
        let line = format!("{method} /v1/carts/{method}");
        let write = || ask(node, &line, &[&format!("idempotency-key: {method}")], "").is(204);
        write();
        put(method, "none", "of Bob");
        put(method, &write().headers["quoral-context"], "of Ada");
        assert!(
            get(node, &format!("/v1/carts/{method}")).is(300).json().to_string().contains("of Bob"),
            "{method}"
        );
    }
    for (id, words) in [("01", &["del", "del"][..]), ("02", &["put", "put", "first"])] {
        let options = ["--keyspace", "carts", "--request-id", &id.repeat(16)];
        let write = || sloppy::json(node.client, &[words, &options].concat());
        let key = words[1];
        write();
        put(key, "none", "of Bob");
        let context = write()["context"].take();
        let context = context.as_str().expect("a context");
        sloppy::json(node.client, &["put", key, "of Ada", "--keyspace", "carts", "--context", context]);
        assert!(
            get(node, &format!("/v1/carts/{key}")).is(300).json().to_string().contains("of Bob"),
            "{key}"
        );
    }
}
