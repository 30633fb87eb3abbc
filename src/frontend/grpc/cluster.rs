//! `quoral.v1.Cluster`: the service for operators.

use std::pin::Pin;
use std::sync::Arc;

use futures_core::Stream;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{convert, identity, plan, reports};
use crate::api::{ChangeKeyspaceError, ClusterHandler, CreateKeyspaceError, NodeWorkersView};
use crate::proto::{self, cluster_server::Cluster};
use crate::ring::keyspaces::KeyspaceChange;
use crate::ring::layout::ClusterMap;
use crate::ring::served::Served;
use crate::telemetry::workers::Work;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::ids::MapVersion;
use crate::types::key::Key;
use crate::types::policy::check_name;

/// The gRPC service `Cluster` of one node.
pub struct ClusterService<H> {
    node: Arc<H>,
}

impl<H: ClusterHandler> ClusterService<H> {
    /// Makes the service that passes requests to `node`.
    pub fn new(node: Arc<H>) -> ClusterService<H> {
        ClusterService { node }
    }

    /// What is staged in a map, what a commit would move, and what moves now.
    async fn plan_of(&self, map: &ClusterMap) -> proto::PlanResponse {
        let silent = self.node.silent_newcomers(map).await;
        plan::response(map, &self.node.observed(map).await, &silent)
    }
}

/// Makes the gRPC status for a failed change of a keyspace.
fn change_status(error: ChangeKeyspaceError) -> Status {
    match error {
        ChangeKeyspaceError::Invalid(invalid) => convert::status(&Failure::from(invalid)),
        ChangeKeyspaceError::Unknown(name) => convert::status(&Failure::early(Cause::UnknownKeyspace(name))),
        ChangeKeyspaceError::Conflict(message) => convert::overtaken(message),
        ChangeKeyspaceError::Failed(failure) => convert::status(&failure),
    }
}

#[tonic::async_trait]
impl<H: ClusterHandler> Cluster for ClusterService<H> {
    async fn status(
        &self,
        _: Request<proto::StatusRequest>,
    ) -> Result<Response<proto::StatusResponse>, Status> {
        let view = self.node.status().await;
        let node = |node: crate::api::NodeView| proto::NodeStatus {
            node_id: node.node_id,
            name: node.name,
            address: node.address,
            client_address: node.client_address,
            zone: node.zone,
            state: node.state,
            ownership: node.ownership,
            hints: node.hints,
            disk_bytes: node.disk_bytes,
            durability: node.durability,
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
            security: None,
            incomplete_partitions: u32::try_from(node.incomplete_partitions).unwrap_or(u32::MAX),
            disk_full: node.disk_full,
            release: node.release,
            release_level: node.release_level,
            finished: node.finished.map(reports::finished),
            state_for_ms: u64::try_from(node.state_for.as_millis()).unwrap_or(u64::MAX),
        };
        let served = |served: Served| proto::KeyspaceService {
            keyspace: served.keyspace,
            unreadable: served.unreadable,
            unwritable: served.unwritable,
        };
        let map = self.node.map();
        let change = match &map.plans.change {
            Some(_) => plan::change(&map, &self.node.observed(&map).await),
            None => None,
        };
        Ok(Response::new(proto::StatusResponse {
            cluster_id: view.cluster_id,
            layout_version: view.layout_version,
            map_version: view.map_version,
            partitions: view.partitions,
            nodes: view.nodes.into_iter().map(node).collect(),
            answered_by: view.answered_by,
            proved_ms: view.proved.into_iter().map(|at| at.0).collect(),
            now_ms: view.now.0,
            release_level: view.release_level,
            upgrade: view.upgrade,
            map_problem: view.map_problem.unwrap_or_default(),
            keyspaces: view.served.into_iter().map(served).collect(),
            change,
            staged: u64::try_from(map.plans.staged.len()).unwrap_or(u64::MAX),
            ..Default::default()
        }))
    }

    async fn layout(
        &self,
        _: Request<proto::LayoutRequest>,
    ) -> Result<Response<proto::LayoutResponse>, Status> {
        Ok(Response::new(convert::layout_response(&self.node.map())))
    }

    async fn identify(
        &self,
        _: Request<proto::IdentifyRequest>,
    ) -> Result<Response<proto::IdentifyResponse>, Status> {
        Ok(Response::new(identity::response(&self.node.map(), self.node.is_starting())))
    }

    async fn hints(&self, _: Request<proto::HintsRequest>) -> Result<Response<proto::HintsResponse>, Status> {
        let view = self.node.hints().await;
        let map = self.node.map();
        let log = |log: crate::api::HintLogView| proto::HintLog {
            holder: log.holder.to_string(),
            holder_name: log.holder_name,
            target: log.kept.target.to_string(),
            target_name: log.target_name,
            target_state: log.target_state,
            hints: log.kept.hints,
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

    async fn workers(
        &self,
        request: Request<proto::WorkersRequest>,
    ) -> Result<Response<proto::WorkersResponse>, Status> {
        let proto::WorkersRequest { node, begin } = request.into_inner();
        let invalid = |invalid: Invalid| convert::status(&Failure::from(invalid));
        let node = match &*node {
            "" => None,
            node => Some(self.node.map().find_node("node", node).map_err(invalid)?),
        };
        let work = Work::to_begin(&begin);
        if work.is_none() && !begin.is_empty() {
            let why = format!("is {begin:?}, but only \"scrub\" can be begun");
            return Err(invalid(Invalid::new("begin", why)));
        }
        let of_node = |view: NodeWorkersView| proto::NodeWorkers {
            node_id: view.node.to_string(),
            name: view.name,
            workers: view.workers.into_iter().map(convert::worker).collect(),
            problem: view.problem,
        };
        let nodes = self.node.workers(node, work).await.into_iter().map(of_node).collect();
        Ok(Response::new(proto::WorkersResponse { nodes }))
    }

    type RepairStream = Pin<Box<dyn Stream<Item = Result<proto::RepairResponse, Status>> + Send>>;

    async fn repair(
        &self,
        request: Request<proto::RepairRequest>,
    ) -> Result<Response<Self::RepairStream>, Status> {
        let request = convert::repair_request(request.into_inner());
        let request = request.map_err(|invalid| convert::status(&Failure::from(invalid)))?;
        let told = self.node.repair(request).map_err(|failure| convert::status(&failure))?;
        let reports = ReceiverStream::new(told).map(|report| Ok(convert::repair_response(report)));
        Ok(Response::new(Box::pin(reports)))
    }

    async fn create_keyspace(
        &self,
        request: Request<proto::CreateKeyspaceRequest>,
    ) -> Result<Response<proto::CreateKeyspaceResponse>, Status> {
        let request = convert::new_keyspace(request.into_inner());
        let request = request.map_err(|invalid| convert::status(&Failure::from(invalid)))?;
        match self.node.create_keyspace(request).await {
            Ok((keyspace, map_version)) => Ok(Response::new(proto::CreateKeyspaceResponse {
                keyspace: Some(convert::keyspace_info(&keyspace)),
                map_version,
            })),
            Err(CreateKeyspaceError::Exists(keyspace)) => {
                let name = keyspace.name;
                Err(convert::taken(format!("keyspace: there is a keyspace {name:?} already")))
            }
            Err(CreateKeyspaceError::Invalid(invalid)) => Err(convert::status(&Failure::from(invalid))),
            Err(CreateKeyspaceError::Failed(failure)) => Err(convert::status(&failure)),
        }
    }

    async fn update_keyspace(
        &self,
        request: Request<proto::UpdateKeyspaceRequest>,
    ) -> Result<Response<proto::UpdateKeyspaceResponse>, Status> {
        let message = request.into_inner();
        let if_version = message.if_version.map(MapVersion);
        let change = convert::keyspace_update(message);
        let change = change.map_err(|invalid| convert::status(&Failure::from(invalid)))?;
        let changed = self.node.change_keyspace(change, if_version).await;
        let (keyspace, map_version) = changed.map_err(change_status)?;
        let keyspace = Some(convert::keyspace_info(&keyspace));
        Ok(Response::new(proto::UpdateKeyspaceResponse { keyspace, map_version }))
    }

    async fn drop_keyspace(
        &self,
        request: Request<proto::DropKeyspaceRequest>,
    ) -> Result<Response<proto::DropKeyspaceResponse>, Status> {
        let proto::DropKeyspaceRequest { name, if_version } = request.into_inner();
        let named = check_name("name", &name);
        named.map_err(|invalid| convert::status(&Failure::from(invalid)))?;
        let dropped = self.node.change_keyspace(KeyspaceChange::Drop(name), if_version.map(MapVersion)).await;
        let (keyspace, map_version) = dropped.map_err(change_status)?;
        let keyspace = Some(convert::keyspace_info(&keyspace));
        Ok(Response::new(proto::DropKeyspaceResponse { keyspace, map_version }))
    }

    async fn list_keyspaces(
        &self,
        _: Request<proto::ListKeyspacesRequest>,
    ) -> Result<Response<proto::ListKeyspacesResponse>, Status> {
        let map = self.node.map();
        let keyspaces = map.keyspaces.iter().map(convert::keyspace_info).collect();
        Ok(Response::new(proto::ListKeyspacesResponse { keyspaces, map_version: map.version.0 }))
    }

    async fn change_nodes(
        &self,
        request: Request<proto::ChangeNodesRequest>,
    ) -> Result<Response<proto::PlanResponse>, Status> {
        let message = request.into_inner();
        let if_version = message.if_version.map(MapVersion);
        let edit = plan::edit_of(message, &*self.node.newest_map().await);
        let edit = edit.map_err(|invalid| convert::status(&Failure::from(invalid)))?;
        let map = self.node.change_nodes(edit, if_version).await.map_err(plan::status_of)?;
        Ok(Response::new(self.plan_of(&map).await))
    }

    async fn plan(&self, _: Request<proto::PlanRequest>) -> Result<Response<proto::PlanResponse>, Status> {
        Ok(Response::new(self.plan_of(&*self.node.newest_map().await).await))
    }

    async fn explain(
        &self,
        request: Request<proto::ExplainRequest>,
    ) -> Result<Response<proto::ExplainResponse>, Status> {
        let message = request.into_inner();
        let key = Key::new(message.key, message.sort);
        let key = key.map_err(|invalid| convert::status(&Failure::from(invalid)))?;
        let keyspace = match message.keyspace.as_str() {
            "" => convert::DEFAULT_KEYSPACE.into(),
            name => name.to_owned(),
        };
        let view = self.node.explain(keyspace, key).await.map_err(|f| convert::status(&f))?;
        let replica = |replica: crate::api::ReplicaView| proto::ReplicaView {
            node_id: replica.node_id,
            name: replica.name,
            zone: replica.zone,
            role: replica.role,
            state: replica.state,
            version: replica.version,
        };
        Ok(Response::new(proto::ExplainResponse {
            keyspace: view.keyspace,
            partition: view.partition,
            position: view.position,
            layout_version: view.layout_version,
            replicas: view.replicas.into_iter().map(replica).collect(),
        }))
    }
}
