//! Lays text out for people: tables, lines that fit into the width of a terminal, and sizes.

pub use crate::report::status::words::{count, show_state};
use crate::text::escape::{one_line, printable};

/// How wide the text is at most that people read at a terminal.
pub const WIDTH: usize = 80;

/// Formats a table for people. Each column is as wide as its widest cell, and two spaces separate the
/// columns. Control characters are escaped.
pub fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let mut widths: Vec<usize> = head.iter().map(|cell| cell.chars().count()).collect();
    let rows: Vec<Vec<String>> =
        rows.iter().map(|row| row.iter().map(|cell| one_line(cell)).collect()).collect();
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let padded: Vec<String> = cells.zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        format!("{}\n", padded.join("  ").trim_end())
    };
    let mut text = line(&mut head.iter().copied());
    for row in &rows {
        text.push_str(&line(&mut row.iter().map(String::as_str)));
    }
    text
}

/// Sorts names so that `n2` comes before `n10`.
pub fn by_name(name: &str) -> (usize, String) {
    (name.len(), name.to_owned())
}

/// Formats a table like [`table`], and leaves out the last columns if they don't fit into this width.
pub fn table_within(width: usize, head: &[&str], rows: &[Vec<String>]) -> String {
    let fits = |columns: &usize| {
        let text = table(&head[..*columns], rows);
        text.lines().all(|line| line.chars().count() <= width)
    };
    let columns = (1..=head.len()).rev().find(fits).unwrap_or(1);
    table(&head[..columns], rows)
}

/// Breaks a sentence into lines of at most this width. All lines but the first are indented. A long word and a command
/// between backticks stay whole, so that they can be copied.
pub fn wrap(width: usize, text: &str) -> String {
    const HARD_SPACE: &str = "\u{a0}";
    let text = printable(text);
    let parts = text.split('`').enumerate();
    let kept = parts.map(|(at, part)| if at % 2 == 1 { part.replace(' ', HARD_SPACE) } else { part.into() });
    let options = textwrap::Options::new(width).subsequent_indent("  ").break_words(false);
    let options = options.word_splitter(textwrap::WordSplitter::NoHyphenation);
    let text = textwrap::fill(&kept.collect::<Vec<String>>().join("`"), options);
    text.replace(HARD_SPACE, " ") + "\n"
}

/// Writes a number of bytes for people, such as `1.5 KiB`.
pub fn show_size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if bytes < 1_024 {
        return format!("{bytes} B");
    }
    let mut size = bytes as f64 / 1_024.0;
    let mut unit = 0;
    while size >= 1_024.0 && unit + 1 < UNITS.len() {
        size /= 1_024.0;
        unit += 1;
    }
    format!("{size:.1} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_line_up() {
        let rows = vec![vec!["é".to_string(), "1".to_string()], vec!["long".to_string(), String::new()]];
        assert_eq!(table(&["A", "B"], &rows), "A     B\né     1\nlong\n");
    }

    #[test]
    fn what_does_not_fit_is_left_out_or_wrapped() {
        let rows = vec![vec!["n1".to_string(), "12345".to_string()]];
        assert_eq!(table_within(9, &["A", "B"], &rows), "A   B\nn1  12345\n");
        assert_eq!(table_within(8, &["A", "B"], &rows), "A\nn1\n");
        assert_eq!(
            wrap(20, "start it, see `quoral transfers` now"),
            "start it, see\n  `quoral transfers`\n  now\n"
        );
        assert_eq!(wrap(12, "run `a --key-file`"), "run\n  `a --key-file`\n");
    }

    #[test]
    fn sizes_are_for_people() {
        assert_eq!(show_size(0), "0 B");
        assert_eq!(show_size(1_023), "1023 B");
        assert_eq!(show_size(3 << 20), "3.0 MiB");
        assert_eq!(show_size(u64::MAX), "16384.0 PiB");
    }
}
