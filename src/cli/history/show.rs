//! `history show`: prints the changes of a keyspace or of one partition key, and says at its end how to go on.
//!
//! Invariants:
//! 1. A cursor is printed only after all changes before it, so going on from it loses none. It repeats some only if a signal has ended
//!    the command while nobody read its output.
//! 2. Without `--follow` or `--limit`, exit code 0 means that each write which was acknowledged before the command is printed.
//! 3. A signal ends the command, also while nobody reads its output.

use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep, timeout};

use super::lines::Lines;
use super::list;
use super::merge::Merge;
use super::shards;
use crate::cli::backup::times::{now, parse_moment};
use crate::cli::client::Client;
use crate::cli::global::{Global, whole};
use crate::cli::number_keys::{self, KeyFormat};
use crate::cli::outage::Outage;
use crate::cli::output::{self, CliError, CliResult, Exit, Op, note};
use crate::cli::request::{arg_bytes, not_found};
use crate::cli::signals::Signals;
use crate::cli::stdout::{self, LAST_LINES_WITHIN, Stdout};
use crate::proto::seek_history_request::Start;
use crate::proto::{
    HistoryInfo, HistoryPosition, HistoryShards, ReadHistoryRequest, ReadHistoryResponse, StatusRequest,
};
use crate::text::date::{MOMENTS, check_past};
use crate::text::number_keys::NumberKeys;
use crate::types::key::check_partition_key;
use crate::types::policy::check_long_name;
use crate::types::time::WallMs;
use crate::wire::history::read_position;
use crate::wire::history_cursor::{self, Cursor};

/// How long `--follow` waits at the end of all shards, and after an error.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Print the changes of a keyspace or of one key, with the old and the new value.
///
/// Exits 8 if the changes after the cursor are no longer kept, and after the last change of a history that has ended.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral history show orders --from 10m
  quoral history show orders order:7
  quoral history show orders --from \"$cursor\" --follow --cursors -o json

Text: the time, put, del or expire, key, sort key, the old value and the new
one, separated by tabs and escaped as by scan. A missing value is \\(absent),
and one with a TTL ends in \\(expires TIME).
The changes of a key are in their order, and those of different keys roughly.")]
pub struct ShowArgs {
    /// Name of the keyspace, which may have been dropped.
    #[arg(value_name = "KEYSPACE")]
    name: String,
    /// Partition key; without it, all changes are printed.
    #[arg(value_name = "KEY", allow_negative_numbers = true)]
    key: Option<OsString>,
    /// Begin with the oldest change, with the next write, at a time, or after a cursor.
    ///
    /// A time has its zone, such as 2026-03-01T14:05:00Z, is a Unix time, or says how long ago, such as 1h30m.
    #[arg(long, value_name = "start|now|TIME|CURSOR", default_value = "start", value_parser = parse_from)]
    from: Begin,
    /// Wait for further changes, until Ctrl-C.
    #[arg(long)]
    follow: bool,
    /// Stop after this many changes.
    #[arg(long, value_name = "COUNT", value_parser = whole::<u64>(1..=u64::MAX))]
    limit: Option<u64>,
    /// Print cursors too: at first, and after changes.
    #[arg(long)]
    cursors: bool,
    /// KEY is in base64.
    #[arg(long)]
    b64: bool,
}

#[derive(Debug, Clone)]
enum Begin {
    Oldest,
    Now,
    Time(WallMs),
    Cursor(Cursor),
}

/// An empty variable in a script is refused, because any meaning would repeat or skip changes.
fn parse_from(text: &str) -> Result<Begin, String> {
    // A file with a cursor may have a byte order mark, and end in CRLF.
    match text.trim_start_matches('\u{feff}').trim() {
        "start" => Ok(Begin::Oldest),
        "now" => Ok(Begin::Now),
        text => history_cursor::read(text)
            .map(Begin::Cursor)
            .or_else(|| parse_moment(text).ok().map(Begin::Time))
            .ok_or_else(|| {
                format!("must be start, now, {MOMENTS}, or a cursor that `quoral history show` has printed")
            }),
    }
}

/// Returns the positions in the shards of `ends`. One beyond its end would make a history look quiet.
fn check_cursor(
    cursor: &Cursor,
    history: &HistoryInfo,
    key: &[u8],
    ends: &[HistoryPosition],
) -> Result<Vec<HistoryPosition>, CliError> {
    let chosen: Vec<u32> = ends.iter().map(|end| end.shard).collect();
    let from = cursor.positions_for("--from", WallMs(history.created_ms), key, &chosen)?;
    let is_beyond = |at: &HistoryPosition| {
        ends.iter().any(|end| end.shard == at.shard && read_position(*end) < read_position(*at))
    };
    if from.iter().any(is_beyond) {
        return Err(CliError::usage(
            "--from: lies beyond the end of this history, so another cluster has given it",
        ));
    }
    Ok(from)
}

/// The clock of this machine may be behind, so a node has the last word. It tells its time only to those with the right `monitor`.
async fn refuse_future(client: &Client, time: WallMs) -> Result<(), CliError> {
    if check_past(time, now()).is_ok() {
        return Ok(());
    }
    let status =
        client.call_cluster(Op::Read, |mut node| async move { node.status(StatusRequest {}).await }).await;
    let latest = now().max(WallMs(status.unwrap_or_default().now_ms));
    check_past(time, latest).map_err(|problem| CliError::usage(format!("--from: {problem}")))
}

/// What the command has found out before it reads.
struct Plan {
    history: HistoryInfo,
    /// Empty for all keys.
    key: Bytes,
    from: Vec<HistoryPosition>,
    /// The end of each shard when the command began.
    ends: Vec<HistoryPosition>,
    /// Why acknowledged writes may come after these ends.
    undrained: Option<CliError>,
}

impl Plan {
    async fn present_ends(&self, client: &Client) -> Result<Vec<HistoryPosition>, CliError> {
        let chosen = HistoryShards { log: self.history.log, key: self.key.clone(), ..Default::default() };
        Ok(shards::seek(client, chosen, Some(Start::End(true))).await?.positions)
    }
}

/// A gap at the end of one shard must not hide the changes of the others. A read up to the end does not meet that
/// gap, but still fails if its position is no longer kept.
async fn read_before_gap(
    client: &Client,
    plan: &Plan,
    request: ReadHistoryRequest,
) -> Result<ReadHistoryResponse, CliError> {
    match shards::read(client, request.clone()).await {
        Err(error) if error.exit == Exit::Gap && request.until.is_none() => {
            let shard = request.from.unwrap_or_default().shard;
            let until = plan.present_ends(client).await?.into_iter().find(|end| end.shard == shard);
            shards::read(client, ReadHistoryRequest { until, ..request }).await
        }
        answer => answer,
    }
}

impl ShowArgs {
    /// A signal is the usual end of `--follow`, and otherwise an error.
    pub async fn run(self, global: &Global) -> CliResult {
        let mut signals = Signals::new()?;
        let mut stdout = Stdout::default();
        let end = tokio::select! {
            end = self.show(global, &mut stdout) => end.map(|()| Exit::Done),
            closed = stdout::closed() => Err(closed),
            () = signals.next() => {
                let flushed = timeout(LAST_LINES_WITHIN, stdout.flush()).await.unwrap_or(Ok(()));
                flushed.map(|()| if self.follow { Exit::Done } else { Exit::Error })
            }
        };
        // An error without a message means a closed pipe, whose reader may not have read all lines before the cursor.
        let is_final =
            |error: &CliError| matches!(error.exit, Exit::Gap | Exit::Usage) || error.message.is_empty();
        if !end.as_ref().is_err_and(is_final) && !stdout.cursor().is_empty() {
            note(format!("quoral: go on with --from {}", String::from_utf8_lossy(stdout.cursor())));
        }
        end
    }

    async fn show(&self, global: &Global, stdout: &mut Stdout) -> Result<(), CliError> {
        check_long_name("keyspace", &self.name)?;
        let client = global.client()?;
        if let Begin::Time(time) = self.from {
            refuse_future(&client, time).await?;
        }
        let mut key = Bytes::new();
        if let Some(typed) = &self.key {
            key = arg_bytes("key", typed, self.b64)?;
            check_partition_key(&key)?;
        }
        let mut numbers = NumberKeys::default();
        if KeyFormat::needs_schema(global.json()) || NumberKeys::may_apply(&key, &[]) {
            numbers = number_keys::ask(&client, &self.name).await?;
            key = numbers.partition_key(&key);
        }
        let plan = self.plan(&client, key).await.map_err(not_found)?;
        self.tell_beginning(&client, &plan.history).await;
        let lines = Lines { keys: KeyFormat::new(numbers), is_json: global.json() };
        let client = if self.follow { client.knowing_all_nodes().await? } else { client };
        if self.print(&client, &plan, &lines, stdout).await? {
            return self.finish(&client, plan).await;
        }
        Ok(())
    }

    /// It drains before it seeks, so that a change which is filed late is judged by its time too.
    async fn plan(&self, client: &Client, key: Bytes) -> Result<Plan, CliError> {
        let log = if let Begin::Cursor(cursor) = &self.from { cursor.log } else { 0 };
        let named = HistoryShards { keyspace: self.name.clone(), log, key: key.clone() };
        let (ends, undrained) = match shards::drain(client, named.clone()).await {
            Ok(ends) => (ends, None),
            // What is filed can still be read, unless the command is to skip all earlier writes.
            Err(error) if error.exit == Exit::Unavailable && !matches!(self.from, Begin::Now) => {
                (shards::seek(client, named.clone(), Some(Start::End(true))).await?, Some(error))
            }
            Err(error) => return Err(error),
        };
        let (history, ends) = (ends.history.unwrap_or_default(), ends.positions);
        if history.keyspace != self.name {
            return Err(CliError::usage("--from: is the cursor of another keyspace"));
        }
        let found = HistoryShards { log: history.log, ..named };
        let from = match &self.from {
            Begin::Now => ends.clone(),
            Begin::Time(time) => shards::seek(client, found, Some(Start::TimeMs(time.0))).await?.positions,
            Begin::Cursor(cursor) if !cursor.positions.is_empty() => {
                check_cursor(cursor, &history, &key, &ends)?
            }
            Begin::Oldest | Begin::Cursor(_) => shards::seek(client, found, None).await?.positions,
        };
        Ok(Plan { history, key, from, ends, undrained })
    }

    /// Without these notes, changes that were not kept would look like a quiet keyspace.
    async fn tell_beginning(&self, client: &Client, history: &HistoryInfo) {
        if history.state == "enabling" {
            note(
                "quoral: the history is still being switched on, so changes may be missing: see `quoral history list`",
            );
        }
        let earliest = WallMs(history.earliest_ms.unwrap_or(history.created_ms));
        if matches!(self.from, Begin::Time(time) if time < earliest) {
            note(format!("quoral: the history begins at {}", earliest.utc()));
            // The reader may lack the right to list them.
            let all = list::ask(client).await.unwrap_or_default().histories;
            for earlier in all.iter().filter(|of| of.keyspace == history.keyspace && of.log < history.log) {
                note(format!("quoral: {}", list::ended_line(earlier)));
            }
        }
    }

    /// Returns whether it has reached the end. At the limit, only the end of a closed history counts.
    async fn print(
        &self,
        client: &Client,
        plan: &Plan,
        lines: &Lines,
        stdout: &mut Stdout,
    ) -> Result<bool, CliError> {
        let mut merge = Merge::new(plan.from.clone());
        let mut left = self.limit.unwrap_or(u64::MAX);
        loop {
            let mut text = Vec::new();
            while left > 0
                && let Some(change) = merge.take()
            {
                output::stdout_result(lines.write_change(&mut text, &change))?;
                left -= 1;
            }
            let cursor = history_cursor::write(&merge.cursor(), &plan.key);
            // The cursor also moves without changes, and an old one leaves the window.
            if self.cursors && stdout.cursor() != cursor.as_bytes() {
                output::stdout_result(lines.write_cursor(&mut text, &cursor))?;
            }
            stdout.print(text, cursor.into()).await?;
            if left == 0 {
                return Ok(plan.history.state == "closed" && merge.is_at_end());
            }
            if merge.is_at_end() {
                if !self.follow || merge.is_closed() {
                    return Ok(true);
                }
                sleep(LOOK_EVERY).await;
            }
            // Also while one shard is never at its end, because the others would wait for it.
            if self.follow {
                merge.look_again();
            }
            self.read_patiently(client, plan, &mut merge, left).await?;
        }
    }

    /// With `--follow` it waits until the cluster is back.
    async fn read_patiently(
        &self,
        client: &Client,
        plan: &Plan,
        merge: &mut Merge,
        left: u64,
    ) -> Result<(), CliError> {
        let mut outage = Outage::default();
        // The code of the error that the user was last told.
        let mut stalled = None;
        while let Err(error) = self.read(client, plan, merge, left).await {
            if !self.follow || !outage.may_pass(&error, Instant::now()) {
                return Err(error);
            }
            if stalled.replace(error.code) != Some(error.code) {
                note(format!("quoral: {error}; still trying"));
            }
            sleep(RETRY_AFTER).await;
        }
        if stalled.is_some() {
            note("quoral: the history goes on");
        }
        Ok(())
    }

    /// Reads all hungry shards at the same time.
    async fn read(&self, client: &Client, plan: &Plan, merge: &mut Merge, left: u64) -> Result<(), CliError> {
        let read = |(index, from): (usize, HistoryPosition)| async move {
            let end = plan.ends.iter().find(|end| end.shard == from.shard).copied();
            let request = ReadHistoryRequest {
                from: Some(from),
                until: if self.follow { None } else { end },
                key: plan.key.clone(),
                limit: u32::try_from(left).unwrap_or(0),
                timeout_ms: 0,
            };
            read_before_gap(client, plan, request).await.map(|answer| (index, answer))
        };
        for (index, answer) in try_join_all(merge.hungry().into_iter().map(read)).await? {
            merge.add(index, answer);
        }
        Ok(())
    }

    /// Says what the printed changes lack.
    async fn finish(&self, client: &Client, plan: Plan) -> Result<(), CliError> {
        if !self.follow
            && let Some(error) = plan.undrained
        {
            return Err(CliError { message: format!("the newest changes may be missing: {error}"), ..error });
        }
        // A consumer would otherwise take this for a quiet keyspace, for ever.
        if self.follow || plan.history.state == "closed" {
            // A read beyond the last change fails if the history has ended with a gap.
            let from = plan.present_ends(client).await?.pop();
            shards::read(client, ReadHistoryRequest { from, ..Default::default() }).await?;
            let ended = "the history ends here, because it was switched off or its keyspace was dropped";
            return Err(CliError::new(Exit::Gap, ended));
        }
        Ok(())
    }
}
