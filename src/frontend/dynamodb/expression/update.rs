//! Parses update expressions.

use super::parser::{Parser, UPDATE_FUNCTIONS, misplaced_function, needs_path, wrong_count, wrong_operand};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::NESTING;
use crate::dynamodb::update::{Action, Function, Term, Update};

const SECTIONS: &[&str] = &["SET", "REMOVE", "ADD", "DELETE"];

pub fn parse(parser: &mut Parser<'_>) -> Result<Update, BadInput> {
    parser.keywords = SECTIONS;
    let mut actions = Vec::new();
    let mut seen = Vec::new();
    while !parser.is_at_end() {
        let section = SECTIONS.iter().copied().find(|keyword| parser.accept(keyword));
        let section = section.ok_or_else(|| parser.syntax_error())?;
        if seen.contains(&section) {
            return Err(BadInput::new(format!(
                "The \"{section}\" section can only be used once in an update expression;"
            )));
        }
        seen.push(section);
        actions.extend(parser.list(|parser| Ok((parser.path()?, action(section, parser)?)))?);
    }
    let update = Update::new(actions)?;
    parser.check_operator_count(update.terms().filter(|term| matches!(term, Term::Function(_))).count())?;
    Ok(update)
}

fn action(section: &str, parser: &mut Parser<'_>) -> Result<Action, BadInput> {
    if section == "REMOVE" {
        return Ok(Action::Remove);
    }
    if section == "SET" {
        parser.expect("=")?;
        return sum(parser, 0).map(Action::Set);
    }
    let value = parser.value()?.ok_or_else(|| parser.syntax_error())?;
    let wrong_type = match (section, value.type_name()) {
        ("ADD", "N" | "SS" | "NS" | "BS") => return Ok(Action::Add(value)),
        (_, "SS" | "NS" | "BS") => return Ok(Action::Delete(value)),
        (_, "S") => "STRING",
        (_, "N") => "NUMBER",
        (_, "B") => "BINARY",
        (_, "BOOL") => "BOOLEAN",
        (_, "L") => "LIST",
        (_, "M") => "MAP",
        (_, other) => other,
    };
    Err(BadInput::new(format!(
        "Incorrect operand type for operator or function; operator: {section}, operand type: {wrong_type}"
    )))
}

/// An operand, or two with `+` or `-` between them. A sum may stand in brackets, but at Amazon it is never an operand.
fn sum(parser: &mut Parser<'_>, depth: usize) -> Result<Vec<Term>, BadInput> {
    let left = operand_or(sum, parser, depth)?;
    if parser.is_strict() && matches!(left.last(), Some(Term::Function(Function::Plus | Function::Minus))) {
        return Ok(left);
    }
    match ["+", "-"].into_iter().find(|sign| parser.accept(sign)) {
        Some(sign) => call(sign, [left, operand(parser, depth)?]),
        None => Ok(left),
    }
}

fn operand(parser: &mut Parser<'_>, depth: usize) -> Result<Vec<Term>, BadInput> {
    let in_brackets = if parser.is_strict() { operand } else { sum };
    operand_or(in_brackets, parser, depth)
}

/// A value, a path, the call of a function, or brackets around what `in_brackets` reads.
fn operand_or(
    in_brackets: fn(&mut Parser<'_>, usize) -> Result<Vec<Term>, BadInput>,
    parser: &mut Parser<'_>,
    depth: usize,
) -> Result<Vec<Term>, BadInput> {
    if depth > NESTING {
        return Err(BadInput::new(format!(
            "Functions and parentheses are nested over {NESTING} levels deep"
        )));
    }
    if let Some(value) = parser.value()? {
        return Ok(vec![Term::Value(value)]);
    }
    if parser.accept("(") {
        let terms = in_brackets(parser, depth + 1)?;
        parser.expect(")")?;
        return Ok(terms);
    }
    let Some(name) = parser.function() else { return Ok(vec![Term::Path(parser.path()?)]) };
    if !UPDATE_FUNCTIONS.contains(&name) {
        return Err(misplaced(name));
    }
    let operands = parser.list(|parser| operand(parser, depth + 1))?;
    parser.expect(")")?;
    let count = operands.len();
    call(name, operands.try_into().map_err(|_| wrong_count(name, count))?)
}

fn misplaced(function: &str) -> BadInput {
    misplaced_function(function, "in an update expression")
}

pub fn call(name: &str, operands: [Vec<Term>; 2]) -> Result<Vec<Term>, BadInput> {
    let (function, operand_type) = match name {
        "+" => (Function::Plus, Some("N")),
        "-" => (Function::Minus, Some("N")),
        "list_append" => (Function::ListAppend, Some("L")),
        "if_not_exists" if matches!(operands[0][..], [Term::Path(_)]) => (Function::IfNotExists, None),
        "if_not_exists" => return Err(needs_path(name)),
        _ => return Err(misplaced(name)),
    };
    for operand in &operands {
        if let [Term::Value(value)] = &operand[..]
            && operand_type.is_some_and(|wanted| wanted != value.type_name())
        {
            return Err(wrong_operand(name, value.type_name()));
        }
    }
    Ok(operands.into_iter().flatten().chain([Term::Function(function)]).collect())
}
