//! Parses conditions, filters and key conditions.
//!
//! Connectives wait on a stack until their operands are complete (the shunting-yard algorithm). So brackets cause no recursion,
//! and may be as deep as the builders of SDKs make them.

use std::cmp::Ordering;

use super::parser::{Parser, misplaced_function, needs_path, wrong_operand};
use crate::dynamodb::condition::{Condition, Operand, Operator, Step, Test, compare};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::IN_OPERANDS;
use crate::dynamodb::value::{Scalar, TYPES, Value};

const COMPARISONS: [Operator; 8] = [
    Operator::Equal,
    Operator::NotEqual,
    Operator::Less,
    Operator::LessOrEqual,
    Operator::Greater,
    Operator::GreaterOrEqual,
    Operator::Between,
    Operator::In,
];
const FUNCTIONS: [Operator; 5] =
    [Operator::Exists, Operator::NotExists, Operator::HasType, Operator::BeginsWith, Operator::Contains];

/// A later variant binds more tightly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Waiting {
    /// An opening bracket, with the position behind it.
    Bracket(usize),
    Or,
    And,
    Not,
}

#[derive(Default)]
struct Yard {
    steps: Vec<Step>,
    waiting: Vec<Waiting>,
}

impl Yard {
    /// Completes the waiting connectives that bind at least as tightly as `next`.
    fn complete(&mut self, next: Waiting) {
        while let Some(connective) = self.waiting.pop_if(|last| *last >= next) {
            self.steps.push(match connective {
                Waiting::Or => Step::Or,
                Waiting::And => Step::And,
                Waiting::Not => Step::Not,
                Waiting::Bracket(_) => unreachable!("a bracket is less than each connective"),
            });
        }
    }

    fn close_brackets(&mut self, parser: &mut Parser<'_>) -> Result<(), BadInput> {
        let mut inner = None;
        while parser.peek(0) == ")" {
            self.complete(Waiting::Or);
            let Some(Waiting::Bracket(opened)) = self.waiting.pop() else {
                return Err(parser.syntax_error());
            };
            if inner == Some(opened + 1) {
                return Err(BadInput::new("The expression has redundant parentheses;"));
            }
            inner = Some(opened);
            parser.expect(")")?;
        }
        Ok(())
    }
}

pub fn parse(parser: &mut Parser<'_>) -> Result<Condition, BadInput> {
    let mut yard = Yard::default();
    loop {
        let next = if parser.accept("(") {
            Waiting::Bracket(parser.position)
        } else if parser.accept("NOT") {
            Waiting::Not
        } else {
            let test = test(parser, &mut yard)?;
            yard.steps.push(Step::Test(test));
            yard.close_brackets(parser)?;
            let Some(connective) = connective(parser) else { break };
            yard.complete(connective);
            connective
        };
        yard.waiting.push(next);
    }
    yard.complete(Waiting::Or);
    if yard.waiting.is_empty() { Ok(Condition(yard.steps)) } else { Err(parser.syntax_error()) }
}

fn connective(parser: &mut Parser<'_>) -> Option<Waiting> {
    if parser.accept("AND") {
        Some(Waiting::And)
    } else if parser.accept("OR") {
        Some(Waiting::Or)
    } else {
        None
    }
}

fn test(parser: &mut Parser<'_>, yard: &mut Yard) -> Result<Test, BadInput> {
    if let Some(function) = FUNCTIONS.into_iter().find(|function| function.name() == parser.peek(0))
        && parser.function().is_some()
    {
        let mut arguments = parser.list(operand)?;
        parser.expect(")")?;
        return checked(Test { subject: arguments.remove(0), operator: function, arguments });
    }
    let follows_bracket = yard.waiting.last() == Some(&Waiting::Bracket(parser.position));
    let subject = operand(parser)?;
    // In `(a) = :v`, the bracket turns out to enclose only the operand.
    if follows_bracket && parser.accept(")") {
        yard.waiting.pop();
    }
    let operator = COMPARISONS.into_iter().find(|operator| parser.accept(operator.name()));
    let operator = operator.ok_or_else(|| parser.syntax_error())?;
    let arguments = match operator {
        Operator::Between => {
            let low = operand(parser)?;
            parser.expect("AND")?;
            vec![low, operand(parser)?]
        }
        Operator::In => {
            parser.expect("(")?;
            let choices = parser.list(operand)?;
            parser.expect(")")?;
            choices
        }
        _ => vec![operand(parser)?],
    };
    checked(Test { subject, operator, arguments })
}

fn operand(parser: &mut Parser<'_>) -> Result<Operand, BadInput> {
    let has_brackets = parser.accept("(");
    let operand = bare_operand(parser)?;
    if has_brackets {
        parser.expect(")")?;
    }
    Ok(operand)
}

fn bare_operand(parser: &mut Parser<'_>) -> Result<Operand, BadInput> {
    if let Some(value) = parser.value()? {
        return Ok(Operand::Value(value));
    }
    match parser.function() {
        None => parser.path().map(Operand::Path),
        Some("size") => {
            let path = parser.path()?;
            parser.expect(")")?;
            Ok(Operand::Size(path))
        }
        Some(other) => Err(misplaced_function(other)),
    }
}

/// Whether `operator` can ever hold with this value as an operand.
fn takes(operator: Operator, value: &Value) -> bool {
    match operator {
        Operator::Less
        | Operator::LessOrEqual
        | Operator::Greater
        | Operator::GreaterOrEqual
        | Operator::Between => value.scalar().is_some(),
        Operator::BeginsWith => value.scalar().and_then(Scalar::bytes).is_some(),
        Operator::HasType => matches!(value, Value::Scalar(Scalar::String(_))),
        Operator::Equal
        | Operator::NotEqual
        | Operator::In
        | Operator::Contains
        | Operator::Exists
        | Operator::NotExists => true,
    }
}

/// Refuses a test that is wrong for any item.
pub fn checked(test: Test) -> Result<Test, BadInput> {
    let Test { subject, operator, arguments } = &test;
    let name = operator.name();
    let counts = match operator {
        Operator::Exists | Operator::NotExists => 0..=0,
        Operator::Between => 2..=2,
        Operator::In => 1..=IN_OPERANDS,
        _ => 1..=1,
    };
    if !counts.contains(&arguments.len()) {
        return Err(BadInput::new(format!(
            "Incorrect number of operands for operator or function; operator or function: {name}, number of operands: {}",
            arguments.len() + 1
        )));
    }
    let is_about_path = matches!(operator, Operator::Exists | Operator::NotExists | Operator::HasType);
    if is_about_path && !matches!(subject, Operand::Path(_)) {
        return Err(needs_path(name));
    }
    if let Some(value) = test.operands().filter_map(Operand::constant).find(|value| !takes(*operator, value))
    {
        return Err(wrong_operand(name, value));
    }
    if let Operand::Path(path) = subject
        && arguments.contains(subject)
    {
        return Err(BadInput::new(format!(
            "The first operand must be distinct from the remaining operands for this operator or function; \
             operator: {name}, first operand: {path}"
        )));
    }
    check_constants(*operator, &Vec::from_iter(arguments.iter().filter_map(Operand::constant)))?;
    Ok(test)
}

fn check_constants(operator: Operator, constants: &[&Value]) -> Result<(), BadInput> {
    let requires = |what: &str| Err(BadInput::new(format!("The BETWEEN operator requires {what}")));
    match (operator, constants) {
        (Operator::Between, [low, high]) => match compare(low, high) {
            None => requires("same data type for lower and upper bounds"),
            Some(Ordering::Greater) => requires("upper bound to be greater than or equal to lower bound"),
            Some(Ordering::Less | Ordering::Equal) => Ok(()),
        },
        (Operator::HasType, [Value::Scalar(Scalar::String(name))]) if !TYPES.contains(&name.as_str()) => Err(
            BadInput::new(format!("Invalid attribute type name found; valid types: {{{}}}", TYPES.join(","))),
        ),
        _ => Ok(()),
    }
}
