//! Gives a delete that has no context the context of the key's present values.
//!
//! In a `siblings` keyspace a delete replaces only what its context covers, and a node reads the key for no delete with a timed request id.
//! The client therefore reads the key first. That also makes all attempts delete the same. A value that is written between the
//! read and the delete stays. A delete in an `lww` or `cas` keyspace needs no read.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

use crate::attempt::Attempt;
use crate::client::Client;
use crate::connection::is_forbidden;
use crate::error::Error;
use crate::op::Op;
use crate::proto;
use crate::route::{DEFAULT_KEYSPACE, RoutingKey};
use crate::values::Context;

/// How long the list of the keyspaces is used. A keyspace may be dropped, and another kind may get its name.
const KNOWN_FOR: Duration = Duration::from_secs(1);

/// The context that was read first for a delete or one of its clones. They have one request id, so they must delete the same.
#[derive(Debug, Clone, Default)]
pub(crate) struct FirstContext(Arc<OnceLock<Context>>);

impl FirstContext {
    /// Keeps `read` if it is the first one.
    pub(crate) fn or(&self, read: Context) -> Context {
        self.0.get_or_init(|| read).clone()
    }
}

impl Client {
    /// Whether a delete in this keyspace needs a context. The read does no harm in an `lww` keyspace, so the answer is yes if
    /// the kind is unknown.
    pub(crate) async fn needs_context(&self, keyspace: &str, deadline: Instant) -> Result<bool, Error> {
        Ok(!matches!(self.conflicts_of(keyspace, deadline).await?.as_deref(), Some("lww" | "cas")))
    }

    /// The policy of a keyspace. `None` if the keyspace is newer than the list, or if the list is not allowed.
    pub(crate) async fn conflicts_of(
        &self,
        keyspace: &str,
        deadline: Instant,
    ) -> Result<Option<String>, Error> {
        if keyspace == DEFAULT_KEYSPACE {
            return Ok(Some("lww".into()));
        }
        if let Some((until, policies)) = &*self.policies()
            && Instant::now() < *until
        {
            return Ok(policies.get(keyspace).cloned());
        }
        let list = |attempt: Attempt| async move {
            attempt.cluster().list_keyspaces(attempt.request(proto::ListKeyspacesRequest {})).await
        };
        // A request with a key is hedged, so a node that stands still does not hold up the caller.
        let any_key = RoutingKey { keyspace, partition_key: &[] };
        let keyspaces = match self.send_request(Op::Read, Some(any_key), deadline, list).await {
            Ok(answered) => answered.answer.keyspaces,
            // A proxy may allow only the service `Kv`.
            Err(error) if is_forbidden(error.code) => Vec::new(),
            Err(error) => return Err(error),
        };
        let policies = keyspaces.into_iter().map(|info| (info.name, info.conflicts));
        let mut known = self.policies();
        let (_, policies) = known.insert((Instant::now() + KNOWN_FOR, policies.collect()));
        Ok(policies.get(keyspace).cloned())
    }
}
