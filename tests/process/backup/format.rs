//! Each release must restore the backups of all earlier ones. The script `make` has written the fixtures, and they never change.
//! Each has a full and an incremental backup. `format-1` is from the first build with backups, and the others name their release.

use std::path::Path;

use quoral::effort::effort;
use serde_json::json;

use super::place::Place;
use super::stops::close;
use super::{WITHIN, content, values};
use crate::cluster::{Cluster, copy_dir, eventually};

pub fn fixture(name: &str) -> Place {
    let place = Place::folder();
    copy_dir(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/process/backup").join(name), &place.root());
    place
}

#[test]
fn format_1_is_restored_with_its_settings_and_users() {
    let names = ["format-1-0.3.0", "format-1-0.5.0", "format-1-27f012a5", "format-1"];
    for name in names.into_iter().take(effort(1, names.len())) {
        println!("{name}");
        assert_restored(fixture(name));
    }
}

fn assert_restored(mut place: Place) {
    place.exits(0, "key init secrets");
    let key = place.dir.path().join("secrets/cluster.key").display().to_string();
    let mut cluster = Cluster::made(1);
    cluster.nodes[0].configure(&format!("[security]\nkey_file = {key:?}\n"), &cluster.bootstrap());
    cluster.nodes[0].start();
    place.variables.insert("QUORAL_KEY_FILE", key);
    place.use_cluster(&cluster);
    eventually(WITHIN, || (place.run("health").code == Some(0)).then_some(()).ok_or("not ready".into()));

    place.says(0, "backup restore PLACE --users", "carts gets n = 1 instead of 3");
    let carts = content(&place, "carts");
    assert_eq!(carts.keys().collect::<Vec<_>>(), ["ann"]);
    assert_eq!(values(&carts["ann"]), ["milk", "tea"]);
    let settings = place.json("keyspace show carts");
    assert!(
        settings["sloppy"] == true
            && settings["audit"] == "writes"
            && settings["ttl_ms"] == 36_500 * 86_400_000_u64,
        "{settings}"
    );
    place.says(0, "get greeting --sort en", "hello");
    place.says(0, "add apples 1 --keyspace stock", "8");
    let user = place.json("user show shop");
    assert_eq!(user["tokens"], json!([]));
    place.says(0, "user show shop", "write carts:eu-");
    let first = place.json("backup list PLACE")["ended"].as_str().expect("a time").to_owned();
    place.exits(0, &format!("backup restore PLACE --keyspace carts --as first --at {first}"));
    assert_eq!(content(&place, "first").keys().collect::<Vec<_>>(), ["ann", "bob"]);

    // The users of a stopped restore don't end it, so its backup stays.
    let manifest = place.lines("backup list PLACE")[1]["manifest"].as_str().expect("a name").to_owned();
    close(&place, "carts", &manifest, "");
    place.exits(0, "backup restore PLACE --users-only");
    place.says(4, &format!("backup delete PLACE {manifest} --newest"), "a restore is running or was stopped");
    place.exits(0, "keyspace update carts --open");

    place.all(&[
        "user add former --admin",
        "backup create own",
        "user remove former",
        "keyspace drop carts --yes",
        "backup restore own --keyspace carts --users",
    ]);
    assert_eq!(place.json("user show shop"), user, "the rights come back with their keyspace");
    assert!(!place.exits(0, "user list").stdout.contains("former"), "a removed user stays removed");
    place.says(4, "backup restore own --users", "--users-only");
    place.all(&["user remove shop", "backup restore own --users --users-only"]);
    assert_eq!(place.json("user show shop"), user, "users are added to a restore that is done");
    place.all(&["user grant shop --read default", "backup restore own --keyspace default --replace-default"]);
    place.says(0, "user show shop", "read default");
    let token = place.exits(0, "user add reader --read stock --monitor").stdout;
    place.variables.insert("QUORAL_TOKEN", token.trim().into());
    place.says(7, "backup create own", "the users are not saved");
    let last = place.lines("backup list own").remove(1);
    assert!(last["complete"] == false && last["keyspaces"][0]["name"] == "stock", "{last}");
    place.exits(7, "backup restore own --keyspace stock --as copy");
    for _ in 0..3 {
        place.exits(7, "backup create own --keep 1ms");
    }
    let backups = place.lines("backup list own");
    assert!(backups.len() <= 3 && backups[0]["complete"] == true, "it deletes just its own: {backups:?}");
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_drill_needs_no_cluster_and_leaves_nothing_behind() {
    let mut place = fixture("format-1");
    let scratch = place.dir.path().join("scratch");
    std::fs::create_dir(&scratch).expect("a folder");
    place.variables.insert("QUORAL_NODE_DATA_DIR", scratch.join("of-a-real-node").display().to_string());
    let report = place.json("backup drill PLACE --dir scratch");
    let keys: Vec<_> = report["keyspaces"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|one| json!([one["name"], one["keys"]]))
        .collect();
    assert_eq!(json!(keys), json!([["default", 1], ["carts", 1], ["stock", 1]]));
    assert!(report["users"] == 2 && report["age_ms"].is_u64() && report["took_ms"].is_u64(), "{report}");
    std::fs::remove_file(&place.files("chains")[0]).expect("removed");
    place.says(1, "backup drill PLACE --dir scratch", "is missing");
    assert_eq!(scratch.read_dir().expect("a folder").count(), 0);
}
