//! Seeded random runs, with more nodes, writes and faults than a search can have. Each ends in a calm cluster.

use std::collections::{HashMap, HashSet};
use std::mem::discriminant;
use std::ops::Range;

use quoral::canary::Canary;
use quoral::effort::effort;
use quoral::ring::transition::quorum::Quorum;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::checks::Flaw;
use super::searches::{CASES, START};
use super::setup::Step::*;
use super::setup::{Budget, Setup, Step, has};
use super::version::Kind::{Delete, Expiring, Put};
use super::world::Cluster;
use crate::canaries;
use crate::cas::pick;
use crate::model::{Start, World};

fn draw(random: &mut StdRng) -> Setup {
    let is_cas = random.random_bool(0.3);
    let quorums = [(3, 2, 2), (3, 2, 2), (3, 2, 2), (3, 1, 3), (3, 3, 1), (2, 1, 2), (1, 1, 1)];
    let (n, r, w) = pick(random, &quorums[..if is_cas { 1 } else { quorums.len() }]);
    let mut some = |most: u8| if random.random_bool(0.6) { random.random_range(1..=most) } else { 0 };
    let budget = Budget {
        crashes: some(3),
        // With `w = 1` the store itself would lose writes.
        lost_disks: if w > 1 { some(3) } else { 0 },
        gaps: some(4) / 3,
        purges: 2,
        repairs: some(8),
        sloppy_writes: some(1),
        changes: some(3),
        retreats: some(4) / 2,
        resumes: some(3),
        early_listings: some(5),
    };
    Setup {
        nodes: usize::from(n) + random.random_range(0..=2),
        quorum: Quorum { n, r, w },
        is_cas,
        has_old_value: random.random(),
        writes: pick(
            random,
            &[
                &[Put][..],
                &[Delete],
                &[Put, Delete],
                &[Put, Expiring],
                &[Delete, Put, Delete],
                &[Expiring, Delete, Put, Put],
            ],
        ),
        pages: pick(random, &[&[][..], &[true], &[true, false], &[false, true]]),
        silent: random.random_range(1..=2),
        budget,
        ..START
    }
}

fn reaches(step: Step, one: usize) -> bool {
    match step {
        Open(set) | Round(set) | Scan(set) | Get(set) | Hear(set) | Advance(set) | Retreat(set) => {
            has(set, one)
        }
        Store { node, .. } | Repair { to: node, .. } | Learn(node) | ListEarly(node) => node == one,
        _ => false,
    }
}

/// The node that is cut off and the weights of the steps change now and then. So a reader may sleep through a whole change of the owners.
fn run(seed: u64) -> Cluster {
    let random = &mut StdRng::seed_from_u64(seed);
    let drawn = draw(random);
    // Random steps seldom reach the states at which the searches begin.
    let case = Setup { silent: drawn.silent, nodes: drawn.nodes.max(4), ..pick(random, &CASES).0 };
    let mut cluster = pick(random, &[drawn, case]).start();
    cluster.left = drawn.budget;
    let kinds = cluster.steps.clone();
    for _ in 0..10 {
        let cut_off = random.random_range(0..=cluster.setup.nodes);
        let mut lots = Vec::new();
        for steps in kinds.iter() {
            let weights = match steps[0] {
                Get(_) | Hear(_) | Compare(..) | Advance(_) | Purge(_) | ReadPage { .. } | StorePage(_) => {
                    [2, 8, 16]
                }
                Round(_) | Store { .. } | Repair { .. } | Learn(_) | Follow | Crash(_) => [0, 3, 10],
                Write(_) | Open(_) | Scan(_) | Commit(_) => [0, 1, 6],
                _ => [0, 0, 1],
            };
            lots.extend(std::iter::repeat_n(steps, pick(random, &weights)));
        }
        for _ in 0..60 {
            let steps = pick(random, &lots);
            if !cluster.allows_kind(steps[0]) {
                continue;
            }
            let allowed: Vec<Step> = steps
                .iter()
                .copied()
                .filter(|step| !reaches(*step, cut_off) && cluster.allows(*step))
                .collect();
            if !allowed.is_empty() {
                cluster.take(pick(random, &allowed));
                if cluster.flaw().is_some() {
                    return cluster;
                }
            }
        }
    }
    cluster.calm_down();
    cluster
}

fn assert_runs_sound(seeds: Range<u64>) {
    let mut taken = HashSet::new();
    let mut ends = HashMap::new();
    for seed in seeds.clone() {
        let _guard = canaries::keep_out();
        let cluster = run(seed);
        assert_eq!(cluster.flaw(), None, "seed {seed}: {:?}", *cluster.setup);
        taken.extend(cluster.trail.iter().map(discriminant));
        *ends.entry(cluster.truth.gap).or_insert(0) += 1;
    }
    println!("the runs ended with these gaps: {ends:?}");
    assert_eq!(taken.len(), START.steps().len(), "some kind of step was never taken");
    assert!(
        ends.len() == 5 && ends[&None] > seeds.count() * 3 / 4,
        "each gap must occur, and most runs must have none: {ends:?}"
    );
}

#[test]
fn random_runs_with_all_faults_keep_the_promises() {
    assert_runs_sound(0..effort(600, 1_500));
}

#[test]
#[ignore = "long: ./check full runs it"]
fn many_random_runs_keep_the_promises() {
    assert_runs_sound(1_500..20_000);
}

/// The searches can't find this canary, because a former owner refuses to be a witness, and the reader only waits.
#[test]
fn canary_a_reader_that_asks_a_former_owner_is_stuck() {
    let Some(_planted) = canaries::plant(Canary::FormerOwnerAsked) else { return };
    assert_eq!((0..500).find_map(|seed| run(seed).truth.flaw), Some(Flaw::Stuck));
}
