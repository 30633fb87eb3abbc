//! `dev`: a real cluster on this machine, one process for each node, for trying things out and for tests.
//!
//! Each node runs `serve` of this same binary, so a dev cluster behaves like a real one. A node that dies is
//! reported and not restarted, because users of a dev cluster want to see what happens then.
//!
//! Nodes of the directory may have left the cluster, or may have been removed. Only the other nodes know that for sure. So
//! these nodes are started too, and left out as soon as they say why they can't take part.
//!
//! Invariants:
//! 1. No node outlives this process, even if it is killed with SIGKILL. Each node has one end of a pipe as
//!    its stdin, and stops when the pipe is closed.
//! 2. The nodes are in process groups of their own, so Ctrl-C does not reach them. This process stops them in
//!    order.
//! 3. No configuration is written and no node is started before this process has locked the directory and
//!    found all ports free.

mod redis;
mod secrets;
mod site;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use clap::Args;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{ChildStdin, Command};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::redis::RedisArgs;
use self::secrets::Secrets;
use self::site::{Site, SiteNode};
use crate::cli::columns;
use crate::cli::global::{Global, whole};
use crate::cli::output::{self, CliError, CliResult, Exit};
use crate::cli::signals::Signals;
use crate::net::transport::{Network, TcpNetwork};
use crate::node::lifecycle::readiness::REFILLING;
use crate::node::peers::hello::{HAS_LEFT, IS_NO_MEMBER, WAS_REMOVED};

/// Start a cluster on this machine, one process for each node.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral dev
  quoral dev --nodes 5 --dir /tmp/q --base-port 8400
  quoral dev --secure
  quoral dev --redis

Node k has DIR/nK/quoral.toml, DIR/nK/data and DIR/nK/log, and the ports 7400
(clients), 7401 (peers) and 7402 (HTTP) plus 10 (k - 1). While it runs, its
process id is in DIR/nK/pid.

Ctrl-C, SIGTERM or SIGHUP stops the cluster. Started again with the same DIR, it
still has its data. Nodes that have left the cluster are left out. A node that
dies is reported and not restarted. To restart it:
  quoral serve --config DIR/nK/quoral.toml")]
pub struct DevArgs {
    /// Number of nodes. [default: 3, or as many as DIR has]
    #[arg(long, value_parser = whole::<u16>(1..=NODES_MAX))]
    nodes: Option<u16>,
    /// Directory with the files of all nodes.
    #[arg(long, default_value = "quoral-dev")]
    dir: PathBuf,
    /// First port of the first node. [default: 7400, or as DIR has it]
    #[arg(long, value_parser = whole::<u16>(1..=u16::MAX.into()))]
    base_port: Option<u16>,
    /// Number of partitions of a new cluster, a power of two. [default: 256]
    #[arg(long)]
    partitions: Option<u32>,
    /// Require TLS and a login. DIR stays secure at later starts.
    ///
    /// DIR/secrets gets cluster.key, ca.pem, and the token of the administrator `dev`.
    #[arg(long)]
    secure: bool,
    #[command(flatten)]
    redis: RedisArgs,
}

/// The largest number of nodes in a dev cluster. More processes would test the machine and not Quoral.
const NODES_MAX: u64 = 50;
/// How long the nodes may take to become ready.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// How long a node may take to stop before it is killed.
const STOP_WITHIN: Duration = Duration::from_secs(10);
/// If a node dies while it starts, this many lines of its log are shown.
const TAIL_LINES: usize = 20;

impl DevArgs {
    /// Runs the cluster until a signal arrives.
    pub async fn run(self, _: &Global) -> CliResult {
        let mut signals = Signals::new()?;
        let wanted = site::Wanted {
            nodes: self.nodes,
            base_port: self.base_port,
            partitions: self.partitions,
            secure: self.secure,
            redis: self.redis,
        };
        let site = Site::open(&self.dir, &wanted)?;
        site.check_ports().await?;
        let secrets = site.is_secure.then(|| Secrets::prepare(&site.dir)).transpose()?;
        site.write_missing()?;
        let mut cluster = Running::default();
        for node in &site.nodes {
            if let Err(error) = cluster.start(node, &site) {
                cluster.stop(&mut signals).await;
                return Err(error);
            }
        }
        let start = async {
            cluster.wait_ready(&site).await?;
            let clients = clients(&site, &cluster.left_out);
            if let Some(secrets) = &secrets {
                secrets.ensure_token(&clients).await?;
            }
            redis::create_keyspaces(&clients, secrets.as_ref(), &site.nodes[0].redis).await
        };
        let started = tokio::select! {
            started = start => started.map(|()| true),
            () = signals.next() => Ok(false),
        };
        let ended = match started {
            Ok(true) => match announce(&site, &cluster.left_out, secrets.as_ref()) {
                Ok(()) => {
                    cluster.watch(&site, &mut signals).await;
                    Ok(Exit::Done)
                }
                Err(error) => Err(error),
            },
            Ok(false) => Ok(Exit::Done),
            Err(error) => Err(error),
        };
        cluster.stop(&mut signals).await;
        ended
    }
}

/// The running processes of a dev cluster.
#[derive(Default)]
struct Running {
    /// The running nodes by number.
    nodes: BTreeMap<usize, RunningNode>,
    /// The write ends of the pipes. Nothing is written to them. When a pipe is closed, its node stops.
    lifelines: Vec<ChildStdin>,
    /// One task for each node, which waits for the end of its process.
    ends: JoinSet<(usize, std::io::Result<ExitStatus>)>,
    /// The numbers of the nodes that are no members of the cluster any more.
    left_out: BTreeSet<usize>,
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
    fn start(&mut self, node: &SiteNode, site: &Site) -> Result<(), CliError> {
        let failed = |error| CliError::io(&format!("{}: can't be started", node.name), &error);
        let log = std::fs::File::options().append(true).create(true).open(&node.log);
        let log = log.map_err(|error| CliError::file(&node.log, &error))?;
        let mut child = Command::new(std::env::current_exe().map_err(failed)?)
            .args(["serve", "--stop-with-parent", "--config"])
            .arg(&node.config_file)
            // The node ids of a new cluster are random, so no member of an older one can greet its nodes.
            .envs(site.is_new().then_some(("QUORAL_BOOTSTRAP_FOUNDING_WAIT_MS", "0")))
            .envs(site.share_of_cores(node))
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
    async fn wait_ready(&mut self, site: &Site) -> Result<(), CliError> {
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
    async fn watch(&mut self, site: &Site, signals: &mut Signals) {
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
    async fn stop(&mut self, signals: &mut Signals) {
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
fn clients(site: &Site, left_out: &BTreeSet<usize>) -> Vec<String> {
    let nodes = site.nodes.iter().filter(|node| !left_out.contains(&node.number));
    nodes.map(|node| node.client.to_string()).collect()
}

/// Prints the line `ready`, and a few lines that say how to use the cluster.
fn announce(site: &Site, left_out: &BTreeSet<usize>, secrets: Option<&Secrets>) -> Result<(), CliError> {
    let me = own_name();
    let clients = clients(site, left_out);
    let exports = secrets.map(Secrets::exports).unwrap_or_default();
    let endpoints = clients.join(",");
    let default = clients.first().is_some_and(|first| first == "127.0.0.1:7400");
    let others = match clients.len() {
        1 => String::new(),
        _ => format!(
            "With all endpoints, commands also work while a node is down:\n  export QUORAL_ENDPOINTS={endpoints}\n"
        ),
    };
    let flag = if default { String::new() } else { format!(" --endpoints {}", clients[0]) };
    let scheme = if site.is_secure { "https" } else { "http" };
    let first = site.nodes.iter().find(|node| !left_out.contains(&node.number));
    let page =
        first.map_or(String::new(), |node| format!("See it in a browser: {scheme}://{}/\n", node.http));
    let redis = first.and_then(|node| node.redis.listen).map_or(String::new(), |at| {
        let login =
            secrets.map(|_| " --tls --cacert \"$QUORAL_CA_FILE\" -a \"$(cat \"$QUORAL_TOKEN_FILE\")\"");
        format!(
            "For Redis clients:\n  redis-cli -p {}{} set greeting hello\n",
            at.port(),
            login.unwrap_or_default()
        )
    });
    let text = format!(
        "ready\n\n\
         {} in {}; Ctrl-C stops {}. In another shell:\n\
         {exports}\
         \x20 {me}{flag} put greeting hello\n\
         \x20 {me}{flag} get greeting\n\
         \x20 {me}{flag} status\n\
         {others}{redis}{page}",
        columns::count(clients.len() as u64, "node", "nodes"),
        site.dir.display(),
        if clients.len() == 1 { "it" } else { "them" },
    );
    let mut out = std::io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        // A script may read only the line `ready` and then close the pipe. The cluster must continue to run.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        other => output::stdout_result(other),
    }
}

/// The name by which the user started this program.
fn own_name() -> String {
    std::env::args().next().unwrap_or_else(|| "quoral".to_string())
}
