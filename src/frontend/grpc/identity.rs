//! Refuses calls that are meant for another cluster.
//!
//! A node may get an address that a node of another cluster had before, and clients of that cluster still call it. So a
//! client names its cluster in the metadata of each call, as `CLUSTER_ID` or `CLUSTER_ID/FOUNDING_ID`. [`super::http2`]
//! checks each call here before it reads the message, whatever the service or the method is.
//!
//! Rules:
//! 1. A call that names no cluster is served.
//! 2. Founding ids are compared only if both sides have one.
//! 3. A node that is starting and has no founding id refuses a call that names one. A stream is checked only when it is
//!    opened, so it would otherwise stay open when the node turns out to belong to another founding.
//! 4. A node that is starting on the map of its bootstrap list tells no ids. The list may be wrong, and a client would stay for
//!    good in a cluster that never serves.

use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue};
use tonic::{Code, Status};

use super::convert;
use crate::api::ClusterHandler;
use crate::proto;
use crate::ring::layout::ClusterMap;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::ids::{ClusterId, FoundingId};

const KEY: &str = "quoral-cluster";
static HEADER: HeaderName = HeaderName::from_static(KEY);

/// The ids that tell one cluster from all others.
#[derive(Debug, Clone, Copy)]
struct ClusterIds {
    cluster: ClusterId,
    founding: Option<FoundingId>,
}

impl ClusterIds {
    fn parse(value: &HeaderValue) -> Result<ClusterIds, Invalid> {
        let text = value.to_str().map_err(|_| Invalid::new(KEY, "must be ASCII"))?;
        let (cluster, founding) = match text.split_once('/') {
            Some((cluster, founding)) => (cluster, Some(founding)),
            None => (text, None),
        };
        let invalid = |error| Invalid::new(KEY, format!("{error}"));
        Ok(ClusterIds {
            cluster: cluster.parse().map_err(invalid)?,
            founding: founding.map(str::parse).transpose().map_err(invalid)?,
        })
    }
}

impl std::fmt::Display for ClusterIds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.cluster)?;
        self.founding.map_or(Ok(()), |founding| write!(f, "/{founding}"))
    }
}

/// The answer to `Identify`.
pub fn response(map: &ClusterMap, is_starting: bool) -> proto::IdentifyResponse {
    if is_starting && map.origin().is_first_map {
        return proto::IdentifyResponse::default();
    }
    let founding_id = map.founding().map(|id| id.to_string()).unwrap_or_default();
    proto::IdentifyResponse { cluster_id: map.cluster.to_string(), founding_id }
}

/// Decides whether `node` may serve a call with these headers. Each error says `applied = NO`.
pub fn check(node: &impl ClusterHandler, headers: &HeaderMap) -> Result<(), Status> {
    let Some(named) = headers.get(&HEADER).filter(|named| !named.is_empty()) else { return Ok(()) };
    // This is read before the map, because a node gets its founding id before it stops starting.
    let is_starting = node.is_starting();
    let map = node.map();
    compare(named, ClusterIds { cluster: map.cluster, founding: map.founding() }, is_starting)
}

fn compare(named: &HeaderValue, own: ClusterIds, is_starting: bool) -> Result<(), Status> {
    let named = ClusterIds::parse(named).map_err(convert::invalid)?;
    let are_foundings_unequal = named.founding.zip(own.founding).is_some_and(|(named, own)| named != own);
    if named.cluster != own.cluster || are_foundings_unequal {
        let message =
            format!("this node belongs to cluster {own}, but the client belongs to cluster {named}");
        let mut status = convert::refusal(Code::Unavailable, format!("{message}; nothing was applied"));
        status.metadata_mut().insert(KEY, own.to_string().parse().expect("ids are hex digits"));
        return Err(status);
    }
    if is_starting && named.founding.is_some() && own.founding.is_none() {
        let why = "starting: it does not know the founding id of its cluster yet";
        return Err(convert::status(&Failure::early(Cause::NotServing(why.into()))));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(cluster: u128, founding: Option<u64>) -> ClusterIds {
        ClusterIds { cluster: ClusterId(cluster), founding: founding.map(FoundingId) }
    }

    /// The code of the refusal, and whether it says that the node belongs to another cluster.
    fn refusal(named: impl ToString, own: ClusterIds, is_starting: bool) -> Option<(Code, bool)> {
        let named = HeaderValue::from_bytes(named.to_string().as_bytes()).expect("a header");
        let status = compare(&named, own, is_starting).err()?;
        Some((status.code(), status.metadata().contains_key(KEY)))
    }

    #[test]
    fn founding_ids_are_compared_only_if_both_sides_have_one() {
        for (named, own) in [(None, None), (Some(7), None), (None, Some(7)), (Some(7), Some(7))] {
            assert_eq!(refusal(ids(1, named), ids(1, own), false), None);
            assert_eq!(refusal(ids(2, named), ids(1, own), false), Some((Code::Unavailable, true)));
        }
        assert_eq!(refusal(ids(1, Some(8)), ids(1, Some(7)), false), Some((Code::Unavailable, true)));
    }

    #[test]
    fn a_starting_node_takes_no_call_whose_founding_id_it_cannot_check() {
        assert_eq!(refusal(ids(1, Some(7)), ids(1, None), true), Some((Code::Unavailable, false)));
        assert_eq!(refusal(ids(1, Some(7)), ids(1, Some(7)), true), None);
        assert_eq!(refusal(ids(1, None), ids(1, None), true), None);
    }

    #[test]
    fn a_node_that_only_has_its_bootstrap_list_tells_no_ids_while_it_starts() {
        let first = crate::ring::samples::map(3);
        let founded = first.founded(7).expect("a next map");
        let tells = |map, is_starting| !response(map, is_starting).cluster_id.is_empty();
        assert_eq!([tells(&first, true), tells(&first, false), tells(&founded, true)], [false, true, true]);
    }

    #[test]
    fn a_name_that_is_no_id_is_invalid() {
        let own = ids(1, None);
        for bad in ["shop".into(), "é".into(), format!("{own}/"), format!("{own}/1/2")] {
            assert_eq!(refusal(&bad, own, false), Some((Code::InvalidArgument, false)), "{bad}");
        }
    }
}
