//! Answers the requests of other nodes.
//!
//! Rules:
//! 1. Only a node that has greeted this one and was accepted may ask (`src/node/peers/hello.rs`).
//! 2. Until this node is admitted itself, it answers nothing. It may have lost data, so a missing record
//!    would prove nothing.
//! 3. A peer request is refused if its sender no longer waits for the answer, or if it was on its way for too
//!    long. The sender's monotonic clock decides that, as far as this node knows it. So a wrong wall clock
//!    makes no peer request late.
//! 4. A peer request about a key is refused if this node does not own the key (`src/node/cluster/ownership.rs`),
//!    or if its keyspace was dropped. If a keyspace is made again under the same name, it has another id. So
//!    it is never mistaken for the old one. Only the withdrawal of an offer needs no owner.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::mpsc;

use super::replica::{Replica, role_of_fetch, role_of_store, tree_of};
use super::standing::OwnStanding;
use super::workers::OwnWorkers;
use crate::antientropy::exchange::ItemsCompared;
use crate::api::guard::Permitted;
use crate::api::touch::KeyRequest as _;
use crate::net::transport::BoxFuture;
use crate::node::antientropy::own::OwnTrees;
use crate::node::antientropy::runs::Runs;
use crate::node::cluster::decrees::EditFailure;
use crate::node::cluster::maps::Maps;
use crate::node::cluster::ownership::{Ownership, Role};
use crate::node::history::History;
use crate::node::host::tasks::spawn_boxed;
use crate::node::peers::hello::{Handshakes, OTHER_FOUNDING};
use crate::node::rebalance::source::Source;
use crate::node::requests::Coordinator;
use crate::quorum::consent::Kind;
use crate::replica::fetch::Have;
use crate::ring::aside::Completeness;
use crate::ring::decree;
use crate::ring::history::staged;
use crate::ring::layout::ClusterMap;
use crate::ring::release::{Disagreement, ReleaseLevel, check_reads};
use crate::ring::transition::plans::StagedChange;
use crate::ring::transition::staging::ClusterEdit;
use crate::rpc::link::Introduction as _;
use crate::rpc::messages::forward::Forward;
use crate::rpc::messages::hello::{Hello, HelloRefusal, PeerClocks, Welcome};
use crate::rpc::messages::maps::{Decree, Newcomer};
use crate::rpc::messages::records::FetchReason;
use crate::rpc::messages::{Asked, PeerRefusal, PeerRequest, Reason, Reply};
use crate::rpc::service::{PeerHandler, Sender};
use crate::types::ids::{KeyspaceId, MapVersion, NodeId, Nonce, TreeId};
use crate::types::key::Key;
use crate::types::time::Mono;
use crate::version::hlc::Stamp;

const NOT_ADMITTED: &str = "this node is not yet admitted by its peers";

/// The node as other nodes see it.
pub struct Peers {
    /// Which nodes may ask.
    pub handshakes: Arc<Handshakes>,
    /// Where Redis clients reach this node; empty if they can't.
    pub redis_address: String,
    /// What this node owns.
    pub ownership: Ownership,
    /// The records of this node.
    pub replica: Arc<Replica>,
    /// Gives other nodes the records that they lack.
    pub source: Arc<Source>,
    /// Runs the writes that other nodes forward.
    pub coordinator: Arc<Coordinator>,
    /// Files the changes that other nodes report.
    pub history: Arc<History>,
    /// The largest value in bytes, by the configuration.
    pub value_limit: usize,
    /// The cluster map.
    pub maps: Arc<Maps>,
    /// The name of the cluster. Empty if this node does not know it.
    pub cluster_name: String,
    /// This node's part in repairs.
    pub runs: Arc<Runs>,
    /// Reports how well this node's data agrees with that of its peers.
    pub standing: Arc<OwnStanding>,
    /// The background jobs of this node.
    pub workers: Arc<OwnWorkers>,
    /// Whether this node is admitted.
    pub is_admitted: Arc<AtomicBool>,
    /// The peer requests that are based on a newer cluster map than the one here, and the withdrawals that must stay behind them.
    pub ahead: mpsc::UnboundedSender<(Sender, Asked)>,
}

/// Answers the peer requests that are based on a newer cluster map, for as long as the node runs. Before each answer it
/// fetches that map from the asking node.
pub async fn answer_ahead(peers: Arc<Peers>, mut ahead: mpsc::UnboundedReceiver<(Sender, Asked)>) {
    while let Some((from, request)) = ahead.recv().await {
        if peers.is_ahead(&from)
            && let Err(problem) = peers.maps.pull(&peers.replica.links, from.node).await
        {
            tracing::debug!(from = %from.node, problem, "the newer cluster map can't be fetched now");
        }
        // If that has failed, the peer request is refused.
        peers.answer_now(&from, request);
    }
}

impl Peers {
    /// Answers a peer request about a key if this node owns it, and refuses it otherwise.
    fn on_key<Q: PeerRequest>(
        &self,
        from: &Sender,
        keyspace: KeyspaceId,
        key: &Key,
        role: Role,
        reply: Reply<Q>,
        answer: impl FnOnce(crate::storage::schema::StoredKey, Reply<Q>),
    ) {
        match self.ownership.key(from, keyspace, key.clone(), role) {
            Ok(key) => answer(key, reply),
            Err(refusal) => self.refuse(reply, refusal),
        }
    }

    /// The tree of a key from a frame, if this node is its home replica. A refusal is counted.
    fn own_tree(&self, from: &Sender, storage_key: &[u8]) -> Result<TreeId, PeerRefusal> {
        let tree = tree_of_frame(storage_key);
        let checked = self.ownership.check_home_of(from, tree);
        checked.map(|()| tree).inspect_err(|_| _ = self.coordinator.metrics.peer_refusals.inc())
    }

    pub(super) fn refuse<Q: PeerRequest>(&self, reply: Reply<Q>, refusal: PeerRefusal) {
        self.coordinator.metrics.peer_refusals.inc();
        reply.refuse(refusal);
    }

    /// Answers a peer request about trees, outside the threads of the async runtime. The answer is sent when
    /// everything that was read for it is durable.
    fn on_trees<Q: PeerRequest + Sync>(
        &self,
        request: Q,
        reply: Reply<Q>,
        answer: impl FnOnce(&OwnTrees, &ClusterMap, &Q) -> Result<Q::Answer, PeerRefusal> + Send + 'static,
    ) {
        let trees = self.replica.trees.clone();
        let map = self.maps.current();
        let mode = self.replica.links.mode();
        spawn_boxed(async move {
            let committer = trees.committer.clone();
            let answer = mode.run_apart(move || answer(&trees, &map, &request)).await;
            let is_synced = match committer.any_unsynced_group() {
                Some(group) => committer.wait_synced(group).await,
                None => true,
            };
            match answer {
                Some(Ok(_)) | None if !is_synced => reply.refuse(PeerRefusal::storage("a sync has failed")),
                Some(answer) => reply.finish(answer),
                None => reply.refuse(PeerRefusal::storage("the trees can't be read")),
            }
        });
    }

    /// Does the same as [`Peers::on_trees`] for one tree. Refuses the peer request if it is based on other owners of that
    /// tree than those that are known here.
    fn on_agreed_tree<Q: PeerRequest + Sync>(
        &self,
        from: &Sender,
        tree: TreeId,
        request: Q,
        reply: Reply<Q>,
        answer: impl FnOnce(&OwnTrees, &ClusterMap, &Q) -> Result<Q::Answer, PeerRefusal> + Send + 'static,
    ) {
        match self.replica.agrees(from, tree) {
            Ok(()) => self.on_trees(request, reply, answer),
            Err(refusal) => self.refuse(reply, refusal),
        }
    }

    /// Whether a peer request is based on a newer cluster map than the one here.
    fn is_ahead(&self, from: &Sender) -> bool {
        from.owners.is_some_and(|owners| owners.known_since() > self.maps.current().version)
    }

    fn answer_now(&self, from: &Sender, request: Asked) {
        let replica = &self.replica;
        match request {
            // A withdrawal is right under any cluster map.
            Asked::Offer(offer, reply) if offer.terms.kind == Kind::Withdraw => {
                let tree = tree_of_frame(&offer.storage_key);
                replica.offer(from, tree, offer, reply);
            }
            Asked::Offer(offer, reply) => match self.own_tree(from, &offer.storage_key) {
                Ok(tree) => replica.offer(from, tree, offer, reply),
                Err(refusal) => reply.finish(Err(refusal)),
            },
            Asked::Read(read, reply) => match self.own_tree(from, &read.storage_key) {
                Ok(_) => replica.fetch(from, read.storage_key, FetchReason::Read, read.have, reply),
                Err(refusal) => reply.refuse(refusal),
            },
            Asked::ListConsents(request, reply) => replica.list_consents(&request, reply),
            Asked::AwaitPuts(reply) => replica.await_puts(reply),
            Asked::Store(store, reply) => {
                let key = store.key.clone();
                self.on_key(from, store.keyspace, &key, role_of_store(store.reason), reply, |key, reply| {
                    replica.store(from, key, store, reply);
                });
            }
            Asked::Fetch(fetch, reply) => {
                let role = role_of_fetch(fetch.reason);
                self.on_key(from, fetch.keyspace, &fetch.key, role, reply, |key, reply| {
                    replica.fetch(from, key.storage_key, fetch.reason, fetch.have.map(Have::Digest), reply);
                });
            }
            Asked::FindRequest(find, reply) => {
                let role = Role::Fallback(None);
                let key = find.key.clone();
                self.on_key(from, find.keyspace, &key, role, reply, |key, reply| {
                    replica.find_request(from, key, find, reply);
                });
            }
            Asked::Page(fetch, reply) => {
                let checked = match fetch.as_fallback {
                    true => self.ownership.check_fallback_of(from, fetch.page.tree()),
                    false => self.ownership.check_home_of(from, fetch.page.tree()),
                };
                match checked {
                    Ok(()) => replica.page(from, fetch, reply),
                    Err(refusal) => reply.refuse(refusal),
                }
            }
            Asked::Forward(forward, reply) => self.forward(from, *forward, reply),
            Asked::CompareRoots(request, reply) => {
                let node = from.node;
                self.on_trees(request, reply, move |trees, map, q| Ok(trees.compare_roots(node, map, q)));
            }
            Asked::CompareNodes(request, reply) => {
                let node = from.node;
                self.on_agreed_tree(from, request.tree, request, reply, move |trees, map, q| {
                    trees.compare_nodes(node, map, q)
                });
            }
            Asked::CompareLists(request, reply) => {
                let node = from.node;
                let compare =
                    move |trees: &OwnTrees, map: &ClusterMap, q: &_| -> Result<Vec<ItemsCompared>, _> {
                        trees.compare_lists(node, map, q)
                    };
                self.on_agreed_tree(from, request.tree, request, reply, compare);
            }
            Asked::FetchRecords(request, reply) => {
                let node = from.node;
                self.on_agreed_tree(from, request.tree, request, reply, move |trees, map, q| {
                    trees.fetch_records(node, map, q)
                });
            }
            Asked::TransferRecords(request, reply) => match replica.agrees(from, request.tree) {
                Ok(()) => self.source.answer(&self.maps.current(), request, reply),
                Err(refusal) => self.refuse(reply, refusal),
            },
            Asked::Salvage(request, reply) => self.source.salvage(from.owners, request, reply),
            Asked::Copies(request, reply) => reply.send(replica.copies(&request)),
            Asked::JudgeDead(request, reply) => replica.judge_dead(from, request, reply),
            Asked::PurgeDead(request, reply) => replica.purge_dead(from, request, reply),
            Asked::Hints(reply) => reply.send(replica.hints.answer()),
            Asked::RunRepair(run, reply) => reply.finish(self.runs.answer(&run)),
            Asked::Standing(reply) => reply.send(self.standing.report(&self.maps.current())),
            Asked::History(request, reply) => reply.send(self.standing.history.since(request.from)),
            Asked::Largest(reply) => reply.send(self.standing.largest.borrow().clone()),
            Asked::Disk(reply) => reply.send(self.standing.disk.report()),
            Asked::Usage(request, reply) => reply.send(self.coordinator.quotas.own_usage(&request)),
            Asked::Workers(request, reply) => reply.finish(self.workers.answer(&request)),
            Asked::Acceptor(request, reply) => self.ask_acceptor(from, request, reply),
            Asked::Annexes(request, reply) => self.ask_annexes(&request, reply),
            Asked::Runner(request, reply) => {
                reply.send(self.coordinator.consensus.attempts.lock().is_retired(&request.0))
            }
            Asked::Propose(request, reply) => self.propose(from, *request, reply),
            Asked::Fence(request, reply) => self.fence(request, reply),
            Asked::FileChanges(request, reply) => self.file_changes(from, request, reply),
            Asked::ListJournal(request, reply) => self.list_journal(request, reply),
            Asked::FetchListed(request, reply) => self.fetch_listed(from, request, reply),
            Asked::BackupMarks(marks, reply) => self.merge_backups(marks, reply),
            Asked::Notes(request, reply) => reply.send(self.coordinator.own_notes(request)),
            Asked::SiteMarks(marks, reply) => reply.send(self.standing.sites.merge(marks)),
            Asked::ListEntries(request, reply) => self.list_entries(from, request, reply),
            Asked::ListBuilds(_, reply) => self.list_builds(reply),
            Asked::Top(reply) => reply.send(self.coordinator.top.report(self.coordinator.clock.mono())),
            Asked::Ping(reply) => reply.send(()),
        }
    }

    /// Runs a write that another node has forwarded.
    fn forward(&self, from: &Sender, forward: Forward, reply: Reply<Forward>) {
        if let Err(refusal) = self.ownership.keyspace(&self.maps.current(), forward.keyspace) {
            return self.refuse(reply, refusal);
        }
        let request = forward.request.within(from.patience().unwrap_or(Duration::MAX));
        let request = Permitted::by_peer(request, forward.keyspace);
        let coordinator = self.coordinator.clone();
        let node = from.node;
        spawn_boxed(async move {
            let tracked =
                coordinator.track_forwarded(node, request.touch().verb, forward.keyspace, &request.key);
            let done = match coordinator.admission.admit_write(&request) {
                Ok(_admitted) => tracked.trace.follow(pin!(coordinator.write(request, false))).await,
                Err(failure) => Err(failure),
            };
            tracked.finish(&done);
            reply.send(done);
        });
    }
}

impl PeerHandler for Peers {
    fn hello(&self, hello: Result<Hello, HelloRefusal>) -> BoxFuture<'_, Welcome> {
        Box::pin(async {
            Welcome { redis_address: self.redis_address.clone(), ..self.handshakes.welcome(hello).await }
        })
    }

    fn accepts(&self, node: NodeId, nonce: Nonce) -> bool {
        self.handshakes.accepts(node, nonce)
    }

    fn is_present(&self, node: NodeId, nonce: Nonce) -> bool {
        self.handshakes.is_present(node, nonce)
    }

    fn called_by(&self, node: NodeId) {
        self.handshakes.called_by(node);
    }

    fn gone(&self, node: NodeId, nonce: Nonce) {
        self.handshakes.gone(node, nonce);
    }

    fn observe_clock(&self, from: NodeId, clocks: PeerClocks) -> Mono {
        self.handshakes.observe_clock(from, clocks)
    }

    fn clock(&self) -> Stamp {
        self.coordinator.committer.with_minter(|minter| minter.clock().last())
    }

    fn value_limit(&self) -> usize {
        self.value_limit
    }

    fn check(&self, from: &Sender, is_ping: bool) -> Result<(), PeerRefusal> {
        if !is_ping && !self.is_admitted.load(Ordering::Acquire) {
            return Err(PeerRefusal::new(Reason::NotServing, NOT_ADMITTED));
        }
        // The greeting is not enough: one of the two nodes may have had no founding id then.
        if self.replica.map.borrow().origin().is_foreign(from.founding) {
            return Err(PeerRefusal::new(Reason::NotServing, OTHER_FOUNDING));
        }
        if from.is_late(self.coordinator.message_age) {
            self.coordinator.metrics.late_operations.inc();
            let why = "its sender no longer waits for the answer, or it was on its way for too long";
            return Err(PeerRefusal::new(Reason::Late, why));
        }
        Ok(())
    }

    fn answer(&self, from: Sender, request: Asked) {
        // A withdrawal must not overtake its offer, which may still wait for a map that has come since.
        let is_withdrawal = matches!(&request, Asked::Offer(offer, _) if offer.terms.kind == Kind::Withdraw);
        match is_withdrawal || self.is_ahead(&from) {
            // If the task has ended, the node stops.
            true => drop(self.ahead.send((from, request))),
            false => self.answer_now(&from, request),
        }
    }

    fn pull_map(&self, have: MapVersion, level: ReleaseLevel) -> Result<Option<Vec<u8>>, Disagreement> {
        let map = self.maps.current();
        check_reads(level, map.level)?;
        Ok((map.version > have).then(|| map.encode()))
    }

    fn cluster_name(&self) -> String {
        self.cluster_name.clone()
    }

    fn completeness(&self) -> (NodeId, Completeness) {
        let committer = &self.coordinator.committer;
        let has_lost = committer
            .storage()
            .upkeep()
            .is_some_and(|upkeep| upkeep.is_salvaging() || !upkeep.lost().is_empty());
        let is_unreadable = self.coordinator.metrics.scrub.unreadable.get() > 0;
        let problems = [
            (!self.is_admitted.load(Ordering::Acquire), "is starting"),
            (self.maps.refill.is_filling(), "is being refilled"),
            (!self.maps.votes(), "has a new disk and does not vote yet"),
            (committer.with_copies(|copies| copies.has_gaps()), "has missed a change of owners"),
            (has_lost || is_unreadable || committer.has_failed(), "has damaged files"),
            (committer.damaged().0 > 0, "has damaged records"),
        ];
        let problem = problems.into_iter().find(|(applies, _)| *applies);
        (self.coordinator.me, problem.map_or(Ok(()), |(_, why)| Err(why.into())))
    }

    fn decree(&self, decree: Decree) -> BoxFuture<'_, Result<decree::Reply, PeerRefusal>> {
        Box::pin(async move {
            if !self.is_admitted.load(Ordering::Acquire)
                && !self.maps.is_for_founder(&self.replica.links, &decree)
            {
                return Err(PeerRefusal::new(Reason::NotServing, NOT_ADMITTED));
            }
            self.maps.answer_decree(decree).await
        })
    }

    fn join(&self, newcomer: Newcomer) -> BoxFuture<'_, Result<(), PeerRefusal>> {
        Box::pin(async move {
            if !self.is_admitted.load(Ordering::Acquire) {
                return Err(PeerRefusal::new(Reason::NotServing, NOT_ADMITTED));
            }
            let Newcomer { member, level, disk } = newcomer;
            let map = self.maps.current();
            self.replica.links.agree(level).map_err(|why| PeerRefusal::bad_request(why.to_string()))?;
            if map.member(member.id).is_some() {
                return Ok(());
            }
            let id = member.id;
            let change = StagedChange::Add(member);
            // A node that waits for an operator asks again and again.
            let detail = (!map.plans.staged.contains(&change)).then(|| staged(&map, &change));
            // An operator can plan with the new node before the edit of the map returns, so the size of its disk is stored first.
            // Another joining node may remove that entry meanwhile, so it is stored again after the edit.
            self.standing.disk.note_newcomer(&map, id, disk);
            match self.maps.edit_cluster(&self.replica.links, &ClusterEdit::Stage(change), None, None).await {
                Ok(map) => {
                    if detail.is_some() {
                        self.maps.env.audit.by_node("change nodes", detail);
                    }
                    self.standing.disk.note_newcomer(&map, id, disk);
                    Ok(())
                }
                // A newer map, which came in the meantime, has the node.
                Err(EditFailure::Refused(_)) if self.maps.current().member(id).is_some() => Ok(()),
                Err(EditFailure::Refused(error)) => Err(PeerRefusal::bad_request(error.to_string())),
                Err(EditFailure::Failed(failure)) => {
                    Err(PeerRefusal::new(Reason::NotServing, failure.problem()))
                }
            }
        })
    }
}

fn tree_of_frame(storage_key: &[u8]) -> TreeId {
    tree_of(storage_key).expect("the keys of a frame are checked when it is decoded")
}
