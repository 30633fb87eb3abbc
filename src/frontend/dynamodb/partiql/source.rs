//! A statement as a request has it: its text and its parameters.

use std::sync::Arc;

use super::parser::Parser;
use super::statement::Statement;
use crate::dynamodb::error::BadInput;
use crate::dynamodb::value::Value;
use crate::frontend::dynamodb::expression::Room;
use crate::frontend::dynamodb::fields::Fields;

/// Amazon's limit.
const STATEMENT_CHARS: usize = 8_192;

pub struct Source {
    text: String,
    parameters: Vec<Arc<Value>>,
}

impl Source {
    /// Takes the parameters `Statement` and `Parameters`.
    pub fn read(fields: &mut Fields<'_>) -> Result<Source, BadInput> {
        let text = fields.required("Statement")?.short_text(STATEMENT_CHARS)?;
        let mut room = Room::default();
        let parameters = fields
            .optional("Parameters", |list| list.list(1..=STATEMENT_CHARS, |value| room.value(value)))?;
        Ok(Source { text, parameters: parameters.unwrap_or_default() })
    }

    pub fn parse(self) -> Result<Statement, BadInput> {
        let mut parser = Parser::new(&self.text, self.parameters)?;
        let statement = Statement::parse(&mut parser)?;
        parser.finish()?;
        Ok(statement)
    }
}
