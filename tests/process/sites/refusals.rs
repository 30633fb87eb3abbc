//! What can't be linked, mirrored or imported. Each refusal names its cause, and changes nothing.

use quoral::types::time::WallMs;
use quoral::version::codec::{decode_record, encode_record};
use quoral::version::hlc::Stamp;
use quoral::version::record::Record;
use std::time::Duration;

use quoral::proto::{self, sites_client::SitesClient};
use quoral_client::Client;
use serde_json::json;
use tonic::Code;

use super::{Site, linked, made};
use crate::client::{assert_refused, channel};

async fn map_versions(clients: &[&Client]) -> Vec<u64> {
    let mut versions = Vec::new();
    for client in clients {
        versions.push(client.status().await.expect("a status").map_version);
    }
    versions
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn clusters_that_do_not_fit_are_neither_linked_nor_mirrored() {
    let (eu, us) = linked().await;
    eu.shell.exits(0, "keyspace create locks --conflicts cas");
    let (twin, other) = (Site::start("twin", 0xa1, 1).await, Site::start("other", 0xc1, 1).await);
    other.shell.all(&["keyspace create lww", "put b 2 --keyspace lww", "keyspace create siblings"]);
    let mut wide = made(0xd1, 1, 32);
    wide.start_all();
    let wide = Site::of("wide", wide).await;

    let clients = [&eu.client, &us.client, &twin.client, &other.client, &wide.client];
    let before = map_versions(&clients).await;
    let shell = &eu.shell;
    for verb in ["site add asia", "mirror us", "site compare us"] {
        for (at, keyspace, cause) in [
            (eu.address(), "lww", "the same cluster"),
            (twin.address(), "lww", "a node with the id 00000000000000a1"),
            (other.address(), "siblings", "the policy siblings here, but lww there"),
            (wide.address(), "lww", "16 and 32 partitions"),
        ] {
            shell.says(1, &format!("{verb} --at {at} --keyspace {keyspace}"), cause);
        }
    }
    let at = format!("--at {}", other.address());
    shell.says(
        1,
        &format!("site add asia --at {} --keyspace lww --erase --yes", wide.address()),
        "partitions",
    );
    shell.says(1, &format!("mirror us {at} --keyspace lww"), "it is another cluster");
    shell.says(1, &format!("site add asia {at} --keyspace lww"), "records at the other site");
    shell.says(
        1,
        &format!("site add asia --at {} --keyspace lww --erase --yes", us.address()),
        "still linked",
    );
    shell.says(2, &format!("site add asia {at} --keyspace locks"), "standby");
    shell.says(3, "mirror asia --keyspace lww", "has no site \"asia\"");
    shell.says(2, "keyspace update lww --no-feed", "quoral site remove");
    let notes = shell.dir.path().join("notes.txt");
    std::fs::write(&notes, "no cursors").expect("a file");
    shell.says(1, "mirror us --state notes.txt", "is not the file of a mirror");

    assert_eq!(std::fs::read_to_string(notes).expect("a file"), "no cursors");
    assert!(!shell.dir.path().join("quoral-mirror-us.json").exists());
    assert_eq!(map_versions(&clients).await, before);
    assert_eq!(Vec::from_iter(other.keys("lww").await), ["b"]);
    assert!(us.keys("lww").await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_needs_a_listed_link_and_records_that_were_just_read() {
    let (eu, us) = linked().await;
    let scan =
        proto::WatchRequest { keyspace: "lww".into(), scan_only: true, whole: true, ..Default::default() };
    let (mut scan, mut records) = (eu.client.watch_raw(scan), Vec::new());
    while let Some(page) = scan.next().await.expect("a page") {
        let whole = |proto::Change { key, sort, record, .. }| proto::WholeRecord { key, sort, record };
        records.extend(page.changes.into_iter().map(whole));
    }
    let sites = us.status().await.sites;
    let link = |keyspace: &str| sites.iter().find(|site| site.keyspace == keyspace).expect("a site").link;
    let import = async |link: u64, ahead_ms: i64, records: &[proto::WholeRecord]| {
        let read_at_ms = us.status().await.now_ms.saturating_add_signed(ahead_ms);
        let request = proto::ImportFromSiteRequest {
            keyspace: "lww".into(),
            link,
            records: records.to_vec(),
            read_at_ms,
        };
        SitesClient::new(channel(us.address())).import_from_site(request).await
    };
    for (link, ahead_ms, code, cause) in [
        (7, 0, Code::InvalidArgument, "is not listed"),
        (link("siblings"), 0, Code::InvalidArgument, "is not listed"),
        (link("lww"), -2_001, Code::Unavailable, "repair.message_age_ms"),
        (link("lww"), 60_000, Code::Unavailable, "repair.message_age_ms"),
    ] {
        assert_refused(&import(link, ahead_ms, &records).await.expect_err(cause), code, &[cause]);
    }
    let Ok(Record::Lww(mut last)) = decode_record(&records[0].record) else { panic!("an lww record") };
    last.stamp = Stamp::at(WallMs(u64::MAX));
    let last = proto::WholeRecord { record: encode_record(&Record::Lww(last)).into(), ..records[0].clone() };
    let refused = import(link("lww"), 0, &[last]).await.expect_err("the last stamp");
    assert_refused(&refused, Code::InvalidArgument, &["no clock can have issued"]);
    assert!(us.keys("lww").await.is_empty());
    import(link("lww"), 0, &records).await.expect("an import");
    assert_eq!(Vec::from_iter(us.keys("lww").await), ["a"]);
}

/// Returns what `site compare` says about a key that one site lacks, and one that has two values.
fn compare_unequal(eu: &Site, us: &Site) -> serde_json::Value {
    eu.shell.exits(0, "put b 1 --keyspace lww");
    us.shell.exits(0, "put b 2 --keyspace lww");
    let said = eu.shell.exits(4, "site compare us --keyspace lww -o json").stdout;
    let found: serde_json::Value = serde_json::from_str(&said).expect("JSON");
    let mut keys = Vec::from_iter(found["different"].as_array().expect("keys").iter().map(|of| &of["key"]));
    keys.sort_by_key(|key| key.to_string());
    assert_eq!(keys, [&json!("a"), &json!("b")], "{found}");
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compare_names_the_keys_that_a_faulty_mirror_has_left_out() {
    let (eu, us) = linked().await;
    let link = eu.status().await.sites.iter().find(|site| site.keyspace == "lww").expect("a site").link;
    let mut faulty = tokio::task::JoinSet::new();
    for at in [eu.address(), us.address()] {
        faulty.spawn(async move {
            let (mut sites, mut sent_ms) = (SitesClient::new(channel(at)), 0);
            let request =
                |sent_ms| proto::ConfirmSiteRequest { keyspace: "lww".into(), link, sent_ms, received_ms: 0 };
            while let Ok(answer) = sites.confirm_site(request(sent_ms)).await {
                sent_ms = answer.into_inner().now_ms;
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        });
    }
    assert_eq!(compare_unequal(&eu, &us)["mirror_behind"], false);
    let said = eu.shell.exits(4, "site compare us --keyspace lww");
    assert!(
        said.stdout.lines().any(|line| line == "a") && said.said.contains("2 keys differ"),
        "{}",
        said.said
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: ./check full runs it"]
async fn compare_says_that_the_mirror_is_stopped() {
    let (eu, us) = linked().await;
    assert_eq!(compare_unequal(&eu, &us)["mirror_behind"], true);
    let _mirror = eu.mirror("us");
    eu.assert_equal(&us).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn a_mirror_outlives_an_empty_file_and_the_end_of_one_link_and_finds_a_new_one() {
    let (eu, us) = linked().await;
    std::fs::write(eu.shell.dir.path().join("empty.json"), "").expect("a file");
    let mirror = super::Mirror::start(&eu.shell, "us --state empty.json");
    eu.await_marks().await;
    us.shell.exits(0, "site remove eu --keyspace siblings --yes");
    eu.shell.all(&[
        "put b 1 --keyspace lww",
        "put c 1",
        &format!("site add us --as eu --at {}", us.address()),
    ]);
    super::until(async || {
        let is_copied = us.keys("lww").await.contains("b") && us.keys("default").await.contains("c");
        if is_copied && mirror.notes().contains("keyspace \"siblings\"") {
            Ok(())
        } else {
            Err(mirror.notes())
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn a_site_of_one_node_does_not_pass_its_single_replica_on() {
    let (eu, us) = (Site::start("eu", 0xa1, 1).await, Site::start("us", 0xb1, 3).await);
    eu.create_keyspaces();
    eu.add(&us, &format!("--at {}", us.address()));
    assert_eq!(us.shell.json("keyspace show lww")["n"], 3);
}
