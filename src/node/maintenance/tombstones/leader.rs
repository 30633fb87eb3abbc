//! Leads the purge of some records of one tree: carries out the effects of `src/tombstone/reap.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::fence::SharedFence;
use super::parts::ReaperParts;
use crate::canary::{self, Canary};
use crate::machine::Machine as _;
use crate::node::store::job::Purge;
use crate::replica::partition_copies::Condition;
use crate::replica::stored;
use crate::ring::layout::ClusterMap;
use crate::ring::route::Route;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::{Store, StoreReason};
use crate::rpc::messages::tombstones::{DeadRecords, JudgeDead, PurgeDead};
use crate::storage::schema::StoredKey;
use crate::tombstone::due::DeadRecord;
use crate::tombstone::reap::{Effect, Event, Outcome, Plan, Reap, Verdict};
use crate::types::ids::{NodeId, TreeId};
use crate::types::limits::{SWEEP_BYTES, TIMEOUT_DEFAULT};
use crate::version::cas::version::BallotNumber;
use crate::version::codec;

/// A dead record of this node. Its value is not kept, because it is seldom needed.
pub(super) struct Candidate {
    pub dead: DeadRecord,
    /// `None` outside of `cas` keyspaces.
    pub ballot: Option<BallotNumber>,
    pub bytes: usize,
}

/// The purge of one batch.
pub(super) struct Leader<'a> {
    pub parts: &'a ReaperParts,
    pub fence: &'a SharedFence,
    pub map: Arc<ClusterMap>,
    pub tree: TreeId,
    pub candidates: Vec<Candidate>,
}

impl Leader<'_> {
    pub async fn run(self) -> Outcome {
        let Some((plan, owners)) = self.plan() else { return Outcome::Purged(0) };
        let voters = plan.voters.clone();
        let mut machine = Reap::new(plan);
        let mut effects = Vec::new();
        let mut running = FuturesUnordered::new();
        let mut outcome = Outcome::Purged(0);
        let mut next = Some(Event::Start);
        loop {
            if let Some(event) = next {
                machine.checked_step(self.parts.clock.mono(), event, &mut effects);
            }
            for effect in effects.drain(..) {
                match effect {
                    Effect::Finish(finished) => outcome = finished,
                    effect => running.push(self.carry_out(effect, &voters, owners)),
                }
            }
            let Some(event) = running.next().await else { return outcome };
            next = event;
        }
    }

    /// `None` if there is nothing to purge.
    fn plan(&self) -> Option<(Plan, OwnersVersion)> {
        let me = self.parts.me;
        let first = self.candidates.first()?;
        let voters = self.map.purge_voters(self.tree)?;
        let deciders = match first.ballot {
            Some(_) => Some(route_of(&self.map, &first.dead.storage_key)?.homes.iter().copied().collect()),
            None => None,
        };
        let nodes = if canary::is_on(Canary::PurgedUnasked) { vec![me] } else { voters.nodes };
        let plan = Plan { me, voters: nodes.into_iter().collect(), deciders, records: self.candidates.len() };
        Some((plan, voters.version))
    }

    fn records(&self, positions: impl IntoIterator<Item = usize>) -> Vec<DeadRecord> {
        positions.into_iter().map(|at| self.candidates[at].dead.clone()).collect()
    }

    async fn carry_out(
        &self,
        effect: Effect,
        voters: &BTreeSet<NodeId>,
        owners: OwnersVersion,
    ) -> Option<Event> {
        match effect {
            Effect::Ask(node) => Some(match self.ask(node, owners).await {
                Some(Some(verdicts)) => Event::Judged(node, verdicts),
                Some(None) => Event::NotYet(node),
                None => Event::Failed(node),
            }),
            Effect::Push(node, lacking) => {
                self.push(node, lacking, owners).await;
                None
            }
            Effect::Settle(undecided) => {
                let keys =
                    undecided.into_iter().map(|at| &self.candidates[at].dead.storage_key[..]).collect();
                settle(self.parts, &self.map, keys).await;
                None
            }
            Effect::Fence(doomed) => {
                let greatest =
                    doomed.iter().filter_map(|at| self.candidates[*at].ballot).max().unwrap_or_default();
                Some(
                    self.fence
                        .secure(self.parts, voters, greatest)
                        .await
                        .map_or_else(Event::Failed, |()| Event::Fenced),
                )
            }
            Effect::Purge(node, doomed) => {
                let purged = self.purge(node, self.records(doomed), owners).await;
                Some(purged.map_or(Event::Failed(node), |purged| Event::Purged(node, purged)))
            }
            Effect::Finish(_) => None,
        }
    }

    /// `None` if the voter has failed.
    async fn ask(&self, node: NodeId, owners: OwnersVersion) -> Option<Option<Vec<Verdict>>> {
        let records = self.records(0..self.candidates.len());
        if node == self.parts.me {
            return self.parts.committer.judge(self.tree, records.into(), owners.epoch).await.ok();
        }
        let request = BasedOn { owners, request: JudgeDead(DeadRecords { tree: self.tree, records }) };
        self.parts.consensus.links.ask(node, request, self.parts.answer_within()).await.ok()
    }

    async fn purge(&self, node: NodeId, records: Vec<DeadRecord>, owners: OwnersVersion) -> Option<usize> {
        if canary::is_on(Canary::PurgedBlindly) {
            // This gives another write time to replace the record.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        if node == self.parts.me {
            let condition = Condition::MayPurge(self.tree, owners.last_added);
            return self.parts.committer.purge(Purge::of(records), Some(condition)).await.ok();
        }
        let request = BasedOn { owners, request: PurgeDead(DeadRecords { tree: self.tree, records }) };
        self.parts.consensus.links.ask(node, request, self.parts.answer_within()).await.ok()
    }

    /// Sends many records at a time, so that they share a sync. A later pass finds out whether they have arrived.
    async fn push(&self, node: NodeId, lacking: BTreeSet<usize>, owners: OwnersVersion) {
        let largest = lacking.iter().map(|at| self.candidates[*at].bytes).max().unwrap_or(0);
        for some in self.records(lacking).chunks(1 + SWEEP_BYTES / (1 + largest)) {
            let some = some.to_vec();
            let until = self.parts.clock.mono() + self.parts.answer_within();
            let stores = self.parts.committer.read_in_background(move |_, storage| {
                let store = |dead: &DeadRecord| {
                    let record = stored::load(storage, &dead.storage_key).ok()??.record;
                    let key = StoredKey::of(&dead.storage_key)?;
                    let is_same = record.digest() == dead.digest;
                    is_same.then(|| {
                        Store::new(&key, codec::encode_record(&record).into(), StoreReason::Exchange)
                    })
                };
                Vec::from_iter(some.iter().filter_map(store))
            });
            let mut answers = Vec::new();
            for request in stores.await {
                let links = &self.parts.consensus.links;
                let Ok(sent) = links
                    .ask_patiently(node, BasedOn { owners, request }, until, self.parts.answer_within())
                    .await
                else {
                    return;
                };
                answers.push(sent.with_bytes());
            }
            if join_all(answers).await.iter().any(|(answer, _)| answer.is_err()) {
                return;
            }
        }
    }
}

fn route_of(map: &Arc<ClusterMap>, storage_key: &[u8]) -> Option<Route> {
    let stored = StoredKey::of(storage_key)?;
    Route::of_key(map.clone(), stored.keyspace, stored.key.partition_key())
}

/// Has the coordinator decide a version for each of these `cas` keys of one tree. An expired value becomes a tombstone. Returns how many
/// have succeeded.
pub(super) async fn settle(parts: &ReaperParts, map: &Arc<ClusterMap>, storage_keys: Vec<&[u8]>) -> usize {
    let Some(route) = storage_keys.first().and_then(|first| route_of(map, first)) else { return 0 };
    let keys =
        Vec::from_iter(storage_keys.into_iter().filter_map(StoredKey::of).map(|stored| ((), stored.key)));
    let settled = parts.consensus.settle(&route, keys, parts.clock.mono() + TIMEOUT_DEFAULT).await;
    settled.iter().filter(|(_, decision)| decision.is_ok()).count()
}
