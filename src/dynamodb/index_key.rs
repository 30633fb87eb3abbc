//! The key of a secondary index. In a global one, the partition key and the sort key may each have several attributes.
//!
//! A key with one attribute for each is stored like that of a table. Any other key has two lists in JSON.
//! `postcard` has no form for such a key.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::error::BadInput;
use super::index_value::Origin;
use super::keys::KeySchema;
use super::limits::{HASH_KEY_BYTES, RANGE_KEY_BYTES};
use super::value::Item;
use crate::types::attribute::KeyAttribute;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexKey {
    pub partition: Vec<KeyAttribute>,
    /// Items are sorted by the first of these, then by the second, and so on.
    pub sort: Vec<KeyAttribute>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Stored {
    Simple(KeySchema),
    Lists { partition: Vec<KeyAttribute>, sort: Vec<KeyAttribute> },
}

impl IndexKey {
    pub fn attributes(&self) -> impl Iterator<Item = &KeyAttribute> + Clone {
        self.partition.iter().chain(&self.sort)
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.attributes().map(|attribute| attribute.name.as_str())
    }

    /// `None` unless a table could have this key.
    pub fn simple(&self) -> Option<KeySchema> {
        match (&self.partition[..], &self.sort[..]) {
            ([partition], [] | [_]) => {
                Some(KeySchema { partition: partition.clone(), sort: self.sort.first().cloned() })
            }
            _ => None,
        }
    }

    /// Simple keys that together have all attributes of this one, each in its role. An update carries these to its coordinator.
    pub fn pairs(&self) -> impl Iterator<Item = KeySchema> {
        (0..self.partition.len().max(self.sort.len())).filter_map(|at| {
            let partition = self.partition.get(at).or(self.partition.first())?.clone();
            Some(KeySchema { partition, sort: self.sort.get(at).cloned() })
        })
    }

    /// Refuses an item with an attribute that is not valid in this key. A missing attribute is fine.
    pub fn check_indexable(&self, item: &Item, origin: Origin<'_>) -> Result<(), BadInput> {
        for (attributes, bytes_max) in [(&self.partition, HASH_KEY_BYTES), (&self.sort, RANGE_KEY_BYTES)] {
            for attribute in attributes {
                if let Some(value) = item.get(&attribute.name) {
                    origin.check(attribute, value, bytes_max)?;
                }
            }
        }
        Ok(())
    }
}

impl From<KeySchema> for IndexKey {
    fn from(key: KeySchema) -> IndexKey {
        IndexKey { partition: vec![key.partition], sort: Vec::from_iter(key.sort) }
    }
}

impl Serialize for IndexKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let lists = || Stored::Lists { partition: self.partition.clone(), sort: self.sort.clone() };
        self.simple().map_or_else(lists, Stored::Simple).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for IndexKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<IndexKey, D::Error> {
        if !deserializer.is_human_readable() {
            return KeySchema::deserialize(deserializer).map(IndexKey::from);
        }
        Ok(match Stored::deserialize(deserializer)? {
            Stored::Simple(key) => key.into(),
            Stored::Lists { partition, sort } => IndexKey { partition, sort },
        })
    }
}
