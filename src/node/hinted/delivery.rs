//! Delivers the hints that this node keeps for another one.
//!
//! `src/hinted/delivery.rs` decides what is sent, and when. The task here tells that state machine what
//! happens: the link goes up or down, a page of hints is read, the other node answers. If the other node is
//! not in the cluster map, its hints are handed on to other nodes instead (`src/node/hinted/departed.rs`). So are
//! single hints whose key the other node does not own any more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::{Hints, bytes_only};
use crate::canary::{self, Canary};
use crate::hinted::delivery::{Answer, Delivery, Effect, Event, Loaded};
use crate::hinted::queue::{self, Hint};
use crate::machine::Machine;
use crate::node::host::tasks::spawn_boxed;
use crate::node::peers::links::{Contact, Links};
use crate::ring::layout::ClusterMap;
use crate::rpc::link::NoAnswer;
use crate::rpc::messages::Reason;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::{Store, StoreAnswer, StoreReason};
use crate::storage::Batch;
use crate::storage::schema::{self, StoredKey};
use crate::telemetry::workers::Work;
use crate::types::ids::{NodeId, TreeId};
use crate::types::limits::{HINT_COST_BYTES, HINT_PAGE_BYTES, HINT_PAGE_ITEMS, HINT_PAUSE};
use crate::types::time::Mono;

/// Delivers the hints for `target`, for as long as this node runs.
pub async fn deliver(hints: Arc<Hints>, links: Arc<Links>, target: NodeId) {
    deliver_with(hints, links, target, || {}).await;
}

/// With `map_was_read` a test does what another thread can do between two statements.
async fn deliver_with(hints: Arc<Hints>, links: Arc<Links>, target: NodeId, mut map_was_read: impl FnMut()) {
    let (events, mut incoming) = mpsc::unbounded_channel();
    let mut contacts = links.contacts();
    let mut maps = hints.map.clone();
    let mut dropped = 0;
    let mut runner = Runner {
        machine: Delivery::new(hints.pace.clone()),
        hints,
        links,
        target,
        loaded: BTreeMap::new(),
        strays: BTreeSet::new(),
        in_replacement: Arc::default(),
        events,
        wake: None,
        has_unsent: false,
    };
    let mut is_up = false;
    let mut show = tokio::time::interval(HINT_PAUSE);
    show.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        // The map is read only once in each round. A second read could swallow the notice that the target has left.
        let map = maps.borrow_and_update().clone();
        map_was_read();
        if map.member(target).is_none() {
            runner.feed(Event::Down).await;
            if runner.hand_on(&mut maps).await.is_err() {
                return;
            }
            // The target is a member again, so the state of its link must be looked at again.
            contacts.mark_changed();
            continue;
        }
        // While the target is reachable, the delivery itself deletes the hints of dropped keyspaces.
        let now = map.dropped();
        if !is_up && now > dropped {
            match runner.hints.forget_dropped(target).await {
                Ok(()) => dropped = now,
                Err(cause) => tracing::warn!(%target, ?cause, "hints of dropped keyspaces are not deleted"),
            }
        }
        let clock = runner.hints.clock.clone();
        let woken = async {
            match runner.wake {
                Some(at) => {
                    tokio::time::sleep(Duration::from_micros(at.micros_since(clock.mono()))).await;
                }
                None => std::future::pending().await,
            }
        };
        let event = tokio::select! {
            biased;
            _ = show.tick() => {
                runner.hints.show_backlog(target, is_up);
                continue;
            }
            event = incoming.recv() => match event {
                Some(event) => event,
                None => return,
            },
            changed = contacts.changed() => {
                if changed.is_err() {
                    return;
                }
                is_up = matches!(contacts.borrow_and_update().get(&target), Some(Contact::Accepted));
                if is_up { Event::Up } else { Event::Down }
            }
            changed = maps.changed() => {
                if changed.is_err() {
                    return;
                }
                continue;
            }
            () = woken => {
                runner.wake = None;
                Event::Wake
            }
        };
        runner.feed(event).await;
    }
}

/// Carries out what one delivery asks for.
struct Runner {
    machine: Delivery,
    hints: Arc<Hints>,
    links: Arc<Links>,
    target: NodeId,
    /// The hints that are loaded and not deleted yet.
    loaded: BTreeMap<u64, Hint>,
    /// Those of them whose key the target does not own any more. They go to the present owners.
    strays: BTreeSet<u64>,
    /// The strays that are being replaced by hints for the present owners.
    in_replacement: Arc<Mutex<BTreeSet<u64>>>,
    events: mpsc::UnboundedSender<Event>,
    wake: Option<Mono>,
    /// Whether the last page had hints that are deleted without being sent.
    has_unsent: bool,
}

impl Runner {
    /// Hands on the hints for the target until it is a member of the cluster again. Fails when the node
    /// stops.
    async fn hand_on(
        &self,
        maps: &mut watch::Receiver<Arc<ClusterMap>>,
    ) -> Result<(), watch::error::RecvError> {
        let hints = &self.hints;
        let target = self.target;
        while maps.borrow_and_update().member(target).is_none() {
            let kept = hints.book().accounts().get(&target).is_some_and(|account| account.hints > 0);
            if kept && let Err(cause) = hints.hand_on(target).await {
                tracing::warn!(%target, ?cause, "hints of a node that has left can't be handed on now");
            }
            hints.show_backlog(target, false);
            // A write that began before the map changed may still add a hint.
            tokio::select! {
                biased;
                changed = maps.changed() => changed?,
                () = tokio::time::sleep(HINT_PAUSE) => {}
            }
        }
        Ok(())
    }

    async fn feed(&mut self, event: Event) {
        if event == Event::Down {
            self.loaded.clear();
            self.strays.clear();
        }
        if let Event::Answered(seq, answer) = event
            && answer != Answer::Stored
            && answer != Answer::TooOld
        {
            self.loaded.remove(&seq);
        }
        let now = self.hints.clock.mono();
        if let Event::Answered(seq, Answer::Stored) = event
            && self.loaded.contains_key(&seq)
        {
            self.hints.book().delivered(now, self.target);
        }
        let mut effects = Vec::new();
        self.machine.step(now, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Load(after) => self.load(after).await,
                Effect::Send(seq) => self.send(seq),
                Effect::Forget(seq) if self.strays.remove(&seq) => {
                    let Some(hint) = self.loaded.remove(&seq) else { continue };
                    self.replace(hint);
                }
                Effect::Forget(seq) => {
                    if let Some(hint) = self.loaded.remove(&seq) {
                        self.hints.forget(self.target, &hint);
                    }
                }
                Effect::Home => {
                    if self.hints.book().all_delivered(self.target) {
                        let now = self.hints.clock.wall();
                        self.hints.metrics.workers.idle(Work::Hints, Some(now));
                        self.hints.show_backlog(self.target, true);
                    }
                }
                Effect::Arm(at) => self.wake = Some(at),
            }
        }
    }

    async fn load(&mut self, after: u64) {
        if self.has_unsent {
            // No window limits these deletes, so they could fill the queue that clients need. A failure shows in the deletes too.
            let _ = self.hints.committer.write_patiently(Batch::new()).await;
        }
        let page = self.hints.page(self.target, after, HINT_PAGE_ITEMS, HINT_PAGE_BYTES).await;
        let page = page.unwrap_or_else(|error| {
            tracing::error!(target = %self.target, %error, "hints can't be read");
            queue::HintPage::default()
        });
        let mut loaded = Vec::with_capacity(page.hints.len() + page.damaged.len());
        // A damaged hint is passed to the machine as too old. So it is not sent, and is deleted.
        for (seq, bytes) in page.damaged {
            self.hints.metrics.hints_damaged.inc();
            tracing::error!(target = %self.target, seq, "a hint is damaged, and is deleted");
            loaded.push(Loaded { seq, bytes, too_old: true });
            self.loaded.insert(seq, bytes_only(seq, bytes));
        }
        for hint in page.hints {
            // A hint of a dropped keyspace is also passed to the machine as too old. Only the target can tell
            // whether a hint is really too old, because that depends on what the target has purged.
            let is_dropped = self.hints.is_dropped(&hint.storage_key);
            if is_dropped {
                self.hints.metrics.hints_dropped.inc();
            }
            // The machine lets go of a stray like of a hint that is too old.
            let is_stray = !is_dropped && self.hints.is_stray(self.target, &hint.storage_key);
            let too_old = is_dropped || is_stray;
            let in_replacement = self.in_replacement.lock();
            if in_replacement.contains(&hint.seq) {
                loaded.push(Loaded { seq: hint.seq, bytes: hint.bytes, too_old: true });
                continue;
            }
            drop(in_replacement);
            if is_stray {
                self.strays.insert(hint.seq);
            }
            loaded.push(Loaded { seq: hint.seq, bytes: hint.bytes + HINT_COST_BYTES, too_old });
            self.loaded.insert(hint.seq, hint);
        }
        self.has_unsent = loaded.iter().any(|hint| hint.too_old);
        let distance = self.links.distances().of(self.target);
        let _ = self.events.send(Event::Distance(distance));
        let _ = self.events.send(Event::Page(loaded, page.more));
    }

    /// Replaces a hint whose key the target does not own any more by hints for the present owners.
    fn replace(&self, hint: Hint) {
        let seq = hint.seq;
        self.in_replacement.lock().insert(seq);
        let hints = self.hints.clone();
        let target = self.target;
        let in_replacement = self.in_replacement.clone();
        spawn_boxed(async move {
            hints.hand_on_some(target, vec![hint]).await;
            in_replacement.lock().remove(&seq);
        });
    }

    fn send(&self, seq: u64) {
        let answered = move |answer| Event::Answered(seq, answer);
        if canary::is_on(Canary::HintDropped) {
            let _ = self.events.send(answered(Answer::Stored));
            return;
        }
        let request = self.loaded.get(&seq).and_then(|hint| {
            let key = StoredKey::of(&hint.storage_key)?;
            let request = Store::new(&key, hint.record.clone(), StoreReason::Hint(hint.at));
            let (partition, keyspace) = schema::split_range(&hint.storage_key)?;
            let owners = self.hints.map.borrow().owners_of(TreeId { partition, keyspace })?;
            Some(BasedOn { owners, request })
        });
        let Some(request) = request else {
            let _ = self.events.send(answered(Answer::Refused));
            return;
        };
        let must_stay = self
            .loaded
            .get(&seq)
            .is_some_and(|hint| hint.stands_in && self.hints.may_lose_copy(self.target, &hint.storage_key));
        let events = self.events.clone();
        let (hints, target) = (self.hints.clone(), self.target);
        let sent = self.links.ask_then(target, request, None, move |heard| {
            let metrics = &hints.metrics;
            metrics.hints_sent_bytes.inc_by(u64::try_from(heard.bytes).unwrap_or(0));
            let answer = match heard.answer {
                Ok(StoreAnswer::Stored { .. }) if must_stay => Answer::StoredForNow,
                Ok(StoreAnswer::Stored { .. }) => {
                    metrics.hints_delivered.inc();
                    Answer::Stored
                }
                Err(NoAnswer::Refused(refusal)) if refusal.reason == Reason::TooOld => {
                    metrics.hints_expired.inc();
                    Answer::TooOld
                }
                Ok(StoreAnswer::Superseded(_)) | Err(NoAnswer::Refused(_) | NoAnswer::Nonsense) => {
                    Answer::Refused
                }
                Err(NoAnswer::Lost) => Answer::Lost,
            };
            hints.book().answered(hints.clock.mono(), target, answer);
            let _ = events.send(answered(answer));
        });
        if sent.is_err() {
            let _ = self.events.send(answered(Answer::Refused));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::config::HintsConfig;
    use crate::node::peers::samples::{SampleNode, node};
    use crate::ring::samples;
    use crate::storage::memory::MemoryStorage;
    use crate::types::ids::{KeyspaceId, PartitionId};
    use crate::types::key::Key;
    use crate::version::codec;
    use crate::version::hlc::Stamp;
    use crate::version::record::{LwwVersion, Payload, Record};

    #[tokio::test(start_paused = true)]
    async fn hints_are_handed_on_if_their_target_leaves_just_after_the_map_was_read() {
        let storage = Arc::new(MemoryStorage::default());
        let map = watch::Sender::new(Arc::new(samples::map(3)));
        let SampleNode { links, committer, clock, metrics } = node(storage.clone(), &map);
        let config = HintsConfig::default();
        let hints = Hints::load(NodeId(1), &config, &*storage, committer, clock, metrics, map.subscribe());
        let hints = Arc::new(hints.expect("loaded"));
        let key =
            schema::record_key(PartitionId(3), KeyspaceId(1), &Key::new(&b"k"[..], &b""[..]).expect("a key"));
        let stamp = Stamp::at(hints.clock.wall());
        let payload = Payload::Value("v".into());
        let version = LwwVersion { stamp, node: NodeId(1), payload, expires_at: None, request: None };
        hints.keep(NodeId(3), &key, &codec::encode_record(&Record::Lww(version)).into());
        let waiting = || hints.kept().iter().map(|kept| (kept.target, kept.hints)).collect::<Vec<_>>();
        assert_eq!(waiting(), [(NodeId(3), 1)]);

        let mut without_target = Some(Arc::new(samples::map(2)));
        let leave = || drop(without_target.take().map(|next| map.send_replace(next)));
        // The time stands still until the delivery has nothing left to do.
        let _ = tokio::time::timeout(HINT_PAUSE, deliver_with(hints.clone(), links, NodeId(3), leave)).await;
        assert_eq!(waiting(), [(NodeId(2), 1)]);
    }
}
