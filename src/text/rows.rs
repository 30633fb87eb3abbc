//! Rows: what `load` reads, as JSON objects or as the cells of a table, and what `dump` writes, one object a line.
//!
//! `{"key": text, "sort": text, "value": text, "expires_at_ms": number}`. Bytes that are not UTF-8 are
//! written in base64, in a field whose name ends in `_b64` (`key_b64`, `sort_b64`, `value_b64`). Without
//! `sort` the sort key is empty. Without `expires_at_ms` the value never expires, unless the keyspace has a
//! time to live. A collection of the Redis front end has the field `type` beside its encoded value.
//! With a *key field*, a row may have any fields:
//! that one is the key, and the whole row is the value.
//!
//! Invariants:
//! 1. Parsing is strict: a field that is unknown, appears twice or has the wrong type is refused, and the
//!    error names it.
//! 2. `parse(write(row)) == row` for every row that a dump can have.
//! 3. JSON is kept as text, and no tree is built of it. So numbers keep all digits, fields keep their order, and the
//!    memory for a row follows its length.
//!
//! Rows carry neither stamps nor contexts. The scans and batches of the HTTP port have the same rows.

use std::fmt;
use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use super::escape::{excerpt, write_json};
use crate::types::error::Invalid;
use crate::types::key::Key;
use crate::types::limits;
use crate::types::value_kind::ValueKind;

/// A row: one key with one of its values.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    /// Partition key and sort key, within their limits.
    pub key: Key,
    /// The value. The value is not longer than the largest one that a node can be configured to accept.
    pub value: Bytes,
    /// When the value expires, in milliseconds since 1970; `None` means never.
    pub expires_at_ms: Option<u64>,
    /// The node checks that the value is the encoding of this kind.
    pub kind: ValueKind,
}

/// What Windows programs put before UTF-8 text.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The names of a row's fields, without a key field.
const FIELDS: [&str; 8] =
    ["key", "key_b64", "sort", "sort_b64", "value", "value_b64", "expires_at_ms", "type"];
/// As seconds, these are the times from 1973 to the year 5138. As milliseconds, they had passed by 1973.
const LOOKS_LIKE_SECONDS: std::ops::Range<u64> = 100_000_000..100_000_000_000;

/// The content of a field.
#[derive(Clone, Copy)]
pub enum Given<'a> {
    /// Valid JSON of any type.
    Json(&'a str),
    /// A cell of a CSV file.
    Cell(&'a str),
}

/// The fields of a JSON object in their order. If a field appears twice, it is in the list twice. The list ends with the
/// first field that is over the limit.
struct Fields<'a>(Vec<(String, Given<'a>)>);

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Fields<'de>, D::Error> {
        struct Collect;
        impl<'de> Visitor<'de> for Collect {
            type Value = Fields<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields<'de>, A::Error> {
                let mut fields = Vec::with_capacity(3);
                while let Some((name, json)) = map.next_entry::<String, &RawValue>()? {
                    fields.push((name, Given::Json(json.get())));
                    if fields.len() > limits::ROW_FIELDS_MAX {
                        while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
                        break;
                    }
                }
                Ok(Fields(fields))
            }
        }
        deserializer.deserialize_map(Collect)
    }
}

impl Given<'_> {
    /// A string or a number as text. `field` is for the error.
    pub fn text(self, field: &str) -> Result<String, Invalid> {
        let json = match self {
            Given::Cell(text) => return Ok(text.to_owned()),
            Given::Json(json) => json,
        };
        let kind = match json.as_bytes().first() {
            Some(b'"') => {
                return serde_json::from_str(json)
                    .map_err(|_| Invalid::new(field, "has half of a \\u surrogate pair"));
            }
            Some(b'n') => "null",
            Some(b't' | b'f') => "a boolean",
            Some(b'[') => "an array",
            Some(b'{') => "an object",
            _ => return Ok(json.to_owned()),
        };
        Err(Invalid::new(field, format!("must be a string or a number, is {kind}")))
    }

    /// The bytes of a key or a value. Only a value may be any JSON.
    pub(super) fn bytes(self, field: &str) -> Result<Bytes, Invalid> {
        match self {
            _ if field.ends_with("_b64") => Ok(parse_base64(field, &self.text(field)?)?.into()),
            Given::Json(json) if field.ends_with("value") && !json.starts_with('"') => Ok(compact(json)),
            _ => Ok(self.text(field)?.into()),
        }
    }

    fn expiry(self, field: &str) -> Result<u64, Invalid> {
        let text = self.text(field)?;
        // A time may be written as a float. It is accepted only with all 13 digits, because a spreadsheet may have rounded it
        // to a value like 1.9E+12, which is wrong by up to years.
        let digits =
            text.bytes().take_while(|byte| !byte.is_ascii_alphabetic()).filter(u8::is_ascii_digit).count();
        let float = || text.parse::<f64>().ok().filter(|time| time.fract() == 0.0 && digits >= 13);
        let time = text.parse().ok().or_else(|| float().map(|time| time as u64)).unwrap_or(0);
        let problem = match time {
            0 => "must be a whole number of milliseconds above 0",
            _ if LOOKS_LIKE_SECONDS.contains(&time) => {
                "which seems to be seconds; it must be milliseconds since 1970"
            }
            _ => return Ok(time),
        };
        Err(Invalid::new(field, format!("is {}, {problem}", excerpt(text.as_bytes()))))
    }
}

/// Valid JSON without the spaces and line ends between its parts, so that indenting a file does not change its values.
fn compact(json: &str) -> Bytes {
    let mut in_string = false;
    let mut after_backslash = false;
    let is_kept = |byte: &u8| {
        in_string ^= *byte == b'"' && !after_backslash;
        after_backslash = *byte == b'\\' && !after_backslash;
        in_string || !byte.is_ascii_whitespace()
    };
    json.bytes().filter(is_kept).collect()
}

/// Whether a field or column has this name, whatever its letter case and the spaces around it.
pub fn is_named(name: &str, wanted: &str) -> bool {
    let lower = name.trim().chars().flat_map(char::to_lowercase);
    lower.eq(wanted.trim().chars().flat_map(char::to_lowercase))
}

/// The field of a row that this name means, if there is no key field.
pub fn field_named(name: &str) -> Result<&'static str, Invalid> {
    let spelled =
        || name.trim().bytes().map(|byte| if byte == b' ' { b'_' } else { byte.to_ascii_lowercase() });
    let found = FIELDS.into_iter().find(|field| *field == name || field.bytes().eq(spelled()));
    found.ok_or_else(|| {
        let problem = "is no field of a row: key, sort, value (or these with _b64), expires_at_ms, type. With --key-field NAME, \
                       rows may have any fields";
        Invalid::new(excerpt(name.as_bytes()), problem)
    })
}

/// The error for a row with more than [`limits::ROW_FIELDS_MAX`] fields.
pub fn too_many_fields() -> Invalid {
    Invalid::new("row", format!("is over the limit of {} fields", limits::ROW_FIELDS_MAX))
}

/// Checks the encoding of a row or a cell. Other encodings can't be told apart, so none is guessed.
pub fn utf8(bytes: &[u8]) -> Result<&str, Invalid> {
    str::from_utf8(bytes).map_err(|error| {
        let at = error.valid_up_to();
        let near = excerpt(&bytes[at.saturating_sub(20)..bytes.len().min(at + 20)]);
        let problem = format!(
            "is not UTF-8, at \"{near}\"; save the file as UTF-8, or convert it, as with `iconv -f windows-1252 -t utf-8`"
        );
        Invalid::new("row", problem)
    })
}

/// Decodes base64. The error names `field`.
pub fn parse_base64(field: &str, text: &str) -> Result<Vec<u8>, Invalid> {
    BASE64.decode(text).map_err(|e| Invalid::new(field, format!("is not base64: {e}")))
}

/// The fields of a JSON object in their order, with those that appear twice.
pub fn fields_of(json: &str) -> Result<Vec<(String, Given<'_>)>, Invalid> {
    // serde_json would quote the whole string in its error, with up to six bytes for one.
    if json.trim_ascii_start().starts_with('"') {
        return Err(Invalid::new(
            "row",
            format!("is not a JSON object, but a string: {}", excerpt(json.as_bytes())),
        ));
    }
    let Fields(fields) = serde_json::from_str(json).map_err(|bad| {
        // serde_json adds "at line 1 column N", but it counts the lines of this row and not those of the file.
        let text = bad.to_string();
        let problem = text.rfind(" at line ").map_or(text.as_str(), |end| &text[..end]);
        let line = if bad.line() > 1 { format!("line {} of the row, ", bad.line()) } else { String::new() };
        Invalid::new("row", format!("is not a JSON object: {problem} ({line}column {})", bad.column()))
    })?;
    if fields.len() > limits::ROW_FIELDS_MAX {
        return Err(too_many_fields());
    }
    Ok(fields)
}

/// The text of a row of JSON. Files that were joined have a byte order mark at the start of each part.
pub fn json_text(json: &[u8]) -> Result<&str, Invalid> {
    utf8(json.strip_prefix(BYTE_ORDER_MARK).unwrap_or(json).trim_ascii_end())
}

/// Parses one JSON object into a row.
pub fn parse(json: &[u8], key_field: Option<&str>) -> Result<Row, Invalid> {
    let json = json_text(json)?;
    let fields = fields_of(json)?;
    match key_field {
        Some(name) => checked(key_of(&fields, name)?, Bytes::new(), compact(json), None),
        None => from_fields(fields, None),
    }
}

/// Parses a row that may also have the fields `extra`, and returns their texts. By these, `needs_value` decides whether the
/// row may lack a value, which is then empty.
pub fn parse_with<const N: usize>(
    json: &str,
    extra: [&str; N],
    needs_value: impl FnOnce(&[Option<String>; N]) -> bool,
) -> Result<(Row, [Option<String>; N]), Invalid> {
    let mut texts = [const { None }; N];
    let mut fields = Vec::new();
    for (name, given) in fields_of(json)? {
        match extra.iter().position(|extra| *extra == name) {
            Some(_) if matches!(given, Given::Json("null")) => {}
            Some(at) if texts[at].is_some() => return Err(Invalid::new(name, "is given twice")),
            Some(at) => texts[at] = Some(given.text(&name)?),
            None if field_named(&name).is_ok() => fields.push((name, given)),
            None => {
                let problem = format!("is no field of a row: {}, {}", FIELDS.join(", "), extra.join(", "));
                return Err(Invalid::new(excerpt(name.as_bytes()), problem));
            }
        }
    }
    Ok((from_fields(fields, (!needs_value(&texts)).then(Bytes::new))?, texts))
}

/// Makes a row of the cells of a table, each with the name of its column.
pub fn from_cells(cells: Vec<(String, &str)>, key_field: Option<&str>) -> Result<Row, Invalid> {
    let Some(key_field) = key_field else {
        // An empty cell is a field that is not given. But a value may be empty.
        let given = cells.into_iter().filter(|(_, cell)| !cell.is_empty());
        return from_fields(
            given.map(|(name, cell)| (name, Given::Cell(cell))).collect(),
            Some(Bytes::new()),
        );
    };
    // Escapes can make the value six times as long as its cells.
    let bytes = cells.iter().map(|(name, cell)| name.len() + cell.len()).sum();
    Invalid::check_max("value", bytes, limits::VALUE_BYTES_MAX, "bytes")?;
    let mut value = Vec::new();
    let written =
        serde_json::Serializer::new(&mut value).collect_map(cells.iter().map(|(name, cell)| (name, cell)));
    written.map_err(|error| Invalid::new("value", error.to_string()))?;
    let fields: Vec<_> = cells.into_iter().map(|(name, cell)| (name, Given::Cell(cell))).collect();
    checked(key_of(&fields, key_field)?, Bytes::new(), value.into(), None)
}

/// Gives a row that was made with a key field the sort key and the time of expiry that other fields of its value have.
pub fn refine(mut row: Row, sort_field: Option<&str>, expiry_field: Option<&str>) -> Result<Row, Invalid> {
    let fields = fields_of(utf8(&row.value)?)?;
    if let Some(name) = sort_field {
        row.key = Key::new(Bytes::copy_from_slice(row.key.partition_key()), text_of(&fields, name)?)?;
    }
    if let Some(name) = expiry_field
        && let Some(given) =
            find(&fields, name)?.filter(|given| !matches!(given, Given::Json("null" | "\"\"")))
    {
        let text = given.text(name)?;
        let time = text.parse::<f64>().ok().filter(|time| time.is_finite()).ok_or_else(|| {
            let given = excerpt(text.as_bytes());
            Invalid::new(name, format!("is {given}, must be seconds or milliseconds since 1970"))
        })?;
        // For "never", tables use 0, -1, or the seconds of the year 9999 and later.
        row.expires_at_ms = match time as u64 {
            seconds if LOOKS_LIKE_SECONDS.contains(&seconds) => Some((time * 1e3) as u64),
            other => Some(other).filter(|ms| *ms >= 10 * LOOKS_LIKE_SECONDS.end),
        };
    }
    Ok(row)
}

/// Letter case counts only if the row has a field with exactly this name.
fn find<'a>(fields: &[(String, Given<'a>)], wanted: &str) -> Result<Option<Given<'a>>, Invalid> {
    let is_exact = fields.iter().any(|(name, _)| name == wanted);
    let mut found =
        fields.iter().filter(|(name, _)| if is_exact { name == wanted } else { is_named(name, wanted) });
    match (found.next(), found.next()) {
        (Some(_), Some(_)) => Err(Invalid::new(wanted, "is given twice")),
        (first, _) => Ok(first.map(|(_, given)| *given)),
    }
}

fn text_of(fields: &[(String, Given<'_>)], wanted: &str) -> Result<String, Invalid> {
    let Some(mut given) = find(fields, wanted)? else {
        let names: Vec<_> = fields.iter().take(20).map(|(name, _)| excerpt(name.as_bytes())).collect();
        let is_of_dynamodb = names.iter().any(|name| name == "Item" || name == "Items");
        let hint = if is_of_dynamodb { ". For items of DynamoDB, add --dynamodb" } else { "" };
        return Err(Invalid::new(wanted, format!("is missing; the row has: {}{hint}", names.join(", "))));
    };
    // MongoDB exports an id with its type, as {"$oid": "…"}.
    if let Given::Json(json) = given
        && json.starts_with('{')
        && let Ok(Fields(inner)) = serde_json::from_str(json)
        && let [(kind, id)] = &inner[..]
        && kind.starts_with('$')
    {
        given = *id;
    }
    given.text(wanted)
}

fn key_of(fields: &[(String, Given<'_>)], wanted: &str) -> Result<Bytes, Invalid> {
    let key = text_of(fields, wanted)?;
    if key.is_empty() { Err(Invalid::new(wanted, "is empty, but it is the key")) } else { Ok(key.into()) }
}

fn from_fields(fields: Vec<(String, Given<'_>)>, default_value: Option<Bytes>) -> Result<Row, Invalid> {
    let mut key = None;
    let mut sort = None;
    let mut value = None;
    let mut expires_at_ms = None;
    let mut kind = None;
    for (name, given) in fields {
        let field = field_named(&name)?;
        if matches!(given, Given::Json("null")) {
            continue;
        }
        let base = field.trim_end_matches("_b64");
        let is_twice = match base {
            "key" => key.replace(given.bytes(field)?).is_some(),
            "sort" => sort.replace(given.bytes(field)?).is_some(),
            "value" => value.replace(given.bytes(field)?).is_some(),
            "type" => kind.replace(ValueKind::named(&given.text(field)?)?).is_some(),
            _ => expires_at_ms.replace(given.expiry(field)?).is_some(),
        };
        if is_twice {
            return Err(Invalid::new(field, format!("{base} is given twice")));
        }
    }
    let key = key.ok_or_else(|| Invalid::new("key", "is missing, empty or null (key or key_b64)"))?;
    let value = value
        .or(default_value)
        .ok_or_else(|| Invalid::new("value", "is missing or null (value or value_b64)"))?;
    Ok(Row {
        kind: kind.unwrap_or_default(),
        ..checked(key, sort.unwrap_or_default(), value, expires_at_ms)?
    })
}

fn checked(key: Bytes, sort: Bytes, value: Bytes, expires_at_ms: Option<u64>) -> Result<Row, Invalid> {
    Invalid::check_max("value", value.len(), limits::VALUE_BYTES_MAX, "bytes")?;
    Ok(Row { key: Key::new(key, sort)?, value, expires_at_ms, kind: ValueKind::Bytes })
}

/// A row in the form in which it is written. Each part is text if it is UTF-8, else base64.
struct Line<'a> {
    key: &'a [u8],
    sort: &'a [u8],
    value: &'a [u8],
    collection: &'a str,
    /// When the value expires, in milliseconds since 1970. 0 means never.
    expires_at_ms: u64,
}

impl Serialize for Line<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        let parts = [
            ("key", "key_b64", self.key),
            ("sort", "sort_b64", self.sort),
            ("value", "value_b64", self.value),
        ];
        for (text, base64, bytes) in parts {
            match std::str::from_utf8(bytes) {
                Ok("") if text == "sort" => {}
                Ok(shown) => object.serialize_entry(text, shown)?,
                Err(_) => object.serialize_entry(base64, &BASE64.encode(bytes))?,
            }
        }
        if !self.collection.is_empty() {
            object.serialize_entry("type", self.collection)?;
        }
        if self.expires_at_ms > 0 {
            object.serialize_entry("expires_at_ms", &self.expires_at_ms)?;
        }
        object.end()
    }
}

/// Writes one row with its line end. `collection` is empty for plain bytes. `expires_at_ms` is in milliseconds since 1970; 0 means never.
pub fn write(
    out: &mut impl io::Write,
    key: &[u8],
    sort: &[u8],
    value: &[u8],
    collection: &str,
    expires_at_ms: u64,
) -> io::Result<()> {
    write_json(out, &Line { key, sort, value, collection, expires_at_ms })?;
    out.write_all(b"\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn row(key: &[u8], sort: &[u8], value: &[u8]) -> Row {
        let key = Key::new(key.to_vec(), sort.to_vec()).expect("within the limits");
        Row { key, value: value.to_vec().into(), expires_at_ms: None, kind: ValueKind::Bytes }
    }

    fn parse(json: &[u8]) -> Result<Row, Invalid> {
        super::parse(json, None)
    }

    fn problem(line: &str) -> String {
        parse(line.as_bytes()).expect_err(line).to_string()
    }

    #[test]
    fn text_and_base64_are_taken() {
        assert_eq!(parse(br#"{"key":"a","value":"b"}"#), Ok(row(b"a", b"", b"b")));
        assert_eq!(parse(br#" {"value_b64":"/wA=","sort":"s","key_b64":"gA=="} "#), {
            Ok(row(&[0x80], b"s", &[0xff, 0]))
        });
        assert_eq!(parse(br#"{"key":"a","value":""}"#), Ok(row(b"a", b"", b"")));
        assert_eq!(parse(r#"{"key":"\u00e9\n","value":"日本"}"#.as_bytes()), {
            Ok(row("é\n".as_bytes(), b"", "日本".as_bytes()))
        });
    }

    #[test]
    fn other_types_are_stored_as_their_text() {
        assert_eq!(parse(br#"{"key":7,"sort":-1.50,"value":true}"#), Ok(row(b"7", b"-1.50", b"true")));
        let nested = parse(br#"{"key":"a","sort":null,"value": { "z": [1e400, "\\", "\" b"], "a": null }}"#);
        assert_eq!(nested, Ok(row(b"a", b"", br#"{"z":[1e400,"\\","\" b"],"a":null}"#)));
        for time in ["1900000000000", "1900000000000.0", "1.900000000000E+12", "\"1900000000000\""] {
            let parsed = parse(format!(r#"{{"key":1,"value":1,"expires_at_ms":{time}}}"#).as_bytes());
            assert_eq!(parsed.expect(time).expires_at_ms, Some(1_900_000_000_000));
        }
    }

    /// Each error names the field and what is wrong with it.
    #[test]
    fn a_bad_row_names_its_field() {
        for (line, field, what) in [
            (r#"{"value":"b"}"#, "key", "missing"),
            (r#"{"key":"a"}"#, "value", "missing"),
            (r#"{"key":"","value":"b"}"#, "key", "at least 1 byte"),
            (r#"{"key":[7],"value":"b"}"#, "key", "an array"),
            (r#"{"key":"a","sort":true,"value":"b"}"#, "sort", "a boolean"),
            (r#"{"key":"a","value":"b","Expires At Ms":1.9E+12}"#, "expires_at_ms", "whole number"),
            (r#"{"key":"a","value":null}"#, "value", "null"),
            (r#"{"key":"a","value":"\ud800"}"#, "value", "surrogate"),
            (r#"{"key":"a","\u001b\n":1}"#, "\\x1b\\n", "no field"),
            (r#"{"key":"a","value_b64":"*"}"#, "value_b64", "base64"),
            (r#"{"key":"a","key_b64":"YQ==","value":"b"}"#, "key_b64", "twice"),
            (r#"{"key":"a","value":"b","value":"c"}"#, "value", "twice"),
            (r#"{"key":"a","value":"b","type":"stream"}"#, "type", "list, set or zset"),
            (r#"{"key":"a","value":"b","ttl":"1s"}"#, "ttl", "no field"),
            (r#"{"key":"a","value":"b","expires_at_ms":0}"#, "expires_at_ms", "is 0, must be"),
            (r#"{"key":"a","value":"b","expires_at_ms":"x"}"#, "expires_at_ms", "whole number"),
            (r#"{"key":"a","value":"b","expires_at_ms":7,"expires_at_ms":8}"#, "expires_at_ms", "twice"),
            (r#"{"key":"a","value":"b"} x"#, "row", "column 25"),
            (r#"{"key":"a","value":"b""#, "row", "column 22"),
            (r#"["a","b"]"#, "row", "object"),
            (r#" "a""#, "row", "but a string"),
            ("nonsense", "row", "column 2"),
        ] {
            let problem = problem(line);
            assert!(
                problem.starts_with(&format!("{field}: ")) && problem.contains(what),
                "{line}: {problem}"
            );
        }
        let long = problem(&format!(r#"{{"key":"{}","value":""}}"#, "k".repeat(1_025)));
        assert!(long.contains("1025") && long.contains("1024"), "{long}");
        assert!(parse(b"{\"key\":\"\xff\",\"value\":\"\"}").is_err(), "not UTF-8");
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_back(
            key in proptest::collection::vec(any::<u8>(), 1..20),
            sort in proptest::collection::vec(any::<u8>(), 0..20),
            value in proptest::collection::vec(any::<u8>(), 0..60),
            expires_at_ms in proptest::option::of(LOOKS_LIKE_SECONDS.end..u64::MAX),
            kind in "string|hash|list|set|zset",
        ) {
            let kind = ValueKind::named(&kind).expect("known");
            let mut line = Vec::new();
            write(&mut line, &key, &sort, &value, kind.collection().unwrap_or_default(), expires_at_ms.unwrap_or(0)).expect("a Vec takes all");
            prop_assert_eq!(line.iter().filter(|b| **b == b'\n').count(), 1, "one line");
            prop_assert_eq!(parse(&line), Ok(Row { expires_at_ms, kind, ..row(&key, &sort, &value) }));
        }

        #[test]
        fn junk_is_refused_without_a_panic(junk in proptest::collection::vec(any::<u8>(), 0..60)) {
            if let Ok(row) = parse(&junk) {
                prop_assert!(!row.key.partition_key().is_empty());
            }
        }

        #[test]
        fn text_is_taken_only_if_it_is_json_and_then_as_it_is(
            key in ".*",
            start in "(\"value\":\"[a-z]*\"\\}?)?",
            junk in "[\\[\\]{}:,\"a-z0-9 ]{0,8}",
        ) {
            let line = format!("{{\"key\":{},{start}{junk}", serde_json::Value::from(&*key));
            match parse(line.as_bytes()) {
                Ok(taken) => {
                    let json: serde_json::Value = serde_json::from_str(&line).expect("a row is JSON");
                    prop_assert_eq!(taken, row(key.as_bytes(), b"", json["value"].as_str().expect("a text").as_bytes()));
                }
                Err(_) => prop_assert!(key.is_empty() || !start.ends_with('}') || !junk.is_empty(), "{}", line),
            }
        }
    }
}
