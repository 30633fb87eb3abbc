//! `quoral dev` as a user sees it. It starts, reports the death of a node, stops cleanly, and starts again
//! with its data.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use crate::cluster::{BINARY, READY_WITHIN, cli, eventually, free_ports, http_get, said, wait_for_end};
use crate::members::commit;

const STOPPED_WITHIN: Duration = Duration::from_secs(20);

/// A running `quoral dev`.
pub struct Dev {
    child: Child,
    base: u16,
    log: std::path::PathBuf,
}

impl Dev {
    /// Starts it, and waits until it has printed `ready`.
    pub fn start(dir: &Path, base: u16) -> Dev {
        Dev::start_with(dir, base, &[])
    }

    /// The same, with more options.
    pub fn start_with(dir: &Path, base: u16, options: &[&str]) -> Dev {
        let log = dir.with_extension("stderr");
        let mut child = Command::new(BINARY)
            .args(["dev", "--partitions", "32", "--base-port", &base.to_string(), "--dir"])
            .arg(dir)
            .args(options)
            .env_clear()
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(std::fs::File::options().append(true).create(true).open(&log).expect("a log"))
            .spawn()
            .expect("quoral starts");
        let out = child.stdout.take().expect("it is piped");
        let dev = Dev { child, base, log };
        let (lines, printed) = mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(out).lines().map_while(Result::ok) {
                let _ = lines.send(line);
            }
        });
        let end = Instant::now() + READY_WITHIN;
        loop {
            match printed.recv_timeout(end.saturating_duration_since(Instant::now())) {
                Ok(line) if line == "ready" => return dev,
                Ok(_) => {}
                Err(why) => panic!("no `ready` ({why}): {}", dev.errors()),
            }
        }
    }

    /// Stops it as Ctrl-C does, and waits until it has ended.
    pub fn stop(mut self) {
        self.signal(Signal::INT);
        assert_eq!(self.ended(), Some(0), "{}", self.errors());
    }

    fn errors(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    fn endpoints(&self) -> Vec<std::net::SocketAddr> {
        (0..3).map(|k| std::net::SocketAddr::from(([127, 0, 0, 1], self.base + 10 * k))).collect()
    }

    /// The process ids of its nodes.
    fn nodes(&self) -> Vec<Pid> {
        let children = format!("/proc/{0}/task/{0}/children", self.child.id());
        let mut found = Vec::new();
        // /proc lists a child under the thread that started it, so this looks at all threads.
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.child.id())).expect(&children);
        for task in tasks.flatten() {
            let text = std::fs::read_to_string(task.path().join("children")).unwrap_or_default();
            found.extend(text.split_whitespace().filter_map(|pid| Pid::from_raw(pid.parse().ok()?)));
        }
        found
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.child.id()).expect("a pid")).expect("not 0");
        kill_process(pid, signal).expect("it runs");
    }

    /// Waits until it ends. Returns the exit code.
    fn ended(&mut self) -> Option<i32> {
        let status = wait_for_end(&mut self.child, STOPPED_WITHIN);
        status.unwrap_or_else(|| panic!("it still runs: {}", self.errors())).code()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        if self.child.try_wait().is_ok_and(|ended| ended.is_none()) {
            // The nodes notice that it has ended, and stop.
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

fn put(dev: &Dev, key: &str, value: &str) {
    let (output, _) = cli(&dev.endpoints(), &["put", key, value]);
    assert!(output.status.success(), "{}", said(&output));
}

fn get(dev: &Dev, key: &str) -> String {
    let (output, _) = cli(&dev.endpoints(), &["get", key]);
    assert!(output.status.success(), "{}", said(&output));
    String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
}

fn wait_gone(pids: &[Pid]) {
    eventually(STOPPED_WITHIN, || match pids.iter().find(|pid| test_kill_process(**pid).is_ok()) {
        None => Ok(()),
        Some(pid) => Err(format!("process {pid:?} lives")),
    });
}

#[test]
fn a_put_across_regions_takes_a_round_trip() {
    let dir = tempfile::tempdir().expect("a directory");
    let dev = Dev::start_with(&dir.path().join("cluster"), free_ports(30), &["--regions", "10,200,200"]);
    // The third node needs the answer of another region. Without delays, the fastest of these puts would take far less.
    for _ in 0..2 {
        let (output, took) = cli(&dev.endpoints()[2..], &["put", "k", "far"]);
        assert!(output.status.success(), "{}", said(&output));
        assert!(took >= Duration::from_millis(200), "{took:?}");
    }
    assert_eq!(get(&dev, "k"), "far");
    dev.stop();
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn dev_goes_on_with_its_data_and_stops_cleanly() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path().join("cluster");
    let base = free_ports(30);

    // Ctrl-C.
    let mut dev = Dev::start(&dir, base);
    let nodes = dev.nodes();
    assert_eq!(nodes.len(), 3, "{nodes:?}");
    put(&dev, "k", "first");
    dev.signal(Signal::INT);
    assert_eq!(dev.ended(), Some(0), "{}", dev.errors());
    wait_gone(&nodes);

    // SIGTERM.
    let mut dev = Dev::start(&dir, base);
    assert_eq!(get(&dev, "k"), "first");
    put(&dev, "k", "second");
    dev.signal(Signal::TERM);
    assert_eq!(dev.ended(), Some(0), "{}", dev.errors());

    // SIGKILL. The nodes notice that it has ended, and stop on their own.
    let mut dev = Dev::start(&dir, base);
    let nodes = dev.nodes();
    assert_eq!(get(&dev, "k"), "second");
    put(&dev, "k", "third");
    dev.signal(Signal::KILL);
    assert_eq!(dev.ended(), None);
    wait_gone(&nodes);

    let mut dev = Dev::start(&dir, base);
    assert_eq!(get(&dev, "k"), "third");
    dev.signal(Signal::TERM);
    assert_eq!(dev.ended(), Some(0), "{}", dev.errors());
    for k in 1..=3 {
        let log = std::fs::read_to_string(dir.join(format!("n{k}/log"))).expect("a log");
        assert!(!log.contains("panicked"), "{log}");
    }
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn dev_mirrors_three_secure_sites_and_no_child_outlives_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path().join("sites");
    let base = free_ports(30);
    let at = |dev: &Dev, site: usize, arguments: &[&str]| {
        let key = dir.join(["eu", "us", "asia"][site]).join("secrets/cluster.key");
        let key = key.to_str().expect("the path is text");
        said(&cli(&dev.endpoints()[site..=site], &[&["--key-file", key], arguments].concat()).0)
    };
    let first = ["--sites", "3", "--nodes", "1", "--secure"];
    for (writer, options, signal) in [(0, &first[..], Signal::INT), (2, &first[..0], Signal::KILL)] {
        let mut dev = Dev::start_with(&dir, base, options);
        let children = dev.nodes();
        assert_eq!(children.len(), 6, "three nodes and three mirrors: {}", dev.errors());
        let value = format!("from site {writer}");
        at(&dev, writer, &["put", "k", &value]);
        for site in 0..3 {
            eventually(READY_WITHIN, || match at(&dev, site, &["get", "k"]) {
                got if got.trim_end() == value => Ok(()),
                got => Err(got),
            });
        }
        let status = at(&dev, 1, &["status"]);
        assert!(status.contains("lag of sites: asia "), "{status}");
        dev.signal(signal);
        assert_eq!(dev.ended(), (signal == Signal::INT).then_some(0), "{}", dev.errors());
        wait_gone(&children);
    }
    let fewer = ["dev", "--sites", "2", "--dir", dir.to_str().expect("the path is text")];
    let refused = said(&crate::cluster::run(&fewer, STOPPED_WITHIN).0);
    assert!(refused.contains("holds more sites"), "{refused}");
}

#[test]
fn dev_reports_a_dead_node_and_serve_brings_it_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path().join("cluster");
    let base = free_ports(30);
    let mut dev = Dev::start(&dir, base);
    let pid_file = dir.join("n2/pid");
    let pid = std::fs::read_to_string(&pid_file).expect("the process id of the second node");
    let pid = pid.trim().parse().ok().and_then(Pid::from_raw).expect("a process id");
    assert!(dev.nodes().contains(&pid), "{pid:?}");
    kill_process(pid, Signal::KILL).expect("it runs");
    eventually(Duration::from_secs(5), || {
        let text = dev.errors();
        let told = ["n2 has died", "serve --config", "n2/quoral.toml"].iter().all(|part| text.contains(part));
        if told { Ok(()) } else { Err(text) }
    });
    assert!(!pid_file.exists(), "no process has this id any more");
    // Two nodes keep working. The printed command starts the third one again.
    put(&dev, "k", "v");
    let mut back = Command::new(BINARY)
        .args(["serve", "--stop-with-parent", "--config"])
        .arg(dir.join("n2/quoral.toml"))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("quoral starts");
    let http = std::net::SocketAddr::from(([127, 0, 0, 1], base + 12));
    eventually(READY_WITHIN, || match http_get(http, "/readyz")? {
        (200, _) => Ok(()),
        (_, body) => Err(body),
    });
    let (output, _) = cli(&dev.endpoints()[1..2], &["get", "k", "--r", "2"]);
    assert_eq!(said(&output).trim_end(), "v");
    let _ =
        kill_process(Pid::from_raw(i32::try_from(back.id()).expect("a pid")).expect("not 0"), Signal::TERM);
    let ended = wait_for_end(&mut back, STOPPED_WITHIN);
    if ended.is_none() {
        let _ = back.kill();
        let _ = back.wait();
    }
    assert_eq!(ended.and_then(|status| status.code()), Some(0), "serve stops cleanly on SIGTERM");
    dev.signal(Signal::INT);
    assert_eq!(dev.ended(), Some(0), "{}", dev.errors());
}

#[test]
fn two_dev_clusters_on_one_directory_are_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path().join("cluster");
    let base = free_ports(30);
    let mut dev = Dev::start(&dir, base);
    let path = dir.display().to_string();
    let (output, _) = crate::cluster::run(&["dev", "--dir", &path], Duration::from_secs(20));
    assert_eq!(output.status.code(), Some(1), "{}", said(&output));
    assert!(said(&output).contains("another `quoral dev` runs"), "{}", said(&output));
    // With another directory and the same ports, the error lists all ports that are in use.
    let moved = dir.with_extension("other");
    let other = moved.display().to_string();
    let base = base.to_string();
    let (output, _) =
        crate::cluster::run(&["dev", "--dir", &other, "--base-port", &base], Duration::from_secs(20));
    assert_eq!(output.status.code(), Some(1), "{}", said(&output));
    assert!(
        said(&output).contains("listen on all ports") && said(&output).contains(&base),
        "{}",
        said(&output)
    );
    // The advice in the error works, because the refused command has created no cluster.
    let mut other = Dev::start(&moved, free_ports(30));
    put(&other, "k", "of the other");
    put(&dev, "k", "v");
    assert_eq!(get(&other, "k"), "of the other");
    for dev in [&mut dev, &mut other] {
        dev.signal(Signal::TERM);
        assert_eq!(dev.ended(), Some(0), "{}", dev.errors());
    }
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn dev_leaves_out_the_nodes_that_are_no_members_any_more() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path().join("cluster");
    let base = free_ports(30);
    let mut dev = Dev::start(&dir, base);
    put(&dev, "k", "v");
    for change in [&["replicas", "default", "1"][..], &["remove", "n1"], &["leave", "n2"]] {
        let (output, _) = cli(&dev.endpoints(), &[&["cluster"], change].concat());
        assert!(output.status.success(), "{}", said(&output));
    }
    commit(&dev.endpoints()[1..]);
    dev.signal(Signal::TERM);
    assert_eq!(dev.ended(), Some(0), "{}", dev.errors());

    let mut dev = Dev::start(&dir, base);
    let text = dev.errors();
    for line in [
        "n1 is left out: it was removed from the cluster for good",
        "n2 is left out: it has left the cluster",
    ] {
        assert!(text.contains(line), "{text}");
    }
    assert_eq!(get(&dev, "k"), "v");
    dev.signal(Signal::TERM);
    assert_eq!(dev.ended(), Some(0), "{}", dev.errors());
    assert!(!dev.errors().contains("has died"), "{}", dev.errors());
}

#[test]
fn a_cluster_that_was_made_for_redis_clients_keeps_serving_them() {
    let (dir, base) = (tempfile::tempdir().expect("a directory"), free_ports(10));
    let dir = dir.path().join("dev");
    for (options, count) in
        [(&["--nodes", "1", "--redis", "--redis-port", &(base + 3).to_string()][..], ":1"), (&[], ":2")]
    {
        let dev = Dev::start_with(&dir, base, options);
        let stream = std::net::TcpStream::connect(("127.0.0.1", base + 3)).expect("the Redis port is open");
        crate::redis::Resp(BufReader::new(stream))
            .expect("INCR n; SELECT 15; INCR n; SELECT 16", &format!("{count}; +OK; {count}; -ERR DB index"));
        dev.stop();
    }
}
