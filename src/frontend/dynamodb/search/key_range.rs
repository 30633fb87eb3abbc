//! What the key condition of a query asks for: one partition key, and a range of sort keys.
//!
//! If these keys have several attributes, it names all of the partition key, and the first ones of the sort key without a gap. Only the
//! last of them may be tested for anything but equality.

use std::collections::BTreeSet;
use std::ops::Bound::{self, Excluded, Included, Unbounded};

use crate::dynamodb::condition::{Condition, Operand, Operator, Step, Test};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::index_key::IndexKey;
use crate::dynamodb::keys::check_length;
use crate::dynamodb::limits::{HASH_KEY_BYTES, RANGE_KEY_BYTES};
use crate::dynamodb::value::{Scalar, Value};
use crate::types::attribute::KeyAttribute;

pub struct KeyRange<'a> {
    /// A value for each attribute of the partition key.
    pub partition: Vec<&'a Scalar>,
    /// The values of the first attributes of the sort key. The other fields are about the attribute after these.
    pub fixed: Vec<&'a Scalar>,
    pub low: Bound<&'a Scalar>,
    pub high: Bound<&'a Scalar>,
    pub prefix: Option<&'a Scalar>,
}

/// A test of a whole attribute against constants.
struct KeyTest<'a> {
    attribute: &'a str,
    operator: Operator,
    values: Vec<&'a Value>,
}

fn unsupported() -> BadInput {
    BadInput::new("Query key condition not supported")
}

fn invalid_operator(name: &str) -> BadInput {
    BadInput::new(format!("Invalid operator used in KeyConditionExpression: {name}"))
}

/// The operator that says the same with its operands swapped.
fn mirrored(operator: Operator) -> Option<Operator> {
    Some(match operator {
        Operator::Equal => Operator::Equal,
        Operator::Less => Operator::Greater,
        Operator::LessOrEqual => Operator::GreaterOrEqual,
        Operator::Greater => Operator::Less,
        Operator::GreaterOrEqual => Operator::LessOrEqual,
        _ => return None,
    })
}

impl<'a> KeyTest<'a> {
    fn of(test: &'a Test) -> Option<KeyTest<'a>> {
        let (path, operator, values) = match (&test.subject, &test.arguments[..]) {
            (Operand::Path(path), arguments) => {
                (path, test.operator, arguments.iter().map(Operand::constant).collect::<Option<_>>()?)
            }
            (Operand::Value(value), [Operand::Path(path)]) => {
                (path, mirrored(test.operator)?, vec![&**value])
            }
            _ => return None,
        };
        path.parts.is_empty().then_some(KeyTest { attribute: &path.attribute, operator, values })
    }
}

/// The operator and the values with which one of `tests` compares a key attribute.
fn find<'a>(
    tests: &[KeyTest<'a>],
    key: &KeyAttribute,
    bytes_max: usize,
) -> Result<(Operator, Vec<&'a Scalar>), BadInput> {
    let missed = || BadInput::new(format!("Query condition missed key schema element: {}", key.name));
    let test = tests.iter().find(|test| test.attribute == key.name).ok_or_else(missed)?;
    let mut scalars = Vec::new();
    for &value in &test.values {
        let Some(scalar) = value.scalar().filter(|scalar| scalar.kind() == key.kind) else {
            return Err(BadInput::parameter("Condition parameter type does not match schema type"));
        };
        check_length(&key.name, scalar, bytes_max)?;
        scalars.push(scalar);
    }
    Ok((test.operator, scalars))
}

/// The values to which `tests` say that these attributes are equal.
fn find_equal<'a>(
    tests: &[KeyTest<'a>],
    keys: &[KeyAttribute],
    bytes_max: usize,
) -> Result<Vec<&'a Scalar>, BadInput> {
    let mut found = Vec::new();
    for key in keys {
        let (operator, values) = find(tests, key, bytes_max)?;
        let (Operator::Equal, &[value]) = (operator, &values[..]) else { return Err(unsupported()) };
        found.push(value);
    }
    Ok(found)
}

fn tests(condition: &Condition) -> Result<Vec<KeyTest<'_>>, BadInput> {
    let mut tests = Vec::new();
    for step in &condition.0 {
        match step {
            Step::Test(test) => tests.push(KeyTest::of(test).ok_or_else(unsupported)?),
            Step::And => {}
            Step::Or => return Err(invalid_operator("OR")),
            Step::Not => return Err(invalid_operator("NOT")),
        }
    }
    if BTreeSet::from_iter(tests.iter().map(|test| test.attribute)).len() < tests.len() {
        return Err(BadInput::new("KeyConditionExpressions must only contain one condition per key"));
    }
    Ok(tests)
}

impl<'a> KeyRange<'a> {
    pub fn of(condition: &'a Condition, key: &IndexKey) -> Result<KeyRange<'a>, BadInput> {
        let tests = tests(condition)?;
        let partition = find_equal(&tests, &key.partition, HASH_KEY_BYTES)?;
        let tested = key.sort.get(..tests.len() - partition.len()).ok_or_else(unsupported)?;
        let mut all =
            KeyRange { partition, fixed: Vec::new(), low: Unbounded, high: Unbounded, prefix: None };
        let Some((last, first)) = tested.split_last() else { return Ok(all) };
        all.fixed = find_equal(&tests, first, RANGE_KEY_BYTES)?;
        let (operator, values) = find(&tests, last, RANGE_KEY_BYTES)?;
        Ok(match (operator, &values[..]) {
            (Operator::Equal, &[value]) => KeyRange { low: Included(value), high: Included(value), ..all },
            (Operator::Less, &[high]) => KeyRange { high: Excluded(high), ..all },
            (Operator::LessOrEqual, &[high]) => KeyRange { high: Included(high), ..all },
            (Operator::Greater, &[low]) => KeyRange { low: Excluded(low), ..all },
            (Operator::GreaterOrEqual, &[low]) => KeyRange { low: Included(low), ..all },
            (Operator::Between, &[low, high]) => KeyRange { low: Included(low), high: Included(high), ..all },
            (Operator::BeginsWith, &[prefix]) => KeyRange { prefix: Some(prefix), ..all },
            _ => return Err(invalid_operator(operator.name())),
        })
    }
}
