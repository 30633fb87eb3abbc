//! The hidden verb `lock-child`: the process between the holder of a lock and its command.
//!
//! The guard ends only after all processes of the command have ended, with the command's exit code. It exists because a holder that
//! gets SIGKILL can't stop them any more.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use clap::Args;
use rustix::process::{Pid, Signal, WaitOptions, getpid, getppid, kill_process, setsid, wait};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::process_tree::{KILL_EVERY, adopt_orphans, descendants, is_parent_stopped, session_of};
use crate::cli::global::block_on;
use crate::cli::output::{CliError, CliResult, Exit, note};
use crate::cli::signals::Signals;

/// Tells the guard that the lock is lost, or that its holder has died.
pub const STOP: Signal = Signal::USR1;

/// What a command leaves behind is not mentioned or signalled if it ends within this time, like a `tee` that writes the last lines.
const LINGER: Duration = Duration::from_secs(1);

/// Guard or become the command of `quoral lock`.
#[derive(Debug, Args)]
pub struct LockChildArgs {
    /// The process that has started this one.
    parent: u32,
    /// Be the guard, with so many milliseconds between SIGTERM and SIGKILL.
    grace: Option<u64>,
    /// The program and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// Starts a guard if `grace` is given, and otherwise the command. Only a process itself can ask for a signal at its parent's
/// death, and doing so between fork and exec would need unsafe code.
pub fn lock_child(grace: Option<Duration>, command: &[OsString]) -> io::Result<Command> {
    // The link works even if an upgrade has replaced the binary. It also hides the guard from `killall quoral`.
    let own = if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { std::env::current_exe()? };
    let mut child = Command::new(own);
    child.args(["lock-child", &std::process::id().to_string()]);
    child.args(grace.map(|grace| grace.as_millis().to_string())).arg("--").args(command);
    Ok(child)
}

impl LockChildArgs {
    /// Does not return if it becomes the command.
    pub fn run(self) -> CliResult {
        #[cfg(target_os = "linux")]
        rustix::process::set_parent_process_death_signal(Some(self.grace.map_or(Signal::KILL, |_| STOP)))
            .map_err(|error| CliError::io("lock", &error.into()))?;
        if std::os::unix::process::parent_id() != self.parent {
            return Err(CliError::error("lock: its holder has ended, so the command is not started"));
        }
        if let Some(grace) = self.grace {
            return block_on(guard(&self.command, Duration::from_millis(grace)));
        }
        wait_for_guard();
        let (program, arguments) = self.command.split_first().expect("clap requires a command");
        let error = Command::new(program).args(arguments).exec();
        let exit = Exit::of_command(if error.kind() == ErrorKind::NotFound { 127 } else { 126 });
        Err(CliError::new(exit, format!("lock: can't run {}: {error}", program.display())))
    }
}

/// Until the guard has left the holder's session, a SIGKILL to the holder's group would end it and leave a daemon running. The
/// wait has a limit, because `/proc` may belong to another namespace.
fn wait_for_guard() {
    let Some(own) = session_of(getpid()) else { return };
    let end = Instant::now() + Duration::from_secs(2);
    while getppid().and_then(session_of) == Some(own) && Instant::now() < end {
        std::thread::sleep(Duration::from_millis(1));
    }
}

async fn guard(command: &[OsString], grace: Duration) -> CliResult {
    let failed = |error: io::Error| CliError::io("lock: can't start the command", &error);
    let mut signals = Signals::new()?;
    let mut stop = signal(SignalKind::from_raw(STOP.as_raw())).map_err(failed)?;
    let mut child_ended = signal(SignalKind::child()).map_err(failed)?;
    adopt_orphans().map_err(failed)?;
    let pid =
        Pid::from_child(&lock_child(None, command).and_then(|mut child| child.spawn()).map_err(failed)?);
    // The command stays in the holder's process group. The guard leaves it, and so outlives a SIGKILL to the whole group.
    let session = session_of(getpid());
    let _ = setsid();
    // A holder that is stopped renews nothing. It had at least twice `grace` left, so this is often enough.
    let mut look_at_holder = interval(grace.max(KILL_EVERY));
    look_at_holder.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut is_frozen = false;
    let mut was_signalled = false;
    let mut exit = None;
    let mut terminate_at = None;
    let mut kill_at = None;
    loop {
        // The command is named because other systems have no `/proc`.
        let send_to_all = move |signal| {
            let others = descendants(&[]).into_iter().filter(|other| *other != pid);
            for pid in exit.is_none().then_some(pid).into_iter().chain(others) {
                // The process may just have ended.
                let _ = kill_process(pid, signal);
            }
        };
        tokio::select! {
            _ = child_ended.recv() => loop {
                match wait(WaitOptions::NOHANG) {
                    Ok(Some((ended, status))) if ended == pid => {
                        exit = Some(exit_of(ExitStatus::from_raw(status.as_raw())));
                        terminate_at = Some(Instant::now() + LINGER);
                    }
                    Ok(Some(_orphan)) => {}
                    Ok(None) => break,
                    Err(_no_children) => return Ok(exit.unwrap_or(Exit::Error)),
                }
            },
            signal = signals.next_kind() => match exit {
                None => was_signalled = kill_process(pid, signal).is_ok(),
                Some(_) => send_to_all(signal),
            },
            _ = look_at_holder.tick() => {
                let was_frozen = std::mem::replace(&mut is_frozen, is_parent_stopped());
                if is_frozen || was_frozen {
                    send_to_all(if is_frozen { Signal::STOP } else { Signal::CONT });
                }
            }
            () = at(terminate_at), if kill_at.is_none() => {
                terminate_at = None;
                // On another thread, because the guard must go on if nobody reads stderr.
                tokio::task::spawn_blocking(|| note(LEFT_BEHIND));
                // A step in the background ends by itself, but a daemon never does.
                for pid in descendants(&[]).into_iter().filter(|pid| was_signalled || session_of(*pid) != session) {
                    let _ = kill_process(pid, Signal::TERM);
                }
            }
            _ = stop.recv(), if kill_at.is_none() => {
                // After a stop, the next holder may be running already.
                kill_at = Some(Instant::now() + if is_frozen { Duration::ZERO } else { grace });
                send_to_all(Signal::TERM);
            }
            () = at(kill_at) => {
                kill_at = Some(Instant::now() + KILL_EVERY);
                send_to_all(Signal::KILL);
            }
        }
    }
}

const LEFT_BEHIND: &str =
    "quoral: lock: the command has left processes behind, and the lock is held until they end";

async fn at(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

/// The exit code that a shell would show.
pub fn exit_of(status: ExitStatus) -> Exit {
    status.code().map_or_else(|| by_signal(status.signal().unwrap_or(0)), Exit::of_command)
}

/// The exit code that shells give to a process which a signal has ended.
pub fn by_signal(number: i32) -> Exit {
    Exit::of_command(128 + number)
}
