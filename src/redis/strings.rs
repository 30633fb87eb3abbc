//! The commands for strings.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::args::{
    self, Outcome, SYNTAX_ERROR, bulk_or_null, count_reply, integer, is, positions, wrong_arity,
};
use super::floats::{self, NOT_A_FLOAT};
use super::keys::Time;
use super::reply::Reply;
use super::slot::Slot;
use super::slots::Slots;
use crate::types::time::WallMs;

/// The options of `SET` and `GETEX`.
#[derive(Default)]
struct Options<'a> {
    /// `XX` or `NX`.
    must_exist: Option<bool>,
    returns_old: bool,
    /// `KEEPTTL` of `SET`, or `PERSIST` of `GETEX`.
    has_ttl_flag: bool,
    expiry: Option<(Time, &'a Bytes)>,
}

impl Options<'_> {
    /// An option may be repeated, and then its last amount counts.
    fn parse(args: &[Bytes], is_set: bool) -> Result<Options<'_>, Reply> {
        const TIMES: [(&str, Time); 4] =
            [("ex", Time::Ex), ("px", Time::Px), ("exat", Time::ExAt), ("pxat", Time::PxAt)];
        let mut options = Options::default();
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let mut is_consistent = true;
            if let Some((_, time)) = TIMES.into_iter().find(|(word, _)| is(arg, word)) {
                let earlier = options.expiry.replace((time, args.next().ok_or(SYNTAX_ERROR)?));
                is_consistent = earlier.is_none_or(|(earlier, _)| earlier == time);
            } else if is_set && (is(arg, "nx") || is(arg, "xx")) {
                is_consistent = options.must_exist.replace(is(arg, "xx")) != Some(is(arg, "nx"));
            } else if is_set && is(arg, "get") {
                options.returns_old = true;
            } else if is(arg, if is_set { "keepttl" } else { "persist" }) {
                options.has_ttl_flag = true;
            } else {
                return Err(SYNTAX_ERROR);
            }
            if !is_consistent || (options.has_ttl_flag && options.expiry.is_some()) {
                return Err(SYNTAX_ERROR);
            }
        }
        Ok(options)
    }

    fn expires_at(&self, slot: &Slot, args: &[Bytes]) -> Result<Option<WallMs>, Reply> {
        self.expiry.map(|(time, amount)| time.parse(amount, 1, slot.now(), args)).transpose()
    }
}

fn replace(slot: &mut Slot, value: &Bytes, expires_at: Option<WallMs>) -> Outcome {
    if expires_at.is_some_and(|time| time <= slot.now().earliest) {
        slot.delete();
    } else {
        slot.set_string(value.clone())?;
        slot.set_expiry(expires_at);
    }
    Ok(Reply::OK)
}

pub(super) fn set(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let options = Options::parse(&args[3..], true)?;
    let expires_at = if options.has_ttl_flag { slot.expires_at() } else { options.expires_at(slot, args)? };
    let old = options.returns_old.then(|| get(slot, args)).transpose()?;
    let is_allowed = options.must_exist.is_none_or(|must_exist| must_exist == slot.exists());
    let reply = if is_allowed { replace(slot, &args[2], expires_at)? } else { Reply::Null };
    Ok(old.unwrap_or(reply))
}

pub(super) fn setex(slot: &mut Slot, args: &[Bytes], time: Time) -> Outcome {
    replace(slot, &args[3], Some(time.parse(&args[2], 1, slot.now(), args)?))
}

pub(super) fn setnx(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let is_new = !slot.exists();
    if is_new {
        slot.set_string(args[2].clone())?;
    }
    Ok(count_reply(is_new))
}

/// The values of `MSET` by their keys. Of two values for one key, the later one counts.
fn values_by_key(args: &[Bytes]) -> Result<BTreeMap<&Bytes, &Bytes>, Reply> {
    if args.len().is_multiple_of(2) {
        return Err(wrong_arity(&args[0]));
    }
    Ok(args[1..].chunks(2).map(|pair| (&pair[0], &pair[1])).collect())
}

pub(super) fn mset(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    let values = values_by_key(args)?;
    for (key, value) in &values {
        slots.of(key)?.check_size(value.len())?;
    }
    for (key, value) in values {
        replace(slots.of(key)?, value, None)?;
    }
    Ok(Reply::OK)
}

pub(super) fn msetnx(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    for key in values_by_key(args)?.into_keys() {
        if slots.of(key)?.exists() {
            return Ok(Reply::Integer(0));
        }
    }
    mset(slots, args)?;
    Ok(Reply::Integer(1))
}

/// The longest common subsequence of a string and itself is that string.
pub(super) fn lcs(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let not_a_string = |_| Reply::error("ERR The specified keys must contain string values");
    let value = slot.string().map_err(not_a_string)?.cloned().unwrap_or_default();
    let mut shortest_match = 1;
    let mut options = args[3..].iter();
    while let Some(option) = options.next() {
        if is(option, "minmatchlen") {
            shortest_match = integer(options.next().ok_or(SYNTAX_ERROR)?)?.max(1);
        } else if !["idx", "len", "withmatchlen"].iter().any(|word| is(option, word)) {
            return Err(SYNTAX_ERROR);
        }
    }
    let has = |word| args[3..].iter().any(|arg| is(arg, word));
    let length = value.len() as i64;
    if !has("idx") {
        return Ok(if has("len") { Reply::Integer(length) } else { Reply::Bulk(value) });
    } else if has("len") {
        return Err(Reply::error("ERR If you want both the length and indexes, please just use IDX."));
    }
    let mut whole = vec![Reply::Array(vec![Reply::Integer(0), Reply::Integer(length - 1)]); 2];
    if has("withmatchlen") {
        whole.push(Reply::Integer(length));
    }
    let matches = if length >= shortest_match { vec![Reply::Array(whole)] } else { Vec::new() };
    Ok(Reply::Map(vec![
        (Reply::Bulk("matches".into()), Reply::Array(matches)),
        (Reply::Bulk("len".into()), Reply::Integer(length)),
    ]))
}

pub(super) fn get(slot: &mut Slot, _: &[Bytes]) -> Outcome {
    slot.string().map(bulk_or_null)
}

pub(super) fn mget(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    let values = args[1..].iter().map(|key| Ok(get(slots.of(key)?, args).unwrap_or(Reply::Null)));
    values.collect::<Result<_, _>>().map(Reply::Array)
}

pub(super) fn getset(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let old = get(slot, args)?;
    replace(slot, &args[2], None)?;
    Ok(old)
}

pub(super) fn getdel(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let old = get(slot, args)?;
    slot.delete();
    Ok(old)
}

pub(super) fn getex(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let options = Options::parse(&args[2..], false)?;
    let value = get(slot, args)?;
    if slot.exists() && args.len() > 2 {
        slot.set_expiry(options.expires_at(slot, args)?);
    }
    Ok(value)
}

pub(super) fn strlen(slot: &mut Slot, _: &[Bytes]) -> Outcome {
    Ok(count_reply(slot.string()?.map_or(0, Bytes::len)))
}

pub(super) fn getrange(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let first = integer(&args[2])?;
    let last = integer(&args[3])?;
    let value = slot.string()?.cloned().unwrap_or_default();
    // Unlike in a list, an end before the first byte means the first byte.
    let range = positions(first, last.max(-(value.len() as i64)), value.len());
    Ok(Reply::Bulk(value.slice(if first < 0 && first > last { 0..0 } else { range })))
}

pub(super) fn setrange(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let offset = integer(&args[2])?.try_into().map_err(|_| Reply::error("ERR offset is out of range"))?;
    if !args[3].is_empty() {
        slot.write_string(offset, &args[3])?;
    }
    strlen(slot, args)
}

pub(super) fn append(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    slot.write_string(slot.bytes(), &args[2])?;
    strlen(slot, args)
}

pub(super) fn add(slot: &mut Slot, increment: i64) -> Outcome {
    let sum = args::add(slot.string()?.map_or(Ok(0), |text| integer(text))?, increment)?;
    slot.set_string(sum.to_string().into())?;
    Ok(Reply::Integer(sum))
}

pub(super) fn decrby(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    add(slot, integer(&args[2])?.checked_neg().ok_or_else(|| Reply::error("ERR decrement would overflow"))?)
}

pub(super) fn incrbyfloat(slot: &mut Slot, args: &[Bytes]) -> Outcome {
    let number = floats::long_double(slot.string()?.map_or(b"0", |text| text)).ok_or(NOT_A_FLOAT)?;
    let sum = floats::sum_text(number, floats::long_double(&args[2]).ok_or(NOT_A_FLOAT)?)?;
    slot.set_string(sum.clone())?;
    Ok(Reply::Bulk(sum))
}
