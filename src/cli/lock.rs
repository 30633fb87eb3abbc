//! `lock`: runs a command while it holds a lock of `quoral-client`.
//!
//! This process is the *holder*. Its child is a *guard* (`guard.rs`), whose child is the command. On Linux, the processes of the
//! command stay descendants of both, whichever of their parents end.
//!
//! Invariants:
//! 1. The lock is renewed, and not released, until the command and all its descendants have ended.
//! 2. If renewals fail, or the holder is killed, the guard kills them before the time to live is over.
//! 3. If the guard is killed, the holder kills them. If both are killed at once, only the command dies.
//! 4. While the holder is stopped, the guard keeps them stopped.
//!
//! Daemons that the command leaves behind get SIGTERM after a second. If a signal was forwarded, all remaining descendants get it.

mod guard;
mod process_tree;

use std::convert::Infallible;
use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use quoral_client::HeldLock;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

pub use self::guard::LockChildArgs;
use self::guard::{STOP, by_signal, lock_child};
use self::process_tree::{adopt_orphans, descendants, is_in_foreground, kill_descendants};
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
The lock is held until all processes of the command have ended. Daemons that
it leaves behind get SIGTERM.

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
        // A script that ends with `exec quoral lock` passes its own children on. They are no work of the command.
        let strangers = descendants(&[]);
        let exit = match self.start(global, &held) {
            Ok(guard) => Ok(supervise(guard, &strangers, &held, &mut signals).await?),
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
        adopt_orphans()?;
        // The lock counts as lost when a tenth of its time is left.
        let grace = (self.ttl / 20).min(GRACE_MAX);
        Command::from(lock_child(Some(grace), &self.command)?)
            .env("QUORAL_FENCING_TOKEN", held.fencing_token().0.to_string())
            // The command must not eat the rest of a script.
            .stdin(if global.caller == Caller::Script { Stdio::null() } else { Stdio::inherit() })
            .spawn()
    }
}

/// Returns when no process of the command is left.
async fn supervise(mut guard: Child, strangers: &[Pid], held: &HeldLock, signals: &mut Signals) -> CliResult {
    let pid = guard.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let pid = pid.expect("a child has its id until it is waited for");
    let mut is_lost = false;
    let status = loop {
        // A signal to the guard fails only if it has ended.
        tokio::select! {
            biased;
            () = held.lost(), if !is_lost => {
                is_lost = true;
                let _ = kill_process(pid, STOP);
            }
            status = guard.wait() => break status,
            signal = signals.next_kind() => {
                // A terminal sends Ctrl-C to the command too, and many programs skip their cleanup at a second one.
                if signal != Signal::INT || !is_in_foreground() {
                    let _ = kill_process(pid, signal);
                }
            }
        }
    };
    // Some are left only if the guard has failed.
    kill_descendants(strangers).await;
    if !status.as_ref().is_ok_and(|status| status.code().is_some()) {
        note("quoral: lock: the process that guards the command was killed, so the command was killed too");
    }
    if is_lost {
        return Err(lost("the command was stopped"));
    }
    Ok(guard::exit_of(status.map_err(|error| CliError::io("lock: the command", &error))?))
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
