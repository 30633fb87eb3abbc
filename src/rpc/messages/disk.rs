//! The peer request that asks how much space a node's disk has. Operators need the answer when the nodes of a cluster
//! change, and coordinators after the node has refused a value.

use std::collections::BTreeMap;

use super::peer_request::{PeerRequest, on_keyspace};
use crate::proto::{self, answer, operation};
use crate::types::disk::DiskSpace;
use crate::types::ids::{KeyspaceId, NodeId};

/// Asks how much space the disk of a node has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AskDisk;

/// The answer to [`AskDisk`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DiskReport {
    /// The space on the node's own disk; `None` if it is not known.
    pub space: Option<DiskSpace>,
    /// Whether the node copies no partitions to itself now, because its disk is too full.
    pub waits_for_room: bool,
    /// Whether the node refuses all values.
    pub is_full: bool,
    /// How many bytes the node copies in a second, if it knows that.
    pub speed: Option<u64>,
    /// The disks of the nodes that have asked this one to become members.
    pub newcomers: BTreeMap<NodeId, DiskSpace>,
}

/// Decodes the space on a disk; `None` if it is not known.
pub(super) fn space_of(size: u64, free: u64) -> Option<DiskSpace> {
    (size > 0).then_some(DiskSpace { size, free })
}

impl PeerRequest for AskDisk {
    type Answer = DiskReport;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        on_keyspace(KeyspaceId(0), operation::Kind::Disk(true))
    }

    fn write_answer((): (), answer: DiskReport) -> answer::Kind {
        let newcomer = |(node, space): (&NodeId, &DiskSpace)| proto::NewcomerDisk {
            node_id: node.to_string(),
            size: space.size,
            free: space.free,
        };
        answer::Kind::Disk(proto::DiskReport {
            size: answer.space.map_or(0, |space| space.size),
            free: answer.space.map_or(0, |space| space.free),
            waits_for_room: answer.waits_for_room,
            full: answer.is_full,
            bytes_per_second: answer.speed.unwrap_or(0),
            newcomers: answer.newcomers.iter().map(newcomer).collect(),
        })
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<DiskReport> {
        let answer::Kind::Disk(told) = answer else { return None };
        let newcomer =
            |of: &proto::NewcomerDisk| Some((of.node_id.parse().ok()?, space_of(of.size, of.free)?));
        Some(DiskReport {
            space: space_of(told.size, told.free),
            waits_for_room: told.waits_for_room,
            is_full: told.full,
            speed: (told.bytes_per_second > 0).then_some(told.bytes_per_second),
            newcomers: told.newcomers.iter().filter_map(newcomer).collect(),
        })
    }
}
