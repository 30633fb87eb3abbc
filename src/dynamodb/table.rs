//! The schema of a table. The cluster map stores the fields in this order, and backups store them under these names.
//!
//! A schema is *extended* if it has a part that is newer than that order. The cluster map then stores it as JSON.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer, Serialize};

use super::error::{BadInput, echo};
use super::index_key::IndexKey;
use super::index_value::Origin;
use super::keys::KeySchema;
use super::limits::{
    GLOBAL_INDEXES, KEY_ATTRIBUTES, KEY_NAME_BYTES, LOCAL_INDEXES, PROJECTED_ATTRIBUTES, TAG_KEY_CHARS,
    TAG_VALUE_CHARS, TAGS,
};
use super::value::Item;
use crate::types::attribute::{KeyAttribute, ScalarType, TermAttributes};
use crate::types::error::Invalid;
use crate::types::index::Index;
use crate::types::key::Key;
use crate::types::policy::check_long_name;
use crate::types::time::WallMs;

/// The name of the index of a table's TTL attribute. No request can name it, because of its brackets.
pub const EXPIRY_INDEX: &str = "(TTL)";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Table {
    /// The `TableId`. It also tells a node whether its own `CreateTable` has won, or one with the same name on another node.
    pub id: String,
    pub created_ms: WallMs,
    pub key: KeySchema,
    pub indexes: Vec<TableIndex>,
    /// The attribute that says when an item expires, in seconds since 1970.
    pub ttl_attribute: Option<String>,
    /// Whether the table can't be deleted.
    pub is_protected: bool,
    pub capacity: Capacity,
    /// The `TableClass`, which is only remembered.
    pub class: Option<String>,
    pub tags: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "only_in_json")]
    pub encryption: Option<Encryption>,
}

/// An enabled `SSESpecification`. `DescribeTable` returns it, but Quoral encrypts nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Encryption {
    /// The `KMSMasterKeyId`.
    pub key: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TableIndex {
    pub name: String,
    pub key: IndexKey,
    pub is_local: bool,
    /// Whether `UpdateTable` has added it. The table is active while such an index is built.
    pub is_added: bool,
    /// The attributes that queries return besides the keys. `None` means all.
    pub projected: Option<Vec<String>>,
    pub capacity: Capacity,
}

/// Settings that limit nothing. They are remembered because tools such as Terraform compare them with what they have set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Capacity {
    /// `None` with the billing mode `PAY_PER_REQUEST`.
    pub provisioned: Option<Units>,
    pub on_demand: Option<Units>,
    pub warm: Option<Units>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Units {
    pub read: Option<i64>,
    pub write: Option<i64>,
}

impl Capacity {
    /// Whether Amazon keeps such a table in one partition, which serves 3 000 read units or 1 000 write units.
    pub fn fits_one_partition(self) -> bool {
        let Some(Units { read: Some(read), write: Some(write) }) = self.provisioned else { return false };
        read.saturating_add(write.saturating_mul(3)) <= 3_000
    }
}

/// Reads a field of an extended schema. In `postcard` it has no bytes.
fn only_in_json<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    if from.is_human_readable() { T::deserialize(from) } else { Ok(T::default()) }
}

fn declare(name: &str, is_per_key: bool, attributes: TermAttributes) -> Index {
    let names = attributes.hashed.iter().chain(&attributes.ordered).map(|attribute| attribute.name.as_str());
    let field = Vec::from_iter(names).join(", ");
    Index { name: name.to_owned(), field, is_number: false, is_per_key, attributes: Some(attributes.into()) }
}

fn check_count(what: &str, count: usize, most: usize) -> Result<(), BadInput> {
    if count > most {
        return Err(BadInput::parameter(format!("Number of {what} exceeds per-table limit of {most}")));
    }
    Ok(())
}

fn check_distinct<'a>(mut key: impl Iterator<Item = &'a str>) -> Result<(), BadInput> {
    let mut names = BTreeSet::new();
    if !key.all(|name| names.insert(name)) {
        let text = "Both the Hash Key and the Range Key element in the KeySchema have the same name";
        return Err(BadInput::new(text));
    }
    Ok(())
}

impl TableIndex {
    /// The entries of a local index are already grouped by partition key, so its terms leave that key out.
    pub fn term_attributes(&self) -> TermAttributes {
        let hashed = if self.is_local { Vec::new() } else { self.key.partition.clone() };
        TermAttributes { hashed, ordered: self.key.sort.clone() }
    }

    fn validate(&self, table: &KeySchema) -> Result<(), BadInput> {
        let name = &self.name;
        check_long_name("IndexName", name).map_err(BadInput::parameter)?;
        let IndexKey { partition, sort } = &self.key;
        let most = if self.is_local { 1 } else { KEY_ATTRIBUTES };
        if !(1..=most).contains(&partition.len()) || sort.len() > most {
            return Err(BadInput::parameter(format!(
                "The KeySchema of index {name} needs a HASH key, and may have at most {most} HASH and {most} RANGE keys"
            )));
        }
        check_distinct(self.key.names())?;
        if !self.is_local {
            return Ok(());
        }
        let problem = if table.sort.is_none() {
            "Table KeySchema does not have a range key, which is required when specifying a LocalSecondaryIndex".into()
        } else if sort.is_empty() {
            format!("Index KeySchema does not have a range key for index: {name}")
        } else if partition[0] != table.partition {
            format!(
                "Index KeySchema does not have the same leading hash key as table KeySchema for index: {name}. \
                 index hash key: {}, table hash key: {}",
                echo(&partition[0].name),
                echo(&table.partition.name)
            )
        } else {
            return Ok(());
        };
        Err(BadInput::parameter(problem))
    }
}

impl Table {
    /// Reads the field `table` of a gRPC message, which is empty for a keyspace that is not a table.
    pub fn from_json(json: &str) -> Result<Option<Table>, Invalid> {
        if json.is_empty() {
            return Ok(None);
        }
        let read = || -> Result<Table, BadInput> {
            let table: Table = serde_json::from_str(json)?;
            table.validate()?;
            Ok(table)
        };
        read().map(Some).map_err(|why| Invalid::new("table", why.to_string()))
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("JSON can hold each field")
    }

    pub fn index(&self, name: &str) -> Option<&TableIndex> {
        self.indexes.iter().find(|index| index.name == name)
    }

    /// Whether only JSON can hold the schema.
    pub fn is_extended(&self) -> bool {
        self.encryption.is_some() || self.indexes.iter().any(|index| index.key.simple().is_none())
    }

    /// The key by which a query of this index finds items. With `None` it is the table's own.
    pub fn search_key<'a>(&self, index: Option<&'a TableIndex>) -> Cow<'a, IndexKey> {
        index.map_or_else(|| Cow::Owned(self.key.clone().into()), |index| Cow::Borrowed(&index.key))
    }

    /// The attributes of `item` that a query of `index` returns. `None` if that is all of them.
    pub fn projection(&self, index: &TableIndex, item: &Item) -> Option<Item> {
        let others = index.projected.as_ref()?.iter().map(String::as_str);
        Some(item.only(self.key.names().chain(index.key.names()).chain(others)))
    }

    /// The key attributes of the table and of its indexes.
    pub fn key_attributes(&self) -> BTreeSet<&KeyAttribute> {
        self.key.attributes().chain(self.indexes.iter().flat_map(|index| index.key.attributes())).collect()
    }

    /// The indexes that each node keeps for this table.
    pub fn declared_indexes(&self) -> Vec<Index> {
        let secondary = |index: &TableIndex| declare(&index.name, index.is_local, index.term_attributes());
        let mut declared: Vec<Index> = self.indexes.iter().map(secondary).collect();
        if let Some(name) = self.ttl_attribute.clone() {
            let ordered = vec![KeyAttribute { name, kind: ScalarType::Number }];
            declared.push(declare(EXPIRY_INDEX, false, TermAttributes { hashed: Vec::new(), ordered }));
        }
        declared
    }

    /// Checks that `item` may be put into the table, and returns its key.
    pub fn admit(&self, item: &Item) -> Result<Key, BadInput> {
        let key = self.key.key_of(item)?;
        for index in &self.indexes {
            index.key.check_indexable(item, Origin::Item { index: &index.name })?;
        }
        Ok(key)
    }

    pub fn validate(&self) -> Result<(), BadInput> {
        let local = self.indexes.iter().filter(|index| index.is_local).count();
        check_count("LocalSecondaryIndexes", local, LOCAL_INDEXES)?;
        if self.indexes.len() - local > GLOBAL_INDEXES {
            let problem =
                format!("GlobalSecondaryIndex count exceeds the per-table limit of {GLOBAL_INDEXES}");
            return Err(BadInput::parameter(problem));
        }
        let mut names = BTreeSet::new();
        for index in &self.indexes {
            index.validate(&self.key)?;
            if !names.insert(&index.name) {
                return Err(BadInput::parameter(format!("Duplicate index name: {}", index.name)));
            }
        }
        self.validate_attributes()?;
        check_count("tags", self.tags.len(), TAGS)?;
        for (key, value) in &self.tags {
            if !(1..=TAG_KEY_CHARS).contains(&key.chars().count()) || value.chars().count() > TAG_VALUE_CHARS
            {
                return Err(BadInput::parameter(format!(
                    "A tag needs a key of 1 to {TAG_KEY_CHARS} characters, and a value of up to {TAG_VALUE_CHARS}. Key: {}",
                    echo(key)
                )));
            }
        }
        Ok(())
    }

    fn validate_attributes(&self) -> Result<(), BadInput> {
        check_distinct(self.key.names())?;
        let mut names = BTreeSet::new();
        for KeyAttribute { name, .. } in self.key_attributes() {
            if !names.insert(name) {
                return Err(BadInput::parameter(format!(
                    "Cannot change the type of attribute {}",
                    echo(name)
                )));
            }
        }
        let projected = || self.indexes.iter().flat_map(|index| &index.projected).flatten();
        check_count("projected attributes in all indexes", projected().count(), PROJECTED_ATTRIBUTES)?;
        for name in names.into_iter().chain(projected()).chain(&self.ttl_attribute) {
            if !(1..=KEY_NAME_BYTES).contains(&name.len()) {
                let problem =
                    format!("The attribute name '{}' must have 1 to {KEY_NAME_BYTES} bytes", echo(name));
                return Err(BadInput::parameter(problem));
            }
        }
        Ok(())
    }
}
