//! Finds out whether a write without offers was carried out before. `src/quorum/recall.rs` has the rules.

use tokio::sync::mpsc;

use super::Coordinator;
use super::checked::CheckedWrite;
use super::turns::Turn;
use crate::machine::Machine;
use crate::node::host::trace::Trace;
use crate::node::peers::refusals::Refusals;
use crate::quorum::put::id_taken;
use crate::quorum::recall::{Effect, Event, Memory, Plan, Recall};
use crate::replica::requests::WriteOutcome;
use crate::ring::transition::replicas::OwnerList;
use crate::rpc::link::NoAnswer;
use crate::rpc::messages::Reason;
use crate::telemetry::top::timeline::Stage;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::ids::{NodeId, RequestId};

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
    /// Waits until no other attempt of the write is in progress on this node.
    pub(super) async fn take_turn(&self, write: &CheckedWrite<'_>, id: RequestId) -> Result<Turn, Failure> {
        let CheckedWrite { route, w, .. } = *write;
        let trace = Trace::current();
        trace.begin(Stage::Queue, self.clock.mono());
        let taken = tokio::time::timeout(self.left(write.terms.deadline), self.turns.take(id)).await;
        trace.end(Stage::Queue, self.clock.mono(), taken.is_ok());
        taken.map_err(|_| self.unanswered(route, w, Cause::TooFewAcks, Applied::Maybe, route.homes.to_vec()))
    }

    /// Finds the outcome of an earlier attempt; `None` if there was none. `is_first` says that no other attempt was
    /// sent yet. Then the other replicas need not be asked, and the record need not be read. The node still looks among the
    /// ids that it remembers, because the same message may have arrived twice.
    pub(super) async fn earlier_attempt(
        &self,
        write: &CheckedWrite<'_>,
        id: RequestId,
        is_first: bool,
    ) -> Result<Option<Earlier>, Failure> {
        let storage_key = (!is_first).then(|| write.key.storage_key.clone());
        let read =
            self.committer.read(
                self.left(write.terms.deadline),
                move |committer, storage| match &storage_key {
                    None => committer.find_remembered(storage, id),
                    Some(storage_key) => committer.find_request(storage, storage_key, id),
                },
            );
        let trace = Trace::current();
        trace.begin(Stage::Disk, self.clock.mono());
        let own = read.await.map_err(Failure::early)?;
        trace.end(Stage::Disk, self.clock.mono(), own.is_ok());
        let own = own.map_err(|error| Failure::early(Cause::Storage(error.to_string())))?;
        let found = match own {
            Some(outcome) => Some(Earlier { node: self.me, outcome }),
            None if is_first => None,
            None => {
                let found = Box::pin(self.ask_the_others(write, id, &trace)).await;
                trace.stop(self.clock.mono());
                found?
            }
        };
        let fingerprint = found.as_ref().and_then(|earlier| earlier.outcome.fingerprint);
        if fingerprint.is_some_and(|fingerprint| fingerprint != write.fingerprint()) {
            return Err(id_taken().into());
        }
        Ok(found)
    }

    /// Asks the other replicas whether they remember the request. While there are two lists of owners, the request is
    /// new only if it is new by both.
    async fn ask_the_others(
        &self,
        write: &CheckedWrite<'_>,
        id: RequestId,
        trace: &Trace,
    ) -> Result<Option<Earlier>, Failure> {
        let age = write.terms.age(self.clock.mono());
        let mut refusals = Refusals::default();
        let (heard, mut answers) = mpsc::unbounded_channel();
        let mut asked = Vec::new();
        let replicas = write.route.homes.iter().chain(&write.plan.fallbacks).copied();
        for node in replicas.filter(|node| *node != self.me) {
            let heard = heard.clone();
            let sent = self.links.ask_then(node, write.find_request(id, age), None, move |answer| {
                let _ = heard.send((node, answer.answer));
            });
            if sent.is_ok() {
                asked.push(node);
                trace.begin(Stage::Replica(node), self.clock.mono());
            }
        }
        let mut lists =
            self.recalls(write, &asked, self.committer.request_memory(write.route.tree(), age))?;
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
                let homes = write.route.homes.to_vec();
                // Also with a smaller `w`, a majority has to answer.
                let needed = write.w.max(write.route.keyspace.n / 2 + 1);
                let failure = self.unanswered(write.route, needed, Cause::Unavailable, Applied::No, homes);
                return Err(refusals.explain(failure, &write.route.map));
            }
            let until = lists.iter().filter_map(|list| match list.last {
                Effect::Arm(until) => Some(until),
                _ => None,
            });
            let Some(until) = until.min() else { return Ok(None) };
            let heard = tokio::time::timeout(self.left(until), answers.recv()).await;
            if let Ok(Some((node, answer))) = &heard {
                refusals.note(*node, answer);
            }
            events.push(match heard {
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
        write: &CheckedWrite<'_>,
        asked: &[NodeId],
        memory: Memory,
    ) -> Result<Vec<ListRecall>, Failure> {
        let recall = |list: &OwnerList| {
            let is_home = list.nodes.contains(&self.me);
            let counts = |node: &&NodeId| list.nodes.contains(node) || !write.route.homes.contains(node);
            let asked: Vec<NodeId> = asked.iter().filter(counts).copied().collect();
            let (n, w) = (list.nodes.len(), usize::from(list.w(write.terms.level)?));
            let machine = Recall::new(Plan {
                n,
                is_home,
                w,
                memory,
                is_sloppy: write.is_sloppy && (2 * w <= n || !write.plan.fallbacks.is_empty()),
                asked: asked.len(),
                deadline: write.terms.deadline,
            });
            Ok(ListRecall { asked, machine, last: Effect::Arm(write.terms.deadline) })
        };
        write.route.replicas.lists().map(recall).collect::<Result<_, Invalid>>().map_err(Failure::from)
    }
}
