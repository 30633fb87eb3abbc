//! Parses typed JSON. It counts size and depth as it goes, so input over a limit never takes more memory than input at the limit.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::{
    DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor,
};

use crate::dynamodb::error::{BadInput, echo};
use crate::dynamodb::limits::{ATTRIBUTE_NAME_BYTES, NESTING};
use crate::dynamodb::value::{CONTAINER_BYTES, Item, Scalar, Value};
use crate::types::attribute::ScalarType;

/// An error about duplicates lists this many members of the set.
const MEMBERS_SHOWN: usize = 20;

/// The name of a type, as in `{"S": …}`.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(field_identifier, rename_all = "UPPERCASE")]
enum Tag {
    S,
    N,
    B,
    Bool,
    Null,
    L,
    M,
    Ss,
    Ns,
    Bs,
    /// Amazon ignores such a member.
    #[serde(other)]
    Unknown,
}

/// A boolean. Amazon also takes some words for one, and clients have relied on that.
pub struct Flag(pub bool);

struct FlagOrWord;

impl<'de> Deserialize<'de> for Flag {
    fn deserialize<D: Deserializer<'de>>(parser: D) -> Result<Flag, D::Error> {
        parser.deserialize_any(FlagOrWord)
    }
}

impl Visitor<'_> for FlagOrWord {
    type Value = Flag;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a boolean")
    }

    fn visit_bool<E>(self, is_set: bool) -> Result<Flag, E> {
        Ok(Flag(is_set))
    }

    fn visit_str<E: Error>(self, word: &str) -> Result<Flag, E> {
        match echo(word).to_ascii_lowercase().as_str() {
            "true" | "yes" | "1" => Ok(Flag(true)),
            "false" | "no" | "0" => Ok(Flag(false)),
            _ => Err(E::invalid_value(Unexpected::Str(echo(word)), &self)),
        }
    }
}

pub struct Reader {
    /// By how many bytes the size may still grow.
    room: usize,
    depth: usize,
    /// Why the parser was stopped. The error of `serde` can carry only a text, to which it adds a position.
    refusal: Option<BadInput>,
}

impl Reader {
    pub fn new(size_max: usize) -> Reader {
        Reader { room: size_max, depth: 0, refusal: None }
    }

    pub fn item(mut self, json: &[u8]) -> Result<Item, BadInput> {
        let mut parser = serde_json::Deserializer::from_slice(json);
        let item = parser.deserialize_map(Attributes(&mut self));
        let item = item.map_err(|error| self.refusal.unwrap_or_else(|| error.into()))?;
        parser.end()?;
        Ok(item)
    }

    pub fn value(mut self, json: &[u8]) -> Result<Value, BadInput> {
        let mut parser = serde_json::Deserializer::from_slice(json);
        let value = Typed(&mut self).deserialize(&mut parser);
        let value = value.map_err(|error| self.refusal.unwrap_or_else(|| error.into()))?;
        parser.end()?;
        Ok(value)
    }

    fn refuse<E: Error>(&mut self, why: BadInput) -> E {
        self.refusal = Some(why);
        E::custom("refused")
    }

    fn count<E: Error>(&mut self, bytes: usize) -> Result<(), E> {
        if bytes > self.room {
            return Err(self.refuse(BadInput::new("Item size has exceeded the maximum allowed size")));
        }
        self.room -= bytes;
        Ok(())
    }

    fn scalar<E: Error>(&mut self, kind: ScalarType, text: String) -> Result<Scalar, E> {
        let scalar = match kind {
            ScalarType::String => Scalar::String(text),
            ScalarType::Number => Scalar::Number(text.parse().map_err(|why| self.refuse::<E>(why))?),
            ScalarType::Binary => {
                let decoded = STANDARD.decode(text);
                Scalar::Binary(decoded.map_err(|why| E::custom(format!("a binary is not base64: {why}")))?)
            }
        };
        self.count(scalar.size())?;
        Ok(scalar)
    }
}

/// Reads the attributes of an item or a map.
struct Attributes<'r>(&'r mut Reader);

impl<'de> Visitor<'de> for Attributes<'_> {
    type Value = Item;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of attributes")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Item, A::Error> {
        let Attributes(reader) = self;
        let is_nested = reader.depth > 0;
        let mut attributes = Vec::new();
        while let Some(name) = members.next_key::<String>()? {
            if name.is_empty() {
                return Err(reader.refuse(BadInput::parameter("Empty attribute name")));
            }
            if name.len() > ATTRIBUTE_NAME_BYTES {
                let problem = "Attribute name is too large, must be less than 65536 bytes";
                return Err(reader.refuse(BadInput::parameter(problem)));
            }
            reader.count(name.len() + usize::from(is_nested))?;
            attributes.push((name, members.next_value_seed(Typed(reader))?));
        }
        Ok(attributes.into())
    }
}

/// Reads a value with its type, such as `{"S": "text"}`.
struct Typed<'r>(&'r mut Reader);

impl<'de> DeserializeSeed<'de> for Typed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        parser.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Typed<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"a value with its type, such as {"S": "text"}"#)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let Typed(reader) = self;
        if reader.depth == NESTING {
            return Err(reader.refuse(BadInput::new("Nesting Levels have exceeded supported limits")));
        }
        let not_one = |problem: &str| {
            BadInput::new(format!(
                "Supplied AttributeValue {problem}, must contain exactly one of the supported datatypes"
            ))
        };
        reader.depth += 1;
        let mut found = None;
        while let Some(tag) = members.next_key()? {
            let value = members.next_value_seed(Content(reader, tag))?;
            if value.is_some() && found.is_some() {
                return Err(reader.refuse(not_one("has more than one datatypes set")));
            }
            found = found.or(value);
        }
        reader.depth -= 1;
        found.ok_or_else(|| reader.refuse(not_one("is empty")))
    }
}

/// Reads what follows a tag. Some programs write all tags, with `null` for those that don't apply.
struct Content<'r>(&'r mut Reader, Tag);

impl<'de> DeserializeSeed<'de> for Content<'_> {
    type Value = Option<Value>;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Option<Value>, D::Error> {
        parser.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Content<'_> {
    type Value = Option<Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_none<E>(self) -> Result<Option<Value>, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, parser: D) -> Result<Option<Value>, D::Error> {
        let Content(reader, tag) = self;
        reader.count(match tag {
            Tag::Bool | Tag::Null => 1,
            Tag::L | Tag::M => CONTAINER_BYTES,
            Tag::S | Tag::N | Tag::B | Tag::Ss | Tag::Ns | Tag::Bs | Tag::Unknown => 0,
        })?;
        Ok(Some(match tag {
            Tag::S => Value::Scalar(reader.scalar(ScalarType::String, String::deserialize(parser)?)?),
            Tag::N => Value::Scalar(reader.scalar(ScalarType::Number, String::deserialize(parser)?)?),
            Tag::B => Value::Scalar(reader.scalar(ScalarType::Binary, String::deserialize(parser)?)?),
            Tag::Bool => Value::Bool(Flag::deserialize(parser)?.0),
            Tag::Null => {
                if !Flag::deserialize(parser)?.0 {
                    let problem = "Null attribute value types must have the value of true";
                    return Err(reader.refuse(BadInput::parameter(problem)));
                }
                Value::Null
            }
            Tag::L => Value::List(parser.deserialize_seq(Elements(reader))?),
            Tag::M => Value::Map(parser.deserialize_map(Attributes(reader))?),
            Tag::Ss => Value::Set(parser.deserialize_seq(Members(reader, ScalarType::String))?),
            Tag::Ns => Value::Set(parser.deserialize_seq(Members(reader, ScalarType::Number))?),
            Tag::Bs => Value::Set(parser.deserialize_seq(Members(reader, ScalarType::Binary))?),
            Tag::Unknown => return IgnoredAny::deserialize(parser).map(|_| None),
        }))
    }
}

/// Reads a list.
struct Elements<'r>(&'r mut Reader);

impl<'de> Visitor<'de> for Elements<'_> {
    type Value = Vec<Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of values")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Vec<Value>, A::Error> {
        let Elements(reader) = self;
        let mut list = Vec::new();
        while let Some(element) = array.next_element_seed(Typed(reader))? {
            reader.count(1)?;
            list.push(element);
        }
        list.shrink_to_fit();
        Ok(list)
    }
}

/// Reads a set.
struct Members<'r>(&'r mut Reader, ScalarType);

impl<'de> Visitor<'de> for Members<'_> {
    type Value = Vec<Scalar>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of strings")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Vec<Scalar>, A::Error> {
        let Members(reader, kind) = self;
        let mut members = Vec::new();
        // Empty members have no size, so nothing else would limit their number. The second one is a duplicate.
        let mut empty_members = 0;
        while empty_members < 2
            && let Some(text) = array.next_element::<String>()?
        {
            empty_members += usize::from(text.is_empty());
            members.push(reader.scalar(kind, text)?);
        }
        members.sort_unstable();
        members.shrink_to_fit();
        check_set(kind, &members).map_err(|why| reader.refuse::<A::Error>(why))?;
        Ok(members)
    }
}

fn check_set(kind: ScalarType, sorted: &[Scalar]) -> Result<(), BadInput> {
    if sorted.is_empty() {
        return Err(BadInput::parameter(match kind {
            ScalarType::String => "An string set  may not be empty",
            ScalarType::Number => "An number set  may not be empty",
            ScalarType::Binary => "Binary sets should not be empty",
        }));
    }
    if sorted.is_sorted_by(|a, b| a < b) {
        return Ok(());
    }
    let shown = Vec::from_iter(sorted.iter().take(MEMBERS_SHOWN).map(Scalar::to_string)).join(", ");
    Err(BadInput::parameter(format!("Input collection [{}] contains duplicates.", echo(&shown))))
}
