//! Runs transfers between two keyspaces with histories in a scenario of `tests/sim/cas`. The clients of that scenario write the first
//! keyspace too, with TTLs and with keys that return after their purge. New volumes and restores begin during the faults.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use quoral::history::cut::stamp_at;
use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::restores_client::RestoresClient;
use quoral::proto::{self, Sibling, transact_action::Kind};
use quoral::storage::schema;
use quoral::types::limits::CLOCK_SKEW_DEFAULT;
use quoral::types::time::{WallMs, millis};
use quoral::version::hlc::Stamp;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::audit::{Audit, Following, scan, switch, through};
use super::checker::{Effect, Logged, Rows, Write, number_in, stamp_of, value_of};
use crate::cas::client::{Client, KEYSPACE};
use crate::cas::history::{Action, Answer, Operation};
use crate::cas::run::{Played, Run};
use crate::cas::scenario;
use crate::cas::stage::Stage;
use crate::clock::{EPOCH_MS, now_ms};
use crate::cluster::mix;
use crate::draw::one_of;
use crate::feed::run::damage;
use crate::index::channel;

const KEYSPACES: [&str; 2] = [KEYSPACE, "stock"];
/// The beginning of the keys that transfers write.
const ACCOUNT: &str = "account";
const ACCOUNTS: u64 = 3;
const MANY_RESTORES: u64 = 12;
const YEAR_MS: u64 = 365 * 24 * 3_600_000;

/// The writes to each of [`KEYSPACES`].
type Transfers = Rc<RefCell<[Vec<Write>; 2]>>;

/// Each restore that was asked for, by its suffix. It must have what was acknowledged before this time.
type Asked = Rc<RefCell<BTreeMap<String, u64>>>;

/// Its times count from the start of the clients.
pub struct Scenario {
    base: scenario::Scenario,
    /// When the first keyspace gets its history. `None` if it has that before its first write.
    switches_on_ms: Option<u64>,
    /// When the history of the second one is switched off, and on again. It is created with one.
    reopens_ms: Option<u64>,
    shards: u32,
    new_volumes_ms: Vec<u64>,
    /// When each restore is asked for. There is at least one.
    restores_ms: Vec<u64>,
    /// When the clock of the last node jumps a year ahead. A fault of the swarm may set it right before the calm does.
    jumps_ms: Option<u64>,
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Scenario { base, switches_on_ms, reopens_ms, new_volumes_ms, jumps_ms, .. } = self;
        write!(f, "{base}, switched on at {switches_on_ms:?}, reopened at {reopens_ms:?}, ")?;
        write!(f, "volumes at {new_volumes_ms:?}, a year ahead at {jumps_ms:?}")
    }
}

pub fn draw(seed: u64) -> Scenario {
    let mut base = scenario::Scenario { clients: 2, ..scenario::draw(seed) };
    // Without anti-entropy, a replica that has missed a trim may keep its outdated version for good.
    base.setup.upkeep.interval_ms = 1_500;
    let rng = &mut StdRng::seed_from_u64(mix(seed, 91, 0));
    let length_ms = base.lead_ms + base.chaos_ms;
    let mut sometime =
        |probability| rng.random_bool(probability).then(|| rng.random_range(0..length_ms / 10) * 10);
    Scenario {
        switches_on_ms: sometime(0.35).map(|ms| ms / 2),
        reopens_ms: sometime(0.15).map(|ms| ms / 2),
        new_volumes_ms: (0..3).filter_map(|_| sometime(0.5)).collect(),
        restores_ms: vec![sometime(1.0).expect("it is certain")],
        // A tombstone whose stamp is a year ahead would not be purged within the scenario.
        jumps_ms: sometime(if base.setup.upkeep.purge.is_none() { 0.3 } else { 0.0 }),
        shards: one_of(rng, [1, 2, 4]),
        base,
    }
}

/// The histories are open throughout, and the clock jumps early wherever it may.
pub fn draw_with_many_restores(seed: u64) -> Scenario {
    let drawn = draw(seed);
    let scenario::Scenario { lead_ms, chaos_ms, .. } = drawn.base;
    Scenario {
        switches_on_ms: None,
        reopens_ms: None,
        restores_ms: (1..=MANY_RESTORES)
            .map(|at| lead_ms + at * (chaos_ms - 1_500) / MANY_RESTORES)
            .collect(),
        jumps_ms: (drawn.base.setup.upkeep.purge.is_none() && seed.is_multiple_of(2)).then_some(300),
        ..drawn
    }
}

async fn transfer(client: Client, mut following: Following, transfers: Transfers) {
    while now_ms() < following.until_ms {
        let rng = &mut following.rng;
        tokio::time::sleep(Duration::from_millis(rng.random_range(1..200))).await;
        let client = client.with_timeout(one_of(rng, [150, 600, 1_500, 1_500]));
        let amount: i64 = rng.random_range(1..100);
        let keys = [0; 2].map(|_| Bytes::from(format!("{ACCOUNT}{}", rng.random_range(0..ACCOUNTS))));
        let action = |side: usize| proto::TransactAction {
            keyspace: KEYSPACES[side].into(),
            key: keys[side].clone(),
            kind: Some(Kind::Add(proto::TransactAdd {
                amount: [-amount, amount][side],
                ..Default::default()
            })),
            ..Default::default()
        };
        let actions = vec![action(0), action(1)];
        let request = proto::TransactRequest { actions, timeout_ms: client.timeout_ms, ..Default::default() };
        let began_ms = now_ms();
        let node = rng.random_range(0..following.nodes);
        let results = match client.call(node, async |mut kv| kv.transact(request).await).await {
            Ok(done) => done.into_inner().results,
            Err(Answer::Unknown(_)) => Vec::new(),
            Err(_) => continue,
        };
        for (side, key) in keys.into_iter().enumerate() {
            let result = results.get(side);
            transfers.borrow_mut()[side].push(Write {
                key,
                effect: Effect::Stores(result.map(|result| result.number)),
                stamp: result.map(|result| result.stamp),
                began_ms,
                acked_ms: result.map(|_| now_ms()),
            });
        }
    }
}

/// `None` for a read, and for a write that surely had no effect.
pub fn write_of(operation: &Operation) -> Option<Write> {
    let applied = operation.attempts.iter().find_map(|attempt| match attempt.answer {
        Answer::Applied { stamp, sum } => Some((stamp, sum, attempt.end.ms)),
        _ => None,
    });
    let effect = match operation.request.action {
        Action::Get | Action::Scan => return None,
        Action::Put(number) | Action::Update(number) => Effect::Stores(Some(number)),
        Action::Add { .. } => Effect::Stores(applied.map(|(_, sum, _)| sum)),
        Action::Touch => Effect::Stores(None),
        Action::Delete => Effect::Deletes,
    };
    (applied.is_some() || operation.is_in_doubt()).then(|| Write {
        key: operation.request.key.clone().into(),
        effect,
        stamp: applied.map(|(stamp, ..)| stamp),
        began_ms: operation.begin.ms,
        acked_ms: applied.map(|(.., ms)| ms),
    })
}

async fn reopen(audit: Audit, mut following: Following) {
    while let Some(node) = following.next_node().await {
        if through(node, async |channel| switch(channel, &audit.keyspace, false).await).await.is_ok() {
            return audit.follow(following).await;
        }
    }
}

async fn begin_restore(channel: Channel, suffix: &str, at_ms: Option<u64>) -> Result<(), Status> {
    let restored =
        |source: &str| proto::RestoredKeyspace { source: source.into(), target: format!("{source}{suffix}") };
    let request = proto::BeginRestoreRequest { at_ms, keyspaces: KEYSPACES.map(restored).into() };
    RestoresClient::new(channel).begin_restore(request).await.map(drop)
}

/// Notes when it has first asked, because any attempt may be the one that counts. Each second restore is one to the past.
async fn restore_in_chaos(number: usize, mut following: Following, asked: Asked) {
    let suffix = format!("_{number}");
    let at_ms = (number % 2 == 1).then(|| EPOCH_MS + following.from_ms - 300);
    while let Some(node) = following.next_node().await {
        // A wrong clock may move a time, so only the sum is checked then.
        asked.borrow_mut().entry(suffix.clone()).or_insert(if at_ms.is_some() { 0 } else { now_ms() });
        let begun = through(node, async |channel| begin_restore(channel, &suffix, at_ms).await).await;
        if begun.err().is_none_or(|status| status.code() == Code::AlreadyExists) {
            return;
        }
    }
}

fn balance(value: Option<&Sibling>) -> i64 {
    value.map_or(0, |value| number_in(value).expect("a balance is a number"))
}

/// Both sides of a transfer must have one stamp, or a cut could split it.
fn check_stamps(logs: &[Logged]) -> Result<(), String> {
    let mut sums: BTreeMap<u64, i64> = BTreeMap::new();
    for change in
        logs.iter().flat_map(|log| &log.changes).filter(|one| one.key.starts_with(ACCOUNT.as_bytes()))
    {
        let amount = balance(value_of(&change.new)) - balance(value_of(&change.old));
        *sums.entry(stamp_of(&change.new)).or_default() += amount;
    }
    let split = sums.iter().find(|(stamp, sum)| **sum != 0 && logs.iter().all(|log| **stamp > log.since));
    split.map_or(Ok(()), |(stamp, sum)| Err(format!("the changes with the stamp {stamp} add up to {sum}")))
}

/// Waits for a restore. Its accounts must add up to 0, and have each transfer that was acknowledged before `asked_ms`.
fn check_restore(
    stage: &mut Stage,
    suffix: &str,
    asked_ms: u64,
    transfers: &Transfers,
) -> Result<Vec<Rows>, String> {
    let mut copies = Vec::new();
    let targets = KEYSPACES.map(|source| format!("{source}{suffix}"));
    stage.wait_out(|stage| {
        let is_over = |node: usize| {
            let map = stage.service(node).maps.current();
            map.keyspace(&targets[0]).is_some() && map.modes.restoring.is_empty()
        };
        (!stage.members().into_iter().all(is_over))
            .then(|| format!("the restore into {targets:?} has not ended"))
    })?;
    let mut sum = 0;
    for (target, writes) in targets.into_iter().zip(transfers.borrow().iter()) {
        let node = stage.members()[0];
        let name = target.clone();
        let scanned = stage.operator.run(&mut stage.cluster, async move { scan(channel(node), &name).await });
        let rows = scanned.map_err(|status| format!("{target} can't be read: {status}"))?;
        let accounts = rows.iter().filter(|(key, _)| key.starts_with(ACCOUNT.as_bytes()));
        sum += accounts.map(|(_, row)| balance(Some(row))).sum::<i64>();
        let mut due = writes.iter().filter(|write| write.acked_ms.is_some_and(|ms| ms < asked_ms));
        if let Some(write) = due.find(|write| rows.get(&write.key).map(|row| row.stamp) < write.stamp) {
            return Err(format!("{target}, restored at {asked_ms} ms, lacks {write:?}: {rows:?}"));
        }
        copies.push(rows);
    }
    if sum == 0 { Ok(copies) } else { Err(format!("the accounts of the restore {suffix} add up to {sum}")) }
}

/// The accounts must have each change whose stamp is up to the time, and none after the last change that is dated up to it.
fn check_time(logs: &[Logged], copies: &[Rows], at_ms: u64, window: Stamp) -> Result<(), String> {
    let least = stamp_at(WallMs(at_ms), window).0;
    let dated = logs.iter().flat_map(|log| &log.changes).filter(|change| change.time_ms <= at_ms);
    let most = dated.map(|change| stamp_of(&change.new)).fold(least, u64::max);
    for (log, rows) in logs.iter().zip(copies) {
        for change in log.changes.iter().filter(|change| change.key.starts_with(ACCOUNT.as_bytes())) {
            let stamp = stamp_of(&change.new);
            let is_restored = rows.get(&change.key).is_some_and(|row| row.stamp >= stamp);
            if (stamp <= least && !is_restored) || (stamp > most && is_restored) {
                return Err(format!("the restore to {at_ms} is wrong about {change:?}: {rows:?}"));
            }
        }
    }
    Ok(())
}

/// A time after the clocks were set right must be restored, with all transfers.
fn restore_after_wrong_clocks(stage: &mut Stage, transfers: &Transfers) -> Result<(), String> {
    stage.cluster.run_for(3_000);
    let (node, asked_ms) = (stage.members()[0], stage.cluster.now_ms());
    let begin = async move { begin_restore(channel(node), "_after", Some(EPOCH_MS + asked_ms)).await };
    stage.operator.run(&mut stage.cluster, begin).map_err(|status| format!("no later restore: {status}"))?;
    check_restore(stage, "_after", asked_ms, transfers).map(drop)
}

struct Play<'a> {
    scenario: &'a Scenario,
    run: Run<'a>,
    audits: [Audit; 2],
    transfers: Transfers,
    asked: Asked,
    began_ms: u64,
}

impl Play<'_> {
    fn new(scenario: &Scenario) -> Play<'_> {
        let mut run = Run::new(&scenario.base);
        let request = proto::CreateKeyspaceRequest {
            name: KEYSPACES[1].into(),
            conflicts: "cas".into(),
            history: true,
            history_shards: scenario.shards,
            ..Default::default()
        };
        let stage = &mut run.stage;
        let create = async { ClusterClient::new(channel(0)).create_keyspace(request).await };
        stage.operator.run(&mut stage.cluster, create).expect("there is no fault yet");
        let audits =
            [Audit::new(KEYSPACES[0], false), Audit::new(KEYSPACES[1], scenario.reopens_ms.is_none())];
        for audit in &audits[usize::from(scenario.switches_on_ms.is_some())..] {
            audit.open(stage).expect("there is no fault yet");
        }
        let began_ms = stage.cluster.now_ms();
        Play { scenario, run, audits, transfers: Rc::default(), asked: Rc::default(), began_ms }
    }

    fn chaos(&mut self) {
        let Scenario { base, switches_on_ms, reopens_ms, new_volumes_ms, restores_ms, jumps_ms, .. } =
            self.scenario;
        let began_ms = self.began_ms;
        let mut rng = StdRng::seed_from_u64(mix(base.setup.seed, 92, 0));
        let mut from = |after_ms: u64| Following {
            rng: StdRng::seed_from_u64(rng.random()),
            nodes: base.setup.zones.len(),
            from_ms: began_ms + after_ms,
            until_ms: began_ms + base.lead_ms + base.chaos_ms,
        };
        let stage = &mut self.run.stage;
        let clients = [0; 2].map(|_| transfer(stage.client.clone(), from(0), self.transfers.clone()));
        stage.spawn(clients);
        let [first, second] = self.audits.clone();
        stage.spawn([first.follow(from(switches_on_ms.unwrap_or(0)))]);
        match reopens_ms {
            Some(after_ms) => stage.spawn([reopen(second, from(*after_ms))]),
            None => {
                stage.spawn([second.follow(from(0))]);
                // A restore can't end if its log is closed meanwhile.
                let restores = restores_ms.iter().enumerate();
                stage.spawn(
                    restores.map(|(number, ms)| restore_in_chaos(number, from(*ms), self.asked.clone())),
                );
            }
        }
        let mut jumps_ms = *jumps_ms;
        self.run.chaos(|cluster| {
            let passed_ms = cluster.now_ms() - began_ms;
            let volumes = 1 + new_volumes_ms.iter().filter(|ms| **ms <= passed_ms).count() as u32;
            cluster.hosts[0].wanted_volumes.store(volumes, Ordering::Relaxed);
            if jumps_ms.take_if(|ms| *ms <= passed_ms).is_some() {
                cluster.recorder.note(cluster.now_ms(), "the last clock jumps a year ahead");
                cluster.hosts[base.setup.zones.len() - 1].offset.store(YEAR_MS, Ordering::Relaxed);
            }
            if let Some(node) = base.damaged
                && cluster.now_ms().is_multiple_of(500)
            {
                damage(cluster, node, schema::RECORD_TAG, &mut rng);
            }
        });
    }

    fn judge(&mut self) -> Result<(), String> {
        self.run.calm()?;
        let Run { stage, totals, .. } = &mut self.run;
        stage.judge()?;
        let mut writes = self.transfers.borrow().clone();
        totals.add("transfers", writes[0].iter().filter(|write| write.acked_ms.is_some()).count() as u64);
        writes[0].extend(stage.client.history.borrow().operations.iter().filter_map(write_of));
        let mut logs = Vec::new();
        for (audit, writes) in self.audits.iter().zip(&writes) {
            logs.push(audit.judge(stage, Some(writes), totals)?);
        }
        check_stamps(&logs)?;

        let map = stage.cluster.newest_map();
        totals.add("volumes", map.modes.histories.volumes.len() as u64);
        for (suffix, asked_ms) in self.asked.take() {
            if map.keyspace(&format!("{KEYSPACE}{suffix}")).is_some() {
                check_restore(stage, &suffix, asked_ms, &self.transfers)?;
                totals.add("restores.in_chaos", 1);
                totals.add("restores.a_year_ahead", u64::from(self.scenario.jumps_ms.is_some()));
            }
        }
        let histories = &map.modes.histories;
        // The offset of a clock that is behind wraps, so it counts as far ahead.
        let was_clock_wrong = stage.ahead_ms > millis(CLOCK_SKEW_DEFAULT);
        if !was_clock_wrong && !histories.clock_steps.is_empty() {
            return Err(format!("no clock was wrong, but the map has {:?}", histories.clock_steps));
        }
        let earliest = histories.open_logs().filter_map(|(_, log)| histories.earliest_time(log)).max();
        let at_ms = earliest
            .expect("the logs are open")
            .0
            .max(EPOCH_MS + self.began_ms + self.scenario.restores_ms[0]);
        if at_ms >= EPOCH_MS + stage.cluster.now_ms() {
            return Ok(());
        }
        let node = stage.members()[0];
        let begin = async move { begin_restore(channel(node), "_then", Some(at_ms)).await };
        match stage.operator.run(&mut stage.cluster, begin) {
            Err(status) if was_clock_wrong && status.message().contains("a clock was wrong") => {
                totals.add("restores.refused", 1);
                return restore_after_wrong_clocks(stage, &self.transfers);
            }
            begun => begun.map_err(|status| format!("no restore: {status}"))?,
        }
        totals.add("restores.of_the_past", 1);
        let copies = check_restore(stage, "_then", 0, &self.transfers)?;
        let window = histories.open_logs().filter_map(|(_, log)| histories.earliest(log)).max();
        if histories.clock_steps.is_empty() {
            check_time(&logs, &copies, at_ms, window.expect("the logs are open"))?;
        }
        Ok(())
    }
}

pub fn run(scenario: &Scenario) -> Played {
    let mut play = Play::new(scenario);
    play.chaos();
    let verdict = play.judge();
    play.run.count_metrics();
    let notes = play.run.stage.cluster.recorder.notes();
    let faults = Vec::from_iter(notes.iter().map(|(ms, text)| format!("\n  {ms} ms ** {text}")));
    (play.run.totals, verdict.map_err(|text| format!("{text}\nAll faults:{}", faults.concat())))
}
