//! Reads CSV and TSV. The header decides the separator: it is the one with which the line has the needed columns.
//!
//! `csv_core` accepts any bytes, so a quote that is never closed would silently join rows. Therefore each quoted cell is
//! compared with the text that it came from.
//!
//! The separator may be `,`, `;`, a tab, `|`, `:`, `^`, `~`, or the byte `01` or `1f`. Without `--key-field`, it may also be a space. Quoting
//! follows RFC 4180. Spaces around a cell are part of it, unless a space follows every separator in the header.

use std::io;

use csv_core::{ReadFieldResult, ReaderBuilder};

use crate::cli::input::{Text, invalid};
use crate::text::escape::excerpt;
use crate::text::rows;
use crate::types::error::Invalid;
use crate::types::limits::ROW_FIELDS_MAX;

/// If several of these give a header with equally many columns, the first counts.
const SEPARATORS: &[u8] = b",\t;|:^~\x1f\x01";

/// The cells of a row, or why the row is bad.
pub type Cells = Result<Vec<String>, Invalid>;

/// A file whose header was read.
pub struct Table {
    parser: csv_core::Reader,
    /// Whether a space follows each separator of the header. Then spaces around cells are layout in the rows, too.
    is_padded: bool,
    names: Vec<String>,
}

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The separator of this line, if the line is a header.
pub fn separator_of(line: &[u8], key_field: Option<&str>) -> Option<u8> {
    let columns = |separator: u8| line.split(move |byte| *byte == separator);
    let has = |separator: u8, wanted: &[&str]| {
        let names = columns(separator).filter_map(|name| str::from_utf8(name).ok());
        names
            .map(|name| name.trim().trim_matches('"'))
            .any(|name| wanted.iter().any(|wanted| rows::is_named(name, wanted)))
    };
    let is_header = |separator: &u8| match key_field {
        Some(name) => has(*separator, &[name]),
        None => has(*separator, &["key", "key_b64"]) && has(*separator, &["value", "value_b64"]),
    };
    let separators = SEPARATORS.iter().copied().rev().filter(is_header);
    // With spaces, any title that mentions the fields would be a header. So each word must name one.
    let is_field = |word: &[u8]| {
        str::from_utf8(word.trim_ascii())
            .is_ok_and(|word| word.is_empty() || rows::field_named(word.trim_matches('"')).is_ok())
    };
    let space = || {
        Some(b' ').filter(|space| key_field.is_none() && is_header(space) && columns(*space).all(is_field))
    };
    separators.max_by_key(|separator| columns(*separator).count()).or_else(space)
}

/// Whether a line above the header says nothing: it is an empty row, or Excel's note of the separator.
pub fn is_filler(line: &[u8]) -> bool {
    match line.trim_ascii_end() {
        [b's', b'e', b'p', b'='] | [b's', b'e', b'p', b'=', _] => true,
        line => line.iter().all(|byte| b" \t,;\"".contains(byte)),
    }
}

impl Table {
    /// Reads the header, whose first line is the record of `text`.
    pub fn new(text: &mut Text, separator: u8, key_field: Option<&str>) -> io::Result<Table> {
        let unquoted = text.record.split(|byte| *byte == b'"').step_by(2);
        let mut behind = unquoted.flat_map(|part| part.split(|byte| *byte == separator).skip(1)).peekable();
        let is_padded = behind.peek().is_some() && behind.all(|part| part.starts_with(b" "));
        let parser = ReaderBuilder::new().delimiter(separator).build();
        let mut table = Table { parser, is_padded, names: Vec::new() };
        let names = table.cells(text)?.map_err(|problem| invalid(problem.to_string()))?;
        table.names = names.iter().map(|name| name.trim().to_owned()).collect();
        let mut seen = std::collections::BTreeSet::new();
        for name in table.names.iter().filter(|name| !name.is_empty()) {
            if !seen.insert(name) {
                return Err(invalid(format!("the header has the column {} twice", excerpt(name.as_bytes()))));
            }
            if key_field.is_none() {
                rows::field_named(name).map_err(|problem| invalid(problem.to_string()))?;
            }
        }
        Ok(table)
    }

    /// Takes a row. Returns `None` if it is empty.
    pub fn take(&mut self, text: &mut Text) -> io::Result<Option<Cells>> {
        text.take_line()?;
        // Files that were joined have a byte order mark before each header.
        if text.record.starts_with(BYTE_ORDER_MARK) {
            text.record.drain(..BYTE_ORDER_MARK.len());
        }
        if text.record.trim_ascii().is_empty() {
            return Ok(None);
        }
        let cells = self.cells(text)?;
        let is_empty = cells.as_ref().is_ok_and(|cells| cells.iter().all(String::is_empty));
        Ok((!is_empty).then_some(cells))
    }

    /// Splits the record, and takes further lines while a quote is open.
    fn cells(&mut self, text: &mut Text) -> io::Result<Cells> {
        let first_line = text.lines;
        let mut cells = Vec::new();
        let mut problem = None;
        let mut at = 0;
        let mut part = [0; 512];
        loop {
            while self.is_padded && text.record[at] == b' ' {
                at += 1;
            }
            let start = at;
            let mut cell = Vec::new();
            let is_last = loop {
                if at == text.record.len() && !text.take_line()? {
                    return Err(invalid("a quote is not closed"));
                }
                let (result, read, written) = self.parser.read_field(&text.record[at..], &mut part);
                at += read;
                cell.extend_from_slice(&part[..written]);
                if let ReadFieldResult::Field { record_end } = result {
                    break record_end;
                }
            };
            let mut written = &text.record[start..at - 1];
            while self.is_padded && written.ends_with(b" ") {
                written = &written[..written.len() - 1];
                cell.pop();
            }
            if !is_quoted_rightly(written, &cell) {
                let bad = format!(
                    "has text after its closing quote; a quote in a cell is written \"\": {}",
                    excerpt(written)
                );
                let bad = Invalid::new(format!("column {}", cells.len() + 1), bad);
                // The cell may have swallowed good rows, so it can't be skipped.
                if text.lines > first_line {
                    return Err(invalid(bad.to_string()));
                }
                problem.get_or_insert(bad);
            }
            if cells.len() < ROW_FIELDS_MAX {
                cells.push(cell);
            } else {
                problem.get_or_insert_with(rows::too_many_fields);
            }
            if is_last {
                let decoded = |cell: Vec<u8>| rows::utf8(&cell).map(str::to_owned);
                return Ok(problem.map_or_else(|| cells.into_iter().map(decoded).collect(), Err));
            }
        }
    }

    /// Gives each cell of a row the name of its column.
    pub fn named<'a>(&self, cells: &'a [String]) -> Result<Vec<(String, &'a str)>, Invalid> {
        // Spreadsheets add empty columns at the right.
        let width =
            |cells: &[String]| cells.iter().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1);
        let columns = width(&self.names);
        if cells.len() < columns || width(cells) > self.names.len() {
            let problem = format!(
                "has {} cells, and the header has {columns}; a cell with the separator in it needs quotes",
                cells.len()
            );
            return Err(Invalid::new("row", problem));
        }
        if columns > 1 && cells[..columns] == self.names[..columns] {
            return Err(Invalid::new("row", "repeats the header"));
        }
        let named = self.names.iter().zip(cells).enumerate().filter_map(|(index, (name, cell))| {
            match (name.as_str(), cell.as_str()) {
                ("", "") => None,
                ("", cell) => Some((format!("column {}", index + 1), cell)),
                (name, cell) => Some((name.to_owned(), cell)),
            }
        });
        Ok(named.collect())
    }
}

/// Whether a cell that begins with a quote also ends with one, and has all others doubled.
fn is_quoted_rightly(written: &[u8], cell: &[u8]) -> bool {
    let quotes = || cell.iter().filter(|byte| **byte == b'"').count();
    !written.starts_with(b"\"") || written.ends_with(b"\"") && written.len() == cell.len() + quotes() + 2
}
