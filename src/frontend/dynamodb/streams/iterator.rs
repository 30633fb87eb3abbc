//! Shard iterators, and `GetShardIterator`.

use std::time::Duration;

use super::known::KnownStream;
use super::names::{SHARD_ID_CHARS, StreamName};
use crate::api::history::Start;
use crate::dynamodb::error::{BadInput, echo};
use crate::frontend::dynamodb::answer::Answer;
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::ApiError;
use crate::frontend::dynamodb::fields::{Field, Fields};
use crate::types::log_position::{LogPosition, Shard};
use crate::types::time::{WallMs, millis};

const ITERATOR_CHARS: usize = 2_048;
const TYPES: [&str; 5] =
    ["TRIM_HORIZON", "LATEST", "AT_SEQUENCE_NUMBER", "AFTER_SEQUENCE_NUMBER", "AT_TIMESTAMP"];
/// How long a new iterator waits until earlier writes are filed.
const DRAIN_WITHIN: Duration = Duration::from_secs(1);
/// A `Timestamp` counts as in the future only beyond this, because clients send the present time of their own clocks.
const CLOCK_SKEW: Duration = Duration::from_secs(5);

pub(super) struct ShardIterator {
    pub stream: StreamName,
    pub shard: Shard,
    pub position: LogPosition,
}

impl ShardIterator {
    pub fn read(field: Field<'_>) -> Result<ShardIterator, BadInput> {
        let text = field.short_text(ITERATOR_CHARS)?;
        let parsed = || {
            let (arn, number) = text.rsplit_once('|')?;
            let (shard, position) = LogPosition::parse("ShardIterator", number).ok()?;
            Some(ShardIterator { stream: StreamName::parse(arn)?, shard, position })
        };
        parsed().ok_or_else(|| BadInput::new(format!("Invalid ShardIterator: {}", echo(&text))))
    }

    /// Amazon's iterators begin with the ARN too, and SDKs look at it.
    pub fn text(&self, call: &Call) -> String {
        format!("{}|{}", self.stream.arn(call), self.position.sequence_number(self.shard))
    }
}

enum Place {
    Sought(Start),
    Numbered { shard: Shard, position: LogPosition, is_after: bool },
}

pub struct GetShardIterator {
    stream: StreamName,
    shard: String,
    place: Place,
}

fn read_number(field: Field<'_>) -> Result<(Shard, LogPosition), BadInput> {
    LogPosition::parse("SequenceNumber", &field.text()?).map_err(BadInput::parameter)
}

fn read_place(fields: &mut Fields<'_>) -> Result<Place, BadInput> {
    let kind = fields.required("ShardIteratorType")?.choice(&TYPES)?;
    let number = fields.optional("SequenceNumber", read_number)?;
    match (kind, number, fields.optional("Timestamp", Field::time)?) {
        ("TRIM_HORIZON", None, None) => Ok(Place::Sought(Start::Oldest)),
        ("LATEST", None, None) => Ok(Place::Sought(Start::End)),
        ("AT_TIMESTAMP", None, Some(time)) => Ok(Place::Sought(Start::Time(time))),
        ("AT_SEQUENCE_NUMBER" | "AFTER_SEQUENCE_NUMBER", Some((shard, position)), None) => {
            Ok(Place::Numbered { shard, position, is_after: kind == "AFTER_SEQUENCE_NUMBER" })
        }
        _ => Err(BadInput::parameter(format!(
            "ShardIteratorType is {kind}. Only AT_SEQUENCE_NUMBER and AFTER_SEQUENCE_NUMBER take a SequenceNumber, \
             only AT_TIMESTAMP takes a Timestamp, and these types need it"
        ))),
    }
}

fn check_past(call: &Call, time: WallMs) -> Result<(), BadInput> {
    let now = (call.node.guard().now)().latest;
    if time.0 > now.0.saturating_add(millis(CLOCK_SKEW)) {
        return Err(BadInput::parameter(format!("Timestamp is {}, but it is {} now", time.utc(), now.utc())));
    }
    Ok(())
}

impl GetShardIterator {
    pub fn read(fields: &mut Fields<'_>) -> Result<GetShardIterator, BadInput> {
        Ok(GetShardIterator {
            stream: StreamName::read(fields.required("StreamArn")?)?,
            shard: fields.required("ShardId")?.short_text(SHARD_ID_CHARS)?,
            place: read_place(fields)?,
        })
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let known = KnownStream::newest(&call, &self.stream).await?;
        let shard = known.shard(&self.shard)?;
        if let Place::Sought(Start::Time(time)) = self.place {
            check_past(&call, time)?;
        }
        if known.stream.ended.is_none() {
            // Many programs expect the record of a write at once, so earlier writes are filed first. If that fails, they appear later.
            let _ = call.node.drain_history(&call.caller, known.id, Some(shard), DRAIN_WITHIN).await;
        }
        let position = match self.place {
            Place::Sought(start) => known.seek(&call, shard, start).await?,
            Place::Numbered { shard: other, .. } if other != shard => {
                return Err(BadInput::parameter("SequenceNumber is of another shard").into());
            }
            Place::Numbered { position, is_after: true, .. } => known.after(&call, shard, position).await?,
            Place::Numbered { position, is_after: false, .. } => {
                // The read refuses a position that is trimmed or beyond the end.
                known.read(&call, shard, position, 1).await?;
                position
            }
        };
        Ok(Answer::of("ShardIterator", ShardIterator { stream: self.stream, shard, position }.text(&call)))
    }
}
