//! Changes of a keyspace: it is created, gets other quorums, and is dropped. Also a repair of the whole
//! cluster.

use std::time::Duration;

use quoral::proto::{self, cluster_client::ClusterClient};
use quoral::types::error::Applied;
use quoral_cli::cli::output::{CliError, Op as CallKind};
use tonic::Status;

use super::Client;
use crate::clock::now_ms;
use crate::history::{ChangeKind, Space};

/// How long a client waits for a change.
const PATIENCE: Duration = Duration::from_secs(3);

impl Client {
    /// Asks for a change of a keyspace, and records the result.
    pub async fn change(&self, node: usize, space: &Space, kind: ChangeKind) {
        let number = self.recorder.change(now_ms(), kind);
        let answer = tokio::time::timeout(PATIENCE, self.ask_for(node, space, kind)).await;
        match answer {
            Ok(Ok(keyspace)) => {
                let id = keyspace.expect("an answer has the keyspace").id;
                self.recorder.changed(now_ms(), number, Some(id));
            }
            Ok(Err(status)) if CliError::from_status(&status, CallKind::Write).applied == Applied::No => {
                self.recorder.changed(now_ms(), number, None);
            }
            _ => {}
        }
    }

    /// Repairs all keyspaces. Returns the last progress report.
    pub async fn repair(&self, node: usize) -> proto::RepairResponse {
        let mut cluster = ClusterClient::new(self.channels[node].clone());
        let mut told = cluster.repair(proto::RepairRequest::default()).await.expect("it begins").into_inner();
        loop {
            match told.message().await.expect("the repair continues") {
                Some(last) if last.over => return last,
                Some(_) => {}
                None => panic!("the stream ended before the repair"),
            }
        }
    }

    /// Asks for the plan of the cluster. For that the node fetches the cluster maps of the others.
    pub async fn show_plan(&self, node: usize) {
        let mut cluster = ClusterClient::new(self.channels[node].clone());
        cluster.plan(proto::PlanRequest::default()).await.expect("the node shows its plan");
    }

    async fn ask_for(
        &self,
        node: usize,
        space: &Space,
        kind: ChangeKind,
    ) -> Result<Option<proto::KeyspaceInfo>, Status> {
        let mut cluster = ClusterClient::new(self.channels[node].clone());
        let name = space.name.clone();
        match kind {
            ChangeKind::Create => {
                let request = proto::CreateKeyspaceRequest {
                    name,
                    conflicts: space.conflicts.to_string(),
                    n: space.n.into(),
                    r: space.r.into(),
                    w: space.w.into(),
                    sloppy: space.sloppy,
                    ..Default::default()
                };
                Ok(cluster.create_keyspace(request).await?.into_inner().keyspace)
            }
            ChangeKind::Update(r, w) => {
                let r = Some(r.into());
                let w = Some(w.into());
                let request = proto::UpdateKeyspaceRequest { name, r, w, ..Default::default() };
                Ok(cluster.update_keyspace(request).await?.into_inner().keyspace)
            }
            ChangeKind::Drop => {
                let request = proto::DropKeyspaceRequest { name, ..Default::default() };
                Ok(cluster.drop_keyspace(request).await?.into_inner().keyspace)
            }
        }
    }
}
