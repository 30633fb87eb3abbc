//! Reads the parameters of a request.
//!
//! A parameter stays raw JSON until the operation asks for it with a type and a limit. A parameter that is `null` counts as
//! missing, and of one that is given twice the last counts.
//!
//! Amazon ignores members that are not parameters, and clients that write their own JSON rely on that. So a member that is never asked
//! for is ignored too, unless it is in [`LEFT_OUT`]. A test compares that list with the API model of boto3.

use std::fmt::{self, Display};
use std::ops::RangeInclusive;

use serde::Deserialize;
use serde::de::{Deserializer as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::dynamodb::error::{BadInput, echo};
use crate::dynamodb::json::Flag;
use crate::dynamodb::value::Item;
use crate::types::limits::LONG_NAME_BYTES;
use crate::types::policy::check_long_name;
use crate::types::time::WallMs;

/// The members of an object of parameters. No object of the API has a quarter as many.
const PARAMETERS_MAX: usize = 128;
/// Amazon's parameters for features that Quoral does not have. To ignore one would be to promise its effect.
const LEFT_OUT: [&str; 10] = [
    "DisassociationProtectionEnabled",
    "GlobalTableSettingsReplicationMode",
    "GlobalTableSourceArn",
    "GlobalTableWitnessUpdates",
    "MultiRegionConsistency",
    "ReplicaUpdates",
    "ResourcePolicy",
    "VectorIndexOverride",
    "VectorIndexUpdates",
    "VectorIndexes",
];
/// The shortest name of a table or an index.
pub const NAME_BYTES_MIN: usize = 3;
const ARN_BYTES: usize = 1_024;
/// The end of the year 9999, in seconds since 1970.
const TIME_MAX: i64 = 253_402_300_799;

/// A value in a request.
pub struct Field<'a> {
    /// Where it is, as Amazon's errors say it: `keySchema.1.member.keyType`.
    path: String,
    pub json: &'a str,
    /// The setting `dynamodb.strict`.
    pub is_strict: bool,
}

/// The members of an object that were not taken yet.
pub struct Fields<'a> {
    path: String,
    members: Vec<(String, &'a str)>,
    /// The setting `dynamodb.strict`.
    pub is_strict: bool,
}

/// Takes the first members of an object, or the first elements of an array with empty names, and skips the rest.
struct First(usize);

impl<'de> Visitor<'de> for First {
    type Value = Vec<(String, &'de str)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("another type")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some((name, value)) = object.next_entry::<String, &RawValue>()? {
            members.push((name, value.get()));
            if members.len() == self.0 {
                while object.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
                break;
            }
        }
        Ok(members)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Self::Value, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = array.next_element::<&RawValue>()? {
            if elements.len() < self.0 {
                elements.push((String::new(), element.get()));
            }
        }
        Ok(elements)
    }
}

/// Amazon's error for values that break the constraints of its API model. Each of `broken` comes from [`constraint`].
fn detected(broken: &[String]) -> BadInput {
    let plural = if broken.len() == 1 { "" } else { "s" };
    BadInput::new(format!("{} validation error{plural} detected: {}", broken.len(), broken.join("; ")))
}

fn constraint(value: Option<&str>, path: &str, rule: &dyn Display) -> String {
    let value = value.map_or(String::new(), |value| format!(" {value}"));
    format!("Value{value} at '{path}' failed to satisfy constraint: {rule}")
}

/// The error for one broken constraint. `value` is shown as it is.
pub fn violation(value: Option<&str>, path: &str, rule: impl Display) -> BadInput {
    detected(&[constraint(value, path, &rule)])
}

/// Checks the name of a table or an index.
fn checked_name(path: &str, name: &str) -> Result<String, BadInput> {
    let rule = match name.len() {
        0 => "have length greater than or equal to 1".into(),
        1..NAME_BYTES_MIN => format!("have length greater than or equal to {NAME_BYTES_MIN}"),
        NAME_BYTES_MIN..=LONG_NAME_BYTES if check_long_name(path, name).is_ok() => return Ok(name.to_owned()),
        NAME_BYTES_MIN..=LONG_NAME_BYTES => "satisfy regular expression pattern: [a-zA-Z0-9_.-]+".into(),
        _ => format!("have length less than or equal to {LONG_NAME_BYTES}"),
    };
    Err(violation(Some(&format!("'{}'", echo(name))), path, format!("Member must {rule}")))
}

/// The name in an ARN such as `arn:aws:dynamodb:REGION:ACCOUNT:table/NAME`. Any region and account are accepted.
pub fn name_in_arn(arn: &str) -> Option<&str> {
    match Vec::from_iter(arn.splitn(6, ':'))[..] {
        ["arn", _, "dynamodb", _, _, resource] if arn.len() <= ARN_BYTES => resource.strip_prefix("table/"),
        _ => None,
    }
}

/// The name of a table, which a request may also give as an ARN.
pub fn table_name(given: &str) -> Result<String, BadInput> {
    checked_name("tableName", name_in_arn(given).unwrap_or(given))
}

impl<'a> Field<'a> {
    /// The whole body of a request.
    pub fn body(body: &'a [u8]) -> Result<Field<'a>, BadInput> {
        let json =
            str::from_utf8(body).map_err(|_| BadInput::Malformed("The request is not UTF-8".into()))?;
        Ok(Field { path: String::new(), json, is_strict: false })
    }

    /// Sets `is_strict` for this value and all that are in it.
    pub fn with_strictness(self, is_strict: bool) -> Field<'a> {
        Field { is_strict, ..self }
    }

    fn malformed(&self, error: &serde_json::Error) -> BadInput {
        let place = if self.path.is_empty() { "request" } else { &self.path };
        BadInput::Malformed(format!("{place}: {}", echo(&error.to_string())))
    }

    fn parse<T: Deserialize<'a>>(&self) -> Result<T, BadInput> {
        serde_json::from_str(self.json).map_err(|error| self.malformed(&error))
    }

    fn broken(&self, rule: &str) -> String {
        let whole = self.json.trim_matches('"');
        let is_cut_list = self.json.starts_with('[') && echo(whole).len() < whole.len();
        let value = format!("'{}{}'", echo(whole), if is_cut_list { "...]" } else { "" });
        constraint(Some(&value), &self.path, &format!("Member must {rule}"))
    }

    fn check_range(&self, what: &str, number: i64, range: RangeInclusive<i64>) -> Result<(), BadInput> {
        let rule = if number < *range.start() {
            format!("have {what} greater than or equal to {}", range.start())
        } else if number > *range.end() {
            format!("have {what} less than or equal to {}", range.end())
        } else {
            return Ok(());
        };
        Err(detected(&[self.broken(&rule)]))
    }

    pub fn text(self) -> Result<String, BadInput> {
        self.parse()
    }

    /// A text of 1 to `most` characters.
    pub fn short_text(self, most: usize) -> Result<String, BadInput> {
        let text: String = self.parse()?;
        self.check_range("length", text.chars().count() as i64, 1..=most as i64)?;
        Ok(text)
    }

    /// A text whose length is checked only if the request is strict.
    pub fn short_text_if_strict(self, most: usize) -> Result<String, BadInput> {
        if self.is_strict { self.short_text(most) } else { self.text() }
    }

    pub fn flag(self) -> Result<bool, BadInput> {
        self.parse().map(|Flag(is_set)| is_set)
    }

    /// Amazon drops a fraction. Some languages write each number with one.
    pub fn integer(self, range: RangeInclusive<i64>) -> Result<i64, BadInput> {
        let number = self.parse::<i64>().or_else(|_| self.parse::<f64>().map(|number| number as i64))?;
        self.check_range("value", number, range)?;
        Ok(number)
    }

    /// A time in seconds since 1970, with a fraction.
    pub fn time(self) -> Result<WallMs, BadInput> {
        let seconds: f64 = self.parse()?;
        self.check_range("value", seconds.floor() as i64, 0..=TIME_MAX)?;
        Ok(WallMs((seconds * 1_000.0).round() as u64))
    }

    /// The name of an index, or that of a table where no ARN is allowed.
    pub fn name(self) -> Result<String, BadInput> {
        checked_name(&self.path, &self.parse::<String>()?)
    }

    pub fn item(self) -> Result<Item, BadInput> {
        Item::from_json(self.json.as_bytes())
    }

    /// The inner error is the broken constraint.
    fn find_choice(&self, choices: &[&'static str]) -> Result<Result<&'static str, String>, BadInput> {
        let text: String = self.parse()?;
        let found = choices.iter().copied().find(|choice| *choice == text);
        Ok(found.ok_or_else(|| self.broken(&format!("satisfy enum value set: [{}]", choices.join(", ")))))
    }

    pub fn choice(self, choices: &[&'static str]) -> Result<&'static str, BadInput> {
        self.find_choice(choices)?.map_err(|broken| detected(&[broken]))
    }

    /// The first elements of an array. There is one more than `most` if the array is too long.
    pub fn first_elements(&self, most: usize) -> Result<Vec<Field<'a>>, BadInput> {
        let elements = serde_json::Deserializer::from_str(self.json).deserialize_seq(First(most + 1));
        let elements = elements.map_err(|error| self.malformed(&error))?;
        let field = |(at, (_, json))| Field {
            path: format!("{}.{at}.member", self.path),
            json,
            is_strict: self.is_strict,
        };
        Ok((1_usize..).zip(elements).map(field).collect())
    }

    pub fn list<T>(
        self,
        length: RangeInclusive<usize>,
        read: impl FnMut(Field<'a>) -> Result<T, BadInput>,
    ) -> Result<Vec<T>, BadInput> {
        let elements = self.first_elements(*length.end())?;
        self.check_range("length", elements.len() as i64, *length.start() as i64..=*length.end() as i64)?;
        elements.into_iter().map(read).collect()
    }

    fn members(&self, most: usize) -> Result<Vec<(String, &'a str)>, BadInput> {
        let mut parser = serde_json::Deserializer::from_str(self.json);
        let members = parser.deserialize_map(First(most + 1)).map_err(|error| self.malformed(&error))?;
        parser.end().map_err(|error| self.malformed(&error))?;
        self.check_range("length", members.len() as i64, 0..=most as i64)?;
        Ok(members)
    }

    /// The entries of an object whose names the client has chosen.
    pub fn entries(self, most: usize) -> Result<Vec<(String, Field<'a>)>, BadInput> {
        let entry = |(name, json): (String, &'a str)| {
            let path = format!("{}.{}.member", self.path, echo(&name));
            (name, Field { path, json, is_strict: self.is_strict })
        };
        Ok(self.members(most)?.into_iter().map(entry).collect())
    }

    /// Reads an object of parameters, and refuses those of [`LEFT_OUT`].
    pub fn object<T>(self, read: impl FnOnce(&mut Fields<'a>) -> Result<T, BadInput>) -> Result<T, BadInput> {
        let mut fields = Fields::of(self)?;
        let value = read(&mut fields)?;
        fields.refuse_left_out()?;
        Ok(value)
    }
}

impl<'a> Fields<'a> {
    fn of(field: Field<'a>) -> Result<Fields<'a>, BadInput> {
        let mut members = field.members(PARAMETERS_MAX)?;
        members.retain(|(_, json)| *json != "null");
        Ok(Fields { path: field.path, members, is_strict: field.is_strict })
    }

    pub fn refuse_left_out(&self) -> Result<(), BadInput> {
        match self.members.iter().find(|(name, _)| LEFT_OUT.contains(&name.as_str())) {
            Some((name, _)) => Err(BadInput::new(format!("Quoral does not support the parameter {name}"))),
            None => Ok(()),
        }
    }

    fn path_of(&self, name: &'static str) -> String {
        let mut path = [self.path.as_str(), if self.path.is_empty() { "" } else { "." }, name].concat();
        let initial = path.len() - name.len();
        path[initial..=initial].make_ascii_lowercase();
        path
    }

    /// The members that were not taken yet, each with its JSON.
    pub fn rest(&self) -> &[(String, &'a str)] {
        &self.members
    }

    pub fn has(&self, name: &str) -> bool {
        self.members.iter().any(|(given, _)| given == name)
    }

    pub fn take(&mut self, name: &'static str) -> Option<Field<'a>> {
        let (_, json) = self.members.extract_if(.., |(given, _)| given == name).last()?;
        Some(Field { path: self.path_of(name), json, is_strict: self.is_strict })
    }

    pub fn required(&mut self, name: &'static str) -> Result<Field<'a>, BadInput> {
        self.take(name).ok_or_else(|| self.missing(name))
    }

    pub fn missing(&self, name: &'static str) -> BadInput {
        violation(Some("null"), &self.path_of(name), "Member must not be null")
    }

    pub fn optional<T>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(Field<'a>) -> Result<T, BadInput>,
    ) -> Result<Option<T>, BadInput> {
        self.take(name).map(read).transpose()
    }

    pub fn table_name(&mut self) -> Result<String, BadInput> {
        table_name(&self.required("TableName")?.text()?)
    }

    /// Takes optional parameters, each with its possible values. The error names all that have another value.
    pub fn choices<const N: usize>(
        &mut self,
        parameters: [(&'static str, &[&'static str]); N],
    ) -> Result<[Option<&'static str>; N], BadInput> {
        let mut chosen = [None; N];
        let mut broken = Vec::new();
        for (at, (name, choices)) in parameters.into_iter().enumerate() {
            let Some(field) = self.take(name) else { continue };
            match field.find_choice(choices)? {
                Ok(choice) => chosen[at] = Some(choice),
                Err(constraint) => broken.push(constraint),
            }
        }
        if broken.is_empty() { Ok(chosen) } else { Err(detected(&broken)) }
    }
}
