//! The JSON of an answer, which is written piece by piece while its client reads.
//!
//! Escapes can make a value six times as long. So keys and values wait as they are, and an answer needs little more memory than
//! the bytes that admission has counted for it.
//!
//! Invariant: a row is written exactly as `src/text/rows.rs` writes it.

use std::collections::VecDeque;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde::Serialize;

use crate::text::escape::write_json;
use crate::types::key::Key;
use crate::version::record::Live;

/// A piece ends when it has this many bytes.
const PIECE_BYTES: usize = 32 << 10;
/// How many bytes of a string are encoded at once. With a multiple of 3, base64 has no padding in its middle.
const SLICE_BYTES: usize = 12 << 10;

/// A JSON text. As an iterator it returns the pieces.
#[derive(Clone, Default)]
pub struct Json {
    /// All but the content of the strings that wait.
    frame: Vec<u8>,
    /// How many bytes of the frame are in pieces already.
    taken: usize,
    strings: VecDeque<Waiting>,
}

#[derive(Clone)]
struct Waiting {
    /// Its position in the frame.
    at: usize,
    bytes: Bytes,
    is_utf8: bool,
}

impl Json {
    /// Appends a text that is JSON already, such as a bracket.
    pub fn raw(&mut self, text: &str) -> &mut Json {
        self.frame.extend_from_slice(text.as_bytes());
        self
    }

    /// Appends a value at once, so it must be small.
    pub fn value(&mut self, value: &impl Serialize) -> &mut Json {
        write_json(&mut self.frame, value).expect("a Vec takes all, and the names of fields are texts");
        self
    }

    /// Appends an array, whose elements `write` appends.
    pub fn array<T>(&mut self, all: impl IntoIterator<Item = T>, write: impl Fn(&mut Json, T)) -> &mut Json {
        self.raw("[");
        for (at, one) in all.into_iter().enumerate() {
            write(self.raw(if at == 0 { "" } else { "," }), one);
        }
        self.raw("]")
    }

    /// Appends an array with one row for each value of each key.
    pub fn rows(
        &mut self,
        keys: impl IntoIterator<Item = (Key, impl IntoIterator<Item = Live>)>,
    ) -> &mut Json {
        let rows =
            keys.into_iter().flat_map(|(key, all)| all.into_iter().map(move |live| (key.clone(), live)));
        self.array(rows, |json, (key, live)| json.row(&key, live, None))
    }

    /// Appends one row. Only that of a query has a term.
    pub fn row(&mut self, key: &Key, live: Live, term: Option<Bytes>) {
        self.begin_row(key, live);
        term.into_iter().for_each(|term| self.raw(",").field("term", term));
        self.raw("}");
    }

    /// Appends one row with its stamp, as a string of digits.
    pub fn stamped_row(&mut self, key: &Key, live: Live) {
        let stamp = live.stamp.0.to_string();
        self.begin_row(key, live);
        self.raw(r#","stamp":"#).value(&stamp).raw("}");
    }

    fn begin_row(&mut self, key: &Key, live: Live) {
        self.raw("{").field("key", key.partition_key().clone());
        if !key.sort_key().is_empty() {
            self.raw(",").field("sort", key.sort_key().clone());
        }
        self.raw(",").field("value", live.value);
        if let Some(collection) = live.kind.collection() {
            self.raw(r#","type":"#).value(&collection);
        }
        if let Some(at) = live.expires_at {
            self.raw(r#","expires_at_ms":"#).value(&at.0);
        }
    }

    /// Appends a field. Bytes that are not UTF-8 are in base64, and the name then ends in `_b64`.
    pub fn field(&mut self, name: &str, bytes: Bytes) {
        let is_utf8 = str::from_utf8(&bytes).is_ok();
        self.raw("\"").raw(name).raw(if is_utf8 { "\":\"" } else { "_b64\":\"" });
        self.strings.push_back(Waiting { at: self.frame.len(), bytes, is_utf8 });
        self.raw("\"");
    }

    /// The bytes that this text needs beside its keys and values.
    pub fn own_bytes(&self) -> usize {
        self.frame.len() + self.strings.len() * size_of::<Waiting>()
    }
}

impl Waiting {
    fn write_slice(&mut self, piece: &mut Vec<u8>) {
        let slice = &self.bytes[..self.bytes.len().min(SLICE_BYTES)];
        let written = if self.is_utf8 {
            // The slice may end inside a character, which then begins the next one.
            let whole = |cut: std::str::Utf8Error| str::from_utf8(&slice[..cut.valid_up_to()]);
            let text = str::from_utf8(slice).or_else(whole).expect("it is valid up to there");
            let opening_quote = piece.len();
            write_json(piece, &text).expect("a Vec takes all");
            piece.pop();
            piece.remove(opening_quote);
            text.len()
        } else {
            piece.extend_from_slice(BASE64.encode(slice).as_bytes());
            slice.len()
        };
        self.bytes = self.bytes.slice(written..);
    }
}

impl Iterator for Json {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let mut piece = Vec::new();
        while piece.len() < PIECE_BYTES && self.taken < self.frame.len() {
            let end = self.strings.front().map_or(self.frame.len(), |string| string.at);
            let end = end.min(self.taken + PIECE_BYTES);
            piece.extend_from_slice(&self.frame[self.taken..end]);
            self.taken = end;
            if let Some(string) = self.strings.front_mut().filter(|string| string.at == end) {
                string.write_slice(&mut piece);
                self.strings.pop_front_if(|string| string.bytes.is_empty());
            }
        }
        (!piece.is_empty()).then_some(piece)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::rows;
    use crate::types::time::WallMs;
    use crate::types::value_kind::ValueKind;
    use crate::version::hlc::Stamp;

    #[test]
    fn rows_are_those_of_dump_and_come_in_small_pieces() {
        let long = "x".repeat(3 * PIECE_BYTES);
        for (sort, value, expires_at) in [
            (&b""[..], Vec::new(), None),
            (b"\xff", vec![1; 5 * SLICE_BYTES], Some(WallMs(7))),
            (b"\"", vec![0xff; 2 * SLICE_BYTES + 1], None),
            (b"s", format!("a{}", "日\u{9b}😀".repeat(SLICE_BYTES)).into_bytes(), None),
        ] {
            let mut row = Vec::new();
            let kind = if expires_at.is_some() { ValueKind::Hash } else { ValueKind::Bytes };
            rows::write(
                &mut row,
                b"k",
                sort,
                &value,
                kind.collection().unwrap_or_default(),
                expires_at.map_or(0, |at| at.0),
            )
            .expect("written");
            let row = str::from_utf8(&row).expect("text").trim_end();
            let key = Key::new(b"k".to_vec(), sort.to_vec()).expect("short");
            let live = Live { value: value.into(), stamp: Stamp(1), expires_at, kind };
            let mut json = Json::default();
            json.raw(&long).rows([(key, vec![live; 2])]);
            assert!(json.own_bytes() < long.len() + 1_000);
            let pieces: Vec<_> = json.collect();
            assert!(pieces.iter().all(|piece| piece.len() <= 2 * PIECE_BYTES + 6 * SLICE_BYTES));
            assert!(pieces.concat() == format!("{long}[{row},{row}]").into_bytes(), "{sort:?}");
        }
    }
}
