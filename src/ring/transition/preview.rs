//! Answers the questions of operators about a cluster map: which node a text means, what a commit of the staged changes
//! would move, and what moves now.

use std::collections::{BTreeMap, BTreeSet};

use super::assignment::{Assignment, Owner};
use super::staging::{ClusterEdit, EditError};
use super::tables::{Owners, Table};
use crate::ring::layout::ClusterMap;
use crate::ring::member::Member;
use crate::types::error::{Invalid, quoted};
use crate::types::ids::NodeId;

/// How many replicas of partitions a node gets and gives away.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Moves {
    /// The replicas that the node copies.
    pub gains: usize,
    /// The replicas that the node gives away.
    pub gives: usize,
}

impl ClusterMap {
    /// The members, and the nodes that are staged to become members.
    pub fn known_nodes(&self) -> impl Iterator<Item = &Member> {
        self.layout.members.iter().chain(self.plans.newcomers())
    }

    /// The node that an operator means with `text`: its id, the beginning of its id, or its name. `field` is for the
    /// error, if there is no such node or more than one.
    pub fn find_node(&self, field: &str, text: &str) -> Result<NodeId, Invalid> {
        if let Some(named) = self.known_nodes().find(|node| node.name == text) {
            return Ok(named.id);
        }
        let begins = |node: &&Member| !text.is_empty() && node.id.to_string().starts_with(text);
        let found: BTreeSet<NodeId> = self.known_nodes().filter(begins).map(|node| node.id).collect();
        match (found.first(), found.len()) {
            (Some(node), 1) => Ok(*node),
            (None, _) => {
                let names: Vec<&str> = self.known_nodes().map(|node| node.name.as_str()).collect();
                Err(Invalid::new(
                    field,
                    format!("no node is {}; there are {}", quoted(text), names.join(", ")),
                ))
            }
            _ => Err(Invalid::new(field, format!("the ids of several nodes begin with {text:?}"))),
        }
    }

    /// The name of a node, or its id if the node is unknown.
    pub fn name_of(&self, node: NodeId) -> String {
        let known = self.known_nodes().find(|known| known.id == node);
        known.map_or_else(|| node.to_string(), |known| known.name.clone())
    }

    /// The map that a commit of the staged changes would make. Fails if they can't be committed now.
    pub fn preview(&self) -> Result<ClusterMap, EditError> {
        // No commit has the number 0, so this one is never taken for the change that goes on.
        let next = self.edited(&ClusterEdit::Commit(0), None)?;
        Ok(next.unwrap_or_else(|| self.clone()))
    }

    /// How many partitions are changing their owners. A partition counts once, however many keyspaces it has.
    pub fn moving_partitions(&self) -> usize {
        let Owners::Tables(tables) = &self.layout.owners else { return 0 };
        let all = tables.iter().flat_map(|table| table.partitions.iter().enumerate());
        all.filter(|(_, assignment)| !assignment.is_steady()).map(|(at, _)| at).collect::<BTreeSet<_>>().len()
    }

    /// How many partitions have moved since this map's change began. 0 if that is not known, because no node is added to
    /// a partition that still moves.
    pub fn moved_partitions(&self) -> usize {
        let Owners::Tables(tables) = &self.layout.owners else { return 0 };
        let all = || tables.iter().flat_map(|table| table.partitions.iter().enumerate());
        // Each owner has the version of the map that added it. The commit has added the first of them, so its map has the
        // lowest of these versions. Owners of keyspaces that were created later have higher ones.
        let added = all().flat_map(|(_, assignment)| {
            let is_added = |owner: &&Owner| !assignment.owners.contains(owner);
            assignment.next().iter().filter(is_added).map(|owner| owner.since)
        });
        let Some(begun) = added.min() else { return 0 };
        let has_moved = |assignment: &Assignment| {
            assignment.is_steady() && assignment.owners.iter().any(|owner| owner.since == begun)
        };
        // The owners that a keyspace has got when it was created don't count, because no partition has moved to them.
        let is_older = |table: &&Table| table.keyspaces.values().any(|created| *created < begun);
        let older = tables.iter().filter(is_older).flat_map(|table| table.partitions.iter().enumerate());
        // Keyspaces with other numbers of replicas may still move the same partition.
        let moving: BTreeSet<usize> = all().filter(|(_, of)| !of.is_steady()).map(|(at, _)| at).collect();
        let moved: BTreeSet<usize> = older.filter(|(_, of)| has_moved(of)).map(|(at, _)| at).collect();
        moved.difference(&moving).count()
    }

    /// What each node gets and gives away while this map's change goes on.
    pub fn moves(&self) -> BTreeMap<NodeId, Moves> {
        let mut moves: BTreeMap<NodeId, Moves> = BTreeMap::new();
        let tables = self.layout.owners.to_tables(&self.keyspaces);
        for assignment in tables.iter().flat_map(|table| &table.partitions).filter(|a| !a.is_steady()) {
            let nodes =
                |owners: &[Owner]| -> BTreeSet<u16> { owners.iter().map(|owner| owner.node).collect() };
            let before = nodes(&assignment.owners);
            let after = nodes(assignment.next());
            let id = |node: &u16| self.layout.members[usize::from(*node)].id;
            after.difference(&before).for_each(|node| moves.entry(id(node)).or_default().gains += 1);
            before.difference(&after).for_each(|node| moves.entry(id(node)).or_default().gives += 1);
        }
        moves
    }
}
