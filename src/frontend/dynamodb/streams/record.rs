//! Turns a change of a table into the record of a stream. An item is stored as typed JSON in one canonical form. So it is its
//! own image, and equal items have equal bytes.

use serde_json::json;

use super::known::KnownStream;
use super::names::{StreamName, view_name};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::value::Item;
use crate::frontend::dynamodb::answer::Answer;
use crate::ring::histories::StreamView;
use crate::types::hash;
use crate::version::cas::outbox::{Change, Origin};

/// `None` if the item has stayed the same. Amazon has no record of such a write.
pub fn of(
    known: &KnownStream,
    region: &str,
    number: &str,
    change: &Change,
) -> Result<Option<Answer>, BadInput> {
    let (old, new) = (change.old.value(), change.new.value());
    let (event, with_key) = match (old, new) {
        (None, Some(new)) => ("INSERT", new),
        (Some(old), Some(new)) if old != new => ("MODIFY", new),
        (Some(old), None) => ("REMOVE", old),
        (Some(_), Some(_)) | (None, None) => return Ok(None),
    };
    let view = known.stream.view;
    let (shown_old, shown_new) = match view {
        StreamView::KeysOnly => (None, None),
        StreamView::NewImage => (None, new),
        StreamView::OldImage => (old, None),
        StreamView::NewAndOldImages => (old, new),
    };
    let item = Item::from_json(with_key)?;
    let keys = item.only(known.stream.key.names());
    let mut size = keys.size();
    let mut body = Answer::of("ApproximateCreationDateTime", change.date.wall().0 / 1_000);
    body.add_json("Keys", &keys.to_json());
    for (member, image) in [("NewImage", shown_new), ("OldImage", shown_old)] {
        let Some(json) = image else { continue };
        size += if json == with_key { item.size() } else { Item::from_json(json)?.size() };
        body.add_json(member, json);
    }
    body.add("SequenceNumber", number);
    body.add("SizeBytes", size);
    body.add("StreamViewType", view_name(view));

    let StreamName { table, label } = &known.name;
    let id = u128::from_be_bytes(hash::of(format!("{table} {label} {number}").as_bytes()));
    let mut record = Answer::of("eventID", format!("{id:032x}"));
    record.add("eventName", event);
    record.add("eventVersion", "1.1");
    record.add("eventSource", "aws:dynamodb");
    record.add("awsRegion", region);
    record.add_json("dynamodb", &body.close());
    if change.origin == Origin::Expiry {
        record.add("userIdentity", json!({ "PrincipalId": "dynamodb.amazonaws.com", "Type": "Service" }));
    }
    Ok(Some(record))
}
