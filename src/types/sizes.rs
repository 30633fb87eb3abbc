//! Estimates of how many rows and bytes a keyspace has. `src/node/maintenance/census.rs` makes them, and
//! `src/replica/meter.rs` those for quotas.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ids::KeyspaceId;
use super::limits::QUOTA_DEAD_FACTOR;

/// What counts against the quota of a keyspace, in all of it or in one replica of a tree.
#[derive(Debug, Clone, Copy, Default, Hash, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    /// False if the size is an estimate: a replica has not read the rows yet, and has multiplied their number by a typical size.
    pub is_counted: bool,
    /// The bytes of all that a user can delete.
    pub bytes: u64,
    /// The bytes of tombstones, including those to which expired values were shrunk. They travel apart from
    /// the other fields (`src/rpc/messages/usage.rs`).
    #[serde(skip)]
    pub dead_bytes: u64,
}

/// The most bytes that the dead rows of a keyspace with this quota may take.
pub fn dead_ceiling(quota: u64) -> u64 {
    quota.saturating_mul(QUOTA_DEAD_FACTOR)
}

/// A row is dead if it is deleted or expired, and not purged yet. Bytes are those of keys and records before compression.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KeyspaceSize {
    pub live_rows: u64,
    pub dead_rows: u64,
    pub live_bytes: u64,
    pub dead_bytes: u64,
}

impl KeyspaceSize {
    pub fn rows(self) -> u64 {
        self.live_rows.saturating_add(self.dead_rows)
    }

    pub fn bytes(self) -> u64 {
        self.live_bytes.saturating_add(self.dead_bytes)
    }

    #[must_use]
    pub fn plus(self, other: KeyspaceSize) -> KeyspaceSize {
        KeyspaceSize {
            live_rows: self.live_rows.saturating_add(other.live_rows),
            dead_rows: self.dead_rows.saturating_add(other.dead_rows),
            live_bytes: self.live_bytes.saturating_add(other.live_bytes),
            dead_bytes: self.dead_bytes.saturating_add(other.dead_bytes),
        }
    }

    /// The same rows with so many bytes, of which the dead rows keep their share.
    #[must_use]
    pub fn with_bytes(self, bytes: u64) -> KeyspaceSize {
        let dead_bytes = self.scaled(self.bytes(), bytes).dead_bytes.min(bytes);
        KeyspaceSize { live_bytes: bytes - dead_bytes, dead_bytes, ..self }
    }

    /// The size of a `whole` of which this is a `part`.
    #[must_use]
    pub fn scaled(self, part: u64, whole: u64) -> KeyspaceSize {
        let scale = |count: u64| (count as f64 * whole as f64 / part.max(1) as f64).round() as u64;
        KeyspaceSize {
            live_rows: scale(self.live_rows),
            dead_rows: scale(self.dead_rows),
            live_bytes: scale(self.live_bytes),
            dead_bytes: scale(self.dead_bytes),
        }
    }
}

/// What one node has of a keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Holding {
    /// The number of partitions of which the node is a home replica.
    pub partitions: u32,
    pub size: KeyspaceSize,
}

/// A keyspace is missing until the node has an estimate of it.
pub type Holdings = BTreeMap<KeyspaceId, Holding>;

/// The size of each keyspace without its replicas, from the holdings of any nodes of a cluster with so many `partitions`.
pub fn of_cluster<'a>(
    nodes: impl IntoIterator<Item = &'a Holdings>,
    partitions: u32,
) -> BTreeMap<KeyspaceId, KeyspaceSize> {
    let mut sums: BTreeMap<KeyspaceId, (u64, KeyspaceSize)> = BTreeMap::new();
    for (keyspace, holding) in nodes.into_iter().flatten().filter(|(_, holding)| holding.partitions > 0) {
        let (replicas, size) = sums.entry(*keyspace).or_default();
        *replicas += u64::from(holding.partitions);
        *size = size.plus(holding.size);
    }
    sums.into_iter().map(|(id, (replicas, size))| (id, size.scaled(replicas, partitions.into()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_counts_once_however_many_of_its_replicas_report() {
        let size = |rows| KeyspaceSize {
            live_rows: rows,
            dead_rows: rows / 2,
            live_bytes: rows * 9,
            dead_bytes: rows,
        };
        let node =
            |partitions, rows| Holdings::from([(KeyspaceId(1), Holding { partitions, size: size(rows) })]);
        let nodes = [node(12, 600), node(12, 600), node(8, 400), node(0, 0), Holdings::new()];
        assert_eq!(of_cluster(&nodes, 16), [(KeyspaceId(1), size(800))].into());
        assert_eq!(of_cluster(&nodes[2..], 16), [(KeyspaceId(1), size(800))].into());
        assert!(of_cluster(&nodes[3..], 16).is_empty());
    }
}
