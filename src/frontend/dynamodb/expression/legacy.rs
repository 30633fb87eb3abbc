//! Translates the parameters that are older than expressions, such as `Expected`. Their names are whole attributes, also with a dot.

use super::condition::checked;
use super::placeholders::Room;
use super::update::{SETS, typed};
use crate::dynamodb::condition::{Condition, Operand, Operator, Step, Test};
use crate::dynamodb::error::{BadInput, echo};
use crate::dynamodb::limits::IN_OPERANDS;
use crate::dynamodb::path::{Path, Projection};
use crate::dynamodb::update::{Action, Term, Update};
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
    Projection::new(field.list(1..=ATTRIBUTES_MAX, |name| Ok(Path::of(room.name(name.text()?)?)))?)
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
        (Some("DELETE"), Some(value)) => typed("DELETE", value, SETS).map(Action::Delete),
        (Some("ADD"), Some(value)) => typed("ADD", value, &["N", "L", "SS", "NS", "BS"]).map(Action::Add),
        (_, Some(value)) => Ok(Action::Set(vec![Term::Value(value)])),
        (_, None) => {
            Err(BadInput::parameter("Only DELETE action is allowed when no attribute value is specified"))
        }
    }
}

/// Joins the tests of all attributes. `None` if there are none.
pub fn conditions(
    field: Field<'_>,
    read: ReadTest,
    is_or: bool,
    room: &mut Room,
) -> Result<Option<Condition>, BadInput> {
    let mut steps = Vec::new();
    for (at, (name, field)) in field.entries(ATTRIBUTES_MAX)?.into_iter().enumerate() {
        let path = Path::of(room.name(name)?);
        steps.extend(field.object(|fields| read(&path, fields, room))?);
        if at > 0 {
            steps.push(if is_or { Step::Or } else { Step::And });
        }
    }
    Ok(if steps.is_empty() { None } else { Some(Condition(steps)) })
}

fn test(path: &Path, operator: Operator, arguments: Vec<Operand>) -> Result<Step, BadInput> {
    let test = checked(Test { subject: Operand::Path(path.clone()), operator, arguments });
    test.map(Step::Test).map_err(BadInput::parameter)
}

/// An entry of `KeyConditions`, `QueryFilter` or `ScanFilter`.
pub fn comparison(path: &Path, fields: &mut Fields<'_>, room: &mut Room) -> Result<Vec<Step>, BadInput> {
    let name = fields.required("ComparisonOperator")?.choice(&OPERATORS.map(|(name, _)| name))?;
    let (_, operator) =
        OPERATORS.into_iter().find(|(known, _)| *known == name).expect("it was chosen from these");
    let mut operand = |field: Field<'_>| room.value(field).map(Operand::Value);
    let arguments = match fields.take("AttributeValueList") {
        Some(list) => list.list(0..=IN_OPERANDS, &mut operand)?,
        None => Vec::from_iter(fields.optional("Value", operand)?),
    };
    let mut steps = vec![test(path, operator, arguments)?];
    if name == "NOT_CONTAINS" {
        // Unlike `NOT contains(…)`, this does not hold for a missing attribute.
        steps.extend([Step::Not, test(path, Operator::Exists, Vec::new())?, Step::And]);
    }
    Ok(steps)
}

/// An entry of `Expected`.
pub fn expectation(path: &Path, fields: &mut Fields<'_>, room: &mut Room) -> Result<Vec<Step>, BadInput> {
    let refuse = |problem: &str| {
        Err(BadInput::parameter(format!("{problem} for Attribute: {}", echo(&path.attribute))))
    };
    let exists = fields.optional("Exists", Field::flag)?;
    if fields.has("ComparisonOperator") || fields.has("AttributeValueList") {
        if exists.is_some() {
            return refuse("Exists and ComparisonOperator cannot be used together");
        }
        return comparison(path, fields, room);
    }
    match (exists.unwrap_or(true), fields.optional("Value", |field| room.value(field))?) {
        (true, Some(value)) => Ok(vec![test(path, Operator::Equal, vec![Operand::Value(value)])?]),
        (false, None) => Ok(vec![test(path, Operator::NotExists, Vec::new())?]),
        (true, None) => refuse("Value must be provided when Exists is true"),
        (false, Some(_)) => refuse("Value cannot be used when Exists is false"),
    }
}
