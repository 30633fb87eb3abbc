//! Clocks that step and disagree, and restores to each time afterwards (`src/history/dating.rs`).
//!
//! The comparison of the clocks, the lookouts, the doubts and the dating are the real ones. The nodes that run hear each other, so they
//! share one clock for stamps. After any row of deeds the faults are mended. A restore to the moment after each deed must then have
//! exactly the writes up to that deed, or be refused with times for which that holds.
//!
//! Only the clock of the first node goes wrong. In a cluster of three, it may do so at any time. If it is the only node, it restarts only
//! while its clock is right, because nothing could tell it of such a fault.

use std::time::Duration;

use quoral::canary::Canary;
use quoral::effort::effort;
use quoral::history::dating::{ClockFacts, Dating};
use quoral::history::eras::add_doubt;
use quoral::history::lookout::{Dated, Lookout, Reading, Sight};
use quoral::history::page::Page;
use quoral::history::placing::{Placing, Refusal};
use quoral::ring::histories::{ClockStep, Histories};
use quoral::types::ids::NodeId;
use quoral::types::time::{Mono, WallMs, WallRange};
use quoral::version::hlc::{Hlc, Stamp};
use quoral::version::median::{Clocks, Median};

use super::{Start, World, assert_found, assert_sound};
use crate::canaries;

const SKEW_MS: u64 = 500;
const SKEW: Duration = Duration::from_millis(SKEW_MS);
const EPOCH_MS: u64 = 1_000_000;
/// The time from one deed to the next.
const TICK_MS: u64 = 2_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Deed {
    /// The first node coordinates it.
    Write,
    /// Each lookout looks at the clocks. Until then, a jump is not noted.
    Look,
    SetClock(i64),
    /// All nodes stop. The first two start again.
    PowerCut,
    StartThird,
}

#[derive(Debug, Clone, Copy, Hash)]
struct Setup {
    nodes: usize,
    /// How far the wrong clock is ahead or behind.
    error_ms: i64,
    /// A bug: a coordinator doubts a date only if clocks disagree, and not after a jump.
    ignores_jumps: bool,
}

#[derive(Debug, PartialEq)]
enum Flaw {
    WrongValues,
    NeedlessRefusal,
}

struct Node {
    median: Median,
    lookout: Lookout,
}

struct Write {
    true_ms: u64,
    date: WallMs,
    stamp: Stamp,
}

struct Cluster {
    setup: Setup,
    true_ms: u64,
    error_ms: i64,
    /// Those that run.
    nodes: Vec<Node>,
    hlc: Hlc,
    histories: Histories,
    last_page: Page,
    writes: Vec<Write>,
}

impl Cluster {
    fn new(setup: Setup) -> Cluster {
        let mut cluster = Cluster {
            setup,
            true_ms: EPOCH_MS,
            error_ms: 0,
            nodes: Vec::new(),
            hlc: Hlc::new(Stamp::default(), SKEW),
            histories: Histories::default(),
            last_page: Page::default(),
            writes: Vec::new(),
        };
        cluster.start(setup.nodes);
        cluster.play(Deed::Look);
        cluster.play(Deed::Write);
        cluster
    }

    fn start(&mut self, running: usize) {
        while self.nodes.len() < running.min(self.setup.nodes) {
            let mut median = Median::new(SKEW_MS, self.hlc.last().wall());
            median.set_only_node(self.setup.nodes == 1);
            self.nodes.push(Node { median, lookout: Lookout::new(SKEW) });
        }
    }

    fn mono(&self) -> Mono {
        Mono(self.true_ms * 1_000)
    }

    fn own_wall(&self, node: usize) -> WallMs {
        WallMs(self.true_ms.strict_add_signed(if node == 0 { self.error_ms } else { 0 }))
    }

    fn read(&mut self, node: usize) -> WallRange {
        let (own, mono) = (self.own_wall(node), self.mono());
        self.nodes[node].median.read(own, mono)
    }

    fn exchange_clocks(&mut self) {
        let up = self.mono();
        for from in 0..self.nodes.len() {
            let believed = self.read(from).believed;
            let knows_time = self.nodes[from].median.knows_time();
            let clocks = Clocks { wall: self.own_wall(from), believed, up, knows_time };
            for (_, node) in self.nodes.iter_mut().enumerate().filter(|(to, _)| *to != from) {
                node.median.heard(NodeId(from as u64), clocks, up);
            }
        }
    }

    fn play(&mut self, deed: Deed) {
        self.true_ms += TICK_MS;
        match deed {
            Deed::Write => self.write(),
            Deed::Look => self.look_everywhere(),
            Deed::SetClock(error_ms) => self.error_ms = error_ms,
            Deed::PowerCut => {
                self.nodes.clear();
                self.start(2);
            }
            Deed::StartThird => self.start(3),
        }
        self.exchange_clocks();
        // A node looks out from its start on.
        if deed == Deed::PowerCut {
            self.look_everywhere();
        }
    }

    /// The change is filed at once.
    fn write(&mut self) {
        let wall = self.read(0);
        let stamp = self.hlc.draw(wall.believed, Stamp::default());
        let is_sure = if self.setup.ignores_jumps {
            wall.earliest == wall.latest
        } else {
            self.nodes[0].lookout.vouches_for(wall, self.mono(), stamp)
        };
        let step = self.histories.last_clock_step();
        let page = &mut self.last_page;
        (page.era, page.greatest_wall) =
            (page.era, page.greatest_wall).max((step.stamp, step.to.max(wall.believed)));
        if !is_sure {
            add_doubt(&mut page.doubts, stamp, &self.histories.clock_steps);
        }
        self.writes.push(Write { true_ms: self.true_ms, date: wall.believed, stamp });
    }

    fn look_everywhere(&mut self) {
        for node in 0..self.nodes.len() {
            self.look(node);
        }
    }

    fn look(&mut self, node: usize) {
        let Some(now) = Reading::of(self.read(node), self.mono()) else { return };
        let mut dated = Dated::default();
        dated.include(&self.last_page);
        let lookout = &mut self.nodes[node].lookout;
        if let Sight::Step(from) = lookout.look(&self.histories, dated, now) {
            let step = ClockStep::noted(self.hlc.draw(WallMs(0), Stamp::default()), from, now.wall);
            self.hlc.observe(step.stamp);
            self.histories.clock_steps.push(step);
        }
        if lookout.look(&self.histories, dated, now) == Sight::Steady {
            lookout.accept(&self.histories, now);
        }
    }

    fn place(&self, at: WallMs) -> Result<Stamp, Refusal> {
        let now = WallMs(self.true_ms);
        let facts = ClockFacts {
            steps: &self.histories.clock_steps,
            doubts: &self.last_page.doubts,
            skew: SKEW,
            now,
        };
        let mut placing = Placing::new(at, WallMs(EPOCH_MS)..=now, facts.slack_ms());
        while let Some(time) = placing.wanted() {
            let mut dating = Dating::new(time, facts);
            for write in &self.writes {
                dating.see(write.date, write.stamp);
            }
            placing.learn(time, dating.cut());
        }
        placing.finish()
    }

    /// Whether the cut is exact within the bound.
    fn is_right(&self, at: WallMs, cut: Stamp) -> bool {
        let is_placed = |write: &Write| (write.stamp <= cut) == (write.true_ms <= at.0);
        self.writes.iter().all(|write| is_placed(write) || write.true_ms.abs_diff(at.0) <= SKEW_MS)
    }

    fn judge(&self, at: WallMs, may_refuse: bool) -> Option<Flaw> {
        let is_right = match self.place(at) {
            Ok(cut) => self.is_right(at, cut),
            Err(Refusal { later, .. }) if !may_refuse || later.is_none() => {
                return Some(Flaw::NeedlessRefusal);
            }
            Err(Refusal { earlier, later, .. }) => {
                let is_restored = |time: WallMs| self.place(time).is_ok_and(|cut| self.is_right(time, cut));
                earlier.into_iter().chain(later).all(is_restored)
            }
        };
        if is_right { None } else { Some(Flaw::WrongValues) }
    }
}

#[derive(Debug, Clone, Hash)]
struct Deeds {
    setup: Setup,
    deeds: Vec<Deed>,
}

impl Deeds {
    /// The present error of the wrong clock, and whether a look has followed its last change.
    fn clock_error(&self) -> (i64, bool) {
        let set = self.deeds.iter().enumerate().rev().find_map(|(index, deed)| match deed {
            Deed::SetClock(error_ms) => Some((*error_ms, self.deeds[index..].contains(&Deed::Look))),
            _ => None,
        });
        set.unwrap_or((0, true))
    }

    fn is_possible(&self, deed: Deed) -> bool {
        let is_alone = self.setup.nodes == 1;
        match deed {
            Deed::Write => true,
            Deed::Look => self.deeds.last().is_some_and(|last| *last != Deed::Look),
            Deed::SetClock(error_ms) => error_ms != self.clock_error().0,
            Deed::PowerCut => !is_alone || self.clock_error() == (0, true),
            Deed::StartThird => {
                let last = self.deeds.iter().rfind(|deed| matches!(deed, Deed::PowerCut | Deed::StartThird));
                !is_alone && last == Some(&Deed::PowerCut)
            }
        }
    }
}

impl Start for Setup {
    type World = Deeds;

    fn start(self) -> Deeds {
        Deeds { setup: self, deeds: Vec::new() }
    }
}

impl World for Deeds {
    type Flaw = Flaw;

    fn next(&self) -> Vec<Deeds> {
        let errors = [-self.setup.error_ms, 0, self.setup.error_ms].map(Deed::SetClock);
        let all = [Deed::Write, Deed::Look, Deed::PowerCut, Deed::StartThird].into_iter().chain(errors);
        let after = |deed| Deeds { setup: self.setup, deeds: [&self.deeds[..], &[deed]].concat() };
        all.filter(|deed| self.is_possible(*deed)).map(after).collect()
    }

    fn flaw(&self) -> Option<Flaw> {
        let mut cluster = Cluster::new(self.setup);
        let mut moments = vec![cluster.true_ms];
        let mending = [Deed::SetClock(0), Deed::StartThird, Deed::Look, Deed::Write];
        for deed in self.deeds.iter().chain(&mending) {
            cluster.play(*deed);
            moments.push(cluster.true_ms);
        }
        // The clocks have shown none of the times after this pause.
        cluster.true_ms += self.setup.error_ms.unsigned_abs() + TICK_MS;
        let has_fault = self.deeds.iter().any(|deed| matches!(deed, Deed::SetClock(_)));
        // While all three nodes run, they outvote the wrong clock.
        let may_refuse = has_fault && (self.setup.nodes == 1 || self.deeds.contains(&Deed::PowerCut));
        let flaw = moments.iter().find_map(|ms| cluster.judge(WallMs(ms + TICK_MS / 2), may_refuse));
        flaw.inspect(|flaw| println!("{flaw:?} after {:?}", self.deeds))
    }
}

/// A wrong clock shows times at which there were other writes.
const THREE: Setup = Setup { nodes: 3, error_ms: 7_000, ignores_jumps: false };
const ALONE: Setup = Setup { nodes: 1, ..THREE };

#[test]
fn one_wrong_clock_of_three_never_gives_a_wrong_restore() {
    let _guard = canaries::keep_out();
    assert_sound(THREE, effort(5, 7), 1_000);
}

#[test]
fn jumps_of_the_only_clock_never_give_a_wrong_restore() {
    let _guard = canaries::keep_out();
    assert_sound(ALONE, effort(6, 8), 5_000);
    assert_sound(Setup { error_ms: 1_200, ..ALONE }, effort(5, 8), 1_000);
}

#[test]
fn canary_a_date_in_doubt_gives_a_wrong_restore() {
    if let Some(_planted) = canaries::plant(Canary::DoubtedDateCounts) {
        assert_found(THREE, 5, Flaw::WrongValues);
    }
}

#[test]
fn canary_a_date_between_two_jumps_gives_a_wrong_restore() {
    if let Some(_planted) = canaries::plant(Canary::WrongEraCounts) {
        assert_found(ALONE, 5, Flaw::WrongValues);
    }
}

#[test]
fn canary_a_date_between_a_jump_and_its_step_gives_a_wrong_restore() {
    let _guard = canaries::keep_out();
    assert_found(Setup { ignores_jumps: true, ..ALONE }, 5, Flaw::WrongValues);
}
