//! Does what the partition copies of this node want when the owners of partitions change
//! (`src/ring/transition/partition_copy.rs`): takes their records in pages, compares them with those of the owners,
//! hands on what only this node has, and deletes what is not its own any more.
//!
//! `src/rebalance/agenda.rs` decides which partition copy has its turn. One rule stands here: a copy is deleted only
//! when every owner that can be reached has got what this node has written lately, and at least as many owners as
//! acknowledge a write.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

use super::receiver::{CopyRequest, ReceiverParts, TransferRequest};
use crate::antientropy::forest::Forest;
use crate::antientropy::progress::{Progress, Purpose};
use crate::antientropy::shared::SharedTree;
use crate::antientropy::tree::Salt;
use crate::machine::Machine;
use crate::node::antientropy::exchange::{ExchangeParts, Talk};
use crate::node::peers::consents::copy_consents;
use crate::node::peers::links::Contact;
use crate::rebalance::agenda::{self, Agenda, Task};
use crate::replica::sweep;
use crate::ring::preflist::homes;
use crate::ring::transition::partition_copy::{Effect, Event, TakePage};
use crate::ring::transition::stake::Ticket;
use crate::rpc::messages::owners::{AskCopies, BasedOn};
use crate::telemetry::workers::{Work, WorkState};
use crate::types::error::Cause;
use crate::types::ids::{NodeId, TreeId};
use crate::types::limits::{SMALL_TRANSFERS, SMALL_TREE_RECORDS, SWEEP_REST};
use crate::types::policy::Conflicts;
use crate::types::time::{Mono, WallMs};

/// How long a source may take to say how complete its copy is.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// After this time the node tries again to delete a copy.
const AGAIN: Duration = Duration::from_secs(1);
/// How often the node looks whether its disk has room again, while copies wait for that.
const LOOK_FOR_ROOM: Duration = Duration::from_secs(1);
/// How long the node rests when an outdated copy can't be handed on, before it tries the next one.
const NEXT: Duration = Duration::from_millis(100);

/// What the copier uses of its node.
pub struct CopierParts {
    /// Takes pages.
    pub receiver: Arc<ReceiverParts>,
    /// Compares trees.
    pub exchange: ExchangeParts,
    /// Versions that are older than this are not handed on.
    pub hint_window: Duration,
}

/// The task that serves the partition copies.
pub struct Copier {
    /// What it uses of its node.
    pub parts: Arc<CopierParts>,
    /// Whether the other nodes have admitted this one.
    pub admitted: watch::Receiver<bool>,
}

impl Copier {
    /// Serves the partition copies for as long as the node runs.
    pub async fn run(mut self) {
        if self.admitted.wait_for(|admitted| *admitted).await.is_err() {
            return;
        }
        let committer = self.parts.receiver.committer.clone();
        let clock = self.parts.receiver.clock.clone();
        let mut contacts = self.parts.receiver.links.contacts();
        contacts.mark_changed();
        let mut agenda = Agenda::default();
        let mut works = JoinSet::new();
        let mut alarm: Option<Mono> = None;
        let mut effects = Vec::new();
        while !committer.has_failed() {
            let left = alarm.map(|at| Duration::from_micros(at.micros_since(clock.mono())));
            let event = tokio::select! {
                biased;
                changed = contacts.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let contacts = contacts.borrow_and_update();
                    let accepted = contacts.iter().filter(|(_, contact)| **contact == Contact::Accepted);
                    committer.note_reachable(accepted.map(|(node, _)| *node).collect::<BTreeSet<_>>());
                    None
                }
                () = committer.copies_due() => None,
                Some(ended) = works.join_next() => match ended.map_err(JoinError::try_into_panic) {
                    Ok((work, again)) => Some(agenda::Event::Ended(work, again)),
                    // Then this task panics too, and the node stops.
                    Err(Ok(panic)) => std::panic::resume_unwind(panic),
                    Err(Err(_)) => return,
                },
                () = tokio::time::sleep(left.unwrap_or_default()), if left.is_some() => {
                    alarm = None;
                    Some(agenda::Event::Wake)
                }
                () = tokio::time::sleep(LOOK_FOR_ROOM), if agenda.waits_for_room() => None,
            };
            let is_crowded = self.parts.receiver.disk.is_crowded();
            agenda.step(clock.mono(), agenda::Event::Disk { is_crowded }, &mut effects);
            // A partition copy whose work has ended may want the next page already. So this comes before the end of its
            // work.
            let (small, others) = self.parts.by_size(committer.take_effects()).await;
            agenda.step(clock.mono(), agenda::Event::Wanted(others), &mut effects);
            agenda.step(clock.mono(), agenda::Event::WantedBySmall(small), &mut effects);
            if let Some(event) = event {
                agenda.step(clock.mono(), event, &mut effects);
            }
            self.parts.receiver.disk.note_waiting(agenda.waits_for_room());
            let mut rings = Vec::new();
            for effect in effects.drain(..) {
                match effect {
                    agenda::Effect::Begin(work, (tree, task)) => {
                        let parts = self.parts.clone();
                        works.spawn(async move {
                            let again = parts.carry_out(tree, task, work == agenda::Work::Small).await;
                            (work, again.map(|task| (tree, task)))
                        });
                    }
                    agenda::Effect::Ring(tree) => rings.push(committer.tell_copy(tree, Event::Alarm)),
                    agenda::Effect::Arm(at) => alarm = Some(at),
                }
            }
            // Many alarms share a sync. The limit leaves room in the queue for the writes of clients.
            stream::iter(rings).buffer_unordered(SMALL_TRANSFERS).count().await;
            self.show_left(agenda.left());
        }
    }

    /// Shows to operators how many copies want something.
    fn show_left(&self, left: usize) {
        let workers = &self.parts.receiver.metrics.workers;
        let was_running = workers.status(Work::Copies).state == WorkState::Running;
        match left {
            0 if was_running => workers.idle(Work::Copies, Some(self.parts.receiver.clock.wall())),
            0 => {}
            _ => workers.running(Work::Copies, 0, u64::try_from(left).unwrap_or(u64::MAX)),
        }
    }
}

impl CopierParts {
    /// The tasks of small copies, and all others. A first page finds out whether its copy is small.
    async fn by_size(&self, tasks: Vec<Task>) -> (Vec<Task>, Vec<Task>) {
        if tasks.is_empty() {
            return Default::default();
        }
        let committer = self.receiver.committer.clone();
        let is_small = move |forest: &Forest, (tree, task): &Task| match task {
            Effect::Take(TakePage { after, .. }) => after.is_none(),
            Effect::Compare(_) | Effect::HandOn | Effect::Delete => {
                forest.root(*tree).is_some_and(|(_, items)| items <= SMALL_TREE_RECORDS)
            }
            Effect::Arm(_) => false,
        };
        let sort = move || {
            committer.with_forest(|forest| tasks.into_iter().partition(|task| is_small(forest, task)))
        };
        self.exchange.mode.run_apart(sort).await.expect("a task that is lost would stop the change for ever")
    }

    /// Does one thing that a partition copy wants, and tells it how it ended. Returns what must be tried again later.
    async fn carry_out(&self, tree: TreeId, effect: Effect, is_small: bool) -> Option<Effect> {
        if let Effect::Take(TakePage { ticket, .. }) | Effect::Compare(ticket) = &effect {
            // The commit thread gets each cluster map first, and the rest of the node a moment later.
            let mut map = self.receiver.map.clone();
            let _ = map.wait_for(|map| map.version >= ticket.epoch).await;
        }
        let event = match effect {
            Effect::Take(TakePage { ticket, after, .. }) => {
                match self.take(tree, ticket, after.unwrap_or_default(), is_small).await {
                    // The commit thread has told the partition copy of the page, together with its records.
                    true => return None,
                    false => Event::Failed(ticket),
                }
            }
            Effect::Compare(ticket) => match self.compare(tree, ticket).await {
                Ok(was_complete) => Event::Compared(ticket, was_complete),
                Err(problem) => {
                    tracing::debug!(?tree, source = %ticket.source.node, problem, "a copy can't be compared now");
                    Event::Failed(ticket)
                }
            },
            Effect::HandOn => {
                if !self.hand_on(tree).await {
                    tokio::time::sleep(NEXT).await;
                    return Some(Effect::HandOn);
                }
                Event::HandedOn
            }
            Effect::Delete => {
                while let Err(cause) = self.delete(tree).await {
                    tracing::warn!(?tree, ?cause, "an outdated copy can't be deleted now");
                    if self.receiver.committer.has_failed() {
                        return None;
                    }
                    tokio::time::sleep(AGAIN).await;
                }
                Event::Deleted(self.receiver.clock.wall_range().latest)
            }
            Effect::Arm(_) => return None,
        };
        if let Err(cause) = self.receiver.committer.tell_copy(tree, event).await {
            tracing::warn!(?tree, ?cause, "the state of a copy can't be stored");
        }
        None
    }

    async fn take(&self, tree: TreeId, ticket: Ticket, after: bytes::Bytes, only_if_small: bool) -> bool {
        let Some(owners) = self.receiver.map.borrow().owners_of(tree) else { return false };
        let request = TransferRequest {
            tree,
            source: ticket.source.node,
            after: after.to_vec(),
            only_if_small,
            copy: Some(CopyRequest { ticket, owners }),
        };
        self.receiver.take(request).await.is_stored()
    }

    /// Makes a tree equal on this node and an owner. Returns whether the owner's copy was complete before.
    async fn compare(&self, tree: TreeId, ticket: Ticket) -> Result<bool, String> {
        let source = ticket.source.node;
        let map = self.receiver.map.borrow().clone();
        let owners = map.owners_of(tree).ok_or("there is no such tree")?;
        let keyspace = map.keyspace_by_id(tree.keyspace).ok_or("the keyspace was dropped")?;
        let request = BasedOn { owners, request: AskCopies(vec![tree]) };
        let copies = self.receiver.links.ask(source, request, ANSWER_WITHIN).await;
        let was_complete = copies.map_err(|error| error.to_string())?.reports[0].is_complete;
        if keyspace.conflicts == Conflicts::Lww {
            copy_consents(&self.receiver.links, &self.receiver.committer, &map, source, vec![tree]).await?;
        }
        let progress = watch::Sender::new(Progress::default());
        let talk = Talk {
            parts: &self.exchange,
            peer: source,
            progress: &progress,
            purpose: Purpose::Refill,
            salt: Salt::WIDE,
            owners: Some(owners),
            ticket: Some(ticket),
            sections: 1,
        };
        let shared = SharedTree { tree, conflicts: keyspace.conflicts, is_counted: true };
        let left =
            talk.exchange(shared, self.items(tree).await).await.map_err(|broken| broken.to_string())?;
        match left.is_whole() {
            true => Ok(was_complete),
            false => Err("some records did not come".into()),
        }
    }

    /// The number of records in an own tree.
    async fn items(&self, tree: TreeId) -> u64 {
        let committer = self.receiver.committer.clone();
        let root = self.exchange.mode.run_apart(move || committer.with_forest(|forest| forest.root(tree)));
        root.await.flatten().map_or(0, |(_, items)| items)
    }

    /// Sends the owners of a tree what this node has written lately and they lack. Returns whether enough owners have
    /// everything.
    async fn hand_on(&self, tree: TreeId) -> bool {
        let map = self.receiver.map.borrow().clone();
        let Some(keyspace) = map.keyspace_by_id(tree.keyspace) else { return true };
        match keyspace.conflicts {
            Conflicts::Lww | Conflicts::Siblings => {}
            // The owners have all that is decided. An undecided version can be younger than the tombstone that beat it, and was purged.
            Conflicts::Cas => return true,
        }
        let Some(replicas) = map.replicas(keyspace, tree.partition) else { return true };
        let needed = replicas.lists().map(|list| usize::from(list.quorum.w)).max().unwrap_or(1);
        let window = u64::try_from(self.hint_window.as_millis()).unwrap_or(u64::MAX);
        let since = WallMs(self.receiver.clock.wall().0.saturating_sub(window));
        let owners = homes(&map, keyspace, tree.partition);
        let others: Vec<NodeId> = owners.into_iter().filter(|node| *node != self.receiver.me).collect();
        let up = others.iter().copied().filter(|node| self.receiver.links.up(*node).is_some());
        let up: Vec<NodeId> = up.collect();
        if up.len() < needed.min(others.len()) {
            return false;
        }
        let mut have_all = 0;
        for owner in up {
            let progress = watch::Sender::new(Progress::default());
            let talk = Talk {
                parts: &self.exchange,
                peer: owner,
                progress: &progress,
                purpose: Purpose::HandOn(since),
                salt: Salt::WIDE,
                owners: Some(replicas.version),
                ticket: None,
                sections: 1,
            };
            let shared = SharedTree { tree, conflicts: keyspace.conflicts, is_counted: true };
            match talk.exchange(shared, self.items(tree).await).await {
                Ok(_) => have_all += 1,
                Err(broken) => {
                    tracing::debug!(?tree, %owner, %broken, "an outdated copy can't be handed on now");
                    return false;
                }
            }
        }
        have_all >= needed.min(others.len())
    }

    /// Deletes all records of a tree: as one range if the storage can do that, and otherwise in steps.
    async fn delete(&self, tree: TreeId) -> Result<(), Cause> {
        let committer = &self.receiver.committer;
        committer.wait_for_earlier_jobs().await?;
        let mut from = Some(sweep::begin_tree(tree));
        let mut may_drop = true;
        while let Some(at) = from {
            let began = self.receiver.clock.mono();
            // The records may have to be read from the disk. Requests must not wait for that.
            let reader = committer.clone();
            let found =
                self.exchange.mode.run_apart(move || sweep::step_tree(reader.storage(), tree, at)).await;
            let found = found.ok_or_else(|| Cause::Storage("the records can't be read".into()))?;
            // A drop costs several syncs, which is more than one batch of deletes.
            let is_small = found.as_ref().is_ok_and(|found| found.next.is_none());
            // An index must see each record go. Only if they can't be read are its entries left behind.
            let is_indexed = committer.with_copies(|copies| copies.map().modes.is_indexed(tree.keyspace));
            if !is_small
                && (!is_indexed || found.is_err())
                && std::mem::take(&mut may_drop)
                && committer.drop_trees(&[tree], self.exchange.mode).await?
            {
                return Ok(());
            }
            let found = found.map_err(|error| Cause::Storage(error.to_string()))?;
            if !found.batch.is_empty() {
                committer.write_patiently(found.batch).await?;
            }
            from = found.next;
            let took = Duration::from_micros(self.receiver.clock.mono().micros_since(began));
            tokio::time::sleep(self.receiver.admission.load().rest(took, SWEEP_REST)).await;
        }
        Ok(())
    }
}
