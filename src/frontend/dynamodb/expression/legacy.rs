//! Translates the parameters that are older than expressions, such as `Expected`. Their names are whole attributes, also with a dot.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::condition::{operand_types, takes_arguments};
use super::placeholders::Room;
use crate::dynamodb::condition::{Condition, Operand, Operator, Step, Test, compare};
use crate::dynamodb::error::{BadInput, echo};
use crate::dynamodb::limits::IN_OPERANDS;
use crate::dynamodb::path::{Path, Projection};
use crate::dynamodb::update::{Action, Term, Update};
use crate::dynamodb::value::Value;
use crate::frontend::dynamodb::fields::{Field, Fields};

/// The attributes in one parameter. This is about as many as an expression has room for.
const ATTRIBUTES_MAX: usize = 2_048;

const OPERATORS: [(&str, Operator); 13] = [
    ("EQ", Operator::Equal),
    ("NE", Operator::NotEqual),
    ("LT", Operator::Less),
    ("LE", Operator::LessOrEqual),
    ("GT", Operator::Greater),
    ("GE", Operator::GreaterOrEqual),
    ("BETWEEN", Operator::Between),
    ("IN", Operator::In),
    ("NOT_NULL", Operator::Exists),
    ("NULL", Operator::NotExists),
    ("BEGINS_WITH", Operator::BeginsWith),
    ("CONTAINS", Operator::Contains),
    ("NOT_CONTAINS", Operator::Contains),
];

/// Reads what one attribute must fulfil.
type ReadTest = fn(&Path, &mut Fields<'_>, &mut Room) -> Result<Vec<Step>, BadInput>;

pub fn attributes_to_get(field: Field<'_>, room: &mut Room) -> Result<Projection, BadInput> {
    let names = field.list(1..=ATTRIBUTES_MAX, |name| room.name(name.text()?))?;
    let mut seen = BTreeSet::new();
    if let Some(name) = names.iter().find(|name| !seen.insert(*name)) {
        return Err(BadInput::parameter(format!("Duplicate value in attribute name: {}", echo(name))));
    }
    Projection::new(names.into_iter().map(Path::of).collect())
}

pub fn attribute_updates(field: Field<'_>, room: &mut Room) -> Result<Update, BadInput> {
    let mut actions = Vec::new();
    for (name, field) in field.entries(ATTRIBUTES_MAX)? {
        actions.push((Path::of(room.name(name)?), field.object(|fields| action(fields, room))?));
    }
    Update::new(actions)
}

fn action(fields: &mut Fields<'_>, room: &mut Room) -> Result<Action, BadInput> {
    let [action] = fields.choices([("Action", &["ADD", "PUT", "DELETE"])])?;
    match (action, fields.optional("Value", |field| room.value(field))?) {
        (Some("DELETE"), None) => Ok(Action::Remove),
        (Some("DELETE"), Some(value)) => match value.type_name() {
            "SS" | "NS" | "BS" => Ok(Action::Delete(value)),
            other => Err(BadInput::parameter(format!(
                "DELETE action with value is not supported for the type {other}"
            ))),
        },
        (Some("ADD"), Some(value)) => match value.type_name() {
            "N" | "L" | "SS" | "NS" | "BS" => Ok(Action::Add(value)),
            other => Err(BadInput::parameter(format!("ADD action is not supported for the type {other}"))),
        },
        (_, Some(value)) => Ok(Action::Set(vec![Term::Value(value)])),
        (_, None) => {
            Err(BadInput::parameter("Only DELETE action is allowed when no attribute value is specified"))
        }
    }
}

/// Joins the tests of all attributes with `connective`, which is the parameter `ConditionalOperator`. `None` if there are none.
pub fn conditions(
    field: Field<'_>,
    read: ReadTest,
    connective: Option<&str>,
    room: &mut Room,
) -> Result<Option<Condition>, BadInput> {
    let is_strict = field.is_strict;
    let entries = field.entries(ATTRIBUTES_MAX)?;
    if is_strict && connective.is_some() && entries.len() == 1 {
        return Err(BadInput::new(
            "ConditionalOperator can only be used when Filter or Expected has two or more elements",
        ));
    }
    let mut steps = Vec::new();
    for (at, (name, field)) in entries.into_iter().enumerate() {
        let path = Path::of(room.name(name)?);
        steps.extend(field.object(|fields| read(&path, fields, room))?);
        if at > 0 {
            steps.push(if connective == Some("OR") { Step::Or } else { Step::And });
        }
    }
    Ok(if steps.is_empty() { None } else { Some(Condition(steps)) })
}

fn test(path: &Path, operator: Operator, values: Vec<Arc<Value>>) -> Step {
    let arguments = values.into_iter().map(Operand::Value).collect();
    Step::Test(Test { subject: Operand::Path(path.clone()), operator, arguments })
}

/// Refuses values that don't fit the `ComparisonOperator` with this name. Amazon's rules are stricter than those of expressions.
fn check_values(
    name: &str,
    operator: Operator,
    values: &[Arc<Value>],
    is_strict: bool,
) -> Result<(), BadInput> {
    if !takes_arguments(operator, values.len()) {
        return Err(BadInput::parameter(format!(
            "Invalid number of argument(s) for the {name} ComparisonOperator"
        )));
    }
    let Some(first) = values.first().map(|value| value.type_name()) else { return Ok(()) };
    let may_differ = !is_strict && operator == Operator::In;
    if !may_differ && values.iter().any(|value| value.type_name() != first) {
        return Err(BadInput::parameter("AttributeValues inside AttributeValueList must be of same type"));
    }
    let types: &[&str] = match operator {
        Operator::In | Operator::Contains if is_strict => &["S", "N", "B", "BOOL", "NULL"],
        _ => operand_types(operator),
    };
    if !types.contains(&first) {
        return Err(BadInput::parameter(format!(
            "ComparisonOperator {name} is not valid for {first} AttributeValue type"
        )));
    }
    if operator == Operator::Between && compare(&values[0], &values[1]) == Some(Ordering::Greater) {
        return Err(BadInput::new(
            "The BETWEEN condition was provided a range where the lower bound is greater than the upper bound",
        ));
    }
    Ok(())
}

/// Takes the `ComparisonOperator`, and compares the attribute with `values`.
fn compared(
    path: &Path,
    fields: &mut Fields<'_>,
    mut values: Vec<Arc<Value>>,
    room: &mut Room,
) -> Result<Vec<Step>, BadInput> {
    let name = fields.required("ComparisonOperator")?.choice(&OPERATORS.map(|(name, _)| name))?;
    let (_, operator) =
        OPERATORS.into_iter().find(|(known, _)| *known == name).expect("it was chosen from these");
    // Amazon has the member `Value` only in `Expected`, which has taken it by now.
    if !fields.is_strict && values.is_empty() && takes_arguments(operator, 1) {
        values.extend(fields.optional("Value", |field| room.value(field))?);
    }
    check_values(name, operator, &values, fields.is_strict)?;
    let mut steps = vec![test(path, operator, values)];
    if name == "NOT_CONTAINS" {
        // Unlike `NOT contains(…)`, this does not hold for a missing attribute.
        steps.extend([Step::Not, test(path, Operator::Exists, Vec::new()), Step::And]);
    }
    Ok(steps)
}

/// An entry of `QueryFilter` or `ScanFilter`.
pub fn comparison(path: &Path, fields: &mut Fields<'_>, room: &mut Room) -> Result<Vec<Step>, BadInput> {
    let values = fields
        .optional("AttributeValueList", |list| list.list(0..=IN_OPERANDS, |field| room.value(field)))?;
    compared(path, fields, values.unwrap_or_default(), room)
}

/// An entry of `KeyConditions`.
pub fn key_comparison(path: &Path, fields: &mut Fields<'_>, room: &mut Room) -> Result<Vec<Step>, BadInput> {
    const NO_RANGES: [Operator; 5] =
        [Operator::NotEqual, Operator::In, Operator::Exists, Operator::NotExists, Operator::Contains];
    let steps = comparison(path, fields, room)?;
    if matches!(&steps[0], Step::Test(test) if NO_RANGES.contains(&test.operator)) {
        return Err(BadInput::new("Attempted conditional constraint is not an indexable operation"));
    }
    Ok(steps)
}

/// An entry of `Expected`.
pub fn expectation(path: &Path, fields: &mut Fields<'_>, room: &mut Room) -> Result<Vec<Step>, BadInput> {
    let exists = fields.optional("Exists", Field::flag)?;
    let value = fields.optional("Value", |field| room.value(field))?;
    let has_list = fields.has("AttributeValueList");
    let has_operator = fields.has("ComparisonOperator");
    let problem = match (exists, value) {
        (_, Some(_)) if has_list => "Value and AttributeValueList cannot be used together",
        (Some(_), _) if has_operator => "Exists and ComparisonOperator cannot be used together",
        (None, Some(value)) if has_operator => return compared(path, fields, vec![value], room),
        (None, None) if has_operator => return comparison(path, fields, room),
        _ if has_list => "AttributeValueList can only be used with a ComparisonOperator",
        (None | Some(true), Some(value)) => return Ok(vec![test(path, Operator::Equal, vec![value])]),
        (Some(false), None) => return Ok(vec![test(path, Operator::NotExists, Vec::new())]),
        (None, None) => "Value must be provided when Exists is null",
        (Some(true), None) => "Value must be provided when Exists is true",
        (Some(false), Some(_)) => "Value cannot be used when Exists is false",
    };
    Err(BadInput::parameter(format!("{problem} for Attribute: {}", echo(&path.attribute))))
}
