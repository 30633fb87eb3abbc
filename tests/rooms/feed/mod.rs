//! Properties of the pure parts of feeds and restores, with seeded random input. Also what the scripts and the model of the feed share.

mod cursor;
mod journal;
mod modes;
mod records;
pub mod sites;

use std::sync::Arc;

use quoral::feed::cursor::Subject;
use quoral::feed::entry::FeedKey;
use quoral::feed::topology::{Holders, Topology};
use quoral::ring::transition::assignment::{Assignment, Owner};
use quoral::ring::transition::owners_version::OwnersVersion;
use quoral::ring::transition::quorum::Quorum;
use quoral::ring::transition::replicas::{OwnerList, Replicas};
use quoral::types::ids::{ClusterId, KeyspaceId, MapVersion, NodeId, PartitionId};

pub const FEED: MapVersion = MapVersion(1);
pub const PARTITION: PartitionId = PartitionId(5);
pub const SUBJECT: Subject =
    Subject { cluster: ClusterId(9), founding: 8, keyspace: KeyspaceId(7), tag: 6, feed: Some(FEED) };

pub fn key(suffix: &str) -> FeedKey {
    FeedKey { partition: PARTITION, suffix: suffix.to_owned().into() }
}

/// It has one partition. The index of each owner is also its id.
pub fn topology(
    map: MapVersion,
    assignment: &Assignment,
    quorum: Quorum,
    members: impl IntoIterator<Item = NodeId>,
) -> Arc<Topology> {
    let id = |owner: &Owner| NodeId(owner.node.into());
    let list = |owners: &[Owner]| OwnerList { nodes: owners.iter().map(id).collect(), quorum };
    let version = OwnersVersion { epoch: assignment.epoch, last_added: assignment.last_added() };
    let replicas =
        Replicas { version, owners: list(&assignment.owners), second: assignment.second().map(list) };
    let since =
        assignment.owners.iter().chain(assignment.next()).map(|owner| (id(owner), owner.since)).collect();
    Arc::new(Topology {
        map,
        members: members.into_iter().collect(),
        partitions: [(PARTITION, Holders { replicas, since })].into(),
    })
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}
