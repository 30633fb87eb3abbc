//! Builds the indexes that this node lacks, and deletes the entries of dropped ones (`src/replica/index.rs`).
//!
//! The job sees a map only after the commit thread has stored it. So from the first step of a build on, each write has its entries,
//! and none are written behind the sweep of a dropped index. The indexes take turns, so one that waits at damage stops no other.
//!
//! A build rests for the time in which its step has read and written, but not for the sync after that. Clients wait for the former,
//! and their own writes share the latter.
//!
//! The stored progress of a complete index may get damaged, and then it must be built again. So the job rereads that of one index each
//! second, however many there are.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::node::admission::Admission;
use crate::node::host::env::Clock;
use crate::node::host::log_pace::LogPace;
use crate::node::store::Committer;
use crate::replica::index::{self, BuildStep, Progress};
use crate::ring::layout::ClusterMap;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::workers::{Work, WorkState};
use crate::types::backlog::Backlog;
use crate::types::error::{Cause, Failure};
use crate::types::ids::{KeyspaceId, MapVersion};
use crate::types::index::{Build, IndexId};
use crate::types::limits::{BUILD_REST, SWEEP_REST_MAX};

/// How far each index of the map is built, as its last step has found it.
type Builds = BTreeMap<IndexId, Build>;

/// For how long a step has worked. `None` if it had nothing to do.
type Worked = Result<Option<Duration>, Cause>;

/// The job, with what it uses of the node.
pub struct Indexer {
    pub map: watch::Receiver<Arc<ClusterMap>>,
    pub committer: Committer,
    pub admission: Arc<Admission>,
    pub clock: Arc<dyn Clock>,
    pub metrics: Arc<Metrics>,
}

impl Indexer {
    /// Runs for as long as the node does.
    pub async fn run(mut self) {
        let mut pace = LogPace::default();
        let mut known = MapVersion(0);
        // The last key that the sweep has deleted. `None` if it has nothing to do under the known map.
        let mut swept = None;
        let mut builds = Builds::new();
        // The index whose progress is read in the next round, even if it is complete.
        let mut reread = None;
        let mut due_since = None;
        while !self.committer.has_failed() {
            let map = self.map.borrow_and_update().clone();
            if std::mem::replace(&mut known, map.version) != map.version {
                swept = Some(Vec::new());
                let ids = map.kept_indexes().into_iter().map(|(_, id)| id);
                builds = ids.map(|id| (id, builds.remove(&id).unwrap_or_default())).collect();
                self.publish(&builds, map.partitions.count());
            }
            let began = self.clock.mono();
            let mut steps = self.build_all(&map, &mut builds, reread).await;
            reread = builds.keys().find(|id| Some(**id) > reread).or(builds.keys().next()).copied();
            steps.push(self.sweep(&map, &mut swept).await);
            if let Some(cause) = steps.iter().find_map(|step| step.as_ref().err())
                && pace.is_due(self.clock.mono())
            {
                tracing::warn!(?cause, "an index can't be built or deleted now");
            }
            let workers = &self.metrics.workers;
            let since = |time| Duration::from_micros(self.clock.mono().micros_since(time));
            let times = steps.iter().filter_map(|step| *step.as_ref().ok()?);
            if let Some(worked) = times.reduce(Duration::saturating_add) {
                let backlog = Backlog::of(since(*due_since.get_or_insert(began)));
                workers.backlog(Work::Indexes, backlog);
                // Clients add nothing to a build, so it ends at any pace. It may take hours, and they should not feel it.
                let is_building = builds.values().any(|build| build.partitions < map.partitions.count());
                let load = self.admission.load();
                let rest =
                    if is_building { load.rest(worked, BUILD_REST) } else { backlog.rest(worked, load) };
                tokio::time::sleep(rest).await;
                continue;
            }
            if steps.iter().any(Result::is_err) {
                let oldest = since(*due_since.get_or_insert(began));
                workers.backlog(Work::Indexes, Backlog { oldest, workable: Duration::ZERO });
                workers.failed(Work::Indexes);
            } else if due_since.take().is_some() || workers.status(Work::Indexes).state != WorkState::Idle {
                workers.idle(Work::Indexes, Some(self.clock.wall()));
            }
            let must_look = swept.is_some() || !builds.is_empty();
            tokio::select! {
                biased;
                changed = self.map.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(SWEEP_REST_MAX), if must_look => {}
            }
        }
    }

    /// Makes one step for each index that is not known to be complete, and for `reread`.
    async fn build_all(&self, map: &ClusterMap, builds: &mut Builds, reread: Option<IndexId>) -> Vec<Worked> {
        let mut steps = Vec::new();
        let mut has_changed = false;
        for (keyspace, id) in map.kept_indexes() {
            let known = builds.entry(id).or_default();
            if known.partitions < map.partitions.count() || !known.problem.is_empty() || Some(id) == reread {
                let (partitions, step) = self.build(map, keyspace, id).await;
                let problem = step.clone().err().map(|cause| Failure::early(cause).problem());
                let build = Build { partitions, problem: problem.unwrap_or_default() };
                has_changed |= *known != build;
                *known = build;
                steps.push(step);
            }
        }
        if has_changed {
            self.publish(builds, map.partitions.count());
        }
        steps
    }

    fn publish(&self, builds: &Builds, partitions: u32) {
        let unbuilt =
            Vec::from_iter(builds.values().map(|build| build.partitions).filter(|done| *done < partitions));
        if !unbuilt.is_empty() {
            let done: u64 = unbuilt.iter().copied().map(u64::from).sum();
            self.metrics.workers.running(
                Work::Indexes,
                done,
                unbuilt.len() as u64 * u64::from(partitions) - done,
            );
        }
        self.metrics.indexes.unbuilt.set(unbuilt.len() as i64);
        self.metrics.indexes.builds.lock().clone_from(builds);
    }

    /// Returns the partitions that were done before this step, too.
    async fn build(&self, map: &ClusterMap, keyspace: KeyspaceId, id: IndexId) -> (u32, Worked) {
        let began = self.clock.mono();
        let partitions = map.partitions;
        let read = self.committer.read_in_background(move |_, storage| {
            let done = Progress::load(storage, id).unwrap_or_default().partitions;
            (done, BuildStep::next(storage, partitions, keyspace, id))
        });
        let (done, step) = read.await;
        let worked = match step {
            Ok(None) => Ok(None),
            Ok(Some(step)) => {
                let written = self.committer.build_index(step).await;
                written.map(|at| Some(Duration::from_micros(at.micros_since(began))))
            }
            Err(bad) => {
                bad.storage_key.iter().for_each(|key| self.committer.suspect(key, &bad.error));
                Err(Cause::Storage(bad.to_string()))
            }
        };
        (done, worked)
    }

    /// Deletes some entries of dropped indexes.
    async fn sweep(&self, map: &Arc<ClusterMap>, swept: &mut Option<Vec<u8>>) -> Worked {
        let Some(after) = swept.clone() else { return Ok(None) };
        let began = self.clock.mono();
        let map = map.clone();
        let batch = self.committer.read_in_background(move |_, storage| index::sweep(storage, &map, &after));
        let batch = batch.await.map_err(|error| Cause::Storage(error.to_string()))?;
        let last = batch.writes.last().map(|write| write.key().to_vec());
        if last.is_some() {
            self.metrics.workers.update(Work::Indexes, |status| status.state = WorkState::Running);
            self.committer.write_patiently(batch).await?;
        }
        *swept = last;
        let took = Duration::from_micros(self.clock.mono().micros_since(began));
        Ok(swept.is_some().then_some(took))
    }
}
