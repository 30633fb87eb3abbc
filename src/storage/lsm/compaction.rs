//! Chooses the next step among the merges that are due or in progress.
//!
//! Whatever takes items out of a run must hold the lock of the [`Compaction`]. Otherwise a step could put them back.

use super::job::Job;
use super::plan::{Reason, Shape, WIDTH, most_runs};
use super::room::Disk;
use super::run::Run;
use super::snapshot::{BLOBS, Snapshot};
use super::tree::Tree;
use super::trim::{candidates, trim};
use crate::storage::StorageError;
use crate::storage::engine::CompactionStep;
use crate::storage::span::Span;

/// Bulk writes (`bulk.rs`, `ingest.rs`) leave tables of a few MiB in the oldest run. Above this number they are joined. Tests must reach it.
const SMALL_TABLES_MAX: usize = if cfg!(test) { 32 } else { 2_048 };

#[derive(Default)]
pub(super) struct Compaction {
    /// The merges in progress. The last one has interrupted the others.
    jobs: Vec<Job>,
    /// The files that are trimmed before the next merge, because the last one had no room.
    to_trim: Vec<u64>,
    /// The newest run when trimming last began. Until there is a newer one or a drop, trimming would find nothing more.
    pub trimmed_at: Option<u64>,
    /// So many deletes close together that scans are slow. Only this span is merged for them.
    pub in_the_way: Option<Span>,
}

impl Compaction {
    /// Makes one step of a merge. A new one needs a reason up to `last_reason`.
    pub fn step(
        &mut self,
        tree: &Tree,
        disk: &Disk,
        last_reason: Reason,
    ) -> Result<CompactionStep, StorageError> {
        if self.is_trimming() && disk.room()?.has(0) {
            self.to_trim.clear();
        }
        if let Some(id) = self.to_trim.pop() {
            return match trim(id, tree, disk) {
                // Another file may need less room, or be readable.
                Ok(()) | Err(StorageError::Full | StorageError::Corrupt(_)) => Ok(CompactionStep::More),
                Err(error) => Err(error),
            };
        }
        self.begin(tree, disk, last_reason)?;
        // A merge that keeps up rests between its steps, so more threads would only give it more tables.
        let must_hurry = self.is_behind(&tree.snapshot(), disk) || excess_runs(&tree.snapshot(), disk) > 0;
        let Some(job) = self.jobs.last_mut() else { return Ok(CompactionStep::Idle) };
        let step = job.step(tree, disk, must_hurry);
        match step {
            Ok(CompactionStep::More) if self.is_behind(&tree.snapshot(), disk) => {
                return Ok(CompactionStep::Behind);
            }
            Ok(CompactionStep::Compacted(..)) => drop(self.jobs.pop()),
            Err(StorageError::Full) => self.begin_to_trim(&tree.snapshot()),
            _ => {}
        }
        step
    }

    fn is_behind(&self, snapshot: &Snapshot, disk: &Disk) -> bool {
        self.jobs.iter().any(|job| shape(&newer_than(Some(job), snapshot), Some(job), disk).is_behind())
    }

    fn begin_to_trim(&mut self, snapshot: &Snapshot) {
        self.jobs.clear();
        let newest = snapshot.runs.keys().next_back().copied();
        if std::mem::replace(&mut self.trimmed_at, newest) != newest {
            self.to_trim = candidates(snapshot);
        }
    }

    /// Whether files are trimmed, because the disk has no room for a merge.
    pub fn is_trimming(&self) -> bool {
        !self.to_trim.is_empty()
    }

    /// Begins to merge the run `target` with all newer ones, unless another merge is in progress.
    pub fn begin_into(&mut self, target: u64, tree: &Tree, disk: &Disk) -> Result<(), StorageError> {
        let snapshot = tree.snapshot();
        let runs: Vec<_> = snapshot.newest_first().take_while(|(id, _)| *id >= target).collect();
        if self.jobs.is_empty() && !runs.is_empty() {
            let runs = oldest_within(&runs, disk.room_for_merge()?);
            self.jobs.push(Job::new(runs, None, disk)?);
        }
        Ok(())
    }

    /// Begins the merge that is due, if there is one.
    pub fn begin(&mut self, tree: &Tree, disk: &Disk, last_reason: Reason) -> Result<(), StorageError> {
        let snapshot = tree.snapshot();
        let runs = newer_than(self.jobs.last(), &snapshot);
        if let Some(count) = shape(&runs, self.jobs.last(), disk).choose(last_reason) {
            let runs = oldest_within(&runs[..count], disk.room_for_merge()?);
            self.jobs.push(Job::new(runs, None, disk)?);
        } else if let Some(span) = self.in_the_way.take() {
            let all = newer_than(None, &snapshot);
            if self.jobs.len() < WIDTH && !all.is_empty() {
                self.jobs.push(Job::new(&all, Some(span), disk)?);
            }
        } else if let Some(oldest) = runs.last().filter(|_| self.jobs.is_empty())
            && oldest.1.tables.len() > SMALL_TABLES_MAX
        {
            let small = disk.table_bytes(oldest.1.size.raw_bytes)? / 4;
            if oldest.1.tables.iter().filter(|table| table.size().raw_bytes < small).count()
                > SMALL_TABLES_MAX
            {
                self.jobs.push(Job::new(&[*oldest], None, disk)?);
            }
        }
        Ok(())
    }
}

/// How many runs are too many. While there are any, writes wait for merges.
pub(super) fn excess_runs(snapshot: &Snapshot, disk: &Disk) -> usize {
    let bytes = snapshot.newest_first().map(|(_, run)| run.size.raw_bytes).sum();
    (snapshot.newest_first().count() + 1).saturating_sub(most_runs(bytes, disk.unit))
}

fn newer_than<'a>(job: Option<&Job>, snapshot: &'a Snapshot) -> Vec<(u64, &'a Run)> {
    snapshot.newest_first().take_while(|(id, _)| *id > job.map_or(BLOBS, |job| *job.runs.end())).collect()
}

fn shape(runs: &[(u64, &Run)], job: Option<&Job>, disk: &Disk) -> Shape {
    Shape {
        unit: disk.unit,
        runs: runs.iter().map(|(_, run)| run.size).collect(),
        file_bytes: runs.iter().map(|(_, run)| run.file_bytes).sum(),
        merging: job.map(|job| job.weight),
    }
}

/// The oldest of the runs whose merge stores at most `bytes` bytes of the newer ones twice, but at least two.
fn oldest_within<'a, 'b>(runs: &'a [(u64, &'b Run)], bytes: u64) -> &'a [(u64, &'b Run)] {
    let twice = |(_, run): &(u64, &Run)| run.largest_file;
    let fits = |first: &usize| runs[*first..runs.len() - 1].iter().map(twice).sum::<u64>() <= bytes;
    let last_two = runs.len().saturating_sub(2);
    &runs[(0..last_two).find(fits).unwrap_or(last_two)..]
}
