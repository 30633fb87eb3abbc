//! Passes [`Upkeep`] on to the engine, and takes care of the writes that are still in the log.

use super::Logged;
use crate::storage::engine::Engine;
use crate::storage::span::Span;
use crate::storage::upkeep::{CheckedFiles, HeadOf, LostRange, Upkeep};
use crate::storage::{Storage as _, StorageError};

impl<E: Engine + ?Sized> Logged<E> {
    fn behind(&self) -> &dyn Upkeep {
        self.engine.upkeep().expect("the log offers upkeep only if its engine does")
    }

    /// Whether a start could read a write to one of the spans from the log.
    fn may_replay(&self, spans: &[Span]) -> bool {
        let tables = self.read_tables();
        let mut bounds = spans.iter().filter(|span| span.from < span.to).map(Span::bounds);
        tables.shares_segment() || bounds.any(|(from, to)| !tables.chunk(from, to, false).entries.is_empty())
    }
}

impl<E: Engine + ?Sized> Upkeep for Logged<E> {
    fn allow_companions(&self, head_of: HeadOf) {
        self.behind().allow_companions(head_of);
    }

    fn drop_spans(&self, spans: &[Span]) -> Result<bool, StorageError> {
        if !self.behind().drop_spans(&[])? {
            return Ok(false);
        }
        // The write that has decided on the drop must not be lost when the keys are gone.
        self.sync()?;
        if self.may_replay(spans) {
            match self.flush_all() {
                Ok(()) if !self.may_replay(spans) => {}
                Ok(()) | Err(StorageError::Full) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        self.behind().drop_spans(spans)
    }

    fn check_files(&self, from: &[u8], bytes: u64) -> Result<CheckedFiles, StorageError> {
        // On a quiet node a write could rot in the log for months. Its copy in memory becomes a table, so the log need not be read.
        if from.is_empty() {
            self.freeze_now()?;
        }
        self.behind().check_files(from, bytes)
    }

    fn salvage(&self) -> Result<bool, StorageError> {
        self.behind().salvage()
    }

    fn damaged_files(&self) -> u64 {
        self.behind().damaged_files()
    }

    fn take_emptied(&self) -> Vec<Vec<u8>> {
        self.behind().take_emptied()
    }

    fn is_salvaging(&self) -> bool {
        self.behind().is_salvaging()
    }

    fn lost(&self) -> Vec<LostRange> {
        self.behind().lost()
    }

    fn remains(&self, span: &Span) -> Result<Vec<Vec<u8>>, StorageError> {
        if span.from >= span.to {
            return Ok(Vec::new());
        }
        let (from, to) = span.bounds();
        // As in a scan, the log is read first, because a key could move to the engine in between.
        let logged = self.read_tables().chunk(from, to, false);
        let mut keys = self.behind().remains(span)?;
        let logged_until = logged.entries.last().filter(|_| logged.has_more).map(|last| last.key().to_vec());
        let known_until = keys.last().cloned().into_iter().chain(logged_until).min();
        keys.extend(logged.entries.iter().map(|entry| entry.key().to_vec()));
        keys.retain(|key| known_until.as_ref().is_none_or(|last| key <= last));
        keys.sort_unstable();
        keys.dedup();
        Ok(keys)
    }

    fn forget_lost(&self, id: u64, span: &Span) -> Result<(), StorageError> {
        self.sync()?;
        let forgotten = self.behind().forget_lost(id, span);
        // An older value shows now if its delete was lost, and nobody has deleted it again.
        self.change_tables().gaps.forget(span);
        forgotten
    }
}
