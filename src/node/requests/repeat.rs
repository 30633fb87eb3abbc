//! Writes that a client has repeated. `src/quorum/recall.rs` finds out whether a write was carried out
//! before.
//!
//! A repeated write makes no new version. It is acknowledged when `w` replicas hold the earlier version, or
//! one that has replaced it. That is a read which writes back what it finds.
//!
//! Two attempts on two sides of a network partition can't know of each other, and make two versions. In a
//! `siblings` keyspace the two count as one version when the records merge, because they have the same
//! request id.

use std::sync::Arc;

use tokio::sync::mpsc;

use super::Coordinator;
use super::context::context_of_write;
use super::put_driver::OwnStamps;
use super::read_driver::Repairs;
use super::refusals::Refusals;
use super::session::RequestSession;
use crate::api::WriteDone;
use crate::machine::Machine;
use crate::quorum::recall::{Effect, Event, Plan, Recall};
use crate::replica::requests::{Print, WriteOutcome};
use crate::ring::route::Route;
use crate::ring::transition::replicas::OwnerList;
use crate::rpc::link::NoAnswer;
use crate::rpc::messages::Reason;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::FindRequest;
use crate::storage::schema::StoredKey;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::ids::{NodeId, RequestId};
use crate::types::policy::{Conflicts, Level};
use crate::types::time::Mono;
use crate::version::codec::ClientContext;
use crate::version::session::Floor;

/// A write with a request id.
pub struct IdentifiedWrite<'a> {
    /// The replicas of its key.
    pub route: &'a Route,
    /// Its key.
    pub key: &'a StoredKey,
    /// The request id.
    pub id: RequestId,
    /// The fingerprint of the request.
    pub print: Print,
    /// The fallbacks that may take it, if it is sloppy.
    pub fallbacks: &'a [NodeId],
    /// The level of acknowledgements that the client asks for.
    pub level: Option<Level>,
    /// Acknowledgements needed. While there are two lists of owners, this is the number of the first one.
    pub w: u8,
    /// When the client must have its answer.
    pub deadline: Mono,
}

/// The state machine that recalls a request in one list of owners.
struct ListRecall {
    /// The other owners in the list, and the fallbacks, that were asked.
    asked: Vec<NodeId>,
    machine: Recall,
    /// What the machine has said last.
    last: Effect,
}

/// The outcome of an earlier attempt.
pub struct Earlier {
    /// A node that remembers it.
    pub node: NodeId,
    /// The outcome.
    pub outcome: WriteOutcome,
}

impl Coordinator {
    /// Finds the outcome of an earlier attempt; `None` if there was none. `is_first` says that no other attempt was
    /// sent yet. Then the other replicas need not be asked.
    ///
    /// A version with one of `own_stamps` comes from this same attempt, which begins again. So this node's own copy of it
    /// says nothing. But if another replica has it, another node may have completed the write meanwhile.
    pub(super) async fn earlier_attempt(
        &self,
        named: &IdentifiedWrite<'_>,
        is_first: bool,
        own_stamps: &OwnStamps,
    ) -> Result<Option<Earlier>, Failure> {
        let id = named.id;
        let own = self.committer.find_request(&named.key.storage_key, id);
        let own = own.map_err(|error| Failure::early(Cause::Storage(error.to_string())))?;
        let own = own.filter(|outcome| !own_stamps.contain(outcome.stamp));
        let found = match own {
            Some(outcome) => Some(Earlier { node: self.me, outcome }),
            None if is_first => None,
            None => Box::pin(self.ask_the_others(named)).await?,
        };
        let print = found.as_ref().and_then(|earlier| earlier.outcome.print);
        if print.is_some_and(|print| print != named.print) {
            let problem = format!("{id} is the id of another write, of another key or value");
            return Err(Invalid::new("request_id", problem).into());
        }
        Ok(found)
    }

    /// Asks the other replicas whether they remember the request. While there are two lists of owners, the request is
    /// new only if it is new by both.
    async fn ask_the_others(&self, named: &IdentifiedWrite<'_>) -> Result<Option<Earlier>, Failure> {
        let refusals = Refusals::default();
        let (heard, mut answers) = mpsc::unbounded_channel();
        let mut asked = Vec::new();
        let replicas = named.route.homes.iter().chain(named.fallbacks).copied();
        for node in replicas.filter(|node| *node != self.me) {
            let question =
                FindRequest { keyspace: named.key.keyspace, key: named.key.key.clone(), id: named.id };
            let question = BasedOn { owners: named.route.owners(), question };
            let heard = heard.clone();
            let refusals = refusals.clone();
            let sent = self.links.ask_then(node, question, None, move |answer| {
                refusals.note(node, &answer.answer);
                let _ = heard.send((node, answer.answer));
            });
            if sent.is_ok() {
                asked.push(node);
            }
        }
        let mut lists = self.recalls(named, &asked)?;
        let mut known = None;
        let mut events = vec![(None, Event::Start)];
        loop {
            for (from, event) in events.drain(..) {
                let now = self.clock.mono();
                lists.iter_mut().filter(|list| from.is_none_or(|node| list.asked.contains(&node))).for_each(
                    |list| {
                        let mut effects = Vec::new();
                        list.machine.checked_step(now, event, &mut effects);
                        list.last = effects.pop().expect("there is a result, or something to wait for");
                    },
                );
            }
            let found = lists.iter().find_map(|list| match list.last {
                Effect::Repeated(node) => Some(node),
                _ => None,
            });
            if let Some(node) = found {
                let outcome = known.expect("a replica that remembers a write has told its outcome");
                return Ok(Some(Earlier { node, outcome }));
            }
            if lists.iter().any(|list| list.last == Effect::Unavailable) {
                let homes = named.route.homes.clone();
                let failure = self.unanswered(named.route, named.w, Cause::Unavailable, Applied::No, homes);
                return Err(refusals.explain(failure));
            }
            let until = lists.iter().filter_map(|list| match list.last {
                Effect::Arm(until) => Some(until),
                _ => None,
            });
            let Some(until) = until.min() else { return Ok(None) };
            events.push(match tokio::time::timeout(self.left(until), answers.recv()).await {
                Ok(Some((node, Ok(Some(entry))))) => {
                    known = Some(entry.outcome);
                    (Some(node), Event::Remembers(node))
                }
                Ok(Some((node, Ok(None)))) => (Some(node), Event::RemembersNothing),
                Ok(Some((node, Err(NoAnswer::Refused(refusal)))))
                    if refusal.reason == Reason::OwnersChanged =>
                {
                    let changed = Failure::early(Cause::OwnersChanged(refusal.message));
                    return Err(Failure { silent: vec![node], ..changed });
                }
                Ok(Some((node, Err(NoAnswer::Refused(refusal)))))
                    if refusal.reason == Reason::JoinedLately =>
                {
                    (Some(node), Event::JoinedLately)
                }
                Ok(Some((node, Err(_)))) => (Some(node), Event::Failed),
                Ok(None) | Err(_) => (None, Event::Alarm),
            });
        }
    }

    /// Prepares a state machine for each list of owners. `asked` are the nodes that got the question.
    fn recalls(&self, named: &IdentifiedWrite<'_>, asked: &[NodeId]) -> Result<Vec<ListRecall>, Failure> {
        let now = self.clock.wall();
        let knows = self.committer.with_places(|places| places.remembers_requests(named.route.tree(), now));
        // A node that has lost its disk has forgotten the requests of the last minutes.
        let remembers = knows && !self.refill.forgets_requests(now);
        let recall = |list: &OwnerList| {
            let is_home = list.nodes.contains(&self.me);
            let counts = |node: &&NodeId| list.nodes.contains(node) || !named.route.homes.contains(node);
            let asked: Vec<NodeId> = asked.iter().filter(counts).copied().collect();
            let machine = Recall::new(Plan {
                n: list.nodes.len(),
                is_home,
                w: list.w(named.level)?.into(),
                remembers,
                is_sloppy: !named.fallbacks.is_empty(),
                asked: asked.len(),
                deadline: named.deadline,
            });
            Ok(ListRecall { asked, machine, last: Effect::Arm(named.deadline) })
        };
        named.route.replicas.lists().map(recall).collect::<Result<_, Invalid>>().map_err(Failure::from)
    }

    /// Acknowledges a write that was carried out before.
    pub(super) async fn repeat(
        self: &Arc<Self>,
        named: &IdentifiedWrite<'_>,
        seen: ClientContext,
        token: Option<RequestSession>,
        earlier: Earlier,
    ) -> Result<WriteDone, Failure> {
        self.metrics.requests_repeated.inc();
        let Earlier { node, outcome } = earlier;
        // The client's session may have seen more than this write. Then the answer must contain that too.
        let need = token.as_ref().map(RequestSession::need).unwrap_or_default();
        let answers = named.w.max(need.answers.min(named.route.n()));
        let fallbacks = named.fallbacks;
        let mut plan = self.read_plan(named.route, Some(Level::One), answers, fallbacks, named.deadline)?;
        // A fallback that remembers the write may have delivered its hint already, and then it has no record.
        if named.route.homes.contains(&node) {
            plan.candidates.retain(|other| *other != node);
            plan.candidates.insert(0, node);
        }
        plan.holders = named.w;
        if let (Some(second), Some(list)) = (&mut plan.second, &named.route.replicas.second) {
            second.holders = list.w(named.level)?;
            second.r = second.r.max(second.holders);
        }
        let floor = match (named.route.keyspace.conflicts, outcome.dot) {
            // It is not known any more which node has stamped the version, so the lowest node id stands for
            // it.
            (Conflicts::Lww, _) => Some(Floor::Lww(outcome.stamp, NodeId(0))),
            (Conflicts::Siblings, Some(dot)) => Some(Floor::Siblings(vec![(dot, Some(named.id))])),
            (Conflicts::Siblings, None) => None,
        };
        plan.floor = match (floor, need.floor) {
            (Some(write), Some(session)) => Some(write.and(session)),
            (one, other) => one.or(other),
        };
        let reading = self.key_reading(named.route, named.key.clone());
        // The first attempt was stored, so the outcome is in doubt if this fails.
        let done = self.read(plan, reading, Repairs::Always).await.map_err(Failure::in_doubt)?;
        let now = self.clock.wall();
        // What fallbacks hold is not on any home replica yet.
        let is_known = done.answer.is_some() && !done.sloppy && named.route.replicas.second.is_none();
        let holders = if is_known { done.holders } else { 0 };
        let session = token.map(|token| token.read(now, done.answer.as_deref(), holders));
        // Fallbacks that have no hint for the key answer as well, but they hold nothing.
        if done.holders < u32::from(named.w) {
            let homes = named.route.homes.clone();
            let failure = self.unanswered(named.route, named.w, Cause::TooFewAcks, Applied::Maybe, homes);
            return Err(Failure { received: done.holders, ..failure });
        }
        Ok(WriteDone {
            context: context_of_write(seen, outcome, Some(named.id)),
            w: named.w.into(),
            acks: done.holders,
            sloppy: done.sloppy,
            stamp: outcome.stamp.0,
            session: session.unwrap_or_default(),
            clock: None,
        })
    }
}
