//! What changes the copies of the key: writes of clients, gets, hints, repairs and purges.

use quoral::canary::{self, Canary};
use quoral::feed::entry::Entry;

use super::node::Map;
use super::setup::{DriverBug, Set, each, has};
use super::version::{Kind, Version};
use super::world::Cluster;
use crate::feed::key;
use crate::model::shared::Shared;

/// A write that is not acknowledged. One that stays so has failed.
#[derive(Clone, Hash)]
pub struct OpenWrite {
    version: Version,
    map: Shared<Map>,
    pub acks: Set,
}

impl Cluster {
    /// A node syncs before it tells anything of its disk.
    pub fn sync(&mut self, node: usize) {
        if self.nodes[node].synced.is_some() {
            self.nodes[node].edit().synced = None;
        }
    }

    pub fn fetch(&mut self, node: usize) -> Option<Version> {
        self.sync(node);
        self.nodes[node].disk.copy
    }

    /// A crash can undo this until the next sync.
    pub fn merge(&mut self, node: usize, copy: Option<Version>, is_listed: bool) {
        let Some(version) = copy.filter(|_| copy > self.nodes[node].disk.copy) else { return };
        let node = self.nodes[node].edit();
        if self.left.crashes > 0 && node.synced.is_none() {
            node.synced = Some(node.disk.clone());
        }
        node.disk.copy = copy;
        node.disk.is_vote = false;
        if is_listed {
            node.append(self.clock, Entry::Changed(key("k"), version.digest()));
        }
    }

    /// The real place of this canary is the commit thread, which the model does not run.
    pub fn merge_copy(&mut self, node: usize, copy: Option<Version>) {
        self.merge(node, copy, !canary::is_on(Canary::RepairUnlisted));
    }

    pub fn accept(&mut self, node: usize, version: Version) {
        self.merge(node, Some(version), true);
        self.sync(node);
        if self.setup.is_cas {
            self.nodes[node].edit().disk.is_vote = true;
        }
    }

    fn next_number(&mut self, promisers: Set) -> u64 {
        self.truth.edit().numbers += 1;
        each(promisers).for_each(|node| self.nodes[node].edit().promised = self.truth.numbers);
        self.truth.numbers
    }

    pub fn begin_write(&mut self, promisers: Set) {
        let kind = self.setup.writes[self.truth.writes as usize];
        self.truth.edit().writes += 1;
        let epoch = self.setup.is_cas.then(|| self.map.epoch());
        let version = Version { epoch, number: self.next_number(promisers), write: self.truth.writes, kind };
        self.open.push(OpenWrite { version, map: self.map.clone(), acks: 0 });
    }

    pub fn may_store(&self, write: &OpenWrite, at: usize) -> bool {
        let node = &*self.nodes[at];
        let is_asked = node.map.epoch() == write.map.epoch() && has(write.map.serving() & !write.acks, at);
        if self.setup.is_cas {
            return is_asked
                && !node.is_refilled
                && node.promised <= write.version.number
                && node.disk.copy <= Some(write.version);
        }
        is_asked || (node.map.epoch() > write.map.epoch() && has(node.map.serving(), at))
    }

    /// A put that meets a newer epoch counts its acknowledgements anew.
    pub fn store(&mut self, at: usize, node: usize) {
        let version = self.open[at].version;
        self.accept(node, version);
        let write = &mut self.open[at];
        if self.nodes[node].map.epoch() > write.map.epoch() {
            *write = OpenWrite { version, map: self.nodes[node].map.clone(), acks: 0 };
        }
        write.acks |= 1 << node;
        if write.map.is_quorum(write.acks, self.setup.quorum.w) {
            self.open.remove(at);
            self.acknowledge(version);
        }
    }

    pub fn end_sloppily(&mut self) {
        self.left.sloppy_writes -= 1;
        self.hints.push(self.open.remove(0).version);
    }

    pub fn deliver_hint(&mut self, node: usize) {
        let hint = self.hints.pop();
        self.merge_copy(node, hint);
        self.sync(node);
    }

    pub fn repair(&mut self, from: usize, to: usize) {
        self.left.repairs -= 1;
        let copy = self.fetch(from);
        self.merge_copy(to, copy);
    }

    /// Whether a get of these nodes could return their copy without writing.
    pub fn is_settled(&self, map: &Map, set: Set) -> bool {
        let copy = self.nodes[set.trailing_zeros() as usize].disk.copy;
        let is_decided = |version: Version| {
            version.epoch == Some(map.epoch())
                && !self.has_expired(version)
                && (self.those(set, |node| node.disk.is_vote) == set
                    || self.setup.bug == Some(DriverBug::CopiesDecide))
        };
        self.those(set, |node| node.disk.copy == copy) == set
            && (!self.setup.is_cas || copy.is_none_or(is_decided))
    }

    pub fn get(&mut self, map: &Map, set: Set) -> Option<Version> {
        let mut newest = each(set).filter_map(|node| self.fetch(node)).max()?;
        if self.is_settled(map, set) {
            return Some(newest);
        }
        if self.setup.is_cas {
            let kind = if self.has_expired(newest) { Kind::Delete } else { newest.kind };
            newest = Version { epoch: Some(map.epoch()), number: self.next_number(set), kind, ..newest };
            self.truth.edit().decided.push(newest);
        }
        each(set).for_each(|node| self.accept(node, newest));
        Some(newest)
    }

    /// The rest before a purge outlasts each page and each lookup.
    pub fn may_purge(&self) -> bool {
        let holders = self.map.holders();
        let Some(dead) = self.nodes[holders.trailing_zeros() as usize].disk.copy else { return false };
        self.value_of(Some(dead)).is_none()
            && (!self.setup.is_cas || self.truth.decided.contains(&dead))
            && !self.map.assignment.is_joint()
            && self.stream.as_ref().is_none_or(|stream| !stream.holds_records())
            && holders
                == self.those(holders, |node| {
                    node.disk.copy == Some(dead)
                        && node.map.agrees(&self.map)
                        && !node.is_refilled
                        && node.page.is_none()
                })
    }

    pub fn purge(&mut self, set: Set) {
        self.left.purges -= 1;
        for node in each(self.map.holders()) {
            self.truth.edit().purged = self.fetch(node);
            if has(set, node) {
                self.nodes[node].edit().disk.copy = None;
            }
        }
        if self.truth.was_told_nothing {
            self.truth.edit().shown = self.truth.purged;
        }
        self.open.retain(|write| Some(write.version) > self.truth.purged);
        self.hints.retain(|hint| Some(*hint) > self.truth.purged);
    }
}
