//! The requests by which an operator changes the nodes of the cluster.

use std::time::Duration;

use quoral_client::proto::{self, change_nodes_request::Change, cluster_client::ClusterClient};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::Request;
use tonic::transport::Channel;

use crate::client::channel;
use crate::system::Error;

/// How long a node may take to answer a question.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// How long a node may take to make a change. The nodes have to agree on it.
const TRY_WITHIN: Duration = Duration::from_secs(2);
/// After this time no further node is asked for a change.
const CHANGE_WITHIN: Duration = Duration::from_secs(4);
/// The time before the next node is asked for a change that one has refused.
const PAUSE: Duration = Duration::from_millis(100);

/// An operator's connections to all nodes.
#[derive(Debug, Clone)]
pub struct Operator {
    nodes: Vec<ClusterClient<Channel>>,
}

impl Operator {
    /// Makes connections to the nodes at these endpoints. They are opened when they are first used.
    ///
    /// # Errors
    ///
    /// An endpoint is not valid.
    pub fn new(endpoints: &[String]) -> Result<Operator, Error> {
        let client = |endpoint: &String| match channel(endpoint) {
            Ok(channel) => Ok(ClusterClient::new(channel)),
            Err(error) => Err(Error::Unable(error.to_string())),
        };
        Ok(Operator { nodes: endpoints.iter().map(client).collect::<Result<_, _>>()? })
    }

    /// The members of the cluster according to the newest cluster map that one of these nodes has. Returns `None` if no
    /// node answers.
    pub async fn layout(&self, nodes: &[usize]) -> Option<proto::LayoutResponse> {
        let mut asked = JoinSet::new();
        for node in nodes {
            let mut client = self.nodes[*node].clone();
            asked.spawn(async move { timeout(ANSWER_WITHIN, client.layout(proto::LayoutRequest {})).await });
        }
        let answers =
            asked.join_all().await.into_iter().filter_map(|answer| Some(answer.ok()?.ok()?.into_inner()));
        answers.max_by_key(|layout| layout.map_version)
    }

    /// The keyspaces according to the newest cluster map that one of these nodes has. Returns `None` if no node answers.
    pub async fn keyspaces(&self, nodes: &[usize]) -> Option<proto::ListKeyspacesResponse> {
        let mut asked = JoinSet::new();
        for node in nodes {
            let mut client = self.nodes[*node].clone();
            let request = proto::ListKeyspacesRequest {};
            asked.spawn(async move { timeout(ANSWER_WITHIN, client.list_keyspaces(request)).await });
        }
        let answers =
            asked.join_all().await.into_iter().filter_map(|answer| Some(answer.ok()?.ok()?.into_inner()));
        answers.max_by_key(|listed| listed.map_version)
    }

    /// What is staged and what moves, according to the newest cluster map that one of these nodes has.
    ///
    /// # Errors
    ///
    /// No node answers.
    pub async fn plan(&self, nodes: &[usize]) -> Result<proto::PlanResponse, Error> {
        let mut asked = JoinSet::new();
        for node in nodes {
            let mut client = self.nodes[*node].clone();
            asked.spawn(async move { timeout(ANSWER_WITHIN, client.plan(proto::PlanRequest {})).await });
        }
        let answers =
            asked.join_all().await.into_iter().filter_map(|answer| Some(answer.ok()?.ok()?.into_inner()));
        answers
            .max_by_key(|plan| plan.map_version)
            .ok_or_else(|| Error::Unable("no node answers an operator".into()))
    }

    /// Asks one of these nodes after the other for a change, until one makes it. If no answer comes, the change may
    /// have been made, or may still be made.
    ///
    /// # Errors
    ///
    /// The change is refused, or no node answers.
    pub async fn change(
        &self,
        nodes: &[usize],
        change: Change,
        if_version: Option<u64>,
    ) -> Result<proto::PlanResponse, Error> {
        let mut problem = "no node is running".to_owned();
        let end = Instant::now() + CHANGE_WITHIN;
        // A node may refuse a change because it has an older cluster map than the one that the change is based on.
        // So all nodes are asked, and the first ones once more.
        for node in nodes.iter().chain(nodes).take_while(|_| Instant::now() < end) {
            let mut request =
                Request::new(proto::ChangeNodesRequest { if_version, change: Some(change.clone()) });
            request.set_timeout(TRY_WITHIN);
            match timeout(TRY_WITHIN, self.nodes[*node].clone().change_nodes(request)).await {
                Ok(Ok(made)) => return Ok(made.into_inner()),
                Ok(Err(status)) => {
                    problem = format!("{:?}: {}", status.code(), status.message());
                    sleep(PAUSE).await;
                }
                Err(_) => problem = format!("no answer in {TRY_WITHIN:?}"),
            }
        }
        Err(Error::Unable(format!("{change:?}: {problem}")))
    }
}
