//! Reads the items of DynamoDB, and turns them into plain JSON, with their attributes sorted by name.
//!
//! Numbers stay text, because DynamoDB has 38 digits. Bytes stay base64, and sets become arrays.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;

use super::foreign;
use crate::cli::sender::now_ms;
use crate::text::escape::excerpt;
use crate::types::error::Invalid;
use crate::types::limits::VALUE_BYTES_MAX;

pub type Item = BTreeMap<String, Typed>;

/// A value as DynamoDB writes it, such as `{"S": "text"}`. Each variant has the name that DynamoDB gives to the type. Exports of AWS
/// Data Pipeline and Amazon EMR begin these names with a small letter.
#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Typed {
    #[serde(alias = "s")]
    S(String),
    #[serde(alias = "b")]
    B(String),
    #[serde(alias = "n")]
    N(Number),
    #[serde(alias = "bOOL")]
    Bool(bool),
    #[serde(alias = "nULLValue")]
    Null(IgnoredAny),
    #[serde(alias = "m")]
    M(Item),
    #[serde(alias = "l")]
    L(Vec<Typed>),
    #[serde(alias = "sS")]
    Ss(Vec<String>),
    #[serde(alias = "bS")]
    Bs(Vec<String>),
    #[serde(alias = "nS")]
    Ns(Vec<Number>),
}

impl Serialize for Typed {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Typed::S(text) | Typed::B(text) => text.serialize(to),
            Typed::N(number) => number.serialize(to),
            Typed::Bool(is_true) => is_true.serialize(to),
            Typed::Null(_) => to.serialize_unit(),
            Typed::M(map) => map.serialize(to),
            Typed::L(list) => list.serialize(to),
            Typed::Ss(texts) | Typed::Bs(texts) => texts.serialize(to),
            Typed::Ns(numbers) => numbers.serialize(to),
        }
    }
}

#[derive(Deserialize, Serialize)]
#[serde(try_from = "String")]
pub struct Number(pub Box<RawValue>);

impl TryFrom<String> for Number {
    type Error = String;

    fn try_from(text: String) -> Result<Number, String> {
        let begins_well = text.starts_with(|first: char| first == '-' || first.is_ascii_digit());
        let number = serde_json::from_str(&text).ok().filter(|_| begins_well);
        number.map(Number).ok_or_else(|| format!("N is no number: {text}"))
    }
}

/// A line of an export, or the output of `aws dynamodb get-item`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Wrapped<T> {
    item: T,
    #[serde(rename = "ConsumedCapacity")]
    _consumed_capacity: Option<IgnoredAny>,
}

/// An element of a file for `aws dynamodb batch-write-item`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Request<T> {
    put_request: Wrapped<T>,
}

/// The item as plain JSON.
pub fn plain(item: &Item) -> Box<RawValue> {
    serde_json::value::to_raw_value(item).expect("all keys are strings")
}

/// DynamoDB keeps an item whose time of expiry is over five years ago.
pub fn ignores_expiry(at_ms: u64) -> bool {
    now_ms().saturating_sub(at_ms) > 5 * 365 * 86_400_000
}

/// Reads one item in DynamoDB's typed JSON. The item may be wrapped as in an export or in a batch of writes.
pub fn from_json(json: &[u8]) -> Result<Item, Invalid> {
    let wrapped = serde_json::from_slice::<Wrapped<&RawValue>>(json)
        .or_else(|_| serde_json::from_slice(json).map(|request: Request<_>| request.put_request));
    // Serde also reads a struct from an array, and would take the first of several items for the wrapped one.
    let wrapped = wrapped.ok().filter(|_| json.trim_ascii_start().starts_with(b"{"));
    let json = wrapped.map_or(json, |outer| outer.item.get().as_bytes());
    Invalid::check_max("item", json.len(), VALUE_BYTES_MAX, "bytes")?;
    let error = match serde_json::from_slice(json) {
        Ok(item) => return Ok(item),
        Err(error) => excerpt(error.to_string().as_bytes()),
    };
    let problem = foreign::of_row(json).map_or_else(
        || format!("is not DynamoDB's typed JSON, such as {{\"id\":{{\"S\":\"7\"}}}}: {error}"),
        str::to_owned,
    );
    Err(Invalid::new("item", problem))
}
