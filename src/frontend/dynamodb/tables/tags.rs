//! The tags of a table, which are only remembered.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::change;
use crate::dynamodb::error::{BadInput, echo};
use crate::dynamodb::limits::{TAG_KEY_CHARS, TAGS};
use crate::dynamodb::table::Table;
use crate::frontend::dynamodb::answer::Answer;
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::frontend::dynamodb::fields::{Field, Fields, name_in_arn, table_name};

/// `TagResource` or `UntagResource`.
pub struct TagChange {
    table: String,
    added: BTreeMap<String, String>,
    removed: Vec<String>,
}

pub fn read(field: Field<'_>) -> Result<BTreeMap<String, String>, BadInput> {
    let tag = |fields: &mut Fields<'_>| {
        Ok((fields.required("Key")?.short_text(TAG_KEY_CHARS)?, fields.required("Value")?.text()?))
    };
    let is_strict = field.is_strict;
    let mut tags = BTreeMap::new();
    for (key, value) in field.list(0..=TAGS, |field| field.object(tag))? {
        if is_strict && tags.contains_key(&key) {
            let problem =
                format!("Duplicate Tag Keys provided as input: Duplicate Tag Key found {}", echo(&key));
            return Err(BadInput::parameter(problem));
        }
        tags.insert(key, value);
    }
    Ok(tags)
}

/// The name of the table in `ResourceArn`.
fn resource(fields: &mut Fields<'_>) -> Result<String, BadInput> {
    let arn = fields.required("ResourceArn")?.text()?;
    let invalid =
        || BadInput::new(format!("Invalid TableArn: Invalid ResourceArn provided as input {}", echo(&arn)));
    table_name(name_in_arn(&arn).ok_or_else(invalid)?)
}

/// The table of `ListTagsOfResource`. All its tags fit on one page.
pub fn listed(fields: &mut Fields<'_>) -> Result<String, BadInput> {
    if fields.has("NextToken") {
        return Err(BadInput::new("Invalid NextToken: no answer has had one"));
    }
    resource(fields)
}

impl TagChange {
    pub fn tag(fields: &mut Fields<'_>) -> Result<TagChange, BadInput> {
        Ok(TagChange {
            table: resource(fields)?,
            added: read(fields.required("Tags")?)?,
            removed: Vec::new(),
        })
    }

    pub fn untag(fields: &mut Fields<'_>) -> Result<TagChange, BadInput> {
        let table = resource(fields)?;
        let removed =
            fields.required("TagKeys")?.list(0..=TAGS, |key| key.short_text_if_strict(TAG_KEY_CHARS))?;
        Ok(TagChange { table, added: BTreeMap::new(), removed })
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let edit = |table: &mut Table| {
            table.tags.retain(|key, _| !self.removed.contains(key));
            table.tags.extend(self.added.clone());
            Ok(())
        };
        change::update(&call, &self.table, None, edit).await?;
        Ok(Answer::default())
    }
}

/// `ListTagsOfResource`. For an ARN that it does not know, Amazon denies access.
pub async fn list(name: String, call: Call) -> Result<Answer, ApiError> {
    let table = call.newest_table(&name).await.map_err(|error| match error.kind {
        ErrorType::ResourceNotFound => ErrorType::AccessDenied.with(format!("There is no table {name}")),
        _ => error,
    })?;
    let tags = table.schema.tags.iter().map(|(key, value)| json!({ "Key": key, "Value": value }));
    Ok(Answer::of("Tags", Value::from_iter(tags)))
}
