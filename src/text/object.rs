//! A JSON object whose reader takes the fields one by one. Keys and values are written as in [`super::rows`].
//!
//! A field that is null, given twice or not taken is refused. Otherwise a mistake in a condition would give a write without one.

use std::str::FromStr;

use bytes::Bytes;

use super::escape::excerpt;
use super::rows::{Given, fields_of};
use crate::types::error::Invalid;

/// The fields that were not taken yet.
pub struct Object<'a>(Vec<(String, Given<'a>)>);

impl<'a> Object<'a> {
    pub fn parse(json: &'a str) -> Result<Object<'a>, Invalid> {
        fields_of(json).map(Object)
    }

    fn take(&mut self, field: &str) -> Result<Option<Given<'a>>, Invalid> {
        let mut found = self.0.extract_if(.., |(name, _)| name == field).map(|(_, given)| given);
        match (found.next(), found.next()) {
            (_, Some(_)) => Err(Invalid::new(field, "is given twice")),
            (Some(Given::Json("null")), None) => Err(Invalid::new(field, "must not be null")),
            (given, None) => Ok(given),
        }
    }

    /// Takes a string or a number.
    pub fn text(&mut self, field: &str) -> Result<Option<String>, Invalid> {
        self.take(field)?.map(|given| given.text(field)).transpose()
    }

    /// Takes an integer, which may be in quotes.
    pub fn integer<T: FromStr>(&mut self, field: &str) -> Result<Option<T>, Invalid> {
        let Some(text) = self.text(field)? else { return Ok(None) };
        text.parse().map(Some).map_err(|_| {
            Invalid::new(
                field,
                format!("is \"{}\", must be a whole number of 64 bits", excerpt(text.as_bytes())),
            )
        })
    }

    pub fn flag(&mut self, field: &str) -> Result<Option<bool>, Invalid> {
        match self.take(field)? {
            None => Ok(None),
            Some(Given::Json("true")) => Ok(Some(true)),
            Some(Given::Json("false")) => Ok(Some(false)),
            Some(_) => Err(Invalid::new(field, "must be true or false")),
        }
    }

    /// Takes `field`, or its form in base64, whose name ends in `_b64`.
    pub fn bytes(&mut self, field: &str) -> Result<Option<Bytes>, Invalid> {
        let in_base64 = format!("{field}_b64");
        match (self.take(field)?, self.take(&in_base64)?) {
            (Some(_), Some(_)) => Err(Invalid::new(in_base64, format!("{field} is given twice"))),
            (Some(given), None) => given.bytes(field).map(Some),
            (None, Some(given)) => given.bytes(&in_base64).map(Some),
            (None, None) => Ok(None),
        }
    }

    /// Fails if a field is left. `what` names the object in the error.
    pub fn finish(self, what: &str) -> Result<(), Invalid> {
        match self.0.first() {
            Some((name, _)) => Err(Invalid::new(excerpt(name.as_bytes()), format!("is no field of {what}"))),
            None => Ok(()),
        }
    }
}
