//! Completion: what can follow in a command line. The shells and `quoral shell` both use it.
//!
//! `quoral completions SHELL` prints a short script. At each Tab the shell calls `quoral` again, with the line up to the
//! cursor and the variable [`ASKED_BY`]. So verbs and options are those of the installed program, and the names of
//! keyspaces, nodes and keys are those of the cluster. If the cluster does not answer soon, there are no such names.
//!
//! Anybody who can write a key chooses its name. So a name is offered only if it is plain text, and only in a form in
//! which the shell takes it for one word.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;

use clap::{Args, Command, FromArgMatches, ValueEnum};
use clap_complete::engine::{ArgValueCandidates, CompletionCandidate, complete};

use super::global::Global;
use super::names::Names;
use super::output::{self, CliResult, Exit};
use crate::text::escape::is_plain;

/// The environment variable that holds the name of the shell that asks what can follow.
pub const ASKED_BY: &str = "QUORAL_COMPLETE";

/// Print a script that makes a shell complete quoral's commands.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  source <(quoral completions bash)             # for this shell
  quoral completions bash > ~/.local/share/bash-completion/completions/quoral
  quoral completions zsh > ~/.zfunc/_quoral     # a directory in $fpath
  quoral completions fish > ~/.config/fish/completions/quoral.fish

Names of keyspaces, nodes and keys come from the cluster of --endpoints or
QUORAL_ENDPOINTS.")]
pub struct CompletionsArgs {
    /// The shell.
    #[arg(value_enum)]
    shell: Shell,
}

/// A shell that can complete commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

// In bash, readline replaces only the part after the last ':' or '=' of a word. That part is the second argument.
const BASH: &str = r#"_quoral() {
    mapfile -t COMPREPLY < <(QUORAL_COMPLETE=bash "$1" "${COMP_LINE:0:COMP_POINT}" "$2" 2>/dev/null)
    if [[ ${COMPREPLY-} == */ ]]; then compopt -o nospace; fi
}
complete -F _quoral quoral
"#;

const ZSH: &str = r#"#compdef quoral
_quoral() {
    local line="${(j: :)words[1,CURRENT-1]} $PREFIX"
    local -a found=("${(@f)$(QUORAL_COMPLETE=zsh ${(Q)words[1]} "$line" 2>/dev/null)}")
    local -a end
    if [[ ${found[1]%%:*} == */ ]]; then end=(-S ''); fi
    if [[ -n $found ]]; then _describe -V quoral found $end; fi
}
if [[ ${funcstack[1]} == _quoral ]]; then _quoral "$@"; else compdef _quoral quoral; fi
"#;

const FISH: &str = r#"function __quoral
    set --local line (commandline --current-process --cut-at-cursor | string collect)
    QUORAL_COMPLETE=fish quoral "$line" 2>/dev/null
end
complete --command quoral --no-files --keep-order --arguments '(__quoral)'
"#;

impl CompletionsArgs {
    /// Prints the script.
    pub fn run(self) -> CliResult {
        output::print(match self.shell {
            Shell::Bash => BASH,
            Shell::Zsh => ZSH,
            Shell::Fish => FISH,
        })?;
        Ok(Exit::Done)
    }
}

/// Answers a shell that asks what can follow. The arguments are those of this process: the program, the line up to the
/// cursor, and in bash the part of the last word that will be replaced.
pub fn answer(asked_by: &OsString, arguments: &[OsString], command: &Command) -> ExitCode {
    let shell = asked_by.to_str().and_then(|name| Shell::from_str(name, false).ok());
    let (Some(shell), Some(line)) = (shell, arguments.get(1).and_then(|line| line.to_str())) else {
        return ExitCode::FAILURE;
    };
    let Some(typed) = Typed::parse(line) else { return ExitCode::SUCCESS };
    let replaced = arguments.get(2).and_then(|word| word.to_str()).unwrap_or(&typed.word);
    let kept = typed.word.strip_suffix(replaced).unwrap_or_default();
    let mut text = String::new();
    for candidate in candidates(command, &typed, None) {
        let value = candidate.get_value().to_string_lossy();
        let help = candidate.get_help().map(ToString::to_string).unwrap_or_default();
        let help = help.lines().next().unwrap_or_default();
        text += &match shell {
            Shell::Bash => match for_bash(value.strip_prefix(kept).unwrap_or(&value), typed.quote) {
                Some(word) => word,
                None => continue,
            },
            Shell::Zsh if help.is_empty() => zsh_escaped(&value),
            Shell::Zsh => format!("{}:{help}", zsh_escaped(&value)),
            Shell::Fish => format!("{value}\t{help}"),
        };
        text.push('\n');
    }
    // The shell may have closed the pipe. There is nobody else to tell.
    let _ = output::print(text);
    ExitCode::SUCCESS
}

/// A candidate as bash must insert it, or `None` if that can't be done safely. Behind an open `quote`, bash inserts the
/// text as it is and closes the quote, so quotes of our own would protect nothing.
fn for_bash(value: &str, quote: Option<char>) -> Option<String> {
    match quote {
        // Within `…`, no quote protects a backtick.
        _ if value.contains('`') => None,
        None => Some(quoted(value)),
        Some('"') => (!value.contains(['"', '\\', '$', '!'])).then(|| value.to_owned()),
        Some(_) => (!value.contains(['\'', '\\'])).then(|| value.to_owned()),
    }
}

/// The value of a candidate for zsh. A ':' ends the value there.
fn zsh_escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace(':', "\\:")
}

/// A word as it must be typed in a shell.
pub fn quoted(word: &str) -> String {
    shlex::try_quote(word).map_or_else(|_| word.to_owned(), Into::into)
}

/// The part of a command line before the cursor, split into words as a shell does it.
#[derive(Debug, PartialEq, Eq)]
pub struct Typed {
    /// The words before the one at the cursor, the first of which is the program.
    pub before: Vec<String>,
    /// The word at the cursor, without quotes. Empty if the cursor is after a space.
    pub word: String,
    /// Where the word at the cursor begins in the line.
    pub start: usize,
    /// The quote that is open at the cursor.
    pub quote: Option<char>,
}

impl Typed {
    /// Splits the line. Returns `None` if it ends in a backslash.
    pub fn parse(line: &str) -> Option<Typed> {
        let mut start = 0;
        let mut quote = None;
        let mut escaped = false;
        for (at, character) in line.char_indices() {
            match (quote, character) {
                _ if escaped => escaped = false,
                (None | Some('"'), '\\') => escaped = true,
                (Some(open), _) if character == open => quote = None,
                (Some(_), _) => {}
                (None, '\'' | '"') => quote = Some(character),
                (None, ' ' | '\t' | '\n') => start = at + 1,
                (None, _) => {}
            }
        }
        let closed: String = line[start..].chars().chain(quote).collect();
        let word = shlex::split(&closed)?.pop().unwrap_or_default();
        Some(Typed { before: shlex::split(&line[..start])?, word, start, quote })
    }
}

/// What the word at the cursor can become. Options are listed only after a '-', and what is hidden never. `shell` has the
/// options of `quoral shell` if the line is typed there.
pub fn candidates(command: &Command, typed: &Typed, shell: Option<&Global>) -> Vec<CompletionCandidate> {
    let mut command = match global_of(command, &typed.before, shell) {
        Some(global) => with_names(command.clone(), "", &Arc::new(global)),
        None => command.clone(),
    };
    let words = typed.before.iter().chain([&typed.word]).map(OsString::from).collect();
    let here = std::env::current_dir().ok();
    let found = complete(&mut command, words, typed.before.len(), here.as_deref()).unwrap_or_default();
    let is_wanted = |candidate: &CompletionCandidate| {
        let is_option = candidate.get_value().as_encoded_bytes().starts_with(b"-");
        let is_text = candidate.get_value().to_str().is_some_and(is_plain);
        is_text && !candidate.is_hide_set() && (!is_option || typed.word.starts_with('-'))
    };
    found.into_iter().filter(is_wanted).collect()
}

/// The global options of an unfinished command line.
fn global_of(command: &Command, words: &[String], shell: Option<&Global>) -> Option<Global> {
    let matches = command.clone().ignore_errors(true).try_get_matches_from(words).ok()?;
    let mut global = Global::from_arg_matches(&matches).ok()?;
    if let Some(shell) = shell {
        global.inherit(shell, &matches);
    }
    Some(global)
}

/// The command with completion of names that only the cluster knows. `parent` is the verb that it belongs to.
fn with_names(command: Command, parent: &str, global: &Arc<Global>) -> Command {
    let verb = command.get_name().to_owned();
    let add = |argument: clap::Arg| {
        let names = match (parent, &*verb, argument.get_id().as_str()) {
            (_, _, "keyspace") | ("keyspace" | "history", "show" | "update" | "drop", "name") => {
                Names::Keyspaces
            }
            ("cluster", _, "node" | "old" | "new") | (_, "workers", "node") => Names::Nodes,
            ("user", "show" | "remove" | "grant" | "revoke", "name") | ("token", _, "name") => Names::Users,
            ("user", _, "read" | "write") => Names::Keyspaces,
            // These would be the keys of --keyspace.
            ("history", _, "key") => return argument,
            (_, _, "key") => Names::Keys,
            _ => return argument,
        };
        let global = global.clone();
        let ask = move || names.ask(&global).into_iter().map(CompletionCandidate::new).collect();
        argument.add(ArgValueCandidates::new(ask))
    };
    command.mut_args(add).mut_subcommands(|inner| with_names(inner, &verb, global))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_split_as_a_shell_does_it() {
        for (line, before, word, start) in [
            ("", &[][..], "", 0),
            ("quoral ge", &["quoral"], "ge", 7),
            ("quoral get ", &["quoral", "get"], "", 11),
            ("quoral get 'my ca", &["quoral", "get"], "my ca", 11),
            ("quoral put \"a b\" c\\ d", &["quoral", "put", "a b"], "c d", 17),
            ("quoral get it\\'s", &["quoral", "get"], "it's", 11),
            ("quoral get é", &["quoral", "get"], "é", 11),
        ] {
            let before = before.iter().map(ToString::to_string).collect();
            let quote = line.contains("'my").then_some('\'');
            assert_eq!(Typed::parse(line), Some(Typed { before, word: word.into(), start, quote }), "{line}");
        }
        assert_eq!(Typed::parse("quoral get \\"), None);
    }
}
