//! Parses the condition behind `WHERE`. Each function appends its part to the steps, which are in postfix order.

use std::sync::Arc;

use super::literal;
use super::parser::Parser;
use crate::dynamodb::condition::{Condition, Operand, Operator, Step, Test};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::value::{Scalar, Value};
use crate::frontend::dynamodb::expression::checked;

const COMPARISONS: [(&str, Operator); 7] = [
    ("=", Operator::Equal),
    ("<>", Operator::NotEqual),
    ("!=", Operator::NotEqual),
    ("<", Operator::Less),
    ("<=", Operator::LessOrEqual),
    (">", Operator::Greater),
    (">=", Operator::GreaterOrEqual),
];
const FUNCTIONS: [Operator; 5] =
    [Operator::BeginsWith, Operator::Contains, Operator::HasType, Operator::Exists, Operator::NotExists];
/// The names that PartiQL has for a type behind `IS`, and the name that DynamoDB has.
const TYPES: [(&[&str], &str); 7] = [
    (&["NULL"], "NULL"),
    (&["BOOL", "BOOLEAN"], "BOOL"),
    (&["STRING"], "S"),
    (&["DECIMAL", "NUMERIC"], "N"),
    (&["BLOB"], "B"),
    (&["LIST"], "L"),
    (&["STRUCT", "TUPLE"], "M"),
];

/// Takes a `WHERE` with its condition, if one comes next.
pub fn optional(parser: &mut Parser<'_>) -> Result<Option<Condition>, BadInput> {
    if !parser.accept("WHERE") {
        return Ok(None);
    }
    let mut steps = Vec::new();
    disjunction(parser, &mut steps)?;
    Ok(Some(Condition(steps)))
}

fn disjunction(parser: &mut Parser<'_>, steps: &mut Vec<Step>) -> Result<(), BadInput> {
    conjunction(parser, steps)?;
    while parser.accept("OR") {
        conjunction(parser, steps)?;
        steps.push(Step::Or);
    }
    Ok(())
}

fn conjunction(parser: &mut Parser<'_>, steps: &mut Vec<Step>) -> Result<(), BadInput> {
    factor(parser, steps)?;
    while parser.accept("AND") {
        factor(parser, steps)?;
        steps.push(Step::And);
    }
    Ok(())
}

fn factor(parser: &mut Parser<'_>, steps: &mut Vec<Step>) -> Result<(), BadInput> {
    if parser.accept("NOT") {
        parser.nested(|parser| factor(parser, steps))?;
        steps.push(Step::Not);
        Ok(())
    } else if parser.accept("(") {
        parser.nested(|parser| disjunction(parser, steps))?;
        parser.expect(")")
    } else {
        predicate(parser, steps)
    }
}

fn predicate(parser: &mut Parser<'_>, steps: &mut Vec<Step>) -> Result<(), BadInput> {
    if let Some(operator) = FUNCTIONS.into_iter().find(|function| parser.accept_call(function.name())) {
        let mut arguments = parser.list(operand)?;
        parser.expect(")")?;
        steps.push(Step::Test(checked(Test { subject: arguments.remove(0), operator, arguments }, true)?));
        return Ok(());
    }
    let subject = operand(parser)?;
    let comparison = COMPARISONS.into_iter().find(|(sign, _)| parser.accept(sign));
    let is_about_type = comparison.is_none() && parser.accept("IS");
    let is_negated = comparison.is_none() && parser.accept("NOT");
    let (operator, arguments) = match comparison {
        Some((_, operator)) => (operator, vec![operand(parser)?]),
        None if is_about_type => type_test(parser)?,
        None => membership(parser)?,
    };
    steps.push(Step::Test(checked(Test { subject, operator, arguments }, true)?));
    if is_negated {
        steps.push(Step::Not);
    }
    Ok(())
}

/// What follows `IS` or `IS NOT`. A missing attribute is not `NULL`.
fn type_test(parser: &mut Parser<'_>) -> Result<(Operator, Vec<Operand>), BadInput> {
    if parser.accept("MISSING") {
        return Ok((Operator::NotExists, Vec::new()));
    }
    let found = TYPES.into_iter().find(|(names, _)| names.iter().any(|name| parser.accept(name)));
    let (_, name) = found.ok_or_else(|| parser.expected("MISSING, NULL or another type"))?;
    let name = Value::Scalar(Scalar::String(name.to_owned()));
    Ok((Operator::HasType, vec![Operand::Value(Arc::new(name))]))
}

/// `BETWEEN` or `IN`, with their operands.
fn membership(parser: &mut Parser<'_>) -> Result<(Operator, Vec<Operand>), BadInput> {
    if parser.accept("BETWEEN") {
        let low = operand(parser)?;
        parser.expect("AND")?;
        return Ok((Operator::Between, vec![low, operand(parser)?]));
    }
    if !parser.accept("IN") {
        return Err(parser.expected("a comparison, BETWEEN, IN or IS"));
    }
    let brackets = [("[", "]"), ("(", ")"), ("<<", ">>")].into_iter().find(|(open, _)| parser.accept(open));
    let (_, close) = brackets.ok_or_else(|| parser.expected("a list in brackets behind IN"))?;
    Ok((Operator::In, parser.list_until(close, operand)?))
}

fn operand(parser: &mut Parser<'_>) -> Result<Operand, BadInput> {
    if let Some(value) = literal::optional(parser)? {
        return Ok(Operand::Value(value));
    }
    if !parser.accept_call("size") {
        return parser.path().map(Operand::Path);
    }
    let path = parser.path()?;
    parser.expect(")")?;
    Ok(Operand::Size(path))
}
