//! Switches point-in-time recovery on and off, and describes it. The window that it reports is the one that a restore accepts.

use serde_json::json;

use super::change;
use super::uses::{UseChange, days_kept};
use crate::dynamodb::error::BadInput;
use crate::frontend::dynamodb::answer::{Answer, seconds};
use crate::frontend::dynamodb::call::{Call, KnownTable};
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::frontend::dynamodb::fields::Fields;

const PERIOD_DAYS: i64 = 35;

/// `UpdateContinuousBackups`.
pub struct RecoveryChange {
    table: String,
    change: UseChange,
}

/// These operations have an error of their own for a missing table.
pub fn naming_table(name: &str, error: ApiError) -> ApiError {
    match error.kind {
        ErrorType::ResourceNotFound => ErrorType::TableNotFound.with(format!("Table not found: {name}")),
        _ => error,
    }
}

impl RecoveryChange {
    pub fn read(fields: &mut Fields<'_>) -> Result<RecoveryChange, BadInput> {
        let table = fields.table_name()?;
        let change = fields.required("PointInTimeRecoverySpecification")?.object(|fields| {
            let days = fields.optional("RecoveryPeriodInDays", |field| field.integer(1..=PERIOD_DAYS))?;
            let days = days.map(|days| days as u8);
            let enables = fields.required("PointInTimeRecoveryEnabled")?.flag()?;
            Ok(if enables { UseChange::RecoveryOn { days } } else { UseChange::RecoveryOff })
        })?;
        Ok(RecoveryChange { table, change })
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let changed = change::update(&call, &self.table, Some(self.change), |_| Ok(())).await;
        Ok(description(&call, &changed.map_err(|error| naming_table(&self.table, error))?))
    }
}

/// `DescribeContinuousBackups`.
pub async fn describe(name: String, call: Call) -> Result<Answer, ApiError> {
    let table = call.newest_table(&name).await.map_err(|error| naming_table(&name, error))?;
    Ok(description(&call, &table))
}

/// The API has no status for a history that is still being switched on. It is `ENABLED` then, but has no times yet.
fn description(call: &Call, table: &KnownTable) -> Answer {
    let mut recovery = json!({ "PointInTimeRecoveryStatus": "DISABLED" });
    if let Some(log) = table.log()
        && let Some(setting) = log.recovery
    {
        recovery["PointInTimeRecoveryStatus"] = "ENABLED".into();
        let days = days_kept(table).min(setting.days.map_or(u64::MAX, u64::from));
        if days > 0 {
            recovery["RecoveryPeriodInDays"] = days.into();
        }
        if let Some(earliest) = table.map.modes.histories.earliest_time(log) {
            let now = (call.node.guard().now)().believed;
            recovery["EarliestRestorableDateTime"] = seconds(earliest).into();
            recovery["LatestRestorableDateTime"] = seconds(now.max(earliest)).into();
        }
    }
    let description =
        json!({ "ContinuousBackupsStatus": "ENABLED", "PointInTimeRecoveryDescription": recovery });
    Answer::of("ContinuousBackupsDescription", description)
}
