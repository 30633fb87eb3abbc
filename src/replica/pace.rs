//! Decides when the scrub (`replica::scrub`) reads, how long it rests, and when its position is stored.
//!
//! Rules, each with a script in `scripts/scrub_*.txt`:
//! 1. A pass (one reading of everything that is stored) begins when the interval has passed since the end of
//!    the last one, or if there never was one. If the clock was set back, the pass begins when the clock has
//!    reached that time again.
//! 2. After each step the scrub rests as long as the limit on bytes per second requires, and longer while
//!    clients are served.
//! 3. A pass that was interrupted by a stop of the node continues at once where it was.
//! 4. The position is stored from time to time, and at the end of a pass. A step is stored after the rest
//!    that follows it, so a position is never ahead of what was read.
//! 5. After a read error the scrub pauses, then reads the same step again.
//! 6. If an operator wants a pass, it begins at once. If there is one already, it goes on.
//! 7. With the default rate, the rests of a pass take at most half of the interval, however much is stored. They end when
//!    the pass has lasted for the whole interval. But while clients are served, this shortens no rest below the time of its step.

use std::time::Duration;

use super::scrub::Position;
use crate::machine::Machine;
use crate::types::time::{Mono, WallMs};

/// How often the position is stored, and how often the scrub checks whether a pass is due.
const NOTE_EVERY: Duration = Duration::from_secs(30);
/// The shortest rest of the scrub after a step, while the node is serving clients.
const REST_BUSY: Duration = Duration::from_millis(20);
/// How long the scrub pauses after the storage could not be read.
const PAUSE: Duration = Duration::from_secs(5);

/// How many bytes the scrub reads in a second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rate {
    AtMost(u64),
    /// It reads more if a pass would not end within the interval otherwise.
    Usually(u64),
}

/// What can happen to the scrub, which reads everything stored to find damage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The node has started.
    Start,
    /// The rest after a step is over. The time is that of the wall clock.
    Rested(WallMs),
    /// An operator wants a pass now. This ends the rest. The time is that of the wall clock.
    Wanted(WallMs),
    /// The scrub has read one step.
    Read {
        /// How many bytes of keys and values the step has read.
        bytes: u64,
        /// About how many bytes a whole pass reads.
        pass_bytes: u64,
        /// The key at which the next step begins; `None` at the end of the pass.
        next: Option<Vec<u8>>,
        /// Whether the node is serving clients. Then the scrub rests for longer.
        is_busy: bool,
    },
    /// The storage engine reported an error when the scrub read a step.
    Failed,
}

/// What the machine asks its driver to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Read one step, from this key on.
    Read(Vec<u8>),
    /// Store this position of the scrub.
    Note(Position),
    /// A pass has ended: the scrub has read everything once.
    Passed,
    /// Send [`Event::Rested`] after this time. It is always the last effect, unless a step is read.
    Rest(Duration),
}

/// What the scrub does after its rest.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Next {
    /// The scrub checks whether a new pass is due.
    Look,
    /// The scrub reads the next step.
    Read(Vec<u8>),
    /// The scrub ends the pass.
    End,
}

/// The state machine of the scrub.
#[derive(Debug, Clone)]
pub struct Pace {
    interval: Duration,
    rate: Rate,
    position: Position,
    next: Next,
    noted_at: Mono,
    /// When the pass began, or went on after a start of the node; `None` between passes.
    began_at: Option<Mono>,
    /// When the step began that is being read.
    reading_since: Option<Mono>,
}

impl Pace {
    /// Prepares a scrub that makes one pass in each `interval`, and reads at this `rate`. It continues from `position`.
    pub fn new(interval: Duration, rate: Rate, position: Position) -> Pace {
        Pace {
            interval,
            rate,
            position,
            next: Next::Look,
            noted_at: Mono(0),
            began_at: None,
            reading_since: None,
        }
    }

    /// For how long the pass should have ended. A pass that the operator's rate makes slow counts too.
    pub fn overdue(&self, now: Mono) -> Duration {
        since(self.began_at, now).saturating_sub(self.interval)
    }

    /// Rules 2 and 7.
    fn rest(&self, now: Mono, bytes: u64, pass_bytes: u64, is_busy: bool) -> Duration {
        let (Rate::AtMost(rate) | Rate::Usually(rate)) = self.rate;
        let by_rate = Duration::from_micros(bytes.saturating_mul(1_000_000) / rate.max(1));
        let usual = if is_busy { by_rate.max(REST_BUSY) } else { by_rate };
        if matches!(self.rate, Rate::AtMost(_)) {
            return usual;
        }
        let share = bytes as f64 / pass_bytes.max(bytes).max(1) as f64;
        let affordable =
            if self.overdue(now).is_zero() { (self.interval / 2).mul_f64(share) } else { Duration::ZERO };
        usual.min(if is_busy { affordable.max(since(self.reading_since, now)) } else { affordable })
    }

    fn is_due(&self, wall: WallMs) -> bool {
        let interval = u64::try_from(self.interval.as_millis()).unwrap_or(u64::MAX);
        let is_old = |ended: WallMs| wall.0.saturating_sub(ended.0) >= interval;
        self.position.next.is_some() || self.position.ended_at.is_none_or(is_old)
    }

    fn look_again(&mut self, effects: &mut Vec<Effect>) {
        self.next = Next::Look;
        effects.push(Effect::Rest(NOTE_EVERY.min(self.interval)));
    }

    fn read(&mut self, now: Mono, from: Vec<u8>, effects: &mut Vec<Effect>) {
        self.reading_since = Some(now);
        effects.push(Effect::Read(from));
    }

    fn rested(&mut self, now: Mono, wall: WallMs, is_wanted: bool, effects: &mut Vec<Effect>) {
        match std::mem::replace(&mut self.next, Next::Look) {
            Next::Look if is_wanted || self.is_due(wall) => {
                self.noted_at = now;
                let from = self.position.next.clone().unwrap_or_default();
                self.began_at = Some(now);
                self.read(now, from, effects);
            }
            Next::Look => self.look_again(effects),
            Next::Read(from) => {
                if now >= self.noted_at + NOTE_EVERY {
                    self.noted_at = now;
                    effects.push(Effect::Note(self.position.clone()));
                }
                self.read(now, from, effects);
            }
            Next::End => {
                self.position.ended_at = Some(wall);
                self.began_at = None;
                effects.extend([Effect::Note(self.position.clone()), Effect::Passed]);
                self.look_again(effects);
            }
        }
    }
}

fn since(then: Option<Mono>, now: Mono) -> Duration {
    Duration::from_micros(then.map_or(0, |then| now.micros_since(then)))
}

impl Machine for Pace {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Start => self.look_again(effects),
            Event::Rested(wall) => self.rested(now, wall, false, effects),
            Event::Wanted(wall) => self.rested(now, wall, true, effects),
            Event::Read { bytes, pass_bytes, next, is_busy } => {
                let rest = self.rest(now, bytes, pass_bytes, is_busy);
                self.reading_since = None;
                self.position.next.clone_from(&next);
                self.next = next.map_or(Next::End, Next::Read);
                effects.push(Effect::Rest(rest));
            }
            Event::Failed => {
                self.reading_since = None;
                self.next = Next::Read(self.position.next.clone().unwrap_or_default());
                effects.push(Effect::Rest(PAUSE));
            }
        }
    }

    fn check_invariants(&self) {
        assert!(self.reading_since.is_none() || self.next == Next::Look, "it reads one step at a time");
        if let Next::Read(from) = &self.next {
            let stored = self.position.next.as_deref().unwrap_or_default();
            assert_eq!(from, stored, "after a restart, the scrub would leave out what it has not read");
        }
    }
}
