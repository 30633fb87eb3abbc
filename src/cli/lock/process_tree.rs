//! Finds and stops the descendants of a command, through `/proc`.
//!
//! A process group would be simpler, but a command in a group of its own can't read the terminal. A daemon that has left its parent is
//! not found, and without `/proc` nothing is.

use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process};
use tokio::time::{Instant, sleep_until};

/// Only a parent can wait for the end of a process, so the others are polled.
const LOOK_EVERY: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy)]
struct Process {
    pid: Pid,
    parent: Option<Pid>,
    /// In ticks since the boot. It tells the process from a later one with the same id.
    started: u64,
    is_in_foreground: bool,
}

impl Process {
    /// `None` if the process has ended. proc_pid_stat(5) lists the fields.
    fn read(pid: Pid) -> Option<Process> {
        let stat = std::fs::read(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The name before the parenthesis may contain anything.
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let [state, parent, group, _session, _terminal, foreground, ..] = fields[..] else { return None };
        (state != "Z").then_some(Process {
            pid,
            parent: Pid::from_raw(parent.parse().ok()?),
            started: fields.get(19)?.parse().ok()?,
            is_in_foreground: group == foreground,
        })
    }
}

/// Whether a terminal sends Ctrl-C to the group of this process.
pub fn is_in_foreground() -> bool {
    Process::read(getpid()).is_some_and(|own| own.is_in_foreground)
}

/// Processes that were seen to descend from a command. They stay members when their parents end.
#[derive(Debug, Default)]
pub struct ProcessTree {
    /// Parents come first, so that a script gets a signal before it can begin its next step.
    members: Vec<Process>,
}

impl ProcessTree {
    /// Adds a process with its present descendants.
    pub fn add(&mut self, root: Pid) {
        if !self.has(root) {
            self.members.extend(Process::read(root));
        }
        self.refresh();
    }

    fn has(&self, pid: Pid) -> bool {
        self.members.iter().any(|member| member.pid == pid)
    }

    fn refresh(&mut self) {
        self.members
            .retain(|member| Process::read(member.pid).is_some_and(|now| now.started == member.started));
        if self.members.is_empty() {
            return;
        }
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
        let mut others: Vec<Process> = pids.filter(|pid| !self.has(*pid)).filter_map(Process::read).collect();
        let mut next = 0;
        while let Some(parent) = self.members.get(next).map(|member| member.pid) {
            self.members.extend(others.extract_if(.., |other| other.parent == Some(parent)));
            next += 1;
        }
    }

    /// Sends SIGTERM to all, and SIGKILL to those that are left after `grace`.
    pub async fn stop(&mut self, grace: Duration) {
        let end = Instant::now() + grace;
        self.refresh();
        self.signal(Signal::TERM);
        while !self.members.is_empty() && Instant::now() < end {
            sleep_until(end.min(Instant::now() + LOOK_EVERY)).await;
            self.refresh();
        }
        self.signal(Signal::KILL);
    }

    fn signal(&self, signal: Signal) {
        for member in &self.members {
            // The process may just have ended.
            let _ = kill_process(member.pid, signal);
        }
    }
}
