//! Turns a row of plain JSON or CSV into an item of a DynamoDB table. A row of a dump stays as it is.
//!
//! The schema gives the types of the key attributes and of the TTL attribute. Other values keep the types that JSON has. Other cells are
//! strings, as in Amazon's import, unless their column has a type, as in `price (N)`. A guess would turn the postcode `01234` into 1234.
//!
//! The row is rewritten as typed JSON, and then passes the API's own checks. Numbers stay text on that way, so they keep all digits.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::{console, dynamodb, table_row};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::{ITEM_JSON_BYTES, NESTING};
use crate::dynamodb::number::Number;
use crate::dynamodb::table::Table;
use crate::dynamodb::value::Item;
use crate::text::escape::excerpt;
use crate::text::rows::{self, Given, Row, is_named};
use crate::types::attribute::ScalarType;
use crate::types::error::Invalid;

/// How many names of a row an error lists.
const NAMES_SHOWN: usize = 20;

/// Whether a row that has the fields of a dump comes from one. That is in doubt only if the table's key is named like such a field.
fn is_dumped(row: &Row, table: &Table) -> bool {
    rows::field_named(&table.key.partition.name).is_err() || is_item(row)
}

/// Whether the value is an item in typed JSON, as in the dump of a table.
pub fn is_item(row: &Row) -> bool {
    Item::from_json(&row.value).is_ok_and(|item| !item.is_empty())
}

pub fn of_json(json: &[u8], table: &Table) -> Result<Row, Invalid> {
    if let Ok(row) = rows::parse(json, None)
        && is_dumped(&row, table)
    {
        return Ok(row);
    }
    let json = rows::json_text(json)?;
    let fields = rows::fields_of(json)?;
    row(&fields, table).map_err(|problem| other_form(json, &fields, table).unwrap_or(problem))
}

pub fn of_cells(cells: &[(String, &str)], table: &Table) -> Result<Row, Invalid> {
    dumped_cells(cells, table).map_or_else(|| row(&fields_of_cells(cells), table), Ok)
}

fn dumped_cells(cells: &[(String, &str)], table: &Table) -> Option<Row> {
    rows::from_cells(cells.to_vec(), None).ok().filter(|row| is_dumped(row, table))
}

fn fields_of_cells<'a>(cells: &[(String, &'a str)]) -> Vec<(String, Given<'a>)> {
    cells.iter().map(|(name, cell)| (name.clone(), Given::Cell(cell))).collect()
}

/// Names the columns that have no type. Otherwise a user would learn of them only when an `ADD` fails.
pub fn note_on_strings(cells: &[(String, &str)], table: &Table) -> Option<String> {
    let fields = fields_of_cells(cells);
    let declared = declared_types(table);
    let mut untyped = attributes(&fields, table, &declared);
    untyped.retain(|column| column.header_type.is_none() && !declared.contains_key(column.name));
    if untyped.is_empty() || dumped_cells(cells, table).is_some() {
        return None;
    }
    let names =
        Vec::from_iter(untyped.iter().take(NAMES_SHOWN).map(|column| excerpt(column.name.as_bytes())));
    Some(format!(
        "columns without a type become strings: {}. The header can give types, as in `price (N)` or `paid (BOOL)`",
        names.join(", ")
    ))
}

/// Explains a refused row that is typed JSON, or that has the rows in one of its fields.
fn other_form(json: &str, fields: &[(String, Given<'_>)], table: &Table) -> Option<Invalid> {
    let key = &table.key.partition.name;
    let is_typed = |json: &str| dynamodb::from_json(json.as_bytes()).is_ok_and(|item| item.contains_key(key));
    let typed = || Some(Invalid::new("row", "is DynamoDB's typed JSON; add --dynamodb"));
    if is_typed(json) {
        return typed();
    }
    if fields.iter().any(|(name, _)| is_named(name, key)) {
        return None;
    }
    fields.iter().find_map(|(name, given)| {
        let Given::Json(json) = given else { return None };
        let first = serde_json::from_str::<Vec<&RawValue>>(json).ok()?.first()?.get();
        if is_typed(first) {
            return typed();
        }
        let has_key = rows::fields_of(first).ok()?.iter().any(|(name, _)| is_named(name, key));
        let name = excerpt(name.as_bytes());
        let problem = format!("has the rows in one field; load the output of `jq '.[\"{name}\"]' FILE`");
        has_key.then(|| Invalid::new("row", problem))
    })
}

/// A field with the name of its attribute, and the type that a header gives it.
struct Attribute<'a> {
    name: &'a str,
    header_type: Option<&'a str>,
    given: Given<'a>,
}

fn row(fields: &[(String, Given<'_>)], table: &Table) -> Result<Row, Invalid> {
    let length =
        |(name, Given::Json(text) | Given::Cell(text)): &(String, Given<'_>)| name.len() + text.len();
    Invalid::check_max("item", fields.iter().map(length).sum(), ITEM_JSON_BYTES, "bytes")?;
    let declared = declared_types(table);
    let mut seen = BTreeSet::new();
    let mut members = BTreeMap::new();
    for attribute in attributes(fields, table, &declared) {
        let name = attribute.name;
        if !seen.insert(name) {
            return Err(Invalid::new(excerpt(name.as_bytes()), "is given twice"));
        }
        if let Some(typed) = attribute.typed(declared.get(name).copied())? {
            members.insert(name, typed);
        }
    }
    if let Some(key) = table.key.names().find(|key| !members.contains_key(key)) {
        let names = fields.iter().take(NAMES_SHOWN).map(|(name, _)| excerpt(name.as_bytes()));
        let names = Vec::from_iter(names).join(", ");
        let problem =
            format!("is missing, empty or null, but it is a key of the table; the row has: {names}");
        return Err(Invalid::new(excerpt(key.as_bytes()), problem));
    }
    table_row::checked(&object(members), |item| table.admit(item))
}

fn declared_types(table: &Table) -> BTreeMap<&str, ScalarType> {
    let ttl = table.ttl_attribute.iter().map(|name| (name.as_str(), ScalarType::Number));
    let keys = table.key_attributes().into_iter().map(|key| (key.name.as_str(), key.kind));
    ttl.chain(keys).collect()
}

/// A key of the table may be written in another letter case, because the row would be refused otherwise. Other names stay as they are.
fn attributes<'a>(
    fields: &'a [(String, Given<'a>)],
    table: &'a Table,
    declared: &BTreeMap<&str, ScalarType>,
) -> Vec<Attribute<'a>> {
    let mut attributes = Vec::new();
    for (name, given) in fields {
        let has_header = matches!(given, Given::Cell(_)) && !declared.contains_key(name.as_str());
        attributes.push(match console::name_and_type(name) {
            Some((name, kind)) if has_header => Attribute { name, header_type: Some(kind), given: *given },
            _ => Attribute { name, header_type: None, given: *given },
        });
    }
    for wanted in table.key.names() {
        if attributes.iter().any(|attribute| attribute.name == wanted) {
            continue;
        }
        for Attribute { name, .. } in &mut attributes {
            if is_named(name, wanted) && !declared.contains_key(*name) {
                *name = wanted;
            }
        }
    }
    attributes
}

impl Attribute<'_> {
    /// The value as typed JSON. `None` if the item lacks the attribute.
    fn typed(&self, declared: Option<ScalarType>) -> Result<Option<String>, Invalid> {
        let field = excerpt(self.name.as_bytes());
        let typed = match (self.given, self.header_type, declared) {
            (Given::Cell(""), _, _) | (Given::Json("null"), _, Some(_)) => return Ok(None),
            (Given::Cell(cell), _, Some(_)) | (Given::Cell(cell), Some("N"), _)
                if console::is_rounded(cell) =>
            {
                let problem = "which a spreadsheet has rounded; save the column with all its digits";
                return Err(Invalid::new(field, format!("is {cell}, {problem}")));
            }
            (Given::Cell(cell), Some(kind), _) => {
                table_row::typed(&console::typed_cell(&field, kind, cell)?).to_string()
            }
            (given, _, Some(kind)) => scalar(&field, kind, &given.text(&field)?)?,
            (Given::Cell(cell), None, None) => {
                if let Some(kind) = console::container_type(cell) {
                    let problem = format!(
                        "has typed JSON, as in a download from the AWS console; name the column `{field} ({kind})`, or `{field} (S)` to keep the text"
                    );
                    return Err(Invalid::new(field, problem));
                }
                json!({ "S": cell }).to_string()
            }
            (Given::Json(json), _, None) => {
                typed_json(json, 0).map_err(|why| Invalid::new(field, why.to_string()))?
            }
        };
        Ok(Some(typed))
    }
}

fn scalar(field: &str, kind: ScalarType, text: &str) -> Result<String, Invalid> {
    let text = match kind {
        ScalarType::String => text,
        ScalarType::Number => {
            if text.trim().parse::<Number>().is_err() {
                let wanted = "the table's schema wants a number of up to 38 digits, such as -12.5";
                return Err(Invalid::new(
                    field,
                    format!("is \"{}\", but {wanted}", excerpt(text.as_bytes())),
                ));
            }
            text.trim()
        }
        ScalarType::Binary => {
            rows::parse_base64(field, text)?;
            text
        }
    };
    Ok(json!({ kind.name(): text }).to_string())
}

/// `json` is valid, and has no space around it. `depth` counts the lists and maps around it.
fn typed_json(json: &str, depth: usize) -> Result<String, BadInput> {
    if depth == NESTING {
        return Err(BadInput::new(format!("is nested deeper than the limit of {NESTING} levels")));
    }
    Ok(match json.as_bytes().first() {
        Some(b'"') => {
            serde_json::from_str::<String>(json)?;
            format!(r#"{{"S":{json}}}"#)
        }
        Some(b't' | b'f') => format!(r#"{{"BOOL":{json}}}"#),
        Some(b'n') => r#"{"NULL":true}"#.to_owned(),
        Some(b'[') => {
            let mut elements = Vec::new();
            for element in serde_json::from_str::<Vec<&RawValue>>(json)? {
                elements.push(typed_json(element.get(), depth + 1)?);
            }
            format!(r#"{{"L":[{}]}}"#, elements.join(","))
        }
        Some(b'{') => {
            let mut members = Vec::new();
            for (name, value) in serde_json::from_str::<BTreeMap<String, &RawValue>>(json)? {
                members.push((name, typed_json(value.get(), depth + 1)?));
            }
            format!(r#"{{"M":{}}}"#, object(members))
        }
        _ => {
            json.parse::<Number>()?;
            format!(r#"{{"N":"{json}"}}"#)
        }
    })
}

/// Each member has its name, and its value as JSON.
fn object(members: impl IntoIterator<Item = (impl Into<Value>, String)>) -> String {
    let members = members.into_iter().map(|(name, json)| format!("{}:{json}", Into::<Value>::into(name)));
    format!("{{{}}}", Vec::from_iter(members).join(","))
}
