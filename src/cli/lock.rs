//! `lock`: runs a command while it holds a lock of `quoral-client`.
//!
//! Invariants:
//! 1. The lock is released only after the command has ended. A signal is passed on, and the lock is renewed while the command
//!    cleans up.
//! 2. If renewals fail, the command and its descendants are killed before the time to live is over.
//! 3. On Linux, the command dies if this process is killed. Its descendants don't.

mod process_tree;

use std::convert::Infallible;
use std::ffi::OsString;
use std::io::{ErrorKind, IsTerminal as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use quoral_client::HeldLock;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use self::process_tree::{ProcessTree, is_in_foreground};
use super::global::{Caller, Global, parse_duration, parse_ttl};
use super::kv::KeyArgs;
use super::output::{CliError, CliResult, Exit, note};
use super::request::{client_key, show_key};
use super::signals::Signals;
use crate::types::key::Key;

/// The longest time between SIGTERM and SIGKILL. If the key was deleted, another holder may be running already.
const GRACE_MAX: Duration = Duration::from_secs(5);

/// Run a command while holding a lock in a cas keyspace.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral keyspace create locks --conflicts cas
  quoral lock backup --keyspace locks -- ./backup.sh
  quoral lock report --ttl 10s --wait 0 --keyspace locks -- make report

The lock is renewed while the command runs. The command gets the variable
QUORAL_FENCING_TOKEN, a number that is greater for each later holder. SIGTERM,
SIGINT and SIGHUP are passed on. If the lock is lost, the command is stopped.

Exit codes: that of the command, or 4 the lock is still taken after --wait,
5 unavailable, 6 the lock was lost.")]
pub struct LockArgs {
    #[command(flatten)]
    key: KeyArgs,
    /// How long the lock stays taken after its holder has died.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_ttl)]
    ttl: Duration,
    /// How long to wait for the lock; may be 0. [default: for ever]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// The program and its arguments. No shell reads them.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

fn lost(what_then: &str) -> CliError {
    let message =
        format!("lock: is lost, because its key was changed or could not be renewed in time; {what_then}");
    CliError { code: "ABORTED", ..CliError::new(Exit::Unknown, message) }
}

impl LockArgs {
    /// Prints only to stderr, because stdout belongs to the command.
    pub async fn run(self, global: &Global) -> CliResult {
        let key = self.key.parse()?;
        // This client learns of all nodes, so the lock outlives the node that the user has named.
        let client = global.client()?.routed()?;
        let lock = client.keyspace(global.keyspace()).lock(client_key(&key), self.ttl);
        let mut signals = Signals::new()?;
        let held = tokio::select! {
            held = lock.wait(self.wait.unwrap_or(Duration::MAX)).into_future() => held.map_err(not_started)?,
            signal = signals.next_kind() => return Ok(by_signal(signal.as_raw())),
            never = say_that_it_waits(&key) => match never {},
        };
        let exit = match self.start(global, &held) {
            Ok(child) => Ok(self.supervise(child, &held, &mut signals).await?),
            Err(error) => Err(CliError::io("lock: can't start the command", &error)),
        };
        match held.release().await {
            Ok(true) => {}
            Ok(false) => return Err(lost("the command has ended meanwhile")),
            Err(error) => note(format!("quoral: lock: could not be released, and will expire: {error}")),
        }
        exit
    }

    fn start(&self, global: &Global, held: &HeldLock) -> std::io::Result<Child> {
        // The link works even if an upgrade has replaced the binary during the wait.
        let own = if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { std::env::current_exe()? };
        Command::new(own)
            .args(["lock-child", &std::process::id().to_string(), "--"])
            .args(&self.command)
            .env("QUORAL_FENCING_TOKEN", held.fencing_token().0.to_string())
            // The command must not eat the rest of a script.
            .stdin(if global.caller == Caller::Script { Stdio::null() } else { Stdio::inherit() })
            .kill_on_drop(true)
            .spawn()
    }

    async fn supervise(&self, mut child: Child, held: &HeldLock, signals: &mut Signals) -> CliResult {
        let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let pid = pid.expect("a child has its id until it is waited for");
        // The lock counts as lost when a tenth of its time is left.
        let grace = (self.ttl / 20).min(GRACE_MAX);
        let mut tree = ProcessTree::default();
        loop {
            tokio::select! {
                biased;
                () = held.lost() => {
                    tree.add(pid);
                    tree.stop(grace).await;
                    // This fails only if the command has ended.
                    let _ = child.kill().await;
                    return Err(lost("the command was stopped"));
                }
                status = child.wait() => {
                    // A script that dies of a signal leaves its running step behind, which would go on without the lock.
                    tree.stop(grace).await;
                    let status = status.map_err(|error| CliError::io("lock: the command", &error))?;
                    return Ok(status.code().map_or_else(|| by_signal(status.signal().unwrap_or(0)), Exit::of_command));
                }
                signal = signals.next_kind() => {
                    tree.add(pid);
                    // A terminal sends Ctrl-C to the command too, and many programs skip their cleanup at a second one.
                    if signal != Signal::INT || !is_in_foreground() {
                        let _ = kill_process(pid, signal);
                    }
                }
            }
        }
    }
}

/// Only on a terminal, because cron mails whatever a job prints.
async fn say_that_it_waits(key: &Key) -> Infallible {
    tokio::time::sleep(Duration::from_secs(1)).await;
    if std::io::stderr().is_terminal() {
        note(format!(
            "quoral: waiting for the lock {}; `quoral get` of this key shows its holder",
            show_key(key)
        ));
    }
    std::future::pending().await
}

/// Exit code 6 would say that the command may have run. At worst, the key stays taken until it expires.
fn not_started(error: quoral_client::Error) -> CliError {
    let error = CliError::from(error);
    match error.exit {
        Exit::Unknown if error.code == "ABORTED" => CliError { exit: Exit::Conflict, ..error },
        Exit::Unknown => CliError { exit: Exit::Unavailable, ..error },
        _ => error,
    }
}

/// The exit code that shells give to a process which a signal has ended.
fn by_signal(number: i32) -> Exit {
    Exit::of_command(128 + number)
}

/// Become the command of `quoral lock`.
#[derive(Debug, Args)]
pub struct LockChildArgs {
    /// The process that holds the lock.
    holder: u32,
    /// The program and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

impl LockChildArgs {
    /// Only a process itself can ask to die with its parent. Doing so between fork and exec would need unsafe code.
    pub fn run(self) -> CliResult {
        #[cfg(target_os = "linux")]
        rustix::process::set_parent_process_death_signal(Some(Signal::KILL))
            .map_err(|error| CliError::io("lock", &error.into()))?;
        if std::os::unix::process::parent_id() != self.holder {
            return Err(CliError::error("lock: its holder has ended, so the command is not started"));
        }
        let (program, arguments) = self.command.split_first().expect("clap requires a command");
        let error = std::process::Command::new(program).args(arguments).exec();
        let exit = Exit::of_command(if error.kind() == ErrorKind::NotFound { 127 } else { 126 });
        Err(CliError::new(exit, format!("lock: can't run {}: {error}", program.display())))
    }
}
