//! Saves one keyspace: finds the chain to extend, and writes its stream to segments up to the first mark.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::Instant;

use super::chain::Chain;
use super::cluster::Cluster;
use super::manifest::{Saved, Settings, Tip};
use super::names::{ChainName, SegmentName};
use super::segment::{Draft, Event};
use super::store::{Store, joined};
use super::times::{ago, now};
use crate::cli::output::{CliError, context_text, note, parse_base64};
use crate::cli::progress::{Progress, thousands};
use crate::cli::request::conflicts;
use crate::proto;
use crate::types::time::WallMs;

/// A stopped backup loses about this much work at most.
const SEGMENT_EVERY: Duration = Duration::from_secs(10);
/// Messages come each second, so one without progress says little.
const STALL_SHOWN_AFTER: Duration = Duration::from_secs(3);
/// Without a feed the mark is the beginning of the scan. After a longer pause, going on would make a new backup of old data.
const SCAN_PAUSE_MAX: Duration = Duration::from_secs(2 * 3_600);

/// What the keyspaces of one backup share.
pub struct Saver<'a> {
    pub cluster: &'a Cluster,
    pub store: &'a Store,
    pub number: u32,
    /// The chains in which a stopped backup is looked for.
    pub chains: BTreeSet<ChainName>,
}

enum Outcome {
    Mark(WallMs),
    Gap(String),
    /// A journal can wait for a node that is down, while a scan needs only a majority.
    Stalled(String),
}

impl Saver<'_> {
    /// `last` is the keyspace's last backup, with its number.
    pub async fn save(
        &self,
        info: &proto::KeyspaceInfo,
        last: Option<&(u32, Saved)>,
    ) -> Result<Saved, CliError> {
        let proto::KeyspaceInfo { ref name, n, r, w, sloppy, ttl_ms, feed, .. } = *info;
        let settings = Settings {
            conflicts: conflicts(info)?,
            n,
            r,
            w,
            sloppy,
            ttl_ms,
            audit: info.audit.clone(),
            feed,
        };
        let new = |scan_only| {
            let chain = ChainName {
                backup: self.number,
                began: now(),
                nonce: rand::random(),
                keyspace: name.clone(),
            };
            (chain, Tip { scan_only, ..Tip::default() })
        };
        // After a gap the next way is tried. A mere scan has no gaps, but the next backup can't build on it.
        let anew = feed.then_some(false).into_iter().chain([true]).map(new);
        let mut is_stalled = false;
        for (chain, tip) in self.chain_to_extend(info, last).await?.into_iter().chain(anew) {
            if is_stalled && !tip.scan_only {
                continue;
            }
            let mut writer = Writer { store: self.store, chain, tip, draft: Draft::default(), upload: None };
            let outcome = writer.follow(self.cluster).await;
            // After an error of the cluster, this keeps the work for the next attempt.
            let written = writer.settle().await;
            let mark_ms = match outcome? {
                Outcome::Mark(mark) => written.map(|()| mark)?,
                Outcome::Stalled(why) => {
                    note(format!("backup: {name} is scanned without its feed: {why}"));
                    is_stalled = true;
                    continue;
                }
                Outcome::Gap(why) => {
                    note(format!("backup: {name} is scanned anew: {why}"));
                    continue;
                }
            };
            let Writer { chain, mut tip, .. } = writer;
            let base = last.filter(|(_, last)| last.chain == chain).map(|(_, last)| &last.tip);
            let records = tip.records.saturating_sub(base.map_or(0, |base| base.records));
            let bytes = tip.stored_bytes.saturating_sub(base.map_or(0, |base| base.stored_bytes));
            tip.pieces = base.map_or(0, |base| base.pieces + u32::from(records > 0));
            return Ok(Saved {
                name: name.clone(),
                settings,
                mark_ms,
                chain,
                tip,
                incremental: base.is_some(),
                records,
                bytes,
            });
        }
        Err(CliError::error("the keyspace was replaced during its scan"))
    }

    /// The chain of a stopped backup, or that of the last one. The node finds out if its cursor is of an earlier keyspace of this name.
    async fn chain_to_extend(
        &self,
        info: &proto::KeyspaceInfo,
        last: Option<&(u32, Saved)>,
    ) -> Result<Option<(ChainName, Tip)>, CliError> {
        let finished = last.map_or(0, |(number, _)| *number);
        if let Some(name) =
            self.chains.iter().rfind(|chain| chain.keyspace == info.name && chain.backup > finished)
            && let Some(tip) = stopped_at(&Chain::list(self.store, name).await?, &Tip::default(), info).await
        {
            return Ok(Some((name.clone(), tip)));
        }
        let Some((_, last)) = last.filter(|(_, last)| info.feed && last.tip.takes_a_piece()) else {
            return Ok(None);
        };
        let chain = Chain::list(self.store, &last.chain).await?;
        if !chain.seems_whole(&last.tip) {
            let damage = self.store.error(&last.chain.path(), "a file is missing or cut short");
            note(format!("backup: {} is scanned anew: {damage}", info.name));
            return Ok(None);
        }
        Ok(Some((
            last.chain.clone(),
            stopped_at(&chain, &last.tip, info).await.unwrap_or_else(|| last.tip.clone()),
        )))
    }
}

/// How far a stopped backup has come behind `known`, if it can go on from there.
async fn stopped_at(chain: &Chain, known: &Tip, info: &proto::KeyspaceInfo) -> Option<Tip> {
    let mut files = chain.read(
        chain.newest_first().filter(|name| known.segment.is_none_or(|known| name.number > known.number)),
    );
    loop {
        let (name, file) = files.recv().await?;
        let segment = chain.decode(name, file).ok()?;
        let is_usable = if segment.tip.scan_only { segment.written > ago(SCAN_PAUSE_MAX) } else { info.feed };
        if !is_usable || !chain.seems_whole(&segment.tip) {
            return None;
        }
        if !segment.tip.cursor.is_empty() {
            note(format!(
                "backup: {} goes on behind record {} (--full begins anew)",
                info.name,
                thousands(segment.tip.records)
            ));
            return Some(segment.tip);
        }
    }
}

/// Fills one segment while the one before is compressed and written.
struct Writer<'a> {
    store: &'a Store,
    chain: ChainName,
    tip: Tip,
    draft: Draft,
    /// It gives the name and the size of the file.
    upload: Option<JoinHandle<Result<(SegmentName, u64), CliError>>>,
}

impl Writer<'_> {
    async fn follow(&mut self, cluster: &Cluster) -> Result<Outcome, CliError> {
        let mut stream = cluster.routed.watch_raw(proto::WatchRequest {
            keyspace: self.chain.keyspace.clone(),
            begin: proto::WatchFrom::Start.into(),
            cursor: parse_base64("cursor", &self.tip.cursor)?.into(),
            whole: true,
            scan_only: self.tip.scan_only,
            ..Default::default()
        });
        let before = self.tip.records;
        let mut progress = None;
        let mut flushed = Instant::now();
        let mut moved = Instant::now();
        loop {
            let message = match stream.next().await {
                Err(error) if error.is_gap() => return Ok(Outcome::Gap(error.message)),
                Err(error) if error.code == tonic::Code::Unavailable && !self.tip.scan_only => {
                    return Ok(Outcome::Stalled(error.message));
                }
                other => other?.ok_or_else(|| CliError::error("the stream has ended without a mark"))?,
            };
            if context_text(&message.cursor) != self.tip.cursor {
                moved = Instant::now();
            }
            self.add(&message).await?;
            if message.mark_ms > 0 || self.draft.is_worth_a_file() || flushed.elapsed() >= SEGMENT_EVERY {
                self.flush().await?;
                flushed = Instant::now();
            }
            if message.mark_ms > 0 {
                return Ok(Outcome::Mark(WallMs(message.mark_ms)));
            }
            let share = cluster.share(&message);
            let waits = if moved.elapsed() < STALL_SHOWN_AFTER {
                ""
            } else {
                "; waiting for replicas (see `quoral status`)"
            };
            let text =
                format!("{}, {} records{waits}", self.chain.keyspace, thousands(self.tip.records - before));
            progress.get_or_insert_with(|| Progress::new("backup", share.unwrap_or(0.0))).tell(&text, share);
        }
    }

    async fn add(&mut self, message: &proto::WatchResponse) -> Result<(), CliError> {
        // No backup may go on from the middle of a message: it would miss keys, or have a key of the scan twice.
        self.tip.cursor.clear();
        for proto::Change { key, sort, record, .. } in &message.changes {
            if self.draft.is_full() {
                self.flush().await?;
            }
            let size = self.draft.push(Event { is_scanned: message.scanned, key, sort, record });
            let bytes =
                if message.scanned { &mut self.tip.scanned_bytes } else { &mut self.tip.changed_bytes };
            *bytes = bytes.saturating_add(size);
            self.tip.records = self.tip.records.saturating_add(1);
        }
        self.tip.cursor = context_text(&message.cursor);
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), CliError> {
        self.settle().await?;
        if !self.draft.is_empty() {
            let draft = std::mem::take(&mut self.draft);
            self.upload =
                Some(tokio::spawn(upload(self.store.clone(), self.chain.clone(), self.tip.clone(), draft)));
        }
        Ok(())
    }

    /// Waits until all that was flushed is stored.
    async fn settle(&mut self) -> Result<(), CliError> {
        if let Some(upload) = self.upload.take() {
            let (name, size) = joined(upload).await?;
            self.tip.segment = Some(name);
            self.tip.stored_bytes += size;
        }
        Ok(())
    }
}

async fn upload(
    store: Store,
    chain: ChainName,
    tip: Tip,
    draft: Draft,
) -> Result<(SegmentName, u64), CliError> {
    let encoded = joined(spawn_blocking(move || draft.encode(tip, now()))).await;
    let (name, bytes) =
        encoded.map_err(|error| store.error(&chain.path(), format!("the next file: {error}")))?;
    let size = bytes.len() as u64;
    store.write(&chain.path_of(name), bytes).await.map(|()| (name, size))
}
