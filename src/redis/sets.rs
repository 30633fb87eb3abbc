//! The commands for sets.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::args::{Outcome, bulk, count_reply, parse_integer, pop_count};
use super::members;
use super::reply::Reply;
use super::slot::Slot;
use super::slots::Slots;
use super::value::{Set, item_size};

/// Redis promises no order, but lists a small set of integers in numeric order, and programs have come to rely on that.
pub(super) fn listed(set: &Set) -> impl Iterator<Item = &Bytes> {
    let mut members: Vec<&Bytes> = set.iter().collect();
    members.sort_by_cached_key(|member| parse_integer(member));
    members.into_iter()
}

/// Returns how many were members.
fn remove(slot: &mut Slot, members: &[Bytes]) -> Result<usize, Reply> {
    let mut count = 0;
    slot.shrink(|set: &mut Set| {
        let removed = members.iter().filter(|member| set.remove(*member)).inspect(|_| count += 1);
        removed.map(|member| item_size(member)).sum()
    })?;
    Ok(count)
}

pub(super) fn sadd(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let set = slot.read::<Set>()?;
    let new: BTreeSet<&Bytes> = args[2..].iter().filter(|member| !set.contains(*member)).collect();
    if !new.is_empty() {
        let added = new.iter().map(|member| item_size(member)).sum();
        slot.write::<Set>(added, 0)?.extend(new.iter().copied().cloned());
    }
    Ok(count_reply(new.len()))
}

pub(super) fn srem(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    remove(slot, &args[2..]).map(count_reply)
}

pub(super) fn smove(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    let (source, destination) = (&args[1], &args[2]);
    if !slots.of(source)?.exists() {
        return Ok(Reply::Integer(0));
    }
    // Redis checks the kind of the destination even if there is nothing to move.
    slots.of(destination)?.read::<Set>()?;
    let is_member = slots.of(source)?.read::<Set>()?.contains(&args[3]);
    if is_member && !slots.is_same(source, destination) {
        sadd(slots.of(destination)?, &args[1..])?;
        remove(slots.of(source)?, &args[3..])?;
    }
    Ok(count_reply(is_member))
}

pub(super) fn sismember(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    Ok(count_reply(slot.read::<Set>()?.contains(&args[2])))
}

pub(super) fn smismember(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let set = slot.read::<Set>()?;
    Ok(Reply::Array(args[2..].iter().map(|member| count_reply(set.contains(member))).collect()))
}

pub(super) fn smembers(slot: &mut Slot, _: &[Bytes]) -> Outcome {
    Ok(Reply::Set(listed(slot.read()?).map(bulk).collect()))
}

pub(super) fn spop(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let count = pop_count(args)?;
    let mut random = slot.random();
    let all: Vec<&Bytes> = slot.read::<Set>()?.iter().collect();
    let chosen = members::choose(&mut random, all.len(), count.unwrap_or(1) as i64)?;
    let chosen: Vec<Bytes> = chosen.into_iter().map(|at| all[at].clone()).collect();
    remove(slot, &chosen)?;
    let mut popped = chosen.into_iter().map(Reply::Bulk);
    Ok(if count.is_some() { Reply::Set(popped.collect()) } else { popped.next().unwrap_or(Reply::Null) })
}

pub(super) fn srandmember(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    members::random(slot, args, None, |set: &Set| set.iter().map(|member| (member, Reply::Null)).collect())
}

pub(super) fn sscan(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    members::scan(slot, args, |set: &Set| listed(set).map(|member| (member, None)).collect())
}
