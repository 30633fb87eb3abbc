//! The *terms* of a value: what an index finds it by. This function is a stored format. If it changed, a node would not find the
//! entries that it must delete. So `tests/rooms/index/terms.rs` pins it.
//!
//! Invariants:
//! 1. No value is refused. One that is not JSON, or lacks the field, has no term.
//! 2. The time is linear in the size of the value, and nesting uses no stack.
//! 3. Numbers are compared exactly, as decimals. As `f64`, 64-bit ids and times in nanoseconds would lose their order.

use std::cell::OnceCell;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::dynamodb::keys;
use crate::dynamodb::value::Item;
use crate::types::decimal::sortable;
use crate::types::index::Index;
use crate::types::limits::INDEX_ELEMENTS;

/// A string, or the spelling of a number or a boolean.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Term {
    /// As the value has it, without quotes and escapes.
    pub text: String,
    number: Option<String>,
}

impl Term {
    /// `None` if the index has numbers, and the text is none.
    pub fn new(index: &Index, text: String) -> Option<Term> {
        let number = if index.is_number { Some(sortable(&text)?) } else { None };
        Some(Term { text, number })
    }

    /// Terms are equal and ordered as these bytes are, which are UTF-8.
    pub fn order(&self) -> &[u8] {
        self.number.as_ref().unwrap_or(&self.text).as_bytes()
    }
}

/// What an index makes of one value.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Terms {
    /// In the order of the array, and with its repetitions.
    pub terms: Vec<Term>,
    /// The value is not JSON.
    pub is_broken: bool,
    /// The array has more elements than count.
    pub is_cut: bool,
}

/// A value for several indexes. If it is the item of a table, it is parsed only once.
#[derive(Debug)]
pub struct Indexed<'a> {
    value: &'a [u8],
    item: OnceCell<Option<Item>>,
}

impl<'a> Indexed<'a> {
    pub fn new(value: &'a [u8]) -> Indexed<'a> {
        Indexed { value, item: OnceCell::new() }
    }

    pub fn terms(&self, index: &Index) -> Terms {
        let Some(attributes) = &index.attributes else { return Terms::of_field(index, self.value) };
        let item = self.item.get_or_init(|| Item::from_json(self.value).ok());
        let term = item.as_ref().and_then(|item| Term::new(index, keys::term(attributes, item)?));
        Terms { terms: term.into_iter().collect(), is_broken: item.is_none(), is_cut: false }
    }
}

impl Terms {
    /// If an object has a name twice, the last one counts.
    pub fn of(index: &Index, value: &[u8]) -> Terms {
        Indexed::new(value).terms(index)
    }

    fn of_field(index: &Index, value: &[u8]) -> Terms {
        let broken = Terms { is_broken: true, ..Terms::default() };
        let Ok(text) = std::str::from_utf8(value) else { return broken };
        // Some editors begin a file with a byte order mark.
        let mut json = text.strip_prefix('\u{feff}').unwrap_or(text);
        for name in index.field.split('.') {
            let mut parser = serde_json::Deserializer::from_str(json);
            let member = match json.trim_start().starts_with('{') {
                true => parser.deserialize_map(Member(name)),
                false => parser.deserialize_ignored_any(IgnoredAny).map(|_| None),
            };
            match (member, parser.end()) {
                (Ok(Some(member)), Ok(())) => json = member.get(),
                (Ok(None), Ok(())) => return Terms::default(),
                _ => return broken,
            }
        }
        let (elements, is_cut) = match json.starts_with('[') {
            true => serde_json::Deserializer::from_str(json).deserialize_seq(Elements).unwrap_or_default(),
            false => (vec![json], false),
        };
        let term = |json: &str| match json.as_bytes().first()? {
            b'{' | b'[' | b'n' => None,
            b'"' if index.is_number => None,
            b'"' => Term::new(index, serde_json::from_str(json).ok()?),
            _ => Term::new(index, json.to_owned()),
        };
        Terms { terms: elements.into_iter().filter_map(term).collect(), is_broken: false, is_cut }
    }
}

/// Finds the member with this name in an object.
struct Member<'a>(&'a str);

impl<'de> Visitor<'de> for Member<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(is_wanted) = members.next_key_seed(IsName(self.0))? {
            found = Some(members.next_value()?).filter(|_| is_wanted).or(found);
        }
        Ok(found)
    }
}

/// Compares a name without copying it. It is read as bytes, because half of a surrogate pair is no string.
struct IsName<'a>(&'a str);

impl<'de> DeserializeSeed<'de> for IsName<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, name: D) -> Result<bool, D::Error> {
        name.deserialize_bytes(self)
    }
}

impl Visitor<'_> for IsName<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_bytes<E>(self, name: &[u8]) -> Result<bool, E> {
        Ok(name == self.0.as_bytes())
    }
}

/// Takes the elements of an array that count, and says whether there are more.
struct Elements;

impl<'de> Visitor<'de> for Elements {
    type Value = (Vec<&'de str>, bool);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Self::Value, A::Error> {
        let mut elements = Vec::new();
        let mut is_cut = false;
        while let Some(element) = array.next_element::<&RawValue>()? {
            is_cut = elements.len() == INDEX_ELEMENTS;
            elements.extend((!is_cut).then(|| element.get()));
        }
        Ok((elements, is_cut))
    }
}
