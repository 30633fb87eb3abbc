//! A mirror gets through in spite of a slow network, a node that is down, a very large record and other mirrors in its folder.

use std::time::Duration;

use quoral::types::limits::{IMPORT_BYTES, VALUE_BYTES_MAX};
use serde_json::Value;

use super::{Site, WITHIN, linked, made};
use crate::cluster::eventually;
use crate::link::Link;

/// Its nodes have the default `repair.message_age_ms`, so records may take their time. They accept the largest values.
async fn start_patient(name: &'static str, first_id: u64) -> Site {
    let mut cluster = made(first_id, 1, 16);
    let bootstrap = cluster.bootstrap().replace("partitions = 32", "partitions = 16");
    cluster.nodes[0].configure(&format!("[limits]\nvalue_bytes = {VALUE_BYTES_MAX}\n"), &bootstrap);
    cluster.start_all();
    Site::of(name, cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: ./check full runs it"]
async fn a_value_gets_through_a_network_that_needs_most_of_a_minute_for_it() {
    let (eu, us) = (start_patient("eu", 0xa1).await, start_patient("us", 0xb1).await);
    let link = Link::to(us.address());
    eu.shell.exits(0, &format!("site add us --as eu --at {} --no-discovery", link.address));
    for site in [&eu, &us] {
        site.client.keyspace("default").put(site.name, vec![1; 1_000_000]).await.expect("a put");
    }
    link.slow_down(25_000);
    let _mirror = eu.mirror("us --no-discovery");
    let both_have_arrived = async {
        while eu.keys("default").await.len() + us.keys("default").await.len() < 4 {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    tokio::time::timeout(3 * WITHIN, both_have_arrived).await.expect("the values arrive");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: ./check full runs it"]
async fn one_address_of_the_other_site_is_enough() {
    let (eu, mut us) = (Site::start("eu", 0xa1, 1).await, Site::start("us", 0xb1, 3).await);
    let at = format!("--at {}", us.address());
    eu.shell.exits(0, &format!("site add us --as eu {at} --no-discovery"));
    let mut mirror = eu.mirror("us");
    eu.await_marks().await;
    us.await_marks().await;
    eventually(WITHIN, || {
        eu.shell.exits(0, &format!("site add us --as eu {at}"));
        let stored = eu.shell.json("site list")["sites"][0]["endpoints"].clone();
        if stored.as_array().is_some_and(|all| all.len() == 3) { Ok(()) } else { Err(stored.to_string()) }
    });
    us.cluster.nodes[0].kill();
    // The first mirror has learnt the other nodes, and the second one begins with those that are stored.
    for key in ["running", "restarted"] {
        eu.shell.exits(0, &format!("put {key} 1"));
        eu.await_marks().await;
        assert!(us.keys("default").await.contains(key));
        drop(mirror);
        mirror = eu.mirror("us");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: ./check full runs it"]
async fn siblings_that_merge_to_more_than_an_import_reach_a_site_that_lacks_them() {
    let (eu, us) = (start_patient("eu", 0xa1).await, start_patient("us", 0xb1).await);
    eu.create_keyspaces();
    let add = format!("site add us --as eu --keyspace siblings --at {}", us.address());
    eu.shell.exits(0, &add);
    let each = IMPORT_BYTES.div_ceil(2 * VALUE_BYTES_MAX);
    // A debug build unpacks a run of equal bytes so slowly that the mirror's read would time out. Random bytes are only copied.
    let mut value = vec![0; VALUE_BYTES_MAX];
    rand::fill(&mut value[..]);
    for site in [&eu, &us] {
        for _ in 0..each {
            let put = site.client.keyspace("siblings").put("big", value.clone());
            put.timeout(WITHIN).await.expect("a put");
        }
    }
    let mirror = eu.mirror("us");
    us.await_marks().await;
    drop(mirror);

    eu.shell.all(&["site remove us --keyspace siblings --yes", &format!("{add} --erase --yes")]);
    eu.shell.exits(0, "put later 1 --keyspace siblings");
    let mirror = eu.mirror("us");
    eu.await_marks().await;
    eu.shell.says(0, "site compare us", "equal: 2 keys");
    let found = us.client.keyspace("siblings").get("big").timeout(WITHIN).await.expect("a get");
    assert_eq!(found.values().count(), 2 * each);
    assert!(mirror.notes().contains("with the key big is sent in parts"), "{}", mirror.notes());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_mirrors_of_two_keyspaces_share_their_default_file() {
    let (eu, _us) = linked().await;
    let _mirrors = ["us --keyspace lww", "us --keyspace siblings"].map(|words| eu.mirror(words));
    eventually(WITHIN, || {
        let text =
            std::fs::read_to_string(eu.shell.dir.path().join("quoral-mirror-us.json")).unwrap_or_default();
        let cursors: Value = serde_json::from_str(&text).unwrap_or_default();
        if cursors.as_object().is_some_and(|all| all.len() == 4) { Ok(()) } else { Err(text) }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_keeps_its_name_in_further_keyspaces_and_shares_no_default_name() {
    let (eu, us) = linked().await;
    eu.shell.says(2, "site add us --erase --yes", "--at");
    eu.shell.exits(0, "site add us");
    let names = |site: &Site| {
        let listed = site.shell.json("site list");
        Vec::from_iter(listed["sites"].as_array().expect("sites").iter().map(|link| link["name"].clone()))
    };
    assert_eq!(names(&us), ["eu"; 3]);

    let (first, second) = (Site::start("first", 0xc1, 1).await, Site::start("second", 0xd1, 1).await);
    let add = |keyspace: &str| format!("site add us --at {} --keyspace {keyspace}", us.address());
    first.shell.all(&[
        "keyspace create one",
        &add("one"),
        "site remove us --keyspace one --yes",
        &add("one"),
    ]);
    for keyspace in ["one", "two"] {
        second.shell.exits(0, &format!("keyspace create {keyspace}"));
        second.shell.says(2, &add(keyspace), "--as: is needed");
    }
    second.shell.exits(0, &format!("{} --as second", add("two")));
    assert_eq!(names(&us), ["eu", "eu", "eu", "origin", "second"]);
}
