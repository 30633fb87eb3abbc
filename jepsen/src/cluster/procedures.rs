//! What an operator does in several steps: commit a change, let a cluster grow, change the number of replicas, and
//! replace a lost disk.

use std::time::Duration;

use quoral_client::proto::{self, change_nodes_request::Change};
use tokio::time::{Instant, sleep};

use super::node::Origin;
use super::{Cluster, READY_WITHIN};
use crate::system::Error;

/// How long a new node may take to ask the cluster to join, and how long a commit is repeated.
const ASKS_WITHIN: Duration = Duration::from_secs(5);
/// How often the nodes are asked how far a step is.
const POLL: Duration = Duration::from_millis(50);
/// The most attempts of one commit. It is tried again if the cluster map has changed since the plan was read.
const COMMITS: usize = 5;

impl Cluster {
    /// Waits until a new node is staged as a member.
    ///
    /// # Errors
    ///
    /// The node does not ask to join in time, or no node answers.
    pub async fn wait_staged(&self, node: usize) -> Result<(), Error> {
        let name = &self.nodes[node].name;
        let end = Instant::now() + ASKS_WITHIN;
        while !self.plan().await?.staged.iter().any(|staged| staged.name == *name) {
            if Instant::now() > end {
                return Err(Error::Unable(format!("{name} is not staged after {ASKS_WITHIN:?}")));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Commits what is staged. Other changes of the cluster map may come first, such as new keyspaces. Afterwards
    /// [`Cluster::members`] has the nodes that join.
    ///
    /// # Errors
    ///
    /// The commit is refused, or no node answers. Without an answer it may have taken effect all the same.
    pub async fn commit(&self) -> Result<(), Error> {
        let id = rand::random_range(1..=u64::MAX);
        let mut result = Ok(0);
        let end = Instant::now() + ASKS_WITHIN;
        for _ in 0..COMMITS {
            let version = self.plan().await?.map_version;
            result = self.change(Change::Commit(id), Some(version)).await.map(|made| made.map_version);
            if result.is_ok() || Instant::now() > end {
                break;
            }
        }
        let version = result?;
        while self.membership.version() < version && Instant::now() < end {
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Waits until no change goes on, starts the members that don't run, and waits until all are ready. They are started
    /// only then, because the removal of a dead node must end without it.
    ///
    /// # Errors
    ///
    /// The change does not end within [`READY_WITHIN`], or a member is not ready after as much time again.
    pub async fn settle(&mut self) -> Result<(), Error> {
        self.complete_change(READY_WITHIN).await?;
        for node in self.members() {
            self.start_node(node).await?;
        }
        self.wait_ready(READY_WITHIN).await
    }

    /// Lets the nodes join that are not on the bootstrap list, and gives the keyspace `default` three replicas.
    pub(super) async fn grow(&mut self) -> Result<(), Error> {
        for node in self.listed.len()..self.options.nodes {
            self.start_newcomer(node, &[0]).await?;
            self.wait_staged(node).await?;
        }
        if self.listed.len() < 3 {
            let three = proto::KeyspaceReplicas { keyspace: "default".into(), n: 3, r: 2, w: 2 };
            self.change(Change::Replicas(three), None).await?;
        }
        self.commit().await?;
        self.settle().await
    }

    /// The numbers of a keyspace, according to the newest cluster map.
    ///
    /// # Errors
    ///
    /// No node answers, or there is no such keyspace.
    pub async fn replicas(&self, keyspace: &str) -> Result<proto::KeyspaceReplicas, Error> {
        let all = self.operator.keyspaces(&self.active()).await.unwrap_or_default().keyspaces;
        let found = all.into_iter().find(|info| info.name == keyspace);
        let info = found.ok_or_else(|| Error::Unable(format!("no node knows the keyspace {keyspace}")))?;
        Ok(proto::KeyspaceReplicas { keyspace: info.name, n: info.n, r: info.r, w: info.w })
    }

    /// Begins to change the number of replicas of a keyspace, and nothing else.
    ///
    /// # Errors
    ///
    /// The change is refused, or no node answers. Without an answer it may have taken effect all the same.
    pub async fn change_replicas(&self, wanted: proto::KeyspaceReplicas) -> Result<(), Error> {
        self.clear_staged().await?;
        self.change(Change::Replicas(wanted), None).await?;
        self.commit().await
    }

    /// The members that are on the bootstrap list.
    #[must_use]
    pub fn founders(&self) -> Vec<usize> {
        self.members().into_iter().filter(|at| self.nodes[*at].origin == Origin::Listed).collect()
    }

    /// Kills a founder, deletes its data directory, and starts it again. Its configuration stays, unless it has got a new address.
    ///
    /// This returns when the node has the cluster's map. A founder with its first configuration founds a second
    /// cluster if no member reaches it before that. So other faults must not begin earlier.
    ///
    /// # Errors
    ///
    /// The node can't be started, or does not get the map within [`READY_WITHIN`].
    pub async fn replace_disk(&mut self, node: usize) -> Result<(), Error> {
        let version = self.plan().await?.map_version;
        // A node without data computes the cluster's id from `bootstrap.nodes`. A new address in that list would give a wrong id.
        if self.listed[node] != self.nodes[node].peer {
            let layout = self.operator.layout(&self.active()).await;
            let layout = layout.ok_or_else(|| Error::Unable("no node tells the cluster's id".into()))?;
            let bootstrap = format!("cluster_id = {:?}\n{}", layout.cluster_id, self.bootstrap());
            self.configure_with(node, &bootstrap)?;
        }
        self.kill(node).await;
        self.delete_data(node).await?;
        self.start_node(node).await?;
        let end = Instant::now() + READY_WITHIN;
        while self.operator.layout(&[node]).await.is_none_or(|layout| layout.map_version < version) {
            // A node that leaves may end before it answers.
            if !self.is_member(node) {
                break;
            }
            if Instant::now() > end {
                let node = self.nodes[node].name.clone();
                return Err(Error::NotReady { node, why: "it does not get the cluster map".into() });
            }
            sleep(POLL).await;
        }
        Ok(())
    }
}
