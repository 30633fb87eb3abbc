//! Which cluster a client belongs to.
//!
//! Addresses are reused: when a node has left, a node of another cluster may get its address. So a client remembers the
//! cluster of the first node that it reaches. It names that cluster in its calls, and compares it with the cluster of each
//! node to which it connects. docs/protocol.md has the rules, under "Staying in one cluster".
//!
//! Invariants:
//! 1. The cluster id never changes once it is known. A founding id is added once, by the first node that has one.
//! 2. Founding ids are compared only if both sides have one.

use std::sync::{Arc, PoisonError, RwLock};

use tonic::Request;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

use crate::error::{CLUSTER_KEY, Error};
use crate::proto::IdentifyResponse;

/// The cluster that a client has reached first, and in which it stays. It is empty until then.
///
/// Each client has one of its own. Clones share their content, so several clients stay in one cluster together if each gets
/// a clone by [`Builder::known_cluster`](crate::Builder::known_cluster).
#[derive(Debug, Clone, Default)]
pub struct KnownCluster(Arc<RwLock<Option<Identity>>>);

#[derive(Debug)]
struct Identity {
    ids: IdentifyResponse,
    /// Both ids as calls carry them. It is made once, so that a call only counts a reference.
    metadata: AsciiMetadataValue,
}

impl KnownCluster {
    /// The id of the cluster, as `quoral status` shows it. `None` until a node has told it.
    pub fn id(&self) -> Option<String> {
        let known = self.0.read().unwrap_or_else(PoisonError::into_inner);
        known.as_ref().map(|known| known.ids.cluster_id.clone())
    }

    /// Names the cluster in the metadata of a call. Does nothing while the cluster is unknown.
    pub fn add_to(&self, metadata: &mut MetadataMap) {
        if let Some(known) = &*self.0.read().unwrap_or_else(PoisonError::into_inner) {
            metadata.insert(CLUSTER_KEY, known.metadata.clone());
        }
    }

    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.add_to(request.metadata_mut());
        request
    }

    /// Fails if the node at `address`, which has these ids, belongs to another cluster. Otherwise remembers what is new.
    pub(crate) fn accept(&self, address: &str, node: IdentifyResponse) -> Result<(), Error> {
        if node.cluster_id.is_empty() {
            return Ok(());
        }
        let mut known = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(Identity { ids: own, .. }) = &*known {
            let have_foundings = !own.founding_id.is_empty() && !node.founding_id.is_empty();
            if own.cluster_id != node.cluster_id || (have_foundings && own.founding_id != node.founding_id) {
                return Err(Error::other_cluster(address, &name_of(&node), &name_of(own)));
            }
            if !own.founding_id.is_empty() {
                return Ok(());
            }
        }
        let metadata = name_of(&node).parse().map_err(|_| {
            Error::unreachable(format!("{address}: the node's cluster id is not valid; nothing was sent"))
        })?;
        *known = Some(Identity { ids: node, metadata });
        Ok(())
    }
}

fn name_of(ids: &IdentifyResponse) -> String {
    match &*ids.founding_id {
        "" => ids.cluster_id.clone(),
        founding => format!("{}/{founding}", ids.cluster_id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn founding_ids_are_compared_only_if_both_sides_have_one() {
        let known = KnownCluster::default();
        let accept = |cluster: &str, founding: &str| {
            known.accept("a:1", IdentifyResponse { cluster_id: cluster.into(), founding_id: founding.into() })
        };
        let named = || known.request(()).metadata().get(CLUSTER_KEY).cloned();
        assert_eq!((accept("", ""), named()), (Ok(()), None));
        assert_eq!((accept("c1", ""), named()), (Ok(()), "c1".parse().ok()));
        assert!(accept("c2", "f2").is_err());
        assert_eq!((accept("c1", "f1"), accept("c1", "")), (Ok(()), Ok(())));
        let error = accept("c1", "f2").expect_err("it was founded another time");
        assert!(error.message.contains("c1/f1") && error.message.contains("c1/f2"), "{error}");
        assert_eq!(named(), "c1/f1".parse().ok());
    }
}
