//! Splits the bytes of a connection into commands: arrays of bulk strings, or inline commands (lines of text).
//!
//! Rules:
//! 1. A length is checked when it is announced, before its bytes are kept.
//! 2. A command that is only too large is refused, and its remaining bytes are skipped. The connection stays open, because many
//!    clients send all their open commands again after a closed one.
//! 3. Commands are flat, so nothing recurses.

use bytes::{Buf as _, Bytes, BytesMut};

use crate::version::cas::program::{ARGUMENT_BYTES, weight};

/// The longest inline command, and the longest bulk string that is skipped without closing the connection. Both are Redis's.
const LINE_BYTES: usize = 64 << 10;
const BULK_BYTES: i64 = 512 << 20;
/// A line that announces a length has a marker, a sign and 19 digits at most.
const HEAD_BYTES: usize = 32;

/// The largest command, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub argument: usize,
    /// The limit for all arguments together. Each counts as its length plus [`ARGUMENT_BYTES`].
    pub command: usize,
}

/// A command with at least one argument, or the reason why it is too large.
pub type Frame = Result<Vec<Bytes>, String>;

/// The input is malformed, so the connection must be closed. The text is the one that Redis sends.
#[derive(Debug, PartialEq, Eq)]
pub struct ProtocolError(pub String);

/// The state of the command that is being received.
#[derive(Debug, Default)]
pub struct Parser {
    args: Vec<Bytes>,
    /// The number of arguments that are not complete yet.
    missing: usize,
    /// The bytes of the next argument that are not taken yet, with its line end, if its length is known.
    bulk: Option<usize>,
    announced: usize,
    is_skipping: bool,
}

impl Parser {
    /// Whether a command has begun and is not complete.
    pub fn is_inside(&self) -> bool {
        self.missing > 0
    }

    /// The memory of the arriving command up to the end of its current argument, in bytes.
    pub fn kept(&self) -> usize {
        if self.is_inside() && !self.is_skipping { self.announced - self.missing * ARGUMENT_BYTES } else { 0 }
    }

    /// Skips the rest of the arriving command. Returns true if the caller must still send an error reply for it.
    pub fn skip(&mut self) -> bool {
        self.args = Vec::new();
        self.is_inside() && !std::mem::replace(&mut self.is_skipping, true)
    }

    /// Takes the next command from `input`. Returns `None` if that needs more bytes.
    pub fn next(&mut self, input: &mut BytesMut, limits: Limits) -> Result<Option<Frame>, ProtocolError> {
        loop {
            let mut argument = 0;
            if let Some(length) = self.bulk {
                if !self.take_bulk(input, length)? {
                    return Ok(None);
                }
                if self.missing == 0 && !self.is_skipping {
                    return Ok(Some(Ok(std::mem::take(&mut self.args))));
                }
            } else if self.is_inside() {
                let Some(length) = head(input, b'$', "bulk", 0..=BULK_BYTES)? else { return Ok(None) };
                argument = length;
                self.bulk = Some(length + 2);
                self.announced = self.announced.saturating_add(length);
            } else if input.first() == Some(&b'*') {
                let counts = i64::MIN..=i32::MAX.into();
                let Some(missing) = head(input, b'*', "multibulk", counts)? else { return Ok(None) };
                *self = Parser {
                    missing,
                    announced: missing.saturating_mul(ARGUMENT_BYTES),
                    ..Parser::default()
                };
            } else {
                match typed_line(input)? {
                    Some(args) if args.is_empty() => continue,
                    Some(args) if weight(&args) > limits.command => {
                        return Ok(Some(Err(format!(
                            "the command is over the limit of {} bytes",
                            limits.command
                        ))));
                    }
                    args => return Ok(args.map(Ok)),
                }
            }
            let sizes =
                [("an argument", argument, limits.argument), ("the command", self.announced, limits.command)];
            if let Some((what, size, limit)) = sizes.into_iter().find(|(_, size, limit)| size > limit)
                && self.skip()
            {
                return Ok(Some(Err(format!("{what} has {size} bytes, over the limit of {limit} bytes"))));
            }
        }
    }

    fn take_bulk(&mut self, input: &mut BytesMut, length: usize) -> Result<bool, ProtocolError> {
        if input.len() < length {
            if self.is_skipping {
                self.bulk = Some(length - input.len());
                input.clear();
            }
            return Ok(false);
        }
        if !self.is_skipping {
            let bytes = input[..length].strip_suffix(b"\r\n");
            let bytes =
                bytes.ok_or_else(|| ProtocolError("a bulk string is longer than it was announced".into()))?;
            // The argument is copied, because a slice would keep the whole buffer in memory while the value is cached.
            self.args.push(Bytes::copy_from_slice(bytes));
        }
        input.advance(length);
        self.bulk = None;
        self.missing -= 1;
        Ok(true)
    }
}

/// Takes a line that announces a length. A negative one counts as 0.
fn head(
    input: &mut BytesMut,
    marker: u8,
    what: &str,
    allowed: std::ops::RangeInclusive<i64>,
) -> Result<Option<usize>, ProtocolError> {
    if let Some(other) = input.first().filter(|first| **first != marker) {
        return Err(ProtocolError(format!(
            "expected '{}', got '{}'",
            char::from(marker),
            other.escape_ascii()
        )));
    }
    let invalid = || ProtocolError(format!("invalid {what} length"));
    let Some(end) = input.iter().take(HEAD_BYTES).position(|byte| *byte == b'\n') else {
        return if input.len() < HEAD_BYTES { Ok(None) } else { Err(invalid()) };
    };
    let digits = input[1..end].strip_suffix(b"\r").and_then(|digits| str::from_utf8(digits).ok());
    let number = digits.and_then(|digits| digits.parse().ok()).filter(|number| allowed.contains(number));
    input.advance(end + 1);
    Ok(Some(usize::try_from(number.ok_or_else(invalid)?).unwrap_or(0)))
}

fn typed_line(input: &mut BytesMut) -> Result<Option<Vec<Bytes>>, ProtocolError> {
    let Some(end) = input.iter().take(LINE_BYTES).position(|byte| *byte == b'\n') else {
        return if input.len() < LINE_BYTES {
            Ok(None)
        } else {
            Err(ProtocolError("too big inline request".into()))
        };
    };
    let words = words(&input.split_to(end + 1));
    words.map(Some).ok_or_else(|| ProtocolError("unbalanced quotes in request".into()))
}

/// Splits a line at blanks outside quotes. Escapes work between double quotes, and only `\'` between single ones.
fn words(mut rest: &[u8]) -> Option<Vec<Bytes>> {
    let mut words = Vec::new();
    while !rest.trim_ascii_start().is_empty() {
        rest = rest.trim_ascii_start();
        let mut word = Vec::new();
        let mut quote = None;
        loop {
            let hex = |digits: &[u8]| u8::from_str_radix(str::from_utf8(digits.get(..2)?).ok()?, 16).ok();
            let (byte, length) = match (quote, rest) {
                (None, [blank, ..]) if blank.is_ascii_whitespace() => break,
                (_, []) => return None,
                (None, [mark @ (b'"' | b'\''), ..]) => {
                    quote = Some(*mark);
                    (None, 1)
                }
                (Some(open), [mark, after, ..]) if *mark == open => {
                    quote = None;
                    after.is_ascii_whitespace().then_some((None, 1))?
                }
                (Some(b'"'), [b'\\', b'x', digits @ ..]) if hex(digits).is_some() => (hex(digits), 4),
                (Some(b'"'), [b'\\', letter, ..]) => {
                    let known = b"nrtba".iter().position(|known| known == letter);
                    (Some(known.map_or(*letter, |at| b"\n\r\t\x08\x07"[at])), 2)
                }
                (Some(_), [b'\\', b'\'', ..]) => (Some(b'\''), 2),
                (_, [byte, ..]) => (Some(*byte), 1),
            };
            word.extend(byte);
            rest = &rest[length..];
        }
        words.push(word.into());
    }
    Some(words)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const LIMITS: Limits = Limits { argument: 20, command: 220 };

    fn parse(bytes: &[u8], step: usize) -> Result<Vec<Frame>, ProtocolError> {
        let (mut parser, mut input, mut frames) = (Parser::default(), BytesMut::new(), Vec::new());
        for piece in bytes.chunks(step) {
            input.extend_from_slice(piece);
            while let Some(frame) = parser.next(&mut input, LIMITS)? {
                frames.push(frame);
            }
            assert!(!parser.is_inside() || input.len() < HEAD_BYTES, "more than an argument is kept");
        }
        Ok(frames)
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn commands_are_found_or_skipped_however_their_bytes_arrive(
            commands in prop::collection::vec(prop::collection::vec("[a*$\r\n]{0,24}", 1..8), 0..6),
            step in 1..80_usize,
        ) {
            let bulks = |args: &[String]| args.iter().map(|arg| format!("${}\r\n{arg}\r\n", arg.len())).collect::<String>();
            let bytes: String = commands.iter().map(|args| format!("*{}\r\n{}", args.len(), bulks(args))).collect();
            let fits = |args: &Vec<String>| {
                args.iter().all(|arg| arg.len() <= LIMITS.argument)
                    && args.iter().map(|arg| arg.len() + ARGUMENT_BYTES).sum::<usize>() <= LIMITS.command
            };
            let expected = commands.into_iter().map(|args| fits(&args).then(|| args.into_iter().map(Bytes::from).collect()));
            let found = parse(bytes.as_bytes(), step).expect("is RESP").into_iter().map(Result::ok);
            prop_assert_eq!(found.collect::<Vec<Option<Vec<_>>>>(), expected.collect::<Vec<_>>());
        }
    }

    #[test]
    fn typed_lines_have_quotes_and_escapes() {
        let frames = parse(b"\r\n*0\r\n*-1\r\n set  \"a \\x41\\n\\\"\" 'b\\'\\n' #c \"\"\r\nping\n", 3);
        let words = |words: &[&'static str]| Ok(words.iter().copied().map(Bytes::from).collect());
        assert_eq!(frames, Ok(vec![words(&["set", "a A\n\"", "b'\\n", "#c", ""]), words(&["ping"])]));
    }

    #[test]
    fn what_is_not_resp_ends_the_connection() {
        for (bytes, problem) in [
            ("*1\r\n*1\r\n".into(), "expected '$', got '*'"),
            ("*1\r\n$-1\r\n".into(), "invalid bulk length"),
            ("*1\r\n$536870913\r\n".into(), "invalid bulk length"),
            ("*1\r\n$1\r\nabc".into(), "longer than it was announced"),
            ("*2147483648\r\n".into(), "invalid multibulk length"),
            (format!("*{}", "1".repeat(40)), "invalid multibulk length"),
            ("a".repeat(LINE_BYTES), "too big inline request"),
            ("get \"a\r\n".into(), "unbalanced quotes"),
            ("get 'a'b\r\n".into(), "unbalanced quotes"),
        ] {
            let ProtocolError(found) = parse(bytes.as_bytes(), 4_096).expect_err(problem);
            assert!(found.contains(problem), "{found}");
        }
    }
}
