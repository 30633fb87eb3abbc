//! Forms groups of the jobs that wait, hands them to the commit thread, and passes on the results.
//!
//! A task of the async runtime does this. If the commit thread took the jobs itself, it would wake up for the first job of a
//! message, and the other jobs would need a second sync. The task usually has its turn after all requests that are ready have
//! added their jobs. It also passes on the results of a group together, so they leave the node in one message. Nothing waits
//! for a timer, so a single write is not delayed.
//!
//! Invariants:
//! 1. A new version is announced before the result of its job.
//! 2. Results that wait for a sync are passed on in the order of their jobs. A refusal does not wait, so it can come earlier.
//! 3. When the node stops, the jobs that wait are refused only after the commit thread has finished its groups. This does not
//!    hold after a panic.
//!
//! Caveat: new versions go to the other replicas when their whole group is written. So a long job delays all puts of its group.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::mpsc;

use super::job::{EarlyResults, Job, refuse_all};
use super::prefetch::Prefetcher;
use super::writer::{Results, Writer};
use crate::canary::{self, Canary};
use crate::net::gathering::gathering;
use crate::node::host::tasks::Tasks;
use crate::types::limits::COMMIT_GROUP;

/// When at least this many jobs wait, the task hands them to the commit thread at once, even if the thread still syncs the
/// previous group. So on a busy node the thread seldom has to wait for work.
const LARGE_GROUP: usize = 64;

/// What the commit thread tells the task about a group.
enum Report {
    /// The group is being synced now, and these results need not wait for that.
    Made(EarlyResults),
    /// The group has ended.
    Ended(Option<Results>),
}

/// Starts the commit thread and the task that gives it work. A simulation has no prefetcher, and a single task does both.
pub(super) fn start(
    writer: Arc<Writer>,
    jobs: mpsc::Receiver<Job>,
    prefetcher: Option<Prefetcher>,
    tasks: &Tasks,
) -> io::Result<()> {
    match prefetcher {
        None => tasks.spawn("commit", gathering(commit_inline(writer, jobs))),
        Some(prefetcher) => {
            // These channels need no size limit. The task gives the commit thread at most two groups at a time, and the thread
            // sends at most two reports about each.
            let (to_thread, groups) = mpsc::unbounded_channel();
            let (to_task, reports) = mpsc::unbounded_channel();
            let thread_writer = writer.clone();
            tasks.thread("commit", move || commit(&thread_writer, prefetcher, groups, &to_task))?;
            tasks.spawn("commit groups", gathering(form_groups(writer, jobs, to_thread, reports)));
        }
    }
    Ok(())
}

/// Hands groups to the commit thread, until no part of the node can add jobs, or until the node stops.
async fn form_groups(
    writer: Arc<Writer>,
    mut jobs: mpsc::Receiver<Job>,
    to_thread: mpsc::UnboundedSender<Vec<Job>>,
    mut reports: mpsc::UnboundedReceiver<Report>,
) {
    let mut unfinished = 0;
    while unfinished > 0 || !writer.is_stopping() {
        if unfinished == 0 || (unfinished == 1 && jobs.len() >= LARGE_GROUP && !writer.is_stopping()) {
            let mut group = Vec::with_capacity(jobs.len().min(COMMIT_GROUP));
            if jobs.recv_many(&mut group, COMMIT_GROUP).await == 0 || to_thread.send(group).is_err() {
                break;
            }
            unfinished += 1;
            continue;
        }
        match reports.recv().await {
            Some(Report::Made(results)) => results.announce(),
            Some(Report::Ended(results)) => {
                results.into_iter().for_each(Results::acknowledge);
                unfinished -= 1;
                if jobs.len() < LARGE_GROUP {
                    // The runtime now reads the messages that have arrived meanwhile, so that their jobs join the next group.
                    tokio::task::yield_now().await;
                }
            }
            // The thread has panicked, so the node stops.
            None => break,
        }
    }
    refuse_all(jobs);
}

/// The commit thread: writes and syncs each group that it gets.
fn commit(
    writer: &Writer,
    mut prefetcher: Prefetcher,
    mut groups: mpsc::UnboundedReceiver<Vec<Job>>,
    to_task: &mpsc::UnboundedSender<Report>,
) {
    // A report can't be sent if the task has ended. Then the node has stopped, and no request waits any more.
    let report = |report| drop(to_task.send(report));
    while let Some(mut jobs) = groups.blocking_recv() {
        let began = writer.clock.mono();
        prefetcher.begin_group(writer, &jobs);
        let results = writer.write_group(&mut jobs).map(|mut group| {
            if !group.early.is_empty() {
                report(Report::Made(std::mem::take(&mut group.early)));
            }
            writer.sync(group)
        });
        writer.group_us.store(writer.clock.mono().micros_since(began), Ordering::Relaxed);
        report(Report::Ended(results));
        prefetcher.end_group();
    }
}

/// Forms, writes and syncs the groups in one task. The simulator uses this, because a thread would make its runs differ.
async fn commit_inline(writer: Arc<Writer>, mut jobs: mpsc::Receiver<Job>) {
    let mut waiting = Vec::new();
    while !writer.is_stopping() && jobs.recv_many(&mut waiting, COMMIT_GROUP).await > 0 {
        let Some(mut group) = writer.write_group(&mut waiting) else { continue };
        std::mem::take(&mut group.early).announce();
        if canary::is_on(Canary::AckBeforeSync) {
            group.acknowledge.drain(..).for_each(|done| done(Ok(())));
        }
        // A simulated disk says how long its sync takes. Other tasks run during this time, as they do with a real disk.
        let wait = writer.storage.sync_takes();
        if group.wrote && !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        writer.sync(group).acknowledge();
    }
    refuse_all(jobs);
}
