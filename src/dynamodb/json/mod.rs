//! DynamoDB's typed JSON, such as `{"id":{"S":"7"}}`. Clients send it, and records store it.
//!
//! What this module writes has sorted names and sets, normalized numbers and no blanks. So equal items have equal bytes, and a
//! stored item can go into an answer without being parsed.

mod reader;

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use self::reader::Flag;
use self::reader::Reader;
use super::error::BadInput;
use super::limits::{ITEM_BYTES, ITEM_JSON_BYTES, OPERAND_BYTES};
use super::value::{Item, Scalar, Value};

impl Item {
    /// Fails as soon as the item is too large or too deep.
    pub fn from_json(json: &[u8]) -> Result<Item, BadInput> {
        Reader::new(ITEM_BYTES).item(json)
    }

    pub fn write_json(&self, out: &mut Vec<u8>) {
        out.push(b'{');
        for (at, (name, value)) in self.iter().enumerate() {
            if at > 0 {
                out.push(b',');
            }
            write_string(name, out);
            out.push(b':');
            value.write_json(out);
        }
        out.push(b'}');
    }

    pub fn to_json(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.size() + 16 * self.len());
        self.write_json(&mut out);
        out.into()
    }

    /// The value of the item's record.
    pub fn to_stored(&self) -> Result<Bytes, BadInput> {
        let json = self.to_json();
        if json.len() > ITEM_JSON_BYTES {
            return Err(BadInput::new(format!(
                "Item size has exceeded the maximum allowed size: its JSON has {} bytes, over the limit of {ITEM_JSON_BYTES}",
                json.len()
            )));
        }
        Ok(json)
    }
}

impl Value {
    /// Fails as soon as the value is too deep, or its size is over `size_max` bytes.
    pub fn from_json(json: &[u8], size_max: usize) -> Result<Value, BadInput> {
        Reader::new(size_max).value(json)
    }

    pub fn write_json(&self, out: &mut Vec<u8>) {
        out.push(b'{');
        write_string(self.type_name(), out);
        out.push(b':');
        match self {
            Value::Scalar(scalar) => write_scalar(scalar, out),
            Value::Bool(true) | Value::Null => out.extend_from_slice(b"true"),
            Value::Bool(false) => out.extend_from_slice(b"false"),
            Value::List(list) => write_array(list, Value::write_json, out),
            Value::Map(map) => map.write_json(out),
            Value::Set(members) => write_array(members, write_scalar, out),
        }
        out.push(b'}');
    }
}

/// The text that stands for a scalar in its JSON.
impl fmt::Display for Scalar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scalar::String(text) => f.write_str(text),
            Scalar::Number(number) => write!(f, "{number}"),
            Scalar::Binary(bytes) => f.write_str(&STANDARD.encode(bytes)),
        }
    }
}

fn write_string(text: &str, out: &mut Vec<u8>) {
    serde_json::to_writer(out, text).expect("a Vec takes any text");
}

fn write_scalar(scalar: &Scalar, out: &mut Vec<u8>) {
    match scalar {
        Scalar::String(text) => write_string(text, out),
        Scalar::Number(_) | Scalar::Binary(_) => write_string(&scalar.to_string(), out),
    }
}

fn write_array<T>(elements: &[T], write: fn(&T, &mut Vec<u8>), out: &mut Vec<u8>) {
    out.push(b'[');
    for (at, element) in elements.iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        write(element, out);
    }
    out.push(b']');
}

/// Between nodes a value travels as the bytes of its JSON. A derived decoder would not limit its depth.
impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut json = Vec::new();
        self.write_json(&mut json);
        serializer.serialize_bytes(&json)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
        Value::from_json(<&[u8]>::deserialize(deserializer)?, OPERAND_BYTES).map_err(D::Error::custom)
    }
}
