//! What `site compare` covers, and what it costs.

use std::fs::File;
use std::process::Command;

use serde_json::json;

use super::{WITHIN, linked};
use crate::backup::place::Running;
use crate::cluster::{BINARY, eventually, wait_for_end};
use crate::link::Link;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compare_covers_all_linked_keyspaces_and_names_them() {
    let (eu, us) = linked().await;
    eu.shell.exits(0, &format!("site add us --at {}", us.address()));
    let said = eu.shell.exits(4, "site compare us --wait 0");
    assert_eq!(said.stdout, "lww\ta\n");
    for part in
        ["\"default\" the sites are equal", "\"lww\" 1 key differs", "\"siblings\" the sites are equal"]
    {
        assert!(said.said.contains(part), "{}", said.said);
    }
    let found = eu.shell.exits(4, "site compare us --wait 0 -o json").stdout;
    let expected = json!({
        "keyspaces": ["default", "lww", "siblings"], "keys": 1, "mirror_behind": true,
        "different": [{ "keyspace": "lww", "key": "a", "sort": "" }],
    });
    assert_eq!(serde_json::from_str(&found).ok(), Some(expected));

    eu.shell.exits(0, "site remove us --keyspace lww --yes");
    eu.shell.says(0, "site compare us", "keyspace \"lww\" is not compared");
    eu.shell.all(&["site remove us --keyspace siblings --yes", "put b 1"]);
    assert_eq!(eu.shell.exits(4, "site compare us --wait 0").stdout, "b\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compare_goes_on_after_a_keyspace_that_it_cannot_compare() {
    let (eu, us) = linked().await;
    us.shell.exits(0, "site remove eu --keyspace lww --yes");
    let said = eu.shell.exits(1, "site compare us --wait 0").said;
    assert!(said.contains("keyspace \"lww\"") && said.contains("\"siblings\" the sites are equal"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compare_during_a_fill_opens_no_stream_for_each_key() {
    let (eu, us) = linked().await;
    let rows: String =
        (0..300).map(|row| format!("{}\n", json!({ "key": format!("k{row}"), "value": "1" }))).collect();
    std::fs::write(eu.shell.dir.path().join("rows"), rows).expect("a file");
    eu.shell.exits(0, "load rows --keyspace lww");
    let link = Link::to(us.address());
    let log = eu.shell.dir.path().join("compare.log");
    let words = format!("site compare us --keyspace lww --wait 1h --at {}", link.address);
    let mut command = eu.shell.command(Command::new(BINARY), &words);
    let mut compare =
        Running(command.stderr(File::create(&log).expect("a file")).spawn().expect("it starts"));
    let notes = || std::fs::read_to_string(&log).expect("text");
    eventually(WITHIN, || if notes().contains("waiting for the mirror") { Ok(()) } else { Err(notes()) });

    let _mirror = eu.mirror("us");
    assert!(wait_for_end(&mut compare.0, WITHIN).is_some_and(|status| status.success()), "{}", notes());
    assert!(notes().contains("equal: 301 keys"), "{}", notes());
    assert!(link.connections() < 30, "{} connections", link.connections());
}
