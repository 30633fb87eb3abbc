//! `scan`: reads a range of sort keys of one partition key, or a whole keyspace, as a stream.
//!
//! Text: one line for each value, `key<TAB>sort<TAB>value`, each part escaped as [`crate::text::escape`] says. A
//! key with siblings has a line for each of them. JSON: one line for each key,
//! `{"key","sort","siblings","context"}`, with `"sloppy":true` if a fallback has answered for its page.
//!
//! If `--limit` leaves something out, the cursor for the next scan is printed: on stderr, or with `-o json`
//! as the last line, `{"cursor"}`.

use std::ffi::OsString;
use std::io::{self, BufWriter, Write};

use clap::Args;
use serde_json::json;

use super::global::{Global, whole};
use super::number_keys::{self, KeyFormat};
use super::output::{self, CliError, CliResult, Exit};
use super::pages::{Known, Pages};
use super::request::{arg_bytes, client_level, note_sloppy, siblings_json, value_text, wire_level};
use super::rows;
use crate::proto;
use crate::text::escape::{escape, excerpt, write_json};
use crate::text::number_keys::NumberKeys;
use crate::types::error::Invalid;
use crate::types::key::check_partition_key;
use crate::types::limits;
use crate::types::policy::Level;

/// Read a range of sort keys of one key, or a whole keyspace.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral scan
  quoral scan room:7 --prefix 2026- --limit 10 --reverse
  quoral scan room:7 --start a --end b -o json
  quoral scan room:7 --count

Text: key, sort key and value, separated by tabs. A backslash, tab, line feed
and carriage return are written as \\\\ \\t \\n \\r, other bytes that are not
printable as \\xHH. JSON: one object on each line.")]
pub struct ScanArgs {
    /// Partition key; without it, the whole keyspace is read.
    #[arg(value_name = "KEY", allow_negative_numbers = true)]
    key: Option<OsString>,
    /// Only sort keys that begin with this.
    #[arg(long, value_name = "SORT", requires = "key")]
    prefix: Option<OsString>,
    /// First sort key.
    #[arg(long, value_name = "SORT", requires = "key", allow_negative_numbers = true)]
    start: Option<OsString>,
    /// Sort key to stop before.
    #[arg(long, value_name = "SORT", requires = "key", allow_negative_numbers = true)]
    end: Option<OsString>,
    /// Largest number of keys to read.
    #[arg(long, value_name = "COUNT", value_parser = whole::<u64>(1..=u64::MAX))]
    limit: Option<u64>,
    /// Read from the last sort key to the first.
    #[arg(long, requires = "key")]
    reverse: bool,
    /// Continue where an earlier scan with the same arguments stopped.
    #[arg(long, value_name = "BASE64")]
    cursor: Option<String>,
    /// Print only the number of rows. Counting reads all of them.
    #[arg(long, conflicts_with_all = ["limit", "cursor", "reverse"])]
    count: bool,
    /// Consistency level: replicas that must answer. [default: the keyspace's r]
    ///
    /// A number, one, quorum or all.
    #[arg(long, value_name = "R")]
    r: Option<Level>,
    /// Let fallback nodes answer with the hints that they keep.
    ///
    /// Without this option the policy of the keyspace decides.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(requires = "key", conflicts_with = "count")]
    sloppy: Option<bool>,
    /// KEY, --prefix, --start and --end are in base64.
    #[arg(long)]
    b64: bool,
}

/// Converts a consistency level to the type that `ScanRequest` needs.
pub fn scan_level(level: Level) -> proto::scan_request::Answers {
    match wire_level(level) {
        Ok(count) => proto::scan_request::Answers::R(count),
        Err(name) => proto::scan_request::Answers::RLevel(name.into()),
    }
}

impl ScanArgs {
    fn request(&self, global: &Global) -> Result<proto::ScanRequest, CliError> {
        let part = |field: &str, given: &Option<OsString>, most: usize| match given {
            None => Ok(bytes::Bytes::new()),
            Some(argument) => {
                let bytes = arg_bytes(field, argument, self.b64)?;
                Invalid::check_max(field, bytes.len(), most, "bytes")?;
                Ok::<_, CliError>(bytes)
            }
        };
        let key = part("key", &self.key, limits::PARTITION_KEY_BYTES)?;
        if self.key.is_some() {
            check_partition_key(&key)?;
        }
        let cursor = self.cursor.as_deref().map(|text| output::parse_base64("cursor", text));
        Ok(proto::ScanRequest {
            keyspace: global.keyspace().to_owned(),
            key,
            prefix: part("prefix", &self.prefix, limits::SORT_KEY_BYTES)?,
            start: part("start", &self.start, limits::SORT_KEY_BYTES)?,
            end: part("end", &self.end, limits::SORT_KEY_BYTES)?,
            limit: self.limit.unwrap_or(0),
            reverse: self.reverse,
            cursor: cursor.transpose()?.unwrap_or_default().into(),
            answers: self.r.map(scan_level),
            timeout_ms: 0,
            skip_damaged: false,
            sloppy: self.sloppy,
        })
    }

    /// Runs the scan, and prints each page as it arrives.
    pub async fn run(self, global: &Global) -> CliResult {
        let mut request = self.request(global)?;
        let numbers = number_keys::ask(&global.client()?, global.keyspace()).await?;
        use_stored_keys(&mut request, numbers);
        if self.count {
            let scan = global.client()?.routed()?.keyspace(global.keyspace()).scan_key(request.key);
            let mut scan = scan.prefix(request.prefix).start(request.start).end(request.end);
            if let Some(r) = self.r {
                scan = scan.r(client_level(r));
            }
            return rows::report(global, scan.count().await?);
        }
        let begin = request.cursor.clone();
        let subject = excerpt(&request.key);
        let known = Known::ask(global).await?;
        let mut pages = Pages::new(global, &known, request, global.timeout())?;
        let mut out = BufWriter::new(io::stdout().lock());
        let keys = KeyFormat::new(numbers);
        let mut is_sloppy = false;
        let end = loop {
            let page = match pages.next().await {
                Ok(Some(page)) => page,
                Ok(None) => break Ok(()),
                Err(error) => break Err(error),
            };
            is_sloppy |= page.sloppy;
            output::stdout_result(write_page(&mut out, &page, &keys, global.json()))?;
        };
        if is_sloppy {
            note_sloppy(&subject, "rows may be old or missing");
        }
        let cursor = output::context_text(pages.cursor());
        // If the scan failed before it returned anything, the cursor is not printed. The error may be about
        // that cursor.
        let moved = !cursor.is_empty() && *pages.cursor() != begin;
        if moved && global.json() && end.is_ok() {
            output::stdout_result(writeln!(out, "{}", json!({ "cursor": cursor })))?;
        } else if moved {
            output::note(format!("quoral: there are more keys; go on with --cursor {cursor}"));
        }
        output::stdout_result(out.flush())?;
        end.map(|()| Exit::Done)
    }
}

fn use_stored_keys(request: &mut proto::ScanRequest, numbers: NumberKeys) {
    request.key = numbers.partition_key(&request.key);
    request.start = number_keys::bound(numbers, &request.start);
    request.end = number_keys::bound(numbers, &request.end);
    if numbers.has_sort_numbers() && !request.prefix.is_empty() {
        output::note(
            "quoral: the sort keys of this table are numbers, and --prefix compares their stored form; use --start and --end",
        );
    }
}

fn write_page(
    out: &mut impl Write,
    page: &proto::ScanResponse,
    keys: &KeyFormat,
    json: bool,
) -> io::Result<()> {
    for entry in &page.entries {
        if json {
            let mut object = keys.object(&entry.key, &entry.sort);
            object.insert("siblings".into(), siblings_json(&entry.siblings));
            object.insert("context".into(), output::context_text(&entry.context).into());
            if page.sloppy {
                object.insert("sloppy".into(), true.into());
            }
            write_json(out, &object)?;
            out.write_all(b"\n")?;
            continue;
        }
        let key = escape(&entry.key);
        let sort = escape(&keys.sort(&entry.sort));
        for sibling in &entry.siblings {
            writeln!(out, "{key}\t{sort}\t{}", value_text(sibling))?;
        }
    }
    out.flush()
}
