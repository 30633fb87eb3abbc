//! Splits a script of `quoral shell` into commands. As in other shells, a command goes on in the next line while a quote
//! is open, or if its line ends with a backslash.
//!
//! Invariants:
//! 1. No line within a quote becomes a command, even if the quote is never closed.
//! 2. A script with CRLF gives the same commands as one with LF, also within quotes.

use std::io::{self, ErrorKind};

use super::input::Text;

/// Follows quotes and comments by the rules of `shlex`, which can't say that it needs more text without starting again.
#[derive(Default)]
struct Quoting {
    quote: Option<u8>,
    in_word: bool,
}

impl Quoting {
    /// Reads a line without its end. Returns whether the command goes on in the next one.
    fn goes_on(&mut self, line: &[u8]) -> bool {
        let mut bytes = line.iter();
        while let Some(&byte) = bytes.next() {
            match (self.quote, byte) {
                (None, b'#') if !self.in_word => return false,
                (None | Some(b'"'), b'\\') => {
                    let Some(_escaped) = bytes.next() else { return true };
                }
                (None, b'\'' | b'"') => self.quote = Some(byte),
                (Some(open), _) if byte == open => self.quote = None,
                _ => {}
            }
            self.in_word = self.quote.is_some() || !matches!(byte, b' ' | b'\t' | b'\n');
        }
        self.quote.is_some()
    }
}

/// The commands in what was typed or pasted at the prompt. The errors are those of [`take_command`].
pub fn commands(typed: &str) -> io::Result<Vec<String>> {
    let mut text = Text::open(Box::new(io::Cursor::new(typed.to_owned())))?;
    let mut commands = Vec::new();
    while take_command(&mut text)? {
        commands.push(String::from_utf8_lossy(&text.record).into_owned());
    }
    Ok(commands)
}

/// Makes the next command the record of `text`. Returns false at the end of the script. If the script ends within a
/// command, the error has the kind `UnexpectedEof`.
pub fn take_command(text: &mut Text) -> io::Result<bool> {
    text.record.clear();
    let mut quoting = Quoting::default();
    loop {
        let start = text.record.len();
        if !text.take_line()? {
            let problem =
                "a quote is not closed, or a backslash ends the script; nothing from here on was run";
            return if start == 0 {
                Ok(false)
            } else {
                Err(io::Error::new(ErrorKind::UnexpectedEof, problem))
            };
        }
        if text.record[start..].ends_with(b"\r\n") {
            text.record.remove(text.record.len() - 2);
        }
        let end = text.record.len() - 1;
        if !quoting.goes_on(&text.record[start..end]) {
            text.record.truncate(end);
            return Ok(true);
        }
        // The backslash and the line end go, because `shlex` would make an empty word of them before an indented line.
        if quoting.quote.is_none() {
            text.record.truncate(end - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn words(script: &str) -> Option<Vec<Vec<String>>> {
        Some(commands(script).ok()?.iter().map(|command| shlex::split(command).expect("whole")).collect())
    }

    #[test]
    fn a_command_ends_where_no_quote_is_open() {
        let all = words("\u{feff}a 'b\r\nc' \\\r\n d # it's\re#'\r'").expect("whole");
        assert_eq!(all, [&["a", "b\nc", "d"][..], &["e#\r"]]);
        assert_eq!(words("a \"b\ndel c\n"), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn commands_have_the_words_that_shlex_finds(script in "[a #'\"\\\\\n]{0,16}z\n") {
            prop_assert_eq!(words(&script.replace('\n', "\r\n")), words(&script));
            if !script.contains("\\\n") {
                prop_assert_eq!(words(&script).map(|all| all.concat()), shlex::split(&script));
            }
        }
    }
}
