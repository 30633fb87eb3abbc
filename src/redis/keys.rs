//! The commands for keys of any kind, and for their expiry.

use bytes::Bytes;

use super::args::{Outcome, SYNTAX_ERROR, bulk, c_string, count_reply, integer, is, lower_case, wrong_arity};
use super::missing::unsupported;
use super::reply::Reply;
use super::slot::Slot;
use super::slots::Slots;
use crate::types::time::{WallMs, WallRange};

/// How a command gives a time: as a duration, or as a Unix time. The names are those of the options of `SET`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Time {
    Ex,
    Px,
    ExAt,
    PxAt,
}

impl Time {
    /// Returns the length of the unit and the time that it counts from, both in milliseconds.
    fn scale(self, now: WallMs) -> (u64, u64) {
        match self {
            Time::Ex => (1_000, now.0),
            Time::Px => (1, now.0),
            Time::ExAt => (1_000, 0),
            Time::PxAt => (1, 0),
        }
    }

    /// Converts `amount` to a wall-clock time. If it is below `least` or overflows, the error names the command in `args`.
    pub fn parse(self, amount: &[u8], least: i64, now: WallRange, args: &[Bytes]) -> Result<WallMs, Reply> {
        let amount = integer(amount)?;
        // While the time is in doubt, a TTL must last at least as long as asked, and one of zero must still delete the key.
        let (unit, origin) = self.scale(if amount > 0 { now.latest } else { now.earliest });
        let amount = Some(amount).filter(|amount| *amount >= least);
        match amount.and_then(|amount| amount.checked_mul(unit as i64)?.checked_add_unsigned(origin)) {
            Some(time) => Ok(WallMs(time.try_into().unwrap_or(0))),
            None => {
                Err(Reply::error(format!("ERR invalid expire time in '{}' command", lower_case(&args[0]))))
            }
        }
    }
}

pub(super) fn ping(_: &mut Slot, args: &[Bytes]) -> Outcome {
    match args {
        [_] => Ok(Reply::Status("PONG".into())),
        [_, text] => Ok(bulk(text)),
        _ => Err(wrong_arity(&args[0])),
    }
}

pub(super) fn del(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    let mut count = 0;
    for key in &args[1..] {
        count += i64::from(slots.of(key)?.delete());
    }
    Ok(Reply::Integer(count))
}

/// A key that is named twice counts twice.
pub(super) fn exists(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    let mut count = 0;
    for key in &args[1..] {
        count += i64::from(slots.of(key)?.exists());
    }
    Ok(Reply::Integer(count))
}

pub(super) fn kind(slot: &mut Slot, _: &[Bytes]) -> Outcome {
    Ok(Reply::Status(slot.kind().map_or("none", |kind| kind.name()).into()))
}

pub(super) fn rename(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    let (from, to) = (&args[1], &args[2]);
    if !slots.of(from)?.exists() {
        return Err(Reply::error("ERR no such key"));
    }
    if !slots.is_same(from, to) {
        copy_value(slots, from, to)?;
        slots.of(from)?.delete();
    }
    Ok(Reply::OK)
}

pub(super) fn renamenx(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    if slots.of(&args[1])?.exists() && slots.of(&args[2])?.exists() {
        return Ok(Reply::Integer(0));
    }
    rename(slots, args)?;
    Ok(Reply::Integer(1))
}

pub(super) fn copy(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    let (from, to, options) = (&args[1], &args[2], &args[3..]);
    match options.iter().find(|arg| !is(arg, "replace")) {
        Some(option) if is(option, "db") => {
            Err(unsupported(&[args[0].clone(), option.clone()], "each database is a keyspace of its own"))
        }
        Some(_) => Err(SYNTAX_ERROR),
        None if slots.is_same(from, to) => {
            Err(Reply::error("ERR source and destination objects are the same"))
        }
        None if options.is_empty() && slots.of(to)?.exists() => Ok(Reply::Integer(0)),
        None => copy_value(slots, from, to).map(count_reply),
    }
}

/// Copies a value with its expiry. Returns whether there was one.
fn copy_value(slots: &mut Slots, from: &Bytes, to: &Bytes) -> Result<bool, Reply> {
    let Some(stored) = slots.of(from)?.stored() else { return Ok(false) };
    slots.of(to)?.store(stored)?;
    Ok(true)
}

pub(super) fn expire(slot: &mut Slot, args: &[Bytes], time: Time) -> Outcome {
    const OPTIONS: [&str; 4] = ["nx", "xx", "gt", "lt"];
    if let Some(unknown) = args[3..].iter().find(|arg| !OPTIONS.iter().any(|option| is(arg, option))) {
        return Err(Reply::error([b"ERR Unsupported option ", c_string(unknown)].concat()));
    }
    let [nx, xx, gt, lt] = OPTIONS.map(|option| args[3..].iter().any(|arg| is(arg, option)));
    if nx && (xx || gt || lt) {
        return Err(Reply::error("ERR NX and XX, GT or LT options at the same time are not compatible"));
    }
    if gt && lt {
        return Err(Reply::error("ERR GT and LT options at the same time are not compatible"));
    }
    let new = time.parse(&args[2], i64::MIN, slot.now(), args)?;
    let is_allowed = match slot.expires_at() {
        Some(old) => !(nx || (gt && new <= old) || (lt && new >= old)),
        None => slot.exists() && !xx && !gt,
    };
    if is_allowed {
        slot.set_expiry(Some(new));
    }
    Ok(count_reply(is_allowed))
}

pub(super) fn ttl(slot: &mut Slot, time: Time) -> Outcome {
    let (unit, origin) = time.scale(slot.now().believed);
    Ok(Reply::Integer(match slot.expires_at() {
        Some(at) => {
            (at.0.saturating_sub(origin).saturating_add(unit / 2) / unit).try_into().unwrap_or(i64::MAX)
        }
        None if slot.exists() => -1,
        None => -2,
    }))
}

pub(super) fn persist(slot: &mut Slot, _: &[Bytes]) -> Outcome {
    let had_expiry = slot.expires_at().is_some();
    slot.set_expiry(None);
    Ok(count_reply(had_expiry))
}
