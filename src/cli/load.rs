//! `load`: writes the rows of a JSON or CSV file into a keyspace, and goes on when nodes die.
//!
//! A thread reads and parses the file ([`super::reader`]). Many rows are in flight at a time, and each is
//! sent until it is acknowledged or its time is up ([`super::sender`]).
//!
//! Invariants:
//! 1. Rows of one key are sent one after the other, in the order of the file, so the last one wins.
//! 2. No row is lost silently. A row that can't be sent stops the load after the rows in flight have ended.
//!    With `--skip-bad`, invalid rows are reported and counted instead.
//! 3. The checkpoint never covers a row that is not acknowledged.
//! 4. Rows in flight are bounded in number and in bytes.
//! 5. A load says so if it has stored nothing, or if its rows have replaced each other.

use std::collections::{HashSet, VecDeque};
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::checkpoint::{Checkpoint, LoadPoint, Owner};
use super::global::{Global, whole};
use super::input::Stream;
use super::number_keys::among;
use super::output::{self, CliError, CliResult, Exit};
use super::pages::Known;
use super::progress::{Progress, thousands};
use super::reader::export::Export;
use super::reader::{self, Batch, Chunk, Location, Options, Reader};
use super::repeats::Repeats;
use super::request::{conflicts, keyspace};
use super::sender::Sender;
use crate::dynamodb::table::Table;
use crate::proto::KeyspaceInfo;
use crate::text::rows::Row;
use crate::types::key::Key;
use crate::types::limits;
use crate::types::policy::{Conflicts, Level};

/// How many bad rows are shown. Further ones are only counted.
const BAD_SHOWN: u64 = 20;
/// The time between two checkpoints of a load.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(1);
/// The time between two updates of the progress on the screen.
const TICK: Duration = Duration::from_millis(100);

const ITEMS_WITHOUT_TABLE: &str = "load: the rows are items of a DynamoDB table, but this keyspace is no table, so DynamoDB \
    clients won't find them. `quoral keyspace create NEW --like OLD` creates a table with the schema of another";

/// Load rows from a JSON or CSV file into a keyspace.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral load rows.ndjson
  quoral load rows.ndjson --endpoints 127.0.0.1:7400,127.0.0.1:7410
  quoral load products.csv.gz --key-field sku
  quoral load orders.csv --keyspace Orders
  quoral load orders.json --dynamodb --keyspace Orders
  quoral load orders.json --dynamodb --key-field pk --sort-field sk
  jq -Rc '{key: ., value: \"\"}' /usr/share/dict/words | quoral load -

Each row is {\"key\": text, \"sort\": text, \"value\": text}; sort may be left
out. Bytes that are not text are given in base64, as key_b64, sort_b64 or
value_b64. A value with a TTL has \"expires_at_ms\": milliseconds since
1970. A row that has expired is left out. \"type\" marks a hash, list, set or zset
of Redis, as `quoral dump` writes it.

Rows are JSON objects (one a line, indented, or in an array), or CSV or TSV with
these names in its header. The file may be UTF-8 or UTF-16, and gzip-compressed.

A DynamoDB table also takes rows with any fields, which become its items. Its
schema names their keys, and gives the types of these.

If a load is stopped, the same command continues it. Until the load is done,
FILE.progress remembers how far it is.")]
pub struct LoadArgs {
    /// File to read, or folder of a DynamoDB export; '-' means stdin, which can't be resumed.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Take the key from this field or column, and store the whole row as JSON.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    key_field: Option<String>,
    /// Take the sort key from this field or column.
    #[arg(long, value_name = "NAME", requires = "key_field", value_parser = NonEmptyStringValueParser::new())]
    sort_field: Option<String>,
    /// Take the expiry time from this field or column, in seconds or milliseconds since 1970.
    #[arg(long, value_name = "NAME", requires = "key_field", value_parser = NonEmptyStringValueParser::new())]
    expiry_field: Option<String>,
    /// Read DynamoDB's typed JSON or its console's CSV.
    ///
    /// A DynamoDB table keeps all types, and knows its keys. Any other keyspace gets plain JSON, and needs --key-field.
    #[arg(long)]
    dynamodb: bool,
    /// Number of rows in flight.
    #[arg(long, value_name = "ROWS", default_value_t = 64)]
    #[arg(value_parser = whole::<u16>(1..=limits::CLI_CONCURRENCY_MAX as u64))]
    concurrency: u16,
    /// How long a row is tried before the load stops.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = super::global::parse_duration)]
    row_timeout: Duration,
    /// Report and count bad rows instead of stopping at the first one.
    #[arg(long)]
    skip_bad: bool,
    /// Begin at the start, even if an earlier load was stopped.
    #[arg(long)]
    restart: bool,
    /// Consistency level: replicas that must acknowledge a row. [default: the keyspace's w]
    ///
    /// A number, one, quorum or all.
    #[arg(long, value_name = "W")]
    w: Option<Level>,
}

/// A row that was read from the file and is not sent yet.
struct WaitingRow {
    /// The number of the batch that has the row.
    batch: u64,
    at: Location,
    row: Row,
}

/// A row whose last attempt has ended.
struct Sent {
    batch: u64,
    at: Location,
    key: Key,
    /// The size of the row's key and value, in bytes.
    bytes: usize,
    /// False if the row was left out.
    result: Result<bool, CliError>,
}

/// A batch with rows that are not acknowledged yet.
struct Open {
    /// The number of the batch's rows.
    rows: usize,
    /// How many rows of the batch are not acknowledged yet.
    left: usize,
    /// The checkpoint that is valid when all rows of the batch are acknowledged.
    point: LoadPoint,
}

impl Open {
    /// About how many bytes of the file are loaded, if the batch begins at the offset `from`. A small file is a single
    /// batch, so counting only whole batches would show 0% until the end.
    fn loaded(&self, from: u64) -> f64 {
        let share = 1.0 - self.left as f64 / self.rows as f64;
        from as f64 + self.point.offset.saturating_sub(from) as f64 * share
    }
}

/// The state of a load that is running.
struct Load {
    sender: Arc<Sender>,
    /// The name of the file, for messages.
    name: String,
    /// The largest number of rows in flight.
    concurrency: usize,
    skip_bad: bool,
    /// The size of the file in bytes. `None` if it is not a plain file.
    size: Option<u64>,
    /// Bytes of text for each byte of the file. Offsets count the former.
    expansion: f64,
    /// `None` in a `siblings` keyspace, where no row replaces another.
    repeats: Option<Repeats>,
    /// The name of `--expiry-field`, until a row has a time in it.
    unused_expiry_field: Option<String>,
    is_table: bool,
    /// Whether an earlier load has done the first rows.
    is_resumed: bool,
    waiting: VecDeque<WaitingRow>,
    in_flight: JoinSet<Sent>,
    keys_in_flight: HashSet<Key>,
    bytes_in_flight: usize,
    /// The batches that are not acknowledged, in the order of the file.
    open: VecDeque<Open>,
    /// The number of the first batch in `open`.
    first_open: u64,
    /// The latest valid checkpoint: all rows before it are acknowledged.
    acknowledged: LoadPoint,
    /// The number of rows that were acknowledged.
    rows: u64,
    /// The number of bad rows that were skipped.
    bad: u64,
    /// Whether every checkpoint so far could be saved.
    can_save: bool,
    /// The error because of which the load stops, if there is one.
    failure: Option<CliError>,
    progress: Progress,
}

impl LoadArgs {
    /// Loads the file. The summary goes to stderr, and with `-o json` also as an object to stdout.
    pub async fn run(self, global: &Global) -> CliResult {
        if self.row_timeout.is_zero() {
            return Err(CliError::usage("--row-timeout: is 0, must be at least 1ms"));
        }
        if self.piped() {
            global.may_read_stdin("load")?;
        }
        // The file is opened before the cluster is asked, so that a wrong name is reported at once.
        let export = if self.piped() { None } else { Export::at(&self.file)? };
        let export = export.as_ref();
        let size =
            std::fs::metadata(&self.file).ok().filter(|m| m.is_file() && !self.piped()).map(|m| m.len());
        let size = export.map(|export| export.bytes).or(size);
        let file = self.open(export)?;
        let known = Known::ask(global).await?;
        let info = keyspace(&global.client()?, global.keyspace(), "write").await?;
        let owner = Owner {
            cluster_id: known.cluster_id.clone(),
            keyspace: global.keyspace().to_owned(),
            keyspace_id: info.id,
        };
        let checkpoint =
            size.map(|_| Checkpoint::of(export.map_or(&self.file, |export| &export.manifest), owner));
        let reader = self.reader(file, export, self.options(export, &info)?, checkpoint.as_ref())?;
        let conflicts = conflicts(&info)?;
        let sender = Arc::new(Sender::new(global, &known.endpoints, &info, self.w, self.row_timeout)?);
        let from = reader.point().clone();
        let share = size.map_or(0.0, |size| from.offset as f64 / (size as f64 * reader.expansion()).max(1.0));
        let mut load = Load {
            sender,
            name: self.name(),
            concurrency: self.concurrency.into(),
            skip_bad: self.skip_bad,
            size,
            expansion: 1.0,
            repeats: match conflicts {
                Conflicts::Lww | Conflicts::Cas => {
                    Some(Repeats::new(among(slice::from_ref(&info), &info.name)))
                }
                Conflicts::Siblings => None,
            },
            unused_expiry_field: if info.table.is_empty() { self.expiry_field.clone() } else { None },
            is_table: !info.table.is_empty(),
            is_resumed: from.rows > 0,
            waiting: VecDeque::new(),
            in_flight: JoinSet::new(),
            keys_in_flight: HashSet::new(),
            bytes_in_flight: 0,
            open: VecDeque::new(),
            first_open: 0,
            acknowledged: from,
            rows: 0,
            bad: 0,
            can_save: true,
            failure: None,
            progress: Progress::new("load", share),
        };
        load.run(reader::spawn(reader), checkpoint.as_ref()).await;
        load.finish(checkpoint.as_ref(), self.expiry_field.is_some(), global)
    }

    fn piped(&self) -> bool {
        self.file.as_os_str() == "-"
    }

    fn name(&self) -> String {
        if self.piped() { "stdin".to_string() } else { self.file.display().to_string() }
    }

    fn open(&self, export: Option<&Export>) -> Result<Stream, CliError> {
        if let Some(export) = export {
            return Ok(export.open());
        }
        if self.piped() {
            return Ok(Box::new(io::stdin()));
        }
        match File::open(&self.file) {
            Ok(file) => Ok(Box::new(file)),
            Err(error) => Err(CliError::io(&self.name(), &error)),
        }
    }

    fn options(&self, export: Option<&Export>, keyspace: &KeyspaceInfo) -> Result<Options, CliError> {
        let options = Options {
            skip_bad: self.skip_bad,
            key_field: self.key_field.clone(),
            sort_field: self.sort_field.clone(),
            expiry_field: self.expiry_field.clone(),
            dynamodb: self.dynamodb || export.is_some(),
            table: None,
            items: export.map(|export| export.items),
        };
        let name = &keyspace.name;
        match Table::from_json(&keyspace.table)? {
            Some(table) => options
                .for_table(table)
                .map_err(|why| CliError::usage(format!("{name:?} is a DynamoDB table, {why}"))),
            None if options.dynamodb && self.key_field.is_none() => Err(CliError::usage(format!(
                "{name:?} is not a DynamoDB table, so the keys of the items are not known: name a table with --keyspace, \
                 or add --key-field, and --sort-field if they have a sort key"
            ))),
            None => Ok(options),
        }
    }

    /// Makes a reader that begins at the checkpoint of an earlier load of this file, or at the start if there
    /// is no checkpoint.
    fn reader(
        &self,
        file: Stream,
        export: Option<&Export>,
        options: Options,
        checkpoint: Option<&Checkpoint>,
    ) -> Result<Reader, CliError> {
        let begin =
            |file| Reader::new(file, options.clone()).map_err(|error| CliError::io(&self.name(), &error));
        let mut reader = begin(file)?;
        let Some(checkpoint) = checkpoint.filter(|_| !self.restart) else { return Ok(reader) };
        let why = match checkpoint.read::<LoadPoint>() {
            Ok(None) => return Ok(reader),
            Ok(Some(point)) => {
                let done = reached(&point);
                if reader.resume(point) {
                    output::note(format!("load: resuming after {done} (--restart begins at the start)"));
                    return Ok(reader);
                }
                "the file has changed before that point, or --key-field or a similar option has".to_string()
            }
            Err(why) => why,
        };
        let path = checkpoint.path().display();
        output::note(format!("load: {path} can't be used, {why}; beginning at the start"));
        begin(self.open(export)?)
    }
}

/// How far a load has come, for a message. A JSON array may have all its rows in the first line.
fn reached(point: &LoadPoint) -> String {
    match point.rows > point.lines {
        true => format!("row {}", thousands(point.rows)),
        false => format!("line {}", thousands(point.lines)),
    }
}

impl Load {
    /// Runs until the whole file is loaded, or until a row has failed and the rows in flight have ended.
    async fn run(&mut self, mut chunks: mpsc::Receiver<Chunk>, checkpoint: Option<&Checkpoint>) {
        let mut reading = true;
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut saved = Instant::now();
        while reading || !self.waiting.is_empty() || !self.in_flight.is_empty() {
            self.start();
            tokio::select! {
                chunk = chunks.recv(), if reading && self.waiting.is_empty() => match chunk {
                    Some(chunk) => self.take(chunk),
                    None => reading = false,
                },
                Some(sent) = self.in_flight.join_next(), if !self.in_flight.is_empty() => match sent {
                    Ok(sent) => self.ended(sent),
                    Err(error) => self.fail(CliError::error(format!("a task of the load failed: {error}"))),
                },
                _ = tick.tick() => {
                    let from = self.acknowledged.offset;
                    let loaded = self.open.front().map_or(from as f64, |open| open.loaded(from));
                    let share = self.size.map(|size| loaded / (size as f64 * self.expansion).max(1.0));
                    self.progress.update(self.rows, share);
                    if saved.elapsed() >= CHECKPOINT_EVERY {
                        self.save(checkpoint);
                        saved = Instant::now();
                    }
                }
            }
            if self.failure.is_some() {
                reading = false;
                self.waiting.clear();
                chunks.close();
            }
        }
    }

    /// Saves the checkpoint. Returns false if that is not possible, for example on a read-only disk. The load
    /// then continues, but if it is stopped it can't be resumed.
    fn save(&mut self, checkpoint: Option<&Checkpoint>) -> bool {
        let Some(checkpoint) = checkpoint.filter(|_| self.can_save) else { return false };
        if let Err(error) = checkpoint.write(&self.acknowledged) {
            self.can_save = false;
            self.progress.note(&format!("load: {error}; if this load is stopped, it can't go on from there"));
        }
        self.can_save
    }

    /// Sends the next rows, as far as the limits allow. If a row has the same key as a row in flight, it
    /// waits, and so do the rows after it.
    fn start(&mut self) {
        while let Some(next) = self.waiting.front() {
            let bytes = next.row.key.bytes() + next.row.value.len();
            let bytes_then = self.bytes_in_flight + bytes;
            // A row that is over the limit by itself is sent alone.
            let has_room = self.in_flight.is_empty()
                || self.in_flight.len() < self.concurrency && bytes_then <= limits::LOAD_BYTES_IN_FLIGHT;
            if !has_room || self.keys_in_flight.contains(&next.row.key) {
                return;
            }
            let Some(WaitingRow { batch, at, row }) = self.waiting.pop_front() else { return };
            self.keys_in_flight.insert(row.key.clone());
            self.bytes_in_flight += bytes;
            let sender = self.sender.clone();
            self.in_flight.spawn(async move {
                let key = row.key.clone();
                let result = sender.send(at.element.unwrap_or(at.line), row).await;
                Sent { batch, at, key, bytes, result }
            });
        }
    }

    /// Handles the next rows, or the error, that the reader thread has sent.
    fn take(&mut self, chunk: Chunk) {
        match chunk {
            Chunk::Batch(Batch { rows, bad, note, point, expansion }) => {
                self.expansion = expansion;
                self.unused_expiry_field.take_if(|_| rows.iter().any(|(_, row)| row.expires_at_ms.is_some()));
                let is_first = self.acknowledged.rows == 0 && self.open.is_empty();
                if is_first && !self.is_table && rows.first().is_some_and(|(_, row)| reader::is_item(row)) {
                    self.progress.note(ITEMS_WITHOUT_TABLE);
                }
                if let Some(note) = note
                    && !rows.is_empty()
                {
                    self.progress.note(&format!("load: {note}"));
                }
                for (at, problem) in bad {
                    self.skip(at, &problem.to_string());
                }
                let batch = self.first_open + self.open.len() as u64;
                self.open.push_back(Open { rows: rows.len(), left: rows.len(), point });
                self.waiting.extend(rows.into_iter().map(|(at, row)| WaitingRow { batch, at, row }));
                self.close();
            }
            Chunk::Stopped(at, problem) => {
                self.fail(CliError::error(format!("{}: {at}: {problem}", self.name)))
            }
        }
    }

    /// Counts a bad row, and reports it if it is one of the first.
    fn skip(&mut self, at: Location, problem: &str) {
        self.bad += 1;
        if self.bad <= BAD_SHOWN {
            self.progress.note(&format!("load: {}: {at}: {problem}; skipped", self.name));
        }
        if self.bad == BAD_SHOWN + 1 {
            self.progress.note("load: more bad rows follow; they are skipped and counted");
        }
    }

    fn fail(&mut self, error: CliError) {
        // The first failure is the cause of those that follow.
        self.failure.get_or_insert(error);
    }

    /// Handles the result of a row that was sent.
    fn ended(&mut self, sent: Sent) {
        self.keys_in_flight.remove(&sent.key);
        self.bytes_in_flight -= sent.bytes;
        match sent.result {
            Ok(is_stored) => {
                self.rows += 1;
                if is_stored && let Some(repeats) = &mut self.repeats {
                    repeats.add(&sent.key, sent.at, limits::LOAD_KEYS_REMEMBERED);
                }
            }
            Err(error) if self.skip_bad && error.code == "INVALID_ARGUMENT" => {
                self.skip(sent.at, &error.message);
            }
            Err(mut error) => {
                error.message = format!("{}: {}: {}", self.name, sent.at, error.message);
                if error.exit == Exit::Usage {
                    error.exit = Exit::Error;
                }
                return self.fail(error);
            }
        }
        // Batches are numbered in order and removed from the front, so the batch of this row is still in the
        // list.
        if let Some(open) = self.open.get_mut((sent.batch - self.first_open) as usize) {
            assert!(open.left > 0, "a row is counted twice, and another one would be left out after a stop");
            open.left -= 1;
        }
        self.close();
    }

    /// Removes the batches at the front whose rows are all acknowledged. The latest valid checkpoint is then
    /// the one after these batches.
    fn close(&mut self) {
        while self.open.front().is_some_and(|open| open.left == 0) {
            if let Some(open) = self.open.pop_front() {
                let is_later = open.point.offset >= self.acknowledged.offset;
                assert!(is_later, "after a stop, the load would send rows again that may have changed since");
                self.acknowledged = open.point;
                self.first_open += 1;
            }
        }
    }

    /// Saves or removes the checkpoint, prints the summary, and returns the result of the load.
    fn finish(
        mut self,
        checkpoint: Option<&Checkpoint>,
        has_expiry_field: bool,
        global: &Global,
    ) -> CliResult {
        let left_out = self.sender.left_out();
        let part =
            |count, what| if count == 0 { String::new() } else { format!(", {} {what}", thousands(count)) };
        let skipped = part(self.bad, "skipped as invalid") + &part(left_out, "left out as expired");
        let took = self.progress.finish(self.rows, &skipped);
        let Repeats { count: repeated, first, .. } = self.repeats.take().unwrap_or_default();
        if let Some(first) = first {
            let advice = if self.is_table {
                "To keep all, load into a table whose keys tell them apart"
            } else {
                "If another field tells them apart, name both with --key-field and --sort-field. To keep all as siblings, load into a keyspace with `--conflicts siblings`"
            };
            output::note(format!(
                "load: rows that replaced an earlier row of the same key: {}, first {first}. This keyspace keeps only the \
                 last value. {advice}",
                thousands(repeated)
            ));
        }
        if let Some(mut error) = self.failure.take() {
            let done = reached(&self.acknowledged);
            let resumed = match self.save(checkpoint) {
                true => ". Once the cause is gone, the same command resumes from there",
                false => "",
            };
            error.message = format!("{}; everything up to {done} is loaded{resumed}", error.message);
            return Err(error);
        }
        assert!(self.open.is_empty(), "a load ends although some rows are not acknowledged");
        if let Some(checkpoint) = checkpoint {
            checkpoint.remove()?;
        }
        if let Some(name) = self.unused_expiry_field.filter(|_| self.rows > 0 && !self.is_resumed) {
            output::note(format!("load: no row has an expiry time in the field {name:?}"));
        }
        if self.rows == left_out && !self.is_resumed {
            let why = match (self.bad, left_out) {
                (0, 0) => "has no rows",
                (0, _) if has_expiry_field => "has only rows that have expired",
                (0, _) => {
                    "has only rows that have expired; expires_at_ms is a time in milliseconds since 1970"
                }
                (_, 0) => "has only invalid rows",
                _ => "has only rows that are invalid or have expired",
            };
            output::note(format!("load: nothing was stored: {} {why}", self.name));
        }
        if global.json() {
            output::print_json(&json!({
                "rows": self.rows,
                "bad": self.bad,
                "left_out": left_out,
                "repeated": repeated,
                "seconds": took.as_secs_f64(),
                "rows_per_second": self.rows as f64 / took.as_secs_f64().max(1e-9),
            }))?;
        }
        Ok(Exit::Done)
    }
}

#[test]
fn progress_grows_within_a_batch() {
    let open = |left| Open { rows: 4, left, point: LoadPoint { offset: 300, ..LoadPoint::default() } };
    assert_eq!([4, 3, 1].map(|left| open(left).loaded(100)), [100.0, 150.0, 250.0]);
}
