//! The declaration of an index, and the state of its build. `src/quorum/query.rs` says how indexes work.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::error::Invalid;
use super::limits::{INDEX_FIELD_BYTES, INDEX_FIELD_DEPTH};
use super::policy::check_name;

/// It never changes. Its id is the version of the cluster map that created it. Manifests of backups have the names of these fields.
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
}

impl Index {
    /// The error names the field of the request.
    pub fn validate(&self) -> Result<(), Invalid> {
        check_name("name", &self.name)?;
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
        let Index { name, field, is_number, is_per_key } = self;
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
