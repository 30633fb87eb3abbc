//! `backup restore --at` gives a keyspace with a history its state of any time that the backups cover.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use quoral::clock::{Clock as _, SystemClock};
use quoral::types::time::WallMs;
use serde_json::{Value, json};

use super::format::fixture;
use super::place::Place;
use super::stops::close;
use super::whole::{ACCOUNTS, Stop, transfer};
use super::{WITHIN, assert_same, content, load, start, values};
use crate::cluster::eventually;

pub fn create(place: &Place, line: &str) {
    // A new cluster reaches the level of histories a little after it is ready.
    eventually(WITHIN, || {
        let ended = place.run(&format!("keyspace create {line} --conflicts cas --history"));
        (ended.code == Some(0)).then_some(()).ok_or(ended.said)
    });
}

/// A time after all writes so far, and before all later ones.
pub fn moment() -> WallMs {
    let clock = SystemClock::default();
    let at = clock.wall();
    eventually(WITHIN, || (clock.wall() > at).then_some(()).ok_or("the same millisecond".into()));
    at
}

pub fn saved<'a>(backup: &'a Value, name: &str) -> &'a Value {
    let all = backup["keyspaces"].as_array().expect("a list");
    all.iter().find(|keyspace| keyspace["name"] == name).expect("the keyspace")
}

pub fn sum(place: &Place, keyspace: &str) -> i64 {
    content(place, keyspace).values().map(|row| values(row)[0].parse::<i64>().expect("a number")).sum()
}

#[test]
fn a_dropped_keyspace_gets_its_state_of_a_time_between_two_backups() {
    restore_between_two_backups(Place::folder());
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn changes_are_saved_to_s3_and_restored_from_there() {
    if let Some(place) = Place::s3() {
        restore_between_two_backups(place);
    }
}

fn restore_between_two_backups(mut place: Place) {
    let _cluster = start(&mut place, 1);
    create(&place, "shop");
    place.variables.insert("QUORAL_KEYSPACE", "shop".into());
    place.all(&["put kept 1", "put changed 1", "put deleted 1", "put early 1"]);
    let first = place.json("backup create PLACE");
    place.all(&["put changed 2", "put added 2", "del early"]);
    let good = content(&place, "shop");
    let at = moment();
    place.all(&["put changed 3", "del deleted", "put early 3", "put late 3"]);
    place.variables.remove("QUORAL_KEYSPACE");
    let too_soon = format!("backup restore PLACE --keyspace shop --as old --at {}", at.utc());
    place.says(3, &too_soon, "run `quoral backup create` first");
    place.says(3, &too_soon, &format!("can be restored: {}", first["ended"].as_str().expect("a time")));
    place.says(0, &format!("{too_soon} --allow-older"), "Restored from the last backup");
    place.exits(0, "keyspace drop old --yes");
    place.says(3, "backup restore PLACE --at 2999-01-01T00:00:00Z", "check the time zone");
    let second = place.json("backup create PLACE --keyspace shop");
    assert_eq!(saved(&second, "shop")["changes"]["from_ms"], saved(&first, "shop")["changes"]["until_ms"]);
    place.says(0, "backup list PLACE", "ANY TIME FROM");
    place.exits(0, "keyspace drop shop --yes");

    let restore = format!("backup restore PLACE --at {}", at.utc());
    place.says(0, &restore, &format!("Restored to exactly {}", at.utc()));
    assert_same(&good, &content(&place, "shop"));

    // A stopped restore goes on with its own time, and no other time may join it.
    let manifest = second["manifest"].as_str().expect("a name");
    close(&place, "shop", manifest, &format!("-{:x}", at.0));
    let end = saved(&second, "shop")["changes"]["until_ms"].as_u64().expect("a time");
    let other = format!("backup restore PLACE --at {}", WallMs(end - 1).utc());
    place.says(4, &other, "closed for another restore");
    place.says(0, "backup restore PLACE", "going on with the state of");
    assert_same(&good, &content(&place, "shop"));

    let files = place.files("chains");
    let newest = files.last().expect("a file of changes, whose folders come last");
    std::fs::write(newest, "damaged").expect("written");
    place.reload();
    place.says(1, "backup verify PLACE", "changes-");
    place.says(1, &format!("{restore} --as copy"), "is damaged");
    place.says(0, "backup restore PLACE --as copy", "history of copy is not restored");
}

#[test]
fn a_restore_under_a_new_name_warns_only_of_its_own_keyspace() {
    let mut place = Place::folder();
    let _cluster = start(&mut place, 1);
    create(&place, "shop");
    create(&place, "other");
    place.exits(0, "backup create PLACE --keyspace shop");
    // The restore warns only if `--at` is later than the end of the backup. This call lets the clock pass that time.
    moment();
    let restore = format!("backup restore PLACE --as copy --at {}", moment().utc());
    place.says(3, &restore, "lack the changes of shop up to");
}

#[test]
fn a_restore_that_stops_in_a_keyspace_without_changes_is_resumed_without_its_time_too() {
    let mut place = Place::folder();
    let _cluster = start(&mut place, 1);
    create(&place, "shop");
    place.all(&["keyspace create plain", "put a 1 --keyspace plain", "backup create PLACE"]);
    let at = moment();
    let second = place.json("backup create PLACE");
    place.all(&["keyspace drop shop --yes", "put stray 1 --keyspace plain"]);
    close(&place, "plain", second["manifest"].as_str().expect("a name"), &format!("-{:x}", at.0));
    let ended = place.exits(1, &format!("backup restore PLACE --at {}", at.utc()));
    for part in
        ["the restore of \"plain\" is not complete", "The same command without --at resumes from here"]
    {
        assert!(ended.said.contains(part), "{}", ended.said);
    }
}

#[test]
fn a_resumed_scan_is_followed_by_a_backup_that_saves_the_changes() {
    let mut place = Place::folder();
    let _cluster = start(&mut place, 1);
    create(&place, "shop");
    place.exits(0, "put a 1 --keyspace shop");
    // Without its manifest, a backup looks like one that was stopped.
    let stopped = place.json("backup create PLACE --keyspace shop");
    std::fs::remove_file(place.root().join(stopped["manifest"].as_str().expect("a name"))).expect("removed");
    let backup = place.json("backup create PLACE --keyspace shop");
    assert!(saved(&backup, "shop")["changes"]["from_ms"].is_u64(), "{backup}");
}

#[test]
#[ignore = "long: ./check full runs it"]
fn each_time_between_backups_has_whole_transfers() {
    let mut place = Place::folder();
    let mut cluster = start(&mut place, 3);
    create(&place, "fed --feed");
    create(&place, "plain");
    for name in ["fed", "plain"] {
        load(&place, name, ACCOUNTS, "0");
    }
    let is_stopped = AtomicBool::new(false);
    let done = AtomicUsize::new(0);
    let mut times = Vec::new();
    std::thread::scope(|scope| {
        let _stop = Stop(&is_stopped);
        scope.spawn(|| transfer(&place, &is_stopped, &done));
        let await_transfers = || {
            let wanted = done.load(Ordering::Relaxed) + 10;
            eventually(WITHIN, || {
                (done.load(Ordering::Relaxed) >= wanted).then_some(()).ok_or("too few".into())
            });
        };
        for round in 0..3 {
            await_transfers();
            times.push(moment());
            if round == 2 {
                cluster.nodes[2].kill();
            }
            await_transfers();
            // Its records need not be whole, so it may exit with 5.
            let created = place.run("backup create PLACE --no-pause -o json");
            let backup: Value =
                serde_json::from_str(created.stdout.lines().last().expect(&created.said)).expect("JSON");
            // The end of the range is where a commit is most likely to be missed.
            let until = saved(&backup, "fed")["changes"]["until_ms"].as_u64().expect("saved changes");
            times.push(WallMs(until - 1));
        }
    });
    cluster.nodes[2].start();
    cluster.wait_ready();
    let mut moved = 0;
    for at in times {
        place.all(&["keyspace drop fed --yes", "keyspace drop plain --yes"]);
        let ended = place.exits(0, &format!("backup restore PLACE --at {}", at.utc()));
        assert!(!ended.said.contains("part of a transaction"), "{}", ended.said);
        let received = sum(&place, "plain");
        assert_eq!(received + sum(&place, "fed"), 0, "{}", ended.said);
        assert!(received > moved, "{received} after {moved}: {}", ended.said);
        moved = received;
    }
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_new_history_does_not_cover_the_time_without_one() {
    let mut place = Place::folder();
    let _cluster = start(&mut place, 1);
    create(&place, "shop");
    place.all(&["put k 1 --keyspace shop", "backup create PLACE", "keyspace update shop --no-history"]);
    place.exits(0, "put k 2 --keyspace shop");
    let at = moment();
    place.all(&["put k 3 --keyspace shop", "keyspace update shop --history"]);
    eventually(WITHIN, || {
        let backup = place.json("backup create PLACE");
        saved(&backup, "shop")["changes"]["from_ms"].as_u64().ok_or(backup.to_string())
    });
    let restore = format!("backup restore PLACE --keyspace shop --as old --at {}", at.utc());
    place.says(3, &restore, "no backup has the changes of shop");
    place.says(0, &format!("{restore} --allow-older"), "Restored from the last backup that had ended by");
    assert_eq!(values(&content(&place, "old")["k"]), ["1"]);
}

/// The fixture has a key, then a second one, and then none, all before its only backup.
#[test]
#[ignore = "CI runs it: ./check tests"]
fn the_changes_of_format_4_are_restored() {
    let place = fixture("format-4-0.4.0");
    let keys = |at: &str| {
        let report = place.json(&format!("backup drill PLACE --keyspace stock --at {at}"));
        json!([report["keyspaces"][0]["keys"], report["keyspaces"][0]["exact"]])
    };
    let times = std::fs::read_to_string(place.root().join("times")).expect("a file");
    assert_eq!(json!(times.lines().map(keys).collect::<Vec<_>>()), json!([[1, true], [2, true], [0, true]]));
}
