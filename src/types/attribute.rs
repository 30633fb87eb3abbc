//! The key attributes of DynamoDB's tables and indexes. The cluster map and backups store these types.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ScalarType {
    String,
    Number,
    Binary,
}

impl ScalarType {
    /// As DynamoDB spells it.
    pub fn name(self) -> &'static str {
        match self {
            ScalarType::String => "S",
            ScalarType::Number => "N",
            ScalarType::Binary => "B",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyAttribute {
    pub name: String,
    pub kind: ScalarType,
}

/// The attributes of which an index of a table makes its terms (`src/dynamodb/keys.rs`).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TermAttributes {
    /// A term begins with the hash of these.
    pub hashed: Vec<KeyAttribute>,
    /// The rest of the term sorts like these, the first one first.
    pub ordered: Vec<KeyAttribute>,
}
