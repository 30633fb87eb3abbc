//! Random scenarios for repeated `lww` puts. Clients repeat and hedge their puts of a few hot keys through all nodes, while clocks
//! are wrong, links are cut and hosts crash. Many scenarios also have a lost disk or a change of owners.
//!
//! Each key must be an atomic register. A put may take effect twice only if it has no `age_ms`, and a replica is new or has lost its disk before its last attempt. Even then none may be lost.
//!
//! Clients go on to new keys every few seconds, so that there are keys without that excuse.
//! `age_ms` leaves out the time that a message is under way. So no message is held up where a replica is new or loses its disk.
//! Deletes are sent once, because the checkers can tell them apart only by their stamps.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quoral::effort::{ci_effort, effort};
use quoral::node::store::offers::OVERRULED;
use quoral::proto::GetRequest;
use quoral::quorum::recall::Memory;
use quoral::quorum::rescue;
use quoral::ring::route::Route;
use quoral::ring::transition::plans::{Departure, StagedChange};
use quoral::ring::transition::staging::ClusterEdit;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use super::{AHEAD_MS, RECOVERY_MS};
use crate::cas::play_each;
use crate::cas::run::{Played, Totals};
use crate::check::{Finding, READER, applied_twice, by_key, check};
use crate::client::{Ask, Attempts, Client};
use crate::clock::now_ms;
use crate::cluster::{Cluster, Setup, Weather, mix};
use crate::draw::{Mix, default_space, one_of};
use crate::history::{Op, Space};
use crate::nemesis::Plan;
use crate::owners::{commit, is_over, member};
use crate::processes::run_each;
use crate::story::story;
use crate::swarm::wait_for;
use crate::upkeep::Upkeep;

const TEST: &str = "repeats::drawn::seeds";
const CHAOS_MS: u64 = 9_000;
/// How long clients use the same keys.
const KEYS_MS: u64 = 3_000;
/// How long after its acknowledgement a put may be sent once more.
const STRAGGLER_MS: u64 = 1_500;
/// The names of the keys whose puts have `age_ms` begin with this.
const AGED: &str = "aged";
/// How much longer than the deadline a client waits.
const PATIENCE: Duration = Duration::from_millis(300);

/// A change of the owners. A newcomer is added before the faults begin, because their plan must know all hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    None,
    Join,
    /// A newcomer replaces the last founder.
    Replace,
    /// The last founder begins to leave after a third of the chaos.
    Leave,
}

#[derive(Clone)]
struct Scenario {
    setup: Setup,
    faults: Mix,
    change: Change,
    clients: usize,
    /// The share of the requests that go to the key with `age_ms`. The others go to the key without it.
    aged_share: f64,
    /// The longest pause of a client between two requests.
    pause_ms: u64,
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Setup { offsets, .. } = &self.setup;
        write!(f, "clocks {offsets:?}, {}, ", self.space())?;
        write!(f, "change {:?}, lost disk {}", self.change, self.faults.lost_disk)
    }
}

impl Scenario {
    fn draw(seed: u64) -> Scenario {
        let rng = &mut StdRng::seed_from_u64(mix(seed, 61, 0));
        let (nodes, n) = one_of(rng, [(3, 3), (3, 3), (3, 3), (3, 3), (4, 3), (5, 5)]);
        let change = match one_of(rng, [Change::None, Change::None, Change::Join, Change::Replace]) {
            Change::Join if nodes > usize::from(n) => Change::Leave,
            change => change,
        };
        let mut offsets: Vec<u64> = (0..nodes).map(|_| one_of(rng, [0, 0, 100, AHEAD_MS])).collect();
        let ahead = rng.random_range(0..nodes);
        offsets[ahead] = AHEAD_MS;
        offsets[(ahead + 1) % nodes] = 0;
        let latency_max = one_of(rng, [4, 4, 20]);
        let weather = Weather { latency_min: 0, latency_max, random_order: true, tick_ms: 4 };
        let majority = n / 2 + 1;
        let hot = Space { name: "hot".into(), n, r: majority, w: majority, ..default_space(nodes) };
        let setup = Setup {
            spaces: vec![Arc::new(default_space(nodes)), Arc::new(hot)],
            sync_ms: one_of(rng, [0, 5, 30]),
            upkeep: Upkeep { interval_ms: one_of(rng, [0, 0, 1_500]), ..Upkeep::USUAL },
            ..Setup::plain(seed, &offsets, weather)
        };
        let lost_disk = rng.random_bool(0.35);
        let may_hold_up = !lost_disk && change == Change::None;
        let any = Mix::draw(rng);
        let faults = Mix {
            cuts: true,
            crashes: true,
            torn: true,
            lost_disk,
            holds: any.holds && may_hold_up,
            slow_links: any.slow_links && may_hold_up,
            pauses: any.pauses && may_hold_up,
            full_cluster: false,
            ..any
        };
        let clients = rng.random_range(3..=6);
        let aged_share = one_of(rng, [0.0, 0.5, 0.5, 1.0, 1.0]);
        Scenario { setup, faults, change, clients, aged_share, pause_ms: one_of(rng, [40, 150]) }
    }

    fn space(&self) -> Arc<Space> {
        self.setup.spaces[1].clone()
    }

    /// From when on a replica may not know the request ids of its keys.
    fn new_replica_ms(&self, notes: &[(u64, String)]) -> Option<u64> {
        if self.change != Change::None {
            return Some(0);
        }
        notes.iter().find(|(_, note)| note.contains("has lost its disk")).map(|(at_ms, _)| *at_ms)
    }
}

fn draw_attempts(rng: &mut StdRng, ask: &Ask, nodes: usize) -> Attempts {
    let mut through = vec![ask.node];
    for _ in 0..rng.random_range(1..=4) {
        through.push(rng.random_range(0..nodes));
    }
    let straggler = (rng.random_range(0..nodes), Duration::from_millis(rng.random_range(0..STRAGGLER_MS)));
    Attempts {
        nodes: through,
        // With the longest time, the attempts don't overlap.
        hedge_after: Duration::from_millis(one_of(rng, [0, 10, 75, 75, 5_000])),
        has_first_sent: rng.random_bool(0.6),
        has_age: ask.key.starts_with(AGED),
        straggler: rng.random_bool(0.2).then_some(straggler),
    }
}

/// Adds a client that runs until the faults end.
fn add_client(cluster: &mut Cluster, scenario: &Scenario, number: usize, totals: Rc<RefCell<Totals>>) {
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    let began_ms = cluster.now_ms();
    let scenario = scenario.clone();
    cluster.client(&format!("c{}", number + 1), async move {
        let rng = &mut StdRng::seed_from_u64(mix(scenario.setup.seed, 62, number as u64));
        let mut client = Client::new(number, &names, PATIENCE, recorder);
        while now_ms() < began_ms + CHAOS_MS {
            let kind = if rng.random_bool(scenario.aged_share) { AGED } else { "plain" };
            let ask = Ask {
                node: rng.random_range(0..names.len()),
                space: scenario.space(),
                key: format!("{kind}-{}", now_ms().saturating_sub(began_ms) / KEYS_MS),
                timeout_ms: one_of(rng, [100, 200, 400]),
                level: None,
            };
            // Without a context, only the clocks and the replicas decide which write wins.
            client.forget(&ask);
            match rng.random_range(0..20) {
                0..8 => drop(client.get(&ask).await),
                8..10 => drop(client.put(&ask).await),
                10 => drop(client.delete(&ask).await),
                _ => {
                    let attempts = draw_attempts(rng, &ask, names.len());
                    let name = match client.put_in_attempts(&ask, &attempts).await {
                        Some(1) => "puts.at_once",
                        Some(_) => "puts.repeated",
                        None => "puts.failed",
                    };
                    totals.borrow_mut().add(name, 1);
                }
            }
            sleep(Duration::from_millis(rng.random_range(0..=scenario.pause_ms))).await;
        }
    });
}

/// Runs the clients and the faults.
fn chaos(cluster: &mut Cluster, scenario: &Scenario, totals: &Rc<RefCell<Totals>>) {
    let last = cluster.hosts.last().expect("there are founders").clone();
    last.leaves.store(matches!(scenario.change, Change::Replace | Change::Leave), Ordering::Relaxed);
    let newcomer = member(cluster.hosts.len() as u64);
    let staged = match scenario.change {
        Change::None | Change::Leave => Vec::new(),
        Change::Join => vec![StagedChange::Add(newcomer)],
        Change::Replace => {
            vec![
                StagedChange::Add(newcomer.clone()),
                StagedChange::Replace { old: last.id, new: newcomer.id },
            ]
        }
    };
    if !staged.is_empty() {
        let copying = commit(cluster, &staged, 1);
        cluster.add_node(&copying);
    }
    let nodes = cluster.hosts.len();
    let began_ms = cluster.now_ms();
    let seed = scenario.setup.seed;
    let mut plan = Plan::draw(seed, scenario.faults, nodes, scenario.clients, began_ms, began_ms + CHAOS_MS);
    for number in 0..scenario.clients {
        add_client(cluster, scenario, number, totals.clone());
    }
    let mut leaves_ms = (scenario.change == Change::Leave).then_some(began_ms + CHAOS_MS / 3);
    loop {
        let are_clients_done = cluster.step();
        plan.act(cluster);
        if leaves_ms.take_if(|at| *at <= cluster.now_ms()).is_some() {
            cluster.hosts[0].edit(ClusterEdit::Stage(StagedChange::Leave(last.id, Departure::Leaves)));
            cluster.hosts[0].edit(ClusterEdit::Commit(1));
        }
        if are_clients_done && plan.is_over() {
            return;
        }
    }
}

/// Whether a get of the key fails because replicas hide a version.
async fn is_blocked(reader: &Client, ask: &Ask) -> bool {
    let get =
        GetRequest { keyspace: ask.space.name.clone(), key: ask.key.clone().into(), ..Default::default() };
    reader.kv_of(ask.node).get(get).await.is_err_and(|status| status.message().contains(OVERRULED))
}

/// Whether a replica of the key is new or has lost its disk, so that a rescue does not trust it.
fn has_new_replica(cluster: &Cluster, space: &Space, key: &str) -> bool {
    let route = Route::find(Arc::new(cluster.newest_map()), &space.name, key.as_bytes()).expect("a route");
    let homes = cluster.hosts.iter().filter(|host| route.homes.contains(&host.id));
    homes.filter_map(|host| host.service()).any(|node| {
        node.coordinator.committer.request_memory(route.tree(), Some(rescue::ID_AGE)) != Memory::Whole
    })
}

/// Ends all faults. Then each key must be read from all replicas, written, and read again. If a key has a new replica, its gets may be
/// blocked until it is written (the caveats of `src/quorum/rescue.rs`).
fn calm(cluster: &mut Cluster, scenario: &Scenario, totals: Rc<RefCell<Totals>>) -> Vec<Finding> {
    cluster.heal();
    // A link that a fault has broken counts as up until its node has noticed the silence.
    cluster.run_for(2_000);
    let mut wrong = wait_for(cluster, 2 * RECOVERY_MS, |cluster| {
        let has_left = |name: &String| {
            cluster.hosts.iter().any(|host| host.name == *name && host.leaves.load(Ordering::Relaxed))
        };
        let mut open: Vec<String> = cluster.refilled();
        open.retain(|name| !has_left(name));
        if open.is_empty() && (cluster.hosts[0].has_edits() || !is_over(cluster)) {
            open.push("the change of owners".into());
        }
        open.iter().map(|what| Finding::new("recovery", format!("{what} is not done"))).collect()
    });
    let keys: BTreeSet<String> = cluster.recorder.ops().into_iter().map(|op| op.key).collect();
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    let space = scenario.space();
    let has_succeeded = Rc::new(RefCell::new(false));
    let succeeded = has_succeeded.clone();
    let keys = Vec::from_iter(keys.into_iter().map(|key| (has_new_replica(cluster, &space, &key), key)));
    let mut until = cluster.now_ms() + RECOVERY_MS;
    cluster.client("reader", async move {
        let mut reader = Client::new(READER, &names, PATIENCE, recorder);
        for (may_be_blocked, key) in keys {
            let ask = Ask { node: 0, level: Some(space.n), space: space.clone(), key, timeout_ms: 2_000 };
            while !reader.get(&ask).await {
                if now_ms() > until {
                    if !may_be_blocked || !is_blocked(&reader, &ask).await {
                        return;
                    }
                    totals.borrow_mut().add("keys.blocked", 1);
                    until += RECOVERY_MS;
                    break;
                }
                sleep(Duration::from_millis(200)).await;
            }
            while !(reader.put(&ask).await && reader.get(&ask).await) {
                if now_ms() > until {
                    return;
                }
                sleep(Duration::from_millis(200)).await;
            }
        }
        succeeded.replace(true);
    });
    cluster.run_clients();
    if !has_succeeded.take() {
        wrong.push(Finding::new("recovery", "a key can't be read or written in the calm phase".into()));
    }
    wrong
}

fn run(scenario: &Scenario) -> Played {
    crate::log::begin();
    let mut cluster = Cluster::new(scenario.setup.clone());
    cluster.until_ready(10_000);
    let totals = Rc::new(RefCell::new(Totals::default()));
    chaos(&mut cluster, scenario, &totals);
    let mut wrong = calm(&mut cluster, scenario, totals.clone());
    let mut totals = totals.take();
    let ops = cluster.recorder.ops();
    wrong.extend(check(&ops));
    let new_replica_ms = scenario.new_replica_ms(&cluster.recorder.notes());
    let may_be_twice = |op: &&Op| {
        let last_attempt_ms = op.ended_ms.saturating_add(STRAGGLER_MS + op.timeout_ms);
        let may_meet_new_replica = new_replica_ms.is_some_and(|at_ms| at_ms <= last_attempt_ms);
        op.named && may_meet_new_replica && !op.key.starts_with(AGED)
    };
    for of_key in by_key(&ops).values() {
        if of_key.iter().any(may_be_twice) {
            let excused = applied_twice(of_key);
            wrong.retain(|finding| !excused.contains(finding));
            totals.add("keys.with_excuse", 1);
            totals.add("findings.excused", excused.len() as u64);
        } else {
            totals.add("keys.atomic", 1);
        }
    }
    if std::env::var_os("QUORAL_SIM_TRACE").is_some() {
        println!("{}", cluster.recorder.trace().join("\n"));
    }
    let verdict = if wrong.is_empty() { Ok(()) } else { Err(story(&wrong, &ops, &cluster.recorder.notes())) };
    (totals, verdict)
}

/// Runs the seeds in `QUORAL_SIM_SEEDS`, or else a few.
#[test]
fn seeds() {
    apart!();
    let Some(seeds) = crate::seeds() else {
        let is_hard = |seed: &u64| {
            let scenario = Scenario::draw(*seed);
            scenario.change == Change::Replace && scenario.faults.lost_disk
        };
        let hard = (2..).find(is_hard).expect("each change is drawn with a lost disk");
        let seeds =
            effort(ci_effort(hard, hard - 2)..hard + 1, 0..60).map(|seed| format!("{seed}..{}", seed + 1));
        let failed = run_each(TEST, crate::SEEDS, seeds.collect());
        assert!(failed.is_empty(), "the output above says what is wrong with these seeds: {failed:?}");
        return;
    };
    play_each(TEST, seeds, Scenario::draw, run);
}

#[test]
fn each_change_is_drawn_with_and_without_a_lost_disk() {
    let kind = |scenario: Scenario| (scenario.change, scenario.faults.lost_disk);
    let kinds: BTreeSet<_> = (0..5_000).map(Scenario::draw).map(kind).collect();
    assert_eq!(kinds.len(), 4 * 2, "{kinds:?}");
}
