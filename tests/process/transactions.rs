//! Transactions through the Rust client and the command line, on real nodes. `http` and `security` have their own tests of them.

use std::process::Command;
use std::time::Duration;

use futures_util::future::{join, join_all};
use quoral_client::{Action, Applied, Client, Code, Keyspace, RequestId, Sibling};
use serde_json::{Value, json};

use crate::client::wait_for_all;
use crate::cluster::{BINARY, Cluster, Node, READY_WITHIN, said};

const HOUR: Duration = Duration::from_secs(3_600);

/// Runs a command in the keyspace `shop`, checks its exit code, and returns stdout and stderr.
#[track_caller]
fn run_with_stdin(node: &Node, exit: i32, line: &str, stdin: &str) -> String {
    let input = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&input, stdin).expect("written");
    let output = Command::new(BINARY)
        .args(["--endpoints", &node.client.to_string(), "--timeout", "20s"])
        .env("QUORAL_KEYSPACE", "shop")
        .args(shlex::split(line).expect("a command line"))
        .stdin(input.into_file())
        .output()
        .expect("quoral runs");
    assert_eq!(output.status.code(), Some(exit), "{line}: {}", said(&output));
    said(&output)
}

#[track_caller]
pub fn run(node: &Node, exit: i32, line: &str) -> String {
    run_with_stdin(node, exit, line, "")
}

/// Starts nodes with the `cas` keyspaces `shop` and `orders`.
pub async fn started(nodes: u16) -> Cluster {
    let cluster = Cluster::start(nodes);
    wait_for_all(&cluster.all_clients(), nodes.into()).await;
    for name in ["shop", "orders"] {
        run(&cluster.nodes[0], 0, &format!("keyspace create {name} --conflicts cas"));
    }
    cluster
}

/// The keyspace `shop`, through this node only.
fn shop_at(node: &Node) -> Keyspace {
    let builder = Client::builder().endpoints([node.client.to_string()]).routing(false);
    builder.timeout(READY_WITHIN).connect_lazy().expect("an address").keyspace("shop")
}

async fn numbers(shop: &Keyspace, keys: [&str; 2]) -> Vec<i64> {
    let number = |current: Sibling| String::from_utf8_lossy(&current.value).parse::<i64>().expect("a number");
    let values = shop.transact_get().keys(keys).await.expect("a read");
    values.into_iter().map(|value| value.map_or(0, number)).collect()
}

#[tokio::test]
async fn transfers_through_all_nodes_keep_their_sum_and_a_repeat_gets_the_first_answer() {
    let cluster = started(3).await;
    let shops: Vec<_> = cluster.nodes.iter().map(shop_at).collect();
    let keys = ["shelf", "sold"];
    let sell = |node: usize, id: u8| {
        let actions = [Action::add("shelf", -1).min(0), Action::add("sold", 1)];
        shops[node % 3].transact().actions(actions).request_id(RequestId([id; 16])).into_future()
    };
    shops[0].put("shelf", "6").await.expect("a put");
    let reads = async {
        for shop in shops.iter().cycle().take(9) {
            assert_eq!(numbers(shop, keys).await.iter().sum::<i64>(), 6);
        }
    };
    let (sales, ()) = join(join_all((1..=9_u8).map(|id| sell(id.into(), id))), reads).await;
    assert_eq!(numbers(&shops[1], keys).await, [0, 6]);

    // The refused sales would succeed now if they were judged again.
    shops[0].put("shelf", "50").await.expect("a put");
    let mut sold = Vec::new();
    for (sale, id) in sales.into_iter().zip(1_u8..) {
        let first = sale.expect("an answer");
        let repeat = sell(usize::from(id) + 1, id).await.expect("an answer");
        assert_eq!((repeat.applied, &repeat.results), (first.applied, &first.results));
        sold.push(first.results[1].number);
    }
    sold.sort_unstable();
    assert_eq!(sold, [0, 0, 0, 1, 2, 3, 4, 5, 6]);
    let other = shops[0].transact().delete("shelf").request_id(RequestId([1; 16])).await;
    assert_eq!(other.expect_err("the id is taken").code, Code::InvalidArgument);
    assert_eq!(numbers(&shops[2], keys).await, [50, 6]);
}

#[tokio::test]
async fn a_transaction_that_fails_or_is_invalid_changes_nothing() {
    let cluster = started(1).await;
    let shop = shop_at(&cluster.nodes[0]);
    let stamp = shop.put("door", "open").await.expect("a put").stamp;
    let order = || shop.transact().action(Action::put(("o", "1"), "mug").keyspace("orders").ttl(HOUR));
    let read = || shop.transact_get().key_in("orders", ("o", "1")).key("door");
    let deletes = |count: u32| (0..count).map(|n| Action::delete(n.to_string()));
    let before = read().await.expect("a read");

    let refused = order().action(Action::delete("door").if_value("shut")).await.expect("an answer");
    assert!(!refused.applied && !refused.results[0].failed && refused.results[1].failed, "{refused:?}");
    for (invalid, cause) in [
        (shop.transact(), "at least 1"),
        (order().actions(deletes(100)), "limit of 100"),
        (order().delete("door").put("door", "shut"), "actions[2].key"),
        (order().action(Action::delete("k").keyspace("default")), "cas"),
        (order().action(Action::check("door")), "actions[1].condition"),
        (order().action(Action::delete("door").min(0)), "actions[1].min"),
        (order().action(Action::add("door", 1)), "number"),
    ] {
        let error = invalid.await.expect_err(cause);
        assert_eq!((error.code, error.applied), (Code::InvalidArgument, Applied::No), "{error}");
        assert!(error.message.contains(cause), "{error}");
    }
    assert_eq!(read().key_in("default", "k").await.expect_err("not cas").code, Code::InvalidArgument);
    assert_eq!(read().await.expect("a read"), before);

    let done =
        order().action(Action::check("door").if_stamp(stamp)).actions(deletes(98)).await.expect("100 keys");
    let after = read().await.expect("a read");
    let placed = after[0].as_ref().expect("the order");
    assert!(done.applied && placed.expires_at.is_some());
    assert_eq!((done.results[0].stamp, done.results[1].stamp), (Some(placed.stamp), None));
    assert_eq!(after[1], before[1], "a check keeps the stamp");
}

#[tokio::test]
async fn the_command_line_takes_actions_from_arguments_and_from_stdin() {
    let cluster = started(1).await;
    let node = &cluster.nodes[0];
    let json = |exit, line: &str| {
        serde_json::from_str::<Value>(&run(node, exit, &format!("{line} -o json"))).expect("JSON")
    };
    run_with_stdin(node, 0, "transact", "\u{feff}put mugs 3\r\n\r\n # stock\r\nput note 'a\r\nb' --ttl 1h");
    let order = "transact 'add mugs -2 --min 0' 'put o 2 --sort 7 --if-absent --keyspace orders'";
    for _ in 0..2 {
        assert_eq!(run(node, 0, &format!("{order} --request-id {:032}", 7)), "mugs\t\t1\n");
    }
    assert!(run(node, 4, order).contains("mugs: the sum would be out of bounds"));
    let results = json!([
        {"key": "mugs", "sort": "", "failed": false, "unjudged": false},
        {"key": "note", "sort": "", "failed": true, "unjudged": false},
    ]);
    assert_eq!(
        json(4, "transact 'add mugs' 'check note --if-absent'"),
        json!({"applied": false, "results": results})
    );
    for (action, cause) in [
        ("", "is empty"),
        ("put k", "VALUE"),
        ("put k \"v", "quote"),
        ("sell k", "sell"),
        ("del k --min 0", "--min"),
        ("del k --if-absent --if-value v", "--if-value"),
        ("get k", "all actions are gets"),
        ("add mugs", "each key once"),
    ] {
        let said = run(node, 2, &format!("transact 'del mugs' '{action}'"));
        assert!(said.contains("actions[1]") && said.contains(cause), "{said}");
    }
    for (stdin, cause) in [
        ("\n", "no action"),
        ("# twice\ndel k\n\ndel k", "line 4: key: is also the key of line 2"),
        ("del mugs\n\ndel 'k", "line 3"),
        (&"del k\n".repeat(101), "line 101"),
    ] {
        assert!(run_with_stdin(node, 2, "transact", stdin).contains(cause), "{cause}");
    }
    let read = "transact 'get mugs' 'get note' 'get o --sort 7 --keyspace orders' 'get o'";
    assert_eq!(run(node, 0, read), "mugs\t\t1\nnote\t\ta\\nb\no\t7\t2\no\t\t\\(absent)\n");

    let note = || json(0, read)["results"][1]["current"].take();
    let old = note();
    let done = json(0, &format!("transact 'put note c --keep-ttl --if-stamp {}'", old["stamp"]));
    let stamp = &done["results"][0]["stamp"];
    assert_eq!(note(), json!({"value": "c", "stamp": stamp, "expires_at_ms": old["expires_at_ms"]}));
}
