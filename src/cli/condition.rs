//! The conditions of `put`, `del` and `touch`, and how the answer to a conditional write is shown.
//!
//! A write that was not applied has exit code 4, and stderr says what the key holds. JSON: `{"key","sort","applied"}`, with `"stamp"`
//! if it was applied, and otherwise with `"current"`, which is a sibling as `get` prints it, or null.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use clap::Args;
use quoral_client::{Conditional, Stamp, Verdict};
use serde_json::{Map, Value};

use super::global::Global;
use super::output::{self, CliError, CliResult, Exit};
use super::request::{key_object, millis, show_key, siblings_json};
use crate::proto;
use crate::text::escape::excerpt;
use crate::types::ids::RequestId;
use crate::types::key::Key;

/// The conditions on a value that is there.
#[derive(Debug, Clone, Args)]
pub struct ConditionArgs {
    /// In a cas keyspace: only if the value has this timestamp, else exit 4.
    ///
    /// `quoral get KEY --stamp` prints it.
    #[arg(long, value_name = "STAMP", value_parser = parse_stamp, group = "condition")]
    if_stamp: Option<u64>,
    /// In a cas keyspace: only if the key has this value, else exit 4.
    #[arg(long, value_name = "OLD", allow_negative_numbers = true, group = "condition")]
    if_value: Option<OsString>,
}

fn parse_stamp(text: &str) -> Result<u64, &'static str> {
    text.trim().parse().map_err(|_| "must be a whole number, as `quoral get KEY --stamp` prints it")
}

impl ConditionArgs {
    /// At most one of this and [`ConditionArgs::value`] is given.
    pub fn stamp(&self) -> Option<Stamp> {
        self.if_stamp.map(Stamp)
    }

    /// The bytes of the argument as they are. `--b64` is only about keys.
    pub fn value(&self) -> Option<Vec<u8>> {
        self.if_value.clone().map(OsString::into_vec)
    }
}

/// Without an id of the user, the client makes one. So the write is sent again if its answer is lost.
pub async fn send(write: impl Into<Conditional>, id: Option<RequestId>) -> Result<Verdict, CliError> {
    let mut write = write.into();
    if let Some(id) = id {
        write = write.request_id(quoral_client::RequestId(id.0.to_be_bytes()));
    }
    Ok(write.await?)
}

/// [`Verdict::current`], as the answer to a get has it.
pub fn current(verdict: &Verdict) -> Option<proto::Sibling> {
    let current = verdict.current.as_ref()?;
    let expiry = current.expires_at.and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok());
    let expires_at_ms = expiry.map_or(0, millis);
    let r#type = verdict.current_type.clone().unwrap_or_default();
    Some(proto::Sibling { value: current.value.clone(), stamp: current.stamp.0, expires_at_ms, r#type })
}

/// The fields that all conditional writes have. Stamps are strings, as everywhere.
pub fn verdict_json(key: &Key, verdict: &Verdict) -> Map<String, Value> {
    let mut object = key_object(key.partition_key(), key.sort_key());
    object.insert("applied".into(), verdict.applied.into());
    let current = current(verdict).map(|current| siblings_json(&[current])[0].take());
    match verdict.stamp {
        Some(stamp) => object.insert("stamp".into(), stamp.0.to_string().into()),
        None => object.insert("current".into(), current.into()),
    };
    object
}

/// Prints nothing for a write that was applied, except with `-o json`.
pub fn report(global: &Global, key: &Key, verdict: &Verdict) -> CliResult {
    if global.json() {
        output::print_json(&verdict_json(key, verdict).into())?;
    } else if !verdict.applied {
        let there = match current(verdict) {
            Some(current) if !current.r#type.is_empty() => {
                format!(
                    "the value is a {}, with timestamp {}",
                    excerpt(current.r#type.as_bytes()),
                    current.stamp
                )
            }
            Some(current) => {
                format!("the value is \"{}\", with timestamp {}", excerpt(&current.value), current.stamp)
            }
            None => "the key has no value".to_owned(),
        };
        output::note(format!("quoral: {}: not applied: {there}", show_key(key)));
    }
    Ok(if verdict.applied { Exit::Done } else { Exit::Conflict })
}
