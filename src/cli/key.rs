//! `key`: makes, shows and replaces the cluster key, in a directory of the operator.
//!
//! These verbs change only files. The operator copies `cluster.key` to the nodes, which read it again by themselves. The cluster
//! is asked only whether the next step of a rotation is safe.

pub mod files;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde_json::json;

use super::columns::{self, WIDTH};
use super::completion::quoted;
use super::global::Global;
use super::output::{self, CliError, CliResult, Exit};
use super::status;
use crate::net::tls::key::{ClusterKeys, KeyError, Step};
use crate::proto;
use crate::text::escape::printable;

/// The name of the secret file in the directory.
pub const KEY_FILE: &str = "cluster.key";
/// The name of the public file in the directory.
pub const CA_FILE: &str = "ca.pem";

/// Make, show and replace the key that secures a cluster.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  quoral key init secrets
  quoral key show secrets
  quoral key rotate secrets --endpoints 10.0.0.1:7400

Whoever holds cluster.key is a node or an administrator. ca.pem is public.")]
pub enum KeyVerb {
    /// Write a new cluster.key and its ca.pem; exits 4 if there is one.
    #[command(after_help = "Examples:\n  quoral key init secrets")]
    Init {
        /// Directory for both files. It is created if it is missing.
        dir: PathBuf,
    },
    /// Show the ids of the keys in a file, and how far a rotation is.
    #[command(
        after_help = "Examples:\n  quoral key show secrets\n  quoral key show /etc/quoral/cluster.key -o json"
    )]
    Show {
        /// A key file, or a directory with cluster.key.
        #[arg(value_name = "DIR|FILE")]
        path: PathBuf,
    },
    /// Take the next of the three steps that rotate the cluster key.
    ///
    /// Nodes first accept the new key too, then use it, and at last drop the old one. Copy cluster.key to all nodes after
    /// each step. Before steps 2 and 3 the cluster is asked whether the step is safe. Exits 5 if it is not.
    #[command(after_help = "Examples:
  quoral key rotate secrets --endpoints 10.0.0.1:7400
  quoral key rotate secrets --force")]
    Rotate {
        /// Directory with cluster.key and ca.pem.
        dir: PathBuf,
        /// Don't ask the cluster. Nodes that lack the last step may be cut off.
        #[arg(long)]
        force: bool,
    },
}

impl KeyVerb {
    /// Changes or reads the files, and says what to do next.
    pub async fn run(self, global: &Global) -> CliResult {
        match self {
            KeyVerb::Init { dir } => {
                let keys = init(&dir)?;
                let (key, ca) = (shown(&dir.join(KEY_FILE)), shown(&dir.join(CA_FILE)));
                let next = [
                    format!(
                        "{key} is secret. Copy it to each node, and name it there as `key_file` in [security]."
                    ),
                    format!("{ca} is public. Clients need it as --ca-file."),
                    format!(
                        "When the nodes run, add a user: `quoral --key-file {key} user add NAME --write default`"
                    ),
                ];
                report(global, &keys, &next)
            }
            KeyVerb::Show { path } => {
                let keys = read(&if path.is_dir() { path.join(KEY_FILE) } else { path })?;
                report(global, &keys, &[])
            }
            KeyVerb::Rotate { dir, force } => rotate(global, &dir, force).await,
        }
    }
}

/// Writes a new key and its `ca.pem`. Changes nothing if one of them exists.
pub fn init(dir: &Path) -> Result<ClusterKeys, CliError> {
    std::fs::create_dir_all(dir).map_err(|error| CliError::file(dir, &error))?;
    let (key, ca) = (dir.join(KEY_FILE), dir.join(CA_FILE));
    if let Some(taken) = [&key, &ca].into_iter().find(|path| path.symlink_metadata().is_ok()) {
        let text = format!(
            "{}: exists already, and is not overwritten. Use another directory, or replace the key of a cluster with \
             `quoral key rotate`",
            taken.display()
        );
        return Err(CliError { code: "ALREADY_EXISTS", ..CliError::new(Exit::Conflict, text) });
    }
    let keys = ClusterKeys::generate().map_err(|error| failed(&key, &error))?;
    files::create(&key, &keys.secret_pem(), files::SECRET)?;
    files::create(&ca, &keys.ca_pem(), files::PUBLIC).inspect_err(|_| drop(std::fs::remove_file(&key)))?;
    Ok(keys)
}

/// Reads a key file. The error names it.
pub fn read(path: &Path) -> Result<ClusterKeys, CliError> {
    ClusterKeys::read(path).map_err(|error| failed(path, &error))
}

fn failed(path: &Path, error: &KeyError) -> CliError {
    CliError::error(format!("{}: {error}", path.display()))
}

/// A path as it must be typed in a shell.
fn shown(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}

async fn rotate(global: &Global, dir: &Path, force: bool) -> CliResult {
    if dir.is_file() {
        return Err(CliError::usage(format!("{}: must be the directory that has {KEY_FILE}", dir.display())));
    }
    // Two commands at once could leave the files with different new keys. Some file systems have no locks.
    let lock = std::fs::File::open(dir).map_err(|error| CliError::file(dir, &error))?;
    if let Err(std::fs::TryLockError::WouldBlock) = lock.try_lock() {
        return Err(CliError::error(format!("{}: another `quoral key rotate` works there", dir.display())));
    }
    let (key, ca) = (dir.join(KEY_FILE), dir.join(CA_FILE));
    let keys = read(&key)?;
    if keys.step() != Step::Single && !force {
        check_step(global, &key, &keys).await?;
    }
    let keys = keys.rotated().map_err(|error| failed(&key, &error))?;
    // The key file says which step was made, so it comes last. A step that fails in the middle is simply made again.
    files::replace(&ca, &keys.ca_pem(), files::PUBLIC)?;
    files::replace(&key, &keys.secret_pem(), files::SECRET)?;
    let (key, ca) = (shown(&key), shown(&ca));
    let again = format!("`quoral key rotate {}`", shown(dir));
    let next = match keys.step() {
        Step::NewAccepted => format!(
            "Step 1 of 3: nodes accept the new key too. Copy {key} to all nodes, and {ca} to all clients. A client with the \
             old {CA_FILE} can't connect after the next step. Then run {again} again."
        ),
        Step::NewUsed => {
            format!("Step 2 of 3: nodes use the new key. Copy {key} to all nodes. Then run {again} again.")
        }
        Step::Single => format!(
            "Step 3 of 3: the old key is dropped. Copy {key} to all nodes, and {ca} to all clients. If the old key was \
             stolen, look for users and tokens that you did not make: `quoral user list`"
        ),
    };
    report(global, &keys, &[next])
}

/// Fails unless all nodes have made the step at which the file is.
async fn check_step(global: &Global, file: &Path, keys: &ClusterKeys) -> Result<(), CliError> {
    let global = Global { login: global.login.with_key_file(file.to_owned()), ..global.clone() };
    let status = async { status::ask(&global.client()?).await }.await.map_err(|error| CliError {
        message: format!(
            "key rotate: nothing was changed, because the cluster can't be asked whether the step is safe (see --endpoints \
             and --force): {error}"
        ),
        ..error
    })?;
    let ids: Vec<String> = keys.accepted().iter().map(|key| key.id.to_string()).collect();
    let obstacles: Vec<String> =
        status.nodes.iter().filter_map(|node| obstacle(node, &ids, keys.step())).collect();
    if obstacles.is_empty() {
        return Ok(());
    }
    let text = format!(
        "key rotate: the next step is not safe yet, so nothing was changed:\n  {}\nTry again when that is fixed. --force \
         makes the step nevertheless.",
        obstacles.join("\n  ")
    );
    Err(CliError::new(Exit::Unavailable, text))
}

/// Why this node is not ready for the step that follows `step`. `ids` are those of the key file.
fn obstacle(node: &proto::NodeStatus, ids: &[String], step: Step) -> Option<String> {
    let why = match &node.security {
        None => "does not answer".to_owned(),
        Some(security) if security.keys != ids && !security.problem.is_empty() => {
            format!("does not have this {KEY_FILE}: {}", security.problem)
        }
        Some(security) if security.keys != ids => format!("does not have this {KEY_FILE} yet: copy it there"),
        Some(security) if step == Step::NewUsed && security.old_key_connections > 0 => {
            let left = columns::count(security.old_key_connections, "connection", "connections");
            format!("still has {left} with the old key, and replaces them by itself")
        }
        Some(_) => return None,
    };
    Some(format!("{} {why}", node.name))
}

/// Prints the keys. `next` says what to do now, and is no part of the answer.
fn report(global: &Global, keys: &ClusterKeys, next: &[String]) -> CliResult {
    let (step, other) = match keys.step() {
        Step::Single => (None, ""),
        Step::NewAccepted => (Some(1), "new, accepted (step 1 of 3)"),
        Step::NewUsed => (Some(2), "old, still accepted (step 2 of 3)"),
    };
    let all = keys.accepted().iter().enumerate();
    if global.json() {
        let all =
            all.map(|(at, key)| json!({ "id": key.id.to_string(), "number": key.number, "used": at == 0 }));
        output::print_json(&json!({ "keys": all.collect::<Vec<_>>(), "rotation_step": step }))?;
        return Ok(Exit::Done);
    }
    let state = |at| if at == 0 { "used" } else { other }.to_owned();
    let rows: Vec<Vec<String>> =
        all.map(|(at, key)| vec![key.id.to_string(), key.number.to_string(), state(at)]).collect();
    output::print(columns::table(&["KEY", "NUMBER", "STATE"], &rows))?;
    for line in next {
        output::note(columns::wrap(WIDTH, &printable(line)).trim_end());
    }
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_waits_for_each_node_that_lacks_the_last_one() {
        let ids = ["b".to_owned(), "a".to_owned()];
        let node = |keys: [&str; 2], old_key_connections| proto::NodeStatus {
            security: Some(proto::NodeSecurity {
                keys: keys.map(str::to_owned).into(),
                old_key_connections,
                ..Default::default()
            }),
            ..Default::default()
        };
        let waits = |node, step| obstacle(&node, &ids, step).is_some();
        assert!(!waits(node(["b", "a"], 0), Step::NewUsed));
        assert!(waits(node(["a", "b"], 0), Step::NewUsed), "the order says which key is used");
        assert!(waits(node(["b", "a"], 1), Step::NewUsed));
        assert!(!waits(node(["b", "a"], 1), Step::NewAccepted));
        assert!(waits(proto::NodeStatus::default(), Step::NewAccepted));
    }
}
