//! Answers the requests of operators: the state of the cluster, its hints, and the replicas of a key. Also
//! changes keyspaces and starts repairs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;

use super::changes::{describe_edit, describe_keyspace_change};
use super::clients::NodeService;
use super::index::index_views;
use super::repair::{ClusterRepair, selection};
use super::standing::ClusterStanding;
use crate::antientropy::proofs::{ALONE, add};
use crate::api::guard::{AsAdmin, AsMonitor, AsUserAdmin, Entry};
use crate::api::index::IndexView;
use crate::api::top::ClusterTop;
use crate::api::valid::Valid;
use crate::api::{
    ChangeKeyspaceError, ChangeNodesError, ChangeUserError, ClusterHandler, CreateKeyspaceError,
    ExplainRequest, ExplainView, HintsView, NewKeyspaceRequest, NodeView, NodeWorkersView, Observed,
    RepairProgress, RepairRequest, StatusView, UserChanged, UserRequest,
};
use crate::hinted::kept::KeptHints;
use crate::net::transport::BoxFuture;
use crate::node::admission::Serving;
use crate::node::cluster::decrees::{ChangeError, EditFailure, decided_but};
use crate::node::host::tasks::spawn_boxed;
use crate::node::peers::last_contact;
use crate::node::peers::links::Contact;
use crate::ring::keyspaces::{Edit, KeyspaceChange, Next, Precondition};
use crate::ring::layout::{ClusterMap, KeyspaceError, Member, NewKeyspace};
use crate::ring::losses::Losses;
use crate::ring::preflist::{is_home, preference_list, with_same_homes};
use crate::ring::served::Working;
use crate::ring::transition::staging::{ClusterEdit, EditError};
use crate::ring::upgrade::Outlook;
use crate::rpc::messages::hello::Release;
use crate::rpc::messages::status::{AskWorkers, RunRepair};
use crate::security::login::Caller;
use crate::security::posture;
use crate::storage::schema::StoredKey;
use crate::telemetry::workers::Work;
use crate::types::error::{Cause, Failure};
use crate::types::ids::{KeyspaceId, MapVersion, NodeId};
use crate::types::policy::Keyspace;
use crate::types::sizes::Size;
use crate::types::time::{Mono, WallMs};

/// How long an operator's request waits for another node.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// Gossip clears a suspicion sooner than this, if its datagrams arrive.
const UNHEARD_AFTER: Duration = Duration::from_secs(5);

impl NodeService {
    pub(super) fn me(&self) -> NodeId {
        self.coordinator.me
    }

    /// The state of a node, as gossip reports it. Before gossip knows the node, its link decides.
    pub(super) fn state_of(&self, node: NodeId) -> &'static str {
        match self.gossip.members().liveness(node) {
            Some(liveness) => liveness.name(),
            None if self.coordinator.is_reachable(node) => "alive",
            None => "down",
        }
    }

    /// The other members that can't be reached.
    fn down(&self, map: &ClusterMap) -> BTreeSet<NodeId> {
        let others = map.layout.members.iter().map(|member| member.id).filter(|id| *id != self.me());
        others.filter(|id| !matches!(self.state_of(*id), "alive" | "suspect")).collect()
    }

    /// For how long a node has been in its state, as far as this node knows.
    fn state_for(&self, node: NodeId) -> Duration {
        let members = self.gossip.members();
        let since = members.peers.get(&node).map(|peer| peer.since);
        // This node itself is alive since its clock began.
        let since = since.or((node == self.me()).then_some(Mono(0)));
        let now = self.coordinator.clock.mono();
        since.map_or(Duration::ZERO, |since| Duration::from_micros(now.micros_since(since)))
    }

    /// Why a node can't do its work, as this node sees it; empty if it can.
    fn problem_of(&self, node: NodeId) -> String {
        if node != self.me() {
            let neighbours = self.coordinator.links.neighbours();
            let other = neighbours.into_iter().find(|other| other.id == node);
            let unreached =
                other.filter(|other| !matches!(other.contact, Contact::Accepted | Contact::Trying));
            return unreached.map(|other| format!("is not reached at {}", other.place())).unwrap_or_default();
        }
        match self.coordinator.admission.serving() {
            Serving::Starting(why) | Serving::StandBy(why) => format!("takes no requests yet: {why}"),
            Serving::Ready => {
                self.unreached.borrow().as_ref().map(|why| format!("is not ready: {why}")).unwrap_or_default()
            }
            Serving::Draining => "is stopping".into(),
        }
    }

    /// The nodes that count for requests. This node always answers itself, also while it takes no requests.
    pub(super) fn working(&self, map: &ClusterMap, standing: &ClusterStanding) -> Working {
        let mut working = standing.working(map);
        if !self.problem_of(self.me()).is_empty() {
            working.remove(&self.me());
        }
        working
    }

    fn node_view(&self, map: &ClusterMap, member: &Member) -> NodeView {
        let mut view = NodeView {
            node_id: member.id.to_string(),
            name: member.name.clone(),
            address: member.address.clone(),
            client_address: String::new(),
            zone: member.zone.clone(),
            state: self.state_of(member.id).to_owned(),
            ownership: map.ownership(member.id),
            hints: 0,
            only_copies: 0,
            disk_bytes: 0,
            durability: String::new(),
            engine: String::new(),
            build: String::new(),
            are_refused_repaired: false,
            map_version: 0,
            hints_delivered: 0,
            hints_per_second: 0,
            hints_refused: 0,
            hints_refusal: String::new(),
            proved: ALONE,
            refill: None,
            damage: None,
            tombstones: None,
            problem: self.problem_of(member.id),
            disk_full: false,
            finished: None,
            failed_reads: None,
            failed_writes: None,
            release: String::new(),
            release_level: 0,
            state_for: self.state_for(member.id),
            incomplete_partitions: 0,
            security: None,
            trends: None,
        };
        let own = || (member.id == self.me()).then(Release::own);
        if let Some(release) = self.coordinator.links.release(member.id).or_else(own) {
            view.release = release.name;
            view.release_level = release.level.0;
        }
        if member.id == self.me() {
            view.client_address.clone_from(&self.client_address);
            view.disk_bytes = self.coordinator.committer.storage().disk_bytes();
            view.durability = self.durability.to_string();
            view.map_version = map.version.0;
        } else if let Some(state) =
            self.gossip.members().peers.get(&member.id).and_then(|p| p.last_state.clone())
        {
            view.client_address = state.report.client_address;
            view.disk_bytes = state.report.disk_bytes;
            view.durability = state.report.durability;
            view.map_version = state.report.map_version.0;
        }
        view
    }

    /// What the cluster waits for before it uses the formats of a newer release; empty if it waits for nothing.
    fn upgrade_text(&self, map: &ClusterMap) -> String {
        let name =
            |node: &NodeId| map.member(*node).map_or_else(|| node.to_string(), |node| node.name.clone());
        match &*self.upgrade.borrow() {
            Outlook::Newest => String::new(),
            Outlook::WaitsFor(nodes) => {
                let nodes: Vec<String> = nodes.iter().map(name).collect();
                format!(
                    "some nodes run a newer release; its formats are used when all nodes run it and are connected: {} \
                     must follow",
                    nodes.join(", ")
                )
            }
            Outlook::Away(nodes) => {
                let nodes: Vec<String> = nodes.iter().map(name).collect();
                format!(
                    "the cluster reaches its next level when all nodes are connected: it waits for {}",
                    nodes.join(", ")
                )
            }
            Outlook::RisesIn(level, left) => format!(
                "in {} s the cluster reaches level {level}; until then each node can go back to an older release",
                left.as_secs()
            ),
        }
    }

    /// Refuses to commit the staged changes if they would leave too little room on a disk. If they can't be committed for
    /// another reason, that is found out later.
    async fn check_room(&self, by: AsMonitor, if_version: Option<MapVersion>) -> Result<(), EditError> {
        let map = self.maps.current();
        let (Ok(next), true) = (map.preview(), if_version.is_none_or(|wanted| map.is_still(wanted))) else {
            return Ok(());
        };
        let observed = self.observed(by, &map).await;
        map.lacks_room(&next, &observed.disks).map_or(Ok(()), |problem| Err(EditError::LacksRoom(problem)))
    }
}

/// The time of the oldest proof among all partitions of which a node has a replica.
fn oldest_of(map: &ClusterMap, proved: &[WallMs], node: NodeId) -> WallMs {
    let groups = with_same_homes(map);
    let mut oldest = ALONE;
    for (partition, at) in map.partitions.all().zip(proved) {
        if groups.iter().any(|group| is_home(map, group[0], partition, node)) {
            add(&mut oldest, *at);
        }
    }
    oldest
}

/// Makes a change, and writes its line of the audit log.
fn audited<'a, T: Send, E: std::fmt::Display + Send>(
    entry: Entry,
    change: impl Future<Output = Result<T, E>> + Send + 'a,
) -> BoxFuture<'a, Result<T, E>> {
    Box::pin(async move {
        let result = change.await;
        entry.finish(&result);
        result
    })
}

impl ClusterHandler for NodeService {
    fn nodes(&self, map: &ClusterMap) -> Vec<NodeView> {
        map.layout.members.iter().map(|member| self.node_view(map, member)).collect()
    }

    fn change_user(
        &self,
        by: AsUserAdmin,
        request: UserRequest,
    ) -> BoxFuture<'_, Result<UserChanged, ChangeUserError>> {
        Box::pin(self.edit_user(by.into(), request))
    }

    fn status(&self, by: AsMonitor) -> BoxFuture<'_, StatusView> {
        Box::pin(async move {
            let map = self.maps.current();
            let (hints, mut standing, (), ()) = tokio::join!(
                self.hints(by),
                self.standing.of_cluster(&map),
                self.standing.backups.exchange(),
                self.standing.sites.exchange()
            );
            let working = self.working(&map, &standing);
            let situation = standing.situation(working.clone(), self.me(), &hints);
            let damaged = standing.damaged(&map);
            let served = map.served_with_damage(&situation, Some(self.me()), &damaged);
            let losses = Losses { map: &map, situation: &situation.with_damage(&damaged) };
            let out_of_reach = standing.out_of_reach(self.me());
            let stop = losses.stop(self.me(), &out_of_reach);
            let survival = losses.survival();
            let named = |(id, size)| Some((map.keyspace_by_id(id)?.name.clone(), size));
            let sizes = standing.sizes(&map).into_iter().filter_map(named).collect();
            let now = self.coordinator.clock.wall();
            let mut security_notes = posture::notes(&standing.postures(&map), now);
            security_notes.extend(map.revocation_note());
            let mut shape_notes = standing.link_notes(&map, &hints);
            shape_notes.extend(map.voter_warning());
            shape_notes.extend(map.partition_warning());
            shape_notes.extend(map.drop_notes());
            let lost = last_contact::of(&self.coordinator.committer, self.down(&map)).await;
            let mut view = |member: &Member| {
                let mut view = self.node_view(&map, member);
                view.proved = oldest_of(&map, &standing.proved, member.id);
                if let Some(lost) = lost.get(&member.id) {
                    view.state_for = view.state_for.max(Duration::from_millis(now.0.saturating_sub(lost.0)));
                }
                if let Some(standing) = standing.nodes.remove(&member.id) {
                    if view.problem.is_empty()
                        && matches!(&*view.state, "suspect" | "down")
                        && view.state_for >= UNHEARD_AFTER
                    {
                        let address = &member.address;
                        view.problem = format!(
                            "answers over TCP, but gossip does not hear it. If this lasts, open UDP in both directions at {address}"
                        );
                    }
                    view.refill = standing.refill;
                    view.damage = standing.damage;
                    view.tombstones = standing.tombstones;
                    view.disk_full = standing.is_disk_full;
                    view.finished = standing.finished;
                    view.failed_reads = standing.failed_reads;
                    view.failed_writes = standing.failed_writes;
                    view.security = standing.security;
                    view.trends = standing.trends;
                    view.engine = standing.engine;
                    view.build = standing.build;
                } else if view.problem.is_empty() && out_of_reach.contains(&member.id) {
                    let me = map.name_of(self.me());
                    view.problem = format!(
                        "is reached by other nodes, but not by {me}: check the network between the two"
                    );
                } else if view.problem.is_empty() && matches!(&*view.state, "alive" | "suspect") {
                    view.problem = "does not answer, or takes no requests yet: see its /readyz".into();
                }
                view.incomplete_partitions =
                    working.get(&member.id).map_or(0, |of| of.unreadable(|_| true).len());
                view.only_copies = hints.only_copies_on(member.id);
                let kept = hints.logs.iter().map(|log| &log.kept);
                let kept = kept.filter(|kept| kept.target == member.id);
                let is_repaired = |kept: &KeptHints| {
                    kept.refused == 0 || kept.refused_at.is_some_and(|at| at < view.proved)
                };
                view.are_refused_repaired = kept.clone().all(is_repaired);
                for kept in kept {
                    view.hints += kept.hints;
                    view.hints_delivered += kept.delivered;
                    view.hints_per_second += kept.per_second;
                    view.hints_refused += kept.refused;
                    if !kept.refusal.is_empty() {
                        view.hints_refusal.clone_from(&kept.refusal);
                    }
                }
                view
            };
            let nodes: Vec<NodeView> = map.layout.members.iter().map(&mut view).collect();
            StatusView {
                backups: self.standing.backups.by_name(),
                sites: self.standing.sites.all(),
                restoring: map
                    .modes
                    .restoring
                    .keys()
                    .filter_map(|id| Some(map.keyspace_by_id(*id)?.name.clone()))
                    .collect(),
                served,
                sizes,
                map_problem: map.vote_problem(&working),
                cluster_id: map.cluster.to_string(),
                layout_version: map.layout.version.0,
                map_version: map.version.0,
                partitions: map.partitions.count(),
                nodes,
                answered_by: self.me().to_string(),
                proved: standing.proved,
                now,
                security_notes,
                shape_notes,
                quota_notes: map.quota_notes(|keyspace| self.quota_used(keyspace)),
                full_quotas: map.full_quotas(|keyspace| self.quota_used(keyspace)),
                survival,
                stop,
                release_level: map.level.0,
                upgrade: self.upgrade_text(&map),
            }
        })
    }

    fn index_builds(&self, _: AsMonitor) -> BoxFuture<'_, Vec<IndexView>> {
        Box::pin(async move {
            let map = self.maps.current();
            if map.modes.indexes.is_empty() {
                Vec::new()
            } else {
                index_views(&map, &self.builds(&map).await)
            }
        })
    }

    fn hints(&self, _: AsMonitor) -> BoxFuture<'_, HintsView> {
        Box::pin(self.all_hints())
    }

    fn top(&self, _: AsMonitor) -> BoxFuture<'_, ClusterTop> {
        Box::pin(super::top::of_cluster(&self.coordinator, self.standing.largest.borrow().clone()))
    }

    fn workers(
        &self,
        _: AsMonitor,
        node: Option<NodeId>,
        begin: Option<(AsAdmin, Work)>,
    ) -> BoxFuture<'_, Vec<NodeWorkersView>> {
        Box::pin(async move {
            let map = self.maps.current();
            let begin = begin.map(|(by, work)| {
                by.begin(None, node.map(|node| map.name_of(node))).finish(&Ok::<_, Failure>(()));
                work
            });
            self.workers.of_cluster(&map, &self.down(&map), node, AskWorkers { begin }).await
        })
    }

    fn observed<'a>(&'a self, _: AsMonitor, map: &'a ClusterMap) -> BoxFuture<'a, Observed> {
        Box::pin(self.observe(map))
    }

    fn silent_newcomers<'a>(&'a self, _: AsMonitor, map: &'a ClusterMap) -> BoxFuture<'a, BTreeSet<NodeId>> {
        Box::pin(self.probe_newcomers(map))
    }

    fn automatic(&self, _: AsMonitor) -> BoxFuture<'_, String> {
        Box::pin(self.automatic_text())
    }

    fn map(&self) -> Arc<ClusterMap> {
        self.maps.current()
    }

    fn quota_used(&self, keyspace: KeyspaceId) -> Size {
        self.coordinator.quotas.used(keyspace)
    }

    fn is_starting(&self) -> bool {
        matches!(self.coordinator.admission.serving(), Serving::Starting(_) | Serving::StandBy(_))
    }

    fn newest_map(&self, _: AsMonitor) -> BoxFuture<'_, Arc<ClusterMap>> {
        Box::pin(self.maps.newest(&self.coordinator.links))
    }

    fn repair(&self, by: AsAdmin, request: RepairRequest) -> Result<mpsc::Receiver<RepairProgress>, Failure> {
        let map = self.maps.current();
        // This only checks that the node serves. The repair itself is no request in progress.
        drop(self.coordinator.admission.admit(0)?);
        let selection = selection(&map, &request).map_err(|refusal| self.guard.unless_behind(refusal))?;
        by.begin(request.keyspace.as_deref(), None).finish(&Ok::<_, Failure>(()));
        let (send, receive) = mpsc::channel(1);
        let repair = ClusterRepair {
            me: self.me(),
            runs: self.runs.clone(),
            links: self.coordinator.links.clone(),
            map,
            request: RunRepair { run: self.env.random(), selection },
        };
        spawn_boxed(repair.run(send));
        Ok(receive)
    }

    fn create_keyspace(
        &self,
        by: AsAdmin,
        request: NewKeyspaceRequest,
    ) -> BoxFuture<'_, Result<(Keyspace, u64), CreateKeyspaceError>> {
        let NewKeyspaceRequest { name, conflicts, n, r, w, sloppy, ttl_ms, modes } = request;
        let change = KeyspaceChange::Create(NewKeyspace { name, conflicts, n, r, w, sloppy, ttl_ms, modes });
        let (name, detail) = describe_keyspace_change(&change);
        let name = name.to_owned();
        audited(by.begin(Some(&name), detail), async move {
            let _admitted = self.coordinator.admission.admit(0).map_err(CreateKeyspaceError::Failed)?;
            self.spread_drop(&name)
                .await
                .map_err(|unheard| CreateKeyspaceError::Failed(unheard.of_reuse()))?;
            let edit = Edit::new(change, None);
            let made = self.maps.change_keyspaces(&self.coordinator.links, edit).await;
            made.map_err(|error| match error {
                ChangeError::Refused(KeyspaceError::Exists(keyspace)) => {
                    CreateKeyspaceError::Exists(keyspace)
                }
                ChangeError::Refused(KeyspaceError::Invalid(invalid)) => {
                    CreateKeyspaceError::Invalid(invalid)
                }
                ChangeError::Refused(KeyspaceError::UnheardDrop(unheard)) => {
                    CreateKeyspaceError::Failed(unheard.of_reuse())
                }
                ChangeError::Refused(_) => CreateKeyspaceError::Failed(decided_but(Cause::TooFewAcks)),
                ChangeError::Failed(failure) => CreateKeyspaceError::Failed(failure),
            })
        })
    }

    fn change_keyspace(
        &self,
        by: AsAdmin,
        change: KeyspaceChange,
        precondition: Precondition,
    ) -> BoxFuture<'_, Result<(Keyspace, u64), ChangeKeyspaceError>> {
        let (name, detail) = describe_keyspace_change(&change);
        audited(by.begin(Some(name), detail), async move {
            let _admitted = self.coordinator.admission.admit(0).map_err(ChangeKeyspaceError::Failed)?;
            // A repeat of a drop that still waits gets the same answer, and not that the keyspace is gone.
            self.await_drop(&change).await?;
            let mut edit = Edit::only_if(change.clone(), precondition);
            let links = &self.coordinator.links;
            let by_own_map = edit.next(&self.maps.current());
            match by_own_map {
                // A program that sets up its keyspaces at each start must also start beside a minority.
                Ok(Next::Done(..)) => _ = self.maps.catch_up(links).await,
                Err(KeyspaceError::Unknown(_) | KeyspaceError::Replaced(_) | KeyspaceError::Index(_)) => {
                    self.maps.catch_up(links).await.map_err(ChangeKeyspaceError::Failed)?;
                }
                Ok(Next::Propose(..)) | Err(_) => {}
            }
            if !self.drain_before(&change).await {
                edit = edit.undrained();
            }
            let edit = edit.at(self.coordinator.clock.wall_range().latest);
            let changed = self.maps.change_keyspaces(links, edit).await;
            self.await_last_drain(&change).await;
            if changed.is_ok() {
                self.await_drop(&change).await?;
            }
            changed.map_err(|error| match error {
                ChangeError::Refused(KeyspaceError::Invalid(invalid)) => {
                    ChangeKeyspaceError::Invalid(invalid)
                }
                ChangeError::Refused(KeyspaceError::UnheardDrop(unheard)) => {
                    ChangeKeyspaceError::Failed(unheard.of_reuse())
                }
                ChangeError::Refused(KeyspaceError::Index(error)) => error.into(),
                ChangeError::Refused(KeyspaceError::Unknown(name)) => ChangeKeyspaceError::Unknown(name),
                ChangeError::Refused(KeyspaceError::InDoubt) => {
                    ChangeKeyspaceError::Failed(decided_but(Cause::TooFewAcks))
                }
                ChangeError::Refused(other) => ChangeKeyspaceError::Conflict(other.to_string()),
                ChangeError::Failed(failure) => ChangeKeyspaceError::Failed(failure),
            })
        })
    }

    fn change_nodes(
        &self,
        by: AsAdmin,
        edit: ClusterEdit,
        if_version: Option<MapVersion>,
    ) -> BoxFuture<'_, Result<Arc<ClusterMap>, ChangeNodesError>> {
        let sees = by.as_monitor();
        audited(by.begin(None, Some(describe_edit(&self.maps.current(), &edit))), async move {
            let _admitted = self.coordinator.admission.admit(0).map_err(ChangeNodesError::Failed)?;
            if let ClusterEdit::Commit(_) = edit {
                self.check_room(sees, if_version).await.map_err(ChangeNodesError::Refused)?;
            }
            let edited = self.edit_nodes(&edit, if_version).await;
            edited.map_err(|failure| match failure {
                EditFailure::Refused(error @ EditError::Moved { wanted, .. }) => {
                    let changes = self.maps.changes_since(wanted);
                    ChangeNodesError::Overtaken(match changes.is_empty() {
                        true => error.to_string(),
                        false => format!("{error}. {changes}"),
                    })
                }
                EditFailure::Refused(error) => ChangeNodesError::Refused(error),
                EditFailure::Failed(failure) => ChangeNodesError::Failed(failure),
            })
        })
    }

    fn explain<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<ExplainRequest>,
    ) -> BoxFuture<'a, Result<ExplainView, Failure>> {
        let (request, entry) = match self.guard.permit(caller, request) {
            Ok(permitted) => permitted,
            Err(failure) => return Box::pin(async { Err(failure) }),
        };
        let (ExplainRequest { keyspace, key }, permit) = request.into_parts();
        audited(entry, async move {
            let judged_by = self.maps.current().version;
            let route = self.coordinator.route(permit, &keyspace, key.partition_key());
            let route = self.maps.confirmed(&self.coordinator.links, judged_by, route).await?;
            let map = route.map.clone();
            let list = preference_list(&map, &route.keyspace, route.partition);
            let key = StoredKey::new(route.partition, route.keyspace.id, key);
            let (replicas, purge_due) = self.replicas_of(&map, &list.homes, &list.fallbacks, &key).await;
            Ok(ExplainView {
                keyspace: route.keyspace.name.clone(),
                partition: route.partition.0.into(),
                position: format!("{:016x}", route.position.0),
                layout_version: map.layout.version.0,
                replicas,
                purge_due,
            })
        })
    }
}
