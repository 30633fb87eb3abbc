//! The cluster key and the token of a secure cluster, and the search for them in the files of the nodes.
//!
//! 1. Key files are in a temporary directory, and the token is only in memory. So the reports contain neither.
//! 2. Each machine has its own copy of the key file, also a spare one. The copy is not on the node's disk, so it survives the
//!    loss of that disk.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use quoral_client::Credentials;
use serde_json::Value;

use crate::system::Error;
use crate::system::command::{run_blocking, words};

/// The length of the random end of a token. What comes before it is the token's id, which logs may show.
const TOKEN_SECRET_CHARS: usize = 64;

/// The operator's directory with `cluster.key` and `ca.pem`, and the copies of the machines.
#[derive(Debug)]
pub struct Secrets {
    binary: PathBuf,
    dir: tempfile::TempDir,
    /// Pieces of the token and of all private keys so far, also of those that have been replaced.
    pieces: Mutex<BTreeSet<String>>,
    /// The token of the clients' user, once it is added.
    pub(super) token: OnceLock<String>,
}

impl Secrets {
    /// Makes a key, and copies it to so many machines. Blocks.
    pub(super) fn make(binary: &Path, machines: usize) -> Result<Secrets, Error> {
        let dir = tempfile::tempdir().map_err(|error| Error::io("the directory for keys", error))?;
        let secrets =
            Secrets { binary: binary.to_owned(), dir, pieces: Mutex::default(), token: OnceLock::new() };
        secrets.quoral(&["key", "init", &secrets.dir().to_string_lossy()])?;
        (0..machines).try_for_each(|machine| secrets.copy_to(machine))?;
        Ok(secrets)
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The operator's key file.
    #[must_use]
    pub fn key_file(&self) -> PathBuf {
        self.dir().join("cluster.key")
    }

    /// The certificates that clients trust.
    #[must_use]
    pub fn ca_file(&self) -> PathBuf {
        self.dir().join("ca.pem")
    }

    /// The key file that the node on a machine reads.
    pub(super) fn copy_of(&self, machine: usize) -> PathBuf {
        self.dir().join(format!("n{}.key", machine + 1))
    }

    /// Gives a machine the operator's present key file. A rename replaces the copy, so that a node never starts with half a file.
    pub(super) fn copy_to(&self, machine: usize) -> Result<(), Error> {
        let io = |error| Error::io("copying the key file", error);
        let pem = std::fs::read_to_string(self.key_file()).map_err(io)?;
        self.pieces().extend(private_lines(&pem));
        let unfinished = self.dir().join("copy");
        std::fs::copy(self.key_file(), &unfinished).map_err(io)?;
        std::fs::rename(unfinished, self.copy_of(machine)).map_err(io)
    }

    /// Runs a verb of the command line, and returns its answer. Blocks.
    pub(super) fn quoral(&self, verb: &[&str]) -> Result<Value, Error> {
        // Variables such as QUORAL_TOKEN belong to other clusters.
        let start = ["env", "-i", &self.binary.to_string_lossy(), "-o", "json"];
        let answer = run_blocking(&words(&[&start, verb].concat()), "")?;
        serde_json::from_str(&answer).map_err(|error| Error::Unable(format!("{verb:?}: {error}")))
    }

    /// Runs a verb through a node, with the cluster key as the login. Blocks.
    pub(super) fn as_operator(&self, endpoint: &str, verb: &[&str]) -> Result<Value, Error> {
        let key_file = self.key_file();
        let login = ["--endpoints", endpoint, "--timeout", "15s", "--key-file", &key_file.to_string_lossy()];
        self.quoral(&[&login, verb].concat())
    }

    /// The new token in the answer of a verb. From now on, no file of a node may contain it.
    pub(super) fn token_in<'a>(&self, answer: &'a Value) -> Result<&'a str, Error> {
        let token =
            answer["token"].as_str().ok_or_else(|| Error::Unable("`user add` gave no token".into()))?;
        self.pieces().insert(token[token.len().saturating_sub(TOKEN_SECRET_CHARS)..].to_owned());
        Ok(token)
    }

    pub(super) fn pieces(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.pieces.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The lines of base64 in the private keys of a PEM file.
fn private_lines(pem: &str) -> Vec<String> {
    let keys = pem.split("-----BEGIN PRIVATE KEY-----").skip(1);
    let lines = keys.flat_map(|key| key.lines().take_while(|line| !line.starts_with("-----")));
    // A short line could appear anywhere by chance.
    lines.filter(|line| line.len() >= 16).map(str::to_owned).collect()
}

/// Adds the files at or below `path` that contain one of the pieces to `found`.
pub(super) fn search(
    path: &Path,
    pieces: &BTreeSet<String>,
    found: &mut Vec<PathBuf>,
) -> std::io::Result<()> {
    let mut look = || {
        if path.is_dir() {
            return path.read_dir()?.try_for_each(|entry| search(&entry?.path(), pieces, found));
        }
        let bytes = std::fs::read(path)?;
        let text = String::from_utf8_lossy(&bytes);
        if pieces.iter().any(|piece| text.contains(piece)) {
            found.push(path.to_owned());
        }
        Ok(())
    };
    match look() {
        // A spare machine has no files, and a running node deletes some of its own.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// How an operator logs in: with the key, if there is one.
pub(super) fn of_operator(secrets: Option<&Secrets>) -> Credentials {
    secrets.map_or_else(Credentials::new, |secrets| Credentials::new().key_file(secrets.key_file()))
}
