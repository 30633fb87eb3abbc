//! The internal keyspace that has the decisions of transactions (`src/quorum/transaction/mod.rs`).
//!
//! The first transaction creates it, so a cluster without any pays nothing. It needs as many replicas as each keyspace that a transaction
//! uses. Otherwise a failure that the keyspace survives could lose a decision.

use std::sync::Arc;

use super::layout::{ClusterMap, KeyspaceError, NewKeyspace};
use super::modes::{IndexChange, ModesUpdate};
use super::transition::plans::Change;
use super::transition::quorum::Quorum;
use crate::types::error::Invalid;
use crate::types::index::Index;
pub use crate::types::policy::LEDGER;
use crate::types::policy::{Conflicts, Keyspace};

/// The name and the field of the index that finds the records of unfinished transactions.
pub const UNFINISHED: &str = "unfinished";
/// The ledger has at least this many replicas if there are enough nodes, like a keyspace with the default settings.
pub const USUAL_REPLICAS: u8 = 3;

/// The number of replicas that a keyspace has after this change.
pub(super) fn planned(change: &Change, keyspace: &Keyspace) -> u8 {
    change.quorums.get(&keyspace.id).map_or(keyspace.n, |quorum| quorum.n)
}

impl ClusterMap {
    /// The next map, which has the ledger. `None` if this one has it already.
    pub fn with_ledger(&self) -> Result<Option<ClusterMap>, KeyspaceError> {
        if self.keyspace(LEDGER).is_some() {
            return Ok(None);
        }
        let change = self.plans.change.clone().unwrap_or_default();
        let settled = usize::from(self.settled_members(&change));
        let mut next = self.with_keyspace(NewKeyspace {
            name: LEDGER.into(),
            conflicts: Conflicts::Cas,
            n: Some(self.ledger_replicas(settled, |keyspace| keyspace.n.max(planned(&change, keyspace)))),
            r: None,
            w: None,
            sloppy: false,
            ttl_ms: None,
            modes: ModesUpdate::default(),
        })?;
        let index = Index {
            name: UNFINISHED.into(),
            field: UNFINISHED.into(),
            is_number: true,
            is_per_key: false,
            attributes: None,
        };
        Arc::make_mut(&mut next.modes).change_index(
            self.next_keyspace,
            &IndexChange::Create(index),
            next.version,
        )?;
        Ok(Some(next))
    }

    /// The most replicas of a new internal keyspace. It must fit the members before the change, and those after it.
    pub(super) fn settled_members(&self, change: &Change) -> u8 {
        let settled = self.layout.members.len().saturating_sub(change.added.len().max(change.leaving.len()));
        u8::try_from(settled).unwrap_or(u8::MAX)
    }

    /// Refuses a keyspace that was created with more replicas than the ledger has.
    pub fn check_ledger_covers(&self, keyspace: &Keyspace) -> Result<(), Invalid> {
        let Keyspace { name, n, .. } = keyspace;
        match self.keyspace(LEDGER) {
            Some(ledger) if ledger.n < *n => {
                let problem = format!(
                    "{name:?} has {n} replicas, but the decisions of transactions have {}: run \
                     `quoral cluster replicas {LEDGER} {n}`, and commit the plan that it prints",
                    ledger.n
                );
                Err(Invalid::new("keyspace", problem))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Makes the number of the ledger's replicas follow a change of the cluster. This map has the joining members already.
    pub(super) fn resize_ledger(&self, change: &mut Change) {
        let Some(ledger) = self.keyspace(LEDGER) else { return };
        let staying = self.layout.members.len().saturating_sub(change.leaving.len());
        let n = self.ledger_replicas(staying, |keyspace| planned(change, keyspace));
        if n == ledger.n {
            change.quorums.remove(&ledger.id);
        } else {
            change.quorums.insert(ledger.id, Quorum { n, r: n / 2 + 1, w: n / 2 + 1 });
        }
    }

    /// The ledger itself counts too, so it shrinks only if an operator or the number of nodes demands it.
    fn ledger_replicas(&self, nodes: usize, replicas_of: impl Fn(&Keyspace) -> u8) -> u8 {
        let served = self.keyspaces.iter().filter(|of| of.conflicts == Conflicts::Cas && !of.is_volume());
        served.map(replicas_of).fold(USUAL_REPLICAS, u8::max).min(u8::try_from(nodes).unwrap_or(u8::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::release::ReleaseLevel;
    use crate::ring::samples;
    use crate::ring::transition::plans::{Departure, StagedChange};
    use crate::ring::transition::staging::ClusterEdit;
    use crate::types::ids::KeyspaceId;

    fn with_ledger(map: ClusterMap) -> ClusterMap {
        ClusterMap { level: ReleaseLevel::NEWEST, ..map }.with_ledger().expect("allowed").expect("it is new")
    }

    fn replicas(keyspace: KeyspaceId, n: u8) -> StagedChange {
        StagedChange::Replicas(keyspace, Quorum { n, r: n / 2 + 1, w: n / 2 + 1 })
    }

    fn replicas_after(map: &ClusterMap, staged: Vec<StagedChange>) -> Option<u8> {
        let mut map = map.clone();
        map.plans.staged = staged;
        let next = map.edited(&ClusterEdit::Commit(1), None).expect("allowed")?;
        Some(next.plans.change?.quorums.get(&map.keyspace(LEDGER)?.id)?.n)
    }

    #[test]
    fn the_ledger_is_created_once() {
        let map = with_ledger(samples::map(3));
        assert_eq!(ClusterMap::decode(&map.encode()).as_ref(), Ok(&map));
        assert_eq!(map.with_ledger(), Ok(None));
    }

    #[test]
    fn a_ledger_that_is_created_while_one_of_three_nodes_is_replaced_has_three_replicas() {
        let mut map = ClusterMap { level: ReleaseLevel::NEWEST, ..samples::map(3) };
        let newcomer = samples::map(4).layout.members[3].clone();
        let replace = StagedChange::Replace { old: map.layout.members[0].id, new: newcomer.id };
        map.plans.staged = vec![StagedChange::Add(newcomer), replace];
        let copying = map.edited(&ClusterEdit::Commit(1), None).expect("allowed").expect("a change begins");
        let map = with_ledger(copying);
        assert_eq!(map.keyspace(LEDGER).map(|ledger| ledger.n), Some(3));
        assert_eq!(ClusterMap::decode(&map.encode()).as_ref(), Ok(&map));
    }

    #[test]
    fn the_ledger_grows_with_a_keyspace_and_does_not_keep_a_node_from_leaving() {
        let mut map = with_ledger(samples::map(5));
        map.keyspaces[0].conflicts = Conflicts::Cas;
        let default = map.keyspaces[0].clone();
        assert_eq!(map.check_ledger_covers(&default), Ok(()));
        assert!(map.check_ledger_covers(&Keyspace { n: 5, ..default.clone() }).is_err());
        assert_eq!(replicas_after(&map, vec![replicas(default.id, 5)]), Some(5));
        assert_eq!(replicas_after(&map, vec![replicas(map.keyspaces[1].id, 1)]), None);

        let map = with_ledger(samples::map(3));
        let leave = StagedChange::Leave(map.layout.members[0].id, Departure::IsBanned);
        assert_eq!(replicas_after(&map, vec![replicas(default.id, 2), leave]), Some(2));
    }
}
