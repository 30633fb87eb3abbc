//! The requests by which an operator looks at the cluster and changes its nodes.

use std::time::Duration;

use quoral_client::proto::{self, change_nodes_request::Change, cluster_client::ClusterClient};
use quoral_client::{Attempt, Client, Credentials, Op};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::client::for_each_node;
use crate::system::Error;

/// How long a node may take to answer a question.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// How long a node may take to answer a question for which it asks all other nodes, or one that nobody has answered in time.
const SLOW_WITHIN: Duration = Duration::from_secs(5);
const REPAIR_WITHIN: Duration = Duration::from_secs(120);
/// How long a node may take to make a change. The nodes have to agree on it.
const TRY_WITHIN: Duration = Duration::from_secs(2);
/// After this time no further node is asked for a change.
const CHANGE_WITHIN: Duration = Duration::from_secs(4);
/// The time before the next node is asked for a change that one has refused.
const PAUSE: Duration = Duration::from_millis(100);

/// An operator's connections to all nodes.
#[derive(Debug, Clone)]
pub struct Operator {
    nodes: Vec<Client>,
}

impl Operator {
    /// Makes connections to the nodes at these endpoints. They are opened when they are first used.
    ///
    /// # Errors
    ///
    /// An endpoint is not valid, or the key file can't be read.
    pub fn new(endpoints: &[String], credentials: &Credentials) -> Result<Operator, Error> {
        let nodes =
            for_each_node(endpoints, credentials).map_err(|error| Error::Unable(error.to_string()))?;
        Ok(Operator { nodes })
    }

    /// Makes one call to one node, and does not repeat it. `method` is that of the generated client.
    async fn call<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        node: usize,
        within: Duration,
        message: M,
        method: fn(ClusterClient<Channel>, Request<M>) -> F,
    ) -> Result<T, Error> {
        let send = |attempt: Attempt| {
            let mut request = attempt.request(message.clone());
            request.set_timeout(within);
            method(attempt.cluster(), request)
        };
        let answer = self.nodes[node].call_within(Op::Write, within, send).await;
        answer.map_err(|error| Error::Unable(format!("{:?}: {error}", error.code)))
    }

    /// Asks these nodes the same question at once. Returns the answers that come in time.
    async fn ask<M, T, F>(
        &self,
        nodes: &[usize],
        within: Duration,
        method: fn(ClusterClient<Channel>, Request<M>) -> F,
    ) -> Vec<T>
    where
        M: Clone + Default + Send + Sync + 'static,
        T: Send + 'static,
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        let mut asked = JoinSet::new();
        for node in nodes.iter().copied() {
            let operator = self.clone();
            asked.spawn(async move { operator.call(node, within, M::default(), method).await });
        }
        asked.join_all().await.into_iter().flatten().collect()
    }

    /// What a node reports of all nodes.
    ///
    /// # Errors
    ///
    /// The node does not answer.
    pub async fn status(&self, node: usize) -> Result<proto::StatusResponse, Error> {
        self.call(node, SLOW_WITHIN, proto::StatusRequest {}, |mut to, request| async move {
            to.status(request).await
        })
        .await
    }

    /// The hints of all nodes, according to one of them.
    ///
    /// # Errors
    ///
    /// The node does not answer.
    pub async fn hints(&self, node: usize) -> Result<proto::HintsResponse, Error> {
        self.call(node, SLOW_WITHIN, proto::HintsRequest {}, |mut to, request| async move {
            to.hints(request).await
        })
        .await
    }

    /// Lets the node with this number and name begin a scrub.
    ///
    /// # Errors
    ///
    /// The node does not answer.
    pub async fn scrub(&self, node: usize, name: &str) -> Result<(), Error> {
        let begin = proto::WorkersRequest { node: name.into(), begin: "scrub".into() };
        self.call(node, SLOW_WITHIN, begin, |mut to, request| async move { to.workers(request).await })
            .await
            .map(drop)
    }

    /// How long ago the node with this number and name has finished a scrub. `None` if it has not, or does not answer.
    pub async fn scrubbed_ago(&self, node: usize, name: &str) -> Option<Duration> {
        let own = proto::WorkersRequest { node: name.into(), begin: String::new() };
        let answer =
            self.call(node, SLOW_WITHIN, own, |mut to, request| async move { to.workers(request).await });
        let workers = answer.await.ok()?.nodes.pop()?.workers;
        workers.iter().find(|worker| worker.work == "scrub")?.finished_ago_ms.map(Duration::from_millis)
    }

    /// Compares all replicas, and returns how many records have differed.
    ///
    /// # Errors
    ///
    /// Not all trees could be compared.
    pub async fn repair(&self, node: usize) -> Result<u64, Error> {
        let all = proto::RepairRequest::default();
        let last = self.call(node, REPAIR_WITHIN, all, |mut to, request| async move {
            let mut reports = to.repair(request).await?.into_inner();
            let mut last = proto::RepairResponse::default();
            while let Some(report) = reports.message().await? {
                last = report;
            }
            Ok(Response::new(last))
        });
        let last = last.await?;
        match last.over && last.nodes.iter().all(|part| part.problems.is_empty() && part.done == part.trees) {
            true => Ok(last.nodes.iter().map(|part| part.sent + part.too_new).sum()),
            false => Err(Error::Unable(format!("the repair is incomplete: {last:?}"))),
        }
    }

    /// Creates a keyspace through a node.
    ///
    /// # Errors
    ///
    /// The node refuses, or does not answer. In the last case the keyspace may still be created.
    pub async fn create_keyspace(&self, node: usize, new: proto::CreateKeyspaceRequest) -> Result<(), Error> {
        self.call(node, SLOW_WITHIN, new, |mut to, request| async move { to.create_keyspace(request).await })
            .await
            .map(drop)
    }

    /// The members of the cluster according to the newest cluster map that one of these nodes has. Returns `None` if no
    /// node answers.
    pub async fn layout(&self, nodes: &[usize]) -> Option<proto::LayoutResponse> {
        let answers =
            self.ask(nodes, ANSWER_WITHIN, |mut to, request| async move { to.layout(request).await }).await;
        answers.into_iter().max_by_key(|layout| layout.map_version)
    }

    /// The keyspaces according to the newest cluster map that one of these nodes has. Returns `None` if no node answers.
    pub async fn keyspaces(&self, nodes: &[usize]) -> Option<proto::ListKeyspacesResponse> {
        let answers = self
            .ask(nodes, ANSWER_WITHIN, |mut to, request| async move { to.list_keyspaces(request).await })
            .await;
        answers.into_iter().max_by_key(|listed| listed.map_version)
    }

    /// What is staged and what moves, according to the newest cluster map that one of these nodes has.
    ///
    /// # Errors
    ///
    /// No node answers.
    pub async fn plan(&self, nodes: &[usize]) -> Result<proto::PlanResponse, Error> {
        // On a busy machine all nodes may be late at once.
        for within in [ANSWER_WITHIN, SLOW_WITHIN] {
            let answers =
                self.ask(nodes, within, |mut to, request| async move { to.plan(request).await }).await;
            if let Some(newest) = answers.into_iter().max_by_key(|plan| plan.map_version) {
                return Ok(newest);
            }
        }
        Err(Error::Unable("no node answers an operator".into()))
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
            let message = proto::ChangeNodesRequest { if_version, change: Some(change.clone()) };
            match self
                .call(
                    *node,
                    TRY_WITHIN,
                    message,
                    |mut to, request| async move { to.change_nodes(request).await },
                )
                .await
            {
                Ok(made) => return Ok(made),
                Err(error) => problem = error.to_string(),
            }
            sleep(PAUSE).await;
        }
        Err(Error::Unable(format!("{change:?}: {problem}")))
    }
}
