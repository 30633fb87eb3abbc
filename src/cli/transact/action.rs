//! Parses one action of `transact`. It has the words and options of the verb with the same name.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use crate::cli::add::signed;
use crate::cli::condition::ConditionArgs;
use crate::cli::global::parse_ttl;
use crate::cli::kv::{KeyArgs, read_file};
use crate::cli::output::CliError;
use crate::cli::request::millis;
use crate::proto::transact_action::Kind;
use crate::proto::{self, precondition};
use crate::text::escape::excerpt;
use crate::types::error::Invalid;

/// No valid action has more words. The limit keeps a wrong file from filling the memory with them.
const WORDS_MAX: usize = 32;

#[derive(Parser)]
#[command(name = "ACTION", no_binary_name = true, arg_required_else_help = false)]
#[command(disable_help_flag = true, disable_help_subcommand = true)]
struct Line {
    #[arg(long, global = true, value_name = "NAME")]
    keyspace: Option<String>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    Put {
        #[command(flatten)]
        target: Target,
        #[arg(allow_negative_numbers = true, required_unless_present = "file")]
        value: Option<String>,
        #[arg(long, conflicts_with = "value")]
        file: Option<PathBuf>,
        #[arg(long, value_parser = parse_ttl)]
        ttl: Option<Duration>,
        #[arg(long)]
        keep_ttl: bool,
    },
    Del(Target),
    Add {
        #[command(flatten)]
        target: Target,
        #[arg(value_name = "N", default_value_t = 1, allow_negative_numbers = true, value_parser = signed)]
        amount: i64,
        #[arg(long, allow_negative_numbers = true, value_parser = signed)]
        min: Option<i64>,
        #[arg(long, allow_negative_numbers = true, value_parser = signed)]
        max: Option<i64>,
        #[arg(long, value_parser = parse_ttl)]
        ttl: Option<Duration>,
    },
    Check(Target),
    Get(KeyArgs),
}

#[derive(Args)]
struct Target {
    #[command(flatten)]
    key: KeyArgs,
    #[arg(long, group = "condition")]
    if_absent: bool,
    #[command(flatten)]
    condition: ConditionArgs,
}

impl Target {
    fn condition(&self) -> Option<proto::Precondition> {
        let kind = match (self.condition.stamp(), self.condition.value()) {
            (Some(stamp), _) => precondition::Kind::Stamp(stamp.0),
            (None, Some(value)) => precondition::Kind::Value(value.into()),
            (None, None) if self.if_absent => precondition::Kind::Absent(true),
            (None, None) => return None,
        };
        Some(proto::Precondition { kind: Some(kind) })
    }
}

pub enum Action {
    Write(proto::TransactAction),
    Get(proto::TransactKey),
}

/// `None` if the text is blank or a comment.
pub fn parse(text: &str) -> Result<Option<Action>, CliError> {
    let mut splitter = shlex::Shlex::new(text);
    let words: Vec<String> = splitter.by_ref().take(WORDS_MAX + 1).collect();
    if splitter.had_error {
        return Err(CliError::usage("a quote is not closed, or a backslash ends the action"));
    }
    if words.len() > WORDS_MAX {
        return Err(CliError::usage(format!("is over the limit of {WORDS_MAX} words")));
    }
    if words.is_empty() {
        return Ok(None);
    }
    if has_comment(text, words.len()) {
        return Err(CliError::usage(
            "a word begins with #; put it in quotes, or give the comment a line of its own",
        ));
    }
    if loses_json_quotes(text, &words) {
        return Err(CliError::usage(
            "JSON would lose its double quotes; put the value in single quotes, or use --file",
        ));
    }
    let line = Line::try_parse_from(words).map_err(|error| {
        // The first paragraph says what is wrong, and may repeat a long argument. The usage follows.
        let error = error.to_string();
        let problem = error.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
        let problem = problem.split_whitespace().take(WORDS_MAX).map(|word| excerpt(word.as_bytes()));
        CliError::usage(
            Vec::from_iter(problem).join(" ")
                + "; each action is one argument or line, like 'put KEY VALUE'; see `quoral help transact`",
        )
    })?;
    line.action().map(Some)
}

/// The splitter drops a comment silently. Without its `#`, the comment shows as more words, or as a quote that is not closed.
fn has_comment(text: &str, word_count: usize) -> bool {
    let plain = text.replace('#', "_");
    let mut splitter = shlex::Shlex::new(&plain);
    splitter.nth(word_count).is_some() || splitter.had_error
}

/// Whether the splitter has taken the quotes of a JSON value for its own. A value in single quotes stands unchanged in the text, and
/// escaped quotes stay in the word.
fn loses_json_quotes(text: &str, words: &[String]) -> bool {
    let mut values = words.iter().map(|word| word.strip_prefix("--if-value=").unwrap_or(word));
    text.contains('"')
        && values.any(|value| value.starts_with(['{', '[']) && !value.contains('"') && !text.contains(value))
}

fn key_message(keyspace: Option<String>, key: &KeyArgs) -> Result<proto::TransactKey, Invalid> {
    let key = key.parse()?;
    let keyspace = keyspace.unwrap_or_default();
    Ok(proto::TransactKey { keyspace, key: key.partition_key().clone(), sort: key.sort_key().clone() })
}

impl Line {
    fn action(self) -> Result<Action, CliError> {
        let (target, kind) = match self.verb {
            Verb::Get(key) => return Ok(Action::Get(key_message(self.keyspace, &key)?)),
            Verb::Put { target, value, file, ttl, keep_ttl } => {
                let value = match file {
                    Some(path) => read_file(&path)?,
                    None if value.as_deref() == Some("-") => {
                        return Err(CliError::usage(
                            "the value - means stdin, which an action can't read; use --file PATH",
                        ));
                    }
                    None => value.unwrap_or_default().into(),
                };
                (target, Kind::Put(proto::TransactPut { value, ttl_ms: ttl.map_or(0, millis), keep_ttl }))
            }
            Verb::Add { target, amount, min, max, ttl } => {
                (target, Kind::Add(proto::TransactAdd { amount, min, max, ttl_ms: ttl.map_or(0, millis) }))
            }
            Verb::Del(target) => (target, Kind::Delete(proto::TransactDelete {})),
            Verb::Check(target) => (target, Kind::Check(proto::TransactCheck {})),
        };
        let proto::TransactKey { keyspace, key, sort } = key_message(self.keyspace, &target.key)?;
        let condition = target.condition();
        Ok(Action::Write(proto::TransactAction { keyspace, key, sort, condition, kind: Some(kind) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_after_words_and_a_value_from_stdin_are_refused() {
        for text in ["put note issue #12 --if-absent", "del note #", "del note #it's", "put note -"] {
            assert!(parse(text).is_err(), "{text}");
        }
        for text in ["put note 'issue #12' --if-absent", "put note#1 \\#12", "put note -1"] {
            assert!(matches!(parse(text), Ok(Some(_))), "{text}");
        }
        assert!(matches!(parse(" # it's a comment"), Ok(None)));
    }

    #[test]
    fn json_keeps_its_quotes_or_is_refused() {
        for text in [
            r#"put k {"a":1}"#,
            r#"put k "{ "a": 1 }""#,
            r#"put k [1,"a"]"#,
            r#"put k '["a"]' --if-value=["b"]"#,
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
        for text in [r#"put k '{"a":["b"]}'"#, r#"put k "{\"a\":1}""#, "put k [1,2]", r#"put k "{""#] {
            assert!(parse(text).is_ok(), "{text}");
        }
    }
}
