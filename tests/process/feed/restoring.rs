//! What the nodes do for backups: closed keyspaces, imports, and the age of the last backup.

use quoral_client::proto::{self, ConfirmBackupRequest, ImportRequest, WholeRecord};
use quoral_client::{Attempt, Client, Code, NewKeyspace, Op};
use serde_json::{Value, json};

use super::{assert_fails, quoral, read, start, wait_for_metric};
use crate::cluster::{Cluster, in_one_line};

async fn records_of(client: &Client, keyspace: &str) -> Vec<WholeRecord> {
    let request =
        proto::WatchRequest { keyspace: keyspace.into(), scan_only: true, whole: true, ..Default::default() };
    let mut scan = client.watch_raw(request);
    let mut records = Vec::new();
    while let Some(page) = scan.next().await.expect("a page") {
        let whole = |proto::Change { key, sort, record, .. }| WholeRecord { key, sort, record };
        records.extend(page.changes.into_iter().map(whole));
    }
    records
}

fn json_of(cluster: &Cluster, command: &str) -> Value {
    serde_json::from_str(&quoral(cluster, 0, &format!("{command} -o json"))).expect("JSON")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_keyspace_takes_only_sound_imports() {
    let (cluster, client) = start(1, "").await;
    client.create_keyspace(NewKeyspace::siblings("other")).await.expect("a keyspace");
    for keyspace in ["default", "other"] {
        client.keyspace(keyspace).put("a", "1").await.expect("a put");
    }
    let create = |attempt: Attempt| async move {
        let closed = proto::CreateKeyspaceRequest {
            name: "copy".into(),
            conflicts: "lww".into(),
            feed: true,
            restoring: "monday".into(),
            ..Default::default()
        };
        attempt.cluster().create_keyspace(closed).await
    };
    client.call(Op::Write, create).await.expect("a closed keyspace");
    let copy = client.keyspace("copy");
    assert_fails(read(copy.watch()).await, Code::InvalidArgument, "closed");
    for command in ["put a 2", "get a", "del a", "scan"] {
        assert!(quoral(&cluster, 2, &format!("--keyspace copy {command}")).contains("closed"));
    }
    assert!(quoral(&cluster, 0, "status").contains("keyspace copy is closed"));
    assert!(quoral(&cluster, 0, "keyspace list").contains("RESTORING"));
    assert_eq!(json_of(&cluster, "status")["restoring"], json!(["copy"]));
    assert_eq!(json_of(&cluster, "keyspace show copy")["restoring"], "monday");

    let good = records_of(&client, "default").await.remove(0);
    let with = |last| ImportRequest {
        keyspace: "copy".into(),
        restoring: "monday".into(),
        records: vec![good.clone(), last],
    };
    let sound = with(good.clone());
    for (bad, part) in [
        (with(WholeRecord { record: "junk".into(), ..good.clone() }), "records[1]"),
        (
            with(WholeRecord { record: good.record.slice(..good.record.len() / 2), ..good.clone() }),
            "records[1]",
        ),
        (with(records_of(&client, "other").await.remove(0)), "records[1]"),
        (with(WholeRecord { key: "".into(), ..good.clone() }), "key"),
        (ImportRequest { records: vec![good.clone(); 1_001], ..sound.clone() }, "limit of 1000"),
        (ImportRequest { restoring: "tuesday".into(), ..sound.clone() }, "not closed"),
        (
            ImportRequest { keyspace: "default".into(), restoring: String::new(), ..sound.clone() },
            "restoring",
        ),
    ] {
        assert_fails(client.import(bad).await, Code::InvalidArgument, part);
    }
    assert_eq!(records_of(&client, "copy").await, []);

    for _ in 0..2 {
        client.import(sound.clone()).await.expect("an import can be repeated");
    }
    assert_eq!(json_of(&cluster, "keyspace update copy --open")["restoring"], Value::Null);
    let original = client.keyspace("default").get("a").await.expect("a get");
    assert_eq!(copy.get("a").await.expect("it is open").siblings, original.siblings);
    assert_fails(client.import(sound).await, Code::InvalidArgument, "not closed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_age_of_the_last_backup_survives_a_restart() {
    const DAY_MS: u64 = 86_400_000;
    let (mut cluster, client) = start(1, "").await;
    let keyspace_id =
        client.create_keyspace(NewKeyspace::lww("carts").feed(true)).await.expect("a keyspace").id;
    let mark_ms = client.status().await.expect("a status").now_ms - DAY_MS;
    let confirm = |keyspace_id, mark_ms| {
        client.confirm_backup(ConfirmBackupRequest { keyspace: "carts".into(), keyspace_id, mark_ms })
    };
    assert_fails(confirm(keyspace_id + 1, mark_ms).await, Code::NotFound, "carts");
    confirm(keyspace_id, mark_ms).await.expect("a backup");
    confirm(keyspace_id, mark_ms - DAY_MS).await.expect("an older backup, which does not count");

    cluster.kill_all();
    cluster.start_all();
    wait_for_metric(&cluster.nodes[0], "quoral_backup_age_seconds{keyspace=\"carts\"}", |age| {
        age / 3_600 == 24
    });
    assert!(in_one_line(&quoral(&cluster, 0, "status")).contains("last backup: carts 24 h ago"));
    let backup = &json_of(&cluster, "status")["backups"][0];
    assert_eq!((&backup["keyspace"], &backup["mark_ms"]), (&json!("carts"), &json!(mark_ms)));
    assert!(backup["age_ms"].as_u64() >= Some(DAY_MS));
}
