//! Sends the requests of a measurement with many workers, and collects the latencies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use super::plan::Plan;
use super::schedule::Schedule;
use super::way::Way;
use super::workload::{Draw, Operation};
use crate::wire::failure::code_name;

/// How long an answer may take to arrive after the deadline of its request.
const GRACE: Duration = Duration::from_millis(500);
/// How long a worker pauses after an error. Without it, the workers would use a whole core while a node is
/// dead.
const ERROR_PAUSE: Duration = Duration::from_millis(5);
/// How often each key is tried when all keys are written or deleted.
const KEY_TRIES: u32 = 20;
/// The smallest number of requests in flight while all keys are written or deleted. With fewer, that would
/// only take longer.
const CHORE_CONCURRENCY: usize = 64;

/// A histogram of latencies in microseconds, with 3 significant digits.
pub type Latencies = Histogram<u64>;

/// An empty histogram. It covers latencies from 1 µs to 1 h.
pub fn no_latencies() -> Latencies {
    // The library accepts these constants, so this can't fail.
    Histogram::new_with_bounds(1, 3_600_000_000, 3).expect("valid bounds")
}

/// The results of a measurement.
#[derive(Debug)]
pub struct Measured {
    /// The latencies of the requests that were answered, by what they do.
    pub latencies: BTreeMap<Operation, Latencies>,
    /// The number of gets and scans that found nothing. Their latencies are in `latencies` too.
    pub not_found: u64,
    /// The number of failed requests for each gRPC code.
    pub errors: BTreeMap<&'static str, u64>,
    /// How long overloaded nodes took to refuse a request, from when it was sent.
    pub refused: Latencies,
    /// The number of scheduled requests that were never sent, because the nodes were too slow.
    pub unsent: u64,
    /// How late the scheduled requests were sent.
    pub late: Latencies,
    /// The time from the first request to the last answer.
    pub took: Duration,
}

impl Measured {
    fn new() -> Measured {
        Measured {
            latencies: Operation::ALL.map(|operation| (operation, no_latencies())).into(),
            not_found: 0,
            errors: BTreeMap::new(),
            refused: no_latencies(),
            unsent: 0,
            late: no_latencies(),
            took: Duration::ZERO,
        }
    }

    /// The number of requests that were answered.
    pub fn done(&self) -> u64 {
        self.latencies.values().map(Histogram::len).sum()
    }

    /// The latencies of the operations that were measured, in the order of reports.
    pub fn by_operation(&self) -> impl Iterator<Item = (Operation, &Latencies)> {
        self.latencies.iter().filter(|(_, latencies)| !latencies.is_empty()).map(|(o, l)| (*o, l))
    }
}

/// What is done with every key before or after the measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Chore {
    WriteAll,
    DeleteWritten,
}

/// Writes every key once. Returns how many keys could not be written, or `None` if the user may not write them.
pub async fn preload(plan: &Arc<Plan>, ways: &[Way]) -> Option<u64> {
    do_with_keys(plan, ways, Chore::WriteAll).await
}

/// Deletes every key that may have been written. Returns how many keys could not be deleted, or `None` if the user may not
/// delete them.
pub async fn delete_written(plan: &Arc<Plan>, ways: &[Way]) -> Option<u64> {
    do_with_keys(plan, ways, Chore::DeleteWritten).await
}

async fn do_with_keys(plan: &Arc<Plan>, ways: &[Way], chore: Chore) -> Option<u64> {
    let next = Arc::new(AtomicU64::new(0));
    let failed = Arc::new(AtomicU64::new(0));
    let mut workers = JoinSet::new();
    for worker in 0..plan.concurrency.max(CHORE_CONCURRENCY) {
        let plan = plan.clone();
        let next = next.clone();
        let failed = failed.clone();
        let ways = ways.to_vec();
        workers.spawn(async move {
            loop {
                let record = next.fetch_add(1, Ordering::Relaxed);
                if record >= plan.records() {
                    return Some(());
                }
                if chore == Chore::DeleteWritten && !plan.may_exist(record) {
                    continue;
                }
                if !try_key(&plan, &ways, worker, record, chore).await? {
                    failed.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
    }
    while let Some(ended) = workers.join_next().await {
        ended.unwrap_or(Some(()))?;
    }
    Some(failed.load(Ordering::Relaxed))
}

/// Writes or deletes one key. Tries it up to [`KEY_TRIES`] times, each time on the next connection. Returns
/// false if no attempt succeeded, and `None` if the user is not allowed to do it.
async fn try_key(plan: &Plan, ways: &[Way], first: usize, record: u64, chore: Chore) -> Option<bool> {
    let count = ways.len();
    for tries in 1..=KEY_TRIES {
        let way = &ways[(first + tries as usize) % count];
        let done = match chore {
            Chore::WriteAll => way.put(plan, record).await,
            Chore::DeleteWritten => way.clean_up(plan, record).await,
        };
        match done {
            Ok(()) => return Some(true),
            Err(Code::Unauthenticated | Code::PermissionDenied) => return None,
            Err(_) => {}
        }
        if tries < KEY_TRIES {
            sleep(ERROR_PAUSE * tries).await;
        }
    }
    Some(false)
}

/// What the workers share during the warm-up or the measurement.
struct Phase {
    plan: Arc<Plan>,
    /// The number of the next request.
    next: AtomicU64,
    /// How many requests the warm-up or the measurement has.
    total: u64,
    /// Tells the workers and the pacing thread to stop.
    stop: Arc<AtomicBool>,
    /// The schedule of the requests in an open loop; `None` in a closed loop.
    schedule: Option<Schedule>,
    /// A semaphore for an open loop. It gets one permit for each request that is due.
    permits: Arc<Semaphore>,
    measured: Mutex<Measured>,
}

/// Runs the warm-up, then the measurement.
pub async fn measure(plan: &Arc<Plan>, ways: &[Way]) -> Measured {
    if !plan.warmup.is_zero() {
        phase(plan, ways, plan.warmup, None).await;
    }
    phase(plan, ways, plan.seconds, plan.ops).await
}

async fn phase(plan: &Arc<Plan>, ways: &[Way], time: Duration, ops: Option<u64>) -> Measured {
    let start = Instant::now();
    let schedule = plan.rate.map(|rate| Schedule { start, rate });
    let total = match (ops, plan.rate) {
        (Some(ops), _) => ops,
        (None, Some(rate)) => u64::from(rate) * time.as_secs(),
        (None, None) => u64::MAX,
    };
    let phase = Arc::new(Phase {
        plan: plan.clone(),
        next: AtomicU64::new(0),
        total,
        stop: Arc::default(),
        schedule,
        permits: Arc::new(Semaphore::new(0)),
        measured: Mutex::new(Measured::new()),
    });
    let pacer = schedule.map(|s| s.pace(total, phase.permits.clone(), phase.stop.clone()));
    let mut workers = JoinSet::new();
    for worker in 0..plan.concurrency {
        workers.spawn(phase.clone().work(worker, ways.to_vec()));
    }
    let end = match schedule {
        // Requests that are late may still be sent for one second.
        Some(schedule) => Some(schedule.due(total) + Duration::from_secs(1)),
        None if ops.is_none() => Some(start + time),
        None => None,
    };
    loop {
        let late = end.map(|end| end.saturating_duration_since(Instant::now()));
        let wait = late.unwrap_or(Duration::from_secs(1)).min(Duration::from_millis(20));
        let all_sent = phase.next.load(Ordering::Relaxed) >= total;
        if all_sent || late.is_some_and(|late| late.is_zero()) {
            phase.stop.store(true, Ordering::Relaxed);
            // Closing the semaphore wakes the workers that wait for a permit.
            phase.permits.close();
            break;
        }
        sleep(wait).await;
    }
    while workers.join_next().await.is_some() {}
    if let Some(pacer) = pacer {
        // The pacing thread ends soon, because it checks `stop` when it wakes up. If it has panicked, no
        // result is lost.
        let _ = pacer.join();
    }
    let mut measured = std::mem::replace(&mut *phase.measured.lock(), Measured::new());
    measured.took = start.elapsed();
    if schedule.is_some() {
        measured.unsent = total.saturating_sub(phase.next.load(Ordering::Relaxed));
    }
    measured
}

impl Phase {
    /// Waits until the next request may be sent. Returns the time from which its latency counts, or `None` if
    /// the warm-up or the measurement is over.
    async fn begin(&self) -> Option<Instant> {
        if self.schedule.is_some() {
            self.permits.acquire().await.ok()?.forget();
        }
        if self.stop.load(Ordering::Relaxed) {
            return None;
        }
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        if number >= self.total {
            return None;
        }
        Some(self.schedule.map_or_else(Instant::now, |schedule| schedule.due(number)))
    }

    async fn work(self: Arc<Self>, worker: usize, ways: Vec<Way>) {
        let plan = self.plan.clone();
        let seed = plan.seed.wrapping_mul(1_000_003).wrapping_add(worker as u64);
        let mut draw = Draw::new(plan.workload, plan.distribution, seed);
        let mut sessions = plan.sessions();
        let started = Instant::now();
        let mut at = worker % ways.len();
        while let Some(begin) = self.begin().await {
            let late = begin.elapsed();
            let task = plan.draw(&mut draw, sessions.as_mut(), started.elapsed());
            let asked = Instant::now();
            let result = timeout(plan.timeout + GRACE, ways[at].carry_out(&plan, task)).await;
            let result = result.unwrap_or(Err(Code::DeadlineExceeded));
            if task.operation == Operation::Insert {
                plan.inserts().end(task.record);
            }
            let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX).max(1);
            {
                let mut measured = self.measured.lock();
                measured.late.saturating_record(micros(late));
                match &result {
                    Ok(found) => {
                        let latencies = measured.latencies.entry(task.operation).or_insert_with(no_latencies);
                        latencies.saturating_record(micros(begin.elapsed()));
                        measured.not_found += u64::from(!found);
                    }
                    Err(code) => {
                        *measured.errors.entry(code_name(*code)).or_default() += 1;
                        if *code == Code::ResourceExhausted {
                            measured.refused.saturating_record(micros(asked.elapsed()));
                        }
                    }
                }
            }
            if result.is_err() {
                at = (at + 1) % ways.len();
                sleep(ERROR_PAUSE).await;
            }
        }
    }
}
