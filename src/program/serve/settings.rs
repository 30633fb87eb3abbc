//! Reads the configuration of a node: at its start, and again at each SIGHUP.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, SyncSender};

use tokio::sync::watch;
use tracing_subscriber::filter::{LevelFilter, Targets};

use super::logger::LevelSwitch;
use crate::node::config::{Checked, Config};
use crate::proto::liveness::PONG_WARNINGS;

/// The log shows what a reload has done, whatever its level is.
const RELOADS: &str = "quoral::cli::serve::settings";

/// Returns the configuration, and the events that it wants in the log. The error is a text for people.
pub fn read(path: &Path) -> Result<(Checked, Targets), String> {
    let checked = Checked::load(path).map_err(|error| error.to_string())?;
    let levels: Targets = checked.config.log.level.parse().map_err(|error| format!("log.level: {error}"))?;
    Ok((checked, levels.with_target(PONG_WARNINGS, LevelFilter::OFF).with_target(RELOADS, LevelFilter::INFO)))
}

/// What a reload reads, and whom it tells.
pub struct Reloader {
    pub path: PathBuf,
    pub levels: LevelSwitch,
    pub node: watch::Sender<Config>,
}

impl Reloader {
    /// Each message to the result asks for a reload. It has a thread of its own, because a read of the file may block.
    pub fn start(self) -> std::io::Result<SyncSender<()>> {
        let (ask, asked) = mpsc::sync_channel(1);
        let started = self.node.borrow().clone();
        std::thread::Builder::new().name("reload".into()).spawn(move || {
            for () in asked {
                self.reload(&started);
            }
        })?;
        Ok(ask)
    }

    fn reload(&self, started: &Config) {
        let (Checked { config, .. }, levels) = match read(&self.path) {
            Ok(read) => read,
            Err(problem) => {
                return tracing::error!(target: "quoral::cli::serve::settings", %problem, "SIGHUP: the configuration is wrong, so nothing has changed");
            }
        };
        // This fails only when the process has no log any more.
        let _ = self.levels.reload(levels);
        let before = self.node.send_replace(config.clone());
        for warning in config.ignored_since(started) {
            tracing::warn!(target: "quoral::cli::serve::settings", "SIGHUP: {warning}");
        }
        let applied = config.reloaded_since(&before);
        let applied = if applied.is_empty() { "nothing".to_owned() } else { applied.join(", ") };
        tracing::info!(target: "quoral::cli::serve::settings", "SIGHUP: the configuration was read again; applied: {applied}");
    }
}
