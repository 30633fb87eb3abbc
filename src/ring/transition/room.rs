//! What a change means for the disks of the nodes: how much each node copies, how long that takes, and whether it has
//! room for it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::preview::Moves;
use crate::ring::layout::ClusterMap;
use crate::types::disk::DiskSpace;
use crate::types::ids::NodeId;
use crate::types::limits::DISK_PERCENT_MAX;

/// How many bytes a node probably copies in a second, as long as none has measured it. A small machine with other nodes
/// beside it has reached this.
pub const TRANSFER_SPEED: u64 = 20 << 20;

/// What the nodes have told about their disks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KnownDisks {
    /// How many bytes of data each node holds.
    pub held: BTreeMap<NodeId, u64>,
    /// How much space the disk of each node has. Nodes that are staged to join are here too.
    pub space: BTreeMap<NodeId, DiskSpace>,
    /// How many bytes each node copies in a second, if it knows that.
    pub speed: BTreeMap<NodeId, u64>,
}

/// About how many bytes a change brings to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Load {
    /// What the node copies.
    pub copies: u64,
    /// What it holds after the change.
    pub after: u64,
}

/// About how long a change copies data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Estimate {
    /// The time.
    pub takes: Duration,
    /// How many bytes the busiest node copies.
    pub bytes: u64,
    /// How many bytes it probably copies in a second.
    pub speed: u64,
}

impl KnownDisks {
    /// The speed of a node. A node that does not know it is probably as fast as the others.
    fn speed_of(&self, node: NodeId) -> u64 {
        let known = self.speed.len() as u64;
        let others = self.speed.values().sum::<u64>().checked_div(known);
        self.speed.get(&node).copied().or(others).unwrap_or(TRANSFER_SPEED).max(1)
    }

    /// About how long it takes until each node has copied its part. Nodes copy at the same time, so the slowest one
    /// decides. `None` if no data is copied, or if it is not known how much.
    pub fn estimate(&self, loads: &BTreeMap<NodeId, Load>) -> Option<Estimate> {
        let one = |(node, load): (&NodeId, &Load)| {
            let speed = self.speed_of(*node);
            Estimate { takes: Duration::from_secs(load.copies / speed), bytes: load.copies, speed }
        };
        loads.iter().map(one).filter(|estimate| estimate.bytes > 0).max_by_key(|estimate| estimate.takes)
    }
}

impl ClusterMap {
    /// About how many bytes each node copies and will hold with these moves, by what the nodes hold now. Empty if a node
    /// that has data has not said how much it holds.
    pub fn loads(
        &self,
        moves: &BTreeMap<NodeId, Moves>,
        held: &BTreeMap<NodeId, u64>,
    ) -> BTreeMap<NodeId, Load> {
        let tables = self.layout.owners.to_tables(&self.keyspaces);
        let mut replicas: BTreeMap<NodeId, u64> = BTreeMap::new();
        for owner in tables.iter().flat_map(|table| &table.partitions).flat_map(|at| &at.owners) {
            *replicas.entry(self.layout.members[usize::from(owner.node)].id).or_default() += 1;
        }
        if replicas.keys().any(|node| !held.contains_key(node)) {
            return BTreeMap::new();
        }
        let all: u64 = replicas.keys().map(|node| held[node]).sum();
        let each = all / replicas.values().sum::<u64>().max(1);
        let load = |(node, moves): (&NodeId, &Moves)| {
            let count = |number: usize| u64::try_from(number).unwrap_or(u64::MAX);
            let now = held.get(node).copied().unwrap_or_default();
            let own = replicas.get(node).copied().unwrap_or_default();
            let given = (now / own.max(1)).saturating_mul(count(moves.gives));
            let copies = each.saturating_mul(count(moves.gains));
            (*node, Load { copies, after: now.saturating_sub(given).saturating_add(copies) })
        };
        moves.iter().map(load).collect()
    }

    /// Why the change from this map to `next` would leave too little room on a disk, in words, with the way out. `None` if
    /// there is enough, or if it is not known.
    pub fn lacks_room(&self, next: &ClusterMap, disks: &KnownDisks) -> Option<String> {
        let loads = next.loads(&next.moves(), &disks.held);
        let lacks = |(node, load): (&NodeId, &Load)| {
            let held = disks.held.get(node).copied().unwrap_or_default();
            let disk = disks.space.get(node)?.with(load.after.saturating_sub(held));
            let is_crowded = load.copies > 0 && disk.is_crowded(load.after);
            is_crowded.then(|| {
                format!("the disk of {} would be {}% full", self.name_of(*node), disk.used_percent())
            })
        };
        let full = loads.iter().filter_map(lacks).reduce(|all, one| format!("{all}, {one}"))?;
        Some(format!(
            "{full}, and a node copies nothing more above {DISK_PERCENT_MAX}%. Add a node, give the \
             nodes with more room a greater weight, or make room on this disk"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::samples::map;
    use crate::ring::transition::plans::StagedChange;
    use crate::ring::transition::staging::ClusterEdit;

    #[test]
    fn the_slowest_node_decides_how_long_a_change_takes() {
        let load = |copies| Load { copies, after: 0 };
        let loads = BTreeMap::from([(NodeId(1), load(100)), (NodeId(2), load(300)), (NodeId(3), load(0))]);
        let estimate = |speed| {
            let estimate = KnownDisks { speed, ..KnownDisks::default() }.estimate(&loads)?;
            Some((estimate.takes.as_secs(), estimate.bytes, estimate.speed))
        };
        assert_eq!(estimate([(NodeId(1), 1), (NodeId(2), 10)].into()), Some((100, 100, 1)));
        assert_eq!(estimate([(NodeId(1), 10)].into()), Some((30, 300, 10)), "as fast as the other one");
        assert_eq!(estimate(BTreeMap::new()).map(|known| known.2), Some(TRANSFER_SPEED));
        assert_eq!(KnownDisks::default().estimate(&BTreeMap::new()), None);
    }

    #[test]
    fn a_change_needs_room_on_the_disks_that_get_data() {
        let map = map(4);
        let heavier = ClusterEdit::Stage(StagedChange::Weight(NodeId(2), 2));
        let staged = map.edited(&heavier, None).expect("possible").expect("it is new");
        let next = staged.preview().expect("possible");
        let ids = || map.layout.members.iter().map(|member| member.id);
        let held: BTreeMap<NodeId, u64> = ids().map(|id| (id, 1_000_000)).collect();
        let loads = next.loads(&next.moves(), &held);
        let gets = loads[&NodeId(2)];
        assert!(gets.copies > 0 && gets.after == 1_000_000 + gets.copies, "{gets:?}");
        assert!(loads.iter().all(|(node, load)| *node == NodeId(2) || load.copies == 0), "{loads:?}");
        // The disks hold nothing else. All of them are so small that the second one would be too full.
        let lacks = |size: u64| {
            let space = ids().map(|id| (id, DiskSpace { size, free: size - 1_000_000 })).collect();
            staged.lacks_room(&next, &KnownDisks { held: held.clone(), space, ..KnownDisks::default() })
        };
        assert_eq!(lacks(gets.after * 100 / 85 + 1), None);
        let problem = lacks(gets.after * 100 / 86 + 1).expect("no room");
        assert!(problem.starts_with("the disk of n2 would be 86% full, and a node copies"), "{problem}");
        assert_eq!(
            staged.lacks_room(&next, &KnownDisks { held, ..KnownDisks::default() }),
            None,
            "no disk is known"
        );
    }
}
