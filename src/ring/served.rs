//! In how many partitions clients can read and write, judged by what each node says that it can do.
//!
//! A get needs `r` owners of each list that is in use, and a put needs `w` of them. An owner does not count in the
//! partitions that it refuses. In a keyspace with sloppy quorums other nodes can take the place of owners. A write is
//! coordinated by an owner, so it succeeds only if an owner reaches enough of the others.
//!
//! [`Group::outcome`] is the one place that decides this. `losses.rs` asks it what a further loss would do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::layout::{ClusterMap, Member};
use super::transition::assignment::Owner;
use super::transition::quorum::Quorum;
use super::transition::tables::Table;
use crate::types::ids::{KeyspaceId, NodeId, PartitionId};
use crate::types::policy::{Conflicts, Keyspace, is_kept_name};

/// What clients of one keyspace can't do, if they use its own `r` and `w`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Served {
    /// The name of the keyspace.
    pub keyspace: String,
    /// The number of partitions whose keys can't be read.
    pub unreadable: u32,
    /// The number of partitions whose keys can't be written.
    pub unwritable: u32,
    /// The number of further partitions that have too few replicas without damaged data.
    pub damaged: u32,
}

/// The partitions of one keyspace that a node owns, but in which it refuses requests. It has lost its disk, or has missed a
/// change of the owners.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Gap {
    /// The node lacks records of these.
    pub unreadable: BTreeSet<PartitionId>,
    /// A part of `unreadable`.
    pub unwritable: BTreeSet<PartitionId>,
}

/// The gaps of one node. A keyspace without a gap is left out. Most keyspaces have equal gaps, so they can share one.
pub type Gaps = BTreeMap<KeyspaceId, Arc<Gap>>;

/// What a node that takes requests can't do. The default is a node that can do everything.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Handicaps {
    /// It stores no puts then.
    pub is_disk_full: bool,
    /// It has lost its disk, and gets its records back.
    pub is_refilled: bool,
    /// It has lost its disk, and does not vote on the next cluster map.
    pub abstains: bool,
    /// Where it refuses requests.
    pub gaps: Gaps,
}

/// The members that answer and take requests. All others are *away*.
pub type Working = BTreeMap<NodeId, Handicaps>;

/// All that decides which requests succeed, beside the cluster map.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Situation {
    pub working: Working,
    /// The first node of each pair has no usable link to the second.
    pub cuts: BTreeSet<(NodeId, NodeId)>,
}

impl Situation {
    /// All links work.
    pub fn of(working: Working) -> Situation {
        Situation { working, cuts: BTreeSet::new() }
    }

    /// The situation for the keys whose records are damaged, if each node has such keys in its `damaged` partitions. Nodes don't
    /// tell which keys these are, so two replicas with different damage count like two with the same.
    #[must_use]
    pub fn with_damage(mut self, damaged: &BTreeMap<NodeId, Gaps>) -> Situation {
        for (node, handicaps) in &mut self.working {
            for (keyspace, gap) in damaged.get(node).into_iter().flatten() {
                let own = Arc::make_mut(handicaps.gaps.entry(*keyspace).or_default());
                own.unreadable.extend(&gap.unreadable);
            }
        }
        self
    }
}

impl Handicaps {
    /// The partitions in which the node refuses reads of at least one of the keyspaces that `is_wanted` accepts.
    pub fn unreadable(&self, is_wanted: impl Fn(&KeyspaceId) -> bool) -> BTreeSet<PartitionId> {
        let gaps: BTreeSet<&Arc<Gap>> =
            self.gaps.iter().filter(|(keyspace, _)| is_wanted(keyspace)).map(|(_, gap)| gap).collect();
        gaps.into_iter().flat_map(|gap| &gap.unreadable).copied().collect()
    }
}

/// What a member can do in one keyspace.
#[derive(Clone, Copy)]
struct Replica<'a> {
    is_up: bool,
    has_room: bool,
    gap: Option<&'a Gap>,
}

impl Replica<'_> {
    fn reads(self, partition: PartitionId) -> bool {
        self.is_up && !self.gap.is_some_and(|gap| gap.unreadable.contains(&partition))
    }

    fn writes(self, partition: PartitionId) -> bool {
        self.has_room && !self.gap.is_some_and(|gap| gap.unwritable.contains(&partition))
    }
}

/// Which requests for a partition succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Outcome {
    pub reads: bool,
    pub writes: bool,
}

/// Keyspaces whose requests succeed and fail together. A table may have a thousand keyspaces, but few such groups.
pub(super) struct Group<'a> {
    map: &'a ClusterMap,
    table: &'a Table,
    cuts: &'a BTreeSet<(NodeId, NodeId)>,
    /// In the order of the members.
    replicas: Vec<Replica<'a>>,
    pub keyspaces: Vec<&'a Keyspace>,
}

impl<'a> Group<'a> {
    pub fn all(map: &'a ClusterMap, tables: &'a [Table], situation: &'a Situation) -> Vec<Group<'a>> {
        let with_gaps = Vec::from_iter(situation.working.values().filter(|of| !of.gaps.is_empty()));
        let mut groups = BTreeMap::new();
        for (number, table) in tables.iter().enumerate() {
            for keyspace in table.keyspaces.keys().filter_map(|id| map.keyspace_by_id(*id)) {
                let replica = |member: &Member| {
                    let handicaps = situation.working.get(&member.id);
                    Replica {
                        is_up: handicaps.is_some(),
                        has_room: handicaps.is_some_and(|of| !of.is_disk_full),
                        gap: handicaps.and_then(|of| of.gaps.get(&keyspace.id)).map(|gap| &**gap),
                    }
                };
                let gaps = Vec::from_iter(with_gaps.iter().map(|of| of.gaps.get(&keyspace.id)));
                let next = map.plans.change.as_ref().and_then(|change| change.quorums.get(&keyspace.id));
                let rules =
                    (keyspace.r, keyspace.w, next, keyspace.sloppy, keyspace.conflicts == Conflicts::Cas);
                let group = groups.entry((number, rules, gaps)).or_insert_with(|| {
                    let replicas = map.layout.members.iter().map(replica).collect();
                    Group { map, table, cuts: &situation.cuts, replicas, keyspaces: Vec::new() }
                });
                group.keyspaces.push(keyspace);
            }
        }
        groups.into_values().collect()
    }

    /// The lists of owners that the requests for a partition need.
    fn lists(&self, partition: PartitionId) -> impl Iterator<Item = &'a [Owner]> + use<'a> {
        let assignment = &self.table.partitions[usize::from(partition.0)];
        std::iter::once(&assignment.owners[..]).chain(assignment.second())
    }

    fn node(&self, at: usize) -> (&'a Member, Replica<'a>) {
        (&self.map.layout.members[at], self.replicas[at])
    }

    pub fn homes(&self, partition: PartitionId) -> impl Iterator<Item = &'a Member> + use<'a> {
        let members = &self.map.layout.members;
        self.lists(partition).flatten().map(|owner| &members[usize::from(owner.node)])
    }

    /// Judges the requests that come through the node `from`, while the members that `is_lost` accepts are away too. Without
    /// `from`, they come through a node that is no owner and has all its links.
    pub fn outcome(
        &self,
        partition: PartitionId,
        from: Option<NodeId>,
        is_lost: impl Fn(&Member) -> bool,
    ) -> Outcome {
        let keyspace = self.keyspaces[0];
        let reaches = |near: Option<NodeId>, far: &Member| {
            !is_lost(far) && near.is_none_or(|near| !self.cuts.contains(&(near, far.id)))
        };
        let has_quorum = |near, needed: fn(Quorum) -> u8, can: fn(Replica<'a>, PartitionId) -> bool| {
            let counts = |at: &usize| {
                let (member, replica) = self.node(*at);
                can(replica, partition) && reaches(near, member)
            };
            self.lists(partition).all(|owners| {
                let needed = usize::from(needed(self.map.quorum(keyspace, owners.len())));
                let found = match keyspace.sloppy {
                    true => (0..self.replicas.len()).filter(counts).take(needed).count(),
                    false => owners.iter().map(|owner| usize::from(owner.node)).filter(counts).count(),
                };
                found >= needed
            })
        };
        let is_cas = keyspace.conflicts == Conflicts::Cas;
        // Each write of a `cas` key reads it first.
        let can_write = |near| {
            has_quorum(near, |quorum| quorum.w, Replica::writes)
                && (!is_cas || has_quorum(near, |quorum| quorum.w, Replica::reads))
        };
        let owners = self.lists(partition).flatten().map(|owner| self.node(owner.node.into()));
        let mut coordinators =
            owners.filter(|(member, replica)| replica.writes(partition) && reaches(from, member)).peekable();
        // An owner coordinates a write itself, unless it is one of a `cas` key.
        let is_local = !is_cas && self.homes(partition).any(|home| Some(home.id) == from);
        let writes = match is_local || coordinators.peek().is_none() {
            true => can_write(from),
            false => coordinators.any(|(member, _)| can_write(Some(member.id))),
        };
        Outcome { reads: has_quorum(from, |quorum| quorum.r, Replica::reads), writes }
    }
}

impl ClusterMap {
    /// What clients can't do: the same as [`ClusterMap::served`], and what is lacking because of damage (see
    /// [`Situation::with_damage`]). A kept keyspace has no clients, so nothing fails in it.
    pub fn served_with_damage(
        &self,
        situation: &Situation,
        from: Option<NodeId>,
        damaged: &BTreeMap<NodeId, Gaps>,
    ) -> Vec<Served> {
        let mut served = self.served(situation, from);
        if !damaged.values().all(Gaps::is_empty) {
            let with_damage = self.served(&situation.clone().with_damage(damaged), from);
            for (of, worse) in served.iter_mut().zip(with_damage) {
                of.damaged = worse.unreadable - of.unreadable;
            }
        }
        for of in served.iter_mut().filter(|of| is_kept_name(&of.keyspace)) {
            (of.unreadable, of.unwritable, of.damaged) = (0, 0, 0);
        }
        served
    }

    /// What each keyspace can't do now for requests that come through the node `from`, in the order of the map.
    pub fn served(&self, situation: &Situation, from: Option<NodeId>) -> Vec<Served> {
        let mut served = BTreeMap::new();
        let tables = self.layout.owners.to_tables(&self.keyspaces);
        for group in Group::all(self, &tables, situation) {
            let mut unreadable = 0;
            let mut unwritable = 0;
            for partition in self.partitions.all() {
                let outcome = group.outcome(partition, from, |_| false);
                unreadable += u32::from(!outcome.reads);
                unwritable += u32::from(!outcome.writes);
            }
            for of in group.keyspaces {
                served
                    .insert(of.id, Served { keyspace: of.name.clone(), unreadable, unwritable, damaged: 0 });
            }
        }
        self.keyspaces.iter().filter_map(|keyspace| served.remove(&keyspace.id)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::keyspaces::KeyspaceChange;
    use crate::ring::layout::NewKeyspace;
    use crate::ring::samples;
    use crate::types::policy::Conflicts;

    #[test]
    fn a_partition_serves_while_enough_of_its_owners_work() {
        let sloppy = NewKeyspace {
            modes: Default::default(),
            name: "carts".into(),
            conflicts: Conflicts::Siblings,
            n: Some(3),
            r: None,
            w: None,
            sloppy: true,
            ttl_ms: None,
        };
        let map = samples::changed(&samples::map(4), KeyspaceChange::Create(sloppy));
        let all: BTreeSet<PartitionId> = map.partitions.all().collect();
        let lacks = |unwritable| {
            let gap = Arc::new(Gap { unreadable: all.clone(), unwritable });
            Some(Handicaps { gaps: [(map.keyspaces[0].id, gap)].into(), ..Handicaps::default() })
        };
        let works = &Some(Handicaps::default());
        let full = &Some(Handicaps { is_disk_full: true, ..Handicaps::default() });
        let refilled = &lacks(BTreeSet::new());
        let refuses = &lacks(all.clone());
        let down = &None;
        // What each of the four nodes can do, and how many of the 16 partitions of `default` and `carts` can't be read
        // and written. Each node owns 12 partitions, so two nodes own 8 together, and three own 4.
        let cases = [
            ([works, works, works, down], (0, 0), (0, 0)),
            ([works, works, down, down], (8, 8), (0, 0)),
            ([works, works, full, full], (0, 8), (0, 0)),
            ([works, full, full, full], (0, 16), (0, 16)),
            ([works, down, down, down], (16, 16), (16, 16)),
            ([works, works, works, refilled], (0, 0), (0, 0)),
            ([works, works, down, refilled], (8, 0), (0, 0)),
            ([works, works, down, refuses], (8, 8), (0, 0)),
        ];
        for (nodes, default, carts) in cases {
            let of_node = |(id, node): (u64, &Option<Handicaps>)| Some((NodeId(id), node.clone()?));
            let served = map.served(&Situation::of((1..).zip(nodes).filter_map(of_node).collect()), None);
            let found: Vec<_> = served.iter().map(|of| (of.unreadable, of.unwritable)).collect();
            assert_eq!(found, [default, carts], "{nodes:?}");
        }
    }

    #[test]
    fn damage_counts_only_where_too_few_sound_replicas_are_left() {
        let map = samples::map(3);
        let lacking = |up: u64, damaged: &[(u64, u16)]| {
            let working = (1..=up).map(|id| (NodeId(id), Handicaps::default())).collect();
            let gap = |at| Arc::new(Gap { unreadable: [PartitionId(at)].into(), ..Gap::default() });
            let damaged =
                damaged.iter().map(|(id, at)| (NodeId(*id), [(map.keyspaces[0].id, gap(*at))].into()));
            let of = &map.served_with_damage(&Situation::of(working), None, &damaged.collect())[0];
            (of.unreadable, of.damaged)
        };
        assert_eq!(lacking(3, &[(1, 5), (2, 6)]), (0, 0));
        assert_eq!(lacking(3, &[(1, 5), (2, 5)]), (0, 1));
        assert_eq!(lacking(2, &[(1, 5), (2, 6)]), (0, 2));
        assert_eq!(lacking(1, &[(1, 5)]), (16, 0));
    }

    #[test]
    fn writes_pass_a_bridge_and_reads_do_not() {
        let working = [1, 2, 3].map(|id| (NodeId(id), Handicaps::default())).into();
        let situation = Situation { working, cuts: [(NodeId(1), NodeId(3))].into() };
        let served = &samples::map(4).served(&situation, Some(NodeId(1)))[0];
        // Node 2 writes with node 3 in the partitions of 2, 3 and 4. Those of 1, 3 and 4 have no bridge.
        assert_eq!((served.unreadable, served.unwritable), (8, 4));
    }

    #[test]
    fn a_forwarded_write_needs_owners_that_reach_each_other() {
        let lacking = |up: u64| {
            let cuts = [(NodeId(2), NodeId(3)), (NodeId(3), NodeId(2))].into();
            let working = (1..=up).map(|id| (NodeId(id), Handicaps::default())).collect();
            let served = &samples::map(4).served(&Situation { working, cuts }, Some(NodeId(1)))[0];
            (served.unreadable, served.unwritable)
        };
        assert_eq!(lacking(4), (0, 0));
        // Node 1 reads the partitions of 2, 3 and 4 from two owners, but neither of these finds a second one for a write.
        assert_eq!(lacking(3), (0, 4));
    }

    #[test]
    fn a_sloppy_write_does_not_pass_a_cut_link() {
        let mut map = samples::map(4);
        map.keyspaces[0].sloppy = true;
        map.keyspaces[0].w = 3;
        let unwritable = |cuts: &[(u64, u64)]| {
            let working = (1..=4).map(|id| (NodeId(id), Handicaps::default())).collect();
            let cuts = cuts.iter().map(|(near, far)| (NodeId(*near), NodeId(*far))).collect();
            map.served(&Situation { working, cuts }, Some(NodeId(1)))[0].unwritable
        };
        assert_eq!(unwritable(&[]), 0);
        // Node 1 forwards the writes of four partitions, and their owners reach only node 1.
        assert_eq!(unwritable(&[(2, 3), (3, 2), (2, 4), (4, 2), (3, 4), (4, 3)]), 4);
    }

    #[test]
    fn an_owner_that_refuses_writes_and_is_cut_off_is_missed_only_once() {
        let map = samples::map(4);
        let all: BTreeSet<PartitionId> = map.partitions.all().collect();
        let gap = Arc::new(Gap { unreadable: all.clone(), unwritable: all });
        let mut working: Working = (1..=3).map(|id| (NodeId(id), Handicaps::default())).collect();
        working.insert(
            NodeId(4),
            Handicaps { gaps: [(map.keyspaces[0].id, gap)].into(), ..Handicaps::default() },
        );
        let cuts = [(2, 4), (4, 2), (3, 4), (4, 3)].map(|(near, far)| (NodeId(near), NodeId(far))).into();
        assert_eq!(map.served(&Situation { working, cuts }, Some(NodeId(1)))[0].unwritable, 0);
    }
}
