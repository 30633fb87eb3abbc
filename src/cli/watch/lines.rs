//! The lines that `watch` prints. Unlike in `scan`, the siblings of a key share one line of text, because two lines would look like an
//! overwrite.

use std::io::{self, Write};
use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use crate::cli::number_keys::KeyFormat;
use crate::cli::output::context_text;
use crate::cli::request::{siblings_json, value_text};
use crate::proto::{Change, WatchResponse};
use crate::text::escape::{escape, write_json};
use crate::types::time::WallMs;

/// A node sends about ten marks a second, also when nothing changes.
const QUIET_CURSOR_EVERY: Duration = Duration::from_secs(1);

/// Which messages get a line with their cursor and their mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cursors {
    Never,
    AtMarks,
    /// The first message, the first mark, each message with changes, and one of the others every second.
    Often,
}

/// Remembers when a cursor was last printed.
pub struct Lines {
    pub keys: KeyFormat,
    is_json: bool,
    cursors: Cursors,
    last_cursor: Option<Instant>,
    has_marked: bool,
}

impl Lines {
    pub fn new(is_json: bool, cursors: Cursors) -> Lines {
        Lines { keys: KeyFormat::default(), is_json, cursors, last_cursor: None, has_marked: false }
    }

    /// The cursor comes after its changes, so a script may store it as soon as it reads it.
    pub fn write(&mut self, out: &mut impl Write, page: &WatchResponse, now: Instant) -> io::Result<()> {
        page.changes.iter().try_for_each(|change| self.write_change(out, change))?;
        let mark = (page.mark_ms != 0).then_some(page.mark_ms);
        let is_news = !page.changes.is_empty() || (mark.is_some() && !self.has_marked);
        let is_due = match self.cursors {
            Cursors::Never => false,
            Cursors::AtMarks => mark.is_some(),
            Cursors::Often => is_news || self.last_cursor.is_none_or(|at| now >= at + QUIET_CURSOR_EVERY),
        };
        if !is_due {
            return Ok(());
        }
        self.last_cursor = Some(now);
        self.has_marked |= mark.is_some();
        let cursor = context_text(&page.cursor);
        match mark {
            _ if self.is_json => writeln!(out, "{}", json!({ "cursor": cursor, "mark_ms": mark })),
            Some(mark) => writeln!(out, "cursor\t{cursor}\t{}", WallMs(mark).utc()),
            None => writeln!(out, "cursor\t{cursor}"),
        }
    }

    fn write_change(&self, out: &mut impl Write, change: &Change) -> io::Result<()> {
        if self.is_json {
            let mut object = self.keys.object(&change.key, &change.sort);
            object.insert("siblings".into(), siblings_json(&change.siblings));
            object.insert("context".into(), context_text(&change.context).into());
            write_json(out, &object)?;
        } else {
            let kind = if change.siblings.is_empty() { "del" } else { "put" };
            write!(out, "{kind}\t{}\t{}", escape(&change.key), escape(&self.keys.sort(&change.sort)))?;
            for sibling in &change.siblings {
                write!(out, "\t{}", value_text(sibling))?;
                // No value begins with `\(expires `, so this field can't be taken for a sibling.
                if sibling.expires_at_ms > 0 {
                    write!(out, "\t\\(expires {})", WallMs(sibling.expires_at_ms).utc())?;
                }
            }
        }
        writeln!(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::Sibling;

    #[test]
    fn each_value_with_a_ttl_is_followed_by_its_expiry() {
        let sibling = |value: &'static str, expires_at_ms| Sibling {
            value: value.into(),
            expires_at_ms,
            ..Default::default()
        };
        let change = Change {
            key: "k".into(),
            siblings: vec![sibling("a", 1_500), sibling("b", 0)],
            ..Default::default()
        };
        let mut out = Vec::new();
        Lines::new(false, Cursors::Never).write_change(&mut out, &change).expect("memory");
        assert_eq!(String::from_utf8_lossy(&out), "put\tk\t\ta\t\\(expires 1970-01-01T00:00:01.500Z)\tb\n");
    }

    #[test]
    fn a_quiet_keyspace_prints_one_cursor_a_second() {
        let began = Instant::now();
        let mut lines = Lines::new(false, Cursors::Often);
        let mut out = Vec::new();
        for mark_ms in (0..2_000).step_by(100) {
            let page = WatchResponse { cursor: "c".into(), mark_ms, ..Default::default() };
            lines.write(&mut out, &page, began + Duration::from_millis(mark_ms)).expect("memory");
        }
        let expected =
            "cursor\tYw==\ncursor\tYw==\t1970-01-01T00:00:00.100Z\ncursor\tYw==\t1970-01-01T00:00:01.100Z\n";
        assert_eq!(String::from_utf8_lossy(&out), expected);
    }
}
