//! `ListStreams`. It shows the streams of the tables on which the caller has a right, also those that have ended.

use serde_json::{Value, json};

use super::names::StreamName;
use crate::dynamodb::error::BadInput;
use crate::frontend::dynamodb::answer::Answer;
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::ApiError;
use crate::frontend::dynamodb::fields::{Field, Fields};
use crate::security::login::Need;

const PAGE_STREAMS: i64 = 100;

pub struct ListStreams {
    table: Option<String>,
    after: Option<StreamName>,
    limit: usize,
}

fn listed(call: &Call, name: &StreamName) -> Value {
    json!({ "StreamArn": name.arn(call), "TableName": name.table, "StreamLabel": name.label })
}

impl ListStreams {
    pub fn read(fields: &mut Fields<'_>) -> Result<ListStreams, BadInput> {
        let limit = fields.optional("Limit", |field| field.integer(1..=PAGE_STREAMS))?;
        Ok(ListStreams {
            table: fields.optional("TableName", Field::name)?,
            after: fields.optional("ExclusiveStartStreamArn", StreamName::read)?,
            limit: limit.unwrap_or(PAGE_STREAMS) as usize,
        })
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let map = call.newest_map().await?;
        let who = call.node.guard().login(&map, &call.caller)?;
        let mut names = Vec::new();
        for log in map.modes.histories.logs.values() {
            if self.table.as_ref().is_none_or(|table| *table == log.name) && who.may(Need::Know(log.keyspace))
            {
                names.extend(log.streams.iter().map(|stream| StreamName::of(&log.name, stream)));
            }
        }
        if let Some(table) = &self.table
            && names.is_empty()
        {
            // A table that is missing is an error, unless it has left a stream.
            call.newest_table(table).await?;
        }
        names.retain(|name| Some(name) > self.after.as_ref());
        names.sort_unstable();
        let mut answer = Answer::default();
        if names.len() > self.limit {
            names.truncate(self.limit);
            answer.add("LastEvaluatedStreamArn", names[self.limit - 1].arn(&call));
        }
        answer.add("Streams", Value::from_iter(names.iter().map(|name| listed(&call, name))));
        Ok(answer)
    }
}
