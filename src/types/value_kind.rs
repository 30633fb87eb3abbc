//! The kinds of values: plain bytes, and the collections of Redis. The order of the variants is a stored format.

use serde::{Deserialize, Serialize};

use super::error::Invalid;

/// How the bytes of a value are read. Only Redis commands look into a collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub enum ValueKind {
    #[default]
    Bytes,
    Hash,
    List,
    Set,
    SortedSet,
}

impl ValueKind {
    /// The name that the Redis command `TYPE` returns.
    pub fn name(self) -> &'static str {
        match self {
            ValueKind::Bytes => "string",
            ValueKind::Hash => "hash",
            ValueKind::List => "list",
            ValueKind::Set => "set",
            ValueKind::SortedSet => "zset",
        }
    }

    /// The name of a collection. Rows and answers have no type for plain bytes, so that older programs can read them.
    pub fn collection(self) -> Option<&'static str> {
        (self != ValueKind::Bytes).then(|| self.name())
    }

    /// The kind that has this [`ValueKind::name`].
    pub fn named(name: &str) -> Result<ValueKind, Invalid> {
        let all = [ValueKind::Bytes, ValueKind::Hash, ValueKind::List, ValueKind::Set, ValueKind::SortedSet];
        let found = all.into_iter().find(|kind| kind.name() == name);
        found.ok_or_else(|| Invalid::new("type", "must be string, hash, list, set or zset"))
    }
}
