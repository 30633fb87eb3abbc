//! Histories, their positions and their changes as messages. A node writes them, and the command line reads changes back for backups.

use crate::api::expires_for_wire;
use crate::api::history::{FoundLog, HistoriesView, LogView};
use crate::proto;
use crate::ring::histories::{ClockStep, Fate, Histories, Log, LogState};
use crate::ring::layout::ClusterMap;
use crate::types::error::Invalid;
use crate::types::ids::LogId;
use crate::types::key::Key;
use crate::types::log_position::{LogPosition, PageId, Shard, VolumeNumber};
use crate::types::policy::Keyspace;
use crate::types::time::{WallMs, millis};
use crate::types::value_kind::ValueKind;
use crate::version::cas::outbox::{Change, Date, Image, Origin};
use crate::version::hlc::Stamp;
use crate::version::payload::Payload;

pub fn position(found: &FoundLog, shard: Shard, at: LogPosition) -> proto::HistoryPosition {
    let LogPosition { page: PageId { volume, number }, place } = at;
    proto::HistoryPosition {
        log: found.id.0,
        shard: shard.0.into(),
        volume: volume.0,
        page: number,
        place,
        created_ms: found.log.created.0,
    }
}

/// Refuses a position of another log with the same id. `created` is that of the log that has the id here.
pub fn check_origin(field: &str, told: proto::HistoryPosition, created: WallMs) -> Result<(), Invalid> {
    if told.created_ms == 0 || told.created_ms == created.0 {
        return Ok(());
    }
    let began = WallMs(told.created_ms).utc();
    Err(Invalid::new(field, format!("is of a history that began at {began} in another cluster")))
}

/// The part of a position by which those of one shard are ordered.
pub fn read_position(told: proto::HistoryPosition) -> LogPosition {
    LogPosition { page: PageId { volume: VolumeNumber(told.volume), number: told.page }, place: told.place }
}

/// The error names `field`. Whether the log has this shard is not checked.
pub fn read_shard(field: &str, told: proto::HistoryPosition) -> Result<Shard, Invalid> {
    let too_large = |_| Invalid::new(field, format!("names the shard {}, which no history has", told.shard));
    u16::try_from(told.shard).map(Shard).map_err(too_large)
}

fn image(Image { stamp, payload, kind, expires_at }: Image) -> proto::HistoryImage {
    let value = match payload {
        Payload::Value(value) => Some(proto::Sibling {
            value,
            stamp: stamp.0,
            expires_at_ms: expires_for_wire(expires_at),
            r#type: kind.collection().unwrap_or_default().into(),
        }),
        Payload::Tombstone => None,
    };
    proto::HistoryImage { stamp: stamp.0, value }
}

/// Fails for a kind of value that only a newer release knows.
pub fn read_image(told: proto::HistoryImage) -> Result<Image, Invalid> {
    let stamp = Stamp(told.stamp);
    let Some(proto::Sibling { value, expires_at_ms, r#type, .. }) = told.value else {
        return Ok(Image { stamp, ..Image::ABSENT });
    };
    let kind = if r#type.is_empty() { ValueKind::Bytes } else { ValueKind::named(&r#type)? };
    let expires_at = (expires_at_ms > 0).then_some(WallMs(expires_at_ms));
    Ok(Image { stamp, payload: Payload::Value(value), kind, expires_at })
}

pub fn change(position: proto::HistoryPosition, key: &Key, change: Change) -> proto::HistoryChange {
    let origin = match change.origin {
        Origin::Client => proto::HistoryOrigin::Client,
        Origin::Expiry => proto::HistoryOrigin::Expiry,
        Origin::Transaction => proto::HistoryOrigin::Transaction,
    };
    proto::HistoryChange {
        position: Some(position),
        key: key.partition_key().clone(),
        sort: key.sort_key().clone(),
        time_ms: change.date.wall().0,
        time_in_doubt: change.date.is_in_doubt(),
        origin: origin.into(),
        old: Some(image(change.old)),
        new: Some(image(change.new)),
    }
}

pub fn read_change(told: proto::HistoryChange) -> Result<(Key, Change), Invalid> {
    let origin = match told.origin() {
        proto::HistoryOrigin::Client => Origin::Client,
        proto::HistoryOrigin::Expiry => Origin::Expiry,
        proto::HistoryOrigin::Transaction => Origin::Transaction,
    };
    let change = Change {
        date: Date::new(WallMs(told.time_ms), told.time_in_doubt),
        origin,
        old: read_image(told.old.unwrap_or_default())?,
        new: read_image(told.new.unwrap_or_default())?,
    };
    Ok((Key::new(told.key, told.sort)?, change))
}

/// The name of an origin in JSON.
pub fn origin_name(origin: proto::HistoryOrigin) -> &'static str {
    match origin {
        proto::HistoryOrigin::Client => "client",
        proto::HistoryOrigin::Expiry => "expiry",
        proto::HistoryOrigin::Transaction => "transaction",
    }
}

/// The number that DynamoDB Streams gives the change at this position.
pub fn sequence_number(told: proto::HistoryPosition) -> String {
    read_position(told).sequence_number(Shard(u16::try_from(told.shard).unwrap_or(u16::MAX)))
}

pub fn clock_step(ClockStep { stamp, from, to }: ClockStep) -> proto::ClockStep {
    proto::ClockStep { stamp: stamp.0, from_ms: from.0, to_ms: to.0 }
}

pub fn read_clock_step(told: proto::ClockStep) -> ClockStep {
    ClockStep { stamp: Stamp(told.stamp), from: WallMs(told.from_ms), to: WallMs(told.to_ms) }
}

/// What the cluster map says about a log. That is all but its lag, and the nodes that it waits for.
pub fn info(histories: &Histories, id: LogId, log: &Log) -> proto::HistoryInfo {
    let state = match log.state {
        LogState::Enabling => "enabling",
        LogState::Open { .. } if !log.has_ended() => "open",
        LogState::Open { .. } | LogState::Closed { .. } => "closed",
    };
    let discard = match log.fate {
        Some(Fate::Erasing) => "erasing",
        Some(Fate::Erased) => "erased",
        Some(Fate::Dropped(_)) | None => "",
    };
    let uses = [
        (log.is_wanted, "history"),
        (log.open_stream().is_some(), "stream"),
        (log.recovery.is_some(), "recovery"),
    ];
    proto::HistoryInfo {
        log: id.0,
        keyspace: log.name.clone(),
        keyspace_id: log.keyspace.0,
        shards: log.shards.into(),
        state: state.into(),
        uses: uses.into_iter().filter(|(is_used, _)| *is_used).map(|(_, name)| name.to_owned()).collect(),
        created_ms: log.created.0,
        earliest_stamp: histories.earliest(log).map(|stamp| stamp.0),
        earliest_ms: histories.earliest_time(log).map(|time| time.0),
        dropped_ms: log.dropped().map(|dropped| dropped.at.0),
        discard: discard.into(),
        ..Default::default()
    }
}

/// The state of all histories. The page, `quoral status` and `quoral history list` all show this one message, so they agree.
pub fn histories_status(map: &ClusterMap, view: HistoriesView) -> proto::HistoriesStatus {
    let one = |LogView { id, log, lag, waits_for, .. }| proto::HistoryInfo {
        lag_ms: millis(lag),
        waits_for: waits_for.into_iter().map(|node| map.name_of(node)).collect(),
        ..info(&map.modes.histories, id, &log)
    };
    let targets = map.modes.restores.values().flat_map(|restore| restore.parts.keys());
    let targets = targets.filter_map(|id| map.keyspace_by_id(*id));
    let failed = |target: &Keyspace| {
        Some(proto::FailedRestore {
            keyspace: target.name.clone(),
            problem: map.failed_restore_of(target.id)?,
        })
    };
    proto::HistoriesStatus {
        window_ms: millis(view.window),
        bytes: view.bytes,
        histories: view.logs.into_iter().map(one).collect(),
        failed_restores: targets.clone().filter_map(failed).collect(),
        restoring: targets.map(|target| target.name.clone()).collect(),
    }
}
