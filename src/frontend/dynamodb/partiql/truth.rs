//! In PartiQL a condition is a value too, and generators of queries use that: `WHERE FALSE`, or `WHERE sold = (stock < 1)`. The
//! conditions of DynamoDB, which nodes send each other, have no such thing. So this file rewrites it with `AND`, `OR` and `NOT`.
//!
//! Two truths are equal if both are true or both are false. An attribute that is missing or no Boolean is neither.

use std::sync::Arc;

use super::parser::{Parser, malformed};
use crate::dynamodb::condition::{Condition, Operand, Operator, Step, Test};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::value::Value;
use crate::frontend::dynamodb::expression::checked;

/// A part of a `WHERE`.
pub enum Expression {
    Operand(Operand),
    /// A condition, in postfix order.
    Steps(Vec<Step>),
}

fn misplaced_condition() -> BadInput {
    malformed(
        "A condition can only be compared by = or <>, with another condition, an attribute or a Boolean",
    )
}

fn equals(subject: Operand, truth: bool) -> Vec<Step> {
    let arguments = vec![Operand::Value(Arc::new(Value::Bool(truth)))];
    vec![Step::Test(Test { subject, operator: Operator::Equal, arguments })]
}

fn negated(mut steps: Vec<Step>) -> Vec<Step> {
    steps.push(Step::Not);
    steps
}

impl Expression {
    /// The error blames the next token, so this must directly follow the parsing.
    pub fn into_steps(self, parser: &Parser<'_>) -> Result<Vec<Step>, BadInput> {
        match self {
            Expression::Operand(_) if self.constant().is_none() => {
                Err(parser.expected("a comparison, BETWEEN, IN or IS"))
            }
            Expression::Operand(constant) => Ok(equals(constant, true)),
            Expression::Steps(steps) => Ok(steps),
        }
    }

    pub fn into_operand(self) -> Result<Operand, BadInput> {
        match self {
            Expression::Operand(operand) => Ok(operand),
            Expression::Steps(_) => Err(misplaced_condition()),
        }
    }

    pub fn compared(
        self,
        operator: Operator,
        other: Expression,
        parser: &mut Parser<'_>,
    ) -> Result<Expression, BadInput> {
        let (steps, other) = match (self, other) {
            (Expression::Operand(subject), Expression::Operand(other)) => {
                let test = checked(Test { subject, operator, arguments: vec![other] }, true)?;
                return Ok(Expression::Steps(vec![Step::Test(test)]));
            }
            (Expression::Steps(steps), other) | (other, Expression::Steps(steps)) => (steps, other),
        };
        if !matches!(operator, Operator::Equal | Operator::NotEqual) {
            return Err(misplaced_condition());
        }
        let wants_equal = operator == Operator::Equal;
        // A constant leaves the condition in one piece, so that the plan still finds the keys in it.
        if let Some(truth) = other.constant() {
            return Ok(Expression::Steps(if truth == wants_equal { steps } else { negated(steps) }));
        }
        let [is_true, is_false] = Expression::Steps(steps).cases(parser)?;
        let [other_is_true, other_is_false] = other.cases(parser)?;
        let both_are_true = [is_true, other_is_true, vec![Step::And]];
        let both_are_false = [is_false, other_is_false, vec![Step::And]];
        let equal =
            Vec::from_iter(both_are_true.into_iter().chain(both_are_false).flatten().chain([Step::Or]));
        Ok(Expression::Steps(if wants_equal { equal } else { negated(equal) }))
    }

    fn constant(&self) -> Option<bool> {
        let Expression::Operand(operand) = self else { return None };
        if let Value::Bool(truth) = operand.constant()? { Some(*truth) } else { None }
    }

    /// The condition under which this is true, and that under which it is false.
    fn cases(self, parser: &mut Parser<'_>) -> Result<[Vec<Step>; 2], BadInput> {
        match self {
            Expression::Steps(steps) => {
                let condition = Condition(steps);
                parser.count_copy(condition.memory() + size_of_val(condition.0.as_slice()))?;
                Ok([condition.0.clone(), negated(condition.0)])
            }
            Expression::Operand(operand)
                if matches!(operand, Operand::Path(_)) || operand.constant() == Some(&Value::Null) =>
            {
                Ok([equals(operand.clone(), true), equals(operand, false)])
            }
            Expression::Operand(_) => Err(misplaced_condition()),
        }
    }
}
