//! The configuration of a node: one TOML file. Each key can also be set by a variable, `QUORAL_SECTION_KEY`,
//! which has precedence.
//!
//! The configuration is read when the node starts, and again at SIGHUP (`edits.rs`). The result is a [`Config`], whose values need no
//! further checks. If anything is wrong, all problems are reported together. Each one names the line or the
//! variable, the key, the limit and the value.
//!
//! It is read in these steps:
//! 1. `values.rs` parses the file, adds the variables, and remembers where each value came from.
//!    `variables.rs` decides which variables are settings.
//! 2. `read.rs` takes the value of each key or its default. Then it checks whether the values agree with each
//!    other.
//! 3. The result has the structs of `parts.rs`, one for each section.
//!
//! The table in `keys.rs` has all keys with their meaning. Keys that are not in it are refused, and `config show`
//! prints it.
//!
//! Invariants:
//! 1. A [`Config`] that was made here has passed all checks.
//! 2. A relative path is relative to the folder of the file, so the node finds the same files wherever it is
//!    started from. `home.rs` expands `~` when a file is loaded.
//!
//! Caveat: nothing here opens a port, makes a folder or looks up a name. So the start can still fail with a
//! correct configuration.

mod edits;
mod home;
mod keys;
pub mod memory;
mod parts;
mod read;
mod security;
mod values;
mod variables;

use std::collections::BTreeMap;
use std::fmt;
use std::fmt::Write as _;
use std::io::Read as _;
use std::path::Path;

use self::keys::{KEYS, known};
pub use self::parts::{
    BootstrapConfig, BootstrapNode, ClockConfig, ClusterConfig, Config, DynamodbConfig, HintsConfig,
    HttpConfig, LimitsConfig, ListenConfig, LogConfig, LogFormat, NodeConfig, RedisConfig, RepairConfig,
    RuntimeConfig, SecurityConfig, StorageConfig, UpgradeConfig,
};
use self::values::Values;
pub use self::values::{Problem, Source};
use crate::types::limits::SMALL_FILE_BYTES;

/// Examples that `config show` prints, as comments, for required keys that are not set.
const EXAMPLES: &str = r#"
[node]
id = "000000000000000a"
name = "a"
data_dir = "/var/lib/quoral"
[bootstrap]
nodes = [{ id = "000000000000000a", name = "a", address = "127.0.0.1:7401" }]
"#;

/// All problems of a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigError {
    /// The path of the file, as it was given.
    pub file: String,
    /// The problems. There is at least one.
    pub problems: Vec<Problem>,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.problems.iter().enumerate() {
            if index > 0 {
                writeln!(f)?;
            }
            match &problem.source {
                Source::Default | Source::Missing => write!(f, "{}: ", self.file)?,
                Source::File { line } => write!(f, "{}:{line}: ", self.file)?,
                Source::Env(name) => write!(f, "{name}: ")?,
            }
            if !problem.key.is_empty() {
                write!(f, "{}: ", problem.key)?;
            }
            f.write_str(&problem.text)?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigError {}

/// A correct configuration, with the source of each value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checked {
    /// The configuration.
    pub config: Config,
    /// What the operator should change, although the node can run.
    pub warning: Option<String>,
    sources: BTreeMap<String, Source>,
    /// `node.data_dir` as it was given. Only this tells `~/data` from `./~/data`.
    written_data_dir: String,
}

impl Config {
    /// Reads and checks a file. The environment of this process has precedence over it.
    pub fn load(path: &Path) -> Result<Config, ConfigError> {
        Checked::load(path).map(|checked| checked.config)
    }

    /// Checks the text of a file with the path `file`. The variables in `env` have precedence over it.
    /// Relative paths are relative to the folder of `file`.
    pub fn check(text: &str, file: &Path, env: &BTreeMap<String, String>) -> Result<Config, ConfigError> {
        Checked::parse(text, file, env).map(|checked| checked.config)
    }
}

impl Checked {
    /// Does the same as [`Config::load`], and also returns the source of each value.
    pub fn load(path: &Path) -> Result<Checked, ConfigError> {
        let refused = |problem| ConfigError { file: path.display().to_string(), problems: vec![problem] };
        let text = read_file(path).map_err(|error| {
            refused(Problem {
                source: Source::Default,
                key: String::new(),
                text: format!("can't be read: {error}"),
            })
        })?;
        let mut checked = Checked::parse(&text, path, &environment())?;
        let literal = checked.config.node.data_dir.clone();
        (checked.config.node.data_dir, checked.warning) =
            home::expand(&checked.written_data_dir, literal, std::env::home_dir()).map_err(|text| {
                let source = checked.sources.get("node.data_dir").cloned().unwrap_or(Source::Default);
                refused(Problem { source, key: "node.data_dir".to_owned(), text })
            })?;
        // The path stays valid even if the working directory changes later.
        if let Ok(absolute) = std::path::absolute(&checked.config.node.data_dir) {
            checked.config.node.data_dir = absolute;
        }
        let note_file =
            checked.config.bootstrap.note_file.get_or_insert_with(|| path.with_added_extension("cluster"));
        if let Ok(absolute) = std::path::absolute(&*note_file) {
            *note_file = absolute;
        }
        Ok(checked)
    }

    /// The defaults with the environment of this process, for `config show` without a file. Required keys
    /// that are not set have an example as their value.
    pub fn without_file() -> Result<Checked, ConfigError> {
        Checked::defaults(&environment())
    }

    /// Does the same as [`Checked::without_file`], with the variables in `env`.
    pub fn defaults(env: &BTreeMap<String, String>) -> Result<Checked, ConfigError> {
        Checked::read(Values::without_file(EXAMPLES, env, &known()), Path::new("no file"))
    }

    /// Does the same as [`Config::check`], and also returns the source of each value.
    pub fn parse(text: &str, file: &Path, env: &BTreeMap<String, String>) -> Result<Checked, ConfigError> {
        Checked::read(Values::parse(text, env, &known()), file)
    }

    fn read(mut values: Values, file: &Path) -> Result<Checked, ConfigError> {
        let unreadable = values.problems.iter().any(|problem| problem.key.is_empty());
        let written_data_dir = values.peek("node.data_dir").unwrap_or_default().to_owned();
        let config = if unreadable { None } else { read::read(&mut values, file) };
        match config {
            Some(config) if values.problems.is_empty() => {
                let sources = KEYS.iter().map(|key| (key.path(), values.source(&key.path()))).collect();
                Ok(Checked { config, warning: None, sources, written_data_dir })
            }
            _ => Err(ConfigError { file: file.display().to_string(), problems: values.problems }),
        }
    }

    /// Writes the effective configuration as TOML. Comments say what each key means, and where its value
    /// comes from.
    pub fn render(&self) -> String {
        let mut text = String::from("# The effective configuration, and where each value comes from.\n");
        let mut section = "";
        for key in &KEYS {
            if section != key.section {
                section = key.section;
                let _ = write!(text, "\n[{section}]\n");
            }
            let source = self.sources.get(&key.path()).unwrap_or(&Source::Default);
            let reloads = if key.is_reloaded() { "; reloads without a restart" } else { "" };
            let _ = writeln!(text, "# {}{reloads} ({source})", key.meaning);
            let shown = format!("{} = {}{}", key.name, (key.show)(&self.config), key.with_unit(&self.config));
            // Writing `mode = "off"` is a choice, which a copy of this text must not make.
            let is_no_choice = key.path() == "security.mode" && *source == Source::Default;
            let comment = if *source == Source::Missing || is_no_choice { "# " } else { "" };
            for line in shown.lines() {
                let _ = writeln!(text, "{comment}{line}");
            }
        }
        text
    }
}

fn read_file(path: &Path) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(SMALL_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > SMALL_FILE_BYTES {
        return Err(std::io::Error::other(format!("it is over the limit of {SMALL_FILE_BYTES} bytes")));
    }
    String::from_utf8(bytes).map_err(|_| std::io::Error::other("it is not UTF-8; save it with that encoding"))
}

/// The `QUORAL_` variables of this process.
pub fn environment() -> BTreeMap<String, String> {
    std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
        .filter(|(name, _)| name.starts_with("QUORAL_"))
        .collect()
}

#[cfg(test)]
mod tests;
