//! Parses values: `'text'`, `-1.5`, `TRUE`, `NULL`, `[list]`, `<<set>>`, `{'name': value}` and `?`. A binary has no literal.
//!
//! The values keep the rules of `src/dynamodb/json`, because other nodes and later reads parse them from JSON.

use std::sync::Arc;

use super::parser::{Parser, is_number};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::{ATTRIBUTE_NAME_BYTES, ITEM_BYTES, NESTING};
use crate::dynamodb::number::Number;
use crate::dynamodb::value::{Item, Scalar, Value};

/// Takes a value, if one comes next.
pub fn optional(parser: &mut Parser<'_>) -> Result<Option<Arc<Value>>, BadInput> {
    if parser.accept("?") {
        return parser.parameter().map(Some);
    }
    let Some(value) = literal(parser)? else { return Ok(None) };
    check_limits(value.size(), value.depth())?;
    Ok(Some(Arc::new(value)))
}

pub fn item(parser: &mut Parser<'_>) -> Result<Item, BadInput> {
    parser.expect("{")?;
    let item = attributes(parser)?;
    check_limits(item.size(), item.iter().map(|(_, value)| value.depth()).max().unwrap_or(0))?;
    Ok(item)
}

/// A literal can contain parameters, so the limits of the statement and of each parameter are not enough.
fn check_limits(size: usize, depth: usize) -> Result<(), BadInput> {
    if size > ITEM_BYTES {
        return Err(BadInput::new("Item size has exceeded the maximum allowed size"));
    }
    if depth >= NESTING {
        return Err(BadInput::new("Nesting Levels have exceeded supported limits"));
    }
    Ok(())
}

fn literal(parser: &mut Parser<'_>) -> Result<Option<Value>, BadInput> {
    Ok(Some(if let Some(text) = parser.quoted('\'') {
        Value::Scalar(Scalar::String(text))
    } else if is_number(parser.peek(0)) || parser.accept("+") {
        number(parser)?.into()
    } else if parser.accept("-") {
        (-number(parser)?).into()
    } else if parser.accept("TRUE") {
        Value::Bool(true)
    } else if parser.accept("FALSE") {
        Value::Bool(false)
    } else if parser.accept("NULL") {
        Value::Null
    } else if parser.accept("[") {
        Value::List(parser.list_until("]", element)?)
    } else if parser.accept("<<") {
        set(parser.list_until(">>", element)?)?
    } else if parser.accept("{") {
        Value::Map(attributes(parser)?)
    } else {
        return Ok(None);
    }))
}

fn element(parser: &mut Parser<'_>) -> Result<Value, BadInput> {
    parser.bracketed(|parser| {
        if parser.accept("?") {
            return parser.parameter().map(Arc::unwrap_or_clone);
        }
        parser.nested(literal)?.ok_or_else(|| parser.expected("a value, such as a text in single quotes"))
    })
}

fn number(parser: &mut Parser<'_>) -> Result<Number, BadInput> {
    parser.bracketed(|parser| {
        if is_number(parser.peek(0)) { parser.take().parse() } else { Err(parser.expected("a number")) }
    })
}

fn attributes(parser: &mut Parser<'_>) -> Result<Item, BadInput> {
    parser.list_until("}", attribute).map(Item::from)
}

fn attribute(parser: &mut Parser<'_>) -> Result<(String, Value), BadInput> {
    match element(parser)? {
        Value::Scalar(Scalar::String(name)) if (1..=ATTRIBUTE_NAME_BYTES).contains(&name.len()) => {
            parser.expect(":")?;
            Ok((name, element(parser)?))
        }
        _ => Err(BadInput::parameter(format!(
            "An attribute name must be a string of 1 to {ATTRIBUTE_NAME_BYTES} bytes"
        ))),
    }
}

fn set(elements: Vec<Value>) -> Result<Value, BadInput> {
    let mut members: Vec<Scalar> = Vec::new();
    for element in elements {
        match element {
            Value::Scalar(member) if members.first().is_none_or(|first| first.kind() == member.kind()) => {
                members.push(member);
            }
            _ => return Err(BadInput::parameter("A set has only strings, only numbers or only binaries")),
        }
    }
    if members.is_empty() {
        return Err(BadInput::parameter("Empty bags are not supported"));
    }
    members.sort_unstable();
    if !members.is_sorted_by(|a, b| a < b) {
        return Err(BadInput::parameter("Input collection contains duplicates"));
    }
    Ok(Value::Set(members))
}
