//! One node with its copy of the key and its journal, and one cluster map.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use quoral::feed::entry::{Entry, JournalId, Pointer};
use quoral::feed::topology::Topology;
use quoral::replica::journal::Head;
use quoral::ring::transition::assignment::{Assignment, Owner};
use quoral::ring::transition::quorum::Quorum;
use quoral::storage::{Batch, Storage, StorageError, Visit, Write};
use quoral::types::ids::{Incarnation, MapVersion, NodeId};
use quoral::version::hlc::Stamp;

use super::setup::{Set, each};
use super::version::Version;
use crate::feed::{FEED, topology};
use crate::model::shared::Shared;

/// The journal's rows of one node. The model copies and hashes each state, which the real storages don't allow.
#[derive(Clone, Hash, Default)]
pub struct Rows(pub BTreeMap<Vec<u8>, Vec<u8>>);

impl Storage for Rows {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        Ok(self.0.get(key).cloned())
    }
    fn scan(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let mut rows = self.0.range::<[u8], _>((from, to));
        while let Some((key, value)) = if reverse { rows.next_back() } else { rows.next() } {
            if !visit(key, value) {
                break;
            }
        }
        Ok(())
    }
    fn write(&self, _: &Batch) -> Result<(), StorageError> {
        unreachable!("the journal returns its writes")
    }
    fn sync(&self) -> Result<(), StorageError> {
        Ok(())
    }
    fn disk_bytes(&self) -> u64 {
        0
    }
}

#[derive(Clone, Hash, Default)]
pub struct Disk {
    pub copy: Option<Version>,
    pub is_vote: bool,
    /// Whether the node needs no page of a transfer.
    pub is_filled: bool,
    pub rows: Shared<Rows>,
}

#[derive(Clone, Hash)]
pub struct Node {
    pub journal: JournalId,
    pub head: Head,
    pub disk: Disk,
    /// What a crash would leave, if some writes are not synced.
    pub synced: Option<Disk>,
    pub map: Shared<Map>,
    /// The last epoch in which the copy had all acknowledged writes.
    pub complete_in: Option<MapVersion>,
    pub is_refilled: bool,
    pub promised: u64,
    /// The page of a transfer that is on its way to this node.
    pub page: Option<(Option<Version>, Pointer)>,
}

impl Node {
    pub fn empty(node: usize, incarnation: u64, map: Shared<Map>) -> Node {
        let journal = JournalId { node: NodeId(node as u64), incarnation: Incarnation(incarnation) };
        Node {
            journal,
            head: Head::default(),
            disk: Disk::default(),
            synced: None,
            map,
            complete_in: None,
            is_refilled: false,
            promised: 0,
            page: None,
        }
    }

    pub fn append(&mut self, now: Stamp, entry: Entry) {
        let (row, head) = self.head.append(FEED, now, self.map.version, entry);
        let Write::Put(key, value) = row else { unreachable!("a row is put") };
        self.disk.rows.edit().0.insert(key, value.to_vec());
        self.head = head;
    }

    pub fn is_complete(&self) -> bool {
        self.complete_in >= Some(self.map.assignment.taken_over)
    }
}

#[derive(Clone, Hash)]
pub struct Map {
    pub version: MapVersion,
    pub assignment: Assignment,
    pub members: Set,
    pub owners: Set,
    pub next: Set,
    /// The second list of a joint phase. In other phases it is equal to the first.
    pub second: Set,
    pub topology: Arc<Topology>,
}

impl Map {
    pub fn new(version: MapVersion, assignment: Assignment, members: Set, quorum: Quorum) -> Shared<Map> {
        let set = |list: &[Owner]| list.iter().map(|owner| 1 << owner.node).sum::<Set>();
        Shared::new(Map {
            version,
            members,
            owners: set(&assignment.owners),
            next: set(assignment.next()),
            second: set(assignment.second().unwrap_or(&assignment.owners)),
            topology: topology(version, &assignment, quorum, each(members).map(|node| NodeId(node as u64))),
            assignment,
        })
    }

    pub fn epoch(&self) -> MapVersion {
        self.assignment.epoch
    }

    pub fn serving(&self) -> Set {
        self.owners | self.second
    }

    pub fn holders(&self) -> Set {
        self.owners | self.next
    }

    pub fn is_quorum(&self, set: Set, needed: u8) -> bool {
        (set & self.owners).count_ones().min((set & self.second).count_ones()) >= needed.into()
    }

    /// Whether two nodes with these maps may exchange records.
    pub fn agrees(&self, other: &Map) -> bool {
        self.version == other.version
            || (self.epoch() == other.epoch()
                && self.assignment.last_added() == other.assignment.last_added())
    }
}
