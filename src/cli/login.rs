//! The options for TLS and for the login, which every verb has.
//!
//! `quoral-client` reads their variables, and not clap. So the command line and programs follow the same rules, and a verb that
//! talks to no cluster never fails because of such a variable. No option takes a token, because arguments show in the list of
//! processes.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use clap::Args;
use quoral_client::Credentials;

use super::output::CliError;

const HEADING: &str = "TLS and login";

// A doc comment here would replace the description of the program in its help.
#[derive(Debug, Clone, Args)]
pub struct LoginArgs {
    /// Use TLS, and trust this ca.pem. [env: QUORAL_CA_FILE]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Use TLS, and trust the system's authorities. [env: QUORAL_TLS]
    #[arg(long, global = true, help_heading = HEADING)]
    tls: bool,
    /// Log in with this token. [env: QUORAL_TOKEN_FILE, or QUORAL_TOKEN]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Log in with this client certificate. [env: QUORAL_CERT_FILE]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// Private key of that certificate. [env: QUORAL_CERT_KEY_FILE]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    cert_key_file: Option<PathBuf>,
    /// Log in as administrator with cluster.key. [env: QUORAL_KEY_FILE]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// A command makes several clients, but a pipe such as `--token-file <(…)` can be read only once.
    #[arg(skip)]
    read: Arc<OnceLock<Credentials>>,
}

impl LoginArgs {
    /// Reads the files that the options and the variables name, unless that was done before.
    pub fn credentials(&self) -> Result<Credentials, CliError> {
        if let Some(read) = self.read.get() {
            return Ok(read.clone());
        }
        let mut credentials = Credentials::from_env();
        if let Some(path) = &self.ca_file {
            credentials = credentials.ca_file(path);
        }
        if self.tls {
            credentials = credentials.system_roots();
        }
        if let Some(path) = &self.token_file {
            credentials = credentials.token_file(path);
        }
        match (&self.cert_file, &self.cert_key_file) {
            (Some(cert), Some(key)) => credentials = credentials.cert_file(cert, key),
            (None, None) => {}
            _ => return Err(CliError::usage("--cert-file and --cert-key-file must be given together")),
        }
        if let Some(path) = &self.key_file {
            credentials = credentials.key_file(path);
        }
        let read = credentials.read()?;
        Ok(self.read.get_or_init(|| read).clone())
    }

    /// The same authorities, and this cluster key as the only login.
    pub fn with_key_file(&self, path: PathBuf) -> LoginArgs {
        LoginArgs {
            ca_file: self.ca_file.clone(),
            tls: self.tls,
            token_file: None,
            cert_file: None,
            cert_key_file: None,
            key_file: Some(path),
            read: Arc::default(),
        }
    }

    /// Takes over the options of `quoral shell`. A command line that names a login replaces the whole login of the shell.
    pub fn inherit(&mut self, shell: &LoginArgs) {
        let has_certificate =
            self.cert_file.is_some() || self.cert_key_file.is_some() || self.key_file.is_some();
        if !has_certificate && self.token_file.is_none() {
            if self.ca_file.is_none() && !self.tls {
                self.read.clone_from(&shell.read);
            }
            self.token_file.clone_from(&shell.token_file);
            self.cert_file.clone_from(&shell.cert_file);
            self.cert_key_file.clone_from(&shell.cert_key_file);
        }
        // The key file also says whom to trust. A token or another certificate wins over it as the login.
        self.key_file = self.key_file.take().or_else(|| shell.key_file.clone());
        self.ca_file = self.ca_file.take().or_else(|| shell.ca_file.clone());
        self.tls |= shell.tls;
    }
}
