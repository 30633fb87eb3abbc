//! The keys of a DynamoDB table that are numbers, as people type and read them.
//!
//! A table stores a number as a sort key in a form that keeps the order: 9 becomes `150019`. Programs pass that form, and it can
//! look like another number.
//!
//! Invariants:
//! 1. A stored form always names the item that is stored under it. If it can also be read as another number, a remark says so.
//! 2. What [`NumberKeys::sort_number`] writes names the same item when it is typed.
//!
//! The texts with two meanings are some whole numbers of six or more digits that begin with 148 to 151.
//!
//! `scan`, `watch` and `transact` show the number on a terminal, while `top` and `inspect --data-dir` know only the stored form. The
//! command line learns the types of a table's keys from `ListKeyspaces`. So behind a proxy that forbids this call, only the stored
//! form works.

use bytes::Bytes;

use super::escape::excerpt;
use crate::dynamodb::keys::{self, KeySchema};
use crate::dynamodb::number::Number;
use crate::dynamodb::value::Scalar;
use crate::ring::layout::ClusterMap;
use crate::types::attribute::{KeyAttribute, ScalarType};
use crate::types::decimal::from_sortable;
use crate::types::error::Invalid;
use crate::types::key::Key;

/// Which keys of a keyspace are numbers. The default has none, and leaves all keys as they are.
#[derive(Debug, Clone, Copy, Default)]
pub struct NumberKeys {
    partition: bool,
    sort: bool,
}

/// A key that a user has named.
#[derive(Debug, Clone)]
pub struct NamedKey {
    /// For messages.
    pub typed: Key,
    /// For requests.
    pub stored: Key,
    pub sort_number: Option<String>,
    /// What the user must be told, because the sort key may not mean what was meant.
    pub remark: Option<String>,
}

fn typed_number(text: &[u8]) -> Option<Number> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// `None` unless `stored` is exactly what a table stores for some number.
fn stored_number(stored: &[u8]) -> Option<Number> {
    let number = from_sortable(str::from_utf8(stored).ok()?)?.parse().ok()?;
    if keys::sort_key(&Scalar::Number(number)) == stored { Some(number) } else { None }
}

impl NumberKeys {
    pub fn of(schema: &KeySchema) -> NumberKeys {
        let is_number = |attribute: &KeyAttribute| attribute.kind == ScalarType::Number;
        NumberKeys {
            partition: is_number(&schema.partition),
            sort: schema.sort.as_ref().is_some_and(is_number),
        }
    }

    pub fn in_map(map: &ClusterMap, keyspace: &str) -> NumberKeys {
        let table = map.keyspace(keyspace).and_then(|keyspace| map.modes.tables.get(&keyspace.id));
        table.map(|table| NumberKeys::of(&table.key)).unwrap_or_default()
    }

    /// False if this key means the same in each keyspace, so that nobody needs to ask for a schema.
    pub fn may_apply(partition: &Bytes, sort: &[u8]) -> bool {
        let both = NumberKeys { partition: true, sort: true };
        both.partition_key(partition) != *partition || typed_number(sort).or(stored_number(sort)).is_some()
    }

    pub fn has_sort_numbers(self) -> bool {
        self.sort
    }

    /// A number is stored without an exponent and without needless zeros.
    pub fn partition_key(self, typed: &Bytes) -> Bytes {
        match typed_number(typed) {
            Some(number) if self.partition => keys::partition_key(&Scalar::Number(number)),
            _ => typed.clone(),
        }
    }

    /// The stored form of a sort key, and a remark for the user.
    pub fn sort_key(self, typed: &Bytes) -> (Bytes, Option<String>) {
        if !self.sort || typed.is_empty() {
            return (typed.clone(), None);
        }
        let text = excerpt(typed);
        let remark = match (stored_number(typed), typed_number(typed)) {
            (None, Some(number)) => return (keys::sort_key(&Scalar::Number(number)), None),
            (None, None) => Some(format!("the sort keys of this table are numbers, and \"{text}\" is none")),
            (Some(stored), Some(number)) if stored != number => Some(format!(
                "the sort key {text} is read as the stored form of the number {stored}; for the number {text}, write {text}.0"
            )),
            (Some(_), _) => None,
        };
        (typed.clone(), remark)
    }

    /// Like [`NumberKeys::sort_key`], for the start or the end of a range. A bound need not be a whole stored form, so each whole number
    /// has two meanings here.
    pub fn bound(self, typed: &Bytes) -> (Bytes, Option<String>) {
        let (stored, remark) = self.sort_key(typed);
        let is_whole_number = typed.iter().all(|byte| byte.is_ascii_digit() || *byte == b'-');
        if stored == typed || !is_whole_number {
            return (stored, remark);
        }
        let text = excerpt(typed);
        let remark = format!(
            "the bound {text} is read as a number, not as the beginning of a stored form; write {text}.0 to avoid this note"
        );
        (stored, Some(remark))
    }

    pub fn named(self, typed: Key) -> Result<NamedKey, Invalid> {
        let (sort, remark) = self.sort_key(typed.sort_key());
        let sort_number = self.sort_number(&sort);
        let stored = Key::new(self.partition_key(typed.partition_key()), sort)?;
        Ok(NamedKey { typed, stored, sort_number, remark })
    }

    /// The number of a stored sort key. One that looks like a stored form gets `.0`, which no stored form has.
    pub fn sort_number(self, stored: &[u8]) -> Option<String> {
        if !self.sort {
            return None;
        }
        let number = stored_number(stored)?;
        let mut text = number.to_string();
        if stored_number(text.as_bytes()).is_some_and(|other| other != number) {
            text += ".0";
        }
        Some(text)
    }

    /// A stored sort key for people.
    pub fn shown(self, stored: &Bytes) -> Bytes {
        self.sort_number(stored).map_or_else(|| stored.clone(), Bytes::from)
    }
}
