//! A restore never overwrites data, finds dropped keyspaces, and refuses what it can't understand.

use super::place::Place;
use super::{assert_same, content, set_back, snapshot, start, start_with};

#[test]
#[ignore = "CI runs it: ./check tests"]
fn default_is_filled_only_if_nothing_is_overwritten_or_hidden() {
    let mut place = Place::folder();
    let _cluster = start(&mut place, 1);
    place.all(&[
        "keyspace create one",
        "keyspace create two --ttl 9d",
        "keyspace create carts --conflicts siblings",
    ]);
    place.all(&[
        "put a old --keyspace one",
        "put b 2 --keyspace two",
        "put expired 3 --keyspace two --ttl 1ms",
        "backup create PLACE",
        "put a new",
    ]);
    place.says(4, "backup restore PLACE", "exists");
    place.says(4, "backup restore PLACE --keyspace one --as default", "is not empty");
    place.exits(0, "del a");
    place.says(4, "backup restore PLACE --keyspace one --as default", "tombstone of key \"a\"");
    place.says(4, "backup restore PLACE --keyspace carts --as default", "policy lww");
    place.says(
        4,
        "backup restore PLACE --keyspace carts --as default --replace-default",
        "backup has siblings",
    );
    place.says(0, "backup restore PLACE --keyspace two --as default", "1 value has expired");
    assert_same(&content(&place, "default"), &content(&place, "two"));
    assert_eq!(place.json("keyspace show default")["ttl_ms"], 9 * 86_400_000);
    place.says(4, "backup restore PLACE --keyspace one --as default", "--replace-default");
    place.says(4, "backup restore PLACE --replace-default", "exists");
    place.says(0, "get b", "2");
    place.all(&["keyspace update default --feed --audit writes", "index create by_f --field f"]);
    let said = place.exits(0, "backup restore PLACE --keyspace one --as default --replace-default").said;
    assert!(said.contains("loses its feed") && said.contains("loses its index \"by_f\""), "{said}");
    assert_eq!(place.json("keyspace show default")["audit"], "writes");
    assert_same(&content(&place, "default"), &content(&place, "one"));

    place.all(&["keyspace drop one --yes", "backup create PLACE", "backup restore PLACE --keyspace one"]);
    place.says(0, "get a --keyspace one", "old");
    for (code, line, part) in [
        (2, "restore PLACE --as copy", "needs --keyspace"),
        (2, "restore PLACE --keyspace one --as a/b", "--as"),
        (2, "restore PLACE --keyspace one --replace-default", "does not fill"),
        (2, "restore PLACE --at 2026-03-01T14:05:00", "zone"),
        (3, "restore PLACE --at 1d", "oldest backup"),
        (3, "restore PLACE --keyspace other", "no backup of keyspace"),
        (3, "prune PLACE --keyspace other --keep 1d", "no backup of keyspace"),
        (1, "restore PLACE --users", "has no users"),
        (3, "create PLACE --keyspace other", "no keyspace"),
        (2, "create PLACE --keep 14", "unit"),
        (2, "create PLACE --every 0s", "at least"),
        (2, "create other://bucket", "must be a folder"),
        (3, "list nowhere", "no backup"),
        (3, "verify nowhere", "no backup"),
        (3, "drill nowhere", "no backup"),
    ] {
        place.says(code, &format!("backup {line}"), part);
    }

    let earlier = place.json("backup create PLACE")["ended"].as_str().expect("a time").to_owned();
    place.exits(0, "backup create PLACE");
    std::fs::write(place.files("manifests").pop().expect("a file"), "cut").expect("written");
    place.says(1, "backup restore PLACE --keyspace two --as copy", "--at");
    place.exits(0, &format!("backup restore PLACE --keyspace two --as copy --at {earlier}"));
}

#[test]
fn a_gap_begins_a_new_chain_without_the_deleted_keys() {
    let mut place = Place::folder();
    let _cluster = start(&mut place, 1);
    place.all(&["keyspace create shop --feed", "put old 1 --keyspace shop", "backup create PLACE"]);
    place.all(&["keyspace drop shop --yes", "keyspace create shop --feed", "put new 1 --keyspace shop"]);
    place.says(0, "backup create PLACE", "shop is scanned anew");
    assert_eq!(place.json("backup create PLACE")["keyspaces"][1]["kind"], "incremental");
    place.exits(0, "backup restore PLACE --keyspace shop --as copy");
    assert_same(&content(&place, "copy"), &content(&place, "shop"));
    assert_eq!(place.json("backup create PLACE --keyspace shop --full")["keyspaces"][0]["kind"], "full");
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_return_to_a_snapshot_begins_a_new_chain() {
    for (durability, why) in [("always", "was set back"), ("interval", "may have lost data")] {
        let mut place = Place::folder();
        let mut cluster = start_with(&mut place, 1, durability);
        place.all(&["keyspace update default --feed", "put a old", "backup create PLACE"]);
        snapshot(&cluster);
        place.all(&["put a undone", "put b undone", "backup create PLACE"]);
        set_back(&mut cluster);
        place.exits(0, "put c new");
        place.says(0, "backup create PLACE", why);
        place.exits(0, "backup restore PLACE --as copy");
        assert_same(&content(&place, "copy"), &content(&place, "default"));
    }
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_restore_from_one_node_keeps_one_replica_only_if_that_was_chosen() {
    let mut place = Place::folder();
    let _small = start(&mut place, 1);
    place.all(&["keyspace create carts", "keyspace create cache --n 1", "put a 1 --keyspace carts"]);
    place.all(&["backup create PLACE", "backup restore PLACE --keyspace carts --as copy"]);
    assert_eq!(place.json("keyspace show copy")["n_grows"], true);

    let _large = start(&mut place, 3);
    place.says(0, "backup restore PLACE", "carts gets n = 3 instead of 1");
    let numbers = |name: &str| {
        let shown = place.json(&format!("keyspace show {name}"));
        ["n", "r", "w"].map(|field| shown[field].as_u64().expect("a number"))
    };
    assert_eq!([numbers("carts"), numbers("cache")], [[3, 2, 2], [1, 1, 1]]);
    place.says(0, "get a --keyspace carts --r all", "1");
}
