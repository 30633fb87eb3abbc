//! Finds the nodes that a change of owners waits for, because they are down.
//!
//! A change goes on while nodes are down, as long as it can. It waits in three cases:
//! 1. A node that will own a partition is down, and has not copied the data yet.
//! 2. So many of the next owners are down that they could not serve alone.
//! 3. So many of the present owners are down that the others may lack a write that was acknowledged. A new owner must
//!    compare its copy with [`Quorum::sources`] of them.

use std::collections::{BTreeMap, BTreeSet};

use super::assignment::{Assignment, Phase};
use super::quorum::Quorum;
use crate::ring::layout::ClusterMap;
use crate::types::ids::NodeId;

/// How many partitions wait for one node that is down. A partition counts once for each number of replicas that the
/// keyspaces have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Obstacle {
    /// The partitions that this node will own, and that wait for it.
    pub to_own: usize,
    /// The partitions that can't be copied without this node, because too few other owners are up.
    pub to_give: usize,
}

impl ClusterMap {
    /// The nodes that the change in this map waits for, if these nodes are down.
    pub fn obstacles(&self, down: &BTreeSet<NodeId>) -> BTreeMap<NodeId, Obstacle> {
        let mut obstacles: BTreeMap<NodeId, Obstacle> = BTreeMap::new();
        let id = |node: u16| self.layout.members[usize::from(node)].id;
        for table in self.layout.owners.to_tables(&self.keyspaces) {
            let keyspaces: Vec<_> =
                table.keyspaces.keys().filter_map(|keyspace| self.keyspace_by_id(*keyspace)).collect();
            let most = |owners: usize, of_quorum: fn(Quorum) -> usize| {
                keyspaces.iter().map(|of| of_quorum(self.quorum(of, owners))).max().unwrap_or(1)
            };
            // There are many partitions and may be many keyspaces, but the lists have only a few different lengths.
            let mut by_lengths = BTreeMap::new();
            for assignment in table.partitions.iter().filter(|assignment| !assignment.is_steady()) {
                let (present, next) = (assignment.owners.len(), assignment.next().len());
                let needed = *by_lengths.entry((present, next)).or_insert_with(|| Needed {
                    sources: most(present, Quorum::sources),
                    to_serve: most(next, Quorum::to_serve),
                });
                let (to_own, to_give) = waits_for(assignment, needed, |node| down.contains(&id(node)));
                to_own.into_iter().for_each(|node| obstacles.entry(id(node)).or_default().to_own += 1);
                to_give.into_iter().for_each(|node| obstacles.entry(id(node)).or_default().to_give += 1);
            }
        }
        obstacles
    }
}

/// How many owners of a partition must be up.
#[derive(Clone, Copy)]
struct Needed {
    /// The present owners with which a copy is compared.
    sources: usize,
    /// The next owners that can serve alone.
    to_serve: usize,
}

/// The nodes that one partition waits for: its next owners, and present ones that must give the data.
fn waits_for(assignment: &Assignment, needed: Needed, is_down: impl Fn(u16) -> bool) -> (Vec<u16>, Vec<u16>) {
    let old: Vec<u16> = assignment.owners.iter().map(|owner| owner.node).collect();
    let away: Vec<u16> = old.iter().copied().filter(|node| is_down(*node)).collect();
    let to_own = match &assignment.phase {
        Phase::Copying(next) => {
            let mut down: Vec<u16> =
                next.iter().map(|owner| owner.node).filter(|node| is_down(*node)).collect();
            if next.len() - down.len() >= needed.to_serve {
                down.retain(|node| !old.contains(node));
            }
            down
        }
        Phase::Steady | Phase::Joint(_) => Vec::new(),
    };
    let to_give = if old.len() - away.len() < needed.sources { away } else { Vec::new() };
    (to_own, to_give)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::MapVersion;

    #[test]
    fn a_partition_waits_for_new_owners_and_for_old_ones_that_alone_have_the_data() {
        let steady = Assignment::new([0, 1, 2], MapVersion(1));
        let copying = steady.commit(&[1, 2, 3], MapVersion(2)).expect("steady");
        let joint = copying.join(MapVersion(3)).expect("copying");
        // The phase, the nodes that are down, and whom the partition waits for. Two owners of three must be compared.
        type Nodes = &'static [u16];
        let cases: [(&Assignment, Nodes, Nodes, Nodes); 7] = [
            (&copying, &[], &[], &[]),
            (&copying, &[0], &[], &[]),
            (&copying, &[3], &[3], &[]),
            (&copying, &[1, 2], &[1, 2], &[1, 2]),
            (&copying, &[0, 1], &[], &[0, 1]),
            (&joint, &[3], &[], &[]),
            (&joint, &[0, 1], &[], &[0, 1]),
        ];
        let needed = Needed { sources: 2, to_serve: 2 };
        for (assignment, down, to_own, to_give) in cases {
            let found = waits_for(assignment, needed, |node| down.contains(&node));
            assert_eq!(found, (to_own.to_vec(), to_give.to_vec()), "{:?} {down:?}", assignment.phase);
        }
    }
}
