//! Compares the wall clocks of the cluster, and limits how far a node believes its own.
//!
//! If a node's wall clock were an hour fast, the node would delete values that have not expired. If it were an hour slow, new
//! values would expire too soon. These rules keep a single wrong clock from doing either, also while other nodes are down:
//!
//! 1. **A time is *agreed* if it is the median of at least three clocks, or if two clocks show it.** With one wrong clock, it
//!    is then near a right one. A node believes its own clock only within half of the allowed skew from the agreed time.
//! 2. **A node carries the last agreed time forward by its monotonic clock.** Otherwise an outvoted clock would count again as
//!    soon as the third node stops. A node that has such a time *knows the time*. That time also breaks the tie among an even number
//!    of clocks.
//! 3. **A node that does not know the time takes it from a node that does.** Otherwise a restart would undo rule 2.
//! 4. **If two times disagree and nothing decides between them, the time is *in doubt*.** The node then gives both as a range. So
//!    it is with two nodes that both know the time or both don't, and with a node that hears nobody and whose wall clock has
//!    left the agreed time.
//! 5. **A node that has heard no clock since its start can't say that any time has passed.** It knows only that the time is not
//!    before the last one that it has stored.
//! 6. **The only node of a cluster believes its clock.** Nothing could ever end its doubt.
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
//! 1. A node reports only its own belief, and never the range. Two nodes would otherwise widen each other's ranges without end.
//! 2. A peer is not counted after its link has broken, or when it has been silent for two windows. Otherwise the wrong clock of a
//!    stopped node could form a majority with one that goes wrong later.
//! 3. The difference between the monotonic clocks is kept during a silence. This process may have been
//!    suspended, and then the messages that it reads first are old.
//! 4. A new process has a new monotonic clock. The code that notices a new connection must call
//!    [`Median::renew`]. Then the next message replaces what was known. The answer to this node's own greeting may come before
//!    that connection, so it must be announced by [`Median::meet`].
//!
//! The median of many clocks takes long, and each request reads the time. So it is kept for [`MEDIAN_LASTS_MS`], unless a clock jumps or
//! a peer comes or goes.
//!
//! Caveat: monotonic clocks are trusted, but they stand still while a machine is suspended. If its wall clock stands still too,
//! the node knows a time that is behind, until it hears two other clocks.
//!
//! This module sets no clock, and it does not decide what has expired. It only answers when it is asked for
//! the time.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::canary::{self, Canary};
use crate::types::ids::{NodeId, Nonce};
use crate::types::time::{Mono, WallMs, WallRange};

/// The length of a window, in microseconds. The greatest difference between this node's monotonic clock and
/// that of a peer is remembered for one to two windows.
const WINDOW_US: u64 = 5_000_000;
/// How much two monotonic clocks may drift apart during one window, in milliseconds: 600 parts in a million.
const DRIFT_MS: u64 = 3;
pub const MEDIAN_LASTS_MS: i64 = 100;
/// A wall clock has jumped if it has moved this far against its monotonic clock. Both are rounded to milliseconds.
const JUMP_MS: u64 = 3;

/// What a node reports about its clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Clocks {
    /// The wall clock of the node's machine.
    pub wall: WallMs,
    /// The time that the node believes after comparing its clock with the others.
    pub believed: WallMs,
    /// The node's monotonic clock.
    pub up: Mono,
    /// Whether the node knows the time (rule 2).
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
    /// Whether the link to the peer has broken since its last message.
    is_lost: bool,
}

impl Heard {
    /// How far the peer's monotonic clock is ahead of this node's.
    fn mono_ahead(&self) -> i64 {
        self.mono_ahead_now.max(self.mono_ahead_before.unwrap_or(i64::MIN))
    }

    /// The peer's wall clock, when this node's monotonic clock shows `up`.
    fn wall(&self, up: i64) -> i64 {
        up.saturating_add(self.mono_ahead()).saturating_add(self.wall_offset)
    }

    /// The time that the peer knows, when this node's monotonic clock shows `up`.
    fn known(&self, up: i64) -> Option<i64> {
        Some(up.saturating_add(self.mono_ahead()).saturating_add(self.known_offset?))
    }
}

/// When `agreed_offset` was last computed as a median, by this node's monotonic clock, and its wall clock minus that.
#[derive(Debug, Clone, Copy)]
struct LastMedian {
    up: i64,
    own_offset: i64,
}

/// What this node knows about the clocks of the other nodes.
#[derive(Debug, Clone)]
pub struct Median {
    heard: BTreeMap<NodeId, Heard>,
    /// The process of each peer that has last answered a greeting.
    processes: BTreeMap<NodeId, Nonce>,
    /// The last agreed time minus this node's monotonic clock at that moment, in milliseconds.
    agreed_offset: Option<i64>,
    /// `None` if the clocks have changed since.
    last_median: Option<LastMedian>,
    /// The allowed difference between two right clocks, in milliseconds.
    skew: i64,
    /// The last time that this node stored before its start (rule 5).
    stored: WallMs,
    is_only_node: bool,
}

fn ms(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn wall_ms(value: i64) -> WallMs {
    WallMs(u64::try_from(value).unwrap_or(0))
}

impl Median {
    /// For a node that has just started. `stored` is the last time that it stored before.
    pub fn new(max_skew_ms: u64, stored: WallMs) -> Median {
        Median {
            heard: BTreeMap::new(),
            processes: BTreeMap::new(),
            agreed_offset: None,
            last_median: None,
            skew: ms(max_skew_ms),
            stored,
            is_only_node: false,
        }
    }

    /// Must be called with each cluster map (rule 6).
    pub fn set_only_node(&mut self, is_only_node: bool) {
        self.is_only_node = is_only_node;
    }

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
            is_lost: false,
        };
        let is_as_before = old.is_some_and(|old| {
            !old.is_lost && old.window + 1 >= window && old.wall(0).abs_diff(heard.wall(0)) < JUMP_MS
        });
        if !is_as_before {
            self.last_median = None;
        }
        self.heard.insert(from, heard);
    }

    /// Whether this node had an agreed time when it last read its clock.
    pub fn knows_time(&self) -> bool {
        self.agreed_offset.is_some()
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

    /// Notes which process of a peer has answered a greeting. By the monotonic clock of its predecessor, the wall clock of a new
    /// process would seem ahead by as long as that one had run.
    pub fn meet(&mut self, from: NodeId, process: Nonce) {
        if self.processes.insert(from, process) != Some(process) {
            self.renew(from);
        }
    }

    /// Must be called when the link to a peer breaks.
    pub fn lose(&mut self, from: NodeId) {
        if let Some(heard) = self.heard.get_mut(&from) {
            heard.is_lost = true;
            self.last_median = None;
        }
    }

    /// The time that is agreed at this moment (rules 1, 3 and 6). `peers` are those that count.
    fn agreed(&self, peers: &[&Heard], own: i64, up: i64) -> Option<i64> {
        match peers {
            [_, _, ..] => {
                let mut clocks: SmallVec<[i64; 9]> = peers.iter().map(|peer| peer.wall(up)).collect();
                clocks.push(own);
                if clocks.len().is_multiple_of(2) {
                    clocks.extend(self.agreed_offset.map(|offset| up.saturating_add(offset)));
                }
                clocks.sort_unstable();
                Some(clocks[(clocks.len() - 1) / 2])
            }
            _ if self.is_only_node => Some(own),
            _ if self.knows_time() && canary::is_on(Canary::OwnClockDecides) => Some(own),
            [peer] if self.are_near(own, peer.wall(up)) => Some(own),
            [peer] if !self.knows_time() => peer.known(up),
            _ => None,
        }
    }

    fn are_near(&self, one: i64, other: i64) -> bool {
        one.abs_diff(other) <= self.skew.unsigned_abs()
    }

    /// The time, when this node's wall clock shows `own` and its monotonic clock shows `at`.
    pub fn read(&mut self, own: WallMs, at: Mono) -> WallRange {
        let up = ms(at.0 / 1_000);
        let own = ms(own.0);
        let limit = self.skew / 2;
        let own_near = |time: i64| own.clamp(time.saturating_sub(limit), time.saturating_add(limit));
        let own_offset = own.saturating_sub(up);
        let is_fresh = |last: LastMedian| {
            up - last.up < MEDIAN_LASTS_MS && last.own_offset.abs_diff(own_offset) < JUMP_MS
        };
        if let Some(offset) = self.agreed_offset
            && self.last_median.is_some_and(is_fresh)
        {
            return WallRange::exact(wall_ms(own_near(up.saturating_add(offset))));
        }
        let window = at.0 / WINDOW_US;
        // In a small cluster this list needs no allocation.
        let peers: SmallVec<[&Heard; 8]> =
            self.heard.values().filter(|heard| !heard.is_lost && heard.window + 1 >= window).collect();
        self.last_median = (peers.len() >= 2).then_some(LastMedian { up, own_offset });
        if let Some(agreed) = self.agreed(&peers, own, up) {
            self.agreed_offset = Some(agreed.saturating_sub(up));
            return WallRange::exact(wall_ms(own_near(agreed)));
        }
        let carried = self.agreed_offset.map(|offset| own_near(up.saturating_add(offset)));
        let (believed, rival) = match (carried, peers.first()) {
            (Some(carried), Some(peer)) => (carried, peer.known(up).unwrap_or(carried)),
            (Some(carried), None) => (carried, own),
            // The earlier time is believed, because stamps from the future would hold up all purges.
            (None, Some(peer)) => (own.min(peer.wall(up)), own.max(peer.wall(up))),
            (None, None) => {
                let believed = wall_ms(own);
                return WallRange { earliest: WallMs(0), believed, latest: believed.max(self.stored) };
            }
        };
        if self.are_near(believed, rival) {
            return WallRange::exact(wall_ms(believed));
        }
        WallRange {
            earliest: wall_ms(believed.min(rival)),
            believed: wall_ms(believed),
            latest: wall_ms(believed.max(rival)),
        }
    }
}

#[cfg(test)]
#[path = "median_tests.rs"]
mod tests;
