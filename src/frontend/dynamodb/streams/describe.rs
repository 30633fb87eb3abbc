//! `DescribeStream`.

use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::known::KnownStream;
use super::names::{SHARD_ID_CHARS, StreamName, shard_id, view_name};
use crate::dynamodb::error::BadInput;
use crate::frontend::dynamodb::answer::{Answer, seconds};
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::ApiError;
use crate::frontend::dynamodb::fields::{Field, Fields};
use crate::frontend::dynamodb::tables::description::key_schema;
use crate::types::log_position::Shard;

const PAGE_SHARDS: i64 = 100;

pub struct DescribeStream {
    name: StreamName,
    after: String,
    limit: usize,
    /// The shard whose children are wanted.
    parent: Option<String>,
}

fn read_filter(field: Field<'_>) -> Result<String, BadInput> {
    field.object(|fields| {
        fields.required("Type")?.choice(&["CHILD_SHARDS"])?;
        fields.required("ShardId")?.short_text(SHARD_ID_CHARS)
    })
}

async fn of_shard(call: &Call, known: &KnownStream, shard: Shard) -> Result<Value, ApiError> {
    let mut range = json!({ "StartingSequenceNumber": known.horizon(shard).sequence_number(shard) });
    if known.stream.ended.is_some() {
        range["EndingSequenceNumber"] = known.last_record(call, shard).await?.sequence_number(shard).into();
    }
    Ok(json!({ "ShardId": shard_id(&known.stream, shard), "SequenceNumberRange": range }))
}

impl DescribeStream {
    pub fn read(fields: &mut Fields<'_>) -> Result<DescribeStream, BadInput> {
        let name = StreamName::read(fields.required("StreamArn")?)?;
        let after = fields.optional("ExclusiveStartShardId", |field| field.short_text(SHARD_ID_CHARS))?;
        let limit = fields.optional("Limit", |field| field.integer(1..=PAGE_SHARDS))?;
        Ok(DescribeStream {
            name,
            after: after.unwrap_or_default(),
            limit: limit.unwrap_or(PAGE_SHARDS) as usize,
            parent: fields.optional("ShardFilter", read_filter)?,
        })
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let known = KnownStream::newest(&call, &self.name).await?;
        let (_, entry) =
            call.node.guard().permit_history(&call.node.map(), &call.caller, call.operation, known.id)?;
        let described = self.describe(&call, &known).await;
        entry.finish(&described.as_ref().map_err(|error| &error.message));
        Ok(Answer::of("StreamDescription", described?))
    }

    async fn describe(&self, call: &Call, known: &KnownStream) -> Result<Value, ApiError> {
        let KnownStream { name, log, stream, .. } = known;
        let mut description = json!({
            "StreamArn": name.arn(call),
            "StreamLabel": name.label,
            "StreamStatus": known.status(),
            "StreamViewType": view_name(stream.view),
            "CreationRequestDateTime": seconds(stream.created),
            "TableName": name.table,
            "KeySchema": key_schema(&stream.key.clone().into()),
        });
        let mut shards =
            Vec::from_iter(log.all_shards().filter(|shard| shard_id(stream, *shard) > self.after));
        if let Some(parent) = &self.parent {
            // No shard has children.
            known.shard(parent)?;
            shards.clear();
        }
        if shards.len() > self.limit {
            shards.truncate(self.limit);
            description["LastEvaluatedShardId"] = shard_id(stream, shards[self.limit - 1]).into();
        }
        let described = Vec::from_iter(shards.into_iter().map(|shard| of_shard(call, known, shard)));
        description["Shards"] = try_join_all(described).await?.into();
        Ok(description)
    }
}
