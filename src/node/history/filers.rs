//! Starts the filers of this node, and drives their machines (`src/history/filer.rs`).
//!
//! A node runs a filer for each shard whose first reachable owner it is, and for any other shard of which it is sent keys. Nothing
//! here has a timer of its own. An idle filer wakes only for keys, or for a new cluster map.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::History;
use super::memory::time_for;
use super::orders::{Order, WAITING_ORDERS};
use crate::history::filer::{Effect, Event, Filer, Limits};
use crate::history::search::Goal;
use crate::history::trouble::Trouble;
use crate::history::waiters::WaiterId;
use crate::machine::Machine as _;
use crate::net::transport::BoxFuture;
use crate::node::host::budget::Reservation;
use crate::node::host::log_pace::LogPace;
use crate::ring::histories::Log;
use crate::ring::layout::ClusterMap;
use crate::types::error::Failure;
use crate::types::ids::LogId;
use crate::types::key::Key;
use crate::types::limits::FILER_SEARCH_TIMEOUT;
use crate::types::log_position::Shard;
use crate::version::cas::outbox::{Change, Trim};

/// The end of a call: what the machine hears, what the log may tell, and the memory of the changes that it has brought.
struct Outcome {
    event: Event,
    failure: Option<Failure>,
    reserved: Option<Reservation>,
}

fn outcome<T>(result: Result<T, Failure>, event: impl FnOnce(Option<T>) -> Event) -> Outcome {
    match result {
        Ok(value) => Outcome { event: event(Some(value)), failure: None, reserved: None },
        Err(failure) => Outcome { event: event(None), failure: Some(failure), reserved: None },
    }
}

fn outcome_of_key(key: Key, read: Result<(Vec<Change>, Reservation), Failure>) -> Outcome {
    match read {
        Ok((changes, reserved)) => {
            Outcome { event: Event::Changes(key, Some(changes)), failure: None, reserved: Some(reserved) }
        }
        Err(failure) => Outcome { event: Event::Changes(key, None), failure: Some(failure), reserved: None },
    }
}

fn open_log(map: &ClusterMap, id: LogId) -> Option<&Log> {
    map.modes.histories.logs.get(&id).filter(|log| !log.is_closed())
}

/// The filers that run. They end when this is dropped.
#[derive(Default)]
struct Running {
    inboxes: BTreeMap<(LogId, Shard), mpsc::Sender<Order>>,
    tasks: JoinSet<()>,
}

impl Running {
    /// Starts the filer if it does not run. `None` if the map has no such open shard.
    fn inbox(&mut self, history: &Arc<History>, id: LogId, shard: Shard) -> Option<&mpsc::Sender<Order>> {
        if self.inboxes.get(&(id, shard)).is_none_or(mpsc::Sender::is_closed) {
            let map = history.consensus.maps.current();
            let log = open_log(&map, id).filter(|log| shard.0 < log.shards)?;
            let (sender, inbox) = mpsc::channel(WAITING_ORDERS);
            let machine = Filer::new(log.name.clone(), map.partitions, Limits::USUAL);
            self.tasks.spawn(Box::pin(history.clone().drive_filer(id, shard, machine, inbox)));
            self.inboxes.insert((id, shard), sender);
        }
        self.inboxes.get(&(id, shard))
    }

    /// Starts those that are due even without keys, because they owe trims and seals.
    fn start_own(&mut self, history: &Arc<History>) {
        self.inboxes.retain(|_, inbox| !inbox.is_closed());
        let map = history.consensus.maps.current();
        for (id, log) in map.modes.histories.open_logs() {
            for shard in log.all_shards().filter(|shard| history.is_usual_filer(&map, log, *shard)) {
                self.inbox(history, id, shard);
            }
        }
    }
}

impl History {
    /// Runs as long as the node.
    pub(super) async fn run_filers(self: Arc<Self>, mut admitted: watch::Receiver<bool>) {
        let _ = admitted.wait_for(|is_admitted| *is_admitted).await;
        let mut orders = self.orders.receiver.lock().await;
        let mut maps = self.consensus.maps.watch();
        let mut contacts = self.consensus.links.contacts();
        let mut running = Running::default();
        running.start_own(&self);
        loop {
            tokio::select! {
                biased;
                Ok(()) = maps.changed() => running.start_own(&self),
                Ok(()) = contacts.changed() => running.start_own(&self),
                Some(ended) = running.tasks.join_next() => match ended {
                    Ok(()) => running.start_own(&self),
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    Err(_) => return,
                },
                Some(order) = orders.recv() => {
                    if let Some(inbox) = running.inbox(&self, order.log, order.shard) {
                        // An order that finds no room is lost, like any report may be.
                        let _ = inbox.try_send(order);
                    }
                }
            }
        }
    }

    fn is_usual_filer(&self, map: &ClusterMap, log: &Log, shard: Shard) -> bool {
        self.filers_of(map, log, shard).first() == Some(&self.coordinator.me)
    }

    /// Ends when the log is closed. A stand-in also ends at a new map if it is idle, so that it does not compete for the seal.
    async fn drive_filer(
        self: Arc<Self>,
        id: LogId,
        shard: Shard,
        mut machine: Filer,
        mut inbox: mpsc::Receiver<Order>,
    ) {
        let clock = &self.coordinator.clock;
        let mut maps = self.consensus.maps.watch();
        maps.mark_changed();
        let mut calls = FuturesUnordered::new();
        let mut waiters = BTreeMap::<WaiterId, oneshot::Sender<bool>>::new();
        let mut last_waiter = WaiterId(0);
        let mut trouble = Trouble::default();
        let mut pace = LogPace::default();
        let mut effects = Vec::new();
        let mut busy = None;
        let mut held = self.memory.nothing();
        loop {
            let alarm = machine.alarm();
            let is_idle = alarm.is_none() && calls.is_empty();
            if is_idle {
                busy = None;
            }
            let wait = alarm.map(|at| Duration::from_micros(at.micros_since(clock.mono())));
            let event = tokio::select! {
                biased;
                Ok(()) = maps.changed() => {
                    let map = maps.borrow_and_update().clone();
                    let Some(log) = open_log(&map, id) else { return };
                    if is_idle && inbox.is_empty() && !self.is_usual_filer(&map, log, shard) {
                        return;
                    }
                    machine.set_clock_steps(&map.modes.histories.clock_steps);
                    Event::Volume(map.modes.histories.newest_volume)
                }
                Some(Order { keys, waiter, .. }) = inbox.recv() => match waiter {
                    None => Event::Reported(keys),
                    Some((deadline, reply)) => {
                        last_waiter.0 += 1;
                        waiters.insert(last_waiter, reply);
                        Event::Awaited(last_waiter, keys, deadline)
                    }
                },
                Some(ended) = calls.next() => {
                    let Outcome { event, failure, reserved } = ended;
                    if let Some(reserved) = reserved {
                        held.merge(reserved);
                    }
                    if let Some(failure) = failure
                        && trouble.lasts(clock.mono())
                        && pace.is_due(clock.mono())
                    {
                        tracing::warn!(log = %id, %shard, problem = failure.problem(), "a history can't file some changes now");
                    }
                    event
                }
                () = async { sleep(wait.unwrap_or_default()).await }, if wait.is_some() => Event::Alarm,
                else => return,
            };
            machine.share_memory(Arc::strong_count(busy.get_or_insert_with(|| self.busy_filers.clone())) - 1);
            machine.step(clock.mono(), event, &mut effects);
            held.shrink_to(machine.held_bytes());
            for effect in effects.drain(..) {
                match effect {
                    Effect::Answer(waiter, is_filed) => {
                        _ = waiters.remove(&waiter).map(|reply| reply.send(is_filed))
                    }
                    call => calls.push(self.call(id, shard, &machine, call)),
                }
            }
        }
    }

    fn call(&self, log: LogId, shard: Shard, machine: &Filer, effect: Effect) -> BoxFuture<'_, Outcome> {
        let now = self.coordinator.clock.mono();
        match effect {
            Effect::FindEnd(known) => Box::pin(async move {
                outcome(
                    self.find_page_from(log, shard, known, Goal::End, now + FILER_SEARCH_TIMEOUT).await,
                    Event::Found,
                )
            }),
            Effect::Read(key) => Box::pin(async move {
                let read = self.read_changes(log, &key).await;
                outcome_of_key(key, read)
            }),
            Effect::Trim(key, up_to) => {
                let record_bytes = machine.record_bytes(&key);
                Box::pin(async move {
                    let rest = self.trim_changes(&key, Trim { log, up_to }, record_bytes).await;
                    outcome_of_key(key, rest)
                })
            }
            Effect::Append(id, page) => {
                let deadline = now + time_for(machine.held_bytes());
                Box::pin(async move {
                    let changes = page.changes.len() as u64;
                    let written = self.append(log, shard, id, page, deadline).await;
                    if written == Ok(true) {
                        self.coordinator.metrics.history.filed_changes.inc_by(changes);
                    }
                    outcome(written, |written| Event::Appended(written == Some(true)))
                })
            }
            Effect::Answer(..) => unreachable!("an answer needs no call"),
        }
    }
}
