//! Programs that use the deprecated names must compile, and get the same results as with the present names.

#![allow(deprecated, reason = "the deprecated names are what is tested")]

use quoral_client::proto;
use quoral_client::retry::{Decision, RetryPolicy, Standing, decide};
use quoral_client::route::{Health, Place, Seen, Table, pick};

/// The match has no catch-all arm, so it compiles only if the three names cover the enum.
fn describe(health: Health) -> &'static str {
    match health {
        Health::Well => "well",
        Health::Unwell => "unwell",
        Health::Dead => "dead",
    }
}

#[test]
fn old_names_of_health_work_as_values_and_as_patterns() {
    let all = [Health::Healthy, Health::Degraded, Health::Unreachable];
    assert_eq!(all.map(describe), ["well", "unwell", "dead"]);
    let dead = Seen { health: Health::Dead, ..Seen::default() };
    let unwell = Seen { health: Health::Unwell, tries: 1, ..Seen::default() };
    assert_eq!(pick(&[dead, unwell], 0), Some(1));
    assert!(matches!(Seen::default(), Seen { health: Health::Well, tries: 0, .. }));
}

#[test]
fn a_table_finds_the_homes_of_a_place() {
    let mut status = proto::StatusResponse::default();
    let mut layout = proto::LayoutResponse::default();
    for name in ["a", "b"] {
        status.nodes.push(proto::NodeStatus {
            node_id: name.into(),
            client_address: format!("{name}:7400"),
            state: "alive".into(),
            ..Default::default()
        });
        layout.partitions.push(proto::PartitionOwners { owners: vec![name.into()] });
    }
    let keyspace = proto::KeyspaceInfo { name: "default".into(), n: 1, ..Default::default() };
    let keyspaces = proto::ListKeyspacesResponse { keyspaces: vec![keyspace], ..Default::default() };
    let table: Table = Table::new(status, layout, keyspaces);
    // `routing.rs` has the positions of these keys, one in each half of the ring.
    assert_eq!(table.homes(Place { keyspace: "default", key: b"cart:42" }), ["b:7400"]);
    assert_eq!(table.homes(Place { keyspace: "default", key: "\u{1f6d2}".as_bytes() }), ["a:7400"]);
}

/// This only has to compile.
const _: fn(&RetryPolicy, &Standing, &quoral_client::Error) -> Decision = decide;
