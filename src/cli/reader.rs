//! Reads and parses the rows of a file in batches. It runs in its own thread, so that parsing continues while
//! requests wait for the network.
//!
//! [`super::input`] decodes the file. Its first line that says something decides whether it is JSON (`reader/json.rs`) or
//! a table (`reader/table.rs`).
//!
//! Invariants:
//! 1. Each batch ends between two rows. It carries the checkpoint that is valid once all its rows are acknowledged: the
//!    offset in the decoded text, and the blake3 hash of everything before it.
//! 2. If a bad row stops the reader, the last checkpoint is the start of that row.
//! 3. Memory is bounded: a batch is closed at a number of rows or bytes, and only a few batches wait.
//! 4. A bad row is skipped only if it is sure where the next one begins.
//!
//! Field names are not case-sensitive. A key that is a JSON number is used exactly as it is written, and with `--key-field` a MongoDB id such
//! as `{"$oid": "5f"}` becomes the key `5f`. An `expires_at_ms` that seems to be in seconds makes a row bad. With `--dynamodb`, an expiry
//! time that is more than five years in the past is ignored, as in DynamoDB.

mod console;
mod dynamodb;
pub mod export;
mod foreign;
mod json;
mod plain;
mod table;
mod table_row;

use std::io::{self, ErrorKind};
use std::{fmt, thread};

use tokio::sync::mpsc;

use self::json::Json;
pub use self::plain::is_item;
use self::table::Table;
use super::checkpoint::LoadPoint;
use super::input::{Stream, Text, invalid};
use crate::dynamodb::table::Table as Schema;
use crate::text::escape::excerpt;
use crate::text::rows::{self, Row};
use crate::types::error::Invalid;

/// The largest number of rows in a batch.
const BATCH_ROWS: usize = 1_000;
/// A batch is closed when its rows have this many bytes.
const BATCH_BYTES: usize = 1 << 20;
/// How many batches may wait until the load takes them.
const BATCHES: usize = 2;
/// How many lines are searched for a header that stands below a title.
const TITLE_LINES: usize = 50;

/// Where a row begins. Both numbers count from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Location {
    /// The line of the file.
    pub line: u64,
    /// The place in a JSON array, because a whole array may stand in one line.
    pub element: Option<u64>,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}", self.line)?;
        self.element.map_or(Ok(()), |element| write!(f, ", row {element}"))
    }
}

/// A batch: rows that follow each other in the file.
#[derive(Debug, Default)]
pub struct Batch {
    /// The valid rows.
    pub rows: Vec<(Location, Row)>,
    /// The rows that were skipped, each with what is wrong.
    pub bad: Vec<(Location, Invalid)>,
    /// What the user should know about the header.
    pub note: Option<String>,
    /// The checkpoint that is valid when all rows of the batch are acknowledged.
    pub point: LoadPoint,
    /// See [`Text::expansion`]. The size of the file times this is about the last offset.
    pub expansion: f64,
}

/// What the reader thread sends to the load.
#[derive(Debug)]
pub enum Chunk {
    /// The next batch of rows.
    Batch(Batch),
    /// A row is bad, or the file can't be read any further. The reader has stopped.
    Stopped(Location, String),
}

/// How the rows of a file are read.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Bad rows are reported, and the reader continues.
    pub skip_bad: bool,
    /// The field that has the key. The whole row is then the value.
    pub key_field: Option<String>,
    pub sort_field: Option<String>,
    pub expiry_field: Option<String>,
    /// The rows are items of DynamoDB. This and the two fields above need `key_field`.
    pub dynamodb: bool,
    /// Set if the rows go into a DynamoDB table, as its items.
    pub table: Option<Schema>,
    /// How many rows a manifest has promised.
    pub items: Option<u64>,
}

impl Options {
    /// The options for a load into a DynamoDB table. Without `dynamodb`, the rows may also be those of a dump.
    pub fn for_table(mut self, schema: Schema) -> Result<Options, &'static str> {
        let key_field = Some(schema.key.partition.name.clone());
        let sort_field = schema.key.sort.as_ref().map(|sort| sort.name.clone());
        let differs = |given: &Option<String>, own: &Option<String>| given.is_some() && given != own;
        if differs(&self.key_field, &key_field)
            || differs(&self.sort_field, &sort_field)
            || differs(&self.expiry_field, &schema.ttl_attribute)
        {
            return Err(
                "whose schema names its keys and its TTL: leave out --key-field, --sort-field and --expiry-field",
            );
        }
        if self.dynamodb {
            self.key_field = key_field;
            self.sort_field = sort_field;
        }
        Ok(Options { table: Some(schema), ..self })
    }

    /// The field that has the partition key, unless the rows must be those of a dump.
    fn key_name(&self) -> Option<&str> {
        let of_table = self.table.as_ref().map(|table| table.key.partition.name.as_str());
        self.key_field.as_deref().or(of_table)
    }

    fn row_of_item(&self, item: &dynamodb::Item) -> Result<Row, Invalid> {
        match &self.table {
            Some(table) => table_row::of(item, &table.key),
            None => {
                self.refine(rows::parse(dynamodb::plain(item).get().as_bytes(), self.key_field.as_deref())?)
            }
        }
    }

    fn row_of_json(&self, json: &[u8]) -> Result<Row, Invalid> {
        if self.dynamodb {
            return self.row_of_item(&dynamodb::from_json(json)?);
        }
        match &self.table {
            Some(table) => plain::of_json(json, table),
            None => self.refine(rows::parse(json, self.key_field.as_deref())?),
        }
    }

    fn row_of_cells(&self, cells: Vec<(String, &str)>) -> Result<Row, Invalid> {
        let key_field = self.key_field.as_deref();
        match (&self.table, self.dynamodb) {
            (None, false) => self.refine(rows::from_cells(cells, key_field)?),
            (Some(table), false) => plain::of_cells(&cells, table),
            (Some(_), true) if !console::has_types(&cells, key_field) => {
                let problem = "has no types, so a table would get strings in place of numbers; load an export, or the output of \
                               `aws dynamodb scan`. For CSV from elsewhere, leave out --dynamodb";
                Err(Invalid::new("header", problem))
            }
            (_, true) => self.row_of_item(&console::item(cells, key_field, self.sort_field.as_deref())?),
        }
    }

    /// The separator of this line, if the line is a header.
    fn separator_of(&self, line: &[u8]) -> Option<u8> {
        let separator = table::separator_of(line, self.key_field.as_deref());
        if separator.is_some() || !self.dynamodb && self.table.is_none() {
            return separator;
        }
        let key = self.key_name()?;
        let mut names = [key.to_owned()].into_iter().chain(console::typed_key_names(key));
        names.find_map(|name| table::separator_of(line, Some(&name)))
    }

    fn refine(&self, row: Row) -> Result<Row, Invalid> {
        match (self.sort_field.as_deref(), self.expiry_field.as_deref()) {
            (None, None) => Ok(row),
            (sort, expiry) => {
                let mut row = rows::refine(row, sort, expiry)?;
                row.expires_at_ms.take_if(|at| self.dynamodb && dynamodb::ignores_expiry(*at));
                Ok(row)
            }
        }
    }
}

enum Format {
    Unknown,
    Json(Json),
    Table(Box<Table>),
}

/// A piece of the file. It is not parsed yet, so that a resumed load passes over it quickly.
enum Record {
    End,
    Filler,
    /// The text is in [`Text::record`].
    Json,
    Cells(Vec<String>),
    Bad(Invalid),
}

/// A file that is being read.
pub struct Reader {
    text: Text,
    format: Format,
    options: Options,
    point: LoadPoint,
    /// How many JSON rows were read, to compare with the manifest. Bad rows count, and so do those that a resumed load skips.
    taken: u64,
}

impl Reader {
    /// Makes a reader that begins at the start of `from`. Fails if the first bytes show that `from` is not text.
    pub fn new(from: Stream, options: Options) -> io::Result<Reader> {
        let mut text = Text::open(from)?;
        // Another key field makes other rows of the same file, so it must not find the checkpoint valid.
        if let Some(name) = &options.key_field {
            text.hasher.update(blake3::hash(name.as_bytes()).as_bytes());
        }
        let others = (&options.sort_field, &options.expiry_field, options.dynamodb);
        if others != (&None, &None, false) {
            text.hasher.update(serde_json::json!(others).to_string().as_bytes());
        }
        Ok(Reader { text, format: Format::Unknown, options, point: LoadPoint::default(), taken: 0 })
    }

    /// The checkpoint after the last row that was read. Its hash is not up to date yet.
    pub fn point(&self) -> &LoadPoint {
        &self.point
    }

    /// See [`Text::expansion`].
    pub fn expansion(&self) -> f64 {
        self.text.expansion()
    }

    /// Continues at `point`, where an earlier load has stopped. The text before it is read again, because gzip, a header
    /// and an array can't be entered in the middle. Returns false if that text has changed or can't be read.
    pub fn resume(&mut self, point: LoadPoint) -> bool {
        while self.text.offset < point.offset {
            if matches!(self.record(), Ok(Record::End) | Err(_)) {
                return false;
            }
        }
        self.point = point;
        self.text.hasher.finalize().to_hex().as_str() == self.point.blake3
    }

    fn record(&mut self) -> io::Result<Record> {
        self.text.record.clear();
        let line = self.text.lines;
        match self.take() {
            Err(error) if error.kind() == ErrorKind::FileTooLarge => {
                let problem = Invalid::new("row", error.to_string());
                let is_one_line = match &self.format {
                    Format::Unknown => true,
                    Format::Json(json) => !json.is_nested && self.text.lines == line,
                    Format::Table(_) => false,
                };
                if !(self.options.skip_bad && is_one_line) {
                    return Err(io::Error::other(problem.to_string()));
                }
                self.text.skip_line()?;
                Ok(Record::Bad(problem))
            }
            taken => taken,
        }
    }

    fn take(&mut self) -> io::Result<Record> {
        let text = &mut self.text;
        let has_ended = text.peek()?.is_none();
        if has_ended && let Some(items) = self.options.items.filter(|items| *items != self.taken) {
            return Err(invalid(format!(
                "the export has {} items, and its manifest says {items}",
                self.taken
            )));
        }
        Ok(match &mut self.format {
            Format::Json(json) if has_ended => json.end().map(|()| Record::End)?,
            Format::Unknown | Format::Table(_) if has_ended => Record::End,
            Format::Unknown => self.find_format()?,
            Format::Json(json) => match json.take(text)? {
                true => {
                    self.taken += 1;
                    Record::Json
                }
                false => Record::Filler,
            },
            Format::Table(table) => match table.take(text)? {
                Some(cells) => cells.map_or_else(Record::Bad, Record::Cells),
                None => Record::Filler,
            },
        })
    }

    fn find_format(&mut self) -> io::Result<Record> {
        let key_field = self.options.key_name();
        self.text.take_while(|byte| byte == b' ' || byte == b'\t')?;
        if matches!(self.text.peek()?, Some(b'{' | b'[')) {
            self.format = Format::Json(Json::new(self.options.dynamodb));
            return Ok(Record::Filler);
        }
        self.text.take_line()?;
        if table::is_filler(&self.text.record) {
            return Ok(Record::Filler);
        }
        let Some(separator) = self.options.separator_of(&self.text.record) else {
            if self.options.dynamodb
                && !self.options.skip_bad
                && let Some(problem) = foreign::of_first_line(&self.text.record)
            {
                return Err(invalid(problem));
            }
            return Ok(Record::Bad(self.why_no_header()));
        };
        self.format = Format::Table(Box::new(Table::new(&mut self.text, separator, key_field)?));
        Ok(Record::Filler)
    }

    fn why_no_header(&self) -> Invalid {
        let key_field = self.options.key_name();
        let line = self.text.record.trim_ascii();
        let mut below = self.text.buffered().split(|byte| *byte == b'\n').take(TITLE_LINES);
        let begins = |line: &[u8]| {
            matches!(line.first(), Some(b'{' | b'[')) || self.options.separator_of(line).is_some()
        };
        let problem = match (below.position(begins), key_field, rows::utf8(line)) {
            (Some(index), _, _) => {
                let first = self.text.lines + 1 + index as u64;
                format!(
                    "seems to be a title above the header or first row in line {first}; remove the lines above that"
                )
            }
            (None, _, Err(problem)) => return problem,
            (None, Some(name), Ok(_)) => format!("is neither JSON nor a header with the column {name:?}"),
            (None, None, Ok(_)) => {
                "is neither JSON nor a header with the columns key and value; for other columns, name \
                                    that of the key with --key-field"
                    .to_owned()
            }
        };
        Invalid::new(format!("\"{}\"", excerpt(line)), problem)
    }

    /// Adds the next row to the batch. Returns the bytes that this took, or `None` at the end of the file.
    fn add_row(&mut self, batch: &mut Batch) -> Result<Option<usize>, (Location, String)> {
        let mut at = Location { line: self.text.lines + 1, element: None };
        let record = self.record().map_err(|error| (at, error.to_string()))?;
        let mut can_skip = true;
        let parsed = match (record, &self.format) {
            (Record::End, _) => return Ok(None),
            (Record::Bad(problem), _) => Err(problem),
            (Record::Json, Format::Json(json)) => {
                at.element = json.elements;
                let parsed = self.options.row_of_json(&self.text.record);
                can_skip = parsed.is_ok() || json.can_skip(&self.text.record);
                parsed
            }
            (Record::Cells(cells), Format::Table(table)) => {
                let cells = table.named(&cells);
                if let (Ok(cells), Some(schema)) = (&cells, &self.options.table)
                    && self.point.rows == 0
                    && !self.options.dynamodb
                {
                    batch.note = plain::note_on_strings(cells, schema);
                }
                cells.and_then(|cells| self.options.row_of_cells(cells))
            }
            (Record::Filler | Record::Json | Record::Cells(_), _) => return Ok(Some(self.text.record.len())),
        };
        let mut bytes = self.text.record.len();
        match parsed {
            Ok(row) => {
                // With a key field the value repeats the header, so it may be much longer than its text.
                bytes = bytes.max(row.value.len());
                batch.rows.push((at, row));
                self.point.rows += 1;
            }
            Err(problem) if !self.options.skip_bad => return Err((at, problem.to_string())),
            Err(problem) if can_skip => batch.bad.push((at, problem)),
            Err(problem) => {
                return Err((
                    at,
                    format!("{problem}; the next row can't be found, so this one can't be skipped"),
                ));
            }
        }
        Ok(Some(bytes))
    }

    /// Empties `batch`, and returns its rows with the checkpoint that follows them.
    fn close(&self, batch: &mut Batch) -> Chunk {
        let point = LoadPoint { blake3: self.text.hasher.finalize().to_hex().to_string(), ..self.point };
        Chunk::Batch(Batch { point, expansion: self.expansion(), ..std::mem::take(batch) })
    }

    /// Reads until the end of the file or the first bad row. Passes each batch to `give`, and stops when
    /// `give` returns false.
    pub fn run(mut self, mut give: impl FnMut(Chunk) -> bool) {
        let mut batch = Batch::default();
        let mut bytes = 0;
        loop {
            // If this row is bad, the checkpoint must be its start.
            let hasher_before = self.text.hasher.clone();
            match self.add_row(&mut batch) {
                Ok(Some(added)) => bytes += added,
                Ok(None) => break,
                Err((at, problem)) => {
                    self.text.hasher = hasher_before;
                    let _ = give(self.close(&mut batch)) && give(Chunk::Stopped(at, problem));
                    return;
                }
            }
            self.point.offset = self.text.offset;
            self.point.lines = self.text.lines;
            let full = batch.rows.len() + batch.bad.len() >= BATCH_ROWS || bytes >= BATCH_BYTES;
            // An empty buffer means that the next read may block. Rows that came through a slow pipe must not
            // wait for that read.
            if full || self.text.buffered().is_empty() {
                bytes = 0;
                if !give(self.close(&mut batch)) {
                    return;
                }
            }
        }
        give(self.close(&mut batch));
    }
}

/// Starts the thread that reads the file. The returned channel closes when the thread has ended.
pub fn spawn(reader: Reader) -> mpsc::Receiver<Chunk> {
    let (give, take) = mpsc::channel(BATCHES);
    thread::spawn(move || reader.run(|read| give.blocking_send(read).is_ok()));
    take
}

#[cfg(test)]
mod tests;
