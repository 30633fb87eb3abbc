//! `quoral.v1.Restores`: begins and lists the restores from histories.

use std::sync::Arc;

use tonic::{Code, Request, Response, Status};

use super::call::split;
use super::convert;
use crate::api::RestoreHandler;
use crate::api::restore::{RestoreError, RestoreOf, RestoreRequest, RestoreView};
use crate::proto::{self, RestoredKeyspace, restores_server::Restores};
use crate::types::error::{Cause, Failure};
use crate::types::time::{WallMs, millis};

/// The gRPC service of one node.
pub struct RestoreService<H>(pub Arc<H>);

fn info(view: RestoreView) -> proto::Restore {
    let pair = |(source, target)| RestoredKeyspace { source, target };
    proto::Restore {
        id: view.id,
        at_ms: view.at.0,
        began_ms: view.began.0,
        keyspaces: view.keyspaces.into_iter().map(pair).collect(),
        partitions: view.partitions,
        copied_partitions: view.copied_partitions,
        copied_items: view.copied_items,
        read_changes: view.read_changes,
        problem: view.problem.unwrap_or_default(),
    }
}

fn status(error: RestoreError) -> Status {
    let code = match error {
        RestoreError::Failed(failure) => return convert::status(&failure),
        RestoreError::Invalid(invalid) => return convert::invalid(invalid),
        RestoreError::Outside { .. } | RestoreError::NoHistory { .. } => Code::InvalidArgument,
        RestoreError::Dropped(_) => Code::NotFound,
        RestoreError::Exists(_) | RestoreError::Running { .. } => Code::AlreadyExists,
        RestoreError::Unknown(name) => return convert::status(&Failure::early(Cause::UnknownKeyspace(name))),
    };
    convert::refusal(code, error.to_string())
}

#[tonic::async_trait]
impl<H: RestoreHandler> Restores for RestoreService<H> {
    async fn begin_restore(
        &self,
        request: Request<proto::BeginRestoreRequest>,
    ) -> Result<Response<proto::BeginRestoreResponse>, Status> {
        let (call, message) = split(request)?;
        let by =
            self.0.guard().admin(&call.caller, "restore").map_err(|refusal| convert::status(&refusal))?;
        let of = |RestoredKeyspace { source, target }| RestoreOf { source, target, table: None };
        let keyspaces = message.keyspaces.into_iter().map(of).collect();
        let request = RestoreRequest { at: message.at_ms.map(WallMs), keyspaces };
        let view = self.0.begin_restore(by, request).await.map_err(status)?;
        let exact_within_ms = millis(self.0.exact_within());
        Ok(Response::new(proto::BeginRestoreResponse { restore: Some(info(view)), exact_within_ms }))
    }

    async fn list_restores(
        &self,
        request: Request<proto::ListRestoresRequest>,
    ) -> Result<Response<proto::ListRestoresResponse>, Status> {
        let (call, _) = split(request)?;
        let by = self
            .0
            .guard()
            .monitor(&call.caller, "list restores")
            .map_err(|refusal| convert::status(&refusal))?;
        let views = self.0.restores(by).await.map_err(|failure| convert::status(&failure))?;
        Ok(Response::new(proto::ListRestoresResponse { restores: views.into_iter().map(info).collect() }))
    }
}
