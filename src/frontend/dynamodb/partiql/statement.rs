//! The five statements, as far as they can be understood without their tables.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use bytes::Bytes;

use super::parser::{Parser, malformed};
use super::{assignment, clause, literal};
use crate::dynamodb::condition::Condition;
use crate::dynamodb::error::{BadInput, echo};
use crate::dynamodb::path::{Part, Path, Projection};
use crate::dynamodb::update::Update;
use crate::dynamodb::value::Item;
use crate::dynamodb::write::Returned;
use crate::frontend::dynamodb::fields::table_name;

pub struct Statement {
    pub table: String,
    pub verb: Verb,
}

pub enum Verb {
    Select(Select),
    Write(Write),
}

pub struct Select {
    /// Each path with its name in the result. `None` for `*`.
    pub columns: Option<Vec<(String, Path)>>,
    pub index: Option<String>,
    pub clause: Option<Condition>,
    pub order: Vec<Order>,
}

/// One attribute behind `ORDER BY`.
pub struct Order {
    pub attribute: String,
    pub is_descending: bool,
}

pub enum Write {
    /// `outline` has all that a schema looks at, and `size` is that of the whole item.
    Insert {
        json: Bytes,
        outline: Item,
        size: usize,
    },
    Update {
        update: Update,
        clause: Condition,
        returned: Returned,
    },
    Delete {
        clause: Condition,
        returned: Returned,
    },
    Exists {
        clause: Condition,
    },
}

pub(super) fn needs_key() -> BadInput {
    BadInput::new("Where clause does not contain a mandatory equality on all key attributes")
}

pub(super) fn needs_condition() -> BadInput {
    BadInput::new("EXISTS() must contain a single item read with additional condition")
}

impl Statement {
    pub(super) fn parse(parser: &mut Parser<'_>) -> Result<Statement, BadInput> {
        if parser.accept("SELECT") {
            let (table, select) = select(parser)?;
            return Ok(Statement { table, verb: Verb::Select(select) });
        }
        let (table, write) = if parser.accept("INSERT") {
            insert(parser)?
        } else if parser.accept("UPDATE") {
            update(parser)?
        } else if parser.accept("DELETE") {
            delete(parser)?
        } else if parser.accept_call("EXISTS") {
            exists(parser)?
        } else {
            return Err(parser.expected("SELECT, INSERT, UPDATE, DELETE or EXISTS"));
        };
        Ok(Statement { table, verb: Verb::Write(write) })
    }

    /// The memory of its clause and its update, in bytes.
    pub(super) fn memory(&self) -> usize {
        match &self.verb {
            Verb::Select(select) => select.clause.as_ref().map_or(0, Condition::memory),
            Verb::Write(Write::Insert { .. }) => 0,
            Verb::Write(Write::Update { update, clause, .. }) => update.memory() + clause.memory(),
            Verb::Write(Write::Delete { clause, .. } | Write::Exists { clause }) => clause.memory(),
        }
    }

    pub(super) fn is_select(&self) -> bool {
        matches!(self.verb, Verb::Select(_))
    }
}

fn select(parser: &mut Parser<'_>) -> Result<(String, Select), BadInput> {
    let column = |parser: &mut Parser<'_>| parser.bracketed(Parser::path);
    let columns = if parser.accept("*") { None } else { Some(columns(parser.list(column)?)?) };
    parser.expect("FROM")?;
    let table = table_name(&parser.name()?)?;
    let index = if parser.accept(".") { Some(parser.name()?) } else { None };
    if parser.peek(0) == "." {
        return Err(BadInput::new("A path may contain at most 2 components in the FROM clause"));
    }
    let clause = clause::optional(parser)?;
    let mut order = Vec::new();
    if parser.accept("ORDER") {
        parser.expect("BY")?;
        order = parser.list(|parser| {
            Ok(Order {
                attribute: parser.bracketed(Parser::name)?,
                is_descending: !parser.accept("ASC") && parser.accept("DESC"),
            })
        })?;
    }
    if parser.accept("LIMIT") {
        return Err(BadInput::new("Unsupported clause: LIMIT; use the parameter Limit of the request"));
    }
    Ok((table, Select { columns, index, clause, order }))
}

/// A column is called like the end of its path: `a.b[0]` becomes `b[0]`.
fn column_name(path: &Path) -> String {
    let mut column = path.attribute.clone();
    for part in &path.parts {
        match part {
            Part::Name(name) => column.clone_from(name),
            Part::Index(at) => write!(column, "[{at}]").expect("a String takes any text"),
        }
    }
    column
}

fn columns(paths: Vec<Path>) -> Result<Vec<(String, Path)>, BadInput> {
    let columns = Vec::from_iter(paths.into_iter().map(|path| (column_name(&path), path)));
    let mut names = BTreeSet::new();
    for (name, _) in &columns {
        if !names.insert(name) {
            return Err(BadInput::new(format!("Duplicate identifiers in select clause: {}", echo(name))));
        }
    }
    // Paths that overlap would make a result many times as large as its item.
    if columns.iter().any(|(_, path)| !path.parts.is_empty()) {
        Projection::new(columns.iter().map(|(_, path)| path.clone()).collect())?;
    }
    Ok(columns)
}

fn written_table(parser: &mut Parser<'_>) -> Result<String, BadInput> {
    let table = table_name(&parser.name()?)?;
    if parser.peek(0) == "." {
        return Err(BadInput::new("This operation is not supported on an index"));
    }
    Ok(table)
}

fn insert(parser: &mut Parser<'_>) -> Result<(String, Write), BadInput> {
    parser.expect("INTO")?;
    if parser.peek(1) == "(" || parser.peek(1).eq_ignore_ascii_case("VALUES") {
        return Err(malformed("An INSERT takes one item, as in INSERT INTO Carts VALUE {'id': 'ada'}"));
    }
    let table = written_table(parser)?;
    parser.expect("VALUE")?;
    let item = parser.bracketed(literal::item)?;
    Ok((table, Write::Insert { json: item.to_stored()?, size: item.size(), outline: item.into_outline() }))
}

fn key_clause(parser: &mut Parser<'_>) -> Result<Condition, BadInput> {
    match clause::optional(parser)? {
        Some(clause) => Ok(clause),
        None if matches!(parser.peek(0), "" | ";") => Err(needs_key()),
        None => Err(parser.expected("WHERE")),
    }
}

fn update(parser: &mut Parser<'_>) -> Result<(String, Write), BadInput> {
    let table = written_table(parser)?;
    let update = assignment::parse(parser)?;
    let clause = key_clause(parser)?;
    let returned = returning(parser)?.map_or(Returned::Nothing, |(_, returned)| returned);
    Ok((table, Write::Update { update, clause, returned }))
}

fn delete(parser: &mut Parser<'_>) -> Result<(String, Write), BadInput> {
    parser.expect("FROM")?;
    let table = written_table(parser)?;
    let clause = key_clause(parser)?;
    let returned = match returning(parser)? {
        None => Returned::Nothing,
        Some((_, Returned::AllOld)) => Returned::AllOld,
        Some(([extent, age], _)) => {
            return Err(BadInput::new(format!(
                "Invalid returning clause: RETURNING {extent} {age} *. \
                 Only RETURNING ALL OLD * is allowed in DELETE statements."
            )));
        }
    };
    Ok((table, Write::Delete { clause, returned }))
}

fn exists(parser: &mut Parser<'_>) -> Result<(String, Write), BadInput> {
    parser.expect("SELECT")?;
    let (table, select) = select(parser)?;
    parser.expect(")")?;
    match select {
        Select { clause: Some(clause), index: None, order, .. } if order.is_empty() => {
            Ok((table, Write::Exists { clause }))
        }
        _ => Err(needs_condition()),
    }
}

/// The two words behind `RETURNING`, and their meaning.
fn returning(parser: &mut Parser<'_>) -> Result<Option<([&'static str; 2], Returned)>, BadInput> {
    const CHOICES: [([&str; 2], Returned); 4] = [
        (["ALL", "OLD"], Returned::AllOld),
        (["ALL", "NEW"], Returned::AllNew),
        (["MODIFIED", "OLD"], Returned::UpdatedOld),
        (["MODIFIED", "NEW"], Returned::UpdatedNew),
    ];
    if !parser.accept("RETURNING") {
        return Ok(None);
    }
    let choice = CHOICES.into_iter().find(|([extent, age], _)| {
        parser.peek(1).eq_ignore_ascii_case(age) && parser.accept(extent) && parser.accept(age)
    });
    let choice = choice.ok_or_else(|| parser.expected("ALL or MODIFIED, and then OLD or NEW"))?;
    parser.expect("*")?;
    Ok(Some(choice))
}
