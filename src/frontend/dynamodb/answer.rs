//! Builds the JSON of answers. Stored items are JSON already, and go in without being parsed.

use serde_json::{Value, json};

use crate::types::time::WallMs;

/// One read capacity unit pays for items of this size.
const READ_UNIT_BYTES: usize = 4 << 10;

/// A JSON object that is not closed yet.
#[derive(Debug, Default)]
pub struct Answer(Vec<u8>);

/// A JSON array that is not closed yet.
#[derive(Debug, Default)]
pub struct Array(Vec<u8>);

impl Answer {
    /// An object with one member.
    pub fn of(name: &str, value: impl Into<Value>) -> Answer {
        let mut answer = Answer::default();
        answer.add(name, value);
        answer
    }

    pub fn add(&mut self, name: &str, value: impl Into<Value>) {
        self.add_json(name, value.into().to_string().as_bytes());
    }

    pub fn add_json(&mut self, name: &str, json: &[u8]) {
        self.0.reserve(name.len() + json.len() + r#"{"":}"#.len());
        self.0.push(if self.0.is_empty() { b'{' } else { b',' });
        serde_json::to_writer(&mut self.0, name).expect("a Vec takes any text");
        self.0.push(b':');
        self.0.extend_from_slice(json);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn close(mut self) -> Vec<u8> {
        self.0.extend_from_slice(if self.0.is_empty() { b"{}" } else { b"}" });
        self.0
    }
}

impl Array {
    pub fn push(&mut self, json: &[u8]) {
        self.0.push(if self.0.is_empty() { b'[' } else { b',' });
        self.0.extend_from_slice(json);
    }

    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn close(mut self) -> Vec<u8> {
        self.0.extend_from_slice(if self.0.is_empty() { b"[]" } else { b"]" });
        self.0
    }
}

/// The parameter `ReturnConsumedCapacity`, unless it is `NONE`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CapacityDetail {
    Total,
    Indexes,
}

impl CapacityDetail {
    pub const PARAMETER: (&'static str, &'static [&'static str]) =
        ("ReturnConsumedCapacity", &["INDEXES", "TOTAL", "NONE"]);

    pub fn of(choice: Option<&str>) -> Option<CapacityDetail> {
        match choice? {
            "TOTAL" => Some(CapacityDetail::Total),
            "INDEXES" => Some(CapacityDetail::Indexes),
            _ => None,
        }
    }

    /// The member `ConsumedCapacity`, for units that the table itself has used.
    pub fn consumed(self, table: &str, units: f64) -> Value {
        let mut consumed = json!({ "TableName": table, "CapacityUnits": units });
        if self == CapacityDetail::Indexes {
            consumed["Table"] = json!({ "CapacityUnits": units });
        }
        consumed
    }
}

/// A time as the API writes it.
pub fn seconds(time: WallMs) -> f64 {
    time.0 as f64 / 1_000.0
}

/// What Amazon would charge for reading items of this size.
pub fn read_units(bytes: usize, is_consistent: bool) -> f64 {
    let units = bytes.div_ceil(READ_UNIT_BYTES).max(1) as f64;
    if is_consistent { units } else { units / 2.0 }
}
