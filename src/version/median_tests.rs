//! Tests of the rules by which a node judges its clock.

use super::*;
use proptest::prelude::*;

const LIMIT: u64 = 250;
const EPOCH: u64 = 1_700_000_000_000;

fn at(seconds: u64) -> Mono {
    Mono(seconds * 1_000_000)
}

fn wall(seconds: u64) -> WallMs {
    WallMs(EPOCH + seconds * 1_000)
}

fn clocks(wall: WallMs, up: Mono) -> Clocks {
    Clocks { wall, believed: wall, up, knows_time: false }
}

fn started() -> Median {
    Median::new(2 * LIMIT, WallMs(0))
}

fn knowing(wall: WallMs, up: Mono) -> Clocks {
    Clocks { knows_time: true, ..clocks(wall, up) }
}

fn range(earliest: WallMs, believed: WallMs, latest: WallMs) -> WallRange {
    WallRange { earliest, believed, latest }
}

fn heard(walls: &[(u64, WallMs)], when: Mono) -> Median {
    let mut median = started();
    walls.iter().for_each(|(node, wall)| median.heard(NodeId(*node), clocks(*wall, when), when));
    median
}

#[test]
fn a_clock_that_jumps_is_limited_to_the_others() {
    let mut median = heard(&[(2, wall(100)), (3, wall(100))], at(7));
    let mut believe = |own| median.read(own, at(8)).believed;
    assert_eq!(believe(wall(101)), wall(101));
    assert_eq!(
        believe(WallMs(wall(101).0 + 200)),
        WallMs(wall(101).0 + 200),
        "a small difference is allowed"
    );
    assert_eq!(believe(wall(3_700)), WallMs(wall(101).0 + LIMIT));
    assert_eq!(believe(wall(0)), WallMs(wall(101).0 - LIMIT));
}

#[test]
fn one_other_clock_that_jumps_changes_nothing() {
    for wrong in [wall(0), wall(1_000_000)] {
        let mut median = heard(&[(2, wrong), (3, wall(100))], at(7));
        assert_eq!(median.read(wall(100), at(7)).believed, wall(100));
    }
}

#[test]
fn an_outvoted_clock_stays_outvoted_when_the_third_node_stops() {
    for (wrong, corrected) in [(wall(7_300), wall(1_100).0 + LIMIT), (wall(0), wall(1_100).0 - LIMIT)] {
        let mut median = heard(&[(2, wall(100)), (3, wall(100))], at(7));
        median.read(wrong, at(7));
        median.heard(NodeId(2), knowing(wall(1_100), at(1_007)), at(1_007));
        assert_eq!(median.read(wrong, at(1_007)), WallRange::exact(WallMs(corrected)));
    }
}

#[test]
fn of_two_clocks_that_have_agreed_the_one_that_jumps_is_wrong() {
    let mut median = heard(&[(2, wall(100))], at(7));
    assert_eq!(median.read(wall(100), at(7)), WallRange::exact(wall(100)));
    assert_eq!(median.read(wall(7_300), at(8)), WallRange::exact(WallMs(wall(101).0 + LIMIT)));
    median.heard(NodeId(2), clocks(wall(7_302), at(9)), at(9));
    assert_eq!(median.read(wall(102), at(9)), WallRange::exact(wall(102)), "only the peer's clock jumps");
    assert_eq!(median.read(wall(7_302), at(9)), WallRange::exact(wall(7_302)), "both clocks jump");
}

/// A node starts with a clock that is not set yet, and hears one node that knows the time.
#[test]
fn a_node_adopts_the_time_of_one_node_that_knows_it() {
    let mut median = started();
    median.heard(NodeId(2), knowing(wall(100), at(900)), at(1));
    assert_eq!(median.read(wall(7_300), at(2)), WallRange::exact(WallMs(wall(101).0 + LIMIT)));
    assert_eq!(median.read(wall(0), at(2)), WallRange::exact(WallMs(wall(101).0 - LIMIT)));
    assert!(median.knows_time(), "it can tell the other node the time, if that one restarts");
}

#[test]
fn two_times_between_which_nothing_decides_are_a_range() {
    let mut median = heard(&[(2, wall(100))], at(7));
    assert_eq!(median.read(wall(7_300), at(7)), range(wall(100), wall(100), wall(7_300)));
    assert_eq!(median.read(wall(50), at(7)), range(wall(50), wall(50), wall(100)));
    assert!(!median.knows_time());

    median.read(wall(100), at(7));
    median.heard(NodeId(2), knowing(wall(20), at(8)), at(8));
    assert_eq!(median.read(wall(101), at(8)), range(wall(20), wall(101), wall(101)), "both know the time");

    let carried = WallMs(wall(200).0 + LIMIT);
    assert_eq!(median.read(wall(7_400), at(107)), range(carried, carried, wall(7_400)), "it hears nobody");
    assert_eq!(median.read(wall(200), at(107)), WallRange::exact(wall(200)), "its clock is set right");
}

#[test]
fn no_time_has_passed_for_a_node_that_has_heard_nobody_since_its_start() {
    let mut median = Median::new(2 * LIMIT, wall(100));
    assert_eq!(median.read(wall(7_300), at(1)), range(WallMs(0), wall(7_300), wall(7_300)));
    assert_eq!(median.read(wall(0), at(1)), range(WallMs(0), wall(0), wall(100)));
}

#[test]
fn the_only_node_believes_its_clock_and_not_that_of_a_node_that_joins() {
    let mut median = started();
    median.set_only_node(true);
    for time in [wall(7_300), wall(100)] {
        assert_eq!(median.read(time, at(1)), WallRange::exact(time));
    }
    median.set_only_node(false);
    median.heard(NodeId(2), clocks(wall(9_000), at(1)), at(2));
    assert_eq!(median.read(wall(101), at(2)), WallRange::exact(wall(101)));
}

/// A delayed message makes a peer's clock look slow. So the message that arrived fastest decides, until
/// it is too old.
#[test]
fn delays_are_filtered_and_clocks_that_step_back_are_noticed() {
    let mut median = heard(&[(2, wall(100)), (3, wall(100))], at(16));
    for node in [2, 3] {
        median.heard(NodeId(node), clocks(wall(92), at(8)), at(17));
    }
    assert_eq!(median.read(wall(101), at(17)).believed, wall(101));
    for node in [2, 3] {
        median.heard(NodeId(node), clocks(wall(20), at(18)), at(18));
    }
    assert_eq!(median.read(wall(102), at(18)).believed, WallMs(wall(20).0 + LIMIT));
}

/// Two clocks that are wrong one after the other must never form a majority.
#[test]
fn a_corrected_clock_counts_as_correct_with_the_next_message() {
    let mut median = heard(&[(2, wall(900)), (3, wall(100))], at(6));
    median.heard(NodeId(2), clocks(wall(101), at(7)), at(7));
    median.heard(NodeId(3), clocks(wall(900), at(7)), at(7));
    assert_eq!(median.read(wall(101), at(7)).believed, wall(101));
}

#[test]
fn the_wrong_clock_of_a_stopped_node_forms_no_majority_with_the_next_wrong_one() {
    let mut median = heard(&[(2, wall(7_300)), (3, wall(100))], at(7));
    assert_eq!(median.read(wall(100), at(7)), WallRange::exact(wall(100)));
    median.lose(NodeId(2));
    assert_eq!(median.read(wall(7_301), at(8)), WallRange::exact(WallMs(wall(101).0 + LIMIT)));
}

#[test]
fn the_agreed_time_breaks_a_tie_of_four_clocks() {
    let mut median = heard(&[(2, wall(0)), (3, wall(7_200)), (4, wall(7_200))], at(7));
    assert_eq!(median.read(wall(7_200), at(7)), WallRange::exact(wall(7_200)));
    median.heard(NodeId(3), clocks(wall(1), at(8)), at(8));
    assert_eq!(median.read(wall(7_201), at(8)), WallRange::exact(wall(7_201)));
}

#[test]
fn the_monotonic_clock_of_a_new_process_replaces_the_old_one() {
    let mut median = heard(&[(2, wall(100)), (3, wall(100))], at(7));
    for node in [2, 3] {
        median.renew(NodeId(node));
        median.heard(NodeId(node), clocks(wall(101), at(0)), at(8));
    }
    assert_eq!(median.read(wall(900), at(8)).believed, WallMs(wall(101).0 + LIMIT));
}

/// The third node is restarted, and this node's greeting reaches it before it connects.
#[test]
fn a_restarted_node_does_not_seem_to_agree_with_a_clock_that_is_ahead() {
    let mut median = started();
    median.meet(NodeId(3), Nonce(1));
    median.heard(NodeId(3), clocks(wall(100), at(9_000)), at(7));
    median.heard(NodeId(2), clocks(wall(7_300), at(7)), at(7));
    median.meet(NodeId(3), Nonce(2));
    median.heard(NodeId(3), clocks(wall(101), at(0)), at(8));
    assert_eq!(median.read(wall(101), at(8)), WallRange::exact(wall(101)));
}

/// After a pause, a process reads old messages first. These messages must not set the time of the process
/// back, and must not count as new ones.
#[test]
fn messages_that_waited_for_a_suspended_process_are_known_to_be_old() {
    let mut median = heard(&[(2, wall(100)), (3, wall(100))], at(7));
    let own_up = |median: &Median, at| median.up(NodeId(2), at).expect("heard");
    assert_eq!(own_up(&median, at(8)), at(8));
    for node in [2, 3] {
        median.heard(NodeId(node), clocks(wall(101), at(8)), at(68));
    }
    let now = own_up(&median, at(68));
    assert!(now <= at(68) && now + std::time::Duration::from_millis(100) > at(68), "{now}");
    let believed = median.read(wall(161), at(68)).believed;
    assert_eq!(believed, wall(161), "not a minute ago");
    median.renew(NodeId(2));
    assert_eq!(median.up(NodeId(2), at(69)), None);
}

/// What can happen to one of three nodes, of which the first has the wrong clock.
#[derive(Debug, Clone)]
enum Step {
    /// The wrong clock is set to this many seconds after the true time, or before it.
    Jump(i64),
    Restart(usize),
    Tell {
        from: usize,
        to: usize,
    },
    Wait {
        seconds: u64,
    },
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        1 => (-9_000i64..9_000).prop_map(Step::Jump),
        1 => (0usize..3).prop_map(Step::Restart),
        4 => (0usize..3, 1usize..3).prop_map(|(from, next)| Step::Tell { from, to: (from + next) % 3 }),
        1 => (0u64..12).prop_map(|seconds| Step::Wait { seconds }),
    ]
}

proptest! {
    /// Whichever nodes restart and hear each other, the true time is in the range of each. The exception is the end of the range of a
    /// node that has no other clock to go by.
    #[test]
    fn one_wrong_clock_never_moves_the_true_time_out_of_a_range(steps in proptest::collection::vec(any_step(), 0..80)) {
        let mut nodes = [started(), started(), started()];
        let mut starts = [10_000; 3];
        let mut now: u64 = 10_000;
        let mut error = 0;
        for step in steps {
            let own = |node: usize, now: u64, error: i64| wall(if node == 0 { now.saturating_add_signed(error) } else { now });
            match step {
                Step::Jump(seconds) => error = seconds,
                Step::Wait { seconds } => now += seconds,
                Step::Restart(node) => {
                    nodes[node] = started();
                    starts[node] = now;
                    nodes.iter_mut().for_each(|other| other.renew(NodeId(node as u64)));
                }
                Step::Tell { from, to } => {
                    let wall = own(from, now, error);
                    let up = at(now - starts[from]);
                    let believed = nodes[from].read(wall, up).believed;
                    let told = Clocks { wall, believed, up, knows_time: nodes[from].knows_time() };
                    nodes[to].heard(NodeId(from as u64), told, at(now - starts[to]));
                }
            }
            for (node, median) in nodes.iter_mut().enumerate() {
                let range = median.read(own(node, now, error), at(now - starts[node]));
                let true_ms = wall(now).0;
                prop_assert!(range.earliest <= range.believed && range.believed <= range.latest, "{range:?}");
                prop_assert!(range.earliest.0 <= true_ms + 2 * LIMIT, "node {node}: {range:?}");
                prop_assert!(range.latest.0 + 2 * LIMIT >= true_ms || range.earliest.0 == 0, "node {node}: {range:?}");
            }
        }
    }

    /// As long as fewer than half of the clocks are wrong, the believed time is close to a correct clock.
    #[test]
    fn a_minority_of_wrong_clocks_has_little_influence(
        wrong in proptest::collection::vec(0u64..10_000_000, 0..3),
        right in proptest::collection::vec(0u64..200, 3..6),
        own in 0u64..10_000_000,
    ) {
        let true_now = 5_000_000;
        let mut median = started();
        let all = wrong.iter().copied().chain(right.iter().map(|r| true_now + r));
        for (node, wall) in all.enumerate() {
            median.heard(NodeId(node as u64 + 2), clocks(WallMs(wall), at(3)), at(7));
        }
        // The node's own clock may be wrong too, as long as the wrong clocks stay a minority.
        prop_assume!(wrong.len() + 1 < right.len() || (own >= true_now && own < true_now + 200));
        let believed = median.read(WallMs(own), at(7)).believed.0;
        prop_assert!(believed + LIMIT >= true_now && believed <= true_now + 200 + LIMIT, "{}", believed);
    }
}

#[test]
fn a_median_is_kept_only_while_no_clock_jumps_and_no_peer_goes() {
    let mut median = heard(&[(2, wall(100)), (3, wall(100))], at(7));
    assert_eq!(median.read(wall(100), at(7)), WallRange::exact(wall(100)));
    assert!(median.last_median.is_some());
    median.heard(NodeId(2), clocks(wall(100), at(7)), at(7));
    assert!(median.last_median.is_some(), "a message without news costs a new median");

    median.heard(NodeId(2), clocks(wall(900), at(7)), at(7));
    assert_eq!(median.read(wall(100), at(7)).believed, wall(100));
    assert_eq!(median.read(wall(900), at(7)).believed, wall(900), "the own clock makes a majority");
    median.heard(NodeId(2), clocks(wall(100), at(7)), at(7));
    assert_eq!(median.read(wall(900), at(7)).believed, WallMs(wall(100).0 + LIMIT));
    median.lose(NodeId(3));
    assert!(median.last_median.is_none());
}
