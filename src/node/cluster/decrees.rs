//! Gets new cluster maps decided, and gives this node's votes on the maps that other nodes propose. The
//! protocol is in `src/ring/decree.rs`; this file sends its messages and stores its votes.
//!
//! A vote is durable before it is sent. When a map is decided, its proposer stores it and sends it to all
//! other nodes at once. So a client that creates a keyspace at one node can use it at the next node
//! immediately. A node that misses this message learns about the map by gossip.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;

use super::maps::Maps;
use crate::api::Observed;
use crate::machine::Machine;
use crate::node::host::tasks::spawn_boxed;
use crate::node::peers::links::Links;
use crate::ring::decree::{Acceptor, Answer, Ballot, Effect, Event, Gate, Proposer, Reply, gate};
use crate::ring::keyspaces::{Edit, Next};
use crate::ring::layout::{ClusterMap, KeyspaceError};
use crate::ring::release::ReleaseLevel;
use crate::ring::transition::staging::{ClusterEdit, EditError};
use crate::rpc::messages::maps::{Decree, send_decree};
use crate::rpc::messages::{PeerRefusal, Reason};
use crate::storage::{Batch, schema};
use crate::types::error::{Applied, Cause, Failure, Invalid, Refusal};
use crate::types::ids::{MapVersion, NodeId};
use crate::types::limits::{RETRY_DELAY, TIMEOUT_DEFAULT};
use crate::types::policy::Keyspace;

/// How long the proposer waits for each answer of a voter.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the proposer waits for the other nodes to store a decided map.
const LEARN_TIMEOUT: Duration = Duration::from_millis(500);
/// How often a change is proposed. Each time that another node's map is decided first, the change is tried
/// again on top of that map.
const ATTEMPTS: u32 = 16;

/// Why a change of the keyspaces failed.
pub enum ChangeError {
    /// The change is not possible, or not any more. For example, the keyspace exists already.
    Refused(KeyspaceError),
    /// The change could not be decided.
    Failed(Failure),
}

/// Why a change of the cluster's nodes failed.
#[derive(Debug)]
pub enum EditFailure {
    /// The change is not possible, or not any more.
    Refused(EditError),
    /// The change could not be decided.
    Failed(Failure),
}

/// The result of a proposal.
enum ProposalOutcome {
    /// The proposed map was decided.
    Ours,
    /// Another map was decided. `ours_has_lost` says that the proposed map surely was not. If it is false,
    /// the proposed map may have been decided as an earlier version.
    Theirs { map: ClusterMap, ours_has_lost: bool },
    /// Too few voters answered. The value says whether the proposed map may still be decided.
    Unreachable(Applied),
}

impl Maps {
    /// Answers a message of another node that proposes a map: votes on the map, or stores it if it is
    /// decided.
    pub async fn answer_decree(&self, decree: Decree) -> Result<Reply, PeerRefusal> {
        let refused = |cause: Cause| match cause {
            Cause::Invalid(invalid) => PeerRefusal::bad_request(invalid.to_string()),
            Cause::Storage(problem) | Cause::InDoubt(problem) => PeerRefusal::storage(problem),
            cause => PeerRefusal::new(Reason::NotServing, cause.to_string()),
        };
        match decree {
            Decree::Prepare { version, ballot } => self.vote(version, ballot, None).await.map_err(refused),
            Decree::Accept { version, ballot, map } => {
                if self.decode_map(&map)?.version != version {
                    return Err(PeerRefusal::bad_request("map: has another version than the decree"));
                }
                self.vote(version, ballot, Some(map)).await.map_err(refused)
            }
            Decree::Learn { map } => {
                self.adopt(self.decode_map(&map)?).await.map_err(refused)?;
                Ok(Reply::Accepted)
            }
        }
    }

    fn decode_map(&self, bytes: &[u8]) -> Result<ClusterMap, PeerRefusal> {
        let map = ClusterMap::decode(bytes).map_err(|bad| PeerRefusal::bad_request(format!("map: {bad}")))?;
        match map.cluster == self.current().cluster {
            true => Ok(map),
            false => Err(PeerRefusal::bad_request("map: belongs to another cluster")),
        }
    }

    /// Votes on version `asked`. Without a `value` the vote is a promise, and with one it is an acceptance.
    async fn vote(&self, asked: MapVersion, ballot: Ballot, value: Option<Bytes>) -> Result<Reply, Cause> {
        let mut slot = self.acceptor.lock().await;
        let current = self.current();
        match gate(current.version, asked) {
            Gate::Open => {}
            Gate::Decided => return Ok(Reply::Decided(current.encode().into())),
            Gate::Behind => return Ok(Reply::Behind(current.version)),
        }
        if let Some(barrier) = self.refill.abstains(asked, current.voters().count()) {
            let problem =
                format!("this node has lost its disk, and votes only on maps above version {barrier}");
            return Err(Cause::NotServing(problem));
        }
        // An old process may outlive its replacement. It votes only on the maps up to the one that retires
        // it, so the replacement waits for that map. It waits only during its refill, because the map may be
        // frozen, and only if the other voters are a majority.
        let shares_its_vote = self.refill.is_filling() && self.due_floor().is_some();
        if self.is_retired() || (shares_its_vote && current.voters().count() > 2) {
            return Err(Cause::NotServing("another data directory may have the vote of this node".into()));
        }
        if let Some(bytes) = &value {
            let level = check_proposal(&current, bytes).map_err(Cause::Invalid)?;
            // The accepted map is stored too, and it may already be decided.
            self.make_room(level).await?;
        }
        let mut acceptor = match slot.take().filter(|acceptor| acceptor.version() == asked) {
            Some(acceptor) => acceptor,
            None => self.stored_acceptor(asked).await?,
        };
        assert_eq!(acceptor.version(), asked, "a vote on one version of the map would count for another");
        let Answer { reply, persist } = match value {
            None => acceptor.handle_prepare(ballot),
            Some(value) => acceptor.handle_accept(ballot, value),
        };
        if persist {
            let key = schema::meta_key(schema::META_DECREE);
            let mut batch = Batch::new();
            batch.put(key.clone(), schema::seal(&key, &acceptor.encode()));
            self.committer.write(batch).await?;
        }
        *slot = Some(acceptor);
        Ok(reply)
    }

    /// The stored vote, if it is for this version. Otherwise a new one.
    async fn stored_acceptor(&self, asked: MapVersion) -> Result<Acceptor, Cause> {
        let key = schema::meta_key(schema::META_DECREE);
        let damaged = |problem: String| Cause::Storage(format!("the vote on the cluster map: {problem}"));
        let value = self.committer.get(&key).await.map_err(|e| damaged(e.to_string()))?;
        let Some(value) = value else { return Ok(Acceptor::new(asked)) };
        let body = schema::open(&key, &value).map_err(|d| damaged(d.to_string()))?;
        let stored = Acceptor::decode(body).map_err(|bad| damaged(bad.to_string()))?;
        Ok(if stored.version() == asked { stored } else { Acceptor::new(asked) })
    }

    /// Comes before a change that is refused, or found needless, without a vote. Fails if no majority tells its map.
    pub async fn catch_up(&self, links: &Links) -> Result<Arc<ClusterMap>, Failure> {
        let decided = self.decided(links, TIMEOUT_DEFAULT).await;
        decided.ok_or_else(|| unreachable(Applied::No, self.current().voters().count(), self, links))
    }

    /// Creates, changes or drops a keyspace. To do that, it proposes new maps until one with the change is
    /// decided, or until the change is not possible any more. Returns the keyspace as it is now, or as it was
    /// before it was dropped, and the version of the map that says so.
    pub async fn change_keyspaces(
        self: &Arc<Maps>,
        links: &Arc<Links>,
        mut edit: Edit,
    ) -> Result<(Keyspace, u64), ChangeError> {
        for _ in 0..ATTEMPTS {
            let current = self.current();
            let (next, keyspace) = match edit.next(&current).map_err(ChangeError::Refused)? {
                Next::Propose(next, keyspace) => (next, keyspace),
                Next::Done(keyspace, version) => return Ok((keyspace, version.0)),
            };
            let version = next.version.0;
            match self.propose(links, &current, next).await.map_err(ChangeError::Failed)? {
                ProposalOutcome::Ours => return Ok((keyspace, version)),
                ProposalOutcome::Theirs { map, ours_has_lost } => {
                    if !ours_has_lost {
                        edit.is_in_doubt(keyspace);
                    }
                    self.adopt(map).await.map_err(|cause| ChangeError::Failed(decided_but(cause)))?;
                }
                ProposalOutcome::Unreachable(applied) => {
                    let voters = current.voters().count();
                    return Err(ChangeError::Failed(unreachable(applied, voters, self, links)));
                }
            }
        }
        let others = Cause::Overloaded(RETRY_DELAY);
        let failure = if edit.may_be_made() { decided_but(others) } else { Failure::early(others) };
        Err(ChangeError::Failed(failure))
    }

    /// Whether this node votes on the next map. It does not for a while after it has lost its disk.
    pub fn votes(&self) -> bool {
        let map = self.current();
        let next = MapVersion(map.version.0.saturating_add(1));
        self.refill.abstains(next, map.voters().count()).is_none()
    }

    /// Proposes maps until one retires the lost disk of this node, and has at least this version. The node
    /// needs that version before it may vote (`src/replica/refill.rs`).
    pub async fn reach(self: &Arc<Maps>, links: &Arc<Links>, version: MapVersion) {
        for _ in 0..ATTEMPTS {
            let current = self.current();
            let floor = self.due_floor();
            if current.version >= version && floor.is_none() {
                return;
            }
            let next = MapVersion(current.version.0 + 1);
            let mut next = ClusterMap { version: next, ..(*current).clone() };
            if let Some(floor) = floor {
                next.raise_floor(self.me, floor);
            }
            match self.propose(links, &current, next).await {
                Ok(ProposalOutcome::Ours) => {}
                Ok(ProposalOutcome::Theirs { map, .. }) => {
                    if self.adopt(map).await.is_err() {
                        return;
                    }
                }
                Ok(ProposalOutcome::Unreachable(_)) | Err(_) => return,
            }
        }
    }

    /// Proposes the map that `next` makes from the newest one, until it is decided, or until `next` finds nothing to change. Its
    /// second argument says whether an earlier proposal may have been decided without this node knowing.
    pub async fn change<E: From<Failure>>(
        self: &Arc<Maps>,
        links: &Arc<Links>,
        next: impl Fn(&ClusterMap, bool) -> Result<Option<ClusterMap>, E>,
    ) -> Result<(), E> {
        let mut is_in_doubt = false;
        for _ in 0..ATTEMPTS {
            let current = self.current();
            let Some(next) = next(&current, is_in_doubt)? else { return Ok(()) };
            match self.propose(links, &current, next).await? {
                ProposalOutcome::Ours => return Ok(()),
                ProposalOutcome::Theirs { map, ours_has_lost } => {
                    is_in_doubt |= !ours_has_lost;
                    self.adopt(map).await.map_err(decided_but)?;
                }
                ProposalOutcome::Unreachable(applied) => {
                    let applied = if is_in_doubt { Applied::Maybe } else { applied };
                    return Err(unreachable(applied, current.voters().count(), self, links).into());
                }
            }
        }
        let others = Cause::Overloaded(RETRY_DELAY);
        Err(if is_in_doubt { decided_but(others) } else { Failure::early(others) }.into())
    }

    /// Puts this node's new address, given as `host:port`, into the cluster map. Trying again does no harm, because
    /// the map either has the address or not.
    pub async fn change_address(self: &Arc<Maps>, links: &Arc<Links>, address: &str) -> Result<(), Failure> {
        self.change(links, |map, _| Ok(map.with_address(self.me, address)?)).await
    }

    /// Makes a change that an operator wants for the nodes of the cluster. Returns the map with the change. If the
    /// state of the nodes was `observed`, a commit lets keyspaces grow too (`src/ring/growth.rs`).
    pub async fn edit_cluster(
        self: &Arc<Maps>,
        links: &Arc<Links>,
        edit: &ClusterEdit,
        if_version: Option<MapVersion>,
        observed: Option<&Observed>,
    ) -> Result<Arc<ClusterMap>, EditFailure> {
        for _ in 0..ATTEMPTS {
            let current = self.current();
            let next = match (edit, observed) {
                (ClusterEdit::Abort, _) | (_, None) => current.edited(edit, if_version),
                (_, Some(seen)) => current.with_growth(&seen.working, &seen.disks).edited(edit, if_version),
            };
            let Some(next) = next.map_err(EditFailure::Refused)? else { return Ok(current) };
            match self.propose(links, &current, next).await.map_err(EditFailure::Failed)? {
                ProposalOutcome::Ours => return Ok(self.current()),
                ProposalOutcome::Theirs { map, .. } => {
                    self.adopt(map).await.map_err(|cause| EditFailure::Failed(decided_but(cause)))?;
                }
                ProposalOutcome::Unreachable(applied) => {
                    let voters = current.voters().count();
                    return Err(EditFailure::Failed(unreachable(applied, voters, self, links)));
                }
            }
        }
        Err(EditFailure::Failed(Failure::early(Cause::Overloaded(RETRY_DELAY))))
    }

    /// Proposes the next map of a change that goes on. If another map wins, the caller looks again.
    pub async fn propose_step(
        self: &Arc<Maps>,
        links: &Arc<Links>,
        current: &ClusterMap,
        next: ClusterMap,
    ) -> Result<(), Failure> {
        match self.propose(links, current, next).await? {
            ProposalOutcome::Ours => Ok(()),
            ProposalOutcome::Theirs { map, .. } => self.adopt(map).await.map_err(decided_but),
            ProposalOutcome::Unreachable(applied) => {
                Err(unreachable(applied, current.voters().count(), self, links))
            }
        }
    }

    /// Proposes `next` as the map after `current`. If it is decided, stores it and sends it to all other
    /// nodes.
    async fn propose(
        self: &Arc<Maps>,
        links: &Arc<Links>,
        current: &ClusterMap,
        next: ClusterMap,
    ) -> Result<ProposalOutcome, Failure> {
        let next = next.proposed_by(self.me, self.env.random());
        let value = Bytes::from(next.encode());
        let decided = self.run_proposer(links, current, next.version, value.clone()).await;
        match decided {
            Effect::Decided(ref map) => {
                assert_eq!(*map, value, "this node would adopt a map that was not decided");
                self.adopt(next).await.map_err(decided_but)?;
                self.tell_all(links, current).await;
                Ok(ProposalOutcome::Ours)
            }
            Effect::Lost(ref other) | Effect::Overtaken(ref other) => {
                let map = ClusterMap::decode(other);
                let map = map.map_err(|bad| decided_but(Cause::Storage(bad.to_string())))?;
                if map == next {
                    self.adopt(map).await.map_err(decided_but)?;
                    return Ok(ProposalOutcome::Ours);
                }
                // If the other map has the same version as ours, ours has lost. A later map does not say
                // which map won before it.
                let ours_has_lost = matches!(decided, Effect::Lost(_)) || map.version == next.version;
                Ok(ProposalOutcome::Theirs { map, ours_has_lost })
            }
            Effect::Unreachable(applied) => Ok(ProposalOutcome::Unreachable(applied)),
            other => unreachable!("the proposer does not end with {other:?}"),
        }
    }

    /// Runs the proposer until it ends, and returns its last effect.
    async fn run_proposer(
        self: &Arc<Maps>,
        links: &Arc<Links>,
        current: &ClusterMap,
        version: MapVersion,
        value: Bytes,
    ) -> Effect {
        let voters: Vec<NodeId> = current.voters().collect();
        let mut proposer = Proposer::new(self.me, voters, value, self.env.random());
        let (send, mut receive) = mpsc::unbounded_channel();
        let mut effects = Vec::new();
        let mut alarm = None;
        proposer.step(self.env.clock.mono(), Event::Start, &mut effects);
        loop {
            for effect in effects.drain(..).collect::<VecDeque<_>>() {
                match effect {
                    Effect::Prepare { to, ballot } => self.ask(links, to, version, ballot, None, &send),
                    Effect::Accept { to, ballot, value } => {
                        self.ask(links, to, version, ballot, Some(value), &send);
                    }
                    Effect::Arm(delay) => alarm = Some(tokio::time::Instant::now() + delay),
                    end => return end,
                }
            }
            let wait = async {
                match alarm {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            let event = tokio::select! {
                biased;
                event = receive.recv() => event.expect("this function holds a sender"),
                () = wait => {
                    alarm = None;
                    Event::Timeout
                }
            };
            proposer.step(self.env.clock.mono(), event, &mut effects);
        }
    }

    /// Asks one voter, which may be this node. The answer becomes an event of the proposer.
    fn ask(
        self: &Arc<Maps>,
        links: &Arc<Links>,
        to: NodeId,
        version: MapVersion,
        ballot: Ballot,
        value: Option<Bytes>,
        events: &mpsc::UnboundedSender<Event>,
    ) {
        let maps = self.clone();
        let links = links.clone();
        let events = events.clone();
        spawn_boxed(async move {
            let reply = if to == maps.me {
                maps.vote(version, ballot, value).await.ok()
            } else {
                let decree = match value {
                    None => Decree::Prepare { version, ballot },
                    Some(map) => Decree::Accept { version, ballot, map },
                };
                call(&links, to, decree, STEP_TIMEOUT).await
            };
            // A voter with a slow disk may not have stored the last map in time. It would be behind in each further ballot too.
            if matches!(reply, Some(Reply::Behind(_))) {
                let map = maps.current().encode().into();
                call(&links, to, Decree::Learn { map }, STEP_TIMEOUT).await;
            }
            let event = match reply {
                Some(reply) => Event::Reply { from: to, ballot, reply },
                None => Event::Failed { from: to, ballot },
            };
            let _ = events.send(event);
        });
    }

    /// Sends the current map to all other nodes, also to those that were members only `before`: they must learn that they
    /// have left. Returns those that have not confirmed it.
    pub async fn tell_all(&self, links: &Arc<Links>, before: &ClusterMap) -> BTreeSet<NodeId> {
        let now = self.current();
        let members = before.layout.members.iter().chain(&now.layout.members).map(|member| member.id);
        self.tell(links, members.filter(|node| *node != self.me).collect()).await
    }

    /// Sends the current map to these nodes. Waits until they have stored it, but only for a short time. Returns
    /// those that have not confirmed it.
    pub async fn tell(&self, links: &Arc<Links>, mut behind: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut calls = tokio::task::JoinSet::new();
        let map = self.current();
        let encoded = Bytes::from(map.encode());
        for to in behind.clone() {
            let links = links.clone();
            let decree = Decree::Learn { map: encoded.clone() };
            calls.spawn(async move { call(&links, to, decree, LEARN_TIMEOUT).await.map(|_| to) });
        }
        while let Some(ended) = calls.join_next().await {
            if let Ok(Some(node)) = ended {
                behind.remove(&node);
                let mut confirmed = self.confirmed.lock();
                let known = confirmed.entry(node).or_insert(map.version);
                *known = map.version.max(*known);
            }
        }
        behind
    }
}

/// Checks whether a map may follow the current one, and returns its level. Each voter checks the maps that it accepts,
/// so no proposer has to be trusted.
fn check_proposal(current: &ClusterMap, bytes: &[u8]) -> Result<ReleaseLevel, Invalid> {
    let next = ClusterMap::decode(bytes).map_err(|bad| Invalid::new("map", bad.to_string()))?;
    current.check_next(&next)?;
    Ok(next.level)
}

/// Sends a message of a proposer to another node. Returns `None` if there is no answer.
async fn call(links: &Links, to: NodeId, decree: Decree, within: Duration) -> Option<Reply> {
    let answer = send_decree(links.channel(to)?, decree, within).await;
    answer.inspect_err(|error| tracing::debug!(%to, %error, "a decree got no answer")).ok()
}

/// A failure after which the change may still have been made: a map with it may be decided, but this node
/// does not know it or could not store it.
pub fn decided_but(cause: Cause) -> Failure {
    Failure { applied: Applied::Maybe, ..Failure::early(cause) }
}

fn unreachable(applied: Applied, voters: usize, maps: &Maps, links: &Links) -> Failure {
    let map = maps.current();
    let others = map.layout.members.iter().map(|m| m.id).filter(|id| *id != maps.me);
    too_few_votes(applied, voters, &map, maps.me, others.filter(|id| links.up(*id).is_none()).collect())
}

/// `silent` may have members without a vote, such as nodes that are joining.
fn too_few_votes(
    applied: Applied,
    voters: usize,
    map: &ClusterMap,
    me: NodeId,
    silent: Vec<NodeId>,
) -> Failure {
    let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    let why = "too few nodes vote on the cluster map, and `quoral status` says why";
    Failure {
        cause: if applied == Applied::No { Cause::Unavailable } else { Cause::TooFewAcks },
        text: None,
        applied,
        required: count(voters / 2 + 1),
        received: 0,
        alive: count(map.voters().filter(|id| !silent.contains(id)).count()),
        layout_version: map.layout.version,
        silent,
        refusals: [Refusal { node: me, name: map.name_of(me), why: why.into() }].into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::samples;

    #[test]
    fn only_voters_count_as_alive() {
        let mut map = samples::map(6);
        map.plans.voteless.extend([4, 5, 6].map(NodeId));
        for silent in [&[2, 3][..], &[2, 3, 4], &[2, 3, 4, 5, 6]] {
            let silent = silent.iter().copied().map(NodeId).collect();
            let failure = too_few_votes(Applied::No, 3, &map, NodeId(1), silent);
            assert_eq!((failure.required, failure.alive), (2, 1), "{:?}", failure.silent);
        }
    }
}
