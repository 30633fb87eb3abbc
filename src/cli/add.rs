//! `add`: counts exactly, in a `cas` keyspace.
//!
//! Text: the sum, if it was written. JSON: the fields of [`super::condition`], and `"number"`.

use std::time::Duration;

use clap::Args;

use super::condition::{send, verdict_json};
use super::global::{Global, parse_ttl};
use super::kv::KeyArgs;
use super::output::{self, CliResult, Exit};
use super::request::{client_key, show_key};
use crate::types::ids::RequestId;

/// Add to a number in a cas keyspace, and print the sum.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral keyspace create shop --conflicts cas
  quoral add visits --keyspace shop
  quoral add mugs -2 --min 0 --keyspace shop
  quoral add logins:ada --max 5 --ttl 1m --keyspace shop

The value is a decimal number, and an absent key counts as 0.

Exit codes: 0 added, 2 the value is no number or the sum overflows, 4 the sum
would be out of bounds, 5 unavailable, 6 the outcome is unknown.")]
pub struct AddArgs {
    #[command(flatten)]
    key: KeyArgs,
    /// What to add; may be negative.
    #[arg(value_name = "N", default_value_t = 1, allow_negative_numbers = true, value_parser = signed)]
    amount: i64,
    /// Write nothing if the sum would be less than this.
    #[arg(long, allow_negative_numbers = true, value_parser = signed)]
    min: Option<i64>,
    /// Write nothing if the sum would be greater than this.
    #[arg(long, allow_negative_numbers = true, value_parser = signed)]
    max: Option<i64>,
    /// TTL if the key is new; an existing number keeps its expiry time.
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    ttl: Option<Duration>,
    /// Id of this write, 32 hex digits.
    ///
    /// If the write is sent again with the same id, it is applied only once.
    #[arg(long, value_name = "HEX")]
    request_id: Option<RequestId>,
}

pub(super) fn signed(text: &str) -> Result<i64, String> {
    text.parse().map_err(|_| format!("must be a whole number from {} to {}", i64::MIN, i64::MAX))
}

impl AddArgs {
    /// If a bound stops the write, stdout stays empty, so that a script can't take the old number for its own.
    pub async fn run(self, global: &Global) -> CliResult {
        let key = self.key.parse()?;
        let mut add = global.client()?.keyspace(global.keyspace()).add(client_key(&key), self.amount);
        if let Some(min) = self.min {
            add = add.min(min);
        }
        if let Some(max) = self.max {
            add = add.max(max);
        }
        if let Some(ttl) = self.ttl {
            add = add.ttl(ttl);
        }
        let verdict = send(add, self.request_id).await?;
        let number = verdict.number;
        if global.json() {
            let mut object = verdict_json(&key, &verdict);
            object.insert("number".into(), number.into());
            output::print_json(&object.into())?;
        } else if verdict.applied {
            output::print_line(number.to_string())?;
        } else {
            let key = show_key(&key);
            output::note(format!(
                "quoral: {key}: not applied: the sum would be out of bounds; the number is {number}"
            ));
        }
        Ok(if verdict.applied { Exit::Done } else { Exit::Conflict })
    }
}
