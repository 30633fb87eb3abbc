//! `GET /v1/KEYSPACE:history`: the next changes of a keyspace's history.
//!
//! An answer reads one shard after another until it is full. Its cursor has the shards that were read last at its end, so a busy shard
//! can't keep the others from their turn.

use std::num::NonZeroUsize;
use std::ops::Range;

use axum::response::Response;
use bytes::Bytes;
use tokio::time::Instant;

use super::answer;
use super::call::HttpCall;
use super::json::Json;
use crate::api::history::{FoundLog, HistoryRead, Start, gap_at_end};
use crate::frontend::admission::{Reads, hold};
use crate::frontend::grpc::history::{only, seek_all};
use crate::frontend::http::problem::Problem;
use crate::proto::{HistoryChange, HistoryImage, HistoryPosition};
use crate::ring::histories::LogState;
use crate::text::date::{MOMENTS, check_past, parse_moment};
use crate::text::escape::excerpt;
use crate::types::error::{Failure, Invalid};
use crate::types::ids::LogId;
use crate::types::key::check_partition_key;
use crate::types::limits::{SCAN_PAGE_BYTES, SCAN_PAGE_ITEMS};
use crate::types::time::WallMs;
use crate::wire::history::{change, origin_name, position, read_position, read_shard, sequence_number};
use crate::wire::history_cursor::{self, Cursor};

pub const SUFFIX: &str = ":history";
pub const PARAMETERS: &[&str] = &["from", "cursor", "key", "limit", "b64", "timeout"];

/// As milliseconds these numbers would be before 1974, so their sender has meant seconds.
const SECONDS: Range<u64> = 1..100_000_000_000;

/// What the request asks for, besides its start.
struct Wanted {
    key: Option<Bytes>,
    most: usize,
    deadline: Instant,
}

/// The content of one answer.
struct Gathered {
    changes: Vec<HistoryChange>,
    bytes: usize,
    cursor: Vec<HistoryPosition>,
    is_at_end: bool,
    is_closed: bool,
}

pub async fn page(call: HttpCall) -> Result<Response, Problem> {
    let limit: Option<NonZeroUsize> = call.query.parsed("limit", "a whole number above 0")?;
    let wanted = Wanted {
        key: call.key_part("key")?,
        most: limit.map_or(usize::MAX, NonZeroUsize::get).min(SCAN_PAGE_ITEMS),
        deadline: Instant::now() + call.timeout()?,
    };
    // An empty key is refused, so a variable that is not set can't widen the read to the whole keyspace.
    if let Some(key) = &wanted.key {
        check_partition_key(key)?;
    }
    let start = start(&call)?;
    let cursor = call.query.text("cursor")?.map(read_cursor).transpose()?;
    let admitted = call.admit(Some(Reads::Scan))?;
    let log = cursor.as_ref().map(|cursor| LogId(cursor.log));
    let found = call.node.find_history(&call.caller, &call.keyspace, log).await?;
    if found.log.name != call.keyspace {
        return Err(Invalid::new("cursor", "belongs to another keyspace").into());
    }
    // Without these two fields, changes that were not kept would look like a quiet keyspace.
    let is_enabling = found.log.state == LogState::Enabling;
    let kept_since = found.map.modes.histories.kept_since(&found.log);
    let is_too_early = cursor.is_none() && matches!(start, Start::Time(time) if time < kept_since);
    let from = match cursor {
        Some(cursor) if cursor.positions.is_empty() => begin(&call, &found, &wanted, Start::Oldest).await?,
        Some(cursor) => check_cursor(&found, &wanted, &cursor)?,
        None => begin(&call, &found, &wanted, start).await?,
    };
    let Gathered { changes, bytes, cursor, is_at_end, is_closed } =
        gather(&call, &found, &wanted, from).await?;
    let cursor = history_cursor::write(&cursor, wanted.key.as_deref().unwrap_or_default());
    let held = hold(&*call.node, Some(&admitted), bytes)?;
    let answer = answer::json(&*call.node, bytes, held, move |json| {
        json.raw(r#""changes":"#).array(changes, write_change);
        json.raw(r#","cursor":"#).value(&cursor);
        json.raw(r#","at_end":"#).value(&is_at_end).raw(r#","closed":"#).value(&is_closed);
        json.raw(r#","enabling":"#).value(&is_enabling);
        if is_too_early {
            json.raw(r#","begins_ms":"#).value(&kept_since.0);
        }
    });
    Ok(answer.await?)
}

/// The parameter `from`. A cursor wins over it, so that a loop can keep its URL.
fn start(call: &HttpCall) -> Result<Start, Invalid> {
    let text = call.query.text("from")?.unwrap_or("start");
    let now = (call.node.guard().now)();
    let refused = || {
        let problem = format!("must be start, now, {MOMENTS}. In a URL, a + is written %2B");
        Invalid::new("from", format!("is \"{}\", {problem}", excerpt(text.as_bytes())))
    };
    let time = match (text, text.parse::<u64>()) {
        ("start", _) => return Ok(Start::Oldest),
        ("now", _) => return Ok(Start::End),
        (_, Ok(ms)) if !SECONDS.contains(&ms) => WallMs(ms),
        _ => parse_moment(text, now.believed).ok_or_else(refused)?,
    };
    check_past(time, now.latest).map_err(|problem| Invalid::new("from", problem))?;
    Ok(Start::Time(time))
}

fn read_cursor(text: &str) -> Result<Cursor, Invalid> {
    history_cursor::read(text).ok_or_else(|| Invalid::new("cursor", "must be that of an earlier answer"))
}

fn check_cursor(found: &FoundLog, wanted: &Wanted, cursor: &Cursor) -> Result<Vec<HistoryPosition>, Invalid> {
    let key = wanted.key.as_deref();
    let shards = Vec::from_iter(found.shards(key).iter().map(|shard| u32::from(shard.0)));
    cursor.positions_for("cursor", found.log.created, key.unwrap_or_default(), &shards)
}

/// It drains first, so that a client finds the write that it has just made.
async fn begin(
    call: &HttpCall,
    found: &FoundLog,
    wanted: &Wanted,
    start: Start,
) -> Result<Vec<HistoryPosition>, Failure> {
    let left = || wanted.deadline.saturating_duration_since(Instant::now());
    let shards = found.shards(wanted.key.as_deref());
    let mut all = call.node.drain_history(&call.caller, found.id, only(&shards), left()).await?;
    if start != Start::End {
        all = seek_all(&*call.node, &call.caller, found.id, &shards, start, left()).await?;
    }
    Ok(shards.into_iter().zip(all).map(|(shard, at)| position(found, shard, at)).collect())
}

async fn gather(
    call: &HttpCall,
    found: &FoundLog,
    wanted: &Wanted,
    from: Vec<HistoryPosition>,
) -> Result<Gathered, Failure> {
    let left = || wanted.deadline.saturating_duration_since(Instant::now());
    // A further shard needs this much time, or its read could fail an answer that has changes already.
    let needed = left() / 2;
    let mut all = Gathered { changes: Vec::new(), bytes: 0, cursor: from, is_at_end: true, is_closed: true };
    let mut has_gap = false;
    for turn in 0..all.cursor.len() {
        let is_full = all.changes.len() >= wanted.most || all.bytes >= SCAN_PAGE_BYTES;
        if turn > 0 && (is_full || left() < needed) {
            return Ok(Gathered { is_at_end: false, is_closed: false, ..all });
        }
        let from = all.cursor[0];
        let shard = read_shard("cursor", from)?;
        let read = HistoryRead {
            log: found.id,
            shard,
            from: read_position(from),
            until: None,
            partition_key: wanted.key.clone(),
            most: wanted.most - all.changes.len(),
            timeout: left(),
        };
        let page = call.node.read_history(&call.caller, read.validate()?).await?;
        all.cursor[0] = position(found, shard, page.next);
        all.cursor.rotate_left(1);
        all.bytes += page.bytes();
        all.is_at_end &= page.is_at_end;
        all.is_closed &= page.is_closed;
        has_gap |= page.has_gap;
        for (at, key, one) in page.changes {
            all.changes.push(change(position(found, shard, at), &key, one));
        }
    }
    if !has_gap {
        return Ok(all);
    }
    // The reader gets the changes of all shards before the error.
    if all.is_closed && all.changes.is_empty() {
        return Err(gap_at_end());
    }
    Ok(Gathered { is_at_end: false, is_closed: false, ..all })
}

/// The fields are those of `quoral history show -o json`, but an empty sort key is left out, as in all rows.
fn write_change(json: &mut Json, change: HistoryChange) {
    let origin = origin_name(change.origin());
    let (old, new) = (change.old.unwrap_or_default(), change.new.unwrap_or_default());
    json.raw("{").field("key", change.key);
    if !change.sort.is_empty() {
        json.raw(",").field("sort", change.sort);
    }
    json.raw(r#","sequence_number":"#).value(&sequence_number(change.position.unwrap_or_default()));
    json.raw(r#","time_ms":"#).value(&change.time_ms).raw(r#","origin":"#).value(&origin);
    json.raw(r#","stamp":"#).value(&new.stamp.to_string());
    write_image(json.raw(r#","old":"#), old);
    write_image(json.raw(r#","new":"#), new);
    json.raw("}");
}

fn write_image(json: &mut Json, image: HistoryImage) {
    let Some(sibling) = image.value else {
        json.raw("null");
        return;
    };
    json.raw("{").field("value", sibling.value);
    json.raw(r#","stamp":"#).value(&sibling.stamp.to_string());
    if !sibling.r#type.is_empty() {
        json.raw(r#","type":"#).value(&sibling.r#type);
    }
    if sibling.expires_at_ms > 0 {
        json.raw(r#","expires_at_ms":"#).value(&sibling.expires_at_ms);
    }
    json.raw("}");
}
