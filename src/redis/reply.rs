//! The replies of Redis commands, and their encoding in RESP2 and RESP3.

use std::io::Write as _;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The version of RESP that a client has chosen with `HELLO`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

/// A reply before it is encoded. RESP2 has fewer types, so several variants look alike there.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    Status(Bytes),
    /// The text begins with its code, such as `ERR`.
    Error(Bytes),
    Integer(i64),
    Bulk(Bytes),
    /// Text for people, which `redis-cli` prints without quotes.
    Verbatim(Bytes),
    Double(f64),
    Boolean(bool),
    /// In RESP2, the null string.
    Null,
    /// In RESP2, the null array.
    NullArray,
    Array(Vec<Reply>),
    Set(Vec<Reply>),
    Map(Vec<(Reply, Reply)>),
    /// One flat array in RESP2, and an array of pairs in RESP3.
    Pairs(Vec<(Reply, Reply)>),
}

/// The encoded replies would be longer than their limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLong;

impl Reply {
    /// The status `OK`.
    pub const OK: Reply = Reply::Status(Bytes::from_static(b"OK"));

    /// An error whose text begins with its code.
    pub fn error(text: impl Into<Bytes>) -> Reply {
        Reply::Error(text.into())
    }

    /// Appends the reply to `out`, and stops soon after that has `limit` bytes. A short command can name one large value many times.
    pub fn encode(&self, protocol: Protocol, out: &mut Vec<u8>, limit: usize) -> Result<(), TooLong> {
        let is_resp3 = protocol == Protocol::Resp3;
        match self {
            Reply::Status(text) => line(out, b'+', text),
            Reply::Error(text) => line(out, b'-', text),
            Reply::Integer(number) => head(out, ':', number),
            Reply::Verbatim(text) if is_resp3 => bulk(out, '=', &[b"txt:", &text[..]].concat()),
            Reply::Bulk(bytes) | Reply::Verbatim(bytes) => bulk(out, '$', bytes),
            Reply::Double(number) if is_resp3 => head(out, ',', double_text(*number)),
            Reply::Double(number) => bulk(out, '$', double_text(*number).as_bytes()),
            Reply::Boolean(is_true) if is_resp3 => head(out, '#', if *is_true { 't' } else { 'f' }),
            Reply::Boolean(is_true) => head(out, ':', u8::from(*is_true)),
            Reply::Null | Reply::NullArray if is_resp3 => head(out, '_', ""),
            Reply::Null => head(out, '$', -1),
            Reply::NullArray => head(out, '*', -1),
            Reply::Array(items) | Reply::Set(items) => {
                head(out, if is_resp3 && matches!(self, Reply::Set(_)) { '~' } else { '*' }, items.len());
                items.iter().try_for_each(|item| item.encode(protocol, out, limit))?;
            }
            Reply::Map(pairs) | Reply::Pairs(pairs) => {
                let is_nested = is_resp3 && matches!(self, Reply::Pairs(_));
                let marker = if is_resp3 && !is_nested { '%' } else { '*' };
                head(out, marker, if is_resp3 { pairs.len() } else { 2 * pairs.len() });
                for (first, second) in pairs {
                    if is_nested {
                        head(out, '*', 2);
                    }
                    first.encode(protocol, out, limit)?;
                    second.encode(protocol, out, limit)?;
                }
            }
        }
        if out.len() > limit { Err(TooLong) } else { Ok(()) }
    }

    /// The encoding of a reply whose size does not depend on stored values.
    pub fn to_bytes(&self, protocol: Protocol) -> Bytes {
        let mut out = Vec::new();
        self.encode(protocol, &mut out, usize::MAX).expect("there is no limit");
        out.into()
    }
}

/// The outermost part of one encoded reply, for the commands that build on the replies of others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outline<'a> {
    Error,
    Integer(i64),
    Bulk(&'a [u8]),
    /// The items are still encoded.
    Array {
        length: usize,
        items: &'a [u8],
    },
    /// Any other type, a null, or bytes that are no reply.
    Other,
}

impl<'a> Outline<'a> {
    /// Reads what [`Reply::encode`] has written, in either protocol.
    pub fn of(encoded: &'a [u8]) -> Outline<'a> {
        Outline::read(encoded).unwrap_or(Outline::Other)
    }

    fn read(encoded: &'a [u8]) -> Option<Outline<'a>> {
        let (marker, encoded) = encoded.split_first()?;
        let line_end = encoded.windows(2).position(|pair| pair == b"\r\n")?;
        let line = std::str::from_utf8(&encoded[..line_end]).ok();
        let rest = &encoded[line_end + 2..];
        Some(match marker {
            b'-' => Outline::Error,
            b':' => Outline::Integer(line?.parse().ok()?),
            b'$' => Outline::Bulk(rest.get(..line?.parse::<usize>().ok()?)?),
            b'*' => Outline::Array { length: line?.parse().ok()?, items: rest },
            _ => Outline::Other,
        })
    }
}

/// Appends the first line of a reply, such as the length of an array.
pub fn head(out: &mut Vec<u8>, marker: char, text: impl std::fmt::Display) {
    write!(out, "{marker}{text}\r\n").expect("a Vec takes any bytes");
}

/// The text may quote a client. Line breaks become spaces, or the client could inject a forged reply.
fn line(out: &mut Vec<u8>, marker: u8, text: &[u8]) {
    out.push(marker);
    out.extend(text.iter().map(|byte| if b"\r\n".contains(byte) { b' ' } else { *byte }));
    out.extend_from_slice(b"\r\n");
}

fn bulk(out: &mut Vec<u8>, marker: char, bytes: &[u8]) {
    head(out, marker, bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

/// A score in the layout of Redis 7.2, with the fewest digits that read as the same number. Redis sometimes writes other digits for
/// that number, such as `9.999999999999999e+22` for `1e+23`.
pub fn double_text(number: f64) -> String {
    if number.fract() == 0.0 && number != 0.0 && number.abs() <= (1_u64 << 62) as f64 {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific.to_lowercase() };
    let exponent: i32 = exponent.parse().expect("Rust has written it");
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    // The power of ten of the last digit.
    let last = exponent + 1 - digits;
    let is_plain = if last >= 0 { last < 8 } else { last > -7 || exponent.abs() < 4 };
    if is_plain { number.to_string() } else { format!("{mantissa}e{exponent:+}") }
}
