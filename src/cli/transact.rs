//! `transact`: changes several keys together or not at all, or reads them at one instant.
//!
//! Nothing is sent until all actions are parsed, so a mistake in one of them changes nothing.
//!
//! Text: a line for the sum of each add and the value of each get, as `scan` prints it. JSON of writes:
//! `{"applied","results":[{"key","sort","failed"}]}`, with `"stamp"` and `"number"` where they apply. JSON of gets:
//! `{"results":[{"key","sort","current"}]}`.

mod action;

use std::io::IsTerminal as _;

use bytes::Bytes;
use clap::Args;
use serde_json::{Value, json};

use self::action::Action;
use super::client::Kv;
use super::global::Global;
use super::input::Text;
use super::number_keys::{self, KeyFormat};
use super::output::{self, CliError, CliResult, Exit, Op};
use super::request::{key_object, millis, show_key, siblings_json, value_text};
use super::script::take_command;
use crate::proto::transact_action::Kind;
use crate::proto::{self, precondition};
use crate::text::escape::escape;
use crate::text::number_keys::NumberKeys;
use crate::types::error::Invalid;
use crate::types::ids::RequestId;
use crate::types::key::Key;
use crate::types::limits::{BATCH_BYTES, TRANSACTION_KEYS};

/// Change or read several keys of cas keyspaces atomically.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral keyspace create shop --conflicts cas
  quoral transact --keyspace shop 'put mugs 5' 'put motto \"two words\"'
  quoral transact --keyspace shop 'add mugs -2 --min 0' 'put o:7 2 --if-absent'
  quoral transact --keyspace shop 'get mugs' 'get o:7'
  quoral transact --keyspace shop < actions.txt

Actions, with quotes as in a shell:
  put KEY VALUE|--file FILE [--ttl TIME] [--keep-ttl] [CONDITION]
  del KEY [CONDITION]
  add KEY [N] [--min MIN] [--max MAX] [--ttl TIME] [CONDITION]
  check KEY CONDITION
  get KEY

CONDITION is --if-absent, --if-stamp STAMP or --if-value OLD. Each action also
takes --sort, --b64 and --keyspace. Either all actions are gets, or none is.
Each add and each get prints a line with key, sort key and value.

Exit codes: 0 applied or read, even if a key is absent, 2 bad usage, 4 a
condition or a bound has failed, 5 unavailable or a key was held too long,
6 the outcome is unknown.")]
pub struct TransactArgs {
    /// Up to 100 actions on different keys. [default: the lines of stdin]
    #[arg(value_name = "ACTION")]
    actions: Vec<String>,
    /// Id of this transaction, 32 hex digits.
    ///
    /// For ten minutes, a repeat with the same id gets the first answer and changes nothing.
    #[arg(long, value_name = "HEX")]
    request_id: Option<RequestId>,
}

/// The actions so far. At least one of the lists is empty.
#[derive(Default)]
struct Actions {
    writes: Vec<proto::TransactAction>,
    gets: Vec<proto::TransactKey>,
    /// Where each action begins, if they come from stdin.
    lines: Vec<u64>,
}

impl Actions {
    fn push(&mut self, action: Action) -> Result<(), CliError> {
        if self.writes.len() + self.gets.len() == TRANSACTION_KEYS {
            return Err(CliError::usage(format!(
                "the transaction is over the limit of {TRANSACTION_KEYS} keys"
            )));
        }
        match action {
            Action::Write(write) if self.gets.is_empty() => self.writes.push(write),
            Action::Get(key) if self.writes.is_empty() => self.gets.push(key),
            _ => {
                return Err(CliError::usage(
                    "either all actions are gets, or none is; `check` tests a value",
                ));
            }
        }
        Ok(Invalid::check_max("the transaction", self.writes.iter().map(bytes).sum(), BATCH_BYTES, "bytes")?)
    }

    fn push_argument(&mut self, argument: &str) -> Result<(), CliError> {
        // An empty argument is usually an unset variable, and the other actions must not run without it.
        self.push(action::parse(argument)?.ok_or_else(|| CliError::usage("is empty"))?)
    }

    /// Returns false at the end of the text.
    fn push_line(&mut self, text: &mut Text) -> Result<bool, CliError> {
        let number = text.lines + 1;
        let has_line = take_command(text).map_err(|error| match error.kind() {
            std::io::ErrorKind::UnexpectedEof => {
                CliError::usage("a quote is not closed, or a backslash ends the input")
            }
            _ if error.raw_os_error().is_some() => CliError::io("stdin", &error),
            _ => CliError::usage(error.to_string()),
        })?;
        let line = str::from_utf8(&text.record).map_err(|_| CliError::usage("is not valid UTF-8"))?;
        if let Some(action) = action::parse(line)? {
            self.push(action)?;
            self.lines.push(number);
        }
        Ok(has_line)
    }

    /// A node names an action by its position, which is hard to find in a file with comments.
    fn with_lines(&self, mut error: CliError) -> CliError {
        let list = if self.gets.is_empty() { "actions" } else { "keys" };
        for (position, line) in self.lines.iter().enumerate() {
            error.message = error
                .message
                .replace(&format!("{list}[{position}]."), &format!("line {line}: "))
                .replace(&format!("{list}[{position}]"), &format!("line {line}"));
        }
        error
    }
}

/// The size of the value and the condition, as a node counts it.
fn bytes(action: &proto::TransactAction) -> usize {
    let mut bytes = 0;
    if let Some(Kind::Put(put)) = &action.kind {
        bytes += put.value.len();
    }
    if let Some(proto::Precondition { kind: Some(precondition::Kind::Value(old)) }) = &action.condition {
        bytes += old.len();
    }
    bytes
}

fn located(place: &str, error: CliError) -> CliError {
    CliError { message: format!("{place}: {error}"), ..error }
}

impl TransactArgs {
    fn parse(&self, global: &Global) -> Result<Actions, CliError> {
        let mut actions = Actions::default();
        if !self.actions.is_empty() {
            for (position, argument) in self.actions.iter().enumerate() {
                actions
                    .push_argument(argument)
                    .map_err(|error| located(&format!("actions[{position}]"), error))?;
            }
            return Ok(actions);
        }
        global.may_read_stdin("transact")?;
        if std::io::stdin().is_terminal() {
            output::note("type one action on each line, and end with Ctrl-D");
        }
        let mut text =
            Text::open(Box::new(std::io::stdin())).map_err(|error| CliError::io("stdin", &error))?;
        loop {
            let number = text.lines + 1;
            if !actions.push_line(&mut text).map_err(|error| located(&format!("line {number}"), error))? {
                return Ok(actions);
            }
        }
    }

    pub async fn run(self, global: &Global) -> CliResult {
        let actions = self.parse(global)?;
        self.send(global, &actions).await.map_err(|error| actions.with_lines(error))
    }

    async fn send(&self, global: &Global, Actions { writes, gets, .. }: &Actions) -> CliResult {
        if !gets.is_empty() {
            return read(global, gets.clone()).await;
        }
        if writes.is_empty() {
            return Err(CliError::usage("there is no action in the arguments or on stdin"));
        }
        let random_id = || RequestId(u128::from_be_bytes(quoral_client::RequestId::random().0));
        let answer = write(global, writes, self.request_id.unwrap_or_else(random_id)).await?;
        report(global, writes, &answer)
    }
}

/// Gives the keys of tables their stored form, and returns how each key is printed.
async fn use_stored_keys(
    global: &Global,
    gets: &mut [proto::TransactKey],
) -> Result<Vec<KeyFormat>, CliError> {
    let mut keyspaces = Vec::new();
    if gets.iter().any(|get| NumberKeys::may_apply(&get.key, &get.sort)) {
        keyspaces = number_keys::known_keyspaces(&global.client()?).await?;
    }
    let mut formats = Vec::new();
    for get in gets {
        let name = if get.keyspace.is_empty() { global.keyspace() } else { &get.keyspace };
        let numbers = number_keys::among(&keyspaces, name);
        get.key = numbers.partition_key(&get.key);
        get.sort = number_keys::sort_key(numbers, &get.sort);
        formats.push(KeyFormat::new(numbers));
    }
    Ok(formats)
}

async fn write(
    global: &Global,
    actions: &[proto::TransactAction],
    id: RequestId,
) -> Result<proto::TransactResponse, CliError> {
    let send = |mut kv: Kv| {
        let request = proto::TransactRequest {
            keyspace: global.keyspace().to_owned(),
            actions: actions.to_vec(),
            timeout_ms: millis(global.timeout()),
            request_id: Bytes::copy_from_slice(&id.0.to_be_bytes()),
        };
        async move { kv.transact(request).await }
    };
    global.client()?.call_kv(Op::NamedWrite, send).await.map_err(|mut error| {
        if error.exit == Exit::Unknown {
            error.message +=
                &format!(". To apply it only once, repeat it within ten minutes with --request-id {id}");
        }
        error
    })
}

fn report(global: &Global, actions: &[proto::TransactAction], answer: &proto::TransactResponse) -> CliResult {
    let mut results = Vec::new();
    for (action, result) in actions.iter().zip(&answer.results) {
        let has_sum = answer.applied && matches!(action.kind, Some(Kind::Add(_)));
        if global.json() {
            results.push(result_json(action, result, has_sum));
        } else if has_sum {
            print_row(&action.key, &action.sort, &result.number.to_string())?;
        } else if result.failed {
            let key = show_key(&Key::new(action.key.clone(), action.sort.clone())?);
            output::note(format!("quoral: {key}: {}; nothing was applied", why_failed(action)));
        } else if result.unjudged && (action.condition.is_some() || has_bounds(action)) {
            let key = show_key(&Key::new(action.key.clone(), action.sort.clone())?);
            output::note(format!("quoral: {key}: was not judged, so it may fail too"));
        }
    }
    if global.json() {
        output::print_json(&json!({"applied": answer.applied, "results": results}))?;
    }
    Ok(if answer.applied { Exit::Done } else { Exit::Conflict })
}

fn has_bounds(action: &proto::TransactAction) -> bool {
    matches!(&action.kind, Some(Kind::Add(add)) if add.min.or(add.max).is_some())
}

fn why_failed(action: &proto::TransactAction) -> &'static str {
    match (has_bounds(action), &action.condition) {
        (false, _) => "the condition does not hold",
        (true, None) => "the sum would be out of bounds",
        (true, Some(_)) => "the condition does not hold, or the sum would be out of bounds",
    }
}

fn result_json(action: &proto::TransactAction, result: &proto::TransactResult, has_sum: bool) -> Value {
    let mut object = key_object(&action.key, &action.sort);
    object.insert("failed".into(), result.failed.into());
    object.insert("unjudged".into(), result.unjudged.into());
    if result.stamp > 0 {
        object.insert("stamp".into(), result.stamp.to_string().into());
    }
    if has_sum {
        object.insert("number".into(), result.number.into());
    }
    object.into()
}

async fn read(global: &Global, mut keys: Vec<proto::TransactKey>) -> CliResult {
    let formats = use_stored_keys(global, &mut keys).await?;
    let send = |mut kv: Kv| {
        let request = proto::TransactGetRequest {
            keyspace: global.keyspace().to_owned(),
            keys: keys.clone(),
            timeout_ms: millis(global.timeout()),
        };
        async move { kv.transact_get(request).await }
    };
    let answer = global.client()?.call_kv(Op::Read, send).await?;
    let mut results = Vec::new();
    for ((key, format), value) in keys.iter().zip(formats).zip(answer.values) {
        if global.json() {
            let mut object = format.object(&key.key, &key.sort);
            let current = value.current.map(|current| siblings_json(&[current])[0].take());
            object.insert("current".into(), current.into());
            results.push(object);
        } else {
            // No escaped value can equal this placeholder.
            let text = value.current.as_ref().map_or_else(|| "\\(absent)".to_owned(), value_text);
            print_row(&key.key, &format.sort(&key.sort), &text)?;
        }
    }
    if global.json() {
        output::print_json(&json!({"results": results}))?;
    }
    Ok(Exit::Done)
}

fn print_row(key: &[u8], sort: &[u8], value: &str) -> Result<(), CliError> {
    output::print_line(format!("{}\t{}\t{value}", escape(key), escape(sort)))
}
