//! Works off some entries of one tree from the index of dead records: reads their records, and removes what may go.

use std::sync::Arc;

use super::commits::{self, Commit};
use super::fence::SharedFence;
use super::leader::{Candidate, Leader, settle};
use super::parts::ReaperParts;
use crate::node::store::Committer;
use crate::node::store::job::Purge;
use crate::replica::stored;
use crate::ring::layout::ClusterMap;
use crate::storage::Storage;
use crate::tombstone::all_probations::Outlasts;
use crate::tombstone::dead_index::DeadEntry;
use crate::tombstone::due::DeadRecord;
use crate::tombstone::reap::Outcome;
use crate::types::ids::TreeId;

/// The entries of a batch, by what their records need. Those of damaged records are left out.
#[derive(Default)]
struct Sorted {
    /// The record is gone, has no time of death, or has a later entry.
    stale: Vec<DeadEntry>,
    /// The keys of `cas` records that need a new version first: values that the expiry has missed, and versions of former owners (rules
    /// 11 and 12 of `src/quorum/cas/mod.rs`). No voter is asked, so the late records that this makes don't keep it from going on.
    unsettled: Vec<Vec<u8>>,
    candidates: Vec<Candidate>,
    /// The candidates that are commits of the ledger, by their positions.
    commits: Vec<(usize, Commit)>,
    /// How many records must stay for now, in case a client repeats its request.
    early: usize,
}

fn sort(
    committer: &Committer,
    storage: &dyn Storage,
    map: &ClusterMap,
    tree: TreeId,
    entries: &[DeadEntry],
) -> Sorted {
    if map.has_dropped(tree.keyspace) {
        return Sorted { stale: entries.to_vec(), ..Sorted::default() };
    }
    let is_ledger = map.keyspace_by_id(tree.keyspace).is_some_and(|keyspace| keyspace.is_ledger());
    let epoch = map.owners_of(tree).map(|owners| owners.epoch);
    let mut sorted = Sorted::default();
    for entry @ DeadEntry { listed_at, storage_key } in entries {
        // A damaged record must be healed first.
        let found =
            stored::load(storage, storage_key).inspect_err(|error| committer.suspect(storage_key, error));
        let Ok(found) = found else { continue };
        let is_due = |since| since <= *listed_at;
        let Some(record) =
            found.map(|found| found.record).filter(|record| record.dead_since().is_some_and(is_due))
        else {
            sorted.stale.push(entry.clone());
            continue;
        };
        let version = record.cas().ok();
        let answers_repeats = is_ledger || version.is_some_and(|version| version.receipts.pinned() > 0);
        // An expired record of the ledger never becomes a tombstone. If it comes back, it only answers repeats for longer.
        let needs_tombstone = record.has_value() && !is_ledger;
        if version.is_some_and(|version| needs_tombstone || Some(version.ballot.epoch) < epoch) {
            sorted.unsettled.push(storage_key.clone());
        } else if !answers_repeats
            || committer.probations().lock().clears(storage_key, *listed_at, Outlasts::Repeats)
        {
            let commit =
                version.filter(|_| is_ledger).and_then(|version| Commit::of(storage_key, &version.register));
            sorted.commits.extend(commit.map(|commit| (sorted.candidates.len(), commit)));
            sorted.candidates.push(Candidate {
                dead: DeadRecord {
                    storage_key: storage_key.clone(),
                    digest: record.digest(),
                    listed_at: *listed_at,
                },
                ballot: version.map(|version| version.ballot.number),
                bytes: record.payload_bytes(),
            });
        } else {
            sorted.early += 1;
        }
    }
    sorted
}

/// What came of a batch.
pub(super) struct Worked {
    /// How many entries have been dealt with.
    pub done: usize,
    /// How many of them by a new version, which a later pass finds.
    pub settled: usize,
    /// How many entries were left because their records must stay for ten minutes, in case a client repeats its request.
    pub early: usize,
    pub outcome: Outcome,
}

pub(super) async fn work_off(
    parts: &ReaperParts,
    fence: &SharedFence,
    map: &Arc<ClusterMap>,
    tree: TreeId,
    entries: Vec<DeadEntry>,
    leads: bool,
) -> Worked {
    let known = map.clone();
    let read = parts
        .committer
        .read_in_background(move |committer, storage| sort(committer, storage, &known, tree, &entries));
    let Sorted { stale, unsettled, mut candidates, commits, early } = read.await;
    let unlist = async {
        let count = stale.len();
        let is_done =
            count == 0 || parts.committer.purge(Purge { records: Vec::new(), stale }, None).await.is_ok();
        if is_done { count } else { 0 }
    };
    if !leads {
        return Worked { done: unlist.await, settled: 0, early, outcome: Outcome::Purged(0) };
    }
    for needed in commits::still_needed(parts, map, commits).await.into_iter().rev() {
        candidates.remove(needed);
    }
    let settling = settle(parts, map, unsettled.iter().map(Vec::as_slice).collect());
    let reap = Leader { parts, fence, map: map.clone(), tree, candidates }.run();
    let (unlisted, settled, outcome) = tokio::join!(unlist, settling, reap);
    let purged = if let Outcome::Purged(purged) = outcome { purged } else { 0 };
    parts.consensus.acceptor.metrics.repair.tombstones_purged.inc_by(purged as u64);
    Worked { done: unlisted + settled + purged, settled, early, outcome }
}
