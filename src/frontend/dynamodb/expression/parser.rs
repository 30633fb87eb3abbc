//! What all kinds of expression share: tokens, paths and placeholders.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use super::placeholders::{Placeholders, is_word_character};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::{EXPRESSION_BYTES, NESTING, OPERATORS};
use crate::dynamodb::path::{Part, Path};
use crate::dynamodb::value::Value;

/// The names that Amazon allows only through a placeholder. Accepting them would let a program pass here and fail there.
static RESERVED: LazyLock<BTreeSet<&str>> =
    LazyLock::new(|| include_str!("reserved_words.txt").split_whitespace().collect());

pub const CONDITION_FUNCTIONS: [&str; 6] =
    ["attribute_exists", "attribute_not_exists", "attribute_type", "begins_with", "contains", "size"];
pub const UPDATE_FUNCTIONS: [&str; 2] = ["if_not_exists", "list_append"];
/// The keywords after which an opening bracket groups something. After any other word it begins a list.
const BEFORE_GROUPS: [&str; 4] = ["AND", "OR", "NOT", "BETWEEN"];

pub struct Parser<'a> {
    text: &'a str,
    tokens: Vec<Range<usize>>,
    /// The number of tokens that were taken.
    position: usize,
    /// The words that are no names in this kind of expression, if it is strict. All but `REMOVE` are reserved words anyway.
    pub keywords: &'static [&'static str],
    placeholders: &'a mut Placeholders,
}

/// A token is a word, a placeholder, a comparison of two signs, or any other single character.
fn tokenize(text: &str) -> Vec<Range<usize>> {
    let mut tokens = Vec::new();
    let mut start = 0;
    while let Some(first) = text[start..].chars().next() {
        let rest = &text[start..];
        let length = if is_word_character(first) || first == '#' || first == ':' {
            rest.len() - rest[1..].trim_start_matches(is_word_character).len()
        } else if matches!(rest.get(..2), Some("<>" | "<=" | ">=")) {
            2
        } else {
            first.len_utf8()
        };
        if !first.is_ascii_whitespace() {
            tokens.push(start..start + length);
        }
        start += length;
    }
    tokens
}

fn is_among(token: &str, keywords: &[&str]) -> bool {
    keywords.iter().any(|keyword| token.eq_ignore_ascii_case(keyword))
}

pub fn wrong_operand(operator: &str, type_name: &str) -> BadInput {
    BadInput::new(format!(
        "Incorrect operand type for operator or function; operator or function: {operator}, operand type: {type_name}"
    ))
}

pub fn wrong_count(operator: &str, operands: usize) -> BadInput {
    BadInput::new(format!(
        "Incorrect number of operands for operator or function; operator or function: {operator}, number of operands: {operands}"
    ))
}

pub fn needs_path(function: &str) -> BadInput {
    BadInput::new(format!("Operator or function requires a document path; operator or function: {function}"))
}

/// The error for a function that can't stand where it does. `place` is such as "in an update expression".
pub fn misplaced_function(function: &str, place: &str) -> BadInput {
    if CONDITION_FUNCTIONS.contains(&function) || UPDATE_FUNCTIONS.contains(&function) {
        BadInput::new(format!("The function is not allowed {place}; function: {function}"))
    } else {
        BadInput::new(format!("Invalid function name; function: {function}"))
    }
}

impl<'a> Parser<'a> {
    pub fn new(text: &'a str, placeholders: &'a mut Placeholders) -> Result<Parser<'a>, BadInput> {
        if text.len() > EXPRESSION_BYTES {
            return Err(BadInput::new(format!(
                "Expression size has exceeded the maximum allowed size; expression size: {}",
                text.len()
            )));
        }
        let tokens = tokenize(text);
        if tokens.is_empty() {
            return Err(BadInput::new("The expression can not be empty;"));
        }
        Ok(Parser { text, tokens, position: 0, keywords: &[], placeholders })
    }

    pub fn is_strict(&self) -> bool {
        self.placeholders.is_strict
    }

    /// Without this check, only the length of an expression limits its operators.
    pub fn check_operator_count(&self, count: usize) -> Result<(), BadInput> {
        if self.is_strict() && count > OPERATORS {
            return Err(BadInput::new(format!(
                "The expression contains too many operators; operator count: {count}"
            )));
        }
        Ok(())
    }

    /// Refuses a group that has nothing in it but another group. Brackets without a partner are left to the grammar.
    pub fn check_brackets(&self) -> Result<(), BadInput> {
        let begins_list = |opened: usize| {
            let before = opened.checked_sub(1).map_or("", |at| self.peek(at));
            before.starts_with(is_word_character) && !is_among(before, &BEFORE_GROUPS)
        };
        let mut open = Vec::new();
        let mut last_pair = None;
        for at in 0..self.tokens.len() {
            if self.peek(at) == "(" {
                open.push(at);
            } else if self.peek(at) == ")"
                && let Some(opened) = open.pop()
            {
                if last_pair == Some((opened + 1, at - 1)) && !begins_list(opened) {
                    return Err(BadInput::new("The expression has redundant parentheses;"));
                }
                last_pair = Some((opened, at));
            }
        }
        Ok(())
    }

    /// The token that comes after `skipped` others. It is empty at the end.
    pub fn peek(&self, skipped: usize) -> &'a str {
        self.tokens.get(self.position + skipped).map_or("", |token| &self.text[token.clone()])
    }

    /// Takes the next token if it is this sign, or this keyword in any case.
    pub fn accept(&mut self, token: &str) -> bool {
        let is_next = self.peek(0).eq_ignore_ascii_case(token);
        self.position += usize::from(is_next);
        is_next
    }

    pub fn expect(&mut self, token: &str) -> Result<(), BadInput> {
        if self.accept(token) { Ok(()) } else { Err(self.syntax_error()) }
    }

    pub fn is_at_end(&self) -> bool {
        self.position == self.tokens.len()
    }

    pub fn expect_end(&self) -> Result<(), BadInput> {
        if self.is_at_end() { Ok(()) } else { Err(self.syntax_error()) }
    }

    /// Blames the next token, and shows it between its neighbours.
    pub fn syntax_error(&self) -> BadInput {
        let token = if self.is_at_end() { "<EOF>" } else { self.peek(0) };
        let before = &self.tokens[self.position.saturating_sub(1)];
        let after = &self.tokens[(self.position + 1).min(self.tokens.len() - 1)];
        BadInput::new(format!(
            "Syntax error; token: \"{token}\", near: \"{}\"",
            &self.text[before.start..after.end]
        ))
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

    /// Takes the name of a function and its opening bracket, if these come next.
    pub fn function(&mut self) -> Option<&'a str> {
        let name = self.peek(0);
        if !name.starts_with(is_word_character) || self.peek(1) != "(" {
            return None;
        }
        self.position += 2;
        Some(name)
    }

    /// Takes a `:value`, if one comes next.
    pub fn value(&mut self) -> Result<Option<Arc<Value>>, BadInput> {
        let token = self.peek(0);
        if !token.starts_with(':') {
            return Ok(None);
        }
        self.position += 1;
        self.placeholders.value(token).map(Some)
    }

    fn name(&mut self) -> Result<String, BadInput> {
        let token = self.peek(0);
        let name = if token.starts_with('#') {
            self.placeholders.name(token)?
        } else if !token.starts_with(|first: char| first.is_ascii_alphabetic())
            || (self.is_strict() && is_among(token, self.keywords))
        {
            return Err(self.syntax_error());
        } else if RESERVED.contains(token.to_ascii_lowercase().as_str()) {
            return Err(BadInput::new(format!(
                "Attribute name is a reserved keyword; reserved keyword: {token}"
            )));
        } else {
            token.to_owned()
        };
        self.position += 1;
        Ok(name)
    }

    pub fn path(&mut self) -> Result<Path, BadInput> {
        let mut path = Path::of(self.name()?);
        while path.parts.len() < NESTING {
            if self.accept(".") {
                path.parts.push(Part::Name(self.name()?));
            } else if self.accept("[") {
                let index: u32 = self.peek(0).parse().map_err(|_| self.syntax_error())?;
                self.position += 1;
                self.expect("]")?;
                path.parts.push(Part::Index(index as usize));
            } else {
                return Ok(path);
            }
        }
        Err(BadInput::new(format!("The document path has too many nesting levels; the limit is {NESTING}")))
    }
}
