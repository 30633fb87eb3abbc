//! Finds out which keys a `WHERE` allows.
//!
//! The key attributes are *fixed* in their order, as long as `=` and `IN` leave only some values for them. Each combination of
//! those values is one get or query. If the partition key can't be fixed, all items are scanned.
//!
//! Invariants:
//! 1. Each item that meets the `WHERE` is read exactly once. Other items may be read too.
//! 2. The reads have the order that `ORDER BY` asks for, and the same order on all nodes.

use std::cmp::Ordering;
use std::sync::Arc;

use super::statement::Order;
use crate::dynamodb::condition::{Condition, Operand, Operator, Step, Test, compare};
use crate::dynamodb::error::{BadInput, echo};
use crate::dynamodb::index_key::IndexKey;
use crate::dynamodb::keys::{KeySchema, check_length};
use crate::dynamodb::limits::{BATCH_GETS, HASH_KEY_BYTES};
use crate::dynamodb::path::Path;
use crate::dynamodb::value::{Item, Value};
use crate::types::attribute::KeyAttribute;

/// Amazon's limit on the partition keys of one statement.
const PARTITION_KEYS: usize = 50;

pub enum Plan {
    /// Whole keys of a table. There may be none, if the `WHERE` contradicts itself.
    Gets(Vec<Item>),
    /// The key conditions of one or more queries.
    Queries {
        conditions: Vec<Condition>,
        reverse: bool,
    },
    Scan,
}

/// The name, if the operand is a whole attribute.
fn attribute(operand: &Operand) -> Option<&str> {
    match operand {
        Operand::Path(path) if path.parts.is_empty() => Some(&path.attribute),
        _ => None,
    }
}

/// The attribute and the operands of a test that compares them by `=` or `IN`.
fn equality(test: &Test) -> Option<(&str, &[Operand])> {
    match (test.operator, &test.subject, &test.arguments[..]) {
        (Operator::Equal, Operand::Value(_), [other]) => {
            Some((attribute(other)?, std::slice::from_ref(&test.subject)))
        }
        (Operator::Equal | Operator::In, subject, choices) => Some((attribute(subject)?, choices)),
        _ => None,
    }
}

/// Computes something about a condition from the same about its tests. The default stands for "nothing is known".
fn fold<'a, T: Default>(
    clause: &'a Condition,
    of_test: impl Fn(&'a Test) -> T,
    and: impl Fn(T, T) -> T,
    or: impl Fn(T, T) -> T,
) -> T {
    let mut stack: Vec<T> = Vec::new();
    for step in &clause.0 {
        let mut pop = || stack.pop().unwrap_or_default();
        let result = match step {
            Step::Test(test) => of_test(test),
            Step::And => and(pop(), pop()),
            Step::Or => or(pop(), pop()),
            Step::Not => {
                pop();
                T::default()
            }
        };
        stack.push(result);
    }
    stack.pop().unwrap_or_default()
}

/// Adds the shorter list to the longer one, so that a long chain of connectives takes linear time.
fn joined<T>(one: Vec<T>, other: Vec<T>) -> Vec<T> {
    let (mut longer, shorter) = if one.len() < other.len() { (other, one) } else { (one, other) };
    longer.extend(shorter);
    longer
}

/// Tests that each item must pass to meet the clause.
fn mandatory(clause: &Condition) -> Vec<&Test> {
    fold(clause, |test| vec![test], joined, |_, _| Vec::new())
}

/// The values that `name` can have in an item which meets the clause and has the `fixed` attributes. `None` means any.
fn choices<'a>(clause: &'a Condition, name: &str, fixed: &Item) -> Option<Vec<&'a Value>> {
    let of_test = |test: &'a Test| {
        let (attribute, operands) = equality(test)?;
        if attribute == name {
            return operands.iter().map(Operand::constant).collect::<Option<Vec<&'a Value>>>();
        }
        let value = fixed.get(attribute)?;
        let fails = operands.iter().all(|operand| operand.constant().is_some_and(|choice| choice != value));
        if fails { Some(Vec::new()) } else { None }
    };
    let fewer = |one: Option<Vec<&'a Value>>, other| [one, other].into_iter().flatten().min_by_key(Vec::len);
    fold(clause, of_test, fewer, |one, other| Some(joined(one?, other?)))
}

fn check_type(key: &KeyAttribute, value: &Value) -> Result<(), BadInput> {
    if value.type_name() != key.kind.name() {
        return Err(BadInput::new(format!(
            "Key attribute's data type should match its data type in table's schema: Key {}",
            key.name
        )));
    }
    Ok(())
}

/// The key of the one item that a clause names. `None` unless it has exactly one mandatory `=` for each key attribute.
pub fn single_key(clause: &Condition, schema: &KeySchema) -> Result<Option<Item>, BadInput> {
    let tests = mandatory(clause);
    let mut key = Item::default();
    for attribute in schema.attributes() {
        let equalities = tests.iter().filter_map(|test| equality(test));
        let mut operands =
            equalities.filter(|(name, _)| *name == attribute.name).map(|(_, operands)| operands);
        let (Some([Operand::Value(value)]), None) = (operands.next(), operands.next()) else {
            return Ok(None);
        };
        check_type(attribute, value)?;
        key.insert(&attribute.name, Value::clone(value));
    }
    Ok(Some(key))
}

fn is_descending(order: &[Order], name: &str) -> bool {
    order.iter().any(|order| order.attribute == name && order.is_descending)
}

/// Extends each of the `prefixes` by each value that `next` can have. There may be `most` results.
fn fix(
    prefixes: &[Item],
    next: &KeyAttribute,
    clause: &Condition,
    order: &[Order],
    most: usize,
) -> Result<Result<Vec<Item>, Unfixed>, BadInput> {
    let mut longer = Vec::new();
    for prefix in prefixes {
        let Some(mut values) = choices(clause, &next.name, prefix) else { return Ok(Err(Unfixed::Open)) };
        for value in &values {
            check_type(next, value)?;
            // A prefix is copied for each of its extensions, so it must be small.
            value.scalar().map_or(Ok(()), |scalar| check_length(&next.name, scalar, HASH_KEY_BYTES))?;
        }
        values.sort_unstable_by(|a, b| a.scalar().cmp(&b.scalar()));
        values.dedup();
        if is_descending(order, &next.name) {
            values.reverse();
        }
        if longer.len() + values.len() > most {
            return Ok(Err(Unfixed::TooMany));
        }
        for value in values {
            let mut key = prefix.clone();
            key.insert(&next.name, value.clone());
            longer.push(key);
        }
    }
    Ok(Ok(longer))
}

/// Why an attribute can't be fixed.
enum Unfixed {
    Open,
    TooMany,
}

/// A test of `name` that a query takes, and that each item must pass to meet the clause.
fn bounds(clause: &Condition, name: &str) -> Option<Test> {
    let mut tests = mandatory(clause);
    tests.retain(|test| {
        attribute(&test.subject) == Some(name)
            && test.arguments.iter().all(|operand| operand.constant().is_some())
    });
    let find =
        |operators: [Operator; 2]| tests.iter().copied().find(|test| operators.contains(&test.operator));
    let low = find([Operator::Greater, Operator::GreaterOrEqual]);
    let high = find([Operator::Less, Operator::LessOrEqual]);
    if let (Some(low), Some(high)) = (low, high)
        && let ([Operand::Value(least)], [Operand::Value(greatest)]) =
            (&low.arguments[..], &high.arguments[..])
        && compare(least, greatest).is_some_and(Ordering::is_le)
    {
        let arguments = vec![Operand::Value(least.clone()), Operand::Value(greatest.clone())];
        return Some(Test { subject: low.subject.clone(), operator: Operator::Between, arguments });
    }
    find([Operator::Between, Operator::BeginsWith]).or(low).or(high).cloned()
}

fn key_condition(prefix: &Item, bounds: Option<&Test>) -> Condition {
    let equalities = prefix.iter().map(|(name, value)| Test {
        subject: Operand::Path(Path::of(name)),
        operator: Operator::Equal,
        arguments: vec![Operand::Value(Arc::new(value.clone()))],
    });
    let mut steps = Vec::from_iter(equalities.chain(bounds.cloned()).map(Step::Test));
    steps.resize(2 * steps.len() - 1, Step::And);
    Condition(steps)
}

pub(super) fn check_order<'a>(
    order: &[Order],
    key: &(impl Iterator<Item = &'a KeyAttribute> + Clone),
) -> Result<(), BadInput> {
    if let Some(other) = order.iter().find(|order| key.clone().all(|known| known.name != order.attribute)) {
        return Err(BadInput::new(format!(
            "Variable reference {} in ORDER BY clause must be part of the primary key",
            echo(&other.attribute)
        )));
    }
    Ok(())
}

/// `expected` is the key attribute that an `ORDER BY` has skipped. There is none if it names one twice.
fn out_of_order(expected: Option<&str>, schema: &IndexKey) -> BadInput {
    match expected {
        Some(name) if schema.partition.iter().any(|key| key.name == name) => BadInput::new(
            "Must have hash key in ORDER BY clause when more than one hash key condition specified in WHERE clause.",
        ),
        Some(name) => BadInput::new(format!(
            "ORDER BY clause must name the key attributes in their order, so {} must come next, or have one value in WHERE clause.",
            echo(name)
        )),
        None => BadInput::new("ORDER BY clause names an attribute twice."),
    }
}

/// Refuses an order in which the reads can't deliver. Returns whether each query must run backwards.
fn direction(order: &[Order], schema: &IndexKey, prefixes: &[Item]) -> Result<bool, BadInput> {
    check_order(order, &schema.attributes())?;
    let Some(first) = prefixes.first() else { return Ok(false) };
    let is_constant = |name: &str| {
        first.get(name).is_some_and(|value| prefixes.iter().all(|other| other.get(name) == Some(value)))
    };
    let mut varying = schema.names().filter(|name| !is_constant(name));
    let mut reverse = None;
    for Order { attribute, is_descending } in order.iter().filter(|order| !is_constant(&order.attribute)) {
        let expected = varying.next();
        if expected != Some(attribute.as_str()) {
            return Err(out_of_order(expected, schema));
        }
        if first.get(attribute).is_none() && *reverse.get_or_insert(*is_descending) != *is_descending {
            return Err(BadInput::new(
                "The attributes of a sort key must have one direction in ORDER BY clause.",
            ));
        }
    }
    Ok(reverse == Some(true))
}

impl Plan {
    /// `schema` is the key of the table, or that of the index if `is_index`.
    pub fn of(
        clause: Option<&Condition>,
        order: &[Order],
        schema: &IndexKey,
        is_index: bool,
    ) -> Result<Plan, BadInput> {
        let scan = |lacking: &str| match order {
            [] => Ok(Plan::Scan),
            _ => Err(BadInput::new(format!("Must have {lacking} when using ORDER BY clause."))),
        };
        let Some(clause) = clause else { return scan("WHERE clause in the statement") };
        let mut prefixes = vec![Item::default()];
        let mut unfixed = None;
        for (at, next) in schema.attributes().enumerate() {
            let is_partition = at < schema.partition.len();
            let most = if is_partition { PARTITION_KEYS } else { BATCH_GETS };
            match fix(&prefixes, next, clause, order, most)? {
                Ok(longer) => prefixes = longer,
                Err(Unfixed::Open) if is_partition => {
                    return scan("at least one non-optional hash key condition in WHERE clause");
                }
                Err(Unfixed::TooMany) if is_partition => {
                    return Err(BadInput::new(format!(
                        "Too many decomposed read operations for a given query. The limit is {PARTITION_KEYS} partition keys."
                    )));
                }
                Err(Unfixed::Open | Unfixed::TooMany) => {
                    unfixed = Some(next);
                    break;
                }
            }
        }
        let reverse = direction(order, schema, &prefixes)?;
        if prefixes.is_empty() || (unfixed.is_none() && !is_index) {
            return Ok(Plan::Gets(prefixes));
        }
        let bounds = unfixed.and_then(|next| bounds(clause, &next.name));
        let conditions = prefixes.iter().map(|prefix| key_condition(prefix, bounds.as_ref())).collect();
        Ok(Plan::Queries { conditions, reverse })
    }
}
