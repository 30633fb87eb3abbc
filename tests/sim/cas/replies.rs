//! A client whose node lives gets the true answer to its write, whatever becomes of the coordinator.
//!
//! The clients count one key up, and never send a request again. So each must be told a number of its own, and no number may be left out.

use std::cell::RefCell;
use std::rc::Rc;

use quoral::proto;
use quoral::ring::preflist::homes;
use quoral::types::key::Position;
use serde_json::json;

use super::client::KEYSPACE;
use super::history::{Action, Request};
use super::stage::{Stage, setup};
use crate::clock::now_ms;
use crate::cluster::Setup;
use crate::dynamodb::post;
use crate::nemesis::{Deed, HostFault, NetFault, Plan};
use crate::script::seeds;

const TABLE: &str = "counts";
const KEY: &str = "k";
const NODES: usize = 4;

/// The three home replicas of the key, of which the first is its usual coordinator, and then the node that is no replica.
type Nodes = [usize; NODES];

fn stage_with_table(seed: u64) -> (Stage, Nodes) {
    let mut stage = Stage::new(Setup { serves_dynamodb: true, ..setup(seed, NODES, 3) });
    let definition = json!({
        "TableName": TABLE,
        "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
        "AttributeDefinitions": [{ "AttributeName": "id", "AttributeType": "S" }],
        "BillingMode": "PAY_PER_REQUEST",
    });
    let create = async move { post("n1", "CreateTable", &definition.to_string()).await };
    assert_eq!(stage.operator.run(&mut stage.cluster, create).expect("an answer").0, 200);
    let map = stage.cluster.newest_map();
    let table = map.keyspace(TABLE).expect("it was created");
    let homes = homes(&map, table, map.partitions.of(Position::of(TABLE, KEY.as_bytes())));
    let mut nodes: Nodes = std::array::from_fn(|node| node);
    nodes.sort_by_key(|node| {
        homes.iter().position(|home| *home == stage.cluster.hosts[*node].id).unwrap_or(NODES)
    });
    (stage, nodes)
}

/// Adds one, and returns the sum. The item also shows who has written it.
async fn count(node: usize, client: usize) -> Result<u64, String> {
    let name = json!({ "S": format!("client {client}") });
    let update = json!({
        "TableName": TABLE,
        "Key": { "id": { "S": KEY } },
        "UpdateExpression": "ADD n :one SET writer = :me",
        "ExpressionAttributeValues": { ":one": { "N": "1" }, ":me": name },
        "ReturnValues": "ALL_NEW",
    });
    let (status, body) =
        post(&format!("n{}", node + 1), "UpdateItem", &update.to_string()).await.expect("an answer");
    if status != 200 {
        return Err(body.to_string());
    }
    assert_eq!(body["Attributes"]["writer"], name);
    Ok(body["Attributes"]["n"]["N"].as_str().and_then(|sum| sum.parse().ok()).expect("a number"))
}

/// Clients count through the `doors`, which are positions in [`Nodes`], before, during and after a fault.
fn sums_of(seed: u64, doors: [usize; 2], fault: fn(Nodes) -> Deed) -> Result<Vec<u64>, String> {
    let (mut stage, nodes) = stage_with_table(seed);
    let sums = Rc::new(RefCell::new(Vec::new()));
    let until_ms = stage.cluster.now_ms() + 1_100;
    stage.spawn((0..12).map(|client| {
        let sums = sums.clone();
        async move {
            while now_ms() < until_ms {
                let sum = count(nodes[doors[client % 2]], client).await;
                sums.borrow_mut().push(sum);
            }
        }
    }));
    stage.cluster.run_for(200);
    // The fault begins when a replica has a version of which the coordinator does not know yet that it is decided.
    let versions = |stage: &Stage| stage.service(nodes[0]).coordinator.metrics.cas_versions.get();
    let before = versions(&stage);
    while versions(&stage) == before {
        stage.cluster.step();
    }
    stage.cluster.step();
    Plan::new(seed, vec![(0, fault(nodes))]).act(&mut stage.cluster);
    stage.cluster.run_for(700);
    stage.cluster.heal();
    stage.join();
    let mut sums = sums.take();
    sums.push(stage.operator.run(&mut stage.cluster, count(nodes[doors[0]], 0)));
    sums.into_iter().collect()
}

fn count_through(doors: [usize; 2], fault: fn(Nodes) -> Deed) {
    for seed in seeds() {
        println!("QUORAL_SIM_SEEDS={seed}..{}", seed + 1);
        let mut sums = sums_of(seed, doors, fault).expect("no client gets an error");
        sums.sort_unstable();
        assert_eq!(sums, Vec::from_iter(1..=sums.len() as u64));
    }
}

fn crash(node: usize) -> Deed {
    Deed::Fail(node, HostFault::Crash { silent: false })
}

fn pause(node: usize) -> Deed {
    Deed::Begin(NetFault::Pause(node, links_of(node)))
}

fn links_of(node: usize) -> Vec<(usize, usize)> {
    (0..NODES).filter(|other| *other != node).map(|other| (node, other)).collect()
}

#[test]
fn the_coordinator_pauses() {
    apart!();
    count_through([2, 3], |[a, ..]| pause(a));
}

#[test]
fn the_coordinator_dies() {
    apart!();
    count_through([1, 3], |[a, ..]| crash(a));
}

#[test]
fn the_node_of_the_client_coordinates_and_is_cut_off_while_others_write() {
    apart!();
    count_through([0, 1], |[a, ..]| Deed::Begin(NetFault::Hold(links_of(a))));
}

#[test]
fn the_node_of_the_client_is_no_replica_and_is_cut_off_while_others_write() {
    apart!();
    count_through([3, 0], |[.., d]| Deed::Begin(NetFault::Hold(links_of(d))));
}

#[test]
fn a_get_and_touch_has_the_value_that_it_touched_although_that_was_replaced() {
    apart!();
    for seed in seeds() {
        let mut stage = Stage::new(setup(seed, 3, 3));
        let [a, b, _] = stage.homes(KEY).try_into().expect("three replicas");
        stage.ask(a, Request::new(KEY, Action::Put(1)));
        let client = stage.client.clone();
        let before = stage.service(a).coordinator.metrics.cas_versions.get();
        stage.spawn([async move {
            let touch = proto::TouchRequest {
                keyspace: KEYSPACE.into(),
                key: KEY.into(),
                ttl_ms: 60_000,
                ..Default::default()
            };
            let answer = client.call(b, async |mut kv| kv.get_and_touch(touch).await).await;
            let done = answer.expect("an answer").into_inner();
            let current = done.current.expect("a value");
            assert_eq!((&current.value[..], done.applied, done.number), (&b"1"[..], true, 0));
        }]);
        while stage.service(a).coordinator.metrics.cas_versions.get() == before {
            stage.cluster.step();
        }
        Plan::new(seed, vec![(0, Deed::Begin(NetFault::Hold(vec![(a, b)])))]).act(&mut stage.cluster);
        stage.ask(a, Request::new(KEY, Action::Put(2)));
        stage.join();
    }
}
