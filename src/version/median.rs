//! Compares the wall clocks of the cluster, and limits how far a node believes its own.
//!
//! If a node's wall clock were an hour fast, the node would treat values as expired that are not, and would
//! delete requests and hints too early. Therefore a node that hears at least two other nodes does not let its
//! time differ from the median of all clocks (including its own) by more than half of the allowed skew. As
//! long as fewer than half of the clocks are wrong, the median lies between two correct ones.
//!
//! A node that has just started may have a wall clock that is not set yet, and may hear only one other node.
//! If that other node *knows the time*, because it has heard two others before, this node adopts its time.
//!
//! **How clocks are compared.** The clocks of a peer are stored relative to this node's *monotonic* clock. So
//! a jump of this node's own wall clock is noticed at once. Two differences are stored for each peer:
//!
//! - The difference between the two monotonic clocks. A message that was delayed makes the peer's clock look
//!   slow, never fast. So the greatest difference of the last seconds is the most accurate one (NTP's clock
//!   filter does the same).
//! - The difference between the peer's wall clock and the peer's monotonic clock. Delays don't change it, so
//!   the latest message counts. A clock that jumped or was corrected is therefore noticed with the next
//!   message. If the wall clocks themselves were filtered, a corrected clock would seem wrong for some more
//!   seconds, and two clocks that were wrong one after the other could form a majority.
//!
//! Invariants:
//! 1. With fewer than three clocks a node believes its own. With only two clocks, a node can't tell which one
//!    is wrong. The exception is the one above: the other node knows the time, and this one does not.
//! 2. A peer that has been silent for two windows is not counted.
//! 3. The difference between the monotonic clocks is kept during a silence. A live link is only silent when
//!    this process was suspended, and the messages that it reads first afterwards are old.
//! 4. A new process has a new monotonic clock. The code that notices a new connection must call
//!    [`Median::renew`]. Then the next message replaces what was known. Until that message comes, the wall
//!    clock of the old process still counts, so that this node always knows as much as before.
//!
//! This module sets no clock, and it does not decide what has expired. It only answers when it is asked for
//! the time.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::types::ids::NodeId;
use crate::types::time::{Mono, WallMs};

/// The length of a window, in microseconds. The greatest difference between this node's monotonic clock and
/// that of a peer is remembered for one to two windows.
const WINDOW_US: u64 = 5_000_000;
/// How much two monotonic clocks may drift apart during one window, in milliseconds: 600 parts in a million.
const DRIFT_MS: u64 = 3;

/// What a node reports about its clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Clocks {
    /// The wall clock of the node's machine.
    pub wall: WallMs,
    /// The time that the node believes after comparing its clock with the others.
    pub believed: WallMs,
    /// The node's monotonic clock.
    pub up: Mono,
    /// Whether the node knows the time: since its start, it has heard two other clocks at the same time.
    pub knows_time: bool,
}

/// What is known about a peer's clocks. All differences are in milliseconds.
#[derive(Debug, Clone, Copy)]
struct Heard {
    /// The number of the window (a fixed length of time) in which the peer's last message came.
    window: u64,
    /// The greatest difference in the current window: the peer's monotonic clock minus this node's.
    mono_ahead_now: i64,
    /// The greatest difference in the window before: the peer's monotonic clock minus this node's.
    mono_ahead_before: Option<i64>,
    /// The peer's wall clock minus the peer's monotonic clock.
    wall_offset: i64,
    /// The time that the peer believes, minus the peer's monotonic clock. `None` if the peer does not know
    /// the time.
    known_offset: Option<i64>,
    /// Whether the peer's process may have been replaced by a new one.
    may_be_replaced: bool,
}

impl Heard {
    /// How far the peer's monotonic clock is ahead of this node's.
    fn mono_ahead(&self) -> i64 {
        self.mono_ahead_now.max(self.mono_ahead_before.unwrap_or(i64::MIN))
    }
}

/// What this node knows about the clocks of the other nodes.
#[derive(Debug, Clone, Default)]
pub struct Median {
    heard: BTreeMap<NodeId, Heard>,
    knows_time: bool,
}

fn ms(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

impl Median {
    /// Stores the clocks that a peer reported in a message, which arrived at time `at`.
    pub fn heard(&mut self, from: NodeId, clocks: Clocks, at: Mono) {
        let up = ms(clocks.up.0 / 1_000);
        let ahead = up.saturating_sub(ms(at.0 / 1_000));
        let window = at.0 / WINDOW_US;
        let old = self.heard.get(&from).filter(|old| !old.may_be_replaced);
        let (mono_ahead_now, mono_ahead_before) = match old {
            Some(old) if old.window == window => (old.mono_ahead_now.max(ahead), old.mono_ahead_before),
            Some(old) if old.window + 1 == window => (ahead, Some(old.mono_ahead_now)),
            Some(old) => {
                let drift = ms(window.saturating_sub(old.window).saturating_mul(DRIFT_MS));
                (ahead, Some(old.mono_ahead().saturating_sub(drift)))
            }
            None => (ahead, None),
        };
        let heard = Heard {
            window,
            mono_ahead_now,
            mono_ahead_before,
            wall_offset: ms(clocks.wall.0).saturating_sub(up),
            known_offset: clocks.knows_time.then(|| ms(clocks.believed.0).saturating_sub(up)),
            may_be_replaced: false,
        };
        self.heard.insert(from, heard);
        self.knows_time |= self.recent(at).count() >= 2;
    }

    /// Whether this process has ever heard two other clocks at the same time.
    pub fn knows_time(&self) -> bool {
        self.knows_time
    }

    /// The peers from which a message came in this window or the one before.
    fn recent(&self, at: Mono) -> impl Iterator<Item = &Heard> {
        let window = at.0 / WINDOW_US;
        self.heard.values().filter(move |heard| heard.window + 1 >= window)
    }

    /// An estimate of a peer's monotonic clock at time `at`. It is never greater than the real value. The
    /// difference is only the time that the fastest of the last messages took to arrive.
    pub fn up(&self, from: NodeId, at: Mono) -> Option<Mono> {
        let ahead = self.heard.get(&from).filter(|heard| !heard.may_be_replaced)?.mono_ahead();
        let up = ms(at.0 / 1_000).saturating_add(ahead);
        Some(Mono(u64::try_from(up).unwrap_or(0).saturating_mul(1_000)))
    }

    /// Must be called when a peer has a new connection, because the peer may have been restarted.
    pub fn renew(&mut self, from: NodeId) {
        if let Some(heard) = self.heard.get_mut(&from) {
            heard.may_be_replaced = true;
        }
    }

    /// The time with which this node's clock is compared, in milliseconds since the Unix epoch. `None` if the
    /// node believes its own clock.
    fn standard(&self, own: WallMs, at: Mono) -> Option<i64> {
        let up = ms(at.0 / 1_000);
        // Each request reads the clock several times. In a small cluster these lists need no allocation.
        let peers: SmallVec<[&Heard; 8]> = self.recent(at).collect();
        match peers[..] {
            [] => None,
            [_] if self.knows_time => None,
            [peer] => Some(up.saturating_add(peer.mono_ahead()).saturating_add(peer.known_offset?)),
            _ => {
                let clock =
                    |peer: &&Heard| up.saturating_add(peer.mono_ahead()).saturating_add(peer.wall_offset);
                let mut clocks: SmallVec<[i64; 9]> = peers.iter().map(clock).collect();
                clocks.push(ms(own.0));
                clocks.sort_unstable();
                Some(clocks[(clocks.len() - 1) / 2])
            }
        }
    }

    /// The time that this node should believe when its own wall clock shows `own`. That is `own`, limited to
    /// at most `limit_ms` from the median of at least three clocks, or from the time of the one node that
    /// knows it.
    pub fn believe(&self, own: WallMs, at: Mono, limit_ms: u64) -> WallMs {
        let Some(standard) = self.standard(own, at) else { return own };
        let low = standard.saturating_sub(ms(limit_ms));
        let high = standard.saturating_add(ms(limit_ms));
        WallMs(u64::try_from(ms(own.0).clamp(low, high)).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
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

    fn heard(walls: &[(u64, WallMs)], when: Mono) -> Median {
        let mut median = Median::default();
        walls.iter().for_each(|(node, wall)| median.heard(NodeId(*node), clocks(*wall, when), when));
        median
    }

    #[test]
    fn a_clock_that_jumps_is_limited_to_the_others() {
        let median = heard(&[(2, wall(100)), (3, wall(100))], at(7));
        let believe = |own| median.believe(own, at(8), LIMIT);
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
            let median = heard(&[(2, wrong), (3, wall(100))], at(7));
            assert_eq!(median.believe(wall(100), at(7), LIMIT), wall(100));
        }
    }

    #[test]
    fn with_two_clocks_or_silent_peers_a_node_believes_its_own_clock() {
        assert_eq!(heard(&[(2, wall(100))], at(7)).believe(wall(5_000), at(7), LIMIT), wall(5_000));
        let median = heard(&[(2, wall(100)), (3, wall(100))], at(7));
        assert_eq!(median.believe(wall(5_000), at(7 + 11), LIMIT), wall(5_000));
    }

    /// A node starts with a clock that is not set yet, and hears one node that knows the time.
    #[test]
    fn a_node_adopts_the_time_of_one_node_that_knows_it() {
        let report = |knows_time| Clocks { believed: wall(100), knows_time, ..clocks(wall(100), at(900)) };
        let mut median = Median::default();
        median.heard(NodeId(2), report(false), at(1));
        assert_eq!(median.believe(wall(7_300), at(1), LIMIT), wall(7_300), "neither node knows the time");
        median.heard(NodeId(2), report(true), at(1));
        assert_eq!(median.believe(wall(7_300), at(2), LIMIT), WallMs(wall(101).0 + LIMIT));
        assert_eq!(median.believe(wall(0), at(2), LIMIT), WallMs(wall(101).0 - LIMIT));
        assert!(!median.knows_time(), "one other clock is not enough");
        median.heard(NodeId(3), clocks(wall(101), at(5)), at(2));
        assert!(median.knows_time());
        let later = at(14);
        median.heard(NodeId(2), Clocks { up: at(913), ..report(true) }, later);
        assert_eq!(
            median.believe(wall(7_300), later, LIMIT),
            wall(7_300),
            "both nodes know the time, and differ"
        );
    }

    /// A delayed message makes a peer's clock look slow. So the message that arrived fastest decides, until
    /// it is too old.
    #[test]
    fn delays_are_filtered_and_clocks_that_step_back_are_noticed() {
        let mut median = heard(&[(2, wall(100)), (3, wall(100))], at(16));
        for node in [2, 3] {
            median.heard(NodeId(node), clocks(wall(92), at(8)), at(17));
        }
        assert_eq!(median.believe(wall(101), at(17), LIMIT), wall(101));
        for node in [2, 3] {
            median.heard(NodeId(node), clocks(wall(20), at(18)), at(18));
        }
        assert_eq!(median.believe(wall(102), at(18), LIMIT), WallMs(wall(20).0 + LIMIT));
    }

    /// Two clocks that are wrong one after the other must never form a majority.
    #[test]
    fn a_corrected_clock_counts_as_correct_with_the_next_message() {
        let mut median = heard(&[(2, wall(900)), (3, wall(100))], at(6));
        median.heard(NodeId(2), clocks(wall(101), at(7)), at(7));
        median.heard(NodeId(3), clocks(wall(900), at(7)), at(7));
        assert_eq!(median.believe(wall(101), at(7), LIMIT), wall(101));
    }

    #[test]
    fn the_monotonic_clock_of_a_new_process_replaces_the_old_one() {
        let mut median = heard(&[(2, wall(100)), (3, wall(100))], at(7));
        for node in [2, 3] {
            median.renew(NodeId(node));
            median.heard(NodeId(node), clocks(wall(101), at(0)), at(8));
        }
        assert_eq!(median.believe(wall(900), at(8), LIMIT), WallMs(wall(101).0 + LIMIT));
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
        let believed = median.believe(wall(161), at(68), LIMIT);
        assert_eq!(believed, wall(161), "not a minute ago");
        median.renew(NodeId(2));
        assert_eq!(median.up(NodeId(2), at(69)), None);
    }

    proptest! {
        /// As long as fewer than half of the clocks are wrong, the believed time is close to a correct clock.
        #[test]
        fn a_minority_of_wrong_clocks_has_little_influence(
            wrong in proptest::collection::vec(0u64..10_000_000, 0..3),
            right in proptest::collection::vec(0u64..200, 3..6),
            own in 0u64..10_000_000,
        ) {
            let true_now = 5_000_000;
            let mut median = Median::default();
            let all = wrong.iter().copied().chain(right.iter().map(|r| true_now + r));
            for (node, wall) in all.enumerate() {
                median.heard(NodeId(node as u64 + 2), clocks(WallMs(wall), at(3)), at(7));
            }
            // The node's own clock may be wrong too, as long as the wrong clocks stay a minority.
            prop_assume!(wrong.len() + 1 < right.len() || (own >= true_now && own < true_now + 200));
            let believed = median.believe(WallMs(own), at(7), LIMIT).0;
            prop_assert!(believed + LIMIT >= true_now && believed <= true_now + 200 + LIMIT, "{}", believed);
        }
    }
}
