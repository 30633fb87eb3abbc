//! One node: its directory, its configuration, and its process.
//!
//! The runner holds the other end of the pipe that is the node's stdin. With `--stop-with-parent` the node
//! stops when that end closes, so it never outlives the runner. The node has its own process group, so that
//! Ctrl-C in a terminal reaches only the runner.
//!
//! The node's limits of open files are low. The soft limit is the usual one of Linux. The hard limit is so
//! low that the connections of [`super::idle_connections`] can use it up.

use std::fs::File;
use std::io::PipeReader;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Resource, Signal, WaitId, WaitIdOptions, getrlimit, kill_process, waitid};

use super::clock::Clock;
use super::disk::Loop;
use super::ledger;
use super::options::Engine;
use super::output::Output;
use super::tracer::Tracer;
use crate::system::command::words;
use crate::system::{Error, Machine};

/// The soft limit of a node's open files, which the node may raise. This is the usual value on Linux.
pub const OPEN_FILES_SOFT: u64 = 1_024;
/// The hard limit of a node's open files.
pub const OPEN_FILES_HARD: u64 = 1_536;

/// How a node came to be a member of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// It stands in the list of the cluster's first nodes.
    Listed,
    /// It has joined later, and got its id from its data directory.
    Joined,
}

/// A node, running or not.
#[derive(Debug)]
pub struct Node {
    /// `n1`, …
    pub name: String,
    /// The id of the first node on this machine: 16 hex digits.
    pub id: String,
    /// The zone of this machine.
    pub zone: &'static str,
    /// How the node that runs here now became a member of the cluster.
    pub origin: Origin,
    /// Whether an operator wants the node to leave the cluster. Then it may end by itself.
    pub leaves: bool,
    /// The node's directory `nK` in the run's directory, as an absolute path.
    pub dir: PathBuf,
    /// The address for clients.
    pub client: SocketAddr,
    /// The address for other nodes.
    pub peer: SocketAddr,
    /// The address for HTTP, which serves `/readyz`.
    pub http: SocketAddr,
    /// The address for Redis or DynamoDB clients. The node listens there only if the cluster's options say so.
    pub front_end: SocketAddr,
    /// The node's namespaces, if it has any.
    pub machine: Option<Machine>,
    /// The node's own disk, if it has one.
    pub disk: Option<Loop>,
    /// The node's clock, if it can be moved.
    pub clock: Option<Clock>,
    /// The tracer that changes the node's system calls at the moment.
    pub tracer: Option<Tracer>,
    /// Whether the process is stopped by SIGSTOP.
    pub paused: bool,
    /// Whether a process was ever started on this machine.
    pub has_run: bool,
    /// The disk fault that the node has had since its start, if any. With it, the node may end by itself.
    pub disk_fault: Option<&'static str>,
    /// Where the stderr of the next process goes. Each start sets this back to the log file.
    pub output: Output,
    /// The name of the data directory.
    data_name: &'static str,
    /// The open end of a stderr pipe that nobody reads. It must live as long as the process.
    reader: Option<PipeReader>,
    child: Option<Child>,
}

impl Node {
    /// A node that has not been started. `addresses` are those for clients, for other nodes, for HTTP and for Redis or DynamoDB.
    #[must_use]
    pub fn new(name: String, id: String, dir: PathBuf, addresses: [SocketAddr; 4]) -> Node {
        let [client, peer, http, front_end] = addresses;
        Node {
            name,
            id,
            zone: "default",
            origin: Origin::Listed,
            leaves: false,
            dir,
            client,
            peer,
            http,
            front_end,
            machine: None,
            disk: None,
            clock: None,
            tracer: None,
            paused: false,
            has_run: false,
            disk_fault: None,
            output: Output::Log,
            data_name: "data",
            reader: None,
            child: None,
        }
    }

    /// A second node with the same id on this machine, which has not been started, and has another data directory.
    #[must_use]
    pub fn twin(&self, data_name: &'static str) -> Node {
        let addresses = [self.client, self.peer, self.http, self.front_end];
        let mut twin = Node::new(self.name.clone(), self.id.clone(), self.dir.clone(), addresses);
        twin.zone = self.zone;
        twin.machine.clone_from(&self.machine);
        twin.disk.clone_from(&self.disk);
        twin.clock.clone_from(&self.clock);
        twin.has_run = true;
        twin.data_name = data_name;
        twin
    }

    /// The path of the configuration file.
    #[must_use]
    pub fn config(&self) -> PathBuf {
        self.dir.join("quoral.toml")
    }

    /// The path of the log, to which all processes of this node write.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// The data directory, as the node sees it.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        match self.disk {
            Some(_) => self.dir.join("disk").join(self.data_name),
            None => self.dir.join(self.data_name),
        }
    }

    /// The data directory, as this program sees it.
    #[must_use]
    pub fn data_from_outside(&self) -> PathBuf {
        let data = self.data();
        match (&self.disk, &self.machine) {
            (Some(_), Some(machine)) => machine.root().join(data.strip_prefix("/").unwrap_or(&data)),
            _ => data,
        }
    }

    /// Writes the configuration file. `bootstrap` is the content of the section `[bootstrap]`, and `more` is
    /// added at the end. `delays` is the value of `listen.peer_delays`. The storage engine's log is compacted early, when it is still small, so that this
    /// also happens during faults.
    ///
    /// # Errors
    ///
    /// The file can't be written.
    pub fn configure(
        &self,
        bootstrap: &str,
        delays: &[String],
        engine: Engine,
        more: &str,
    ) -> Result<(), Error> {
        let Node { name, zone, client, peer, http, .. } = self;
        let id = match self.origin {
            Origin::Listed => format!("id = \"{}\"\n", self.id),
            Origin::Joined => String::new(),
        };
        let data = self.data();
        let data = data.strip_prefix(&self.dir).unwrap_or(&data).display();
        let engine = engine.name();
        let delays = format!("peer_delays = {delays:?}\n");
        let (more, storage) = more.split_once("[storage]\n").unwrap_or((more, ""));
        let text = format!(
            "[node]\n{id}name = \"{name}\"\nzone = \"{zone}\"\ndata_dir = \"{data}\"\n\n[listen]\nclient = \"{client}\"\n\
             peer = \"{peer}\"\nhttp = \"{http}\"\n{delays}\n[bootstrap]\n{bootstrap}\n\
             [storage]\nengine = \"{engine}\"\ncompact_bytes = 1048576\n{storage}\n{more}"
        );
        std::fs::write(self.config(), text).map_err(|error| Error::io("a configuration", error))
    }

    /// Starts the node's process, unless there is one. Blocks. `is_open` says that it has no cluster key.
    ///
    /// # Errors
    ///
    /// The program can't be started, or the node's disk can't be mounted.
    pub fn start(&mut self, binary: &Path, is_open: bool) -> Result<(), Error> {
        if self.child.is_some() {
            return Ok(());
        }
        if let Some(disk) = &self.disk {
            disk.mount()?;
        }
        let io = |error| Error::io(format!("starting {}", self.name), error);
        let log = File::options().append(true).create(true).open(self.log()).map_err(io)?;
        let binary = binary.to_string_lossy();
        let config = self.config();
        let limits = limits();
        let config = config.to_string_lossy();
        let line = ["sh", "-c", &limits, &binary, "serve", "--stop-with-parent", "--config", &config];
        let line = self.machine.as_ref().map_or_else(|| words(&line), |machine| machine.inside(&line));
        let mut command = Command::new(&line[0]);
        command.args(&line[1..]).env_clear().env("RUST_BACKTRACE", "1");
        if is_open {
            // The oldest release ignores this variable, but would refuse the key in its file.
            command.env("QUORAL_SECURITY_MODE", "off");
        }
        if let Some(path) = std::env::var_os("PATH") {
            command.env("PATH", path);
        }
        if let Some(clock) = &self.clock {
            command.envs(clock.environment());
        }
        let (stderr, reader) =
            std::mem::take(&mut self.output).open(log.try_clone().map_err(io)?).map_err(io)?;
        self.reader = reader;
        let child =
            command.stdin(Stdio::piped()).stdout(log).stderr(stderr).process_group(0).spawn().map_err(io)?;
        let noted = ledger::note(child.id());
        self.child = Some(child);
        self.has_run = true;
        self.paused = false;
        self.disk_fault = None;
        noted
    }

    /// The id of the node's process. There is one from the start until this program kills it, even if it
    /// ended by itself.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    fn raw_pid(&self) -> Option<Pid> {
        Pid::from_raw(i32::try_from(self.pid()?).ok()?)
    }

    /// Whether the node's process is alive. A paused process is.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.child.is_some() && !self.has_died()
    }

    /// Whether the node's process ended by itself.
    #[must_use]
    pub fn has_died(&self) -> bool {
        let look = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        self.raw_pid().is_some_and(|pid| matches!(waitid(WaitId::Pid(pid), look), Ok(Some(_))))
    }

    /// Sends a signal to the node's process, if there is one.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = self.raw_pid() {
            // If the process has ended, its id is not reused until we have waited for it. So no other process
            // gets the signal.
            let _ = kill_process(pid, signal);
        }
    }

    /// Sends SIGKILL and waits until the process has ended, which takes a millisecond or two. Blocks.
    pub fn kill(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        let _ = child.kill();
        let _ = child.wait();
        self.paused = false;
        if let Some(tracer) = self.tracer.take() {
            let _ = tracer.detach();
        }
    }

    /// The first panic in the node's log.
    #[must_use]
    pub fn panic(&self) -> Option<String> {
        let text = std::fs::read(self.log()).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let mut lines = text.lines().skip_while(|line| !line.contains("panicked at"));
        let what = lines.next()?;
        let why = lines.next().unwrap_or_default();
        Some(format!("{} panicked: {} {}", self.name, what.trim(), why.trim()))
    }
}

/// A shell script that sets the limits of open files, and then replaces the shell by the program in its
/// arguments.
fn limits() -> String {
    let hard = getrlimit(Resource::Nofile).maximum.map_or(OPEN_FILES_HARD, |own| own.min(OPEN_FILES_HARD));
    let soft = hard.min(OPEN_FILES_SOFT);
    format!("ulimit -Sn {soft} && ulimit -Hn {hard} && exec \"$0\" \"$@\"")
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}
