//! Conditions on an item: those of writes, filters and key conditions. Nodes send these types to each other, so new variants go to
//! the end, and need a new level.
//!
//! Evaluation never fails. A test of a missing attribute, or of values with different types, is false. Only `<>` is true then.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::number::Number;
use super::path::Path;
use super::value::{Item, Scalar, Value};

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Operand {
    Path(Path),
    /// `size(path)`
    Size(Path),
    Value(Arc<Value>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Between,
    In,
    Exists,
    NotExists,
    HasType,
    BeginsWith,
    Contains,
}

/// A comparison or a function, such as `subject BETWEEN arguments[0] AND arguments[1]`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Test {
    pub subject: Operand,
    pub operator: Operator,
    pub arguments: Vec<Operand>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Step {
    Test(Test),
    And,
    Or,
    Not,
}

/// The steps in postfix order: `a AND NOT b` is `a`, `b`, `Not`, `And`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Condition(pub Vec<Step>);

impl Operator {
    /// As an expression spells it.
    pub fn name(self) -> &'static str {
        match self {
            Operator::Equal => "=",
            Operator::NotEqual => "<>",
            Operator::Less => "<",
            Operator::LessOrEqual => "<=",
            Operator::Greater => ">",
            Operator::GreaterOrEqual => ">=",
            Operator::Between => "BETWEEN",
            Operator::In => "IN",
            Operator::Exists => "attribute_exists",
            Operator::NotExists => "attribute_not_exists",
            Operator::HasType => "attribute_type",
            Operator::BeginsWith => "begins_with",
            Operator::Contains => "contains",
        }
    }
}

impl Operand {
    pub fn path(&self) -> Option<&Path> {
        match self {
            Operand::Path(path) | Operand::Size(path) => Some(path),
            Operand::Value(_) => None,
        }
    }

    /// The value, if it is the same for all items.
    pub fn constant(&self) -> Option<&Value> {
        if let Operand::Value(value) = self { Some(value) } else { None }
    }

    fn find<'a>(&'a self, item: &'a Item) -> Option<Cow<'a, Value>> {
        Some(match self {
            Operand::Path(path) => Cow::Borrowed(path.find(item)?),
            Operand::Size(path) => Cow::Owned(Number::from(length(path.find(item)?)? as u64).into()),
            Operand::Value(value) => Cow::Borrowed(&**value),
        })
    }

    fn memory(&self) -> usize {
        match self {
            Operand::Path(path) | Operand::Size(path) => path.memory(),
            Operand::Value(value) => value.memory(),
        }
    }
}

/// What the function `size` returns. `None` for a type that has no size.
pub fn length(value: &Value) -> Option<usize> {
    match value {
        Value::Scalar(Scalar::String(text)) if text.is_ascii() => Some(text.len()),
        Value::Scalar(Scalar::String(text)) => {
            // These are UTF-16 code units: one for each character, and another for each that has four bytes in UTF-8.
            Some(text.chars().count() + text.bytes().filter(|byte| *byte >= 0xf0).count())
        }
        Value::Scalar(Scalar::Binary(bytes)) => Some(bytes.len()),
        Value::List(list) => Some(list.len()),
        Value::Map(map) => Some(map.len()),
        Value::Set(members) => Some(members.len()),
        Value::Scalar(Scalar::Number(_)) | Value::Bool(_) | Value::Null => None,
    }
}

/// Both values, if they are scalars of one type.
fn alike<'a>(left: &'a Value, right: &'a Value) -> Option<(&'a Scalar, &'a Scalar)> {
    left.scalar().zip(right.scalar()).filter(|(left, right)| left.kind() == right.kind())
}

/// `None` unless the values are scalars of one type.
pub fn compare(left: &Value, right: &Value) -> Option<Ordering> {
    alike(left, right).map(|(left, right)| left.cmp(right))
}

/// The bytes of two strings or of two binaries.
fn bytes_of<'a>(left: &'a Value, right: &'a Value) -> Option<(&'a [u8], &'a [u8])> {
    let (left, right) = alike(left, right)?;
    left.bytes().zip(right.bytes())
}

fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::List(list), _) => list.contains(part),
        (Value::Set(members), Value::Scalar(member)) => members.binary_search(member).is_ok(),
        _ => bytes_of(whole, part).is_some_and(|(whole, part)| memchr::memmem::find(whole, part).is_some()),
    }
}

impl Test {
    pub fn operands(&self) -> impl Iterator<Item = &Operand> {
        [&self.subject].into_iter().chain(&self.arguments)
    }

    fn holds(&self, item: &Item) -> bool {
        self.compared(item).unwrap_or(matches!(self.operator, Operator::NotEqual | Operator::NotExists))
    }

    /// `None` if an operand is missing, or has a type that does not fit.
    fn compared(&self, item: &Item) -> Option<bool> {
        let subject = self.subject.find(item)?;
        let argument = |at: usize| self.arguments.get(at)?.find(item);
        let order = |at: usize| compare(&subject, &*argument(at)?);
        Some(match self.operator {
            Operator::Equal => subject == argument(0)?,
            Operator::NotEqual => subject != argument(0)?,
            Operator::Less => order(0)?.is_lt(),
            Operator::LessOrEqual => order(0)?.is_le(),
            Operator::Greater => order(0)?.is_gt(),
            Operator::GreaterOrEqual => order(0)?.is_ge(),
            Operator::Between => order(0)?.is_ge() && order(1)?.is_le(),
            Operator::In => self.arguments.iter().any(|choice| choice.find(item).as_ref() == Some(&subject)),
            Operator::Exists => true,
            Operator::NotExists => false,
            Operator::HasType => {
                matches!(argument(0)?.scalar()?, Scalar::String(name) if name == subject.type_name())
            }
            Operator::BeginsWith => {
                bytes_of(&subject, &*argument(0)?).is_some_and(|(whole, prefix)| whole.starts_with(prefix))
            }
            Operator::Contains => contains(&subject, &*argument(0)?),
        })
    }
}

impl Condition {
    /// A missing item counts as one without attributes. Steps that are not in postfix order never hold.
    pub fn holds(&self, item: &Item) -> bool {
        self.evaluate(item) == Some(true)
    }

    fn evaluate(&self, item: &Item) -> Option<bool> {
        let mut stack: Vec<bool> = Vec::new();
        for step in &self.0 {
            let result = match step {
                Step::Test(test) => test.holds(item),
                Step::And => stack.pop()? & stack.pop()?,
                Step::Or => stack.pop()? | stack.pop()?,
                Step::Not => !stack.pop()?,
            };
            stack.push(result);
        }
        Some(stack == [true])
    }

    pub fn tests(&self) -> impl Iterator<Item = &Test> {
        self.0.iter().filter_map(|step| if let Step::Test(test) = step { Some(test) } else { None })
    }

    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.tests().flat_map(Test::operands).filter_map(Operand::path)
    }

    /// The attributes that the condition looks at.
    pub fn attributes(&self) -> impl Iterator<Item = &str> {
        self.paths().map(|path| path.attribute.as_str())
    }

    /// The most time that parsing an item and testing it can take, as a multiple of the parsing alone. Each operand may go
    /// through the whole item.
    pub fn cost_factor(&self) -> usize {
        const OPERANDS_PER_PARSE: usize = 8;
        1 + self.attributes().count() / OPERANDS_PER_PARSE
    }

    /// See [`Value::memory`].
    pub fn memory(&self) -> usize {
        self.tests().flat_map(Test::operands).map(Operand::memory).sum()
    }
}
