//! Parses the five kinds of expression into the types of `src/dynamodb`. Each kind has an old parameter that says the same without
//! an expression, and `legacy` translates those into the same types. A request may use only one of the two styles.

mod condition;
mod legacy;
mod parser;
mod placeholders;
mod update;

use std::collections::BTreeSet;

pub(super) use self::condition::checked;
use self::parser::Parser;
pub(super) use self::placeholders::Room;
use self::placeholders::{NAMES, Placeholders, VALUES};
pub(super) use self::update::call;
use super::fields::{Field, Fields};
use crate::dynamodb::condition::Condition;
use crate::dynamodb::error::BadInput;
use crate::dynamodb::path::{Path, Projection};
use crate::dynamodb::table::Table;
use crate::dynamodb::update::Update;

const CONNECTIVE: &str = "ConditionalOperator";

/// What a part of a request is for. Amazon's errors list the parameters in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Projection,
    Update,
    Condition,
    QueryFilter,
    ScanFilter,
    KeyCondition,
}

/// What the expressions of a request say, or its old parameters.
#[derive(Debug, Default)]
pub struct Expressions {
    pub projection: Option<Projection>,
    pub update: Option<Update>,
    /// The condition of a write, or the filter of a query or a scan.
    pub condition: Option<Condition>,
    pub key_condition: Option<Condition>,
    /// Whether there is an old parameter other than `KeyConditions`.
    pub is_legacy: bool,
}

impl Kind {
    fn parameter(self) -> &'static str {
        match self {
            Kind::Projection => "ProjectionExpression",
            Kind::Update => "UpdateExpression",
            Kind::Condition => "ConditionExpression",
            Kind::KeyCondition => "KeyConditionExpression",
            Kind::QueryFilter | Kind::ScanFilter => "FilterExpression",
        }
    }

    fn old_parameter(self) -> &'static str {
        match self {
            Kind::Projection => "AttributesToGet",
            Kind::Update => "AttributeUpdates",
            Kind::Condition => "Expected",
            Kind::KeyCondition => "KeyConditions",
            Kind::QueryFilter => "QueryFilter",
            Kind::ScanFilter => "ScanFilter",
        }
    }
}

/// The parameters of these kinds, for an error.
fn listed(kinds: impl Iterator<Item = Kind>, parameter: fn(Kind) -> &'static str) -> Vec<&'static str> {
    BTreeSet::from_iter(kinds).into_iter().map(parameter).collect()
}

/// Refuses a request that has both an expression and an old parameter.
fn check_styles(fields: &Fields<'_>, kinds: &[Kind]) -> Result<(), BadInput> {
    let new = kinds.iter().copied().filter(|kind| fields.has(kind.parameter()));
    // `FilterExpression` is older than `KeyConditionExpression`, so `KeyConditions` may stand beside other expressions.
    let exclusive =
        kinds.iter().copied().filter(|kind| *kind != Kind::KeyCondition || fields.has(kind.parameter()));
    let mut old = listed(exclusive.filter(|kind| fields.has(kind.old_parameter())), Kind::old_parameter);
    if fields.has(CONNECTIVE) && kinds != [Kind::Projection] {
        old.push(CONNECTIVE);
    }
    if old.is_empty() || new.clone().next().is_none() {
        return Ok(());
    }
    Err(BadInput::new(format!(
        "Can not use both expression and non-expression parameters in the same request: \
         Non-expression parameters: {{{}}} Expression parameters: {{{}}}",
        old.join(", "),
        listed(new, Kind::parameter).join(", ")
    )))
}

/// Refuses the parameter `placeholders` unless there is an expression of one of these kinds.
fn check_has_expression(
    fields: &Fields<'_>,
    placeholders: &str,
    kinds: impl Iterator<Item = Kind> + Clone,
) -> Result<(), BadInput> {
    if !fields.has(placeholders) || kinds.clone().any(|kind| fields.has(kind.parameter())) {
        return Ok(());
    }
    let mut text = format!("{placeholders} can only be specified when using expressions");
    if placeholders == VALUES {
        let missing = listed(kinds, Kind::parameter);
        let verb = if missing.len() == 1 { "is" } else { "are" };
        text = format!("{text}: {} {verb} null", missing.join(" and "));
    }
    Err(BadInput::new(text))
}

/// Refuses a path that leads into a key attribute of the table or of an index.
pub fn check_key_paths<'a>(table: &Table, paths: impl Iterator<Item = &'a Path>) -> Result<(), BadInput> {
    for Path { attribute, .. } in paths.filter(|path| !path.parts.is_empty()) {
        let role = if table.key.names().any(|name| name == attribute) {
            "Key"
        } else if table.indexes.iter().any(|index| index.key.names().any(|name| name == attribute)) {
            "IndexKey"
        } else {
            continue;
        };
        return Err(BadInput::new(format!(
            "Key attributes must be scalars; list random access '[]' and map lookup '.' are not allowed: {role}: {attribute}"
        )));
    }
    Ok(())
}

impl Expressions {
    /// Takes the parameters of these kinds, with their placeholders.
    pub fn read(fields: &mut Fields<'_>, kinds: &[Kind]) -> Result<Expressions, BadInput> {
        let has_conditions = kinds != [Kind::Projection];
        check_styles(fields, kinds)?;
        check_has_expression(fields, NAMES, kinds.iter().copied())?;
        if has_conditions {
            check_has_expression(
                fields,
                VALUES,
                kinds.iter().copied().filter(|kind| *kind != Kind::Projection),
            )?;
        }
        let mut placeholders = Placeholders::read(fields, has_conditions)?;
        let [connective] =
            if has_conditions { fields.choices([(CONNECTIVE, &["AND", "OR"])])? } else { [None] };
        let mut expressions = Expressions::default();
        for &kind in kinds {
            if let Some(text) = fields.optional(kind.parameter(), Field::text)? {
                let parsed = expressions.parse(kind, &text, &mut placeholders);
                parsed.map_err(|why| BadInput::new(format!("Invalid {}: {why}", kind.parameter())))?;
            } else if let Some(field) = fields.take(kind.old_parameter()) {
                expressions.translate(kind, field, connective, &mut placeholders)?;
            }
        }
        if fields.is_strict && connective.is_some() && expressions.condition.is_none() {
            return Err(BadInput::new("ConditionalOperator cannot be used without Filter or Expected"));
        }
        placeholders.check_all_used()?;
        Ok(expressions)
    }

    fn parse(&mut self, kind: Kind, text: &str, placeholders: &mut Placeholders) -> Result<(), BadInput> {
        let parser = &mut Parser::new(text, placeholders)?;
        if parser.is_strict() || kind != Kind::Update {
            parser.check_brackets()?;
        }
        match kind {
            Kind::Projection => self.projection = Some(Projection::new(parser.list(Parser::path)?)?),
            Kind::Update => self.update = Some(update::parse(parser)?),
            Kind::KeyCondition => self.key_condition = Some(condition::parse(parser)?),
            Kind::Condition | Kind::QueryFilter | Kind::ScanFilter => {
                self.condition = Some(condition::parse(parser)?)
            }
        }
        parser.expect_end()
    }

    fn translate(
        &mut self,
        kind: Kind,
        field: Field<'_>,
        connective: Option<&str>,
        placeholders: &mut Placeholders,
    ) -> Result<(), BadInput> {
        self.is_legacy |= kind != Kind::KeyCondition;
        let room = &mut placeholders.room;
        match kind {
            Kind::Projection => self.projection = Some(legacy::attributes_to_get(field, room)?),
            Kind::Update => self.update = Some(legacy::attribute_updates(field, room)?),
            Kind::Condition => {
                self.condition = legacy::conditions(field, legacy::expectation, connective, room)?
            }
            Kind::KeyCondition => {
                self.key_condition = legacy::conditions(field, legacy::key_comparison, None, room)?
            }
            Kind::QueryFilter | Kind::ScanFilter => {
                self.condition = legacy::conditions(field, legacy::comparison, connective, room)?
            }
        }
        Ok(())
    }
}
