//! What operators and clients are told about the quotas of keyspaces. `src/quorum/quota.rs` decides on writes.

use super::layout::ClusterMap;
use crate::types::ids::KeyspaceId;
use crate::types::limits::QUOTA_WARN_PERCENT;
use crate::types::policy::Keyspace;
use crate::types::sizes::{Size, dead_ceiling};
use crate::types::units;

impl ClusterMap {
    /// Whether the expired values of a keyspace are shrunk (`src/tombstone/shrink.rs`).
    pub fn shrinks(&self, keyspace: KeyspaceId) -> bool {
        self.modes.quotas.contains_key(&keyspace) && self.level.brings().dead_row_ceilings
    }

    fn shown_quota(&self, keyspace: &Keyspace) -> String {
        units::show(self.modes.quotas.get(&keyspace.id).copied().unwrap_or(0), &units::SIZES)
    }

    fn ways_to_make_room(&self, keyspace: &Keyspace) -> String {
        let has_history = self.modes.histories.logs.values().any(|log| log.keyspace == keyspace.id);
        let free = if has_history {
            "its history counts too, and keeps deleted values for its window, so see `quoral history discard --help`"
        } else if self.modes.indexes.contains_key(&keyspace.id) {
            "delete keys, drop an index"
        } else {
            "delete keys"
        };
        format!("{free}, or raise the quota with `quoral keyspace update {} --quota SIZE`", keyspace.name)
    }

    /// Why a write is refused.
    pub fn full_quota(&self, keyspace: &Keyspace) -> String {
        let (quota, advice) = (self.shown_quota(keyspace), self.ways_to_make_room(keyspace));
        format!("keyspace {:?} has reached its quota of {quota}: {advice}", keyspace.name)
    }

    /// Says that the dead rows of a keyspace take `share` of their ceiling, and what to do.
    fn about_dead_rows(&self, keyspace: &Keyspace, share: &str, state: &str) -> String {
        let quota = self.modes.quotas.get(&keyspace.id).copied().unwrap_or(0);
        let ceiling = units::show(dead_ceiling(quota), &units::SIZES);
        let name = &keyspace.name;
        format!(
            "the dead rows of keyspace {name:?} {share} the {ceiling} that its quota allows them{state}: deleted and \
             expired keys stay until they are purged, which by default takes over four hours, and needs all nodes. \
             Raise the quota with `quoral keyspace update {name} --quota SIZE`"
        )
    }

    /// Why a write of a new key is refused.
    pub fn full_of_dead_rows(&self, keyspace: &Keyspace) -> String {
        self.about_dead_rows(keyspace, "have reached", ", so new keys are refused")
    }

    /// The names of the keyspaces that have reached their quotas, or the ceilings of their dead rows.
    pub fn full_quotas(&self, used: impl Fn(KeyspaceId) -> Size) -> Vec<String> {
        let is_full = |of: &&Keyspace| {
            self.modes.quotas.get(&of.id).is_some_and(|quota| {
                let used = used(of.id);
                used.bytes >= *quota || used.dead_bytes >= dead_ceiling(*quota)
            })
        };
        self.keyspaces.iter().filter(is_full).map(|keyspace| keyspace.name.clone()).collect()
    }

    /// One line of `status` for each quota and each ceiling of dead rows that is near, or reached.
    pub fn quota_notes(&self, used: impl Fn(KeyspaceId) -> Size) -> Vec<String> {
        let mut notes = Vec::new();
        for keyspace in self.keyspaces.iter() {
            let Some(&quota) = self.modes.quotas.get(&keyspace.id) else { continue };
            let used = used(keyspace.id);
            let percent = used.bytes.saturating_mul(100) / quota;
            if percent >= QUOTA_WARN_PERCENT {
                let state = if percent < 100 { "" } else { ", and refuses writes that add data" };
                let (quota, advice) = (self.shown_quota(keyspace), self.ways_to_make_room(keyspace));
                notes.push(format!(
                    "keyspace {:?} uses {percent}% of its quota of {quota}{state}: {advice}",
                    keyspace.name
                ));
            }
            match used.dead_bytes.saturating_mul(100) / dead_ceiling(quota) {
                ..QUOTA_WARN_PERCENT => {}
                100.. => notes.push(self.full_of_dead_rows(keyspace)),
                percent => notes.push(self.about_dead_rows(keyspace, &format!("use {percent}% of"), "")),
            }
        }
        notes
    }
}
