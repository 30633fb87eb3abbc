//! Parses conditions, filters and key conditions.
//!
//! Connectives wait on a stack until their operands are complete (the shunting-yard algorithm). So brackets cause no recursion,
//! and may be as deep as the builders of SDKs make them.

use std::cmp::Ordering;
use std::sync::Arc;

use super::parser::{Parser, UPDATE_FUNCTIONS, misplaced_function, needs_path, wrong_count, wrong_operand};
use crate::dynamodb::condition::{Condition, Operand, Operator, Step, Test, compare, length};
use crate::dynamodb::error::{BadInput, echo};
use crate::dynamodb::limits::IN_OPERANDS;
use crate::dynamodb::number::Number;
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
    Bracket,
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
                Waiting::Bracket => unreachable!("a bracket is less than each connective"),
            });
        }
    }

    fn close_brackets(&mut self, parser: &mut Parser<'_>) -> Result<(), BadInput> {
        while parser.peek(0) == ")" {
            self.complete(Waiting::Or);
            if self.waiting.pop() != Some(Waiting::Bracket) {
                return Err(parser.syntax_error());
            }
            parser.expect(")")?;
        }
        Ok(())
    }
}

pub fn parse(parser: &mut Parser<'_>) -> Result<Condition, BadInput> {
    parser.keywords = &["AND", "OR", "NOT", "BETWEEN", "IN"];
    let mut yard = Yard::default();
    loop {
        let next = if parser.accept("(") {
            Waiting::Bracket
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
    if !yard.waiting.is_empty() {
        return Err(parser.syntax_error());
    }
    parser.check_operator_count(yard.steps.len())?;
    Ok(Condition(yard.steps))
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

fn comparison(parser: &mut Parser<'_>) -> Option<Operator> {
    COMPARISONS.into_iter().find(|operator| parser.accept(operator.name()))
}

fn misplaced(function: &str) -> BadInput {
    let is_for_updates = UPDATE_FUNCTIONS.contains(&function);
    let place =
        if is_for_updates { "in a condition expression" } else { "to be used this way in an expression" };
    misplaced_function(function, place)
}

fn test(parser: &mut Parser<'_>, yard: &mut Yard) -> Result<Test, BadInput> {
    if let Some(function) = FUNCTIONS.into_iter().find(|function| function.name() == parser.peek(0))
        && parser.function().is_some()
    {
        let mut arguments = parser.list(operand)?;
        parser.expect(")")?;
        if comparison(parser).is_some() {
            return Err(misplaced(function.name()));
        }
        return checked(
            Test { subject: arguments.remove(0), operator: function, arguments },
            parser.is_strict(),
        );
    }
    let subject = operand(parser)?;
    // In `(a) = :v`, the bracket turns out to enclose only the operand.
    if yard.waiting.last() == Some(&Waiting::Bracket) && parser.accept(")") {
        yard.waiting.pop();
    }
    let Some(operator) = comparison(parser) else {
        return Err(if matches!(subject, Operand::Size(_)) {
            misplaced("size")
        } else {
            parser.syntax_error()
        });
    };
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
    checked(Test { subject, operator, arguments }, parser.is_strict())
}

fn operand(parser: &mut Parser<'_>) -> Result<Operand, BadInput> {
    operand_within(parser, false)
}

/// No `size` can be within another, and that bounds the recursion.
fn operand_within(parser: &mut Parser<'_>, is_within_size: bool) -> Result<Operand, BadInput> {
    let has_brackets = parser.accept("(");
    let operand = match parser.function() {
        None => match parser.value()? {
            Some(value) => Operand::Value(value),
            None => Operand::Path(parser.path()?),
        },
        Some("size") if is_within_size => return Err(wrong_operand("size", "N")),
        Some("size") => size(parser)?,
        Some(other) => return Err(misplaced(other)),
    };
    if has_brackets {
        parser.expect(")")?;
    }
    Ok(operand)
}

/// Reads what follows `size(`.
fn size(parser: &mut Parser<'_>) -> Result<Operand, BadInput> {
    let operands = parser.list(|parser| operand_within(parser, true))?;
    parser.expect(")")?;
    match &operands[..] {
        [Operand::Path(path)] => Ok(Operand::Size(path.clone())),
        [Operand::Value(value)] => {
            let length = length(value).ok_or_else(|| wrong_operand("size", value.type_name()))?;
            Ok(Operand::Value(Arc::new(Number::from(length as u64).into())))
        }
        _ => Err(wrong_count("size", operands.len())),
    }
}

/// The type of an operand, if it is the same for all items.
fn type_of(operand: &Operand) -> Option<&'static str> {
    match operand {
        Operand::Path(_) => None,
        Operand::Size(_) => Some("N"),
        Operand::Value(value) => Some(value.type_name()),
    }
}

/// The types of operands with which `operator` can ever hold.
pub fn operand_types(operator: Operator) -> &'static [&'static str] {
    match operator {
        Operator::Less
        | Operator::LessOrEqual
        | Operator::Greater
        | Operator::GreaterOrEqual
        | Operator::Between => &["S", "N", "B"],
        Operator::BeginsWith => &["S", "B"],
        Operator::Equal
        | Operator::NotEqual
        | Operator::In
        | Operator::Contains
        | Operator::HasType
        | Operator::Exists
        | Operator::NotExists => &TYPES,
    }
}

/// Whether `operator` takes this many operands besides its subject.
pub fn takes_arguments(operator: Operator, count: usize) -> bool {
    match operator {
        Operator::Exists | Operator::NotExists => count == 0,
        Operator::Between => count == 2,
        Operator::In => (1..=IN_OPERANDS).contains(&count),
        _ => count == 1,
    }
}

/// Refuses a test that is wrong for any item.
pub fn checked(test: Test, is_strict: bool) -> Result<Test, BadInput> {
    let Test { subject, operator, arguments } = &test;
    let name = operator.name();
    if *operator == Operator::In && arguments.len() > IN_OPERANDS {
        return Err(BadInput::new(format!(
            "The IN operator is provided with too many operands; number of operands: {}",
            arguments.len()
        )));
    }
    if !takes_arguments(*operator, arguments.len()) {
        return Err(wrong_count(name, arguments.len() + 1));
    }
    if let Operand::Path(path) = subject
        && arguments.contains(subject)
    {
        return Err(BadInput::new(format!(
            "The first operand must be distinct from the remaining operands for this operator or function; \
             operator: {name}, first operand: {path}"
        )));
    }
    let typed = test.operands().filter(|operand| is_strict || operand.constant().is_some());
    if let Some(wrong) = typed.filter_map(type_of).find(|given| !operand_types(*operator).contains(given)) {
        return Err(wrong_operand(name, wrong));
    }
    match (operator, &arguments[..]) {
        (Operator::Exists | Operator::NotExists, _) if !matches!(subject, Operand::Path(_)) => {
            return Err(needs_path(name));
        }
        (Operator::HasType, [type_name]) if is_strict || type_name.constant().is_some() => {
            check_type_name(type_name)?
        }
        (Operator::Between, [Operand::Value(low), Operand::Value(high)]) => check_bounds(low, high)?,
        _ => {}
    }
    Ok(test)
}

/// At Amazon, the second operand of `attribute_type` must be a constant.
fn check_type_name(operand: &Operand) -> Result<(), BadInput> {
    let all = || format!("{{{}}}", TYPES.join(","));
    let Some(Value::Scalar(Scalar::String(name))) = operand.constant() else {
        return Err(wrong_operand(
            Operator::HasType.name(),
            &type_of(operand).map_or_else(all, str::to_owned),
        ));
    };
    if !TYPES.contains(&name.as_str()) {
        return Err(BadInput::new(format!(
            "Invalid attribute type name found; type: {}, valid types: {}",
            echo(name),
            all()
        )));
    }
    Ok(())
}

fn check_bounds(low: &Value, high: &Value) -> Result<(), BadInput> {
    let required = match compare(low, high) {
        None => "same data type for lower and upper bounds",
        Some(Ordering::Greater) => "upper bound to be greater than or equal to lower bound",
        Some(Ordering::Less | Ordering::Equal) => return Ok(()),
    };
    let [low, high] = [low, high].map(|bound| {
        let text = bound.scalar().map(Scalar::to_string).unwrap_or_default();
        format!("AttributeValue: {{{}:{}}}", bound.type_name(), echo(&text))
    });
    Err(BadInput::new(format!(
        "The BETWEEN operator requires {required}; lower bound operand: {low}, upper bound operand: {high}"
    )))
}
