//! Unions, intersections and differences of sets and of sorted sets.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::args::{
    Outcome, SYNTAX_ERROR, at_least_one, bulk, check_repeats, count_reply, integer, is, lower_case,
    not_negative,
};
use super::reply::Reply;
use super::slot::Slot;
use super::slots::Slots;
use super::value::{Set, SortedSet};
use super::{floats, sets, sorted_sets};
use crate::types::value_kind::ValueKind;

/// How the operands are combined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Union,
    Intersection,
    Difference,
}

/// What a command does with its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Output {
    List,
    /// The first argument is the destination.
    Store,
    Count,
}

/// Members with their scores.
type Entries = Vec<(Bytes, f64)>;

/// `keys` must not be empty.
fn combine_sets(slots: &mut Slots, keys: &[Bytes], operator: Operator) -> Result<Set, Reply> {
    let mut result = slots.of(&keys[0])?.read::<Set>()?.clone();
    // A key that is named several times is combined only once, because the result is the same.
    for key in BTreeSet::from_iter(&keys[1..]) {
        let operand = slots.of(key)?.read::<Set>()?;
        match operator {
            Operator::Union => result.extend(operand.iter().cloned()),
            Operator::Intersection => result.retain(|member| operand.contains(member)),
            Operator::Difference => {
                for member in operand {
                    result.remove(member);
                }
            }
        }
    }
    Ok(result)
}

/// `SUNION`, `SINTER` and `SDIFF`.
pub(super) fn of_sets(slots: &mut Slots, args: &[Bytes], operator: Operator) -> Outcome {
    let result = combine_sets(slots, &args[1..], operator)?;
    Ok(Reply::Set(sets::listed(&result).map(bulk).collect()))
}

/// `SUNIONSTORE`, `SINTERSTORE` and `SDIFFSTORE`.
pub(super) fn store_sets(slots: &mut Slots, args: &[Bytes], operator: Operator) -> Outcome {
    let result = combine_sets(slots, &args[2..], operator)?;
    let count = count_reply(result.len());
    slots.of(&args[1])?.replace(result)?;
    Ok(count)
}

pub(super) fn sintercard(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    let operands = at_least_one(&args[1], "numkeys")?;
    let too_few = Reply::error("ERR Number of keys can't be greater than number of args");
    let (keys, options) = args[2..].split_at_checked(operands).ok_or(too_few)?;
    let mut limit = 0;
    for option in options.chunks(2) {
        match option {
            [name, arg] if is(name, "limit") => limit = parse_limit(arg)?,
            _ => return Err(SYNTAX_ERROR),
        }
    }
    Ok(count_up_to(combine_sets(slots, keys, Operator::Intersection)?.len(), limit))
}

fn parse_limit(arg: &[u8]) -> Result<usize, Reply> {
    not_negative(arg, "ERR LIMIT can't be negative")
}

/// A limit of 0 means none.
fn count_up_to(count: usize, limit: usize) -> Reply {
    count_reply(if limit == 0 { count } else { count.min(limit) })
}

/// `ZUNION`, `ZINTER`, `ZDIFF`, their forms that store, and `ZINTERCARD`.
pub(super) fn of_sorted_sets(
    slots: &mut Slots,
    args: &[Bytes],
    operator: Operator,
    output: Output,
) -> Outcome {
    let counted = if output == Output::Store { &args[2..] } else { &args[1..] };
    let Ok(operands @ 1..) = usize::try_from(integer(&counted[0])?) else {
        let name = lower_case(&args[0]);
        return Err(Reply::error(format!("ERR at least 1 input key is needed for '{name}' command")));
    };
    let (keys, options) = counted[1..].split_at_checked(operands).ok_or(SYNTAX_ERROR)?;
    let mut values = BTreeMap::new();
    for key in BTreeSet::from_iter(keys) {
        values.insert(key, scored_members(slots.of(key)?)?);
    }
    let options = Options::parse(options, operands, operator, output)?;
    if output == Output::Count {
        return Ok(count_up_to(options.combine(values.values(), operator).len(), options.limit));
    }
    let mut entries = if operator == Operator::Difference {
        let others = BTreeSet::from_iter(&keys[1..]).into_iter().flat_map(|key| &values[key]);
        let removed: BTreeSet<&Bytes> = others.map(|(member, _)| member).collect();
        values[&keys[0]].iter().filter(|(member, _)| !removed.contains(member)).cloned().collect()
    } else {
        let largest = values.values().map(Vec::len).max().unwrap_or(0);
        check_repeats(operands - values.len() + 1, largest)?;
        options.combine(keys.iter().map(|key| &values[key]), operator)
    };
    if output == Output::Store {
        return sorted_sets::store(slots.of(&args[1])?, &entries);
    }
    // The sums turn -0 into 0, which Redis takes as equal.
    entries.sort_by(|a, b| (a.1 + 0.0).total_cmp(&(b.1 + 0.0)).then_with(|| a.0.cmp(&b.0)));
    Ok(sorted_sets::listing(entries, options.has_scores))
}

/// The members of a plain set count with the score 1.
fn scored_members(slot: &mut Slot) -> Result<Entries, Reply> {
    if slot.kind() == Some(ValueKind::Set) {
        return Ok(slot.read::<Set>()?.iter().map(|member| (member.clone(), 1.0)).collect());
    }
    Ok(slot.read::<SortedSet>()?.iter().map(|(member, score)| (member.clone(), score)).collect())
}

/// An infinite score times 0, and the sum of opposite infinities, count as 0.
fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// Joins the score so far with that of the next operand.
type Aggregate = fn(f64, f64) -> f64;

const AGGREGATES: [(&str, Aggregate); 3] = [
    ("sum", |total, next| zero_if_nan(total + next)),
    ("min", |total, next| if next < total { next } else { total }),
    ("max", |total, next| if next > total { next } else { total }),
];

struct Options {
    /// One for each operand.
    weights: Vec<f64>,
    aggregate: Aggregate,
    has_scores: bool,
    limit: usize,
}

impl Options {
    fn parse(
        mut args: &[Bytes],
        operands: usize,
        operator: Operator,
        output: Output,
    ) -> Result<Options, Reply> {
        let mut options =
            Options { weights: vec![1.0; operands], aggregate: AGGREGATES[0].1, has_scores: false, limit: 0 };
        let is_weighted = operator != Operator::Difference && output != Output::Count;
        while let [option, rest @ ..] = args {
            let taken = match rest {
                _ if is_weighted && is(option, "weights") && rest.len() >= operands => {
                    let weights = rest[..operands].iter().map(|arg| floats::score(arg).ok());
                    let weights: Option<_> = weights.collect();
                    options.weights = weights.ok_or(Reply::error("ERR weight value is not a float"))?;
                    operands
                }
                [name, ..] if is_weighted && is(option, "aggregate") => {
                    options.aggregate =
                        AGGREGATES.iter().find(|known| is(name, known.0)).ok_or(SYNTAX_ERROR)?.1;
                    1
                }
                [limit, ..] if output == Output::Count && is(option, "limit") => {
                    options.limit = parse_limit(limit)?;
                    1
                }
                _ if output == Output::List && is(option, "withscores") => {
                    options.has_scores = true;
                    0
                }
                _ => return Err(SYNTAX_ERROR),
            };
            args = &rest[taken..];
        }
        Ok(options)
    }

    /// The union or the intersection of the operands.
    fn combine<'a>(&self, operands: impl Iterator<Item = &'a Entries>, operator: Operator) -> Entries {
        let is_union = operator == Operator::Union;
        let mut operands: Vec<_> = operands.zip(&self.weights).collect();
        // Redis begins with the smallest operand, and the order decides how sums are rounded.
        operands.sort_by_key(|(entries, _)| entries.len());
        // For each member, its score so far and the number of operands that have it.
        let mut totals: BTreeMap<&Bytes, (f64, usize)> = BTreeMap::new();
        for &(entries, weight) in &operands {
            for (member, score) in entries {
                let (total, count) = totals.entry(member).or_default();
                // In an intersection, Redis repairs only the first product.
                let next = if is_union || *count == 0 { zero_if_nan(score * weight) } else { score * weight };
                *total = if *count == 0 { next } else { (self.aggregate)(*total, next) };
                *count += 1;
            }
        }
        let kept = totals.into_iter().filter(|(_, (_, count))| is_union || *count == operands.len());
        kept.map(|(member, (total, _))| (member.clone(), total)).collect()
    }
}
