//! A coordinator pauses at any moments, while another node waits for it and may take its write over (`src/quorum/lease.rs`).
//!
//! The lease and the judgement of silence are the real ones. Time passes in ticks, and in each the coordinator runs or stands still. Its
//! commit thread may come to the job at any time, also just after a pause and before the alarm of the lease.
//!
//! Left out: messages take no time and are not lost, so a coordinator that runs is heard, and its peer request finds a
//! write that was taken over.

use std::time::Duration;

use quoral::machine::Machine as _;
use quoral::quorum::lease::{Effect, Event, Lease, RETRIES_MAX};
use quoral::quorum::silence::{Judgement, Silence};
use quoral::types::limits::{DOUBT_AFTER, RECALL_VALID};
use quoral::types::time::Mono;

use super::{Start, World, assert_found, assert_sound};

/// All times of the protocol but the renewals are multiples of this.
const TICK: Duration = DOUBT_AFTER;
/// That is enough for each try to lapse, and for a takeover after the last one.
const END: Mono = Mono(480_000);
/// The search ends by itself before this depth, because the time ends.
const ALL: usize = 100;
/// The time limit of a coordinator that has measured long round trips.
const DISTANT: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Bug {
    /// The commit thread checks only the time limit of the first try.
    NoLease,
    /// After a pause the timer makes up for the renewals that it has missed.
    CatchesUp,
    NeverRenews,
}

#[derive(Debug, PartialEq, Eq)]
enum Flaw {
    /// A version is made after the other node has carried out the write.
    Twice,
    /// A coordinator that has never paused begins again more than once, only because its disk is slow.
    Starves,
}

#[derive(Debug, Clone, Copy, Hash)]
struct Setup {
    valid: Duration,
    is_first_attempt: bool,
    /// Whether the last try is judged, for which rule 5 promises nothing.
    judges_last_try: bool,
    bug: Option<Bug>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    Idle,
    Begun,
    Queued,
    Made,
}

#[derive(Clone, Hash)]
struct Write {
    setup: Setup,
    now: Mono,
    lease: Lease,
    alarm: Option<Mono>,
    store_before: Option<Mono>,
    phase: Phase,
    retries: u8,
    /// Whether the coordinator has run in the last tick.
    runs: bool,
    has_paused: bool,
    /// What the other node thinks of the coordinator.
    silence: Silence,
    is_taken_over: bool,
}

impl Start for Setup {
    type World = Write;

    fn start(self) -> Write {
        let mut silence = Silence::default();
        silence.is_there(Mono(0), Duration::ZERO);
        silence.sent(Mono(0));
        Write {
            setup: self,
            now: Mono(0),
            lease: Lease::default(),
            alarm: None,
            store_before: None,
            phase: Phase::Idle,
            retries: 0,
            runs: true,
            has_paused: false,
            silence,
            is_taken_over: false,
        }
    }
}

impl Write {
    fn feed(&mut self, now: Mono, event: Event) {
        let mut effects = Vec::new();
        self.lease.checked_step(now, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Arm(at) => self.alarm = Some(at),
                Effect::StoreBefore(end) => self.store_before = Some(end),
                Effect::Retry => self.retries += 1,
            }
        }
    }

    fn tick(mut self, runs: bool) -> Write {
        self.now = self.now + TICK;
        self.is_taken_over |= self.silence.judge(self.now) == Judgement::Silent;
        self.runs = runs;
        self.has_paused |= !runs;
        if runs {
            self.silence.heard(self.now, true);
            while let Some(at) = self.alarm.take_if(|at| *at <= self.now) {
                match self.setup.bug {
                    Some(Bug::NoLease | Bug::NeverRenews) => {}
                    Some(Bug::CatchesUp) => self.feed(at, Event::Alarm),
                    None => self.feed(self.now, Event::Alarm),
                }
            }
        }
        self
    }

    /// The next step of the write. `None` if it has none now, or has found the write of the other node.
    fn advance(mut self) -> Option<Write> {
        let Write { now, setup, .. } = self;
        match self.phase {
            Phase::Idle if self.runs => {
                let alone_until =
                    Some(Mono(0) + RECALL_VALID).filter(|until| setup.is_first_attempt && now < *until);
                self.feed(now, Event::Begin { alone_until });
                self.phase = Phase::Begun;
            }
            Phase::Begun if self.runs && !self.is_taken_over => {
                self.feed(now, Event::Ask { valid: setup.valid, has_fallbacks: false });
                if setup.bug == Some(Bug::NoLease) {
                    self.store_before = (self.retries == 0).then_some(now + setup.valid);
                }
                self.phase = Phase::Queued;
            }
            Phase::Queued if self.store_before.is_none_or(|end| now < end) => self.phase = Phase::Made,
            Phase::Queued => {
                self.feed(now, Event::Outdated { deadline: Mono(u64::MAX) });
                (self.phase, self.alarm, self.store_before) = (Phase::Idle, None, None);
            }
            Phase::Idle | Phase::Begun | Phase::Made => return None,
        }
        Some(self)
    }
}

impl World for Write {
    type Flaw = Flaw;

    fn next(&self) -> Vec<Write> {
        let goes_on = self.now < END && self.phase != Phase::Made;
        let ticks = [true, false].into_iter().filter(|_| goes_on).map(|runs| self.clone().tick(runs));
        ticks.chain(self.clone().advance()).collect()
    }

    fn flaw(&self) -> Option<Flaw> {
        let is_judged = self.retries < RETRIES_MAX || self.setup.judges_last_try;
        if self.phase == Phase::Made && self.is_taken_over && is_judged {
            return Some(Flaw::Twice);
        }
        (!self.has_paused && self.retries > 1).then_some(Flaw::Starves)
    }
}

const NEAR: Setup = Setup { valid: RECALL_VALID, is_first_attempt: false, judges_last_try: false, bug: None };

#[test]
fn no_version_is_made_after_a_takeover() {
    for setup in
        [NEAR, Setup { valid: DISTANT, ..NEAR }, Setup { valid: DISTANT, is_first_attempt: true, ..NEAR }]
    {
        assert_sound(setup, ALL, 1_000);
    }
}

#[test]
fn each_rule_is_needed() {
    for (bug, flaw) in
        [(Bug::NoLease, Flaw::Twice), (Bug::CatchesUp, Flaw::Twice), (Bug::NeverRenews, Flaw::Starves)]
    {
        assert_found(Setup { valid: DISTANT, bug: Some(bug), ..NEAR }, ALL, flaw);
    }
}

/// The manual names this limit.
#[test]
fn the_last_try_of_an_overloaded_coordinator_can_take_effect_twice() {
    assert_found(Setup { judges_last_try: true, ..NEAR }, ALL, Flaw::Twice);
}
