//! Each write, sync, rename and removal of the commit log and the engine goes wrong in turn, in one seeded workload.
//!
//! The workload goes on for some steps if it can. Then the storage is started twice: on what a power cut leaves, and on what a kill
//! leaves. The second one works on, and then loses its power too. Each start must show all acknowledged batches, and of the later
//! ones the first few, each whole.
//!
//! Only after a [`Fault::Lie`] may the storage refuse to start or to read. Two lies can't be noticed, because they leave the very
//! files that an honest crash before the acknowledgement leaves:
//! 1. The write or the sync of the last group of batches is lost, and the power is cut before anything else in the log is synced.
//! 2. The new manifest of a drop or of an ingested table is lost, and no later one replaces it. That change is undone.
//!
//! A second workload has flushes and merges of several ranges. One thread writes them in turn, as if no other could be started.
//!
//! As a canary, the syncs of each kind of file and folder are left out in turn, and the test must fail. The model never tears a write that
//! lies within one sector of 512 bytes. Of a table it sees only the syncs and the removal, because the crate `lsm-tree` writes it.

use std::cell::RefCell;
use std::collections::BTreeSet;

use rustix::io::Errno;

use super::faulty_disk::{Fault, FaultyDisk, Plan};
use super::*;
use crate::effort::ci_effort;
use crate::storage::Storage as _;
use crate::storage::commit_log::{FlushStep, Logged};

const KEYS: u32 = 60;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    /// A batch that writes all keys.
    Fill,
    /// A batch of a few puts and deletes.
    Small,
    /// A batch with a blob. It replaces the blob before.
    Large,
    /// A batch with enough bytes for several ranges. It writes only some keys, so it does not hide what a merge has lost.
    Wide,
    Commit,
    Flush,
    /// Begins a merge, and makes no step of it.
    BeginMerge,
    /// One step of a merge.
    MergeOnce,
    Merge,
    /// Merges the two newest runs. That drops the deletes whose keys no older run has.
    MergeNewest,
    /// Drops so many spans that the manifest needs a checkpoint.
    DropSpans,
    /// Adds a table of new keys past the log.
    Ingest,
    Kill,
    Stop,
}
use Step::*;

const WORKLOAD: &[&[Step]] = &[
    &[Fill, Commit, Small, Small, Commit, Flush, Small, Flush, Merge, Small, Commit, Small, Kill],
    &[Large, Commit, Stop, Small, Large, Flush, Fill, Commit, DropSpans, Small, Commit, Kill],
    &[Large, Small, Flush, Merge, Fill, DropSpans, Small, Ingest, Large, Large, Large, Commit, Small, Commit],
];
/// The third flush puts the merge behind. The kill leaves runs that were cut in several places.
const WORKLOAD_OF_RANGES: &[&[Step]] = &[
    &[Wide, Flush, Wide, Flush, BeginMerge, Wide, Flush, MergeOnce, Small, Commit, Kill],
    &[BeginMerge, Wide, Flush, Merge, Small, Commit],
    &[Small, Flush, Small, Small, Flush, MergeNewest, Small, Commit],
];
/// The last write goes to a segment that the process before may have made.
const AFTER_A_KILL: &[Step] = &[Small, Flush, Small, Commit];

/// A client of the storage, which knows what a start may show.
#[derive(Clone)]
struct Client {
    random: u64,
    /// The content after each batch or drop. The last one is the current one.
    states: Vec<Model>,
    /// The position of the last state that was acknowledged.
    acknowledged: usize,
    threads: usize,
}

impl Client {
    fn new(seed: u64, threads: usize) -> Client {
        Client { random: seed, states: vec![Model::new()], acknowledged: 0, threads }
    }

    fn open(&self, dir: &Path) -> Result<Logged<Lsm>, StorageError> {
        let mut engine = open(dir)?;
        if self.threads == 1 {
            // So a `Fill` is written in bulk. Such writes are not divided among threads.
            engine.piece_bytes = 400;
        }
        Logged::open_with(Box::new(engine.with_threads(self.threads)), dir.join("log"), 20_000..=40_000)
    }

    /// What a start has shown counts as acknowledged, because readers have seen it.
    fn start(&mut self, dir: &Path) -> Result<Logged<Lsm>, Failure> {
        let storage = self.open(dir)?;
        let mut found = Model::new();
        let visit = &mut |key: &[u8], value: &[u8]| found.insert(key.to_vec(), value.to_vec()).is_none();
        storage.scan(Bound::Unbounded, Bound::Unbounded, false, visit)?;
        match self.states.iter().rposition(|state| *state == found) {
            Some(shown) if shown >= self.acknowledged => self.states.truncate(shown + 1),
            Some(_) => return Err(Failure::LostWrites),
            None => return Err(Failure::UnknownState),
        }
        self.acknowledge();
        Ok(storage)
    }

    fn acknowledge(&mut self) {
        self.acknowledged = self.states.len() - 1;
    }

    fn note(&mut self, batch: &Batch) {
        let mut state = self.states.last().expect("the first state stays").clone();
        for write in &batch.writes {
            match write {
                Write::Put(key, value) => state.insert(key.clone(), value.to_vec()),
                Write::Delete(key) => state.remove(key),
            };
        }
        self.states.push(state);
    }

    fn batch(&mut self, step: Step) -> Batch {
        let random = &mut StdRng::seed_from_u64(self.random);
        self.random = random.random();
        let mut batch = Batch::new();
        for _ in 0..3 {
            batch.delete(key(random.random_range(0..KEYS)));
            batch.put(key(random.random_range(0..KEYS)), noise(random, 170));
        }
        match step {
            Fill => (0..KEYS).for_each(|number| batch.put(key(number), noise(random, 20))),
            Wide => {
                (0..KEYS / 2).for_each(|_| batch.put(key(random.random_range(0..KEYS)), noise(random, 250)))
            }
            Large => batch.put(key(KEYS), noise(random, 64).repeat(BLOB_BYTES_MIN / 64)),
            _ => {}
        }
        batch
    }

    fn drop_spans(&mut self, storage: &Logged<Lsm>) -> Result<(), StorageError> {
        let keys = || (0..KEYS).step_by(2).map(key);
        let deletes = Batch { writes: keys().map(Write::Delete).collect() };
        self.note(&deletes);
        if storage.drop_spans(&keys().map(|key| Span::through(&key, &key)).collect::<Vec<_>>()) == Ok(true) {
            self.acknowledge();
            return Ok(());
        }
        storage.write(&deletes)
    }

    fn ingest(&mut self, storage: &Logged<Lsm>) -> Result<(), StorageError> {
        let mut puts = Batch::new();
        (KEYS + 1..KEYS + 9).for_each(|number| puts.put(key(number), [7; 100]));
        self.note(&puts);
        if storage.prepare_table(&puts).map(|table| storage.add_table(table)) == Some(Ok(Some(Vec::new()))) {
            self.acknowledge();
            return Ok(());
        }
        storage.write(&puts)
    }

    /// `running` is `None` after the process has ended. The next step starts it.
    fn step(&mut self, step: Step, dir: &Path, running: &mut Option<Logged<Lsm>>) -> Result<(), Failure> {
        let storage = match running {
            Some(storage) => storage,
            None => running.insert(self.start(dir)?),
        };
        match step {
            Fill | Small | Large | Wide => {
                let batch = self.batch(step);
                storage.write(&batch).map(|()| self.note(&batch))?;
            }
            Commit => storage.sync().map(|()| self.acknowledge())?,
            Flush => {
                storage.freeze_now().map(|()| self.acknowledge())?;
                while storage.flush()? == FlushStep::More {}
            }
            BeginMerge => storage.engine().compact_anyway()?,
            MergeOnce => _ = storage.engine().compact(Mono(0), u64::MAX)?,
            Merge => {
                storage.engine().compact_anyway()?;
                while storage.engine().compact(Mono(0), u64::MAX)? != CompactionStep::Idle {}
            }
            MergeNewest => {
                let engine = storage.engine();
                let target = engine.tree.snapshot().newest_first().nth(1).map(|(id, _)| id);
                if let Some(target) = target {
                    engine.compaction.lock().begin_into(target, &engine.tree, &engine.disk)?;
                }
                while engine.compact(Mono(0), u64::MAX)? != CompactionStep::Idle {}
            }
            DropSpans => self.drop_spans(storage)?,
            Ingest => self.ingest(storage)?,
            Kill => *running = None,
            Stop => running.take().expect("it was started").close().map(|()| self.acknowledge())?,
        }
        Ok(())
    }

    /// Starts on a copy of what a power cut leaves. The next batch may be followed by leftovers in the log, which must not show.
    fn check_power_cut(mut self, disk: &RefCell<FaultyDisk>, dir: &Path, chance: f64) -> Result<(), Failure> {
        let copy = memory_folder();
        disk.borrow_mut().copy_after_power_cut(dir, copy.path(), chance).expect("copied");
        self.run(&[Small, Commit, Kill, Commit], copy.path())
    }

    fn run(&mut self, steps: &[Step], dir: &Path) -> Result<(), Failure> {
        let running = &mut None;
        steps.iter().try_for_each(|step| self.step(*step, dir, running))
    }
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Refused(#[from] StorageError),
    #[error("acknowledged writes are gone")]
    LostWrites,
    #[error("the storage never had this content")]
    UnknownState,
}

fn trial(plan: Plan, threads: usize, disk: &RefCell<FaultyDisk>, dir: &Path) -> Result<(), Failure> {
    let workload = if threads == 1 { WORKLOAD } else { WORKLOAD_OF_RANGES };
    let mut client = Client::new(plan.seed, threads);
    let mut running = None;
    let mut steps_left = StdRng::seed_from_u64(plan.seed ^ (plan.after << 32)).random_range(1..=5);
    // For lie 1: the acknowledged states before and after the group.
    let mut unproven = None;
    for step in workload.concat() {
        let before = client.acknowledged;
        let was_sound = disk.borrow().hit.is_none();
        match client.step(step, dir, &mut running) {
            Err(Failure::Refused(_)) if disk.borrow().hit.is_some() => {}
            result => result?,
        }
        let Some(hit) = disk.borrow().hit.clone() else { continue };
        if was_sound && plan.fault == Fault::Lie {
            match (step, &*hit) {
                (Commit, "write log/" | "sync log/") => unproven = Some(before..client.acknowledged),
                (DropSpans | Ingest, "rename db/manifest" | "sync db") => {
                    client.acknowledged -= 1;
                    break;
                }
                _ => {}
            }
        }
        steps_left -= 1;
        if steps_left == 0 || plan.fault == Fault::Crash {
            break;
        }
    }
    drop(running);
    if disk.borrow().hit.is_none() {
        return Ok(());
    }
    disk.borrow_mut().has_crashed = false;
    let judge = |result| match result {
        Err(Failure::Refused(StorageError::Corrupt(_))) if plan.fault == Fault::Lie => Ok(()),
        result => result,
    };
    let unproven = unproven.filter(|states| states.end == client.acknowledged);
    let acknowledged = unproven.map_or(client.acknowledged, |states| states.start);
    judge(Client { acknowledged, ..client.clone() }.check_power_cut(disk, dir, 0.5))?;
    judge(client.run(AFTER_A_KILL, dir).and_then(|()| client.check_power_cut(disk, dir, 0.0)))
}

/// Returns the operation that went wrong; `None` if the workload has too few.
fn run_plan(plan: Plan, threads: usize) -> Option<Result<String, String>> {
    let dir = memory_folder();
    let disk = FaultyDisk::mount(dir.path(), plan);
    let result = trial(plan, threads, &disk, dir.path());
    let hit = disk.borrow().hit.clone();
    result.map_err(|failure| format!("{plan:?}, {hit:?}: {failure}")).map(|()| hit).transpose()
}

/// Lets one of each `stride` operations go wrong in turn, and returns those.
fn run_plans(seed: u64, fault: Fault, threads: usize, stride: usize) -> Vec<String> {
    let plan = |after| Plan { seed, fault, after, never_synced: None };
    let results = (0..1_000).step_by(stride).map_while(|after| run_plan(plan(after), threads));
    let (hits, failures): (Vec<_>, Vec<_>) = results.partition(Result::is_ok);
    assert!(failures.is_empty(), "{failures:#?}");
    hits.into_iter().flatten().collect()
}

fn at_each_operation(seed: u64, fault: Fault) {
    let stride = ci_effort(5, 1);
    let hits = run_plans(seed, fault, 1, stride);
    // Only a run through all operations shows what the workload has.
    if stride > 1 {
        return;
    }
    assert!((200..1_000).contains(&hits.len()), "the workload has {} operations", hits.len());
    let hits: BTreeSet<String> = hits.into_iter().collect();
    for rare in
        ["allocate log/", "remove log/", "write db/checkpoint-", "remove db/checkpoint-", "remove db/"]
    {
        assert!(hits.contains(rare), "the workload has no {rare:?}: {hits:?}");
    }
}

#[test]
fn a_crash_or_a_torn_write_at_any_point_loses_nothing_and_the_storage_starts() {
    at_each_operation(0, Fault::Crash);
}

#[test]
fn a_failed_operation_loses_nothing_and_the_storage_starts() {
    at_each_operation(1, Fault::Error(Errno::IO));
}

#[test]
#[ignore = "long: ./check full runs it"]
fn an_operation_without_space_loses_nothing_and_the_storage_starts() {
    at_each_operation(2, Fault::Error(Errno::NOSPC));
}

#[test]
fn a_lost_operation_loses_nothing_or_the_storage_refuses() {
    at_each_operation(3, Fault::Lie);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn all_faults_with_more_seeds() {
    for fault in [Fault::Crash, Fault::Error(Errno::IO), Fault::Error(Errno::NOSPC), Fault::Lie] {
        (4..8).for_each(|seed| at_each_operation(seed, fault));
    }
}

#[test]
fn a_fault_among_several_ranges_loses_nothing() {
    let faults = [Fault::Crash, Fault::Error(Errno::IO), Fault::Error(Errno::NOSPC), Fault::Lie];
    let stride = effort(7, 1);
    for (seed, fault) in (8..).zip(faults).take(effort(2, 4)) {
        let operations = stride * run_plans(seed, fault, 3, stride).len();
        assert!((100..1_000).contains(&operations), "the workload has {operations} operations");
    }
}

#[test]
fn the_workload_of_ranges_writes_several_in_a_step() {
    let dir = memory_folder();
    let mut client = Client::new(8, 3);
    let mut running = None;
    let mut last = Kill;
    for step in WORKLOAD_OF_RANGES.concat() {
        let before = running.as_ref().map_or(Vec::new(), |storage: &Logged<Lsm>| ids(storage.engine()));
        client.step(step, dir.path(), &mut running).expect("no fault is planted");
        if step == MergeOnce || (step == Flush && last == Wide) {
            assert!(new_tables(running.as_ref().expect("it runs").engine(), &before) > 1);
        }
        last = step;
    }
}

#[test]
fn a_sync_that_is_left_out_is_caught() {
    for path in ["", "log", "log/", "db", "db/", "db/manifest.next", "db/checkpoint-"] {
        let plan = |after| Plan { seed: 0, fault: Fault::Crash, after, never_synced: Some(path) };
        assert!(
            (0..).step_by(10).map_while(|after| run_plan(plan(after), 1)).any(|result| result.is_err()),
            "{path:?}"
        );
    }
}
