//! The data model and the expressions of DynamoDB. `tests/dynamodb` tests its port on real nodes.

mod expressions;
mod formats;
mod number_keys;
mod partiql;
pub mod tables;
mod values;
mod writes;

use proptest::test_runner::{Config, RngSeed};
use quoral::dynamodb::error::BadInput;
use quoral::dynamodb::value::Item;
use quoral::frontend::dynamodb::expression::{Expressions, Kind};
use quoral::frontend::dynamodb::fields::Field;
use serde_json::{Map, Value, json};

pub fn seeded() -> Config {
    Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() }
}

/// The typed JSON of a plain value.
fn typed(plain: &Value) -> Value {
    match plain {
        Value::Null => json!({ "NULL": true }),
        Value::Bool(_) => json!({ "BOOL": plain }),
        Value::Number(number) => json!({ "N": number.to_string() }),
        Value::String(_) => json!({ "S": plain }),
        Value::Array(list) => json!({ "L": Value::from_iter(list.iter().map(typed)) }),
        Value::Object(set) if set.contains_key("SS") => plain.clone(),
        Value::Object(map) => {
            json!({ "M": Map::from_iter(map.iter().map(|(name, value)| (name.clone(), typed(value)))) })
        }
    }
}

fn item(plain: Value) -> Item {
    Item::from_json(typed(&plain)["M"].to_string().as_bytes()).expect("an item")
}

/// Parses an expression. It may use the values that this function names.
fn parse(kind: Kind, text: &str) -> Result<Expressions, BadInput> {
    let values = json!({ ":1": 1, ":2": 2, ":a": "a", ":N": "N", ":l": [9], ":t": { "SS": ["a", "c"] } });
    let mut values = typed(&values)["M"].as_object().expect("an object").clone();
    values.retain(|name, _| text.contains(name));
    let values = Some(values).filter(|values| !values.is_empty());
    let body =
        json!({ format!("{kind:?}Expression"): text, "ExpressionAttributeValues": values }).to_string();
    Field::body(body.as_bytes())?.with_strictness(true).object(|fields| Expressions::read(fields, &[kind]))
}

#[track_caller]
fn assert_refused<T>(result: Result<T, BadInput>, part: &str) {
    let Err(error) = result else { panic!("accepted, in place of: {part}") };
    assert!(error.to_string().contains(part), "{error}");
}
