//! The scenarios of the swarm in which an operator is at work, while clients read and write.
//!
//! A cluster is founded by some of its nodes, often by one, and grows. Each round then draws a change of the ring, a
//! mishap during that change, and a node that is killed: at once, or at the moment when all others say that they are ready.
//! `/readyz` and `status` are held to what requests get (`check/reports.rs`). Then all nodes run again, and the change must
//! end.
//!
//! The network stays whole, because a founder without a disk that no member reaches can't know that its cluster exists.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quoral::ring::transition::plans::StagedChange;
use quoral::ring::transition::quorum::Quorum;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::check::reports::{g10_ready, g10_status};
use crate::check::{Finding, READER, check};
use crate::client::{Ask, Client};
use crate::cluster::{Cluster, Setup, Weather, mix};
use crate::draw::default_space;
use crate::history::digest;
use crate::operator::Operator;
use crate::owners::{KEYS, add_client_while, commit, is_over, member};
use crate::story::story;
use crate::swarm::{Report, differences, wait_for};
use crate::upkeep::Upkeep;

/// One of so many seeds has such a scenario.
const EVERY: u64 = 8;
const ROUNDS: usize = 3;
/// How long a change or a refill may take while all nodes run, in milliseconds.
const ENDS_MS: u64 = 40_000;
/// How long a node stays away if the change that it misses does not end without it, in milliseconds.
const AWAY_MS: u64 = 10_000;

/// Whether a seed has a scenario of this file.
pub fn has(seed: u64) -> bool {
    seed % EVERY == EVERY - 1
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    None,
    Join,
    Weight,
    /// `n` falls to this number. It rises again at the end of the round.
    Replicas(u8),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mishap {
    None,
    /// A founder loses its disk, and starts again with its bootstrap list.
    LostDisk,
    /// A node is down until the change is over.
    Away,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Round {
    change: Change,
    mishap: Mishap,
    /// Whether the next node is killed only when all others are ready.
    waits: bool,
}

impl Round {
    fn draw(rng: &mut StdRng) -> Round {
        let changes = [
            Change::None,
            Change::Join,
            Change::Join,
            Change::Weight,
            Change::Replicas(1),
            Change::Replicas(2),
        ];
        let change = *changes.choose(rng).expect("there are some");
        let mishap = match change {
            Change::None => Mishap::LostDisk,
            // A single replica is lost with its disk.
            Change::Replicas(1) => *[Mishap::None, Mishap::Away].choose(rng).expect("there are some"),
            Change::Join | Change::Weight | Change::Replicas(_) => {
                *[Mishap::None, Mishap::LostDisk, Mishap::Away].choose(rng).expect("there are some")
            }
        };
        Round { change, mishap, waits: rng.random_bool(0.6) }
    }
}

struct Scenario {
    cluster: Cluster,
    operator: Operator,
    rng: StdRng,
    founders: usize,
}

impl Scenario {
    /// Founds a cluster, and lets it grow.
    fn begin(seed: u64) -> Scenario {
        let mut rng = StdRng::seed_from_u64(mix(seed, 31, 0));
        let nodes = *[3, 3, 4].choose(&mut rng).expect("there are some");
        let founders = *[1, 1, 2, nodes].choose(&mut rng).expect("there are some");
        let latency_max = *[5, 20].choose(&mut rng).expect("there are some");
        let weather = Weather { latency_min: 1, latency_max, random_order: rng.random_bool(0.5), tick_ms: 4 };
        // A node can crash after a failed write and before it has kept hints for it.
        let upkeep = Upkeep { interval_ms: 5_000, ..Upkeep::USUAL };
        let spaces = vec![Arc::new(default_space(nodes))];
        let mut cluster =
            Cluster::unfounded(Setup { upkeep, spaces, ..Setup::plain(seed, &vec![0; founders], weather) });
        cluster.until_ready(20_000);
        let operator = Operator::new(&mut cluster);
        let mut scenario = Scenario { cluster, operator, rng, founders };
        if founders < nodes {
            let three = scenario.replicas(3);
            scenario.commit(nodes - founders, Some(three));
        }
        scenario
    }

    fn replicas(&self, n: u8) -> StagedChange {
        let majority = n / 2 + 1;
        StagedChange::Replicas(self.cluster.first_map.keyspaces[0].id, Quorum { n, r: majority, w: majority })
    }

    /// Begins a change in which so many nodes join, and starts them.
    fn commit(&mut self, joiners: usize, change: Option<StagedChange>) {
        let first = self.cluster.hosts.len() as u64;
        let joins = (first..first + joiners as u64).map(|index| StagedChange::Add(member(index)));
        let changes: Vec<StagedChange> = joins.chain(change).collect();
        let now = self.cluster.now_ms();
        self.cluster.recorder.note(now, &format!("commit {changes:?}"));
        let copying = commit(&mut self.cluster, &changes, now);
        for _ in 0..joiners {
            self.cluster.add_node(&copying);
        }
    }

    fn running(&self) -> Vec<usize> {
        (0..self.cluster.hosts.len()).filter(|host| self.cluster.is_up(*host)).collect()
    }

    /// One of the hosts that run, but not `spared`.
    fn any_but(&mut self, spared: Option<usize>) -> usize {
        let hosts: Vec<usize> = self.running().into_iter().filter(|host| Some(*host) != spared).collect();
        *hosts.choose(&mut self.rng).expect("two hosts run")
    }

    fn kill(&mut self, host: usize) {
        self.cluster.crash(host, self.rng.random(), false);
    }

    /// Returns at the moment when these hosts all say that they are ready.
    fn until_ready(&mut self, hosts: &[usize]) -> Result<(), Finding> {
        let until = self.cluster.now_ms() + ENDS_MS;
        while let Some(why) = self.operator.unready(&mut self.cluster, hosts).pop() {
            if self.cluster.now_ms() > until {
                return Err(Finding::new("recovery", format!("after {ENDS_MS} ms without faults, {why}")));
            }
            self.cluster.run_for(20);
        }
        Ok(())
    }

    /// Starts all nodes, and waits until the change is over and all are ready.
    fn settle(&mut self) -> Result<(), Finding> {
        self.cluster.heal();
        let goes_on = |cluster: &Cluster| {
            let is_over = !cluster.maps().is_empty() && is_over(cluster);
            let text = format!("a change does not end in {ENDS_MS} ms without faults");
            if is_over { Vec::new() } else { vec![Finding::new("recovery", text)] }
        };
        wait_for(&mut self.cluster, ENDS_MS, goes_on).pop().map_or(Ok(()), Err)?;
        self.until_ready(&self.running())
    }

    /// Compares `status` of a node that serves with its requests, until they agree.
    fn compare_status(&mut self) -> Result<(), Finding> {
        let mut serving = self.running();
        serving.retain(|host| self.cluster.hosts[*host].service().is_some());
        let Some(&host) = serving.choose(&mut self.rng) else { return Ok(()) };
        let mut looks = Vec::new();
        loop {
            let look = self.operator.look(&mut self.cluster, host);
            let (gets, puts) = (look.failures.gets.len(), look.failures.puts.len());
            let claims = (look.unreadable, look.unwritable);
            let text = format!("status of n{} has {claims:?}; {gets} gets and {puts} puts fail", host + 1);
            self.cluster.recorder.note(look.at_ms, &text);
            if look.untruth().is_none() {
                return Ok(());
            }
            looks.push(look);
            g10_status(&looks).map_or(Ok(()), Err)?;
            self.cluster.run_for(1_000);
        }
    }

    /// Returns the host that it has hit. That host runs again.
    fn cause(&mut self, mishap: Mishap) -> Option<usize> {
        let host = match mishap {
            Mishap::None => return None,
            Mishap::LostDisk => self.rng.random_range(0..self.founders),
            Mishap::Away => self.any_but(None),
        };
        self.kill(host);
        if mishap == Mishap::LostDisk {
            self.cluster.lose_disk(host);
            self.cluster.run_for(self.rng.random_range(20..2_000));
        } else {
            let until = self.cluster.now_ms() + AWAY_MS;
            while !is_over(&self.cluster) && self.cluster.now_ms() < until {
                self.cluster.step();
            }
        }
        self.cluster.bounce(host);
        Some(host)
    }

    fn play(&mut self, round: Round) -> Result<(), Finding> {
        self.cluster.recorder.note(self.cluster.now_ms(), &format!("{round:?}"));
        match round.change {
            Change::None => {}
            Change::Join => self.commit(1, None),
            Change::Weight => {
                let host = self.any_but(None);
                let map = self.cluster.newest_map();
                let old = map.member(self.cluster.hosts[host].id).expect("no node leaves");
                self.commit(0, Some(StagedChange::Weight(old.id, old.weight % 3 + 1)));
            }
            Change::Replicas(n) => self.commit(0, Some(self.replicas(n))),
        }
        self.cluster.run_for(self.rng.random_range(0..1_000));
        let behind = self.cause(round.mishap);
        let victim = self.any_but(behind);
        let others: Vec<usize> = self.running().into_iter().filter(|host| *host != victim).collect();
        if round.waits {
            self.until_ready(&others)?;
        } else {
            self.cluster.run_for(self.rng.random_range(0..3_000));
        }
        self.kill(victim);
        let has_fewer = matches!(round.change, Change::Replicas(_));
        if round.waits && !has_fewer {
            // Wait until the others see that the killed node is gone.
            // A put that they forward to it before that has an unknown outcome.
            self.cluster.run_for(2 * self.cluster.setup.weather.latency_max);
            let failures = self.operator.requests(&mut self.cluster, &others);
            g10_ready(&self.cluster.hosts[victim].name, &failures).map_or(Ok(()), Err)?;
        }
        self.compare_status()?;
        if self.rng.random_bool(0.3) {
            // A founder without a disk must not be left alone, or it founds a second cluster.
            let second = behind.unwrap_or_else(|| self.any_but(None));
            self.kill(second);
            self.compare_status()?;
        }
        self.settle()?;
        if has_fewer {
            self.commit(0, Some(self.replicas(3)));
            self.settle()?;
        }
        Ok(())
    }
}

/// Reads every key from all its replicas, so that the checkers see what is lost.
fn read_all(cluster: &mut Cluster) -> Vec<Finding> {
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    let space = cluster.setup.spaces[0].clone();
    cluster.client("reader", async move {
        let mut reader = Client::new(READER, &names, Duration::from_millis(200), recorder);
        for (key, node) in (0..KEYS).zip((0..names.len()).cycle()) {
            let key = format!("k{key}");
            reader.get(&Ask { node, space: space.clone(), key, timeout_ms: 2_000, level: Some(3) }).await;
        }
    });
    cluster.run_clients();
    let ops = cluster.recorder.ops();
    let unread = ops.iter().filter(|op| op.client == READER && !op.has_read());
    unread.map(|op| Finding::of("G7", "not read in the calm phase", &[op])).collect()
}

/// Runs the scenario of a seed.
pub fn run(seed: u64) -> Report {
    let mut scenario = Scenario::begin(seed);
    let rounds: Vec<Round> = (0..ROUNDS).map(|_| Round::draw(&mut scenario.rng)).collect();
    let has_ended = Rc::new(Cell::new(false));
    let played = scenario.settle().and_then(|()| {
        for number in 0..2 {
            let has_ended = has_ended.clone();
            add_client_while(&mut scenario.cluster, number, &[0, 1, 2], 60, move |_| !has_ended.get());
        }
        scenario.cluster.run_for(1_000);
        rounds.iter().try_for_each(|round| scenario.play(*round))
    });
    has_ended.set(true);
    let Scenario { mut cluster, operator, founders, .. } = scenario;
    drop(operator);
    cluster.run_clients();
    let mut wrong = match played {
        Ok(()) => [wait_for(&mut cluster, ENDS_MS, differences), read_all(&mut cluster)].concat(),
        Err(finding) => vec![finding],
    };
    let ops = cluster.recorder.ops();
    wrong.extend(check(&ops));
    let trace = cluster.recorder.trace();
    let (nodes, simulated_ms) = (cluster.hosts.len(), cluster.now_ms());
    let summary = format!(
        "seed {seed}: {founders} founders, {nodes} nodes, {} ops; {simulated_ms} ms simulated; {rounds:?}; trace {}",
        ops.len(),
        digest(&trace)
    );
    let notes = cluster.recorder.notes();
    Report { story: story(&wrong, &ops, &notes), wrong, trace, recovery_ms: 0, simulated_ms, nodes, summary }
}

#[test]
fn rounds_draw_each_change_with_each_mishap_that_loses_no_data() {
    let rng = &mut StdRng::seed_from_u64(1);
    let rounds: std::collections::BTreeSet<Round> = (0..1_000).map(|_| Round::draw(rng)).collect();
    assert_eq!(rounds.len(), 2 * (1 + 2 + 3 * 3), "{rounds:?}");
}

#[test]
#[ignore = "long: ./check full runs it"]
fn an_operator_can_trust_readiness_and_status() {
    apart!();
    let seeds = (0..12 * EVERY).filter(|seed| has(*seed)).map(|seed| format!("{seed}..{}", seed + 1));
    let failed = crate::processes::run_each("swarm", crate::SEEDS, seeds.collect());
    assert!(failed.is_empty(), "the output above says what is wrong with these seeds: {failed:?}");
}
