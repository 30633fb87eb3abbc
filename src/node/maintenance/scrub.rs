//! Finds damaged records before they are needed (`src/replica/scrub.rs`), and heals all damaged records,
//! whichever part of the node has found them (`src/replica/quarantine.rs`, `src/replica/heal.rs`).
//!
//! Both jobs give way to clients. The scrub reads a limited number of bytes per second, and fewer while
//! clients are served. Only a few records are healed at a time. If a replica of a damaged record is away, the
//! record is tried again later.
//!
//! Requests find little damage. If a replica coordinates a scan or an `lww` get, usually only that replica tests the checksums of its
//! records. The others confirm that they have the same versions, often from their stamp caches.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, OnceCell, mpsc, watch};
use tokio::task::JoinSet;

use crate::machine::Machine as _;
use crate::node::admission::Admission;
use crate::node::config::RepairConfig;
use crate::node::consensus::Consensus;
use crate::node::host::env::{Clock, CommitMode};
use crate::node::host::tasks::spawn_boxed;
use crate::node::peers::consents::await_all_puts;
use crate::node::peers::links::Links;
use crate::node::store::Committer;
use crate::node::store::job::Restored;
use crate::replica::heal::{Effect, Event, Heal};
use crate::replica::pace::{self, Pace, Rate};
use crate::replica::quarantine::DamageReport;
use crate::replica::scrub::{self, Position, ScrubStep};
use crate::replica::stored::LoadError;
use crate::ring::layout::ClusterMap;
use crate::ring::preflist::homes;
use crate::rpc::messages::records::{Fetch, FetchAnswer, FetchReason};
use crate::storage::schema::{self, StoredKey};
use crate::storage::upkeep::Upkeep;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::workers::{Work, WorkState};
use crate::text::escape::escape;
use crate::types::backlog::Backlog;
use crate::types::error::Cause;
use crate::types::ids::NodeId;
use crate::types::limits::{HEAL_AGAIN, HEAL_NO_VERSION_AGAIN, HEALINGS_AT_ONCE, SCRUB_RATE_DEFAULT};
use crate::types::policy::Conflicts;
use crate::types::time::Mono;
use crate::version::codec;
use crate::version::record::Record;

/// How long a peer may take for an answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// What the jobs use of their node.
#[derive(Clone)]
pub struct ScrubParts {
    /// This node.
    pub me: NodeId,
    /// The cluster map.
    pub map: watch::Receiver<Arc<ClusterMap>>,
    /// The storage.
    pub committer: Committer,
    /// The other nodes.
    pub links: Arc<Links>,
    /// Sets the fence before a record of a `cas` keyspace is healed, and throws away the outboxes of ended histories.
    pub consensus: Arc<Consensus>,
    /// Whether clients are served.
    pub admission: Arc<Admission>,
    /// The clocks.
    pub clock: Arc<dyn Clock>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// Where long work runs.
    pub mode: CommitMode,
    /// The greatest age of a page that may still be stored.
    pub message_age: Duration,
}

/// Looks for damaged records, and heals them.
pub struct Scrubber {
    pub(super) parts: ScrubParts,
    interval: Duration,
    rate: Rate,
    /// Is notified when an operator wants a pass now.
    wanted: Notify,
    /// How many files were salvaged before the last pass came to its first key.
    files_covered: AtomicU64,
}

fn number(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

/// The number of damaged records on this node.
pub fn damage(committer: &Committer, metrics: &Metrics) -> DamageReport {
    let (waiting, quarantined) = committer.damaged();
    let unreadable = metrics.scrub.unreadable.get() > 0;
    let lost_ranges = number(committer.lost().len());
    DamageReport {
        waiting: number(waiting),
        quarantined: number(quarantined),
        unreadable,
        set_aside: metrics.scrub.storage_set_aside.get() > 0,
        files: damaged_files(committer),
        lost_ranges,
        ranges_without_copy: metrics.scrub.ranges_without_copy.get().min(lost_ranges),
    }
}

fn damaged_files(committer: &Committer) -> u64 {
    committer.storage().upkeep().map_or(0, |upkeep| upkeep.damaged_files())
}

/// The result of an attempt to heal a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Attempt {
    /// The record is healed, or is not damaged any more.
    Done,
    /// The attempt must be repeated later, for example because a replica does not answer.
    Waits,
    /// No other replica has a version of the record.
    NoVersion,
}

impl Scrubber {
    /// The jobs of a node.
    pub fn new(parts: ScrubParts, config: &RepairConfig) -> Scrubber {
        let interval = Duration::from_millis(config.scrub_interval_ms);
        Scrubber {
            parts,
            interval,
            rate: match config.scrub_rate_bytes {
                SCRUB_RATE_DEFAULT => Rate::Usually(SCRUB_RATE_DEFAULT),
                rate => Rate::AtMost(rate),
            },
            wanted: Notify::new(),
            files_covered: AtomicU64::new(0),
        }
    }

    /// Begins a pass of the scrub now, unless there is one already. Returns an error if the scrub is switched off.
    pub fn begin(&self) -> Result<(), String> {
        if self.interval.is_zero() {
            return Err("the scrub is switched off: repair.scrub_interval_ms is 0".into());
        }
        if self.parts.metrics.workers.status(Work::Scrub).state != WorkState::Running {
            self.wanted.notify_one();
        }
        Ok(())
    }

    /// Reports the files that the engine has salvaged. A pass must follow, because the engine may not know all large values that they lost.
    pub(super) fn follow_damaged_files(&self) {
        let committer = &self.parts.committer;
        let emptied = committer.storage().upkeep().map(Upkeep::take_emptied).unwrap_or_default();
        for key in emptied.iter().filter(|key| key.first() == Some(&schema::RECORD_TAG)) {
            committer.suspect(key, &LoadError::Damaged(String::new()));
        }
        let files = damaged_files(committer);
        let counted = &self.parts.metrics.scrub.files_damaged;
        if files > counted.get() {
            counted.inc_by(files - counted.get());
            tracing::error!(
                files,
                "the storage engine has found damaged files, and has kept what can be read"
            );
        }
        if files > self.files_covered.load(Ordering::Relaxed) {
            // An operator who has switched the scrub off wants no pass.
            let _ = self.begin();
        }
    }

    /// Shows to operators how far a pass is that goes on at this key.
    fn show_progress(&self, from: &[u8]) {
        let all = self.parts.map.borrow().partitions.count();
        // The records come first, in the order of their partitions.
        let done = match schema::split_range(from) {
            Some((partition, _)) => u32::from(partition.0),
            None if from.first().is_none_or(|tag| *tag <= schema::RECORD_TAG) => 0,
            None => all,
        };
        self.parts.metrics.workers.running(Work::Scrub, done.into(), all.saturating_sub(done).into());
    }

    /// Reads through the storage again and again, for as long as the node runs.
    pub async fn scrub(self: Arc<Scrubber>) {
        let driver = &self.parts;
        let workers = &driver.metrics.workers;
        if self.interval.is_zero() {
            workers.off(Work::Scrub, "repair.scrub_interval_ms");
            std::future::pending::<()>().await;
        }
        let position = driver.committer.read_in_background(|_, storage| Position::load(storage));
        let position = position.await.unwrap_or_default();
        workers.idle(Work::Scrub, position.ended_at);
        let mut machine = Pace::new(self.interval, self.rate, position);
        let mut effects = Vec::new();
        machine.checked_step(driver.clock.mono(), pace::Event::Start, &mut effects);
        loop {
            let mut event = None;
            for effect in std::mem::take(&mut effects) {
                match effect {
                    pace::Effect::Read(from) => {
                        self.show_progress(&from);
                        event = Some(self.read(from).await);
                    }
                    pace::Effect::Rest(rest) => {
                        event = Some(tokio::select! {
                            biased;
                            () = self.wanted.notified() => pace::Event::Wanted(driver.clock.wall()),
                            () = tokio::time::sleep(rest) => pace::Event::Rested(driver.clock.wall()),
                        });
                    }
                    pace::Effect::Note(position) => {
                        if let Err(cause) = driver.committer.write(position.batch()).await {
                            tracing::debug!(?cause, "the position of the scrub is not stored");
                        }
                    }
                    pace::Effect::Passed => {
                        driver.metrics.scrub.passes.inc();
                        workers.idle(Work::Scrub, Some(driver.clock.wall()));
                    }
                }
            }
            let Some(event) = event else { return };
            let now = driver.clock.mono();
            machine.checked_step(now, event, &mut effects);
            workers.backlog(Work::Scrub, Backlog::of(machine.overdue(now)));
        }
    }

    /// Reads the next part of the storage.
    async fn read(&self, from: Vec<u8>) -> pace::Event {
        let committer = self.parts.committer.clone();
        let is_in_files = scrub::is_in_files(&from);
        match self.parts.mode.run_apart(move || scrub::step(committer.storage(), &from)).await {
            Some(Ok(done)) => {
                if is_in_files {
                    self.files_covered.store(damaged_files(&self.parts.committer), Ordering::Relaxed);
                }
                self.note(&done);
                let deadline = self.parts.clock.mono() + ANSWER_WITHIN;
                self.parts.consensus.discard_outboxes(&done.outboxes, deadline).await;
                let is_busy = self.parts.admission.is_busy();
                // A pass reads the files, and then the keys and values, which are not compressed.
                let file_bytes = self.parts.committer.storage().disk_bytes();
                let pass_bytes = file_bytes + file_bytes.max(self.parts.metrics.live_bytes.get());
                pace::Event::Read { bytes: done.bytes, pass_bytes, next: done.next, is_busy }
            }
            failed => {
                tracing::warn!(?failed, "the scrub can't read now");
                self.parts.metrics.workers.failed(Work::Scrub);
                pace::Event::Failed
            }
        }
    }

    fn note(&self, done: &ScrubStep) {
        let driver = &self.parts;
        let metrics = &driver.metrics.scrub;
        metrics.entries.inc_by(done.entries);
        metrics.bytes.inc_by(done.bytes);
        for storage_key in &done.damaged {
            driver.committer.suspect(storage_key, &LoadError::Damaged(String::new()));
        }
        for (key, why) in &done.others {
            metrics.others_damaged.inc();
            tracing::error!(key = escape(key), why, "a damaged value");
        }
        if let Some(why) = &done.unreadable {
            metrics.unreadable.inc();
            tracing::error!(
                why,
                "the storage engine can't read a part of its files, and can't heal it: \
                 see \"A disk is damaged\" in docs/trouble.md"
            );
        }
    }

    /// Heals the damaged records that were found, for as long as the node runs.
    pub async fn heal(self: Arc<Scrubber>) {
        let driver = &self.parts;
        let mut not_before: BTreeMap<Vec<u8>, Mono> = BTreeMap::new();
        loop {
            if driver.committer.waiting().is_empty() {
                driver.committer.suspected().await;
            } else {
                // Records that wait for a replica are tried again after a while. A newly found one ends the
                // wait.
                let _ = tokio::time::timeout(HEAL_AGAIN, driver.committer.suspected()).await;
            }
            self.set_aside().await;
            let waiting = driver.committer.waiting();
            driver.committer.open_puts.wait().await;
            let renewed = driver.committer.take_renewed();
            not_before.retain(|key, _| waiting.contains(key) && !renewed.contains(key));
            let now = driver.clock.mono();
            driver.metrics.workers.running(Work::Healing, 0, number(waiting.len()));
            let due = waiting.into_iter().filter(|key| not_before.get(key).is_none_or(|at| now >= *at));
            for (key, attempt) in self.heal_all(due.collect()).await {
                if attempt == Attempt::NoVersion {
                    not_before.insert(key, now + HEAL_NO_VERSION_AGAIN);
                }
            }
            self.show_healing();
        }
    }

    /// Shows to operators how many records are still damaged after they could have been healed.
    fn show_healing(&self) {
        let workers = &self.parts.metrics.workers;
        match self.parts.committer.waiting().len() {
            0 => workers.idle(Work::Healing, Some(self.parts.clock.wall())),
            left => {
                let reason = "a replica does not answer, or none has a sound version";
                workers.waiting(Work::Healing, number(left), reason, BTreeSet::new());
            }
        }
    }

    /// Moves the records that were found damaged into quarantine. Several are moved at a time, so that they
    /// share a sync.
    async fn set_aside(&self) {
        let mut under_way = JoinSet::new();
        for storage_key in self.parts.committer.take_suspects() {
            if under_way.len() == HEALINGS_AT_ONCE {
                under_way.join_next().await;
            }
            let committer = self.parts.committer.clone();
            under_way.spawn(async move {
                loop {
                    match committer.set_aside(storage_key.clone()).await {
                        Err(Cause::Overloaded(delay)) => tokio::time::sleep(delay).await,
                        // The record will be found again.
                        Err(cause) => {
                            break tracing::warn!(?cause, "a damaged record can't be set aside now");
                        }
                        Ok(_) => break,
                    }
                }
            });
        }
        while under_way.join_next().await.is_some() {}
    }

    async fn heal_all(&self, due: Vec<Vec<u8>>) -> Vec<(Vec<u8>, Attempt)> {
        let mut under_way = JoinSet::new();
        let fence = Arc::new(OnceCell::new());
        let mut done = Vec::new();
        for key in due {
            let fence = fence.clone();
            if under_way.len() == HEALINGS_AT_ONCE {
                done.extend(under_way.join_next().await.and_then(Result::ok));
            }
            let parts = self.parts.clone();
            under_way.spawn(async move {
                let attempt = parts.heal(&key, &fence).await;
                (key, attempt)
            });
        }
        while let Some(ended) = under_way.join_next().await {
            done.extend(ended);
        }
        done
    }
}

impl ScrubParts {
    /// Attempts to heal the record under this storage key.
    async fn heal(&self, storage_key: &[u8], fence: &OnceCell<BTreeSet<NodeId>>) -> Attempt {
        let map = self.map.borrow().clone();
        let Some((partition, id, _)) = schema::split_record_key(storage_key) else {
            return Attempt::NoVersion;
        };
        let Some(key) = StoredKey::of(storage_key) else { return Attempt::NoVersion };
        let Some(keyspace) = map.keyspace_by_id(id) else {
            // The records of a dropped keyspace are deleted, and then there is nothing to heal.
            return match map.has_dropped(id) {
                true => self.restore(storage_key, Vec::new()).await,
                false => Attempt::Waits,
            };
        };
        let all = homes(&map, keyspace, partition);
        if !all.contains(&self.me) {
            // The partition has moved to other nodes. When its records are deleted here, there is nothing left to heal.
            return match self.committer.get(storage_key).await {
                Ok(None) => self.restore(storage_key, Vec::new()).await,
                _ => Attempt::NoVersion,
            };
        }
        let others: BTreeSet<NodeId> = all.iter().copied().filter(|node| *node != self.me).collect();
        if others.iter().any(|node| self.links.up(*node).is_none()) {
            return Attempt::Waits;
        }
        // The damaged record was a vote, and stood for a promise. Neither may count in a round that is still open. A fence ends the
        // rounds of all keys, so the records of one pass share it.
        if keyspace.conflicts == Conflicts::Cas {
            let fenced = fence.get_or_init(|| self.consensus.fence()).await;
            if !all.iter().all(|home| fenced.contains(home)) {
                return Attempt::Waits;
            }
        }
        if !await_all_puts(&self.links, &others).await {
            return Attempt::Waits;
        }
        self.ask_all(&key, others).await
    }

    /// Asks the other home replicas for their records, and restores this one from them.
    async fn ask_all(&self, key: &StoredKey, others: BTreeSet<NodeId>) -> Attempt {
        let (send, mut events) = mpsc::unbounded_channel();
        let mut machine = Heal::new(others);
        let mut effects = Vec::new();
        let mut held = Vec::new();
        machine.checked_step(self.clock.mono(), Event::Start, &mut effects);
        loop {
            for effect in effects.drain(..) {
                match effect {
                    Effect::Ask(node) => {
                        let request = Fetch::new(key, FetchReason::Heal);
                        let answer = self.links.ask(node, request, ANSWER_WITHIN);
                        let send = send.clone();
                        spawn_boxed(async move {
                            let record = answer.await.ok().and_then(record_of);
                            let _ = send.send((node, record));
                        });
                    }
                    Effect::Restore => {
                        assert!(!held.is_empty(), "a damaged record would be restored from nothing");
                        return self.restore(&key.storage_key, held).await;
                    }
                    Effect::WaitFor(nodes) => {
                        tracing::debug!(?nodes, "a damaged record waits for its replicas");
                        return Attempt::Waits;
                    }
                    Effect::NoVersion => return Attempt::NoVersion,
                }
            }
            let Some((node, answer)) = events.recv().await else { return Attempt::Waits };
            let event = match answer {
                Some(record) => {
                    let has_version = record.is_some();
                    held.extend(record);
                    Event::Answered(node, has_version)
                }
                None => Event::Failed(node),
            };
            machine.checked_step(self.clock.mono(), event, &mut effects);
        }
    }

    async fn restore(&self, storage_key: &[u8], held: Vec<Record>) -> Attempt {
        match self.committer.restore(storage_key.to_vec(), held).await {
            Ok(Restored::Healed | Restored::NotDamaged) => Attempt::Done,
            Ok(Restored::Waits) | Err(_) => Attempt::Waits,
        }
    }
}

/// The record in another replica's answer: `Some(None)` if the replica has none, `None` if the answer can't
/// be used.
fn record_of(answer: FetchAnswer) -> Option<Option<Record>> {
    match answer {
        FetchAnswer::Record(bytes) | FetchAnswer::Damaged(Some(bytes)) => {
            codec::decode_record(&bytes).ok().map(Some)
        }
        FetchAnswer::Nothing | FetchAnswer::Damaged(None) => Some(None),
        FetchAnswer::Same => None,
    }
}
