//! Holds the writes of clients to the quotas of their keyspaces. This drives one machine of `src/quorum/quota.rs` for each quota.
//!
//! Only the node that a client has asked checks a write. So replicas never differ because of a quota, and hints, repairs, restores
//! and mirrors go on above it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::machine::Machine as _;
use crate::node::admission::{Admission, Serving};
use crate::node::host::env::Clock;
use crate::node::peers::links::Links;
use crate::node::store::disks::Disks;
use crate::quorum::quota::{Effect, Event, Quota, Terms, Trees};
use crate::ring::layout::ClusterMap;
use crate::ring::preflist::homes;
use crate::ring::route::Route;
use crate::rpc::messages::usage::{AskUsage, Usage};
use crate::telemetry::keyspaces::QuotaUse;
use crate::telemetry::metrics::Metrics;
use crate::types::error::{Cause, Failure};
use crate::types::ids::{KeyspaceId, NodeId, TreeId};
use crate::types::limits::{QUOTA_RECORD_BYTES, RETRY_DELAY};
use crate::types::sizes::{Size, dead_ceiling};
use crate::types::time::Mono;
use crate::version::cas::command::Mutation;

/// How long another node may take to say what it has.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// How often the machines hear that time has passed.
const TICK: Duration = Duration::from_millis(500);
/// The pause before a measurement that was not possible yet is tried again.
const TRY_AGAIN: Duration = Duration::from_millis(50);

/// The quotas, with what they use of the node.
pub struct Quotas {
    pub me: NodeId,
    pub clock: Arc<dyn Clock>,
    pub admission: Arc<Admission>,
    pub links: Arc<Links>,
    pub disks: Arc<Disks>,
    pub map: watch::Receiver<Arc<ClusterMap>>,
    pub metrics: Arc<Metrics>,
    pub machines: Machines,
}

/// The machines, and the measurements that they have asked for.
#[derive(Default)]
pub struct Machines {
    state: Mutex<State>,
    has_due: Notify,
    has_measured: Notify,
}

#[derive(Default)]
struct State {
    quotas: BTreeMap<KeyspaceId, Quota>,
    due: BTreeSet<KeyspaceId>,
    /// The buffer for the effects of a step. It is reused, which saves each write an allocation.
    effects: Vec<Effect>,
}

/// An admitted write. It counts against the allowance at least until this is dropped.
pub struct Charge<'a> {
    quotas: &'a Quotas,
    keyspace: KeyspaceId,
    bytes: u64,
}

impl Drop for Charge<'_> {
    fn drop(&mut self) {
        self.quotas.step(self.keyspace, None, Event::Ended(self.bytes));
    }
}

/// How many bytes a write takes of the allowance, if its key and value have so many `bytes`.
pub fn cost(bytes: usize) -> u64 {
    bytes as u64 + QUOTA_RECORD_BYTES
}

/// Whether a quota must admit a change of a `cas` key. A history stores the value with each change, also one that does not enlarge it.
pub fn adds_data(route: &Route, mutation: &Mutation, may_enlarge: bool) -> bool {
    let modes = &route.map.modes;
    let has_history = || modes.histories.open_log(route.keyspace.id).is_some();
    modes.quotas.contains_key(&route.keyspace.id)
        && ((may_enlarge && mutation.may_grow()) || (mutation.may_store() && has_history()))
}

fn terms(map: &ClusterMap, keyspace: KeyspaceId) -> Option<Terms> {
    Some(Terms::new(*map.modes.quotas.get(&keyspace)?, map.layout.members.len()))
}

fn log_if_reached(map: &ClusterMap, keyspace: KeyspaceId, before: Size, now: Size) {
    let Some(&quota) = map.modes.quotas.get(&keyspace) else { return };
    let Some(keyspace) = map.keyspace_by_id(keyspace) else { return };
    if before.bytes < quota && now.bytes >= quota {
        tracing::warn!("{}", map.full_quota(keyspace));
    }
    if before.dead_bytes < dead_ceiling(quota) && now.dead_bytes >= dead_ceiling(quota) {
        tracing::warn!("{}", map.full_of_dead_rows(keyspace));
    }
}

impl Quotas {
    /// Passes an event to the machine of a keyspace, which `terms` make if there is none. Returns the verdict on a write.
    fn step(&self, keyspace: KeyspaceId, terms: Option<Terms>, event: Event) -> Option<Effect> {
        let now = self.clock.mono();
        let State { quotas, due, effects } = &mut *self.machines.state.lock();
        if let Some(terms) = terms {
            quotas.entry(keyspace).or_insert_with(|| Quota::new(terms)).terms = terms;
        }
        quotas.get_mut(&keyspace)?.checked_step(now, event, effects);
        let mut verdict = None;
        for effect in effects.drain(..) {
            match effect {
                Effect::Measure => {
                    due.insert(keyspace);
                    self.machines.has_due.notify_one();
                }
                Effect::Admit | Effect::Wait | Effect::Refuse => verdict = Some(effect),
            }
        }
        verdict
    }

    /// Admits a write that adds so many `bytes`, or refuses it. Returns `None` at once if the keyspace has no quota.
    /// It waits for half of the time until `deadline` at most, and keeps the rest for the write.
    pub async fn admit(
        &self,
        route: &Route,
        bytes: u64,
        deadline: Mono,
    ) -> Result<Option<Charge<'_>>, Failure> {
        let keyspace = route.keyspace.id;
        let Some(terms) = terms(&route.map, keyspace) else { return Ok(None) };
        let mut until = None;
        loop {
            // A dropped keyspace is not measured any more, so the write must not wait. It goes on, and fails as it would without a quota.
            if self.map.borrow().has_dropped(keyspace) {
                return Ok(None);
            }
            let measured = self.machines.has_measured.notified();
            match self.step(keyspace, Some(terms), Event::Write(bytes)) {
                Some(Effect::Admit) => return Ok(Some(Charge { quotas: self, keyspace, bytes })),
                Some(Effect::Refuse) => {
                    return Err(Failure::early(Cause::OverQuota(route.map.full_quota(&route.keyspace))));
                }
                Some(Effect::Wait | Effect::Measure) | None => {}
            }
            let now = self.clock.mono();
            let until = *until.get_or_insert(now + Duration::from_micros(deadline.micros_since(now) / 2));
            let patience = Duration::from_micros(until.micros_since(now));
            // The timer is boxed, because it would enlarge the future of each write.
            if patience.is_zero() || Box::pin(timeout(patience, measured)).await.is_err() {
                return Err(Failure::early(Cause::Overloaded(RETRY_DELAY)));
            }
        }
    }

    /// Counts a write that adds no data, but may leave a dead row of so many `bytes`.
    pub fn count_removal(&self, route: &Route, bytes: u64) -> Option<Charge<'_>> {
        let keyspace = route.keyspace.id;
        self.step(keyspace, Some(terms(&route.map, keyspace)?), Event::Removal(bytes))?;
        Some(Charge { quotas: self, keyspace, bytes })
    }

    /// False if the keyspace has a quota, and its dead rows have reached their ceiling.
    pub fn takes_new_rows(&self, route: &Route) -> bool {
        let keyspace = route.keyspace.id;
        let Some(terms) = terms(&route.map, keyspace) else { return true };
        self.step(keyspace, Some(terms), Event::Tick);
        self.machines.state.lock().quotas.get(&keyspace).is_none_or(Quota::takes_new_rows)
    }

    /// What counts against the quota of a keyspace, by the last measurement.
    pub fn used(&self, keyspace: KeyspaceId) -> Size {
        self.machines.state.lock().quotas.get(&keyspace).map(Quota::used).unwrap_or_default()
    }

    /// What this node has of the keyspaces that another one measures.
    pub fn own_usage(&self, AskUsage(keyspaces): &AskUsage) -> Usage {
        let map = self.map.borrow().clone();
        let asked: BTreeSet<&KeyspaceId> = keyspaces.iter().collect();
        let limited = map.modes.quotas.keys().filter(|keyspace| asked.contains(keyspace));
        limited.filter_map(|keyspace| Some((*keyspace, self.disks.meter.usage(&map, *keyspace)?))).collect()
    }

    /// Makes the measurements, for as long as the node runs.
    pub async fn run(self: Arc<Self>) {
        let mut maps = self.map.clone();
        let mut sizes = BTreeMap::new();
        loop {
            let map = maps.borrow_and_update().clone();
            // A node that starts has not reached the others yet. One that stops still has writes that may wait.
            if matches!(self.admission.serving(), Serving::Ready | Serving::Draining) {
                for keyspace in map.modes.quotas.keys() {
                    self.step(*keyspace, terms(&map, *keyspace), Event::Tick);
                }
            }
            // The machine of a dropped keyspace stays until its admitted writes have ended. A new machine would not know them, and panic.
            let is_needed =
                |keyspace: &KeyspaceId, quota: &mut Quota| quota.has_writes() || !map.has_dropped(*keyspace);
            self.machines.state.lock().quotas.retain(is_needed);
            let due = Vec::from_iter(self.machines.state.lock().due.iter().copied());
            if !due.is_empty() {
                self.measure(&map, AskUsage(due), &mut sizes).await;
            }
            sizes.retain(|keyspace, _| map.modes.quotas.contains_key(keyspace));
            self.publish(&map);
            let pause = if self.machines.state.lock().due.is_empty() { TICK } else { TRY_AGAIN };
            tokio::select! {
                biased;
                changed = maps.changed() => if changed.is_err() { return },
                () = self.machines.has_due.notified() => {}
                () = sleep(pause), if !map.modes.quotas.is_empty() => {}
            }
        }
    }

    /// `sizes` has the results of earlier measurements.
    async fn measure(&self, map: &ClusterMap, request: AskUsage, sizes: &mut BTreeMap<KeyspaceId, Trees>) {
        let others = map.layout.members.iter().map(|member| member.id).filter(|id| *id != self.me);
        let ask = async |node| {
            let answer = self.links.ask_unless_silent(node, request.clone(), ANSWER_WITHIN, || true).await;
            Some((node, answer.ok()?))
        };
        let asked = others.filter(|node| !self.links.is_silent(*node)).map(ask);
        let mut answers: BTreeMap<NodeId, Usage> = join_all(asked).await.into_iter().flatten().collect();
        answers.insert(self.me, self.own_usage(&request));
        let is_known = |(tree, _): &(TreeId, _)| u32::from(tree.partition.0) < map.partitions.count();
        for keyspace in &request.0 {
            let usage_of = |node: &NodeId| answers.get(node)?.get(keyspace);
            // Just after a start or a new quota, the replicas have no estimate yet. The measurement stays due.
            let estimates = answers.keys().filter_map(usage_of).count();
            if estimates == 0 && self.may_postpone(map, *keyspace) {
                continue;
            }
            // A volume that is dropped has no homes, and no size either.
            let is_heard = |tree: TreeId| {
                let Some(of) = map.keyspace_by_id(tree.keyspace) else { return true };
                homes(map, of, tree.partition).iter().any(|home| usage_of(home).is_some())
            };
            let reported = answers.keys().filter_map(usage_of).flatten().copied();
            let mut used = sizes.entry(*keyspace).or_default().measured(reported.filter(is_known), is_heard);
            let mut trees = map.partitions.all().map(|partition| TreeId { partition, keyspace: *keyspace });
            used.is_counted &= estimates == map.layout.members.len() || trees.all(is_heard);
            log_if_reached(map, *keyspace, self.used(*keyspace), used);
            self.machines.state.lock().due.remove(keyspace);
            self.step(*keyspace, None, Event::Measured(used));
        }
        self.machines.has_measured.notify_waiters();
    }

    fn may_postpone(&self, map: &ClusterMap, keyspace: KeyspaceId) -> bool {
        let now = self.clock.mono();
        map.modes.quotas.contains_key(&keyspace)
            && self.machines.state.lock().quotas.get(&keyspace).is_some_and(|quota| quota.may_postpone(now))
    }

    fn publish(&self, map: &ClusterMap) {
        let of = |(id, quota): (&KeyspaceId, &u64)| {
            let keyspace = map.keyspace_by_id(*id)?.name.clone();
            let used = self.used(*id);
            Some(QuotaUse { keyspace, quota: *quota, used: used.bytes, dead: used.dead_bytes })
        };
        self.metrics.keyspaces.set_quotas(map.modes.quotas.iter().filter_map(of).collect());
    }
}
