//! Requests about the cluster and its keyspaces.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use crate::attempt::{Attempt, millis};
use crate::client::Client;
use crate::endpoint::Endpoint;
use crate::error::{Code, Error};
use crate::identity::KnownCluster;
use crate::op::Op;
use crate::proto::cluster_client::ClusterClient;
use crate::proto::{self, KeyspaceInfo, StatusResponse};

/// After a keyspace is created, each node is asked this often whether it knows the keyspace. Gossip takes
/// about as long.
const ASK_EVERY: Duration = Duration::from_millis(20);
/// How long to wait for one node to know a new keyspace. A node that is down must not delay the caller for
/// long.
const KNOWN_WITHIN: Duration = Duration::from_secs(1);

/// The policy of a new keyspace, for [`Client::create_keyspace`] and [`Client::ensure_keyspace`].
///
/// ```
/// use quoral_client::NewKeyspace;
/// let carts = NewKeyspace::siblings("carts").n(5).sloppy(true);
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct NewKeyspace(proto::CreateKeyspaceRequest);

impl NewKeyspace {
    /// A keyspace in which each key has one value. Of concurrent writes the last one wins.
    pub fn lww(name: impl Into<String>) -> NewKeyspace {
        NewKeyspace::with_conflicts(name.into(), "lww")
    }

    /// A keyspace in which the values of concurrent writes are all kept, until a write replaces them.
    pub fn siblings(name: impl Into<String>) -> NewKeyspace {
        NewKeyspace::with_conflicts(name.into(), "siblings")
    }

    /// A keyspace in which each key has one order of writes, so that a write can have a condition. It always uses a majority.
    pub fn cas(name: impl Into<String>) -> NewKeyspace {
        NewKeyspace::with_conflicts(name.into(), "cas")
    }

    fn with_conflicts(name: String, conflicts: &str) -> NewKeyspace {
        NewKeyspace(proto::CreateKeyspaceRequest { name, conflicts: conflicts.into(), ..Default::default() })
    }

    /// How many replicas each key has. The default is 3, or the number of nodes if that is less.
    pub fn n(mut self, n: u32) -> NewKeyspace {
        self.0.n = n;
        self
    }

    /// How many replicas must answer a read. The default is more than half of `n`.
    pub fn r(mut self, r: u32) -> NewKeyspace {
        self.0.r = r;
        self
    }

    /// How many replicas must acknowledge a write. The default is more than half of `n`.
    pub fn w(mut self, w: u32) -> NewKeyspace {
        self.0.w = w;
        self
    }

    /// Whether fallbacks take writes in place of home replicas that can't be reached. Writes then succeed
    /// while any `w` nodes are up. But a read may miss such a write until the home replicas have received it.
    /// The default is `false`.
    pub fn sloppy(mut self, sloppy: bool) -> NewKeyspace {
        self.0.sloppy = sloppy;
        self
    }

    /// How long a value lives if its put has no time to live. By default values live forever.
    pub fn ttl(mut self, ttl: Duration) -> NewKeyspace {
        self.0.ttl_ms = millis(ttl);
        self
    }

    /// Whether the changes of the keyspace can be [watched](crate::Keyspace::watch). The default is `false`.
    pub fn feed(mut self, feed: bool) -> NewKeyspace {
        self.0.feed = feed;
        self
    }

    /// The first setting in which an existing keyspace differs from this one. A number that was not set
    /// agrees with every value.
    fn first_difference(&self, existing: &KeyspaceInfo) -> Option<&'static str> {
        let wanted = &self.0;
        let differs = |wanted: u32, existing: u32| wanted > 0 && wanted != existing;
        let checks = [
            ("conflicts", wanted.conflicts != existing.conflicts),
            ("n", differs(wanted.n, existing.n)),
            ("r", differs(wanted.r, existing.r)),
            ("w", differs(wanted.w, existing.w)),
            ("sloppy", wanted.sloppy != existing.sloppy),
            ("ttl", wanted.ttl_ms != existing.ttl_ms),
            // An operator may switch the feed on for backups. That must not stop a program that needs none.
            ("feed", wanted.feed && !existing.feed),
        ];
        checks.into_iter().find(|(_, differs)| *differs).map(|(setting, _)| setting)
    }
}

impl Client {
    /// The cluster as one node sees it: the nodes, whether they are up, what they own, and their disks.
    pub async fn status(&self) -> Result<StatusResponse, Error> {
        self.call(Op::Read, |attempt| async move {
            attempt.cluster().status(attempt.request(proto::StatusRequest {})).await
        })
        .await
    }

    /// All keyspaces with their policies.
    pub async fn keyspaces(&self) -> Result<Vec<KeyspaceInfo>, Error> {
        let list = |attempt: Attempt| async move {
            attempt.cluster().list_keyspaces(attempt.request(proto::ListKeyspacesRequest {})).await
        };
        Ok(self.call(Op::Read, list).await?.keyspaces)
    }

    /// Creates a keyspace. Fails with `ALREADY_EXISTS` if there is one of this name.
    ///
    /// It returns when all nodes that this client knows and can reach know the keyspace, so the caller can
    /// use it at once.
    pub async fn create_keyspace(&self, new: NewKeyspace) -> Result<KeyspaceInfo, Error> {
        let deadline = self.deadline(None);
        let send = |attempt: Attempt| {
            let request = new.0.clone();
            async move { attempt.cluster().create_keyspace(attempt.request(request)).await }
        };
        let created = self.send_request(Op::Write, None, deadline, send).await?.answer;
        self.wait_until_known(&new.0.name, deadline).await;
        created.keyspace.ok_or_else(|| Error::invalid("create_keyspace: the answer has no keyspace"))
    }

    /// Switches the feed of a keyspace on or off. [`KeyspaceInfo::feed`] shows it. Switching it off ends all its watches, and their
    /// cursors can't be used again.
    pub async fn set_feed(&self, keyspace: &str, feed: bool) -> Result<KeyspaceInfo, Error> {
        let name = self.keyspace(keyspace).name().to_owned();
        let request = proto::UpdateKeyspaceRequest { name, feed: Some(feed), ..Default::default() };
        let send = |attempt: Attempt| {
            let request = attempt.request(request.clone());
            async move { attempt.cluster().update_keyspace(request).await }
        };
        let updated = self.call(Op::Write, send).await?;
        updated.keyspace.ok_or_else(|| Error::invalid("set_feed: the answer has no keyspace"))
    }

    /// Creates a keyspace unless it exists already.
    ///
    /// Fails with `INVALID_ARGUMENT` if a keyspace of this name exists with another policy. Of `n`, `r` and
    /// `w` only those are compared that were set, and a feed that was not asked for is no difference.
    pub async fn ensure_keyspace(&self, new: NewKeyspace) -> Result<KeyspaceInfo, Error> {
        let existing = match self.create_keyspace(new.clone()).await {
            Err(error) if error.code == Code::AlreadyExists => {
                let found = self.keyspaces().await?.into_iter().find(|info| info.name == new.0.name);
                // The node that lists the keyspaces may not know the existing keyspace yet. Then the caller
                // gets the error of the attempt to create it.
                found.ok_or(error)?
            }
            created_or_failed => return created_or_failed,
        };
        match new.first_difference(&existing) {
            None => Ok(existing),
            Some(setting) => {
                let name = &new.0.name;
                Err(Error::invalid(format!("keyspace {name}: exists already, with another {setting}")))
            }
        }
    }

    /// Waits until each known node knows a keyspace, or fails to answer.
    async fn wait_until_known(&self, name: &str, deadline: Instant) {
        if self.settings().routing {
            // The refresh finds nodes that the client does not know yet. If it fails, only the known nodes
            // are asked.
            let _ = self.refresh().await;
        }
        let endpoints = self.nodes().directory().endpoints().to_vec();
        for endpoint in &endpoints {
            let deadline = deadline.min(Instant::now() + KNOWN_WITHIN);
            wait_until_node_knows(endpoint, self.known_cluster(), name, deadline).await;
        }
        if self.settings().routing {
            // The routing table needs the new keyspace's number of replicas.
            let _ = self.refresh().await;
        }
    }
}

/// Asks one node again and again whether it knows a keyspace. Gives up at the deadline, or when the node does
/// not answer.
async fn wait_until_node_knows(
    endpoint: &Arc<Endpoint>,
    known: &KnownCluster,
    name: &str,
    deadline: Instant,
) {
    while let Ok(connection) = endpoint.connection(deadline).await {
        let mut cluster = ClusterClient::new(connection.channel.clone());
        let list = cluster.list_keyspaces(endpoint.login.sign(known.request(proto::ListKeyspacesRequest {})));
        let is_known = match timeout_at(deadline, list).await {
            Ok(Ok(list)) => list.get_ref().keyspaces.iter().any(|info| info.name == name),
            // The node has closed the connection, and may take a new one.
            Ok(Err(_)) if !connection.is_usable() => false,
            _ => return,
        };
        if is_known || Instant::now() >= deadline {
            return;
        }
        sleep(ASK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_that_was_not_set_matches_any() {
        let existing = KeyspaceInfo {
            conflicts: "siblings".into(),
            n: 3,
            r: 2,
            w: 2,
            sloppy: true,
            ..Default::default()
        };
        let wanted = NewKeyspace::siblings("carts").sloppy(true);
        assert_eq!(wanted.first_difference(&existing), None);
        assert_eq!(wanted.clone().n(3).first_difference(&existing), None);
        assert_eq!(wanted.clone().w(3).first_difference(&existing), Some("w"));
        assert_eq!(wanted.sloppy(false).first_difference(&existing), Some("sloppy"));
        assert_eq!(NewKeyspace::lww("carts").sloppy(true).first_difference(&existing), Some("conflicts"));
    }
}
