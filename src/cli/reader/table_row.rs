//! Turns an item of a file into the row of a DynamoDB table, with all its types.
//!
//! Files spell types in several ways. So the item is first written as the API spells it, and then passes the API's own checks.

use serde_json::{Map, Value};

use super::dynamodb::{self, Typed};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::keys::KeySchema;
use crate::dynamodb::value::Item;
use crate::text::escape::printable;
use crate::text::rows::Row;
use crate::types::error::Invalid;
use crate::types::key::Key;
use crate::types::value_kind::ValueKind;

fn attributes(item: &dynamodb::Item) -> Value {
    Map::from_iter(item.iter().map(|(name, value)| (name.clone(), typed(value)))).into()
}

/// The value as the API spells it.
pub fn typed(value: &Typed) -> Value {
    let (name, content): (&str, Value) = match value {
        Typed::S(text) => ("S", text.as_str().into()),
        Typed::B(base64) => ("B", base64.as_str().into()),
        Typed::N(number) => ("N", number.0.get().into()),
        Typed::Bool(is_true) => ("BOOL", (*is_true).into()),
        Typed::Null(_) => ("NULL", true.into()),
        Typed::M(map) => ("M", attributes(map)),
        Typed::L(list) => ("L", list.iter().map(typed).collect()),
        Typed::Ss(texts) => ("SS", texts.as_slice().into()),
        Typed::Bs(texts) => ("BS", texts.as_slice().into()),
        Typed::Ns(numbers) => ("NS", numbers.iter().map(|number| number.0.get()).collect()),
    };
    Map::from_iter([(name.to_owned(), content)]).into()
}

pub fn of(item: &dynamodb::Item, key: &KeySchema) -> Result<Row, Invalid> {
    checked(&attributes(item).to_string(), |item| key.key_of(item))
}

/// `json` is an item as the API spells it.
pub fn checked(json: &str, key_of: impl FnOnce(&Item) -> Result<Key, BadInput>) -> Result<Row, Invalid> {
    let row = || -> Result<Row, BadInput> {
        let item = Item::from_json(json.as_bytes())?;
        Ok(Row { key: key_of(&item)?, value: item.to_stored()?, expires_at_ms: None, kind: ValueKind::Bytes })
    };
    row().map_err(|why| Invalid::new("item", printable(&why.to_string())))
}
