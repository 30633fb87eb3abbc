//! Nodes that come and go: new nodes on spare machines, and nodes that get new addresses.
//!
//! A machine whose node has left is used again: its data is deleted, and the next node on it gets another id.

use std::net::SocketAddr;
use std::time::Duration;

use quoral_client::proto::{self, change_nodes_request::Change};
use tokio::time::{Instant, sleep};

use super::node::Origin;
use super::{Cluster, Isolation, Node, ports};
use crate::system::Error;
use crate::system::command::blocking;

/// The distance between the old and the new port of a node that has its own network.
pub(super) const PORTS_APART: u16 = 10;
/// About as long as a client's requests take, with the time in which clients learn which nodes they may use.
const REQUEST: Duration = Duration::from_millis(700);
/// How often the nodes are asked how far a change is.
const POLL: Duration = Duration::from_millis(50);

impl Cluster {
    /// The nodes that are members of the cluster, in order. Only these are used by clients and hit by faults.
    #[must_use]
    pub fn members(&self) -> Vec<usize> {
        self.membership.now()
    }

    /// Whether a node is a member of the cluster.
    #[must_use]
    pub fn is_member(&self, node: usize) -> bool {
        self.membership.contains(node)
    }

    /// What is staged and what moves, according to the newest cluster map.
    ///
    /// # Errors
    ///
    /// No node answers.
    pub async fn plan(&self) -> Result<proto::PlanResponse, Error> {
        self.operator.plan(&self.active()).await
    }

    /// Asks the members for a change of the cluster's nodes.
    ///
    /// # Errors
    ///
    /// The change is refused, or no node answers. In the last case the change may still be made.
    pub async fn change(
        &self,
        change: Change,
        if_version: Option<u64>,
    ) -> Result<proto::PlanResponse, Error> {
        self.operator.change(&self.active(), change, if_version).await
    }

    /// Starts a new node on a machine whose node is no member. The new node asks one of `contacts` to join.
    /// This does not wait for that.
    ///
    /// # Errors
    ///
    /// The machine's node is a member, or the new node can't be started.
    pub async fn start_newcomer(&mut self, node: usize, contacts: &[usize]) -> Result<(), Error> {
        if self.is_member(node) {
            return Err(Error::Unable(format!("{} is a member", self.nodes[node].name)));
        }
        self.nodes[node].kill();
        self.delete_data(node).await?;
        self.nodes[node].leaves = false;
        self.membership.come_back(node);
        self.nodes[node].origin = Origin::Joined;
        self.configure(node, contacts)?;
        let binary = self.options.binary.clone();
        self.nodes[node].start(&binary, self.secrets.is_none())
    }

    /// Deletes the data directory of a node that does not run.
    pub(super) async fn delete_data(&self, node: usize) -> Result<(), Error> {
        if let Some(disk) = self.nodes[node].disk.clone() {
            blocking(move || disk.mount()).await?;
        }
        let data = self.nodes[node].data_from_outside();
        blocking(move || match std::fs::remove_dir_all(data) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Error::io("a former node's data", error))
            }
            _ => Ok(()),
        })
        .await
    }

    /// Forgets what is staged.
    ///
    /// # Errors
    ///
    /// No node answers, or the nodes can't agree on it.
    pub async fn clear_staged(&self) -> Result<(), Error> {
        if !self.plan().await?.staged.is_empty() {
            self.change(Change::Clear(proto::Clear {}), None).await?;
        }
        Ok(())
    }

    /// Waits until no data moves because of a change of the nodes. Then it ends the processes of nodes that
    /// are no members any more.
    ///
    /// # Errors
    ///
    /// The change takes longer than `within`, or no node answers.
    pub async fn complete_change(&mut self, within: Duration) -> Result<(), Error> {
        let end = Instant::now() + within;
        loop {
            let plan = self.plan().await;
            let why = match &plan {
                Ok(proto::PlanResponse { change: Some(change), .. }) => {
                    format!("{} partitions still move after {within:?}", change.partitions)
                }
                Ok(plan) if plan.map_version <= self.membership.version() => break,
                Ok(_) => "the members are not known yet".into(),
                Err(error) => error.to_string(),
            };
            if Instant::now() > end {
                return Err(Error::Unable(format!("a change of the ring does not end: {why}")));
            }
            sleep(POLL).await;
        }
        let left: Vec<usize> =
            (0..self.len()).filter(|at| !self.is_member(*at) && self.nodes[*at].pid().is_some()).collect();
        if !left.is_empty() {
            // A node that has left still ends the requests that it has.
            sleep(REQUEST).await;
        }
        left.iter().for_each(|at| self.nodes[*at].kill());
        self.nodes.iter_mut().for_each(|node| node.leaves = false);
        Ok(())
    }

    /// Notes whether an operator wants these nodes to leave the cluster. Such a node may end by itself.
    pub fn let_leave(&mut self, nodes: &[usize], leaves: bool) {
        nodes.iter().for_each(|at| self.nodes[*at].leaves = leaves);
    }

    /// Lets clients use other nodes than these. Returns when requests that were sent to them have ended.
    pub async fn take_out(&self, nodes: &[usize]) {
        self.membership.go_away(nodes);
        sleep(REQUEST).await;
    }

    /// Kills several nodes, and starts them again with other addresses for their peers. Each of them finds the
    /// others by its configuration or by the cluster map.
    ///
    /// # Errors
    ///
    /// There is no free port, or a node can't be started.
    pub async fn move_nodes(&mut self, nodes: &[usize]) -> Result<(), Error> {
        self.kill_many(nodes).await;
        for at in nodes {
            let peer = self.nodes[*at].peer;
            let port = match self.options.isolation {
                Isolation::Namespaces => peer.port() + PORTS_APART,
                Isolation::Loopback => ports::free(1)?,
            };
            self.nodes[*at].peer = SocketAddr::new(peer.ip(), port);
        }
        for at in nodes {
            let others: Vec<usize> = self.members().into_iter().filter(|other| other != at).collect();
            self.configure(*at, &others)?;
            self.start_node(*at).await?;
        }
        Ok(())
    }

    /// Writes a node's configuration. The node of a new cluster gets the list of all such nodes. A node that
    /// has joined later gets the addresses of `contacts`.
    pub(super) fn configure(&self, node: usize, contacts: &[usize]) -> Result<(), Error> {
        let bootstrap = match self.nodes[node].origin {
            Origin::Listed => self.bootstrap(),
            Origin::Joined => {
                let contacts: Vec<String> =
                    contacts.iter().map(|at| self.nodes[*at].peer.to_string()).collect();
                format!("join = {contacts:?}\n")
            }
        };
        self.configure_with(node, &bootstrap)
    }

    /// Writes a node's configuration, with this content of the section `[bootstrap]`.
    pub(super) fn configure_with(&self, node: usize, bootstrap: &str) -> Result<(), Error> {
        let own = &self.nodes[node];
        let security = self.secrets.as_ref().map_or_else(String::new, |secrets| {
            format!("[security]\nkey_file = {:?}\nmode = \"required\"\n\n", secrets.copy_of(node))
        });
        let redis = self.options.redis.map_or_else(String::new, |keyspace| {
            format!("[redis]\nlisten = \"{}\"\ndatabases = [{keyspace:?}]\n\n", own.front_end)
        });
        let dynamodb = if self.options.dynamodb {
            format!("[dynamodb]\nlisten = \"{}\"\n\n", own.front_end)
        } else {
            String::new()
        };
        own.configure(
            bootstrap,
            &self.peer_delays(node),
            self.options.engine,
            &(security + &redis + &dynamodb + &self.options.config),
        )
    }

    /// The value of `listen.peer_delays` for a node. It is empty without regions.
    fn peer_delays(&self, node: usize) -> Vec<String> {
        let Some(regions) = self.options.regions else { return Vec::new() };
        let address = |peer: &Node| match self.options.isolation {
            // Without a port, the delay also holds after the peer has moved to another one.
            Isolation::Namespaces => peer.peer.ip().to_string(),
            Isolation::Loopback => peer.peer.to_string(),
        };
        let addresses: Vec<String> = self.nodes.iter().map(address).collect();
        regions.peer_delays(node, &addresses)
    }

    /// The list of the cluster's first nodes, with the present addresses of those that are still there.
    pub(super) fn bootstrap(&self) -> String {
        let line = |(at, first): (usize, &SocketAddr)| {
            let node = &self.nodes[at];
            let address = if node.origin == Origin::Listed { node.peer } else { *first };
            let Node { id, name, zone, .. } = node;
            format!("  {{ id = \"{id}\", name = \"{name}\", address = \"{address}\", zone = \"{zone}\" }},\n")
        };
        let lines: String = self.listed.iter().enumerate().map(line).collect();
        format!("partitions = {}\nnodes = [\n{lines}]\n", self.options.partitions)
    }
}
