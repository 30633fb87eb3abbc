//! Runs banks and lists in a scenario of `tests/sim/cas`, which has all kinds of faults, purges and changes of owners. After the faults
//! the nodes must finish all transactions without a client. Then each group is read and written, and the checkers judge.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quoral::proto::{self, transact_action::Kind};
use quoral::storage::schema;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::client::{History, KEYSPACE, Worker};
use super::stored::leftover;
use super::suite::model::Model;
use super::suite::operation::{Breach, Operation, keys_of};
use super::suite::request::Request;
use super::suite::sender::{Sender as _, read};
use super::suite::steps::step;
use crate::cas::run::{Played, Run, Totals};
use crate::cas::scenario::{self, Scenario};
use crate::cas::stage::Stage;
use crate::clock::now_ms;
use crate::cluster::mix;
use crate::draw::one_of;
use crate::feed::run::damage;
use crate::history::Space;

/// The name of the figure that counts the commits during the faults.
pub const COMMITS_IN_CHAOS: &str = "commits_in_chaos";

const CLIENTS: u64 = 5;
/// The clients move on to a new group this often, so that the tombstones of old ones can be purged.
const GROUP_MS: u64 = 1_500;
/// The most steps with which a client tries to get a commit and a snapshot after the faults.
const CALM_STEPS: usize = 100;

pub fn draw(seed: u64) -> Scenario {
    let mut scenario = scenario::draw(seed);
    let space = Space { name: KEYSPACE.into(), ..(*scenario.setup.spaces[1]).clone() };
    scenario.setup.spaces.push(Arc::new(space));
    // Without anti-entropy, a replica that has missed a release may keep its outdated version for good.
    scenario.setup.upkeep.interval_ms = 1_500;
    Scenario { clients: 0, ..scenario }
}

pub fn worker(stage: &Stage, history: &Rc<RefCell<History>>, number: u64) -> Worker {
    let rng = StdRng::seed_from_u64(mix(stage.cluster.setup.seed, 73, number));
    Worker {
        client: stage.client.clone(),
        history: history.clone(),
        rng,
        nodes: stage.members(),
        began_ms: 0,
    }
}

async fn compete(mut worker: Worker, until_ms: u64) {
    while now_ms() < until_ms {
        worker.client.timeout_ms = one_of(&mut worker.rng, [150, 600, 1_500, 1_500]);
        let mut group = now_ms() / GROUP_MS + worker.rng.random_range(0..2);
        if worker.rng.random_bool(0.1) {
            group = worker.rng.random_range(0..=group);
        }
        step(&mut worker, group, Model::of(group, Model::BOTH)).await;
        tokio::time::sleep(Duration::from_millis(worker.rng.random_range(1..200))).await;
    }
}

/// Each request must succeed at its first attempt.
async fn read_and_delete(mut worker: Worker, group: u64) {
    if read(&mut worker, &Vec::from_iter(keys_of(group))).await.is_none() {
        let error = worker.history.borrow_mut().last_error.take();
        worker.report(format!("group {group} can't be read in the calm phase: {error:?}"));
    }
    let delete = |key| proto::TransactAction {
        key: worker.key_name(key),
        kind: Some(Kind::Delete(proto::TransactDelete {})),
        ..Default::default()
    };
    let actions = keys_of(group).map(delete).collect();
    let request = Request::Transact { actions, id: worker.rng.random() };
    let reply = worker.attempt(request).await.expect("no attempt panics");
    if !reply.as_ref().is_ok_and(|response| !response.is_refused) {
        worker.report(format!("group {group} can't be written in the calm phase: {reply:?}"));
    }
}

/// The faults of some scenarios leave no time for a commit. The figure `commits_in_chaos` shows how many there were.
async fn catch_up(mut worker: Worker, group: u64) {
    let model = Model::of(group, Model::BOTH);
    for _ in 0..CALM_STEPS {
        if model.judge(Model::BOTH, &worker.history.borrow().operations).commits > 0 {
            return;
        }
        step(&mut worker, group, model).await;
    }
}

/// Waits until a cluster that has recovered has finished all transactions. Then reads and writes each group.
pub fn calm(stage: &mut Stage, history: &Rc<RefCell<History>>, damaged: Option<usize>) -> Result<(), String> {
    // The metric counts a damaged record until a read or a scrub has found it.
    let mut nodes = stage.members();
    nodes.retain(|node| Some(*node) != damaged);
    stage.wait_out(|stage| leftover(stage, &nodes, KEYSPACE))?;
    stage.client.disconnect();
    stage.spawn([0, 1].map(|group| catch_up(worker(stage, history, 100 + group), group)));
    stage.join();
    let groups: BTreeSet<u64> = history.borrow().operations.iter().map(|one| one.group).collect();
    let last = groups.into_iter().map(|group| read_and_delete(worker(stage, history, 200 + group), group));
    let last = Vec::from_iter(last);
    stage.spawn(last);
    stage.join();
    Ok(())
}

/// The breach, with all faults and the operations of its group.
fn story(stage: &Stage, history: &History, Breach { problem, operations }: &Breach) -> String {
    let mut events = stage.cluster.recorder.notes();
    let own = history.operations.iter().filter(|one| one.group == operations[0].group);
    events.extend(own.map(|one| (one.began, format!("{one:?}"))));
    events.sort_by_key(|(ms, _)| *ms);
    let lines = Vec::from_iter(events.iter().map(|(ms, text)| format!("{ms} ms {text}")));
    format!("{problem}: {operations:?}\n  {}", lines.join("\n  "))
}

pub fn judge(
    stage: &Stage,
    history: &History,
    calm: Result<(), String>,
    totals: &mut Totals,
) -> Result<(), String> {
    for operation in &history.operations {
        totals.add(&format!("ops.{:?}", operation.outcome), 1);
    }
    let mut verdict = history.problems.first().cloned().map_or(calm, Err);
    for model in Model::BOTH {
        let judgement = model.judge(Model::BOTH, &history.operations);
        totals.add(&format!("{}.commits", model.name()), judgement.commits);
        totals.add(&format!("{}.snapshots", model.name()), judgement.snapshots);
        if let Some(breach) = judgement.breaches.first() {
            return Err(story(stage, history, breach));
        }
        if judgement.proves_nothing() && verdict.is_ok() {
            verdict = Err(format!("{} has no commit or no snapshot", model.name()));
        }
    }
    verdict
}

pub fn run(scenario: &Scenario) -> Played {
    let mut run = Run::new(scenario);
    let until_ms = run.stage.cluster.now_ms() + scenario.lead_ms + scenario.chaos_ms;
    let history = Rc::<RefCell<History>>::default();
    let clients =
        Vec::from_iter((0..CLIENTS).map(|number| compete(worker(&run.stage, &history, number), until_ms)));
    run.stage.spawn(clients);
    let mut rng = StdRng::seed_from_u64(mix(scenario.setup.seed, 74, 0));
    run.chaos(|cluster| {
        if let Some(node) = scenario.damaged
            && cluster.now_ms().is_multiple_of(500)
        {
            damage(cluster, node, schema::RECORD_TAG, &mut rng);
        }
    });
    let is_commit = |one: &&Operation| one.is_done() && one.writes.len() > 1;
    run.totals.add(COMMITS_IN_CHAOS, history.borrow().operations.iter().filter(is_commit).count() as u64);
    let calm = run.recover().and_then(|()| calm(&mut run.stage, &history, scenario.damaged));
    run.count_metrics();
    let verdict = judge(&run.stage, &history.borrow(), calm, &mut run.totals);
    (run.totals, run.stage.judge().and(verdict))
}
