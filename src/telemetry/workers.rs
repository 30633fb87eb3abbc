//! What the background jobs of a node do now, for `quoral workers`.
//!
//! Each job tells [`Workers`] when it begins, how far it is, when it has finished, and what holds it up. The node only
//! shows this to operators. No decision depends on it, except on the backlogs.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use crate::types::backlog::Backlog;
use crate::types::ids::NodeId;
use crate::types::limits::BACKLOG_URGENT;
use crate::types::time::WallMs;

/// A kind of background work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// Compares the Merkle trees with those of other nodes, and exchanges the records that differ.
    AntiEntropy,
    /// Delivers hints to the nodes that have missed writes.
    Hints,
    /// Gets back the records of a lost disk.
    Refill,
    /// Copies partitions that this node gets, and deletes those that it gives away, when the owners change.
    Copies,
    /// Purges old tombstones.
    Tombstones,
    /// Deletes the records of dropped keyspaces.
    DroppedKeyspaces,
    /// Reads everything that is stored, to find damaged records.
    Scrub,
    /// Restores damaged records from other replicas.
    Healing,
    /// Restores the ranges of keys that were lost with damaged files.
    LostRanges,
    /// Gives the disk space of deleted records back.
    Compaction,
    /// Reads a keyspace for `quoral backup create`.
    Backup,
    /// Builds new indexes, and deletes the entries of dropped ones.
    Indexes,
    /// Deletes the `cas` values and the items of DynamoDB tables whose TTL has ended.
    Expiry,
    /// Finishes the transactions whose nodes have died or given up.
    Transactions,
    /// Forgets the request ids that can't be repeated any more.
    RequestIds,
    /// Trims the journals of feeds to their size.
    Journals,
}

impl Work {
    /// All kinds, in the order in which they are shown.
    pub const ALL: [Work; 16] = [
        Work::AntiEntropy,
        Work::Hints,
        Work::Refill,
        Work::Copies,
        Work::Tombstones,
        Work::DroppedKeyspaces,
        Work::Scrub,
        Work::Healing,
        Work::LostRanges,
        Work::Compaction,
        Work::Backup,
        Work::Indexes,
        Work::Expiry,
        Work::Transactions,
        Work::RequestIds,
        Work::Journals,
    ];

    /// The name that operators see.
    pub fn name(self) -> &'static str {
        match self {
            Work::AntiEntropy => "anti-entropy",
            Work::Hints => "hints",
            Work::Refill => "refill",
            Work::Copies => "copies",
            Work::Tombstones => "tombstones",
            Work::DroppedKeyspaces => "dropped keyspaces",
            Work::Scrub => "scrub",
            Work::Healing => "healing",
            Work::LostRanges => "lost ranges",
            Work::Compaction => "compaction",
            Work::Backup => "backup",
            Work::Indexes => "indexes",
            Work::Expiry => "expired items",
            Work::Transactions => "transactions",
            Work::RequestIds => "request ids",
            Work::Journals => "journals",
        }
    }

    /// The kind of work that an operator names to begin it; `None` if no such work can be begun.
    pub fn to_begin(name: &str) -> Option<Work> {
        (name == Work::Scrub.name()).then_some(Work::Scrub)
    }

    /// What its progress counts.
    fn unit(self) -> &'static str {
        match self {
            Work::AntiEntropy | Work::Refill | Work::Copies => "trees",
            Work::Hints => "hints",
            Work::Tombstones => "tombstones",
            Work::DroppedKeyspaces | Work::Healing => "records",
            Work::Scrub | Work::Backup | Work::Indexes => "partitions",
            Work::LostRanges => "ranges",
            Work::Expiry => "tables",
            Work::Transactions => "transactions",
            Work::Compaction | Work::RequestIds | Work::Journals => "",
        }
    }

    /// Whether the work pauses for longer while the node serves clients.
    fn gives_way(self) -> bool {
        !matches!(
            self,
            Work::Hints | Work::Healing | Work::LostRanges | Work::Compaction | Work::Transactions
        )
    }

    /// Whether the work stores values of other nodes, so that it needs room on the disk.
    fn needs_room(self) -> bool {
        matches!(self, Work::AntiEntropy | Work::Refill | Work::Copies | Work::Healing | Work::LostRanges)
    }
}

/// What a job does now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum WorkState {
    /// It works.
    Running,
    /// There is something to do, but the job can't do it now.
    Waiting,
    /// There is nothing to do now.
    #[default]
    Idle,
    /// The configuration has switched the job off.
    Off,
}

impl WorkState {
    /// The name that operators see.
    pub fn name(self) -> &'static str {
        match self {
            WorkState::Running => "running",
            WorkState::Waiting => "waiting",
            WorkState::Idle => "idle",
            WorkState::Off => "off",
        }
    }
}

/// What a node reports about one kind of work. The names are text, because a node of a newer release may report kinds
/// that this one does not know.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WorkReport {
    /// The kind of work.
    pub work: String,
    /// What the job does now.
    pub state: String,
    /// How much is done, since this piece of work began.
    pub done: u64,
    /// How much is left to do; 0 if that is not known.
    pub left: u64,
    /// What `done` and `left` count.
    pub unit: String,
    /// For how many milliseconds the work has been finished; `None` if it was not finished since the node was started.
    pub finished_ago_ms: Option<u64>,
    /// Why the job waits, or why it is slow; empty if there is no reason.
    pub reason: String,
    /// The nodes that the job waits for.
    pub waits_for: BTreeSet<NodeId>,
    pub backlog: Option<Backlog>,
}

/// What is known about one job.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WorkStatus {
    /// What the job does now.
    pub state: WorkState,
    /// How much is done.
    pub done: u64,
    /// How much is left to do; 0 if that is not known.
    pub left: u64,
    /// Why the job waits; empty if there is no reason.
    pub reason: String,
    /// The nodes that the job waits for.
    pub waits_for: BTreeSet<NodeId>,
    /// When the work was last finished.
    pub finished: Option<WallMs>,
    pub backlog: Backlog,
}

impl WorkStatus {
    /// An idle job, with the facts that outlast a change of the state.
    fn lasting(&self) -> WorkStatus {
        WorkStatus { finished: self.finished, backlog: self.backlog, ..WorkStatus::default() }
    }
}

/// The state of a node that matters to many jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Conditions {
    /// The time.
    pub now: WallMs,
    /// Whether the node serves clients.
    pub is_busy: bool,
    /// Whether its disk is full.
    pub is_disk_full: bool,
}

impl WorkStatus {
    /// What is reported about this job.
    pub fn report(self, work: Work, conditions: Conditions) -> WorkReport {
        let Conditions { now, is_busy, is_disk_full } = conditions;
        let is_active = matches!(self.state, WorkState::Running | WorkState::Waiting);
        // An index build always lets clients go first, however old its backlog is, because a slow build leaves no garbage.
        let rests = self.backlog.workable < BACKLOG_URGENT || work == Work::Indexes;
        let reason = match self.state {
            _ if !self.reason.is_empty() => self.reason,
            _ if is_active && is_disk_full && work.needs_room() => "the disk is full".into(),
            WorkState::Running if is_busy && rests && work.gives_way() => {
                "slow, because clients are served".into()
            }
            _ => String::new(),
        };
        WorkReport {
            work: work.name().into(),
            state: self.state.name().into(),
            done: self.done,
            left: self.left,
            unit: work.unit().into(),
            finished_ago_ms: self.finished.map(|at| now.0.saturating_sub(at.0)),
            reason,
            waits_for: self.waits_for,
            backlog: Some(self.backlog),
        }
    }
}

/// What all background jobs of a node do.
#[derive(Debug, Default)]
pub struct Workers {
    all: Mutex<BTreeMap<Work, WorkStatus>>,
}

impl Workers {
    /// Changes what is known about a job.
    pub fn update(&self, work: Work, change: impl FnOnce(&mut WorkStatus)) {
        change(self.all.lock().entry(work).or_default());
    }

    /// Notes that a job works, and how far it is.
    pub fn running(&self, work: Work, done: u64, left: u64) {
        self.update(work, |status| {
            *status = WorkStatus { state: WorkState::Running, done, left, ..status.lasting() };
        });
    }

    /// Notes that a job can't go on now, and why.
    pub fn waiting(&self, work: Work, left: u64, reason: &str, waits_for: BTreeSet<NodeId>) {
        self.update(work, |status| {
            let (state, reason) = (WorkState::Waiting, reason.to_owned());
            *status = WorkStatus { state, left, reason, waits_for, ..status.lasting() };
        });
    }

    /// Notes how far a job is behind. That stands until the next call, or until the job is idle or off.
    pub fn backlog(&self, work: Work, backlog: Backlog) {
        self.update(work, |status| status.backlog = backlog);
    }

    /// Notes that a job waits because of an error, which it has logged.
    pub fn failed(&self, work: Work) {
        self.waiting(work, 0, "it failed and will be tried again: see the log", BTreeSet::new());
    }

    /// Notes that a job has nothing to do. `finished` is the time if it has just finished some work.
    pub fn idle(&self, work: Work, finished: Option<WallMs>) {
        self.update(work, |status| {
            let finished = finished.or(status.finished);
            *status = WorkStatus { finished, ..WorkStatus::default() };
        });
    }

    /// Notes that a job has nothing to do. If it was running, it has finished `now`.
    pub fn ended(&self, work: Work, now: WallMs) {
        self.idle(work, (self.status(work).state == WorkState::Running).then_some(now));
    }

    /// Notes that the configuration has switched a job off. `key` is the key that does this.
    pub fn off(&self, work: Work, key: &str) {
        self.update(work, |status| {
            let finished = status.finished;
            let (state, reason) = (WorkState::Off, format!("{key} is 0"));
            *status = WorkStatus { state, reason, finished, ..WorkStatus::default() };
        });
    }

    /// The backlogs of the jobs that have due work, by their names.
    pub fn backlogs(&self) -> BTreeMap<String, Backlog> {
        let all = self.all.lock();
        let behind = all.iter().filter(|(_, status)| status.backlog != Backlog::default());
        behind.map(|(work, status)| (work.name().to_owned(), status.backlog)).collect()
    }

    /// What is known about a job.
    pub fn status(&self, work: Work) -> WorkStatus {
        self.all.lock().get(&work).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUIET: Conditions = Conditions { now: WallMs(5_000), is_busy: false, is_disk_full: false };

    #[test]
    fn a_report_says_when_the_work_was_last_finished() {
        let workers = Workers::default();
        let report = || workers.status(Work::Scrub).report(Work::Scrub, QUIET);
        assert_eq!((&*report().state, report().finished_ago_ms), ("idle", None));
        workers.running(Work::Scrub, 3, 13);
        assert_eq!((&*report().state, report().done, report().left), ("running", 3, 13));
        workers.idle(Work::Scrub, Some(WallMs(1_000)));
        workers.running(Work::Scrub, 0, 16);
        workers.waiting(Work::Scrub, 16, "", [NodeId(3)].into());
        assert_eq!((&*report().state, report().finished_ago_ms), ("waiting", Some(4_000)));
        workers.idle(Work::Scrub, None);
        assert_eq!((report().left, report().finished_ago_ms), (0, Some(4_000)));
    }

    #[test]
    fn a_report_says_why_a_job_is_slow() {
        let busy = Conditions { is_busy: true, ..QUIET };
        let full = Conditions { is_disk_full: true, ..busy };
        for (state, work, conditions, reason) in [
            (WorkState::Running, Work::Scrub, QUIET, ""),
            (WorkState::Running, Work::Scrub, busy, "slow, because clients are served"),
            (WorkState::Running, Work::Compaction, busy, ""),
            (WorkState::Running, Work::Refill, full, "the disk is full"),
            (WorkState::Idle, Work::Refill, full, ""),
        ] {
            let status = WorkStatus { state, ..WorkStatus::default() };
            assert_eq!(status.report(work, conditions).reason, reason, "{work:?} {conditions:?}");
        }
        let behind = WorkStatus {
            state: WorkState::Running,
            backlog: Backlog::of(BACKLOG_URGENT),
            ..WorkStatus::default()
        };
        assert_eq!(behind.report(Work::AntiEntropy, busy).reason, "");
    }
}
