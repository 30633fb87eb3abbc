//! Writes bytes as one field of a line of text.
//!
//! The result has no tab and no line end, is always valid UTF-8, and can be turned back into the same bytes.
//! A backslash is written `\\`, a tab `\t`, a line feed `\n` and a carriage return `\r`. Every other control
//! character, every mark that reorders text, and every byte that is not part of valid UTF-8, is written `\xHH`, byte by byte.
//!
//! Whoever can write a key or a file must not control the terminal that shows it. So messages and JSON have their
//! escapes here, too.

use std::fmt::Write;
use std::io;

use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};

use crate::types::characters::is_active;

/// Writes `bytes` as escaped text.
pub fn escape(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\\' => out.push_str("\\\\"),
                '\t' => out.push_str("\\t"),
                '\n' => out.push_str("\\n"),
                '\r' => out.push_str("\\r"),
                c if is_active(c) => hex(&mut out, c.encode_utf8(&mut [0; 4]).as_bytes()),
                c => out.push(c),
            }
        }
        hex(&mut out, chunk.invalid());
    }
    out
}

fn hex(out: &mut String, bytes: &[u8]) {
    for byte in bytes {
        // Writing to a String never returns an error, so the result can be ignored.
        let _ = write!(out, "\\x{byte:02x}");
    }
}

/// Writes the first 120 bytes as escaped text, for a message. If there are more bytes, the text also says how
/// many there are.
pub fn excerpt(bytes: &[u8]) -> String {
    const SHOWN: usize = 120;
    if bytes.len() <= SHOWN {
        return escape(bytes);
    }
    format!("{}… ({} bytes)", escape(&bytes[..SHOWN]), bytes.len())
}

/// Whether a terminal shows this text as it is, in one line.
pub fn is_plain(text: &str) -> bool {
    !text.chars().any(is_active)
}

/// Makes a whole message safe for a terminal. Line feeds and backslashes stay, so escaped parts are not escaped twice.
pub fn printable(message: &str) -> String {
    let mut out = String::with_capacity(message.len());
    for c in message.chars() {
        match c {
            c if c != '\n' && is_active(c) => hex(&mut out, c.encode_utf8(&mut [0; 4]).as_bytes()),
            c => out.push(c),
        }
    }
    out
}

/// Does the same for a part of a message that must not begin a new line, such as a path or what a file says.
pub fn one_line(part: &str) -> String {
    printable(part).replace('\n', "\\n")
}

/// Returns what [`write_json`] writes.
pub fn to_json(value: &impl Serialize) -> Vec<u8> {
    let mut out = Vec::new();
    write_json(&mut out, value).expect("a Vec takes all, and the names of fields are texts");
    out
}

/// Writes JSON without a line end. JSON allows the control characters from DEL to U+009F and the marks that reorder text in
/// strings, and terminals act on them. They are written `\uHHHH` here, which means the same.
pub fn write_json(out: &mut impl io::Write, value: &impl Serialize) -> io::Result<()> {
    struct Escaping;
    impl Formatter for Escaping {
        fn write_string_fragment<W: ?Sized + io::Write>(
            &mut self,
            out: &mut W,
            mut text: &str,
        ) -> io::Result<()> {
            // Most text has neither DEL nor a first byte of the others, and searching for a byte is fast.
            if [0x7f, 0xc2, 0xe2].iter().any(|byte| text.as_bytes().contains(byte)) {
                while let Some((at, c)) = text.char_indices().find(|(_, c)| is_active(*c)) {
                    write!(out, "{}\\u{:04x}", &text[..at], u32::from(c))?;
                    text = &text[at + c.len_utf8()..];
                }
            }
            out.write_all(text.as_bytes())
        }
    }
    Ok(value.serialize(&mut Serializer::with_formatter(out, Escaping))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Turns escaped text back into bytes. It only uses what the documentation above says about the format.
    fn unescape(text: &str) -> Vec<u8> {
        let mut out = Vec::new();
        let bytes = text.as_bytes();
        let mut i = 0;
        while i < bytes.len() {
            if bytes[i] != b'\\' {
                out.push(bytes[i]);
                i += 1;
                continue;
            }
            match bytes[i + 1] {
                b't' => out.push(b'\t'),
                b'n' => out.push(b'\n'),
                b'r' => out.push(b'\r'),
                b'x' => {
                    out.push(u8::from_str_radix(&text[i + 2..i + 4], 16).expect("two digits"));
                    i += 2;
                }
                other => out.push(other),
            }
            i += 2;
        }
        out
    }

    #[test]
    fn examples() {
        assert_eq!(escape("a\tb\\c\nd é".as_bytes()), "a\\tb\\\\c\\nd é");
        assert_eq!(escape(&[0xff, b'a', 0, 0xc3]), "\\xffa\\x00\\xc3");
        assert_eq!(excerpt(&[b'x'; 121]), format!("{}… (121 bytes)", "x".repeat(120)));
        assert_eq!(excerpt(b"x"), "x");
    }

    #[test]
    fn messages_and_json_have_no_control_characters() {
        let text = "a\u{1b}[2J\r\u{9b}\u{7f}§\\\n";
        assert_eq!(one_line("a\nb"), "a\\nb");
        assert_eq!(escape("a\u{202e}€".as_bytes()), "a\\xe2\\x80\\xae€");
        assert_eq!(to_json(&"a\u{202e}€"), "\"a\\u202e€\"".as_bytes());
        assert_eq!(printable(text), "a\\x1b[2J\\x0d\\xc2\\x9b\\x7f§\\\n");
        assert!(is_plain("é 日本") && !is_plain("a\u{202e}b"));
        let mut json = Vec::new();
        write_json(&mut json, &text).expect("a Vec takes all");
        assert!(is_plain(str::from_utf8(&json).expect("text")));
        assert_eq!(serde_json::from_slice::<String>(&json).expect("JSON"), text);
    }

    proptest! {
        #[test]
        fn one_line_and_back(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            let text = escape(&bytes);
            prop_assert!(!text.chars().any(char::is_control), "{text:?}");
            prop_assert_eq!(unescape(&text), bytes);
        }
    }
}
