//! The restores from histories that are running. The cluster map has all their state, so any node can go on with one.
//! `src/history/cut.rs` says what a restore contains, and `src/ring/new_restore.rs` how one begins.
//!
//! Several nodes may run the same restore at once, and one of them may be arbitrarily slow. They need no lease, because none can
//! import an image that is later than the right one:
//! 1. A runner imports what it has scanned only if a majority of the voters then still has a map in which that scan is unfinished.
//! 2. The passes begin in the stage `Closing`. That map follows the one which ends the last scan, so a majority had that one.
//! 3. The logs are imported only up to the ends that the map has fixed.
//!
//! Invariants, which the decoder checks:
//! 4. A restore has a target, and each target is closed under the restore's name. One map opens them all, and forgets the restore.
//! 5. The ends are known exactly in the stage `Undoing`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::ids::{KeyspaceId, LogId, MapVersion};
use crate::types::log_position::LogPosition;
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;

/// Each restore has the version of the map that began it.
pub type Restores = BTreeMap<MapVersion, Restore>;

/// For each target, one position in each shard of its source's log.
pub type Ends = BTreeMap<KeyspaceId, Vec<LogPosition>>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    pub at: WallMs,
    /// The stamp that stands for `at`.
    pub cut: Stamp,
    pub began: WallMs,
    pub stage: Stage,
    /// By their targets.
    pub parts: BTreeMap<KeyspaceId, Part>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The sources are scanned.
    Copying,
    /// The ends of the logs are looked for.
    Closing,
    /// The logs are read up to those ends.
    Undoing,
}

/// One keyspace of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub log: LogId,
    /// The name of the log's keyspace, which outlives the log.
    pub source: String,
    /// The partitions below this number are copied.
    pub copied_partitions: u32,
    pub copied_items: u64,
    /// Where each shard is read on.
    pub from: Vec<LogPosition>,
    pub until: Vec<LogPosition>,
    pub read_changes: u64,
}

/// What a runner does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Task {
    /// Scan the source of this target.
    Copy(KeyspaceId),
    FindEnds,
    /// Read the log of this target's source.
    Undo(KeyspaceId),
    /// Only the map must change.
    Note(Progress),
}

/// What a runner has done. The numbers count from the beginning of the restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    Copied { target: KeyspaceId, partitions: u32, items: u64 },
    AllCopied,
    FoundEnds(Ends),
    Undone { target: KeyspaceId, up_to: Vec<LogPosition>, changes: u64 },
    AllUndone,
}

/// The name under which the targets of a restore are closed.
pub fn closing_name(id: MapVersion) -> String {
    format!("history-{}", id.0)
}

/// Removes a target that is dropped. The others are still restored.
pub(super) fn forget_target(restores: &mut Restores, target: KeyspaceId) {
    restores.retain(|_, restore| {
        restore.parts.remove(&target);
        !restore.parts.is_empty()
    });
}

impl Part {
    /// The places at which shards are still to be read.
    pub(super) fn unread(&self) -> impl Iterator<Item = &LogPosition> {
        let is_unread =
            |(shard, from): &(usize, &LogPosition)| self.until.get(*shard).is_none_or(|end| *from < end);
        self.from.iter().enumerate().filter(is_unread).map(|(_, from)| from)
    }
}

impl Restore {
    pub(super) fn task(&self, partitions: u32) -> Task {
        let first = |is_open: &dyn Fn(&Part) -> bool| {
            self.parts.iter().find(|(_, part)| is_open(part)).map(|(target, _)| *target)
        };
        match self.stage {
            Stage::Copying => first(&|part| part.copied_partitions < partitions)
                .map_or(Task::Note(Progress::AllCopied), Task::Copy),
            Stage::Closing => Task::FindEnds,
            Stage::Undoing => first(&|part| part.unread().next().is_some())
                .map_or(Task::Note(Progress::AllUndone), Task::Undo),
        }
    }

    /// `progress` must fit the present task. What a faster runner has noted stays.
    pub(super) fn note(&mut self, progress: &Progress) {
        match progress {
            Progress::Copied { target, partitions, items } => {
                if let Some(part) =
                    self.parts.get_mut(target).filter(|part| part.copied_partitions < *partitions)
                {
                    part.copied_partitions = *partitions;
                    part.copied_items = *items;
                }
            }
            Progress::AllCopied => self.stage = Stage::Closing,
            Progress::FoundEnds(ends) => {
                self.stage = Stage::Undoing;
                for (target, part) in &mut self.parts {
                    part.until = ends.get(target).cloned().unwrap_or_default();
                }
            }
            Progress::Undone { target, up_to, changes } => {
                if let Some(part) = self.parts.get_mut(target) {
                    for (from, reached) in part.from.iter_mut().zip(up_to) {
                        *from = (*from).max(*reached);
                    }
                    part.read_changes = part.read_changes.max(*changes);
                }
            }
            Progress::AllUndone => {}
        }
    }
}

impl Progress {
    pub(super) fn task(&self) -> Task {
        match self {
            Progress::Copied { target, .. } => Task::Copy(*target),
            Progress::FoundEnds(_) => Task::FindEnds,
            Progress::Undone { target, .. } => Task::Undo(*target),
            Progress::AllCopied | Progress::AllUndone => Task::Note(self.clone()),
        }
    }
}
