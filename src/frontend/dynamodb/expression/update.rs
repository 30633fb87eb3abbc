//! Parses update expressions.

use std::sync::Arc;

use super::parser::{Parser, misplaced_function, needs_path, wrong_operand};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::NESTING;
use crate::dynamodb::update::{Action, Function, Term, Update};
use crate::dynamodb::value::Value;

pub const SETS: &[&str] = &["SS", "NS", "BS"];

pub fn parse(parser: &mut Parser<'_>) -> Result<Update, BadInput> {
    let mut actions = Vec::new();
    let mut seen = Vec::new();
    while !parser.is_at_end() {
        let section = ["SET", "REMOVE", "ADD", "DELETE"].into_iter().find(|keyword| parser.accept(keyword));
        let section = section.ok_or_else(|| parser.syntax_error())?;
        if seen.contains(&section) {
            return Err(BadInput::new(format!(
                "The \"{section}\" section can only be used once in an update expression;"
            )));
        }
        seen.push(section);
        actions.extend(parser.list(|parser| Ok((parser.path()?, action(section, parser)?)))?);
    }
    Update::new(actions)
}

/// Refuses a value whose type is not among `types`.
pub fn typed(operator: &str, value: Arc<Value>, types: &[&str]) -> Result<Arc<Value>, BadInput> {
    if types.contains(&value.type_name()) { Ok(value) } else { Err(wrong_operand(operator, &value)) }
}

fn action(section: &str, parser: &mut Parser<'_>) -> Result<Action, BadInput> {
    let mut value =
        |types: &[&str]| typed(section, parser.value()?.ok_or_else(|| parser.syntax_error())?, types);
    match section {
        "ADD" => value(&["N", "SS", "NS", "BS"]).map(Action::Add),
        "DELETE" => value(SETS).map(Action::Delete),
        "REMOVE" => Ok(Action::Remove),
        _ => {
            parser.expect("=")?;
            sum(parser, 0).map(Action::Set)
        }
    }
}

/// An operand, or two with `+` or `-` between them.
fn sum(parser: &mut Parser<'_>, depth: usize) -> Result<Vec<Term>, BadInput> {
    let left = operand(parser, depth)?;
    match ["+", "-"].into_iter().find(|sign| parser.accept(sign)) {
        Some(sign) => call(sign, [left, operand(parser, depth)?]),
        None => Ok(left),
    }
}

fn operand(parser: &mut Parser<'_>, depth: usize) -> Result<Vec<Term>, BadInput> {
    if depth > NESTING {
        return Err(BadInput::new(format!(
            "Functions and parentheses are nested over {NESTING} levels deep"
        )));
    }
    if let Some(value) = parser.value()? {
        return Ok(vec![Term::Value(value)]);
    }
    let terms = if parser.accept("(") {
        sum(parser, depth + 1)?
    } else if let Some(name) = parser.function() {
        let operands = parser.list(|parser| operand(parser, depth + 1))?;
        call(name, operands.try_into().map_err(|_| misplaced_function(name))?)?
    } else {
        return Ok(vec![Term::Path(parser.path()?)]);
    };
    parser.expect(")")?;
    Ok(terms)
}

pub fn call(name: &str, operands: [Vec<Term>; 2]) -> Result<Vec<Term>, BadInput> {
    let (function, operand_type) = match name {
        "+" => (Function::Plus, Some("N")),
        "-" => (Function::Minus, Some("N")),
        "list_append" => (Function::ListAppend, Some("L")),
        "if_not_exists" if matches!(operands[0][..], [Term::Path(_)]) => (Function::IfNotExists, None),
        "if_not_exists" => return Err(needs_path(name)),
        _ => return Err(misplaced_function(name)),
    };
    for operand in &operands {
        if let [Term::Value(value)] = &operand[..]
            && operand_type.is_some_and(|wanted| wanted != value.type_name())
        {
            return Err(wrong_operand(name, value));
        }
    }
    Ok(operands.into_iter().flatten().chain([Term::Function(function)]).collect())
}
