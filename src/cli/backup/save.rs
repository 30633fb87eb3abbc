//! Saves one keyspace: finds the chain to extend, and writes its stream to segments up to the first mark.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::Instant;

use super::cluster::Cluster;
use super::waits::for_nodes;
use crate::backup::base::Base;
use crate::backup::chain::Chain;
use crate::backup::manifest::{Saved, Settings, Tip};
use crate::backup::names::{ChainKind, ChainName, SegmentName, label};
use crate::backup::segment::{Draft, Event};
use crate::backup::store::{Store, joined};
use crate::cli::columns::show_size;
use crate::cli::output::{CliError, Exit, context_text, note, parse_base64};
use crate::cli::progress::{Progress, thousands};
use crate::cli::request::{conflicts, millis};
use crate::dynamodb::table::Table;
use crate::feed::cursor::Cursor;
use crate::proto;
use crate::text::escape::excerpt;
use crate::types::ids::{Incarnation, NodeId};
use crate::types::limits::RECORD_BYTES_MAX;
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
    pub base: &'a Base,
}

/// The newest incarnation of each node that a cursor knows.
type Incarnations = BTreeMap<NodeId, Incarnation>;

fn incarnations(cursor: &[u8]) -> Incarnations {
    let journals = Cursor::decode(cursor).into_iter().flat_map(|cursor| cursor.bookmarks.into_keys());
    journals.map(|journal| (journal.node, journal.incarnation)).collect()
}

enum Outcome {
    Mark(WallMs),
    Gap(String),
    /// A journal can wait for a node that is down, while a scan needs only a majority.
    Stalled(String),
}

impl Saver<'_> {
    pub async fn save(&self, info: &proto::KeyspaceInfo) -> Result<Saved, CliError> {
        let last = self.base.last.get(&info.name).map(|(_, last)| last);
        let proto::KeyspaceInfo { ref name, n, n_grows, r, w, sloppy, ttl_ms, feed, .. } = *info;
        let table = Table::from_json(&info.table)?;
        let settings = Settings {
            conflicts: conflicts(info)?,
            n,
            n_grows,
            r,
            w,
            sloppy,
            ttl_ms,
            audit: info.audit.clone(),
            feed,
            indexes: if table.is_some() { Vec::new() } else { self.cluster.indexes(name).await? },
            table,
        };
        let new = |scan_only| (self.new_chain(name, ChainKind::Records), Tip { scan_only, ..Tip::default() });
        // After a gap the next way is tried. A mere scan has one only if all nodes are restarted, but the next backup can't build on it.
        let anew = feed.then_some(false).into_iter().chain([true; 2]).map(new);
        let mut is_stalled = false;
        for (chain, tip) in self.chain_to_extend(info, last).await?.into_iter().chain(anew) {
            if is_stalled && !tip.scan_only {
                continue;
            }
            self.cluster.check_readable(info).await?;
            let base = last.filter(|last| last.chain == chain).map(|last| &last.tip);
            if base.is_none() {
                self.cluster.check_undamaged(info).await?;
            }
            let incarnations = incarnations(&parse_base64("cursor", &base.unwrap_or(&tip).cursor)?);
            let mut writer = Writer { incarnations, ..Writer::new(self, name, chain, tip) };
            let outcome = writer.follow(n).await;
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
                whole: None,
                changes: None,
            });
        }
        Err(CliError::new(Exit::Unavailable, "all nodes were restarted during each of its scans"))
    }

    /// Names a chain that this backup begins now.
    pub fn new_chain(&self, keyspace: &str, kind: ChainKind) -> ChainName {
        let Base { number, nonce, .. } = *self.base;
        ChainName { backup: number, began: self.cluster.clock(), nonce, label: label(keyspace), kind }
    }

    /// Whether some of the keyspace was read before this backup began, and no feed has brought the changes since.
    pub fn has_resumed_scan(&self, saved: &Saved) -> bool {
        saved.tip.scan_only && saved.chain.nonce != self.base.nonce
    }

    /// Adds records that were read after all others to the chains. Both maps are keyed by the ids of the keyspaces.
    pub async fn append_all(
        &self,
        all: &mut BTreeMap<u32, Saved>,
        mut changes: BTreeMap<u32, Vec<proto::Change>>,
    ) -> Result<(), CliError> {
        for (id, saved) in all {
            let Some(changes) = changes.remove(id) else { continue };
            let mut writer = Writer::new(self, &saved.name, saved.chain.clone(), saved.tip.clone());
            let cursor = parse_base64("cursor", &saved.tip.cursor)?.into();
            writer.add(&proto::WatchResponse { changes, cursor, ..Default::default() }).await?;
            let mut tip = writer.finish().await?;
            // A restore reads a file for each piece, and this is one more.
            tip.pieces += 1;
            saved.records += tip.records - saved.tip.records;
            saved.bytes += tip.stored_bytes - saved.tip.stored_bytes;
            saved.tip = tip;
        }
        Ok(())
    }

    /// The chain of a stopped backup, or that of the last one. The node finds out if its cursor is of an
    /// earlier keyspace of this name.
    async fn chain_to_extend(
        &self,
        info: &proto::KeyspaceInfo,
        last: Option<&Saved>,
    ) -> Result<Option<(ChainName, Tip)>, CliError> {
        let now = self.cluster.clock();
        if let Some(name) = self.base.stopped.get(&info.name)
            && let Some(tip) =
                stopped_at(&Chain::list(self.store, name).await?, &Tip::default(), info, now).await
        {
            return Ok(Some((name.clone(), tip)));
        }
        let Some(last) = last else { return Ok(None) };
        let chain = Chain::list(self.store, &last.chain).await?;
        if !chain.seems_whole(&last.tip) {
            let damage = self.store.error(&last.chain.path(), "a file is missing or cut short");
            note(format!("backup: {} is scanned anew: {damage}", info.name));
            return Ok(None);
        }
        let tip = stopped_at(&chain, &last.tip, info, now).await.unwrap_or(last.tip.clone());
        Ok(Some((last.chain.clone(), tip)))
    }
}

/// How far a stopped backup has come behind `known`, if it can go on from there.
async fn stopped_at(chain: &Chain, known: &Tip, info: &proto::KeyspaceInfo, now: WallMs) -> Option<Tip> {
    let mut files = chain.read(
        chain.newest_first().filter(|name| known.segment.is_none_or(|known| name.number > known.number)),
    );
    loop {
        let (name, file) = files.recv().await?;
        let segment = chain.decode(name, file).ok()?;
        let is_recent = now.0.checked_sub(segment.written.0).is_some_and(|ms| ms < millis(SCAN_PAUSE_MAX));
        let is_usable = if segment.tip.scan_only { is_recent } else { info.feed };
        if !is_usable || !chain.seems_whole(&segment.tip) {
            return None;
        }
        if !segment.tip.cursor.is_empty() {
            note(format!(
                "backup: {} resumes after record {} (--full starts over)",
                info.name,
                thousands(segment.tip.records)
            ));
            return Some(segment.tip);
        }
    }
}

/// Fills one segment while the one before is compressed and written.
pub struct Writer<'a> {
    cluster: &'a Cluster,
    store: &'a Store,
    keyspace: &'a str,
    chain: ChainName,
    tip: Tip,
    /// Those of the last backup, or of the beginning of the scan.
    incarnations: Incarnations,
    draft: Draft,
    /// It gives the name and the size of the file.
    upload: Option<JoinHandle<Result<(SegmentName, u64), CliError>>>,
}

impl<'a> Writer<'a> {
    pub fn new(saver: &Saver<'a>, keyspace: &'a str, chain: ChainName, tip: Tip) -> Writer<'a> {
        let Saver { cluster, store, .. } = *saver;
        let incarnations = Incarnations::new();
        Writer { cluster, store, keyspace, chain, tip, incarnations, draft: Draft::default(), upload: None }
    }

    /// `n` is the number of replicas.
    async fn follow(&mut self, n: u32) -> Result<Outcome, CliError> {
        let cluster = self.cluster;
        let mut stream = cluster.routed.watch_raw(proto::WatchRequest {
            keyspace: self.keyspace.to_owned(),
            begin: proto::WatchFrom::Start.into(),
            cursor: parse_base64("cursor", &self.tip.cursor)?.into(),
            whole: true,
            scan_only: self.tip.scan_only,
            ..Default::default()
        });
        let before = self.tip.records;
        let mut progress = None;
        let mut flushed = Instant::now();
        // How long this has waited for the nodes since the cursor last moved. Time spent on writing files is left
        // out, so that a slow backup target is not reported as slow replicas.
        let mut stalled = Duration::ZERO;
        loop {
            let asked = Instant::now();
            let message = match for_nodes("backup", self.keyspace, stream.next()).await {
                Err(error) if error.is_gap() => return Ok(Outcome::Gap(error.message)),
                Err(error) if error.code == tonic::Code::Unavailable && !self.tip.scan_only => {
                    return Ok(Outcome::Stalled(error.message));
                }
                other => other?.ok_or_else(|| CliError::error("the stream has ended without a watermark"))?,
            };
            if let Some(why) = self.doubt(&message, n).await {
                return Ok(Outcome::Gap(why.into()));
            }
            let has_moved = context_text(&message.cursor) != self.tip.cursor;
            stalled = if has_moved { Duration::ZERO } else { stalled + asked.elapsed() };
            self.add(&message).await?;
            if message.mark_ms > 0 || self.draft.is_worth_a_file() || flushed.elapsed() >= SEGMENT_EVERY {
                self.flush().await?;
                flushed = Instant::now();
            }
            if message.mark_ms > 0 {
                return Ok(Outcome::Mark(WallMs(message.mark_ms)));
            }
            let share = cluster.share(&message);
            let waits =
                if stalled < STALL_SHOWN_AFTER { "" } else { "; waiting for replicas (see `quoral status`)" };
            let text = format!("{}, {} records{waits}", self.keyspace, thousands(self.tip.records - before));
            progress.get_or_insert_with(|| Progress::new("backup", share.unwrap_or(0.0))).tell(&text, share);
        }
    }

    /// Says why the cluster may have lost what the chain has, where no journal can make a gap (rule 16).
    async fn doubt(&mut self, message: &proto::WatchResponse, n: u32) -> Option<&'static str> {
        if self.tip.scan_only {
            // Each new call of the stream begins with a message that is no page.
            let is_resumed = !message.scanned && message.mark_ms == 0 && !self.tip.cursor.is_empty();
            // Pages can wait in buffers for long, so the time of the last one says nothing about the nodes.
            let is_doubted = is_resumed && self.cluster.has_restarted_since(self.chain.began).await;
            return is_doubted.then_some("all nodes were restarted during its scan");
        }
        let incarnations = incarnations(&message.cursor).into_iter();
        let renewed = incarnations
            .filter(|(node, incarnation)| {
                self.incarnations.entry(*node).or_insert(*incarnation).0 < incarnation.0
            })
            .count();
        (renewed > n as usize / 2).then_some("a majority of its replicas may have lost data")
    }

    async fn add(&mut self, message: &proto::WatchResponse) -> Result<(), CliError> {
        // No backup may go on from the middle of a message: it would miss keys, or have a key of the scan twice.
        self.tip.cursor.clear();
        for proto::Change { key, sort, record, .. } in &message.changes {
            if record.len() > RECORD_BYTES_MAX {
                note_large(self.keyspace, key, sort, record.len());
            }
            self.push(Event { is_scanned: message.scanned, changed_at: None, key, sort, record }).await?;
        }
        self.tip.cursor = context_text(&message.cursor);
        Ok(())
    }

    pub async fn push(&mut self, event: Event<'_>) -> Result<(), CliError> {
        if self.draft.is_full() {
            self.flush().await?;
        }
        let bytes = if event.is_scanned { &mut self.tip.scanned_bytes } else { &mut self.tip.changed_bytes };
        *bytes = bytes.saturating_add(self.draft.push(event));
        self.tip.records = self.tip.records.saturating_add(1);
        Ok(())
    }

    /// Ends the file here, if it has its usual size.
    pub async fn flush_if_large(&mut self) -> Result<(), CliError> {
        if self.draft.is_worth_a_file() { self.flush().await } else { Ok(()) }
    }

    /// Stores all events, and returns the end of the chain.
    pub async fn finish(mut self) -> Result<Tip, CliError> {
        self.flush().await?;
        self.settle().await?;
        Ok(self.tip)
    }

    async fn flush(&mut self) -> Result<(), CliError> {
        self.settle().await?;
        if !self.draft.is_empty() {
            let draft = std::mem::take(&mut self.draft);
            self.upload = Some(tokio::spawn(upload(
                self.store.clone(),
                self.chain.clone(),
                self.tip.clone(),
                draft,
                self.cluster.clock(),
            )));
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

/// Names a record that is larger than `RECORD_BYTES_MAX`. It costs much memory and time in each backup and restore,
/// and the owner of the data probably does not know that its siblings have piled up.
fn note_large(keyspace: &str, key: &[u8], sort: &[u8], bytes: usize) {
    let sort = if sort.is_empty() { String::new() } else { format!(" with sort key \"{}\"", excerpt(sort)) };
    note(format!(
        "backup: key \"{}\"{sort} of {keyspace} has {} of siblings. All are saved; a put with their context replaces them by one",
        excerpt(key),
        show_size(bytes as u64)
    ));
}

async fn upload(
    store: Store,
    chain: ChainName,
    tip: Tip,
    draft: Draft,
    now: WallMs,
) -> Result<(SegmentName, u64), CliError> {
    let encoded = joined(spawn_blocking(move || draft.encode(tip, now))).await;
    let (name, bytes) =
        encoded.map_err(|error| store.error(&chain.path(), format!("the next file: {error}")))?;
    let size = bytes.len() as u64;
    store.write(&chain.path_of(name), bytes).await?;
    Ok((name, size))
}
