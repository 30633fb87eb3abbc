//! Finds the nodes that a change of owners waits for, and the keyspaces that make it wait.
//!
//! A change goes on while nodes are away or are refilled, as long as it can. It waits in three cases:
//! 1. A node that will own a partition is away or is refilled, and has not copied the data yet.
//! 2. So many of the next owners are away or are refilled that the others could not serve alone.
//! 3. A present owner is away, and so few others have complete copies that they may lack a write that was acknowledged. A new
//!    owner must compare its copy with [`Quorum::sources`] of them.

use std::collections::{BTreeMap, BTreeSet};

use super::assignment::{Assignment, Phase};
use super::quorum::Quorum;
use super::tables::Table;
use crate::ring::layout::ClusterMap;
use crate::ring::served::Working;
use crate::types::ids::{KeyspaceId, NodeId, PartitionId};

/// How many partitions wait for one node. A partition counts once for each number of replicas that the keyspaces have.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Obstacle {
    /// The partitions that this node will own, and that wait for it.
    pub to_own: usize,
    /// The partitions that can't be copied without this node, because too few other owners are complete.
    pub to_give: usize,
    /// The keyspaces that wait because of their own numbers: those with one replica, and those that would not wait if `r`
    /// and `w` were majorities.
    pub keyspaces: BTreeSet<KeyspaceId>,
}

/// What a node can do for one partition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Works,
    /// The node is refilled, but has this partition back, or does not own it yet. It reports no new copy before the end.
    Refilled,
    /// The node is refilled, and lacks this partition.
    Lacks,
    Away,
}

/// The quorums of a keyspace in the two lists of a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Quorums {
    present: Quorum,
    next: Quorum,
}

/// The nodes that one partition waits for, as indexes into the list of members.
#[derive(Debug, Default, PartialEq, Eq)]
struct Awaited {
    to_own: BTreeSet<u16>,
    to_give: BTreeSet<u16>,
}

impl ClusterMap {
    /// The nodes that the change in this map waits for.
    pub fn obstacles(&self, working: &Working) -> BTreeMap<NodeId, Obstacle> {
        let mut obstacles = BTreeMap::new();
        for table in self.layout.owners.to_tables(&self.keyspaces) {
            self.add_obstacles(&table, working, &mut obstacles);
        }
        obstacles
    }

    fn add_obstacles(&self, table: &Table, working: &Working, obstacles: &mut BTreeMap<NodeId, Obstacle>) {
        let id = |node: u16| self.layout.members[usize::from(node)].id;
        let refilled = working.iter().filter(|(_, of)| of.is_refilled);
        let lacking: BTreeMap<NodeId, BTreeSet<PartitionId>> = refilled
            .map(|(node, of)| (*node, of.unreadable(|id| table.keyspaces.contains_key(id))))
            .collect();
        // There are many partitions and may be many keyspaces, but only a few different quorums.
        let mut by_lengths = BTreeMap::new();
        let mut blamed = BTreeSet::new();
        for (assignment, partition) in table.partitions.iter().zip((0..=u16::MAX).map(PartitionId)) {
            if assignment.is_steady() {
                continue;
            }
            let state = |node: u16| match lacking.get(&id(node)) {
                Some(lacking) if lacking.contains(&partition) => State::Lacks,
                Some(_) => State::Refilled,
                None if working.contains_key(&id(node)) => State::Works,
                None => State::Away,
            };
            let lengths = (assignment.owners.len(), assignment.next().len());
            let mut all = Awaited::default();
            for quorums in by_lengths.entry(lengths).or_insert_with(|| self.by_quorums(table, lengths)).keys()
            {
                let Awaited { to_own, to_give } = awaited(assignment, *quorums, state);
                let usual = Quorums { present: quorums.present.usual(), next: quorums.next.usual() };
                let anyway = awaited(assignment, usual, state);
                let is_alone = quorums.present.n == 1;
                let sources = to_give.iter().filter(|node| is_alone || !anyway.to_give.contains(node));
                let nodes = sources.chain(to_own.difference(&anyway.to_own));
                blamed.extend(nodes.map(|node| (*node, lengths, *quorums)));
                all.to_own.extend(to_own);
                all.to_give.extend(to_give);
            }
            all.to_own.into_iter().for_each(|node| obstacles.entry(id(node)).or_default().to_own += 1);
            all.to_give.into_iter().for_each(|node| obstacles.entry(id(node)).or_default().to_give += 1);
        }
        for (node, lengths, quorums) in blamed {
            obstacles.entry(id(node)).or_default().keyspaces.extend(&by_lengths[&lengths][&quorums]);
        }
    }

    /// The keyspaces of a table, grouped by their quorums in a present and a next list of these lengths.
    fn by_quorums(
        &self,
        table: &Table,
        (present, next): (usize, usize),
    ) -> BTreeMap<Quorums, Vec<KeyspaceId>> {
        let mut groups: BTreeMap<Quorums, Vec<KeyspaceId>> = BTreeMap::new();
        for keyspace in table.keyspaces.keys().filter_map(|id| self.keyspace_by_id(*id)) {
            let quorums =
                Quorums { present: self.quorum(keyspace, present), next: self.quorum(keyspace, next) };
            groups.entry(quorums).or_default().push(keyspace.id);
        }
        groups
    }
}

fn awaited(assignment: &Assignment, quorums: Quorums, state: impl Fn(u16) -> State) -> Awaited {
    let old: Vec<u16> = assignment.owners.iter().map(|owner| owner.node).collect();
    let is_complete = |node: &u16| matches!(state(*node), State::Works | State::Refilled);
    let mut awaited = Awaited::default();
    if let Phase::Copying(next) = &assignment.phase {
        let next = next.iter().map(|owner| owner.node);
        let are_too_few = next.clone().filter(is_complete).count() < quorums.next.to_serve();
        let is_awaited = |node: &u16| match old.contains(node) {
            true => are_too_few && !is_complete(node),
            false => state(*node) != State::Works,
        };
        awaited.to_own = next.filter(is_awaited).collect();
    }
    if old.iter().copied().filter(is_complete).count() < quorums.present.sources() {
        awaited.to_give = old.into_iter().filter(|node| state(*node) == State::Away).collect();
    }
    awaited
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::keyspaces::KeyspaceChange;
    use crate::ring::layout::NewKeyspace;
    use crate::ring::samples;
    use crate::ring::served::Handicaps;
    use crate::ring::transition::plans::{Departure, StagedChange};
    use crate::ring::transition::staging::ClusterEdit;
    use crate::types::ids::MapVersion;
    use crate::types::policy::Conflicts;

    #[test]
    fn a_partition_waits_for_new_owners_and_for_old_ones_that_alone_have_the_data() {
        let steady = Assignment::new([0, 1, 2], MapVersion(1));
        let copying = steady.commit(&[1, 2, 3], MapVersion(2)).expect("steady");
        let joint = copying.join(MapVersion(3)).expect("copying");
        // The phase, the states of the four nodes, and whom the partition waits for. `-` is away, `r` is refilled, and `l`
        // lacks the partition too. Two owners of three must be compared.
        type Nodes = &'static [u16];
        let cases: [(&Assignment, &[u8], Nodes, Nodes); 11] = [
            (&copying, b"....", &[], &[]),
            (&copying, b"-...", &[], &[]),
            (&copying, b"...-", &[3], &[]),
            (&copying, b".--.", &[1, 2], &[1, 2]),
            (&copying, b"--..", &[], &[0, 1]),
            (&copying, b"-l..", &[], &[0]),
            (&copying, b"-r..", &[], &[]),
            (&copying, b".l..", &[], &[]),
            (&copying, b"...r", &[3], &[]),
            (&joint, b"...-", &[], &[]),
            (&joint, b"--..", &[], &[0, 1]),
        ];
        let quorum = Quorum { n: 3, r: 2, w: 2 };
        for (assignment, states, to_own, to_give) in cases {
            let state = |node: u16| match states[usize::from(node)] {
                b'-' => State::Away,
                b'r' => State::Refilled,
                b'l' => State::Lacks,
                _ => State::Works,
            };
            let expected = Awaited {
                to_own: to_own.iter().copied().collect(),
                to_give: to_give.iter().copied().collect(),
            };
            let found = awaited(assignment, Quorums { present: quorum, next: quorum }, state);
            assert_eq!(found, expected, "{:?} {}", assignment.phase, states.escape_ascii());
        }
    }

    #[test]
    fn a_removal_names_the_keyspaces_that_need_the_dead_node() {
        let mut map = samples::map(4);
        for (name, n, r, w) in
            [("logins", 3, 1, 3), ("events", 3, 3, 1), ("cache", 1, 1, 1), ("pairs", 2, 1, 2)]
        {
            let new = NewKeyspace {
                modes: Default::default(),
                name: name.into(),
                conflicts: Conflicts::Lww,
                n: Some(n),
                r: Some(r),
                w: Some(w),
                sloppy: false,
                ttl_ms: None,
            };
            map = samples::changed(&map, KeyspaceChange::Create(new));
        }
        let remove = ClusterEdit::Stage(StagedChange::Leave(NodeId(4), Departure::IsBanned));
        let staged = map.edited(&remove, None).expect("possible").expect("it is new");
        let next = staged.preview().expect("possible");
        let obstacles = next.obstacles(&(1..=3).map(|id| (NodeId(id), Handicaps::default())).collect());
        assert_eq!(obstacles.keys().collect::<Vec<_>>(), [&NodeId(4)]);
        let name = |id: &KeyspaceId| &*next.keyspace_by_id(*id).expect("known").name;
        assert_eq!(
            obstacles[&NodeId(4)].keyspaces.iter().map(name).collect::<Vec<_>>(),
            ["logins", "events", "cache", "pairs"]
        );
    }
}
