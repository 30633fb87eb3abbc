//! The job that shrinks the expired values of keyspaces with a quota, by the rules of `src/tombstone/shrink.rs`.
//!
//! It follows the index of dead records as the entries come due, and asks no other node. Beside that it *catches
//! up*: after a start with the entries that it has missed, and for a new quota with all entries of that keyspace,
//! because its values have no reminders yet.
//!
//! Caveat: if the node restarts while it catches up with a new quota, some older values keep only their usual
//! entry. They are shrunk as late as that is.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use crate::node::admission::Admission;
use crate::node::host::env::Clock;
use crate::node::host::log_pace::LogPace;
use crate::node::store::Committer;
use crate::ring::layout::ClusterMap;
use crate::tombstone::dead_index::{self, DeadEntry, DeadPage};
use crate::types::backlog::Backlog;
use crate::types::error::Cause;
use crate::types::ids::{KeyspaceId, TreeId};
use crate::types::limits::{REAP_RECORDS, SWEEP_BYTES, SWEEP_REST_MAX};
use crate::types::time::WallMs;

/// The job, with what it uses of the node.
pub struct Shrinking {
    pub map: watch::Receiver<Arc<ClusterMap>>,
    pub committer: Committer,
    pub admission: Arc<Admission>,
    pub clock: Arc<dyn Clock>,
}

/// The entries that the job has yet to read.
#[derive(Clone)]
struct Stretch {
    keyspaces: BTreeSet<KeyspaceId>,
    from: Vec<u8>,
    until: WallMs,
}

fn keyspaces_of(map: &ClusterMap) -> BTreeSet<KeyspaceId> {
    map.modes.quotas.keys().copied().filter(|keyspace| map.shrinks(*keyspace)).collect()
}

impl Shrinking {
    /// Runs for as long as the node does.
    pub async fn run(mut self) {
        let keyspaces = keyspaces_of(&self.map.borrow());
        let until = self.committer.shrinks_until();
        let mut missed = Stretch { keyspaces: keyspaces.clone(), from: Vec::new(), until };
        let mut due = Stretch { keyspaces, from: dead_index::after(until), until };
        let mut pace = LogPace::default();
        loop {
            let keyspaces = keyspaces_of(&self.map.borrow_and_update());
            missed.keyspaces.retain(|keyspace| keyspaces.contains(keyspace));
            if !keyspaces.is_subset(&due.keyspaces) {
                missed.keyspaces.extend(keyspaces.difference(&due.keyspaces));
                missed.from.clear();
                missed.until = WallMs(u64::MAX);
            }
            due.keyspaces = keyspaces;
            if due.keyspaces.is_empty() {
                if self.map.changed().await.is_err() {
                    return;
                }
                due.from = dead_index::after(self.committer.shrinks_until());
                continue;
            }
            let rest = self.step(&mut due, &mut missed).await.unwrap_or_else(|cause| {
                if pace.is_due(self.clock.mono()) {
                    tracing::warn!(
                        ?cause,
                        "expired values can't be shrunk now, so they count for their quota"
                    );
                }
                SWEEP_REST_MAX
            });
            sleep(rest).await;
        }
    }

    /// Works off one page of both stretches, and returns how long to rest.
    async fn step(&self, due: &mut Stretch, missed: &mut Stretch) -> Result<Duration, Cause> {
        let began = self.clock.mono();
        due.until = self.committer.shrinks_until();
        let next_due = self.work_off_page(due).await?;
        if !missed.keyspaces.is_empty() && self.work_off_page(missed).await?.is_none() {
            missed.keyspaces.clear();
        }
        if next_due.is_none() && missed.keyspaces.is_empty() {
            return Ok(SWEEP_REST_MAX);
        }
        let behind = Duration::from_millis(next_due.map_or(0, |at| due.until.0.saturating_sub(at.0)));
        let took = Duration::from_micros(self.clock.mono().micros_since(began));
        Ok(Backlog::of(behind).rest(took, self.admission.load()))
    }

    /// Returns the time of the entry after the page, if the stretch has one.
    async fn work_off_page(&self, stretch: &mut Stretch) -> Result<Option<WallMs>, Cause> {
        let Stretch { keyspaces, from, until } = stretch.clone();
        let read = self.committer.read_in_background(move |committer, storage| {
            let mut wanted = |tree: TreeId| keyspaces.contains(&tree.keyspace).then_some(until);
            let page = DeadPage::read(storage, &from, until, &mut wanted);
            page.map(|page| {
                let entries = page.entries.into_values().flatten();
                let work =
                    entries.filter_map(|entry| Some((committer.bytes_to_shrink(storage, &entry)?, entry)));
                (batches(work), page.next, page.next_at)
            })
        });
        let (batches, next, next_at) = read.await.map_err(|error| Cause::Storage(error.to_string()))?;
        for batch in batches {
            self.committer.shrink(batch).await?;
        }
        stretch.from = next;
        Ok(next_at)
    }
}

/// Divides entries by their number and the bytes of their values, because all writes wait during one batch.
fn batches(work: impl Iterator<Item = (usize, DeadEntry)>) -> Vec<Vec<DeadEntry>> {
    let mut batches: Vec<Vec<DeadEntry>> = Vec::new();
    let mut bytes_of_last = 0;
    for (bytes, entry) in work {
        match batches.last_mut() {
            Some(last) if last.len() < REAP_RECORDS && bytes_of_last < SWEEP_BYTES => last.push(entry),
            _ => {
                batches.push(vec![entry]);
                bytes_of_last = 0;
            }
        }
        bytes_of_last += bytes;
    }
    batches
}
