//! Finds where the rows of a JSON file begin and end: one a line, indented over several lines, or in an array.
//!
//! Only brackets and quotes are followed here, and `serde_json` parses each row afterwards. Its own reader of streams has
//! no limit for a row, and can't go on behind a bad one.

use std::io;

use serde::de::IgnoredAny;

use crate::cli::input::{Text, invalid, is_line_end};

/// What is known about the part of a JSON file that was read.
#[derive(Default)]
pub struct Json {
    /// Within an array, the number of its elements so far.
    pub elements: Option<u64>,
    /// Whether there was an array, or a row of several lines.
    pub is_nested: bool,
}

impl Json {
    /// Takes a row, or what stands between rows. Returns true if the record of `text` is a row.
    pub fn take(&mut self, text: &mut Text) -> io::Result<bool> {
        text.take_while(is_between_rows)?;
        if text.take_line_end()? || !text.record.is_empty() {
            return Ok(false);
        }
        match (text.peek()?, self.elements) {
            (Some(b']'), Some(_)) => {
                text.take(1)?;
                self.elements = None;
                return Ok(false);
            }
            (_, Some(count)) => {
                self.elements = Some(count + 1);
                self.take_value(text)?;
            }
            (Some(b'{'), None) => {
                if self.take_value(text)? {
                    take_rest_of_line(text)?;
                }
            }
            (Some(b'['), None) => {
                text.take(1)?;
                text.take_while(|byte| byte == b' ' || byte == b'\t')?;
                if text.peek()?.is_none_or(|next| b"{]\r\n".contains(&next)) {
                    *self = Json { elements: Some(0), is_nested: true };
                    return Ok(false);
                }
                text.take_line()?;
            }
            (_, None) => {
                text.take_line()?;
            }
        }
        Ok(true)
    }

    /// Whether the next row can be found behind this bad one. Behind a syntax error in nested text, a part of a row could
    /// be mistaken for a row.
    pub fn can_skip(&self, record: &[u8]) -> bool {
        !self.is_nested || serde_json::from_slice::<IgnoredAny>(record).is_ok()
    }

    /// Checks that the file may end here.
    pub fn end(&self) -> io::Result<()> {
        match self.elements {
            Some(_) => Err(invalid("the array has no closing ']', so the file may be cut short")),
            None => Ok(()),
        }
    }

    /// Takes one value. Returns false if it breaks off.
    fn take_value(&mut self, text: &mut Text) -> io::Result<bool> {
        let mut brackets = Brackets::default();
        let first_line = text.lines;
        text.take_while(|byte| brackets.takes(byte))?;
        let opens_alone = text.record.trim_ascii() == b"{";
        while brackets.depth > 0 && !brackets.in_string && text.take_line_end()? {
            // A line that was cut short must not swallow the row in the next line.
            let expects_value = text.record.trim_ascii_end().last().is_some_and(|last| b":[,".contains(last));
            let length = text.record.len();
            text.take_while(|byte| byte == b' ' || byte == b'\t')?;
            let goes_on = match text.peek()? {
                None => false,
                Some(_) if self.elements.is_some() => true,
                Some(next) if text.record.len() > length => next != b'{' || opens_alone || expects_value,
                Some(b'{') => opens_alone && text.lines > first_line + 1,
                Some(next) => opens_alone || b" \t\r\n\"}],:".contains(&next),
            };
            if !goes_on {
                break;
            }
            text.take_while(|byte| brackets.takes(byte))?;
        }
        if text.lines > first_line {
            self.is_nested |= text.record.trim_ascii().iter().any(|byte| is_line_end(*byte));
        }
        Ok(brackets.has_ended)
    }
}

fn is_between_rows(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b',')
}

/// Takes what follows a row in its line, unless that is another row. Anything else stays in the record and makes it bad.
fn take_rest_of_line(text: &mut Text) -> io::Result<()> {
    let length = text.record.len();
    text.take_while(is_between_rows)?;
    if text.take_line_end()? || text.peek()?.is_none_or(|next| next == b'{') {
        text.record.truncate(length);
    } else {
        text.take_line()?;
    }
    Ok(())
}

#[derive(Default)]
struct Brackets {
    depth: usize,
    in_string: bool,
    after_backslash: bool,
    has_ended: bool,
}

impl Brackets {
    /// Whether the next byte belongs to the value.
    fn takes(&mut self, byte: u8) -> bool {
        match byte {
            _ if self.has_ended => return false,
            _ if self.after_backslash => self.after_backslash = false,
            b'\\' if self.in_string => self.after_backslash = true,
            b'"' => self.in_string = !self.in_string,
            _ if self.in_string => {}
            b',' | b']' if self.depth == 0 => return false,
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => {
                self.depth = self.depth.saturating_sub(1);
                self.has_ended = self.depth == 0;
            }
            _ => {}
        }
        true
    }
}
