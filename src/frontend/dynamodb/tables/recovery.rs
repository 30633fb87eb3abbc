//! Point-in-time recovery, which is always off. Tools describe it and switch it off with each table.

use serde_json::json;

use crate::dynamodb::error::BadInput;
use crate::frontend::dynamodb::answer::Answer;
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::frontend::dynamodb::fields::Fields;

const PERIOD_DAYS: i64 = 35;

/// Reads `UpdateContinuousBackups`, and returns the name of the table.
pub fn read_update(fields: &mut Fields<'_>) -> Result<String, BadInput> {
    let name = fields.table_name()?;
    let enables = fields.required("PointInTimeRecoverySpecification")?.object(|fields| {
        fields.optional("RecoveryPeriodInDays", |field| field.integer(1..=PERIOD_DAYS))?;
        fields.required("PointInTimeRecoveryEnabled")?.flag()
    })?;
    if enables {
        return Err(BadInput::new("Quoral does not support PointInTimeRecoveryEnabled: use `quoral backup`"));
    }
    Ok(name)
}

/// `UpdateContinuousBackups`.
pub async fn switch_off(name: String, call: Call) -> Result<Answer, ApiError> {
    call.admin()?;
    describe(name, call).await
}

/// `DescribeContinuousBackups`.
pub async fn describe(name: String, call: Call) -> Result<Answer, ApiError> {
    call.newest_table(&name).await.map_err(|error| match error.kind {
        ErrorType::ResourceNotFound => ErrorType::TableNotFound.with(format!("Table not found: {name}")),
        _ => error,
    })?;
    let description = json!({
        "ContinuousBackupsStatus": "DISABLED",
        "PointInTimeRecoveryDescription": { "PointInTimeRecoveryStatus": "DISABLED" },
    });
    Ok(Answer::of("ContinuousBackupsDescription", description))
}
