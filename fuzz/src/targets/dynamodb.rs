//! Requests of DynamoDB clients. The input is read as the body of each operation, as each kind of expression, and as a write
//! that another node sends.

use bytes::Bytes;
use quoral::dynamodb::value::Item;
use quoral::dynamodb::write::ItemWrite;
use quoral::frontend::dynamodb::expression::{Expressions, Kind};
use quoral::frontend::dynamodb::fields::Field;
use quoral::frontend::dynamodb::operations::OPERATIONS;

pub const ITEM: &[u8] =
    br#"{"l":{"L":[{"N":"1"},{"M":{"b":{"B":"AA=="}}}]},"n":{"N":"9"},"s":{"S":"ab"},"t":{"SS":["a"]}}"#;
const VALUES: [(&str, &str); 4] = [
    (":l", r#"{"L":[{"NULL":true}]}"#),
    (":n", r#"{"N":"1.5"}"#),
    (":s", r#"{"S":"S"}"#),
    (":t", r#"{"SS":["a"]}"#),
];

/// An item that can be stored can also be read again.
pub fn check_round_trip(item: &Item) {
    assert_eq!(Item::from_json(&item.to_json()).as_ref(), Ok(item));
}

fn evaluate(text: &str, parameter: &str, kind: Kind) {
    let used = VALUES.iter().filter(|(name, _)| text.contains(name));
    let values = Vec::from_iter(used.map(|(name, json)| format!(r#""{name}":{json}"#)));
    let values = if values.is_empty() { "null".into() } else { format!("{{{}}}", values.join(",")) };
    let body = format!(r#"{{"{parameter}":"{text}","ExpressionAttributeValues":{values}}}"#);
    let parsed = Field::body(body.as_bytes())
        .and_then(|body| body.object(|fields| Expressions::read(fields, &[kind])));
    let Ok(Expressions { projection, update, condition, .. }) = parsed else { return };
    let item = Item::from_json(ITEM).expect("an item");
    if let Some(projection) = projection {
        assert!(projection.of(&item).size() <= item.size());
    }
    if let Some(Ok(updated)) = update.map(|update| update.apply(&item)) {
        check_round_trip(&updated.item);
    }
    if let Some(condition) = condition {
        condition.holds(&item);
    }
}

pub fn run(data: &[u8]) {
    for operation in &OPERATIONS {
        let _ = operation.parse(data, false);
        let _ = operation.parse(data, true);
    }
    if let Ok(item) = Item::from_json(data) {
        check_round_trip(&item);
    }
    if let Ok(write) = postcard::from_bytes::<ItemWrite>(data) {
        write.run(Some(&Bytes::from_static(ITEM)));
    }
    if let Ok(text) = str::from_utf8(data) {
        evaluate(text, "ProjectionExpression", Kind::Projection);
        evaluate(text, "UpdateExpression", Kind::Update);
        evaluate(text, "ConditionExpression", Kind::Condition);
    }
}
