//! The commands for sorted sets. Each kind of range becomes a range of ranks, which the commands then list, count or remove.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::args::{
    MultiPop, Outcome, SYNTAX_ERROR, c_string, count_reply, integer, is, multi_pop, pop_count, positions,
    wrong_arity,
};
use super::reply::{Reply, double_text};
use super::slot::Slot;
use super::slots::Slots;
use super::value::SortedSet;
use super::{floats, members};

/// Whether the bounds of a range are ranks, scores or members in lexicographic order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Lex,
}

/// The end from which a command counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Up,
    Down,
}

impl Order {
    /// Turns ranks that count in this order into ranks that count from the lowest score, and back.
    fn flip(self, ranks: Range<usize>, len: usize) -> Range<usize> {
        if self == Order::Up { ranks } else { len - ranks.end..len - ranks.start }
    }
}

/// A place between two members. With `is_after`, the members that equal the score or the text come before it.
enum Cut<'a> {
    Start,
    End,
    Score { score: f64, is_after: bool },
    Lex { text: &'a [u8], is_after: bool },
}

impl Cut<'_> {
    fn parse(by: By, arg: &[u8], is_max: bool) -> Option<Cut<'_>> {
        let is_after = is_max != arg.starts_with(b"(");
        match arg {
            _ if by == By::Score => Some(Cut::Score {
                score: floats::score_bound(arg.strip_prefix(b"(").unwrap_or(arg))?,
                is_after,
            }),
            [b'(' | b'[', text @ ..] => Some(Cut::Lex { text, is_after }),
            _ if c_string(arg) == b"-" => Some(Cut::Start),
            _ if c_string(arg) == b"+" => Some(Cut::End),
            _ => None,
        }
    }

    /// How many members come before it.
    fn rank(&self, set: &SortedSet) -> usize {
        let is_before = |(member, own): &(&Bytes, f64)| match *self {
            Cut::Start => false,
            Cut::End => true,
            Cut::Score { score, is_after } => *own < score || (is_after && *own == score),
            Cut::Lex { text, is_after } => *member < text || (is_after && *member == text),
        };
        set.iter().take_while(is_before).count()
    }
}

/// The ranks, counted in `order`, of the range that `args` gives after the key.
fn ranks(slot: &mut Slot, args: &[Bytes], by: By, order: Order) -> Result<Range<usize>, Reply> {
    let error = match by {
        By::Rank => {
            return Ok(positions(integer(&args[2])?, integer(&args[3])?, slot.read::<SortedSet>()?.len()));
        }
        By::Score => "ERR min or max is not a float",
        By::Lex => "ERR min or max not valid string range item",
    };
    let (min, max) = if order == Order::Up { (&args[2], &args[3]) } else { (&args[3], &args[2]) };
    let (min, max) = Cut::parse(by, min, false).zip(Cut::parse(by, max, true)).ok_or(Reply::error(error))?;
    let set = slot.read::<SortedSet>()?;
    let start = min.rank(set);
    Ok(order.flip(start..max.rank(set).max(start), set.len()))
}

/// The members at these ranks, which count in `order`.
fn entries(set: &SortedSet, ranks: Range<usize>, order: Order) -> Vec<(Bytes, f64)> {
    let own = |(member, score): (&Bytes, f64)| (member.clone(), score);
    match order {
        Order::Up => set.iter().skip(ranks.start).take(ranks.len()).map(own).collect(),
        Order::Down => set.iter().rev().skip(ranks.start).take(ranks.len()).map(own).collect(),
    }
}

fn scored((member, score): (Bytes, f64)) -> (Reply, Reply) {
    (Reply::Bulk(member), Reply::Double(score))
}

/// Removes members, and replies with the number that existed.
fn remove<'a>(slot: &mut Slot, members: impl Iterator<Item = &'a Bytes>) -> Outcome {
    let mut count = 0_usize;
    slot.shrink(|set: &mut SortedSet| {
        let removed = members.filter(|member| set.remove(member)).inspect(|_| count += 1);
        removed.map(|member| SortedSet::entry_size(member)).sum()
    })?;
    Ok(count_reply(count))
}

/// `ZINCRBY` is `ZADD` with `INCR`.
pub(super) fn zadd(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    const OPTIONS: [&str; 6] = ["nx", "xx", "gt", "lt", "ch", "incr"];
    let options = args[2..].iter().take_while(|arg| OPTIONS.iter().any(|option| is(arg, option))).count();
    let (options, pairs) = args[2..].split_at(options);
    let [nx, xx, gt, lt, ch, incr] = OPTIONS.map(|option| options.iter().any(|arg| is(arg, option)));
    let incr = incr || is(&args[0], "zincrby");
    if pairs.is_empty() || !pairs.len().is_multiple_of(2) {
        return Err(SYNTAX_ERROR);
    } else if nx && xx {
        return Err(Reply::error("ERR XX and NX options at the same time are not compatible"));
    } else if (gt && lt) || (nx && (gt || lt)) {
        return Err(Reply::error("ERR GT, LT, and/or NX options at the same time are not compatible"));
    } else if incr && pairs.len() > 2 {
        return Err(Reply::error("ERR INCR option supports a single increment-element pair"));
    }
    let scores: Vec<f64> = pairs.iter().step_by(2).map(|arg| floats::score(arg)).collect::<Result<_, _>>()?;
    let set = slot.read::<SortedSet>()?;
    let mut changes = BTreeMap::new();
    let mut added = 0;
    let mut count = 0_usize;
    let mut last_score = Reply::Null;
    for (member, score) in pairs.iter().skip(1).step_by(2).zip(scores) {
        let old = changes.get(member).copied().or_else(|| set.score(member));
        let score = old.filter(|_| incr).map_or(score, |old| old + score);
        if old.map_or(xx, |old| nx || (gt && score <= old) || (lt && score >= old)) {
            continue;
        } else if score.is_nan() {
            return Err(Reply::error("ERR resulting score is not a number (NaN)"));
        }
        last_score = Reply::Double(score);
        if old != Some(score) {
            changes.insert(member, score);
            count += usize::from(ch || old.is_none());
            added += if old.is_none() { SortedSet::entry_size(member) } else { 0 };
        }
    }
    if !changes.is_empty() {
        let set = slot.write::<SortedSet>(added, 0)?;
        changes.into_iter().for_each(|(member, score)| set.insert(member, score));
    }
    Ok(if incr { last_score } else { count_reply(count) })
}

pub(super) fn zrem(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    remove(slot, args[2..].iter())
}

pub(super) fn zscore(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    Ok(slot.read::<SortedSet>()?.score(&args[2]).map_or(Reply::Null, Reply::Double))
}

pub(super) fn zmscore(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let set = slot.read::<SortedSet>()?;
    Ok(Reply::Array(
        args[2..].iter().map(|member| set.score(member).map_or(Reply::Null, Reply::Double)).collect(),
    ))
}

pub(super) fn zrank(slot: &mut Slot, args: &[Bytes], order: Order) -> Outcome {
    let has_score = match &args[3..] {
        [] => false,
        [option] if is(option, "withscore") => true,
        [_] => return Err(SYNTAX_ERROR),
        _ => return Err(wrong_arity(&args[0])),
    };
    let set = slot.read::<SortedSet>()?;
    let Some((rank, (_, score))) = set.iter().enumerate().find(|(_, (member, _))| **member == args[2]) else {
        return Ok(if has_score { Reply::NullArray } else { Reply::Null });
    };
    let rank = count_reply(order.flip(rank..rank + 1, set.len()).start);
    Ok(if has_score { Reply::Array(vec![rank, Reply::Double(score)]) } else { rank })
}

/// `ZRANGE` reads the kind of range and the order from its options. Older commands such as `ZREVRANGE` pass them in `fixed`.
pub(super) fn zrange(slot: &mut Slot, args: &[Bytes], fixed: Option<(By, Order)>) -> Outcome {
    let Selection { entries, has_scores } = select(slot, args, fixed, true)?;
    Ok(listing(entries, has_scores))
}

pub(super) fn zrangestore(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    let selection = select(slots.of(&args[2])?, &args[1..], None, false)?;
    store(slots.of(&args[1])?, &selection.entries)
}

/// The reply that lists these members.
pub(super) fn listing(entries: Vec<(Bytes, f64)>, has_scores: bool) -> Reply {
    let found = entries.into_iter().map(scored);
    if has_scores { Reply::Pairs(found.collect()) } else { Reply::Array(found.map(|pair| pair.0).collect()) }
}

/// Replaces the value by these members, and replies with their number.
pub(super) fn store(slot: &mut Slot, entries: &[(Bytes, f64)]) -> Outcome {
    let mut set = SortedSet::default();
    for (member, score) in entries {
        set.insert(member, *score);
    }
    slot.replace(set)?;
    Ok(count_reply(entries.len()))
}

/// What the range and the options of a command like `ZRANGE` ask for.
struct Selection {
    entries: Vec<(Bytes, f64)>,
    has_scores: bool,
}

fn select(
    slot: &mut Slot,
    args: &[Bytes],
    fixed: Option<(By, Order)>,
    may_have_scores: bool,
) -> Result<Selection, Reply> {
    let (mut by, mut order) = fixed.unzip();
    let mut has_scores = false;
    let mut offset = 0;
    let mut limit = -1;
    let mut options = &args[4..];
    while let [option, rest @ ..] = options {
        options = rest;
        match rest {
            _ if may_have_scores && is(option, "withscores") => has_scores = true,
            _ if order.is_none() && is(option, "rev") => order = Some(Order::Down),
            _ if by.is_none() && is(option, "byscore") => by = Some(By::Score),
            _ if by.is_none() && is(option, "bylex") => by = Some(By::Lex),
            [first, second, rest @ ..] if is(option, "limit") => {
                offset = integer(first)?;
                limit = integer(second)?;
                options = rest;
            }
            _ => return Err(SYNTAX_ERROR),
        }
    }
    let by = by.unwrap_or(By::Rank);
    let order = order.unwrap_or(Order::Up);
    if by == By::Rank && limit != -1 {
        let text = "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX";
        return Err(Reply::error(text));
    } else if by == By::Lex && has_scores {
        return Err(Reply::error("ERR syntax error, WITHSCORES not supported in combination with BYLEX"));
    }
    let mut ranks = ranks(slot, args, by, order)?;
    if by != By::Rank {
        // A negative offset skips all members, and a negative limit takes all.
        ranks.start += ranks.len().min(offset.try_into().unwrap_or(usize::MAX));
        ranks.end = ranks.start + ranks.len().min(limit.try_into().unwrap_or(usize::MAX));
    }
    Ok(Selection { entries: entries(slot.read()?, ranks, order), has_scores })
}

pub(super) fn zcount(slot: &mut Slot, args: &[Bytes], by: By) -> Outcome {
    Ok(count_reply(ranks(slot, args, by, Order::Up)?.len()))
}

pub(super) fn zremrange(slot: &mut Slot, args: &[Bytes], by: By) -> Outcome {
    let ranks = ranks(slot, args, by, Order::Up)?;
    let found = entries(slot.read()?, ranks, Order::Up);
    remove(slot, found.iter().map(|(member, _)| member))
}

pub(super) fn zpop(slot: &mut Slot, args: &[Bytes], order: Order) -> Outcome {
    let count = pop_count(args)?;
    let found = entries(slot.read()?, 0..count.unwrap_or(1), order);
    remove(slot, found.iter().map(|(member, _)| member))?;
    let popped = found.into_iter().map(scored);
    Ok(match count {
        Some(_) => Reply::Pairs(popped.collect()),
        None => Reply::Array(popped.flat_map(<[Reply; 2]>::from).collect()),
    })
}

pub(super) fn zmpop(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    let MultiPop { keys, end, count } = multi_pop(args, ["min", "max"])?;
    for key in keys {
        let slot = slots.of(key)?;
        let found = entries(slot.read()?, 0..count, [Order::Up, Order::Down][end]);
        if found.is_empty() {
            continue;
        }
        remove(slot, found.iter().map(|(member, _)| member))?;
        let popped = found.into_iter().map(scored).map(|(member, score)| Reply::Array(vec![member, score]));
        return Ok(Reply::Array(vec![Reply::Bulk(key.clone()), Reply::Array(popped.collect())]));
    }
    Ok(Reply::NullArray)
}

pub(super) fn zrandmember(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    members::random(slot, args, Some("withscores"), |set: &SortedSet| {
        set.iter().map(|(member, score)| (member, Reply::Double(score))).collect()
    })
}

pub(super) fn zscan(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    members::scan(slot, args, |set: &SortedSet| {
        set.iter().map(|(member, score)| (member, Some(double_text(score).into()))).collect()
    })
}
