//! What hashes, sets and sorted sets have in common: scans and random choices.

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::index;

use super::args::{Outcome, SYNTAX_ERROR, bulk, cursor, integer, is, signed_count};
use super::glob;
use super::reply::Reply;
use super::slot::Slot;
use super::value::Collection;
use crate::types::limits::{GLOB_STEPS_MAX, GLOB_STEPS_PER_BYTE, RANDOM_MEMBERS_MAX};

/// Lists the members of a collection, each with its value or score.
type Entries<C, V> = fn(&C) -> Vec<(&Bytes, V)>;

/// `HSCAN`, `SSCAN` and `ZSCAN`. The whole value has been read, so the first reply has all members, as it has in Redis for small
/// values. `entries` gives each member with what follows it in the reply.
pub(super) fn scan<C: Collection>(
    slot: &mut Slot,
    args: &[Bytes],
    entries: Entries<C, Option<Bytes>>,
) -> Outcome {
    cursor(&args[2])?;
    let mut budget = GLOB_STEPS_MAX + GLOB_STEPS_PER_BYTE * slot.bytes();
    let entries = entries(slot.read()?);
    let mut pattern: &[u8] = b"*";
    // Redis does not look at the options if the key has no value.
    for option in args[3..].chunks(2).filter(|_| !entries.is_empty()) {
        match option {
            [name, count] if is(name, "count") && integer(count)? >= 1 => {}
            [name, text] if is(name, "match") => pattern = text,
            _ => return Err(SYNTAX_ERROR),
        }
    }
    let too_slow = || Reply::error("ERR the pattern takes too many steps to match; use a shorter one");
    let mut found = Vec::new();
    for (member, value) in entries {
        if glob::matches_within(pattern, member, &mut budget).ok_or_else(too_slow)? {
            found.push(bulk(member));
            found.extend(value.map(Reply::Bulk));
        }
    }
    Ok(Reply::Array(vec![Reply::Bulk("0".into()), Reply::Array(found)]))
}

/// `HRANDFIELD`, `SRANDMEMBER` and `ZRANDMEMBER`. `entries` gives each member with what the option `with_values` adds.
pub(super) fn random<C: Collection>(
    slot: &mut Slot,
    args: &[Bytes],
    with_values: Option<&str>,
    entries: Entries<C, Reply>,
) -> Outcome {
    if with_values.is_none() && args.len() > 3 {
        return Err(SYNTAX_ERROR);
    }
    let count = args.get(2).map(|count| signed_count(count)).transpose()?;
    let has_values = match args.get(3..) {
        None | Some([]) => false,
        Some([option]) if with_values.is_some_and(|word| is(option, word)) => true,
        Some(_) => return Err(SYNTAX_ERROR),
    };
    if has_values && count.is_some_and(|count| count.abs() > i64::MAX / 2) {
        return Err(Reply::error("ERR value is out of range"));
    }
    let mut random = slot.random();
    let entries = entries(slot.read()?);
    let chosen = choose(&mut random, entries.len(), count.unwrap_or(1))?;
    let mut chosen = chosen.into_iter().map(|at| (bulk(entries[at].0), entries[at].1.clone()));
    Ok(match count {
        None => chosen.next().map_or(Reply::Null, |(member, _)| member),
        Some(_) if has_values => Reply::Pairs(chosen.collect()),
        Some(_) => Reply::Array(chosen.map(|(member, _)| member).collect()),
    })
}

/// Picks random positions below `len`. A positive count gives distinct ones. -N gives exactly N, which may repeat.
pub(super) fn choose(random: &mut StdRng, len: usize, count: i64) -> Result<Vec<usize>, Reply> {
    let wanted = count.unsigned_abs() as usize;
    if count >= 0 || len == 0 {
        Ok(if wanted >= len { (0..len).collect() } else { index::sample(random, len, wanted).into_vec() })
    } else if wanted <= RANDOM_MEMBERS_MAX {
        Ok((0..wanted).map(|_| random.random_range(0..len)).collect())
    } else {
        Err(Reply::error(format!("ERR the count is {count}, and the limit is -{RANDOM_MEMBERS_MAX}")))
    }
}
