//! The parameters `AttributeDefinitions` and `KeySchema`.

use std::collections::BTreeSet;

use crate::dynamodb::error::{BadInput, echo};
use crate::dynamodb::index_key::IndexKey;
use crate::dynamodb::keys::KeySchema;
use crate::dynamodb::limits::{GLOBAL_INDEXES, KEY_ATTRIBUTES, KEY_NAME_BYTES, LOCAL_INDEXES};
use crate::dynamodb::table::Table;
use crate::frontend::dynamodb::fields::{Field, Fields, violation};
use crate::types::attribute::{KeyAttribute, ScalarType};

const ELEMENTS_MAX: usize = 2 * KEY_ATTRIBUTES;
const DEFINITIONS_MAX: usize = 2 + LOCAL_INDEXES + GLOBAL_INDEXES * ELEMENTS_MAX;

/// A `KeySchemaElement`.
struct Element {
    name: String,
    key_type: &'static str,
}

fn attribute_name(fields: &mut Fields<'_>) -> Result<String, BadInput> {
    fields.required("AttributeName")?.short_text_if_strict(KEY_NAME_BYTES)
}

/// A list as Amazon's errors show it.
fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    format!("[{}]", echo(&Vec::from_iter(names.into_iter().map(String::as_str)).join(", ")))
}

pub fn definitions(field: Field<'_>) -> Result<Vec<KeyAttribute>, BadInput> {
    let definition = |fields: &mut Fields<'_>| {
        let kind = match fields.required("AttributeType")?.choice(&["B", "N", "S"])? {
            "B" => ScalarType::Binary,
            "N" => ScalarType::Number,
            _ => ScalarType::String,
        };
        Ok(KeyAttribute { name: attribute_name(fields)?, kind })
    };
    let is_strict = field.is_strict;
    let definitions = field.list(0..=DEFINITIONS_MAX, |field| field.object(definition))?;
    if is_strict && BTreeSet::from_iter(definitions.iter().map(|known| &known.name)).len() < definitions.len()
    {
        return Err(BadInput::new("Cannot have two attributes with the same name"));
    }
    Ok(definitions)
}

/// Refuses definitions that no key of a new table uses.
pub fn check_all_used(definitions: &[KeyAttribute], table: &Table) -> Result<(), BadInput> {
    let used = table.key_attributes();
    if used.len() == definitions.len() {
        return Ok(());
    }
    if table.indexes.is_empty() {
        return Err(BadInput::parameter(
            "Number of attributes in KeySchema does not exactly match number of attributes defined in AttributeDefinitions",
        ));
    }
    Err(BadInput::parameter(format!(
        "Some AttributeDefinitions are not used. AttributeDefinitions: {}, keys used: {}",
        listed(definitions.iter().map(|known| &known.name)),
        listed(used.iter().map(|key| &key.name)),
    )))
}

fn elements(fields: &mut Fields<'_>) -> Result<Vec<Element>, BadInput> {
    let element = |fields: &mut Fields<'_>| {
        let name = attribute_name(fields)?;
        Ok(Element { name, key_type: fields.required("KeyType")?.choice(&["HASH", "RANGE"])? })
    };
    fields.required("KeySchema")?.list(1..=ELEMENTS_MAX, |field| field.object(element))
}

fn key_of(elements: &[Element], definitions: &[KeyAttribute]) -> Result<IndexKey, BadInput> {
    let mut key = IndexKey { partition: Vec::new(), sort: Vec::new() };
    for Element { name, key_type } in elements {
        let Some(attribute) = definitions.iter().find(|known| known.name == *name).cloned() else {
            return Err(BadInput::parameter(format!(
                "Some index key attributes are not defined in AttributeDefinitions. Keys: {}, AttributeDefinitions: {}",
                listed(elements.iter().map(|element| &element.name)),
                listed(definitions.iter().map(|known| &known.name)),
            )));
        };
        match *key_type {
            "HASH" if key.sort.is_empty() => key.partition.push(attribute),
            "HASH" => {
                return Err(BadInput::new("Invalid KeySchema: All HASH keys must precede all RANGE keys"));
            }
            _ if key.partition.is_empty() => {
                return Err(BadInput::new(
                    "Invalid KeySchema: The first KeySchemaElement is not a HASH key type",
                ));
            }
            _ => key.sort.push(attribute),
        }
    }
    Ok(key)
}

/// The key of a global index.
pub fn global(fields: &mut Fields<'_>, definitions: &[KeyAttribute]) -> Result<IndexKey, BadInput> {
    key_of(&elements(fields)?, definitions)
}

/// The key of a table or of a local index.
pub fn simple(fields: &mut Fields<'_>, definitions: &[KeyAttribute]) -> Result<KeySchema, BadInput> {
    let elements = elements(fields)?;
    if elements.len() > 2 {
        let show = |Element { name, key_type }: &Element| {
            format!("KeySchemaElement(attributeName={}, keyType={key_type})", echo(name))
        };
        let shown = format!("'[{}]'", Vec::from_iter(elements.iter().map(show)).join(", "));
        return Err(violation(Some(&shown), "keySchema", "Member must have length less than or equal to 2"));
    }
    if elements.len() > definitions.len() {
        return Err(BadInput::new("Invalid KeySchema: Some index key attribute have no definition"));
    }
    let key = key_of(&elements, definitions)?.simple();
    key.ok_or_else(|| BadInput::new("Invalid KeySchema: The second KeySchemaElement is not a RANGE key type"))
}
