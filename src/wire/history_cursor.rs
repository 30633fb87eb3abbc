//! The cursor of `quoral history show` and of HTTP: one position for each shard that is read, as a text that needs no escapes in a URL
//! or a shell. It ends in a checksum, because a cursor that was cut off or mistyped must not name other positions.

use std::collections::BTreeSet;

use crate::proto::HistoryPosition;
use crate::types::error::Invalid;
use crate::types::hash;

/// It also keeps a cursor from looking like an option or a time.
const MARKER: &str = "h1_";

fn checksum(text: &str) -> String {
    format!("{:08x}", u32::from_be_bytes(hash::of(text.as_bytes())))
}

/// The positions must be of one log. Their order is kept.
pub fn write(positions: &[HistoryPosition]) -> String {
    let one = |at: &HistoryPosition| format!("{}.{}.{}.{}", at.shard, at.volume, at.page, at.place);
    let log = positions.first().map_or(0, |at| at.log);
    let text = format!("{MARKER}{log}_{}", Vec::from_iter(positions.iter().map(one)).join("_"));
    format!("{text}_{}", checksum(&text))
}

/// Returns at least one position. All are of one log, and of different shards.
pub fn read(text: &str) -> Option<Vec<HistoryPosition>> {
    let (checked, _) = text.rsplit_once('_').filter(|(checked, sum)| checksum(checked) == *sum)?;
    let (log, positions) = checked.strip_prefix(MARKER)?.split_once('_')?;
    let log = log.parse::<u64>().ok().filter(|log| *log > 0)?;
    let one = |text: &str| {
        let numbers: Vec<u32> = text.split('.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        let [shard, volume, page, place] = numbers[..] else { return None };
        Some(HistoryPosition { log, shard, volume, page, place })
    };
    let positions: Vec<HistoryPosition> = positions.split('_').map(one).collect::<Option<_>>()?;
    let shards: BTreeSet<u32> = positions.iter().map(|at| at.shard).collect();
    (shards.len() == positions.len()).then_some(positions)
}

/// Takes the positions of the `chosen` shards from a cursor. It fails if one is missing, because its changes would be skipped.
pub fn of_shards(
    field: &str,
    mut cursor: Vec<HistoryPosition>,
    chosen: &[u32],
) -> Result<Vec<HistoryPosition>, Invalid> {
    cursor.retain(|at| chosen.contains(&at.shard));
    if cursor.len() < chosen.len() {
        return Err(Invalid::new(field, "is the cursor of one key; give that key again"));
    }
    Ok(cursor)
}
