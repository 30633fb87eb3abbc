//! Divides the keys of a flush or a merge into disjoint *ranges*, one for each thread.
//!
//! Any borders give the right data, so estimates are enough. Each range costs one more file, so small work is not divided.

use super::run::Run;
use super::table::Table;
use crate::storage::StorageError;
use crate::storage::engine::Entry;
use crate::storage::span::Span;

/// Divides sorted entries into up to `most` ranges of about equal size, and of about `least_bytes` bytes or more.
pub(super) fn of_entries(
    entries: &[Entry],
    most: usize,
    least_bytes: u64,
    bytes_of: impl Fn(&Entry) -> u64,
) -> Vec<&[Entry]> {
    if most == 1 {
        return vec![entries];
    }
    let all_bytes: u64 = entries.iter().map(&bytes_of).sum();
    let count = (all_bytes / least_bytes).clamp(1, most as u64);
    let mut ranges = Vec::new();
    let mut start = 0;
    let mut bytes = 0;
    for (at, entry) in entries.iter().enumerate() {
        let number = ranges.len() as u64 + 1;
        if number < count && bytes >= all_bytes / count * number {
            ranges.push(&entries[start..at]);
            start = at;
        }
        bytes += bytes_of(entry);
    }
    ranges.push(&entries[start..]);
    ranges
}

/// Halves the largest of the sorted `ranges` until there are `most`, or until a half would have less than `least_bytes` raw bytes
/// of the runs. The ranges keep their keys and their order, also after an error.
pub(super) fn divide(
    ranges: &mut Vec<Span>,
    runs: &[&Run],
    most: usize,
    least_bytes: u64,
) -> Result<(), StorageError> {
    while ranges.len() < most {
        let mut largest = None;
        let mut largest_bytes = 2 * least_bytes;
        for (at, range) in ranges.iter().enumerate() {
            let bytes = runs.iter().map(|run| bytes_in_run(run, range)).sum::<Result<u64, _>>()?;
            if bytes >= largest_bytes {
                largest = Some(at);
                largest_bytes = bytes;
            }
        }
        let Some(at) = largest else { break };
        let range = &mut ranges[at];
        let Some(middle) = middle(runs, range)?.filter(|key| range.from < *key && *key < range.to) else {
            break;
        };
        let to = std::mem::replace(&mut range.to, middle.clone());
        ranges.insert(at + 1, Span { from: middle, to });
    }
    Ok(())
}

/// The key that about halves the run with the most bytes in `range`.
fn middle(runs: &[&Run], range: &Span) -> Result<Option<Vec<u8>>, StorageError> {
    let sized = runs.iter().map(|run| Ok((bytes_in_run(run, range)?, run)));
    let sized = sized.collect::<Result<Vec<_>, StorageError>>()?;
    let Some((run_bytes, run)) = sized.into_iter().max_by_key(|(bytes, _)| *bytes) else { return Ok(None) };
    let mut left = run_bytes / 2;
    for table in run.overlapping(range.bounds()) {
        let bytes = bytes_in_table(table, range)?;
        if left < bytes {
            // A merge can skip a cold table only if no border cuts it. That is worth halves that are less even.
            let is_small = 4 * bytes <= run_bytes;
            return if is_small { Ok(Some(table.span.from.clone())) } else { table.key_after(range, left) };
        }
        left -= bytes;
    }
    Ok(None)
}

fn bytes_in_run(run: &Run, range: &Span) -> Result<u64, StorageError> {
    run.overlapping(range.bounds()).iter().map(|table| bytes_in_table(table, range)).sum()
}

/// A run can have thousands of tables, so only those at the ends of the range are opened.
fn bytes_in_table(table: &Table, range: &Span) -> Result<u64, StorageError> {
    let is_within = range.from <= table.span.from && table.span.to <= range.to;
    if is_within { Ok(table.size().raw_bytes) } else { table.raw_bytes_in(range) }
}
