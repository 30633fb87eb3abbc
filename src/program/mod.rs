//! The parser of the command line, and the verbs that run a node or open its files. `src/cli` has all other verbs.
//!
//! `main` parses the arguments into a `Cli`, runs the verb, and turns its result into an exit code.

pub mod config;
pub mod dev;
pub mod give_up;
pub mod init;
pub mod inspect;
mod other_tools;
pub mod serve;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::cli::global::{Caller, Global, block_on};
use crate::cli::output::{CliError, CliResult, Exit, Output};
use crate::cli::systemd::{Priority, is_journal};
use crate::cli::{
    add, backup, bench, cluster, completion, dump, explain, health, hints, history, index, key, keyspace, kv,
    load, lock, manual, output, query, repair, scan, shell, site, status, top, touch, transact, user, watch,
    workers,
};

/// What `quoral` prints when it is called without arguments.
const BEGIN: &str = "\
Quoral is a leaderless quorum key-value database.

Start a cluster on this machine:
  quoral dev

When it prints `ready`, put and get a value in a second terminal:
  quoral put greeting hello
  quoral get greeting
  quoral status

`quoral help` lists all commands, and `quoral help put` explains one of them.
";

/// A leaderless quorum key-value database.
#[derive(Debug, Parser)]
#[command(name = "quoral", version, max_term_width = 100)]
#[command(about = "A Dynamo-style leaderless quorum key-value database")]
#[command(after_help = "Start with `quoral dev`. Then try `quoral put greeting hello` and\n\
    `quoral get greeting`. `quoral help SUBCOMMAND` shows examples.")]
struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    // These verbs run nodes.
    Dev(dev::DevArgs),
    Serve(serve::ServeArgs),
    Init(init::InitArgs),
    #[command(subcommand)]
    Config(config::ConfigVerb),
    // These verbs read and write data.
    Put(kv::PutArgs),
    Get(kv::GetArgs),
    Del(kv::DelArgs),
    Add(add::AddArgs),
    Touch(touch::TouchArgs),
    Transact(transact::TransactArgs),
    Lock(lock::LockArgs),
    #[command(hide = true)]
    LockChild(lock::LockChildArgs),
    Scan(scan::ScanArgs),
    Query(query::QueryArgs),
    Watch(watch::WatchArgs),
    #[command(subcommand)]
    History(history::HistoryVerb),
    Load(load::LoadArgs),
    Dump(dump::DumpArgs),
    #[command(subcommand)]
    Backup(backup::BackupVerb),
    #[command(subcommand)]
    Site(site::SiteVerb),
    Mirror(site::mirror::MirrorArgs),
    Bench(bench::BenchArgs),
    // These verbs show the state of a cluster, or change it.
    #[command(subcommand)]
    Keyspace(keyspace::KeyspaceVerb),
    #[command(subcommand)]
    Index(index::IndexVerb),
    Explain(explain::ExplainArgs),
    Status(status::StatusArgs),
    Health(health::HealthArgs),
    #[command(subcommand)]
    Inspect(inspect::InspectVerb),
    #[command(subcommand)]
    Hints(hints::HintsVerb),
    Repair(repair::RepairArgs),
    GiveUp(give_up::GiveUpArgs),
    #[command(subcommand)]
    Cluster(cluster::ClusterVerb),
    Transfers(cluster::TransfersArgs),
    Workers(workers::WorkersArgs),
    Top(top::TopArgs),
    // These verbs decide who may do what.
    #[command(subcommand)]
    Key(key::KeyVerb),
    #[command(subcommand)]
    User(user::UserVerb),
    Whoami(user::WhoamiArgs),
    // These verbs help to use the command line.
    Shell(shell::ShellArgs),
    Completions(completion::CompletionsArgs),
    #[command(hide = true)]
    Man(manual::ManArgs),
}

/// All verbs and options as clap knows them. A test compares them with those that releases have offered.
pub fn command() -> clap::Command {
    Cli::command()
}

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    if let Some(shell) = std::env::var_os(completion::ASKED_BY) {
        return completion::answer(&shell, &arguments, &Cli::command());
    }
    if arguments.len() <= 1 {
        // If stdout is closed, nobody wants to read this.
        let _ = output::print(BEGIN);
        return Exit::Done.into();
    }
    run(&arguments, None).into()
}

/// Runs one command line, and prints its error. The first argument is the name of the program. `shell` has the options of
/// `quoral shell` if the line comes from there.
fn run(arguments: &[OsString], shell: Option<&Global>) -> Exit {
    let cli = match Cli::parse_line(arguments, shell) {
        Ok(cli) => cli,
        Err(error) if error.use_stderr() && (wants_json(arguments) || shell.is_some_and(Global::json)) => {
            // The lines up to the first empty one say what is wrong. Tips and the usage follow.
            let text = error.to_string();
            let what =
                text.lines().take_while(|line| !line.is_empty()).map(str::trim).collect::<Vec<_>>().join(" ");
            let tips = text.lines().filter_map(|line| line.strip_prefix("  tip: "));
            let parts: Vec<&str> = [what.trim_start_matches("error: ")].into_iter().chain(tips).collect();
            CliError::usage(parts.join("; ")).print(Output::Json);
            return Exit::Usage;
        }
        // The error repeats an argument, which may come from a script. If clap printed it, escape sequences would
        // reach the terminal, and the lines would have no priority in the journal.
        Err(error) if error.use_stderr() && (has_escapes(arguments) || is_journal()) => {
            output::note_as(Priority::Error, error.to_string().trim_end());
            return Exit::Usage;
        }
        Err(error) => {
            // Help and version are printed to stdout, with exit code 0. Usage errors are printed to stderr,
            // with exit code 2.
            let _ = error.print();
            return if error.use_stderr() { Exit::Usage } else { Exit::Done };
        }
    };
    match cli.verb.run(&cli.global) {
        Ok(exit) => exit,
        Err(error) => {
            error.print(cli.global.output);
            error.exit
        }
    }
}

impl Cli {
    fn parse_line(arguments: &[OsString], shell: Option<&Global>) -> Result<Cli, clap::Error> {
        // `quoral help --help` shows the same as `quoral help`. Without this it would be an error.
        let is_help = arguments.get(1).is_some_and(|verb| verb == "help");
        let is_needless = |argument: &&OsString| is_help && (*argument == "--help" || *argument == "-h");
        let needed = arguments.iter().filter(|argument| !is_needless(argument));
        let matches = Cli::command().try_get_matches_from(needed.clone()).map_err(|error| {
            // The usage in an error would name each option that a variable sets, as if it were required.
            let without_variables = Cli::command().mut_args(|option| option.env(None));
            let error = without_variables.try_get_matches_from(needed).err().unwrap_or(error);
            other_tools::add_tip(error, &Cli::command(), arguments)
        })?;
        let mut cli = Cli::from_arg_matches(&matches)?;
        // A keyspace from a variable or from the shell is meant for other verbs.
        if let Verb::History(verb) = &cli.verb
            && matches.value_source("keyspace") == Some(ValueSource::CommandLine)
        {
            let message = format!("--keyspace: can't be used here, because {}\n", verb.scope());
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, message));
        }
        if let Some(shell) = shell {
            cli.global.inherit(shell, &matches);
        }
        Ok(cli)
    }
}

impl Verb {
    fn run(self, global: &Global) -> CliResult {
        match self {
            Verb::Serve(_) | Verb::Shell(_) | Verb::LockChild(_) if global.caller != Caller::Process => {
                Err(CliError::usage("this command can't run in the shell"))
            }
            Verb::Dev(args) => block_on(args.run(global)),
            Verb::Serve(args) => args.run(global),
            Verb::Init(args) => args.run(),
            Verb::Config(verb) => verb.run(global),
            Verb::Put(args) => global.run(args.run(global)),
            Verb::Get(args) => global.run(args.run(global)),
            Verb::Del(args) => global.run(args.run(global)),
            Verb::Add(args) => global.run(args.run(global)),
            Verb::Touch(args) => global.run(args.run(global)),
            Verb::Transact(args) => global.run(args.run(global)),
            Verb::Lock(args) => block_on(args.run(global)),
            Verb::LockChild(args) => args.run(),
            Verb::Scan(args) => global.run(args.run(global)),
            Verb::Query(args) => global.run(args.run(global)),
            Verb::Watch(args) => block_on(args.run(global)),
            Verb::History(verb) => verb.run(global),
            Verb::Load(args) => global.run(args.run(global)),
            Verb::Dump(args) => global.run(args.run(global)),
            Verb::Backup(verb) => block_on(verb.run(global)),
            Verb::Site(verb) => global.run(verb.run(global)),
            Verb::Mirror(args) => block_on(args.run(global)),
            Verb::Bench(args) => block_on(args.run(global)),
            Verb::Keyspace(verb) => global.run(verb.run(global)),
            Verb::Index(verb) => global.run(verb.run(global)),
            Verb::Explain(args) => global.run(args.run(global)),
            Verb::Status(args) => global.run(args.run(global)),
            Verb::Health(args) => global.run(args.run(global)),
            Verb::Inspect(verb) => verb.run(global),
            Verb::Hints(verb) => global.run(verb.run(global)),
            Verb::Repair(args) => global.run(args.run(global)),
            Verb::GiveUp(args) => args.run(global),
            Verb::Cluster(verb) => global.run(verb.run(global)),
            Verb::Transfers(args) => global.run(args.run(global)),
            Verb::Top(args) => global.run(args.run(global)),
            Verb::Workers(args) => global.run(args.run(global)),
            Verb::Key(verb) => global.run(verb.run(global)),
            Verb::User(verb) => global.run(verb.run(global)),
            Verb::Whoami(args) => global.run(args.run(global)),
            Verb::Shell(args) => args.run(global, Cli::command(), run),
            Verb::Completions(args) => args.run(),
            Verb::Man(args) => args.run(Cli::command()),
        }
    }
}

fn has_escapes(arguments: &[OsString]) -> bool {
    arguments.iter().any(|word| !crate::text::escape::is_plain(&word.to_string_lossy()))
}

/// Whether the command line asks for JSON. Used for errors in the arguments, which are found before `Cli`
/// exists.
fn wants_json(arguments: &[OsString]) -> bool {
    let mut after_flag = false;
    arguments.iter().skip(1).any(|argument| {
        let text = argument.to_string_lossy();
        let found =
            (after_flag && text == "json") || matches!(&*text, "-ojson" | "-o=json" | "--output=json");
        after_flag = text == "-o" || text == "--output";
        found
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::columns;

    #[test]
    fn the_command_line_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_verb_has_examples() {
        for verb in Cli::command().get_subcommands().filter(|verb| !verb.is_hide_set()) {
            let help = verb.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains(&format!("quoral {}", verb.get_name())), "{}", verb.get_name());
            let too_wide = help.lines().find(|line| line.chars().count() > columns::WIDTH);
            assert_eq!(too_wide, None, "a terminal would break this line");
        }
    }

    #[test]
    fn json_is_asked_for_in_every_way_that_clap_takes() {
        let asks = |line: &str| wants_json(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        for line in ["q -o json x", "q x -ojson", "q --output=json", "q --output json", "q -o=json"] {
            assert!(asks(line), "{line}");
        }
        for line in ["q json", "q -o text json", "q x"] {
            assert!(!asks(line), "{line}");
        }
    }
}
