//! Carries out the lookups of a reader (`src/feed/lookup.rs`), and asks several nodes at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::task::JoinSet;

use crate::feed::entry::{FeedKey, JournalId};
use crate::feed::lookup::{Effect, Event, Found, Lookup, Wanted};
use crate::feed::topology::owners_for_get;
use crate::machine::Machine as _;
use crate::node::host::tasks::results_of;
use crate::node::peers::ask::AskError;
use crate::node::requests::Coordinator;
use crate::node::requests::read_driver::Repairs;
use crate::quorum::page::Single;
use crate::ring::route::Route;
use crate::rpc::messages::feed::FetchListed;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::StoreReason;
use crate::rpc::messages::{PeerRequest, Reason};
use crate::storage::schema::{self, StoredKey};
use crate::types::error::{Cause, Failure};
use crate::types::ids::NodeId;
use crate::types::limits::{FEED_ANSWER_WITHIN, SCAN_PAGE_BYTES};
use crate::types::policy::{Conflicts, Level};
use crate::types::time::Mono;
use crate::version::cas::command::Command;
use crate::version::cas::receipts::Receipts;
use crate::version::cas::version::CasVersion;
use crate::version::codec;
use crate::version::record::Record;

/// How many keys are read at once: at first, and when their values have proved small.
const WIDTH: (usize, usize) = (2, 128);

/// What a lookup does when a transaction holds the key.
#[derive(Clone, Copy)]
pub(super) enum Holds {
    /// It returns the last committed value, like a get.
    Pass,
    /// It waits for the decision, as a backup must.
    Await,
}

/// The request for one node.
pub(super) struct PeerCall<Q> {
    pub node: NodeId,
    pub request: BasedOn<Q>,
    /// Whether the answer is worth waiting for when the node seems to stand still.
    pub is_patient: bool,
}

impl Coordinator {
    /// Returns the answer of each node, or why there is none. `own` answers for this node.
    pub(super) async fn ask_each<Q: PeerRequest, F>(
        self: &Arc<Self>,
        calls: Vec<PeerCall<Q>>,
        own: fn(Arc<Coordinator>, BasedOn<Q>) -> F,
    ) -> BTreeMap<NodeId, Result<Q::Answer, String>>
    where
        F: Future<Output = Result<Q::Answer, Cause>> + Send + 'static,
    {
        let mut asked = JoinSet::new();
        for PeerCall { node, request, is_patient } in calls {
            let this = self.clone();
            asked.spawn(async move {
                let answer = if node == this.me {
                    match tokio::time::timeout(FEED_ANSWER_WITHIN, own(this.clone(), request)).await {
                        Ok(answer) => return (node, answer.map_err(|cause| Failure::early(cause).problem())),
                        Err(_) => Err(AskError::Late),
                    }
                } else if is_patient {
                    this.links.ask(node, request, FEED_ANSWER_WITHIN).await
                } else {
                    this.links.ask_unless_silent(node, request, FEED_ANSWER_WITHIN, || true).await
                };
                if matches!(&answer, Err(AskError::Refused(refusal)) if refusal.reason == Reason::OwnersChanged) {
                    this.maps.suspect_stale();
                }
                (node, answer.map_err(|error| error.to_string()))
            });
        }
        results_of(asked).await.into_iter().collect()
    }

    /// Looks up the first keys, until they fill a message or the time is up. Also returns the last failure.
    pub(super) async fn look_up_some(
        self: &Arc<Self>,
        route: &Route,
        wanted: Vec<Wanted>,
        holds: Holds,
    ) -> (BTreeMap<FeedKey, Found>, Option<Failure>) {
        let deadline = self.clock.mono() + FEED_ANSWER_WITHIN;
        let mut wanted = wanted.into_iter();
        let mut running = JoinSet::new();
        let mut all = BTreeMap::new();
        let mut failure = None;
        let mut bytes = 0;
        let mut largest = 1;
        loop {
            let width = (SCAN_PAGE_BYTES / largest).min(2 * all.len()).clamp(WIDTH.0, WIDTH.1);
            while running.len() < width
                && bytes < SCAN_PAGE_BYTES
                && self.clock.mono() < deadline
                && let Some(one) = wanted.next()
            {
                let this = self.clone();
                let route = route.in_partition(one.key.partition);
                running.spawn(async move {
                    this.look_up(&route, &one, holds, deadline).await.map(|found| (one.key, found))
                });
            }
            match running.join_next().await {
                Some(Ok(Ok((key, found)))) => {
                    let size = key.suffix.len() + found.record.as_deref().map_or(0, Record::payload_bytes);
                    bytes += size;
                    largest = largest.max(size);
                    all.insert(key, found);
                }
                Some(Ok(Err(failed))) => failure = Some(failed),
                None | Some(Err(_)) => return (all, failure),
            }
        }
    }

    async fn look_up(
        self: &Arc<Self>,
        route: &Route,
        wanted: &Wanted,
        holds: Holds,
        deadline: Mono,
    ) -> Result<Found, Failure> {
        let key = schema::split_suffix(&wanted.key.suffix);
        let key =
            key.ok_or_else(|| Failure::early(Cause::Storage("a stored key can't be decoded".into())))?;
        let key = StoredKey::new(route.partition, route.keyspace.id, key);
        // The copy of a witness must not be stored so late that it could undo a purge.
        let until = deadline.min(self.clock.mono() + self.message_age);
        let mut machine = Lookup::new(wanted);
        let mut effects = vec![Effect::Get(Vec::new())];
        loop {
            let event = match effects.pop().expect("each step has one effect") {
                Effect::Finish(found) => return Ok(found),
                Effect::Ask(nodes) => {
                    Event::Heard(Box::pin(self.ask_witnesses(route, &wanted.key, nodes)).await)
                }
                Effect::Get(ahead) => {
                    if !ahead.is_empty() {
                        let records = ahead.into_iter().map(|record| (key.clone(), record)).collect();
                        Box::pin(self.store_all(
                            route,
                            records,
                            StoreReason::Witnessed,
                            owners_for_get,
                            until,
                        ))
                        .await?;
                    }
                    Event::Got(self.get_whole(route, &key, holds, deadline).await?)
                }
            };
            machine.checked_step(self.clock.mono(), event, &mut effects);
        }
    }

    async fn ask_witnesses(
        self: &Arc<Self>,
        route: &Route,
        key: &FeedKey,
        nodes: impl IntoIterator<Item = NodeId>,
    ) -> Vec<(JournalId, Single)> {
        let request = || BasedOn {
            owners: route.owners(),
            request: FetchListed { keyspace: route.keyspace.id, key: key.clone() },
        };
        let calls =
            nodes.into_iter().map(|node| PeerCall { node, request: request(), is_patient: false }).collect();
        let answers = self.ask_each(calls, |this, asked| async move {
            this.fetch_listed(asked.owners, asked.request).await
        });
        let copies = answers.await.into_values().flatten();
        copies
            .filter_map(|(journal, bytes)| {
                Some((journal, bytes.as_deref().map(codec::decode_record).transpose().ok()?.map(Arc::new)))
            })
            .collect()
    }

    /// A get of a majority that returns the record.
    async fn get_whole(
        self: &Arc<Self>,
        route: &Route,
        key: &StoredKey,
        holds: Holds,
        deadline: Mono,
    ) -> Result<Single, Failure> {
        let plan = self.read_plan(
            route,
            Some(Level::Quorum),
            owners_for_get(route.replicas.owners.quorum),
            &[],
            deadline,
        )?;
        let repairs = match route.keyspace.conflicts {
            Conflicts::Lww | Conflicts::Siblings => Repairs::Always,
            Conflicts::Cas => Repairs::Never,
        };
        let done = self.read(plan, self.key_reading(route, key.clone(), true), repairs).await?;
        let Some(mut record) = done.answer else { return Ok(None) };
        match *record {
            Record::Siblings(_) if done.repaired => {
                Box::pin(self.remove_late_copies(key.storage_key.clone(), &mut record, deadline)).await?;
            }
            Record::Cas(_) if self.decided(route, &record).is_none() => {
                let decision = match holds {
                    Holds::Pass => {
                        Box::pin(self.consensus.run(route, &key.key, Command::Read, deadline)).await?
                    }
                    Holds::Await => Box::pin(self.consensus.read_decided(route, &key.key, deadline)).await?,
                };
                let version = |ballot| CasVersion {
                    ballot,
                    is_vote: false,
                    register: decision.result.found,
                    receipts: Receipts::default(),
                };
                return Ok(decision.ballot.map(|ballot| Arc::new(Record::Cas(Arc::new(version(ballot))))));
            }
            Record::Lww(_) | Record::Siblings(_) | Record::Cas(_) => {}
        }
        Ok(Some(record))
    }
}
