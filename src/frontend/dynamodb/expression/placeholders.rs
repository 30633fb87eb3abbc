//! The names and values for which `#name` and `:value` stand in the expressions of one request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::dynamodb::error::{BadInput, echo};
use crate::dynamodb::limits::{
    ATTRIBUTE_NAME_BYTES, EXPRESSION_BYTES, ITEM_BYTES, OPERAND_BYTES, PLACEHOLDER_BYTES,
};
use crate::dynamodb::value::Value;
use crate::frontend::dynamodb::fields::{Field, Fields};

pub const NAMES: &str = "ExpressionAttributeNames";
pub const VALUES: &str = "ExpressionAttributeValues";

/// What is left of [`OPERAND_BYTES`].
pub struct Room(usize);

pub struct Placeholders {
    names: BTreeMap<String, String>,
    /// Each with what one use takes of the room.
    values: BTreeMap<String, (Arc<Value>, usize)>,
    unused: BTreeSet<String>,
    pub room: Room,
    /// The setting `dynamodb.strict`.
    pub is_strict: bool,
}

pub fn is_word_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

/// The size of a value, or more if its JSON is very long. The number `1e125` has a size of 2, but travels with all its zeros.
fn weight(value: &Value) -> usize {
    const JSON_PER_BYTE: usize = 4;
    let mut json = Vec::new();
    value.write_json(&mut json);
    value.size().max(json.len() / JSON_PER_BYTE)
}

impl Default for Room {
    fn default() -> Room {
        Room(OPERAND_BYTES)
    }
}

impl Room {
    fn take(&mut self, bytes: usize) -> Result<(), BadInput> {
        let too_large = || {
            BadInput::new(format!("The names and values of the expressions have over {OPERAND_BYTES} bytes"))
        };
        self.0 = self.0.checked_sub(bytes).ok_or_else(too_large)?;
        Ok(())
    }

    pub fn value(&mut self, field: Field<'_>) -> Result<Arc<Value>, BadInput> {
        self.value_with_weight(field).map(|(value, _)| value)
    }

    fn value_with_weight(&mut self, field: Field<'_>) -> Result<(Arc<Value>, usize), BadInput> {
        let value = Value::from_json(field.json.as_bytes(), ITEM_BYTES)?;
        let weight = weight(&value);
        self.take(weight)?;
        Ok((Arc::new(value), weight))
    }

    /// Checks the name of an attribute. An update could otherwise store an item that can't be parsed.
    pub fn name(&mut self, name: String) -> Result<String, BadInput> {
        if !(1..=ATTRIBUTE_NAME_BYTES).contains(&name.len()) {
            return Err(BadInput::parameter(format!(
                "An attribute name must have 1 to {ATTRIBUTE_NAME_BYTES} bytes"
            )));
        }
        self.take(name.len())?;
        Ok(name)
    }
}

/// The entries of one of the two parameters, whose keys begin with `sign`.
fn definitions<'a>(
    fields: &mut Fields<'a>,
    parameter: &'static str,
    sign: char,
) -> Result<Vec<(String, Field<'a>)>, BadInput> {
    let Some(field) = fields.take(parameter) else { return Ok(Vec::new()) };
    // Each must be used, and a use takes three bytes in one of at most three expressions.
    let entries = field.entries(EXPRESSION_BYTES)?;
    if entries.is_empty() {
        return Err(BadInput::new(format!("{parameter} must not be empty")));
    }
    for (key, _) in &entries {
        if fields.is_strict && key.len() > PLACEHOLDER_BYTES {
            return Err(BadInput::new(format!(
                "{parameter} contains invalid key: The expression attribute map contains a key that is too long; size of key: {}",
                key.len()
            )));
        }
        if !key.strip_prefix(sign).is_some_and(|word| !word.is_empty() && word.chars().all(is_word_character))
        {
            return Err(BadInput::new(format!(
                "{parameter} contains invalid key: Syntax error; key: \"{}\"",
                echo(key)
            )));
        }
    }
    Ok(entries)
}

impl Placeholders {
    /// An operation whose only expression is a projection does not have the parameter for values.
    pub fn read(fields: &mut Fields<'_>, has_values: bool) -> Result<Placeholders, BadInput> {
        let mut for_definitions = Room::default();
        let mut names = BTreeMap::new();
        for (key, field) in definitions(fields, NAMES, '#')? {
            names.insert(key, for_definitions.name(field.text()?)?);
        }
        let mut values = BTreeMap::new();
        let given = if has_values { definitions(fields, VALUES, ':')? } else { Vec::new() };
        for (key, field) in given {
            let weighed = for_definitions.value_with_weight(field).map_err(|why| match why {
                BadInput::Invalid(why) => {
                    BadInput::new(format!("{VALUES} contains invalid value: {why} for key {}", echo(&key)))
                }
                BadInput::Malformed(_) | BadInput::Mismatch(_) => why,
            })?;
            values.insert(key, weighed);
        }
        let unused = names.keys().chain(values.keys()).cloned().collect();
        Ok(Placeholders { names, values, unused, room: Room::default(), is_strict: fields.is_strict })
    }

    pub fn name(&mut self, key: &str) -> Result<String, BadInput> {
        let Some(name) = self.names.get(key) else {
            return Err(BadInput::new(format!(
                "An expression attribute name used in the document path is not defined; attribute name: {key}"
            )));
        };
        self.unused.remove(key);
        self.room.take(name.len())?;
        Ok(name.clone())
    }

    pub fn value(&mut self, key: &str) -> Result<Arc<Value>, BadInput> {
        let Some((value, weight)) = self.values.get(key) else {
            return Err(BadInput::new(format!(
                "An expression attribute value used in expression is not defined; attribute value: {key}"
            )));
        };
        self.unused.remove(key);
        self.room.take(*weight)?;
        Ok(value.clone())
    }

    pub fn check_all_used(&self) -> Result<(), BadInput> {
        for (parameter, sign) in [(NAMES, '#'), (VALUES, ':')] {
            let keys =
                Vec::from_iter(self.unused.iter().map(|key| echo(key)).filter(|key| key.starts_with(sign)));
            if !keys.is_empty() {
                let keys = keys.join(", ");
                return Err(BadInput::new(format!(
                    "Value provided in {parameter} unused in expressions: keys: {{{}}}",
                    echo(&keys)
                )));
            }
        }
        Ok(())
    }
}
