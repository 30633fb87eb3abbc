//! Damaged backups are refused before anything is restored, and a failed backup leaves the earlier ones whole.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use super::place::Place;
use super::{assert_same, content, load, start};
use crate::cluster::{BINARY, said};

fn each_damage_is_named(place: &mut Place) {
    place.all(&["keyspace create shop --feed", "keyspace create aa", "put a 1 --keyspace aa"]);
    for round in 0..3 {
        place.all(&[&format!("put k{round} v --keyspace shop"), "backup create PLACE --keep 1ms"]);
    }
    let before = content(place, "shop");
    let pieces: Vec<_> =
        place.files("chains").into_iter().filter(|file| file.to_string_lossy().contains("-shop/")).collect();
    assert!(pieces.len() >= 3 && place.files("manifests").len() <= 2, "{:?}", place.files(""));
    assert_eq!(
        place.files("chains").len() - pieces.len(),
        place.files("manifests").len(),
        "old scans are deleted"
    );
    place.all(&["keyspace drop shop --yes", "keyspace drop aa --yes"]);
    let map = place.json("keyspace list");
    for file in pieces.iter().chain(place.files("manifests").last()) {
        let name = file.file_name().expect("a name").to_string_lossy();
        let mut is_refused = || {
            place.reload();
            place.says(1, "backup verify PLACE", &name);
            let ended = place.run("backup restore PLACE");
            let is_named = ended.said.contains(&*name) && ended.said.contains("--at");
            assert!(ended.code == Some(1) && is_named, "{}", ended.said);
        };
        let whole = fs::read(file).expect("a file");
        let mut flipped = whole.clone();
        flipped[whole.len() / 2] ^= 4;
        for damaged in [&flipped[..], &whole[..whole.len() - 1]] {
            fs::write(file, damaged).expect("written");
            is_refused();
        }
        if pieces.contains(file) {
            fs::remove_file(file).expect("removed");
            is_refused();
        }
        fs::write(file, whole).expect("written");
    }
    let newer = br#"{"format":5}"#;
    let name = format!("00000009-1-{}.json", &blake3::hash(newer).to_hex()[..32]);
    let file = place.root().join("manifests").join(&name);
    fs::write(&file, newer).expect("written");
    place.reload();
    for verb in ["create", "list", "verify", "restore", "drill"] {
        place.says(1, &format!("backup {verb} PLACE"), &format!("{name}: has format 5"));
    }
    fs::remove_file(file).expect("removed");
    assert_eq!(place.json("keyspace list")["keyspaces"], map["keyspaces"], "nothing was restored");
    place.reload();
    place.all(&["backup verify PLACE", "backup restore PLACE"]);
    assert_same(&content(place, "shop"), &before);
    fs::remove_file(&pieces[1]).expect("removed");
    place.reload();
    place.says(0, "backup create PLACE", "a file is missing");
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn damage_in_a_folder_is_named() {
    let mut place = Place::folder();
    let _cluster = start(&mut place, 1);
    each_damage_is_named(&mut place);
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn damage_on_s3_and_wrong_keys_are_named() {
    let Some(mut place) = Place::s3() else { return };
    let _cluster = start(&mut place, 1);
    each_damage_is_named(&mut place);
    let files = place.files("");
    place.says(1, "backup create s3://other/quoral", "NoSuchBucket");
    place.variables.insert("AWS_SECRET_ACCESS_KEY", "wrong".into());
    place.says(1, "backup create PLACE", "refuses the keys");
    assert_eq!(place.files(""), files);
}

#[test]
fn a_backup_that_fails_leaves_the_earlier_ones_whole() {
    let mut place = Place::folder();
    let mut cluster = start(&mut place, 1);
    place.all(&["put a 1", "backup create PLACE"]);
    let files = place.files("");
    for path in files.iter().chain([&place.root()]) {
        assert_eq!(path.metadata().expect("exists").permissions().mode() & 0o077, 0, "{path:?} is private");
    }
    load(&place, "default", 1_000, "v");
    // A limit on the size of files fails a write in the middle, as a full disk does, and needs no root.
    let mut limited = Command::new("/bin/sh");
    limited.args(["-c", "trap '' XFSZ; ulimit -f 2; exec \"$@\"", "sh", BINARY]);
    let full = place.command(limited, "backup create PLACE --keep 1ms").output().expect("runs");
    assert!(full.status.code() == Some(1) && said(&full).contains(".zst: File too large"), "{full:?}");
    cluster.kill_all();
    place.exits(5, "backup create PLACE --keep 1ms --every 1s");
    assert_eq!(place.files(""), files);
    assert_eq!(place.json("backup verify PLACE")["records"], 1);
}
