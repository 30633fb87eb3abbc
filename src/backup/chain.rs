//! Reads the files of a chain, and proves that none is missing or damaged.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::sync::mpsc;

use super::error::BackupError;
use super::manifest::Tip;
use super::names::{CHAINS, ChainName, SegmentName};
use super::observer::Observer;
use super::segment::{Event, SEGMENT_BYTES, Segment};
use super::store::{READS_IN_FLIGHT, Store};
use crate::types::policy::Conflicts;
use crate::version::restored::restored;

/// Files are read ahead in groups of about this size.
const READ_AHEAD_BYTES: u64 = 8 << 20;

/// The chains of a store, the oldest first.
pub async fn chains(store: &Store) -> Result<BTreeSet<ChainName>, BackupError> {
    Ok(store.list(CHAINS).await?.folders.iter().filter_map(|name| ChainName::parse(name)).collect())
}

/// The folder of a chain. It may have files of stopped and of concurrent backups too.
pub struct Chain {
    store: Store,
    name: ChainName,
    sizes: BTreeMap<SegmentName, u64>,
}

/// A good segment, and its numbers of events of the scan and of the feed.
#[derive(Clone, Copy)]
pub struct Checked {
    pub name: SegmentName,
    pub scanned: u64,
    pub changed: u64,
    /// The number of changes of a history. The old images of their keys count as `changed`.
    pub new_images: u64,
}

impl Checked {
    pub fn events(&self) -> u64 {
        self.scanned + self.changed + self.new_images
    }
}

impl Chain {
    pub async fn list(store: &Store, name: &ChainName) -> Result<Chain, BackupError> {
        let files = store.list(&name.path()).await?.files;
        let sizes =
            files.iter().filter_map(|(name, size)| Some((SegmentName::parse(name)?, *size))).collect();
        Ok(Chain { store: store.clone(), name: name.clone(), sizes })
    }

    pub fn newest_first(&self) -> impl Iterator<Item = SegmentName> {
        self.sizes.keys().rev().copied()
    }

    pub fn error(&self, segment: SegmentName, problem: String) -> BackupError {
        self.store.error(&self.name.path_of(segment), problem)
    }

    /// Finds files that are missing or cut short, without reading any.
    pub fn seems_whole(&self, tip: &Tip) -> bool {
        let Some(last) = tip.segment else { return true };
        let numbers: BTreeSet<u32> = self.sizes.range(..=last).map(|(name, _)| name.number).collect();
        let bytes: u64 = self.sizes.range(..=last).map(|(_, size)| size).sum();
        self.sizes.contains_key(&last) && numbers.into_iter().eq(1..=last.number) && bytes >= tip.stored_bytes
    }

    /// Delivers these files in this order. It reads ahead until the receiver is dropped.
    pub fn read(
        &self,
        names: impl Iterator<Item = SegmentName>,
    ) -> mpsc::Receiver<(SegmentName, Result<Bytes, BackupError>)> {
        let files: Vec<_> = names.map(|name| (name, self.sizes.get(&name).copied().unwrap_or(0))).collect();
        let (send, receive) = mpsc::channel(1);
        let store = self.store.clone();
        let chain = self.name.clone();
        tokio::spawn(async move {
            let mut files = files.into_iter().peekable();
            let read = |name| {
                let (store, path) = (&store, chain.path_of(name));
                async move { (name, store.read(&path, SEGMENT_BYTES).await) }
            };
            // Waiting for room first keeps one large file less in memory.
            while files.peek().is_some() && send.reserve().await.is_ok() {
                let mut group = Vec::new();
                let mut bytes = 0_u64;
                while let Some((name, size)) =
                    files.next_if(|_| group.len() < READS_IN_FLIGHT && bytes < READ_AHEAD_BYTES)
                {
                    bytes = bytes.saturating_add(size);
                    group.push(read(name));
                }
                for file in join_all(group).await {
                    let _ = send.send(file).await;
                }
            }
        });
        receive
    }

    pub fn decode(
        &self,
        name: SegmentName,
        file: Result<Bytes, BackupError>,
    ) -> Result<Segment, BackupError> {
        Segment::decode(name, &file?).map_err(|why| self.error(name, why))
    }

    /// Shows `visit` each event of these files.
    pub async fn visit(
        &self,
        names: impl Iterator<Item = SegmentName>,
        mut visit: impl FnMut(&Event<'_>),
    ) -> Result<(), BackupError> {
        let mut files = self.read(names);
        while let Some((name, file)) = files.recv().await {
            let segment = self.decode(name, file)?;
            for event in segment.events().map_err(|why| self.error(name, why))? {
                visit(&event);
            }
        }
        Ok(())
    }

    /// Reads each file and each record up to `tip`. Returns the files, the newest first.
    pub async fn check(
        &self,
        tip: &Tip,
        conflicts: Conflicts,
        observer: &dyn Observer,
    ) -> Result<Vec<Checked>, BackupError> {
        self.check_behind(tip, conflicts, 0, observer).await.map_err(|(_, error)| error)
    }

    /// Leaves out the files up to the number `known`. An error has the number of its file.
    pub async fn check_behind(
        &self,
        tip: &Tip,
        conflicts: Conflicts,
        known: u32,
        observer: &dyn Observer,
    ) -> Result<Vec<Checked>, (u32, BackupError)> {
        let Some(last) = tip.segment else { return Ok(Vec::new()) };
        let mut progress = observer.begin("verify");
        let mut checked = Vec::new();
        let mut wanted = last;
        let mut files = self.read(self.newest_first().filter(|name| *name <= last && name.number > known));
        while self.sizes.contains_key(&wanted)
            && let Some((name, file)) = files.recv().await
        {
            if name != wanted {
                continue;
            }
            let segment = self.decode(name, file).map_err(|error| (name.number, error))?;
            checked.push(
                check_events(name, &segment, conflicts)
                    .map_err(|why| (name.number, self.error(name, why)))?,
            );
            let Some(previous) = segment.previous.filter(|previous| previous.number > known) else {
                return Ok(checked);
            };
            wanted = previous;
            let share = 1.0 - segment.tip.stored_bytes as f64 / tip.stored_bytes as f64;
            progress
                .advance(&format!("{}, {} of {} files", self.name.label, checked.len(), last.number), share);
        }
        Err((wanted.number, self.error(wanted, "is missing".into())))
    }
}

fn check_events(name: SegmentName, segment: &Segment, conflicts: Conflicts) -> Result<Checked, String> {
    let events = segment.events()?;
    for event in events.iter().filter(|event| !event.record.is_empty()) {
        restored(event.record, conflicts)
            .map_err(|why| format!("has a record that can't be restored: {why}"))?;
    }
    let scanned = events.iter().filter(|event| event.is_scanned).count() as u64;
    let new_images = events.iter().filter(|event| event.changed_at.is_some()).count() as u64;
    let changed = events.len() as u64 - scanned - new_images;
    Ok(Checked { name, scanned, changed, new_images })
}
