//! What the program tells systemd, of which the tests play the part. `packaging/deb/check` runs the units under a real one.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use crate::cluster::{BINARY, Cluster, Node, READY_WITHIN, cli, said};
use crate::members::{json, newcomer};

/// The socket on which systemd hears from one node.
struct Systemd(UnixDatagram);

impl Systemd {
    /// Starts the node as a unit of `Type=notify`. The file of its log stands for the journal.
    fn start(node: &mut Node) -> Systemd {
        let path = node.dir.join("notify");
        let socket = UnixDatagram::bind(&path).expect("a socket");
        socket.set_read_timeout(Some(READY_WITHIN)).expect("a timeout");
        let log = File::create(&node.log).expect("a log");
        let file = log.metadata().expect("it exists");
        let mut command = Command::new("/usr/bin/env");
        command.arg(format!("NOTIFY_SOCKET={}", path.display()));
        command.arg(format!("JOURNAL_STREAM={}:{}", file.dev(), file.ino()));
        command.args(["QUORAL_BOOTSTRAP_FOUNDING_WAIT_MS=0", BINARY]);
        node.start_as(command, log.into());
        Systemd(socket)
    }

    /// Returns the messages up to the first one that contains `text`, one on each line.
    fn hear_until(&self, text: &str) -> String {
        let mut heard = String::new();
        let mut message = [0; 4_096];
        while !heard.contains(text) {
            let length = self.0.recv(&mut message).unwrap_or_else(|_| panic!("no {text} in:\n{heard}"));
            heard += &String::from_utf8_lossy(&message[..length]);
            heard.push('\n');
        }
        heard
    }
}

fn exit_code(node: &mut Node) -> Option<i32> {
    node.ended(READY_WITHIN).and_then(|status| status.code())
}

#[test]
fn a_start_ends_when_the_node_answers_or_is_staged() {
    let mut cluster = Cluster::made(1);
    let systemd = Systemd::start(&mut cluster.nodes[0]);
    systemd.hear_until("READY=1");
    assert_eq!(cluster.nodes[0].ready(), Ok(()));
    let put = cli(&cluster.all_clients(), &["put", "cart", "milk"]).0;
    assert!(put.status.success(), "{}", said(&put));
    let log = cluster.nodes[0].log_text();
    assert!(log.lines().any(|line| line.starts_with("<6>") && line.contains(" INFO ")), "{log}");

    let mut second = newcomer(&cluster, "n2", "00000000000000a2");
    let systemd = Systemd::start(&mut second);
    systemd.hear_until("READY=1");
    assert_eq!(json(&cluster.all_clients(), &["cluster", "plan"])["staged"][0]["name"], "n2");
}

#[test]
#[ignore = "long: ./check full runs it"]
fn the_first_node_of_a_new_cluster_starts_before_the_others() {
    let mut cluster = Cluster::made(3);
    let systemd = Systemd::start(&mut cluster.nodes[0]);
    let heard = systemd.hear_until("READY=1");
    assert!(heard.contains("STATUS=standing by") && heard.contains("n3 at"), "{heard}");
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    systemd.hear_until("STATUS=ready");
    let log = cluster.nodes[0].log_text();
    assert!(
        log.lines().any(|line| line.starts_with("<4>") && line.contains("start the other nodes")),
        "{log}"
    );
}

#[test]
fn a_start_that_fails_says_why_as_an_error() {
    let mut cluster = Cluster::made(1);
    let node = &mut cluster.nodes[0];
    std::fs::write(node.data(), "no directory").expect("a file");
    let heard = Systemd::start(node).hear_until("n1/data");
    assert!(!heard.contains("READY"), "{heard}");
    assert_eq!(exit_code(node), Some(1));
    assert!(node.log_tail(1).starts_with("<3>quoral: "), "{}", node.log_text());
}

#[test]
fn a_node_that_would_be_open_to_the_network_is_not_restarted_in_vain() {
    let mut cluster = Cluster::made(1);
    let node = &mut cluster.nodes[0];
    let text = std::fs::read_to_string(&node.config).expect("a configuration");
    std::fs::write(&node.config, text.replace("http = \"127.0.0.1", "http = \"0.0.0.0")).expect("written");
    Systemd::start(node).hear_until("security.key_file");
    assert_eq!(exit_code(node), Some(78));
}

#[test]
fn mistakes_in_the_configuration_have_their_own_exit_code_only_under_systemd() {
    let mut cluster = Cluster::made(1);
    let bootstrap = cluster.bootstrap();
    let node = &mut cluster.nodes[0];
    node.configure("[storage]\ncache_byte = 1\nengin = 2\n", &bootstrap);
    let _systemd = Systemd::start(node);
    assert_eq!(exit_code(node), Some(78));
    let log = node.log_text();
    assert!(log.lines().count() > 1 && log.lines().all(|line| line.starts_with("<3>")), "{log}");

    // A child of a service inherits the variable, although its stderr leads elsewhere.
    let mut command = Command::new(BINARY);
    command.args(["serve", "--config"]).arg(&node.config).env_clear().env("JOURNAL_STREAM", "1:1");
    let output = command.output().expect("it runs");
    assert!(output.status.code() == Some(1) && output.stderr.starts_with(b"quoral: "), "{}", said(&output));
}
