//! `config check` and `config show`: the configuration of a node, as `serve` would read it.

use std::path::PathBuf;

use clap::Subcommand;
use serde_json::json;

use crate::cli::global::Global;
use crate::cli::output::{self, CliError, CliResult, Exit};
use crate::node::config::{Checked, ConfigError};
use crate::node::lifecycle::security::check_files;
use crate::text::escape::printable;

/// Check or show the configuration of a node.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  quoral config check quoral.toml
  quoral config show
  quoral config show quoral.toml
  QUORAL_NODE_DURABILITY=interval quoral config show quoral.toml")]
pub enum ConfigVerb {
    /// Report all problems of a configuration file, each with its line. Also reads the keys and certificates.
    Check {
        /// Configuration file.
        file: PathBuf,
    },
    /// Print every key with its meaning, its value, and the value's source.
    Show {
        /// Configuration file.
        ///
        /// Without a file, the defaults and the environment are shown.
        ///
        /// Required keys are then comments with an example.
        file: Option<PathBuf>,
    },
}

fn warn(checked: &Checked) {
    for warning in checked.warning.iter().chain(&checked.config.security_warning()) {
        output::note(format!("quoral: warning: {warning}"));
    }
}

impl ConfigVerb {
    /// Reads the configuration, and prints the result.
    pub fn run(self, global: &Global) -> CliResult {
        let problems = |error: ConfigError| CliError::error(error.to_string());
        match self {
            ConfigVerb::Check { file } => {
                let checked = Checked::load(&file).map_err(problems)?;
                let warning = check_files(&checked.config)
                    .map_err(|invalid| CliError::error(format!("{}: {invalid}", file.display())))?;
                warn(&checked);
                if let Some(warning) = warning {
                    output::note(format!("quoral: warning: {warning}"));
                }
                if global.json() {
                    output::print_json(&json!({ "file": file.display().to_string(), "ok": true }))?;
                } else {
                    output::print_line(printable(&format!("{}: ok", file.display())))?;
                }
            }
            ConfigVerb::Show { file } => {
                let checked = file.as_deref().map_or_else(Checked::without_file, Checked::load);
                let checked = checked.inspect(warn).map_err(problems)?;
                let shown = checked.render();
                if global.json() {
                    let table: toml::Table = toml::from_str(&shown)
                        .map_err(|error| CliError::error(format!("can't be shown as JSON: {error}")))?;
                    let mut value = serde_json::to_value(table)
                        .map_err(|error| CliError::error(format!("can't be shown as JSON: {error}")))?;
                    // The text has this default as a comment.
                    value["security"]["mode"] = checked.config.security.mode.to_string().into();
                    output::print_json(&value)?;
                } else {
                    output::print(shown)?;
                }
            }
        }
        Ok(Exit::Done)
    }
}
