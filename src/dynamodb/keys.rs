//! Turns key attributes into the keys of records and the terms of indexes. Both are stored formats, which
//! `tests/rooms/dynamodb/formats.rs` pins.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::error::BadInput;
use super::index_value::Origin;
use super::limits::{HASH_KEY_BYTES, RANGE_KEY_BYTES};
use super::value::{Item, Scalar};
use crate::types::attribute::{KeyAttribute, ScalarType, TermAttributes};
use crate::types::decimal::sortable;
use crate::types::hash;
use crate::types::key::Key;

/// A partition key of this length or more is stored as its beginning and its hash, which together have this length.
const HASHED_KEY_BYTES: usize = 992;
const KEY_HASH_BYTES: usize = 32;
const TERM_HASH_BYTES: usize = 16;

/// The key attributes of a table.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeySchema {
    pub partition: KeyAttribute,
    pub sort: Option<KeyAttribute>,
}

fn hex(bytes: &[u8]) -> String {
    let nibbles = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    nibbles.filter_map(|nibble| char::from_digit(nibble.into(), 16)).collect()
}

/// A long key keeps its beginning, so that rights on a prefix apply to it.
pub fn partition_key(value: &Scalar) -> Bytes {
    let bytes = match value {
        Scalar::String(text) => text.as_bytes(),
        Scalar::Number(number) => return number.to_string().into(),
        Scalar::Binary(bytes) => bytes,
    };
    if bytes.len() < HASHED_KEY_BYTES {
        return Bytes::copy_from_slice(bytes);
    }
    [&bytes[..HASHED_KEY_BYTES - KEY_HASH_BYTES], &hash::of::<KEY_HASH_BYTES>(bytes)].concat().into()
}

/// Bytes that sort like the value.
pub fn sort_key(value: &Scalar) -> Bytes {
    value.bytes().map_or_else(|| ordered_text(value).into(), Bytes::copy_from_slice)
}

/// The beginning of a term of a global index. It has a fixed length, so the sort key can follow without a separator.
fn hashed_text(values: &[&Scalar]) -> String {
    let hash_of = |value: &&Scalar| hash::of::<TERM_HASH_BYTES>(&partition_key(value));
    match &Vec::from_iter(values.iter().map(hash_of))[..] {
        [one] => hex(one),
        several => hex(&hash::of::<TERM_HASH_BYTES>(several.as_flattened())),
    }
}

/// Text that sorts like the value. The text of a prefix is a prefix of the text.
pub fn ordered_text(value: &Scalar) -> String {
    match value {
        Scalar::String(text) => text.clone(),
        Scalar::Number(number) => sortable(&number.to_string()).expect("the exponent is within the range"),
        Scalar::Binary(bytes) => hex(bytes),
    }
}

/// Like [`ordered_text`], but without the character 0. In a term, that character ends each attribute of the sort key but the last.
/// So a value sorts before all values that begin with it, whatever attributes follow.
pub fn escaped_text(value: &Scalar) -> String {
    ordered_text(value).replace('\x01', "\x01\x02").replace('\0', "\x01\x01")
}

/// The beginning of all terms whose first attributes have these values. The sort key must have a further attribute, or none at all.
pub fn term_prefix(hashed: &[&Scalar], ordered: &[&Scalar]) -> String {
    let mut prefix = if hashed.is_empty() { String::new() } else { hashed_text(hashed) };
    for value in ordered {
        prefix += &escaped_text(value);
        prefix.push('\0');
    }
    prefix
}

/// The term by which an index finds `item`. `None` if one of the attributes is missing, or is not valid as a key.
pub fn term(attributes: &TermAttributes, item: &Item) -> Option<String> {
    let hashed = find_all(&attributes.hashed, HASH_KEY_BYTES, item)?;
    let mut ordered = find_all(&attributes.ordered, RANGE_KEY_BYTES, item)?;
    let last = ordered.pop().map(ordered_text).unwrap_or_default();
    Some(term_prefix(&hashed, &ordered) + &last)
}

/// Refuses a key that is empty, or has over `bytes_max` bytes.
pub fn check_length(name: &str, value: &Scalar, bytes_max: usize) -> Result<(), BadInput> {
    if value.size() == 0 {
        let kind = if value.kind() == ScalarType::Binary { "binary" } else { "string" };
        return Err(BadInput::new(format!(
            "One or more parameter values are not valid. \
             The AttributeValue for a key attribute cannot contain an empty {kind} value. Key: {name}"
        )));
    }
    if value.size() > bytes_max {
        return Err(BadInput::parameter(if bytes_max == HASH_KEY_BYTES {
            format!("Size of hashkey has exceeded the maximum size limit of{bytes_max} bytes")
        } else {
            format!("Aggregated size of all range keys has exceeded the size limit of {bytes_max} bytes")
        }));
    }
    Ok(())
}

/// The value of a key attribute, if `item` has one.
fn find<'a>(
    attribute: &KeyAttribute,
    bytes_max: usize,
    item: &'a Item,
) -> Result<Option<&'a Scalar>, BadInput> {
    let KeyAttribute { name, kind } = attribute;
    let Some(value) = item.get(name) else { return Ok(None) };
    let Some(scalar) = value.scalar().filter(|scalar| scalar.kind() == *kind) else {
        return Err(BadInput::parameter(format!(
            "Type mismatch for key {name} expected: {} actual: {}",
            kind.name(),
            value.type_name()
        ))
        .into_mismatch());
    };
    check_length(name, scalar, bytes_max)?;
    Ok(Some(scalar))
}

fn find_all<'a>(attributes: &[KeyAttribute], bytes_max: usize, item: &'a Item) -> Option<Vec<&'a Scalar>> {
    attributes.iter().map(|attribute| find(attribute, bytes_max, item).ok()?).collect()
}

/// Refuses a `Key` parameter unless it has exactly these attributes, with their types.
pub fn check_exactly<'a>(
    mut attributes: impl Iterator<Item = &'a KeyAttribute> + Clone,
    key: &Item,
) -> Result<(), BadInput> {
    let has_others = key.iter().any(|(name, _)| attributes.clone().all(|known| known.name != name));
    let is_given = |KeyAttribute { name, kind }: &KeyAttribute| {
        key.get(name).is_some_and(|value| value.type_name() == kind.name())
    };
    if has_others || !attributes.all(is_given) {
        return Err(BadInput::new("The provided key element does not match the schema").into_mismatch());
    }
    Ok(())
}

impl KeySchema {
    pub fn attributes(&self) -> impl Iterator<Item = &KeyAttribute> + Clone {
        [&self.partition].into_iter().chain(&self.sort)
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.attributes().map(|attribute| attribute.name.as_str())
    }

    /// The key of the record that stores `item`.
    pub fn key_of(&self, item: &Item) -> Result<Key, BadInput> {
        let required = |attribute: &KeyAttribute, bytes_max: usize| {
            let missing = || {
                BadInput::parameter(format!("Missing the key {} in the item", attribute.name)).into_mismatch()
            };
            find(attribute, bytes_max, item)?.ok_or_else(missing)
        };
        let partition = partition_key(required(&self.partition, HASH_KEY_BYTES)?);
        let sort = match &self.sort {
            Some(attribute) => sort_key(required(attribute, RANGE_KEY_BYTES)?),
            None => Bytes::new(),
        };
        Key::new(partition, sort).map_err(BadInput::parameter)
    }

    /// The key that a `Key` parameter names.
    pub fn key_named(&self, key: &Item) -> Result<Key, BadInput> {
        check_exactly(self.attributes(), key)?;
        self.key_of(key)
    }

    /// Refuses an item with an attribute that is not valid as a key of this index. A missing attribute is fine.
    pub fn check_indexable(&self, item: &Item, origin: Origin<'_>) -> Result<(), BadInput> {
        for (attribute, bytes_max) in self.attributes().zip([HASH_KEY_BYTES, RANGE_KEY_BYTES]) {
            if let Some(value) = item.get(&attribute.name) {
                origin.check(attribute, value, bytes_max)?;
            }
        }
        Ok(())
    }
}
