//! All orders in which two nodes admit, store and measure the writes of a keyspace with a quota (`src/quorum/quota.rs`).
//!
//! Each write adds one byte. A measurement sees what is stored at some moment between its beginning and its end.

use std::collections::HashSet;

use quoral::machine::Machine as _;
use quoral::quorum::quota::{Effect, Event, Quota, Terms, Trees};
use quoral::types::ids::{KeyspaceId, PartitionId, TreeId};
use quoral::types::sizes::Size;
use quoral::types::time::Mono;

const TERMS: Terms = Terms { quota: 3, allowance: 2 };

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Measurement {
    None,
    Begun,
    Saw(u64),
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Node {
    machine: Quota,
    unstored: u64,
    unended: u64,
    measurement: Measurement,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct World {
    nodes: [Node; 2],
    stored: u64,
}

impl Node {
    fn step(&mut self, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.machine.checked_step(Mono(1), event, &mut effects);
        if effects.contains(&Effect::Measure) {
            assert!(self.measurement == Measurement::None, "two measurements at a time");
            self.measurement = Measurement::Begun;
        }
        effects
    }
}

impl World {
    /// The worlds after one step of a node. `ends_early` plants a bug: a write ends before it is stored.
    fn after(&self, at: usize, ends_early: bool) -> Vec<World> {
        let mut worlds = Vec::new();
        let mut add = |change: &dyn Fn(&mut Node, &mut u64)| {
            let mut world = self.clone();
            change(&mut world.nodes[at], &mut world.stored);
            worlds.push(world);
        };
        let own = &self.nodes[at];
        add(&|node, stored| match node.step(Event::Write(1))[0] {
            Effect::Admit => {
                node.unstored += 1;
                node.unended += u64::from(ends_early);
            }
            Effect::Refuse => assert!(*stored >= TERMS.quota, "a write is refused below the quota"),
            _ => {
                let will_go_on = node.measurement != Measurement::None || node.unstored + node.unended > 0;
                assert!(will_go_on, "a write waits for nothing");
            }
        });
        if own.unstored > 0 {
            add(&|node, stored| {
                node.unstored -= 1;
                node.unended += u64::from(!ends_early);
                *stored += 1;
            });
        }
        if own.unended > 0 {
            add(&|node, _| {
                node.unended -= 1;
                node.step(Event::Ended(1));
            });
        }
        match own.measurement {
            Measurement::None => {}
            Measurement::Begun => add(&|node, stored| node.measurement = Measurement::Saw(*stored)),
            Measurement::Saw(used) => add(&|node, _| {
                node.measurement = Measurement::None;
                node.step(Event::Measured(Size { is_counted: true, bytes: used, dead_bytes: 0 }));
            }),
        }
        worlds
    }
}

/// The most bytes that are stored in any order, or the first number above `bound`.
fn most_stored(bound: u64, ends_early: bool) -> u64 {
    let node = Node { machine: Quota::new(TERMS), unstored: 0, unended: 0, measurement: Measurement::None };
    let mut open = vec![World { nodes: [node.clone(), node], stored: 0 }];
    let mut seen = HashSet::new();
    let mut most = 0;
    while let Some(world) = open.pop() {
        most = most.max(world.stored + world.nodes.iter().map(|node| node.unstored).sum::<u64>());
        if most > bound {
            break;
        }
        let next = (0..2).flat_map(|at| world.after(at, ends_early));
        open.extend(next.filter(|world| seen.insert(world.clone())));
    }
    most
}

#[test]
fn above_the_quota_each_node_adds_at_most_its_allowance() {
    let bound = TERMS.quota - 1 + 2 * TERMS.allowance;
    assert_eq!(most_stored(bound, false), bound);
    assert!(most_stored(bound, true) > bound, "the model must notice a write that ends too early");
}

#[test]
fn a_partition_counts_with_the_greatest_count_or_else_an_estimate_or_else_its_last_size() {
    let tree = |partition| TreeId { partition: PartitionId(partition), keyspace: KeyspaceId(2) };
    let counted = |partition, bytes| (tree(partition), Size { is_counted: true, bytes, dead_bytes: 0 });
    let estimated = |partition, bytes| (tree(partition), Size { is_counted: false, bytes, dead_bytes: 0 });
    let mut trees = Trees::default();
    let reported = [counted(0, 70), estimated(0, 500), counted(0, 90), estimated(1, 5), counted(2, 1_000)];
    assert_eq!(trees.measured(reported, |_| true), Size { is_counted: false, bytes: 1_095, dead_bytes: 0 });
    assert_eq!(
        trees.measured([counted(0, 20)], |heard| heard != tree(2)),
        Size { is_counted: true, bytes: 1_020, dead_bytes: 0 }
    );
}

#[test]
fn dead_rows_count_with_the_most_of_any_replica_and_stop_new_rows_at_twice_the_quota() {
    let tree = TreeId { partition: PartitionId(0), keyspace: KeyspaceId(2) };
    let mut quota = Quota::new(TERMS);
    for (dead_bytes, takes_new_rows) in [(5, true), (6, false)] {
        let behind = Size { is_counted: true, bytes: 2, dead_bytes: 0 };
        let shrunk = Size { is_counted: true, bytes: 1, dead_bytes };
        let used = Trees::default().measured([(tree, behind), (tree, shrunk)], |_| true);
        assert_eq!(used, Size { dead_bytes, ..behind });
        quota.step(Mono(1), Event::Measured(used), &mut Vec::new());
        assert_eq!((quota.is_full(), quota.takes_new_rows()), (false, takes_new_rows));
    }
}

#[test]
fn a_measurement_waits_only_half_a_second_for_an_estimate() {
    let mut quota = Quota::new(TERMS);
    quota.step(Mono(7), Event::Tick, &mut Vec::new());
    assert_eq!([500_006, 500_007].map(|now| quota.may_postpone(Mono(now))), [true, false]);
}
