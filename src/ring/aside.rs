//! Decides whether a node with a damaged storage may set it aside, and be refilled as after a lost disk.
//!
//! Most of such a storage can still be read, and it may have the last copy of a write. So:
//! 1. The node is not the only owner of any partition of any keyspace.
//! 2. Each other replica of its partitions answers, and is *complete*: it is not refilled, and knows of no damage of its own.
//! 3. More than half of the other members are complete, because they must admit the new disk (`src/ring/joining.rs`).
//!
//! A node never calls itself complete between finding its damage and the end of its refill, and it asks only after finding it. So two
//! nodes with a common partition never both give up their storage.
//!
//! Caveat: as with a lost disk, a write with `w = 1` that no other replica has got yet is lost.

use std::collections::{BTreeMap, BTreeSet};

use super::joining::needed;
use super::layout::ClusterMap;
use super::preflist::with_same_homes;
use crate::types::ids::NodeId;

/// What a node says about its own data. The error is a phrase that follows its name, such as "is being refilled".
pub type Completeness = Result<(), String>;

/// Why the storage must stay where it is.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("it knows no other node. If it has none, restore a backup on an empty data directory")]
    Alone,
    #[error("it is no member of the cluster any more. To use its machine again, empty its data directory")]
    NoMember,
    #[error(
        "it has the only copy of a part of the keyspace {0:?}. To give that part up, move the data directory away, and start \
         the node again"
    )]
    OnlyCopy(String),
    /// The only obstacle that can go away by itself.
    #[error("{}. Start all nodes; if they can't become complete, treat the disk as lost", .0.join(", "))]
    Incomplete(Vec<String>),
}

/// `map` is the newest one that the other nodes have. `answers` leaves out the nodes that are silent.
pub fn judge(map: &ClusterMap, me: NodeId, answers: &BTreeMap<NodeId, Completeness>) -> Result<(), Obstacle> {
    let members = &map.layout.members;
    map.member(me).ok_or(Obstacle::NoMember)?;
    let partners = partners(map, me)?;
    let problem = |id| match answers.get(id) {
        Some(answer) => answer.as_ref().err().map(String::as_str),
        None => Some("does not answer"),
    };
    let others = || members.iter().filter(|member| member.id != me);
    let complete = others().filter(|member| problem(&member.id).is_none()).count();
    let has_majority = complete >= needed(others().count());
    let missing: Vec<String> = others()
        .filter(|member| !has_majority || partners.contains(&member.id))
        .filter_map(|member| Some(format!("{} {}", member.name, problem(&member.id)?)))
        .collect();
    if missing.is_empty() { Ok(()) } else { Err(Obstacle::Incomplete(missing)) }
}

/// All nodes that own or copy a partition together with `me`.
fn partners(map: &ClusterMap, me: NodeId) -> Result<BTreeSet<NodeId>, Obstacle> {
    if map.layout.members.len() == 1 {
        return Err(Obstacle::Alone);
    }
    let id = |index: u16| map.layout.members[usize::from(index)].id;
    let mut partners = BTreeSet::new();
    for group in with_same_homes(map) {
        for assignment in map.partitions.all().filter_map(|at| map.layout.owners.assignment(group[0], at)) {
            // The next owners don't count as copies, because they may lack records until they have taken over.
            if assignment.owners.iter().all(|owner| id(owner.node) == me) {
                return Err(Obstacle::OnlyCopy(group[0].name.to_string()));
            }
            if assignment.nodes().any(|node| id(node) == me) {
                partners.extend(assignment.nodes().map(id));
            }
        }
    }
    Ok(partners)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::preflist::homes;
    use crate::ring::samples::map;

    fn complete(nodes: impl IntoIterator<Item = u64>) -> BTreeMap<NodeId, Completeness> {
        nodes.into_iter().map(|id| (NodeId(id), Ok(()))).collect()
    }

    #[test]
    fn a_node_waits_for_exactly_those_that_share_a_partition_with_it() {
        let map = map(12);
        let lists: Vec<_> = map.partitions.all().map(|at| homes(&map, &map.keyspaces[0], at)).collect();
        let mut seen = BTreeSet::new();
        for other in 2..=12 {
            let shares = lists.iter().any(|list| list.contains(&NodeId(1)) && list.contains(&NodeId(other)));
            let expected = |why| shares.then(|| Obstacle::Incomplete(vec![format!("n{other} {why}")]));
            let mut answers = complete((2..=12).filter(|id| *id != other));
            assert_eq!(judge(&map, NodeId(1), &answers).err(), expected("does not answer"));
            answers.insert(NodeId(other), Err("is being refilled".into()));
            assert_eq!(judge(&map, NodeId(1), &answers).err(), expected("is being refilled"));
            seen.insert(shares);
        }
        assert_eq!(seen.len(), 2);
    }

    #[test]
    fn even_a_node_without_records_needs_a_majority_of_the_others() {
        let map = ClusterMap { keyspaces: Vec::new(), ..map(5) };
        assert!(matches!(judge(&map, NodeId(1), &complete(1..=3)), Err(Obstacle::Incomplete(_))));
        assert_eq!(judge(&map, NodeId(1), &complete(2..=4)), Ok(()));
    }

    #[test]
    fn a_last_copy_is_never_given_up() {
        assert_eq!(judge(&map(1), NodeId(1), &complete([])), Err(Obstacle::Alone));
        let mut map = map(3);
        assert_eq!(judge(&map, NodeId(9), &complete(1..=3)), Err(Obstacle::NoMember));
        map.keyspaces[0].n = 1;
        assert_eq!(judge(&map, NodeId(1), &complete(2..=3)), Err(Obstacle::OnlyCopy("default".into())));
    }
}
