//! What the cluster map remembers of a dropped keyspace whose records are kept. `src/ring/kept.rs` has the rules.

use serde::{Deserialize, Serialize};

use super::access::Audited;
use crate::dynamodb::table::Table;
use crate::types::ids::MapVersion;
use crate::types::index::Index;
use crate::types::log_position::VolumeNumber;
use crate::types::time::WallMs;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dropped {
    /// Of the map that has dropped it.
    pub version: MapVersion,
    pub at: WallMs,
    /// The newest volume at that time. The keyspace is kept until this one is dropped.
    pub last_volume: VolumeNumber,
    /// Whether another keyspace has had its name since.
    pub is_replaced: bool,
    pub schema: Schema,
}

/// What a restore gives its target, besides the settings in its `Keyspace`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    /// As JSON, because only that can hold each table.
    pub(super) table: Option<String>,
    /// Empty for a table, whose schema declares them.
    pub indexes: Vec<Index>,
    pub audit: Audited,
}

impl Schema {
    pub fn table(&self) -> Option<Table> {
        Table::from_json(self.table.as_ref()?).ok()?
    }

    pub(super) fn is_sound(&self) -> bool {
        self.table.is_some() == self.table().is_some() && self.indexes.iter().all(|of| of.validate().is_ok())
    }

    pub(super) fn bytes(&self) -> usize {
        let of_indexes: usize = self.indexes.iter().map(|index| index.name.len() + index.field.len()).sum();
        of_indexes + self.table.as_ref().map_or(0, String::len)
    }
}
