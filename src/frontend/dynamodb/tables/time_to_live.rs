//! The TTL setting of a table. `src/node/maintenance/expiry.rs` deletes the items.

use serde_json::json;

use super::{change, description};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::KEY_NAME_BYTES;
use crate::dynamodb::table::Table;
use crate::frontend::dynamodb::answer::Answer;
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::ApiError;
use crate::frontend::dynamodb::fields::Fields;

/// `UpdateTimeToLive`.
pub struct TtlChange {
    table: String,
    attribute: String,
    enables: bool,
}

impl TtlChange {
    pub fn read(fields: &mut Fields<'_>) -> Result<TtlChange, BadInput> {
        let table = fields.table_name()?;
        fields.required("TimeToLiveSpecification")?.object(|fields| {
            let attribute = fields.required("AttributeName")?.short_text(KEY_NAME_BYTES)?;
            Ok(TtlChange { table, attribute, enables: fields.required("Enabled")?.flag()? })
        })
    }

    fn apply(&self, table: &mut Table) -> Result<(), ApiError> {
        let refuse = |problem: &str| Err(BadInput::new(format!("TimeToLive is {problem}")).into());
        table.ttl_attribute = match (&table.ttl_attribute, self.enables) {
            (Some(active), _) if *active != self.attribute => {
                return refuse(&format!(
                    "active on a different AttributeName: current AttributeName is {active}"
                ));
            }
            (Some(_), true) => return refuse("already enabled"),
            (None, false) => return refuse("already disabled"),
            (Some(_), false) => None,
            (None, true) => Some(self.attribute.clone()),
        };
        Ok(())
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        change::update(&call, &self.table, None, |table| self.apply(table)).await?;
        Ok(Answer::of(
            "TimeToLiveSpecification",
            json!({ "AttributeName": self.attribute, "Enabled": self.enables }),
        ))
    }
}

/// `DescribeTimeToLive`.
pub async fn describe(name: String, call: Call) -> Result<Answer, ApiError> {
    let description = match &description::find(&call, &name).await?.schema.ttl_attribute {
        Some(attribute) => json!({ "TimeToLiveStatus": "ENABLED", "AttributeName": attribute }),
        None => json!({ "TimeToLiveStatus": "DISABLED" }),
    };
    Ok(Answer::of("TimeToLiveDescription", description))
}
