//! SIGHUP from an administrator reloads the configuration. A closed terminal stops a node or a dev cluster cleanly, unless it runs under
//! `nohup`.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, ioctl_tiocgptpeer, openpt, unlockpt};

use crate::cluster::{BINARY, Cluster, Node, READY_WITHIN, eventually, free_ports, http_get, wait_for_end};

const PATIENCE: Duration = Duration::from_secs(30);
/// Options of `env`. The first is needed because the tests themselves may run under `nohup`.
const USUAL: &str = "--default-signal=HUP";
const NOHUP: &str = "--ignore-signal=HUP";

/// A process with a controlling terminal of its own. It is killed when this is dropped.
struct AtTerminal {
    child: Child,
    terminal: Option<OwnedFd>,
}

impl AtTerminal {
    fn start(hangups: &str, arguments: &[&str], path: &Path, log: &Path) -> AtTerminal {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let terminal = openpt(flags).expect("a pseudo terminal");
        grantpt(&terminal).and_then(|()| unlockpt(&terminal)).expect("unlocked");
        let log = File::create(log).expect("a log");
        let child = Command::new("setsid")
            .args(["--ctty", "env", "-i", hangups, BINARY])
            .args(arguments)
            .arg(path)
            .stdin(ioctl_tiocgptpeer(&terminal, flags).expect("the program's side"))
            .stdout(Stdio::from(log.try_clone().expect("a copy")))
            .stderr(log)
            .spawn()
            .expect("setsid starts");
        AtTerminal { child, terminal: Some(terminal) }
    }

    fn serve(hangups: &str, node: &Node) -> AtTerminal {
        let process = AtTerminal::start(hangups, &["serve", "--config"], &node.config, &node.log);
        eventually(READY_WITHIN, || node.ready());
        process
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it runs");
    }

    fn close(&mut self) {
        self.terminal = None;
    }

    fn ends_cleanly(&mut self) {
        let status = wait_for_end(&mut self.child, PATIENCE).expect("it ends");
        assert!(status.success(), "{status}");
    }
}

impl Drop for AtTerminal {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn wait_for_text(log: &Path, expected: &str) {
    eventually(READY_WITHIN, || {
        let text = std::fs::read_to_string(log).unwrap_or_default();
        if text.contains(expected) { Ok(()) } else { Err(text) }
    });
}

#[test]
fn a_node_goes_on_after_sighup_and_stops_when_its_terminal_is_closed() {
    let cluster = Cluster::made(1);
    let node = &cluster.nodes[0];
    let mut process = AtTerminal::serve(USUAL, node);
    process.signal(Signal::HUP);
    wait_for_text(&node.log, "SIGHUP: the configuration was read again");
    assert_eq!(node.ready(), Ok(()));
    process.close();
    process.ends_cleanly();
}

#[test]
fn sighup_applies_some_edits_and_names_the_others_but_a_bad_file_changes_nothing() {
    let cluster = Cluster::made(1);
    let node = &cluster.nodes[0];
    let process = AtTerminal::serve(USUAL, node);
    let first: toml::Table = std::fs::read_to_string(&node.config).expect("the file").parse().expect("TOML");
    let reload = |edits: &str, expected: &str| {
        let mut edited = first.clone();
        edited.extend(edits.parse::<toml::Table>().expect("TOML"));
        std::fs::write(&node.config, edited.to_string()).expect("written");
        process.signal(Signal::HUP);
        wait_for_text(&node.log, expected);
    };
    let has_limit = |limit: u64| {
        eventually(READY_WITHIN, || {
            let metrics = http_get(node.http, "/metrics")?.1;
            if metrics.contains(&format!("quoral_requests_limit {limit}\n")) { Ok(()) } else { Err(metrics) }
        });
    };
    reload(
        "limits = { requests_in_flight = 7, value_bytes = 999 }",
        "applied: limits.requests_in_flight = 7",
    );
    wait_for_text(&node.log, "the new limits.value_bytes has no effect yet: restart the node");
    has_limit(7);
    reload("limits = { requests_in_flight = 5, value_byte = 1 }", "so nothing has changed");
    has_limit(7);
    reload("log = { level = \"trace\" }", "log.level = \"trace\"");
    wait_for_text(&node.log, " TRACE ");
}

#[test]
fn a_node_under_nohup_outlives_its_terminal() {
    let cluster = Cluster::made(1);
    let node = &cluster.nodes[0];
    let mut process = AtTerminal::serve(NOHUP, node);
    process.close();
    wait_for_text(&node.log, "SIGHUP: the configuration was read again");
    assert_eq!(node.ready(), Ok(()));
}

#[test]
fn dev_stops_its_nodes_when_its_terminal_is_closed() {
    let dir = tempfile::tempdir().expect("a directory");
    let log = dir.path().join("log");
    let base = free_ports(10).to_string();
    let arguments = ["dev", "--nodes", "1", "--partitions", "16", "--base-port", &base, "--dir"];
    let mut process = AtTerminal::start(USUAL, &arguments, &dir.path().join("cluster"), &log);
    wait_for_text(&log, "ready");
    let pid_file = dir.path().join("cluster/n1/pid");
    assert!(pid_file.exists());
    process.close();
    process.ends_cleanly();
    assert!(!pid_file.exists(), "the node has not ended");
}
