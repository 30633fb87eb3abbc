//! The commands for hashes.

use std::collections::BTreeMap;

use bytes::Bytes;
use rustc_apfloat::Float;

use super::args::{self, Outcome, bulk, bulk_or_null, count_reply, integer, parse_integer, wrong_arity};
use super::floats::{self, NOT_A_FLOAT};
use super::members;
use super::reply::Reply;
use super::slot::Slot;
use super::value::{Hash, item_size};

/// Stores fields, each followed by its value, and returns how many are new.
fn put(slot: &mut Slot, pairs: &[Bytes]) -> Result<usize, Reply> {
    let hash = slot.read::<Hash>()?;
    let old_len = hash.len();
    let mut last_values = BTreeMap::new();
    last_values.extend(pairs.chunks_exact(2).map(|pair| (&pair[0], &pair[1])));
    let mut added = 0;
    let mut removed = 0;
    for (field, value) in last_values {
        added += item_size(field) + item_size(value);
        removed += hash.get(field).map_or(0, |old| item_size(field) + item_size(old));
    }
    let hash = slot.write::<Hash>(added, removed)?;
    pairs.chunks_exact(2).for_each(|pair| hash.insert(&pair[0], &pair[1]));
    Ok(hash.len() - old_len)
}

/// The value of the field that the command names.
pub(super) fn field<'a>(slot: &'a mut Slot, args: &[Bytes]) -> Result<Option<&'a Bytes>, Reply> {
    Ok(slot.read::<Hash>()?.get(&args[2]))
}

pub(super) fn hset(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    if !args.len().is_multiple_of(2) {
        return Err(wrong_arity(&args[0]));
    }
    put(slot, &args[2..]).map(count_reply)
}

pub(super) fn hsetnx(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    if field(slot, args)?.is_some() { Ok(Reply::Integer(0)) } else { hset(slot, args) }
}

pub(super) fn hstrlen(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    Ok(count_reply(field(slot, args)?.map_or(0, Bytes::len)))
}

pub(super) fn hmget(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let hash = slot.read::<Hash>()?;
    Ok(Reply::Array(args[2..].iter().map(|field| bulk_or_null(hash.get(field))).collect()))
}

pub(super) fn hgetall(slot: &mut Slot, _: &[Bytes]) -> Outcome {
    Ok(Reply::Map(slot.read::<Hash>()?.iter().map(|(field, value)| (bulk(field), bulk(value))).collect()))
}

pub(super) fn hkeys(slot: &mut Slot, _: &[Bytes]) -> Outcome {
    Ok(Reply::Array(slot.read::<Hash>()?.iter().map(|(field, _)| bulk(field)).collect()))
}

pub(super) fn hvals(slot: &mut Slot, _: &[Bytes]) -> Outcome {
    Ok(Reply::Array(slot.read::<Hash>()?.iter().map(|(_, value)| bulk(value)).collect()))
}

pub(super) fn hdel(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let mut count = 0_usize;
    slot.shrink(|hash: &mut Hash| {
        let remove = |field: &Bytes| Some(item_size(field) + item_size(&hash.remove(field)?));
        args[2..].iter().filter_map(remove).inspect(|_| count += 1).sum()
    })?;
    Ok(count_reply(count))
}

pub(super) fn hincrby(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let increment = integer(&args[3])?;
    let number = field(slot, args)?.map_or(Some(0), |text| parse_integer(text));
    let sum = args::add(number.ok_or_else(|| Reply::error("ERR hash value is not an integer"))?, increment)?;
    put(slot, &[args[2].clone(), sum.to_string().into()])?;
    Ok(Reply::Integer(sum))
}

pub(super) fn hincrbyfloat(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let increment = floats::long_double(&args[3]).ok_or(NOT_A_FLOAT)?;
    if !increment.is_finite() {
        return Err(Reply::error("ERR value is NaN or Infinity"));
    }
    let number = floats::long_double(field(slot, args)?.map_or(b"0", |text| text));
    let sum =
        floats::sum_text(number.ok_or_else(|| Reply::error("ERR hash value is not a float"))?, increment)?;
    put(slot, &[args[2].clone(), sum.clone()])?;
    Ok(Reply::Bulk(sum))
}

pub(super) fn hrandfield(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    members::random(slot, args, Some("withvalues"), |hash: &Hash| {
        hash.iter().map(|(field, value)| (field, bulk(value))).collect()
    })
}

pub(super) fn hscan(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    members::scan(slot, args, |hash: &Hash| {
        hash.iter().map(|(field, value)| (field, Some(value.clone()))).collect()
    })
}
