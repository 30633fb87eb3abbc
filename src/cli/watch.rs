//! `watch`: prints the changes of a keyspace or of one partition key, and says at its end how to go on.
//!
//! Invariants:
//! 1. A cursor is printed only after all changes before it. So going on from it may repeat changes, but loses none.
//! 2. A signal ends the command, also while nobody reads its output.

mod lines;

use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use tokio::time::{Instant, sleep, timeout};

use self::lines::{Cursors, Lines};
use super::global::Global;
use super::number_keys::{self, KeyFormat};
use super::outage::Outage;
use super::output::{self, CliError, CliResult, Exit, note};
use super::request::arg_bytes;
use super::signals::Signals;
use super::stdout::{self, LAST_LINES_WITHIN, Stdout};
use crate::proto::{WatchFrom, WatchRequest};
use crate::text::number_keys::NumberKeys;
use crate::types::key::check_partition_key;

/// Without a note, a cluster that is down would look like a quiet keyspace.
const TELL_AFTER: Duration = Duration::from_secs(3);
/// A failed handshake or login is reported at once, so the next attempt must wait.
const PAUSE_WHEN_DENIED: Duration = Duration::from_millis(500);

/// Print the changes of a keyspace or of one key, until Ctrl-C.
///
/// The keyspace needs a feed: `quoral keyspace update NAME --feed`. Exits 8 if the changes after the cursor are no longer known.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral watch --keyspace carts
  quoral watch room:7 --from start
  quoral watch --from \"$cursor\" --until-mark -o json

Text: put or del, key, sort key and each of the key's values, separated by tabs
and escaped as by scan. A value with a TTL is followed by \\(expires TIME).
JSON: the lines of scan; a deleted key has no siblings.")]
pub struct WatchArgs {
    /// Partition key; without it, the whole keyspace is watched.
    #[arg(value_name = "KEY", allow_negative_numbers = true)]
    key: Option<OsString>,
    /// Begin with all that is stored, with the next write, or after a cursor.
    #[arg(long, value_name = "start|now|CURSOR", default_value = "now")]
    from: String,
    /// Stop at the first watermark, when all earlier writes have been printed.
    ///
    /// Exits 5 after a minute without progress.
    #[arg(long)]
    until_mark: bool,
    /// Print cursors and watermarks too: after changes, and once a second.
    #[arg(long)]
    cursors: bool,
    /// KEY is in base64.
    #[arg(long)]
    b64: bool,
}

impl WatchArgs {
    fn request(&self, global: &Global) -> Result<WatchRequest, CliError> {
        let mut request = WatchRequest { keyspace: global.keyspace().to_owned(), ..Default::default() };
        if let Some(key) = &self.key {
            request.key = arg_bytes("key", key, self.b64)?;
            check_partition_key(&request.key)?;
        }
        // A file with a cursor may end in CRLF.
        match self.from.trim() {
            "now" => request.set_begin(WatchFrom::Now),
            "start" => request.set_begin(WatchFrom::Start),
            text => {
                // An empty variable in a script must not mean "now", which would skip changes.
                let cursor = output::parse_base64("--from", text).ok().filter(|cursor| !cursor.is_empty());
                let problem = "--from: must be start, now, or a cursor that `quoral watch` has printed";
                request.cursor = cursor.ok_or_else(|| CliError::usage(problem))?.into();
            }
        }
        Ok(request)
    }

    /// A signal is the usual end, and no error unless a mark was asked for.
    pub async fn run(self, global: &Global) -> CliResult {
        let request = self.request(global)?;
        let mut signals = Signals::new()?;
        let mut stdout = Stdout::default();
        let cursors = match (self.cursors, self.until_mark && global.json()) {
            (true, _) => Cursors::Often,
            (false, true) => Cursors::AtMarks,
            (false, false) => Cursors::Never,
        };
        let end = tokio::select! {
            end = self.follow(global, request, Lines::new(global.json(), cursors), &mut stdout) => end,
            closed = stdout::closed() => Err(closed),
            () = signals.next() => {
                timeout(LAST_LINES_WITHIN, stdout.flush()).await.unwrap_or(Ok(()))?;
                note_cursor(stdout.cursor());
                return Ok(if self.until_mark { Exit::Error } else { Exit::Done });
            }
        };
        match end {
            Ok(()) if cursors != Cursors::Never => Ok(Exit::Done),
            Err(error) if error.exit == Exit::Gap => {
                let advice = "Deletes may be missing, so discard what you have, and use --from start";
                Err(CliError { message: format!("{error}. {advice}"), ..error })
            }
            // A reader that has closed the pipe may not have read all lines before the cursor.
            Err(error) if error.message.is_empty() => Err(error),
            end => {
                note_cursor(stdout.cursor());
                end.map(|()| Exit::Done)
            }
        }
    }

    /// Succeeds only with `--until-mark`.
    async fn follow(
        &self,
        global: &Global,
        mut request: WatchRequest,
        mut lines: Lines,
        stdout: &mut Stdout,
    ) -> Result<(), CliError> {
        if NumberKeys::may_apply(&request.key, &[]) {
            let numbers = number_keys::ask(&global.client()?, global.keyspace()).await?;
            request.key = numbers.partition_key(&request.key);
        }
        let watch = global.client()?.routed()?.watch_raw(request);
        let mut watch = if self.until_mark { watch } else { watch.give_up_after(TELL_AFTER) };
        let mut is_patient = false;
        let mut needs_schema = KeyFormat::needs_schema(global.json());
        let mut outage = Outage::default();
        // The code of the error that the user was last told.
        let mut stalled = None;
        loop {
            let page = match watch.next().await {
                Ok(page) => page.expect("only a watch with `scan_only` ends"),
                Err(error) if !is_patient || error.is_other_cluster() => return Err(error.into()),
                Err(error) => {
                    let error = CliError::from(error);
                    if !outage.may_pass(&error, Instant::now()) {
                        return Err(error);
                    }
                    if stalled.replace(error.code) != Some(error.code) {
                        note(format!("quoral: {error}; still trying"));
                    }
                    if error.exit != Exit::Unavailable {
                        sleep(PAUSE_WHEN_DENIED).await;
                    }
                    continue;
                }
            };
            // The schema is asked for only now, because the watch itself decides how long to wait for a cluster that is down.
            if needs_schema {
                needs_schema = false;
                match number_keys::ask(&global.client()?, global.keyspace()).await {
                    Ok(numbers) => lines.keys = KeyFormat::new(numbers),
                    Err(error) => {
                        note(format!("quoral: {error}; the keys of a table are shown as they are stored"))
                    }
                }
            }
            is_patient = !self.until_mark;
            outage = Outage::default();
            if (page.mark_ms != 0 || page.scanned) && stalled.take().is_some() {
                note("quoral: the watch goes on");
            }
            let mut text = Vec::new();
            output::stdout_result(lines.write(&mut text, &page, Instant::now()))?;
            stdout.print(text, page.cursor).await?;
            if self.until_mark && page.mark_ms != 0 {
                return Ok(());
            }
        }
    }
}

fn note_cursor(cursor: &Bytes) {
    if !cursor.is_empty() {
        note(format!("quoral: go on with --from {}", output::context_text(cursor)));
    }
}
