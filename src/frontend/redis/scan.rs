//! The commands that go through a whole database: `SCAN`, `KEYS`, `DBSIZE`, `FLUSHDB` and `FLUSHALL`.
//!
//! A cursor is a *position* in the order of storage: the partition in 16 bits, then the slot in 16 (`src/storage/schema.rs`). So any
//! node can continue it, and JavaScript does not round it. A reply has all keys of a position or none, so no key comes twice.
//!
//! In a database of over 100 000 keys, a node runs four `KEYS` or `DBSIZE` at a time, and refuses further ones.

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::catalog::text;
use super::scope::{Scope, patiently};
use super::several::each_key;
use crate::api::ScanRequest;
use crate::api::requests::POSITION_CURSOR;
use crate::redis::args::parse_integer;
use crate::redis::glob::matches_within;
use crate::redis::reply::Reply;
use crate::redis::table;
use crate::storage::schema::slot;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::key::Position;
use crate::types::limits::GLOB_STEPS_MAX;
use crate::types::limits::RETRY_DELAY;
use crate::types::value_kind::ValueKind;

/// `KEYS` fails if more keys match, because it keeps them all in memory until it answers.
const MATCHING_KEYS: usize = 100_000;
/// The range of `COUNT`, which is only a hint in Redis too. A replica reads about a hundred records for a page in any case.
const PAGE_KEYS: [usize; 2] = [100, 1_000];

struct Page {
    keys: Vec<(Bytes, ValueKind)>,
    /// 0 after the last page.
    next: u32,
}

/// Returns the keys that match. They share one budget of steps, because this runs on a thread that serves other requests.
fn matching(keys: impl Iterator<Item = Bytes>, pattern: &[u8]) -> Result<Vec<Reply>, Invalid> {
    let mut budget = GLOB_STEPS_MAX;
    let found: Option<Vec<_>> =
        keys.map(|key| Some(matches_within(pattern, &key, &mut budget)?.then(|| text(key)))).collect();
    let found = found.ok_or_else(|| {
        Invalid::new("pattern", format!("needs over {GLOB_STEPS_MAX} steps for one page of keys"))
    })?;
    Ok(found.into_iter().flatten().collect())
}

/// Reads about `count` keys, from a position on.
async fn page(scope: &Scope, from: u32, count: usize) -> Result<Page, Failure> {
    let node = &scope.server.node;
    let partitions = node.guard().map().partitions;
    let position = |key: &[u8]| {
        u32::from(partitions.of(Position::of(scope.keyspace(), key)).0) << 16 | u32::from(slot(key))
    };
    let mut cursor = Bytes::from([&[POSITION_CURSOR], &from.to_be_bytes()[..]].concat());
    let mut keys: Vec<(Bytes, ValueKind)> = Vec::new();
    loop {
        let page = patiently(|timeout| {
            let request = ScanRequest {
                keyspace: scope.keyspace().to_owned(),
                partition_key: None,
                prefix: Bytes::new(),
                start: None,
                end: None,
                limit: Some(count as u64),
                reverse: false,
                skip_damaged: false,
                cursor: cursor.clone(),
                segment: None,
                r: None,
                sloppy: None,
                timeout,
            };
            Ok(node.scan_page(&scope.caller, request.validate()?))
        })
        .await?;
        scope.check_policy()?;
        for entry in page.entries.iter().filter(|entry| entry.key.sort_key().is_empty()) {
            keys.extend(
                entry
                    .siblings
                    .first()
                    .map(|live| (Bytes::copy_from_slice(entry.key.partition_key()), live.kind)),
            );
        }
        let Some(after) = page.cursor else { return Ok(Page { keys, next: 0 }) };
        // The last position may have more keys, so the next page begins with it.
        if let Some(next) = keys.last().map(|(key, _)| position(key)).filter(|last| *last > from) {
            keys.truncate(keys.partition_point(|(key, _)| position(key) < next));
            return Ok(Page { keys, next });
        }
        cursor = after;
    }
}

/// Reads the first key. In an empty database, that asks the replicas of all partitions.
pub async fn probe(scope: &Scope) -> Result<(), Failure> {
    page(scope, 0, 1).await.map(drop)
}

/// The reply to `SCAN`.
pub async fn scan(scope: &Scope, args: &[Bytes]) -> Result<Reply, Failure> {
    let Some(cursor) = str::from_utf8(&args[1]).ok().and_then(|text| text.parse().ok()) else {
        return Ok(Reply::error("ERR invalid cursor"));
    };
    let (mut pattern, mut kind, mut count) = (None, None, 0);
    for option in args[2..].chunks(2) {
        match (&option[0].to_ascii_lowercase()[..], option.get(1)) {
            (b"match", Some(given)) => pattern = Some(given),
            (b"type", Some(given)) => kind = Some(given),
            (b"count", Some(given)) => match parse_integer(given) {
                Some(..=0) => return Ok(Reply::error("ERR syntax error")),
                Some(number) => count = usize::try_from(number).unwrap_or(usize::MAX),
                None => return Ok(Reply::error("ERR value is not an integer or out of range")),
            },
            _ => return Ok(Reply::error("ERR syntax error")),
        }
    }
    let Page { keys, next } = page(scope, cursor, count.clamp(PAGE_KEYS[0], PAGE_KEYS[1])).await?;
    let keys = keys
        .into_iter()
        .filter(|(_, found)| kind.is_none_or(|kind| kind.eq_ignore_ascii_case(found.name().as_bytes())));
    let keys = matching(keys.map(|(key, _)| key), pattern.map_or(b"*", |pattern| pattern))?;
    Ok(Reply::Array(vec![text(next.to_string()), Reply::Array(keys)]))
}

/// A command goes on after its client has given up. Without this limit, a monitor that polls a large database would pile up reads of all keys.
static LONG_READS: Semaphore = Semaphore::const_new(4);

/// Answers `KEYS` if there is a pattern, and otherwise `DBSIZE`.
pub async fn keys(scope: &Scope, pattern: Option<&Bytes>) -> Result<Reply, Failure> {
    let (mut from, mut count, mut found) = (0, 0, Vec::new());
    let mut turn = None;
    loop {
        if count > MATCHING_KEYS && turn.is_none() {
            turn =
                Some(LONG_READS.try_acquire().map_err(|_| Failure::early(Cause::Overloaded(RETRY_DELAY)))?);
        }
        let Page { keys, next } = page(scope, from, PAGE_KEYS[1]).await?;
        count += keys.len();
        if let Some(pattern) = pattern {
            found.extend(matching(keys.into_iter().map(|(key, _)| key), pattern)?);
        }
        if found.len() > MATCHING_KEYS {
            let problem = format!("matches over {MATCHING_KEYS} keys, which is the limit of KEYS: use SCAN");
            return Err(Invalid::new("pattern", problem).into());
        }
        if next == 0 {
            return Ok(if pattern.is_some() { Reply::Array(found) } else { Reply::Integer(count as i64) });
        }
        from = next;
    }
}

/// The reply to `FLUSHDB` or `FLUSHALL`, which delete key by key in the databases of `scopes`.
pub async fn flush(scopes: &[Scope], args: &[Bytes]) -> Result<Reply, Failure> {
    let is_mode = |word: &Bytes| word.eq_ignore_ascii_case(b"sync") || word.eq_ignore_ascii_case(b"async");
    if args.len() > 2 || !args[1..].iter().all(is_mode) {
        return Ok(Reply::error("ERR syntax error"));
    }
    scopes.iter().try_for_each(|scope| scope.server.node.guard().flush(&scope.caller, scope.keyspace()))?;
    let delete = table::find(b"del").expect("is in the table");
    let mut has_deleted = false;
    let deletes = async {
        for scope in scopes {
            let mut from = Some(0);
            while let Some(position) = from {
                let Page { keys, next } = page(scope, position, PAGE_KEYS[1]).await?;
                let args: Vec<_> =
                    ["del".into()].into_iter().chain(keys.into_iter().map(|(key, _)| key)).collect();
                each_key(scope, delete, &args).await?;
                has_deleted |= args.len() > 1;
                from = (next > 0).then_some(next);
            }
        }
        Ok(Reply::OK)
    };
    deletes.await.map_err(|failure: Failure| if has_deleted { failure.in_doubt() } else { failure })
}
