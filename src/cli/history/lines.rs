//! The lines that `history show` prints. Keys and values are written as by `watch`.

use std::io::{self, Write};

use serde_json::{Value, json};

use crate::cli::number_keys::KeyFormat;
use crate::cli::request::{sibling_json, value_text};
use crate::proto::{HistoryChange, HistoryImage, HistoryOrigin, Sibling};
use crate::text::escape::{escape, write_json};
use crate::types::time::WallMs;
use crate::wire::history::{origin_name, sequence_number};

pub struct Lines {
    pub keys: KeyFormat,
    pub is_json: bool,
}

impl Lines {
    pub fn write_change(&self, out: &mut impl Write, change: &HistoryChange) -> io::Result<()> {
        let [old, new] = [&change.old, &change.new].map(|image| value_of(image.as_ref()));
        if self.is_json {
            let stamp = change.new.as_ref().map_or(0, |image| image.stamp);
            let mut object = self.keys.object(&change.key, &change.sort);
            object.insert(
                "sequence_number".into(),
                sequence_number(change.position.unwrap_or_default()).into(),
            );
            object.insert("time_ms".into(), change.time_ms.into());
            object.insert("origin".into(), origin_name(change.origin()).into());
            object.insert("stamp".into(), stamp.to_string().into());
            object.insert("old".into(), old.map_or(Value::Null, sibling_json));
            object.insert("new".into(), new.map_or(Value::Null, sibling_json));
            write_json(out, &object)?;
            return writeln!(out);
        }
        let kind = match (new, change.origin()) {
            (Some(_), _) => "put",
            (None, HistoryOrigin::Expiry) => "expire",
            (None, HistoryOrigin::Client | HistoryOrigin::Transaction) => "del",
        };
        let (key, sort) = (escape(&change.key), escape(&self.keys.sort(&change.sort)));
        writeln!(out, "{}\t{kind}\t{key}\t{sort}\t{}\t{}", WallMs(change.time_ms).utc(), text(old), text(new))
    }

    pub fn write_cursor(&self, out: &mut impl Write, cursor: &str) -> io::Result<()> {
        if self.is_json {
            return writeln!(out, "{}", json!({ "cursor": cursor }));
        }
        writeln!(out, "cursor\t{cursor}")
    }
}

fn value_of(image: Option<&HistoryImage>) -> Option<&Sibling> {
    image?.value.as_ref()
}

/// An escaped value has no single backslash before a bracket, so the remarks can't be taken for a part of it.
fn text(value: Option<&Sibling>) -> String {
    match value {
        None => "\\(absent)".into(),
        Some(value) if value.expires_at_ms == 0 => value_text(value),
        Some(value) => format!("{}\\(expires {})", value_text(value), WallMs(value.expires_at_ms).utc()),
    }
}
