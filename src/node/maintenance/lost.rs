//! Heals the lost ranges of records from the other replicas, tree by tree and page by page.
//!
//! `src/replica/range_heal.rs` decides about each stretch, and `src/node/store/lost.rs` writes it. Until then the storage refuses to
//! read the lost keys, so this replica counts in no quorum for them. A tree that must wait holds up no other one.
//!
//! A copy that is still filled is healed like a complete one, because its transfer does not come back to these keys. A copy that
//! is handed on or deleted just loses them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::scrub::{ScrubParts, Scrubber};
use crate::machine::Machine as _;
use crate::node::peers::consents::await_all_puts;
use crate::node::store::lost::Stretch;
use crate::replica::lost;
use crate::replica::partition_copies::{Condition, PartitionCopies};
use crate::replica::range_heal::{Effect, Event, RangeHeal};
use crate::replica::salvage::SalvagePage;
use crate::ring::layout::ClusterMap;
use crate::ring::preflist::homes;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::ring::transition::plans::Departure;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::salvage::Salvage;
use crate::storage::schema;
use crate::storage::span::Span;
use crate::storage::upkeep::LostRange;
use crate::telemetry::workers::Work;
use crate::types::error::Cause;
use crate::types::ids::{NodeId, TreeId};
use crate::types::policy::Conflicts;
use crate::types::time::Mono;
use crate::version::codec;
use crate::version::record::Record;

/// The pause between two passes. The storage tells nobody of a new loss.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a replica may take for a page.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// The merged records of some pages, by storage key.
type Records = BTreeMap<Vec<u8>, Record>;

/// Heals lost ranges for as long as the node runs.
pub async fn heal_lost_ranges(scrubber: Arc<Scrubber>) {
    let parts = &scrubber.parts;
    let mut known = BTreeSet::new();
    let mut fenced = BTreeSet::new();
    loop {
        scrubber.follow_damaged_files();
        let ranges = parts.committer.lost();
        let before = std::mem::replace(&mut known, ranges.iter().map(|range| range.id).collect());
        if !known.is_subset(&before) {
            tracing::error!(
                ranges = ranges.len(),
                "records are lost with a damaged file, and wait to be healed"
            );
            parts.metrics.scrub.ranges_lost.set(ranges.len() as u64);
            fenced.clear();
            parts.committer.open_puts.wait().await;
        }
        if !ranges.is_empty() || parts.metrics.scrub.ranges_lost.get() > 0 {
            let pass = Pass {
                parts,
                known: &known,
                fenced: &mut fenced,
                waits_for: BTreeSet::new(),
                unfenced: BTreeSet::new(),
                without_copy: Vec::new(),
                failure: None,
            };
            pass.run(ranges).await;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// One attempt at each lost range.
struct Pass<'a> {
    parts: &'a ScrubParts,
    /// The ids of the losses at the beginning of the pass.
    known: &'a BTreeSet<u64>,
    /// The nodes of a fence that was set after all these losses.
    fenced: &'a mut BTreeSet<NodeId>,
    waits_for: BTreeSet<NodeId>,
    /// The nodes that have missed a fence. Another one for each tree would only disturb the clients.
    unfenced: BTreeSet<NodeId>,
    without_copy: Vec<Span>,
    failure: Option<Cause>,
}

/// Whether the node owns or copies the tree, and its copy is not outdated.
fn is_used(copies: &PartitionCopies, tree: TreeId) -> bool {
    copies.map().owners_of(tree).is_some_and(|owners| copies.check(Condition::Agrees(tree, owners)).is_ok())
}

impl Pass<'_> {
    async fn run(mut self, ranges: Vec<LostRange>) {
        let committer = &self.parts.committer;
        // This map knows the keyspace of each lost write.
        let map = committer.with_copies(|copies| copies.map().clone());
        for LostRange { id, span } in ranges {
            let mut from = span.from.clone();
            for (tree, part) in lost::trees_in(&map, &span) {
                if committer.with_copies(|copies| is_used(copies, tree)) {
                    self.empty(id, Span { from, to: part.from.clone() }).await;
                    from = part.to.clone();
                    if let Err(cause) = self.heal(id, tree, part).await {
                        self.failure = Some(cause);
                    }
                }
            }
            self.empty(id, Span { from, to: span.to.clone() }).await;
        }
        self.show();
    }

    /// Ends a loss where the node needs no record.
    async fn empty(&mut self, id: u64, span: Span) {
        if span.from < span.to {
            let range = LostRange { id, span };
            let stretch =
                Stretch { range, known: self.known.clone(), until: Mono(u64::MAX), condition: None };
            if let Err(cause) = self.parts.committer.mend(stretch, Records::new(), self.parts.mode).await {
                self.failure = Some(cause);
            }
        }
    }

    async fn heal(&mut self, id: u64, tree: TreeId, mut rest: Span) -> Result<(), Cause> {
        let ScrubParts { committer, clock, metrics, message_age, mode, .. } = self.parts;
        while rest.from < rest.to {
            let map = committer.with_copies(|copies| copies.map().clone());
            let Some((owners, others)) = map.owners_of(tree).zip(self.sources(&map, tree).await) else {
                break;
            };
            if !await_all_puts(&self.parts.links, &others).await {
                self.waits_for.extend(others);
                break;
            }
            // The age of the pages counts from here, before any record in them is read.
            let until = clock.mono() + *message_age;
            let (decision, mut records) =
                self.ask(Salvage { tree, span: rest.clone() }, owners, others).await;
            match decision {
                Some(Effect::Restore(span)) => {
                    metrics.workers.running(Work::LostRanges, 0, committer.lost().len() as u64);
                    rest.from.clone_from(&span.to);
                    records.retain(|key, _| span.contains(key));
                    match records.values().map(Record::payload_bytes).sum() {
                        0 => {}
                        bytes => committer.check_room(bytes)?,
                    }
                    let condition = Some(Condition::Agrees(tree, owners));
                    let stretch = Stretch {
                        range: LostRange { id, span },
                        known: self.known.clone(),
                        until,
                        condition,
                    };
                    committer.mend(stretch, records, *mode).await?;
                }
                Some(Effect::NoCopy(span)) => {
                    rest.from.clone_from(&span.to);
                    self.without_copy.push(span);
                }
                Some(Effect::WaitFor(nodes)) => {
                    self.waits_for.extend(nodes);
                    break;
                }
                Some(Effect::Ask(_)) | None => {
                    unreachable!("the machine decides when all replicas are heard")
                }
            }
        }
        Ok(())
    }

    /// The replicas that must be asked; `None` if the tree must wait for some of them.
    async fn sources(&mut self, map: &ClusterMap, tree: TreeId) -> Option<BTreeSet<NodeId>> {
        let ScrubParts { me, links, consensus, .. } = self.parts;
        let keyspace = map.keyspace_by_id(tree.keyspace)?;
        let is_down = |node: &NodeId| links.up(*node).is_none_or(|link| link.is_silent());
        // The removal of a dead node needs this copy, so the two must not wait for each other.
        let change = map.plans.change.as_ref().filter(|change| !change.is_aborted);
        let is_removed = |node: &NodeId| {
            change.is_some_and(|change| change.leaving.get(node) == Some(&Departure::IsBanned))
        };
        let mut others = BTreeSet::from_iter(homes(map, keyspace, tree.partition));
        others.retain(|node| node != me && !(is_removed(node) && links.up(*node).is_none()));
        let mut missing: BTreeSet<NodeId> = others.iter().copied().filter(is_down).collect();
        // The lost records were votes, and stood for promises. Neither may count in a round that is still open.
        if keyspace.conflicts == Conflicts::Cas && missing.is_empty() && !others.is_empty() {
            let all = &others | &BTreeSet::from([*me]);
            if !all.is_subset(self.fenced) && all.is_disjoint(&self.unfenced) {
                *self.fenced = consensus.fence().await;
            }
            missing = &all - &*self.fenced;
            self.unfenced.extend(&missing);
        }
        self.waits_for.extend(&missing);
        missing.is_empty().then_some(others)
    }

    /// Returns the last effect of the machine, and what the pages had.
    async fn ask(
        &self,
        request: Salvage,
        owners: OwnersVersion,
        others: BTreeSet<NodeId>,
    ) -> (Option<Effect>, Records) {
        let ScrubParts { links, clock, .. } = self.parts;
        let mut machine = RangeHeal::new(request.span.clone(), others);
        let mut effects = Vec::new();
        machine.checked_step(clock.mono(), Event::Start, &mut effects);
        let mut asked = Vec::new();
        for effect in &effects {
            if let Effect::Ask(node) = *effect {
                asked.push((
                    node,
                    links.ask(node, BasedOn { owners, request: request.clone() }, ANSWER_WITHIN),
                ));
            }
        }
        let mut records = Records::new();
        for (node, answer) in asked {
            let event = match answer.await {
                Ok(page) if merge(&mut records, request.tree, &page).is_some() => {
                    Event::Page { node, covered: page.covered, is_partial: page.is_partial }
                }
                _ => Event::Failed(node),
            };
            machine.checked_step(clock.mono(), event, &mut effects);
        }
        (effects.pop(), records)
    }

    /// Shows to operators what is left, and why.
    fn show(self) {
        let ScrubParts { committer, metrics, clock, .. } = self.parts;
        let left = committer.lost();
        let has_no_copy =
            |range: &&LostRange| self.without_copy.iter().any(|span| range.span.contains(&span.from));
        metrics.scrub.ranges_without_copy.set(left.iter().filter(has_no_copy).count() as u64);
        metrics.scrub.ranges_lost.set(left.len() as u64);
        if left.is_empty() {
            tracing::info!("all lost ranges of records are healed");
            return metrics.workers.idle(Work::LostRanges, Some(clock.wall()));
        }
        let reason = match &self.failure {
            Some(Cause::DiskFull(_)) => "the disk is full",
            Some(Cause::Storage(why) | Cause::InDoubt(why)) => why,
            _ if !self.without_copy.is_empty() => "no other replica is complete, see `quoral status`",
            _ => "",
        };
        metrics.workers.waiting(Work::LostRanges, left.len() as u64, reason, self.waits_for);
    }
}

/// `None` if the page has something that is no record of the tree.
fn merge(records: &mut Records, tree: TreeId, page: &SalvagePage) -> Option<()> {
    let prefix = schema::range_prefix(tree.partition, tree.keyspace);
    for (suffix, bytes) in &page.entries {
        schema::split_suffix(suffix)?;
        let record = codec::decode_record(bytes).ok()?;
        match records.entry([&prefix[..], suffix].concat()) {
            Entry::Vacant(entry) => _ = entry.insert(record),
            Entry::Occupied(mut entry) => _ = entry.get_mut().merge(&record).ok()?,
        }
    }
    Some(())
}
