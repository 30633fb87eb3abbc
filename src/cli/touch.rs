//! `touch`: gives a value more time. Unlike a get and a put, it can't bring back a value that was deleted in between.

use std::time::Duration;

use clap::Args;

use super::condition::{ConditionArgs, report, send};
use super::global::{Global, parse_ttl};
use super::kv::KeyArgs;
use super::output::{CliError, CliResult};
use super::request::client_key;
use super::rows::{self, RowsArgs};
use crate::types::ids::RequestId;

/// Set a new TTL (time to live) on a value in a cas keyspace.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral touch session:7 --ttl 30m --keyspace sessions
  quoral touch leader --ttl 10s --if-value host-a --keyspace locks
  quoral touch cart:42 --all-sorts --ttl 7d --keyspace carts

The value also gets a new timestamp. To read the value and set its TTL in one
request, use `quoral get KEY --touch TIME`.

--all-sorts needs --ttl, and works in any keyspace. Outside cas it writes
the values again, which can undo a concurrent delete, and in lww also a
concurrent put.

Exit codes: 0 done, 4 the key has no value or the condition does not hold,
5 unavailable, 6 the outcome is unknown.")]
pub struct TouchArgs {
    #[command(flatten)]
    key: KeyArgs,
    /// New TTL, counted from now, such as 30m. [default: the keyspace's]
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    ttl: Option<Duration>,
    #[command(flatten)]
    condition: ConditionArgs,
    #[command(flatten)]
    rows: RowsArgs,
    /// Id of this write, 32 hex digits.
    ///
    /// If the write is sent again with the same id, it is applied only once.
    #[arg(long, value_name = "HEX")]
    request_id: Option<RequestId>,
}

impl TouchArgs {
    /// The node refuses the touch if neither it nor the keyspace has a time to live.
    pub async fn run(self, global: &Global) -> CliResult {
        let key = self.key.parse()?;
        if let Some(scan) = self.rows.scan(global, &key, self.key.b64)? {
            let ttl = self.ttl.ok_or_else(|| CliError::usage("--all-sorts: needs --ttl"))?;
            return rows::report(global, scan.expire_all(ttl).await?);
        }
        let mut touch = global.client()?.keyspace(global.keyspace()).touch(client_key(&key));
        if let Some(ttl) = self.ttl {
            touch = touch.ttl(ttl);
        }
        if let Some(stamp) = self.condition.stamp() {
            touch = touch.if_stamp(stamp);
        }
        if let Some(value) = self.condition.value() {
            touch = touch.if_value(value);
        }
        report(global, &key, &send(touch, self.request_id).await?)
    }
}
