//! Ctrl-C, SIGTERM and SIGHUP for verbs that must clean up before they end.
//!
//! SIGHUP has two meanings. The system sends it when a terminal is closed, and administrators send it to ask a service to read
//! its configuration again. A verb that a person runs ends at each SIGHUP ([`Signals`]). A node ends only if its terminal is gone
//! ([`closed_terminal`]). Under `nohup` neither of them ends.

use std::io::Read as _;
use std::time::Duration;

use rustix::process;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::output::CliError;

/// `timeout` and some shells send each signal twice. A signal that comes this soon after the first one is a
/// repetition.
const TWICE_WITHIN: Duration = Duration::from_millis(500);

/// Some terminals send SIGHUP first, and close within this time.
const CLOSED_WITHIN: Duration = Duration::from_secs(1);

/// Catches SIGTERM, SIGINT (Ctrl-C) and SIGHUP. As long as this object exists, these signals no longer
/// end the process by themselves.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// `None` under `nohup`.
    hangup: Option<Signal>,
}

impl Signals {
    /// Begins to catch the signals.
    pub fn new() -> Result<Signals, CliError> {
        let catch = |kind| signal(kind).map_err(|error| CliError::io("signals", &error));
        Ok(Signals {
            terminate: catch(SignalKind::terminate())?,
            interrupt: catch(SignalKind::interrupt())?,
            hangup: (!ignores_hangups()).then(|| catch(SignalKind::hangup())).transpose()?,
        })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) {
        self.next_kind().await;
    }

    /// Waits for the next signal, for a caller that passes it on.
    pub async fn next_kind(&mut self) -> process::Signal {
        tokio::select! {
            _ = self.terminate.recv() => process::Signal::TERM,
            _ = self.interrupt.recv() => process::Signal::INT,
            Some(()) = async { self.hangup.as_mut()?.recv().await } => process::Signal::HUP,
        }
    }

    /// Waits for a second signal, from a user who does not want to wait for the cleanup. The cleanup began at
    /// `since`.
    pub async fn next_after(&mut self, since: Instant) {
        // A closed terminal can cause several SIGHUPs, from the shell and from the system. None of them asks for haste.
        self.hangup = None;
        loop {
            self.next().await;
            if since.elapsed() > TWICE_WITHIN {
                return;
            }
        }
    }
}

/// Begins to catch SIGHUP for a node. The result finishes when the terminal in which the process was started has been closed.
/// Any other SIGHUP calls `reload`.
pub fn closed_terminal(
    reload: impl Fn() + Send + 'static,
) -> std::io::Result<impl Future<Output = ()> + Send + 'static> {
    let follows_terminal = has_terminal() && !ignores_hangups();
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        while hangup.recv().await.is_some() {
            if follows_terminal {
                tokio::time::sleep(CLOSED_WITHIN).await;
                if !has_terminal() {
                    return;
                }
            }
            reload();
        }
        std::future::pending().await
    })
}

/// Returns a receiver that gets a message when stdin ends. Stdin is read by a thread of its own, because a
/// read of stdin can't be cancelled, and the runtime would wait for it.
pub fn parent_gone() -> oneshot::Receiver<()> {
    let (send, receive) = oneshot::channel();
    std::thread::spawn(move || {
        let mut buffer = [0; 256];
        let mut stdin = std::io::stdin().lock();
        loop {
            match stdin.read(&mut buffer) {
                Ok(0) => break,
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }
        let _ = send.send(());
    });
    receive
}

/// Whether the process has a controlling terminal. It loses it when the terminal is closed.
fn has_terminal() -> bool {
    std::fs::File::open("/dev/tty").is_ok()
}

/// Whether the process was started with SIGHUP ignored, as `nohup` does it. That can't be seen any more once the signal is caught.
fn ignores_hangups() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // SIGHUP has the number 1, so it is the lowest bit.
    mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 == 1)
}
