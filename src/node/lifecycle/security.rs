//! Sets up TLS and the audit log, before a node speaks to any other.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::error::StartError;
use crate::net::tls::{Flaw, TEND_EVERY, Tls};
use crate::node::config::Config;
use crate::node::host::env::{Clock as _, Env, SystemClock};
use crate::ring::layout::ClusterMap;
use crate::telemetry::audit::Audit;
use crate::types::error::Invalid;

/// How often the audit log says how many refusals were repeated.
const SUMMARY_EVERY: Duration = Duration::from_secs(60);

/// Opens its file for each line. So a program that rotates logs can rename the file, and needs to send no signal.
struct AuditFile(PathBuf);

impl AuditFile {
    fn open(&self) -> io::Result<File> {
        OpenOptions::new().append(true).create(true).mode(0o600).open(&self.0)
    }
}

impl Write for AuditFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.open()?.write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Fails if the node could not start with the keys and certificates that its configuration names, or if clients would refuse its
/// certificate. Returns a warning if only some clients would.
pub fn check_files(config: &Config) -> Result<Option<Invalid>, Invalid> {
    let Some(settings) = config.tls() else { return Ok(None) };
    let now = SystemClock::default().wall();
    let Some(flaw) = Tls::new(settings, Arc::default(), now)?.flaw(now) else { return Ok(None) };
    let invalid = Invalid::new("security.cert_file", flaw.to_string());
    if matches!(flaw, Flaw::NotAdvertised(_)) { Ok(Some(invalid)) } else { Err(invalid) }
}

/// Fails if the cluster of `map` takes no node that strangers can use without a choice of its operator.
pub fn check_exposure(config: &Config, map: &ClusterMap) -> Result<(), StartError> {
    if config.is_exposed() && map.refuses_exposed_nodes() { Err(StartError::Exposed) } else { Ok(()) }
}

/// The surroundings of the operating system, with the delays, the audit log and the keys of this configuration.
pub fn surroundings(config: &Config) -> Result<Env, StartError> {
    let mut env = Env::system();
    if !config.listen.peer_delays.is_empty() {
        tracing::warn!(
            "listen.peer_delays is set, so this node slows down its messages with some peers on purpose"
        );
        env = env.with_delays(&config.listen.peer_delays);
    }
    let unusable = |problem: String| StartError::Security(Invalid::new("security.audit_file", problem));
    let output: Box<dyn Write + Send> = match config.security.audit_file.clone().map(AuditFile) {
        Some(file) => {
            file.open().map_err(|error| unusable(format!("{:?} can't be written: {error}", file.0)))?;
            Box::new(file)
        }
        None => Box::new(io::stderr()),
    };
    let clock = env.clock.clone();
    let audit = Audit::start(output, config.node.name.clone(), move || clock.wall());
    env.audit = Arc::new(audit.map_err(|error| unusable(error.to_string()))?);
    if let Some(warning) = config.security_warning() {
        tracing::warn!("{warning}");
    }
    let Some(settings) = config.tls() else { return Ok(env) };
    let tls = Tls::new(settings, env.audit.clone(), env.clock.wall()).map_err(StartError::Security)?;
    Ok(env.with_tls(Arc::new(tls)))
}

/// Follows the files of `[security]`, and summarizes refusals. It also runs while a new node waits to be admitted.
pub async fn tend(env: Env) -> StartError {
    let summaries = async {
        loop {
            tokio::time::sleep(SUMMARY_EVERY).await;
            env.audit.summarize();
        }
    };
    let files = async {
        let Some(tls) = &env.tls else { return std::future::pending().await };
        loop {
            let (tls, now) = (tls.clone(), env.clock.wall());
            if env.commit.run_apart(move || tls.tend(now)).await.is_none() {
                // A node that went on would accept a dropped key for ever.
                return StartError::Security(Invalid::new(
                    "security",
                    "reading its files has panicked, see the log",
                ));
            }
            tokio::time::sleep(TEND_EVERY).await;
        }
    };
    tokio::select! {
        never = summaries => never,
        error = files => error,
    }
}
