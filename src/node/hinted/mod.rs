//! Keeps hints for other nodes and delivers them (see `src/hinted/mod.rs` for the protocol).
//!
//! If a replica does not acknowledge a write, this node can store the record for it in a log of its own: a
//! *hint*.
//!
//! - [`Hints`] stores the hints and counts them. A hint is counted before the commit thread writes it, and
//!   subtracted after it was deleted. So the count is never too small, and no new hint passes a limit.
//! - [`delivery`] sends the hints, with one task for each other node.
//! - [`departed`] gives the hints for a node that has left the cluster to the nodes that have its keys now.
//!
//! Caveat: only one task may work on the hints for one target, or a hint could be handed on twice. So the task that delivers
//! them ([`delivery`]) also hands them on when the target has left ([`departed`]). It never does both at the same time.

pub mod delivery;
pub mod departed;
mod scan;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::host::env::Clock;
use super::store::Committer;
use super::store::job::Job;
use crate::canary::{self, Canary};
use crate::hinted::delivery::Pace;
use crate::hinted::kept::KeptHints;
use crate::hinted::queue::{self, AGELESS, Book, Hint, HintPage, Limits, NoHint};
use crate::hinted::reports::{Members, Reporter};
use crate::node::config::HintsConfig;
use crate::replica::requests::RememberedRequest;
use crate::replica::stored::LoadError;
use crate::ring::layout::ClusterMap;
use crate::ring::preflist::homes;
use crate::rpc::messages::status::OwnHints;
use crate::storage::{Batch, Storage, StorageError, schema};
use crate::telemetry::metrics::{Metrics, NotKept};
use crate::telemetry::workers::Work;
use crate::types::error::Cause;
use crate::types::ids::NodeId;
use crate::types::limits::{
    HINT_DELAY, HINT_PAGE_BYTES, HINT_PAGE_ITEMS, HINT_PAUSE, HINT_WINDOW_BYTES, RETRY_DELAY,
};
use crate::types::time::{Mono, WallMs, WallRange};
use crate::version::codec;
use crate::version::record::Record;

/// The hints that this node keeps.
pub struct Hints {
    pub(crate) me: NodeId,
    book: Mutex<Book>,
    reporter: Mutex<Reporter>,
    /// Since when each target that is reachable has been so.
    reachable: Mutex<BTreeMap<NodeId, Mono>>,
    pub(crate) committer: Committer,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Arc<Metrics>,
    pub(super) pace: Pace,
    pub(crate) map: watch::Receiver<Arc<ClusterMap>>,
}

impl Hints {
    /// Reads the hints that are stored already, and counts them.
    pub fn load(
        me: NodeId,
        config: &HintsConfig,
        storage: &dyn Storage,
        committer: Committer,
        clock: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
        map: watch::Receiver<Arc<ClusterMap>>,
    ) -> Result<Hints, StorageError> {
        let limits = Limits {
            window: Duration::from_millis(config.window_ms),
            target_bytes: config.target_bytes,
            total_bytes: config.total_bytes,
            disk_percent: config.disk_percent,
        };
        let rate = config.rate_bytes;
        let window = HINT_WINDOW_BYTES;
        let pace = Pace { rate, window, delay: HINT_DELAY, pause: HINT_PAUSE };
        let book = Mutex::new(Book::load(storage, limits)?);
        let (reporter, reachable) = Default::default();
        let hints = Hints { me, book, reporter, reachable, committer, clock, metrics, pace, map };
        hints.show(&hints.book());
        Ok(hints)
    }

    pub(crate) fn book(&self) -> MutexGuard<'_, Book> {
        self.book.lock()
    }

    pub(crate) fn show(&self, book: &Book) {
        let (hints, bytes) =
            book.accounts().values().fold((0, 0), |(h, b), account| (h + account.hints, b + account.bytes));
        self.metrics.hints_waiting.set(hints);
        self.metrics.hint_bytes.set(bytes);
        let only_copies = book.accounts().keys().map(|target| book.only_copies_for(*target));
        self.metrics.hints_only_copies.set(only_copies.sum());
    }

    /// Notes whether a target can take hints now, and reports how far the delivery to all targets is behind.
    pub(super) fn show_backlog(&self, target: NodeId, is_up: bool) {
        let now = self.clock.mono();
        let mut reachable = self.reachable.lock();
        if is_up {
            reachable.entry(target).or_insert(now);
        } else {
            reachable.remove(&target);
        }
        let reachable_for =
            |target| reachable.get(&target).map(|since| Duration::from_micros(now.micros_since(*since)));
        let backlog = self.book().backlog(self.clock.wall(), reachable_for);
        self.metrics.workers.backlog(Work::Hints, backlog);
    }

    /// Whether the configuration has switched hints off.
    pub fn are_off(&self) -> bool {
        self.book().limits().window.is_zero()
    }

    /// The number of hints.
    pub fn count(&self) -> u64 {
        self.book().accounts().values().map(|account| account.hints).sum()
    }

    /// Whether the keyspace of a record has been dropped.
    pub(super) fn is_dropped(&self, storage_key: &[u8]) -> bool {
        schema::split_range(storage_key).is_some_and(|(_, keyspace)| self.map.borrow().has_dropped(keyspace))
    }

    /// Whether a node does not own a record any more for which it has a hint.
    pub(super) fn is_stray(&self, target: NodeId, storage_key: &[u8]) -> bool {
        let map = self.map.borrow();
        let Some((partition, keyspace)) = schema::split_range(storage_key) else { return false };
        map.keyspace_by_id(keyspace).is_some_and(|known| !homes(&map, known, partition).contains(&target))
    }

    /// Whether the owners of a record are changing, and `target` is only an old or only a new owner. It may then delete its copy
    /// before any other owner has copied the hint's write from it.
    pub(super) fn may_lose_copy(&self, target: NodeId, storage_key: &[u8]) -> bool {
        let map = self.map.borrow();
        let replicas = schema::split_range(storage_key)
            .and_then(|(partition, keyspace)| map.replicas(map.keyspace_by_id(keyspace)?, partition));
        replicas.is_some_and(|replicas| replicas.lists().any(|list| !list.nodes.contains(&target)))
    }

    /// Keeps a record for a replica that did not take it, unless a limit forbids it.
    pub fn keep(self: &Arc<Hints>, target: NodeId, storage_key: &[u8], record: &Bytes) {
        self.keep_as(target, storage_key, record, None, |_| {});
    }

    /// Keeps a record as a fallback for `target`. `entry` is stored with it, so that a repeated request is
    /// recognized. `done` is called when the hint is durable, or with the reason why it is not kept.
    pub fn stand_in(
        self: &Arc<Hints>,
        target: NodeId,
        storage_key: &[u8],
        record: &Bytes,
        entry: Option<RememberedRequest>,
        done: impl FnOnce(Result<(), Cause>) + Send + 'static,
    ) {
        self.keep_as(target, storage_key, record, Some(entry), done);
    }

    fn keep_as(
        self: &Arc<Hints>,
        target: NodeId,
        storage_key: &[u8],
        record: &Bytes,
        stands_in: Option<Option<RememberedRequest>>,
        done: impl FnOnce(Result<(), Cause>) + Send + 'static,
    ) {
        assert!(target != self.me, "nobody would deliver a hint for the own node");
        if self.is_dropped(storage_key) {
            self.metrics.hints_dropped.inc();
            return done(Err(Cause::UnknownKeyspace("dropped".into())));
        }
        let WallRange { believed: now, latest, .. } = self.clock.wall_range();
        let decoded = codec::decode_record(record);
        let is_only_copy = stands_in.is_some();
        let written = match is_only_copy && !canary::is_on(Canary::OnlyCopiesAge) {
            true => AGELESS,
            false => decoded.as_ref().map_or(now, |record| record.stamp().wall().min(latest)),
        };
        let has_value = decoded.is_ok_and(|record| record.has_value());
        let room = self.committer.storage().check_room(record.len() as u64);
        let counted = match has_value && room == Err(StorageError::Full) {
            true => Err(NoHint::DiskFull),
            false => self.book().add_written(now, written, target, storage_key, record, is_only_copy),
        };
        let mut new = match counted {
            Ok(new) => new,
            Err(why) => {
                self.missed(target, why);
                return done(Err(Cause::Overloaded(RETRY_DELAY)));
            }
        };
        if let Some(entry) = stands_in.flatten() {
            entry.remember(now, &mut new.batch);
        }
        let hints = self.clone();
        let (seq, bytes) = (new.seq, new.bytes);
        let written = Box::new(move |written: Result<(), Cause>| {
            match &written {
                Ok(()) => {
                    hints.metrics.hints_stored.inc();
                    hints.show(&hints.book());
                }
                Err(cause) => {
                    hints.metrics.hint_refused(NotKept::WriteFailed);
                    hints.book().strike(target, seq, bytes, is_only_copy);
                    tracing::debug!(%target, ?cause, "a hint could not be written");
                }
            }
            done(written);
        });
        self.committer.submit(Job::Write(new.batch, written));
    }

    /// Counts a write that has no hint. Logs the first one, and later ones only if the reason is different.
    fn missed(&self, target: NodeId, why: NoHint) {
        self.metrics.hint_refused(match why {
            NoHint::Window => NotKept::Window,
            NoHint::TargetBytes => NotKept::TargetBytes,
            NoHint::TotalBytes => NotKept::TotalBytes,
            NoHint::DiskShare => NotKept::DiskShare,
            NoHint::DiskFull => NotKept::DiskFull,
        });
        let mut book = self.book();
        // If hints are switched off, the operator knows that there are none.
        if book.missed_one(self.clock.wall(), target, why) && !book.limits().window.is_zero() {
            tracing::warn!(%target, %why, "hints are not kept any more: the rest is for anti-entropy");
        }
    }

    /// The hints that this node keeps for a key as a fallback, merged into one record; `None` if there are
    /// none.
    pub fn kept_for_key(
        &self,
        storage: &dyn Storage,
        storage_key: &[u8],
    ) -> Result<Option<Record>, LoadError> {
        let mut kept: Option<Record> = None;
        for bytes in queue::kept_for_key(storage, storage_key, &|at| self.is_too_old(at))? {
            let record = codec::decode_record(&bytes)?;
            match &mut kept {
                None => kept = Some(record),
                Some(kept) => {
                    kept.merge(&record).map_err(|mismatch| LoadError::Damaged(mismatch.to_string()))?;
                }
            }
        }
        Ok(kept)
    }

    /// Whether a hint for a write of this time is too old to be delivered.
    pub fn is_too_old(&self, at: WallMs) -> bool {
        !canary::is_on(Canary::HintNeverTooOld) && self.book().is_too_old(self.clock.wall_range().latest, at)
    }

    /// Whether two clocks disagree, and the hint is too old by only one of them. The sender must then keep the hint, and try again.
    pub fn is_age_in_doubt(&self, at: WallMs) -> bool {
        self.is_too_old(at) && !self.book().is_too_old(self.clock.wall_range().earliest, at)
    }

    /// Reads a page of the hints for `target`. It begins after the sequence number `after`, and has at most `items` hints and
    /// about `bytes` bytes. The read starts at the first hint that still exists, so earlier deleted hints cost no time.
    pub(super) async fn page(
        &self,
        target: NodeId,
        after: u64,
        items: usize,
        bytes: u64,
    ) -> Result<HintPage, StorageError> {
        let Some(first) = self.book().next_after(target, after) else { return Ok(HintPage::default()) };
        self.committer
            .read_in_background(move |_, storage| queue::page(storage, target, first - 1, items, bytes))
            .await
    }

    /// For each target, which hints are kept, and how many writes have no hint.
    pub fn kept(&self) -> Vec<KeptHints> {
        let book = self.book();
        let (accounts, missed, last) = (book.accounts(), book.missed(), book.last());
        let now = self.clock.mono();
        let waiting = accounts.iter().filter(|(_, account)| account.hints > 0).map(|(target, _)| *target);
        let targets: BTreeSet<NodeId> = waiting.chain(missed.keys().copied()).collect();
        let mut kept = Vec::new();
        for target in targets {
            let account = accounts.get(&target).copied().unwrap_or_default();
            let per_second = account.rate.per_second(now);
            let missed = missed.get(&target).copied();
            let oldest = book.next_after(target, 0).unwrap_or(last + 1);
            kept.push(KeptHints {
                target,
                hints: account.hints,
                only_copies: book.only_copies_for(target),
                bytes: account.bytes,
                since: account.since,
                oldest,
                last,
                delivered: account.delivered,
                per_second,
                refused: missed.map_or(0, |missed| missed.hints),
                refusal: missed.map(|missed| missed.why.to_string()).unwrap_or_default(),
                refused_at: missed.map(|missed| missed.at),
                is_stalled: account.is_stalled(now),
            });
        }
        kept
    }

    /// The answer to a node that asks for the hints.
    pub fn answer(&self) -> OwnHints {
        let members = members_of(&self.map.borrow());
        let message_life = self.committer.probations().lock().times().probation();
        let mut reporter = self.reporter.lock();
        // The time is read last, because the hints must have been deleted by then.
        let held = self.book().only_copies();
        let report = reporter.report(self.clock.mono(), message_life, &members, held);
        drop(reporter);
        OwnHints { kept: self.kept(), report: Some(report) }
    }

    /// Deletes the hints for `target` that belong to dropped keyspaces. Meanwhile the delivery to this target
    /// must not load or send any, or a hint could be handled twice.
    ///
    /// Only the oldest hints are searched, because the delivery waits for this. It deletes the others when the target is back.
    pub(super) async fn forget_dropped(self: &Arc<Hints>, target: NodeId) -> Result<(), Cause> {
        const PAGES: usize = 100;
        let mut after = 0;
        for _ in 0..PAGES {
            // First the deletions that are in the queue must be done. Otherwise the page would still have
            // those hints.
            self.committer.write(Batch::new()).await?;
            let page = self.page(target, after, HINT_PAGE_ITEMS, HINT_PAGE_BYTES).await;
            let page = page.map_err(|error| Cause::Storage(error.to_string()))?;
            after = page.last().unwrap_or(after);
            for hint in page.hints.iter().filter(|hint| self.is_dropped(&hint.storage_key)) {
                self.metrics.hints_dropped.inc();
                self.forget(target, hint);
            }
            if !page.more {
                break;
            }
        }
        Ok(())
    }

    /// Gives each ageless hint the date of its write. A node does this when its disk turns out to be an old copy. It may have delivered
    /// these hints since the copy was made, and purges have then stopped waiting for them.
    pub async fn date_all(&self) -> Result<(), Cause> {
        for target in self.targets() {
            let mut after = Some(0);
            while let Some(last) = after {
                let page = self.page(target, last, HINT_PAGE_ITEMS, HINT_PAGE_BYTES).await;
                let page = page.map_err(|error| Cause::Storage(error.to_string()))?;
                let mut batch = Batch::new();
                for hint in page.hints.iter().filter(|hint| hint.at == AGELESS) {
                    let written = codec::decode_record(&hint.record).map(|record| record.stamp().wall());
                    queue::set_date(target, hint, written.unwrap_or_default(), &mut batch);
                }
                self.committer.write(batch).await?;
                after = if page.more { page.last() } else { None };
            }
        }
        Ok(())
    }

    /// The nodes for which hints are kept.
    pub fn targets(&self) -> BTreeSet<NodeId> {
        self.book().accounts().keys().copied().collect()
    }

    /// Deletes a hint.
    pub(crate) fn forget(self: &Arc<Hints>, target: NodeId, hint: &Hint) {
        let hints = self.clone();
        let Hint { seq, bytes, stands_in, .. } = *hint;
        let done = Box::new(move |deleted: Result<(), _>| {
            // If the hint could not be deleted, it is loaded again later.
            if deleted.is_ok() {
                let mut book = hints.book();
                book.strike(target, seq, bytes, stands_in);
                hints.show(&book);
            }
        });
        self.committer.submit(Job::Write(queue::forget(target, hint), done));
    }
}

/// The nodes that a purge needs reports from.
pub fn members_of(map: &ClusterMap) -> Members {
    Members { map: map.version, nodes: map.layout.members.iter().map(|member| member.id).collect() }
}

/// Stands for a hint that can't be read, until it is deleted. It has only the size.
pub(crate) fn bytes_only(seq: u64, bytes: u64) -> Hint {
    Hint { seq, at: WallMs(0), storage_key: Vec::new(), record: Bytes::new(), stands_in: false, bytes }
}
