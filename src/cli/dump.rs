//! `dump`: writes a whole keyspace as NDJSON, in the format that `load` reads, one line for each value.
//!
//! Each page of the scan is written as it arrives, so memory is bounded. If a node dies, the dump continues
//! at another one. With `--file` the rows go to `FILE.partial`, which is renamed when it has all rows. If
//! such a dump is stopped, the same command continues it. A dump to a pipe or a device can't be continued.
//!
//! A dump is not a snapshot: if a row changes while the dump runs, the dump may have the old or the new
//! value.
//!
//! A dump goes on behind damaged data that has no other replica, names it, and fails at its end. Its draft keeps its name, so
//! that it replaces no whole dump. No checkpoint lies behind the damage, or a second run would succeed without these rows.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use tokio::time::Instant;

use super::checkpoint::{Checkpoint, DumpPoint, Owner};
use super::explain::key_text;
use super::global::Global;
use super::outfile::{self, Draft, OutFile};
use super::output::{self, CliError, CliResult, Exit};
use super::pages::{Known, Pages};
use super::progress::Progress;
use super::request::keyspace;
use super::scan::scan_level;
use crate::proto::{LeftOut, ScanRequest, ScanResponse};
use crate::text::rows;
use crate::types::key::{Key, Position};
use crate::types::policy::Level;

/// The time between two checkpoints of a dump.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(1);

/// Write all rows of a keyspace as NDJSON.
///
/// Damaged rows without another replica are left out and named. The exit code is 1 then.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral dump > rows.ndjson
  quoral dump --file rows.ndjson
  quoral dump --keyspace carts | quoral load - --keyspace carts2

Each line is {\"key\": text, \"sort\": text, \"value\": text}, as `quoral load`
reads it. Bytes that are not text are in base64, as key_b64, sort_b64 or
value_b64. A key with siblings has one line for each sibling. A value with a
TTL has \"expires_at_ms\": milliseconds since 1970. A hash, list, set or
zset of Redis has \"type\", and its value is encoded.")]
pub struct DumpArgs {
    /// Write to this file instead of stdout.
    ///
    /// If the dump is stopped, the same command continues it.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Begin at the start, even if an earlier dump was stopped.
    #[arg(long)]
    restart: bool,
    /// How long to wait for the next rows before the dump fails.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = super::global::parse_duration)]
    page_timeout: Duration,
    /// Consistency level: replicas that must answer. [default: the keyspace's r]
    ///
    /// A number, one, quorum or all.
    #[arg(long, value_name = "R")]
    r: Option<Level>,
}

/// Where a dump writes the rows.
enum Sink {
    Stdout(BufWriter<io::Stdout>),
    /// A pipe, a device, or a file that can't be replaced by a new one.
    AsItIs {
        out: BufWriter<File>,
        path: PathBuf,
    },
    /// A draft file, which gets its final name when it has all rows.
    Draft {
        out: BufWriter<File>,
        draft: Draft,
        checkpoint: Checkpoint,
    },
}

/// The damaged data that a dump has left out.
#[derive(Default)]
struct Missing {
    keys: u64,
    /// The partitions that have a lost range.
    partitions: BTreeSet<u32>,
}

impl Missing {
    fn is_empty(&self) -> bool {
        self.keys == 0 && self.partitions.is_empty()
    }

    fn report(&mut self, LeftOut { partition, key, sort }: LeftOut) {
        match Key::new(key, sort) {
            Ok(key) => {
                self.keys += 1;
                output::note(format!("dump: left out {}, which is damaged", key_text(&key)));
            }
            Err(_) if self.partitions.insert(partition) => {
                output::note(format!("dump: left out a lost range of unknown keys in partition {partition}"));
            }
            Err(_) => {}
        }
    }

    /// `rows_are` says where the other rows are.
    fn check(&self, rows_are: &str) -> Result<(), CliError> {
        if self.is_empty() {
            return Ok(());
        }
        Err(CliError::error(format!(
            "dump: not complete (damaged keys: {}, partitions with a lost range: {}). All sound rows are {rows_are}. See \
             \"A disk is damaged\" in docs/trouble.md",
            self.keys,
            self.partitions.len()
        )))
    }
}

impl DumpArgs {
    /// Writes all rows of the keyspace. The summary goes to stderr.
    pub async fn run(self, global: &Global) -> CliResult {
        let known = Known::ask(global).await?;
        let info = keyspace(&global.client()?, global.keyspace(), "read").await?;
        if !info.table.is_empty() {
            let name = &info.name;
            output::note(format!(
                "dump: {name} is a DynamoDB table, and a dump has its items without its schema. Load it into a table with the \
                 same keys, as `quoral keyspace create NEW --like {name}` makes one"
            ));
        }
        let owner = Owner {
            cluster_id: known.cluster_id.clone(),
            keyspace: global.keyspace().to_owned(),
            keyspace_id: info.id,
        };
        let (mut sink, from) = match &self.file {
            None => (Sink::Stdout(BufWriter::new(io::stdout())), DumpPoint::default()),
            Some(path) => self.file_sink(path, owner)?,
        };
        let request = ScanRequest {
            keyspace: global.keyspace().to_owned(),
            cursor: output::parse_base64("cursor", &from.cursor)?.into(),
            answers: self.r.map(scan_level),
            skip_damaged: true,
            ..Default::default()
        };
        let pages = Pages::new(global, &known, request, self.page_timeout)?;
        let missing = write_all(&mut sink, pages, from, global.keyspace()).await?;
        sink.close(&missing)?;
        Ok(Exit::Done)
    }

    /// Opens the output file. If an earlier dump has begun a draft, the new rows are written after its last
    /// checkpoint.
    fn file_sink(&self, path: &Path, owner: Owner) -> Result<(Sink, DumpPoint), CliError> {
        let (mut file, draft) = match outfile::open(path, ".partial")? {
            OutFile::Draft(file, draft) => (file, draft),
            OutFile::AsItIs(file) => {
                let sink = Sink::AsItIs { out: BufWriter::new(file), path: path.into() };
                return Ok((sink, DumpPoint::default()));
            }
        };
        let checkpoint = Checkpoint::of(&draft.target, owner);
        let mut point = match checkpoint.read::<DumpPoint>() {
            _ if self.restart => DumpPoint::default(),
            Ok(point) => point.unwrap_or_default(),
            Err(why) => {
                let path = checkpoint.path().display();
                output::note(format!("dump: {path} can't be used, {why}; beginning at the start"));
                DumpPoint::default()
            }
        };
        let bad = |error: io::Error| CliError::file(&draft.path, &error);
        if file.metadata().map_err(bad)?.len() < point.bytes {
            output::note("dump: the partial file is shorter than it was; beginning at the start");
            point = DumpPoint::default();
        }
        file.set_len(point.bytes).map_err(bad)?;
        file.seek(SeekFrom::Start(point.bytes)).map_err(bad)?;
        if point.rows > 0 {
            output::note(format!("dump: resuming after row {} (--restart begins at the start)", point.rows));
        }
        Ok((Sink::Draft { out: BufWriter::new(file), draft, checkpoint }, point))
    }
}

/// Reads all pages of the scan, and writes their rows.
async fn write_all(
    sink: &mut Sink,
    mut pages: Pages,
    mut point: DumpPoint,
    keyspace: &str,
) -> Result<Missing, CliError> {
    // Pages come in the order of the ring. So the position of the last key shows which share of the ring is
    // done.
    let mut share = 0.0_f64;
    let mut progress: Option<Progress> = None;
    let before = point.rows;
    let mut saved = Instant::now();
    let mut buffer = Vec::new();
    let mut missing = Missing::default();
    loop {
        let page = match pages.next().await {
            Ok(Some(page)) => page,
            Ok(None) => break,
            Err(error) if !missing.is_empty() => return Err(error),
            Err(error) => {
                sink.save(&point)?;
                return Err(error);
            }
        };
        point.rows += write_page(&mut buffer, &page);
        if let Some(last) = page.entries.last() {
            share = share.max(Position::of(keyspace, &last.key).0 as f64 / u64::MAX as f64);
        }
        let shown =
            progress.get_or_insert_with(|| Progress::new("dump", if before > 0 { share } else { 0.0 }));
        sink.write(&buffer)?;
        point.bytes += buffer.len() as u64;
        buffer.clear();
        point.cursor = output::context_text(&page.cursor);
        shown.update(point.rows - before, Some(share));
        page.left_out.into_iter().for_each(|one| missing.report(one));
        if missing.is_empty() && saved.elapsed() >= CHECKPOINT_EVERY && !page.cursor.is_empty() {
            sink.save(&point)?;
            saved = Instant::now();
        }
    }
    progress.unwrap_or_else(|| Progress::new("dump", 0.0)).finish(point.rows - before, "");
    Ok(missing)
}

/// Appends the rows of a page to `buffer`. Returns how many there are.
fn write_page(buffer: &mut Vec<u8>, page: &ScanResponse) -> u64 {
    let mut count = 0;
    for entry in &page.entries {
        for sibling in &entry.siblings {
            // Writing to a Vec and encoding strings and base64 never return an error, so the results can be
            // ignored.
            let _ = rows::write(
                buffer,
                &entry.key,
                &entry.sort,
                &sibling.value,
                &sibling.r#type,
                sibling.expires_at_ms,
            );
            count += 1;
        }
    }
    count
}

impl Sink {
    fn write(&mut self, rows: &[u8]) -> Result<(), CliError> {
        match self {
            Sink::Stdout(out) => output::stdout_result(out.write_all(rows).and_then(|()| out.flush())),
            Sink::AsItIs { out, path } => {
                out.write_all(rows).and_then(|()| out.flush()).map_err(|error| CliError::file(path, &error))
            }
            Sink::Draft { out, draft, .. } => {
                out.write_all(rows).map_err(|error| CliError::file(&draft.path, &error))
            }
        }
    }

    /// Makes the written rows durable, then saves a checkpoint that covers them.
    fn save(&mut self, point: &DumpPoint) -> Result<(), CliError> {
        match self {
            Sink::Draft { out, draft, checkpoint } if !point.cursor.is_empty() => {
                out.flush()
                    .and_then(|()| out.get_ref().sync_data())
                    .map_err(|error| CliError::file(&draft.path, &error))?;
                checkpoint.write(point)
            }
            _ => Ok(()),
        }
    }

    /// Ends the dump after the last page. A draft gets its final name if nothing is missing.
    fn close(self, missing: &Missing) -> Result<(), CliError> {
        let Sink::Draft { mut out, draft, checkpoint } = self else { return missing.check("written") };
        out.flush()
            .and_then(|()| out.get_ref().sync_all())
            .map_err(|error| CliError::file(&draft.path, &error))?;
        missing.check(&format!("in {}", draft.path.display()))?;
        draft.publish()?;
        checkpoint.remove()
    }
}
