//! Plays a scenario: a phase with faults, a calm phase in which the cluster must recover by itself, and then the checker.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering;

use quoral::ring::transition::plans::{Departure, StagedChange};
use quoral::ring::transition::quorum::Quorum;
use quoral::ring::transition::staging::ClusterEdit;

use super::history::{Action, Answer, Request};
use super::scenario::{Change, Scenario};
use super::stage::Stage;
use super::workload::{IDLE, Worker};
use crate::cluster::{Cluster, mix};
use crate::nemesis::Plan;
use crate::owners::{commit, is_over, member};

/// The time between two looks at the metrics, and two chances for damage or a change.
const LOOK_MS: u64 = 100;
/// How many keys are left alone for their purge.
const IDLE_KEYS: u64 = 6;

/// How often each thing has happened. It shows what a clean run has really tested.
#[derive(Default)]
pub struct Totals(BTreeMap<String, u64>);

impl Totals {
    pub fn add(&mut self, name: &str, count: u64) {
        if count > 0 {
            *self.0.entry(name.into()).or_default() += count;
        }
    }

    pub fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    pub fn extend(&mut self, other: Totals) {
        other.0.into_iter().for_each(|(name, count)| self.add(&name, count));
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(|(name, count)| format!("{name}={count}"))).join(" "))
    }
}

pub struct Run<'a> {
    scenario: &'a Scenario,
    pub stage: Stage,
    pub totals: Totals,
    /// The metrics of each node at the last look. They begin at 0 after each restart.
    metrics: BTreeMap<(usize, &'static str), u64>,
}

/// What has happened, and the first thing that was wrong.
pub type Played = (Totals, Result<(), String>);

pub fn run(scenario: &Scenario) -> Played {
    let mut run = Run::new(scenario);
    run.chaos(|_| {});
    let recovered = run.calm();
    run.count_metrics();
    run.count_operations();
    run.totals.add("simulated_ms", run.stage.cluster.now_ms());
    (run.totals, run.stage.judge().and(recovered))
}

pub fn unfinished_change(stage: &Stage) -> Option<String> {
    let cluster = &stage.cluster;
    let proposer = &cluster.hosts[0];
    let is_done = proposer.service().is_some() && !proposer.has_edits() && is_over(cluster);
    (!is_done).then(|| "the change of the owners has not ended".into())
}

/// A tombstone of an idle key. Those with pinned receipts don't count, because they stay for ten minutes.
fn unpurged(stage: &Stage) -> Option<String> {
    let keys = stage.client.history.borrow().keys();
    keys.iter().filter(|key| key.starts_with(IDLE)).find_map(|key| {
        let record = stage.members().into_iter().find_map(|node| stage.record(node, key))?;
        let is_due = !record.has_value() && record.cas().ok()?.receipts.pinned() == 0;
        is_due.then(|| format!("{key} is not purged: {record:?}"))
    })
}

impl Run<'_> {
    pub fn new(scenario: &Scenario) -> Run<'_> {
        let stage = Stage::new(scenario.setup.clone());
        Run { scenario, stage, totals: Totals::default(), metrics: BTreeMap::new() }
    }

    /// `each_tick` is called after the faults of the tick.
    pub fn chaos(&mut self, mut each_tick: impl FnMut(&Cluster)) {
        let scenario = self.scenario;
        let seed = scenario.setup.seed;
        let client = self.stage.client.clone();
        if scenario.setup.upkeep.purge.is_some() {
            let worker =
                |key| Worker::new(scenario, &client, scenario.clients + key, scenario.setup.zones.len());
            self.stage.spawn((0..IDLE_KEYS).map(|key| worker(key).abandon_and_return()));
            self.stage.cluster.run_for(scenario.lead_ms);
        }
        let mut changes = scenario.changes.iter().copied().peekable();
        if let Some(join) = changes.next_if_eq(&Change::Join) {
            self.change(join);
        }
        let nodes = self.stage.cluster.hosts.len();
        let begin = self.stage.cluster.now_ms();
        let end = begin + scenario.chaos_ms;
        let worker = |number| Worker::new(scenario, &client, number, nodes);
        self.stage.spawn((0..scenario.clients).map(|number| worker(number).compete(end)));
        let mut plan = Plan::draw(seed, scenario.faults, nodes, 1, begin + 200, end - 1_000);
        for (_, fault) in
            plan.kinds().iter().filter_map(|kind| kind.split_once('(')).filter(|(deed, _)| *deed != "End")
        {
            self.totals.add(&format!("fault.{fault}"), 1);
        }
        let mut blackout = scenario.blackout_after_ms;
        while self.stage.cluster.now_ms() < end || !plan.is_over() {
            if blackout.take_if(|after_ms| client.history.borrow().applied_ms > begin + *after_ms).is_some() {
                self.cut_all_power();
            }
            let Stage { cluster, ahead_ms, .. } = &mut self.stage;
            cluster.step();
            plan.act(cluster);
            each_tick(cluster);
            *ahead_ms = cluster
                .hosts
                .iter()
                .map(|host| host.offset.load(Ordering::Relaxed))
                .fold(*ahead_ms, u64::max);
            if !cluster.now_ms().is_multiple_of(LOOK_MS) {
                continue;
            }
            let random = mix(seed, 39, cluster.now_ms());
            self.count_metrics();
            if let Some(node) = scenario.damaged.filter(|_| random.is_multiple_of(10))
                && let Some(latest) = client.history.borrow().operations.last()
            {
                self.totals.add("fault.Damage", self.stage.damage(node, &latest.request.key).into());
            }
            if let Some(change) =
                changes.next_if(|_| random.is_multiple_of(3) && unfinished_change(&self.stage).is_none())
            {
                self.change(change);
            }
        }
    }

    /// The running nodes lose all that is not synced, and start again at once.
    fn cut_all_power(&mut self) {
        self.totals.add("fault.Blackout", 1);
        let cluster = &mut self.stage.cluster;
        for node in 0..cluster.hosts.len() {
            if cluster.is_up(node) {
                cluster.crash(node, Cluster::LOSES_ALL, false);
                cluster.bounce(node);
            }
        }
    }

    fn change(&mut self, change: Change) {
        let cluster = &mut self.stage.cluster;
        cluster.recorder.note(cluster.now_ms(), &format!("{change:?}"));
        let staged = match change {
            Change::Join => {
                self.totals.add("change.join", 1);
                let newcomer = member(cluster.hosts.len() as u64);
                let map = commit(cluster, &[StagedChange::Add(newcomer)], 1);
                cluster.add_node(&map);
                return;
            }
            Change::Leave(node) => {
                self.totals.add("change.leave", 1);
                cluster.hosts[node].leaves.store(true, Ordering::Relaxed);
                StagedChange::Leave(cluster.hosts[node].id, Departure::Leaves)
            }
            Change::Replicas(n) => {
                self.totals.add("change.replicas", 1);
                let keyspace = cluster.first_map.keyspaces.last().expect("a map has keyspaces");
                StagedChange::Replicas(keyspace.id, Quorum { n, r: n / 2 + 1, w: n / 2 + 1 })
            }
        };
        cluster.hosts[0].edit(ClusterEdit::Stage(staged));
        cluster.hosts[0].edit(ClusterEdit::Commit(cluster.now_ms()));
    }

    /// Ends all faults, and waits for the clients, the change of the owners and the refills.
    pub fn recover(&mut self) -> Result<(), String> {
        let stage = &mut self.stage;
        stage.cluster.heal();
        stage.join();
        // A link that a fault has broken counts as up until its node has noticed the silence.
        stage.cluster.run_for(1_500);
        stage.wait_out(|stage| unfinished_change(stage).or_else(|| stage.unfilled()))
    }

    /// Recovers, and then reads and writes each key.
    pub fn calm(&mut self) -> Result<(), String> {
        self.recover()?;
        let stage = &mut self.stage;
        // Anti-entropy and purges need no help from requests. But only a read would find a damaged record this soon.
        if self.scenario.setup.upkeep.interval_ms > 0 && self.scenario.damaged.is_none() {
            stage.wait_out(|stage| stage.unequal().or_else(|| unpurged(stage)))?;
        }
        stage.client.disconnect();
        self.ask_each_key(Action::Get)?;
        self.ask_each_key(Action::Add { amount: 1, max: None })?;
        self.stage.wait_out(Stage::unequal)?;
        self.ask_each_key(Action::Get)
    }

    /// Each request must succeed at its first attempt.
    fn ask_each_key(&mut self, action: Action) -> Result<(), String> {
        let client = self.stage.client.clone();
        let before = client.history.borrow().operations.len();
        let keys = client.history.borrow().keys();
        let nodes = self.stage.members().into_iter().cycle().skip(before);
        self.stage.spawn(keys.into_iter().zip(nodes).map(|(key, node)| {
            let client = client.clone();
            async move { drop(client.once(node, Request::new(&key, action)).await) }
        }));
        self.stage.join();
        let history = client.history.borrow();
        let failed = history.operations[before..].iter().find(|operation| operation.answered().is_none());
        failed.map_or(Ok(()), |operation| Err(format!("a request fails in the calm phase: {operation}")))
    }

    pub fn count_metrics(&mut self) {
        for (node, host) in self.stage.cluster.hosts.iter().enumerate() {
            let Some(service) = host.service() else { continue };
            let metrics = &service.coordinator.metrics;
            for (name, count) in [
                ("purged", metrics.repair.tombstones_purged.get()),
                ("outbid", metrics.cas_outbid.get()),
                ("versions", metrics.cas_versions.get()),
            ] {
                let before = self.metrics.insert((node, name), count).unwrap_or(0);
                self.totals.add(name, count.checked_sub(before).unwrap_or(count));
            }
        }
    }

    fn count_operations(&mut self) {
        for operation in &self.stage.client.history.borrow().operations {
            let outcome = match operation.answered().map(|attempt| &attempt.answer) {
                Some(Answer::Applied { .. }) => "ops.applied",
                Some(Answer::Unchanged(_)) => "ops.unchanged",
                Some(_) => "ops.read",
                None if operation.is_in_doubt() => "ops.in_doubt",
                None => "ops.failed",
            };
            self.totals.add("ops", 1);
            self.totals.add(outcome, 1);
            self.totals.add("repeats", operation.attempts.len() as u64 - 1);
        }
    }
}
