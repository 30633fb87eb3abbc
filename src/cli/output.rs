//! Output of the verbs: answers go to stdout, everything else goes to stderr.
//!
//! All verbs share one error type, [`CliError`]. Scripts rely on exit codes, so only this file decides them:
//! from the gRPC code, the `Failure` detail, and whether the request could have changed anything.
//!
//! Invariants:
//! 1. After a write, exit code 5 means that the write was surely not applied. If that is not sure, the exit
//!    code is 6.
//! 2. If stdout is closed, the verb ends without a message and without a panic.
//! 3. Errors, notes and JSON contain no control character but the line feed, whatever a key, a file or a node has put in.

use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
pub use quoral_client::{Op, Reached};
use serde_json::{Map, Value, json};
use tonic::{Code, Status};

use super::systemd::{Priority, with_priority};
use crate::text::escape::{one_line, printable, write_json};
pub use crate::text::rows::parse_base64;
use crate::types::error::{Applied, Invalid};
use crate::wire::failure::code_name;

/// The first node of `quoral dev` listens here.
pub const DEFAULT_ENDPOINT: &str = "127.0.0.1:7400";

/// The format in which answers are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Output {
    /// Text for people. Values are printed as they are.
    #[default]
    Text,
    /// JSON: one object, or one object on each line.
    Json,
}

/// The exit code of the process. Scripts rely on these numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// The command succeeded.
    Done,
    /// An error that has no exit code of its own.
    Error,
    /// Bad usage: an argument or a field of the request breaks a rule.
    Usage,
    /// The key, record or keyspace does not exist.
    NotFound,
    /// The key has several siblings where one value was asked for, a condition has failed, or a name, version or lock is taken.
    Conflict,
    /// The cluster could not carry out the request now. A write was surely not applied.
    Unavailable,
    /// The outcome is unknown: the write may have been applied, or may still be applied later.
    Unknown,
    /// The caller is not logged in, lacks a right, or does not trust the node. A write was surely not applied.
    Denied,
    /// The changes after a cursor are no longer known.
    Gap,
    /// The configuration of a node has a mistake, so systemd need not start it again. Outside of systemd this is [`Exit::Error`].
    Misconfigured,
    /// The command of `quoral lock` has failed with this code.
    Command(u8),
}

impl Exit {
    /// Passes on the exit code of another program.
    pub fn of_command(code: i32) -> Exit {
        if code == 0 { Exit::Done } else { Exit::Command(u8::try_from(code).unwrap_or(u8::MAX)) }
    }

    /// The number that the parent process sees.
    pub fn code(self) -> u8 {
        match self {
            Exit::Done => 0,
            Exit::Error => 1,
            Exit::Usage => 2,
            Exit::NotFound => 3,
            Exit::Conflict => 4,
            Exit::Unavailable => 5,
            Exit::Unknown => 6,
            Exit::Denied => 7,
            Exit::Gap => 8,
            Exit::Misconfigured => 78,
            Exit::Command(code) => code,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit.code())
    }
}

/// What a command returns: the exit code, or the error to print.
pub type CliResult = Result<Exit, CliError>;

/// Why a command failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CliError {
    /// The exit code of the process.
    pub exit: Exit,
    /// The gRPC code in capitals, such as `NOT_FOUND`. Errors that did not come from a server have one too.
    pub code: &'static str,
    /// The message for the user. Empty if nothing is to be printed, because stdout was closed.
    pub message: String,
    /// Whether the request may have changed anything.
    pub applied: Applied,
    /// How many replicas had to answer the request.
    pub required: u32,
    /// How many replicas answered the request.
    pub received: u32,
    /// How long an overloaded server asks the client to wait.
    pub retry_after: Option<Duration>,
    /// How far the failed attempt came.
    pub reached: Reached,
}

impl CliError {
    /// Makes an error that happened before any request was sent. Its gRPC code follows from the exit code.
    pub fn new(exit: Exit, message: impl Into<String>) -> CliError {
        let code = match exit {
            Exit::Done => "OK",
            Exit::Error | Exit::Misconfigured | Exit::Command(_) => "FAILED_PRECONDITION",
            Exit::Usage => "INVALID_ARGUMENT",
            Exit::NotFound => "NOT_FOUND",
            Exit::Conflict => "ABORTED",
            Exit::Unavailable => "UNAVAILABLE",
            Exit::Unknown => "DEADLINE_EXCEEDED",
            Exit::Denied => "PERMISSION_DENIED",
            Exit::Gap => "OUT_OF_RANGE",
        };
        let applied = if exit == Exit::Unknown { Applied::Maybe } else { Applied::No };
        let message = message.into();
        let reached = Reached::Nobody;
        CliError { exit, code, message, applied, required: 0, received: 0, retry_after: None, reached }
    }

    /// Makes an error with exit code 1.
    pub fn error(message: impl Into<String>) -> CliError {
        CliError::new(Exit::Error, message)
    }

    /// Makes an error with exit code 2, for bad usage.
    pub fn usage(message: impl Into<String>) -> CliError {
        CliError::new(Exit::Usage, message)
    }

    /// Makes the error of a failed read or write. `what` names the file or stream.
    pub fn io(what: &str, error: &io::Error) -> CliError {
        CliError::error(format!("{}: {error}", one_line(what)))
    }

    /// Makes the error of a failed read or write of the file at `path`.
    pub fn file(path: &Path, error: &io::Error) -> CliError {
        CliError::io(&path.display().to_string(), error)
    }

    /// Makes the error for a gRPC status that ended a request of the kind `op`.
    pub fn from_status(status: &Status, op: Op) -> CliError {
        let mut error = quoral_client::Error::of_call(status, op);
        let has_source = std::error::Error::source(status).is_some();
        if status.message().is_empty() && !has_source {
            // The client writes the code as `NotFound`, and the command line as `NOT_FOUND`.
            error.message = error.message.replace(&format!("{:?}", error.code), code_name(error.code));
        }
        // The transport in this process says Cancelled when the time is over, and Unknown or Internal when a connection breaks.
        let code = match error.code {
            Code::Cancelled | Code::Unknown if error.reached != Reached::Node => Code::Unavailable,
            Code::Internal if has_source => Code::Unavailable,
            code => code,
        };
        CliError::of_client(exit_of(code, error.applied), error)
    }

    fn of_client(exit: Exit, error: quoral_client::Error) -> CliError {
        let applied = if error.surely_not_applied() { Applied::No } else { Applied::Maybe };
        let quoral_client::Error { code, message, required, received, retry_after, reached, .. } = error;
        CliError { exit, code: code_name(code), message, applied, required, received, retry_after, reached }
    }

    /// The error as a JSON object, as `-o json` prints it.
    pub fn to_json(&self) -> Value {
        let applied = match self.applied {
            Applied::No => "NO",
            Applied::Maybe => "MAYBE",
        };
        json!({
            "error": self.message,
            "code": self.code,
            "applied": applied,
            "required": self.required,
            "received": self.received,
        })
    }

    /// Prints the error: a line on stderr, or with `-o json` an object on stdout.
    pub fn print(&self, output: Output) {
        if self.message.is_empty() {
            return;
        }
        // If the error can't be printed, there is no other place to report it.
        match output {
            Output::Text => note_as(Priority::Error, format!("quoral: {}", self.message)),
            Output::Json => drop(print_json(&self.to_json())),
        }
    }
}

impl From<quoral_client::Error> for CliError {
    fn from(mut error: quoral_client::Error) -> CliError {
        if error.reached == Reached::Nobody {
            error.message = with_option_names(error.message);
        }
        // The first thing that new users meet when no node runs, or when it listens on another address.
        if error.is_connection_refused() {
            // A user who has changed the default address most likely has a cluster, and needs no advice on starting one.
            let is_default = error.message.contains(&format!("{DEFAULT_ENDPOINT}:"));
            error.message += ". Does a node run there?";
            if is_default {
                error.message += " `quoral dev` starts a cluster on this machine.";
            }
            error.message += " See also \"A client can't connect\" in docs/trouble.md";
        }
        if error.code == Code::Unimplemented {
            error.message = format!(
                "the node does not know this request ({error}). Is this its port for clients? That is `listen.client`, \
                 by default 7400. Or it runs an older release than this command"
            );
        }
        let exit = if error.is_gap() { Exit::Gap } else { exit_of(error.code, error.applied) };
        CliError::of_client(exit, error)
    }
}

impl From<Invalid> for CliError {
    fn from(invalid: Invalid) -> CliError {
        CliError::usage(invalid.to_string())
    }
}

impl std::fmt::Display for CliError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for CliError {}

/// The exit code for a gRPC code. `applied` says whether a write may have been applied.
fn exit_of(code: Code, applied: quoral_client::Applied) -> Exit {
    match (applied, code) {
        (quoral_client::Applied::Maybe, _) => Exit::Unknown,
        (_, Code::InvalidArgument | Code::OutOfRange) => Exit::Usage,
        (_, Code::AlreadyExists | Code::Aborted) => Exit::Conflict,
        (_, Code::Unavailable | Code::ResourceExhausted | Code::DeadlineExceeded) => Exit::Unavailable,
        (_, Code::Unauthenticated | Code::PermissionDenied) => Exit::Denied,
        _ => Exit::Error,
    }
}

/// Puts the options of the command line where a message of `quoral-client` names its own settings.
fn with_option_names(message: String) -> String {
    let names = [
        ("`ca_file`", "--ca-file"),
        ("`system_roots`", "--tls"),
        ("`token_file`", "--token-file"),
        ("`cert_file`", "--cert-file"),
        ("`cert_key_file`", "--cert-key-file"),
        ("`key_file`", "--key-file"),
    ];
    names.into_iter().fold(message, |message, (setting, option)| message.replace(setting, option))
}

/// Writes to stdout and flushes it. If stdout is closed, the error has no message.
pub fn print(bytes: impl AsRef<[u8]>) -> Result<(), CliError> {
    let mut out = io::stdout().lock();
    stdout_result(out.write_all(bytes.as_ref()).and_then(|()| out.flush()))
}

/// Writes a value to stdout as it is. If stdout is a terminal, a newline follows.
pub fn print_value(value: &[u8]) -> Result<(), CliError> {
    print(value)?;
    if io::stdout().is_terminal() { print("\n") } else { Ok(()) }
}

/// Writes a line to stdout.
pub fn print_line(text: impl AsRef<str>) -> Result<(), CliError> {
    let mut line = text.as_ref().to_string();
    line.push('\n');
    print(line)
}

/// Writes a JSON value as one line to stdout.
pub fn print_json(value: &Value) -> Result<(), CliError> {
    let mut line = Vec::new();
    stdout_result(write_json(&mut line, value))?;
    line.push(b'\n');
    print(line)
}

/// Writes a line to stderr, for everything that is not the answer of the command. Ignores a closed stderr.
pub fn note(text: impl AsRef<str>) {
    let _ = writeln!(io::stderr(), "{}", printable(text.as_ref()));
}

/// Writes a note that has this priority if stderr leads to the journal.
pub fn note_as(priority: Priority, text: impl AsRef<str>) {
    note(with_priority(priority, text.as_ref().to_owned()));
}

/// Makes the error for a failed write to stdout. The error has no message if the reader has closed the pipe.
pub fn stdout_result(result: io::Result<()>) -> Result<(), CliError> {
    result.map_err(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => CliError::error(""),
        _ => CliError::io("stdout", &error),
    })
}

/// Adds `bytes` to `object`: as text under `name` if they are UTF-8, else as base64 under `name_b64`.
pub fn insert_bytes(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.to_string(), text.into()),
        Err(_) => object.insert(format!("{name}_b64"), BASE64.encode(bytes).into()),
    };
}

/// Encodes a context in base64. It is printed in this form, and `--context` accepts it.
pub fn context_text(context: &[u8]) -> String {
    BASE64.encode(context)
}

/// Writes bytes for a message: as text if they are UTF-8, otherwise as `base64:` and the encoded bytes.
pub fn show_bytes(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_string(),
        Err(_) => format!("base64:{}", BASE64.encode(bytes)),
    }
}

#[cfg(test)]
#[path = "output_tests.rs"]
mod tests;
