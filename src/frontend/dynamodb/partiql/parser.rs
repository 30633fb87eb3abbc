//! What all parts of a statement share: tokens, names, paths and parameters.

use std::fmt::Display;
use std::sync::Arc;
use std::vec;

use crate::dynamodb::error::{BadInput, echo};
use crate::dynamodb::limits::NESTING;
use crate::dynamodb::path::{Part, Path};
use crate::dynamodb::value::Value;

/// The levels of brackets, calls and `NOT`s, each of which takes room on the stack. A query builder may open a bracket for each
/// of the hundred keys that it joins.
const DEPTH: usize = 128;
/// The most memory that a statement may take for copies of its conditions. Each nested comparison of conditions doubles them.
const COPIED_BYTES: usize = 256 << 10;
/// These are names only between double quotes.
const KEYWORDS: [&str; 19] = [
    "AND",
    "BETWEEN",
    "BY",
    "FALSE",
    "FROM",
    "IN",
    "INTO",
    "IS",
    "MISSING",
    "NOT",
    "NULL",
    "OR",
    "ORDER",
    "REMOVE",
    "RETURNING",
    "SELECT",
    "SET",
    "TRUE",
    "WHERE",
];

pub struct Parser<'a> {
    tokens: Vec<&'a str>,
    /// The number of tokens that were taken.
    position: usize,
    parameters: vec::IntoIter<Arc<Value>>,
    depth: usize,
    copied_bytes: usize,
}

pub fn malformed(problem: impl Display) -> BadInput {
    BadInput::new(format!("Statement wasn't well formed, can't be processed: {problem}"))
}

fn wrong_count() -> BadInput {
    BadInput::new("Number of parameters in request and statement don't match.")
}

fn is_word(token: &str) -> bool {
    token.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_' || first == '$')
}

pub fn is_number(token: &str) -> bool {
    matches!(token.as_bytes(), [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..])
}

/// Between quotes, a quote is written twice. `None` if the closing one is missing.
fn quoted_length(rest: &str, quote: char) -> Option<usize> {
    let mut length = 0;
    while rest[length..].starts_with(quote) {
        length += 2 + rest[length + 1..].find(quote)?;
    }
    Some(length)
}

/// Letters behind the digits belong to the token, so `1x` is a bad number and not two tokens.
fn number_length(rest: &str) -> usize {
    let bytes = rest.as_bytes();
    let belongs = |at: usize| match bytes[at] {
        b'+' | b'-' => bytes[at - 1].eq_ignore_ascii_case(&b'e'),
        byte => byte.is_ascii_alphanumeric() || byte == b'.',
    };
    (1..bytes.len()).find(|at| !belongs(*at)).unwrap_or(bytes.len())
}

/// The length of the token or the comment with which `rest` begins. `None` if it does not end.
fn token_length(rest: &str) -> Option<usize> {
    match rest.as_bytes() {
        [b'-', b'-', ..] => Some(rest.find(['\n', '\r']).unwrap_or(rest.len())),
        [b'/', b'*', ..] => Some(rest[2..].find("*/")? + "/**/".len()),
        [quote @ (b'\'' | b'"'), ..] => quoted_length(rest, char::from(*quote)),
        [b'<', b'<' | b'>' | b'=', ..] | [b'>', b'>' | b'=', ..] | [b'!', b'=', ..] => Some(2),
        _ if is_number(rest) => Some(number_length(rest)),
        _ if is_word(rest) => {
            let belongs = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$');
            Some(rest.bytes().take_while(belongs).count())
        }
        _ => rest.chars().next().map(char::len_utf8),
    }
}

fn tokenize(text: &str) -> Result<Vec<&str>, BadInput> {
    const BYTES_PER_TOKEN: usize = 3;
    let mut tokens = Vec::with_capacity(text.len() / BYTES_PER_TOKEN);
    // A statement from a file may begin with a byte order mark.
    let mut rest = text.trim_start_matches('\u{feff}').trim_start();
    while !rest.is_empty() {
        let unclosed = || malformed(format!("This quotation or comment does not end: {}", echo(rest)));
        let (token, behind) = rest.split_at(token_length(rest).ok_or_else(unclosed)?);
        if !token.starts_with("--") && !token.starts_with("/*") {
            tokens.push(token);
        }
        rest = behind.trim_start();
    }
    Ok(tokens)
}

impl<'a> Parser<'a> {
    pub fn new(text: &'a str, parameters: Vec<Arc<Value>>) -> Result<Parser<'a>, BadInput> {
        let parameters = parameters.into_iter();
        Ok(Parser { tokens: tokenize(text)?, position: 0, parameters, depth: 0, copied_bytes: 0 })
    }

    /// The token that comes after `skipped` others. It is empty at the end.
    pub fn peek(&self, skipped: usize) -> &'a str {
        self.tokens.get(self.position + skipped).copied().unwrap_or("")
    }

    pub fn take(&mut self) -> &'a str {
        let token = self.peek(0);
        self.position += 1;
        token
    }

    /// Whether the next token is this sign, or this keyword in any case.
    pub fn is_next(&self, token: &str) -> bool {
        self.peek(0).eq_ignore_ascii_case(token)
    }

    /// Takes the next token if it is this one.
    pub fn accept(&mut self, token: &str) -> bool {
        let is_next = self.is_next(token);
        self.position += usize::from(is_next);
        is_next
    }

    pub fn expect(&mut self, token: &str) -> Result<(), BadInput> {
        if self.accept(token) { Ok(()) } else { Err(self.expected(token)) }
    }

    /// Blames the next token.
    pub fn expected(&self, what: &str) -> BadInput {
        match self.peek(0) {
            "" => malformed(format!("Expected {what}, but the statement ends")),
            ":" => malformed(format!("Expected {what}, but found a colon. A parameter is written as ?")),
            "-" => {
                malformed(format!("Expected {what}, but found -. A name with a hyphen needs double quotes"))
            }
            token => malformed(format!("Expected {what}, but found {}", echo(token))),
        }
    }

    /// Refuses tokens or parameters that are left over.
    pub fn finish(mut self) -> Result<(), BadInput> {
        self.accept(";");
        if !self.peek(0).is_empty() {
            return Err(self.expected("the end of the statement"));
        }
        if self.parameters.next().is_some() { Err(wrong_count()) } else { Ok(()) }
    }

    /// Each recursion must pass through here.
    pub fn nested<T>(&mut self, part: impl FnOnce(&mut Self) -> Result<T, BadInput>) -> Result<T, BadInput> {
        if self.depth == DEPTH {
            return Err(BadInput::new(format!("The statement is nested over {DEPTH} levels deep")));
        }
        self.depth += 1;
        let parsed = part(self);
        self.depth -= 1;
        parsed
    }

    /// Each copy of a condition must be counted here before it is made.
    pub fn count_copy(&mut self, bytes: usize) -> Result<(), BadInput> {
        self.copied_bytes += bytes;
        if self.copied_bytes > COPIED_BYTES {
            return Err(BadInput::new(
                "The conditions that the statement compares are too large, or too deeply nested",
            ));
        }
        Ok(())
    }

    /// A part in any number of round brackets, or in none. The part itself must not begin with one.
    pub fn bracketed<T>(
        &mut self,
        part: impl FnOnce(&mut Self) -> Result<T, BadInput>,
    ) -> Result<T, BadInput> {
        let mut open = 0;
        while self.accept("(") {
            open += 1;
        }
        let parsed = part(self)?;
        for _ in 0..open {
            self.expect(")")?;
        }
        Ok(parsed)
    }

    /// One or more elements with commas between them.
    pub fn list<T>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Result<T, BadInput>,
    ) -> Result<Vec<T>, BadInput> {
        let mut elements = vec![element(self)?];
        while self.accept(",") {
            elements.push(element(self)?);
        }
        Ok(elements)
    }

    /// Any number of elements, and the bracket that closes them.
    pub fn list_until<T>(
        &mut self,
        bracket: &str,
        element: impl FnMut(&mut Self) -> Result<T, BadInput>,
    ) -> Result<Vec<T>, BadInput> {
        let elements = if self.peek(0) == bracket { Vec::new() } else { self.list(element)? };
        self.expect(bracket)?;
        Ok(elements)
    }

    /// Takes the name of this function and its opening bracket, if these come next.
    pub fn accept_call(&mut self, function: &str) -> bool {
        self.peek(1) == "(" && self.accept(function) && self.accept("(")
    }

    /// The value for a `?` that was just taken.
    pub fn parameter(&mut self) -> Result<Arc<Value>, BadInput> {
        self.parameters.next().ok_or_else(wrong_count)
    }

    /// Takes a text between such quotes, if one comes next.
    pub fn quoted(&mut self, quote: char) -> Option<String> {
        let inner = self.peek(0).strip_prefix(quote)?.strip_suffix(quote)?;
        self.position += 1;
        if !inner.contains(quote) {
            return Some(inner.to_owned());
        }
        Some(inner.replace(&String::from_iter([quote, quote]), &String::from(quote)))
    }

    /// Names are case-sensitive, with or without quotes.
    pub fn name(&mut self) -> Result<String, BadInput> {
        let token = self.peek(0);
        if !is_word(token) {
            return not_empty(self.quoted('"').ok_or_else(|| self.expected("a name"))?);
        }
        if KEYWORDS.iter().any(|keyword| keyword.eq_ignore_ascii_case(token)) {
            return Err(malformed(format!("Unexpected keyword {token}; as a name it needs double quotes")));
        }
        if self.peek(1) == "(" {
            return Err(malformed(format!("The function {} is unknown, or not allowed here", echo(token))));
        }
        Ok(self.take().to_owned())
    }

    /// Such as `a.b[0]['c']`.
    pub fn path(&mut self) -> Result<Path, BadInput> {
        let mut path = Path::of(self.name()?);
        while path.parts.len() < NESTING {
            if self.accept(".") {
                path.parts.push(Part::Name(self.name()?));
            } else if self.accept("[") {
                path.parts.push(self.subscript()?);
                self.expect("]")?;
            } else {
                return Ok(path);
            }
        }
        Err(BadInput::new(format!("The document path has too many nesting levels; the limit is {NESTING}")))
    }

    fn subscript(&mut self) -> Result<Part, BadInput> {
        if let Some(name) = self.quoted('\'') {
            return not_empty(name).map(Part::Name);
        }
        let index: u32 = self.peek(0).parse().map_err(|_| self.expected("a position in a list"))?;
        self.position += 1;
        Ok(Part::Index(index as usize))
    }
}

fn not_empty(name: String) -> Result<String, BadInput> {
    if name.is_empty() { Err(BadInput::new("Path component cannot be an empty string")) } else { Ok(name) }
}
