//! Writes that a client has repeated. `src/quorum/recall.rs` finds out whether a write was carried out
//! before.
//!
//! A repeated write makes no new version. It is acknowledged when `w` replicas hold the earlier version, or
//! one that has replaced it. That is a read which writes back what it finds.
//!
//! There is one exception. The first attempt of an `lww` write may have failed while its stamp was on trial, and the stamp
//! may have been too low. If a majority has never stored the write, and another version has won, the write is made anew.
//!
//! Two attempts on two sides of a network partition can't know of each other, and make two versions. In a
//! `siblings` keyspace the two count as one version when the records merge, because they have the same
//! request id.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::Coordinator;
use super::context::context_of_write;
use super::read_driver::Repairs;
use super::session::RequestSession;
use super::turns::Turn;
use crate::api::WriteDone;
use crate::machine::Machine;
use crate::node::host::trace::Trace;
use crate::node::peers::refusals::Refusals;
use crate::node::store::withheld::OwnVersions;
use crate::quorum::inquiry::{self, Fate, Inquiry};
use crate::quorum::recall::{Effect, Event, Memory, Plan, Recall};
use crate::replica::requests::{Fingerprint, WriteOutcome};
use crate::ring::route::Route;
use crate::ring::transition::replicas::OwnerList;
use crate::rpc::link::NoAnswer;
use crate::rpc::messages::Reason;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::FindRequest;
use crate::storage::schema::StoredKey;
use crate::telemetry::top::timeline::Stage;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::ids::{NodeId, RequestId};
use crate::types::policy::{Conflicts, Level};
use crate::types::time::Mono;
use crate::version::codec::ClientContext;
use crate::version::hlc::Stamp;
use crate::version::record::{LwwVersion, Record};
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
    pub fingerprint: Fingerprint,
    /// Whether it is sloppy.
    pub is_sloppy: bool,
    /// The fallbacks that may take it, if it is sloppy.
    pub fallbacks: &'a [NodeId],
    /// The level of acknowledgements that the client asks for.
    pub level: Option<Level>,
    /// Acknowledgements needed. While there are two lists of owners, this is the number of the first one.
    pub w: u8,
    /// When the client must have its answer.
    pub deadline: Mono,
    /// The time from the first use of the request id to `deadline`, if it is known.
    pub id_span: Option<Duration>,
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

impl IdentifiedWrite<'_> {
    /// Asks whether a replica remembers this write.
    fn request(
        &self,
        as_witness: bool,
        own_winner: Option<Stamp>,
        age: Option<Duration>,
    ) -> BasedOn<FindRequest> {
        let request = FindRequest {
            keyspace: self.key.keyspace,
            key: self.key.key.clone(),
            id: self.id,
            as_witness,
            own_winner,
            age,
        };
        BasedOn { owners: self.route.owners(), request }
    }
}

impl Coordinator {
    /// Waits until no other attempt of the write is in progress on this node.
    pub(super) async fn take_turn(&self, named: &IdentifiedWrite<'_>) -> Result<Turn, Failure> {
        let IdentifiedWrite { route, id, w, deadline, .. } = *named;
        let trace = Trace::current();
        trace.begin(Stage::Queue, self.clock.mono());
        let taken = tokio::time::timeout(self.left(deadline), self.turns.take(id)).await;
        trace.end(Stage::Queue, self.clock.mono(), taken.is_ok());
        taken.map_err(|_| self.unanswered(route, w, Cause::TooFewAcks, Applied::Maybe, route.homes.clone()))
    }

    /// Finds the outcome of an earlier attempt; `None` if there was none. `is_first` says that no other attempt was
    /// sent yet. Then the other replicas need not be asked, and the record need not be read. The node still looks among the
    /// ids that it remembers, because the same message may have arrived twice.
    ///
    /// A version of `own_versions` comes from this same attempt, which begins again. So this node's own copy of it
    /// says nothing. But if another replica has it, another node may have completed the write meanwhile.
    pub(super) async fn earlier_attempt(
        &self,
        named: &IdentifiedWrite<'_>,
        is_first: bool,
        own_versions: &OwnVersions,
    ) -> Result<Option<Earlier>, Failure> {
        let id = named.id;
        let storage_key = (!is_first).then(|| named.key.storage_key.clone());
        let read =
            self.committer.read(self.left(named.deadline), move |committer, storage| match &storage_key {
                None => committer.find_remembered(storage, id),
                Some(storage_key) => committer.find_request(storage, storage_key, id),
            });
        let trace = Trace::current();
        trace.begin(Stage::Disk, self.clock.mono());
        let own = read.await.map_err(Failure::early)?;
        trace.end(Stage::Disk, self.clock.mono(), own.is_ok());
        let own = own.map_err(|error| Failure::early(Cause::Storage(error.to_string())))?;
        let own = own.filter(|outcome| !own_versions.contains(outcome.stamp));
        let found = match own {
            Some(outcome) => Some(Earlier { node: self.me, outcome }),
            None if is_first => None,
            None => {
                let found = Box::pin(self.ask_the_others(named, &trace)).await;
                trace.stop(self.clock.mono());
                found?
            }
        };
        let fingerprint = found.as_ref().and_then(|earlier| earlier.outcome.fingerprint);
        if fingerprint.is_some_and(|fingerprint| fingerprint != named.fingerprint) {
            let problem = "is the id of another write, of another key or value";
            return Err(Invalid::new("request_id", problem).into());
        }
        Ok(found)
    }

    /// Asks the other replicas whether they remember the request. While there are two lists of owners, the request is
    /// new only if it is new by both.
    async fn ask_the_others(
        &self,
        named: &IdentifiedWrite<'_>,
        trace: &Trace,
    ) -> Result<Option<Earlier>, Failure> {
        let age = named.id_span.map(|span| span.saturating_sub(self.left(named.deadline)));
        let refusals = Refusals::default();
        let (heard, mut answers) = mpsc::unbounded_channel();
        let mut asked = Vec::new();
        let replicas = named.route.homes.iter().chain(named.fallbacks).copied();
        for node in replicas.filter(|node| *node != self.me) {
            let heard = heard.clone();
            let refusals = refusals.clone();
            let sent = self.links.ask_then(node, named.request(false, None, age), None, move |answer| {
                refusals.note(node, &answer.answer);
                let _ = heard.send((node, answer.answer));
            });
            if sent.is_ok() {
                asked.push(node);
                trace.begin(Stage::Replica(node), self.clock.mono());
            }
        }
        let mut lists = self.recalls(named, &asked, self.memory(named.route, age))?;
        let mut known = None;
        let mut events = vec![(None, Event::Start)];
        loop {
            for (from, event) in events.drain(..) {
                let now = self.clock.mono();
                from.inspect(|node| trace.end(Stage::Replica(*node), now, !matches!(event, Event::Failed)));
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

    /// Prepares a state machine for each list of owners. `asked` are the nodes that got the peer request.
    fn recalls(
        &self,
        named: &IdentifiedWrite<'_>,
        asked: &[NodeId],
        memory: Memory,
    ) -> Result<Vec<ListRecall>, Failure> {
        let recall = |list: &OwnerList| {
            let is_home = list.nodes.contains(&self.me);
            let counts = |node: &&NodeId| list.nodes.contains(node) || !named.route.homes.contains(node);
            let asked: Vec<NodeId> = asked.iter().filter(counts).copied().collect();
            let machine = Recall::new(Plan {
                n: list.nodes.len(),
                is_home,
                w: list.w(named.level)?.into(),
                memory,
                is_sloppy: !named.fallbacks.is_empty(),
                asked: asked.len(),
                deadline: named.deadline,
            });
            Ok(ListRecall { asked, machine, last: Effect::Arm(named.deadline) })
        };
        named.route.replicas.lists().map(recall).collect::<Result<_, Invalid>>().map_err(Failure::from)
    }

    /// What this node can say about a request id of this age that it does not remember.
    fn memory(&self, route: &Route, age: Option<Duration>) -> Memory {
        if self.committer.has_lost_requests() {
            return Memory::Lost;
        }
        let as_owner = if self.is_old_owner(route) { Memory::Whole } else { Memory::Short };
        self.refill.memory(self.clock.wall(), age).min(as_owner)
    }

    fn is_old_owner(&self, route: &Route) -> bool {
        self.committer.with_copies(|copies| copies.remembers_requests(route.tree(), self.clock.wall()))
    }

    /// Finds out whether an `lww` write took effect before another version won (`src/quorum/inquiry.rs`).
    async fn fate(&self, named: &IdentifiedWrite<'_>, winner: &LwwVersion) -> Fate {
        let owners = &named.route.replicas.owners.nodes;
        if named.is_sloppy || 2 * usize::from(named.w) <= owners.len() {
            // Such a write is acknowledged without a majority, and an earlier write may win against it in any case.
            return Fate::Replaced;
        }
        let own_winner = |node| (node == winner.node).then_some(winner.stamp);
        let within = self.left(named.deadline) / 2;
        let mut answers = JoinSet::new();
        for node in owners.iter().copied().filter(|node| *node != self.me) {
            let (links, request) = (self.links.clone(), named.request(true, own_winner(node), None));
            answers.spawn(async move {
                match links.ask_unless_silent(node, request, within).await {
                    Ok(None) => inquiry::Event::Unaware,
                    Ok(Some(entry)) => inquiry::Event::Witness(entry.outcome.stamp),
                    Err(_) => inquiry::Event::Failed,
                }
            });
        }
        let (mut inquiry, mut effects) = (Inquiry::new(owners.len()), Vec::new());
        if owners.contains(&self.me) {
            let own = self.own_answer(named, own_winner(self.me), within).await;
            inquiry.checked_step(self.clock.mono(), own, &mut effects);
        }
        while effects.is_empty() {
            let answer = answers.join_next().await.and_then(Result::ok).unwrap_or(inquiry::Event::Failed);
            inquiry.checked_step(self.clock.mono(), answer, &mut effects);
        }
        effects[0]
    }

    /// What this node itself says in an inquiry.
    async fn own_answer(
        &self,
        named: &IdentifiedWrite<'_>,
        own_winner: Option<Stamp>,
        within: Duration,
    ) -> inquiry::Event {
        let id = named.id;
        let storage_key = named.key.storage_key.clone();
        let read = self.committer.read(within, move |committer, storage| {
            match committer.find_witnessed(storage, &storage_key, id) {
                Ok(None) => inquiry::Event::Unaware,
                Ok(Some(own)) if !committer.is_undecided(storage, id, &own, own_winner) => {
                    inquiry::Event::Witness(own.stamp)
                }
                _ => inquiry::Event::Failed,
            }
        });
        match read.await {
            Ok(inquiry::Event::Unaware) if self.memory(named.route, None) != Memory::Whole => {
                inquiry::Event::Failed
            }
            Ok(inquiry::Event::Witness(_)) if !self.is_old_owner(named.route) => inquiry::Event::Failed,
            answer => answer.unwrap_or(inquiry::Event::Failed),
        }
    }

    /// Acknowledges a write that was carried out before. Returns `None` if it must be made anew.
    pub(super) async fn repeat(
        self: &Arc<Self>,
        named: &IdentifiedWrite<'_>,
        seen: ClientContext,
        token: Option<RequestSession>,
        earlier: Earlier,
    ) -> Result<Option<WriteDone>, Failure> {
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
            (Conflicts::Siblings, None) | (Conflicts::Cas, _) => None,
        };
        plan.floor = match (floor, need.floor) {
            (Some(write), Some(session)) => Some(write.and(session)),
            (one, other) => one.or(other),
        };
        let reading = self.key_reading(named.route, named.key.clone(), true);
        // The first attempt was stored, so the outcome is in doubt if this fails.
        let done = self.read(plan, reading, Repairs::Always).await.map_err(Failure::in_doubt)?;
        let in_doubt = || {
            self.unanswered(
                named.route,
                named.w,
                Cause::TooFewAcks,
                Applied::Maybe,
                named.route.homes.clone(),
            )
        };
        if let Some(Record::Lww(winner)) = done.answer.as_deref()
            && winner.request != Some(named.id)
            && self.committer.has_witnesses()
        {
            match self.fate(named, winner).await {
                Fate::Replaced => {}
                Fate::NeverApplied => return Ok(None),
                Fate::Unknown => return Err(in_doubt()),
            }
        }
        let now = self.clock.wall();
        // What fallbacks hold is not on any home replica yet.
        let is_known = done.answer.is_some() && !done.sloppy && named.route.replicas.second.is_none();
        let holders = if is_known { done.holders } else { 0 };
        let session = token.map(|token| token.read(now, done.answer.as_deref(), holders));
        // Fallbacks that have no hint for the key answer as well, but they hold nothing.
        if done.holders < u32::from(named.w) {
            return Err(Failure { received: done.holders, ..in_doubt() });
        }
        Ok(Some(WriteDone {
            context: context_of_write(seen, outcome, Some(named.id)),
            w: named.w.into(),
            acks: done.holders,
            sloppy: done.sloppy,
            stamp: outcome.stamp.0,
            session: session.unwrap_or_default(),
            clock: None,
            conditional: None,
        }))
    }
}
