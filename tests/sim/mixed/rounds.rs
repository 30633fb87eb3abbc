//! The faults of one round.
//!
//! A round begins with a *busy* phase, in which clients write and faults begin. In the *rest* that follows, clients are silent for
//! longer than a purge takes. Short faults end within seconds, and long ones last until the round ends. So a node can miss the whole
//! life of a key, from its put to the purge of its tombstone, and a change of owners too.

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::draw::{Mix, one_of};
use crate::nemesis::{Deed, HostFault, NetFault};

/// How long the clients of a round write, in milliseconds.
pub const BUSY_MS: u64 = 3_000;
/// How wrong a wrong clock is. This is more than the longest TTL.
pub const WRONG_BY_MS: u64 = 2 * 3_600_000;
/// A restart is shorter than this, and an outage longer.
const RESTART_MS: u64 = 300;
/// After so long a node has noticed that a link is cut.
const NOTICED_MS: u64 = 1_500;
/// The probability that a round has a kind of fault that its seed has switched on.
const OFTEN: f64 = 0.85;

/// The kinds of faults that a seed has switched on.
#[derive(Debug, Clone, Copy)]
pub struct Kinds {
    pub outages: bool,
    pub absences: bool,
    pub wrong_clocks: bool,
    pub restarts: bool,
    pub full_disks: bool,
    pub changes: bool,
    /// The short faults of the swarm that occur in each busy phase.
    pub swarm: Mix,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    Killed,
    WithoutPower,
    /// Clients still reach the node, but no other node does.
    CutOff,
    /// The same for the node and the next one, which still reach each other.
    Split,
    /// The link to one other node is cut.
    LinkCut,
    ClockAhead,
    ClockBehind,
    FullDisk,
    LostDisk,
}

#[derive(Debug, Clone, Copy)]
pub struct Fault {
    pub trouble: Trouble,
    /// It counts round the members that the cluster has when the round begins.
    pub node: usize,
    /// From the beginning of the round.
    pub begins_ms: u64,
    /// `None` if it lasts until the round ends.
    pub lasts_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Move {
    Join,
    Replace,
    /// A cluster of three replaces the node instead.
    Leave,
}

/// A change of the owners.
#[derive(Debug, Clone, Copy)]
pub struct Change {
    pub kind: Move,
    /// The node that goes, counted like that of a [`Fault`].
    pub node: usize,
    /// Whether it begins with the busy phase, and not after the rest.
    pub is_early: bool,
    /// Whether the node that goes is switched off as soon as it is no member.
    pub switches_off: bool,
}

#[derive(Debug, Clone)]
pub struct Round {
    pub faults: Vec<Fault>,
    pub change: Option<Change>,
    pub rest_ms: u64,
}

/// Any member, in the count of [`Fault::node`].
fn any_node(rng: &mut StdRng) -> usize {
    // Each size of a cluster divides this number.
    rng.random_range(0..420)
}

impl Round {
    pub fn draw(rng: &mut StdRng, nodes: usize, kinds: Kinds, loses_disk: bool) -> Round {
        use Trouble::{
            ClockAhead, ClockBehind, CutOff, FullDisk, Killed, LinkCut, LostDisk, Split, WithoutPower,
        };
        let rest_ms = one_of(rng, [6_500, 8_000, 9_500]);
        let short = |rng: &mut StdRng| Some(rng.random_range(700..=1_800));
        let short_or_long = |rng: &mut StdRng| if rng.random_bool(0.5) { short(rng) } else { None };
        let away = [Killed, Killed, WithoutPower, CutOff, CutOff, Split, Split, LinkCut];
        let mut troubles = Vec::new();
        if kinds.wrong_clocks && rng.random_bool(OFTEN) {
            troubles.push((one_of(rng, [ClockAhead, ClockAhead, ClockBehind]), None));
        }
        if kinds.full_disks && rng.random_bool(OFTEN) {
            for _ in 0..rng.random_range(1..=2) {
                troubles.push((FullDisk, short_or_long(rng)));
            }
        }
        if loses_disk {
            troubles.push((LostDisk, one_of(rng, [Some(50), Some(1_500), None])));
        }
        troubles.shuffle(rng);
        // The absence begins during the outage. So the absent node takes along what it keeps for the other one.
        let place = rng.random_range(0..=troubles.len());
        if kinds.absences && rng.random_bool(OFTEN) {
            troubles.insert(place, (one_of(rng, away), None));
        }
        if kinds.outages && rng.random_bool(OFTEN) {
            troubles.insert(place, (one_of(rng, away), short(rng)));
        }
        // Each fault begins soon after the one before, and mostly on another node. So short faults overlap too.
        let mut node = any_node(rng);
        let mut begins_ms: u64 = 0;
        let mut faults = Vec::new();
        for (trouble, lasts_ms) in troubles {
            node += one_of(rng, [0, 1, 1, 1, 1, 2, 2]);
            begins_ms += rng.random_range(200..=650_u64);
            faults.push(Fault { trouble, node, begins_ms, lasts_ms });
        }
        if kinds.restarts {
            for _ in 0..rng.random_range(1..=2) {
                let node = troubled_node(rng, &faults, Fault::is_of_a_clock);
                // A start would end the absence.
                if faults.iter().any(|fault| fault.is_absence() && fault.node % nodes == node % nodes) {
                    continue;
                }
                let latest_ms = one_of(rng, [BUSY_MS, BUSY_MS + rest_ms - 2_000]);
                let begins_ms = rng.random_range(0..latest_ms);
                faults.push(Fault {
                    trouble: Killed,
                    node,
                    begins_ms,
                    lasts_ms: Some(rng.random_range(20..RESTART_MS)),
                });
            }
        }
        let change = (kinds.changes && rng.random_bool(OFTEN)).then(|| Change {
            kind: one_of(rng, [Move::Join, Move::Replace, Move::Replace, Move::Leave]),
            node: troubled_node(rng, &faults, Fault::is_outage),
            is_early: rng.random_bool(0.3),
            switches_off: rng.random_bool(0.5),
        });
        Round { faults, change, rest_ms }
    }

    /// A time in the busy phase, or just after it. It is mostly near the beginning of a short fault, which few writes would meet otherwise.
    pub fn moment_of_a_write(&self, rng: &mut StdRng) -> u64 {
        // Fallbacks alone acknowledge a write only when its coordinator has noticed that the replicas are away.
        if let Some(split) = self.faults.iter().find(|fault| fault.is_long_split())
            && rng.random_bool(0.7)
        {
            return split.begins_ms + NOTICED_MS + rng.random_range(0..300_u64);
        }
        let short = Vec::from_iter(
            self.faults.iter().filter(|fault| fault.lasts_ms.is_some() && fault.begins_ms < BUSY_MS),
        );
        match short.choose(rng) {
            Some(fault) if rng.random_bool(0.6) => {
                fault.begins_ms.saturating_sub(50) + rng.random_range(0..300_u64)
            }
            _ => rng.random_range(0..BUSY_MS * 3 / 4),
        }
    }
}

/// Mostly a node that has one of these faults, because operators restart and replace the machines that give trouble.
fn troubled_node(rng: &mut StdRng, faults: &[Fault], is_wanted: fn(&Fault) -> bool) -> usize {
    match faults.iter().find(|fault| is_wanted(fault)) {
        Some(fault) if rng.random_bool(0.65) => fault.node,
        _ => any_node(rng),
    }
}

impl Fault {
    fn is_of_reach(&self) -> bool {
        use Trouble::{CutOff, Killed, LinkCut, Split, WithoutPower};
        matches!(self.trouble, Killed | WithoutPower | CutOff | Split | LinkCut)
    }

    pub fn is_outage(&self) -> bool {
        self.is_of_reach() && self.lasts_ms.is_some_and(|lasts_ms| lasts_ms >= RESTART_MS)
    }

    pub fn is_absence(&self) -> bool {
        self.is_of_reach() && self.lasts_ms.is_none()
    }

    pub fn is_long_split(&self) -> bool {
        self.is_absence() && self.trouble == Trouble::Split
    }

    pub fn is_of_a_clock(&self) -> bool {
        matches!(self.trouble, Trouble::ClockAhead | Trouble::ClockBehind)
    }

    /// The steps that begin and end it. `offsets` are those of the hosts' clocks while they are right.
    pub fn deeds(&self, members: &[usize], offsets: &[u64]) -> (Deed, Deed) {
        let host = members[self.node % members.len()];
        let next = members[(self.node + 1) % members.len()];
        let fail = |fault| Deed::Fail(host, fault);
        let cut = |pairs: Vec<(usize, usize)>| {
            (Deed::Begin(NetFault::Cut(pairs.clone())), Deed::End(NetFault::Cut(pairs)))
        };
        let clock =
            |offset| (fail(HostFault::Clock { offset }), fail(HostFault::Clock { offset: offsets[host] }));
        match self.trouble {
            Trouble::Killed => (fail(HostFault::Crash { silent: false }), Deed::Start(host)),
            Trouble::WithoutPower => (fail(HostFault::Crash { silent: true }), Deed::Start(host)),
            Trouble::CutOff => {
                cut((0..offsets.len()).filter(|other| *other != host).map(|other| (host, other)).collect())
            }
            Trouble::Split => {
                let others = (0..offsets.len()).filter(|other| ![host, next].contains(other));
                cut(others.flat_map(|other| [(host, other), (next, other)]).collect())
            }
            Trouble::LinkCut => cut(vec![(host, next)]),
            Trouble::ClockAhead => clock(WRONG_BY_MS),
            Trouble::ClockBehind => clock(WRONG_BY_MS.wrapping_neg()),
            Trouble::FullDisk => {
                (fail(HostFault::FullDisk { spare: self.begins_ms % 400 }), Deed::Mend(host))
            }
            Trouble::LostDisk => (fail(HostFault::LostDisk { silent: false }), Deed::Start(host)),
        }
    }
}
