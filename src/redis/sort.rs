//! `SORT` and `SORT_RO`, without the patterns that look up other keys.

use bytes::Bytes;

use super::args::{Outcome, SYNTAX_ERROR, c_string, check_repeats, count_reply, integer, is};
use super::floats;
use super::missing::unsupported;
use super::reply::Reply;
use super::slot::Slot;
use super::slots::Slots;
use super::value::{List, Set, SortedSet};
use crate::types::value_kind::ValueKind;

#[derive(Default)]
struct Options<'a> {
    is_descending: bool,
    is_alphabetic: bool,
    /// `BY` has a pattern without a star, such as `nosort`.
    keeps_order: bool,
    offset: usize,
    count: Option<usize>,
    /// For each `GET`, whether it means the element itself. Any other pattern without a star gives a null.
    gets: Vec<bool>,
    destination: Option<&'a Bytes>,
}

impl Options<'_> {
    fn parse(args: &[Bytes]) -> Result<Options<'_>, Reply> {
        let mut options = Options::default();
        let mut words = args.iter().skip(2);
        while let Some(word) = words.next() {
            let mut next = || words.next().ok_or(SYNTAX_ERROR);
            if is(word, "asc") || is(word, "desc") {
                options.is_descending = is(word, "desc");
            } else if is(word, "alpha") {
                options.is_alphabetic = true;
            } else if is(word, "limit") {
                let [offset, count] = [next()?, next()?];
                options.offset = integer(offset)?.try_into().unwrap_or(0);
                options.count = integer(count)?.try_into().ok();
            } else if is(word, "store") && is(&args[0], "sort") {
                options.destination = Some(next()?);
            } else if is(word, "by") || is(word, "get") {
                let pattern = c_string(next()?);
                if pattern.contains(&b'*') {
                    return Err(unsupported(
                        &[args[0].clone(), word.clone()],
                        "a pattern with * reads other keys",
                    ));
                } else if is(word, "by") {
                    options.keeps_order = true;
                } else {
                    options.gets.push(pattern == b"#");
                }
            } else {
                return Err(SYNTAX_ERROR);
            }
        }
        Ok(options)
    }
}

/// The key after `STORE`. `None` also if the options are wrong, because nothing is stored then.
pub(super) fn destination(args: &[Bytes]) -> Option<&Bytes> {
    Options::parse(args).ok()?.destination
}

/// `ALPHA` compares bytes, as Redis does in the locale `C`.
fn sorted(slot: &mut Slot, options: &Options) -> Result<Vec<Bytes>, Reply> {
    let mut elements: Vec<Bytes> = match slot.kind() {
        Some(ValueKind::Set) => slot.read::<Set>()?.iter().cloned().collect(),
        Some(ValueKind::SortedSet) => slot.read::<SortedSet>()?.iter().map(|entry| entry.0.clone()).collect(),
        Some(ValueKind::List | ValueKind::Hash | ValueKind::Bytes) | None => {
            slot.read::<List>()?.clone().into()
        }
    };
    if options.keeps_order {
        return Ok(elements);
    }
    elements.sort_unstable();
    if options.is_alphabetic {
        return Ok(elements);
    }
    let numbered = elements.into_iter().map(|element| Some((floats::sort_score(&element)?, element)));
    let numbered: Option<Vec<_>> = numbered.collect();
    let mut numbered =
        numbered.ok_or(Reply::error("ERR One or more scores can't be converted into double"))?;
    // This sort is stable, so equal numbers stay in the order of their bytes.
    numbered.sort_by(|a, b| a.0.total_cmp(&b.0));
    Ok(numbered.into_iter().map(|(_, element)| element).collect())
}

pub(super) fn sort(slots: &mut Slots, args: &[Bytes]) -> Outcome {
    let options = Options::parse(args)?;
    let mut elements = sorted(slots.of(&args[1])?, &options)?;
    if options.is_descending {
        elements.reverse();
    }
    let chosen = elements.iter().skip(options.offset).take(options.count.unwrap_or(usize::MAX));
    let gets = if options.gets.is_empty() { &[true] } else { &options.gets[..] };
    check_repeats(gets.len(), chosen.len())?;
    let found = chosen.flat_map(|element| gets.iter().map(|is_self| is_self.then(|| element.clone())));
    let Some(destination) = options.destination else {
        return Ok(Reply::Array(found.map(|value| value.map_or(Reply::Null, Reply::Bulk)).collect()));
    };
    let list: List = found.map(Option::unwrap_or_default).collect();
    let count = count_reply(list.len());
    slots.of(destination)?.replace(list)?;
    Ok(count)
}
