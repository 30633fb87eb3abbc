//! Reads the arguments of commands as Redis does, with its errors. `floats.rs` has the numbers that are not integers.

use std::ops::Range;

use bytes::Bytes;

use super::reply::Reply;

/// The reply of a command. An error is the `Err`, so that `?` ends the command.
pub type Outcome = Result<Reply, Reply>;

/// An option is unknown, lacks its argument, or contradicts another.
pub const SYNTAX_ERROR: Reply = Reply::Error(Bytes::from_static(b"ERR syntax error"));

/// The most members that a command may handle by naming its key or its elements several times.
const REPEATED_MEMBERS_MAX: usize = 1 << 20;

/// Whether the argument is this word, in any case.
pub fn is(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

/// The error for a wrong number of arguments of the command with this name.
pub fn wrong_arity(name: &[u8]) -> Reply {
    Reply::error(format!("ERR wrong number of arguments for '{}' command", lower_case(name)))
}

pub(super) fn lower_case(name: &[u8]) -> String {
    String::from_utf8_lossy(name).to_ascii_lowercase()
}

/// Redis reads some arguments as C strings, which end at their first zero.
pub(super) fn c_string(arg: &[u8]) -> &[u8] {
    &arg[..memchr::memchr(0, arg).unwrap_or(arg.len())]
}

/// Accepts only the canonical form of an integer: no `+`, no `-0` and no leading zeros.
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    match text {
        [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..] if text.len() <= 20 => {
            str::from_utf8(text).ok()?.parse().ok()
        }
        _ => None,
    }
}

/// As [`parse_integer`], with Redis's error.
pub fn integer(arg: &[u8]) -> Result<i64, Reply> {
    parse_integer(arg).ok_or_else(|| Reply::error("ERR value is not an integer or out of range"))
}

/// Parses a count whose sign selects a direction. `i64::MIN` is refused, because it can't be negated.
pub(super) fn signed_count(arg: &[u8]) -> Result<i64, Reply> {
    const MAX: i64 = i64::MAX;
    match integer(arg)? {
        i64::MIN => {
            Err(Reply::error(format!("ERR value is out of range, value must between -{MAX} and {MAX}")))
        }
        count => Ok(count),
    }
}

/// Redis gives the same error for a negative number and for no number.
pub(super) fn not_negative(arg: &[u8], error: &'static str) -> Result<usize, Reply> {
    parse_integer(arg).and_then(|number| number.try_into().ok()).ok_or_else(|| Reply::error(error))
}

/// The count of a command that pops, if it has one.
pub(super) fn pop_count(args: &[Bytes]) -> Result<Option<usize>, Reply> {
    match &args[2..] {
        [] => Ok(None),
        [count] => not_negative(count, "ERR value is out of range, must be positive").map(Some),
        _ => Err(SYNTAX_ERROR),
    }
}

/// A count that must be positive. `name` stands in the error.
pub(super) fn at_least_one(arg: &[u8], name: &str) -> Result<usize, Reply> {
    match parse_integer(arg).map(usize::try_from) {
        Some(Ok(count @ 1..)) => Ok(count),
        _ => Err(Reply::error(format!("ERR {name} should be greater than 0"))),
    }
}

/// The arguments of `LMPOP` or `ZMPOP`.
pub(super) struct MultiPop<'a> {
    pub keys: &'a [Bytes],
    /// The position of the given word among the names of the two ends.
    pub end: usize,
    pub count: usize,
}

pub(super) fn multi_pop<'a>(args: &'a [Bytes], ends: [&str; 2]) -> Result<MultiPop<'a>, Reply> {
    let key_count = at_least_one(&args[1], "numkeys")?;
    let Some((keys, [end, options @ ..])) = args[2..].split_at_checked(key_count) else {
        return Err(SYNTAX_ERROR);
    };
    let end = ends.iter().position(|word| is(end, word)).ok_or(SYNTAX_ERROR)?;
    match options {
        [] => Ok(MultiPop { keys, end, count: 1 }),
        [option, count, rest @ ..] if is(option, "count") => {
            let count = at_least_one(count, "count")?;
            if rest.is_empty() { Ok(MultiPop { keys, end, count }) } else { Err(SYNTAX_ERROR) }
        }
        _ => Err(SYNTAX_ERROR),
    }
}

/// Refuses a command that goes over the members so often that its time or its reply has no useful bound.
pub(super) fn check_repeats(times: usize, members: usize) -> Result<(), Reply> {
    if times > 1 && times.saturating_mul(members) > REPEATED_MEMBERS_MAX {
        let limit = format!("the limit is {REPEATED_MEMBERS_MAX} in all");
        return Err(Reply::error(format!(
            "ERR the command takes {members} members {times} times, and {limit}"
        )));
    }
    Ok(())
}

/// The cursor of a scan. As with C's `strtoul`, an empty text is 0, and a negative number wraps around.
pub fn cursor(arg: &[u8]) -> Result<u64, Reply> {
    let parse = |digits| str::from_utf8(digits).ok()?.parse::<u64>().ok();
    let cursor = match c_string(arg) {
        [] => Some(0),
        [b'-', digits @ ..] if !digits.starts_with(b"+") => parse(digits).map(u64::wrapping_neg),
        digits => parse(digits),
    };
    cursor.ok_or_else(|| Reply::error("ERR invalid cursor"))
}

pub(super) fn add(number: i64, increment: i64) -> Result<i64, Reply> {
    number.checked_add(increment).ok_or_else(|| Reply::error("ERR increment or decrement would overflow"))
}

/// The positions from `first` to `last`, both included, that exist among `len` items. Negative ones count from the end.
pub(super) fn positions(first: i64, last: i64, len: usize) -> Range<usize> {
    let from_start = |index: i64| if index < 0 { index + len as i64 } else { index };
    let start = from_start(first).clamp(0, len as i64);
    let end = from_start(last).saturating_add(1).clamp(start, len as i64);
    start as usize..end as usize
}

pub(super) fn count_reply(count: impl Into<usize>) -> Reply {
    Reply::Integer(count.into() as i64)
}

pub(super) fn bulk(bytes: &Bytes) -> Reply {
    Reply::Bulk(bytes.clone())
}

pub(super) fn bulk_or_null(bytes: Option<&Bytes>) -> Reply {
    bytes.map_or(Reply::Null, bulk)
}
