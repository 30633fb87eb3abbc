//! Drives many puts in one task, so that a put needs no task and no timer of its own.
//!
//! A node has one loop for each thread of its runtime. A loop keeps its puts in numbered slots. Whoever has news for a put sends it to
//! the loop, with the slot and its generation. One turn of the loop reads the clock once, and passes on all news that has arrived.
//!
//! Invariants:
//! 1. All puts of a partition run in the same loop. So the stamps of one key leave the node in the order in which they were drawn.
//! 2. News for a put that has finished is dropped, even if another put has its slot by then.
//! 3. A put that panics fails alone, as one whose outcome is unknown.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;

use tokio::sync::mpsc;

use super::Coordinator;
use super::put_driver::RunningPut;
use super::put_news::{Mailbox, Message, News, PutQueues};
use crate::quorum::put::{Effect, Event};
use crate::types::time::Mono;

/// The most messages of one turn. After these, the loop looks for alarms that are due.
const TURN_MESSAGES: usize = 1_024;
/// The alarm of a free slot.
const NEVER: Mono = Mono(u64::MAX);

/// One loop, which has not begun to run.
pub struct PutLoop {
    messages: mpsc::UnboundedReceiver<Message>,
    sender: mpsc::UnboundedSender<Message>,
}

/// Makes a loop for each thread of the present runtime. Their queues need no limit, because admission limits the puts, and each put
/// gets only a few messages.
pub fn put_loops() -> (PutQueues, Vec<PutLoop>) {
    let mut senders = Vec::new();
    let mut loops = Vec::new();
    for _ in 0..tokio::runtime::Handle::current().metrics().num_workers() {
        let (sender, messages) = mpsc::unbounded_channel();
        senders.push(sender.clone());
        loops.push(PutLoop { messages, sender });
    }
    (PutQueues::new(senders), loops)
}

#[derive(Default)]
struct PutSlot {
    /// Grows whenever a put leaves the slot.
    generation: u64,
    put: Option<RunningPut>,
}

/// The puts of one loop.
struct Slots {
    coordinator: Arc<Coordinator>,
    slots: Vec<PutSlot>,
    /// The next alarm of each slot. The times lie side by side, so that a search of thousands takes only microseconds.
    alarms: Vec<Mono>,
    /// No alarm is earlier than this.
    earliest: Mono,
    free: Vec<usize>,
    effects: Vec<Effect>,
}

impl PutLoop {
    /// Drives the puts that are sent to this loop, for as long as the node runs.
    pub async fn run(mut self, coordinator: Arc<Coordinator>) {
        let mut slots = Slots {
            coordinator: coordinator.clone(),
            slots: Vec::new(),
            alarms: Vec::new(),
            earliest: NEVER,
            free: Vec::new(),
            effects: Vec::new(),
        };
        let mut turn = Vec::new();
        let mut timer = pin!(tokio::time::sleep(Default::default()));
        let mut timer_at = NEVER;
        loop {
            let has_rung = tokio::select! {
                biased;
                _ = self.messages.recv_many(&mut turn, TURN_MESSAGES) => false,
                () = &mut timer, if timer_at != NEVER => true,
            };
            let now = coordinator.clock.mono();
            for message in turn.drain(..) {
                match message {
                    Message::Begin(order) => {
                        let (slot, generation) = slots.take_free();
                        let mailbox = Mailbox { queue: self.sender.clone(), slot, generation };
                        let put = AssertUnwindSafe(|| RunningPut::new(&coordinator, *order, mailbox, now));
                        let Ok(put) = catch_unwind(put) else {
                            slots.free.push(slot);
                            continue;
                        };
                        slots.slots[slot].put = Some(put);
                        slots.tell(slot, now, News::Event(Event::Start));
                    }
                    Message::For { slot, generation, news } if slots.slots[slot].generation == generation => {
                        slots.tell(slot, now, news);
                    }
                    Message::For { .. } => {}
                }
            }
            // The timer and the clock may differ by a rounding.
            slots.ring(if has_rung { now.max(timer_at) } else { now });
            if has_rung || timer_at != slots.earliest {
                timer_at = slots.earliest;
                if timer_at != NEVER {
                    timer.set(tokio::time::sleep(coordinator.left(timer_at)));
                }
            }
        }
    }
}

impl Slots {
    fn take_free(&mut self) -> (usize, u64) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(PutSlot::default());
            self.alarms.push(NEVER);
            self.slots.len() - 1
        });
        (slot, self.slots[slot].generation)
    }

    /// Passes news to the put in a slot, and frees the slot if the put has finished.
    fn tell(&mut self, slot: usize, now: Mono, news: News) {
        let put = self.slots[slot].put.as_mut().expect("news of an older generation was dropped");
        let told = AssertUnwindSafe(|| put.tell(&self.coordinator, now, news, &mut self.effects));
        match catch_unwind(told) {
            Ok(Some(alarm)) => {
                self.alarms[slot] = alarm;
                self.earliest = self.earliest.min(alarm);
            }
            Ok(None) | Err(_) => {
                self.effects.clear();
                self.slots[slot] = PutSlot { generation: self.slots[slot].generation + 1, put: None };
                self.alarms[slot] = NEVER;
                self.free.push(slot);
            }
        }
    }

    /// Wakes the puts whose alarms are due.
    fn ring(&mut self, now: Mono) {
        if now < self.earliest {
            return;
        }
        for slot in 0..self.alarms.len() {
            if self.alarms[slot] <= now {
                self.tell(slot, now, News::Alarm);
            }
        }
        self.earliest = self.alarms.iter().copied().min().unwrap_or(NEVER);
    }
}
