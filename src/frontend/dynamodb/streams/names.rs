//! The names of streams, shards and views. Consumers store them, and take them apart.

use crate::dynamodb::error::{BadInput, echo};
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::fields::{Field, name_in_arn, table_name};
use crate::ring::histories::{Stream, StreamView};
use crate::types::log_position::Shard;

/// The longest `ShardId` that a request may have.
pub(super) const SHARD_ID_CHARS: usize = 65;

const VIEWS: [StreamView; 4] =
    [StreamView::NewImage, StreamView::OldImage, StreamView::NewAndOldImages, StreamView::KeysOnly];

/// What the ARN of a stream says. Any region and account are accepted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamName {
    pub table: String,
    /// The time of creation, like `2027-01-31T23:59:59.000`.
    pub label: String,
}

impl StreamName {
    pub fn of(table: &str, stream: &Stream) -> StreamName {
        StreamName { table: table.to_owned(), label: stream.created.utc().trim_end_matches('Z').to_owned() }
    }

    pub(super) fn parse(arn: &str) -> Option<StreamName> {
        let (table, label) = name_in_arn(arn)?.split_once("/stream/")?;
        Some(StreamName { table: table_name(table).ok()?, label: label.to_owned() })
    }

    pub(super) fn read(field: Field<'_>) -> Result<StreamName, BadInput> {
        let arn = field.text()?;
        StreamName::parse(&arn).ok_or_else(|| BadInput::new(format!("Invalid StreamArn: {}", echo(&arn))))
    }

    pub fn arn(&self, call: &Call) -> String {
        format!("{}/stream/{}", call.table_arn(&self.table), self.label)
    }
}

/// Amazon's adapter and Flink read the time of creation from its second part.
pub(super) fn shard_id(stream: &Stream, shard: Shard) -> String {
    format!("shardId-{:020}-{:08x}", stream.created.0, shard.0)
}

pub fn view_name(view: StreamView) -> &'static str {
    match view {
        StreamView::KeysOnly => "KEYS_ONLY",
        StreamView::NewImage => "NEW_IMAGE",
        StreamView::OldImage => "OLD_IMAGE",
        StreamView::NewAndOldImages => "NEW_AND_OLD_IMAGES",
    }
}

/// Reads `StreamSpecification`. `Some(None)` switches the stream off. Tools then still send the view type of the earlier stream.
/// `None` leaves the stream as it is.
pub fn read_specification(field: Field<'_>) -> Result<Option<Option<StreamView>>, BadInput> {
    field.object(|fields| {
        if !fields.is_strict && !fields.has("StreamEnabled") {
            return Ok(None);
        }
        if !fields.required("StreamEnabled")?.flag()? {
            return Ok(Some(None));
        }
        let name = fields.required("StreamViewType")?.choice(&VIEWS.map(view_name))?;
        Ok(Some(VIEWS.into_iter().find(|view| view_name(*view) == name)))
    })
}
