//! Receives the trees of a lost disk from other nodes.
//!
//! `src/rebalance/transfers.rs` decides which tree is asked for, and from which node. `src/rebalance/pace.rs` decides
//! how long the transfers rest. The task here asks for the pages and hands them to the commit thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::own_disk::OwnDisk;
use crate::machine::Machine;
use crate::node::admission::Admission;
use crate::node::host::env::Clock;
use crate::node::peers::links::{Contact, Links};
use crate::node::store::Committer;
use crate::node::store::job::{Incoming, IncomingPage, Origin, PagePosition};
use crate::rebalance::pace::{self, Pace};
use crate::rebalance::position::{self, Position};
use crate::rebalance::transfers::{Effect, Event, Outcome, Transfers, Wanted};
use crate::replica::partition_copies::Condition;
use crate::replica::refill::Refill;
use crate::replica::transfer::TransferPage;
use crate::ring::layout::ClusterMap;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::ring::transition::partition_copy;
use crate::ring::transition::stake::Ticket;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::transfer::{TransferRecords, Transferred};
use crate::storage::{StorageError, schema};
use crate::telemetry::metrics::Metrics;
use crate::types::error::Cause;
use crate::types::ids::{NodeId, TreeId};
use crate::types::limits::{SMALL_TREE_BYTES, TRANSFER_TURN};
use crate::types::time::Mono;
use crate::version::codec;

/// How long a source may take for a page.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// How often the task looks whether the refill has ended.
const TICK: Duration = Duration::from_secs(1);

/// What transfers use of their node.
pub struct ReceiverParts {
    /// This node.
    pub me: NodeId,
    /// The clocks.
    pub clock: Arc<dyn Clock>,
    /// The storage.
    pub committer: Committer,
    /// The other nodes.
    pub links: Arc<Links>,
    /// The cluster map.
    pub map: watch::Receiver<Arc<ClusterMap>>,
    /// Which trees are wanted.
    pub refill: Arc<Refill>,
    /// Whether clients are served.
    pub admission: Arc<Admission>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// The greatest age of a page that may still be stored.
    pub message_age: Duration,
    /// How fast pages are received.
    pub pace: Mutex<Pace>,
    /// The disk on which the pages are stored.
    pub disk: Arc<OwnDisk>,
}

/// A peer request for a page.
pub struct TransferRequest {
    /// The tree whose records are wanted.
    pub tree: TreeId,
    /// The node that is asked.
    pub source: NodeId,
    /// The page begins after this key.
    pub after: Vec<u8>,
    /// Whether the whole tree is wanted if it is small, and else nothing of it.
    pub only_if_small: bool,
    /// Given if a partition copy of this node asks, because the owners of the partition change.
    pub copy: Option<CopyRequest>,
}

/// The peer request of a partition copy.
#[derive(Debug, Clone, Copy)]
pub struct CopyRequest {
    /// The page is stored only if the copy still waits for the answer to this.
    pub ticket: Ticket,
    /// The version of the owners that both nodes must know.
    pub owners: OwnersVersion,
}

impl ReceiverParts {
    /// Asks for a page and stores it, and then rests.
    pub async fn take(&self, request: TransferRequest) -> Outcome {
        self.disk.begin_page(self.clock.mono());
        let (outcome, bytes) = self.take_page(request).await;
        self.disk.end_page(self.clock.mono(), bytes);
        outcome
    }

    /// Does the same as [`ReceiverParts::take`]. Returns also how many bytes the page had.
    async fn take_page(&self, request: TransferRequest) -> (Outcome, u64) {
        let TransferRequest { tree, source, after, only_if_small, copy } = request;
        let condition = match (copy, self.map.borrow().owners_of(tree)) {
            (Some(copy), _) => Condition::Accepts(tree, copy.ticket),
            // This node may give the partition away and delete its copy before the page comes. Nothing would delete those records.
            (None, Some(owners)) => Condition::Agrees(tree, owners),
            (None, None) => return (Outcome::Failed, 0),
        };
        let (records, bytes) = match only_if_small {
            true => (0, SMALL_TREE_BYTES),
            false => self.with_pace(|pace| (pace.records(), pace.bytes())),
        };
        let began = self.clock.mono();
        // The age of the page counts from here, before any record in it is read.
        let until = began + self.message_age;
        let request = TransferRecords { tree, after, records, bytes };
        let sent = match copy.map(|copy| copy.owners) {
            Some(owners) => {
                let request = BasedOn { owners, request };
                self.links.ask_patiently(source, request, until, ANSWER_WITHIN).await
            }
            None => self.links.ask_patiently(source, request, until, ANSWER_WITHIN).await,
        };
        let (answer, bytes) = match sent {
            Ok(sent) => sent.with_bytes().await,
            Err(error) => (Err(error), 0),
        };
        let answered = self.clock.mono();
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => {
                tracing::debug!(%source, %error, ?tree, "a peer gave no page of records");
                return (Outcome::Failed, 0);
            }
        };
        let is_busy = answer.is_busy || self.admission.is_busy();
        let turn = if is_busy { TRANSFER_TURN.1 } else { TRANSFER_TURN.0 };
        let (last, more) = (answer.page.last.clone(), answer.page.more);
        let (outcome, stored_in) = match self.store(tree, answer, until, turn, copy, condition).await {
            Ok(stored_in) => (Outcome::Stored(last, more), stored_in),
            Err(problem) => {
                tracing::debug!(%source, problem, ?tree, "a page of records can't be stored");
                (Outcome::Failed, Duration::ZERO)
            }
        };
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        let waited = Duration::from_micros(answered.micros_since(began));
        let distance = self.links.distances().of(source);
        let event = pace::Event::Stored {
            bytes,
            answered_in: (!only_if_small).then(|| waited.saturating_sub(distance)),
            stored_in,
            is_busy,
            is_planned: copy.is_some(),
        };
        self.metrics.repair.bytes.inc_by(bytes);
        let mut effects = Vec::new();
        let limit = self.disk.limit.get();
        self.with_pace(|pace| pace.step(self.clock.mono(), event, &mut effects));
        for pace::Effect::Rest(rest) in effects {
            self.disk.limit.rest(rest, limit).await;
        }
        (outcome, bytes)
    }

    fn with_pace<T>(&self, f: impl FnOnce(&mut Pace) -> T) -> T {
        let mut pace = self.pace.lock();
        pace.set_rate(self.disk.limit.get());
        f(&mut pace)
    }

    /// Stores a page. Returns how long the commit thread worked on it.
    async fn store(
        &self,
        tree: TreeId,
        answer: Transferred,
        until: Mono,
        turn: Duration,
        copy: Option<CopyRequest>,
        condition: Condition,
    ) -> Result<Duration, String> {
        let TransferPage { entries, last, more } = answer.page;
        if last.is_empty() && copy.is_none() && answer.pointer.is_none() {
            // The source has no more records, or the tree is not small. If that is forgotten at a restart, it is asked once more.
            return Ok(Duration::ZERO);
        }
        let bytes: usize = entries.iter().map(|(suffix, record)| suffix.len() + record.len()).sum();
        if self.committer.storage().check_room(bytes as u64) == Err(StorageError::Full) {
            return Err("the disk is full".into());
        }
        let prefix = schema::range_prefix(tree.partition, tree.keyspace);
        let incoming = |(suffix, bytes): (Vec<u8>, bytes::Bytes)| {
            schema::split_suffix(&suffix).ok_or("it has a key that can't be decoded")?;
            let record = codec::decode_shared(&bytes).map_err(|bad| bad.to_string())?;
            let storage_key = [&prefix[..], &suffix].concat();
            Ok(Incoming {
                storage_key,
                record: Arc::new(record),
                bytes,
                origin: Origin::Page,
                old_hint: None,
                entry: None,
            })
        };
        let records = entries.into_iter().map(incoming).collect::<Result<Vec<_>, String>>()?;
        let position = match copy {
            Some(CopyRequest { ticket, .. }) => {
                let last = more.then(|| last.clone().into());
                PagePosition::PartitionCopy(partition_copy::Event::Page(ticket, last))
            }
            None => {
                let position = if more { Position::After(last.clone()) } else { Position::End };
                PagePosition::Refill(position.write(tree))
            }
        };
        let count = records.len();
        let page = IncomingPage { tree, records, source: answer.pointer, position, until, turn };
        let stored = self.committer.store_page(page, Some(condition)).await.map_err(|cause| match cause {
            Cause::NotBegun => "it was on its way for too long".to_string(),
            cause => cause.to_string(),
        })?;
        self.refill.count(stored.new as u64);
        self.metrics.repair.pages_received.inc();
        self.metrics.repair.received.inc_by(count as u64);
        self.metrics.repair.received_in_vain.inc_by((count - stored.new) as u64);
        Ok(stored.took)
    }

    /// Deletes the stored positions, because the refill has ended.
    async fn forget_positions(&self) {
        let forgotten = match self.committer.read_in_background(|_, storage| position::forget(storage)).await
        {
            Ok(batch) if batch.is_empty() => Ok(()),
            Ok(batch) => self.committer.write_patiently(batch).await,
            Err(error) => Err(Cause::Storage(error.to_string())),
        };
        if let Err(cause) = forgotten {
            tracing::warn!(?cause, "the positions of transfers can't be deleted now");
        }
    }
}

/// The task that receives trees.
pub struct Receiver {
    /// What it uses of the node.
    pub parts: Arc<ReceiverParts>,
    /// Whether the other nodes have admitted this one.
    pub admitted: watch::Receiver<bool>,
}

impl Receiver {
    /// Receives trees whenever the node needs them, for as long as it runs.
    pub async fn run(mut self) {
        if self.admitted.wait_for(|admitted| *admitted).await.is_err() {
            return;
        }
        let mut due = self.parts.links.refill_due();
        loop {
            if self.parts.refill.is_filling() {
                Run::new(self.parts.clone()).await.run().await;
            }
            if self.parts.committer.has_failed() {
                return;
            }
            self.parts.forget_positions().await;
            if due.changed().await.is_err() {
                return;
            }
        }
    }
}

/// The transfers of one refill.
struct Run {
    parts: Arc<ReceiverParts>,
    machine: Transfers,
    /// How far each transfer is.
    positions: BTreeMap<TreeId, Position>,
    /// The peer requests in progress.
    requests: JoinSet<(TreeId, Outcome)>,
    wake: Option<Mono>,
}

impl Run {
    async fn new(parts: Arc<ReceiverParts>) -> Run {
        let stored = parts.committer.read_in_background(|_, storage| position::load(storage)).await;
        let positions = stored.unwrap_or_else(|error| {
            tracing::warn!(%error, "the positions of transfers can't be read: they begin again");
            BTreeMap::new()
        });
        Run { parts, machine: Transfers::default(), positions, requests: JoinSet::new(), wake: None }
    }

    /// Receives the trees that are small, many at a time. The machine gets all others, and those that have failed here.
    async fn take_small_trees(&mut self) {
        let map = self.parts.map.borrow().clone();
        let parts = self.parts.clone();
        let request = |wanted: Wanted| {
            let mut up = wanted.sources;
            up.retain(|source| parts.links.up(*source).is_some());
            let source = *up.get(usize::from(wanted.tree.partition.0).checked_rem(up.len())?)?;
            let request = TransferRequest {
                tree: wanted.tree,
                source,
                after: Vec::new(),
                only_if_small: true,
                copy: None,
            };
            (wanted.position == Position::default()).then_some(request)
        };
        let requests: Vec<TransferRequest> = self.wanted(&map).into_iter().filter_map(request).collect();
        let takes = stream::iter(requests).map(|request| async { (request.tree, parts.take(request).await) });
        let mut outcomes = takes.buffer_unordered(parts.with_pace(|pace| pace.small_trees()));
        while let Some((tree, outcome)) = outcomes.next().await {
            if matches!(outcome, Outcome::Stored(_, false)) {
                self.positions.insert(tree, Position::End);
                parts.refill.hold_back(tree, false);
            }
        }
    }

    /// Receives trees until the refill has ended.
    async fn run(mut self) {
        self.take_small_trees().await;
        let mut contacts = self.parts.links.contacts();
        let mut maps = self.parts.map.clone();
        contacts.mark_changed();
        maps.mark_changed();
        while self.parts.refill.is_filling() && !self.parts.committer.has_failed() {
            let now = self.parts.clock.mono();
            let left = self.wake.map(|at| Duration::from_micros(at.micros_since(now)));
            let event = tokio::select! {
                biased;
                changed = contacts.changed() => match changed {
                    Ok(()) => {
                        let contacts = contacts.borrow_and_update();
                        let accepted = contacts.iter().filter(|(_, contact)| **contact == Contact::Accepted);
                        Event::Reachable(accepted.map(|(node, _)| *node).collect::<BTreeSet<_>>())
                    }
                    Err(_) => return,
                },
                changed = maps.changed() => match changed {
                    Ok(()) => Event::Wanted(self.wanted(&maps.borrow_and_update().clone())),
                    Err(_) => return,
                },
                Some(ended) = self.requests.join_next() => match ended {
                    Ok((tree, outcome)) => Event::Asked(tree, outcome),
                    // A peer request panicked, so this task panics too, and the node stops.
                    Err(error) => match error.try_into_panic() {
                        Ok(panic) => std::panic::resume_unwind(panic),
                        Err(_) => return,
                    },
                },
                () = tokio::time::sleep(left.unwrap_or(TICK).min(TICK)) => match left {
                    Some(left) if left <= TICK => {
                        self.wake = None;
                        Event::Wake
                    }
                    _ => continue,
                },
            };
            self.feed(event);
        }
    }

    fn wanted(&self, map: &ClusterMap) -> Vec<Wanted> {
        let lacking = self.parts.refill.lacking(map, self.parts.me);
        let wanted = |(tree, sources)| {
            let position = self.positions.get(&tree).cloned().unwrap_or_default();
            Wanted { tree, sources, position }
        };
        lacking.into_iter().map(wanted).collect()
    }

    fn feed(&mut self, event: Event) {
        if let Event::Asked(tree, Outcome::Stored(last, more)) = &event {
            let position = if *more { Position::After(last.clone()) } else { Position::End };
            self.positions.insert(*tree, position);
        }
        let mut effects = Vec::new();
        self.machine.step(self.parts.clock.mono(), event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Ask(tree, source, after) => {
                    let parts = self.parts.clone();
                    let request = TransferRequest { tree, source, after, only_if_small: false, copy: None };
                    self.requests.spawn(async move { (tree, parts.take(request).await) });
                }
                Effect::Compare(tree) => self.parts.refill.hold_back(tree, false),
                Effect::HoldBack(tree) => self.parts.refill.hold_back(tree, true),
                Effect::Arm(at) => self.wake = Some(at),
            }
        }
    }
}
