//! Chooses the owners of a new keyspace.
//!
//! While nodes join, a new keyspace belongs at first to the members that neither join nor leave, because a node that joins
//! may never start. The nodes that will own it later begin to copy in the same map. So the change that goes on also
//! moves the new keyspace.
//!
//! A node that is as old an owner as the keyspace takes its empty copy for complete. But the nodes that copy don't get the
//! records that are written before they count. So the keyspace and its first owners get the version before, as if they had
//! been there already.

use super::assignment::Assignment;
use super::tables::{Owners, Table};
use crate::ring::layout::ClusterMap;
use crate::ring::placement::{Placement, Wanted, place};
use crate::types::error::Invalid;
use crate::types::ids::MapVersion;
use crate::types::policy::Keyspace;

impl ClusterMap {
    /// Gives a new keyspace its owners. It shares a table with other keyspaces, unless the owners in that table are
    /// changing, or a keyspace in it gets another number of replicas.
    pub(in crate::ring) fn place_keyspace(&mut self, keyspace: &Keyspace) -> Result<(), Invalid> {
        let version = self.version;
        let Owners::Tables(tables) = &mut self.layout.owners else { return Ok(()) };
        let change = self.plans.change.as_ref();
        let has_n = |table: &Table| {
            let is_resized = |id| change.is_some_and(|change| change.quorums.contains_key(id));
            let fits = |a: &Assignment| a.is_steady() && a.owners.len() == usize::from(keyspace.n);
            table.partitions.iter().all(fits) && !table.keyspaces.keys().any(is_resized)
        };
        if let Some(table) = tables.iter_mut().find(|table| has_n(table)) {
            table.keyspaces.insert(keyspace.id, version);
            return Ok(());
        }
        let (ready, wanted) = self.next_owners(keyspace.n);
        let next = place(None, &wanted, self.partitions, keyspace.n)?;
        let table = if ready == wanted {
            let first = |owners: Vec<u16>| Assignment::new(owners, version);
            let partitions = self.owners_in(&next).map(first).collect();
            Table { keyspaces: [(keyspace.id, version)].into(), partitions }
        } else {
            let now = place(Some(&next), &ready, self.partitions, keyspace.n)?;
            let both = self.owners_in(&now).zip(self.owners_in(&next));
            let born = MapVersion(version.0 - 1);
            let grows = |(now, next): (Vec<u16>, Vec<u16>)| Assignment::growing(now, born, &next, version);
            Table { keyspaces: [(keyspace.id, born)].into(), partitions: both.map(grows).collect() }
        };
        if let Owners::Tables(tables) = &mut self.layout.owners {
            tables.push(table);
        }
        Ok(())
    }

    /// The members that can own a new keyspace with `n` replicas now, and those that should own it when the present change is over.
    fn next_owners(&self, n: u8) -> (Vec<Wanted>, Vec<Wanted>) {
        let change = self.plans.change.clone().unwrap_or_default();
        let joins = |node: &Wanted| change.added.contains(&node.id);
        // After an abort, the nodes that were to join don't, and those that were to leave stay.
        let stays = |node: &Wanted| match change.is_aborted {
            true => !joins(node),
            false => !change.leaving.contains_key(&node.id),
        };
        let wanted: Vec<Wanted> = self.layout.wanted().into_iter().filter(stays).collect();
        let mut ready: Vec<Wanted> = wanted.iter().filter(|node| !joins(node)).cloned().collect();
        if ready.len() < usize::from(n) {
            // A node of a small cluster is being replaced. It owns the new keyspace too, until its heir has copied it.
            ready = self.layout.wanted().into_iter().filter(|node| !joins(node)).collect();
        }
        (ready, wanted)
    }

    /// The owners of each partition in a placement, as indexes into the list of members.
    fn owners_in<'a>(&self, placement: &'a Placement) -> impl Iterator<Item = Vec<u16>> + use<'a> {
        let members: Vec<u16> = placement.nodes.iter().filter_map(|node| self.layout.index(*node)).collect();
        placement.owners.iter().map(move |list| list.iter().map(|at| members[usize::from(*at)]).collect())
    }
}
