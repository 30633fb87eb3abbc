//! A cluster of real `quoral serve` processes on free loopback ports, for tests that kill them.
//!
//! Each node is a child process with its own directory, configuration and log. Invariants:
//! 1. No node outlives the test, even if the test is killed, because each node stops when its stdin closes.
//! 2. When a test fails, the end of each log is printed. When a test passes, no log may contain a panic.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

/// The program under test. `./check dist` compiles the tests with `TESTED_PROGRAM`, to test the optimized one.
pub const BINARY: &str = match option_env!("TESTED_PROGRAM") {
    Some(path) => path,
    None => env!("CARGO_BIN_EXE_quoral"),
};
/// The longest time until all nodes of a cluster are ready.
pub const READY_WITHIN: Duration = Duration::from_secs(60);
/// How many lines of each log a failed test prints.
const TAIL_LINES: usize = 40;
/// Higher ports belong to `clients/python/tests/cluster.py`, which runs at the same time. Its ports seem free while a node is down.
const PORTS_FROM: u16 = 10_240;
const PORTS_TO: u16 = 30_280;

/// Finds `count` consecutive ports that are free for TCP and UDP, and that no other cluster of this process
/// uses. Returns the first.
pub fn free_ports(count: u16) -> u16 {
    static NEXT: Mutex<Option<u16>> = Mutex::new(None);
    let mut next = NEXT.lock().unwrap_or_else(PoisonError::into_inner);
    let spread = u16::try_from(std::process::id() % 500).expect("below 500") * 40;
    let mut base = next.unwrap_or(PORTS_FROM + spread);
    let free = |port: u16| {
        TcpListener::bind(("127.0.0.1", port)).is_ok() && UdpSocket::bind(("127.0.0.1", port)).is_ok()
    };
    for _ in 0..2_000 {
        if base + count > PORTS_TO {
            base = PORTS_FROM;
        }
        if (base..base + count).all(free) {
            *next = Some(base + count);
            return base;
        }
        base += count;
    }
    panic!("no {count} free ports in a row");
}

/// One node: its directory, its ports, and its process while it runs.
pub struct Node {
    pub name: String,
    pub id: String,
    pub dir: PathBuf,
    pub config: PathBuf,
    pub log: PathBuf,
    pub client: SocketAddr,
    pub peer: SocketAddr,
    pub http: SocketAddr,
    /// 0 unless a test sets it, which saves time at each first start.
    pub founding_wait_ms: u64,
    child: Option<Child>,
}

/// A line of the list of nodes in the bootstrap section.
pub fn listed(id: &str, name: &str, peer: SocketAddr) -> String {
    format!("  {{ id = \"{id}\", name = \"{name}\", address = \"{peer}\" }},\n")
}

impl Node {
    /// A node in `dir` with the three ports from `base` on. It has no configuration yet and is not started.
    pub fn new(dir: PathBuf, name: &str, id: &str, base: u16) -> Node {
        std::fs::create_dir_all(&dir).expect("a node's directory");
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        Node {
            name: name.into(),
            id: id.into(),
            config: dir.join("quoral.toml"),
            log: dir.join("log"),
            dir,
            client: at(base),
            peer: at(base + 1),
            http: at(base + 2),
            founding_wait_ms: 0,
            child: None,
        }
    }

    /// Writes the configuration. `more` is TOML that comes before the bootstrap section.
    pub fn configure(&self, more: &str, bootstrap: &str) {
        let Node { name, id, client, peer, http, .. } = self;
        let text = format!(
            "[node]\nid = \"{id}\"\nname = \"{name}\"\ndata_dir = \"data\"\n\n[listen]\nclient = \"{client}\"\n\
             peer = \"{peer}\"\nhttp = \"{http}\"\n{more}\n[bootstrap]\n{bootstrap}"
        );
        std::fs::write(&self.config, text).expect("a configuration");
    }

    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The file in which one of the first nodes notes its cluster.
    pub fn note(&self) -> PathBuf {
        self.config.with_added_extension("cluster")
    }

    /// Deletes the data of a stopped node, and its note. Then it can found a cluster again.
    pub fn forget_cluster(&self) {
        std::fs::remove_dir_all(self.data()).expect("removed");
        std::fs::remove_file(self.note()).expect("removed");
    }

    pub fn start(&mut self) {
        let log = File::options().append(true).create(true).open(&self.log).expect("a log");
        self.start_as(Command::new(BINARY), log.into());
    }

    /// Starts the node with another command, which takes the same arguments, or with another output for its
    /// log.
    pub fn start_as(&mut self, mut command: Command, log: Stdio) {
        assert!(self.child.is_none(), "{} already runs", self.name);
        // An older release would refuse the variable.
        let wait = (command.get_program() == BINARY).then(|| self.founding_wait_ms.to_string());
        let child = command
            .args(["serve", "--stop-with-parent", "--config"])
            .arg(&self.config)
            .env_clear()
            .envs(wait.map(|wait| ("QUORAL_BOOTSTRAP_FOUNDING_WAIT_MS", wait)))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("quoral starts");
        self.child = Some(child);
    }

    /// The process id. Panics if the node does not run.
    pub fn pid(&self) -> Pid {
        let child = self.child.as_ref().unwrap_or_else(|| panic!("{} does not run", self.name));
        Pid::from_raw(i32::try_from(child.id()).expect("a pid")).expect("not 0")
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap_or_else(|e| panic!("{}: {e}", self.name));
    }

    /// Stops the process with SIGSTOP, and waits until it stands still. Some of its threads can run on after the signal was sent.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(self.pid()), options).unwrap_or_else(|e| panic!("{}: {e}", self.name));
    }

    /// Kills the process with SIGKILL, and waits until it has ended.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Waits until the process ends on its own. `None` if it still runs after this time.
    pub fn ended(&mut self, within: Duration) -> Option<ExitStatus> {
        let status = wait_for_end(self.child.as_mut().expect("it was started"), within);
        if status.is_some() {
            self.child = None;
        }
        status
    }

    pub fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| child.try_wait().expect("can be asked").is_none())
    }

    /// The answer of `/readyz`: ready, or the reason why not.
    pub fn ready(&self) -> Result<(), String> {
        http_get(self.http, "/readyz").and_then(|(status, body)| match status {
            200 => Ok(()),
            _ => Err(body.trim().to_owned()),
        })
    }

    /// Waits until the node is ready. Panics if this takes too long, or if the process ends.
    pub fn wait_ready(&mut self) {
        self.wait_for(|_| false);
    }

    /// Waits until the node takes requests. It may still be refilled or healed.
    pub fn wait_serving(&mut self) {
        self.wait_for(|why| why.starts_with("refilling:") || why.starts_with("healing:"));
    }

    fn wait_for(&mut self, is_enough: fn(&str) -> bool) {
        let end = Instant::now() + READY_WITHIN;
        loop {
            let why = match self.ready() {
                Err(why) if !is_enough(&why) => why,
                _ => return,
            };
            assert!(self.is_running(), "{} ended while starting:\n{}", self.name, self.log_tail(TAIL_LINES));
            assert!(Instant::now() < end, "{} is not ready: {why}", self.name);
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    pub fn log_text(&self) -> String {
        let bytes = std::fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    pub fn log_tail(&self, lines: usize) -> String {
        let text = self.log_text();
        let all: Vec<&str> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }

    /// Panics if the log contains a panic.
    pub fn check_log(&self) {
        let text = self.log_text();
        if let Some(at) = text.find("panicked") {
            let end = (at + 600).min(text.len());
            let start = at.saturating_sub(100);
            panic!("{} panicked: …{}", self.name, String::from_utf8_lossy(&text.as_bytes()[start..end]));
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() && self.child.is_some() {
            // `cargo test` shows this summary with the failed test. The longer log, which is written below,
            // gets mixed with the output of other tests.
            match self.ended(Duration::ZERO) {
                Some(status) => {
                    eprintln!("{} has ended ({status}):\n{}", self.name, self.log_tail(3))
                }
                None => eprintln!("{} runs, and its log ends with:\n{}", self.name, self.log_tail(3)),
            }
        }
        self.kill();
        if std::thread::panicking() {
            // This writes to stderr directly, because the test harness may drop the output of `eprintln` from
            // other threads.
            let tail = self.log_tail(TAIL_LINES);
            let _ = writeln!(std::io::stderr(), "--- the log of {} ends with:\n{tail}", self.name);
        } else {
            self.check_log();
        }
    }
}

/// Several nodes with the same bootstrap section.
pub struct Cluster {
    pub nodes: Vec<Node>,
    pub dir: tempfile::TempDir,
}

impl Cluster {
    /// Creates the directories and configurations of `count` nodes, but starts none.
    pub fn made(count: u16) -> Cluster {
        let dir = tempfile::tempdir().expect("a directory");
        let base = free_ports(10 * count);
        let nodes: Vec<Node> = (0..count)
            .map(|k| {
                let name = format!("n{}", k + 1);
                let id = format!("{:016x}", 0xa0 + u64::from(k) + 1);
                Node::new(dir.path().join(&name), &name, &id, base + 10 * k)
            })
            .collect();
        let cluster = Cluster { nodes, dir };
        let bootstrap = cluster.bootstrap();
        cluster.nodes.iter().for_each(|node| node.configure("", &bootstrap));
        cluster
    }

    /// Starts `count` new nodes, and waits until all are ready.
    pub fn start(count: u16) -> Cluster {
        let mut cluster = Cluster::made(count);
        cluster.start_all();
        cluster
    }

    /// The content of the bootstrap section.
    pub fn bootstrap(&self) -> String {
        let lines: String = self.nodes.iter().map(|n| listed(&n.id, &n.name, n.peer)).collect();
        format!("partitions = 32\nnodes = [\n{lines}]\n")
    }

    pub fn start_all(&mut self) {
        self.nodes.iter_mut().for_each(Node::start);
        self.wait_ready();
    }

    pub fn wait_ready(&mut self) {
        self.nodes.iter_mut().for_each(Node::wait_ready);
    }

    /// Kills all nodes at once. Every node gets SIGKILL before this waits for the first one to end.
    pub fn kill_all(&mut self) {
        self.nodes.iter().for_each(|node| node.signal(Signal::KILL));
        self.nodes.iter_mut().for_each(Node::kill);
    }

    /// The client addresses of the nodes with these indexes.
    pub fn clients(&self, which: &[usize]) -> Vec<SocketAddr> {
        which.iter().map(|at| self.nodes[*at].client).collect()
    }

    pub fn all_clients(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.client).collect()
    }

    /// Panics if the log of a node contains a panic, or if a node does not run.
    pub fn check(&mut self) {
        for node in &mut self.nodes {
            node.check_log();
            assert!(node.is_running(), "{} has ended:\n{}", node.name, node.log_tail(TAIL_LINES));
        }
    }
}

/// Runs a command of `quoral` until it ends. Kills it after `within`, and panics. Returns also how long it
/// took.
pub fn run(arguments: &[&str], within: Duration) -> (Output, Duration) {
    let began = Instant::now();
    let mut child = Command::new(BINARY)
        .args(arguments)
        .env_clear()
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("quoral starts");
    // The output must be short, so that it fits into the buffers of the pipes.
    let ended = wait_for_end(&mut child, within);
    let took = began.elapsed();
    if ended.is_none() {
        let _ = child.kill();
    }
    let output = child.wait_with_output().expect("its output");
    assert!(ended.is_some(), "`quoral {}` did not end in {within:?}: {output:?}", arguments.join(" "));
    (output, took)
}

/// Runs a command of `quoral` with these nodes as endpoints.
pub fn cli(endpoints: &[SocketAddr], arguments: &[&str]) -> (Output, Duration) {
    let endpoints: Vec<String> = endpoints.iter().map(ToString::to_string).collect();
    let endpoints = endpoints.join(",");
    // This timeout only stops a command that hangs. To test speed, check the returned duration.
    run(&[&["--endpoints", &endpoints], arguments].concat(), Duration::from_secs(120))
}

/// The stdout and stderr of a process, as one text.
pub fn said(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// A text of the command line without its line breaks, which depend on the lengths of names and numbers.
pub fn in_one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub fn wait_for_end(child: &mut Child, within: Duration) -> Option<ExitStatus> {
    let end = Instant::now() + within;
    loop {
        match child.try_wait().expect("a child can be waited for") {
            Some(status) => return Some(status),
            None if Instant::now() >= end => return None,
            // std can't wait for the end of a child with a time limit.
            None => std::thread::sleep(Duration::from_millis(5)),
        }
    }
}

/// Calls `what` until it succeeds. Panics with its last error after `within`.
pub fn eventually<T>(within: Duration, mut what: impl FnMut() -> Result<T, String>) -> T {
    let end = Instant::now() + within;
    loop {
        match what() {
            Ok(value) => return value,
            Err(why) => assert!(Instant::now() < end, "not within {within:?}: {why}"),
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Gets a page from the HTTP port. Returns its status and body.
pub fn http_get(at: SocketAddr, path: &str) -> Result<(u16, String), String> {
    let ask = || -> std::io::Result<String> {
        let mut connection = TcpStream::connect_timeout(&at, Duration::from_secs(1))?;
        connection.set_read_timeout(Some(Duration::from_secs(2)))?;
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        connection.write_all(request.as_bytes())?;
        let mut answer = String::new();
        connection.read_to_string(&mut answer)?;
        Ok(answer)
    };
    let answer = ask().map_err(|error| error.to_string())?;
    let status = answer.split(' ').nth(1).and_then(|code| code.parse().ok()).ok_or("no status")?;
    Ok((status, answer.split_once("\r\n\r\n").map_or("", |(_, body)| body).to_owned()))
}

/// Copies a directory with everything in it.
pub fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory");
    for entry in std::fs::read_dir(from).expect("can be read") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("copied");
        }
    }
}
