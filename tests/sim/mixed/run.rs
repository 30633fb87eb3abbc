//! Plays a scenario: its rounds, a calm phase in which the cluster must recover by itself, and then the checkers.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quoral::proto::{UpdateKeyspaceRequest, cluster_client::ClusterClient};
use quoral::types::time::WallMs;
use quoral::version::record::Record;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::checker::{self, Promises};
use super::clients::{Queries, Serving, User, transact};
use super::histories;
use super::owners::Owners;
use super::restores::Restorer;
use super::rounds::{BUSY_MS, Round};
use super::scenario::{HOUR_MS, Lane, Scenario};
use crate::cas::run::{Played, Totals};
use crate::cas::stage::Stage;
use crate::changes::audit::{Audit, Following};
use crate::check::state::g5_purged_in;
use crate::check::{Finding, READER, by_key};
use crate::client::{Client, Port};
use crate::clock::EPOCH_MS;
use crate::cluster::mix;
use crate::dynamodb::{post, table_definition};
use crate::history::{Op, Outcome};
use crate::index::{self, promises::Writes};
use crate::nemesis::Plan;
use crate::story::story;
use crate::transactions::{self, client::History};

/// The time between two looks of the operator and of the load balancer, in milliseconds.
const LOOK_MS: u64 = 100;
/// How long a round waits for a change of the owners, which takes six to nine seconds. One that needs an absent node goes on in the next round.
const CHANGE_MS: u64 = 11_000;
/// How long the reads at the end of a round have, and how many keys of each lane get one of their own.
const READING_MS: u64 = 800;
const READ_KEYS: usize = 8;
/// The long faults end within this time.
const ENDING_MS: u64 = 600;
/// After so long without faults all nodes have their links back, and have heard that a wrong clock was set right.
const RECOVERY_MS: u64 = 1_500;
/// How long the end of a change may take after the faults.
const CALM_MS: u64 = 60_000;

struct Run<'a> {
    scenario: &'a Scenario,
    stage: Stage,
    owners: Owners,
    rng: StdRng,
    /// The faults that are going on.
    plans: Vec<Plan>,
    serving: Serving,
    queries: Queries,
    transactions: Rc<RefCell<History>>,
    audits: Vec<Audit>,
    restorer: Option<Restorer>,
    /// How many rounds have begun.
    rounds: usize,
    totals: Totals,
}

/// The error of a run that the checker of keys has failed begins with the name of the rule.
pub fn run(scenario: &Scenario) -> Played {
    let mut run = Run::new(scenario);
    run.start_followers();
    if let Some(restoring) = &scenario.restoring {
        run.restorer = Some(Restorer::start(&mut run.stage, run.serving.clone(), restoring));
    }
    for round in &scenario.rounds {
        run.play(round);
    }
    let calm = run.calm();
    let verdict = run.judge(calm);
    run.totals.add("simulated_ms", run.stage.cluster.now_ms());
    (run.totals, verdict)
}

async fn create_table(name: String) {
    let ttl = json!({ "TimeToLiveSpecification": { "AttributeName": "ends", "Enabled": true } });
    for (operation, mut body) in [("CreateTable", table_definition()), ("UpdateTimeToLive", ttl)] {
        body["TableName"] = name.as_str().into();
        let answer = post("n1", operation, &body.to_string()).await;
        assert!(matches!(answer, Some((200, _))), "{operation}: {answer:?}");
    }
}

/// The values of transactions get a TTL from their keyspace, so that a wrong clock can meet their holds.
async fn give_groups_a_ttl() {
    let name = transactions::client::KEYSPACE.into();
    let request = UpdateKeyspaceRequest { name, ttl_ms: Some(HOUR_MS), ..Default::default() };
    ClusterClient::new(index::channel(0)).update_keyspace(request).await.expect("there is no fault yet");
}

impl Run<'_> {
    fn new(scenario: &Scenario) -> Run<'_> {
        let mut stage = Stage::new(scenario.setup.clone());
        stage.cluster.is_watched = false;
        for lane in scenario.lanes.iter().filter(|lane| lane.port == Port::Dynamodb) {
            stage.operator.run(&mut stage.cluster, create_table(lane.space.name.clone()));
        }
        if scenario.has_transactions && scenario.has_ttls {
            stage.operator.run(&mut stage.cluster, give_groups_a_ttl());
        }
        let owners = Owners::new(&stage.cluster);
        Run {
            scenario,
            stage,
            serving: Rc::new(RefCell::new(owners.members.clone())),
            owners,
            rng: StdRng::seed_from_u64(mix(scenario.setup.seed, 84, 0)),
            plans: Vec::new(),
            queries: Queries::default(),
            transactions: Rc::default(),
            audits: histories::audits(scenario),
            restorer: None,
            rounds: 0,
            totals: Totals::default(),
        }
    }

    /// Runs for at least one look, and until the time is up or `is_done` says so.
    fn run_until(&mut self, most_ms: u64, is_done: impl Fn(&Owners) -> bool) {
        let cluster = &mut self.stage.cluster;
        for _ in 0..most_ms.div_ceil(LOOK_MS) {
            let look_ms = cluster.now_ms() + LOOK_MS;
            while cluster.now_ms() < look_ms {
                cluster.step();
                self.plans.iter_mut().for_each(|plan| plan.act(cluster));
            }
            self.owners.attend(cluster);
            let mut serving = self.owners.members.clone();
            serving.retain(|host| cluster.hosts[*host].service().is_some());
            if !serving.is_empty() {
                self.serving.replace(serving);
            }
            if is_done(&self.owners) {
                return;
            }
        }
    }

    fn run_for(&mut self, ms: u64) {
        self.run_until(ms, |_| false);
    }

    /// A client with new connections, because a simulated one that has lost a message is broken for good.
    fn connect(&mut self, number: usize) -> Client {
        let Stage { operator, cluster, client, .. } = &mut self.stage;
        client.disconnect();
        // Each round may add a node.
        let hosts = self.scenario.setup.zones.len() + self.scenario.rounds.len();
        let names = Vec::from_iter((1..=hosts).map(|number| format!("n{number}")));
        let recorder = cluster.recorder.clone();
        operator
            .run(cluster, async move { Client::new(number, &names, Duration::from_millis(150), recorder) })
    }

    fn user(&mut self, client: &Client, lane: &Lane) -> User {
        User {
            client: client.clone(),
            lane: lane.clone(),
            serving: self.serving.clone(),
            rng: StdRng::seed_from_u64(self.rng.random()),
            has_ttls: self.scenario.has_ttls,
            has_short_ttls: self.scenario.has_short_ttls,
            has_deletes: self.scenario.has_deletes,
        }
    }

    /// Each follows its history through the first round.
    fn start_followers(&mut self) {
        for audit in self.audits.clone() {
            if self.rng.random() {
                audit.open(&mut self.stage).expect("there is no fault yet");
            }
            let now = self.stage.cluster.now_ms();
            let following = Following {
                rng: StdRng::seed_from_u64(self.rng.random()),
                nodes: self.owners.members.len(),
                from_ms: now + self.rng.random_range(0..BUSY_MS),
                until_ms: now + BUSY_MS + self.scenario.rounds[0].rest_ms,
            };
            self.stage.spawn([audit.follow(following)]);
        }
    }

    fn start_transactions(&mut self, for_ms: u64) {
        if self.scenario.has_transactions {
            let newest = 2 * self.rounds as u64 - 1;
            let workers =
                [0, 1].map(|_| transactions::run::worker(&self.stage, &self.transactions, self.rng.random()));
            self.stage.spawn(workers.map(|worker| transact(worker, self.serving.clone(), newest, for_ms)));
        }
    }

    fn start_writers(&mut self, round: &Round) {
        let client = self.connect(0);
        let mut of_new_keys = Vec::new();
        let mut of_old_keys = Vec::new();
        let mut creators = Vec::new();
        for lane in &self.scenario.lanes {
            let old = lane.keys * (self.rounds - 1);
            for key in old..old + lane.keys {
                let wait_ms = round.moment_of_a_write(&mut self.rng);
                of_new_keys.push(self.user(&client, lane).write_new(key, wait_ms));
            }
            for key in (0..old).sample(&mut self.rng, lane.keys / 2) {
                of_old_keys.push(self.user(&client, lane).write_old(key));
            }
            if lane.has_index && self.rounds == 1 {
                creators.push(self.user(&client, lane).create_index());
            }
        }
        self.stage.spawn(of_new_keys);
        self.stage.spawn(of_old_keys);
        self.stage.spawn(creators);
        self.start_transactions(BUSY_MS);
    }

    fn start_readers(&mut self) {
        let client = self.connect(1);
        let mut of_one_key = Vec::new();
        let mut of_all_keys = Vec::new();
        for lane in self.scenario.lanes.iter().filter(|lane| !lane.space.sloppy) {
            let keys = lane.keys * self.rounds;
            for key in (0..keys).sample(&mut self.rng, READ_KEYS) {
                of_one_key.push(self.user(&client, lane).read(key));
            }
            of_all_keys.push(self.user(&client, lane).read_all(keys, self.queries.clone()));
        }
        self.stage.spawn(of_one_key);
        self.stage.spawn(of_all_keys);
        self.start_transactions(READING_MS);
    }

    fn play(&mut self, round: &Round) {
        self.rounds += 1;
        self.start_writers(round);
        let members = self.owners.members.clone();
        let cluster = &self.stage.cluster;
        let begin = cluster.now_ms();
        let mut deeds = Vec::new();
        let mut endings = Vec::new();
        for fault in &round.faults {
            self.totals.add(&format!("fault.{:?}", fault.trouble), 1);
            let (first, last) = fault.deeds(&members, &cluster.setup.offsets);
            deeds.push((begin + fault.begins_ms, first));
            match fault.lasts_ms {
                Some(lasts_ms) => deeds.push((begin + fault.begins_ms + lasts_ms, last)),
                None => endings.push(last),
            }
        }
        let seed = self.rng.random();
        let of_swarm = Plan::draw(seed, self.scenario.swarm, cluster.hosts.len(), 1, begin, begin + BUSY_MS);
        self.plans = vec![Plan::new(seed, deeds), of_swarm];
        let order = |run: &mut Self, is_early: bool| {
            if let Some(change) = round.change.filter(|change| change.is_early == is_early) {
                run.totals.add(&format!("change.{:?}", change.kind), 1);
                run.owners.order(&run.stage.cluster, change, members[change.node % members.len()]);
            }
        };
        order(self, true);
        self.run_for(BUSY_MS + round.rest_ms);
        self.start_readers();
        self.run_for(READING_MS);
        order(self, false);
        self.run_until(CHANGE_MS, |owners| !owners.is_changing());
        self.totals.add("purged_under_faults", self.stage.cluster.purged());
        let now = self.stage.cluster.now_ms();
        let endings = endings.into_iter().map(|deed| (now + self.rng.random_range(0..ENDING_MS), deed));
        self.plans = vec![Plan::new(seed, endings.collect())];
        self.run_for(ENDING_MS);
        self.stage.cluster.heal();
        self.run_for(RECOVERY_MS);
    }

    /// A dead record that a member still stores. Records that are kept for ten minutes to recognize retries are left out.
    fn unpurged(stage: &Stage) -> Option<String> {
        let cluster = &stage.cluster;
        let map = cluster.newest_map();
        let may_go = |id, record: &Record| {
            map.keyspace_by_id(id).is_some_and(|keyspace| !keyspace.is_internal())
                && !record.cas().is_ok_and(|version| version.receipts.pinned() > 0)
        };
        // A value that expires meanwhile would prolong the wait.
        let before = WallMs(EPOCH_MS + cluster.recorder.notes().iter().rfind(|(_, text)| text == "heal")?.0);
        let mut hosts = stage.members().into_iter().map(|node| &cluster.hosts[node]);
        Some(hosts.find_map(|host| g5_purged_in(host.id, &*host.storage, before, may_go).pop())?.text)
    }

    fn recover(&mut self) -> Result<(), String> {
        self.run_until(CALM_MS, |owners| !owners.is_changing());
        if self.owners.is_changing() {
            return Err(format!(
                "the change of the owners has not ended: {:?}",
                self.stage.cluster.newest_map().plans
            ));
        }
        self.owners.retire_all(&mut self.stage.cluster);
        self.serving.replace(self.owners.members.clone());
        self.stage.wait_out(|stage| stage.unfilled().or_else(|| stage.unequal()))?;
        self.stage.join();
        // A tombstone whose stamp is hours ahead stays for hours.
        if !self.scenario.has_wrong_clock() {
            self.stage.wait_out(Run::unpurged)?;
        }
        Ok(())
    }

    fn calm(&mut self) -> Result<(), String> {
        if let Some(restorer) = &self.restorer {
            restorer.stop(&self.stage);
        }
        self.recover()?;
        self.totals.add("purged", self.stage.cluster.purged());
        for lane in self.scenario.lanes.iter().filter(|lane| lane.has_index) {
            self.stage.wait_out(|stage| index::inexact(stage, None))?;
            let rng = StdRng::seed_from_u64(self.rng.random());
            let name = lane.space.name.clone();
            let node = self.owners.members[0];
            let compared = async move { index::compare_with_scan(rng, &name, node, false).await };
            let last = self.stage.operator.run(&mut self.stage.cluster, compared)?;
            self.queries.borrow_mut().extend(last.into_iter().map(|query| (lane.space.name.clone(), query)));
        }
        let client = self.connect(READER);
        let mut users = Vec::new();
        for lane in &self.scenario.lanes {
            for key in 0..lane.keys * self.rounds {
                users.push(self.user(&client, lane).use_in_calm(key));
            }
        }
        self.stage.spawn(users);
        self.stage.join();
        if self.scenario.has_transactions {
            transactions::run::calm(&mut self.stage, &self.transactions, None)?;
        }
        for audit in &self.audits {
            histories::judge(audit, &mut self.stage, &mut self.totals)?;
        }
        if let (Some(restorer), Some(restoring)) = (&self.restorer, &self.scenario.restoring) {
            restorer.judge(&mut self.stage, restoring, !self.scenario.has_wrong_clock(), &mut self.totals)?;
        }
        Ok(())
    }

    fn judge_lane(&mut self, lane: &Lane, ops: &[Op]) -> Vec<Finding> {
        let promises = Promises {
            lost_nodes: self.scenario.lost_nodes(),
            expires_in_time: !self.scenario.has_wrong_clock() && lane.port != Port::Dynamodb,
        };
        let mut wrong = Vec::new();
        let mut writes = Writes::new();
        for ((_, key), ops) in by_key(ops).iter().filter(|((name, _), _)| *name == lane.space.name) {
            wrong.extend(checker::check(ops, promises));
            let failed = ops.iter().filter(|op| op.client == READER && !op.has_read() && !op.is_acked());
            wrong.extend(failed.map(|op| Finding::of("G7", "a request fails after the faults", &[op])));
            writes.insert(key.parse().expect("a number"), checker::writes_for_queries(ops));
        }
        // The index of a sloppy keyspace is only compared with a scan.
        let is_judged = |name: &String| *name == lane.space.name && !lane.space.sloppy;
        for (name, query) in self.queries.borrow().iter().filter(|(name, _)| is_judged(name)) {
            match query.judge(&writes, ..) {
                Ok(rows) => self.totals.add("required_rows", rows),
                Err(text) => {
                    wrong.push(Finding::new("query", format!("{name} at {} ms: {text}", query.began)))
                }
            }
        }
        wrong
    }

    fn judge(&mut self, calm: Result<(), String>) -> Result<(), String> {
        let recorder = self.stage.cluster.recorder.clone();
        if std::env::var_os("QUORAL_SIM_TRACE").is_some() {
            println!("{}", recorder.trace().join("\n"));
        }
        let ops = recorder.ops();
        for op in ops.iter().filter(|op| op.client != READER) {
            let name = match op.outcome {
                Outcome::Wrote(_) if op.is_sloppy => "keys.written_sloppily",
                Outcome::Wrote(_) => "keys.written",
                Outcome::Read(..) => "keys.read",
                _ => "keys.failed",
            };
            self.totals.add(name, 1);
        }
        let scenario = self.scenario;
        let wrong: Vec<Finding> =
            scenario.lanes.iter().flat_map(|lane| self.judge_lane(lane, &ops)).collect();
        let faults = Vec::from_iter(recorder.notes().iter().map(|(ms, text)| format!("{ms} ms ** {text}")));
        let with_faults = |text: String| format!("{text}\nAll faults:\n  {}", faults.join("\n  "));
        if !wrong.is_empty() {
            return Err(with_faults(story(&wrong, &ops, &[])));
        }
        if !scenario.has_transactions {
            return calm.map_err(with_faults);
        }
        transactions::run::judge(&self.stage, &self.transactions.borrow(), calm, &mut self.totals)
            .map_err(with_faults)
    }
}
