//! Decides when the hints for one target are sent, without slowing down other requests.
//!
//! Rules, each with a script in `scripts/hint_*.txt`:
//! 1. When the target is reachable, its hints are loaded page by page and sent, oldest first. Before that
//!    nothing is sent.
//! 2. A hint is deleted only when the target has stored it, or when it is too old. But a fallback's hint stays if the target
//!    that has stored it may soon stop owning the key. A hint that is not deleted is sent again in the next pass.
//! 3. The bytes in flight stay within a window. The window grows while the target answers about as fast as it
//!    can. It is halved, at most once in a round trip, when answers take longer than that: then other
//!    requests, clients' among them, wait in the queues of the target. (The idea is that of LEDBAT, RFC 6817.
//!    Scylla measured 17 times the latency when hints were sent without regard to it.)
//! 4. The rate limits the bytes that are sent in a second.
//! 5. If the target refuses a hint, the delivery pauses. If it is not reachable, the delivery stops, and
//!    starts again when the target is back.
//! 6. When all hints are sent and answered, the delivery looks for new ones after a pause. If there are none,
//!    the target has all its hints.
//! 7. When a pass has lasted for [`BACKLOG_URGENT`], late answers let the window grow too. A target that serves clients always
//!    answers late, and with the smallest window it would get its hints more slowly than they were made.
//! 8. Only the hints that wait at the target count towards the largest window, and not those on their way. Otherwise another
//!    continent gets 3 000 hints a second, however idle it is.
//!
//! Invariants: no hint is in flight twice at the same time. The bytes in flight exceed the window only if a
//! single hint is larger than it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::machine::Machine;
use crate::types::limits::{BACKLOG_URGENT, HINT_WINDOWS_MAX};
use crate::types::time::Mono;

/// The limits for the delivery of hints to one target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pace {
    /// How many bytes of hints may be sent in a second.
    pub rate: u64,
    /// The smallest and the largest size of the window (the limit on bytes in flight) for a near target, in bytes.
    pub window: (u64, u64),
    /// If an answer takes this much longer than the fastest one, the window gets smaller.
    pub delay: Duration,
    /// How long the delivery waits after the target has refused a hint, and before it looks for new hints.
    pub pause: Duration,
}

/// What the delivery knows about a hint that was read from storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loaded {
    /// The sequence number of the hint.
    pub seq: u64,
    /// The size of the hint in bytes, plus a fixed amount for the work that each hint costs.
    pub bytes: u64,
    /// Whether the hint must be deleted without being sent, because it is too old or damaged.
    pub too_old: bool,
}

/// The target's answer to a hint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// The target has stored the hint durably.
    Stored,
    /// The target has stored the hint, which may be an only copy, but may soon be no owner of the key.
    StoredForNow,
    /// The target does not accept the hint, because it is too old.
    TooOld,
    /// The target can't store the hint now.
    Refused,
    /// The connection broke, so it is not known whether the target has stored the hint.
    Lost,
}

/// What can happen while hints are delivered to a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The target is reachable.
    Up,
    /// The target is not reachable any more.
    Down,
    /// How far away the target is (`src/quorum/distance.rs`).
    Distance(Duration),
    /// The hints that the effect `Load` asked for. The flag says whether there are more hints after them.
    Page(Vec<Loaded>, bool),
    /// The target's answer to the hint with this number.
    Answered(u64, Answer),
    /// The time that the effect `Arm` asked for has come.
    Wake,
}

/// What the machine asks its driver to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Read the next hints from storage: those after this sequence number.
    Load(u64),
    /// Send the hint with this sequence number to the target.
    Send(u64),
    /// Delete the hint with this sequence number.
    Forget(u64),
    /// Note that the target has all its hints.
    Home,
    /// Send [`Event::Wake`] at this time. It replaces an earlier `Arm`.
    Arm(Mono),
}

/// The fastest answer of a target is remembered for at least this time, and at most for twice as long. In
/// microseconds.
const FASTEST_WINDOW_US: u64 = 10_000_000;

/// How much may be sent at once after a pause: as many bytes as the rate allows in this time, in
/// microseconds. If this were zero, each hint would need a timer of its own.
const BURST_US: u64 = 100_000;

#[derive(Debug, Clone, Copy)]
struct Flying {
    bytes: u64,
    since: Mono,
}

/// The state machine that delivers the hints of one target.
#[derive(Debug, Clone)]
pub struct Delivery {
    pace: Pace,
    up: bool,
    loading: bool,
    /// Hints that were read from storage and are not sent yet.
    queue: VecDeque<Loaded>,
    flying: BTreeMap<u64, Flying>,
    flying_bytes: u64,
    distance_us: u64,
    /// The sequence number of the last hint that was read from storage in this pass.
    cursor: u64,
    more: bool,
    /// Whether this pass has found any hint for the target.
    found: bool,
    /// When this pass began.
    began: Mono,
    window: u64,
    /// The time of the target's fastest answer in the current period, and in the period before. In
    /// microseconds.
    fastest: [u64; 2],
    fastest_window: u64,
    /// When the window was last halved. Late answers to hints that were sent before this time do not halve it
    /// again.
    halved: Mono,
    /// When the hints sent so far would all have been sent if they had been sent exactly at the allowed rate
    /// (the theoretical arrival time of GCRA, ITU-T I.371).
    paid: Mono,
    /// If the target has refused a hint, nothing is sent before this time.
    pause_end: Mono,
}

impl Delivery {
    /// The state of a delivery to a target that is not reachable yet.
    pub fn new(pace: Pace) -> Delivery {
        let window = pace.window.0;
        Delivery {
            pace,
            up: false,
            loading: false,
            queue: VecDeque::new(),
            flying: BTreeMap::new(),
            flying_bytes: 0,
            distance_us: 0,
            cursor: 0,
            more: false,
            found: false,
            began: Mono(0),
            window,
            fastest: [u64::MAX; 2],
            fastest_window: 0,
            halved: Mono(0),
            paid: Mono(0),
            pause_end: Mono(0),
        }
    }

    fn next_send(&self) -> Mono {
        self.pause_end.max(Mono(self.paid.0.saturating_sub(BURST_US)))
    }

    fn begin_pass(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        self.began = now;
        self.cursor = 0;
        self.more = false;
        self.found = false;
        self.loading = true;
        effects.push(Effect::Load(0));
    }

    fn stop(&mut self) {
        self.up = false;
        self.loading = false;
        self.more = false;
        self.queue.clear();
        self.flying.clear();
        self.flying_bytes = 0;
        self.window = self.pace.window.0;
    }

    fn page(&mut self, now: Mono, page: Vec<Loaded>, more: bool, effects: &mut Vec<Effect>) {
        if !self.loading {
            return;
        }
        self.loading = false;
        self.more = more;
        self.found |= !page.is_empty();
        for hint in page {
            self.cursor = self.cursor.max(hint.seq);
            if hint.too_old {
                effects.push(Effect::Forget(hint.seq));
            } else if !self.flying.contains_key(&hint.seq) {
                self.queue.push_back(hint);
            }
        }
        self.pump(now, effects);
    }

    /// Sends the hints that may be sent now. Then asks for more hints from storage, or for a timer.
    fn pump(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if !self.up {
            return;
        }
        while let Some(hint) = self.queue.front().copied() {
            let fits = self.flying.is_empty() || self.flying_bytes + hint.bytes <= self.window;
            if !fits {
                return;
            }
            let next = self.next_send();
            if now < next {
                effects.push(Effect::Arm(next));
                return;
            }
            self.queue.pop_front();
            self.flying.insert(hint.seq, Flying { bytes: hint.bytes, since: now });
            self.flying_bytes += hint.bytes;
            let cost = Duration::from_micros(hint.bytes.saturating_mul(1_000_000) / self.pace.rate.max(1));
            self.paid = self.paid.max(now) + cost;
            effects.push(Effect::Send(hint.seq));
        }
        if self.loading {
            return;
        }
        if self.more {
            self.loading = true;
            effects.push(Effect::Load(self.cursor));
        } else if self.flying.is_empty() {
            if !self.found {
                effects.push(Effect::Home);
            }
            effects.push(Effect::Arm(now + self.pace.pause));
        }
    }

    fn answered(&mut self, now: Mono, seq: u64, answer: Answer, effects: &mut Vec<Effect>) {
        let Some(flying) = self.flying.remove(&seq) else { return };
        self.flying_bytes -= flying.bytes;
        match answer {
            Answer::Stored | Answer::TooOld => {
                effects.push(Effect::Forget(seq));
                self.adapt(now, flying);
            }
            Answer::Refused => {
                self.window = (self.window / 2).max(self.pace.window.0);
                self.pause_end = now + self.pace.pause;
            }
            Answer::StoredForNow | Answer::Lost => {}
        }
        self.pump(now, effects);
    }

    /// Adapts the window (the limit on bytes in flight) to the time that an answer took.
    fn adapt(&mut self, now: Mono, flying: Flying) {
        let took = now.micros_since(flying.since);
        let window = now.0 / FASTEST_WINDOW_US;
        if window != self.fastest_window {
            let before = if window == self.fastest_window + 1 { self.fastest[0] } else { u64::MAX };
            self.fastest = [u64::MAX, before];
            self.fastest_window = window;
        }
        self.fastest[0] = self.fastest[0].min(took);
        let fastest = self.fastest[0].min(self.fastest[1]);
        let late = u64::try_from(self.pace.delay.as_micros()).unwrap_or(u64::MAX);
        if took.saturating_sub(fastest) <= late || now >= self.began + BACKLOG_URGENT {
            let at_target = took.saturating_sub(self.distance_us).max(1);
            let windows = (took / at_target).clamp(1, HINT_WINDOWS_MAX);
            // Each of those windows grows by its smallest size in each round trip.
            let step = (windows * self.pace.window.0).saturating_mul(flying.bytes) / self.window.max(1);
            self.window = (self.window + step.max(1)).min(windows * self.pace.window.1);
        } else if flying.since >= self.halved {
            self.window = (self.window / 2).max(self.pace.window.0);
            self.halved = now;
        }
    }
}

impl Machine for Delivery {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Up if !self.up => {
                self.up = true;
                self.begin_pass(now, effects);
            }
            Event::Up => {}
            Event::Down => self.stop(),
            Event::Distance(distance) => self.distance_us = u64::try_from(distance.as_micros()).unwrap_or(0),
            Event::Page(page, more) => self.page(now, page, more, effects),
            Event::Answered(seq, answer) => self.answered(now, seq, answer, effects),
            Event::Wake if !self.up => {}
            Event::Wake => {
                let idle = self.queue.is_empty() && self.flying.is_empty() && !self.loading && !self.more;
                if idle { self.begin_pass(now, effects) } else { self.pump(now, effects) }
            }
        }
    }

    fn check_invariants(&self) {
        let largest = HINT_WINDOWS_MAX * self.pace.window.1;
        assert!(self.flying.len() <= 1 || self.flying_bytes <= largest);
        assert_eq!(self.flying_bytes, self.flying.values().map(|flying| flying.bytes).sum::<u64>());
        assert!(self.queue.iter().all(|hint| !self.flying.contains_key(&hint.seq)));
        assert!(self.pace.window.0 <= self.window && self.window <= largest);
        assert!(self.up || (self.queue.is_empty() && self.flying.is_empty()));
    }
}
