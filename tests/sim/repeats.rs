//! An `lww` put fails at a coordinator that is cut off, and the client repeats it, while one clock is ahead.
//!
//! The tests assert only what a client may rely on:
//! 1. A repeat that is acknowledged, and does not say `sloppy`, can be read.
//! 2. A later write that is acknowledged stays.
//! 3. When all nodes are back, a repeat succeeds.
//!
//! They don't ask whether a failed attempt says "not applied" or "may have been applied". [`drawn`] has random scenarios,
//! [`planted`] rare states, and [`rescued`] the writes that no client repeats any more.

mod drawn;
mod planted;
mod rescued;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quoral::proto::kv_client::KvClient;
use quoral::proto::{ClockReading, GetRequest, PutRequest, PutResponse};
use quoral::ring::route::Route;
use quoral::ring::transition::plans::StagedChange;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::Status;

use crate::clock::now_ms;
use crate::cluster::{Cluster, Setup, Weather};
use crate::keyspaces::channel;
use crate::operator::Operator;
use crate::owners::{commit, is_over, member, step_until};

/// How far the wrong clock is ahead. Nodes allow each other 500 ms.
const AHEAD_MS: u64 = 240;
/// How long a request may go on failing after all nodes are back.
const RECOVERY_MS: u64 = 20_000;

const WEATHER: Weather = Weather { latency_min: 1, latency_max: 3, random_order: false, tick_ms: 1 };

/// A put without a request id.
fn plain(key: &str, value: &str) -> PutRequest {
    let value = value.to_owned().into();
    PutRequest { key: key.to_owned().into(), value, timeout_ms: 500, ..Default::default() }
}

/// The put that is repeated. Its value is `repeated`.
fn repeated(key: &str) -> PutRequest {
    PutRequest { request_id: format!("{key:16}").into(), ..plain(key, "repeated") }
}

async fn put(node: &str, request: PutRequest) -> Result<PutResponse, Status> {
    Ok(KvClient::new(channel(node)).put(request).await?.into_inner())
}

/// The clock of a node, and the simulated time at which a client has heard it.
#[derive(Clone, Copy)]
struct NodeClock {
    reading: ClockReading,
    heard_ms: u64,
}

impl NodeClock {
    /// Marks a request as the first attempt. So the node coordinates it, and does not forward it.
    fn first_attempt(self, request: PutRequest) -> PutRequest {
        let at_us = self.reading.at_us + 1_000 * (now_ms() - self.heard_ms);
        PutRequest { first_sent: Some(ClockReading { at_us, ..self.reading }), ..request }
    }
}

/// Three nodes, and a host that sends requests.
pub struct Scene {
    cluster: Cluster,
    client: Operator,
    /// The puts that are repeated, each for a key of its own.
    writes: Vec<PutRequest>,
}

impl Scene {
    /// With several keys, each node is the first home replica of some.
    fn new(offsets: [u64; 3], keys: usize) -> Scene {
        let mut cluster = Cluster::new(Setup::plain(1, &offsets, WEATHER));
        cluster.until_ready(10_000);
        step_until(&mut cluster, "a link between all nodes", 10_000, |cluster| cluster.missing().is_empty());
        let client = Operator::new(&mut cluster);
        let writes = (0..keys).map(|number| repeated(&format!("k{number}"))).collect();
        Scene { cluster, client, writes }
    }

    fn run<T: 'static>(&mut self, job: impl Future<Output = T> + 'static) -> T {
        self.client.run(&mut self.cluster, job)
    }

    /// Runs a job for each write, all at once.
    fn for_each_write<F>(&mut self, job: impl Fn(PutRequest) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let jobs: Vec<F> = self.writes.iter().cloned().map(job).collect();
        self.run(async move { JoinSet::from_iter(jobs).join_all().await });
    }

    fn clock_of(&mut self, node: &'static str) -> NodeClock {
        let clock = self.run(async move {
            let answer = put(node, repeated("clock")).await.expect("a put without faults");
            NodeClock { reading: answer.clock.expect("the clock of the node"), heard_ms: now_ms() }
        });
        // The stamp of that put may come from the clock that is ahead. Later stamps of that clock must be greater.
        self.cluster.run_for(20);
        clock
    }

    /// Cuts these nodes off from n2 and n3. Each key gets the value `earlier` through n2. After that has ended, the first of
    /// these nodes gets the first attempt. It fails, and the clock there is still behind the stamp of `earlier`.
    fn fail_first_attempts(&mut self, cut_off: &[&'static str], timeout_ms: u64) {
        let coordinator = cut_off[0];
        let clock = self.clock_of(coordinator);
        for node in cut_off {
            self.cluster.sim.partition(*node, "n2");
            self.cluster.sim.partition(*node, "n3");
        }
        self.for_each_write(|write| async move {
            let earlier = PutRequest { key: write.key.clone(), ..plain("", "earlier") };
            put("n2", earlier).await.expect("n2 and n3 are a majority");
            let first = clock.first_attempt(PutRequest { timeout_ms, ..write });
            put(coordinator, first).await.expect_err("the coordinator reaches no majority");
        });
    }

    /// Lets n4 replace n1, and runs until all nodes are in the joint phase for the first key.
    fn begin_to_replace_n1(&mut self) {
        let replace = StagedChange::Replace { old: self.cluster.hosts[0].id, new: member(3).id };
        let copying = commit(&mut self.cluster, &[StagedChange::Add(member(3)), replace], 1);
        self.cluster.add_node(&copying);
        let key = &self.writes[0].key;
        let is_joint =
            |map| Route::find(Arc::new(map), "default", key).expect("a route").replicas.second.is_some();
        step_until(&mut self.cluster, "the joint phase", 20_000, |cluster| {
            cluster.maps().into_iter().filter(|(_, map)| is_joint(map.clone())).count() == 4
        });
    }

    /// Moves all wall clocks forward. That is much cheaper than to simulate the time.
    fn step_wall_clocks(&mut self, ms: u64) {
        for (host, usual) in self.cluster.hosts.iter().zip(&mut self.cluster.setup.offsets) {
            *usual += ms;
            host.offset.store(*usual, Ordering::Relaxed);
        }
    }

    /// Starts all nodes, repairs all links, and waits for changes of owners, refills and hints.
    fn recover(&mut self) {
        self.cluster.heal();
        // A link that a fault has broken counts as up until its node has noticed the silence.
        self.cluster.run_for(2_000);
        step_until(&mut self.cluster, "the recovery", 30_000, |cluster| {
            is_over(cluster) && cluster.refilled().is_empty() && cluster.hints() == 0
        });
    }

    /// Sends a request until it succeeds, but not after `within_ms`.
    fn try_for<T: 'static, F>(&mut self, within_ms: u64, request: impl Fn() -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>> + 'static,
    {
        let until = self.cluster.now_ms() + within_ms;
        loop {
            let answer = self.run(request());
            if answer.is_ok() || self.cluster.now_ms() >= until {
                return answer;
            }
            self.cluster.run_for(20);
        }
    }

    /// The value that a get through n2 finds for the key of a write.
    fn read(&mut self, write: &PutRequest, within_ms: u64) -> Result<String, Status> {
        let get = || {
            let request = GetRequest { key: write.key.clone(), timeout_ms: 500, ..Default::default() };
            async move { KvClient::new(channel("n2")).get(request).await }
        };
        let found = self.try_for(within_ms, get)?.into_inner();
        Ok(found.siblings.iter().map(|sibling| String::from_utf8_lossy(&sibling.value)).collect())
    }

    /// Repeats the first write through n2 while a replica is away. The repeat may fail, and so may a get.
    fn repeat_without_n3(&mut self, within_ms: u64) {
        let write = self.writes[0].clone();
        if self.try_for(within_ms, || put("n2", write.clone())).is_ok()
            && let Ok(found) = self.read(&write, 0)
        {
            assert_eq!(found, "repeated", "a repeat was acknowledged while n3 was away, and is lost");
        }
    }

    /// When all nodes are back, each repeat through n2 succeeds. It can be read, unless it says `sloppy`.
    fn repeat_in_the_end(&mut self) {
        self.recover();
        let until = self.cluster.now_ms() + RECOVERY_MS;
        // The writes take turns, so that one which keeps failing does not hide one that is lost.
        let mut open = VecDeque::from(self.writes.clone());
        while let Some(write) = open.pop_front() {
            match self.run(put("n2", write.clone())) {
                Ok(answer) if answer.sloppy => assert_eq!(write.sloppy, Some(true), "it says `sloppy`"),
                Ok(_) => {
                    let found = self.read(&write, RECOVERY_MS).expect("all nodes are back");
                    assert_eq!(
                        found, "repeated",
                        "the repeat for {:?} was acknowledged, and is lost",
                        write.key
                    );
                }
                Err(status) => {
                    assert!(self.cluster.now_ms() < until, "all nodes are back, but {}", status.message());
                    self.cluster.run_for(20);
                    open.push_back(write);
                }
            }
        }
    }
}

/// n3 loses its disk. It hears from n1, where the attempt has failed, before it gets the earlier write back from n2.
#[test]
fn a_repeat_is_not_lost_after_a_replica_was_refilled() {
    apart!();
    let mut scene = Scene::new([0, AHEAD_MS, 0], 16);
    scene.fail_first_attempts(&["n1"], 400);
    let cluster = &mut scene.cluster;
    cluster.crash(2, 1, false);
    cluster.lose_disk(2);
    // Both other nodes must admit n3, so this link can't be cut.
    cluster.heal();
    cluster.sim.set_link_latency("n2", "n3", Duration::from_millis(150));
    step_until(cluster, "the start of n3", 20_000, |cluster| cluster.hosts[2].service().is_some());
    cluster.run_for(2_000);
    scene.repeat_in_the_end();
}

/// The clock of n1 is ahead. While it is cut off with the first attempt, the repeat succeeds, and the key is written again.
#[test]
fn an_attempt_at_a_node_that_was_cut_off_replaces_no_later_write() {
    apart!();
    let mut scene = Scene::new([AHEAD_MS, 0, 0], 8);
    let clock = scene.clock_of("n1");
    scene.cluster.cut_off(0);
    scene.for_each_write(|write| async move {
        let first = put("n1", clock.first_attempt(write.clone()));
        let others = async {
            // With `first_sent` a client promises to send no other attempt for this long.
            sleep(Duration::from_millis(75)).await;
            let later = PutRequest { key: write.key.clone(), ..plain("", "later") };
            put("n2", PutRequest { timeout_ms: 5_000, ..write }).await.expect("n2 and n3 are a majority");
            put("n2", later).await.expect("n2 and n3 are a majority");
        };
        let (first, ()) = tokio::join!(first, others);
        first.expect_err("n1 reaches no majority");
    });
    scene.recover();
    for write in scene.writes.clone() {
        let found = scene.read(&write, RECOVERY_MS).expect("all nodes are back");
        assert_eq!(found, "later", "the failed attempt for {:?} has replaced a later write", write.key);
        scene.try_for(RECOVERY_MS, || put("n1", write.clone())).expect("all nodes are back");
        let found = scene.read(&write, RECOVERY_MS).expect("all nodes are back");
        assert_eq!(found, "later", "one more repeat for {:?} has replaced a later write", write.key);
    }
}

/// The write allows fallbacks, but the cluster has none.
#[test]
fn a_sloppy_repeat_can_be_read_or_says_sloppy() {
    apart!();
    let mut scene = Scene::new([0, AHEAD_MS, 0], 8);
    for write in &mut scene.writes {
        write.sloppy = Some(true);
    }
    scene.fail_first_attempts(&["n1"], 400);
    scene.repeat_in_the_end();
}

/// While n4 replaces n1, only these two hear of the first attempt. By the wall clocks, the repeat comes when n4 has been an
/// owner for over ten minutes, and the request id is not yet ten minutes old.
#[test]
fn a_repeat_is_not_lost_ten_minutes_after_a_change_of_owners() {
    apart!();
    let mut scene = Scene::new([0, AHEAD_MS, 0], 1);
    scene.begin_to_replace_n1();
    let joint_ms = scene.cluster.now_ms();
    scene.cluster.run_for(20);
    scene.step_wall_clocks(5_000);
    scene.fail_first_attempts(&["n1", "n4"], 400);
    scene.recover();
    let passed_ms = 5_000 + scene.cluster.now_ms() - joint_ms;
    scene.step_wall_clocks(601_000 - passed_ms);
    scene.cluster.crash(2, 1, false);
    scene.repeat_without_n3(1_000);
    scene.repeat_in_the_end();
}

/// While n4 replaces n1, it coordinates the first attempt, and reaches only n1. The repeat comes in the joint phase.
#[test]
fn a_repeat_is_not_lost_after_an_attempt_at_a_new_owner() {
    apart!();
    let mut scene = Scene::new([0, AHEAD_MS, 0], 1);
    scene.begin_to_replace_n1();
    // With this deadline, a read of the newest stamp fails while `first_sent` is still valid.
    scene.fail_first_attempts(&["n4", "n1"], 100);
    scene.cluster.heal();
    scene.cluster.crash(2, 1, false);
    scene.repeat_without_n3(5_000);
    scene.repeat_in_the_end();
}

#[test]
fn a_put_that_is_refused_for_the_age_of_its_id_says_why() {
    apart!();
    let mut scene = Scene::new([0; 3], 1);
    scene.cluster.crash(2, 1, false);
    scene.cluster.lose_disk(2);
    scene.cluster.heal();
    step_until(&mut scene.cluster, "the start of n3", 20_000, |cluster| cluster.hosts[2].service().is_some());
    scene.recover();
    scene.cluster.crash(0, 1, false);
    scene.cluster.run_for(2_000);
    let error = scene.run(put("n2", repeated("k0"))).expect_err("only n2 can know the request id");
    assert!(error.message().contains("can't tell whether the request id is new"), "{error}");
}
