//! Switches a table's stream or its recovery on or off. Both are uses of the table's history (`src/ring/histories.rs`).

use std::time::Duration;

use futures_util::future::try_join_all;

use crate::api::history::Start;
use crate::dynamodb::error::BadInput;
use crate::frontend::dynamodb::call::{Call, KnownTable};
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::ring::histories::{HistoryUpdate, Log, Recovery, StreamUpdate, StreamView};
use crate::types::error::{Cause, Failure};
use crate::types::limits::TIMEOUT_DEFAULT;
use crate::types::log_position::LogPosition;
use crate::types::time::millis;
use crate::types::units::{self, TIMES};

const DAY: Duration = Duration::from_secs(86_400);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UseChange {
    /// `None` switches it off.
    Stream(Option<StreamView>),
    RecoveryOn {
        days: Option<u8>,
    },
    RecoveryOff,
}

/// For how many whole days the cluster keeps changes.
pub fn days_kept(table: &KnownTable) -> u64 {
    table.map.modes.histories.window().as_secs() / DAY.as_secs()
}

/// Files all acknowledged writes, and returns the ends of the shards. There are none if the table has no history.
async fn drain(call: &Call, table: &KnownTable) -> Result<Vec<LogPosition>, Failure> {
    let Some((id, _)) = table.map.modes.histories.open_log(table.id) else { return Ok(Vec::new()) };
    call.node.drain_history(&call.caller, id, None, TIMEOUT_DEFAULT).await
}

/// Ends a stream behind all acknowledged writes. If a disk is full, it ends with a gap, because that may be the way out.
pub async fn stream_end(call: &Call, table: &KnownTable) -> Result<StreamUpdate, ApiError> {
    let drained = drain(call, table).await;
    let has_gap = drained.is_err();
    let ends = match (drained, table.map.modes.histories.open_log(table.id)) {
        (Err(Failure { cause: Cause::DiskFull(_), .. }), Some((id, log))) => {
            let seek = |shard| call.node.seek_history(&call.caller, id, shard, Start::End, TIMEOUT_DEFAULT);
            try_join_all(log.all_shards().map(seek)).await
        }
        (drained, _) => drained,
    };
    Ok(StreamUpdate::End { ends: ends.map_err(|failure| not_drained(table, failure))?, has_gap })
}

fn not_drained(table: &KnownTable, failure: Failure) -> ApiError {
    if !table.is_enabling() {
        return failure.into();
    }
    // On a large table this lasts far longer than the retries of an SDK, and each of them would hold up the changes of other tables.
    ErrorType::ResourceInUse.with(format!(
        "Attempt to change a resource which is still in use: the history of {} is being switched on. \
         Try again when `quoral history list` shows it as open ({})",
        table.name,
        failure.problem()
    ))
}

impl UseChange {
    /// Whether a table with this log, or without one, has the change already.
    pub fn is_made(self, log: Option<&Log>) -> bool {
        let days_set = log.and_then(|log| log.recovery).map(|recovery| recovery.days);
        match self {
            UseChange::Stream(view) => log.and_then(Log::open_stream).map(|stream| stream.view) == view,
            UseChange::RecoveryOn { days } => days_set == Some(days),
            UseChange::RecoveryOff => days_set.is_none(),
        }
    }

    fn check(self, table: &KnownTable) -> Result<(), ApiError> {
        let name = &table.name;
        let restoring = |kind: ErrorType| Err(kind.with(format!("The restore of {name} is not complete")));
        match self {
            UseChange::Stream(Some(_)) if table.is_restoring() => restoring(ErrorType::ResourceInUse),
            UseChange::RecoveryOn { .. } if table.is_restoring() => {
                restoring(ErrorType::ContinuousBackupsUnavailable)
            }
            UseChange::Stream(Some(_)) if table.open_stream().is_some() => {
                Err(BadInput::new(format!("Table already has an enabled stream: TableName: {name}")).into())
            }
            UseChange::RecoveryOn { days: Some(days) } if u64::from(days) > days_kept(table) => {
                let window = units::show(millis(table.map.modes.histories.window()), &TIMES);
                Err(BadInput::parameter(format!(
                    "RecoveryPeriodInDays is {days}, but this cluster keeps changes for {window}. \
                     An operator can change that with `quoral history keep {days}d`"
                ))
                .into())
            }
            UseChange::Stream(_) | UseChange::RecoveryOn { .. } | UseChange::RecoveryOff => Ok(()),
        }
    }

    /// The update for the map of `table`, if it needs one. A stream begins and ends behind all writes that were acknowledged before.
    pub async fn prepare(self, call: &Call, table: &KnownTable) -> Result<Option<HistoryUpdate>, ApiError> {
        self.check(table)?;
        if self.is_made(table.log()) {
            return Ok(None);
        }
        let now = (call.node.guard().now)().believed;
        let mut update = HistoryUpdate { now, ..HistoryUpdate::default() };
        match self {
            UseChange::Stream(Some(view)) => {
                let begins = drain(call, table).await.map_err(|failure| not_drained(table, failure))?;
                update.stream = Some(StreamUpdate::Begin { view, begins });
            }
            UseChange::Stream(None) => update.stream = Some(stream_end(call, table).await?),
            UseChange::RecoveryOn { days } => update.recovery = Some(Some(Recovery { days })),
            UseChange::RecoveryOff => update.recovery = Some(None),
        }
        Ok(Some(update))
    }
}
