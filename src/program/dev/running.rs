//! The processes of a dev cluster: how they are started, awaited and stopped. `src/program/dev.rs` has the invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{ChildStdin, Command};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::site::{Site, SiteNode};
use crate::cli::output::{self, CliError};
use crate::cli::signals::Signals;
use crate::net::transport::{Network, TcpNetwork};
use crate::node::lifecycle::readiness::REFILLING;
use crate::node::peers::hello::{HAS_LEFT, IS_NO_MEMBER, WAS_REMOVED};

/// How long the nodes may take to become ready.
pub(super) const READY_WITHIN: Duration = Duration::from_secs(60);
/// How long a node may take to stop before it is killed.
const STOP_WITHIN: Duration = Duration::from_secs(10);
/// If a node dies while it starts, this many lines of its log are shown.
const TAIL_LINES: usize = 20;

/// The running processes of a dev cluster.
#[derive(Default)]
pub(super) struct Running {
    /// The running nodes by number.
    nodes: BTreeMap<usize, RunningNode>,
    /// The write ends of the pipes. Nothing is written to them. When a pipe is closed, its node stops.
    lifelines: Vec<ChildStdin>,
    /// One task for each node, which waits for the end of its process.
    ends: JoinSet<(usize, std::io::Result<ExitStatus>)>,
    /// The numbers of the nodes that are no members of the cluster any more.
    pub left_out: BTreeSet<usize>,
}

/// The process of a node.
struct RunningNode {
    pid: Pid,
    /// A file with the process id, so that users can kill this node and no other one. It is removed when the process ends.
    pid_file: PathBuf,
}

/// If the node that says this is no member of its cluster any more, returns why.
fn why_left_out(text: &str) -> Option<&'static str> {
    if text.contains(WAS_REMOVED) {
        return Some("it was removed from the cluster for good");
    }
    let has_left = text.contains(HAS_LEFT) || text.contains(IS_NO_MEMBER);
    has_left.then_some("it has left the cluster")
}

impl Running {
    pub fn start(&mut self, node: &SiteNode, site: &Site) -> Result<(), CliError> {
        let failed = |error| CliError::io(&format!("{}: can't be started", node.name), &error);
        let log = std::fs::File::options().append(true).create(true).open(&node.log);
        let log = log.map_err(|error| CliError::file(&node.log, &error))?;
        let mut child = Command::new(std::env::current_exe().map_err(failed)?)
            .args(["serve", "--stop-with-parent", "--config"])
            .arg(&node.config_file)
            // The node ids of a new cluster are random, so no member of an older one can greet its nodes.
            .envs(site.is_new().then_some(("QUORAL_BOOTSTRAP_FOUNDING_WAIT_MS", "0")))
            .envs(site.defaults_of(node))
            .envs(&node.variables)
            .stdin(Stdio::piped())
            .stdout(log.try_clone().map_err(failed)?)
            .stderr(log)
            .process_group(0)
            .spawn()
            .map_err(failed)?;
        // The pipe is taken out of `child`, because waiting for a child closes its stdin.
        self.lifelines.extend(child.stdin.take());
        let pid = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let number = node.number;
        self.ends.spawn(async move { (number, child.wait().await) });
        let Some(pid) = pid else { return Ok(()) };
        let pid_file = node.log.with_file_name("pid");
        self.nodes.insert(number, RunningNode { pid, pid_file: pid_file.clone() });
        std::fs::write(&pid_file, format!("{}\n", pid.as_raw_nonzero()))
            .map_err(|error| CliError::file(&pid_file, &error))
    }

    /// Waits until a node ends. Returns its number and how it ended. Never returns if no node is left.
    async fn next_end(&mut self) -> (usize, String) {
        loop {
            match self.ends.join_next().await {
                Some(Ok((number, result))) => {
                    if let Some(node) = self.nodes.remove(&number) {
                        // A file that stays does little harm: the next start replaces it.
                        let _ = std::fs::remove_file(node.pid_file);
                    }
                    return match result {
                        Ok(status) => (number, status.to_string()),
                        Err(error) => (number, format!("unknown status: {error}")),
                    };
                }
                Some(Err(_)) => {}
                None => std::future::pending().await,
            }
        }
    }

    /// If this node is no member of the cluster any more, by what it says, stops it and tells the user.
    fn leave_out(&mut self, node: &SiteNode, text: &str) -> bool {
        let Some(why) = why_left_out(text) else { return false };
        output::note(format!("{} is left out: {why}", node.name));
        self.left_out.insert(node.number);
        if let Some(running) = self.nodes.get(&node.number) {
            // Sending the signal fails only if the process has just ended.
            let _ = kill_process(running.pid, Signal::TERM);
        }
        true
    }

    /// Waits until all nodes are ready that are members of the cluster. Returns an error if one of them ends before that,
    /// or if it takes too long.
    pub async fn wait_ready(&mut self, site: &Site) -> Result<(), CliError> {
        let deadline = Instant::now() + READY_WITHIN;
        let mut waiting: Vec<(&SiteNode, String)> =
            site.nodes.iter().map(|node| (node, "no answer".to_string())).collect();
        loop {
            let mut still = Vec::new();
            for (node, _) in waiting {
                if let Err(reason) = ask_ready(node).await
                    && !self.left_out.contains(&node.number)
                    && !self.leave_out(node, &reason)
                {
                    still.push((node, reason));
                }
            }
            waiting = still;
            if self.left_out.len() == site.nodes.len() {
                let dir = site.dir.display();
                return Err(CliError::error(format!("no node of {dir} is a member of its cluster any more")));
            }
            if waiting.is_empty() {
                return Ok(());
            }
            tokio::select! {
                (number, how) = self.next_end() => {
                    let node = &site.nodes[number - 1];
                    if self.left_out.contains(&number) || self.leave_out(node, &node.log_tail(1)) {
                        continue;
                    }
                    let tail = node.log_tail(TAIL_LINES);
                    return Err(CliError::error(format!(
                        "{} died while starting ({how}); the end of {}:\n{tail}",
                        node.name,
                        node.log.display()
                    )));
                }
                () = tokio::time::sleep(Duration::from_millis(50)) => {}
            }
            if Instant::now() >= deadline {
                let reasons: Vec<String> =
                    waiting.iter().map(|(node, why)| format!("{}: {why}", node.name)).collect();
                return Err(CliError::error(format!(
                    "the cluster is not ready after {} s: {}; see the logs in {}",
                    READY_WITHIN.as_secs(),
                    reasons.join(", "),
                    site.dir.display()
                )));
            }
        }
    }

    /// Reports nodes that die, until a signal arrives.
    pub async fn watch(&mut self, site: &Site, signals: &mut Signals) {
        loop {
            tokio::select! {
                () = signals.next() => return,
                (number, how) = self.next_end() => {
                    if self.left_out.contains(&number) {
                        continue;
                    }
                    let node = &site.nodes[number - 1];
                    let variables: String = node.variables.iter().map(|(name, value)| format!("{name}={value} ")).collect();
                    output::note(format!(
                        "{} has died ({how}), see {}; this command brings it back:\n  {variables}{} serve --config {}",
                        node.name, node.log.display(), own_name(), node.config_file.display()
                    ));
                }
            }
        }
    }

    /// Stops all nodes with SIGTERM. After a while, or after another signal from the user, it kills them.
    pub async fn stop(&mut self, signals: &mut Signals) {
        self.signal_all(Signal::TERM);
        let since = Instant::now();
        let patience = tokio::time::sleep(STOP_WITHIN);
        tokio::pin!(patience);
        let mut forced = false;
        while !self.nodes.is_empty() {
            tokio::select! {
                _ = self.next_end() => {}
                () = &mut patience, if !forced => {
                    forced = true;
                    output::note("some nodes did not stop in time and are killed");
                    self.signal_all(Signal::KILL);
                }
                () = signals.next_after(since), if !forced => {
                    forced = true;
                    self.signal_all(Signal::KILL);
                }
            }
        }
    }

    fn signal_all(&self, signal: Signal) {
        for node in self.nodes.values() {
            // Sending the signal fails only if the process has just ended.
            let _ = kill_process(node.pid, signal);
        }
    }
}

/// Asks a node whether it is ready. The error says why it is not.
async fn ask_ready(node: &SiteNode) -> Result<(), String> {
    let ask = async {
        let mut connection = TcpNetwork.connect(&node.http.to_string()).await?;
        connection.write_all(b"GET /readyz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await?;
        let mut answer = Vec::new();
        // The answer of a node is short. Another program may listen on this port, so the length is limited.
        connection.take(16 << 10).read_to_end(&mut answer).await?;
        std::io::Result::Ok(String::from_utf8_lossy(&answer).into_owned())
    };
    let answer = match tokio::time::timeout(Duration::from_secs(1), ask).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(error)) => return Err(error.to_string()),
        Err(_) => return Err("no answer".to_string()),
    };
    let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    // A refill may take longer than the start may, and the cluster serves meanwhile.
    if answer.starts_with("HTTP/1.1 200") || body.starts_with(REFILLING) {
        return Ok(());
    }
    Err(body.lines().next().unwrap_or("no answer").to_string())
}

/// The addresses for clients of all nodes that take part.
pub(super) fn clients(site: &Site, left_out: &BTreeSet<usize>) -> Vec<String> {
    let nodes = site.nodes.iter().filter(|node| !left_out.contains(&node.number));
    nodes.map(|node| node.client.to_string()).collect()
}

/// Prints the text that begins with the line `ready`.
pub(super) fn print_ready(text: &str) -> Result<(), CliError> {
    let mut out = std::io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        // A script may read only the line `ready` and then close the pipe. The cluster must continue to run.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        other => output::stdout_result(other),
    }
}

/// The name by which the user started this program.
pub(super) fn own_name() -> String {
    std::env::args().next().unwrap_or_else(|| "quoral".to_string())
}
