//! Saves the changes of the keyspaces that have a history (rules 18 and 19 of `src/backup/mod.rs`).
//!
//! Trouble with a history never costs a backup its records. The backup then has no changes of that keyspace, and the next one
//! begins where this one should have begun. The command reports that as a failure.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::save::{Saver, Writer};
use super::times::now;
use super::whole::SavedById;
use crate::backup::changes::Recorder;
use crate::backup::manifest::{Moment, SavedChanges, Tip};
use crate::backup::names::ChainKind;
use crate::backup::segment::Event;
use crate::cli::client::Client;
use crate::cli::history::shards::{ShardReader, drain, seek};
use crate::cli::output::{CliError, Exit, note};
use crate::cli::progress::{Progress, thousands};
use crate::history::cut::Passes;
use crate::history::eras::add_doubt;
use crate::proto::seek_history_request::Start;
use crate::proto::{self, HistoryChange, HistoryPosition, KeyspaceInfo};
use crate::types::ids::LogId;
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;
use crate::wire::history::{read_change, read_clock_step, read_position};

/// A call is repeated for this long, which is enough for another node to take over a shard.
const RETRY_FOR: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Two passes usually do. More are needed only while nodes issue stamps of the past.
const PASSES_MAX: u32 = 100;
/// A backup can meet the drop of one volume by chance, and then a node that has not heard of it. If it meets more drops, it reads
/// more slowly than the history grows, and would only delay its records.
const BEGINNINGS_MAX: u32 = 3;
/// All shards grow at once, so one after the other would be too slow. Each answer has about 1 MiB at most.
const SHARDS_AT_ONCE: usize = 16;

/// Saves the changes of all keyspaces of one backup.
pub struct ChangeSaver<'a> {
    saver: &'a Saver<'a>,
    /// By the id of each keyspace with a history: what the manifest says if none of its changes are saved.
    unsaved: BTreeMap<u32, SavedChanges>,
    readers: Vec<Reader<'a>>,
    missing: MissingChanges,
}

/// The changes that a backup should have saved, and has not. Each text names a keyspace and the cause.
#[derive(Default)]
pub struct MissingChanges {
    /// A later backup can still save these.
    pub unsaved: Vec<String>,
    /// These have left the window of the history.
    pub lost: Vec<String>,
    /// Whether a resumed scan is among the causes. The next backup won't meet that one.
    pub has_resumed_scan: bool,
}

impl MissingChanges {
    fn add(&mut self, keyspace: &KeyspaceInfo, why: &str) {
        self.unsaved.push(format!("it has no changes of {}: {why}", keyspace.name));
    }
}

/// Reads one history.
struct Reader<'a> {
    saver: &'a Saver<'a>,
    keyspace: &'a KeyspaceInfo,
    changes: SavedChanges,
    /// Where each shard goes on.
    next: Vec<HistoryPosition>,
    /// Says which changes have left the window before any backup has saved them.
    lost: Option<String>,
}

impl<'a> ChangeSaver<'a> {
    /// Notes the ends of all shards. It must return before these keyspaces are read.
    pub async fn begin(saver: &'a Saver<'a>, keyspaces: &[&'a KeyspaceInfo]) -> ChangeSaver<'a> {
        let missing = MissingChanges::default();
        let mut this = ChangeSaver { saver, unsaved: BTreeMap::new(), readers: Vec::new(), missing };
        for &keyspace in keyspaces {
            let Some(history) = &keyspace.history else { continue };
            let log = LogId(history.log);
            let last = last_saved(saver, &keyspace.name, log);
            let after = last.map(|last| last.until).unwrap_or_default();
            let clock_steps = last.map(|last| last.clock_steps.clone()).unwrap_or_default();
            let chain = saver.new_chain(&keyspace.name, ChainKind::Changes);
            let doubts = last.map(|last| last.doubts.clone()).unwrap_or_default();
            let tip = Tip::default();
            let changes =
                SavedChanges { log, after, until: after, clock_steps, doubts, max_skew_ms: None, chain, tip };
            this.unsaved.insert(keyspace.id, changes.clone());
            if history.state == "enabling" {
                note(format!("backup: the history of {} is still being switched on", keyspace.name));
                continue;
            }
            let mut reader = Reader { saver, keyspace, changes, next: Vec::new(), lost: None };
            match reader.seek(Start::End(true)).await {
                Ok((_, ends)) => {
                    reader.next = ends;
                    if last.is_some_and(|last| last.were_dated_ahead(&reader.changes.clock_steps)) {
                        reader.changes.after = Moment::default();
                    }
                    this.readers.push(reader);
                }
                Err(error) => this.missing.add(keyspace, &error.message),
            }
        }
        this
    }

    /// Saves the changes, after all records have been read.
    pub async fn finish(self, saved: &mut SavedById) -> MissingChanges {
        let ChangeSaver { saver, mut unsaved, readers, mut missing } = self;
        // A backup that claimed a time in the future would be restored in place of later ones. So both clocks must have reached it.
        let marks = saved.values().map(|saved| saved.mark_ms);
        let until = marks.chain(saver.cluster.time()).max().unwrap_or_default().min(now());
        let mut ready = Vec::new();
        for reader in readers {
            let Some(records) = saved.get(&reader.keyspace.id) else { continue };
            if saver.has_resumed_scan(records) {
                missing.add(
                    reader.keyspace,
                    "its scan was resumed, so it began before the history was looked at",
                );
                missing.has_resumed_scan = true;
            } else if reader.changes.after.ms < until {
                ready.push(reader);
            }
        }
        for reader in read_all(ready, until, &mut missing).await {
            // A table that has only a stream was never meant to be restored to any time.
            let is_only_stream = reader.keyspace.history.as_ref().is_some_and(|of| of.uses == ["stream"]);
            match reader.lost {
                Some(lost) if is_only_stream => note(format!("backup: {lost}")),
                lost => missing.lost.extend(lost),
            }
            unsaved.insert(reader.keyspace.id, reader.changes);
        }
        for (id, saved) in saved {
            saved.changes = unsaved.remove(id);
        }
        missing
    }
}

/// The changes of the last backup, if they are of this log. This backup goes on where they end.
fn last_saved<'a>(saver: &'a Saver<'_>, keyspace: &str, log: LogId) -> Option<&'a SavedChanges> {
    let is_same_cluster = saver.base.cluster.as_ref() == Some(&saver.cluster.id);
    saver
        .base
        .changes
        .get(keyspace)
        .filter(|last| is_same_cluster && last.log == log && last.until.ms <= now())
}

/// Makes passes until [`Passes`] needs no more. Returns the readers that have all changes up to the time `until`.
async fn read_all<'a>(
    mut readers: Vec<Reader<'a>>,
    until: WallMs,
    missing: &mut MissingChanges,
) -> Vec<Reader<'a>> {
    // Each reader keeps its own positions.
    let mut passes = Passes::up_to(until, ());
    for pass in 0..PASSES_MAX {
        for mut reader in std::mem::take(&mut readers) {
            let read =
                if pass == 0 { reader.first_pass(&mut passes).await } else { reader.pass(&mut passes).await };
            match read {
                Ok(()) => readers.push(reader),
                Err(error) => missing.add(reader.keyspace, &error.message),
            }
        }
        // The first pass has found where the changes begin, and they can't end before that.
        readers.retain(|reader| reader.changes.after.ms < until);
        // Nor can they end before a step of the clocks, whatever the dates before that step say.
        for Reader { changes, .. } in &readers {
            passes.include(changes.after.ms, changes.after.stamp);
            for step in &changes.clock_steps {
                passes.include(step.to, step.stamp);
            }
        }
        if passes.finish(()).is_some() {
            for reader in &mut readers {
                reader.changes.until = Moment { ms: until, stamp: passes.cut() };
            }
            return readers;
        }
    }
    for reader in readers {
        missing.add(
            reader.keyspace,
            "changes with old stamps keep coming, so the clock of a node may be behind",
        );
    }
    Vec::new()
}

impl Reader<'_> {
    fn shards(&self) -> proto::HistoryShards {
        proto::HistoryShards { log: self.changes.log.0, ..Default::default() }
    }

    /// Also returns the beginning of the window. It fails unless the history is open, because it could otherwise lack writes that
    /// the records have.
    async fn seek(&mut self, start: Start) -> Result<(Moment, Vec<HistoryPosition>), CliError> {
        let client = &self.saver.cluster.client;
        let answer = patiently(async || seek(client, self.shards(), Some(start)).await).await?;
        self.changes.clock_steps = answer.clock_steps.into_iter().map(read_clock_step).collect();
        self.changes.max_skew_ms = Some(answer.max_skew_ms).filter(|ms| *ms > 0);
        let history = answer.history.unwrap_or_default();
        let (Some(ms), Some(stamp)) = (history.earliest_ms, history.earliest_stamp) else {
            return Err(CliError::error(format!("its history is {}", history.state)));
        };
        Ok((Moment { ms: WallMs(ms), stamp: Stamp(stamp) }, answer.positions))
    }

    /// Saves from the first change that the last backup lacks, or from the oldest one that the cluster still has.
    ///
    /// If a volume is dropped meanwhile, it begins anew. It can't keep what it has read, because a key whose later changes were
    /// dropped would get an outdated image. It never passes the ends that were noted before the records were read (rule 18).
    async fn first_pass(&mut self, passes: &mut Passes<()>) -> Result<(), CliError> {
        let saved = self.changes.after;
        let noted = self.next.clone();
        for beginning in 1.. {
            let read = async {
                self.rewind(saved, &noted).await?;
                self.pass(passes).await
            };
            match read.await {
                Ok(()) => break,
                Err(error) if error.exit == Exit::Gap && beginning < BEGINNINGS_MAX => {
                    sleep(RETRY_PAUSE).await
                }
                Err(error) => return Err(error),
            }
        }
        if saved != Moment::default() && saved != self.changes.after {
            self.lost = Some(format!(
                "the changes of {} from {} to {} are in no backup, and the cluster no longer has them; \
                 `quoral history keep` makes its window longer",
                self.keyspace.name,
                saved.ms.utc(),
                self.changes.after.ms.utc()
            ));
        }
        Ok(())
    }

    /// Goes back to the first change after `saved` that the cluster still has, or to the `noted` end of a shard if that is earlier.
    async fn rewind(&mut self, saved: Moment, noted: &[HistoryPosition]) -> Result<(), CliError> {
        let (earliest, _) = self.seek(Start::End(true)).await?;
        let (_, starts) = self.seek(Start::AboveStamp(saved.stamp.max(earliest.stamp).0)).await?;
        self.next.clear();
        for (end, start) in noted.iter().zip(starts) {
            self.next.push(std::cmp::min_by_key(*end, start, |at| read_position(*at)));
        }
        self.changes.after = if saved.stamp < earliest.stamp {
            Moment { ms: earliest.ms.max(saved.ms), ..earliest }
        } else {
            saved
        };
        Ok(())
    }

    /// Drains all shards, and saves what is new in them. After an error the positions are too far ahead, and the chain has no
    /// new event.
    async fn pass(&mut self, passes: &mut Passes<()>) -> Result<(), CliError> {
        let client = &self.saver.cluster.client;
        let name = &self.keyspace.name;
        let ends = patiently(async || drain(client, self.shards()).await).await?.positions;
        // This fails if the history was switched off meanwhile. The drain has then succeeded without filing anything.
        self.seek(Start::End(true)).await?;
        let mut writer = Writer::new(self.saver, name, self.changes.chain.clone(), self.changes.tip.clone());
        let mut recorder = Recorder::default();
        let mut progress = Progress::new("backup", 0.0);
        let mut count = 0;
        let mut shards = VecDeque::new();
        for (next, end) in self.next.iter_mut().zip(ends) {
            if read_position(*next) < read_position(end) {
                shards.push_back(ShardReader::new(*next, Some(end)));
                *next = end;
            }
        }
        // The shards take turns, because the oldest pages of all of them leave the window first.
        while !shards.is_empty() {
            let mut reads = Vec::new();
            for shard in shards.drain(..shards.len().min(SHARDS_AT_ONCE)) {
                reads.push(read_on(shard, client));
            }
            for (shard, changes) in try_join_all(reads).await?.into_iter().flatten() {
                shards.push_back(shard);
                for change in changes {
                    let (key, change) = read_change(change)?;
                    let (key, sort) = (&key.partition_key()[..], &key.sort_key()[..]);
                    if change.date.is_in_doubt() {
                        add_doubt(&mut self.changes.doubts, change.new.stamp, &self.changes.clock_steps);
                    }
                    passes.see(&change);
                    for (changed_at, record) in recorder.records(key, sort, &change) {
                        writer
                            .push(Event { is_scanned: false, changed_at, key, sort, record: &record })
                            .await?;
                    }
                    count += 1;
                }
                writer.flush_if_large().await?;
                progress.tell(&format!("{name}, {} changes", thousands(count)), None);
            }
        }
        self.changes.tip = writer.finish().await?;
        Ok(())
    }
}

/// Gives the reader back with its next changes. `None` at its end.
async fn read_on(
    mut shard: ShardReader,
    client: &Client,
) -> Result<Option<(ShardReader, Vec<HistoryChange>)>, CliError> {
    let changes = patiently(async || shard.next(client).await).await?;
    Ok(changes.map(|changes| (shard, changes)))
}

async fn patiently<T>(mut call: impl AsyncFnMut() -> Result<T, CliError>) -> Result<T, CliError> {
    let until = Instant::now() + RETRY_FOR;
    loop {
        match call().await {
            Err(error)
                if matches!(error.exit, Exit::Unavailable | Exit::Unknown) && Instant::now() < until =>
            {
                sleep(RETRY_PAUSE).await
            }
            result => return result,
        }
    }
}
