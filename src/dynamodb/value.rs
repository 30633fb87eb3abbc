//! Items, and the values of their attributes.
//!
//! Maps and sets are sorted vectors. A `BTreeMap` takes hundreds of bytes for one entry, and an item can have 50 000 such maps.

use super::number::Number;
use crate::types::attribute::ScalarType;

/// What a list or a map adds to the size of an item, in bytes. Each element adds one more.
pub(super) const CONTAINER_BYTES: usize = 3;
/// The names of all types.
pub const TYPES: [&str; 10] = ["B", "NULL", "SS", "BOOL", "L", "BS", "N", "NS", "S", "M"];

/// A value that can be a key or a member of a set. Two of one type compare as they do in DynamoDB.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scalar {
    String(String),
    Number(Number),
    Binary(Vec<u8>),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Value {
    Scalar(Scalar),
    Bool(bool),
    Null,
    List(Vec<Value>),
    Map(Item),
    /// It is never empty. Its members have one type, are sorted, and differ.
    Set(Vec<Scalar>),
}

/// The attributes of an item or of a map, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Item(Vec<(String, Value)>);

impl Scalar {
    pub fn kind(&self) -> ScalarType {
        match self {
            Scalar::String(_) => ScalarType::String,
            Scalar::Number(_) => ScalarType::Number,
            Scalar::Binary(_) => ScalarType::Binary,
        }
    }

    /// `None` for a number.
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Scalar::String(text) => Some(text.as_bytes()),
            Scalar::Number(_) => None,
            Scalar::Binary(bytes) => Some(bytes),
        }
    }

    /// See [`Item::size`].
    pub fn size(&self) -> usize {
        match self {
            Scalar::String(text) => text.len(),
            Scalar::Number(number) => number.size(),
            Scalar::Binary(bytes) => bytes.len(),
        }
    }
}

impl Value {
    /// One of [`TYPES`].
    pub fn type_name(&self) -> &'static str {
        match self {
            Value::Scalar(scalar) => scalar.kind().name(),
            Value::Bool(_) => "BOOL",
            Value::Null => "NULL",
            Value::List(_) => "L",
            Value::Map(_) => "M",
            Value::Set(members) => match members[0].kind() {
                ScalarType::String => "SS",
                ScalarType::Number => "NS",
                ScalarType::Binary => "BS",
            },
        }
    }

    pub fn scalar(&self) -> Option<&Scalar> {
        if let Value::Scalar(scalar) = self { Some(scalar) } else { None }
    }

    /// See [`Item::size`].
    pub fn size(&self) -> usize {
        match self {
            Value::Scalar(scalar) => scalar.size(),
            Value::Bool(_) | Value::Null => 1,
            Value::List(list) => CONTAINER_BYTES + list.len() + list.iter().map(Value::size).sum::<usize>(),
            Value::Map(map) => CONTAINER_BYTES + map.len() + map.size(),
            Value::Set(members) => members.iter().map(Scalar::size).sum(),
        }
    }

    /// About how many bytes of memory the value takes. For a long list this is many times its size.
    pub fn memory(&self) -> usize {
        let inner = match self {
            Value::Scalar(_) | Value::Bool(_) | Value::Null => self.size(),
            Value::List(list) => list.iter().map(Value::memory).sum(),
            Value::Map(map) => map.iter().map(|(name, value)| name.len() + value.memory()).sum(),
            Value::Set(members) => size_of_val(&members[..]) + self.size(),
        };
        size_of::<Value>() + inner
    }

    /// The length of the longest path into the value, which is 0 if it has no elements.
    pub fn depth(&self) -> usize {
        let deepest = match self {
            Value::Scalar(_) | Value::Bool(_) | Value::Null | Value::Set(_) => None,
            Value::List(list) => list.iter().map(Value::depth).max(),
            Value::Map(map) => map.iter().map(|(_, value)| value.depth()).max(),
        };
        deepest.map_or(0, |depth| depth + 1)
    }
}

impl From<Number> for Value {
    fn from(number: Number) -> Value {
        Value::Scalar(Scalar::Number(number))
    }
}

impl Item {
    /// The size that DynamoDB's limits and capacity units count, in bytes. It is less than the length of the JSON.
    pub fn size(&self) -> usize {
        self.iter().map(|(name, value)| name.len() + value.size()).sum()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value))
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|(other, _)| other.as_str().cmp(name))
    }

    pub fn get(&self, name: &str) -> Option<&Value> {
        self.position(name).ok().map(|at| &self.0[at].1)
    }

    pub fn get_mut(&mut self, name: &str) -> Option<&mut Value> {
        self.position(name).ok().map(|at| &mut self.0[at].1)
    }

    pub fn insert(&mut self, name: &str, value: Value) {
        match self.position(name) {
            Ok(at) => self.0[at].1 = value,
            Err(at) => self.0.insert(at, (name.to_owned(), value)),
        }
    }

    pub fn remove(&mut self, name: &str) {
        if let Ok(at) = self.position(name) {
            self.0.remove(at);
        }
    }

    /// Keeps the scalar attributes, and only the types of the others. That frees most of the memory of a large item.
    pub fn into_outline(mut self) -> Item {
        for (_, value) in &mut self.0 {
            match value {
                Value::Scalar(_) | Value::Bool(_) | Value::Null => {}
                Value::List(list) => *list = Vec::new(),
                Value::Map(map) => *map = Item::default(),
                Value::Set(members) => *members = members[..1].to_vec(),
            }
        }
        self
    }

    /// A copy of those of these attributes that the item has.
    pub fn only<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Item {
        let found = names.into_iter().filter_map(|name| Some((name.to_owned(), self.get(name)?.clone())));
        Vec::from_iter(found).into()
    }
}

/// If a name comes twice, the last value counts.
impl From<Vec<(String, Value)>> for Item {
    fn from(mut attributes: Vec<(String, Value)>) -> Item {
        attributes.reverse();
        attributes.sort_by(|(a, _), (b, _)| a.cmp(b));
        attributes.dedup_by(|(a, _), (b, _)| a == b);
        attributes.shrink_to_fit();
        Item(attributes)
    }
}
