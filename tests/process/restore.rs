//! `quoral history restore` on real nodes, while transfers go on.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join;
use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::feed_client::FeedClient;
use quoral::proto::restores_client::RestoresClient;
use quoral::proto::{self, BeginRestoreRequest, RestoredKeyspace};
use quoral::types::time::WallMs;
use quoral::version::cas::outbox::Image;
use quoral::version::codec::encode_record;
use quoral::version::hlc::Stamp;
use quoral::version::payload::Payload;
use quoral::version::restored::of_image;
use quoral_client::{Action, Client, Keyspace};
use serde_json::{Value, json};
use tonic::transport::Channel;

use crate::client::wait_for_all;
use crate::cluster::{Cluster, Node, READY_WITHIN, cli, eventually, in_one_line, said};
use crate::link::Link;
use crate::tombstones::{impatient, purged};
use crate::transactions::run;

const RESTORED_WITHIN: Duration = Duration::from_secs(120);
const ACCOUNTS: [&str; 4] = ["a", "b", "c", "d"];

/// Starts nodes with the keyspaces `shop` and `orders`, which have histories.
async fn started(nodes: u16) -> Cluster {
    let cluster = Cluster::start(nodes);
    wait_for_all(&cluster.all_clients(), nodes.into()).await;
    for name in ["shop", "orders"] {
        run(&cluster.nodes[0], 0, &format!("keyspace create {name} --conflicts cas --history"));
    }
    cluster
}

/// The client has only this node, so it waits for it however slow the machine is.
fn keyspace_at(node: &Node, name: &str) -> Keyspace {
    let builder = Client::builder().endpoints([node.client.to_string()]).routing(false);
    builder
        .timeout(READY_WITHIN)
        .silence_limit(READY_WITHIN)
        .connect_lazy()
        .expect("an address")
        .keyspace(name)
}

/// The balances in `shop` and in `orders`, or in their copies with this suffix.
async fn balances(node: &Node, suffix: &str) -> Vec<i64> {
    let mut balances = Vec::new();
    for name in ["shop", "orders"] {
        let values = keyspace_at(node, &format!("{name}{suffix}")).transact_get().keys(ACCOUNTS).await;
        for value in values.expect("a read") {
            balances.push(
                value.map_or(0, |found| String::from_utf8_lossy(&found.value).parse().expect("a number")),
            );
        }
    }
    balances
}

async fn transfer(shop: &Keyspace, number: usize) {
    let actions =
        [Action::add(ACCOUNTS[number % 4], -1), Action::add(ACCOUNTS[number % 3], 1).keyspace("orders")];
    assert!(shop.transact().actions(actions).await.expect("a transfer").applied);
}

fn now() -> WallMs {
    let since_1970 = std::time::SystemTime::UNIX_EPOCH.elapsed().expect("a clock");
    WallMs(since_1970.as_millis().try_into().expect("a time"))
}

fn channel_to(node: &Node) -> Channel {
    Channel::from_shared(format!("http://{}", node.client)).expect("an address").connect_lazy()
}

/// A time after all stamps so far, and before all later ones.
fn moment(node: &Node) -> String {
    // The commands take more than a millisecond.
    run(node, 0, "history list");
    let moment = now();
    run(node, 0, "history list");
    moment.utc()
}

#[tokio::test]
async fn restores_beside_transfers_keep_the_sum_and_a_past_one_has_the_past_values() {
    let cluster = started(3).await;
    let node = &cluster.nodes[1];
    let shop = keyspace_at(node, "shop");
    run(node, 0, "index create by_n --field n --wait");
    for line in ["put changed '{\"n\":\"old\"}'", "put deleted old", "put gone old", "del gone"] {
        run(node, 0, line);
    }
    for number in 0..10 {
        transfer(&shop, number).await;
    }
    let before = balances(node, "").await;
    let at = moment(node);
    for line in ["put changed new", "del deleted", "put gone new", "put added new"] {
        run(node, 0, line);
    }

    let is_done = AtomicBool::new(false);
    let transfers = async {
        for number in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            transfer(&shop, number).await;
        }
    };
    let restores = async {
        for options in [format!("--suffix _then --at {at}"), "--suffix _now".into()] {
            let line =
                format!("history restore shop orders {options} --endpoints {}", cluster.nodes[2].client);
            let command = move || crate::cluster::run(&Vec::from_iter(line.split(' ')), RESTORED_WITHIN).0;
            let output = tokio::task::spawn_blocking(command).await.expect("it runs");
            assert!(output.status.success(), "{}", said(&output));
        }
        is_done.store(true, Ordering::Relaxed);
    };
    join(transfers, restores).await;

    let node = &cluster.nodes[2];
    assert_eq!(balances(node, "_then").await, before);
    let now = balances(node, "_now").await;
    assert!(now.iter().sum::<i64>() == 0 && now != before, "{now:?}");
    let then = keyspace_at(node, "shop_then");
    for (key, value) in
        [("changed", Some("{\"n\":\"old\"}")), ("deleted", Some("old")), ("gone", None), ("added", None)]
    {
        let found = then.transact_get().keys([key]).await.expect("a read").remove(0);
        assert_eq!(found.map(|found| found.value), value.map(Into::into), "{key}");
    }
    eventually(READY_WITHIN, || {
        let rows = said(&cli(&[node.client], &["query", "by_n", "--eq", "old", "--keyspace", "shop_then"]).0);
        if rows.contains("changed") { Ok(()) } else { Err(rows) }
    });
    let listed: Value = serde_json::from_str(&run(node, 0, "history restore -o json")).expect("JSON");
    assert_eq!(listed, json!({ "restores": [] }));
}

#[tokio::test]
async fn another_node_goes_on_when_the_runner_dies_and_a_repeated_request_joins_the_restore() {
    let mut cluster = started(3).await;
    let shop = keyspace_at(&cluster.nodes[0], "shop");
    for number in 0..10 {
        transfer(&shop, number).await;
    }
    let before = balances(&cluster.nodes[0], "").await;
    let mut restores = RestoresClient::new(channel_to(&cluster.nodes[1]));
    let of = |source: &str| RestoredKeyspace { source: source.into(), target: format!("{source}2") };
    let request = BeginRestoreRequest { at_ms: None, keyspaces: vec![of("shop"), of("orders")] };
    let begun = restores.begin_restore(request.clone()).await.expect("it begins").into_inner().restore;
    // The first node runs restores.
    cluster.nodes[0].kill();
    // A fast machine may have finished the restore.
    match restores.begin_restore(request).await {
        Ok(again) => assert_eq!(again.into_inner().restore.map(|it| it.id), begun.map(|it| it.id)),
        Err(status) => assert!(status.message().contains("never overwrites"), "{status}"),
    }
    eventually(RESTORED_WITHIN, || {
        let listed = said(&cli(&cluster.clients(&[1]), &["history", "restore"]).0);
        if listed.contains("no restore is running") { Ok(()) } else { Err(listed) }
    });
    assert_eq!(balances(&cluster.nodes[1], "2").await, before);
}

#[tokio::test]
async fn the_command_repeats_its_request_when_the_connection_breaks() {
    let cluster = started(1).await;
    let link = Link::to(cluster.nodes[0].client);
    link.break_at("shop_copy");
    let line = format!("history restore shop --as shop_copy --endpoints {}", link.address);
    let (output, _) = crate::cluster::run(&Vec::from_iter(line.split(' ')), RESTORED_WITHIN);
    assert!(output.status.success() && link.connections() > 1, "{}", said(&output));
}

#[tokio::test]
async fn a_restore_that_is_refused_creates_nothing() {
    let cluster = started(1).await;
    let node = &cluster.nodes[0];
    let keyspaces = run(node, 0, "keyspace list");
    for (exit, line, cause) in [
        (2, "shop --as x --at 1h", "can be restored to a time from 20"),
        (2, "shop --as x --at 2999-01-01T00:00:00Z", "can be restored to a time from 20"),
        (4, "shop --as orders", "never overwrites"),
        (2, "shop default --suffix 2", "has no history"),
        (2, "shop shop --suffix 2", "twice"),
        (2, "shop --as 'a b'", "target"),
        (3, "shop nothing --suffix 2", "\"nothing\""),
        (2, "shop", "--suffix or --as"),
        (2, "shop orders --as x", "only one keyspace"),
        (2, "shop --as x --at 14:03", "with its zone"),
        (2, "--as x", "KEYSPACE"),
    ] {
        let text = in_one_line(&run(node, exit, &format!("history restore {line}")));
        assert!(text.contains(cause), "{line}: {text}");
    }
    assert_eq!(run(node, 0, "keyspace list"), keyspaces);
}

/// Imports a value or a tombstone into the closed keyspace `shop`.
async fn import(
    node: &Node,
    key: &'static str,
    stamp: u64,
    value: Option<&'static str>,
    expires_at: Option<WallMs>,
) {
    let payload = value.map_or(Payload::Tombstone, |value| Payload::Value(value.into()));
    let record =
        encode_record(&of_image(&Image { stamp: Stamp(stamp), payload, expires_at, ..Image::ABSENT }));
    let records = vec![proto::WholeRecord { key: key.into(), record: record.into(), ..Default::default() }];
    let request = proto::ImportRequest { keyspace: "shop".into(), records, restoring: "test".into() };
    FeedClient::new(channel_to(node)).import(request).await.expect("an import");
}

#[tokio::test]
async fn the_greatest_stamp_wins_in_a_closed_keyspace_although_values_expire_and_tombstones_are_purged() {
    let mut cluster = impatient(1, "");
    cluster.start_all();
    wait_for_all(&cluster.all_clients(), 1).await;
    let node = &cluster.nodes[0];
    run(node, 0, "keyspace create open --conflicts cas");
    let mut keyspaces = ClusterClient::new(channel_to(node));
    let closed = proto::CreateKeyspaceRequest {
        name: "shop".into(),
        conflicts: "cas".into(),
        restoring: "test".into(),
        ..Default::default()
    };
    keyspaces.create_keyspace(closed).await.expect("a keyspace");
    import(node, "renewed", 1, Some("old"), Some(WallMs(now().0 + 200))).await;
    import(node, "deleted", 2, None, None).await;

    // Both jobs come to this value last.
    keyspace_at(node, "open").put("control", "x").ttl(Duration::from_millis(300)).await.expect("a put");
    eventually(
        RESTORED_WITHIN,
        || if purged(&cluster) > 0 { Ok(()) } else { Err("nothing is purged".into()) },
    );
    import(node, "renewed", 2, Some("new"), None).await;
    import(node, "deleted", 1, Some("old"), None).await;
    let opening = proto::UpdateKeyspaceRequest {
        name: "shop".into(),
        restoring: Some(String::new()),
        ..Default::default()
    };
    keyspaces.update_keyspace(opening).await.expect("it opens");
    assert_eq!(run(node, 0, "get renewed"), "new");
    run(node, 3, "get deleted");
}
