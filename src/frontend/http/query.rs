//! The parameters of a URL. They are bytes, because a key need not be UTF-8.
//!
//! An unknown or repeated name is refused. A misspelt `sort` or `ttl` would otherwise write the wrong key, or keep it for ever.

use std::str::FromStr;

use bytes::Bytes;
use percent_encoding::percent_decode_str;

use crate::text::escape::excerpt;
use crate::types::error::Invalid;
use crate::types::units;

/// A hundred years. A much longer time to live would end at a number that readers of JSON round.
const TIME_MAX_MS: u64 = 36_500 * 86_400_000;

/// The decoded parameters of one request.
#[derive(Debug, Default)]
pub struct Query(Vec<(&'static str, Bytes)>);

/// Decodes a part of a URL. A stray `%` shows that the client does not encode its keys, so that some would be mixed up.
pub fn percent_decoded(field: &str, text: &str) -> Result<Bytes, Invalid> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return Err(Invalid::new(
            field,
            "has a % without two hex digits; the character itself is written %25",
        ));
    }
    Ok(percent_decode_str(text).collect())
}

impl Query {
    /// Reads the part of a URL after `?`. A `+` means a space there, as in forms.
    pub fn parse(query: Option<&str>, known: &[&'static str]) -> Result<Query, Invalid> {
        let mut parsed = Query::default();
        for pair in query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let Some(name) = known.iter().copied().find(|known| *known == name) else {
                let problem = format!("is no parameter of this request, which has: {}", known.join(", "));
                return Err(Invalid::new(excerpt(name.as_bytes()), problem));
            };
            if parsed.get(name).is_some() {
                return Err(Invalid::new(name, "is given twice"));
            }
            parsed.0.push((name, percent_decoded(name, &value.replace('+', " "))?));
        }
        Ok(parsed)
    }

    fn get(&self, name: &str) -> Option<&Bytes> {
        self.0.iter().find(|(given, _)| *given == name).map(|(_, value)| value)
    }

    /// A parameter without `=` is empty.
    pub fn bytes(&self, name: &str) -> Option<Bytes> {
        self.get(name).cloned()
    }

    /// Fails if the parameter is not UTF-8.
    pub fn text(&self, name: &str) -> Result<Option<&str>, Invalid> {
        self.read(name, "UTF-8", Some)
    }

    /// `expected` ends the sentence "must be" in the error.
    pub fn parsed<T: FromStr>(&self, name: &str, expected: &str) -> Result<Option<T>, Invalid> {
        self.read(name, expected, |text| text.parse().ok())
    }

    /// Python writes `True`, so the letter case does not count.
    pub fn flag(&self, name: &str) -> Result<Option<bool>, Invalid> {
        self.read(name, "true or false", |text| text.to_ascii_lowercase().parse().ok())
    }

    /// A time with its unit, in milliseconds.
    pub fn millis(&self, name: &str) -> Result<Option<u64>, Invalid> {
        self.get(name).map(|given| parse_millis(name, given)).transpose()
    }

    fn read<'a, T>(
        &'a self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&'a str) -> Option<T>,
    ) -> Result<Option<T>, Invalid> {
        let Some(bytes) = self.get(name) else { return Ok(None) };
        let refused = || Invalid::new(name, format!("is \"{}\", must be {expected}", excerpt(bytes)));
        str::from_utf8(bytes).ok().and_then(parse).map(Some).ok_or_else(refused)
    }
}

/// Parses a time with its unit into milliseconds.
pub fn parse_millis(field: &str, given: &[u8]) -> Result<u64, Invalid> {
    let expected = "a time from 1ms to 36500d with its unit, such as 5s, 10m or 2h";
    let refused = || Invalid::new(field, format!("is \"{}\", must be {expected}", excerpt(given)));
    let ms = str::from_utf8(given).ok().and_then(|text| units::read(text, &units::TIMES));
    ms.filter(|ms| (1..=TIME_MAX_MS).contains(ms)).ok_or_else(refused)
}
