//! Imports a chain into a closed keyspace, and proves by a scan that both are equal.
//!
//! A stopped restore needs no checkpoint, and can go on from another machine. Keys are always imported in the same order, and only a few
//! imports are in flight. So the number of keys in the keyspace tells how many at the beginning of that order are surely there.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::cluster::Cluster;
use super::terminal::Terminal;
use super::waits::for_nodes;
use crate::backup::chain::{Chain, Checked};
use crate::backup::cut::{Chosen, Cut};
use crate::backup::error::BackupError;
use crate::backup::last_events::{KEYS_IN_A_PASS, LastEvents};
use crate::backup::manifest::Saved;
use crate::backup::names::ChainKind;
use crate::backup::parts::parts;
use crate::backup::segment::Event;
use crate::backup::store::{Store, joined};
use crate::backup::sums::Sums;
use crate::cli::output::{CliError, Exit, note};
use crate::cli::progress::{Progress, thousands};
use crate::cli::request::millis;
use crate::proto;
use crate::types::limits::{CLOCK_SKEW_MAX, RECORD_BYTES_MAX};
use crate::types::time::WallMs;
use crate::version::codec::{BadBytes, decode_record};

const BATCH_RECORDS: usize = 1_000;
const BATCH_BYTES: usize = 1 << 20;
/// A few imports at a time keep the nodes busy while one of them waits for a disk.
const BATCHES_IN_FLIGHT: usize = 4;
/// Only large records reach this limit.
const BYTES_IN_FLIGHT: usize = 16 << 20;
/// A record that is too large for one import is sent in parts with up to this many bytes of values. The parts are
/// large, because the nodes rewrite the whole merged record after each part.
const PART_BYTES: usize = RECORD_BYTES_MAX / 2;
/// An import is repeated for this long, which is enough for the restart of a node.
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The backup of a keyspace whose files are all good.
pub struct Source {
    chain: Chain,
    keyspace: String,
    /// The newest comes first.
    files: Vec<Checked>,
    /// Set if the records are set back to a moment between two backups.
    cut: Option<Cut>,
}

impl Source {
    pub async fn verify(store: &Store, saved: &Saved, cut: Option<Cut>) -> Result<Source, BackupError> {
        let chain = Chain::list(store, &saved.chain).await?;
        let files = chain.check(&saved.tip, saved.settings.conflicts, &Terminal).await?;
        Ok(Source { files, chain, keyspace: saved.name.clone(), cut })
    }

    fn all_files(&self) -> impl Iterator<Item = &Checked> {
        self.files.iter().chain(self.cut.iter().flat_map(|cut| &cut.files))
    }

    /// Shows `visit` the event that each key gets, if that has a value at the time `now`.
    pub async fn replay(
        &self,
        now: WallMs,
        mut visit: impl AsyncFnMut(Event<'_>) -> Result<(), CliError>,
    ) -> Result<Sums, CliError> {
        let Source { chain, keyspace, files, cut } = self;
        let mut last = LastEvents::new(self.all_files().map(|file| file.changed).sum(), KEYS_IN_A_PASS);
        let all = last.passes() * self.all_files().map(Checked::events).sum::<u64>();
        let mut done = 0;
        let mut sums = Sums::new(now);
        let mut progress = Progress::new("restore", 0.0);
        for pass in 0..last.passes() {
            last.begin(pass);
            let during_scan =
                files.iter().skip_while(|file| file.scanned == 0).filter(|file| file.changed > 0);
            progress.tell(&format!("{keyspace}, reading its changes"), None);
            chain.visit(during_scan.map(|file| file.name), |event| last.announce(event)).await?;
            let mut chosen = match cut {
                Some(cut) => cut.choose(&last).await?,
                None => Chosen::default(),
            };
            let changes = cut.iter().map(|cut| (&cut.chain, &cut.files, ChainKind::Changes));
            for (chain, files, kind) in [(chain, files, ChainKind::Records)].into_iter().chain(changes) {
                let mut reader = chain.read(files.iter().map(|file| file.name));
                while let Some((name, file)) = reader.recv().await {
                    let segment = chain.decode(name, file)?;
                    let mut events = segment.events().map_err(|why| chain.error(name, why))?;
                    done += events.len();
                    events.reverse();
                    events.retain(|event| match kind {
                        ChainKind::Records => last.is_last(event) && !chosen.has_key(event),
                        ChainKind::Changes => chosen.take(event),
                    });
                    for event in events.into_iter().rev().filter(|event| !event.record.is_empty()) {
                        let has_value =
                            add(&mut sums, &event, now).map_err(|bad| chain.error(name, bad.to_string()))?;
                        if has_value {
                            visit(event).await?;
                        }
                    }
                    progress.tell(
                        &format!("{keyspace}, {} keys", thousands(sums.keys)),
                        Some(done as f64 / all as f64),
                    );
                }
            }
        }
        Ok(sums)
    }

    /// Returns the sums of the backup, and whether the keyspace is equal to it.
    pub async fn compare(&self, cluster: &Cluster, keyspace: &str) -> Result<(Sums, bool), CliError> {
        let now = cluster.now();
        let saved = self.replay(now, async |_| Ok(())).await?;
        let is_equal = agree(cluster, &saved, &stored(cluster, keyspace, now).await?);
        Ok((saved, is_equal))
    }

    /// Returns the sums of the backup. The keyspace stays closed.
    pub async fn fill(
        &self,
        cluster: &Cluster,
        keyspace: &str,
        restoring: &str,
        was_begun: bool,
    ) -> Result<Sums, CliError> {
        let now = cluster.now();
        let present = if was_begun { stored(cluster, keyspace, now).await?.keys } else { 0 };
        let mut skipped = present.saturating_sub((BATCHES_IN_FLIGHT * BATCH_RECORDS) as u64);
        if was_begun {
            note(format!("restore: {keyspace} resumes after key {}", thousands(skipped)));
        }
        loop {
            let mut imports = Imports {
                cluster,
                keyspace,
                restoring,
                to_skip: skipped,
                batch: Vec::new(),
                bytes: 0,
                in_flight: VecDeque::new(),
            };
            let saved = self.replay(now, async |event| imports.push(event).await).await?;
            imports.finish().await?;
            let found = stored(cluster, keyspace, now).await?;
            if agree(cluster, &saved, &found) {
                return Ok(saved);
            }
            // Keys that were skipped may have been lost with a disk since.
            if std::mem::take(&mut skipped) == 0 {
                let text = format!(
                    "its {} keys and their values are not the {} of the backup",
                    found.keys, saved.keys
                );
                return Err(CliError::error(text));
            }
            note(format!("restore: {keyspace} lacks some of its earlier keys, so all are imported again"));
        }
    }
}

/// Adds the values that an event has at the time `now`. Returns whether there are any.
fn add(sums: &mut Sums, event: &Event<'_>, now: WallMs) -> Result<bool, BadBytes> {
    let mut values = decode_record(event.record)?.live(WallMs(0));
    let expired = values.extract_if(.., |value| value.expires_at.is_some_and(|at| at <= now));
    sums.expired += expired.count() as u64;
    sums.add(event.key, event.sort, &values);
    Ok(!values.is_empty())
}

async fn stored(cluster: &Cluster, keyspace: &str, now: WallMs) -> Result<Sums, CliError> {
    let mut sums = Sums::new(now);
    let scan = cluster.scan(keyspace, now, |change, values| {
        sums.add(&change.key, &change.sort, values);
        Ok(())
    });
    scan.await.map(|()| sums)
}

fn agree(cluster: &Cluster, saved: &Sums, found: &Sums) -> bool {
    saved.agree_after(found, WallMs(cluster.now().0.saturating_add(millis(CLOCK_SKEW_MAX))))
}

struct Imports<'a> {
    cluster: &'a Cluster,
    keyspace: &'a str,
    restoring: &'a str,
    to_skip: u64,
    batch: Vec<proto::WholeRecord>,
    bytes: usize,
    /// Each has its size. The oldest is awaited first, so none falls far behind.
    in_flight: VecDeque<(usize, JoinHandle<Result<(), CliError>>)>,
}

impl Imports<'_> {
    async fn push(&mut self, event: Event<'_>) -> Result<(), CliError> {
        if self.to_skip > 0 {
            self.to_skip -= 1;
            return Ok(());
        }
        // These are copies, because slices could keep a whole segment in memory for each record.
        let [key, sort] = [event.key, event.sort].map(Bytes::copy_from_slice);
        if event.record.len() <= RECORD_BYTES_MAX {
            return self.add(key, sort, Bytes::copy_from_slice(event.record)).await;
        }
        let parts = parts(event.record, PART_BYTES).map_err(|bad| CliError::error(bad.to_string()))?;
        for part in parts {
            self.add(key.clone(), sort.clone(), part.into()).await?;
        }
        Ok(())
    }

    async fn add(&mut self, key: Bytes, sort: Bytes, record: Bytes) -> Result<(), CliError> {
        self.bytes += key.len() + sort.len() + record.len();
        self.batch.push(proto::WholeRecord { key, sort, record });
        if self.batch.len() < BATCH_RECORDS && self.bytes < BATCH_BYTES {
            return Ok(());
        }
        self.send();
        self.wait_for_fewer_than(BATCHES_IN_FLIGHT).await
    }

    fn send(&mut self) {
        let records = std::mem::take(&mut self.batch);
        let request = proto::ImportRequest {
            keyspace: self.keyspace.into(),
            records,
            restoring: self.restoring.into(),
        };
        self.in_flight.push_back((
            std::mem::take(&mut self.bytes),
            tokio::spawn(import(self.cluster.routed.clone(), request)),
        ));
    }

    async fn wait_for_fewer_than(&mut self, batches: usize) -> Result<(), CliError> {
        while (self.in_flight.len() >= batches
            || self.in_flight.iter().map(|(bytes, _)| bytes).sum::<usize>() > BYTES_IN_FLIGHT)
            && let Some((_, oldest)) = self.in_flight.pop_front()
        {
            for_nodes("restore", self.keyspace, joined(oldest)).await?;
        }
        Ok(())
    }

    async fn finish(mut self) -> Result<(), CliError> {
        if !self.batch.is_empty() {
            self.send();
        }
        self.wait_for_fewer_than(1).await
    }
}

async fn import(client: quoral_client::Client, request: proto::ImportRequest) -> Result<(), CliError> {
    let until = Instant::now() + RETRY_FOR;
    loop {
        match client.import(request.clone()).await.map_err(CliError::from) {
            Err(error)
                if matches!(error.exit, Exit::Unavailable | Exit::Unknown) && Instant::now() < until =>
            {
                sleep(RETRY_PAUSE).await
            }
            result => return result,
        }
    }
}
