//! Parses the condition behind `WHERE`. From the loosest binding to the tightest, it has `OR`, `AND`, `NOT`, comparisons and brackets.
//!
//! Brackets may hold a condition or an operand, so each function returns an [`Expression`], and its caller asks for what it needs.

use std::sync::Arc;

use super::literal;
use super::parser::Parser;
use super::truth::Expression;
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
    Ok(Some(Condition(disjunction(parser)?.into_steps(parser)?)))
}

fn disjunction(parser: &mut Parser<'_>) -> Result<Expression, BadInput> {
    chain(parser, "OR", &Step::Or, |parser| chain(parser, "AND", &Step::And, negation))
}

/// One part, or several with this word between them.
fn chain(
    parser: &mut Parser<'_>,
    word: &str,
    connective: &Step,
    part: fn(&mut Parser<'_>) -> Result<Expression, BadInput>,
) -> Result<Expression, BadInput> {
    let first = part(parser)?;
    if !parser.is_next(word) {
        return Ok(first);
    }
    let mut steps = first.into_steps(parser)?;
    while parser.accept(word) {
        steps.extend(part(parser)?.into_steps(parser)?);
        steps.push(connective.clone());
    }
    Ok(Expression::Steps(steps))
}

fn negation(parser: &mut Parser<'_>) -> Result<Expression, BadInput> {
    if !parser.accept("NOT") {
        return comparison(parser);
    }
    let mut steps = parser.nested(negation)?.into_steps(parser)?;
    steps.push(Step::Not);
    Ok(Expression::Steps(steps))
}

fn comparison(parser: &mut Parser<'_>) -> Result<Expression, BadInput> {
    let mut left = primary(parser)?;
    loop {
        if let Some((_, operator)) = COMPARISONS.iter().find(|(sign, _)| parser.accept(sign)) {
            let right = if parser.is_next("NOT") { negation(parser) } else { primary(parser) };
            left = left.compared(*operator, right?, parser)?;
        } else if ["IS", "NOT", "BETWEEN", "IN"].iter().any(|word| parser.is_next(word)) {
            left = worded_test(parser, left)?;
        } else {
            return Ok(left);
        }
    }
}

fn primary(parser: &mut Parser<'_>) -> Result<Expression, BadInput> {
    if !parser.accept("(") {
        return call_or_operand(parser);
    }
    let inner = parser.nested(disjunction)?;
    parser.expect(")")?;
    Ok(inner)
}

fn call_or_operand(parser: &mut Parser<'_>) -> Result<Expression, BadInput> {
    let Some(operator) = FUNCTIONS.into_iter().find(|function| parser.accept_call(function.name())) else {
        return operand(parser).map(Expression::Operand);
    };
    let mut arguments = parser.list(operand)?;
    parser.expect(")")?;
    let test = checked(Test { subject: arguments.remove(0), operator, arguments }, true)?;
    Ok(Expression::Steps(vec![Step::Test(test)]))
}

/// `IS`, `BETWEEN` or `IN`, each with or without `NOT`.
fn worded_test(parser: &mut Parser<'_>, subject: Expression) -> Result<Expression, BadInput> {
    let subject = subject.into_operand()?;
    let is_about_type = parser.accept("IS");
    let is_negated = parser.accept("NOT");
    let (operator, arguments) = if is_about_type { type_test(parser)? } else { membership(parser)? };
    let mut steps = vec![Step::Test(checked(Test { subject, operator, arguments }, true)?)];
    if is_negated {
        steps.push(Step::Not);
    }
    Ok(Expression::Steps(steps))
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
    parser.bracketed(|parser| {
        if let Some(value) = literal::optional(parser)? {
            return Ok(Operand::Value(value));
        }
        if !parser.accept_call("size") {
            return parser.path().map(Operand::Path);
        }
        let path = parser.bracketed(Parser::path)?;
        parser.expect(")")?;
        Ok(Operand::Size(path))
    })
}
