//! Tests clients in Python. `tests/process/python_client.py` uses stubs that are generated from the proto files, and
//! `clients/python` is the Python package with its own tests. Each runs against a real cluster of three
//! processes.
//!
//! The tests need Python 3 with grpcio and grpcio-tools. `PYTHON` sets the interpreter. Without these the
//! tests print `SKIPPED` on stderr and pass. With `QUORAL_REQUIRE_PYTHON=1` they fail instead. CI sets this
//! after it has installed them.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::cluster::free_ports;

const NODES: u16 = 3;
/// Each node uses three ports. The ports of the next node are ten higher.
const PORTS: u16 = 10 * NODES;
const READY_WITHIN: Duration = Duration::from_secs(60);
/// Python is killed if it prints nothing for this time. Its total time has no limit, because machines differ
/// in speed.
const SILENCE_MAX: Duration = Duration::from_secs(180);
const STOPPED_WITHIN: Duration = Duration::from_secs(30);

/// A running `quoral dev`. When the test ends in any way, this stops it and its nodes.
struct Cluster(Child);

impl Cluster {
    fn signal(&self, signal: rustix::process::Signal) {
        let pid = i32::try_from(self.0.id()).ok().and_then(rustix::process::Pid::from_raw);
        let _ = rustix::process::kill_process(pid.expect("a process id"), signal);
    }

    fn wait(&mut self, within: Duration) -> Option<std::process::ExitStatus> {
        wait(&mut self.0, within)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // SIGTERM comes first, because `dev` stops its nodes then. After SIGKILL they would stay.
        self.signal(rustix::process::Signal::TERM);
        if self.wait(STOPPED_WITHIN).is_none() {
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }
}

fn wait(child: &mut Child, within: Duration) -> Option<std::process::ExitStatus> {
    let end = Instant::now() + within;
    loop {
        match child.try_wait().expect("a child can be waited for") {
            Some(status) => return Some(status),
            None if Instant::now() >= end => return None,
            // std can't wait for the end of a child with a time limit.
            None => std::thread::sleep(Duration::from_millis(20)),
        }
    }
}

/// Starts `quoral dev`, and waits until it has printed `ready`.
fn start(base: u16, dir: &Path) -> Cluster {
    let log = dir.join("dev.log");
    let child = Command::new(env!("CARGO_BIN_EXE_quoral"))
        .args(["dev", "--nodes", &NODES.to_string(), "--base-port", &base.to_string(), "--dir"])
        .arg(dir.join("cluster"))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(File::create(&log).expect("a log"))
        .spawn()
        .expect("quoral starts");
    let mut cluster = Cluster(child);
    let out = cluster.0.stdout.take().expect("it is piped");
    let (lines, printed) = mpsc::channel();
    // This reads until the end, so that `dev` never blocks on a full pipe.
    std::thread::spawn(move || {
        for line in BufReader::new(out).lines().map_while(Result::ok) {
            let _ = lines.send(line);
        }
    });
    let end = Instant::now() + READY_WITHIN;
    loop {
        match printed.recv_timeout(end.saturating_duration_since(Instant::now())) {
            Ok(line) if line.trim() == "ready" || line.starts_with("ready ") => return cluster,
            Ok(_) => {}
            Err(why) => {
                let log = std::fs::read_to_string(&log).unwrap_or_default();
                panic!("`quoral dev` did not print `ready` ({why}); its log:\n{log}");
            }
        }
    }
}

/// The reason why the Python client can't run. `None` if it can.
fn missing(python: &str) -> Option<String> {
    match Command::new(python).args(["-c", "import grpc, grpc_tools.protoc"]).output() {
        Err(error) => Some(format!("{python} can't be started: {error}")),
        Ok(out) if out.status.success() => None,
        Ok(_) => Some(format!("{python} has no grpcio and grpcio-tools (pip install grpcio grpcio-tools)")),
    }
}

/// The interpreter, if it has the needed packages. Otherwise prints the reason, or fails if Python is
/// required.
pub fn python() -> Option<String> {
    let python = std::env::var("PYTHON").unwrap_or_else(|_| "python3".into());
    let Some(why) = missing(&python) else { return Some(python) };
    assert!(std::env::var_os("QUORAL_REQUIRE_PYTHON").is_none_or(|v| v != "1"), "required, but {why}");
    // This writes to stderr directly, because the test harness would hide the output of `eprintln`.
    let _ = writeln!(std::io::stderr(), "SKIPPED: the Python client: {why}");
    None
}

/// Waits until a process exits. Returns `None` if the process adds nothing to its log for `SILENCE_MAX`.
fn wait_while_it_prints(child: &mut Child, log: &Path) -> Option<std::process::ExitStatus> {
    let printed = || log.metadata().expect("a log").len();
    loop {
        let before = printed();
        let ended = wait(child, SILENCE_MAX);
        if ended.is_some() || printed() == before {
            return ended;
        }
    }
}

/// Runs Python, and returns whether it succeeded and what it printed. If Python hangs, it is killed together
/// with all processes that it started.
fn run(command: &mut Command, log: &Path) -> (bool, String) {
    let file = File::create(log).expect("a log");
    let mut child = command
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .stdin(Stdio::null())
        .stdout(file.try_clone().expect("a second handle"))
        .stderr(file)
        .process_group(0)
        .spawn()
        .expect("it was started before");
    let ended = wait_while_it_prints(&mut child, log);
    if ended.is_none() {
        let group = i32::try_from(child.id()).ok().and_then(rustix::process::Pid::from_raw);
        let _ =
            rustix::process::kill_process_group(group.expect("a process id"), rustix::process::Signal::KILL);
        let _ = child.wait();
    }
    let said = std::fs::read_to_string(log).unwrap_or_default();
    (ended.is_some_and(|status| status.success()), format!("{ended:?}\n{said}"))
}

#[test]
fn the_python_package_passes_its_tests() {
    let Some(python) = python() else { return };
    let dir = tempfile::tempdir().expect("a directory");
    let mut tests = Command::new(python);
    tests
        .args(["-m", "unittest", "discover", "-v", "-s", "clients/python/tests"])
        .env("PYTHONPATH", "clients/python/src")
        .env("QUORAL_BIN", env!("CARGO_BIN_EXE_quoral"));
    let (passed, said) = run(&mut tests, &dir.path().join("tests.log"));
    assert!(passed, "the package's tests: {said}");
    let is_of_binary = |line: &&str| line.contains("skipped") && line.contains("QUORAL_BIN");
    assert!(said.contains("Ran ") && !said.lines().any(|line| is_of_binary(&line)), "{said}");
}

#[test]
fn a_client_with_generated_stubs_works() {
    let Some(python) = python() else { return };
    let dir = tempfile::tempdir().expect("a directory");
    let base = free_ports(PORTS);
    let mut cluster = start(base, dir.path());
    let endpoints = (0..NODES).map(|node| format!("127.0.0.1:{}", base + 10 * node));
    let mut client = Command::new(python);
    client.arg("tests/process/python_client.py").args(endpoints);
    let (passed, said) = run(&mut client, &dir.path().join("client.log"));
    let server = std::fs::read_to_string(dir.path().join("dev.log")).unwrap_or_default();
    assert!(passed, "the client: {said}\nthe cluster:\n{server}");
    assert!(said.contains("all as promised"), "{said}");

    cluster.signal(rustix::process::Signal::TERM);
    let stopped = cluster.wait(STOPPED_WITHIN).expect("`dev` stops on SIGTERM");
    assert!(stopped.success(), "`dev` ended with {stopped}");
}
