//! Keeps the records of a dropped keyspace for as long as its history can restore it.
//!
//! A *kept* keyspace stays in the cluster map with its id and its owners, under a name that no request can have. So repairs, refills
//! and changes of the cluster treat it like any other. Its log stays open, because the last changes may still be in outboxes or in
//! holds, and a restore needs them. For readers the log has ended. Indexes, feeds, sites and rights go at the drop.
//!
//! Invariants:
//! 1. A keyspace is kept exactly if its log has a [`Dropped`], and that log is `Open`. The decoder checks this.
//! 2. Replicas refuse each request that began under a map from before the drop (`src/node/cluster/ownership.rs`). Otherwise a node
//!    that has missed the drop would acknowledge a write that is meant for a new keyspace with the same name.
//! 3. A drop never fails for lack of room in the map. At the limits, the keyspace that was dropped first is no longer kept.

use std::sync::Arc;

use super::dropped::{Dropped, Schema};
use super::histories::{Fate, Log, LogState};
use super::layout::ClusterMap;
use crate::dynamodb::limits::SCHEMA_BYTES;
use crate::types::ids::{KeyspaceId, LogId, MapVersion};
use crate::types::limits::KEYSPACES_MAX;
use crate::types::policy::{Keyspace, kept_name};
use crate::types::time::WallMs;

impl ClusterMap {
    /// Like [`ClusterMap::has_dropped`], but also true while the records are kept.
    pub fn is_gone_for_clients(&self, id: KeyspaceId) -> bool {
        self.has_dropped(id) || self.keyspace_by_id(id).is_some_and(Keyspace::is_kept)
    }

    /// The oldest map under which a request may use this keyspace (invariant 2).
    pub fn usable_since(&self, keyspace: &Keyspace) -> MapVersion {
        if !keyspace.is_kept() {
            return MapVersion(0);
        }
        let dropped = self.modes.histories.open_log(keyspace.id).and_then(|(_, log)| log.dropped());
        dropped.map_or(MapVersion(0), |dropped| dropped.version)
    }

    /// That of the log's keyspace now, or at its drop.
    pub fn schema_of(&self, log: &Log) -> Schema {
        if let Some(dropped) = log.dropped() {
            return dropped.schema.clone();
        }
        let table = self.modes.tables.get(&log.keyspace).map(|table| table.to_json());
        let own_indexes = self.modes.indexes_of(log.keyspace).filter(|_| table.is_none());
        let indexes = own_indexes.map(|(_, index)| index.clone()).collect();
        Schema { table, indexes, audit: self.access.audited(log.keyspace) }
    }

    /// Drops a keyspace from this map, which is not proposed yet. Its records stay if a restore can use them.
    pub(super) fn drop_keyspace(&mut self, keyspace: KeyspaceId, now: WallMs) {
        let open = self.modes.histories.open_log(keyspace);
        let restorable = open.filter(|(_, log)| matches!(log.state, LogState::Open { .. }));
        let Some((id, log)) = restorable else {
            return self.remove_keyspace(keyspace);
        };
        let last_volume = self.modes.histories.newest_volume;
        let dropped = Dropped {
            version: self.version,
            at: now,
            last_volume,
            is_replaced: false,
            schema: self.schema_of(log),
        };
        let mut log = Log { fate: Some(Fate::Dropped(dropped)), ..log.clone() };
        log.end_stream();

        for kept in self.keyspaces.iter_mut().filter(|known| known.id == keyspace) {
            kept.name = kept_name(kept.id, &kept.name);
        }
        self.forget_settings(keyspace);
        Arc::make_mut(&mut self.modes).histories.logs.insert(id, log);
        self.end_unused_logs();
        self.give_up_surplus();
    }

    /// Notes that a new keyspace takes a name. Times after the drop then belong to that one.
    pub(super) fn note_successor(&mut self, name: &str) {
        for log in self.histories_mut().logs.values_mut().filter(|log| log.name == name) {
            if let Some(Fate::Dropped(dropped)) = &mut log.fate {
                dropped.is_replaced = true;
            }
        }
    }

    /// Invariant 3. The source of a running restore goes last.
    fn give_up_surplus(&mut self) {
        while self.keeps_too_much() {
            let order = |(id, log): (&LogId, &Log)| {
                Some((self.is_in_restore(*id), log.dropped()?.version, log.keyspace))
            };
            let Some((.., oldest)) = self.modes.histories.logs.iter().filter_map(order).min() else { return };
            self.remove_keyspace(oldest);
        }
    }

    /// The limits are those of the keyspaces in use, so that all of these can be dropped at once and still be restored.
    pub(super) fn keeps_too_much(&self) -> bool {
        let dropped = || self.modes.histories.logs.values().filter_map(Log::dropped);
        dropped().count() > KEYSPACES_MAX
            || dropped().map(|of| of.schema.bytes()).sum::<usize>() > SCHEMA_BYTES
    }
}
