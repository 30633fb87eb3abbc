//! The text of a PartiQL statement. It gets a parameter for each `?`, and is about a table with the keys `s` and `n`.

use quoral::dynamodb::condition::Condition;
use quoral::dynamodb::keys::KeySchema;
use quoral::dynamodb::value::Item;
use quoral::frontend::dynamodb::fields::Field;
use quoral::frontend::dynamodb::partiql::Source;
use quoral::frontend::dynamodb::partiql::plan::{Plan, single_key};
use quoral::frontend::dynamodb::partiql::statement::{Select, Verb, Write};
use quoral::types::attribute::{KeyAttribute, ScalarType};

use super::dynamodb::{ITEM, check_round_trip};

const PARAMETERS: [&str; 4] = [r#"{"S":"ab"}"#, r#"{"N":"9"}"#, r#"{"SS":["a"]}"#, r#"{"L":[{"B":"AA=="}]}"#];

fn body(text: &str) -> String {
    let parameters = Vec::from_iter(PARAMETERS.into_iter().cycle().take(text.matches('?').count())).join(",");
    let parameters = if parameters.is_empty() { "null".into() } else { format!("[{parameters}]") };
    let escaped = String::from_iter(text.encode_utf16().map(|unit| format!("\\u{unit:04x}")));
    format!(r#"{{"Statement":"{escaped}","Parameters":{parameters}}}"#)
}

fn schema() -> KeySchema {
    KeySchema {
        partition: KeyAttribute { name: "s".into(), kind: ScalarType::String },
        sort: Some(KeyAttribute { name: "n".into(), kind: ScalarType::Number }),
    }
}

/// An item that meets the clause is read exactly once.
fn check_select(select: &Select, item: &Item) {
    let reads = match Plan::of(select.clause.as_ref(), &select.order, &schema().into(), false) {
        Ok(Plan::Gets(keys)) => keys.iter().filter(|key| **key == item.only(["s", "n"])).count(),
        Ok(Plan::Queries { conditions, .. }) => conditions.iter().filter(|key| key.holds(item)).count(),
        Ok(Plan::Scan) | Err(_) => return,
    };
    let is_wanted = select.clause.as_ref().is_none_or(|clause| clause.holds(item));
    assert!(reads == 1 || (reads == 0 && !is_wanted));
}

/// A coordinator can decode the clause of a write, and only the item with its key can meet it.
fn check_clause(clause: &Condition, item: &Item) {
    let sent = postcard::to_extend(clause, Vec::new()).expect("a Vec takes any condition");
    assert_eq!(postcard::from_bytes::<Condition>(&sent).as_ref(), Ok(clause));
    if let Ok(Some(key)) = single_key(clause, &schema()) {
        assert!(!clause.holds(&Item::default()));
        assert!(!clause.holds(item) || key == item.only(["s", "n"]));
    }
}

pub fn run(data: &[u8]) {
    let Ok(text) = str::from_utf8(data) else { return };
    let body = body(text);
    let source = Field::body(body.as_bytes()).and_then(|body| body.object(Source::read));
    let Ok(statement) = source.and_then(Source::parse) else { return };
    let item = Item::from_json(ITEM).expect("an item");
    match statement.verb {
        Verb::Select(select) => check_select(&select, &item),
        Verb::Write(Write::Insert { json, size, .. }) => {
            let inserted = Item::from_json(&json).expect("a stored item can be read");
            assert_eq!((inserted.size(), inserted.to_json()), (size, json));
        }
        Verb::Write(Write::Update { update, clause, .. }) => {
            check_clause(&clause, &item);
            if let Ok(updated) = update.apply(&item) {
                check_round_trip(&updated.item);
            }
        }
        Verb::Write(Write::Delete { clause, .. } | Write::Exists { clause }) => check_clause(&clause, &item),
    }
}
