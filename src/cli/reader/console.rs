//! Turns the rows of the CSV that DynamoDB's console writes into items.
//!
//! Today's console has types only inside lists and maps, so other cells stay strings. The console of earlier years gave each column
//! a type, as in `price (N)`.
//!
//! The console quotes a string twice if it has a comma, a quote, a line break, or a space at either end, and both layers are removed. The
//! strings `[]` and `{}` become an empty list and an empty map. Of the harm that a spreadsheet does, only keys such as `1.23457E+11` are noticed.

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;

use super::dynamodb::{Item, Number, Typed};
use crate::text::escape::excerpt;
use crate::text::rows::is_named;
use crate::types::error::Invalid;
use crate::types::limits::VALUE_BYTES_MAX;

const TYPES: [&str; 10] = ["S", "N", "B", "BOOL", "NULL", "L", "M", "SS", "NS", "BS"];

/// The names that the column of a key can have in a header with types.
pub fn typed_key_names(name: &str) -> [String; 3] {
    ["S", "N", "B"].map(|kind| format!("{name} ({kind})"))
}

fn is_field(name: &str, field: Option<&str>) -> bool {
    field.is_some_and(|field| is_named(name, field))
}

/// The header was found by the column of the key. If that does not have the plain name, it has a type.
pub fn has_types(cells: &[(String, &str)], key_field: Option<&str>) -> bool {
    !cells.iter().any(|(column, _)| is_field(column, key_field))
}

/// An empty cell is an attribute that the item lacks.
pub fn item(
    cells: Vec<(String, &str)>,
    key_field: Option<&str>,
    sort_field: Option<&str>,
) -> Result<Item, Invalid> {
    Invalid::check_max("item", cells.iter().map(|(_, cell)| cell.len()).sum(), VALUE_BYTES_MAX, "bytes")?;
    let has_types = has_types(&cells, key_field);
    let mut item = Item::new();
    for (column, cell) in cells.iter().filter(|(_, cell)| !cell.is_empty()) {
        let (name, value) = match name_and_type(column) {
            Some((name, kind)) if has_types => (name, typed_cell(name, kind, cell)?),
            _ => (column.as_str(), without_type(cell)),
        };
        if (is_field(name, key_field) || is_field(name, sort_field)) && is_rounded(cell) {
            let problem = "which a spreadsheet has rounded; load the file as the console has written it";
            return Err(Invalid::new(name, format!("is {cell}, {problem}")));
        }
        item.insert(name.to_owned(), value);
    }
    Ok(item)
}

/// The value of a cell in a column of this type. `name` is for the error.
pub fn typed_cell(name: &str, kind: &str, cell: &str) -> Result<Typed, Invalid> {
    let wrong = || Invalid::new(name, format!("is {}, not of the type {kind}", excerpt(cell.as_bytes())));
    of_type(kind, cell).ok_or_else(wrong)
}

/// Splits a column such as `price (N)`.
pub fn name_and_type(column: &str) -> Option<(&str, &str)> {
    column.strip_suffix(')')?.rsplit_once(" (").filter(|(_, kind)| TYPES.contains(kind))
}

fn json<T: DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_str(text).ok()
}

/// The members of a set, which is written as `{"a", "b"}`.
fn members<T: DeserializeOwned>(cell: &str) -> Option<Vec<T>> {
    json(&format!("[{}]", cell.trim().strip_prefix('{')?.strip_suffix('}')?))
}

fn of_type(kind: &str, cell: &str) -> Option<Typed> {
    let number = |text: &str| Number::try_from(text.trim_matches('"').to_owned()).ok();
    Some(match kind {
        "N" => Typed::N(number(cell)?),
        // Spreadsheets write TRUE.
        "BOOL" => Typed::Bool(cell.to_ascii_lowercase().parse().ok()?),
        "NULL" => Typed::Null(IgnoredAny),
        "L" => Typed::L(json(cell)?),
        "M" => Typed::M(json(cell)?),
        "B" => Typed::B(cell.to_owned()),
        "SS" => Typed::Ss(members(cell)?),
        "BS" => Typed::Bs(members(cell)?),
        "NS" => {
            let members: Vec<Box<RawValue>> = members(cell)?;
            Typed::Ns(members.iter().map(|member| number(member.get())).collect::<Option<_>>()?)
        }
        _ => Typed::S(cell.to_owned()),
    })
}

/// The type of a cell that is a list or a map of typed values, as the console writes them.
pub fn container_type(cell: &str) -> Option<&'static str> {
    match cell.as_bytes().first()? {
        b'[' if !json::<Vec<Typed>>(cell)?.is_empty() => Some("L"),
        b'{' if !json::<Item>(cell)?.is_empty() => Some("M"),
        _ => None,
    }
}

/// A string with a quote in it has been quoted twice, so it can't be mistaken for a list, a map or a set.
fn without_type(cell: &str) -> Typed {
    let value = match cell.as_bytes()[0] {
        b'"' => unquoted(cell).map(Typed::S),
        b'[' => of_type("L", cell),
        b'{' => of_type("M", cell).or_else(|| of_type("SS", cell)),
        _ => None,
    };
    value.unwrap_or_else(|| Typed::S(cell.to_owned()))
}

/// The console quotes each string that needs it in CSV, and then quotes all cells once more. `None` unless the cell is exactly what
/// the first step makes of a string.
fn unquoted(cell: &str) -> Option<String> {
    let inner = cell.strip_prefix('"')?.strip_suffix('"')?;
    let needs_quotes = inner.contains([',', '"', '\r', '\n', '\u{feff}']) || inner.trim() != inner;
    let has_lone_quote = inner.split("\"\"").any(|part| part.contains('"'));
    if needs_quotes && !has_lone_quote { Some(inner.replace("\"\"", "\"")) } else { None }
}

/// Whether this is how a spreadsheet saves a long number, as in `1.23457E+11` or `1,23457E+11`.
pub fn is_rounded(cell: &str) -> bool {
    let is_digits = |text: &[u8]| text.iter().all(u8::is_ascii_digit);
    match cell.as_bytes() {
        [b'1'..=b'9', b'.' | b',', fraction @ .., b'E', b'+', b'1'..=b'9', b'0'..=b'9'] => {
            fraction.len() <= 5 && is_digits(fraction)
        }
        _ => false,
    }
}
