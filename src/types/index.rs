//! The declaration of an index, and the state of its build. `src/quorum/query.rs` says how indexes work.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::attribute::TermAttributes;
use super::error::Invalid;
use super::ids::{LogId, MapVersion};
use super::limits::{INDEX_FIELD_BYTES, INDEX_FIELD_DEPTH};
use super::policy::check_long_name;

/// Names the entries of an index on disk. It has the version of the cluster map that created the index, so it is never used again.
///
/// One map can create all indexes of a table. Their ids lie in the upper half of the numbers, with [`IndexId::SLOTS`] for each version.
/// The quarter below them is for the hidden indexes of histories.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct IndexId(pub u64);

impl IndexId {
    pub const SLOTS: u64 = 32;
    const FIRST_OF_TABLES: u64 = 1 << 63;
    const FIRST_HIDDEN: u64 = 1 << 62;
    pub const HIDDEN: RangeInclusive<IndexId> =
        IndexId(IndexId::FIRST_HIDDEN)..=IndexId(IndexId::FIRST_OF_TABLES - 1);

    /// The id of an index that belongs to no table.
    pub fn of(created: MapVersion) -> IndexId {
        IndexId(created.0)
    }

    pub fn of_table(created: MapVersion, slot: u64) -> IndexId {
        IndexId(created.0.saturating_mul(IndexId::SLOTS).saturating_add(IndexId::FIRST_OF_TABLES + slot))
    }

    /// The id of the hidden index that comes with a log.
    pub fn of_log(log: LogId) -> IndexId {
        IndexId(IndexId::FIRST_HIDDEN.saturating_add(log.0))
    }

    pub fn is_hidden(self) -> bool {
        IndexId::HIDDEN.contains(&self)
    }

    /// The ids that only maps after `version` can give.
    pub fn after(version: MapVersion) -> [RangeInclusive<IndexId>; 3] {
        let next = MapVersion(version.0.saturating_add(1));
        [
            IndexId::of(next)..=IndexId(IndexId::FIRST_HIDDEN - 1),
            IndexId::of_log(LogId(next.0))..=IndexId(IndexId::FIRST_OF_TABLES - 1),
            IndexId::of_table(next, 0)..=IndexId(u64::MAX),
        ]
    }
}

/// It never changes. Manifests of backups have the names of these fields.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Index {
    /// Unique in its keyspace.
    pub name: String,
    /// The names of nested JSON objects' members, with dots between them.
    pub field: String,
    /// Whether terms are numbers, and not text.
    pub is_number: bool,
    /// Whether a query looks into one partition key only.
    pub is_per_key: bool,
    /// Set for an index of a DynamoDB table, whose `field` is only for display (`src/ring/tables.rs`).
    #[serde(skip)]
    pub attributes: Option<Arc<TermAttributes>>,
}

impl Index {
    /// The error names the field of the request.
    pub fn validate(&self) -> Result<(), Invalid> {
        check_long_name("name", &self.name)?;
        Invalid::check_max("field", self.field.len(), INDEX_FIELD_BYTES, "bytes")?;
        Invalid::check_max("field", self.field.split('.').count(), INDEX_FIELD_DEPTH, "names")?;
        if self.field.split('.').any(str::is_empty) || self.field.contains(char::is_control) {
            let problem =
                format!("is {:?}, must be names with dots between them, like contact.email", self.field);
            return Err(Invalid::new("field", problem));
        }
        // Such a field would be valid, and would find nothing.
        if self.field.starts_with("$.")
            || self.field.starts_with('/')
            || self.field.split('.').any(|name| name.ends_with(']'))
        {
            let problem = format!(
                "is {:?}, must be like contact.email, without `$.`, a first `/` or brackets",
                self.field
            );
            return Err(Invalid::new("field", problem));
        }
        Ok(())
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Index { name, field, is_number, is_per_key, .. } = self;
        write!(f, "{name} field={field:?} number={is_number} per_key={is_per_key}")
    }
}

/// How far one node has built one index.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Build {
    /// Of all partitions of the cluster.
    pub partitions: u32,
    /// Why the build waits. Mostly empty.
    pub problem: String,
}
