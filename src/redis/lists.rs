//! The commands for lists.

use bytes::Bytes;

use super::args::{
    MultiPop, Outcome, SYNTAX_ERROR, bulk, count_reply, integer, is, multi_pop, not_negative, pop_count,
    positions, signed_count, wrong_arity,
};
use super::reply::Reply;
use super::slot::Slot;
use super::slots::Slots;
use super::value::{List, item_size};

/// The end of a list at which a command works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Head,
    Tail,
}

/// The words for [`ENDS`].
const END_NAMES: [&str; 2] = ["left", "right"];
const ENDS: [End; 2] = [End::Head, End::Tail];

/// The positions of the elements that equal `wanted`, among the first `depth` elements. A negative `sign` searches from the tail.
fn search(list: &List, wanted: &Bytes, sign: i64, depth: usize) -> impl Iterator<Item = usize> {
    let order =
        (0..list.len().min(depth)).map(move |step| if sign < 0 { list.len() - 1 - step } else { step });
    order.filter(move |at| list[*at] == *wanted)
}

/// In the options of lists, 0 means no limit.
fn or_all(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}

/// The position that the index in `arg` means, if the list has it.
fn position(list: &List, arg: &[u8]) -> Result<Option<usize>, Reply> {
    let index = integer(arg)?;
    Ok(positions(index, index, list.len()).next())
}

pub(super) fn llen(slot: &mut Slot, _: &[Bytes]) -> Outcome {
    Ok(count_reply(slot.read::<List>()?.len()))
}

pub(super) fn push(slot: &mut Slot, args: &[Bytes], end: End) -> Outcome {
    let list = slot.write::<List>(args[2..].iter().map(|element| item_size(element)).sum(), 0)?;
    match end {
        End::Head => args[2..].iter().for_each(|element| list.push_front(element.clone())),
        End::Tail => list.extend(args[2..].iter().cloned()),
    }
    Ok(count_reply(list.len()))
}

pub(super) fn pushx(slot: &mut Slot, args: &[Bytes], end: End) -> Outcome {
    if slot.exists() { push(slot, args, end) } else { Ok(Reply::Integer(0)) }
}

/// Removes up to `count` elements.
fn take(slot: &mut Slot, end: End, count: usize) -> Result<Vec<Reply>, Reply> {
    let mut popped = Vec::new();
    slot.shrink(|list: &mut List| {
        let elements =
            std::iter::from_fn(|| if end == End::Head { list.pop_front() } else { list.pop_back() });
        let elements = elements.take(count).inspect(|element| popped.push(bulk(element)));
        elements.map(|element| item_size(&element)).sum()
    })?;
    Ok(popped)
}

pub(super) fn pop(slot: &mut Slot, args: &[Bytes], end: End) -> Outcome {
    if args.len() > 3 {
        return Err(wrong_arity(&args[0]));
    }
    let count = pop_count(args)?;
    let existed = slot.exists();
    let mut popped = take(slot, end, count.unwrap_or(1))?;
    Ok(match count {
        None => popped.pop().unwrap_or(Reply::Null),
        Some(_) if existed => Reply::Array(popped),
        Some(_) => Reply::NullArray,
    })
}

pub(super) fn lmpop(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    let MultiPop { keys, end, count } = multi_pop(args, END_NAMES)?;
    for key in keys {
        let popped = take(slots.of(key)?, ENDS[end], count)?;
        if !popped.is_empty() {
            return Ok(Reply::Array(vec![bulk(key), Reply::Array(popped)]));
        }
    }
    Ok(Reply::NullArray)
}

pub(super) fn lmove(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    let end = |arg| END_NAMES.iter().position(|name| is(arg, name)).map(|at| ENDS[at]).ok_or(SYNTAX_ERROR);
    move_element(slots, args, end(&args[3])?, end(&args[4])?)
}

pub(super) fn rpoplpush(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    move_element(slots, args, End::Tail, End::Head)
}

fn move_element(slots: &mut Slots, args: &[Bytes], from: End, to: End) -> Outcome {
    let (source, destination) = (&args[1], &args[2]);
    let list = slots.of(source)?.read::<List>()?;
    let Some(moved) = (if from == End::Head { list.front() } else { list.back() }).cloned() else {
        return Ok(Reply::Null);
    };
    if slots.is_same(source, destination) {
        // A rotation needs no room, and keeps the expiry also of a list with one element.
        let list = slots.of(source)?.write::<List>(0, 0)?;
        match (from, to) {
            (End::Head, End::Tail) => list.rotate_left(1),
            (End::Tail, End::Head) => list.rotate_right(1),
            (End::Head, End::Head) | (End::Tail, End::Tail) => {}
        }
    } else {
        // The destination comes first, because it may refuse the element.
        let list = slots.of(destination)?.write::<List>(item_size(&moved), 0)?;
        match to {
            End::Head => list.push_front(moved.clone()),
            End::Tail => list.push_back(moved.clone()),
        }
        take(slots.of(source)?, from, 1)?;
    }
    Ok(Reply::Bulk(moved))
}

pub(super) fn lindex(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let list = slot.read::<List>()?;
    if list.is_empty() {
        return Ok(Reply::Null);
    }
    Ok(position(list, &args[2])?.map_or(Reply::Null, |at| bulk(&list[at])))
}

pub(super) fn lset(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let list = slot.read::<List>()?;
    if list.is_empty() {
        return Err(Reply::error("ERR no such key"));
    }
    let at = position(list, &args[2])?.ok_or_else(|| Reply::error("ERR index out of range"))?;
    let removed = item_size(&list[at]);
    slot.write::<List>(item_size(&args[3]), removed)?[at] = args[3].clone();
    Ok(Reply::OK)
}

pub(super) fn linsert(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let offset = ["before", "after"].iter().position(|word| is(&args[2], word)).ok_or(SYNTAX_ERROR)?;
    let Some(pivot) = slot.read::<List>()?.iter().position(|element| *element == args[3]) else {
        return Ok(Reply::Integer(if slot.exists() { -1 } else { 0 }));
    };
    slot.write::<List>(item_size(&args[4]), 0)?.insert(pivot + offset, args[4].clone());
    llen(slot, args)
}

pub(super) fn lrange(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let first = integer(&args[2])?;
    let last = integer(&args[3])?;
    let list = slot.read::<List>()?;
    Ok(Reply::Array(list.range(positions(first, last, list.len())).map(bulk).collect()))
}

pub(super) fn ltrim(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let first = integer(&args[2])?;
    let last = integer(&args[3])?;
    slot.shrink(|list: &mut List| {
        let kept = positions(first, last, list.len());
        let after: usize = list.drain(kept.end..).map(|element| item_size(&element)).sum();
        after + list.drain(..kept.start).map(|element| item_size(&element)).sum::<usize>()
    })?;
    Ok(Reply::OK)
}

pub(super) fn lrem(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let count = integer(&args[2])?;
    let found = search(slot.read()?, &args[3], count, usize::MAX);
    let mut found: Vec<usize> = found.take(or_all(count.unsigned_abs() as usize)).collect();
    found.sort_unstable();
    slot.shrink(|list: &mut List| {
        let mut is_kept = (0..).map(|at| found.binary_search(&at).is_err());
        list.retain(|_| is_kept.next() == Some(true));
        found.len() * item_size(&args[3])
    })?;
    Ok(count_reply(found.len()))
}

pub(super) fn lpos(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let mut rank = 1;
    let mut count = None;
    let mut depth = 0;
    for option in args[3..].chunks(2) {
        match option {
            [name, arg] if is(name, "rank") => rank = signed_count(arg)?,
            [name, arg] if is(name, "count") => {
                count = Some(not_negative(arg, "ERR COUNT can't be negative")?)
            }
            [name, arg] if is(name, "maxlen") => depth = not_negative(arg, "ERR MAXLEN can't be negative")?,
            _ => return Err(SYNTAX_ERROR),
        }
        if rank == 0 {
            return Err(Reply::error(
                "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
                 or use negative to start from the end of the list",
            ));
        }
    }
    let found = search(slot.read()?, &args[2], rank, or_all(depth));
    let mut found = found.skip(rank.unsigned_abs() as usize - 1).map(count_reply);
    Ok(match count {
        Some(count) => Reply::Array(found.take(or_all(count)).collect()),
        None => found.next().unwrap_or(Reply::Null),
    })
}
