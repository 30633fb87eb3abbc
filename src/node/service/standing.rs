//! Finds out how well the replicas agree, and which problems the nodes have, for `status`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::antientropy::proofs::{ALONE, UNPROVED, add};
use crate::api::HintsView;
use crate::node::antientropy::schedule::Repairs;
use crate::node::cluster::backups::LastBackups;
use crate::node::cluster::maps::Maps;
use crate::node::cluster::site_marks::KnownMarks;
use crate::node::maintenance::scrub::damage;
use crate::node::peers::links::Links;
use crate::node::rebalance::own_disk::OwnDisk;
use crate::node::store::disks::Disks;
use crate::replica::sample::Sample;
use crate::ring::automatic::absence::Absences;
use crate::ring::layout::ClusterMap;
use crate::ring::preflist::{homes, with_same_homes};
use crate::ring::release::BUILD;
use crate::ring::served::{Gap, Gaps, Handicaps, Situation, Working};
use crate::rpc::messages::disk::{AskDisk, DiskReport};
use crate::rpc::messages::status::{AskStanding, Standing};
use crate::security::posture::{Posture, Report};
use crate::telemetry::history::NodeHistory;
use crate::telemetry::top::largest::Largest;
use crate::tombstone::due::DueTombstones;
use crate::types::ids::{KeyspaceId, NodeId, PartitionId};
use crate::types::sizes::{self, Holdings, KeyspaceSize};
use crate::types::time::{Mono, WallMs};

/// How long another node may take for an answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// Clients get the same sizes of keyspaces for this long, so that they can't make all nodes report all the time.
const SIZES_LAST: Duration = Duration::from_secs(10);

/// Reports the state of this node's data. The report is called its *standing*.
pub struct OwnStanding {
    /// Anti-entropy, which has the proofs that trees are equal.
    pub repairs: Arc<Repairs>,
    /// Whether the node votes, and how far the refill of a lost disk is.
    pub maps: Arc<Maps>,
    /// Whether the disk is full.
    pub disks: Arc<Disks>,
    /// How much space the disk has.
    pub disk: Arc<OwnDisk>,
    /// The tombstones that are due to be purged.
    pub due_tombstones: watch::Receiver<DueTombstones>,
    /// The other nodes.
    pub links: Arc<Links>,
    /// Whether one of the node's ports listens beyond loopback.
    pub is_beyond_loopback: bool,
    /// How old the backups are.
    pub backups: LastBackups,
    /// The marks that mirrors have confirmed.
    pub sites: Arc<KnownMarks>,
    /// The requests of the last hour.
    pub history: NodeHistory,
    /// What this node has of each keyspace.
    pub holdings: watch::Receiver<Holdings>,
    pub largest: watch::Receiver<Largest>,
    /// Its samples of the tables that have secondary indexes.
    pub samples: watch::Receiver<BTreeMap<KeyspaceId, Sample>>,
    /// The sizes that were last gathered for a client, and until when they are used.
    pub gathered_sizes: Mutex<(Mono, BTreeMap<KeyspaceId, KeyspaceSize>)>,
    /// It stays empty unless the node watches for dead nodes.
    pub absences: Mutex<Absences>,
}

/// The standing of the whole cluster.
pub struct ClusterStanding {
    /// For each partition, when all its replicas were last proved equal.
    pub proved: Vec<WallMs>,
    /// The standing of each node that has answered.
    pub nodes: BTreeMap<NodeId, Standing>,
}

impl ClusterStanding {
    /// How each member protects its ports.
    pub fn postures<'a>(&'a self, map: &'a ClusterMap) -> Vec<Report<'a>> {
        let posture = |id| self.nodes.get(&id)?.security.as_ref();
        map.layout.members.iter().map(|member| (&*member.name, posture(member.id))).collect()
    }

    /// The estimated size of each keyspace. A node that is refilled lacks rows, so it does not count.
    pub fn sizes(&self, map: &ClusterMap) -> BTreeMap<KeyspaceId, KeyspaceSize> {
        let complete = self.nodes.values().filter(|standing| standing.refill.is_none());
        sizes::of_cluster(complete.map(|standing| &standing.holdings), map.partitions.count())
    }

    /// The partitions in which each node refuses reads of some keys.
    pub fn damaged(&self, map: &ClusterMap) -> BTreeMap<NodeId, Gaps> {
        let damaged = |standing: &Standing| match &standing.damage {
            // The engine does not know which keys it can't read.
            Some(damage) if damage.unreadable => nothing_readable(map),
            _ => standing.damaged.clone(),
        };
        self.nodes.iter().map(|(node, standing)| (*node, damaged(standing))).collect()
    }

    /// The members that other nodes reach, and that could not be asked because `asker` has no link to them.
    pub fn out_of_reach(&self, asker: NodeId) -> Vec<NodeId> {
        let linked: BTreeSet<NodeId> =
            self.nodes.values().flat_map(|standing| standing.linked.clone()).collect();
        let is_cut = |far: &NodeId| self.nodes.get(&asker).is_some_and(|own| !own.linked.contains(far));
        linked.into_iter().filter(|far| !self.nodes.contains_key(far) && is_cut(far)).collect()
    }

    /// A link whose hints don't arrive counts as cut, because it would not carry such writes either.
    pub fn situation(&self, mut working: Working, asker: NodeId, hints: &HintsView) -> Situation {
        working.extend(self.out_of_reach(asker).into_iter().map(|node| (node, Handicaps::default())));
        let mut cuts: BTreeSet<_> = stalled(hints).filter(|(_, far)| working.contains_key(far)).collect();
        for (near, standing) in &self.nodes {
            // A node that names neither kind of link has not tried any yet, so none counts as cut.
            let names_links = !standing.linked.is_empty() || !standing.unreached.is_empty();
            let has_answered = |far: &NodeId| *near == asker && self.nodes.contains_key(far);
            let lacks = |far: &&NodeId| *far != near && !standing.linked.contains(far) && !has_answered(far);
            if names_links {
                cuts.extend(working.keys().filter(lacks).map(|far| (*near, *far)));
            }
        }
        Situation { working, cuts }
    }

    /// One line for each node that can't connect to others which run, or can't deliver its hints to them. Requests through it can
    /// fail, although all nodes are ready.
    pub fn link_notes(&self, map: &ClusterMap, hints: &HintsView) -> Vec<String> {
        let note = |(node, standing): (&NodeId, &Standing)| {
            let running = standing.unreached.iter().filter(|other| self.nodes.contains_key(other));
            let names: Vec<String> = running.map(|other| map.name_of(*other)).collect();
            let name = map.name_of(*node);
            (!names.is_empty()).then(|| format!("{name} has no link to {}: see its log", names.join(", ")))
        };
        let stall = |(near, far): (NodeId, NodeId)| {
            let (near, far) = (map.name_of(near), map.name_of(far));
            format!(
                "the link from {near} to {far} breaks whenever it carries hints: check the MTU of the network"
            )
        };
        let stalls = stalled(hints).filter(|(_, far)| self.nodes.contains_key(far)).map(stall);
        self.nodes.iter().filter_map(note).chain(stalls).collect()
    }

    /// What the nodes that have answered can't do. A node that is not admitted yet does not answer.
    pub fn working(&self, map: &ClusterMap) -> Working {
        let handicaps = |standing: &Standing| Handicaps {
            is_disk_full: standing.is_disk_full,
            is_refilled: standing.refill.is_some(),
            abstains: standing.abstains,
            gaps: match (&standing.gaps, &standing.refill) {
                (Some(gaps), _) => gaps.clone(),
                (None, Some(_)) => nothing_readable(map),
                (None, None) => Gaps::new(),
            },
        };
        self.nodes.iter().map(|(node, standing)| (*node, handicaps(standing))).collect()
    }
}

/// The holder and the target of all hints that don't arrive.
fn stalled(hints: &HintsView) -> impl Iterator<Item = (NodeId, NodeId)> {
    hints.logs.iter().filter(|log| log.kept.is_stalled).map(|log| (log.holder, log.kept.target))
}

/// The worst that can be true of a node that lacks data, and does not say in which partitions.
fn nothing_readable(map: &ClusterMap) -> Gaps {
    let gap = Arc::new(Gap { unreadable: map.partitions.all().collect(), ..Gap::default() });
    map.keyspaces.iter().map(|keyspace| (keyspace.id, gap.clone())).collect()
}

impl OwnStanding {
    /// The standing of this node.
    pub fn report(&self, map: &ClusterMap) -> Standing {
        let parts = &self.repairs.parts;
        let mut gaps = self.maps.refill.gaps(map, parts.trees.me);
        parts.trees.committer.with_copies(|copies| copies.add_gaps(&mut gaps));
        let mut damaged = Gaps::new();
        for tree in parts.trees.committer.damaged_trees() {
            Arc::make_mut(damaged.entry(tree.keyspace).or_default()).unreadable.insert(tree.partition);
        }
        let is_linked = |node: &NodeId| self.links.up(*node).is_some_and(|link| !link.is_silent());
        let posture = self.maps.env.tls.as_ref().map(|tls| tls.posture()).unwrap_or_default();
        let now = parts.trees.clock.mono();
        Standing {
            security: Some(Posture { is_beyond_loopback: self.is_beyond_loopback, ..posture }),
            linked: map.layout.members.iter().map(|member| member.id).filter(is_linked).collect(),
            unreached: self.links.unreached(),
            gaps: Some(gaps),
            damaged,
            abstains: !self.maps.votes(),
            proved: self.repairs.proofs(map),
            refill: self.maps.refill.view(map, parts.trees.me),
            damage: Some(damage(&parts.trees.committer, &parts.metrics)),
            tombstones: Some(self.due_tombstones.borrow().clone()),
            is_disk_full: self.disks.is_full(),
            finished: Some(parts.metrics.finished.counts()),
            failed_reads: parts.metrics.failed_reads.recent(now),
            failed_writes: parts.metrics.failed_writes.recent(now),
            trends: Some(parts.metrics.trends.get()),
            holdings: self.holdings.borrow().clone(),
            testimony: self.absences.lock().testimony(),
            engine: self.maps.env.engine.map(|engine| engine.to_string()).unwrap_or_default(),
            build: BUILD.to_owned(),
            history_lags: parts.metrics.history.lags(),
        }
    }

    /// Asks all nodes for their standing. If a node does not answer, its trees count as not proved equal.
    pub async fn of_cluster(&self, map: &ClusterMap) -> ClusterStanding {
        let me = self.repairs.parts.trees.me;
        let others = map.layout.members.iter().map(|member| member.id).filter(|id| *id != me);
        // All nodes are asked before the first answer is awaited.
        let asked: Vec<_> =
            others.map(|node| (node, self.links.ask(node, AskStanding, ANSWER_WITHIN))).collect();
        let own = self.report(map);
        let mut all = ClusterStanding { proved: own.proved.clone(), nodes: [(me, own)].into() };
        for (node, answer) in asked {
            let answer = answer.await.ok().filter(|standing| standing.proved.len() == all.proved.len());
            let proved = match &answer {
                Some(standing) => standing.proved.clone(),
                None => unproved(map, node),
            };
            all.proved.iter_mut().zip(proved).for_each(|(oldest, one)| add(oldest, one));
            all.nodes.extend(answer.map(|standing| (node, standing)));
        }
        all
    }

    /// The estimated size of a keyspace, for clients. The other nodes are asked only if this one lacks some of its rows.
    pub async fn size_of(&self, keyspace: KeyspaceId) -> KeyspaceSize {
        let map = self.maps.current();
        let trees = &self.repairs.parts.trees;
        let Some(own) = self.holdings.borrow().get(&keyspace).copied() else {
            return KeyspaceSize::default();
        };
        if own.partitions == map.partitions.count() && self.maps.refill.view(&map, trees.me).is_none() {
            return own.size;
        }
        let now = trees.clock.mono();
        if self.gathered_sizes.lock().0 <= now {
            // Calls that come meanwhile get the old sizes.
            self.gathered_sizes.lock().0 = now + SIZES_LAST;
            let sizes = self.of_cluster(&map).await.sizes(&map);
            self.gathered_sizes.lock().1 = sizes;
        }
        self.gathered_sizes.lock().1.get(&keyspace).copied().unwrap_or_default()
    }

    /// Asks all members how much space their disks have. A node that does not answer is left out.
    pub async fn disks_of_cluster(&self, map: &ClusterMap) -> BTreeMap<NodeId, DiskReport> {
        let me = self.repairs.parts.trees.me;
        let others = map.layout.members.iter().map(|member| member.id).filter(|id| *id != me);
        let asked: Vec<_> = others.map(|node| (node, self.links.ask(node, AskDisk, ANSWER_WITHIN))).collect();
        let mut reports = BTreeMap::from([(me, self.disk.report())]);
        for (node, answer) in asked {
            reports.extend(answer.await.ok().map(|report| (node, report)));
        }
        reports
    }
}

/// The proofs of a node that does not answer. All trees for which it must find a proof count as not proved.
fn unproved(map: &ClusterMap, node: NodeId) -> Vec<WallMs> {
    let groups = with_same_homes(map);
    let must_prove = |partition: PartitionId| {
        groups.iter().any(|group| {
            let homes = homes(map, group[0], partition);
            homes.contains(&node) && homes.iter().any(|home| *home > node)
        })
    };
    map.partitions.all().map(|partition| if must_prove(partition) { UNPROVED } else { ALONE }).collect()
}
