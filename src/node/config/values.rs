//! The values of a configuration, with the place where each was set: a line of the file, or a variable.
//!
//! Why serde's derive is not used: its errors name a line but not the limit, and a variable has no line. Here
//! each error says where the value was set, for which key, what is allowed, and what was written.
//!
//! Invariants:
//! 1. Each value that was given is either taken or refused. If no part of the node uses a key, the key is a
//!    problem.
//! 2. A variable has precedence over the file.

use std::collections::BTreeMap;
use std::fmt;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::variables;
use crate::types::units;

/// Where a value was set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// It was not set, so the default is used.
    Default,
    /// It was not set, and there is no default. `config show` prints an example instead.
    Missing,
    /// In the file.
    File {
        /// The line, counted from 1.
        line: usize,
    },
    /// In the environment variable with this name.
    Env(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Default => f.write_str("default"),
            Source::Missing => f.write_str("not set"),
            Source::File { line } => write!(f, "file, line {line}"),
            Source::Env(name) => f.write_str(name),
        }
    }
}

/// One thing that is wrong with a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Where the value was set; `Default` if it is missing.
    pub source: Source,
    /// The key with its section. It is empty if the file is not valid TOML.
    pub key: String,
    /// What is allowed, and what was written instead.
    pub text: String,
}

/// A value, and where it was set.
#[derive(Debug, Clone)]
struct Item {
    value: Node,
    /// What the user wrote.
    written: String,
    source: Source,
}

#[derive(Debug, Clone)]
enum Node {
    Text(String),
    Number(i128),
    List(Vec<Item>),
    Table(BTreeMap<String, Item>),
    /// A type that no key has.
    Other,
}

/// The values of one table: the whole file, with keys like `section.key`, or one table of a list.
#[derive(Debug, Default)]
pub struct Values {
    items: BTreeMap<String, Item>,
    /// The sources of the values that were taken so far, for [`Values::source`].
    taken: BTreeMap<String, Source>,
    /// The problems that were found so far.
    pub problems: Vec<Problem>,
}

impl Values {
    /// Parses the text of the file. The variables `QUORAL_SECTION_KEY` in `env` have precedence over it.
    /// `known` has all keys, each as section and key. Any other key is refused, and so is a variable that
    /// looks like a misspelt key (see `variables.rs`).
    pub fn parse(text: &str, env: &BTreeMap<String, String>, known: &[(&str, &str)]) -> Values {
        let mut values = Values::default();
        match DeTable::parse(text) {
            Ok(table) => values.add_file(table.into_inner(), text, known),
            Err(error) => {
                let span = error.span();
                let source = span.map_or(Source::Default, |s| Source::File { line: line_of(text, s.start) });
                let text = format!("is not TOML: {}", one_line(error.message()));
                values.problems.push(Problem { source, key: String::new(), text });
            }
        }
        for (name, value) in env {
            values.add_env(name, value, known);
        }
        values
    }

    /// The same without a file: the variables in `env`, and `examples` for the required keys.
    pub fn without_file(examples: &str, env: &BTreeMap<String, String>, known: &[(&str, &str)]) -> Values {
        let mut values = Values::parse(examples, env, known);
        for item in values.items.values_mut().filter(|item| matches!(item.source, Source::File { .. })) {
            set_source(item, &Source::Missing);
        }
        values
    }

    fn add_file(&mut self, table: DeTable<'_>, text: &str, known: &[(&str, &str)]) {
        for (section, content) in table {
            let source = Source::File { line: line_of(text, section.span().start) };
            let section = section.into_inner().into_owned();
            let item = convert(content, text);
            let Node::Table(keys) = item.value else {
                let problem = format!("must be in a section; {}", sections(known));
                self.problems.push(Problem { source, key: section, text: problem });
                continue;
            };
            if known.iter().all(|(name, _)| *name != section) {
                let problem = format!("is not a section; {}", sections(known));
                self.problems.push(Problem { source, key: section, text: problem });
                continue;
            }
            for (key, item) in keys {
                if known.contains(&(section.as_str(), key.as_str())) {
                    self.items.insert(format!("{section}.{key}"), item);
                } else {
                    self.unknown(item.source, &section, &key, known);
                }
            }
        }
    }

    fn add_env(&mut self, name: &str, text: &str, known: &[(&str, &str)]) {
        let Some(rest) = name.strip_prefix("QUORAL_") else { return };
        if variables::is_address_of_a_service(rest, text) || variables::OF_CLIENTS.contains(&rest) {
            return;
        }
        let source = Source::Env(name.to_string());
        let mut sections = known.iter().map(|(section, _)| *section);
        let Some(section) =
            sections.find(|section| rest.starts_with(&format!("{}_", section.to_uppercase())))
        else {
            if let Some(meant) = variables::misspelt(rest, known) {
                let text = format!("is not a setting; {meant} was probably meant");
                self.problems.push(Problem { source, key: rest.to_lowercase(), text });
            }
            return;
        };
        let key = rest[section.len() + 1..].to_lowercase();
        if !known.contains(&(section, key.as_str())) {
            // Releases without these sections ignore variables like QUORAL_HTTP_PORT, so they must not stop an upgraded node.
            if ["http", "redis", "cluster"].contains(&section) && variables::misspelt(rest, known).is_none() {
                return;
            }
            self.unknown(source, section, &key, known);
            if let (Some(problem), Some(meant)) =
                (self.problems.last_mut(), variables::nearest_in(section, rest, known))
            {
                problem.text = format!("{}; the nearest name is {meant}", problem.text);
            }
            return;
        }
        let mut item = match DeValue::parse(text) {
            Ok(value) => convert(value, text),
            Err(_) => {
                Item { value: Node::Text(text.to_string()), written: String::new(), source: Source::Default }
            }
        };
        item.written = text.to_string();
        set_source(&mut item, &source);
        self.items.insert(format!("{section}.{key}"), item);
    }

    fn unknown(&mut self, source: Source, section: &str, key: &str, known: &[(&str, &str)]) {
        let keys: Vec<&str> = known.iter().filter(|(s, _)| *s == section).map(|(_, key)| *key).collect();
        let text = format!("is not a key; [{section}] has {}", keys.join(", "));
        self.problems.push(Problem { source, key: format!("{section}.{key}"), text });
    }

    /// Where the value of `key` was set.
    pub fn source(&self, key: &str) -> Source {
        self.taken.get(key).cloned().unwrap_or(Source::Default)
    }

    /// Adds a problem with `key`.
    pub fn refuse(&mut self, key: &str, text: impl Into<String>) {
        let source = self.source(key);
        self.problems.push(Problem { source, key: key.to_string(), text: text.into() });
    }

    /// Whether there is a value for `key` that has not been taken.
    pub fn has(&self, key: &str) -> bool {
        self.items.contains_key(key)
    }

    /// The text of `key`, which is not taken.
    pub fn peek(&self, key: &str) -> Option<&str> {
        let item = self.items.get(key)?;
        Some(if let Node::Text(text) = &item.value { text } else { &item.written })
    }

    fn take(&mut self, key: &str) -> Option<Item> {
        let item = self.items.remove(key)?;
        self.taken.insert(key.to_string(), item.source.clone());
        Some(item)
    }

    /// Takes a text. The value of a variable may also look like a number.
    pub fn text(&mut self, key: &str) -> Option<String> {
        let item = self.take(key)?;
        match (item.value, &item.source) {
            (Node::Text(text), _) => Some(text),
            (_, Source::Env(_)) => Some(item.written),
            _ => {
                self.refuse(key, format!("must be a text in quotes, not {}", short(&item.written)));
                None
            }
        }
    }

    /// Takes a text, and passes it to `parse`.
    pub fn parsed<T, E: fmt::Display>(
        &mut self,
        key: &str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Option<T> {
        let text = self.text(key)?;
        match parse(&text) {
            Ok(value) => Some(value),
            Err(error) => {
                // The error may begin with the name of the field. The key with its section replaces that.
                let error = error.to_string();
                let field = key.rsplit('.').next().unwrap_or(key);
                let error = error.strip_prefix(&format!("{field}: ")).unwrap_or(&error);
                self.refuse(key, error);
                None
            }
        }
    }

    /// Takes a whole number within `range`. `unit` says what it counts, for the error. A number of milliseconds or bytes may
    /// also be a text with a unit, such as "3h" or "64MiB".
    pub fn number(&mut self, key: &str, range: std::ops::RangeInclusive<u64>, unit: &str) -> Option<u64> {
        let item = self.take(key)?;
        let min = range.start();
        let max = range.end();
        let (units, example) = match unit {
            "ms" => (Some(&units::TIMES), ", or a time such as \"3h\""),
            "bytes" => (Some(&units::SIZES), ", or a size such as \"64MiB\""),
            _ => (None, ""),
        };
        let unit = if unit.is_empty() { String::new() } else { format!(" {unit}") };
        let rule = format!("a whole number from {min} to {max}{unit}{example}");
        let value = match &item.value {
            Node::Text(text) => {
                units.and_then(|units| units::read(text, units)).map(|number| Node::Number(number.into()))
            }
            _ => None,
        };
        match value.unwrap_or(item.value) {
            Node::Number(number) => match u64::try_from(number).ok().filter(|n| range.contains(n)) {
                Some(number) => return Some(number),
                None => self.refuse(key, format!("is {number}, must be {rule}")),
            },
            _ => self.refuse(key, format!("must be {rule}, not {}", short(&item.written))),
        }
        None
    }

    /// Takes `true` or `false`.
    pub fn flag(&mut self, key: &str) -> Option<bool> {
        let item = self.take(key)?;
        match item.written.trim() {
            "true" => Some(true),
            "false" => Some(false),
            _ => {
                self.refuse(key, format!("must be true or false, not {}", short(&item.written)));
                None
            }
        }
    }

    /// Takes a list of texts, and passes each of them to `parse`. A single text may have several that are separated
    /// by commas, as in a variable.
    pub fn texts<T>(&mut self, key: &str, parse: impl Fn(&str) -> Result<T, String>) -> Vec<T> {
        let Some(item) = self.take(key) else { return Vec::new() };
        let texts: Option<Vec<String>> = match item.value {
            Node::Text(text) => Some(text.split(',').map(|part| part.trim().to_owned()).collect()),
            Node::List(list) => list
                .into_iter()
                .map(|element| if let Node::Text(text) = element.value { Some(text) } else { None })
                .collect(),
            _ => None,
        };
        let Some(texts) = texts else {
            self.refuse(key, format!("must be a list of texts, not {}", short(&item.written)));
            return Vec::new();
        };
        let mut values = Vec::new();
        for text in texts {
            match parse(&text) {
                Ok(value) => values.push(value),
                Err(problem) => self.refuse(key, problem),
            }
        }
        values
    }

    /// Takes a list of tables. Each one is returned as [`Values`], with keys like `key[0].name`. `known` has
    /// the allowed names.
    pub fn tables(&mut self, key: &str, known: &[&str]) -> Option<Vec<Values>> {
        let item = self.take(key)?;
        let Node::List(list) = item.value else {
            self.refuse(key, format!("must be a list of tables, not {}", short(&item.written)));
            return None;
        };
        let mut tables = Vec::new();
        for (index, element) in list.into_iter().enumerate() {
            let path = format!("{key}[{index}]");
            let Node::Table(keys) = element.value else {
                let text = format!("must be a table, not {}", short(&element.written));
                self.problems.push(Problem { source: element.source, key: path, text });
                continue;
            };
            let mut values = Values::default();
            // If a key is missing, the problem names the line of its table.
            values.taken.extend(known.iter().map(|name| (format!("{path}.{name}"), element.source.clone())));
            for (name, item) in keys {
                let full = format!("{path}.{name}");
                if known.contains(&name.as_str()) {
                    values.items.insert(full, item);
                } else {
                    let text = format!("is not a key; {key} has {}", known.join(", "));
                    values.problems.push(Problem { source: item.source, key: full, text });
                }
            }
            tables.push(values);
        }
        Some(tables)
    }
}

fn sections(known: &[(&str, &str)]) -> String {
    let mut names: Vec<String> = known.iter().map(|(section, _)| format!("[{section}]")).collect();
    names.dedup();
    format!("the sections are {}", names.join(", "))
}

fn convert(value: Spanned<DeValue<'_>>, text: &str) -> Item {
    let span = value.span();
    let source = Source::File { line: line_of(text, span.start) };
    let written = text.get(span).unwrap_or_default().to_string();
    let value = match value.into_inner() {
        DeValue::String(text) => Node::Text(text.into_owned()),
        DeValue::Integer(number) => {
            i128::from_str_radix(number.as_str(), number.radix()).map_or(Node::Other, Node::Number)
        }
        DeValue::Array(list) => Node::List(list.into_iter().map(|item| convert(item, text)).collect()),
        DeValue::Table(table) => Node::Table(
            table
                .into_iter()
                .map(|(key, item)| (key.into_inner().into_owned(), convert(item, text)))
                .collect(),
        ),
        DeValue::Float(_) | DeValue::Boolean(_) | DeValue::Datetime(_) => Node::Other,
    };
    Item { value, written, source }
}

fn set_source(item: &mut Item, source: &Source) {
    item.source = source.clone();
    match &mut item.value {
        Node::List(list) => list.iter_mut().for_each(|item| set_source(item, source)),
        Node::Table(table) => table.values_mut().for_each(|item| set_source(item, source)),
        _ => {}
    }
}

fn line_of(text: &str, at: usize) -> usize {
    text.as_bytes().iter().take(at).filter(|byte| **byte == b'\n').count() + 1
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn short(text: &str) -> String {
    let text = one_line(text);
    if text.chars().count() <= 60 { text } else { text.chars().take(60).chain(['…']).collect() }
}
