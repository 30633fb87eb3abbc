//! Runs the binary and `quoral dev`. Several test programs share this.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

pub fn quoral() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quoral"));
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("QUORAL_")) {
        command.env_remove(name);
    }
    command.stdin(Stdio::null());
    command
}

pub fn run(arguments: &[&str]) -> Output {
    quoral().args(arguments).output().expect("runs")
}

pub fn code(output: &Output) -> i32 {
    output.status.code().expect("not killed")
}

pub fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

static STARTS: AtomicU32 = AtomicU32::new(0);

/// A running `quoral dev`. It is killed when this is dropped, for example because a test fails.
pub struct Dev {
    pub child: Child,
    lines: mpsc::Receiver<String>,
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// How long tests wait for something that must happen. It is long enough for a slow machine, and only a
/// failing test waits that long.
pub const PATIENCE: Duration = Duration::from_secs(90);

impl Dev {
    /// Starts `quoral dev` in `dir`, on free ports, and waits until it prints `ready`.
    pub fn start(dir: &Path, nodes: &str) -> Dev {
        Dev::start_with(dir, nodes, |_| {})
    }

    /// Does the same as [`Dev::start`]. `more` adds arguments or variables to the command.
    pub fn start_with(dir: &Path, nodes: &str, more: impl Fn(&mut Command)) -> Dev {
        let fresh = !dir.join("n1/quoral.toml").exists();
        for _ in 0..20 {
            // The ports are below those that systems choose by themselves, and differ for each start in this
            // process.
            let start = std::process::id().wrapping_mul(7) + STARTS.fetch_add(1, Ordering::Relaxed);
            let base = (12_000 + start % 500 * 40).to_string();
            let mut command = quoral();
            command.args(["dev", "--nodes", nodes, "--dir"]).arg(dir);
            more(&mut command);
            if fresh {
                command.args(["--base-port", &base]);
            }
            let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("starts");
            let (send, lines) = mpsc::channel();
            let readers: [Box<dyn Read + Send>; 2] = [
                Box::new(child.stdout.take().expect("piped")),
                Box::new(child.stderr.take().expect("piped")),
            ];
            for reader in readers {
                let send = send.clone();
                std::thread::spawn(move || {
                    for line in BufReader::new(reader).lines().map_while(Result::ok) {
                        let _ = send.send(line);
                    }
                });
            }
            drop(send);
            let mut dev = Dev { child, lines };
            match dev.wait_for(|line| line == "ready" || line.contains("can't listen")) {
                Some(line) if line == "ready" => return dev,
                Some(_) if fresh => {
                    dev.child.wait().expect("ended");
                    std::fs::remove_dir_all(dir).expect("removed");
                }
                other => panic!("not ready: {other:?}"),
            }
        }
        panic!("no free ports");
    }

    /// Returns the first line that is wanted, or `None` if the output ends before.
    pub fn wait_for(&mut self, wanted: impl Fn(&str) -> bool) -> Option<String> {
        loop {
            match self.lines.recv_timeout(PATIENCE) {
                Ok(line) if wanted(&line) => return Some(line),
                Ok(_) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => return None,
                Err(mpsc::RecvTimeoutError::Timeout) => panic!("nothing was said in time"),
            }
        }
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(pid(self.child.id()), signal).expect("it runs");
    }

    /// The processes of the nodes.
    pub fn nodes(&self) -> Vec<Pid> {
        let id = self.child.id();
        let text = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children")).expect("Linux");
        text.split_whitespace().map(|id| pid(id.parse().expect("a number"))).collect()
    }
}

pub fn pid(id: u32) -> Pid {
    Pid::from_raw(i32::try_from(id).expect("small")).expect("not 0")
}
