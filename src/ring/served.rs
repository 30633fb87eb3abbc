//! In how many partitions clients can read and write, judged by what each node says that it can do.
//!
//! A get needs `r` owners of each list that is in use, and a put needs `w` of them. An owner does not count in the
//! partitions that it refuses. In a keyspace with sloppy quorums other nodes can take the place of owners. A write is
//! coordinated by an owner, so it succeeds only if an owner reaches enough of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::layout::ClusterMap;
use super::transition::assignment::Owner;
use super::transition::tables::Table;
use crate::types::ids::{KeyspaceId, NodeId, PartitionId};
use crate::types::policy::Conflicts;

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

/// How the links of other nodes differ from those of the node through which the requests come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bridges {
    /// The node through which the requests come.
    pub from: NodeId,
    /// The first node of each pair has a link to the second, and `from` has none.
    pub links: BTreeSet<(NodeId, NodeId)>,
    /// The first node of each pair has no link to the second, and `from` has one.
    pub cuts: BTreeSet<(NodeId, NodeId)>,
}

impl Handicaps {
    /// The partitions in which the node refuses reads of at least one of the keyspaces that `is_wanted` accepts.
    pub fn unreadable(&self, is_wanted: impl Fn(&KeyspaceId) -> bool) -> BTreeSet<PartitionId> {
        let gaps: BTreeSet<&Arc<Gap>> =
            self.gaps.iter().filter(|(keyspace, _)| is_wanted(keyspace)).map(|(_, gap)| gap).collect();
        gaps.into_iter().flat_map(|gap| &gap.unreadable).copied().collect()
    }
}

/// How many owners one list has, and how many nodes can read and write for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Count {
    owners: usize,
    read: usize,
    write: usize,
}

/// The counts of a partition's first list of owners, and of its second one.
type Lists = (Count, Option<Count>);

/// Whom the requests for one partition can reach.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Reach {
    /// From the node through which the requests come.
    direct: Lists,
    /// From each owner that can coordinate a write. Without such an owner, this has only `direct`.
    forwarded: BTreeSet<Lists>,
    /// Whether the node through which the requests come is an owner.
    is_local: bool,
}

/// What a member can do in one keyspace.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Replica<'a> {
    id: NodeId,
    reads: bool,
    writes: bool,
    gap: Option<&'a Gap>,
}

impl Replica<'_> {
    fn lacks(&self, partition: PartitionId) -> bool {
        self.gap.is_some_and(|gap| gap.unreadable.contains(&partition))
    }

    fn refuses_writes(&self, partition: PartitionId) -> bool {
        self.gap.is_some_and(|gap| gap.unwritable.contains(&partition))
    }
}

/// How many partitions have each reach. `members` is in the order of the map.
fn counts(
    table: &Table,
    members: &[Replica<'_>],
    is_sloppy: bool,
    bridges: Option<&Bridges>,
) -> BTreeMap<Reach, u32> {
    let member = |owner: &Owner| &members[usize::from(owner.node)];
    let mut counts = BTreeMap::new();
    for (assignment, partition) in table.partitions.iter().zip((0..=u16::MAX).map(PartitionId)) {
        // Without a coordinator, this counts for the node through which the requests come.
        let count = |owners: &[Owner], coordinator: Option<NodeId>| {
            let link_to = |far: &Replica<'_>| bridges.zip(coordinator.map(|near| (near, far.id)));
            let is_bridged =
                |far: &&Replica<'_>| link_to(far).is_some_and(|(of, link)| of.links.contains(&link));
            let is_cut = |far: &&Replica<'_>| link_to(far).is_some_and(|(of, link)| of.cuts.contains(&link));
            let bridged = owners.iter().map(member).filter(is_bridged).count();
            let mut count = Count { owners: owners.len(), read: bridged, write: bridged };
            let add = |node: &Replica<'_>| {
                count.read += usize::from(node.reads && !node.lacks(partition));
                count.write += usize::from(node.writes && !node.refuses_writes(partition));
            };
            match is_sloppy {
                true => members.iter().filter(|node| !is_cut(node)).for_each(add),
                false => owners.iter().map(member).filter(|node| !is_cut(node)).for_each(add),
            }
            count
        };
        let lists = |coordinator: Option<NodeId>| {
            let second = assignment.second().map(|owners| count(owners, coordinator));
            (count(&assignment.owners, coordinator), second)
        };
        let homes = || assignment.owners.iter().chain(assignment.second().unwrap_or_default()).map(member);
        let coordinators = homes().filter(|home| home.writes && !home.refuses_writes(partition));
        let direct = lists(None);
        let mut forwarded: BTreeSet<Lists> = coordinators.map(|home| lists(Some(home.id))).collect();
        if forwarded.is_empty() {
            forwarded.insert(direct);
        }
        let is_local = bridges.is_some_and(|bridges| homes().any(|home| home.id == bridges.from));
        *counts.entry(Reach { direct, forwarded, is_local }).or_default() += 1;
    }
    counts
}

impl ClusterMap {
    /// The same as [`ClusterMap::served`], and what is lacking because each node refuses reads of some keys in its `damaged`
    /// partitions. Nodes don't tell which keys these are, so two replicas with different damage count like two with the same.
    pub fn served_with_damage(
        &self,
        working: &Working,
        bridges: Option<&Bridges>,
        damaged: &BTreeMap<NodeId, Gaps>,
    ) -> Vec<Served> {
        let mut served = self.served(working, bridges);
        if damaged.values().all(Gaps::is_empty) {
            return served;
        }
        let mut sound = working.clone();
        for (node, handicaps) in &mut sound {
            for (keyspace, gap) in damaged.get(node).into_iter().flatten() {
                Arc::make_mut(handicaps.gaps.entry(*keyspace).or_default())
                    .unreadable
                    .extend(&gap.unreadable);
            }
        }
        for (of, worse) in served.iter_mut().zip(self.served(&sound, bridges)) {
            of.damaged = worse.unreadable - of.unreadable;
        }
        served
    }

    /// What each keyspace can't do now, in the order of the map.
    pub fn served(&self, working: &Working, bridges: Option<&Bridges>) -> Vec<Served> {
        let mut served = BTreeMap::new();
        for table in self.layout.owners.to_tables(&self.keyspaces) {
            // A table may have a thousand keyspaces, but the nodes treat most of them alike.
            let mut known = BTreeMap::new();
            for keyspace in table.keyspaces.keys().filter_map(|id| self.keyspace_by_id(*id)) {
                let replica = |node: NodeId| Replica {
                    id: node,
                    reads: working.contains_key(&node),
                    writes: working.get(&node).is_some_and(|of| !of.is_disk_full),
                    gap: working.get(&node).and_then(|of| of.gaps.get(&keyspace.id)).map(|gap| &**gap),
                };
                let members: Vec<_> = self.layout.members.iter().map(|member| replica(member.id)).collect();
                let counts = known
                    .entry((members, keyspace.sloppy))
                    .or_insert_with_key(|(members, is_sloppy)| counts(&table, members, *is_sloppy, bridges));
                let mut of =
                    Served { keyspace: keyspace.name.clone(), unreadable: 0, unwritable: 0, damaged: 0 };
                let quorum = |list: &Count| self.quorum(keyspace, list.owners);
                let is_cas = keyspace.conflicts == Conflicts::Cas;
                let can_read = |(first, second): &Lists| {
                    std::iter::once(first).chain(second).all(|list| list.read >= quorum(list).r.into())
                };
                // Each write of a `cas` key reads it first.
                let writers = |list: &Count| if is_cas { list.write.min(list.read) } else { list.write };
                let can_write = |(first, second): &Lists| {
                    std::iter::once(first).chain(second).all(|list| writers(list) >= quorum(list).w.into())
                };
                for (reach, partitions) in counts {
                    if !can_read(&reach.direct) {
                        of.unreadable += *partitions;
                    }
                    // An owner coordinates a write itself, unless it is one of a `cas` key.
                    let is_writable = match reach.is_local && !is_cas {
                        true => can_write(&reach.direct),
                        false => reach.forwarded.iter().any(can_write),
                    };
                    if !is_writable {
                        of.unwritable += *partitions;
                    }
                }
                served.insert(keyspace.id, of);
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
            let served = map.served(&(1..).zip(nodes).filter_map(of_node).collect(), None);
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
            let of = &map.served_with_damage(&working, None, &damaged.collect())[0];
            (of.unreadable, of.damaged)
        };
        assert_eq!(lacking(3, &[(1, 5), (2, 6)]), (0, 0));
        assert_eq!(lacking(3, &[(1, 5), (2, 5)]), (0, 1));
        assert_eq!(lacking(2, &[(1, 5), (2, 6)]), (0, 2));
        assert_eq!(lacking(1, &[(1, 5)]), (16, 0));
    }

    #[test]
    fn writes_pass_a_bridge_and_reads_do_not() {
        let working = [1, 2].map(|id| (NodeId(id), Handicaps::default())).into();
        let bridges = Bridges { from: NodeId(1), links: [(NodeId(2), NodeId(3))].into(), cuts: [].into() };
        let served = &samples::map(4).served(&working, Some(&bridges))[0];
        // Node 2 writes with node 3 in the partitions of 2, 3 and 4. Those of 1, 3 and 4 have no bridge.
        assert_eq!((served.unreadable, served.unwritable), (8, 4));
    }

    #[test]
    fn a_forwarded_write_needs_owners_that_reach_each_other() {
        let cuts = [(NodeId(2), NodeId(3)), (NodeId(3), NodeId(2))].into();
        let bridges = Bridges { from: NodeId(1), links: [].into(), cuts };
        let lacking = |up: u64| {
            let working = (1..=up).map(|id| (NodeId(id), Handicaps::default())).collect();
            let served = &samples::map(4).served(&working, Some(&bridges))[0];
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
        let working = (1..=4).map(|id| (NodeId(id), Handicaps::default())).collect();
        let unwritable = |cuts: &[(u64, u64)]| {
            let cuts = cuts.iter().map(|(near, far)| (NodeId(*near), NodeId(*far))).collect();
            let bridges = Bridges { from: NodeId(1), links: [].into(), cuts };
            map.served(&working, Some(&bridges))[0].unwritable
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
        let bridges = Bridges { from: NodeId(1), links: [].into(), cuts };
        assert_eq!(map.served(&working, Some(&bridges))[0].unwritable, 0);
    }
}
