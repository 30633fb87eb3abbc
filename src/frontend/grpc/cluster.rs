//! `quoral.v1.Cluster`: the service for operators.

use std::pin::Pin;
use std::sync::Arc;

use futures_core::Stream;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

use super::call::split;
use super::{convert, identity, plan};
use crate::api::feed::SiteStatus;
use crate::api::guard::{AsAdmin, AsMonitor};
use crate::api::index::IndexView;
use crate::api::{
    ChangeKeyspaceError, ClusterHandler, CreateKeyspaceError, ExplainRequest, HistoryHandler, NodeView,
    NodeWorkersView,
};
use crate::proto::{self, cluster_server::Cluster};
use crate::report::top;
use crate::ring::keyspaces::{KeyspaceChange, Precondition};
use crate::ring::layout::ClusterMap;
use crate::ring::losses::{Stop, Survival};
use crate::ring::served::Served;
use crate::ring::sites::Site;
use crate::security::login::{Caller, Need};
use crate::telemetry::workers::Work;
use crate::types::error::{Cause, Failure, Invalid, quoted};
use crate::types::ids::{KeyspaceId, MapVersion};
use crate::types::index::Build;
use crate::types::key::Key;
use crate::types::policy::Keyspace;
use crate::types::policy::{VOLUME_PREFIX, check_long_name};
use crate::types::time::WallMs;
use crate::wire::history::histories_status;
use crate::wire::reports;

/// The gRPC service `Cluster` of one node.
pub struct ClusterService<H> {
    node: Arc<H>,
}

impl<H: ClusterHandler> ClusterService<H> {
    /// Makes the service that passes requests to `node`.
    pub fn new(node: Arc<H>) -> ClusterService<H> {
        ClusterService { node }
    }

    fn keyspace_info(&self, map: &ClusterMap, keyspace: &Keyspace) -> proto::KeyspaceInfo {
        let info = convert::keyspace_info(map, keyspace);
        if info.quota_bytes == 0 {
            return info;
        }
        let used = self.node.quota_used(keyspace.id);
        proto::KeyspaceInfo { quota_used_bytes: used.bytes, quota_counting: !used.is_counted, ..info }
    }

    fn now(&self) -> WallMs {
        (self.node.guard().now)().believed
    }

    fn monitor(&self, caller: &Caller, what: &'static str) -> Result<AsMonitor, Status> {
        self.node.guard().monitor(caller, what).map_err(|failure| convert::status(&failure))
    }

    fn monitor_or_client(&self, caller: &Caller) -> Result<Option<AsMonitor>, Status> {
        self.node.guard().monitor_or_client(caller).map_err(|failure| convert::status(&failure))
    }

    fn admin(&self, caller: &Caller, what: &'static str) -> Result<AsAdmin, Status> {
        self.node.guard().admin(caller, what).map_err(|failure| convert::status(&failure))
    }

    /// What is staged in a map, what a commit would move, and what moves now.
    async fn plan_of(&self, by: AsMonitor, map: &ClusterMap) -> proto::PlanResponse {
        let node = &self.node;
        let (silent, observed, automatic) =
            tokio::join!(node.silent_newcomers(by, map), node.observed(by, map), node.automatic(by));
        let map = map.with_growth(&observed.working, &observed.disks);
        proto::PlanResponse { automatic, ..plan::response(&map, &observed, &silent) }
    }

    /// The answer to `Status` for a caller without the right `monitor`.
    fn routing(&self) -> proto::StatusResponse {
        let map = self.node.map();
        let node = |NodeView { node_id, client_address, state, .. }| proto::NodeStatus {
            node_id,
            client_address,
            state,
            ..Default::default()
        };
        proto::StatusResponse {
            cluster_id: map.cluster.to_string(),
            layout_version: map.layout.version.0,
            map_version: map.version.0,
            partitions: map.partitions.count(),
            nodes: self.node.nodes(&map).into_iter().map(node).collect(),
            routing_only: true,
            ..Default::default()
        }
    }
}

/// Makes the gRPC status for a failed change of a keyspace.
pub(super) fn change_status(error: ChangeKeyspaceError) -> Status {
    match error {
        ChangeKeyspaceError::Invalid(invalid) => convert::status(&Failure::from(invalid)),
        ChangeKeyspaceError::Unknown(name) => convert::status(&Failure::early(Cause::UnknownKeyspace(name))),
        ChangeKeyspaceError::Conflict(message) => convert::refusal(Code::Aborted, message),
        ChangeKeyspaceError::Failed(failure) => convert::status(&failure),
    }
}

fn node_status(node: NodeView) -> proto::NodeStatus {
    proto::NodeStatus {
        node_id: node.node_id,
        name: node.name,
        address: node.address,
        client_address: node.client_address,
        zone: node.zone,
        state: node.state,
        ownership: node.ownership,
        hints: node.hints,
        only_copies: node.only_copies,
        disk_bytes: node.disk_bytes,
        durability: node.durability,
        engine: node.engine,
        build: node.build,
        hints_refused_repaired: node.are_refused_repaired,
        map_version: node.map_version,
        hints_delivered: node.hints_delivered,
        hints_per_second: node.hints_per_second,
        hints_refused: node.hints_refused,
        hints_refusal: node.hints_refusal,
        proved_ms: node.proved.0,
        refill: node.refill.map(reports::refill),
        damage: node.damage.map(reports::damage),
        tombstones: node.tombstones.map(reports::due_tombstones),
        problem: node.problem,
        security: node.security.map(reports::security),
        trends: node.trends.map(reports::trends),
        incomplete_partitions: u32::try_from(node.incomplete_partitions).unwrap_or(u32::MAX),
        disk_full: node.disk_full,
        release: node.release,
        release_level: node.release_level,
        finished: node.finished.map(reports::finished),
        failed_reads: node.failed_reads.map(reports::failures),
        failed_writes: node.failed_writes.map(reports::failures),
        state_for_ms: u64::try_from(node.state_for.as_millis()).unwrap_or(u64::MAX),
    }
}

/// The builds that `status` shows. It says elsewhere which nodes don't answer.
fn unbuilt(view: IndexView) -> impl Iterator<Item = proto::UnbuiltIndex> {
    view.builds.into_iter().filter_map(move |(node, build)| {
        let Build { partitions, problem } = build.ok().filter(|build| build.partitions < view.partitions)?;
        let (keyspace, name) = (view.keyspace.clone(), view.index.name.clone());
        Some(proto::UnbuiltIndex { keyspace, name, node, partitions_built: partitions, problem })
    })
}

/// Asks all nodes how they are. The page judges the same message as the command line.
pub async fn status_of(
    node: &(impl ClusterHandler + HistoryHandler),
    by: AsMonitor,
) -> proto::StatusResponse {
    let (mut view, indexes, histories, automatic) =
        tokio::join!(node.status(by), node.index_builds(by), node.histories(by), node.automatic(by));
    // Users see the size and the lag of the histories instead.
    view.served.retain(|served| !served.keyspace.starts_with(VOLUME_PREFIX));
    let served = |served: Served| proto::KeyspaceService {
        size: view.sizes.get(&served.keyspace).copied().map(reports::size),
        keyspace: served.keyspace,
        unreadable: served.unreadable,
        unwritable: served.unwritable,
        damaged: served.damaged,
    };
    let map = node.map();
    let change = match &map.plans.change {
        Some(_) => plan::change(&map, &node.observed(by, &map).await),
        None => None,
    };
    let (fatal_loss, survived_loss) = match view.survival {
        Survival::Fragile(text) => (text, String::new()),
        Survival::Survives(text) => (String::new(), text),
        Survival::Failing => Default::default(),
    };
    let (stop_obstacle, stop_warning) = match view.stop {
        Stop::Harmful(text) => (text, String::new()),
        Stop::Warning(text) => (String::new(), text),
        Stop::Safe => Default::default(),
    };
    proto::StatusResponse {
        fatal_loss,
        survived_loss,
        stop_obstacle,
        stop_warning,
        cluster_id: view.cluster_id,
        layout_version: view.layout_version,
        map_version: view.map_version,
        partitions: view.partitions,
        nodes: view.nodes.into_iter().map(node_status).collect(),
        answered_by: view.answered_by,
        proved_ms: view.proved.into_iter().map(|at| at.0).collect(),
        now_ms: view.now.0,
        release_level: view.release_level,
        upgrade: view.upgrade,
        map_problem: view.map_problem.unwrap_or_default(),
        keyspaces: view.served.into_iter().map(served).collect(),
        change,
        staged: u64::try_from(map.plans.staged.len()).unwrap_or(u64::MAX),
        security_notes: view.security_notes,
        shape_notes: view.shape_notes,
        quota_notes: view.quota_notes,
        full_quotas: view.full_quotas,
        automatic,
        backups: view
            .backups
            .into_iter()
            .map(|(keyspace, mark)| proto::LastBackup { keyspace, mark_ms: mark.0 })
            .collect(),
        restoring: view.restoring,
        sites: view.sites.into_iter().map(site_status).collect(),
        unbuilt_indexes: indexes.into_iter().flat_map(unbuilt).collect(),
        histories: Some(histories_status(&map, histories)),
        routing_only: false,
    }
}

#[tonic::async_trait]
impl<H: ClusterHandler + HistoryHandler> Cluster for ClusterService<H> {
    async fn status(
        &self,
        request: Request<proto::StatusRequest>,
    ) -> Result<Response<proto::StatusResponse>, Status> {
        let Some(by) = self.monitor_or_client(&split(request)?.0.caller)? else {
            return Ok(Response::new(self.routing()));
        };
        Ok(Response::new(status_of(&*self.node, by).await))
    }

    async fn layout(
        &self,
        request: Request<proto::LayoutRequest>,
    ) -> Result<Response<proto::LayoutResponse>, Status> {
        let is_monitor = self.monitor_or_client(&split(request)?.0.caller)?.is_some();
        let mut layout = convert::layout_response(&self.node.map());
        if !is_monitor {
            let only_id = |member: proto::LayoutMember| proto::LayoutMember {
                node_id: member.node_id,
                ..Default::default()
            };
            layout.members = layout.members.into_iter().map(only_id).collect();
        }
        Ok(Response::new(layout))
    }

    async fn identify(
        &self,
        request: Request<proto::IdentifyRequest>,
    ) -> Result<Response<proto::IdentifyResponse>, Status> {
        self.monitor_or_client(&split(request)?.0.caller)?;
        Ok(Response::new(identity::response(&self.node.map(), self.node.is_starting())))
    }

    async fn hints(
        &self,
        request: Request<proto::HintsRequest>,
    ) -> Result<Response<proto::HintsResponse>, Status> {
        let view = self.node.hints(self.monitor(&split(request)?.0.caller, "hints")?).await;
        let map = self.node.map();
        let log = |log: crate::api::HintLogView| proto::HintLog {
            holder: log.holder.to_string(),
            holder_name: log.holder_name,
            target: log.kept.target.to_string(),
            target_name: log.target_name,
            target_state: log.target_state,
            hints: log.kept.hints,
            only_copies: log.kept.only_copies,
            bytes: log.kept.bytes,
            since_ms: log.kept.since.map_or(0, |since| since.0),
            oldest: log.kept.oldest,
            last: log.kept.last,
            delivered: log.kept.delivered,
            per_second: log.kept.per_second,
            refused: log.kept.refused,
            refusal: log.kept.refusal,
        };
        Ok(Response::new(proto::HintsResponse {
            logs: view.logs.into_iter().map(log).collect(),
            silent: view.silent.iter().map(ToString::to_string).collect(),
            silent_names: view.silent.iter().map(|node| map.name_of(*node)).collect(),
        }))
    }

    async fn top(&self, request: Request<proto::TopRequest>) -> Result<Response<proto::TopResponse>, Status> {
        let (call, _) = split(request)?;
        let all = self.node.top(self.monitor(&call.caller, "top")?).await;
        let view = self.node.guard().show_top(&call.caller, &all);
        Ok(Response::new(top::response(view.map_err(|failure| convert::status(&failure))?)))
    }

    async fn workers(
        &self,
        request: Request<proto::WorkersRequest>,
    ) -> Result<Response<proto::WorkersResponse>, Status> {
        let (call, proto::WorkersRequest { node, begin }) = split(request)?;
        let admin = (!begin.is_empty()).then(|| self.admin(&call.caller, "begin work")).transpose()?;
        let by = self.monitor(&call.caller, "workers")?;
        let node = match &*node {
            "" => None,
            node => Some(self.node.map().find_node("node", node).map_err(convert::invalid)?),
        };
        let work = Work::to_begin(&begin);
        if work.is_none() && !begin.is_empty() {
            let why = format!("is {}, but only \"scrub\" can be begun", quoted(&begin));
            return Err(convert::invalid(Invalid::new("begin", why)));
        }
        let of_node = |view: NodeWorkersView| proto::NodeWorkers {
            node_id: view.node.to_string(),
            name: view.name,
            workers: view.workers.into_iter().map(reports::worker).collect(),
            problem: view.problem,
        };
        let nodes = self.node.workers(by, node, admin.zip(work)).await.into_iter().map(of_node).collect();
        Ok(Response::new(proto::WorkersResponse { nodes }))
    }

    type RepairStream = Pin<Box<dyn Stream<Item = Result<proto::RepairResponse, Status>> + Send>>;

    async fn repair(
        &self,
        request: Request<proto::RepairRequest>,
    ) -> Result<Response<Self::RepairStream>, Status> {
        let (call, message) = split(request)?;
        let by = self.admin(&call.caller, "repair")?;
        let request = convert::repair_request(message).map_err(convert::invalid)?;
        let told = self.node.repair(by, request).map_err(|failure| convert::status(&failure))?;
        let reports = ReceiverStream::new(told).map(|report| Ok(convert::repair_response(report)));
        Ok(Response::new(Box::pin(reports)))
    }

    async fn create_keyspace(
        &self,
        request: Request<proto::CreateKeyspaceRequest>,
    ) -> Result<Response<proto::CreateKeyspaceResponse>, Status> {
        let (call, message) = split(request)?;
        let by = self.admin(&call.caller, "create keyspace")?;
        let request = convert::new_keyspace(message, self.now()).map_err(convert::invalid)?;
        match self.node.create_keyspace(by, request).await {
            Ok((keyspace, map_version)) => Ok(Response::new(proto::CreateKeyspaceResponse {
                keyspace: Some(self.keyspace_info(&self.node.map(), &keyspace)),
                map_version,
            })),
            Err(error @ CreateKeyspaceError::Exists(_)) => {
                Err(convert::refusal(Code::AlreadyExists, error.to_string()))
            }
            Err(CreateKeyspaceError::Invalid(invalid)) => Err(convert::status(&Failure::from(invalid))),
            Err(CreateKeyspaceError::Failed(failure)) => Err(convert::status(&failure)),
        }
    }

    async fn update_keyspace(
        &self,
        request: Request<proto::UpdateKeyspaceRequest>,
    ) -> Result<Response<proto::UpdateKeyspaceResponse>, Status> {
        let (call, message) = split(request)?;
        let by = self.admin(&call.caller, "update keyspace")?;
        let precondition = Precondition { version: message.if_version.map(MapVersion), id: None };
        let change = convert::keyspace_update(message, self.now());
        let change = change.map_err(convert::invalid)?;
        let changed = self.node.change_keyspace(by, change, precondition).await;
        let (keyspace, map_version) = changed.map_err(change_status)?;
        let keyspace = Some(self.keyspace_info(&self.node.map(), &keyspace));
        Ok(Response::new(proto::UpdateKeyspaceResponse { keyspace, map_version }))
    }

    async fn drop_keyspace(
        &self,
        request: Request<proto::DropKeyspaceRequest>,
    ) -> Result<Response<proto::DropKeyspaceResponse>, Status> {
        let (call, proto::DropKeyspaceRequest { name, if_version, if_id }) = split(request)?;
        let by = self.admin(&call.caller, "drop keyspace")?;
        let named = check_long_name("name", &name);
        named.map_err(convert::invalid)?;
        let precondition = Precondition { version: if_version.map(MapVersion), id: if_id.map(KeyspaceId) };
        let dropped = self.node.change_keyspace(by, KeyspaceChange::Drop(name), precondition).await;
        let (keyspace, map_version) = dropped.map_err(change_status)?;
        let keyspace = Some(self.keyspace_info(&self.node.map(), &keyspace));
        Ok(Response::new(proto::DropKeyspaceResponse { keyspace, map_version }))
    }

    async fn list_keyspaces(
        &self,
        request: Request<proto::ListKeyspacesRequest>,
    ) -> Result<Response<proto::ListKeyspacesResponse>, Status> {
        let map = self.node.map();
        let who =
            self.node.guard().login(&map, &split(request)?.0.caller).map_err(|f| convert::status(&f))?;
        let own = map
            .keyspaces
            .iter()
            .filter(|keyspace| !keyspace.is_internal() && who.may(Need::Know(keyspace.id)));
        let keyspaces = own.map(|keyspace| self.keyspace_info(&map, keyspace)).collect();
        Ok(Response::new(proto::ListKeyspacesResponse { keyspaces, map_version: map.version.0 }))
    }

    async fn change_nodes(
        &self,
        request: Request<proto::ChangeNodesRequest>,
    ) -> Result<Response<proto::PlanResponse>, Status> {
        let (call, message) = split(request)?;
        let by = self.admin(&call.caller, "change nodes")?;
        let sees = by.as_monitor();
        let if_version = message.if_version.map(MapVersion);
        let edit = plan::edit_of(message, &*self.node.newest_map(sees).await);
        let edit = edit.map_err(convert::invalid)?;
        let map = self.node.change_nodes(by, edit, if_version).await.map_err(plan::status_of)?;
        Ok(Response::new(self.plan_of(sees, &map).await))
    }

    async fn plan(
        &self,
        request: Request<proto::PlanRequest>,
    ) -> Result<Response<proto::PlanResponse>, Status> {
        let by = self.monitor(&split(request)?.0.caller, "plan")?;
        Ok(Response::new(self.plan_of(by, &*self.node.newest_map(by).await).await))
    }

    async fn explain(
        &self,
        request: Request<proto::ExplainRequest>,
    ) -> Result<Response<proto::ExplainResponse>, Status> {
        let (call, proto::ExplainRequest { keyspace, key, sort }) = split(request)?;
        let request = Key::new(key, sort).and_then(|key| ExplainRequest { keyspace, key }.validate());
        let view = self.node.explain(&call.caller, request.map_err(convert::invalid)?).await;
        let view = view.map_err(|f| convert::status(&f))?;
        let replica = |replica: crate::api::ReplicaView| proto::ReplicaView {
            node_id: replica.node_id,
            name: replica.name,
            zone: replica.zone,
            role: replica.role,
            state: replica.state,
            version: replica.version,
            stale: replica.is_stale,
        };
        Ok(Response::new(proto::ExplainResponse {
            keyspace: view.keyspace,
            partition: view.partition,
            position: view.position,
            layout_version: view.layout_version,
            purge_due_ms: view.purge_due.map_or(0, |at| at.0),
            replicas: view.replicas.into_iter().map(replica).collect(),
        }))
    }
}

fn site_status(SiteStatus { keyspace, link, site, marks }: SiteStatus) -> proto::SiteStatus {
    let Site { name, own_name, endpoints, added } = site;
    let [sent_ms, received_ms] = [marks.sent, marks.received].map(|mark| mark.map_or(0, |mark| mark.0));
    proto::SiteStatus {
        keyspace,
        name,
        own_name,
        link: link.0,
        endpoints,
        added_ms: added.0,
        sent_ms,
        received_ms,
    }
}
