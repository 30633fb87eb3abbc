//! `query`: finds keys through an index. It prints what `scan` does, with the term of each row: as the last column, or as `"term"`.

use std::ffi::OsString;
use std::io::{self, BufWriter, Write};
use std::time::UNIX_EPOCH;

use clap::Args;
use quoral_client::{Query, Row, Sibling};
use serde_json::json;

use super::global::{Global, whole};
use super::output::{self, CliError, CliResult, Exit};
use super::request::{arg_bytes, client_level, key_object, millis, siblings_json};
use super::rows;
use crate::proto;
use crate::text::escape::{escape, write_json};
use crate::types::key::check_partition_key;
use crate::types::policy::Level;

/// Find keys by a field of their values, through an index.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral query by_email --eq ada@example.com
  quoral query by_email --prefix ada --count
  quoral query by_total customer:7 --start 10 --end 50 --reverse --limit 20

Text: key, sort key, value and term, separated by tabs and escaped as by scan.
JSON: one object on each line.")]
pub struct QueryArgs {
    /// Name of the index.
    #[arg(value_name = "INDEX")]
    index: String,
    /// Partition key, for an index that was created with --per-key.
    #[arg(value_name = "KEY")]
    key: Option<OsString>,
    /// Only this term.
    #[arg(long, value_name = "TERM", allow_negative_numbers = true, conflicts_with_all = ["prefix", "start", "end"])]
    eq: Option<String>,
    /// Only terms that begin with this.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// First term.
    #[arg(long, value_name = "TERM", allow_negative_numbers = true)]
    start: Option<String>,
    /// Term to stop before.
    #[arg(long, value_name = "TERM", allow_negative_numbers = true)]
    end: Option<String>,
    /// Largest number of rows to read.
    #[arg(long, value_name = "COUNT", value_parser = whole::<u64>(1..=u64::MAX))]
    limit: Option<u64>,
    /// Read from the last term to the first.
    #[arg(long)]
    reverse: bool,
    /// Continue where an earlier query with the same arguments stopped.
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
    /// KEY is in base64.
    #[arg(long, requires = "key")]
    b64: bool,
}

impl QueryArgs {
    fn query(&self, global: &Global) -> Result<Query, CliError> {
        let mut query = global.client()?.routed()?.keyspace(global.keyspace()).query(&self.index);
        if let Some(key) = &self.key {
            let key = arg_bytes("key", key, self.b64)?;
            check_partition_key(&key)?;
            query = query.key(key);
        }
        if let Some(cursor) = &self.cursor {
            query = query.cursor(output::parse_base64("cursor", cursor)?);
        }
        query = self.eq.iter().fold(query, Query::equal);
        query = self.prefix.iter().fold(query, Query::prefix);
        query = self.start.iter().fold(query, Query::start);
        query = self.end.iter().fold(query, Query::end);
        query = self.limit.into_iter().fold(query, Query::limit);
        query = self.r.into_iter().map(client_level).fold(query, Query::r);
        Ok(if self.reverse { query.reverse() } else { query })
    }

    /// Prints each page as it arrives.
    pub async fn run(self, global: &Global) -> CliResult {
        let mut query = self.query(global)?;
        if self.count {
            return rows::report(global, query.count().await?);
        }
        let mut out = BufWriter::new(io::stdout().lock());
        let mut cursor = String::new();
        let end = loop {
            match query.next_page().await {
                Ok(Some(page)) => {
                    output::stdout_result(write_rows(&mut out, &page.rows, global.json()))?;
                    cursor = output::context_text(&page.cursor);
                }
                end => break end,
            }
        };
        if !cursor.is_empty() && global.json() && end.is_ok() {
            output::print_json(&json!({ "cursor": cursor }))?;
        } else if !cursor.is_empty() {
            output::note(format!("quoral: there may be more rows; go on with --cursor {cursor}"));
        }
        Ok(end.map(|_| Exit::Done)?)
    }
}

fn to_wire(sibling: &Sibling) -> proto::Sibling {
    let expires = sibling.expires_at.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    proto::Sibling {
        value: sibling.value.clone(),
        stamp: sibling.stamp.0,
        expires_at_ms: expires.map_or(0, millis),
        // A Redis collection is not JSON, so a query never returns one.
        r#type: String::new(),
    }
}

fn write_rows(out: &mut impl Write, rows: &[Row], json: bool) -> io::Result<()> {
    for Row { term, entry, .. } in rows {
        if json {
            let mut object = key_object(&entry.key.partition, &entry.key.sort);
            object.insert("term".into(), term.as_str().into());
            object.insert(
                "siblings".into(),
                siblings_json(&Vec::from_iter(entry.siblings.iter().map(to_wire))),
            );
            object.insert("context".into(), output::context_text(entry.context.as_bytes()).into());
            write_json(out, &object)?;
            out.write_all(b"\n")?;
            continue;
        }
        let key = escape(&entry.key.partition);
        let sort = escape(&entry.key.sort);
        for sibling in &entry.siblings {
            writeln!(out, "{key}\t{sort}\t{}\t{}", escape(&sibling.value), escape(term.as_bytes()))?;
        }
    }
    out.flush()
}
