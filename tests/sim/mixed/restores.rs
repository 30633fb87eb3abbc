//! A keyspace with a history that is written all the time, dropped, created again and restored, while the faults of the rounds go on.
//!
//! The lanes are silent for most of a round, so a restore to a wrong time would seldom show in them. After the other checks, all clocks may
//! step together. That comes last, because the other promises don't hold then.
//!
//! [`truth`] judges each copy. A restore may be refused during faults, and if a clock was wrong. Otherwise it must begin.

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quoral::proto::{self, transact_action::Kind};
use quoral::ring::layout::ClusterMap;
use quoral::types::ids::KeyspaceId;
use quoral::types::limits::TIMEOUT_MAX;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use super::clients::Serving;
use super::rounds::{BUSY_MS, Round, WRONG_BY_MS};
use super::truth::{self, PAIR};
use crate::cas::client::Client;
use crate::cas::history::Answer;
use crate::cas::run::Totals;
use crate::cas::stage::{Stage, setup};
use crate::changes::admin::{begin_restore, create, drop_keyspace, restored};
use crate::changes::audit::through;
use crate::changes::checker::{Effect, Rows, Write};
use crate::clock::now_ms;
use crate::cluster::{Host, mix};
use crate::draw::one_of;
use crate::index::channel;
use crate::nemesis::{Deed, HostFault, Plan};
use crate::upkeep::SKEW_MS;

const KEYSPACE: &str = "drafts";
const KEYS: [&str; 3] = ["a", "b", "c"];
const SHARDS: u32 = 2;
const TIMEOUT_MS: u64 = 700;
/// The longest pause between two writes of one writer, and between two tries of the operator.
const PAUSE_MS: u64 = 600;
/// How long the clocks are wrong together, and how long they are right before and after that.
const STEP_MS: u64 = 3_000;
/// How long a restore waits for its answer under faults.
const CHAOS_PATIENCE: Duration = Duration::from_secs(3);

/// What a seed has drawn. The times count from the beginning of the first round.
#[derive(Debug, Clone)]
pub struct Restoring {
    /// When a restore is asked for during the rounds.
    pub restores_ms: Vec<u64>,
    pub drops_ms: Option<u64>,
    /// For how long the name stays free after the drop. The rounds may end before that.
    pub free_ms: u64,
    /// What is added to all clocks after the calm. The sum wraps.
    pub step_ms: Option<u64>,
}

impl Restoring {
    /// It has its own random numbers, so that the rest of a scenario is the same with and without it.
    pub fn draw(seed: u64, rounds: &[Round]) -> Option<Restoring> {
        let rng = &mut StdRng::seed_from_u64(mix(seed, 85, 0));
        let length_ms: u64 = rounds.iter().map(|round| BUSY_MS + round.rest_ms).sum();
        let restoring = Restoring {
            restores_ms: (0..2 * rounds.len()).map(|_| rng.random_range(0..length_ms)).collect(),
            drops_ms: rng.random_bool(0.6).then(|| rng.random_range(0..length_ms)),
            free_ms: one_of(rng, [0, 0, 3_000, 60_000]),
            step_ms: one_of(rng, [None, None, Some(WRONG_BY_MS), Some(WRONG_BY_MS.wrapping_neg())]),
        };
        rng.random_bool(0.4).then_some(restoring)
    }
}

/// A restore that was asked for. It may have begun even if the answer was an error.
#[derive(Debug, Clone)]
struct Asked {
    target: String,
    /// The copy must have the state of some moment within this.
    span_ms: RangeInclusive<u64>,
    error: Option<String>,
}

#[derive(Default)]
struct Seen {
    /// The writes that the first keyspace may have, and those of the one that has taken its name.
    first: Vec<Write>,
    second: Vec<Write>,
    numbers: i64,
    asked: Vec<Asked>,
    /// When the drop was first asked for.
    drops_ms: Option<u64>,
    /// When the second keyspace was first asked for, and when a node had it.
    creates_ms: Option<u64>,
    created_ms: Option<u64>,
    /// When the clients were told to end.
    calm_ms: Option<u64>,
}

/// Clones share what they have seen.
#[derive(Clone)]
pub struct Restorer {
    /// Only the nodes of the first map are used, because their maps must be looked at.
    hosts: Vec<Arc<Host>>,
    serving: Serving,
    first: KeyspaceId,
    began_ms: u64,
    seen: Rc<RefCell<Seen>>,
}

impl Restorer {
    /// Creates the keyspace in a cluster without faults.
    fn new(stage: &mut Stage, serving: Serving) -> Restorer {
        let created =
            stage.operator.run(&mut stage.cluster, async { create(channel(0), KEYSPACE, SHARDS).await });
        created.expect("there is no fault yet");
        let first = stage.cluster.newest_map().keyspace(KEYSPACE).expect("it was created").id;
        let hosts = stage.cluster.hosts.clone();
        Restorer { hosts, serving, first, began_ms: stage.cluster.now_ms(), seen: Rc::default() }
    }

    fn rng(stage: &Stage, number: u64) -> StdRng {
        StdRng::seed_from_u64(mix(mix(stage.cluster.setup.seed, 86, number), stage.cluster.now_ms(), 0))
    }

    /// Creates the keyspace, and starts the writers and the operator. They go on until [`Restorer::stop`].
    pub fn start(stage: &mut Stage, serving: Serving, restoring: &Restoring) -> Restorer {
        let restorer = Restorer::new(stage, serving);
        restorer.start_writers(stage);
        let rng = Restorer::rng(stage, 2);
        stage.spawn(restoring.drops_ms.map(|ms| restorer.clone().replace(rng, ms, restoring.free_ms)));
        for after_ms in &restoring.restores_ms {
            let rng = Restorer::rng(stage, 3);
            stage.spawn([restorer.clone().restore_in_chaos(rng, *after_ms)]);
        }
        restorer
    }

    fn start_writers(&self, stage: &mut Stage) {
        self.seen.borrow_mut().calm_ms = None;
        let writers = [0, 1].map(|number| self.clone().write(Restorer::rng(stage, number)));
        stage.spawn(writers);
    }

    pub fn stop(&self, stage: &Stage) {
        self.seen.borrow_mut().calm_ms = Some(stage.cluster.now_ms());
    }

    /// Pauses at least once, and until `from_ms`. Then it chooses a node. `None` if the rounds are over.
    async fn next_node(&self, rng: &mut StdRng, from_ms: u64) -> Option<usize> {
        loop {
            sleep(Duration::from_millis(rng.random_range(1..PAUSE_MS))).await;
            if self.seen.borrow().calm_ms.is_some() {
                return None;
            }
            let node = *self.serving.borrow().choose(rng).expect("it is never empty");
            if now_ms() >= from_ms && node < self.hosts.len() {
                return Some(node);
            }
        }
    }

    fn map_of(&self, node: usize) -> Option<Arc<ClusterMap>> {
        Some(self.hosts[node].service()?.maps.current())
    }

    fn has_any_node(&self, is_wanted: impl Fn(&ClusterMap) -> bool) -> bool {
        (0..self.hosts.len()).filter_map(|node| self.map_of(node)).any(|map| is_wanted(&map))
    }

    async fn write(self, mut rng: StdRng) {
        let client = Client::new(TIMEOUT_MS);
        while let Some(node) = self.next_node(&mut rng, 0).await {
            let keys = if rng.random_bool(0.25) { PAIR.to_vec() } else { vec![one_of(&mut rng, KEYS)] };
            self.seen.borrow_mut().numbers += 1;
            let number = rng.random_bool(0.8).then_some(self.seen.borrow().numbers);
            let id_at_node = || Some(self.map_of(node)?.keyspace(KEYSPACE).map(|keyspace| keyspace.id));
            let id_before = id_at_node().flatten();
            let began_ms = now_ms();
            let answer = send(&client, node, &keys, number).await;
            if matches!(answer, Err(Answer::Refused(..))) {
                continue;
            }
            // A write goes to the keyspace that has the name on its node. If that has changed, it counts as in doubt for both.
            let is_unchanged =
                id_at_node().is_some_and(|id_after| id_after.is_none() || id_after == id_before);
            let surely_in = if answer.is_ok() && is_unchanged { id_before } else { None };
            let effect = number.map_or(Effect::Deletes, |number| Effect::Stores(Some(number)));
            let acked_ms = surely_in.map(|_| now_ms());
            let mut seen = self.seen.borrow_mut();
            for key in keys {
                let write = Write { key: key.into(), effect, stamp: None, began_ms, acked_ms };
                if surely_in.is_none_or(|id| id == self.first) {
                    seen.first.push(write.clone());
                }
                if surely_in != Some(self.first) {
                    seen.second.push(write);
                }
            }
        }
    }

    /// Drops the keyspace, and creates it again. The maps tell when that has happened, because an answer may get lost.
    async fn replace(self, mut rng: StdRng, after_ms: u64, free_ms: u64) {
        while !self.has_any_node(|map| map.is_gone_for_clients(self.first)) {
            let Some(node) = self.next_node(&mut rng, self.began_ms + after_ms).await else { return };
            self.seen.borrow_mut().drops_ms.get_or_insert(now_ms());
            let _ = through(node, async |channel| drop_keyspace(channel, KEYSPACE).await).await;
        }
        let from_ms = now_ms() + free_ms;
        while !self.has_any_node(|map| map.keyspace(KEYSPACE).is_some_and(|found| found.id != self.first)) {
            let Some(node) = self.next_node(&mut rng, from_ms).await else { return };
            self.seen.borrow_mut().creates_ms.get_or_insert(now_ms());
            let _ = through(node, async |channel| create(channel, KEYSPACE, SHARDS).await).await;
        }
        self.seen.borrow_mut().created_ms = Some(now_ms());
    }

    async fn restore_in_chaos(self, mut rng: StdRng, after_ms: u64) {
        if let Some(node) = self.next_node(&mut rng, self.began_ms + after_ms).await {
            let at_ms = rng.random_bool(0.75).then(|| rng.random_range(self.began_ms..=now_ms()));
            self.restore(node, at_ms, CHAOS_PATIENCE).await;
        }
    }

    /// Asks once, for a time or for now.
    async fn restore(self, node: usize, at_ms: Option<u64>, patience: Duration) -> Asked {
        self.seen.borrow_mut().numbers += 1;
        let target = format!("copy{}", self.seen.borrow().numbers);
        let asked_ms = now_ms();
        let begun =
            tokio::time::timeout(patience, Box::pin(begin_restore(channel(node), KEYSPACE, &target, at_ms)))
                .await;
        let begun = begun.unwrap_or_else(|_| Err(tonic::Status::unavailable("no answer")));
        // No restore may claim a greater bound than the allowed skew of the clocks.
        let bound_ms = SKEW_MS;
        let span_ms = match (at_ms, &begun) {
            (Some(at_ms), _) => at_ms.saturating_sub(bound_ms)..=at_ms + bound_ms,
            (None, Ok(_)) => asked_ms..=now_ms() + bound_ms,
            (None, Err(_)) => asked_ms..=u64::MAX,
        };
        let asked = Asked { target, span_ms, error: begun.err().map(|status| status.to_string()) };
        self.seen.borrow_mut().asked.push(asked.clone());
        asked
    }

    /// If `is_sure`, it must begin, unless the time may be one at which no keyspace had the name.
    fn restore_in_calm(&self, stage: &mut Stage, at_ms: u64, is_sure: bool) -> Result<(), String> {
        let node = stage.members()[0];
        // The command line waits as long, because a node drains and searches all shards before it answers.
        let asked =
            stage.operator.run(&mut stage.cluster, self.clone().restore(node, Some(at_ms), TIMEOUT_MAX));
        let seen = self.seen.borrow();
        let is_of_first =
            seen.creates_ms.is_none() || seen.drops_ms.is_some_and(|ms| *asked.span_ms.end() < ms);
        let is_of_second = seen.created_ms.is_some_and(|ms| ms < *asked.span_ms.start());
        match asked.error {
            Some(error) if is_sure && (is_of_first || is_of_second) => {
                Err(format!("a restore to {at_ms} ms is refused: {error}"))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// All clocks are wrong for a while. Each steps at its own moment, as when a time server is wrong.
    fn step_clocks(&self, stage: &mut Stage, step_ms: u64) -> Result<(), String> {
        let mut rng = Restorer::rng(stage, 4);
        let spread_ms = one_of(&mut rng, [1, 1_000]);
        let wrong_ms = stage.cluster.now_ms() + STEP_MS;
        let right_ms = wrong_ms + STEP_MS;
        let mut deeds = Vec::new();
        for (host, right) in stage.cluster.setup.offsets.iter().copied().enumerate() {
            for (at_ms, offset) in [(wrong_ms, right.wrapping_add(step_ms)), (right_ms, right)] {
                deeds.push((
                    at_ms + rng.random_range(0..spread_ms),
                    Deed::Fail(host, HostFault::Clock { offset }),
                ));
            }
        }
        let mut plan = Plan::new(rng.random(), deeds);
        self.start_writers(stage);
        let sure_ms = right_ms + spread_ms + STEP_MS;
        while stage.cluster.now_ms() < sure_ms + 2 * SKEW_MS {
            stage.cluster.step();
            plan.act(&mut stage.cluster);
        }
        self.stop(stage);
        stage.join();
        for from_ms in [wrong_ms - STEP_MS, wrong_ms, right_ms] {
            self.restore_in_calm(stage, from_ms + rng.random_range(0..STEP_MS), false)?;
        }
        self.restore_in_calm(stage, sure_ms, true)
    }

    /// Near the time at which the name has changed hands, the copy may be of either keyspace.
    fn check(&self, rows: &Rows, span_ms: &RangeInclusive<u64>) -> Result<(), String> {
        let seen = self.seen.borrow();
        let of_first = truth::check(rows, &seen.first, span_ms);
        let of_second = truth::check(rows, &seen.second, span_ms);
        if seen.creates_ms.is_none_or(|ms| *span_ms.end() < ms) {
            of_first
        } else if seen.created_ms.is_some_and(|ms| ms < *span_ms.start()) {
            of_second
        } else {
            of_first.or(of_second)
        }
    }

    /// Restores some more times, and judges all copies. The cluster must have recovered, and the clients must have ended.
    pub fn judge(
        &self,
        stage: &mut Stage,
        restoring: &Restoring,
        were_clocks_right: bool,
        totals: &mut Totals,
    ) -> Result<(), String> {
        let mut rng = Restorer::rng(stage, 5);
        let last_ms = self.seen.borrow().calm_ms.expect("the rounds are over") - SKEW_MS;
        let first_ms = self.began_ms + SKEW_MS;
        for _ in 0..2 {
            let at_ms = rng.random_range(first_ms..=last_ms);
            self.restore_in_calm(stage, at_ms, were_clocks_right)?;
        }
        if let Some(step_ms) = restoring.step_ms {
            totals.add("fault.AllClocks", 1);
            self.step_clocks(stage, step_ms)?;
        }
        let map = stage.cluster.newest_map();
        totals.add("drops", u64::from(map.is_gone_for_clients(self.first)));
        let all = self.seen.borrow().asked.clone();
        for Asked { target, span_ms, error } in all {
            if error.is_some() && map.keyspace(&target).is_none() {
                totals.add("restores.refused", 1);
                continue;
            }
            let rows = restored(stage, &target)?;
            self.check(&rows, &span_ms).map_err(|problem| format!("in the restored {target}, {problem}"))?;
            totals.add("restores.checked", 1);
        }
        Ok(())
    }
}

/// Writes a number, or deletes. Several keys get a transaction.
async fn send(
    client: &Client,
    node: usize,
    keys: &[&'static str],
    number: Option<i64>,
) -> Result<(), Answer> {
    let keyspace = KEYSPACE.to_owned();
    let timeout_ms = client.timeout_ms;
    let value = number.map(|number| bytes::Bytes::from(number.to_string()));
    let sent = client.call(node, async |mut kv| match (keys, value) {
        (&[key], Some(value)) => {
            let put =
                proto::PutRequest { keyspace, key: key.into(), value, timeout_ms, ..Default::default() };
            kv.put(put).await.map(drop)
        }
        (&[key], None) => {
            let delete = proto::DeleteRequest { keyspace, key: key.into(), timeout_ms, ..Default::default() };
            kv.delete(delete).await.map(drop)
        }
        (_, value) => {
            let put = |value| Kind::Put(proto::TransactPut { value, ..Default::default() });
            let kind = Some(value.map_or(Kind::Delete(proto::TransactDelete {}), put));
            let action = |key: &&'static str| proto::TransactAction {
                key: (*key).into(),
                kind: kind.clone(),
                ..Default::default()
            };
            let actions = keys.iter().map(action).collect();
            let request = proto::TransactRequest { keyspace, actions, timeout_ms, ..Default::default() };
            kv.transact(request).await.map(drop)
        }
    });
    Box::pin(sent).await
}

/// The planted fault is a restore that is off by some seconds.
#[test]
fn a_copy_of_another_time_is_found() {
    apart!();
    let mut stage = Stage::new(setup(1, 3, 3));
    let restorer = Restorer::new(&mut stage, Rc::new(RefCell::new(vec![0, 1, 2])));
    restorer.start_writers(&mut stage);
    stage.cluster.run_for(5_000);
    restorer.stop(&stage);
    stage.join();
    let at_ms = restorer.began_ms + 2_500;
    let asked = stage.operator.run(&mut stage.cluster, restorer.clone().restore(0, Some(at_ms), TIMEOUT_MAX));
    let rows = restored(&mut stage, &asked.target).expect("there is no fault");
    let check_at = |ms: u64| restorer.check(&rows, &(ms - SKEW_MS..=ms + SKEW_MS));
    assert_eq!(check_at(at_ms), Ok(()));
    assert!(check_at(at_ms - 1_500).is_err() && check_at(at_ms + 1_500).is_err(), "{rows:?}");
}
