//! Decides which replicas a read asks first, and when it may ask one more.
//!
//! Rules:
//! 1. The replicas that will probably answer first are asked first. Each replica has a score: the moving
//!    average of its latency, multiplied by the number of this node's requests that already wait there (after
//!    C3, Suresh et al. 2015). Replicas with about the same score take turns.
//! 2. The score of a replica that has not been asked for a while improves with time. So a replica that was
//!    slow once is tried again.
//! 3. If a replica is silent for long, that counts like an answer that took as long.
//! 4. If a replica is silent for longer than 99 % of its answers take, another one is asked too (a *hedge*,
//!    after Dean and Barroso 2013). Hedges have a budget, to which each read adds a fraction of a hedge. So
//!    when all replicas are slow, hedges can't multiply the load.
//! 5. Reads that begin almost at the same time form a *burst*. They ask the same replica, so that their peer requests
//!    and their answers each fit into one message. During the burst these reads do not count as waiting in rule 1.
//!    Otherwise each of them would send the next one to another replica.
//! 6. The rules 1 to 3 concern only the part of a latency that is beyond the replica's distance (`distance.rs`). The distance is added
//!    to the score as it is. It does not improve with time, and requests that are only on their way don't wait at the replica.
//!
//! Invariants:
//! 1. For each request, the number of waiting requests of its replica goes up once and down once.
//! 2. The budget is never negative and never above its limit.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

use super::distance::Distances;
use crate::types::ids::NodeId;
use crate::types::limits::{HEDGE_AFTER, HEDGE_AFTER_MIN, HEDGES_AT_ONCE, READS_PER_HEDGE};
use crate::types::time::Mono;

/// The weight of a new latency in the average: about the last eight answers count.
const FORGETTING: f64 = 1.0 / 8.0;
/// After this time without a request to a replica, its average latency counts only half. So a replica that
/// was slow is tried again. In microseconds.
const HALF_LIFE_US: f64 = 1_000_000.0;
/// The latency that is assumed for a replica that was never asked, in microseconds. It is low, so that the
/// replica is tried.
const UNKNOWN_US: f64 = 100.0;
/// Scores that differ by less than about this factor count as equal.
const ABOUT_EQUAL: f64 = 1.5;
/// A burst ends this long after its first read. That is about the time in which a node begins the reads that have arrived
/// together.
const BURST: Duration = Duration::from_micros(500);
/// A burst also ends with this many reads. If the replica stands still, each of these reads must also ask another one, and
/// the budget for that is limited.
const BURST_READS: u32 = HEDGES_AT_ONCE / 4;
/// The usual latency is calculated from the answers of the last 10 to 20 seconds. This is the shorter time,
/// in microseconds.
const WINDOW_US: u64 = 10_000_000;
/// With fewer answers than this, a node does not know the usual latency of a replica.
const ANSWERS_MIN: u64 = 50;
/// After this many answers of a replica, its usual latency is calculated again.
const ANSWERS_EACH: u64 = 32;

fn histogram() -> Histogram<u32> {
    // The histogram covers latencies from 1 µs to 100 s with 2 significant digits. The library accepts these
    // constants, so creating the histogram can't fail.
    Histogram::new_with_bounds(1, 100_000_000, 2).expect("the bounds are sound")
}

/// What this node knows about a replica that it reads from.
#[derive(Debug, Clone)]
struct Peer {
    average_us: f64,
    /// The number of this node's requests that the replica has not answered yet.
    waiting: u32,
    /// When the last burst of reads from this replica ends, and how many reads it has.
    burst_ends: Mono,
    burst_reads: u32,
    /// When the replica last answered, or was last found to be silent for long.
    heard: Mono,
    /// The latencies of the replica in the current window of time and in the one before, in microseconds.
    latencies: [Histogram<u32>; 2],
    window_since: Mono,
    /// The time within which the replica gives 99 % of its answers, if it has given enough.
    usual: Option<Duration>,
}

impl Peer {
    fn new(now: Mono) -> Peer {
        Peer {
            average_us: UNKNOWN_US,
            waiting: 0,
            burst_ends: now,
            burst_reads: 0,
            heard: now,
            latencies: [histogram(), histogram()],
            window_since: now,
            usual: None,
        }
    }

    /// How many reads of the present burst ask this replica.
    fn burst(&self, now: Mono) -> u32 {
        if now < self.burst_ends && self.burst_reads < BURST_READS { self.burst_reads } else { 0 }
    }

    /// The score of the replica without its distance. A replica with a lower score will probably answer sooner.
    #[allow(clippy::cast_precision_loss, reason = "microseconds, far below 2^52")]
    fn score(&self, now: Mono, distance_us: f64) -> f64 {
        let idle = now.micros_since(self.heard) as f64 / HALF_LIFE_US;
        let rest_us = (self.average_us - distance_us).max(1.0);
        let share_at_replica = rest_us / (rest_us + distance_us);
        let waiting = f64::from(self.waiting.saturating_sub(self.burst(now))) * share_at_replica + 1.0;
        // While requests wait at the replica, its average latency must not improve with time, because the
        // replica may be stuck.
        let average = if self.waiting == 0 { rest_us * 0.5f64.powf(idle) } else { rest_us };
        average.max(1.0) * waiting
    }

    /// Adds an answer that took `us` microseconds.
    #[allow(clippy::cast_precision_loss, reason = "microseconds, far below 2^52")]
    fn took(&mut self, now: Mono, us: u64) {
        // After a long pause, the new answer says more about the replica than the old ones.
        let idle = now.micros_since(self.heard) as f64 / HALF_LIFE_US;
        let weight = FORGETTING.max(1.0 - 0.5f64.powf(idle));
        self.average_us += weight * (us as f64 - self.average_us);
        self.heard = now;
        if now.micros_since(self.window_since) >= WINDOW_US {
            self.latencies.swap(0, 1);
            self.latencies[0].reset();
            self.window_since = now;
        }
        self.latencies[0].saturating_record(us.max(1));
        if self.latencies[0].len().is_multiple_of(ANSWERS_EACH) {
            let busiest = self.latencies.iter().max_by_key(|latencies| latencies.len());
            if let Some(latencies) = busiest.filter(|latencies| latencies.len() >= ANSWERS_MIN) {
                self.usual = Some(Duration::from_micros(latencies.value_at_quantile(0.99)));
            }
        }
    }
}

/// What this node knows about the replicas that it reads from.
#[derive(Debug, Clone)]
pub struct Choice {
    peers: BTreeMap<NodeId, Peer>,
    distances: Distances,
    turn: usize,
    /// The number of hedges (additional requests because a replica is slow) that are allowed now, multiplied
    /// by [`READS_PER_HEDGE`].
    budget: u32,
}

impl Default for Choice {
    fn default() -> Choice {
        Choice {
            peers: BTreeMap::new(),
            distances: Distances::default(),
            turn: 0,
            budget: HEDGES_AT_ONCE * READS_PER_HEDGE,
        }
    }
}

impl Choice {
    pub fn set_distances(&mut self, distances: Distances) {
        self.distances = distances;
    }

    /// Sorts replicas into the order in which to ask them. It is called once for each read. Each call also
    /// adds a fraction of a hedge to the budget for hedges.
    pub fn order(&mut self, now: Mono, replicas: &mut [NodeId]) {
        self.budget = (self.budget + 1).min(HEDGES_AT_ONCE * READS_PER_HEDGE);
        if replicas.len() < 2 {
            return;
        }
        self.turn = self.turn.wrapping_add(1);
        replicas.rotate_left(self.turn % replicas.len());
        replicas.sort_by_key(|node| {
            let peer = self.peers.get(node);
            let distance_us = self.distances.of(*node).as_secs_f64() * 1e6;
            let score = peer.map_or(UNKNOWN_US, |peer| peer.score(now, distance_us));
            #[allow(clippy::cast_possible_truncation, reason = "a logarithm of at most 40 or so")]
            let class = score.log(ABOUT_EQUAL).floor() as i32;
            // The bits of positive floats have the order of their values.
            let rounded = (distance_us + ABOUT_EQUAL.powi(class)).to_bits();
            let needs_new_message = peer.is_none_or(|peer| peer.burst(now) == 0);
            (rounded, needs_new_message)
        });
    }

    /// Panics if the budget for hedges is above its limit (invariant 2).
    pub fn check_invariants(&self) {
        assert!(self.budget <= HEDGES_AT_ONCE * READS_PER_HEDGE, "hedges could multiply the load");
    }

    /// How long the replicas in `asked` may be silent before another one is asked too.
    pub fn patience(&self, asked: &[NodeId]) -> Duration {
        let distance = self.distances.farthest(asked);
        let longest = HEDGE_AFTER + 2 * distance;
        let known = asked.iter().filter_map(|node| self.peers.get(node));
        let usual = known.map(|peer| peer.usual.unwrap_or(longest)).max();
        usual.unwrap_or(longest).clamp(HEDGE_AFTER_MIN + distance, longest)
    }

    /// Takes one hedge (an additional request because a replica is slow) from the budget. Returns false if
    /// there is none left.
    pub fn may_hedge(&mut self) -> bool {
        let pays = self.budget >= READS_PER_HEDGE;
        if pays {
            self.budget -= READS_PER_HEDGE;
        }
        pays
    }

    /// Must be called when a replica is sent a read.
    pub fn asked(&mut self, now: Mono, node: NodeId) {
        let peer = self.peers.entry(node).or_insert_with(|| Peer::new(now));
        if peer.burst(now) == 0 {
            peer.burst_ends = now + BURST;
            peer.burst_reads = 0;
        }
        peer.burst_reads += 1;
        peer.waiting += 1;
    }

    /// Must be called when a replica has answered, or when the connection to it broke.
    pub fn answered(&mut self, now: Mono, node: NodeId, asked_at: Mono) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.waiting = peer.waiting.saturating_sub(1);
            peer.took(now, now.micros_since(asked_at));
        }
    }

    /// Must be called in place of [`Choice::answered`] when a read ends without the replica's answer. The replica may be far slower
    /// than the time so far, so its score can only get worse.
    pub fn given_up(&mut self, now: Mono, node: NodeId, asked_at: Mono) {
        self.silent(now, node, asked_at);
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.waiting = peer.waiting.saturating_sub(1);
        }
    }

    /// Must be called when a replica has been silent for so long that another replica is asked too.
    #[allow(clippy::cast_precision_loss, reason = "microseconds, far below 2^52")]
    pub fn silent(&mut self, now: Mono, node: NodeId, asked_at: Mono) {
        if let Some(peer) = self.peers.get_mut(&node) {
            let us = now.micros_since(asked_at) as f64;
            if us > peer.average_us {
                peer.average_us += FORGETTING * (us - peer.average_us);
            }
            peer.heard = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    /// Makes one read every millisecond. Each read asks the replica that comes first in the order. `took`
    /// says how long each of the two replicas takes to answer, in microseconds. Returns how often each
    /// replica was asked.
    fn reads(choice: &mut Choice, from: u64, count: u64, took: impl Fn(NodeId) -> u64) -> [u64; 2] {
        let mut asked = [0, 0];
        let mut flying = Vec::new();
        for read in from..from + count {
            let now = Mono(read * 1_000);
            flying.retain(|(node, at): &(NodeId, Mono)| {
                let is_over = now.micros_since(*at) >= took(*node);
                if is_over {
                    choice.answered(*at + Duration::from_micros(took(*node)), *node, *at);
                }
                !is_over
            });
            let mut order = [A, B];
            choice.order(now, &mut order);
            choice.check_invariants();
            asked[usize::from(order[0] == B)] += 1;
            choice.asked(now, order[0]);
            flying.push((order[0], now));
        }
        flying.into_iter().for_each(|(node, at)| choice.answered(Mono((from + count) * 1_000), node, at));
        asked
    }

    #[test]
    fn replicas_that_are_equally_fast_take_turns() {
        let mut choice = Choice::default();
        let [a, b] = reads(&mut choice, 0, 1_000, |_| 500);
        assert!(a.abs_diff(b) < 100, "{a} and {b}");
    }

    #[test]
    fn a_far_replica_is_asked_only_when_the_near_one_is_slower() {
        let mut choice = Choice::default();
        let mut distances = Distances::default();
        distances.set(A, Duration::from_millis(150), Duration::ZERO);
        distances.set(B, Duration::from_millis(220), Duration::ZERO);
        choice.set_distances(distances);
        let took = |near_us| move |node| if node == A { near_us } else { 222_000 };
        assert_eq!(reads(&mut choice, 0, 5_000, took(152_000)), [5_000, 0]);
        assert!(choice.patience(&[B]) > Duration::from_millis(220));
        let [near, far] = reads(&mut choice, 6_000, 5_000, took(400_000));
        assert!(far > 4 * near, "{near} and {far}");
    }

    #[test]
    fn the_reads_of_a_burst_ask_one_replica_and_the_next_burst_asks_the_other() {
        let mut choice = Choice::default();
        reads(&mut choice, 0, 100, |_| 1_000);
        let mut burst = |began: Mono| {
            [0, 100, 200, 300].map(|us| {
                let now = began + Duration::from_micros(us);
                let mut order = [A, B];
                choice.order(now, &mut order);
                choice.asked(now, order[0]);
                order[0]
            })
        };
        let bursts = [burst(Mono(101_000)), burst(Mono(101_000) + BURST)];
        assert!(bursts == [[A; 4], [B; 4]] || bursts == [[B; 4], [A; 4]], "{bursts:?}");
    }

    #[test]
    fn very_many_reads_at_one_moment_are_shared() {
        let mut choice = Choice::default();
        let mut asked = [0, 0];
        for _ in 0..4 * BURST_READS {
            let mut order = [A, B];
            choice.order(Mono(0), &mut order);
            choice.asked(Mono(0), order[0]);
            asked[usize::from(order[0] == B)] += 1;
        }
        assert!(asked.iter().all(|reads| *reads >= BURST_READS), "{asked:?}");
    }

    #[test]
    fn f27_a_slow_one_is_left_alone_tried_now_and_then_and_found_again() {
        let mut choice = Choice::default();
        let slow = |node| if node == B { 100_000 } else { 500 };
        reads(&mut choice, 0, 2_000, slow);
        let [fast, slow] = reads(&mut choice, 2_000, 20_000, slow);
        assert!(slow > 0 && slow * 200 < fast, "{fast} reads asked the fast replica, {slow} the slow one");
        let [a, b] = reads(&mut choice, 22_000, 20_000, |_| 500);
        assert!(b * 3 > a, "{a} and {b} reads, though both are fast now");
    }

    /// A read waits for a replica as long as 99 % of the replica's answers take, within limits. For a replica
    /// whose latency is unknown, it waits for the longest time.
    #[test]
    fn a_replica_may_take_as_long_as_it_usually_does() {
        let mut choice = Choice::default();
        assert_eq!(choice.patience(&[A]), HEDGE_AFTER);
        for n in 0..640u64 {
            choice.asked(Mono(n * 20_000), A);
            choice.answered(Mono(n * 20_000 + if n % 50 == 0 { 30_000 } else { 8_000 }), A, Mono(n * 20_000));
            choice.asked(Mono(n * 20_000), B);
            choice.answered(Mono(n * 20_000 + 10), B, Mono(n * 20_000));
        }
        let usual = choice.patience(&[A]);
        assert!(usual.as_millis().abs_diff(30) <= 1, "{usual:?}");
        assert_eq!((choice.patience(&[B]), choice.patience(&[A, B])), (HEDGE_AFTER_MIN, usual));
        assert_eq!(choice.patience(&[C]), HEDGE_AFTER);
    }

    #[test]
    fn a_silent_replica_is_avoided_even_before_it_answers() {
        let mut choice = Choice::default();
        reads(&mut choice, 0, 100, |_| 500);
        let now = Mono(100_000);
        for _ in 0..3 {
            choice.asked(now, A);
            choice.silent(now + Duration::from_millis(20), A, now);
        }
        for n in 0..10 {
            let mut order = [A, B];
            choice.order(now + Duration::from_millis(21 + n), &mut order);
            assert_eq!(order, [B, A]);
        }
    }

    #[test]
    fn a_read_that_ends_early_does_not_make_a_slow_replica_look_fast() {
        let mut choice = Choice::default();
        reads(&mut choice, 0, 100, |node| if node == B { 50_000 } else { 500 });
        let before = choice.peers[&B].average_us;
        choice.asked(Mono(3_000_000), B);
        choice.given_up(Mono(3_000_100), B, Mono(3_000_000));
        assert_eq!(choice.peers[&B].waiting, 0);
        assert!(choice.peers[&B].average_us >= before);
    }

    #[test]
    fn f27_hedges_have_a_budget() {
        let mut choice = Choice::default();
        let at_once = (0..10_000).take_while(|_| choice.may_hedge()).count();
        assert_eq!(at_once, usize::try_from(HEDGES_AT_ONCE).expect("small"));
        for _ in 0..READS_PER_HEDGE * 5 {
            choice.order(Mono(0), &mut [A, B]);
        }
        assert_eq!((0..10_000).take_while(|_| choice.may_hedge()).count(), 5);
    }
}
