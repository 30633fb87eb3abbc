//! The options that every verb has, and how a verb runs.

use std::future::Future;
use std::ops::RangeInclusive;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use futures_util::future::LocalBoxFuture;
use quoral_client::KnownCluster;
use tokio::signal::unix::{SignalKind, signal};

use super::client::{Access, Client};
use super::login::LoginArgs;
use super::output::{CliError, CliResult, DEFAULT_ENDPOINT, Exit, Output};
use crate::ring::layout::DEFAULT_KEYSPACE;
use crate::types::limits::TIMEOUT_DEFAULT;
use crate::types::units;

const HEADING: &str = "Options of every subcommand";

/// The longest time that can be given, in days. That is 2 700 years. Sums of such times and the present don't overflow.
const DURATION_MAX_DAYS: u64 = 999_999;

/// Options of every subcommand.
#[derive(Debug, Clone, Args)]
pub struct Global {
    /// Nodes to ask, `host:port`, tried in this order.
    #[arg(long, global = true, help_heading = HEADING, env = "QUORAL_ENDPOINTS", hide_env_values = true)]
    #[arg(default_value = DEFAULT_ENDPOINT, value_delimiter = ',', value_name = "HOST:PORT,…")]
    pub endpoints: Vec<String>,
    /// Keyspace of the keys. [default: default]
    #[arg(long, global = true, help_heading = HEADING, env = "QUORAL_KEYSPACE", hide_env_values = true, value_name = "NAME")]
    pub keyspace: Option<String>,
    /// Timeout of a request, such as 500ms, 5s or 1m. [default: 5s]
    #[arg(long, global = true, help_heading = HEADING, env = "QUORAL_TIMEOUT", hide_env_values = true, value_parser = parse_duration)]
    #[arg(value_name = "TIME")]
    pub timeout: Option<Duration>,
    /// How the answer is printed.
    #[arg(short, long, global = true, help_heading = HEADING)]
    #[arg(value_enum, default_value = "text", value_name = "FORMAT")]
    pub output: Output,
    /// Whom the command trusts, and how it logs in.
    #[command(flatten)]
    pub login: LoginArgs,
    /// Where the command line comes from.
    #[arg(skip)]
    pub caller: Caller,
    /// The cluster that the endpoints have led to. The commands of a shell share it, unless they name other endpoints.
    #[arg(skip)]
    pub known_cluster: KnownCluster,
}

/// Where a command line comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Caller {
    /// The arguments of this process.
    #[default]
    Process,
    /// A script that `quoral shell` reads from its stdin.
    Script,
    /// A person who types it in `quoral shell`.
    Prompt,
}

impl Global {
    /// Makes a client of the endpoints that the user gave. It connects when it is first used.
    pub fn client(&self) -> Result<Client, CliError> {
        if self.timeout().is_zero() {
            return Err(CliError::usage("--timeout: is 0, must be at least 1ms"));
        }
        Client::connect(&self.endpoints, self.timeout(), &self.access()?)
    }

    /// What all clients of this command share. Fails if a file with a certificate, a key or a token can't be used.
    pub fn access(&self) -> Result<Access, CliError> {
        let credentials = self.login.credentials()?;
        Ok(Access { known_cluster: self.known_cluster.clone(), credentials, ..Access::default() })
    }

    /// The name of the keyspace that the command works on.
    pub fn keyspace(&self) -> &str {
        self.keyspace.as_deref().unwrap_or(DEFAULT_KEYSPACE)
    }

    /// The longest time that a request may take.
    pub fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT_DEFAULT)
    }

    /// Takes over the options of `quoral shell` that one of its command lines does not set itself. `given` is what clap
    /// has found in that line.
    pub fn inherit(&mut self, shell: &Global, given: &ArgMatches) {
        let is_given = |option| given.value_source(option) == Some(ValueSource::CommandLine);
        let Global { endpoints, keyspace, timeout, output, login, caller, known_cluster } = shell;
        if !is_given("endpoints") {
            self.endpoints.clone_from(endpoints);
            self.known_cluster.clone_from(known_cluster);
        }
        if !is_given("keyspace") {
            self.keyspace.clone_from(keyspace);
        }
        if !is_given("timeout") {
            self.timeout = *timeout;
        }
        if !is_given("output") {
            self.output = *output;
        }
        self.login.inherit(login);
        self.caller = *caller;
    }

    /// Fails in `quoral shell`, because the next commands come from stdin there. `verb` is the command that wants to
    /// read its data from stdin.
    pub fn may_read_stdin(&self, verb: &str) -> Result<(), CliError> {
        if self.caller == Caller::Process {
            return Ok(());
        }
        Err(CliError::usage(format!(
            "{verb}: can't read from stdin, because the shell reads its commands there"
        )))
    }

    /// Runs a command that has nothing to clean up. At the prompt of `quoral shell`, Ctrl-C ends the command and not
    /// the process.
    pub fn run(&self, verb: impl Future<Output = CliResult>) -> CliResult {
        self.run_boxed(Box::pin(verb))
    }

    fn run_boxed(&self, verb: LocalBoxFuture<'_, CliResult>) -> CliResult {
        if self.caller != Caller::Prompt {
            return block_on(verb);
        }
        block_on(async {
            let mut interrupt =
                signal(SignalKind::interrupt()).map_err(|error| CliError::io("signals", &error))?;
            tokio::select! {
                result = verb => result,
                _ = interrupt.recv() => {
                    Err(CliError::new(Exit::Unknown, "interrupted; if this was a write, it may have been applied"))
                }
            }
        })
    }

    /// Whether answers are printed as JSON.
    pub fn json(&self) -> bool {
        self.output == Output::Json
    }
}

/// Runs a command that uses the network. One thread runs all its tasks.
pub fn block_on(verb: impl Future<Output = CliResult>) -> CliResult {
    block_on_boxed(Box::pin(verb))
}

/// Without the box, the runtime's code would be compiled once for each verb.
fn block_on_boxed(verb: LocalBoxFuture<'_, CliResult>) -> CliResult {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CliError::io("the async runtime", &error))?
        .block_on(verb)
}

/// Makes a parser of whole numbers in this range. Its errors name the range. Those of clap would only say "invalid digit
/// found in string".
pub fn whole<N: TryFrom<u64>>(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<N, String> + Clone {
    move |text| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        let number = number.and_then(|number| N::try_from(number).ok());
        number.ok_or_else(|| format!("must be a whole number from {} to {}", range.start(), range.end()))
    }
}

/// Parses a duration such as `250ms`, `5s`, `1h30m` or `7d`. A plain number means seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let is_plain = text.chars().all(|c| c.is_ascii_digit() || c == '.');
    let text = if is_plain { format!("{text}s") } else { text.to_owned() };
    match units::read(&text, &units::TIMES) {
        None => Err("is not a time such as 500ms, 5s, 10m, 1h30m or 7d".to_owned()),
        Some(ms) if ms > DURATION_MAX_DAYS * 86_400_000 => {
            Err(format!("must be at most {DURATION_MAX_DAYS}d"))
        }
        Some(ms) => Ok(Duration::from_millis(ms)),
    }
}

/// Parses a time to live. In a request, 0 would mean that of the keyspace.
pub fn parse_ttl(text: &str) -> Result<Duration, String> {
    Some(parse_duration(text)?)
        .filter(|ttl| !ttl.is_zero())
        .ok_or_else(|| "is 0, must be at least 1ms".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_numbers_are_read() {
        let parse = whole::<u8>(1..=200);
        assert_eq!(["1", "200"].map(&parse), [Ok(1), Ok(200)]);
        for text in ["", "0", "201", "0.2", "-1", "many", "99999999999999999999"] {
            assert_eq!(parse(text), Err("must be a whole number from 1 to 200".to_owned()), "{text}");
        }
    }

    #[test]
    fn times_are_read() {
        for (text, ms) in [("500ms", 500), ("5s", 5_000), ("5", 5_000), ("2m", 120_000), ("7d", 604_800_000)]
        {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "s", "-1s", "1h30", "5 ", "5y", "99999999999999999999s"] {
            let error = parse_duration(text).expect_err(text);
            assert!(error.contains("is not a time"), "{error}");
        }
        for text in ["1000000d", "9999999999999999d"] {
            assert_eq!(parse_duration(text), Err("must be at most 999999d".to_owned()));
        }
    }
}
