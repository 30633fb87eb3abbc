//! Estimates how many live and dead rows this node has of each keyspace, and their bytes.
//!
//! The Merkle trees count the records of each region. A sample gives the share of dead ones and the size of a row
//! (`src/replica/sample.rs`). It is spread over the regions by their counts, so a huge partition key gets its weight.
//! The survey (`src/node/maintenance/survey.rs`) takes longer, but finds the true bytes and the largest keys.
//! Each round also corrects the counts of the keyspaces that have a quota (`src/replica/meter.rs`).
//!
//! Invariants:
//! 1. A round samples less than twice [`SAMPLE_ROWS`] rows, and surveys about [`SURVEY_IDLE_BYTES`] at most, whatever the number and
//!    the size of the keyspaces. The oldest sample is renewed first. Quotas add as much reading again, and the first sample and reading of their keyspaces.
//! 2. An empty keyspace is never read. Any other is sampled once an hour while its rows neither change nor expire.
//!
//! Caveats:
//! - The counts are too low while trees are rebuilt after a crash.
//! - The share of dead rows can be ten percentage points off, or more if one partition key has most rows.
//! - An estimate is about half a minute old, or older if many large keyspaces change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;

use super::survey::{Outline, Survey};
use crate::antientropy::forest::Forest;
use crate::antientropy::tree::{REGION_BITS, Region, Sum, TreeNode};
use crate::dynamodb::table::Table;
use crate::node::admission::Admission;
use crate::node::host::env::{Clock, CommitMode};
use crate::node::store::Committer;
use crate::replica::sample::Sample;
use crate::ring::layout::ClusterMap;
use crate::ring::preflist::{is_home, with_same_homes};
use crate::telemetry::metrics::Metrics;
use crate::telemetry::top::largest::Largest;
use crate::types::hash;
use crate::types::ids::{KeyspaceId, NodeId, PartitionId, TreeId};
use crate::types::limits::{SAMPLE_BYTES, SAMPLE_ROWS, SURVEY_BUSY_BYTES, SURVEY_IDLE_BYTES, SWEEP_REST};
use crate::types::sizes::{Holding, Holdings, KeyspaceSize};
use crate::types::time::Mono;

/// The pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(5);
/// How long a sample is used if the rows may have changed since, and if nothing says so.
const CHANGING_SAMPLE_LASTS: Duration = Duration::from_secs(30);
const QUIET_SAMPLE_LASTS: Duration = Duration::from_secs(3_600);
/// Writes wait for the forest's lock, so it is not held for all trees at once.
const TREES_PER_LOCK: usize = 256;

/// The job, with what it uses of the node.
pub struct Census {
    pub me: NodeId,
    pub map: watch::Receiver<Arc<ClusterMap>>,
    pub committer: Committer,
    pub admission: Arc<Admission>,
    pub clock: Arc<dyn Clock>,
    pub metrics: Arc<Metrics>,
    pub mode: CommitMode,
    /// Gets the estimates after each round.
    pub holdings: watch::Sender<Holdings>,
    pub largest: watch::Sender<Largest>,
    /// Gets the samples of the tables that have secondary indexes.
    pub samples: watch::Sender<BTreeMap<KeyspaceId, Sample>>,
}

/// The records of one keyspace, in the partitions of which this node is a home replica.
#[derive(Default)]
struct Count {
    /// The partitions in their order. Keyspaces with the same homes share the list.
    homes: Arc<Vec<PartitionId>>,
    records: u64,
    /// The root and the number of records of each tree that has any.
    trees: Vec<(TreeId, Sum, u64)>,
    is_internal: bool,
}

impl Count {
    fn outlines(&self, sample: &Sample) -> impl Iterator<Item = (TreeId, Outline)> {
        let typical_bytes = sample.typical_bytes();
        let is_listed = !self.is_internal;
        self.trees
            .iter()
            .map(move |&(tree, root, rows)| (tree, Outline { root, rows, typical_bytes, is_listed }))
    }

    /// Trees that the survey has not read yet count by the sample.
    fn size(&self, sample: &Sample, survey: &Survey) -> KeyspaceSize {
        let sampled = |rows| sample.size.scaled(sample.size.rows(), rows);
        let bytes = |(tree, outline): (TreeId, Outline)| {
            survey.bytes(tree, outline).unwrap_or_else(|| sampled(outline.rows).bytes())
        };
        sampled(self.records).with_bytes(self.outlines(sample).map(bytes).sum())
    }
}

/// The last sample of a keyspace.
struct Taken {
    sample: Sample,
    at: Mono,
    /// The number of records at that time.
    records: u64,
}

impl Taken {
    fn is_outdated(&self, records: u64, now: Mono, last_busy: Mono) -> bool {
        let may_change = self.sample.expires || self.at <= last_busy || records != self.records;
        let lasts = if may_change { CHANGING_SAMPLE_LASTS } else { QUIET_SAMPLE_LASTS };
        now >= self.at + lasts || records.abs_diff(self.records) > self.records / 4
    }
}

/// A region of a Merkle tree that is not empty.
struct Stratum {
    tree: TreeId,
    slots: (u16, u16),
    records: u64,
}

/// What the job remembers between its rounds.
#[derive(Default)]
struct Memory {
    samples: BTreeMap<KeyspaceId, Taken>,
    /// When the node was last seen to work for clients.
    last_busy: Mono,
    survey: Survey,
}

/// The schema of a keyspace, if it is a DynamoDB table that has secondary indexes.
fn indexed_table(map: &ClusterMap, keyspace: KeyspaceId) -> Option<Arc<Table>> {
    map.modes.tables.get(&keyspace).filter(|table| !table.indexes.is_empty()).cloned()
}

impl Census {
    /// Runs for as long as the node does.
    pub async fn run(self) {
        let census = Arc::new(self);
        let mut memory = Memory::default();
        let mut maps = census.map.clone();
        let is_paused = AtomicBool::new(false);
        loop {
            maps.mark_unchanged();
            let job = census.clone();
            let round = move || {
                job.round(&mut memory);
                memory
            };
            let Some(after) = census.mode.run_apart(round).await else { return };
            memory = after;
            let pause = async {
                let _ = tokio::time::timeout(ROUND_PAUSE, census.await_new_metering(&mut maps)).await;
                is_paused.store(false, Ordering::Relaxed);
            };
            is_paused.store(true, Ordering::Relaxed);
            tokio::join!(pause, census.replace_estimates(&is_paused));
        }
    }

    /// A new quota, and a new index or volume under a quota, must be counted from their first write on.
    async fn await_new_metering(&self, maps: &mut watch::Receiver<Arc<ClusterMap>>) {
        while maps.changed().await.is_ok() {
            let map = maps.borrow().clone();
            if self.committer.disks().meter.follow(&map) {
                return;
            }
        }
        std::future::pending().await
    }

    /// Reads the trees whose size is only estimated, during the pause between two rounds. A quota does not hold until they are read.
    async fn replace_estimates(&self, is_paused: &AtomicBool) {
        while is_paused.load(Ordering::Relaxed) && self.committer.disks().meter.has_estimates() {
            let began = self.clock.mono();
            let committer = self.committer.clone();
            let step = move || committer.disks().meter.correct(committer.storage(), SURVEY_BUSY_BYTES);
            let Some(()) = self.mode.run_apart(step).await else { return };
            let took = Duration::from_micros(self.clock.mono().micros_since(began));
            tokio::time::sleep(self.admission.load().rest(took, SWEEP_REST)).await;
        }
    }

    fn round(&self, memory: &mut Memory) {
        let map = self.map.borrow().clone();
        self.committer.disks().meter.follow(&map);
        let metered = self.committer.disks().meter.keyspaces();
        let now = self.clock.mono();
        let is_busy = self.admission.was_busy_within(2 * ROUND_PAUSE);
        if is_busy {
            memory.last_busy = now;
        }
        let counts = self.count(&map);
        memory.samples.retain(|id, _| counts.get(id).is_some_and(|count| count.records > 0));
        let mut due = Vec::new();
        for (id, count) in counts.iter().filter(|(_, count)| count.records > 0) {
            let taken = memory.samples.get(id);
            let is_outdated = |taken: &Taken| {
                taken.is_outdated(count.records, now, memory.last_busy)
                    || taken.sample.table != indexed_table(&map, *id)
            };
            if taken.is_none_or(is_outdated) {
                due.push((taken.map(|taken| taken.at), *id));
            }
        }
        due.sort();
        let mut rows = 0;
        let mut bytes = 0;
        for (last, id) in due {
            // The meter can't estimate the rows of a keyspace without a sample.
            let is_needed = last.is_none() && metered.contains(&id);
            if !is_needed && (rows >= SAMPLE_ROWS || bytes >= SAMPLE_BYTES) {
                continue;
            }
            let count = &counts[&id];
            let sample = self.sample(&map, id, count, now);
            bytes += sample.size.bytes();
            memory.samples.insert(id, Taken { sample, at: now, records: count.records });
            rows += count.records.min(SAMPLE_ROWS);
        }
        let trees =
            memory.samples.iter().flat_map(|(id, taken)| counts[id].outlines(&taken.sample)).collect();
        let budget = if is_busy { SURVEY_BUSY_BYTES } else { SURVEY_IDLE_BYTES };
        for &keyspace in &metered {
            let sample = memory.samples.get(&keyspace).map(|taken| &taken.sample);
            let typical = sample.map(|sample| sample.size.with_bytes(sample.typical_bytes()));
            self.align_meter(&map, keyspace, typical.unwrap_or_default());
        }
        self.committer.disks().meter.note_aligned(metered);
        self.committer.disks().meter.correct(self.committer.storage(), budget);
        memory.survey.step(self.committer.storage(), &trees, now, budget);
        self.publish(&map, &counts, memory);
    }

    fn align_meter(&self, map: &ClusterMap, keyspace: KeyspaceId, typical: KeyspaceSize) {
        for partitions in Vec::from_iter(map.partitions.all()).chunks(TREES_PER_LOCK) {
            self.committer.with_forest(|forest| {
                for tree in partitions.iter().map(|&partition| TreeId { partition, keyspace }) {
                    let rows = forest.tree(tree).map_or(0, |known| known.items()) as i64;
                    // Each debt of a blind write may be a row too many. After a crash, rows are missing until the tree is rebuilt.
                    let least = (rows - forest.debts().count(tree) as i64).max(0);
                    let most = if forest.is_whole(tree) { rows } else { i64::MAX };
                    self.committer.disks().meter.align(tree, least..=most, typical);
                }
            });
        }
    }

    fn count(&self, map: &ClusterMap) -> BTreeMap<KeyspaceId, Count> {
        let mut counts = BTreeMap::new();
        for group in with_same_homes(map) {
            let homes = map.partitions.all().filter(|partition| is_home(map, group[0], *partition, self.me));
            let homes = Arc::new(Vec::from_iter(homes));
            for of in group {
                let is_internal = of.is_internal();
                counts.insert(of.id, Count { homes: homes.clone(), is_internal, ..Count::default() });
            }
        }
        for trees in self.committer.with_forest(Forest::tree_ids).chunks(TREES_PER_LOCK) {
            self.committer.with_forest(|forest| {
                for id in trees {
                    if let Some(count) = counts.get_mut(&id.keyspace)
                        && count.homes.binary_search(&id.partition).is_ok()
                        && let Some(tree) = forest.tree(*id).filter(|tree| tree.items() > 0)
                    {
                        count.records += tree.items();
                        count.trees.push((*id, tree.sum(TreeNode::ROOT), tree.items()));
                    }
                }
            });
        }
        counts
    }

    fn strata(&self, id: TreeId) -> Vec<Stratum> {
        self.committer.with_forest(|forest| {
            let Some(tree) = forest.tree(id) else { return Vec::new() };
            let stratum = |number| {
                let records = tree.region(number)?.items();
                (records > 0).then(|| Stratum { tree: id, slots: Region::slots(number), records })
            };
            (0..1 << REGION_BITS).filter_map(stratum).collect()
        })
    }

    /// Reads all rows of a small keyspace, and rows at even distances of a larger one.
    fn sample(&self, map: &ClusterMap, keyspace: KeyspaceId, count: &Count, now: Mono) -> Sample {
        let storage = self.committer.storage();
        let wall = self.clock.wall();
        let random =
            |probe: u64| u64::from_be_bytes(hash::of([now.0, probe].map(u64::to_be_bytes).as_flattened()));
        let distance = count.records.div_ceil(SAMPLE_ROWS);
        let mut sample = Sample { table: indexed_table(map, keyspace), ..Sample::default() };
        let mut probes = 0;
        let mut passed = 0;
        let offset = random(u64::MAX) % distance;
        let strata = count.homes.iter().flat_map(|&partition| self.strata(TreeId { partition, keyspace }));
        // Errors are ignored: the rows that can be read give the estimate, and the scrub reports damage.
        for Stratum { tree, slots, records } in strata {
            passed += records;
            if distance == 1 && passed <= SAMPLE_ROWS && sample.size.bytes() < SAMPLE_BYTES {
                let _ = sample.add_first(storage, tree, slots, records, wall);
                probes = passed;
            }
            while offset + probes * distance < passed
                && probes < SAMPLE_ROWS
                && sample.size.bytes() < SAMPLE_BYTES
            {
                let _ = sample.probe(storage, tree, slots, random(probes), wall);
                probes += 1;
            }
        }
        sample
    }

    fn publish(
        &self,
        map: &ClusterMap,
        counts: &BTreeMap<KeyspaceId, Count>,
        Memory { samples, survey, .. }: &Memory,
    ) {
        let mut holdings = Holdings::new();
        for (id, count) in counts {
            let size =
                samples.get(id).map_or(KeyspaceSize::default(), |taken| count.size(&taken.sample, survey));
            if count.records == 0 || size.rows() > 0 {
                holdings.insert(*id, Holding { partitions: count.homes.len() as u32, size });
            }
        }
        let lasting = map.keyspaces.iter().filter(|of| !of.is_volume());
        let named = lasting.filter_map(|of| Some((of.name.clone(), holdings.get(&of.id)?.size)));
        self.metrics.keyspaces.set_sizes(named.collect());
        let of_volumes =
            map.modes.histories.volumes.values().filter_map(|volume| holdings.get(&volume.keyspace));
        self.metrics.history.bytes.set(of_volumes.map(|holding| holding.size.bytes()).sum());
        let indexed = samples.iter().filter(|(_, taken)| taken.sample.table.is_some());
        self.samples.send_replace(indexed.map(|(id, taken)| (*id, taken.sample.clone())).collect());
        self.holdings.send_replace(holdings);
        self.largest.send_replace(survey.largest());
    }
}
