//! What this node tells the others about disks: its own, and those of nodes that have asked it to join.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::node::host::setting::Setting;
use crate::node::store::Committer;
use crate::rebalance::speed::Speed;
use crate::ring::layout::ClusterMap;
use crate::ring::transition::room::TRANSFER_SPEED;
use crate::rpc::messages::disk::DiskReport;
use crate::storage::StorageError;
use crate::types::disk::DiskSpace;
use crate::types::ids::NodeId;
use crate::types::limits::TRANSFER_BYTES;
use crate::types::time::Mono;

/// The disk of this node. While it is too full, the node copies no partitions to itself.
pub struct OwnDisk {
    committer: Committer,
    /// Whether a copy waits because the disk is too full.
    waits_for_room: AtomicBool,
    /// How fast copies arrive on the disk.
    speed: Mutex<Speed>,
    /// The speed that the configuration allows, if it sets a limit.
    pub limit: Setting<Option<u64>>,
    /// The nodes that have asked this one to become members.
    newcomers: Mutex<BTreeMap<NodeId, DiskSpace>>,
}

impl OwnDisk {
    /// The disk that has the storage of `committer`. By the configuration, at most `limit` bytes are copied in a second.
    pub fn new(committer: Committer, limit: Option<u64>) -> OwnDisk {
        OwnDisk {
            committer,
            waits_for_room: AtomicBool::new(false),
            speed: Mutex::default(),
            limit: Setting::new(limit),
            newcomers: Mutex::default(),
        }
    }

    /// A transfer begins with a page.
    pub fn begin_page(&self, now: Mono) {
        self.speed.lock().begin(now);
    }

    /// A transfer has got a page of so many bytes, and has rested after it.
    pub fn end_page(&self, now: Mono, bytes: u64) {
        self.speed.lock().end(now, bytes);
    }

    /// Notes the disk of a node that has asked to become a member. Forgets the other nodes that are not staged in
    /// `map`, so the list stays short.
    pub fn note_newcomer(&self, map: &ClusterMap, node: NodeId, space: Option<DiskSpace>) {
        let mut newcomers = self.newcomers.lock();
        newcomers.retain(|node, _| map.plans.newcomers().any(|newcomer| newcomer.id == *node));
        newcomers.extend(space.map(|space| (node, space)));
    }

    /// Whether the disk is so full that the node should copy no partitions to itself, or that a page would not even fit.
    /// Asks the file system.
    pub fn is_crowded(&self) -> bool {
        let storage = self.committer.storage();
        let crowded = |space: DiskSpace| space.is_crowded(storage.disk_bytes());
        storage.disk_space().is_some_and(crowded)
            || storage.check_room(TRANSFER_BYTES as u64) == Err(StorageError::Full)
    }

    /// Notes whether a copy waits because the disk is too full, and logs when that changes.
    pub fn note_waiting(&self, waits: bool) {
        let did_wait = self.waits_for_room.swap(waits, Ordering::Relaxed);
        let percent = || self.committer.storage().disk_space().map_or(0, |space| space.used_percent());
        match (did_wait, waits) {
            (false, true) => tracing::warn!(
                percent = percent(),
                "the disk is too full: this node copies no more partitions to itself until there is room"
            ),
            (true, false) => tracing::info!("the disk has room again: this node goes on copying partitions"),
            _ => {}
        }
    }

    /// What other nodes get to know.
    pub fn report(&self) -> DiskReport {
        let speed = self.speed.lock().bytes_per_second();
        DiskReport {
            space: self.committer.storage().disk_space(),
            waits_for_room: self.waits_for_room.load(Ordering::Relaxed),
            is_full: self.committer.check_room(0).is_err(),
            speed: speed.or(self.limit.get().map(|limit| limit.min(TRANSFER_SPEED))),
            newcomers: self.newcomers.lock().clone(),
        }
    }
}
