//! Parses the `SET` and `REMOVE` parts of an `UPDATE`. Each may come several times, and may list several paths.

use super::literal;
use super::parser::Parser;
use crate::dynamodb::error::BadInput;
use crate::dynamodb::path::Path;
use crate::dynamodb::update::{Action, Term, Update};
use crate::dynamodb::value::Value;
use crate::frontend::dynamodb::expression::call;

pub fn parse(parser: &mut Parser<'_>) -> Result<Update, BadInput> {
    let mut actions = Vec::new();
    loop {
        if parser.accept("SET") {
            actions.extend(parser.list(assignment)?);
        } else if parser.accept("REMOVE") {
            actions.extend(parser.list(|parser| Ok((parser.path()?, Action::Remove)))?);
        } else if actions.is_empty() {
            return Err(parser.expected("SET or REMOVE"));
        } else {
            return Update::new(actions);
        }
    }
}

fn assignment(parser: &mut Parser<'_>) -> Result<(Path, Action), BadInput> {
    let path = parser.path()?;
    parser.expect("=")?;
    let brackets = (0..).take_while(|at| parser.peek(*at) == "(").count();
    let is_called =
        |name: &&str| parser.peek(brackets).eq_ignore_ascii_case(name) && parser.peek(brackets + 1) == "(";
    let action = match ["SET_ADD", "SET_DELETE"].into_iter().find(is_called) {
        Some(function) => parser.bracketed(|parser| change_of_set(parser, function, &path))?,
        None => Action::Set(sum(parser)?),
    };
    Ok((path, action))
}

/// A call of `SET_ADD` or `SET_DELETE`, which is assigned to `path`.
fn change_of_set(parser: &mut Parser<'_>, function: &str, path: &Path) -> Result<Action, BadInput> {
    parser.expect(function)?;
    parser.expect("(")?;
    if parser.bracketed(Parser::path)? != *path {
        return Err(BadInput::new(format!(
            "The first argument to {function} must equal the assignment value"
        )));
    }
    parser.expect(",")?;
    let members = parser.bracketed(literal::optional)?;
    let Some(members) = members.filter(|value| matches!(**value, Value::Set(_))) else {
        return Err(BadInput::new(format!(
            "The second argument to {function} must be a value with type SET"
        )));
    };
    parser.expect(")")?;
    Ok(if function == "SET_ADD" { Action::Add(members) } else { Action::Delete(members) })
}

/// An operand, or two with `+` or `-` between them.
fn sum(parser: &mut Parser<'_>) -> Result<Vec<Term>, BadInput> {
    let left = operand(parser)?;
    match ["+", "-"].into_iter().find(|sign| parser.accept(sign)) {
        Some(sign) => call(sign, [left, operand(parser)?]),
        None => Ok(left),
    }
}

fn operand(parser: &mut Parser<'_>) -> Result<Vec<Term>, BadInput> {
    if let Some(value) = literal::optional(parser)? {
        return Ok(vec![Term::Value(value)]);
    }
    let terms = if parser.accept("(") {
        parser.nested(sum)?
    } else if let Some(name) =
        ["list_append", "if_not_exists"].into_iter().find(|name| parser.accept_call(name))
    {
        let first = parser.nested(operand)?;
        parser.expect(",")?;
        call(name, [first, parser.nested(operand)?])?
    } else {
        return Ok(vec![Term::Path(parser.path()?)]);
    };
    parser.expect(")")?;
    Ok(terms)
}
