//! The engine's side of [`Upkeep`]: drops of spans, the check of all files, and lost ranges.

use std::sync::atomic::Ordering;

use super::Lsm;
use super::format::{Walk, Wanted};
use super::salvage::salvage;
use crate::storage::StorageError;
use crate::storage::span::Span;
use crate::storage::upkeep::{CheckedFiles, HeadOf, LostRange, Upkeep};

/// How many keys one call of [`Upkeep::remains`] returns.
const REMAINS: usize = 256;

/// How far a check of the files is. They are read from the newest to the oldest, so files that come meanwhile don't prolong it.
#[derive(Clone, Copy)]
struct Position {
    file: u64,
    offset: u64,
}

impl Position {
    fn encode(self) -> Vec<u8> {
        [&[0][..], &(!self.file).to_be_bytes(), &self.offset.to_be_bytes()].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Position> {
        let (file, offset) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
        Some(Position {
            file: !u64::from_be_bytes(*file),
            offset: u64::from_be_bytes(offset.try_into().ok()?),
        })
    }
}

impl Lsm {
    fn count_damage(&self, why: &str) {
        tracing::warn!(target: "quoral::storage::lsm::upkeep", why, "a damaged file of the storage engine was replaced");
        self.damaged_files.fetch_add(1, Ordering::Relaxed);
    }

    /// A get fails as lost only when [`Upkeep::lost`] has all its losses. Otherwise the healer of an older loss could replace a write
    /// that a newer one has just taken.
    pub(super) fn get(&self, wanted: &Wanted<'_>) -> Result<Option<Vec<u8>>, StorageError> {
        let snapshot = self.tree.snapshot();
        let is_shown = |id| self.lost.lock().iter().any(|shown| shown.id == id);
        match snapshot.get(wanted) {
            Err(StorageError::Lost) if !snapshot.lost_at(wanted.key).all(|lost| is_shown(lost.id())) => {
                Err(StorageError::Corrupt("a table is being salvaged".into()))
            }
            found => found,
        }
    }

    /// Updates what [`Upkeep::lost`] returns. New losses appear there only with `clears_rows`. Otherwise the healer could find a lost
    /// key in the row cache, take it for sound, and not restore it.
    pub(super) fn show_lost(&self, clears_rows: bool) {
        let mut shown = self.lost.lock();
        let snapshot = self.tree.snapshot();
        if clears_rows {
            self.rows.clear();
        }
        let is_shown =
            |id, span: &Span| shown.iter().any(|shown| shown.id == id && shown.span.contains(&span.from));
        let lost = snapshot.lost.iter().filter(|lost| clears_rows || is_shown(lost.id(), &lost.span));
        *shown = lost.map(|lost| LostRange { id: lost.id(), span: Span::clone(&lost.span) }).collect();
    }
}

impl Upkeep for Lsm {
    fn allow_companions(&self, head_of: HeadOf) {
        self.companions.head_of.get_or_init(|| head_of);
    }

    fn drop_spans(&self, spans: &[Span]) -> Result<bool, StorageError> {
        if spans.is_empty() {
            return Ok(true);
        }
        let mut compaction = self.compaction.lock();
        let runs: Vec<u64> = self.tree.snapshot().newest_first().map(|(id, _)| id).collect();
        let dropped = self.disk.write(0, || {
            self.tree.change(|edit| {
                for span in spans.iter().filter(|span| span.from < span.to) {
                    runs.iter().for_each(|id| edit.replace(*id, span, None));
                    edit.forget_lost(None, span);
                }
            })
        });
        compaction.trimmed_at = None;
        self.changes.fetch_add(1, Ordering::Release);
        self.show_lost(false);
        self.rows.forget(spans);
        match dropped {
            Err(StorageError::Full) => Ok(false),
            dropped => dropped.map(|()| true),
        }
    }

    fn check_files(&self, from: &[u8], bytes: u64) -> Result<CheckedFiles, StorageError> {
        let snapshot = self.tree.snapshot();
        let at = Position::decode(from).unwrap_or(Position { file: u64::MAX, offset: 0 });
        let files = snapshot.tables().map(|(_, table)| &table.file).filter(|file| file.info.id <= at.file);
        let Some(file) = files.max_by_key(|file| file.info.id) else {
            if snapshot.log_start.is_some()
                && let Some(why) = self.tree.mend_manifest()?
            {
                self.count_damage(&why);
            }
            return Ok(CheckedFiles::default());
        };
        let offset = if file.info.id == at.file { at.offset } else { 0 };
        let end = match file.check(offset, bytes) {
            Err(StorageError::Corrupt(_)) => self.salvage().map(|_| None)?,
            end => Some(end?),
        };
        let next = match end.filter(|end| *end < file.info.item_bytes) {
            Some(offset) => Position { file: file.info.id, offset },
            None => Position { file: file.info.id - 1, offset: 0 },
        };
        Ok(CheckedFiles { bytes: end.unwrap_or(0).saturating_sub(offset), next: Some(next.encode()) })
    }

    fn salvage(&self) -> Result<bool, StorageError> {
        let suspects = self.tree.folder.suspects.lock().clone();
        let before = self.damaged_files();
        for (id, why) in suspects {
            let _no_merge = self.compaction.lock();
            let salvaged = salvage(id, &self.tree, &self.disk, &self.emptied);
            if salvaged != Ok(false) {
                self.show_lost(true);
            }
            if salvaged? {
                self.count_damage(&why);
            }
            self.tree.folder.suspects.lock().remove(&id);
        }
        Ok(self.damaged_files() > before)
    }

    fn damaged_files(&self) -> u64 {
        self.damaged_files.load(Ordering::Relaxed)
    }

    fn take_emptied(&self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.emptied.lock())
    }

    fn is_salvaging(&self) -> bool {
        !self.tree.folder.suspects.lock().is_empty() || !self.emptied.lock().is_empty()
    }

    fn lost(&self) -> Vec<LostRange> {
        self.lost.lock().clone()
    }

    fn remains(&self, span: &Span) -> Result<Vec<Vec<u8>>, StorageError> {
        let snapshot = self.tree.snapshot();
        let mut items = snapshot.items(span.bounds(), Walk::FORWARD);
        let mut keys = Vec::new();
        while keys.len() < REMAINS
            && let Some(item) = items.next()?
        {
            keys.extend((!item.is_delete()).then(|| item.key().to_vec()));
        }
        Ok(keys)
    }

    fn forget_lost(&self, id: u64, span: &Span) -> Result<(), StorageError> {
        self.disk.write(0, || self.tree.change(|edit| edit.forget_lost(Some(id), span)))?;
        self.show_lost(false);
        Ok(())
    }
}
