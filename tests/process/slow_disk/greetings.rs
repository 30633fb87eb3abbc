//! Tests the handshake between two nodes while the disk of the answering node does not sync.

use quoral::node::peers::links::Contact;
use quoral::rpc::link::{self, LinkError};
use quoral::rpc::messages::hello::Hello;
use quoral::rpc::messages::maps::pull_map;
use quoral::types::ids::{MapVersion, Nonce};
use tokio::time::timeout;

use super::*;

#[tokio::test]
#[ignore = "CI runs it: ./check tests"]
async fn a_greeting_that_times_out_still_ends_the_link_to_the_replaced_disk() {
    let cluster = Cluster::made(2);
    let (nodes, disks) = start(&cluster, "").await;
    let (greeted, old) = (nodes[0].service(), nodes[1].service());
    let later = Incarnation(2);
    let successor = Hello {
        disk: DiskId(99),
        born: Some(later),
        incarnation: later,
        nonce: Nonce(99),
        ..old.standing.links.hello(greeted.coordinator.me)
    };
    let channel =
        link::channel(Env::system().network, &cluster.nodes[0].peer.to_string()).expect("an address");

    let stalled = disks[0].sync_gate.lock().await;
    let answer = timeout(PATIENCE, link::greet(channel.clone(), successor)).await;
    assert!(matches!(answer, Ok(Err(LinkError::Broken(_)))), "the greeting has no deadline");
    // The node reads a connection in order. So after this call it knows that the greeting was cancelled.
    pull_map(channel, MapVersion(0), PATIENCE).await.expect("a map");
    drop(stalled);

    let mut contacts = greeted.standing.links.contacts();
    let is_cut = contacts.wait_for(|contacts| contacts[&old.coordinator.me] != Contact::Accepted);
    assert!(timeout(PATIENCE, is_cut).await.is_ok(), "the replaced disk still counts in quorums");
}
