//! Restores of dropped keyspaces and deleted tables, and `history discard`.

use serde_json::{Value, json};

use super::dropped::{faketime, set_clocks, start};
use super::started;
use crate::cluster::{Cluster, READY_WITHIN, eventually, http_get};
use crate::feed::quoral;
use crate::fixtures::dynamodb::call;

fn histories(cluster: &Cluster) -> Vec<Value> {
    let all: Value = serde_json::from_str(&quoral(cluster, 0, "history list -o json")).expect("JSON");
    all["histories"].as_array().expect("a list").clone()
}

fn wait_for(what: &str, is_so: impl Fn() -> bool) {
    eventually(READY_WITHIN, || if is_so() { Ok(()) } else { Err(format!("not yet: {what}")) });
}

/// The first command in backticks that begins with these words.
fn advised<'a>(text: &'a str, words: &str) -> &'a str {
    let mut commands = text.split('`').filter_map(|part| part.strip_prefix("quoral "));
    commands.find(|command| command.starts_with(words)).unwrap_or_else(|| panic!("{text}"))
}

#[tokio::test]
async fn the_commands_that_a_drop_names_restore_the_keyspace_and_free_its_space() {
    let (cluster, _, shop) = started(3).await;
    quoral(&cluster, 0, "keyspace create other --conflicts cas --history");
    quoral(&cluster, 0, "put --keyspace other key spared");
    for number in 0..40 {
        shop.put(format!("key{number}"), "old").await.expect("a put");
    }
    assert!(quoral(&cluster, 2, "keyspace drop shop").contains("only when its history's window has passed"));
    let told = quoral(&cluster, 0, "keyspace drop shop --yes");
    assert!(told.contains("frees no space yet"), "{told}");
    assert!(!quoral(&cluster, 0, "keyspace list").contains("shop"));
    quoral(&cluster, 0, "keyspace create shop --conflicts cas --history");
    quoral(&cluster, 3, "get --keyspace shop key0");
    quoral(&cluster, 0, "put --keyspace shop key0 new");

    quoral(&cluster, 0, &advised(&told, "history restore").replace("NAME", "back"));
    assert_eq!(quoral(&cluster, 0, "dump --keyspace back").matches("old").count(), 40);

    let ended = advised(&quoral(&cluster, 0, "history list"), "history show").to_owned();
    assert!(quoral(&cluster, 8, &ended).contains("key39"));
    assert!(quoral(&cluster, 2, "history discard shop").contains("also switches off its history"));
    quoral(&cluster, 0, advised(&told, "history discard"));
    assert!(quoral(&cluster, 8, &ended).contains("discarded"));
    wait_for("the pages are deleted", || histories(&cluster)[0]["discard"] == "erased");
    assert!(quoral(&cluster, 0, "history show shop").contains("new"));
    assert!(quoral(&cluster, 0, "history show other").contains("spared"));
}

#[test]
fn a_deleted_table_comes_back_with_items_that_are_older_than_the_window_until_that_has_passed_again() {
    let Some(library) = faketime() else { return };
    let cluster = start(&library, &[]);
    let node = &cluster.nodes[0];
    let ask = |operation: &str, body: Value| call(node, operation, &body.to_string());
    let key = json!([{ "AttributeName": "id", "KeyType": "HASH" }]);
    let types = json!([{ "AttributeName": "id", "AttributeType": "S" }]);
    ask(
        "CreateTable",
        json!({ "TableName": "shop", "KeySchema": key, "AttributeDefinitions": types, "BillingMode": "PAY_PER_REQUEST" }),
    );
    let recovery = json!({ "PointInTimeRecoveryEnabled": true });
    ask(
        "UpdateContinuousBackups",
        json!({ "TableName": "shop", "PointInTimeRecoverySpecification": recovery }),
    );
    wait_for("the history is open", || histories(&cluster)[0]["state"] == "open");
    let put = |id: &str| ask("PutItem", json!({ "TableName": "shop", "Item": { "id": { "S": id } } }));
    assert_eq!(put("old"), json!({}));

    // A jump ends all that is in progress, so the node needs time between two.
    let mut polls = 0;
    let mut pass_days_until = |is_done: &dyn Fn(u16, &str) -> bool| {
        eventually(READY_WITHIN, || {
            let (status, text) = http_get(node.http, "/v1/shop:history")?;
            if is_done(status, &text) {
                return Ok(());
            }
            set_clocks(&cluster, 3 * (1 + polls / 40));
            polls += 1;
            Err(text)
        });
    };
    let changes = |text: &str| serde_json::from_str::<Value>(text).expect("JSON")["changes"].take();
    assert!(quoral(&cluster, 0, "history show shop").contains("old"));
    pass_days_until(&|status, text| status == 200 && changes(text) == json!([]));
    assert_eq!(put("new"), json!({}));
    ask("DeleteTable", json!({ "TableName": "shop" }));
    assert_eq!(ask("ListTables", json!({}))["TableNames"], json!([]));

    let restore = |target: &str| {
        let request =
            json!({ "SourceTableName": "shop", "TargetTableName": target, "UseLatestRestorableTime": true });
        ask("RestoreTableToPointInTime", request)
    };
    let begun = restore("back");
    assert_eq!(begun["TableDescription"]["KeySchema"], key, "{begun}");
    wait_for("both items are back", || ask("Scan", json!({ "TableName": "back" }))["Count"] == 2);

    pass_days_until(&|status, _| status == 404);
    assert!(restore("late")["__type"].to_string().contains("TableNotFound"));
}
