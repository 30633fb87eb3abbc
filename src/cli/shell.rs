//! `shell`: runs many commands in one process.
//!
//! At a terminal it has a history, and Tab completes verbs, options, and the names of keyspaces, nodes and keys. From a
//! pipe or a file it reads a script, prints no prompt, and ends with the exit code of the first command that failed, so
//! that `quoral shell < script` does not hide an error. An error does not end the shell in either case.
//!
//! This file does not know the verbs. It gets their definitions for completion, and a function that runs one command
//! line.
//!
//! Caveats: `serve` can't run here. `put`, `transact` and `load` can't read from stdin, and in a script neither can the command of `lock`.
//! To complete a key, only the first 1 000 records are searched.

use std::ffi::OsString;
use std::fs::DirBuilder;
use std::io::{ErrorKind, IsTerminal as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use clap::{Args, Command};
use rustyline::completion::{Completer, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::{ValidationContext, ValidationResult, Validator};
use rustyline::{CompletionType, Config, Context, Editor, Helper};
use tokio::signal::unix::{SignalKind, signal};

use super::completion::{Typed, candidates, quoted};
use super::global::{Caller, Global, block_on};
use super::input::Text;
use super::output::{CliError, CliResult, Exit, note};
use super::script::{commands, take_command};
use crate::types::limits::ROW_FIELDS_MAX;

/// Start an interactive shell, with history and completion.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral shell
  quoral shell --endpoints 10.0.0.1:7400 --keyspace carts
  printf 'put a 1\\nput b \"two words\"\\n' | quoral shell

Each line is a command as `quoral` takes it, with quotes as in other shells. A
quoted value may have several lines. The options given to the shell count for
all commands. Tab completes commands and the names of keyspaces, nodes and keys.
Ctrl-D ends the shell.

Without a terminal, the exit code is that of the first command that failed.")]
pub struct ShellArgs {}

/// Runs one command line with the options of the shell, and prints its error. The first word is the name of the program.
pub type RunLine = fn(&[OsString], Option<&Global>) -> Exit;

/// The word that each command line begins with, although nobody types it in the shell.
const PROGRAM: &str = "quoral";

impl ShellArgs {
    /// Runs commands until the input ends.
    pub fn run(self, global: &Global, command: Command, run: RunLine) -> CliResult {
        let is_terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
        let caller = if is_terminal { Caller::Prompt } else { Caller::Script };
        let shell = Shell { global: Global { caller, ..global.clone() }, command, run };
        if is_terminal { shell.prompt() } else { shell.script() }
    }
}

struct Shell {
    /// The options of the shell, which count for its commands.
    global: Global,
    command: Command,
    run: RunLine,
}

impl Shell {
    /// Runs the command in a line, if there is one.
    fn line(&self, line: &str) -> Exit {
        let mut splitter = shlex::Shlex::new(line);
        let mut words: Vec<String> = splitter.by_ref().take(ROW_FIELDS_MAX + 1).collect();
        if splitter.had_error {
            return self.refuse("a quote is not closed, or a backslash ends the line".to_owned());
        }
        if words.len() > ROW_FIELDS_MAX {
            return self.refuse(format!("a command is over the limit of {ROW_FIELDS_MAX} words"));
        }
        // Examples in the documentation begin with the name of the program, and people paste them.
        if words.first().is_some_and(|word| word != PROGRAM) {
            words.insert(0, PROGRAM.to_owned());
        }
        if words.len() <= 1 {
            return Exit::Done;
        }
        let words: Vec<OsString> = words.into_iter().map(OsString::from).collect();
        (self.run)(&words, Some(&self.global))
    }

    fn refuse(&self, problem: String) -> Exit {
        CliError::usage(problem).print(self.global.output);
        Exit::Usage
    }

    fn script(&self) -> CliResult {
        let mut text =
            Text::open(Box::new(std::io::stdin())).map_err(|error| CliError::io("stdin", &error))?;
        let mut first_failure = Exit::Done;
        let mut goes_on = true;
        while goes_on {
            let number = text.lines + 1;
            let exit = match take_command(&mut text) {
                Ok(false) => break,
                Ok(true) => match str::from_utf8(&text.record) {
                    Ok(line) if is_end(line) => break,
                    Ok(line) => self.line(line),
                    Err(error) => self.refuse(format!("line {number} is not valid UTF-8: {error}")),
                },
                Err(error) if error.raw_os_error().is_some() => return Err(CliError::io("stdin", &error)),
                // It is not known where the next command would begin.
                Err(error) => {
                    goes_on = false;
                    self.refuse(format!("line {number}: {error}"))
                }
            };
            if first_failure == Exit::Done {
                first_failure = exit;
            }
        }
        Ok(first_failure)
    }

    fn prompt(self) -> CliResult {
        let failed = |error: ReadlineError| CliError::error(format!("the terminal: {error}"));
        // From now on, Ctrl-C does not end this process any more. `Global::run` ends the command instead.
        block_on(async {
            drop(signal(SignalKind::interrupt()).map_err(|error| CliError::io("signals", &error))?);
            Ok(Exit::Done)
        })?;
        let config = Config::builder().completion_type(CompletionType::List).history_ignore_space(true);
        let mut editor = Editor::<Shell, FileHistory>::with_config(config.build()).map_err(failed)?;
        editor.set_helper(Some(self));
        let history = history();
        if let Some(path) = &history {
            // There is no history yet when the shell is used for the first time.
            let _ = editor.load_history(path);
        }
        note("Type a command such as `get greeting`. `help` lists them all, Tab completes, Ctrl-D ends.");
        loop {
            let line = match editor.readline("quoral> ") {
                Ok(line) => line,
                Err(ReadlineError::Interrupted) => continue,
                Err(ReadlineError::Eof) => return Ok(Exit::Done),
                Err(error) => return Err(failed(error)),
            };
            // Without a history the shell still works.
            let _ = editor.add_history_entry(&line);
            if let Some(path) = &history {
                let _ = editor.append_history(path);
            }
            let Some(shell) = editor.helper() else { continue };
            for command in commands(&line).unwrap_or_else(|_| vec![line]) {
                if is_end(&command) {
                    return Ok(Exit::Done);
                }
                shell.line(&command);
            }
        }
    }
}

/// Whether a line ends the shell.
fn is_end(line: &str) -> bool {
    ["exit", "quit"].contains(&line.trim())
}

/// The file of the history, whose directory exists. `None` if the user has no home directory.
fn history() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let directory = state.or_else(|| Some(std::env::home_dir()?.join(".local/state")))?.join("quoral");
    DirBuilder::new().recursive(true).mode(0o700).create(&directory).ok()?;
    Some(directory.join("history"))
}

impl Completer for Shell {
    type Candidate = Pair;

    fn complete(&self, line: &str, at: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<Pair>)> {
        let Some(mut typed) = Typed::parse(&line[..at]) else { return Ok((at, Vec::new())) };
        typed.before.insert(0, PROGRAM.to_owned());
        let found = candidates(&self.command, &typed, Some(&self.global)).into_iter().map(|candidate| {
            let display = candidate.get_value().to_string_lossy().into_owned();
            let space = if display.ends_with('/') { "" } else { " " };
            Pair { replacement: quoted(&display) + space, display }
        });
        Ok((typed.start, found.collect()))
    }
}

impl Validator for Shell {
    fn validate(&self, typed: &mut ValidationContext<'_>) -> rustyline::Result<ValidationResult> {
        let is_unfinished =
            commands(typed.input()).is_err_and(|error| error.kind() == ErrorKind::UnexpectedEof);
        Ok(if is_unfinished { ValidationResult::Incomplete } else { ValidationResult::Valid(None) })
    }
}

// The other abilities of the line editor are not used.
impl Helper for Shell {}
impl Highlighter for Shell {}
impl Hinter for Shell {
    type Hint = String;
}
