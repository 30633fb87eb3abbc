//! Parses the five kinds of expression into the types of `src/dynamodb`. Each kind has an old parameter that says the same without
//! an expression, and `legacy` translates those into the same types. A request may use only one of the two styles.

mod condition;
mod legacy;
mod parser;
mod placeholders;
mod update;

pub(super) use self::condition::checked;
use self::parser::Parser;
pub(super) use self::placeholders::Room;
use self::placeholders::{NAMES, Placeholders, VALUES};
pub(super) use self::update::call;
use super::fields::{Field, Fields};
use crate::dynamodb::condition::Condition;
use crate::dynamodb::error::BadInput;
use crate::dynamodb::path::Projection;
use crate::dynamodb::update::Update;

/// What a part of a request is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Projection,
    Update,
    Condition,
    KeyCondition,
    QueryFilter,
    ScanFilter,
}

/// What the expressions of a request say, or its old parameters.
#[derive(Debug, Default)]
pub struct Expressions {
    pub projection: Option<Projection>,
    pub update: Option<Update>,
    /// The condition of a write, or the filter of a query or a scan.
    pub condition: Option<Condition>,
    pub key_condition: Option<Condition>,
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

fn check_style(fields: &Fields<'_>, kinds: &[Kind]) -> Result<(), BadInput> {
    let parameters = || kinds.iter().map(|kind| kind.parameter());
    let new = Vec::from_iter(parameters().filter(|name| fields.has(name)));
    if new.is_empty() {
        let Some(unused) = [NAMES, VALUES].into_iter().find(|name| fields.has(name)) else { return Ok(()) };
        let missing = Vec::from_iter(parameters()).join(" and ");
        let verb = if kinds.len() == 1 { "is" } else { "are" };
        return Err(BadInput::new(format!(
            "{unused} can only be specified when using expressions: {missing} {verb} null"
        )));
    }
    // `FilterExpression` is older than `KeyConditionExpression`, so `KeyConditions` may stand beside other expressions.
    let exclusive = kinds.iter().filter(|kind| **kind != Kind::KeyCondition || fields.has(kind.parameter()));
    let old = exclusive.map(|kind| kind.old_parameter()).chain(["ConditionalOperator"]);
    let old = Vec::from_iter(old.filter(|name| fields.has(name)));
    if old.is_empty() {
        return Ok(());
    }
    Err(BadInput::new(format!(
        "Can not use both expression and non-expression parameters in the same request: \
         Non-expression parameters: {{{}}} Expression parameters: {{{}}}",
        old.join(", "),
        new.join(", ")
    )))
}

impl Expressions {
    /// Takes the parameters of these kinds, with their placeholders.
    pub fn read(fields: &mut Fields<'_>, kinds: &[Kind]) -> Result<Expressions, BadInput> {
        check_style(fields, kinds)?;
        let mut placeholders = Placeholders::read(fields)?;
        let [connective] = fields.choices([("ConditionalOperator", &["AND", "OR"])])?;
        let mut expressions = Expressions::default();
        for &kind in kinds {
            if let Some(text) = fields.optional(kind.parameter(), Field::text)? {
                let parsed = expressions.parse(kind, &text, &mut placeholders);
                parsed.map_err(|why| BadInput::new(format!("Invalid {}: {why}", kind.parameter())))?;
            } else if let Some(field) = fields.take(kind.old_parameter()) {
                expressions.translate(kind, field, connective == Some("OR"), &mut placeholders)?;
            }
        }
        placeholders.check_all_used()?;
        Ok(expressions)
    }

    fn parse(&mut self, kind: Kind, text: &str, placeholders: &mut Placeholders) -> Result<(), BadInput> {
        let parser = &mut Parser::new(text, placeholders)?;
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
        is_or: bool,
        placeholders: &mut Placeholders,
    ) -> Result<(), BadInput> {
        self.is_legacy = true;
        let room = &mut placeholders.room;
        match kind {
            Kind::Projection => self.projection = Some(legacy::attributes_to_get(field, room)?),
            Kind::Update => self.update = Some(legacy::attribute_updates(field, room)?),
            Kind::Condition => self.condition = legacy::conditions(field, legacy::expectation, is_or, room)?,
            Kind::KeyCondition => {
                self.key_condition = legacy::conditions(field, legacy::comparison, false, room)?
            }
            Kind::QueryFilter | Kind::ScanFilter => {
                self.condition = legacy::conditions(field, legacy::comparison, is_or, room)?
            }
        }
        Ok(())
    }
}
