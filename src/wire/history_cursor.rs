//! The cursor of `quoral history show` and of HTTP: one position for each shard that is read, as a text that needs no escapes in a URL
//! or a shell. It ends in a checksum, because a cursor that was cut off or mistyped must not name other positions.
//!
//! A reader of one key passes the changes of the other keys in its shard. So its cursor has a hash of that key, and fits no other.
//!
//! The id of a log is a version of the cluster map, so another cluster may have it too. A cursor therefore says when its log was created.
//! That time has the form of a position in [`CREATED_SHARD`].
//! A cursor without the time is taken by any cluster.

use std::collections::BTreeSet;

use super::history::check_origin;
use crate::proto::HistoryPosition;
use crate::types::error::Invalid;
use crate::types::hash;
use crate::types::limits::HISTORY_SHARDS_MAX;
use crate::types::time::WallMs;

/// It also keeps a cursor from looking like an option or a time.
const MARKER: &str = "h1_";
/// No history has this shard. Its volume and its page are the high and the low half of the time.
const CREATED_SHARD: u32 = 999;
const _: () = assert!(CREATED_SHARD >= HISTORY_SHARDS_MAX as u32);

fn checksum(text: &str) -> String {
    format!("{:08x}", u32::from_be_bytes(hash::of(text.as_bytes())))
}

fn key_hash(key: &[u8]) -> u64 {
    u64::from_be_bytes(hash::of(key))
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    pub log: u64,
    /// `None` if its reader has got the changes of all keys.
    key_hash: Option<u64>,
    /// They are of different shards. Without any, the cursor means the oldest change that is kept.
    pub positions: Vec<HistoryPosition>,
}

/// The positions must be of one log. Their order is kept. An empty `key` means all keys.
pub fn write(positions: &[HistoryPosition], key: &[u8]) -> String {
    let one = |at: &HistoryPosition| format!("_{}.{}.{}.{}", at.shard, at.volume, at.page, at.place);
    let log = positions.first().map_or(0, |at| at.log);
    let key = if key.is_empty() { String::new() } else { format!("k{:016x}", key_hash(key)) };
    // The positions that a node of an older release has told lack the time.
    let created = match positions.iter().map(|at| at.created_ms).max() {
        None | Some(0) => String::new(),
        Some(ms) => format!("_{CREATED_SHARD}.{}.{}.0", ms >> 32, ms as u32),
    };
    sealed(&format!("{MARKER}{log}{key}{}{created}", String::from_iter(positions.iter().map(one))))
}

/// The cursor of the oldest change that a log keeps. It reaches a history whose name a newer one has taken.
pub fn start_of(log: u64) -> String {
    sealed(&format!("{MARKER}{log}"))
}

fn sealed(text: &str) -> String {
    format!("{text}_{}", checksum(text))
}

pub fn read(text: &str) -> Option<Cursor> {
    let (checked, _) = text.rsplit_once('_').filter(|(checked, sum)| checksum(checked) == *sum)?;
    let mut parts = checked.strip_prefix(MARKER)?.split('_');
    let head = parts.next()?;
    let (log, key_hash) = match head.split_once('k') {
        Some((log, hex)) => (log, Some(u64::from_str_radix(hex, 16).ok()?)),
        None => (head, None),
    };
    let log = log.parse::<u64>().ok().filter(|log| *log > 0)?;
    let one = |text: &str| {
        let numbers: Vec<u32> = text.split('.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        let [shard, volume, page, place] = numbers[..] else { return None };
        Some(HistoryPosition { log, shard, volume, page, place, created_ms: 0 })
    };
    let mut positions: Vec<HistoryPosition> = parts.map(one).collect::<Option<_>>()?;
    if let Some(created) = positions.pop_if(|last| last.shard == CREATED_SHARD) {
        for position in &mut positions {
            position.created_ms = (u64::from(created.volume) << 32) | u64::from(created.page);
        }
    }
    let shards: BTreeSet<u32> = positions.iter().map(|at| at.shard).collect();
    (shards.len() == positions.len()).then_some(Cursor { log, key_hash, positions })
}

impl Cursor {
    /// The positions for a reader of `key`, which is in the `chosen` shards. It fails if that reader would skip changes.
    /// `created` is that of the log which has the cursor's id here.
    pub fn positions_for(
        &self,
        field: &str,
        created: WallMs,
        key: &[u8],
        chosen: &[u32],
    ) -> Result<Vec<HistoryPosition>, Invalid> {
        if self.key_hash.is_some_and(|hash| hash != key_hash(key)) {
            return Err(Invalid::new(field, "is the cursor of one key, and works only with that same key"));
        }
        self.positions.iter().try_for_each(|at| check_origin(field, *at, created))?;
        let positions =
            Vec::from_iter(self.positions.iter().copied().filter(|at| chosen.contains(&at.shard)));
        if positions.len() < chosen.len() {
            return Err(Invalid::new(
                field,
                "lacks a shard of this history, so another cluster has given it",
            ));
        }
        Ok(positions)
    }
}
