//! `serve`: runs one node until it is told to stop.
//!
//! This file sets up what a process has only once: the log, the async runtime, the signals and the messages to systemd. Everything
//! else is in `node::lifecycle`.

mod logger;
mod repeats;
mod settings;
mod started;

use std::future::Future;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{oneshot, watch};

use self::logger::Logger;
use self::settings::Reloader;
use crate::cli::global::Global;
use crate::cli::output::{CliError, CliResult, Exit};
use crate::cli::signals::{closed_terminal, parent_gone};
use crate::cli::systemd;
use crate::node::config::Checked;
use crate::node::host::datadir::keep_new_files_private;
use crate::node::host::owner::{act_as_caller, act_as_owner_of};
use crate::node::host::progress::Progress;
use crate::node::lifecycle;
use crate::node::lifecycle::error::StartError;
use crate::types::limits::BLOCKING_THREADS;

/// Run one node.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral serve --config quoral.toml
  QUORAL_LOG_LEVEL=debug quoral serve --config quoral-dev/n2/quoral.toml

SIGTERM or Ctrl-C stops the node cleanly, a second signal stops it at once. No
acknowledged write is lost either way. SIGHUP reloads the configuration, unless
the node's terminal was closed: then it stops cleanly too.")]
pub struct ServeArgs {
    /// Configuration of the node. `quoral config check FILE` checks it.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Stop when stdin ends. `quoral dev` holds the other end of that pipe, so the node stops when `dev`
    /// ends.
    #[arg(long, hide = true)]
    stop_with_parent: bool,
}

impl ServeArgs {
    /// Runs the node, and returns when it has stopped.
    pub fn run(self, global: &Global) -> CliResult {
        let (Checked { config, warning, .. }, levels) =
            settings::read(&self.config).map_err(misconfigured)?;
        let (log, levels) =
            Logger::install(config.log.format, levels).map_err(|error| CliError::io("the log", &error))?;
        if let Some(warning) = warning {
            tracing::warn!(target: "quoral::cli::serve", "{warning}");
        }
        // The user of the process must be changed before any thread that writes files starts, because a
        // thread inherits its user.
        act_as_owner_of(&config.node.data_dir);
        keep_new_files_private();
        let runtime =
            runtime(config.runtime.threads).map_err(|error| CliError::io("the async runtime", &error))?;
        runtime.spawn(log.clone().summarize_regularly());
        let progress = watch::Sender::new(Progress::Opening);
        runtime.spawn(started::tell_systemd(progress.subscribe()));
        let parent = self.stop_with_parent.then(parent_gone);
        let (node, reloads) = watch::channel(config);
        let reloader = Reloader { path: self.config, levels, node };
        let reload = reloader.start().map_err(|error| CliError::io("the thread for reloads", &error))?;
        let ended = runtime.block_on(async {
            let shutdown =
                stop_signal(parent, reload, log.clone()).map_err(|error| CliError::io("signals", &error))?;
            lifecycle::run(reloads, progress, Box::pin(shutdown)).await.map_err(|error| match error {
                StartError::Restart => {
                    tracing::warn!(target: "quoral::cli::serve", "{error}");
                    log.finish(None);
                    CliError::io("starting again", &execute_again())
                }
                StartError::Exposed => misconfigured(error.to_string()),
                error => CliError::error(error.to_string()),
            })
        });
        // Tasks that still run are not needed: every acknowledged write is on the disk. These tasks are ended
        // before the error is written, so that the error is the last line of the log.
        runtime.shutdown_timeout(Duration::from_secs(1));
        systemd::tell_status(ended.as_ref().err().map_or("stopped", |error| &error.message));
        // The error is written by the log, because a write to stderr could block: it may be a pipe that
        // nobody reads.
        if let Err(error) = &ended
            && !global.json()
        {
            log.finish(Some(&error.to_string()));
            return Err(CliError::new(error.exit, ""));
        }
        log.finish(None);
        ended.map(|()| Exit::Done)
    }
}

/// Makes the error for a mistake in the configuration. Under systemd it has its own exit code, so that the unit is not
/// restarted in vain. A restart can cure other failures, such as an address that the machine does not have yet.
fn misconfigured(message: String) -> CliError {
    systemd::tell_status(&message);
    let exit = if systemd::is_listening() { Exit::Misconfigured } else { Exit::Error };
    CliError::new(exit, message)
}

/// Runs the same command anew under the same process id, so that no thread or cache of the old node can touch the storage. Returns
/// only if that fails.
fn execute_again() -> std::io::Error {
    act_as_caller();
    // The link works even after an upgrade has replaced the file, but the process is then named "exe".
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let mut arguments = std::env::args_os();
    Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()))
        .arg0(arguments.next().unwrap_or_default())
        .args(arguments)
        .exec()
}

/// Makes the async runtime of a node, with this many worker threads.
fn runtime(threads: usize) -> std::io::Result<tokio::runtime::Runtime> {
    /// How many tasks run before the runtime looks for new input. With tokio's 61, messages between nodes are smaller.
    const TASKS_BETWEEN_POLLS: u32 = 255;
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.event_interval(TASKS_BETWEEN_POLLS).thread_name("async");
    builder.worker_threads(threads).max_blocking_threads(BLOCKING_THREADS).enable_all().build()
}

/// Returns when the node must stop: at SIGTERM, at SIGINT, when its terminal was closed, or when the parent process
/// has ended. A second SIGTERM or SIGINT ends the process at once.
fn stop_signal(
    parent: Option<oneshot::Receiver<()>>,
    reload: SyncSender<()>,
    log: Logger,
) -> std::io::Result<impl Future<Output = ()> + Send + 'static> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    // If a reload waits already, it will read the same file.
    let closed_terminal = closed_terminal(move || _ = reload.try_send(()))?;
    Ok(async move {
        let parent_gone = async {
            match parent {
                Some(parent) => {
                    let _ = parent.await;
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = terminate.recv() => tracing::info!(target: "quoral::cli::serve", "SIGTERM: stopping"),
            _ = interrupt.recv() => tracing::info!(target: "quoral::cli::serve", "SIGINT: stopping"),
            () = closed_terminal => tracing::info!(target: "quoral::cli::serve", "SIGHUP, and the terminal is closed: stopping"),
            () = parent_gone => tracing::info!(target: "quoral::cli::serve", "the process that started this node has ended: stopping"),
        }
        tokio::spawn(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            tracing::warn!(target: "quoral::cli::serve", "a second signal: stopping at once");
            log.finish(None);
            std::process::exit(1);
        });
    })
}
