//! What happens to disks and owners. The conditions are those of `src/ring/transition/mod.rs` and `src/replica/refill.rs`, where any
//! node may seem to be down.

use quoral::feed::entry::{Entry, Gap, Pointer};
use quoral::replica::journal::{self, Head};
use quoral::ring::transition::assignment::Assignment;
use quoral::types::ids::MapVersion;
use quoral::version::hlc::Stamp;

use super::checks::Loss;
use super::node::{Map, Node};
use super::setup::{Set, each, has};
use super::world::Cluster;
use crate::feed::{FEED, PARTITION};
use crate::model::shared::Shared;

impl Cluster {
    fn note_loss(&mut self, node: usize, gap: Gap, position: Stamp) {
        self.truth.edit().losses.push(Loss { journal: self.nodes[node].journal, gap, position });
    }

    pub fn crash(&mut self, node: usize) {
        self.left.crashes -= 1;
        let node = self.nodes[node].edit();
        if let Some(disk) = node.synced.take() {
            node.disk = disk;
        }
        node.page = None;
        node.head = journal::load(&*node.disk.rows).expect("readable").remove(&FEED).unwrap_or_default();
    }

    pub fn lose_disk(&mut self, node: usize) {
        self.left.lost_disks -= 1;
        self.note_loss(node, Gap::Gone, self.nodes[node].head.position);
        let empty = Node::empty(node, self.nodes[node].journal.incarnation.0 + 1, self.map.clone());
        self.nodes[node] = Shared::new(Node { is_refilled: has(self.map.holders(), node), ..empty });
    }

    pub fn trim(&mut self, at: usize) {
        self.left.gaps -= 1;
        self.sync(at);
        let node = self.nodes[at].edit();
        let (batch, tail) =
            journal::trim(&*node.disk.rows, FEED, Head::default(), node.head, Some(0)).expect("readable");
        for delete in batch.writes {
            node.disk.rows.edit().0.remove(delete.key());
        }
        self.note_loss(at, Gap::Trimmed, tail.position);
    }

    pub fn damage(&mut self, node: usize) {
        self.left.gaps -= 1;
        self.sync(node);
        self.nodes[node].edit().disk.rows.edit().0.values_mut().next_back().expect("a row").pop();
        self.note_loss(node, Gap::Damaged, self.nodes[node].head.position);
    }

    /// The other nodes from which this one may take records.
    pub fn peers(&self, node: usize) -> Set {
        let map = &*self.nodes[node].map;
        if !has(map.holders() & self.map.members, node) {
            return 0;
        }
        self.those(map.holders() ^ 1 << node, |peer| peer.map.agrees(map))
    }

    pub fn may_read_page(&self, from: usize, to: usize) -> bool {
        let node = &*self.nodes[to];
        !node.disk.is_filled
            && node.page.is_none()
            && !self.nodes[from].is_refilled
            && has(self.peers(to) & node.map.owners, from)
    }

    pub fn read_page(&mut self, from: usize, to: usize) {
        let pointer = Pointer {
            feed: FEED,
            journal: self.nodes[from].journal,
            position: self.nodes[from].head.position,
        };
        self.nodes[to].edit().page = Some((self.fetch(from), pointer));
    }

    /// A crash may keep the pointer without the record.
    pub fn store_page(&mut self, node: usize) {
        let (copy, pointer) = self.nodes[node].edit().page.take().expect("a page");
        self.nodes[node].edit().append(self.clock, Entry::Page(PARTITION, pointer));
        self.sync(node);
        self.merge(node, copy, false);
        self.nodes[node].edit().disk.is_filled = true;
    }

    pub fn skip_pages(&mut self, node: usize) {
        self.left.gaps -= 1;
        self.nodes[node].edit().append(self.clock, Entry::Gap(Gap::Refilled));
        self.nodes[node].edit().disk.is_filled = true;
        self.sync(node);
        self.note_loss(node, Gap::Refilled, self.nodes[node].head.position);
    }

    fn sources(&self, node: usize, set: Set) -> Set {
        let map = &*self.nodes[node].map;
        set & self.peers(node) & if self.nodes[node].is_refilled { map.serving() } else { map.owners }
    }

    pub fn may_compare(&self, at: usize, set: Set) -> bool {
        let node = &*self.nodes[at];
        let map = &*node.map;
        let asked = || self.sources(at, set) | 1 << at;
        let complete = || self.those(asked() & map.owners, Node::is_complete).count_ones() as usize;
        node.disk.is_filled
            && if node.is_refilled {
                map.serving() & !asked() == 0
            } else if map.assignment.is_joint() {
                has(map.next, at)
                    && node.complete_in < Some(map.epoch())
                    && (complete() >= self.setup.quorum.sources() || map.owners & !asked() == 0)
            } else {
                has(map.owners, at) && !node.is_complete() && complete() > 0
            }
    }

    pub fn compare(&mut self, at: usize, set: Set) {
        let newest = each(self.sources(at, set)).filter_map(|source| self.fetch(source)).max();
        self.merge_copy(at, newest);
        self.sync(at);
        let node = self.nodes[at].edit();
        node.complete_in = has(node.map.serving(), at).then(|| node.map.epoch());
        // No write counts on the lost disk any more, and a fence has ended all `cas` rounds.
        if std::mem::take(&mut node.is_refilled) {
            self.open.retain(|_| !self.setup.is_cas);
            self.open.iter_mut().for_each(|write| write.acks &= !(1 << at));
        }
    }

    pub fn learn(&mut self, at: usize, map: &Shared<Map>) {
        if self.nodes[at].map.version >= map.version {
            return;
        }
        let node = self.nodes[at].edit();
        let before = std::mem::replace(&mut node.map, map.clone());
        node.synced = None;
        node.page.take_if(|_| !before.agrees(map));
        node.complete_in.take_if(|_| !has(map.serving(), at));
        if before.assignment.since(at as u16) != map.assignment.since(at as u16) {
            // Only young versions are handed on.
            self.hints.extend(
                node.disk.copy.take().filter(|copy| copy.write > 0 && Some(*copy) > self.truth.purged),
            );
            node.disk.is_filled = false;
            node.complete_in = None;
            node.is_refilled = false;
        }
    }

    fn decide(
        &mut self,
        told: Set,
        members: Set,
        step: impl Fn(&Assignment, MapVersion) -> Option<Assignment>,
    ) {
        let version = MapVersion(self.map.version.0 + 1);
        let map = Map::new(
            version,
            step(&self.map.assignment, version).expect("the right phase"),
            members,
            self.setup.quorum,
        );
        each(told).for_each(|node| self.learn(node, &map));
        self.map = map;
    }

    pub fn commit(&mut self, next: Set) {
        self.left.changes -= 1;
        let nodes: Vec<u16> = each(next).map(|node| node as u16).collect();
        self.decide(next, self.map.members, |now, version| now.commit(&nodes, version));
    }

    pub fn may_advance(&self) -> bool {
        let map = &*self.map;
        if map.assignment.is_joint() {
            return self.those(map.next, |node| node.complete_in == Some(map.epoch())).count_ones()
                >= self.setup.quorum.w.into();
        }
        let added = map.next & !map.owners;
        added != 0 && added == self.those(added, |node| node.disk.is_filled && !node.is_refilled)
    }

    pub fn advance(&mut self, told: Set) {
        each(self.map.next).for_each(|node| self.sync(node));
        self.decide(told, self.map.members, |now, version| now.join(version).or(now.retire(version)));
    }

    pub fn retreat(&mut self, told: Set) {
        self.left.retreats -= 1;
        self.decide(told, self.map.members, |now, version| now.back(version).or(now.abort()));
    }

    pub fn leave(&mut self, node: usize) {
        self.left.gaps -= 1;
        self.note_loss(node, Gap::Gone, self.nodes[node].head.position);
        self.decide(1 << node, self.map.members ^ 1 << node, |now, _| Some(now.clone()));
    }
}
